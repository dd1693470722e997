"""The logic process: runs the application's actors between the `apply` ring and `egress` and
`applied`.

Labels such as I5 refer to the invariants in ARCHITECTURE.md.

The process, called *logic* for short, receives committed entries only, in index order, each once
(I5). It reads no clock and does no I/O except through its rings (I3): the times in its metrics
never reach an actor. It may wait for space in the rings that it writes, and for nothing else (I12).

An entry's *outputs* are its replies and events, and the *digest* is a running checksum of all
outputs. Entries marked REPLAY change the state and the digest, but their outputs go nowhere: they
were answered before the restart, and a client that got no answer asks again. Entries marked SILENT
are answered by the leader; here they emit nothing, unless a client has subscribed to this replica's
events.

Until the replica serves, the outputs are checked against the digests in the log (replay_guard.py).
While they differ, logic emits nothing, answers no query and takes no snapshot.

The log says which build of the application applies the entries (build_loader.py). Consensus and the
operator are told when that changes (build_changes.py). Web servers are told too, before they
receive the new build's events, and even if the entry is marked SILENT.

TAKE_SNAPSHOT forks a child that writes the state as it is after that entry, while logic continues
(snapshots.py). RESTORE replaces the state by the snapshot that the journal sends on
`restore`; everything that follows waits for it.

The main loop (runtime/replica/duty_cycle.py) calls `work`, which does these things in order:

1. It handles one *run* of the `apply` ring: the messages, or *slots*, that are read from it at
   once. Entries that hold only commands usually take the *fast path*, a loop in C (entry_io.h).
   Python handles any other run slot by slot, and each of its entries in `_apply_entry`.
2. It continues the reads that wait: long polls, queries and subscriptions.
3. It offers the next batch of jobs, and reports its progress to consensus in one write.
4. It does a *slice*, a short bounded step, of each long task: searching the state for garbage
   cycles, preparing an upgrade, and regrouping effects. Effects are stored as timers, and wait in
   groups. They are *regrouped* when a build changes the field that groups them (effect_index.py).

`Logic` has its methods in this order: the main loop, the fast path, an entry in Python, the
comparison of replicas, reads, snapshots, and garbage collection.

`capacity // 8`, wherever it occurs, is the most bytes for a slot that is packed for that ring. So
every slot fits into one of the pieces in which `_write` writes.
"""

import gc
from array import array
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import contextmanager
from typing import Any

from attrs import Factory, define, field

from ...actors.errors import ActorsError
from ...actors.machine.dropped_cycles import DroppedCycles
from ...actors.machine.machine import Machine
from ...actors.machine.quarantines import QuarantineRecord
from ...actors.machine.recording.activities import Activity
from ...actors.machine_state.effect_index import REGROUPED_MAX
from ...actors.machine_state.state import State
from ...actors.protocol.rules import OLDEST_LIVE
from ...actors.protocol.slot_layout import EntryKind
from ...actors.snapshot.comparison import Group
from ...shm import Consumer, Counters, Producer, Waiter, monotonic_ns
from ..errors import BuildUnavailable, OperatorError
from ..protocol import slots
from ..protocol.answer_parts import PART_BYTES
from ..protocol.build_names import Build
from ..protocol.build_slots import BUILD_OUTDATED, ActiveBuild, pack_active_build, pack_record
from ..protocol.client_frames import Activation
from ..protocol.digests import (
    NO_STATE_DIGEST,
    PART,
    AskCulprit,
    pack_culprit,
    pack_digests,
    pack_ordinals,
    pack_settled,
    pack_state_digest,
    unpack_ask_culprit,
    unpack_ask_ordinals,
)
from ..protocol.forgetting_slots import pack_forgetting
from ..protocol.kept_slots import AppRelease, pack_keep_state
from ..protocol.memory_slots import AFTER_SEARCH, pack_memory
from ..protocol.preparation import pack_progress, unpack_request
from ..protocol.read_time_slots import NeededTime
from ..protocol.replay_verdict import Finding
from ..protocol.slots import pieces
from ..replica.acknowledged import Acknowledged
from ..replica.duty_cycle import Ends
from ..replica.memory_use import own_resident_bytes
from ..replica.request_costs import RequestCosts
from ..replica.running_command import (
    APPLYING,
    EVENT_BYTES,
    IDLE,
    OWED_COUNT,
    RUNNING,
    RunningCommand,
)
from . import culprits
from .build_changes import BUILD_ENTRIES, BuildChanges, FormerBuild
from .cycle_pacing import CyclePacer
from .digest_child import DigestChild
from .entry_io import EntryIO
from .jobs import JobDriver
from .long_polls import LongPolls
from .operator_reports import OperatorReports
from .query_guard import QueryGuard
from .reads import Reads
from .recent_outputs import RecentOutputs
from .replay_guard import ReplayGuard
from .reusable_memory import reusable_bytes
from .slow_calls import SlowCalls
from .snapshots import Snapshots
from .timer_pacing import TimerPacer

