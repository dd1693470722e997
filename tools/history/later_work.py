"""Records the work that commands leave for later: the effects and timers that they start or cancel.

This work is neither in a command's outputs nor in its actor. Without it, a comparison of two builds
would miss that one of them charges a card a different amount. The ids of timers and effects are
left out, since they depend on the cluster version.

An *effect* is work for an outside worker, such as that charge. The machine stores an effect as a
timer whose message id is EFFECT, so "timer" often means both here. A command cancels a timer by its
id, an int, and an effect by its key, a str.
"""

import marshal
import zlib
from collections.abc import Sequence
from typing import Any

from attrs import define, field

from ...actors import App
from ...actors.codec.json_values import STATE, to_plain
from ...actors.context import CancelTimer, Output, SetTimer
from ...actors.effect import is_named_key
from ...actors.machine.machine import Machine
from ...actors.machine.recording.witness import Position, Witness
from ...actors.machine_state.pending_effects import (
    CANCELLED_NS,
    EFFECT,
    NEVER_NS,
    Phase,
    decode_effect,
)
from ...actors.machine_state.timers import Timer
from ...runtime.replica.config import NS_PER_S
from .decoding import Line, actor_name
from .outputs import renamed_output

MARSHAL_VERSION = 2
"""The last version of marshal's format whose bytes do not depend on reference counts."""
TIMERS = (Timer, SetTimer)


@define(eq=False)
class LaterWork(Witness):
    """An observer of a machine. Call `take`, `digest` or `forget` after each entry that the machine
    applies."""

    machine: Machine
    renamed: App | None = None
    """A later build, if there is one. Messages and actors that it has renamed with `was=` are shown
    by their new names."""
    _seen: list[tuple[int, Timer | SetTimer, bool]] = field(
        factory=list[tuple[int, Timer | SetTimer, bool]], init=False
    )
    """Each timer with the ordinal of its command, and whether that command cancelled it."""

    def __attrs_post_init__(self) -> None:
        self.machine.report_to(self)

    def committing(self, position: Position, outputs: Sequence[Output]) -> None:
        """Note the timers and effects that a command starts or cancels. No message is decoded yet,
        since that would run the app's code inside the machine."""
        state = self.machine.state
        started: dict[int | str, Timer | SetTimer] = {}
        cancelled: dict[int, Timer | SetTimer] = {}
        for output in outputs:
            if isinstance(output, TIMERS):
                if output.key not in state.actors[output.actor_type]:
                    continue  # The timer's actor does not exist after the command.
                if output.message_id == EFFECT:
                    started[decode_effect(output.body).key] = output
                else:
                    started[output.id] = output
            elif isinstance(output, CancelTimer):
                timer = started.get(output.id) or self._cancellable(output.id)
                # A cancellation counts only for a timer of the actor that it names.
                if timer and (timer.actor_type, timer.key) == (output.actor_type, output.key):
                    cancelled[timer.id] = timer
        # Only the net result of the command counts. A timer that is started and cancelled at once
        # leaves nothing. An effect that is started and cancelled still gets a result, so it counts
        # as both: it is in `started` under its key, and in `cancelled` under its id.
        ordinal = position[1]
        for id, timer in started.items():
            if id not in cancelled:
                self._seen.append((ordinal, timer, False))
        for id in sorted(cancelled):
            if id not in started:
                self._seen.append((ordinal, cancelled[id], True))

    def _cancellable(self, id: int | str) -> Timer | None:
        """Return the timer with this id or the effect with this key, if cancelling would change
        it."""
        timers = self.machine.state.timers
        timer_id = timers.effects.by_key.get(id, 0) if isinstance(id, str) else id
        timer = timers.by_id.get(timer_id)
        if timer is None or timer.message_id != EFFECT:
            return timer
        effect = decode_effect(timer.body)
        is_over = effect.phase is Phase.FINISHED or effect.give_up_ns == CANCELLED_NS
        # An effect can be cancelled only by its key, and not by the id of the timer that stores it.
        return timer if isinstance(id, str) and not is_over else None

    def raw(self) -> bytes:
        """Return what the last entry started and cancelled, as bytes that contain no names of
        classes."""
        work = [
            (ordinal, _essence(timer, is_cancelled)) for ordinal, timer, is_cancelled in self._seen
        ]
        return marshal.dumps(work, MARSHAL_VERSION) if work else b""

    def forget(self) -> None:
        """Discard the last entry's work. Call this instead of `take` if nobody needs it."""
        self._seen.clear()

    def digest(self, crc: int) -> int:
        """Continue a checksum with what the last entry started and cancelled."""
        crc = zlib.crc32(self.raw(), crc)
        self.forget()
        return crc

    def take(self, *, with_raw: bool = False) -> dict[int, list[Line]]:
        """Return what the last entry started and cancelled, as plain values by the ordinal of the
        command, and forget it. With `with_raw`, each item also has the key "raw", which holds what
        `digest` would cover."""
        lines: dict[int, list[Line]] = {}
        for ordinal, timer, is_cancelled in self._seen:
            raw = {"raw": repr(_essence(timer, is_cancelled)).encode().hex()} if with_raw else {}
            lines.setdefault(ordinal, []).append(self._describe(timer, is_cancelled) | raw)
        self._seen.clear()
        return lines

    def _describe(self, timer: Timer | SetTimer, is_cancelled: bool) -> Line:
        app, now_ns = self.machine.app, self.machine.state.time_ns
        kind, message_id, body, version = "timer", timer.message_id, timer.body, None
        when: Line = {"after_s": (timer.deadline_ns - now_ns) / NS_PER_S}
        if message_id == EFFECT:
            effect = decode_effect(body)
            kind = "effect"
            message_id, body, version = effect.message_id, effect.body, effect.version
            within_s = (effect.give_up_ns - now_ns) / NS_PER_S
            when = {} if effect.give_up_ns == NEVER_NS else {"within_s": within_s}
            if is_named_key(effect.key):
                when["effect_key"] = effect.key
        elif isinstance(timer, SetTimer) and (schedule := timer.schedule) is not None:
            cron = f"{schedule.cron} in {schedule.zone}"
            when["repeats"] = cron if schedule.cron else f"{schedule.every_ns / NS_PER_S:.9g} s"
            when["catch_up"] = schedule.catch_up
        cls, actor = app.messages[message_id], app.actor_types[timer.actor_type]
        if self.renamed is not None and self.renamed.ids:
            cls = self.renamed.messages.get(message_id, cls)
            actor = self.renamed.actor_types.get(timer.actor_type, actor)
        line: Line = {
            kind: cls.__name__,
            "actor": actor_name(actor),
            "key": to_plain(app.decode_key(timer.actor_type, timer.key), STATE),
        }
        line |= {"fields": renamed_output(app, message_id, body, version, self.renamed)} | when
        return line | {"cancelled": True} if is_cancelled else line


def _essence(timer: Timer | SetTimer, is_cancelled: bool) -> tuple[Any, ...]:
    """Return what a comparison needs of a timer. It has ids in place of names, since a build may
    rename classes."""
    details: tuple[object, ...] = timer.message_id, timer.body, timer.deadline_ns
    if timer.message_id == EFFECT:
        effect = decode_effect(timer.body)
        details = effect.message_id, effect.body, effect.give_up_ns
        if is_named_key(effect.key):  # Under another key, a payment may be made a second time.
            details += (effect.key,)
    elif isinstance(timer, SetTimer) and (schedule := timer.schedule) is not None:
        details += schedule.every_ns, schedule.cron, schedule.zone, schedule.catch_up
    return timer.actor_type, timer.key, is_cancelled, details
