"""Builds the components of consensus around a recovered Raft, and wires them together.

*Consensus* is the process that runs Raft. *Logic* is the process that applies committed log entries
to the actors. The *journal* is the process that writes the log to disk. A *ring* is a queue in
shared memory between two of the replica's processes. process.py runs the components, and each has a
file of its own that explains it.

The constructor takes five steps, each of which uses only what the earlier ones have made: the log,
leadership, the admission of requests, the first messages to the other processes, and the proposing
of entries. `consensus` then builds the few components on which no other depends, and returns the
process. startup.py decides when this happens.

`recovered` is what the journal has found on disk. `offered` is the *build*, or version of the app,
with which this replica was started.
"""

from collections.abc import Mapping

from attrs import evolve

from ...actors.protocol.build_parts import part_bytes_for
from ...actors.protocol.build_record import HISTORY_ID_BYTES, BuildRecord
from ...raft import Raft
from ...shm import Counters
from .._native import ffi
from ..protocol import slots
from ..protocol.build_names import Build
from ..protocol.build_offer import BuildOffer
from ..replica.config import NS_PER_S
from ..replica.identity import RESTORED_NAME
from ..replica.memory_use import MemoryGauge
from ..replica.request_costs import RequestCosts
from ..replica.topology import JOURNAL, LOGIC, RINGS
from .admin.admin_replies import AdminReplies
from .admin.admin_requests import AdminRequests
from .admin.skips import Skips, skips_to_write
from .admission.admission import Admission
from .admission.headroom import Headroom
from .admission.ingress import Ingress
from .admission.memory_room import MemoryRoom
from .compaction.forgetting_schedule import ForgettingSchedule
from .compaction.log_compaction import LogCompaction
from .compaction.snapshot_schedule import SnapshotSchedule
from .divergence.check_schedule import CheckSchedule
from .divergence.first_difference import FirstDifference
from .divergence.monitor import DivergenceMonitor
from .divergence.outputs import OutputChecks
from .divergence.state import StateChecks
from .drain import Drain
from .idle_digest import IdleDigest
from .journal_writes import JournalWrites
from .leadership.disk_handover import DiskHandover
from .leadership.election_timeout import ElectionTimeout
from .leadership.leader_placement import LeaderPlacement
from .leadership.logic_lag import STUCK_NS, LagHandover, LogicLag
from .lifecycle import Lifecycle
from .log_clock import LogClock
from .logic_feed import LogicFeed
from .member_addresses import MemberAddresses
from .member_clocks import MemberClocks
from .network import Network
from .network_fit import NetworkFit
from .peer_messages import PeerMessages
from .preparations import Preparations
from .process import Consensus
from .proposing.build_entries import BuildEntries
from .proposing.proposer import Proposer
from .proposing.term import Term
from .proposing.time_entries import TimeEntries
from .proposing.timers_first import TimersFirst
from .queries import Queries
from .read_times import ReadTimes
from .readiness import Readiness
from .rings import Rings
from .standstill import Standstill
from .state_repair import StateRepair
from .stragglers import SnapshotProgress, Stragglers
from .upgrades import Upgrades
from .version_floor import VersionFloor
from .watchdog import Watchdog
from .windows import Windows
lazy from .startup import Startup

NS_PER_MS = 1_000_000


