"""Hands a leader's state to the C fast path (leader_loop.h), and takes it back.

`enter` checks that no component has unusual work pending, and copies the state to C for one *run*
of many iterations, including a few in-flight entries and messages. `leave` copies it back, leaving
each component as its own methods would have.

The *fast path* is the common case of the consensus process's main loop (switch.py). *Logic* is the
process that applies the log, and the *journal* the one that writes it to disk. They are reached
through the *rings* `apply` and `persist`, which are queues of messages (*slots*) in shared memory.

`lead` is the C struct throughout, and leader_state.h describes each of its fields. The file has
three parts: the fields that are set once, the copying from Python to C, and the copying back. These
things may be in flight, and are copied both ways:

- The *entries* that logic has not applied, with the times of their proposals.
- The *writes* that the journal has not confirmed (handover.py).
- The *reads*: batches of queries that wait until a quorum has answered a `round` of heartbeats.
  That confirms that this replica still leads. Each read has a number, its `context`.
- Each peer's *flights*: the AppendEntries messages that it has not answered.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING

from attrs import define, evolve, field

from ....raft import FastPathState, PeerActivity, PeerState, majority
from ....shm import Counters, Waiter
from ..._native import ffi, lib
from ...metrics.entry_times import ROWS, EntryTimes
from ...protocol import raft_messages, slots
from ...protocol.digests import Digests
from ...replica.config import IN_FLIGHT_ENTRIES_MAX
from ...replica.placement import SPIN_BATCH_BYTES_MAX
from ...replica.shm_functions import SHM_TABLE
from ..admission.ingress_split import COMMAND_BYTES_MIN
from ..job_batches import UNMEASURED_NS
from .handover import copy_writes, entry_buffer, new_entries, numbers_of, writes_in
lazy from ..process import Consensus

if TYPE_CHECKING:
    from ..._native import CData

QUERIES_BYTES_MAX = 64 * 1024
"""Room for the queries that wait. Python takes over for more."""
DIGESTS_BYTES_MAX = 64 * 1024
"""The room for this replica's digests. Its peers' digests get as much again."""
CARRIED_ENTRIES_MAX = 256
"""The maximum number of entries, and of writes, that may be in flight when a run in C begins."""
TIME_MAX = COUNT_MAX = (1 << 63) - 1

# The layouts of `struct leader_entry`, `struct leader_reached` and `struct leader_read`.
_ENTRY = Struct("<QQII")
"""(time of the proposal, offset of the entry's slot, bytes of its body, count of its commands)"""
_REACHED = Struct("<QQ")
"""A report of the journal: (index through which the log was durable, when)."""
_READ = Struct("<QQQQ")
"""(context, index that logic must have first, round of heartbeats, bytes of the queries)"""


@define(eq=False)
class LeaderLoop:
    """The struct that C works on (leader_state.h), and the objects whose state it borrows."""

    consensus: Consensus
    bell: Waiter
    """What C sleeps on, until another process writes to one of the input rings."""
    _lead: CData = field(init=False, repr=False)
    _keep_alive: list[CData] = field(factory=lambda: list["CData"](), init=False, repr=False)
    """Objects to which the struct points, which must live as long as it does."""
    _slots: CData = field(init=False, repr=False)
    """The buffer with the slots of the entries, one after the other."""
    _queries: CData = field(init=False, repr=False)
    _digests: CData = field(init=False, repr=False)
    _peer_digests: CData = field(init=False, repr=False)
    _initial: FastPathState = field(init=False, repr=False)
    """Raft's state when the run began. `leave` replaces the fields that C has changed."""

    def __attrs_post_init__(self) -> None:
        consensus, limits = self.consensus, self.consensus.config.limits
        lead = self._lead = ffi.new("struct leader_loop *")
        lead.calls = SHM_TABLE
        lead.bell = ffi.cast("struct doorbell *", self.bell.handle)
        for at, ring in enumerate(consensus.rings.inputs.consumers):
            lead.inputs[at] = ffi.cast("struct ring_end *", ring.handle)
        persist, apply = consensus.journal.ring, consensus.rings.apply
        lead.persist = ffi.cast("struct ring_end *", persist.handle)
        lead.apply = ffi.cast("struct ring_end *", apply.handle)
        lead.persist_bytes, lead.apply_bytes = persist.capacity, apply.capacity
        lead.frame_bytes_max = limits.frame_bytes_max + slots.ENTRY_OVERHEAD_BYTES
        lead.entry_bytes_max = limits.entry_bytes_max
        lead.entry_count_max = limits.entry_bytes_max // COMMAND_BYTES_MIN
        lead.spin_bytes_max = SPIN_BATCH_BYTES_MAX
        lead.groups_commits = True
        consensus.ingress.group = ffi.addressof(lead, "group")
        if consensus.ingress.admission.costs is not None:
            lead.ahead = consensus.ingress.admission.ahead
        lead.gathered_bytes = consensus.ingress.gathered_bytes
        lead.in_flight_max = IN_FLIGHT_ENTRIES_MAX
        self._slots = ffi.from_buffer("uint8_t[]", entry_buffer(), require_writable=True)
        self._digests = ffi.new("uint8_t[]", DIGESTS_BYTES_MAX)
        self._queries = ffi.new("uint8_t[]", QUERIES_BYTES_MAX)
        lead.slots, lead.slots_bytes_max = self._slots, len(self._slots)
        lead.queries, lead.waiting_bytes_max = self._queries, limits.queries_waiting_bytes_max
        lead.queries_bytes_max = min(QUERIES_BYTES_MAX, limits.queries_waiting_bytes_max)
        lead.digests, lead.digests_bytes_max = self._digests, DIGESTS_BYTES_MAX
        self._peer_digests = ffi.new("uint8_t[]", DIGESTS_BYTES_MAX)
        lead.peer_digests, lead.peer_digests_bytes_max = self._peer_digests, DIGESTS_BYTES_MAX
        lead.send = ffi.cast("struct ring_end *", consensus.rings.send.handle)
        lead.send_bytes = consensus.rings.send.capacity
        self._bind_metrics(lead, consensus.counters)

    def _bind_metrics(self, lead: CData, counters: Counters) -> None:
        """Point the struct at the shared memory of the metrics, so that C updates them itself."""
        for struct_field, metric in (
            ("commands_count", "commands"),
            ("entries_count", "entries"),
            ("commit_count", "commit_index"),
            ("applied_count", "applied_index"),
        ):
            setattr(lead, struct_field, self._words(counters.counters[metric].word))
        for struct_field, metric in (
            ("entry_bytes", "entry_bytes"),
            ("durable_ns", "sequenced_to_durable_ns"),
            ("applied_ns", "sequenced_to_applied_ns"),
        ):
            histogram = counters.histograms[metric]
            setattr(lead, struct_field, ffi.cast("uint64_t *", histogram.words))
            # The latencies also have tables by entry: `durable_times` and `applied_times`.
            if isinstance(histogram, EntryTimes):
                setattr(lead, struct_field.replace("_ns", "_times"), self._words(histogram.rows))
        lead.times_rows = ROWS

    def replace_calls(self, calls: int, *, groups_commits: bool = False) -> None:
        """Replace the table of functions that C calls, so that a test can control the clock and the
        waits. Group commit needs a clock that advances by itself."""
        if not groups_commits:
            self._lead.groups_commits, self.consensus.ingress.group = False, None
        self._lead.calls = ffi.cast("struct shm_calls *", calls)

    def _words(self, words: memoryview) -> CData:
        """Return a C pointer to these 64-bit words, which stays valid as long as this object."""
        pointer = ffi.from_buffer("uint64_t[]", words)
        self._keep_alive.append(pointer)
        return pointer

    # From Python to C

    def enter(self) -> bool:
        """Hand the state to C if the next iteration qualifies for the fast path."""
        consensus = self.consensus
        raft, time_entries = consensus.raft, consensus.time_entries
        if not self._may_enter() or not self._copy_in_flight(raft.applied_index + 1):
            return False
        lead, log, feed, journal = self._lead, raft.log, consensus.feed, consensus.journal
        log_time, exported = consensus.proposer.log_clock.time, raft.export_state()
        if not self._copy_queries(exported) or not self._copy_memory_room():
            return False
        self._initial = exported
        assert log_time is not None
        # The limits, the clocks and Raft's indexes.
        lead.behind_max = consensus.ingress.backlog_max.entries
        lead.behind_bytes_max = consensus.ingress.backlog_max.body_bytes
        lead.unapplied_max = raft.config.unapplied_entries_max
        lead.unapplied_bytes_max = raft.config.unapplied_bytes_max
        lead.id, lead.term = raft.id, raft.term
        lead.log_ns, lead.monotonic_ns = log_time.base_log_ns, log_time.base_monotonic_ns
        lead.log_halvings = log_time.halvings
        lead.last_time_ns = log.last_time_ns
        lead.read_time_ns = consensus.queries.times.announced.time_ns
        for name, number in numbers_of(exported).items():
            setattr(lead, name, number)
        lead.fed = feed.fed
        lead.handed_bytes, lead.repeats = journal.handed_bytes, bool(journal.repeated)
        lead.records_outputs = consensus.proposer.records_outputs
        lead.unfed_bytes = feed.unfed_bytes
        self._copy_peers(exported)
        copy_writes(lead.writes, journal, exported)
        lead.write_first, lead.write_count = 0, len(exported.writes)
        # The timers and jobs of the app.
        deadline_ns, due_ns = time_entries.deadline_ns, time_entries.due_ns
        lead.deadline_ns = slots.NO_DEADLINE if deadline_ns is None else deadline_ns
        lead.timer_due_ns = min(due_ns, TIME_MAX)
        lead.digest, lead.time_entry = feed.digest, time_entries.newest
        timers_first = consensus.timers_first
        lead.timers = timers_first.outlook if timers_first.outlook.has_timers else ffi.NULL
        self._copy_jobs()
        lead.has_subscribers = feed.has_subscribers
        # Raft's own timeouts, which count in ticks.
        lead.tick_due_ns, lead.tick_ns = consensus.next_tick_ns, consensus.tick_ns
        lead.heartbeat_ticks = raft.config.heartbeat_ticks
        lead.election_ticks = raft.config.election_ticks
        lead.heartbeat_elapsed = exported.heartbeat_elapsed
        lead.election_elapsed = exported.election_elapsed
        lead.awaited, lead.awaited_ticks = exported.awaited, exported.awaited_ticks
        lead.round = exported.round
        # Reset what C accumulates during one run.
        lead.unwritten_bytes = lead.given_bytes = lead.confirmed_count = lead.iterations = 0
        lead.digests_first = lead.digests_bytes = lead.peer_digests_bytes = lead.dropped = 0
        return True

    def _copy_memory_room(self) -> bool:
        """Tell C how far it may go without measuring memory. Returns False if memory is full."""
        lead, proposer, memory = self._lead, self.consensus.proposer, self.consensus.memory
        lead.commands_left, lead.spent_ns_max = COUNT_MAX, TIME_MAX
        if memory.is_paced:
            spent_ns = lead.ahead.costs.spent_ns if lead.ahead else 0
            proposer.measure_memory(self.consensus.clock.monotonic_ns())
            lead.commands_left = max(0, memory.commands_max - proposer.proposals.commands)
            lead.spent_ns_max = spent_ns + memory.work_ns_max
        return not memory.refusal

    def _copy_jobs(self) -> None:
        """Tell C whether it may propose the next batch of jobs (../job_batches.py)."""
        memory = self.consensus.memory
        entries = self.consensus.time_entries
        term, round_trip_ns = self.consensus.raft.term, entries.network.quorum_round_trip_ns
        self._lead.job_entry = entries.jobs.awaited_entry(term, round_trip_ns)
        if memory.is_paced and memory.work_ns_max < UNMEASURED_NS:
            self._lead.job_entry = 0  # Python measures after each batch.
        self._lead.job_allowance_ns = entries.jobs.allowance_ns
        self._lead.offer_bytes = 0

    def _copy_queries(self, state: FastPathState) -> bool:
        """Give C the queries that wait. Returns False if there are too many, or if Raft is also
        confirming a follower's request."""
        lead, queries = self._lead, self.consensus.queries
        if len(state.reads) != len(queries.waiting) or len(state.reads) > lib.LEADER_READS:
            return False
        size = 0
        for at, (context, index, round) in enumerate(state.reads):
            batch = queries.waiting[context]
            if size + len(batch) > lead.queries_bytes_max:
                return False
            ffi.memmove(self._queries + size, batch, len(batch))
            ffi.memmove(lead.reads + at, _READ.pack(context, index, round, len(batch)), _READ.size)
            size += len(batch)
        lead.read_count, lead.queries_bytes = len(state.reads), size
        lead.next_context = queries.next_context
        return True

    def _copy_peers(self, state: FastPathState) -> None:
        """Give C the progress of each peer. C sends entries only to the peers that keep up."""
        lead, raft = self._lead, self.consensus.raft
        voters = raft.membership.voters
        lead.peers_count, lead.majority = len(raft.progress), majority(len(voters))
        lead.flights_max = raft.config.appends_in_flight_max
        lead.flight_bytes_max = raft.config.entries_in_flight_bytes_max
        for at, (id, progress) in enumerate(raft.progress.items()):
            peer = lead.peers[at]
            exported = state.peers.get(id)  # None unless the peer has been sent the whole log.
            activity = state.hearing[id]
            peer.id, peer.votes, peer.match = id, id in voters, progress.match
            peer.keeps_up, peer.round = exported is not None, progress.round
            peer.active, peer.spoken = activity.active, activity.spoken
            peer.silent_ticks = activity.silent_ticks
            if exported is None:
                continue
            peer.next = exported.next
            peer.flight_first, peer.flight_count = 0, len(exported.in_flight)
            peer.flight_bytes = progress.in_flight_bytes
            for position, (last, size) in enumerate(exported.in_flight):
                flight = peer.flights[position]
                flight.last, flight.bytes = last, size

    def _may_enter(self) -> bool:
        """Return whether no component has work pending that only Python can do."""
        consensus = self.consensus
        raft, feed, journal = consensus.raft, consensus.feed, consensus.journal
        if not (
            consensus.lifecycle.leader
            and consensus.lifecycle.serving
            and not consensus.lifecycle.draining
            and not consensus.rings.no_room
            and not consensus.ingress.admission.is_queueing
            and not consensus.ingress.admission.waits_for_timers
            and not consensus.divergence.suspect
            and consensus.skips.are_told
            and consensus.snapshots.wanted is None
            and consensus.queries.refusal() is None
            and not consensus.memory.refusal
            and not consensus.queries.times.awaited_ns
            and not consensus.queries.times.announced.reason
            and not consensus.queries.times.is_own_entry_pending
            and not consensus.admin_replies.waiting
            and not consensus.peers.unsent_peers
            and not consensus.peers.unsent_bulk
            and not consensus.peers.is_asked
            and not journal.waiting
        ):
            return False
        log_time = consensus.proposer.log_clock.time
        return (
            raft.is_steady
            and len(raft.progress) <= lib.LEADER_PEERS
            and raft.config.appends_in_flight_max <= lib.LEADER_FLIGHTS
            and feed.is_steady
            and raft.applied_index == feed.applied_index
            and feed.fed == feed.feedable  # Otherwise Python waits for room in `apply`.
            and feed.feedable <= raft.log.last
            and len(journal.writes) <= CARRIED_ENTRIES_MAX
            and consensus.proposer.proposals.all_after(feed.applied_index)
            and log_time is not None
            and min(log_time.base_log_ns, log_time.base_monotonic_ns) >= 0
        )

    def _copy_in_flight(self, first: int) -> bool:
        """Give C the entries that logic has not applied. Returns False if there are too many, or if
        they are not in memory."""
        lead, log = self._lead, self.consensus.raft.log
        last = log.last
        if last - first >= CARRIED_ENTRIES_MAX:
            return False
        lead.first, lead.last = first, last
        lead.slots_bytes = lead.unapplied_bytes = 0
        # These are for the metrics of latency: the first entry whose durability is not recorded
        # yet, the time and the count of commands of each proposal, and the journal's reports that
        # are still to be recorded.
        undurable, proposed, reached = self.consensus.proposer.proposals.in_flight()
        lead.undurable, lead.undurable_count = undurable or last + 1, 0
        if len(reached) > CARRIED_ENTRIES_MAX:
            return False
        for at, (through, now_ns) in enumerate(reached):
            lead.reached[at].through, lead.reached[at].now_ns = through, now_ns
        lead.reached_count = len(reached)
        if first > last:
            return True
        entries = log.entries(first, last) if log.first <= first else None
        if entries is None:
            return False
        size = 0
        for at, entry in enumerate(entries):
            since_ns, command_count = proposed.get(entry.index, (0, 0))
            slot = raft_messages.entry_slot(entry)
            if size + len(slot) > len(self._slots) // 4:  # Leave the rest for new entries.
                return False
            ffi.memmove(self._slots + size, slot, len(slot))
            packed = _ENTRY.pack(since_ns, size, len(entry.body), command_count)
            ffi.memmove(lead.entries + at, packed, _ENTRY.size)
            if command_count > 0 and entry.index >= lead.undurable:
                lead.undurable_count += 1
            size += len(slot)
            lead.unapplied_bytes += len(entry.body)
        lead.slots_bytes = size
        return True

    @property
    def iterations(self) -> int:
        """The number of iterations in the last run."""
        iterations: int = self._lead.iterations
        return iterations

    def run(self, until_ns: int, spin_ns: int) -> int:
        """Run the loop in C. Returns the `leader_reason` for leaving it."""
        reason: int = lib.leader_run(self._lead, until_ns, spin_ns)
        assert reason != lib.LEADER_BROKEN, "a ring or the bell refused"
        return reason

    # From C to Python

    def leave(self) -> None:
        """Take the state back from C, and update each object."""
        lead, consensus = self._lead, self.consensus
        if not lead.iterations:
            return
        raft, feed = consensus.raft, consensus.feed
        entry_slots = memoryview(ffi.buffer(self._slots, len(self._slots)))
        # Each write is (bytes handed to the journal so far, sequence, last index, commit index).
        # The journal needs the first two, and Raft the last three.
        writes = writes_in(lead.writes, lib.LEADER_WRITES, lead.write_first, lead.write_count)
        packed, entries = new_entries(
            entry_slots, self._offset_of, raft.log.last + 1, lead.last, lead.applied
        )
        self._return_proposals(entry_slots)
        raft.import_state(
            evolve(
                self._initial,
                packed=packed,
                entries=entries,
                writes=[write[1:] for write in writes],
                round=lead.round,
                reads=self._return_queries(),
                election_elapsed=lead.election_elapsed,
                heartbeat_elapsed=lead.heartbeat_elapsed,
                awaited=lead.awaited,
                awaited_ticks=lead.awaited_ticks,
                peers=self._peers(),
                hearing=self._peer_activity(),
                **numbers_of(lead),
            )
        )
        consensus.next_tick_ns = lead.tick_due_ns
        # Python writes what C has found no room for in `persist`.
        at = lead.unwritten_at
        consensus.journal.replace(
            lead.handed_bytes,
            [write[:2] for write in writes],
            slots.pack_hard_state(raft.term, raft.id, lead.given_commit),
            bytes(entry_slots[at : at + lead.unwritten_bytes]),
        )
        feed.resume(lead.fed, lead.applying, lead.unfed_bytes, lead.given_bytes)
        self._return_digests()
        consensus.peers.dropped += lead.dropped
        deadline_ns = None if lead.deadline_ns == slots.NO_DEADLINE else lead.deadline_ns
        consensus.applied(lead.applied, lead.digest, deadline_ns)
        if lead.offer_bytes:
            self._return_jobs()

    def _return_digests(self) -> None:
        """Hand Python the *digests* that C has collected from logic and from the peers. They are
        checksums of the outputs, which ../divergence/outputs.py compares."""
        lead, output_checks = self._lead, self.consensus.divergence.output_checks
        if lead.digests_bytes:
            digests = bytes(ffi.buffer(self._digests, lead.digests_bytes))
            output_checks.applied(lead.digests_first, digests)
        if lead.peer_digests_bytes:
            messages = memoryview(ffi.buffer(self._peer_digests, lead.peer_digests_bytes))
            for _, _, slot in slots.slots_of(messages):
                message = raft_messages.decode(slot)
                assert isinstance(message, Digests)
                output_checks.received(message)

    def _return_jobs(self) -> None:
        """Hand Python the last batch of jobs that C has proposed. Logic has applied all earlier
        batches."""
        lead = self._lead
        jobs, network = self.consensus.time_entries.jobs, self.consensus.time_entries.network
        proposed_ns = lead.entries[lead.job_entry - lead.first].since_ns
        # `offer` is the message in which logic has offered that batch.
        jobs.take(memoryview(ffi.buffer(lead.offer, lead.offer_bytes)))
        jobs.proposed(lead.job_entry, proposed_ns, network.quorum_round_trip_ns)
        jobs.allowance_ns = lead.job_allowance_ns

    def _return_proposals(self, entry_slots: memoryview) -> None:
        """Hand Python the entries that clients wait for. Python has yet to record their latencies,
        and must refuse their commands if this leader steps down."""
        lead = self._lead
        reached = ffi.buffer(lead.reached, lead.reached_count * _REACHED.size)
        first_unapplied = lead.applied + 1
        table = ffi.buffer(
            lead.entries + (first_unapplied - lead.first), (lead.last - lead.applied) * _ENTRY.size
        )
        proposals: list[tuple[int, int, bytes, int]] = []
        for index, entry in enumerate(_ENTRY.iter_unpack(table), first_unapplied):
            since_ns, at, body_bytes, command_count = entry
            if command_count:
                body = self._body(entry_slots, at, body_bytes)
                proposals.append((index, since_ns, body, command_count))
        reports = [(through, now_ns) for through, now_ns in _REACHED.iter_unpack(reached)]
        self.consensus.proposer.proposals.replace(lead.undurable, proposals, reports)

    def _return_queries(self) -> list[tuple[int, int, int]]:
        """Hand the waiting queries back to Python, which refuses them if this leader steps down.

        Return the reads that Raft has yet to confirm.
        """
        lead, queries = self._lead, self.consensus.queries
        held = ffi.buffer(self._queries, lead.queries_bytes)
        table = ffi.buffer(lead.reads, lead.read_count * _READ.size)
        queries.waiting, queries.next_context = {}, lead.next_context
        reads: list[tuple[int, int, int]] = []
        begin = 0
        for at, (context, index, round, size) in enumerate(_READ.iter_unpack(table)):
            queries.waiting[context] = bytes(held[begin : begin + size])
            begin += size
            if at < lead.confirmed_count:  # These wait only for room in `apply`.
                queries.confirmed(context, index)
            else:
                reads.append((context, index, round))
        return reads

    def _offset_of(self, index: int) -> int:
        """Return the offset of this entry's slot; also valid for the index after the last."""
        lead = self._lead
        offset: int = lead.slots_bytes if index > lead.last else lead.entries[index - lead.first].at
        return offset

    def _peers(self) -> dict[int, PeerState]:
        """Return the state of the peers that had been sent everything when the run began."""
        peers: dict[int, PeerState] = {}
        for at in range(self._lead.peers_count):
            peer = self._lead.peers[at]
            if not peer.keeps_up:
                continue
            flights: list[tuple[int, int]] = []
            for position in range(peer.flight_first, peer.flight_first + peer.flight_count):
                flight = peer.flights[position % lib.LEADER_FLIGHTS]
                flights.append((flight.last, flight.bytes))
            peers[peer.id] = PeerState(peer.match, peer.next, peer.round, flights)
        return peers

    def _peer_activity(self) -> dict[int, PeerActivity]:
        """Return when the leader last heard from each peer."""
        peers = [self._lead.peers[at] for at in range(self._lead.peers_count)]
        return {
            peer.id: PeerActivity(bool(peer.active), bool(peer.spoken), peer.silent_ticks)
            for peer in peers
        }

    @staticmethod
    def _body(entry_slots: memoryview, at: int, body_bytes: int) -> bytes:
        begin = at + slots.ENTRY_HEADER_BYTES
        return bytes(entry_slots[begin : begin + body_bytes])
