"""Follows every effect through the replay of a lost log, for forgotten_worker.py.

An *effect* is work that a worker does for an actor, such as an HTTP call. The state machine stores
a pending effect as a timer, and a worker takes a *lease* on it to run it. The *lost log* is what
came after the point to which a cluster is restored. The operator must learn what became of each
effect there, since the restored cluster may run it again.

An effect may end without a result: its actor is deleted, an operator discards it, or the rollback
of a release drops it. A restore revives the effect all the same. So after each entry, the effects
that are followed here are compared with the machine's, and every effect that has disappeared is
reported, whatever the cause.
"""

from collections.abc import Iterable, Iterator
from typing import Any, Literal

from attrs import define, field

from ...actors import App
from ...actors.codec.json_values import STATE, to_plain
from ...actors.machine.machine import Machine
from ...actors.machine_state.pending_effects import FINISHED, RUNNING, PendingEffect, decode_effect
from ...actors.machine_state.timers import Timer
from ..history.decoding import actor_name, plain_output
from .forgotten_lines import Cause, Effect, EffectEvent, Outcome, RetryPeriod, Subject

Moment = tuple[str, int]
"""A position in the log, and its time."""


@define
class Followed:
    """An effect that has no result yet, as it was when it was first seen."""

    timer: Timer
    app: App
    """The build under which the effect was seen, since a later build may lack its classes."""
    is_inherited: bool
    """Whether the effect was pending before the first entry."""
    has_changed: bool = False
    """Whether a worker's attempt at this inherited effect has been reported, which happens once."""


@define(eq=False)
class EffectTrail:
    """Follows the effects of a replay. Each method returns the lines for one thing that has
    happened in the last entry."""

    machine: Machine
    _followed: dict[str, Followed] = field(factory=dict[str, Followed], init=False)
    """The effects that have no result yet, by the effect's key."""
    _ignored: set[str] = field(factory=set[str], init=False)
    """The machine's other effects, such as results that wait for their actors."""
    _running: list[str] = field(factory=list[str], init=False)
    """The effects that had a lease before the first entry, until they are reported."""

    def __attrs_post_init__(self) -> None:
        timers = self.machine.state.timers
        for key, id in timers.effects.by_key.items():
            timer = timers.by_id[id]
            phase = decode_effect(timer.body).phase
            if phase is FINISHED:
                self._ignored.add(key)
                continue
            self._followed[key] = Followed(timer, self.machine.app, is_inherited=True)
            if phase is RUNNING:
                self._running.append(key)

    def started(
        self, timer: Timer, at: Moment, command: Cause | None, caller: str | None
    ) -> Iterator[EffectEvent]:
        """Report an effect that a handler has started. It replaces any earlier effect with
        its key."""
        key = decode_effect(timer.body).key
        yield from self.removed(key, at)
        followed = self._followed[key] = Followed(timer, self.machine.app, is_inherited=False)
        event = _event("start", followed, at)
        event.effect.command, event.effect.caller = command, caller
        yield event

    def retried(self, keys: Iterable[str], at: Moment) -> Iterator[EffectEvent]:
        """Report as started the given-up effects that an operator has asked to run again."""
        timers = self.machine.state.timers
        for key in keys:
            id = timers.effects.by_key.get(key)
            if id is not None and key not in self._followed and key not in self._ignored:
                yield from self.started(timers.by_id[id], at, command=None, caller=None)

    def answered(self, effect: Effect) -> EffectEvent:
        """Report the end of an effect whose actor has received a result."""
        followed = self._followed.pop(effect.effect_key, None)
        period = None if followed is None else _period(followed)
        return EffectEvent(stage="end", effect=effect, period=period)

    def removed(self, key: str, at: Moment) -> Iterator[EffectEvent]:
        """Report that the effect with this key is gone without a result, if it was being
        followed."""
        self._ignored.discard(key)
        if followed := self._followed.pop(key, None):
            yield _event("end", followed, at, "removed")

    def compare(self, touched: Iterable[str], at: Moment) -> Iterator[EffectEvent]:
        """Compare the followed effects with the machine's, after all else in an entry.

        `touched` has the keys of the effects that the entry's commands and requests have named.
        Each of those is examined. Of the other effects, this finds only those that are gone.
        """
        running, self._running = self._running, []
        for key in (*touched, *running):
            yield from self._compare_one(key, at)
        pending = self.machine.state.timers.effects.by_key
        # Each of the machine's effects is either followed or ignored. So the full scan is needed
        # only if the counts disagree.
        if len(pending) != len(self._followed) + len(self._ignored):
            for key in [key for key in self._followed if key not in pending]:
                yield from self.removed(key, at)
            self._ignored = {key for key in pending if key not in self._followed}

    def _compare_one(self, key: str, at: Moment) -> Iterator[EffectEvent]:
        """Report how one effect has changed: it is gone, has a result that its actor has yet to
        get, was given up early, or has been attempted since before the replay.
        """
        timers, followed = self.machine.state.timers, self._followed.get(key)
        if (id := timers.effects.by_key.get(key)) is None:
            yield from self.removed(key, at)
            return
        if followed is None:
            self._ignored.add(key)
            return
        first_seen = decode_effect(followed.timer.body)
        current = decode_effect(timers.by_id[id].body)
        if current.phase is FINISHED:
            # The result waits, because the effect's actor is quarantined (out of service).
            self._ignored.add(key)
            result = self._result_of(timers.by_id[id], current)
            yield _event("end", self._followed.pop(key), at, "completed", result)
        elif current.give_up_ns < first_seen.give_up_ns:  # Its retry period was cut short.
            yield _event("change", followed, at, "abandoned")
        elif current.attempts and followed.is_inherited and not followed.has_changed:
            followed.has_changed = True
            yield _event("change", followed, at)

    def _result_of(self, timer: Timer, effect: PendingEffect) -> Any:
        _, result = self.machine.app.decode_effect(timer.actor_type, effect)
        return to_plain(result)


def actor_and_key(app: App, actor_type: int, key: bytes) -> tuple[str, Any]:
    """The name of an actor's class, and its key as a plain value."""
    plain_key = to_plain(app.decode_key(actor_type, key), STATE)
    return actor_name(app.actor_types[actor_type]), plain_key


def subject_of(actor: tuple[str | None, Any], message: str, fields: Any, at: Moment) -> Subject:
    """The fields that the lines of effects and posts share."""
    (name, key), (position, time_ns) = actor, at
    return Subject(
        actor=name, key=key, message=message, fields=fields, position=position, time_ns=time_ns
    )


def _event(
    stage: Literal["start", "change", "end"],
    followed: Followed,
    at: Moment,
    outcome: Outcome = "unknown",
    result: Any = None,
) -> EffectEvent:
    app, timer, stored = followed.app, followed.timer, decode_effect(followed.timer.body)
    subject = subject_of(
        actor_and_key(app, timer.actor_type, timer.key),
        app.messages[stored.message_id].__name__,
        plain_output(app, stored.message_id, stored.body, stored.version),
        at,
    )
    effect = Effect(**subject, effect_key=stored.key, outcome=outcome, result=result)
    return EffectEvent(stage=stage, effect=effect, period=_period(followed))


def _period(followed: Followed) -> RetryPeriod | None:
    """Return the retry period of an effect that was pending before the replay, and None for any
    other.
    """
    if not followed.is_inherited:
        return None
    effect = decode_effect(followed.timer.body)
    return RetryPeriod(started_ns=effect.started_ns, give_up_ns=effect.give_up_ns)
