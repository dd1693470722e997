"""Replays a part of a log, and writes a JSON line for each thing that reached beyond the cluster.

A restore forgets that part of the log, but the outside world does not: workers have run *effects*,
other clusters have exchanged *posts* (commands) with this one, and streams have been exported or
imported. Releases are listed too. A *step* is one command, timer or result within an entry,
numbered by its *ordinal* (history/steps.py).

This module runs in a process of its own (history/worker.py), with the arguments DIRECTORY AFTER
LAST. It lists the entries after AFTER, up to LAST. The reason for a restore may be a command that
crashes or never returns, so the lines are flushed after each entry. forgotten_lines.py defines
them, and forgotten.py makes the list from them.

`OutsideWork` works in two phases. While the state machine applies an entry, it calls `committing`
and `result`, which only take notes. Afterwards, `lines` combines those notes with the entry's
requests and outputs. What becomes of each effect is left to forgotten_effects.py.
"""

import sys
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
from attrs import define, field

from ...actors.codec.json_values import STATE, to_plain
from ...actors.context import CancelTimer, Lifetime, Output, SetTimer
from ...actors.effect import GaveUp
from ...actors.machine.recording.witness import Position
from ...actors.machine.requests.system import DECODERS
from ...actors.machine_state.pending_effects import EFFECT, decode_effect
from ...actors.machine_state.timers import Timer
from ...actors.post import KEY_TYPES, POST, Post, by_id, decode_post
from ...actors.protocol.build_record import BuildRecord
from ...actors.protocol.slot_layout import COMMAND, EntryKind, SlotType, Status, parse_event
from ...actors.schema.routes import decode_key
from ...actors.system_messages import effect_requests
from ...actors.system_messages import system_requests as requests
from ...runtime.protocol.slots import EntryHeader, slots_of
from ...runtime.streams.records import position_text
from ..history.builds import builds_of
from ..history.comparing.digest_worker import STUCK_S, time_limit
from ..history.comparing.worker import serve
from ..history.decoding import plain_output
from ..history.fold import begin
from ..history.log_reader import open_history
from ..history.steps import DUPLICATE, Step, Steps, Via
from .forgotten_effects import EffectTrail, Moment, actor_and_key, subject_of
from .forgotten_lines import (
    Cause,
    Effect,
    EffectEvent,
    EntryDone,
    Exported,
    Imported,
    Outcome,
    PostReceived,
    PostSent,
    Release,
    ReplayWarning,
    ReturnReceived,
    Subject,
    WorkerLine,
    encode_line,
)

FORGOTTEN_COMMANDS = (Via.CLIENT, Via.IDEMPOTENCY_KEY, Via.OPERATOR)
"""The kinds of step that count as forgotten commands, since nothing repeats them after a restore.
"""
ARRIVALS = (Via.EFFECT, Via.POST, Via.RETURNED_POST)
"""The kinds of step that bring something in from outside: an effect's result, another cluster's
post, or a post of this cluster that has come back undelivered."""
APPLIED = (Status.OK.name, Status.REPLY_TOO_LARGE.name)
"""The statuses of a step whose changes were committed."""

StreamName = tuple[type[Exported] | type[Imported], str]
"""A stream's direction, given as the class of its line, and its name."""


@define
class Commit:
    """What one step has done to effects."""

    started: list[Timer] = field(factory=list[Timer])
    deleted: list[Timer] = field(factory=list[Timer])
    """The effects that the step's deleted actors had before the step."""


