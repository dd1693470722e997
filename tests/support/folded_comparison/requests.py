"""Reads from a cluster's log what a test would do to a `Folded`: its requests, and its outages.

Which timers the cluster has fired, and when, is left out: `Folded` must work that out. The exception
is a request that has overtaken a timer where the guarantees allow it.
"""

from attrs import frozen

from leftfold.actors.machine.machine import Machine
from leftfold.actors.machine.requests.system import DECODERS
from leftfold.actors.machine_state.pending_effects import EFFECT
from leftfold.actors.protocol.slot_layout import COMMAND, EntryKind, SlotType
from leftfold.actors.system_messages.system_requests import SYSTEM, FinishEffect
from leftfold.actors.testing import slots_of
from leftfold.tools.history.log_reader import open_history

REPORT_NS = 50_000_000
"""How long logic may take to tell consensus of a new deadline, with the handlers that follow."""


@frozen
class Command:
    key: str
    message: object


@frozen
class Result:
    label: str


@frozen
class Batch:
    time_ns: int
    requests: list[Command | Result]
    lines_before: int | None = None
    """If it has overtaken timers, and was allowed to: the length of the app's journal when it ran."""


@frozen
class Outage:
    time_ns: int
    """When it ended."""


class LogReader:
    """Reads the log of a replica, up to the entry that it has applied."""

    def __init__(self, replica, waits, applied_ns, sent_ns):
        self._replica, self._waits, self._applied_ns = replica, waits, applied_ns
        self._sent_ns = sent_ns
        self._build = build = replica.build
        limits, seed = replica.machine.limits, replica.machine.seed
        self._machine = Machine(build.app, limits, seed, load=lambda _: build.app)
        self._seen = set()
        self._set_by = {}
        """The entry that has set each timer, by the timer's id and deadline."""
        self._has_backlog = False
        """Whether the last entry that fired timers has left some due."""

    def read(self):
        return list(self._steps())

    def _steps(self):
        history = open_history(self._replica.directory)
        for entry, view in history.entries(1, self._replica.applied):
            body = bytes(view)
            if entry.kind == EntryKind.TERM_START:
                yield Outage(entry.time_ns)
            elif entry.kind == EntryKind.COMMANDS and (requests := [*self._requests_in(body)]):
                yield self._batch(entry.time_ns, requests)
            self._apply(entry, body)

    def _apply(self, entry, body):
        machine = self._machine
        machine.apply_entry(entry.index, entry.time_ns, entry.kind, body)
        for timer in machine.state.timers.by_id.values():
            self._set_by.setdefault((timer.id, timer.deadline_ns), entry.index)
        if entry.kind == EntryKind.TIME and machine.fired:
            self._has_backlog = bool(self._overdue(entry.time_ns))

    def _requests_in(self, body):
        """A client may send a request again, and a worker may repeat an effect."""
        app = self._machine.app
        for slot in slots_of(body):
            length, kind, message_id, _, _, _, key_length, version = COMMAND.unpack_from(slot)
            if kind != SlotType.COMMAND or (message_id == SYSTEM and not version):
                continue
            key_end = COMMAND.size + key_length
            if message_id != SYSTEM:
                key = slot[COMMAND.size : key_end].decode()
                request = Command(key, app.decode(message_id, slot[key_end:length], version))
                name = request.message.serial
            elif isinstance(finish := DECODERS[version](slot[key_end:length]), FinishEffect):
                outcome = finish.outcome
                request = name = Result(app.decode(outcome.message_id, outcome.body))
            else:
                continue
            if name not in self._seen:
                self._seen.add(name)
                yield request

    def _overdue(self, time_ns):
        timers = self._machine.state.timers.by_id.values()
        return [timer for timer in timers if timer.deadline_ns <= time_ns]

    def _batch(self, time_ns, requests):
        """Nothing waits for the timers of effects."""
        overdue = self._overdue(time_ns)
        holding = [timer for timer in overdue if timer.message_id != EFFECT]
        is_held = not all(map(self._was_due_before_it_was_applied, holding))
        sent_ns = max(map(self._time_of_sending, requests))
        came_first = all(
            timer.deadline_ns > sent_ns or self._was_due_before_it_was_applied(timer)
            for timer in holding
        )
        may_overtake = not is_held or (self._has_backlog and (came_first or not self._waits))
        if overdue and may_overtake:
            return Batch(time_ns, requests, len(journal_of(self._machine, self._build)))
        return Batch(time_ns, requests)

    def _time_of_sending(self, request):
        name = request.label if isinstance(request, Result) else request.message.serial
        return self._sent_ns[name]

    def _was_due_before_it_was_applied(self, timer):
        index = self._set_by[timer.id, timer.deadline_ns]
        return timer.deadline_ns < self._applied_ns[index] + REPORT_NS


def journal_of(machine, build):
    try:
        return list(machine.instance(build.Journal, "main").lines)
    except KeyError:
        return []