APPLY_RUN_BYTES = 512 * 1024
COLLECT_EVERY_BYTES = 1024 * 1024
"""Garbage is collected after this many bytes of requests. The collector has to scan each new object
once in any case, and running it often keeps the pauses short: at most a millisecond per 10,000 new
objects."""
JOB_STEP_BYTES = 64
"""The bytes that one step of a job counts for when collections are scheduled, as if it were a small
command."""
REGROUPING_BYTES = JOB_STEP_BYTES * REGROUPED_MAX
"""The bytes that a slice of regrouped effects counts for. Each effect counts like a job's step,
since it may move to a new group."""
COLLECT_EVERY_NS = 25_000_000
"""A small request can leave any amount of garbage, but needs time to make it. So the youngest
generation is also collected this often, while there is work."""
COLLECT_EVERY_OBJECTS = 50_000
"""Both young generations are collected after this many new objects, since a small request can add
any number of them. Otherwise they would pile up, and lengthen the collection that precedes a
fork."""
RESTORE_RUN_BYTES = 1024 * 1024
REPORT_NS = 100_000_000
"""How often the progress of loading a snapshot is reported."""
SLEEP_NS = 100_000_000
READS = (slots.QUERY, slots.SUBSCRIBE)
CATCHING_UP_AS_FOLLOWER = slots.CATCH_UP | slots.SILENT
"""The tag of an entry whose outputs no client can have seen on this replica."""
ENTRY_ACTIVITIES: dict[int, Activity] = {
    EntryKind.TIME: Activity.TIMERS,
    EntryKind.TERM_START: Activity.RELEASE,
    EntryKind.UPGRADE: Activity.RELEASE,
}


