"""Describes all that a replayed command has led to, for a comparison of two builds.

Replies and events are not enough for that. A command may also start effects and timers, or fail in
a way that its reply does not show. The machine reports these while it applies an entry, by calling
`timer`, `job_step` and `failed`. The other methods describe the entry that was applied last.

A *position* is (index of the entry, ordinal within it). A `Line` is a command or an output as a
dict of plain values (decoding.py).
"""

from functools import cached_property
from itertools import takewhile

from attrs import define, field

from ....actors.checks.notices.app_warnings import Place, place_of
from ....actors.checks.reading.app_code import AppCode
from ....actors.codec.json_values import to_plain
from ....actors.machine.failures import Failure
from ....actors.machine.recording.witness import Position
from ....actors.machine_state.timers import Timer
from ....actors.protocol.slot_layout import Status
from ....actors.schema.routes import Route
from ..decoding import Line
from ..later_work import LaterWork
from ..outputs import outputs_of


@define(eq=False)
class Outcomes(LaterWork):
    """An observer of a machine that records the effects and timers that commands start, as
    `LaterWork` does. It also learns which timers and jobs have run, and why an imported command has
    failed: the importer's own reply is OK even then."""

    _index: int = field(default=0, init=False)
    _reasons: dict[Position, str] = field(factory=dict[Position, str], init=False)
    """Why imported commands have failed, in the entry `_index`, the latest one with a failure."""
    _runs_index: int = field(default=0, init=False)
    _runs: dict[int, tuple[str, Route, bytes]] = field(
        factory=dict[int, tuple[str, Route, bytes]], init=False
    )
    """The cause, the method and the actor's key of each timer or job's step that has run in the
    entry `_runs_index`, by ordinal."""

    def timer(self, position: Position, timer: Timer, is_scheduled: bool) -> None:
        """Note a timer that fires. The timer that stores an effect runs no method, and is
        ignored."""
        if route := self.machine.app.timers.get(timer.message_id):
            self._note_run(position, "schedule" if is_scheduled else "timer", route, timer.key)

    def job_step(self, position: Position, job: int, route: Route, key: bytes, body: bytes) -> None:
        """Note a job's visit to one actor, or the method that ends the job."""
        self._note_run(position, "job", route, key)

    def _note_run(self, position: Position, cause: str, route: Route, key: bytes) -> None:
        index, ordinal = position
        if index != self._runs_index:
            self._runs_index, self._runs = index, {}
        self._runs[ordinal] = cause, route, key

    def named(self, line: Line) -> Line:
        """Add to a line of the last entry which timer or job's step has run there, since the log
        does not say."""
        run = self._runs.get(line["ordinal"]) if line["index"] == self._runs_index else None
        if run is None or line["kind"] == "command":
            return line
        cause, route, key = run
        name = route.method.name
        if route.actor.is_keyless:
            return line | {"message": name, "cause": cause}
        shown = to_plain(self.machine.app.decode_key(route.actor.id, key))
        return line | {"message": name, "cause": cause, "key": shown}

    def failed(self, position: Position, status: Status, reason: object) -> None:
        """Keep the reason of a failed import, which is given as text."""
        index, _ = position
        if index != self._index:
            self._index, self._reasons = index, {}
        if isinstance(reason, str):
            self._reasons.setdefault(position, reason)

    def failures_in(self, index: int) -> dict[int, Failure]:
        """Return the failures of handlers in the last entry, by ordinal."""
        newest_first = reversed(self.machine.failures.recent.values())
        in_entry = takewhile(lambda failure: failure.index == index, newest_first)
        return {failure.ordinal: failure for failure in in_entry}

    def unanswered(self, index: int) -> bytes:
        """Return all that the last entry has led to apart from its replies and events, as bytes to
        compare."""
        reasons = self._reasons if self._index == index else {}
        later_work = self.raw()
        failures = [str(failure) for failure in self.failures_in(index).values()]
        return later_work + repr((reasons, failures)).encode()

    def source_of(self, command: Line, failure: Failure | None) -> str | None:
        """Return the source line of the app at which a command has failed, or else the line of its
        handler."""
        if failure:
            for file, line, _ in reversed(failure.stack):
                if file in self._app_files:
                    return str(Place(file, line))
        handler = self._handlers.get(failure.handler if failure else command.get("message", ""))
        return None if handler is None else str(place_of(handler))

    @cached_property
    def _app_files(self) -> set[str]:
        return {function.__code__.co_filename for function in AppCode(self.machine.app).functions}

    @cached_property
    def _handlers(self) -> dict[str, object]:
        """Return the handlers' functions, by the name of the method and by the name of its
        message."""
        app = self.machine.app
        routes = (*app.results.values(), *(app.commands | app.timers).values())
        return {
            name: route.method.function
            for route in routes
            for name in (route.method.name, route.message.__name__)
        }

    def outputs(self, command: Line, slots: list[memoryview]) -> list[Line]:
        """Describe the events and the reply of a command in the last entry. `slots` has their
        bytes. For an imported command that has failed, the reason replaces the reply."""
        outputs = outputs_of(command, slots, self.machine.app, self.renamed)
        reason = self._reasons.get((command["index"], command["ordinal"]))
        if "imported" in command and reason is not None:
            outputs[-1] = {"status": "NOT_IMPORTED", "reason": reason}
        return outputs
