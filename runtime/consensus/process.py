"""The consensus process: runs Raft over the rings. The leader decides the order of all commands.

`leftfold.raft` makes all Raft decisions; this file holds the main loop and log time. `Startup`
(startup.py) builds the process from the other files in this folder, once the journal and logic have
reported their initial state. It never waits for room in a ring (I12).

A leader that steps down refuses the commands that it has proposed and not seen applied, and the
queries that wait. Clients send them again to the next leader under the same numbers; a command that
was committed after all is applied only once (I9).

Recovery: the state of the newest snapshot goes from the journal to logic, then the entries after
it. The common case runs in C (fast_path/), and everything else in Python.
"""

from collections.abc import Callable, Mapping
from typing import Any

from attrs import define, evolve, field

from ...actors.determinism.secure_random import KEY_BYTES
from ...actors.protocol.rules import Rules
from ...actors.protocol.slot_layout import EntryKind
from ...raft import CONFIGURATION, NOTHING, TERM_START, Raft, Ready, Role
from ...shm import Consumer, Counters, Inputs, Producer
from ..errors import OperatorError
from ..metrics.definitions import publish_fill
from ..metrics.member_rows import write_rows
from ..protocol import slots
from ..protocol.build_names import Build
from ..protocol.build_slots import BUILD_PREPARATION, unpack_active_build
from ..protocol.digests import unpack_digests
from ..protocol.forgetting_slots import unpack_forgetting
from ..protocol.memory_slots import unpack_memory
from ..protocol.preparation import unpack_progress
from ..protocol.replay_verdict import ReplayVerdict
from ..protocol.transfer_slots import unpack_received
from ..replica.clock import Clock, LogTime
from ..replica.config import NS_PER_MS, ReplicaConfig
from ..replica.duty_cycle import Ends
from ..replica.identity import Identity
from .admin.admin_replies import AdminReplies
from .admin.admin_requests import AdminRequests
from .admin.skips import Skips
from .admission.ingress import Ingress
from .admission.memory_room import MemoryRoom
from .compaction.forgetting_schedule import ForgettingSchedule
from .compaction.log_compaction import LogCompaction
from .compaction.snapshot_schedule import SnapshotSchedule
from .divergence.monitor import DivergenceMonitor
from .divergence.outputs import OutputChecks
from .drain import Drain
from .idle_digest import IdleDigest
from .job_batches import JobBatches
from .journal_writes import JournalWrites
from .leadership.disk_handover import DiskHandover
from .leadership.election_timeout import ElectionTimeout
from .leadership.leader_placement import LeaderPlacement
from .leadership.logic_lag import LagHandover, Work
from .log_clock import LogClock
from .logic_feed import LogicFeed
from .member_addresses import MemberAddresses
from .network import Network
from .peer_messages import PeerMessages
from .preparations import Preparations
from .proposals import Proposals
from .queries import Queries
from .readiness import Readiness
from .standstill import Standstill
from .state_repair import StateRepair
from .stragglers import SnapshotProgress, Stragglers
from .upgrades import Upgrades
from .windows import Windows

assert (TERM_START, CONFIGURATION) == (EntryKind.TERM_START, EntryKind.CONFIGURATION), (
    "Raft proposes these two itself"
)

HOUSEKEEPING_NS = 200_000_000
"""How often consensus checks what no ring announces: whether a snapshot is due, what may be
discarded, whether the replicas agree."""
READ_RUN_BYTES = 1024 * 1024
INPUTS = ("read", "persisted", "applied", "receive", "bulk_receive", "ingress")
READ, PERSISTED, APPLIED, RECEIVE, BULK_RECEIVE, INGRESS = (1 << at for at in range(len(INPUTS)))
"""The rings that consensus reads, and each one's bit in the readiness mask."""
FAST_INPUTS = PERSISTED | APPLIED | INGRESS
"""After an iteration with only these inputs, there is no work until a ring signals some."""
NEVER_NS = 1 << 63
TERM_BYTES_MAX = 4096
"""The names of a build take less than this."""
ROLES = (Role.FOLLOWER, Role.PRE_CANDIDATE, Role.CANDIDATE, Role.LEADER)
"""The counter `role` shows the position of the role in this tuple."""


