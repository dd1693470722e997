"""Replays a part of a log, and writes a JSON line for each thing that reached beyond the cluster.

It runs in a process of its own (history/worker.py), with the arguments DIRECTORY AFTER LAST. The
reason for a restore may be a command that crashes or never returns, so the lines are flushed after
each entry. The last line of an entry has the kind "entry". forgotten.py makes the list from them.
"""

import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
from attrs import define, field

from ...actors.codec.json_values import STATE, to_plain
from ...actors.context import Output, SetTimer
from ...actors.effect import GaveUp
from ...actors.machine.recording.witness import Position
from ...actors.machine.requests.system import DECODERS
from ...actors.machine_state.pending_effects import decode_effect
from ...actors.post import KEY_TYPES, POST, Post, by_id, decode_post
from ...actors.protocol.slot_layout import COMMAND, EntryKind, SlotType, Status, parse_event
from ...actors.schema.routes import decode_key
from ...runtime.protocol.slots import EntryHeader, slots_of
from ...runtime.streams.records import position_text
from ..history.builds import builds_of
from ..history.comparing.digest_worker import STUCK_S, time_limit
from ..history.comparing.worker import serve
from ..history.decoding import Line, actor_name, plain_output
from ..history.fold import begin
from ..history.log_reader import open_history
from ..history.steps import DUPLICATE, Step, Steps, Via

COMMANDS = (Via.CLIENT, Via.IDEMPOTENCY_KEY, Via.OPERATOR)
"""The steps that nothing repeats after a restore."""
ARRIVALS = (Via.EFFECT, Via.POST, Via.RETURNED_POST)
APPLIED = (Status.OK.name, Status.REPLY_TOO_LARGE.name)


