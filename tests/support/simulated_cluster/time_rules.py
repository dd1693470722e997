"""The rules of time in docs/guides/events-and-timers.md, which a campaign checks for every entry and query.

    Log time has whole microseconds.
    Timers fire in the order of their due times, and an entry fires all that it has room for.
    Only skipping ticks give way, and only in an entry for requests.
    The jobs of a schedule run in the order of its runs.
    No command or query overtakes a timer, except within the stated limits: by default, only a tick,
    or in a backlog a timer that fell due after the request came.
    While timers wait for memory, only those that free it fire, and requests overtake the others.

They are judged by the table of timers, and by when each leader has applied what. The leader's outlook,
its paces and its idea of a backlog play no part. promises.py checks that a schedule keeps its rate.
"""

import contextlib
from bisect import bisect_right
from collections import defaultdict, deque
from functools import partial
from math import inf
from typing import NamedTuple
from unittest import mock

from leftfold.actors.machine.machine import Machine
from leftfold.actors.machine_state.pending_effects import EFFECT
from leftfold.actors.machine_state.ticks import Tick
from leftfold.actors.machine_state.timers import position_in
from leftfold.actors.protocol import time_bodies
from leftfold.actors.protocol.slot_layout import COMMAND, EntryKind, SlotType
from leftfold.runtime._native import ffi, lib
from leftfold.runtime.consensus.proposing.timers_first import Phase
from leftfold.runtime.logic.reads import Reads
from leftfold.runtime.protocol import slots

from . import interpreter
from .checks import Checks, require
from .loop import MS, SECOND, US

UNMEASURED_COUNT, MEASURED_COUNT = 4, 64
"""How many timers of a method an entry is sure to have room for, before and after its first run."""
ENTRY_NS = 10 * MS
"""An entry has room for about twice this much of timers. Its pace is an estimate, and rounded."""
START_NS = 125 * MS
"""Half of the time that a new leader gives a backlog, since log time may run at half speed."""
RECENT_MAX = 500
OWN_PACKAGES = ("leftfold.actors.cache", "leftfold.actors.fix")
WITH_HANDLERS = (
    *(lib.WRAPPER_IMPORT_MESSAGE, lib.WRAPPER_RUN_ONCE, lib.WRAPPER_TRACK_QUERY),
    *(lib.WRAPPER_ASK_AS, lib.WRAPPER_QUERY_AS, lib.FINISH_EFFECT_REQUEST),
)
"""leftfold's requests that run a handler of the app."""


class Request(NamedTuple):
    """The leader has let it go at some log time between these two. For a command, they are equal."""

    name: str
    earliest_ns: int
    latest_ns: int
    arrived_ns: int


class Firing(NamedTuple):
    """An entry that has fired timers."""

    index: int
    first_due_ns: int
    methods: list
    has_left_some: bool