@define(eq=False)
class OutsideWork(Steps):
    """Collects what a machine does to the outside world. Call `lines` after each entry that the
    machine applies.
    """

    _trail: EffectTrail = field(init=False)
    _commits: dict[int, Commit] = field(factory=lambda: defaultdict(Commit), init=False)
    """What each step of the entry has done, by ordinal."""
    _abandoned: dict[int, str] = field(factory=dict[int, str], init=False)
    """The keys of the effects that this entry has given up, by ordinal."""
    _touched: list[str] = field(factory=list[str], init=False)
    """The keys of the effects that this entry may have changed."""
    _positions: dict[StreamName, str] = field(init=False)
    """Where each import and export stood after the previous entry."""
    _build: BuildRecord | None = field(init=False)
    """The build that was active after the previous entry."""
    _migrations: list[str] = field(factory=list[str], init=False)
    """The migrations that this entry has run."""

    def __attrs_post_init__(self) -> None:
        Steps.__attrs_post_init__(self)
        self._trail = EffectTrail(self.machine)
        self._positions = self._stream_positions()
        self._build = self.machine.build
        self.machine.on_migrations = lambda names: self._migrations.extend(names.values())

    def committing(self, position: Position, outputs: Sequence[Output]) -> None:
        """Record the effects that a step starts, cancels or deletes with their actor. They are
        decoded later, since decoding them now would run the app's code inside the machine.
        """
        _, ordinal = position
        # The machine stores an effect as a timer, whose message id is EFFECT.
        for output in outputs:
            if type(output) is SetTimer and output.effect is not None:
                owner = output.actor_type, output.key
                timer = Timer(output.id, output.deadline_ns, *owner, EFFECT, output.body)
                self._commits[ordinal].started.append(timer)
                self._touched.append(output.effect.key)
            elif type(output) is Lifetime and not output.begins:  # An actor is deleted.
                timers = self.machine.state.timers.of_actor(output.actor_type, output.key)
                effects = (timer for timer in timers if timer.message_id == EFFECT)
                self._commits[ordinal].deleted += effects
            elif type(output) is CancelTimer and isinstance(output.id, str):
                self._touched.append(output.id)

    def result(
        self, position: Position, actor_type: int, key: bytes, message: object, result: object
    ) -> None:
        """Record the key of an effect that was given up. The key for any other result is found
        later, in the request with which the effect's worker has reported it.
        """
        Steps.result(self, position, actor_type, key, message, result)
        if isinstance(result, GaveUp):
            _, ordinal = position
            self._abandoned[ordinal] = result.key

    def lines(self, entry: EntryHeader, body: memoryview, egress: bytes) -> Iterator[WorkerLine]:
        """Yield the lines of the entry that the machine has just applied. `body` has the entry's
        requests, and `egress` its replies and events. Both have one *slot* for each message.

        The lines come in this order: a release; for each step what has arrived, the effects that it
        has deleted or started, and the posts that it has sent; other changes to effects; the
        streams that have moved; and EntryDone.
        """
        yield from self._release(entry)
        steps = {step.ordinal: step for step in self.of(entry, body, egress)}
        posts = _posts_by_ordinal(egress)
        has_requests = entry.kind == EntryKind.COMMANDS
        slots = [slot for _, _, slot in slots_of(body)] if has_requests else []
        for ordinal in sorted(steps.keys() | self._commits.keys() | posts.keys()):
            step, at = steps.get(ordinal), (f"{entry.index}.{ordinal}", entry.time_ns)
            own_posts = posts.get(ordinal, ())
            # A result comes before the effects of its method, which may use the same key again.
            if step is not None and step.via in ARRIVALS and step.status != DUPLICATE:
                yield from self._arrival(step, slots[ordinal] if slots else None, own_posts, at)
            elif step is not None and step.via == Via.INTERNAL and step.status == Status.OK.name:
                # The step is one of leftfold's own requests, as from a worker or an operator.
                request = DECODERS[step.version](step.body)
                self._touched += _effects_named_by(request)
                if isinstance(request, effect_requests.RetryGivenUp):
                    yield from self._trail.retried(request.keys, at)
            if ordinal in self._commits:
                yield from self._effects(self._commits[ordinal], step, at)
            # A post with a failure is another cluster's, on its way back. `_arrival` reports that.
            yield from (self._sent(post, at) for post in own_posts if post.failure is None)
        yield from self._trail.compare(self._touched, (f"{entry.index}.0", entry.time_ns))
        self._commits.clear()
        self._abandoned.clear()
        self._touched.clear()

        before, self._positions = self._positions, self._stream_positions()
        for (cls, name), position in self._positions.items():
            if position != before.get((cls, name)):
                yield cls(name=name, start=before.get((cls, name)), end=position)
        commands = sum(
            step.via in FORGOTTEN_COMMANDS and step.status in APPLIED for step in steps.values()
        )
        yield EntryDone(index=entry.index, time_ns=entry.time_ns, commands=commands)

    def _release(self, entry: EntryHeader) -> Iterator[Release]:
        """Yield a line if this entry has activated another build."""
        former, current = self._build, self.machine.build
        self._build = current
        if former is not None and current is not None and not current.is_called(former.name):
            yield Release(
                build=current.name,
                previous=former.name,
                migrations=list(self._migrations),
                index=entry.index,
                time_ns=entry.time_ns,
            )
        self._migrations.clear()

    def _stream_positions(self) -> dict[StreamName, str]:
        """Return how far each importer has read and each exporter has written."""
        streams = self.machine.state.streams
        positions: dict[StreamName, str] = {
            (Imported, name): source.position for name, source in streams.sources.items()
        }
        for name, hold in streams.holds.items():
            if hold.sink_end is not None:
                positions[Exported, name] = position_text(hold.sink_end.position)
        return positions

    def _effects(self, commit: Commit, step: Step | None, at: Moment) -> Iterator[EffectEvent]:
        for timer in commit.deleted:
            yield from self._trail.removed(decode_effect(timer.body).key, at)
        if commit.started:
            cause, caller = (self._cause(step), step.caller) if step else (None, None)
            for timer in commit.started:
                yield from self._trail.started(timer, at, cause, caller)

    def _cause(self, step: Step) -> Cause:
        actor, key = self._actor(step)
        fields = step.fields(self.machine.app)
        return Cause(via=step.via.value, actor=actor, key=key, message=step.name, fields=fields)

    def _sent(self, post: Post, at: Moment) -> PostSent:
        app, command = self.machine.app, by_id(post.command, self.machine.state.ids)
        subject = subject_of(
            actor_and_key(app, post.sender_type, post.sender_key),
            app.messages[command.message_id].__name__,
            plain_output(app, command.message_id, command.body, command.version),
            at,
        )
        to = to_plain(decode_key(KEY_TYPES[command.key_type], command.key), STATE)
        return PostSent(**subject, post=_name_of(post), cluster=post.to, to=to)

    def _arrival(
        self, step: Step, slot: memoryview | None, posts: Sequence[Post], at: Moment
    ) -> Iterator[WorkerLine]:
        """Yield the line for an effect's result or for an incoming post.

        `slot` is the request that has delivered the result or post, and `posts` are those that the
        step has sent. If the handler fails, the machine may keep the message, and retry it later.
        That retry has no request, so `slot` is None, and the arrival is listed only once.
        """
        if step.ordinal in self._abandoned:
            yield self._answered(step, self._abandoned[step.ordinal], "abandoned", at)
        elif slot is not None and step.via == Via.EFFECT:
            yield self._answered(step, _request_in(slot).key, "completed", at)
        elif slot is not None:
            request = _request_in(slot)
            is_returned = any(post.failure is not None for post in posts)
            outcome = "applied" if step.status in APPLIED else "failed"
            line_class = PostReceived if step.via == Via.POST else ReturnReceived
            yield line_class(
                **self._subject(step, at),
                post=_name_of(request.post),
                cluster=request.sender,
                outcome="returned" if is_returned else outcome,
                reason=step.reason or request.post.failure,
            )

    def _answered(self, step: Step, key: str, outcome: Outcome, at: Moment) -> EffectEvent:
        self._touched.append(key)  # The effect stays if its method has failed.
        subject = self._subject(step, at)
        return self._trail.answered(
            Effect(**subject, effect_key=key, outcome=outcome, result=step.result)
        )

    def _subject(self, step: Step, at: Moment) -> Subject:
        fields = plain_output(self.machine.app, step.message_id, step.body, step.version)
        return subject_of(self._actor(step), step.name, fields, at)

    def _actor(self, step: Step) -> tuple[str | None, Any]:
        """Return the class name and the key of the step's actor. If the key cannot be decoded,
        return the step's own text for it."""
        if step.route is not None:
            with suppress(ValueError):  # Another cluster may post to any key.
                return actor_and_key(self.machine.app, step.route.actor.id, step.key)
        return step.actor, step.key_text