@define(eq=False, kw_only=True)
class Consensus:
    """Process 2. Commands in; entries to disk, to peers and, once committed, to logic."""

    # Given by Startup
    config: ReplicaConfig
    clock: Clock
    identity: Identity
    recovered: slots.Recovered
    random_bytes: Callable[[int], bytes]
    build: Build
    """The build of the app that this replica was started with. It writes the names into the log
    whenever it starts a term."""
    tick_ns: int
    consumers: Mapping[str, Consumer]
    producers: Mapping[str, Producer]
    counters: Counters
    report: Callable[[dict[str, Any]], None]
    raft: Raft
    journal: JournalWrites
    snapshots: SnapshotSchedule
    feed: LogicFeed
    peers: PeerMessages
    member_addresses: MemberAddresses
    output_checks: OutputChecks
    divergence: DivergenceMonitor
    standstill: Standstill
    upgrades: Upgrades
    preparations: Preparations
    compaction: LogCompaction
    forgetting: ForgettingSchedule
    queries: Queries
    ingress: Ingress
    log_clock: LogClock
    network: Network
    election_timeout: ElectionTimeout
    windows: Windows
    placement: LeaderPlacement
    stragglers: Stragglers
    snapshot_progress: SnapshotProgress
    disk_handover: DiskHandover
    lag_handover: LagHandover
    memory: MemoryRoom
    admin_requests: AdminRequests
    admin_replies: AdminReplies
    skips: Skips
    repair: StateRepair
    readiness: Readiness
    drain: Drain

    # The last report of logic
    applied_index: int
    digest: int = field(default=0, init=False)
    deadline_ns: int | None = field(default=None, init=False)
    """The log time that logic waits for."""

    # The term of a leader
    leader: bool = field(default=False, init=False)
    """Whether this replica leads, and has started its term."""
    timer_due_ns: int = field(default=NEVER_NS, init=False)
    """When a leader's log time reaches `deadline_ns`, by the monotonic clock."""
    time_entry: int = field(default=0, init=False)
    """The index of the newest TIME entry of this term."""
    proposals: Proposals = field(init=False)
    jobs: JobBatches = field(factory=JobBatches, init=False)
    idle_digest: IdleDigest = field(init=False)

    # Lifecycle
    serve_from: int | None = field(default=None, init=False)
    """The last entry that a leader writes when it starts its term, skips included. It serves
    clients once this entry is applied."""
    skips_given: bool = field(default=False, init=False)
    serving: bool = field(default=False, init=False)
    draining: bool = field(default=False, init=False)
    """Whether the gateway takes no more commands: this replica stops once everything is
    answered."""

    # The main loop
    inputs: Inputs = field(init=False)
    apply: Producer = field(init=False)
    send: Producer = field(init=False)
    no_room: bool = field(default=False, init=False)
    """Whether this iteration left input in a ring for lack of room for its output."""
    more: bool = field(default=True, init=False)
    """Whether the last iteration may have left work that no ring will signal."""
    next_tick_ns: int = field(default=0, init=False)
    next_housekeeping_ns: int = field(default=0, init=False)
    watched_full: Ends = field(init=False)
    watched_replay: Ends = field(init=False)
    watched_serving: Ends = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.apply, self.send = self.producers["apply"], self.producers["send"]
        self.proposals = Proposals(self.counters)
        self.idle_digest = IdleDigest(self.raft, self.config.idle_digest_ms * NS_PER_MS)
        inputs = tuple(self.consumers[name] for name in INPUTS)
        self.inputs = Inputs(inputs)
        outputs = (self.apply, self.journal.ring, self.send)
        self.watched_full = (*inputs[1:-1], *outputs)
        self.watched_replay = (*inputs[:-1], *outputs)
        self.watched_serving = (*inputs, *outputs)

    def work(self) -> int:
        """Run one iteration: read the rings, and execute the resulting work.

        A single command takes three iterations, so it pays for every call here three times.
        Components with only occasional work are therefore guarded by a cheap check.
        """
        self.no_room = False
        ready = self.inputs.ready()
        now_ns = self.clock.monotonic_ns()
        done = self._take_read() if ready & READ else 0
        if self.journal.waiting:
            done += self.journal.flush()
        if ready & PERSISTED:
            done += self._take_persisted(now_ns)
        if ready & APPLIED:
            done += self._take_applied(now_ns)
        if ready & (RECEIVE | BULK_RECEIVE):
            for bit, name in ((RECEIVE, "receive"), (BULK_RECEIVE, "bulk_receive")):
                if ready & bit:
                    done += self.peers.take(self.consumers[name], now_ns)
        if now_ns >= self.next_tick_ns:
            self.raft.tick()
            self.next_tick_ns = now_ns + self.tick_ns
        housekeeping = now_ns >= self.next_housekeeping_ns or (
            self.peers.is_asked and self.serving and not self._is_alone
        )
        if housekeeping:
            self._housekeeping(now_ns)
        # Housekeeping takes whatever is in `ingress`: operators must get an answer even while the
        # disk or logic hangs. Clients also go before each batch of jobs, since a stream of those
        # never lets the disk fall idle.
        job_batch = self._due_job_batch(now_ns) if self.jobs.is_offered else b""
        takes_all = housekeeping or self.skips.is_stalled or bool(job_batch)
        self.ingress.ring.want(self.ingress.wanted_bytes(now_ns, takes_all=takes_all))
        if self.inputs.ready() & INGRESS and self._takes_clients:
            done += self._take_ingress(now_ns)
        if now_ns >= self.timer_due_ns:
            done += self._propose_time(now_ns)
        if job_batch:
            done += self._propose_job_batch(job_batch, now_ns)
        done += self._process_ready()
        pending = self.feed.pending
        if pending or self.draining or not self.skips_given:
            done += self._feed(now_ns)
        needs_python = housekeeping or self.snapshots.wanted is not None
        if needs_python and self.serving:
            done += self._make_room(now_ns) + self._take_snapshot(now_ns)
            done += self.compaction.discard()
        if self.peers.unsent_peers:
            done += self.peers.flush()
        if self.peers.unsent_bulk:
            self.peers.flush_bulk()
        if self.admin_replies.waiting:
            done += self.admin_replies.flush()
        if self.draining or not self.readiness.is_ready:
            needs_python = True
            self._announce(now_ns)
        self.more = needs_python or bool(ready & ~FAST_INPUTS) or (pending and self.feed.pending)
        return done

    def _housekeeping(self, now_ns: int) -> None:
        self._keep_time(now_ns)
        self._watch_logic(now_ns)
        self._measure_memory(now_ns)
        if not self._is_alone:
            if self.serving:  # Until then, this replica must repair a difference itself.
                self.divergence.compare(now_ns)
            self.repair.poll(now_ns)
            self.standstill.poll(now_ns)
            self.disk_handover.poll(now_ns, self.lag_handover.lagging)
            self.stragglers.poll(now_ns, self.lag_handover.lagging)
            self.placement.poll(now_ns, is_ready=self._is_fit_to_lead)
        self._settle_difference(now_ns)
        self.skips.poll(now_ns, lambda body: self._propose_skip(body, now_ns))
        interval_ns = self.tick_ns if self.divergence.urgent else HOUSEKEEPING_NS
        self.next_housekeeping_ns = now_ns + interval_ns
        self._upgrade(now_ns)
        self._record_last_digest(now_ns)
        self._forget(now_ns)
        if self.config.peer_address:
            self._fit_to_network(now_ns)
            self.peers.announce_members()
            self.member_addresses.poll(now_ns)
        self._leave_if_removed()
        self.admin_requests.answer_added()
        publish_fill(self.counters, self.consumers)

    def _fit_to_network(self, now_ns: int) -> None:
        """Adjust timeouts and windows to the measurements, and publish those."""
        self.network.poll(paces_job=self.leader and self.jobs.is_offered)
        self.election_timeout.poll(now_ns)
        self.lag_handover.fit(self.election_timeout.current_ms * NS_PER_MS)
        self.windows.poll()
        self.ingress.fit(self.network.quorum_round_trip_ns)
        write_rows(self.counters.words["members"], self.network.rows())
        self.counters.counters["election_timeout_ms"].set(self.election_timeout.current_ms)
        progress = self.repair.snapshot_progress or self.raft.snapshot_progress
        self.snapshot_progress.poll(now_ns, *progress)

    def _watch_logic(self, now_ns: int) -> None:
        lag, position = self.lag_handover.lag, self.apply.position
        done = Work(self.applied_index, position - self.apply.used())
        lag.poll(now_ns, Work(self.feed.feedable, position), done)
        self.lag_handover.poll(now_ns, is_serving=self.serving)
        self.counters.counters["logic_lag_ms"].set(lag.lag_ns // NS_PER_MS)
        self.counters.counters["logic_stalled"].set(lag.is_stalled)

    def _measure_memory(self, now_ns: int) -> None:
        applied = self.counters.counters["commands"].value - self.proposals.commands
        self.memory.poll(
            now_ns, self.applied_index, applied if self.leader and self.serving else None
        )

    def ends(self) -> Ends:
        """The ring ends that wake this process: its outputs, and the inputs that there is room
        for."""
        if self.no_room:
            return self.watched_full
        return self.watched_serving if self._takes_clients else self.watched_replay

    @property
    def python_due_ns(self) -> int:
        """When the next work is due that the fast path leaves to Python: housekeeping, or a job."""
        return min(self.next_housekeeping_ns, self.jobs.wake_ns or NEVER_NS)

    def sleep_ns(self) -> int:
        """The time until the next tick, housekeeping, timer of an actor or group commit.

        Everything else that the process waits for comes through a ring, such as logic's report that
        it has applied a TIME entry.
        """
        until_ns = min(self.next_tick_ns, self.python_due_ns)
        until_ns = min(until_ns, self.ingress.wait_until_ns or NEVER_NS)
        if (
            self.timer_due_ns < until_ns
            and self.time_entry <= self.applied_index
            and self._may_propose_time()
        ):
            until_ns = self.timer_due_ns
        return max(0, until_ns - self.clock.monotonic_ns())

    @property
    def log_time(self) -> LogTime | None:
        """The log time of this leader's term; None if it does not lead."""
        return self.log_clock.time

    @property
    def records_outputs(self) -> bool:
        """Whether new entries record the digest of the outputs. It must have been verified, and
        replicas of the first release refuse such entries."""
        has_peers = bool(self.journal.repeated)
        return self.serving and (
            not has_peers or Rules(self.upgrades.active.rules).outputs_recorded
        )

    @property
    def _is_alone(self) -> bool:
        """Whether the cluster has no other member. Then clients wait until this replica is ready,
        and are not refused. A damaged log may lack the entries by which the others joined."""
        raft = self.raft
        return raft.membership.members == frozenset({raft.id}) and not raft.is_damaged

    @property
    def _is_fit_to_lead(self) -> bool:
        return self.readiness.is_ready and self._takes_clients and not self.memory.refusal

    @property
    def _takes_clients(self) -> bool:
        ready = self.serving or not self._is_alone
        return ready and not self.draining and not self.divergence.suspect

    # Inputs

    def _take_persisted(self, now_ns: int) -> int:
        ring = self.consumers["persisted"]
        run = ring.peek()
        if not run:
            return 0
        index = durable_bytes = 0
        for kind, tag, slot in slots.slots_of(run):
            if kind == slots.PERSISTED:
                _, index, durable_bytes = slots.unpack_persisted(slot)
            elif kind == slots.SNAPSHOT_STATE:
                self._take_applied(now_ns)  # Logic has reported the snapshot's entries before.
                self.compaction.snapshot_ended(state := slots.unpack_snapshot_state(slot))
                if state.reason == slots.WRITER_HUNG and not (self.draining or self.snapshots.busy):
                    self.snapshots.want(slots.BY_SCHEDULE)
            elif kind == slots.RECEIVED:
                if not self.repair.stored(received := unpack_received(slot)):
                    self.compaction.received(received)
            elif kind == slots.DISK_SPACE:
                self.compaction.take_room(tag, slots.text_of(slot), self.send.slot_bytes_max)
            else:
                assert kind == slots.FAILED, f"persisted carried a slot of type {kind}"
        ring.release(len(run))
        sequence = self.journal.durable(durable_bytes)
        if sequence:
            self.raft.persisted(sequence)
            if not self.journal.writes and (newest := self.proposals.newest(self.raft.log.last)):
                self.ingress.synced(now_ns, *newest)
        self.proposals.durable(index, now_ns)
        return 1

    def _take_applied(self, now_ns: int) -> int:
        ring = self.consumers["applied"]
        run = ring.peek()
        if not run:
            return 0
        for kind, tag, slot in slots.slots_of(run):
            if kind == slots.APPLIED:
                self.applied(*slots.unpack_applied(slot))
            elif kind == slots.DIGESTS:
                self.output_checks.applied(*unpack_digests(slot))
            elif kind == slots.STATE_DIGEST:
                self.divergence.take_state_digest(slot, now_ns)
            elif kind == slots.ORDINALS:
                self.divergence.take_ordinals(slot)
            elif kind == slots.MEMORY:
                self.memory.measured(*unpack_memory(slot))
            elif kind == slots.JOBS:
                self.jobs.take(slot)
            elif kind == slots.CULPRIT:
                self.divergence.settlement.take(slot)
            elif kind == slots.SETTLED:
                self.divergence.settlement.settled(slot)
            elif kind == slots.REPLAY_VERDICT:
                self.repair.take_verdict(ReplayVerdict.unpack(tag, slot))
                self.queries.leads = self.leader
            elif kind == slots.FORGETTING:
                self.forgetting.take(unpack_forgetting(slot))
            elif kind == slots.BUILD and tag == BUILD_PREPARATION:
                self.preparations.answered(unpack_progress(slot))
            elif kind == slots.BUILD:
                self.upgrades.active = unpack_active_build(slot)
                self.divergence.rules = self.upgrades.active.rules
                self._update_link_policy()
                active = self.upgrades.active
                # A snapshot ends the dependence on the code that applied the entries before.
                if active.is_first or active.since > self.snapshots.last_requested:
                    self.snapshots.want(slots.BY_SCHEDULE)
            else:
                assert kind == slots.SNAPSHOT_STATE, f"applied carried a slot of type {kind}"
                self.compaction.snapshot_ended(slots.unpack_snapshot_state(slot))
        ring.release(len(run))
        self.raft.applied(self.applied_index)
        self.counters.counters["applied_index"].set(self.applied_index)
        self.proposals.applied(self.applied_index, now_ns)
        return 1

    def applied(self, index: int, digest: int, deadline_ns: int | None) -> None:
        """Logic reports the last entry that it has applied, and when it next needs the time."""
        self.applied_index, self.digest = index, digest
        self.feed.applied(index)
        if deadline_ns != self.deadline_ns:
            self.deadline_ns = deadline_ns
            self._set_timer()

    def _take_read(self) -> int:
        """Take what the journal was asked for: entries for logic, which are passed on unchanged,
        and entries and snapshot chunks for peers."""
        ring = self.consumers["read"]
        run = ring.peek(READ_RUN_BYTES)
        if not run:
            return 0
        done = self.feed.forward(run)
        done += self.peers.take_read(run[done:])
        if not done:
            self.no_room = True
            return 0
        ring.release(done)
        return 1

    def _take_ingress(self, now_ns: int) -> int:
        """Propose the commands as one entry, and pass on queries and operators' requests."""
        is_stalled = self.skips.is_stalled or self.lag_handover.lag.is_stalled
        count_max = None
        if self.memory.is_paced and self.leader:
            self._measure_memory(now_ns)
            if self.memory.is_paced:
                count_max = max(0, self.memory.commands_max - self.proposals.commands)
        split = self.ingress.take(is_stalled=is_stalled, count_max=count_max)
        if split is None:
            self.no_room = True
            return 0
        if split.count:
            index = self.propose(EntryKind.COMMANDS, split.body, now_ns)
            self.proposals.add(index, now_ns, split.body, split.count)
            self.counters.counters["commands"].add(split.count)
            self.counters.histograms["entry_bytes"].record(len(split.body))
        if split.queries:
            self.queries.take(split.queries)
        if split.controls:
            for _, _, slot in slots.slots_of(memoryview(split.controls)):
                control = slots.unpack_control(slot)
                body = self.admin_requests.execute(control, self.digest, now_ns)
                if body is not None:
                    self.upgrades.proposed = self._propose_build(EntryKind.UPGRADE, body, now_ns)
                    self._propose_entropy(now_ns)
                    self.preparations.forget()
        self.draining = split.drain
        return split.consumed

    # Proposals

    def propose(self, kind: int, body: bytes, now_ns: int) -> int:
        """Put an entry into the log, and return its index. The caller has checked that this replica
        leads and may propose."""
        assert self.log_time is not None
        # `now_ns` may be older than a term that this iteration has started.
        time_ns = max(self.log_time.at(now_ns), self.raft.log.last_time_ns)
        note = 0
        if self.records_outputs:
            distance = self.raft.log.last + 1 - self.applied_index
            note = slots.outputs_note(distance, self.digest)
        index = self.raft.propose(kind, body, time_ns, note)
        assert index is not None, "the caller has checked for a refusal"
        self.feed.proposed(len(body))
        self.counters.counters["entries"].add()
        return index

    def _may_propose_time(self) -> bool:
        paused = self.draining or self.compaction.refusal is not None  # Then timers wait too.
        return self.leader and self.serving and not paused

    def _propose_time(self, now_ns: int) -> int:
        """Propose a TIME entry, because logic's deadline has arrived."""
        if (
            not self._may_propose_time()
            or self.time_entry > self.applied_index
            or not self._has_room_for(0)
        ):
            return 0
        self.time_entry = self.propose(EntryKind.TIME, b"", now_ns)
        return 1

    def _due_job_batch(self, now_ns: int) -> bytes:
        """Jobs wait while the disk is full, and most of them while memory is."""
        if not self._may_propose_time():
            self.jobs.pause()
            return b""
        round_trip_ns = self.network.quorum_round_trip_ns
        build_index = self.upgrades.proposed
        return self.jobs.due(self.raft.term, now_ns, round_trip_ns, self.memory, build_index)

    def _propose_job_batch(self, body: bytes, now_ns: int) -> int:
        # What was just taken from `ingress` may have used the room, or begun a drain.
        if not (self._may_propose_time() and self._has_room_for(len(body))):
            return 0
        index = self.propose(EntryKind.TIME, body, now_ns)
        self.jobs.proposed(index, now_ns, self.network.quorum_round_trip_ns)
        if self.jobs.spend_allowance() or self.memory.is_paced:
            self._measure_memory(now_ns)  # Jobs may fill it long before the next housekeeping.
        return 1

    def _record_last_digest(self, now_ns: int) -> None:
        """Once the log is idle, add an entry that records the digest of the last replies."""
        if self._may_propose_time() and self.records_outputs and self._has_room_for(0):
            covered = self.snapshots.taken if self._is_alone else 0  # A peer may lack the snapshot.
            if self.idle_digest.is_due(now_ns, self.applied_index, self.digest, covered):
                self._propose_time(now_ns)

    def _forget(self, now_ns: int) -> None:
        """Write a sweep, and request a snapshot, if the period of forgetting calls for them."""

        def propose(body: bytes) -> int:
            return (
                self.propose(EntryKind.TIME, body, now_ns) if self._has_room_for(len(body)) else 0
            )

        is_current = self.upgrades.proposed <= self.applied_index
        is_known = is_current and Rules(self.upgrades.active.rules).old_data_forgotten
        if is_known and self.log_time is not None and self._may_propose_time():
            self.forgetting.sweep(self.log_time.at(now_ns), propose)
        self.forgetting.poll(may_snapshot=self.serving and not self.draining)

    def _settle_difference(self, now_ns: int) -> None:
        """Propose the entry that resolves a divergence between replicas."""
        settlement = self.divergence.settlement
        if settlement.entries and self._may_propose_time():
            kind, body = settlement.entries[0]
            if self._has_room_for(len(body)):
                settlement.proposed(self.propose(kind, body, now_ns), now_ns)

    def _propose_skip(self, body: bytes, now_ns: int) -> int | None:
        may_propose = self.leader and self._has_room_for(len(body))
        return self.propose(EntryKind.SKIP, body, now_ns) if may_propose else None

    def _upgrade(self, now_ns: int) -> None:
        """Activate the build that all voters offer, once the state is prepared for it."""
        preparations = self.preparations
        preparations.poll(now_ns)
        if preparations.serves_operator(now_ns):
            return
        may_propose = not self._is_alone and self._may_propose_time()
        body = self.upgrades.due(now_ns) if may_propose else None
        if body is None:
            preparations.forget()
        elif refusal := self.upgrades.noting_failure(preparations.failure):
            if self._has_room_for(len(refusal)):
                self.upgrades.proposed = self.propose(EntryKind.UPGRADE, refusal, now_ns)
                preparations.forget()
        elif preparations.is_ready(
            self.upgrades.common_version() or 0, now_ns
        ) and self._has_room_for(min(len(body), self.config.limits.entry_bytes_max)):
            self.upgrades.proposed = self._propose_build(EntryKind.UPGRADE, body, now_ns)
            self._propose_entropy(now_ns)
            preparations.forget()

    def _propose_build(self, kind: int, body: bytes, now_ns: int) -> int:
        """Like `propose`, for a build's record, whose sources may need entries of their own."""
        parts, _ = self.upgrades.split(body)
        append = self._follow_up_build if parts else self.propose
        return append(kind, body, now_ns)

    def _follow_up_build(self, kind: int, body: bytes, now_ns: int) -> int:
        parts, last = self.upgrades.split(body)
        for part in parts:
            self._follow_up(EntryKind.BUILD_PART, part, now_ns)
        return self._follow_up(kind, last, now_ns)

    def _follow_up(self, kind: int, body: bytes, now_ns: int) -> int:
        """Append an entry that no other may overtake, and return its index. No limit applies."""
        assert self.log_time is not None
        time_ns = max(self.log_time.at(now_ns), self.raft.log.last_time_ns)
        self.feed.proposed(len(body))
        return self.raft.follow_up(kind, body, time_ns)

    def _update_link_policy(self) -> None:
        """Allow links to replicas with different code only while the log has the active build's
        sources. A starting replica does not know that yet, and defers to its peers."""
        upgrades, offer = self.upgrades, self.peers.offer
        presumed = not self.serving and bool(upgrades.offered.sources)
        has_sources = upgrades.active.has_sources or presumed
        if offer.has_sources != has_sources:
            self.peers.announce_members(evolve(offer, has_sources=has_sources))

    def _set_timer(self) -> None:
        """Compute when the timer is due, after logic's deadline or the log time has changed."""
        if self.deadline_ns is None or self.log_time is None:
            self.timer_due_ns = NEVER_NS
        else:
            self.timer_due_ns = self.log_time.reached_at(self.deadline_ns)

    def _has_room_for(self, body_bytes: int) -> bool:
        """Whether an entry that no client has sent may be proposed now."""
        has_room = self.journal.room() >= body_bytes + 4 * slots.ENTRY_OVERHEAD_BYTES
        return has_room and self.raft.refusal(body_bytes) is None

    # Raft's decisions

    def _process_ready(self) -> int:
        done = 0
        while (ready := self.raft.ready()) is not NOTHING:
            done += 1
            if ready.role_changed:
                self._role_changed()
            if ready.membership is not None and self.config.peer_address:
                self.peers.announce_members()
            if (ready.role_changed or ready.membership is not None) and self.config.peer_address:
                self.member_addresses.publish_roster()
            if ready.send_now:
                self.peers.send_all(ready.send_now)
            if ready.persist is not None:
                if ready.persist.truncate_from is not None:
                    self.feed.replaced_from(ready.persist.truncate_from)
                self.skips.persisting(ready.persist)
                self.journal.persist(ready.persist)
            if ready.send_after_persist:
                self.peers.send_all(ready.send_after_persist)
            if ready.fetch or ready.fetch_chunks:
                self.peers.ask_journal(ready.fetch, ready.fetch_chunks)
            self._pass_to_logic(ready)
            if ready.repaired:
                self.journal.write(slots.pack_repaired())
                if self.recovered.damage != (0, 0):
                    self.report(
                        {
                            "notice": (
                                "The entries that the journal lost have been recovered: this replica "
                                "counts toward the quorum again."
                            )
                        }
                    )
            if ready.doubt_ended:
                self.journal.write(slots.pack_doubt_ended())
            if ready.term_to_start:
                self._start_term()
        if done:
            self.counters.counters["commit_index"].set(self.raft.commit)
        return done

    def _pass_to_logic(self, ready: Ready) -> None:
        if ready.restore is not None:
            self.feed.restart(ready.restore, self.compaction.sizes.pop(ready.restore, 0), "")
        if ready.apply is not None:
            self.feed.feedable = ready.apply[1]
        for read in ready.reads:
            self.queries.confirmed(read.context, read.index)

    def _role_changed(self) -> None:
        raft, counters = self.raft, self.counters.counters
        counters["term"].set(raft.term)
        counters["role"].set(ROLES.index(raft.role))
        counters["leader"].set(raft.leader_id)
        self.divergence.forget()
        if raft.role is not Role.LEADER and self.leader:
            self._step_down()
        if self.config.peer_address and raft.role in (Role.LEADER, Role.FOLLOWER):
            fields = {"role": raft.role.value, "term": raft.term, "leader": raft.leader_id}
            self.report({"role": fields})

    def _step_down(self) -> None:
        """Refuse the proposed commands that logic has not applied, and the queries that wait:
        clients send them to the next leader."""
        self.divergence.stepped_down()
        self.drain.stepped_down()
        self.leader = self.queries.leads = False
        self.log_clock.stop()
        self._set_timer()
        self.feed.unfed_bytes = 0
        for body, count in self.proposals.take_back():
            self.queries.refuse_logged(body, count)
        self.queries.refuse_waiting()

    def _start_term(self) -> None:
        """Start the log time; then write the build and the skips that the operator has decided into
        the log."""
        assert self.raft.role is Role.LEADER
        self.log_clock.start_term(self.raft.log.last_time_ns)
        assert self.log_time is not None
        self._set_timer()
        now_ns = self.clock.monotonic_ns()
        record = None
        if self._is_alone or not self.serving:  # Otherwise clients would wait for the conversion.
            record = self.upgrades.at_term_start(is_alone=self._is_alone)
        may_be_objected = self.build.needs_screening and self.raft.log.last_time_ns > 0
        self.upgrades.awaits_screening = record is not None and may_be_objected and not self.serving
        if self.upgrades.awaits_screening or self.upgrades.active.objection:
            record = None
        bodies = self._names_of_build() if record is None else [record]
        parts, _ = self.upgrades.split(bodies[0])
        if parts:  # A term cannot begin with a part.
            bodies = [self.build.text.encode()]
        self.serve_from = self.raft.start_term(self.log_time.at(now_ns), *bodies) + len(bodies) - 1
        for body in bodies:
            self.feed.proposed(len(body))
        if record is not None and parts:
            self.serve_from = self._propose_build(EntryKind.TERM_START, record, now_ns)
        self.serve_from = self._propose_entropy(now_ns) or self.serve_from
        for position in self.config.skip:
            self.serve_from = self.propose(EntryKind.SKIP, slots.pack_skip_body(*position), now_ns)
        self.upgrades.proposed = self.serve_from  # An earlier leader may have changed the build.
        self.leader = self.queries.leads = True
        self.time_entry = 0

    def _propose_screened_build(self, now_ns: int) -> None:
        """Finish the start of the term, now that logic has had its chance to object to the build."""
        upgrades = self.upgrades
        upgrades.awaits_screening = False
        record = upgrades.at_term_start(is_alone=self._is_alone)
        if record is None:
            return
        if refusal := upgrades.noting_failure():
            index = self._follow_up(EntryKind.UPGRADE, refusal, now_ns)
        else:
            index = self._follow_up_build(EntryKind.TERM_START, record, now_ns)
        upgrades.proposed = self.serve_from = self._propose_entropy(now_ns) or index

    def _propose_entropy(self, now_ns: int) -> int:
        """Refresh the key of `context.secure_rng`, if the app uses it. Returns the entry's index, or 0."""
        if not self.build.needs_entropy:
            return 0
        return self._follow_up(EntryKind.TIME, self.random_bytes(KEY_BYTES), now_ns)

    def _names_of_build(self) -> list[bytes]:
        """The bodies of the entries that start a term, if they activate no new build."""
        names = [self.build.text.encode()]
        if len(self.build.names) > 1:
            # The first release takes the last string that it reads as the build's name.
            names.append(self.build.first_text().encode())
        return names

    def _keep_time(self, now_ns: int) -> None:
        """Compare the clocks, and keep a leader's log time in step with the wall clock."""
        self.log_clock.clocks.poll()
        if self.log_time is None or not self.leader:
            return
        must_jump = self.log_clock.leap_ns() > 0
        if must_jump and not (self._may_propose_time() and self._has_room_for(TERM_BYTES_MAX)):
            return
        self.log_clock.follow()
        self._set_timer()
        if must_jump:
            for body in self._names_of_build():
                self.upgrades.proposed = self.propose(EntryKind.TERM_START, body, now_ns)

    def _leave_if_removed(self) -> None:
        raft = self.raft
        if raft.was_removed and raft.role is not Role.LEADER:
            raise OperatorError(
                f"Replica {raft.id} is no longer a member of the cluster, and has stopped: remove its directory, or "
                "let it join again under a new id with an empty one."
            )

    # Feeding logic

    def _feed(self, now_ns: int) -> int:
        """Give logic the committed entries, the queries that wait for them, and at the end the
        drain."""
        if not self.skips_given:
            if not self._may_feed():
                return 0
            self.skips_given = True
            self.skips.tell()
        paused = self.drain.is_sent or self.skips.is_restart_due
        done = 0 if paused else self.feed.give(leads=self.leader)
        if self.draining and not self.drain.is_sent and self._is_quiet():
            done += self.drain.send(now_ns, leads_others=self.leader and not self._is_alone)
        return done

    def _may_feed(self) -> bool:
        """Whether logic may be given entries. If this replica is alone, its skips must be committed
        before anything is replayed."""
        if not self._is_alone:
            return True
        return self.serve_from is not None and self.feed.feedable >= self.serve_from

    def _is_quiet(self) -> bool:
        """Whether logic has been given every command and query that was accepted."""
        through = self.raft.log.last if self.leader else self.feed.feedable
        return self.feed.fed == through and not self.feed.readable and not self.queries.waiting

    def _take_snapshot(self, now_ns: int) -> int:
        if not self._is_alone and self.compaction.due() is not None:
            may_propose = self._may_propose_time() and self._has_room_for(0)
            check = (lambda: self.propose(EntryKind.CHECK, b"", now_ns)) if may_propose else None
            last = self.raft.log.last
            if not self.divergence.checked(check, self.feed.fed, now_ns):
                return self.raft.log.last - last  # The next iteration sends any CHECK.
        return self.compaction.take_snapshot(now_ns)

    def _make_room(self, now_ns: int) -> int:
        if self.draining or not self._is_quiet() or self.applied_index < self.feed.fed:
            return 0
        may_propose = self.leader and self.raft.refusal() is None
        return self.compaction.make_room(
            now_ns, (lambda: self.propose(EntryKind.TIME, b"", now_ns)) if may_propose else None
        )

    # Reports to the supervisor

    def _announce(self, now_ns: int) -> None:
        self.drain.settle()
        readiness, applied = self.readiness, self.applied_index
        if readiness.is_ready or self.feed.restoring:
            return
        serve_from = self.serve_from if self.leader else None
        if not self.serving and readiness.may_serve(now_ns, applied, serve_from):
            if self.repair.verdict.is_wrong:
                self.queries.leads = False
                self.repair.begin(now_ns)
                return
            if self.leader and self.upgrades.awaits_screening and not self.draining:
                self._propose_screened_build(now_ns)
                return
            self.serving = self.repair.is_verified = True
            self.feed.is_catching_up = False
            self._update_link_policy()
        if self.serving and readiness.has_caught_up(now_ns, applied, serve_from):
            self.raft.caught_up()
            readiness.report_ready(applied, self.digest)
        else:
            readiness.report_progress(now_ns, applied)