class TimeRules:
    """Judges one history. Each entry is judged on the replica that applies it first."""

    def __init__(self, cluster):
        self.cluster, self.checks = cluster, cluster.checks
        self._judged = self.checks.committed
        self._term_starts = [(0, 0)]
        """The index and the time of each term's first entry."""
        self._applied_ns = {}
        """By index: the log time at which the leader that wrote an entry has applied it."""
        self._ordered_from = None
        """The entry at which the cluster version began to order timers."""
        self._awaited_from = None
        """The entry from which requests have waited for timers by default, under builds without the
        option."""
        self._recent = deque(maxlen=RECENT_MAX)
        self._has_left_some = False
        """Whether the last entry that could fire timers has left any due."""
        self._first_runs = {}
        """By method: the first entry that ran it under this leader and this build."""
        self._dearest_ns = 0
        self._failed = set()
        self._schedules = set()
        self._job_runs = {}
        """By job: the run of a schedule that has started it."""
        self._arrivals = {}
        self._command_arrivals = {}
        """By session and number: the log time at which a command first reached a leader."""
        self._full_until_ns = defaultdict(int)
        """By replica: the last log time at which it led with a full disk, or while timers waited."""
        self._in_memory_wait = set()
        """The indexes of the entries that were written while timers waited for memory."""
        self._last_written = {}
        """By leader: the end of its log after its last turn, and whether timers waited then."""

    # What happens in the cluster

    def consensus_ran(self, replica, consensus):
        if (time_ns := _log_time_ns(replica, replica.loop.now_ns)) is None:
            return
        waits_for_memory = consensus.time_entries.waits_for_memory
        if consensus.compaction.refusal is not None or waits_for_memory:
            self._full_until_ns[replica.id] = time_ns
        last = consensus.raft.log.last
        before, had_waited = self._last_written.get(replica.id, (last, False))
        if waits_for_memory or had_waited:
            self._in_memory_wait.update(range(before + 1, last + 1))
        self._last_written[replica.id] = last, waits_for_memory
        if consensus.timers_first.phase is Phase.WAITING:
            self.cluster.reached["wait for timers"] += 1

    def requests_arrived(self, replica, run):
        if (time_ns := _log_time_ns(replica, replica.loop.now_ns)) is not None:
            for slot in _of_the_app(run, SlotType.QUERY):
                self._arrivals.setdefault(_query_key(replica, slot), time_ns)
            for slot in _of_the_app(run, SlotType.COMMAND):
                self._command_arrivals.setdefault(_request_key(slot), time_ns)

    def queries_ran(self, process, run):
        replica, machine = process.replica, process.logic.machine
        now_ns = _log_time_ns(replica, process.monotonic_ns())
        for slot in _of_the_app(run, SlotType.QUERY):
            arrived_ns = self._arrivals.pop(_query_key(replica, slot), None)
            if None not in (arrived_ns, now_ns) and self._could_write(replica, arrived_ns):
                self._judge_request(machine, Request("a query", arrived_ns, now_ns, arrived_ns))

    def _could_write(self, replica, since_ns):
        """A leader that drains writes no more, and neither does one with a full disk."""
        has_had_room = self._full_until_ns[replica.id] < since_ns
        return replica.is_ready and has_had_room and since_ns >= self._term_starts[-1][1]

    def entry_applied(self, process, kind, body, took_ns=0):
        machine = process.logic.machine
        index, time_ns = machine.state.index, machine.state.time_ns
        if _has_written(process.replica, index):
            applied_ns = _log_time_ns(process.replica, process.monotonic_ns())
            self._applied_ns.setdefault(index, applied_ns)
        if index <= self._judged:
            return
        self._judged = index
        require(time_ns % US == 0, f"entry {index} has a time between two microseconds: {time_ns}")
        if kind in (EntryKind.TERM_START, EntryKind.UPGRADE):
            self._note_leader_or_build(machine, kind)
        elif self._ordered_from is None:
            pass
        elif kind == EntryKind.TIME:
            self._judge_time_entry(machine, time_bodies.decode(bytes(body)), took_ns)
        elif index in self._in_memory_wait:
            pass
        elif kind == EntryKind.COMMANDS and any(_of_the_app(body, SlotType.COMMAND)):
            name, arrived_ns = f"a command in entry {index}", self._last_arrival_ns(body)
            self._judge_request(machine, Request(name, time_ns, time_ns, arrived_ns))
        timers = machine.state.timers
        self._failed.update(timers.parked, timers.dropped_timers)
        self._schedules.update(timers.schedules)

    def _last_arrival_ns(self, body):
        """A command that came before the present leader served counts from the start of its term."""
        keys = map(_request_key, _of_the_app(body, SlotType.COMMAND))
        arrivals = (self._command_arrivals.get(key, 0) for key in keys)
        return max(self._term_starts[-1][1], *arrivals)

    def _note_leader_or_build(self, machine, kind):
        state = machine.state
        self._first_runs.clear()
        if kind == EntryKind.TERM_START:
            self._term_starts.append((state.index, state.time_ns))
        if not machine.active_rules.timers_ordered:
            self._ordered_from = None
        elif self._ordered_from is None:
            self._ordered_from = state.index
        if not machine.active_rules.timers_awaited or machine.app.wait_for_timers_s is not None:
            self._awaited_from = None
        elif self._awaited_from is None:
            self._awaited_from = state.index

    # Entries that fire timers or advance jobs

    def _judge_time_entry(self, machine, body, took_ns):
        if isinstance(body, time_bodies.JobBatch):
            self._judge_job_batch(machine)
            return
        if isinstance(body, time_bodies.MemoryWait):
            self._judge_memory_wait(machine)
            return
        state, fired = machine.state, machine.fired
        if isinstance(body, time_bodies.TimersOnly):
            has_skipped = body.skips_backlog and self._has_left_some and not fired
            if has_skipped or not body.rooms:
                return
        left = _due_timers(state, state.time_ns)
        may_give_way = isinstance(body, time_bodies.TimersOnly) and not body.skips_backlog
        _check_order(state, fired, left, may_give_way)
        self._note_jobs(state, fired)
        methods = [timer.message_id for timer in fired]
        if fired:
            self._dearest_ns = max(self._dearest_ns, took_ns // len(fired))
        overdue = [timer for timer in left if _could_fire(state, timer, fired)]
        if may_give_way and overdue and all(timer.tick == Tick.SKIPS for timer in overdue):
            self.cluster.reached["ticks giving way"] += 1
        elif overdue:
            self.cluster.reached["backlog"] += 1
            is_short = not body.pace and len(fired) >= UNMEASURED_COUNT
            require(
                is_short or self._rooms_for(methods, state.time_ns) >= 1,
                f"entry {state.index} stops after {len(fired)} timers, though {overdue[0]} is due",
            )
        self._has_left_some = bool(left)
        if fired:
            first_due_ns = min(timer.deadline_ns for timer in fired)
            self._recent.append(Firing(state.index, first_due_ns, methods, bool(overdue)))
        for method in methods:
            self._first_runs.setdefault(method, state.index)

    def _judge_memory_wait(self, machine):
        self.cluster.reached["wait for memory"] += 1
        for timer in machine.fired:
            may_fire = (
                timer.message_id == EFFECT or machine.app.timers[timer.message_id].method.frees
            )
            require(may_fire, f"{timer} fires while timers wait for memory")

    def _note_jobs(self, state, fired):
        for id in state.jobs.running:
            index, ordinal = position_in(id)
            is_from_timer = index == state.index and ordinal < len(fired)
            if is_from_timer and fired[ordinal].id in self._schedules:
                self._job_runs[id] = fired[ordinal]

    def _judge_job_batch(self, machine):
        running = machine.state.jobs.running
        unfinished = {id: run for id, run in self._job_runs.items() if id in running}
        advanced = [self._job_runs.get(id) for id, steps in machine.steps_taken if steps]
        for run in filter(None, advanced):
            for other in unfinished.values():
                if other.id != run.id or other is run:
                    continue
                self.cluster.reached["queued job of a schedule"] += 1
                require(
                    other.deadline_ns >= run.deadline_ns,
                    f"a job advances before that of an earlier run has ended: {run}",
                )
        self._job_runs = unfinished

    # Requests

    def _judge_request(self, machine, request):
        state = machine.state
        if not self._is_known(self._ordered_from, request):
            return
        due = _due_timers(state, request.earliest_ns)
        overtaken = [timer for timer in due if self._holds_requests(machine.app, timer)]
        if not overtaken:
            return
        finding = partial(_finding, request, overtaken)
        require(self._has_backlog(machine, request), finding("without a backlog"))
        self.cluster.reached["backlog overtaken"] += 1
        earlier = [timer for timer in overtaken if timer.deadline_ns <= request.arrived_ns]
        ordered = [timer for timer in earlier if timer.tick != Tick.SKIPS]
        if ordered and machine.app.wait_for_timers_s != 0:
            self._judge_wait(machine, request, ordered)

    def _judge_wait(self, machine, request, overtaken):
        """A request has overtaken these timers in a backlog. None is a skipping tick."""
        finding = partial(_finding, request, overtaken)
        since_start_ns = request.latest_ns - self._term_starts[-1][1]
        require(since_start_ns >= START_NS, finding("just after an election"))
        if (wait_s := machine.app.wait_for_timers_s) is not None:
            first = min(overtaken, key=lambda timer: timer.deadline_ns)
            waited_ns = request.latest_ns - self._backlog_began_ns(first)
            require(2 * waited_ns >= wait_s * SECOND, finding("before the wait has run out"))
            self.cluster.reached["wait for timers run out"] += 1
        elif self._is_known(self._awaited_from, request):
            holding = [timer for timer in overtaken if not timer.tick]
            require(not holding, _finding(request, holding or overtaken, "although it is no tick"))

    def _is_known(self, index, request):
        """Whether the leader had applied this entry, if there is one, when the request came."""
        return index is not None and request.earliest_ns >= self._known_ns(index)

    def _holds_requests(self, app, timer):
        if timer.message_id == EFFECT or timer.id in self._failed:
            return False
        if app.timers[timer.message_id].method.function.__module__.startswith(OWN_PACKAGES):
            return False
        set_at, _ = position_in(timer.id)
        return timer.deadline_ns > self._known_ns(set_at)

    def _known_ns(self, index):
        """The log time from which every leader has applied this entry before it takes requests."""
        later = bisect_right(self._term_starts, (index, -1))
        next_start_ns = self._term_starts[later][1] if later < len(self._term_starts) else inf
        return min(self._applied_ns.get(index, inf), next_start_ns)

    def _has_backlog(self, machine, request):
        """A timer counts until the leader has applied the entry that fires it, and so does an entry
        that was too small."""
        state = machine.state
        methods = []
        for firing in reversed(self._recent):
            if firing.index > state.index:
                continue
            if firing.has_left_some:
                return True
            if self._known_ns(firing.index) < request.earliest_ns:
                break
            methods += firing.methods
        for timer in _due_timers(state, request.latest_ns):
            methods += [timer.message_id] * _due_runs(machine, timer, request.latest_ns)
        return self._rooms_for(methods, request.earliest_ns) > 1

    def _rooms_for(self, methods, time_ns):
        """The most entries that timers of these methods may have taken at this log time."""
        measured_share = max(1 / MEASURED_COUNT, self._dearest_ns / ENTRY_NS)
        unmeasured_share = max(1 / UNMEASURED_COUNT, measured_share)
        measured = {
            method for method, index in self._first_runs.items() if self._known_ns(index) < time_ns
        }
        return sum(measured_share if method in measured else unmeasured_share for method in methods)

    def _backlog_began_ns(self, first):
        """Since when this leader has had due timers without a break. `first` is due now."""
        began_ns = first.deadline_ns
        for firing in reversed(self._recent):
            if self._known_ns(firing.index) < began_ns:
                break
            began_ns = min(began_ns, firing.first_due_ns)
        return max(began_ns, self._term_starts[-1][1])


def _finding(request, overtaken, circumstance):
    first = min(overtaken, key=lambda timer: timer.deadline_ns)
    late_us = (request.earliest_ns - first.deadline_ns) // US
    return f"{request.name} overtakes a timer by {late_us} us, {circumstance}: {first}"


def _check_order(state, fired, left, may_give_way):
    """A timer goes before all later ones that fire after it was set. Effects have no such order."""
    latest_ns = 0
    for place, timer in enumerate([*fired, *left]):
        if timer.message_id == EFFECT:
            continue
        require(timer.deadline_ns <= state.time_ns, f"{timer} fires early in entry {state.index}")
        if timer.deadline_ns < latest_ns:
            index, ordinal = position_in(timer.id)
            rivals = fired[ordinal + 1 if index == state.index else 0 : place]
            if may_give_way and timer.tick == Tick.SKIPS:
                rivals = [rival for rival in rivals if rival.tick == Tick.SKIPS]
            for rival in rivals:
                require(
                    rival.message_id == EFFECT or rival.deadline_ns <= timer.deadline_ns,
                    f"timers fire out of order in entry {state.index}: {rival} before {timer}",
                )
        if place < len(fired):
            latest_ns = max(latest_ns, timer.deadline_ns)


def _could_fire(state, timer, fired):
    """Whether this entry, given room, would have fired a timer that it has left due."""
    index, ordinal = position_in(timer.id)
    if index != state.index:
        return True
    is_due_now = timer.deadline_ns == state.time_ns or timer.message_id == EFFECT
    return ordinal < len(fired) and not is_due_now


def _due_timers(state, time_ns):
    """The timers and effects that are due at this time, except those of quarantined actors."""
    first_ns = state.timers.next_deadline_ns
    if first_ns is None or first_ns > time_ns:
        return []
    timers = state.timers.by_id.values()
    return [t for t in timers if t.deadline_ns <= time_ns and t.owner not in state.quarantined]


def _due_runs(machine, timer, time_ns):
    schedule = machine.state.timers.schedules.get(timer.id)
    if schedule is None or not schedule.catch_up or not schedule.every_ns:
        return 1
    return min(MEASURED_COUNT, (time_ns - timer.deadline_ns) // schedule.every_ns) + 1


def _of_the_app(run, wanted_kind):
    for kind, tag, slot in slots.slots_of(memoryview(run)):
        if kind == wanted_kind and (tag or COMMAND.unpack_from(slot)[7] in WITH_HANDLERS):
            yield slot


def _request_key(slot):
    return COMMAND.unpack_from(slot)[3:5]


def _query_key(replica, slot):
    return replica.generation, *_request_key(slot)


def _log_time_ns(replica, now_ns):
    """None unless this replica leads."""
    consensus = replica.generation.consensus.consensus
    clock = consensus and consensus.time_entries.log_clock.time
    return clock and clock.at(now_ns)


def _has_written(replica, index):
    """Whether this replica leads, and the entry is of its term."""
    consensus = replica.generation.consensus.consensus
    if consensus is None or consensus.time_entries.log_clock.time is None:
        return False
    return index >= (consensus.term.serve_from or inf)


@contextlib.contextmanager
def watched(cluster):
    """Have each entry and each query of this cluster judged."""
    apply_entry, apply_entries = Machine.apply_entry, Machine.apply_entries
    answer, requests_arrived = Reads.answer, Checks.requests_arrived
    consensus_ran = Checks.consensus_ran
    current = TimeRules(cluster)

    def rules():
        nonlocal current
        if current.checks is not cluster.checks:  # A restore has begun another history.
            current = TimeRules(cluster)
        return current

    def is_replicas(machine):
        """Models have machines too, and so have the checks of snapshots."""
        return interpreter.logic is not None and interpreter.logic.logic.machine is machine

    def watched_entry(machine, index, time_ns, kind, body):
        if not is_replicas(machine):
            return apply_entry(machine, index, time_ns, kind, body)
        process = interpreter.logic
        began_ns = process.monotonic_ns()
        outputs = apply_entry(machine, index, time_ns, kind, body)
        rules().entry_applied(process, kind, body, process.monotonic_ns() - began_ns)
        return outputs

    def watched_entries(machine, source, kept, is_done=None):
        process = interpreter.logic
        entry = process.logic._entry_io.io.source

        def after_entry(state):
            body = ffi.buffer(entry.body, entry.body_bytes)
            rules().entry_applied(process, EntryKind.COMMANDS, body)
            return is_done is not None and is_done(state)

        apply_entries(machine, source, kept, after_entry)
        after_entry(machine.state)  # C may return without asking.

    def watched_queries(reads, machine, run):
        answers, done = answer(reads, machine, run)
        rules().queries_ran(interpreter.logic, run[:done])
        return answers, done

    def watched_arrivals(checks, replica, run):
        requests_arrived(checks, replica, run)
        rules().requests_arrived(replica, run)

    def watched_consensus(checks, replica, consensus, membership):
        consensus_ran(checks, replica, consensus, membership)
        rules().consensus_ran(replica, consensus)

    with (
        mock.patch.object(Checks, "consensus_ran", watched_consensus),
        mock.patch.object(Machine, "apply_entry", watched_entry),
        mock.patch.object(Machine, "apply_entries", watched_entries),
        mock.patch.object(Reads, "answer", watched_queries),
        mock.patch.object(Checks, "requests_arrived", watched_arrivals),
    ):
        yield