class Assembly:
    """The components of the consensus process while they are built. `consensus()` returns the
    result."""

    def __init__(
        self,
        startup: Startup,
        recovered: slots.Recovered,
        offered: BuildRecord,
        raft: Raft,
        tick_ns: int,
    ) -> None:
        self.startup, self.counters, self.report = startup, startup.counters, startup.report
        self.config = evolve(startup.config, skip=skips_to_write(startup.config.skip, recovered))
        self.apply, self.send = startup.producers["apply"], startup.producers["send"]
        self.recovered, self.raft, self.tick_ns = recovered, raft, tick_ns
        self.offered, self.build = offered, Build.read(offered.names)
        self._add_log()
        self._add_leadership()
        self._add_admission()
        self._send_first_messages()
        self._add_proposing()

    def consensus(self) -> Consensus:
        """Return the finished process."""
        return Consensus(
            config=self.config,
            clock=self.startup.clock,
            counters=self.counters,
            report=self.report,
            had_damage=self.recovered.damage != (0, 0),
            tick_ns=self.tick_ns,
            raft=self.raft,
            lifecycle=self.lifecycle,
            rings=Rings(self.startup.consumers, self.startup.producers),
            ingress=self.ingress,
            queries=self.queries,
            journal=self.journal,
            feed=self.feed,
            peers=self.peers,
            proposer=self.proposer,
            time_entries=self.time_entries,
            build_entries=self.build_entries,
            term=self.term,
            timers_first=self._timers_first(),
            upgrades=self.upgrades,
            memory=self.memory,
            snapshots=self.snapshots,
            compaction=self.compaction,
            forgetting=self.forgetting,
            divergence=self._divergence(),
            watchdog=self.watchdog,
            network_fit=self._network_fit(),
            member_addresses=self.member_addresses,
            admin_requests=self._admin_requests(),
            skips=self.skips,
            repair=self.peers.repair,
            readiness=self._readiness(),
            drain=Drain(
                self.raft,
                self.feed,
                self.snapshots,
                self.placement,
                self.config.snapshot_at_stop,
                self.report,
            ),
            admin_replies=self.admin_replies,
        )

    def _add_log(self) -> None:
        """Build the components that write the log, feed it to logic, exchange it with peers and
        compact it."""
        self.journal_counters = Counters.attach(self.config.directory / "counters", JOURNAL)
        logic_counters = Counters.attach(self.config.directory / "counters", LOGIC)
        snapshot = self.recovered.snapshot_index
        applied = snapshot or self.recovered.first - 1
        self.journal = JournalWrites(self.startup.producers["persist"])
        # A replica with peers ends each write with its hard state: term, vote and commit index.
        if self.config.peer_address:
            promised = self.recovered.term, self.recovered.voted_for, self.recovered.commit
            self.journal.repeated = slots.pack_hard_state(*promised)
        self.snapshots = SnapshotSchedule(
            self.config.snapshot_log_bytes,
            snapshot,
            replay_ns=int(self.config.snapshot_replay_s * NS_PER_S),
            costs=logic_counters.words["recovery_costs"],
            has_room=lambda: bool(self.journal_counters.words["room_for_interim"][0]),
        )
        self.feed = LogicFeed(
            self.apply, self.journal, self.raft, self.snapshots, self.recovered.last, applied
        )
        self.peers = self._peers(self.raft, self.journal, self.snapshots, self.tick_ns)
        self.log_clock = LogClock(self.peers.clocks, self.report)
        self.upgrades = self._upgrades(self.raft, self.offered, self.peers)
        self.floor = VersionFloor(self.upgrades, self.report)
        self.admin_replies = AdminReplies(self.send)
        # For each skipped command, `Skips` needs an upper bound on the index of its SKIP entry. A
        # skip from the command line has no entry yet, and gets 0.
        known = dict.fromkeys(self.recovered.skips, self.recovered.last)
        known |= dict.fromkeys(self.config.skip, 0)
        self.skips = Skips(
            self.raft,
            self.feed,
            self.admin_replies,
            self.report,
            self.startup.running_command,
            self.startup.acknowledged,
            known,
        )
        self.compaction = LogCompaction(
            self.raft,
            self.snapshots,
            self.feed,
            self.peers,
            self.journal,
            self.admin_replies,
            self.startup.clock,
            self.counters,
            self.report,
        )
        # None (keep the log's period) and 0 (no period) pass through unchanged.
        period_ns = self.config.forget_after_s and self.config.forget_after_s * NS_PER_S
        self.forgetting = ForgettingSchedule(
            self.raft,
            self.compaction,
            self.startup.clock,
            self.counters,
            self.journal_counters.counters,
            self.report,
            period_ns,
        )

    def _add_leadership(self) -> None:
        """Build the components that decide when to hold an election, and who should lead."""
        self.election_timeout = ElectionTimeout(
            self.raft, self.peers.network, self.config, self.tick_ns, self.report
        )
        self.member_addresses = MemberAddresses(
            self.raft, self.peers, self.config.peer_address, self.report, self.election_timeout
        )
        self.lag_handover = LagHandover(
            self.raft,
            LogicLag(self.startup.running_command),
            self.peers.output_checks.peers_applied,
            STUCK_NS,
            self.report,
        )
        syncs = self.journal_counters.histograms["fsync_ns"]
        disk_handover = DiskHandover(
            self.raft, self.peers.clocks, self.compaction, syncs, self.report
        )
        self.placement = LeaderPlacement(
            self.raft,
            self.peers.network,
            self.config.priority,
            self.peers.offers,
            self.lag_handover,
            disk_handover,
            self.peers.send_own,
            self.report,
        )
        self.peers.placement = self.placement
        standstill = Standstill(self.raft, self.report, self.peers.serves)
        stragglers = Stragglers(self.raft, self.peers.output_checks.peers_applied, self.report)
        self.watchdog = Watchdog(
            self.feed,
            self.lag_handover,
            disk_handover,
            self.placement,
            standstill,
            stragglers,
            self.counters,
        )

    def _add_admission(self) -> None:
        """Build the components that take clients' requests from the gateway, or hold them back."""
        ring_bytes = sum(ring.capacity_bytes(self.config.limits) for ring in RINGS)
        gauge = MemoryGauge(self.config.memory_bytes_max, ring_bytes)
        self.memory = MemoryRoom(
            gauge, self.startup.running_command, self.apply, self.counters, self.report
        )
        self.preparations = Preparations(
            self.raft, self.peers.offers, self.apply, self.memory, self.peers.send_own, self.report
        )
        self.peers.preparations = self.preparations
        times = ReadTimes(self.raft, self.feed, self.log_clock, self.peers, self.compaction)
        self.queries = Queries(
            self.raft,
            self.feed,
            self.peers,
            self.compaction,
            times,
            self.floor,
            self.send,
            self.counters,
        )
        self.ingress = Ingress(
            self.startup.consumers["ingress"],
            self.config.limits,
            self.raft,
            self.journal,
            self.feed,
            self.queries,
            self.admin_replies,
            self.send,
            self.memory,
            self.upgrades,
            self._admission(self.feed, self.peers.output_checks),
        )

    def _send_first_messages(self) -> None:
        """Have logic restore the newest snapshot, and tell the gateway which replicas to link
        with."""
        snapshot = self.recovered.snapshot_index
        self.counters.counters["snapshot_index"].set(snapshot)
        self.counters.counters["log_first_index"].set(self.recovered.first)
        if snapshot:  # The logic process must restore the snapshot before it gets any entry.
            self.feed.restart(
                snapshot, self.recovered.snapshot_bytes, self.recovered.snapshot_build
            )
            self.feed.give(leads=False)
        if self.config.peer_address:
            self.peers.announce_members(
                BuildOffer(self.build, self.offered.rules, bool(self.offered.sources))
            )

    def _add_proposing(self) -> None:
        """Build the components through which a leader adds entries to the log."""
        self.lifecycle = Lifecycle(self.raft)
        self.proposer = Proposer(
            self.raft,
            self.lifecycle,
            self.log_clock,
            self.journal,
            self.feed,
            self.compaction,
            self.memory,
            self.upgrades,
            self.floor,
            self.counters,
        )
        idle_digest = IdleDigest(self.raft, self.config.idle_digest_ms * NS_PER_MS)
        self.time_entries = TimeEntries(
            self.proposer,
            self.feed,
            self.log_clock,
            self.peers.network,
            idle_digest,
            self.ingress.admission,
        )
        entry_bytes_max = self.config.limits.entry_bytes_max
        self.build_entries = BuildEntries(
            self.build,
            self.proposer,
            self.time_entries,
            self.lifecycle,
            self.upgrades,
            self.preparations,
            entry_bytes_max,
            self.startup.random_bytes,
        )
        self.term = Term(
            self.raft,
            self.lifecycle,
            self.startup.clock,
            self.log_clock,
            self.proposer,
            self.time_entries,
            self.build_entries,
            self.upgrades,
            self.feed,
            self.queries,
            self.config.skip,
        )

    def _timers_first(self) -> TimersFirst:
        admission = self.ingress.admission
        if admission.costs is None:
            outlook = ffi.new("struct timer_outlook *")
        else:
            outlook = ffi.addressof(admission.costs.table, "timers")
        return TimersFirst(
            outlook,
            self.proposer,
            self.term,
            self.time_entries,
            admission,
            self.counters,
            self.report,
        )

    def _divergence(self) -> DivergenceMonitor:
        checks = self.peers.output_checks, self.peers.state_checks, self.peers.first_difference
        schedule = CheckSchedule(
            self.startup.installation, self.peers.installations, self.recovered.last > 0
        )
        return DivergenceMonitor(
            self.raft, *checks, self.peers, self.snapshots, self.apply, self.report, schedule
        )

    def _network_fit(self) -> NetworkFit:
        return NetworkFit(
            self.raft,
            self.peers.network,
            self.election_timeout,
            self.lag_handover,
            self.peers.windows,
            self.ingress,
            self.peers.repair,
            SnapshotProgress(self.counters, self.report),
            self.counters,
        )

    def _admin_requests(self) -> AdminRequests:
        return AdminRequests(
            self.startup.identity,
            self.raft,
            self.snapshots,
            self.feed,
            self.peers,
            self.compaction,
            self.upgrades,
            self.floor,
            self.preparations,
            self.admin_replies,
            self.log_clock,
            self.skips,
            self.placement,
            self.memory,
            self.forgetting,
            self.election_timeout,
            self.peers.network,
            kept_indexes=self.journal_counters.words["kept"],
        )

    def _readiness(self) -> Readiness:
        return Readiness(
            self.startup.identity,
            self.recovered.last,
            self.raft,
            self.journal,
            self.feed,
            self.peers,
            self.peers.repair,
            self.report,
            self.startup.running_command,
            self.startup.config.objection_to_founding,
        )

    def _peers(
        self, raft: Raft, journal: JournalWrites, snapshots: SnapshotSchedule, tick_ns: int
    ) -> PeerMessages:
        """Build the exchange of messages with peers, and the components that depend on nothing
        else."""
        config, report = self.config, self.report
        peers = PeerMessages(
            raft,
            self.startup.producers["send"],
            self.startup.producers["bulk_send"],
            journal,
            self._initial_members(),
            config.any_build,
            report,
            OutputChecks(raft),
            StateChecks(raft),
            FirstDifference(raft),
        )
        peers.clocks = MemberClocks(raft, self.startup.clock, peers.offers, peers.send_own, report)
        peers.network = Network(raft, peers.clocks)
        peers.windows = Windows(raft, peers.network, config.limits, tick_ns)
        peers.repair = StateRepair(raft, peers, peers.network, journal, snapshots, report)
        return peers

    def _admission(self, feed: LogicFeed, output_checks: OutputChecks) -> Admission:
        costs = self.startup.running_command and RequestCosts(self.startup.running_command.costs)
        headroom = Headroom(feed.raft, output_checks.peers_applied)
        return Admission(costs, feed, headroom, self.startup.producers["send"], self.counters)

    def _initial_members(self) -> Mapping[int, str]:
        """Return the peer addresses of the initial members. A replica that started alone is its
        cluster's only member."""
        if (
            self.startup.identity.founders
            or self.startup.identity.joining
            or not self.config.peer_address
        ):
            return self.startup.identity.founders
        return {self.startup.identity.replica_id: self.config.peer_address}

    def _upgrades(self, raft: Raft, offered: BuildRecord, peers: PeerMessages) -> Upgrades:
        return Upgrades(
            raft,
            offered,
            peers.offers,
            self.report,
            part_bytes=part_bytes_for(self.config.limits.entry_bytes_max),
            random_bytes=self.startup.random_bytes,
            history_id=self.startup.random_bytes(HISTORY_ID_BYTES),
            is_restored=(self.config.directory / RESTORED_NAME).exists(),
        )