@define(eq=False)
class OutsideWork(Steps):
    """Follows a machine: call `lines` after each entry that it applies."""

    _started: list[tuple[int, SetTimer]] = field(factory=list[tuple[int, SetTimer]], init=False)
    _abandoned: dict[int, str] = field(factory=dict[int, str], init=False)
    """The keys of the effects that this entry has given up, by ordinal."""
    _pending: dict[str, Line] = field(factory=dict[str, Line], init=False)
    """The times of the effects that were pending before the first entry, by key."""
    _positions: dict[tuple[str, str], str] = field(init=False)

    def __attrs_post_init__(self) -> None:
        Steps.__attrs_post_init__(self)
        timers = self.machine.state.timers
        for key, id in timers.effects.by_key.items():
            effect = decode_effect(timers.by_id[id].body)
            self._pending[key] = {"started_ns": effect.started_ns, "give_up_ns": effect.give_up_ns}
        self._positions = self._stream_positions()

    def committing(self, position: Position, outputs: Sequence[Output]) -> None:
        """Note the effects. Decoding them now would run the app's code inside the machine."""
        for output in outputs:
            if type(output) is SetTimer and output.effect is not None:
                self._started.append((position[1], output))

    def result(
        self, position: Position, actor_type: int, key: bytes, message: object, result: object
    ) -> None:
        """The key of any other result is in the worker's request."""
        Steps.result(self, position, actor_type, key, message, result)
        if isinstance(result, GaveUp):
            self._abandoned[position[1]] = result.key

    def lines(self, entry: EntryHeader, body: memoryview, egress: bytes) -> Iterator[Line]:
        """The lines of the entry that the machine has just applied, given its outputs."""
        steps = self.of(entry, body, egress)
        posts = [
            decode_post(parse_event(bytes(slot)).body)
            for kind, tag, slot in slots_of(memoryview(egress))
            if tag == POST and kind == SlotType.EVENT
        ]
        # A result comes before the effects of its method, which may use the same key again.
        found = list(self._arrivals(entry, body, steps, posts))
        found += [(ordinal, self._start(timer)) for ordinal, timer in self._started]
        found += [(_ordinal_of(post), self._sent(post)) for post in posts if post.failure is None]
        for ordinal, line in sorted(found, key=lambda pair: pair[0]):
            yield line | {"position": f"{entry.index}.{ordinal}", "time_ns": entry.time_ns}
        self._started.clear()
        self._abandoned.clear()

        before, self._positions = self._positions, self._stream_positions()
        for (kind, name), position in self._positions.items():
            if position != before.get((kind, name)):
                yield {"kind": kind, "name": name, "from": before.get((kind, name)), "to": position}
        commands = sum(step.via in COMMANDS and step.status in APPLIED for step in steps)
        yield {
            "kind": "entry",
            "index": entry.index,
            "time_ns": entry.time_ns,
            "commands": commands,
        }

    def _stream_positions(self) -> dict[tuple[str, str], str]:
        streams = self.machine.state.streams
        positions = {("import", name): source.position for name, source in streams.sources.items()}
        for name, hold in streams.holds.items():
            if hold.sink_end is not None:
                positions["export", name] = position_text(hold.sink_end.position)
        return positions

    def _start(self, timer: SetTimer) -> Line:
        app, effect = self.machine.app, decode_effect(timer.body)
        return {
            "kind": "start",
            "effect_key": effect.key,
            **self._actor(timer.actor_type, timer.key),
            "message": app.messages[effect.message_id].__name__,
            "fields": plain_output(app, effect.message_id, effect.body, effect.version),
        }

    def _sent(self, post: Post) -> Line:
        app, command = self.machine.app, by_id(post.command, self.machine.state.ids)
        return {
            "kind": "post_sent",
            "post": _name_of(post),
            "cluster": post.to,
            "to": to_plain(decode_key(KEY_TYPES[command.key_type], command.key), STATE),
            **self._actor(post.sender_type, post.sender_key),
            "message": app.messages[command.message_id].__name__,
            "fields": plain_output(app, command.message_id, command.body, command.version),
        }

    def _actor(self, actor_type: int, key: bytes) -> Line:
        app = self.machine.app
        plain_key = to_plain(app.decode_key(actor_type, key), STATE)
        return {"actor": actor_name(app.actor_types[actor_type]), "key": plain_key}

    def _arrivals(
        self, entry: EntryHeader, body: memoryview, steps: list[Step], posts: list[Post]
    ) -> Iterator[tuple[int, Line]]:
        """The results and posts that have arrived. One that was parked counts only the first time."""
        steps = [step for step in steps if step.via in ARRIVALS and step.status != DUPLICATE]
        has_requests = steps and entry.kind == EntryKind.COMMANDS
        slots = [slot for _, _, slot in slots_of(body)] if has_requests else []
        returned = {_ordinal_of(post) for post in posts if post.failure is not None}
        for step in steps:
            if step.ordinal in self._abandoned:
                yield step.ordinal, self._end(step, self._abandoned[step.ordinal], "abandoned")
            elif has_requests and step.via == Via.EFFECT:
                key = _request_in(slots[step.ordinal]).key
                yield step.ordinal, self._end(step, key, "completed")
            elif has_requests:
                request = _request_in(slots[step.ordinal])
                yield (
                    step.ordinal,
                    self._received(step, request, is_returned=step.ordinal in returned),
                )

    def _end(self, step: Step, key: str, outcome: str) -> Line:
        line = {"kind": "end", "effect_key": key, **self._call(step)}
        return line | {"outcome": outcome, "result": step.result} | self._pending.pop(key, {})

    def _received(self, step: Step, request: Any, *, is_returned: bool) -> Line:
        outcome = "applied" if step.status in APPLIED else "failed"
        return {
            "kind": "post_received" if step.via == Via.POST else "return_received",
            "post": _name_of(request.post),
            "cluster": request.sender,
            **self._call(step),
            "outcome": "returned" if is_returned else outcome,
            "reason": step.reason or request.post.failure,
        }

    def _call(self, step: Step) -> Line:
        line: Line = {"actor": step.actor, "key": step.key_text}
        if step.route is not None:
            with suppress(ValueError):  # Another cluster may post to any key.
                line = self._actor(step.route.actor.id, step.key)
        fields = plain_output(self.machine.app, step.message_id, step.body, step.version)
        return line | {"message": step.name, "fields": fields}


def _request_in(slot: memoryview) -> Any:
    """Decode the system request in a COMMAND slot."""
    *_, key_bytes, number = COMMAND.unpack_from(slot)
    return DECODERS[number](bytes(slot[COMMAND.size + key_bytes :]))


def _ordinal_of(post: Post) -> int:
    _, _, ordinal, _ = post.stamp
    return ordinal


def _name_of(post: Post) -> str | None:
    """A post's position and time in its sender's log. A return names it from cluster version 10 on."""
    stamp = post.stamp if post.failure is None else post.original
    return None if stamp is msgspec.UNSET else f"{position_text(stamp[1:])}@{stamp[0]}"


def _replay(directory: Path, after: int, last: int) -> Iterator[bytes]:
    history = open_history(directory)
    builds = builds_of(history)
    machine = begin(history, builds.app, after, load=builds.load)
    work = None
    for entry, body in history.entries(machine.state.index + 1, last):
        if entry.index == after + 1:
            work = OutsideWork(machine)
        with time_limit(entry, STUCK_S):
            egress = machine.replay(entry, body)
        if work is not None:
            yield from (
                msgspec.json.encode(line) + b"\n" for line in work.lines(entry, body, egress)
            )
            yield b""
    if machine.known_difference:
        yield msgspec.json.encode({"kind": "warning", "text": machine.warning()}) + b"\n"


def main() -> int:
    """Replay the entries that the arguments name."""
    directory, after, last = sys.argv[1:]
    return serve(_replay(Path(directory), int(after), int(last)))