def _effects_named_by(request: object) -> Sequence[str]:
    """The keys of the effects that a worker's or an operator's request has leased or stopped."""
    match request:
        case requests.LeaseEffect(key=key) | requests.FinishEffect(key=key):
            return (key,)
        case requests.GiveUpEffect(key=key):
            return (key,)
        case effect_requests.GiveUpEffects(keys=keys):
            return keys
        case _:
            return ()


def _request_in(slot: memoryview) -> Any:
    """Decode the system request in a COMMAND slot."""
    *_, key_length, request_type = COMMAND.unpack_from(slot)
    return DECODERS[request_type](bytes(slot[COMMAND.size + key_length :]))


def _posts_by_ordinal(egress: bytes) -> dict[int, list[Post]]:
    """Return the posts among an entry's outputs, by the ordinal of the step that has sent them."""
    posts: dict[int, list[Post]] = {}
    for kind, tag, slot in slots_of(memoryview(egress)):
        if tag == POST and kind == SlotType.EVENT:
            post = decode_post(parse_event(bytes(slot)).body)
            _, _, ordinal, _ = post.stamp
            posts.setdefault(ordinal, []).append(post)
    return posts


def _name_of(post: Post) -> str | None:
    """Return the position and time of a post in its sender's log. A returned post is named after
    the original, which it records only from cluster version 10 on; before that, return None.
    """
    stamp = post.stamp if post.failure is None else post.original
    if stamp is msgspec.UNSET:
        return None
    time_ns, position = stamp[0], stamp[1:]
    return f"{position_text(position)}@{time_ns}"


def _replay(directory: Path, after: int, last: int) -> Iterator[bytes]:
    """Yield the encoded lines for the entries after `after`, up to `last`. Any earlier entries are
    replayed only to reach that state."""
    history = open_history(directory, after + 1)
    builds = builds_of(history)
    machine = begin(history, builds.app, after, load=builds.load)
    work = None
    for entry, body in history.entries(machine.state.index + 1, last):
        if entry.index == after + 1:
            work = OutsideWork(machine)
        with time_limit(entry, STUCK_S):
            egress = machine.replay(entry, body)
        if work is not None:
            yield from map(encode_line, work.lines(entry, body, egress))
            yield b""  # An empty chunk makes `serve` flush.
    if machine.known_difference:
        yield encode_line(ReplayWarning(text=machine.warning()))


def main() -> int:
    """Replay the entries that the arguments name."""
    directory, after, last = sys.argv[1:]
    return serve(_replay(Path(directory), int(after), int(last)))