@define(eq=False)
class Logic:
    """The logic process. It applies committed entries, and sends out their replies and events."""

    machine: Machine
    builds: BuildChanges
    replay: ReplayGuard
    rebuild: Callable[[Iterable[bytes]], Machine]
    """Creates a machine from the content of a snapshot."""
    snapshots: Snapshots
    digest_child: DigestChild
    running_command: RunningCommand
    apply: Consumer
    restore: Consumer
    egress: Producer
    applied: Producer
    snapshot: Producer
    doorbell: Waiter
    counters: Counters
    report: Callable[[dict[str, Any]], None]
    has_peers: bool = True
    """Whether there may be other replicas, which compare digests."""
    spin_ns: int | None = None
    """If set, `work` also waits for further fast-path entries, and first spins for this long."""
    acknowledged: memoryview = field(factory=lambda: memoryview(bytearray(8)).cast("Q"))
    """The word in which logic records the last entry whose outputs clients may have seen
    (runtime/replica/acknowledged.py)."""
    query_guard: QueryGuard = field(
        default=Factory(lambda logic: QueryGuard(logic.running_command), takes_self=True)
    )
    on_replay: Callable[[bool], None] = lambda _: None
    """Called before each entry that Python applies, with whether it is replayed."""
    clock_ns: Callable[[], int] = field(default=monotonic_ns, kw_only=True)
    """The clock that measures how long work takes. It affects the state only through the log, where
    it sizes the next batch of jobs or timers."""
    resident_bytes: Callable[[], int] = field(default=own_resident_bytes, kw_only=True)
    """The source of this process's resident size, for both pacers. Tests may replace it."""
    slow_calls: SlowCalls = field(factory=SlowCalls, kw_only=True)
    swept: int = field(default=0, init=False)
    """The index of the last sweep that consensus was told of. A sweep is an entry that removes old
    events and replies from the state."""
    digests: array[int] = field(factory=lambda: array("I"), init=False)
    """The digest after each entry from `digests_first` on, until it is reported to consensus."""
    digests_first: int = field(default=0, init=False)
    recent: RecentOutputs = field(factory=RecentOutputs, init=False)
    uncollected_bytes: int = field(default=0, init=False)
    uncollected_objects: int = field(default=0, init=False)
    collected_ns: int = field(default=0, init=False)
    cycles: DroppedCycles = field(init=False)
    cycle_pacer: CyclePacer = field(init=False)
    replaying: bool = field(default=True, init=False)
    """Whether logic is still replaying the entries that were in its log at the start."""
    reports: OperatorReports = field(init=False)
    jobs: JobDriver = field(init=False)
    timer_pacer: TimerPacer = field(init=False)
    long_polls: LongPolls = field(init=False)
    reads: Reads = field(init=False)
    watched: Ends = field(init=False)
    """The ring ends on which logic sleeps when it has no work: only `apply`."""

    _progress: bytearray = field(factory=bytearray, init=False)
    """The slots that report this iteration's progress to consensus. They go in one write, because
    each write wakes consensus, which may then take over logic's CPU core."""
    _request_costs: RequestCosts = field(init=False)
    _entry_io: EntryIO = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._request_costs = RequestCosts(self.running_command.costs)
        self.timer_pacer = TimerPacer(self._request_costs, self._measure_resident_bytes)
        self.timer_pacer.publish_outlook(self.machine)
        self._entry_io = EntryIO(
            self.apply,
            self.egress,
            self.applied,
            self.counters,
            APPLY_RUN_BYTES,
            self.running_command.words,
            self.has_peers,
            self.acknowledged,
            self._request_costs,
        )
        self.reports = OperatorReports(self.counters, self.report, self.clock_ns)
        self.jobs = JobDriver(
            self.counters, self.report, self.clock_ns, self.running_command.memory_percent
        )
        self.cycles = DroppedCycles(lambda: self.machine)
        self.cycle_pacer = CyclePacer(
            self.cycles,
            self.running_command.words,
            self._report_memory,
            self._measure_resident_bytes,
        )
        self.builds.preparer.on_dropped_cycles = self.cycles.search
        self.long_polls = LongPolls(self.clock_ns)
        part_bytes = min(PART_BYTES, self.egress.slot_bytes_max)
        self.reads = Reads(self.query_guard, self.long_polls, part_bytes, self.clock_ns)
        self.watched = (self.apply,)
        # Tell consensus which build this replica was started with.
        for part in pack_record(self.builds.offered.encode(), self.applied.capacity // 8):
            self._write(self.applied, part)

    def work(self) -> int:
        """Do one iteration of the main loop, as the file's opening describes. Returns 0 if there
        was nothing to do."""
        self.machine.stopwatch.enter(Activity.OVERHEAD)
        done = self._apply_run()
        self._answer_due_polls()
        # The verdict `is_wrong` while the replayed outputs differ from the digests in the log.
        if self.reads.are_waiting and not self.replay.verdict.is_wrong:
            done += self._continue_reads()
        if not self.replaying and not self.replay.verdict.is_wrong:
            self._progress += self.jobs.poll(self.machine)
        if self._progress:
            self._write(self.applied, bytes(self._progress))
            self._progress.clear()
        if not self.replaying:
            self.slow_calls.poll(self.machine, self.report)
        # The search for garbage pauses while an upgrade has work, unless consensus is holding
        # commands back until that search ends. The upgrade's slice follows in any case, so the
        # first branch only has to charge the time to it.
        if self.builds.preparer.has_work and not self.cycle_pacer.is_search_awaited:
            self.machine.stopwatch.enter(Activity.RELEASE)
        elif self.cycles.is_searching:
            with self._timed(Activity.GARBAGE):
                self.cycle_pacer.work(self.machine.state.index)
            done += 1
        else:
            self.cycle_pacer.search_if_nearly_full(self.machine.state.index)
        done += self.builds.preparer.work(self.machine)
        if self.machine.state.timers.regroup_effects():
            self._collect_garbage_if_due(REGROUPING_BYTES)
            done += 1
        self.machine.stopwatch.enter(Activity.IDLE)
        return done

    @contextmanager
    def _timed(self, activity: Activity) -> Generator[None]:
        self.machine.stopwatch.enter(activity)
        yield
        self.machine.stopwatch.enter(Activity.OVERHEAD)

    def _apply_run(self) -> int:
        """Handle the next slots of the `apply` ring. Returns 1 if there were any, and otherwise
        0."""
        if self.snapshots.has_children or self.digest_child.pid:
            self._reap_children()
        if not self.replaying and not self.replay.verdict.is_wrong:
            self.reports.poll(self.machine)
            # C takes the next entry only if the fast path can apply it.
            if self._entry_io.take():
                self._apply_fast_path()
                return 1
        run = self.apply.peek(APPLY_RUN_BYTES)
        if not run:
            return 0
        started_ns = monotonic_ns()
        last_index = 0
        for kind, tag, slot in self._take_reads(run):
            if kind == slots.ENTRY:
                if self.replay.verdict.finding is not Finding.HALTED:
                    last_index = self._apply_entry(slot, tag)
            elif kind == slots.READ_TIME:  # The log time that the following queries need.
                self.reads.needed = NeededTime.unpack(slot)
            elif kind == slots.SKIP:
                self.replay.skip(self.machine, *slots.unpack_skip(slot))
            elif kind == slots.TAKE_SNAPSHOT:
                self._take_snapshot(slots.unpack_take_snapshot(slot))
            elif kind == slots.RESTORE:
                self._restore(*slots.unpack_restore(slot))
                last_index = self.machine.state.index
            elif kind == slots.DRAIN:  # The replica is stopping, so answer all that waits.
                self._answer_held(self.long_polls.take_all())
                self._drain_reads()
                self._write(self.egress, slots.pack_drain())
            elif kind == slots.ASK_ORDINALS:
                self._send_ordinals(unpack_ask_ordinals(slot))
            elif kind == slots.MEMORY:  # Consensus asks how much memory is free for reuse.
                self.cycle_pacer.answer(after_search=tag == AFTER_SEARCH)
            elif kind == slots.BUILD:  # Consensus asks logic to prepare for another build.
                self._report_preparation(slot)
            elif kind == slots.ASK_CULPRIT:
                self._identify_culprit(unpack_ask_culprit(slot))
            else:
                raise AssertionError(f"apply carried a slot of type {kind}")
        run_bytes = len(run)
        self.apply.release(run_bytes)
        if self.digests:
            self._progress += self._take_digests()
        if last_index:
            self.counters.histograms["apply_ns"].record(monotonic_ns() - started_ns)
            self._report_applied(last_index)
        return 1

    def _report_applied(self, last_index: int) -> None:
        """Publish how far the log is applied, and how far old data is forgotten."""
        self.counters.counters["applied_index"].set(last_index)
        self.counters.counters["apply_used_bytes"].set(self.apply.used())
        machine = self.machine
        self.running_command.words[EVENT_BYTES] = machine.state.events.kept.size_bytes
        if (forgetting := machine.state.forgetting).swept.index != self.swept:
            # After a new sweep, the old data must go from the reports and from the disk too.
            self.swept = forgetting.swept.index
            self.reports.failures.expire(forgetting.expired.index)
            self._progress += pack_forgetting(forgetting, self.applied.capacity // 8)
            self._write_to_journal(pack_forgetting(forgetting, self.snapshot.capacity // 8))
        self.timer_pacer.publish_outlook(machine)
        deadline_ns = machine.next_deadline_ns
        self._progress += slots.pack_applied(last_index, machine.digest, deadline_ns)

    def _report_preparation(self, request: memoryview) -> None:
        with self._timed(Activity.RELEASE):
            progress = self.builds.preparer.answer(self.machine, *unpack_request(request))
        self._write(self.applied, pack_progress(progress))

    def _apply_fast_path(self) -> None:
        """Apply the entry that was taken, and the following entries for as long as C can
        (entry_io.h)."""
        # Let C wait for further entries only if Python has no other work meanwhile.
        if self.spin_ns is not None and not self.more and not self.reads.are_waiting:
            self._entry_io.allow_waiting(self.doorbell, self.spin_ns, self.sleep_ns())
            self.doorbell.watch(self.watched)
        # With peers, C adds each entry's index and outputs here, for tracing a later difference.
        kept: list[tuple[int, bytes]] = []
        # C calls this after each entry, and returns as soon as a long poll must be answered.
        must_stop = self.long_polls.has_due if self.long_polls.count else None
        began_ns = self._fast_path_clock_ns()
        self.machine.apply_entries(
            self._entry_io.source, kept if self.has_peers else None, must_stop
        )
        passed_bytes = self._entry_io.finish(self.machine, self._write)
        self.snapshots.applied(self._fast_path_clock_ns() - began_ns)
        self.running_command.words[EVENT_BYTES] = self.machine.state.events.kept.size_bytes
        for index, outputs in kept:
            self.recent.keep(index, outputs)
        self._answer_due_polls()  # First, so that no effect waits for the garbage collector.
        self._collect_garbage_if_due(passed_bytes)

    def _fast_path_clock_ns(self) -> int:
        """Return the time by a clock that stands still while the fast path waits for entries.

        C adds the duration of each run to the histogram `apply_ns`, so the histogram's sum is such
        a clock. Without `spin_ns` the fast path does not wait, and the ordinary clock will do.
        """
        return self.clock_ns() if self.spin_ns is None else self.counters.histograms["apply_ns"].sum

    @property
    def more(self) -> bool:
        """Whether there may be work that no ring shows: a child that exited just before the wait,
        a failure or a quarantine to report, effects to regroup, or a slice of an upgrade, of a
        subscription or of a search for garbage."""
        if self.reads.has_subscriptions and not self.replay.verdict.is_wrong:
            return True
        if self.reports.is_pending(self.machine) or self.builds.preparer.has_work:
            return True
        if self.machine.state.timers.effects.misfiled or self.cycles.is_searching:
            return True
        return self.snapshots.has_children or self.digest_child.pid != 0

    def ends(self) -> Ends:
        """Return the ring ends on which the main loop may sleep."""
        return self.watched

    def sleep_ns(self) -> int:
        """Return how long logic may sleep.

        Only a long poll's timeout shortens the sleep. Actors' timers do not, since they are fired
        by entries in the log.
        """
        polls = self.long_polls
        return max(0, min(SLEEP_NS, polls.due_ns - self.clock_ns())) if polls.count else SLEEP_NS

    # `machine.apply_entry` does the work. Four kinds of entry need a step before it and after it:
    #
    #   which entries               before                        after
    #   before the replica serves   check the digest it records   remember the new digest
    #   may activate a build        remember the active build     announce a change of build
    #   TIME                        read the batch of jobs        size the next batch
    #   commands, unless replayed   start timing the commands     record what each method costs
    #
    # A TIME entry runs a batch of jobs' steps, or else fires timers. `words[RUNNING]` shows other
    # processes that an entry is being applied. Finally `_pass_on` sends the outputs.
    def _apply_entry(self, slot: memoryview, tag: int) -> int:
        """Apply one entry and pass on its outputs. Returns its index, or 0 if the replay halts."""
        machine, words = self.machine, self.running_command.words
        entry = slots.unpack_entry(slot)
        body = slot[slots.ENTRY_HEADER_BYTES :]
        is_replayed = bool(tag & slots.REPLAY)
        self.on_replay(is_replayed)
        is_digest_checked = self.replay.before(machine, entry, body, tag)
        former = FormerBuild.of(machine) if entry.kind in BUILD_ENTRIES else None

        words[RUNNING] = APPLYING
        job_batch = machine.batch_in(body) if entry.kind == EntryKind.TIME else []
        if entry.kind == EntryKind.TIME and not job_batch:
            self.timer_pacer.begin()
        began_ns = self.clock_ns()
        # Admission control learns what each method costs from the time of these entries.
        is_cost_measured = entry.kind == EntryKind.COMMANDS and not is_replayed
        if is_cost_measured:
            self._request_costs.begin(began_ns)
        if former is not None:
            # leftfold's first release logged only a build's name, which a record may replace.
            body = self.builds.before(machine, entry, body)
        machine.stopwatch.enter(ENTRY_ACTIVITIES.get(entry.kind, Activity.OVERHEAD))
        try:
            outputs = machine.apply_entry(entry.index, entry.time_ns, entry.kind, body)
        except BuildUnavailable as error:
            if not is_digest_checked or not self.has_peers:
                raise
            words[RUNNING] = IDLE
            # Halt instead of failing: after a repair from a peer's snapshot, this build may not be
            # needed.
            self.replay.digests.halt(entry.index, str(error))
            self._report_verdict()
            return 0
        words[RUNNING] = IDLE
        machine.stopwatch.enter(Activity.OVERHEAD)

        self.snapshots.applied(self.clock_ns() - began_ns)
        if entry.kind == EntryKind.TIME:
            self._size_batch(tag, began_ns, len(outputs), has_jobs=bool(job_batch))
        elif is_cost_measured:
            self._request_costs.applied(entry.index, body, began_ns, self.clock_ns())
        # Publish the timers' deadlines before the replies leave: a client may react at once.
        if not is_replayed:
            self.timer_pacer.publish_outlook(machine)

        if is_digest_checked:
            self.replay.after(machine, entry, body)
            self._report_verdict()
        # Hide wrong outputs. Otherwise record the entry, if clients may see its outputs. Besides
        # REPLAY, the only flags are CATCH_UP and SILENT, so `!=` tests that not both are set.
        if self.replay.verdict.is_wrong:
            tag |= slots.SILENT
        elif not is_replayed and tag != CATCHING_UP_AS_FOLLOWER:
            self.acknowledged[0] = Acknowledged.pack(entry.index, machine.digest)
        if former is not None:
            self._keep_former_state(former.state)
            self.builds.after(machine, former, entry, body, self._announce, is_replayed=is_replayed)
            # If one build has replaced another, tell the web servers before its first event.
            if former.record and machine.state.build != former.record and not is_replayed:
                self._write(self.egress, Activation(entry.index).pack())
        self._pass_on(entry, body, tag, outputs)
        job_steps = sum(steps for _, steps in job_batch)
        self._collect_garbage_if_due(len(slot) + JOB_STEP_BYTES * job_steps)
        self.counters.counters["entries"].add()
        return entry.index

    def _size_batch(self, tag: int, began_ns: int, egress_bytes: int, *, has_jobs: bool) -> None:
        """Size the next batch of jobs or timers by how long this TIME entry took."""
        if has_jobs:
            may_lead = not tag & slots.SILENT
            self.jobs.applied(self.machine, began_ns, egress_bytes, may_lead=may_lead)
        elif self.machine.fired and not tag & slots.REPLAY:
            pacer, ended_ns = self.timer_pacer, self.clock_ns()
            self._progress += pacer.applied(self.machine, began_ns, ended_ns, egress_bytes)
        self._request_costs.own_turn(began_ns, self.clock_ns())

    def _pass_on(self, entry: slots.EntryHeader, body: memoryview, tag: int, egress: bytes) -> None:
        """Send an entry's outputs to clients, and keep what the replicas compare."""
        machine = self.machine
        if self.has_peers:
            self._settle_difference(entry, body, tag)
            if not self.digests:
                self.digests_first = entry.index
            self.digests.append(machine.digest)
        if tag & slots.REPLAY:
            self.reports.failures.ignore(machine)
        else:
            # The first entry that is not replayed ends the replay.
            if self.replaying:
                self._end_replay()
            if entry.kind == EntryKind.CHECK:
                self._digest_state(Group.read(bytes(body)))
        if egress and not tag & (slots.REPLAY | slots.SILENT):
            # The reply to a failed command gets the failure's message only here, on its way out.
            explained = machine.failures.explain(egress) if machine.has_failed_reply else egress
            self._write(self.egress, explained)
        if egress and self.has_peers:
            self.recent.keep(entry.index, egress)

    def _report_verdict(self) -> None:
        """Tell consensus if the verdict on the replay has changed."""
        if (verdict := self.replay.take_new_verdict(self.machine)) is not None:
            self._write(self.applied, verdict.pack(self.applied.capacity // 8))

    def _announce(self, build: ActiveBuild) -> None:
        """Tell consensus which build is active.

        If that build's cluster version is too old to serve, consensus also gets its whole record,
        to propose it again with a newer version.
        """
        if build.rules < OLDEST_LIVE:
            record = self.machine.state.build
            for part in pack_record(record, self.applied.capacity // 8, BUILD_OUTDATED):
                self._write(self.applied, part)
        self._write(self.applied, pack_active_build(build))

    def _keep_former_state(self, former: State) -> None:
        """Have the journal keep the state from before this release, if values may have changed."""
        state, build = self.machine.state, self.machine.build
        if state is not former and build is not None and self.machine.release.changes_values:
            release = AppRelease(state.index, state.time_ns, build.name, former.events.oldest_ns)
            self._write_to_journal(pack_forgetting(state.forgetting, self.snapshot.capacity // 8))
            self._write_to_journal(pack_keep_state(release))

    def _take_digests(self) -> bytes:
        """Return slots with each new entry's digest, by which consensus finds replicas that differ."""
        run = b""
        for at in range(0, len(self.digests), PART):
            run += pack_digests(self.digests_first + at, self.digests[at : at + PART])
        del self.digests[:]
        return run

    def _send_ordinals(self, index: int) -> None:
        """Send consensus one digest per command of the entry `index`, at which a replica differs,
        so that it can find the command at fault. A command's *ordinal* is its position in the
        entry. For an entry that checked the state, send the digest child's table instead."""
        child, digests = self.digest_child, None
        if index == child.index and child.table is not None:
            digests = child.table.values
        elif index <= self.machine.state.index:
            rules = self.machine.active_rules
            digests = self.recent.digests(
                index, with_sources=rules.differences_settled, handlers_forbid=rules.handlers_forbid
            )
        for part in pack_ordinals(index, digests):
            self._write(self.applied, part)

    def _identify_culprit(self, request: AskCulprit) -> None:
        """Tell the leader's consensus which entry settles a difference."""
        kind, body = culprits.entry_for(request, self.machine, self.recent, self.digest_child)
        self._propose(kind, body)

    def _propose(self, kind: EntryKind, body: bytes) -> None:
        """Ask consensus to propose an entry, if this replica leads."""
        for part in pack_culprit(kind, body, self.applied.capacity // 8):
            self._write(self.applied, part)

    def _settle_difference(self, entry: slots.EntryHeader, body: memoryview, tag: int) -> None:
        """Do logic's part in settling a difference between replicas.

        A QUARANTINE entry takes an actor out of service, and makes the digests of all replicas
        equal again. The leader then puts its copy of the actor's state into the log.
        """
        if entry.kind == EntryKind.TIME:
            # The entry does not name its timers, so remember them in case one causes a difference.
            fired = ((entry.index, timer) for timer in self.machine.fired)
            self.recent.fired.extend(fired)
        elif entry.kind == EntryKind.QUARANTINE and QuarantineRecord.read(bytes(body)).is_first:
            # Send the digests from before this entry first, since the comparison restarts here.
            self._write(self.applied, self._take_digests() + pack_settled(entry.index))
        if tag & (slots.REPLAY | slots.SILENT):
            return
        # Propose the copies that the log still lacks. A new leader takes over that duty.
        if entry.kind in (EntryKind.QUARANTINE, EntryKind.TERM_START):
            for record in self.machine.unsettled:
                self._propose(EntryKind.QUARANTINE, record.encode())

    def _take_reads(self, run: memoryview) -> Iterator[tuple[int, int, memoryview]]:
        """Answer the queries of a run in order, queue its subscriptions, and yield (type, tag, slot)
        for its other slots."""
        while run:
            kind, tag, slot = next(slots.slots_of(run))
            taken_bytes = slots.padded(len(slot))
            if kind not in READS:
                yield kind, tag, slot
            elif self.replay.verdict.is_wrong:
                pass  # Drop the read. The client sends it again after this replica has restarted.
            elif kind == slots.SUBSCRIBE:
                refusals, taken_bytes = self.reads.receive(run)
                self._send_answer(refusals)
            else:
                began_ns = self.clock_ns()
                self._request_costs.begin(began_ns)
                answers, taken_bytes = self.reads.answer(self.machine, run)
                if answers:
                    self._write(self.egress, answers)
                self._request_costs.answered(run[:taken_bytes], began_ns, self.clock_ns())
                self._collect_garbage_if_due(taken_bytes)
            run = run[taken_bytes:]

    def _answer_due_polls(self) -> None:
        if self.long_polls.count and self.long_polls.has_due(self.machine.state):
            self._answer_held(self.long_polls.take_due(self.machine.state))

    def _answer_held(self, queries: list[bytes]) -> None:
        """Answer these long polls, or drop them if the state cannot be trusted."""
        for query in () if self.replay.verdict.is_wrong else queries:
            self._write(self.egress, self.query_guard.answer_one(self.machine, memoryview(query)))

    def _continue_reads(self) -> int:
        """Continue the queries and subscriptions that wait. Returns whether there were any
        subscriptions, since they then get a slice of time, which counts as work done."""
        had_slice = self.reads.has_subscriptions
        for answer in self.reads.work(self.machine):
            self._send_answer(answer)
            self._collect_garbage_if_due(len(answer))
        self._progress += self.reads.timed.take_request()
        return had_slice

    def _drain_reads(self) -> None:
        if not self.replay.verdict.is_wrong:
            for answer in self.reads.drain(self.machine):
                self._send_answer(answer)

    def _send_answer(self, answer: bytes) -> None:
        if answer:
            self._write(self.egress, answer)

    # Snapshots

    def _take_snapshot(self, request: slots.TakeSnapshot) -> None:
        """Fork the child that writes the snapshot, or report at once why there will be no
        snapshot."""
        assert not self.replay.verdict.is_wrong, "only a replica that serves takes snapshots"
        self.snapshots.make_way(request)
        self._reap_children()
        self._collect_young()  # Collect first, because garbage that is frozen is never freed.
        # Freeze, because a collection would write to the pages shared with the child, which would
        # then be copied.
        gc.freeze()
        with self._timed(Activity.FORK):
            reason = self.snapshots.begin(self.machine, request, self._write_to_journal)
        if reason:
            state = slots.SnapshotState(request.index, 0, 0, reason, slots.NOT_TAKEN)
            self._write(self.applied, slots.pack_snapshot_state(state))

    def _digest_state(self, group: Group | None) -> None:
        """Fork the child that digests the state for a CHECK entry: all of it, or one group of
        actors. Tell consensus if there will be no digest."""
        self._collect_young()  # Collect first, because the fork freezes all objects.
        with self._timed(Activity.FORK):
            self.digest_child.begin(self.machine, group)
        if not self.digest_child.pid:
            self._write(self.applied, NO_STATE_DIGEST)

    def _write_to_journal(self, slot: bytes) -> None:
        """Write to the `snapshot` ring, which leads to the journal process."""
        self._write(self.snapshot, slot)

    def _measure_resident_bytes(self) -> int:
        """Call `resident_bytes`. The pacers get this method, so that they see a replacement."""
        return self.resident_bytes()

    def _report_memory(self, is_after_search: bool) -> int:
        """Measure the memory that is free for reuse, tell consensus, and return it in bytes."""
        asked_ns = monotonic_ns()
        self.running_command.words[OWED_COUNT] = self.machine.state.timers.owed_count
        free_bytes = reusable_bytes()
        tag = AFTER_SEARCH if is_after_search else 0
        self._write(self.applied, pack_memory(free_bytes, monotonic_ns() - asked_ns, tag))
        return free_bytes

    def _reap_children(self) -> None:
        """Kill the forked children that hang, and report those that have ended."""
        for task, child in (
            ("snapshot", self.snapshots.regular),
            ("snapshot", self.snapshots.interim),
            ("state digest", self.digest_child),
        ):
            if fault := child.process.kill_if_hung(monotonic_ns()):
                message = (
                    f"The process for the {task} of entry {child.index} {fault}, and is killed."
                )
                self.report({"warning": message})
        for refused in self.snapshots.collect(self._write_to_journal):
            if self.machine.active_rules.differences_settled:
                self._propose_repair(*refused)
        digested = self.digest_child.ended()
        if digested is not None:
            self._write(self.applied, pack_state_digest(*digested))

    def _propose_repair(self, actor_type: int, key: bytes, value: str) -> None:
        """Propose an entry that repairs, on all replicas, an actor that no snapshot can hold.
        `actor_type` is 0 if the snapshot's child could not tell which actor that is."""
        if actor_type:
            kind, body = culprits.repair_entry(self.machine.state.index, actor_type, key, value)
            self._propose(kind, body)

    def _restore(self, index: int, content_bytes: int, build: str) -> None:
        """Replace the state by the snapshot of `index`. Raises OperatorError if this code cannot
        read it."""
        self.replay.build_check.build = Build.read(build)
        # Collect first. Garbage that is frozen below would keep parts of the former state alive.
        self._collect_young()
        began_ns = self.clock_ns()
        try:
            with self._timed(Activity.RESTORE):
                machine = self.rebuild(self._snapshot_content(index, content_bytes))
        except ActorsError as error:
            raise OperatorError(
                f"This code cannot load the snapshot of entry {index}: {error}. Nothing was "
                "changed: start the code that wrote it, or fix this one."
            ) from error
        assert machine.state.index == index, f"{machine.state.index} was restored for {index}"
        self.snapshots.loaded(self.clock_ns() - began_ns)
        # Tell this replica's subscribers that they have missed the events and activations that the
        # snapshot skips.
        if self.has_peers:
            restored = slots.HEADER.pack(slots.HEADER_BYTES, slots.RESTORE, 0)
            self._write(self.egress, restored + Activation(index).pack())
        else:
            # Without peers, the snapshot's build names tell which Python wrote the entries that
            # follow. Their results depend on that up to cluster version 6.
            machine.note_sole_writer(build.encode())
        self.reports.failures.collect(self.machine)
        self.machine.stopwatch.enter(Activity.IDLE)  # The new machine has a stopwatch of its own.
        self.machine = machine
        self.builds.restart(machine, self._announce)
        self.recent.restart(index)
        self.replay.restart(machine)
        self._report_verdict()
        gc.freeze()  # All of these objects live long.

    def _snapshot_content(self, index: int, content_bytes: int) -> Iterator[bytes]:
        """Yield the snapshot's content as it arrives from the journal."""
        restored_bytes = 0
        report_ns = monotonic_ns()
        has_last_chunk = False
        while not has_last_chunk:
            run = self.restore.peek(RESTORE_RUN_BYTES)
            if not run:
                self.doorbell.wait((self.restore,), 0, SLEEP_NS)
                continue
            contents: list[bytes] = []
            for kind, tag, slot in slots.slots_of(run):
                assert kind == slots.SNAPSHOT_CHUNK and not has_last_chunk
                contents.append(bytes(slots.chunk_content(slot)))
                has_last_chunk = bool(tag & slots.LAST_CHUNK)
            self.restore.release(len(run))
            for content in contents:
                yield content
                restored_bytes += len(content)
            if has_last_chunk or monotonic_ns() >= report_ns:
                report_ns = monotonic_ns() + REPORT_NS
                self.report({"restored": restored_bytes, "of": content_bytes, "index": index})

    # The end of the replay, and garbage collection

    def _end_replay(self) -> None:
        """Finish the replay, and freeze its long-lived objects so that the garbage collector does
        not rescan them."""
        self.replaying = False
        self.reports.end_replay(self.machine)
        self.builds.end_replay(self.machine, self._announce)
        self.machine.collect_garbage()
        gc.freeze()
        self.cycle_pacer.note_start()

    def _collect_garbage_if_due(self, request_bytes: int) -> None:
        """Collect garbage if that is due, after entries or queries of this size."""
        self.uncollected_bytes += request_bytes
        if self.uncollected_bytes >= COLLECT_EVERY_BYTES:
            self._collect_young()
        elif monotonic_ns() - self.collected_ns >= COLLECT_EVERY_NS:
            self._collect_youngest()

    def _collect_youngest(self) -> None:
        """Collect the youngest generation, or both young ones if many objects have passed through
        it since their last collection."""
        self.uncollected_objects += gc.get_count()[0]
        if self.uncollected_objects >= COLLECT_EVERY_OBJECTS:
            self._collect_young()
            return
        with self._timed(Activity.GARBAGE):
            self.machine.collect_garbage(0)
            self.cycle_pacer.search_if_grown(holds_copy=self.builds.preparer.holds_copy)
        self.collected_ns = monotonic_ns()

    def _collect_young(self) -> None:
        """Collect the two young generations. The oldest is left to `cycles`, since collecting it
        scans the whole state."""
        with self._timed(Activity.GARBAGE):
            self.machine.collect_garbage(1)
            self.cycle_pacer.search_if_grown(holds_copy=self.builds.preparer.holds_copy)
        self.cycles.search_if_due(holds_copy=self.builds.preparer.holds_copy)
        self.uncollected_bytes = self.uncollected_objects = 0
        self.collected_ns = monotonic_ns()

    def _write(self, producer: Producer, run: bytes | bytearray) -> None:
        """Write a run to a ring in pieces that fit, and wait for space if necessary.

        This is the only place where logic waits for room in a ring.
        """
        bytes_max = producer.capacity // 4
        if len(run) <= bytes_max and producer.write(run):
            return
        for piece in pieces(memoryview(run), bytes_max):
            while not producer.write(piece):
                self.counters.counters["waits_for_space"].add()
                with self._timed(Activity.OUTPUT):
                    self.doorbell.wait((producer,), 0, SLEEP_NS)
