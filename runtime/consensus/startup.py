"""Starts consensus: builds Raft and its components from the first messages of journal and logic.

The journal reports what was on disk (RECOVERED), and logic the build of the app that the replica was
started with (BUILD). No term is started, and nothing is replayed, before both are known. Raft starts
with the state that was last synced, and with the newest snapshot.

Raft's limits derive from the ring sizes: what may be in flight to a peer fits in its `persist`
(given the same limits), and a snapshot chunk fits in every ring on its path. They suit a round trip of
zero, and windows.py widens them.
"""

import os
from collections.abc import Callable, Mapping
from typing import Any

from attrs import define, evolve, field

from ...actors.protocol.build_parts import part_bytes_for
from ...actors.protocol.build_record import HISTORY_ID_BYTES, BuildRecord
from ...raft import Config, Damage, HardState, Log, Membership, Observer, Raft, Stored
from ...raft.doubt import LogEnd
from ...shm import Consumer, Counters, Producer
from ..protocol import slots
from ..protocol.build_names import Build
from ..protocol.build_offer import BuildOffer
from ..protocol.build_slots import BUILD_OFFERED
from ..protocol.release import Installation
from ..protocol.transfer_slots import CHUNK_HEADER_BYTES
from ..replica.acknowledged import Acknowledged
from ..replica.clock import Clock
from ..replica.config import IN_FLIGHT_ENTRIES_MAX, NS_PER_S, SLOT_SHARE, ReplicaConfig
from ..replica.duty_cycle import SLEEP_NS_MAX, Ends
from ..replica.identity import Identity
from ..replica.memory_use import MemoryGauge
from ..replica.request_costs import RequestCosts
from ..replica.running_command import RunningCommand
from ..replica.topology import JOURNAL, LOGIC, RINGS
from ..replica.wiring import Wiring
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
from .peer_messages import MESSAGE_FIXED_BYTES, PeerMessages
from .preparations import Preparations
from .process import HOUSEKEEPING_NS, Consensus
from .proposing.build_entries import BuildEntries
from .proposing.proposer import Proposer
from .proposing.term import Term
from .proposing.time_entries import TimeEntries
from .queries import Queries
from .raft_trace import RaftTrace
from .readiness import Readiness
from .rings import Rings
from .standstill import Standstill
from .state_repair import StateRepair
from .stragglers import SnapshotProgress, Stragglers
from .upgrades import Upgrades
from .watchdog import Watchdog
from .windows import Windows

TICK_NS = 10_000_000
NS_PER_MS = 1_000_000
IN_FLIGHT_TO_PEER_BYTES = 2 * 1024 * 1024
RECENT_BYTES = 32 * 1024 * 1024
CHUNK_BYTES = 128 * 1024


def start_consensus(wiring: Wiring, running_command: RunningCommand) -> "Startup":
    """The process as it is until the journal and logic have reported."""
    return Startup(
        wiring.config,
        wiring.clock,
        wiring.identity,
        wiring.consumers,
        wiring.producers,
        wiring.counters,
        wiring.report,
        running_command,
        Acknowledged.read(wiring.config.directory),
        wiring.random_bytes,
        wiring.installation,
    )


@define(eq=False)
class Startup:
    """Stands in for `Consensus` in the duty cycle until that has been built."""

    config: ReplicaConfig
    clock: Clock
    identity: Identity
    consumers: Mapping[str, Consumer]
    producers: Mapping[str, Producer]
    counters: Counters
    report: Callable[[dict[str, Any]], None]
    running_command: RunningCommand | None = None
    acknowledged: Acknowledged = field(factory=Acknowledged)
    random_bytes: Callable[[int], bytes] = os.urandom
    installation: Installation = field(factory=Installation)
    recovered: slots.Recovered | None = field(default=None, init=False)
    build: BuildRecord | None = field(default=None, init=False)
    consensus: Consensus | None = field(default=None, init=False)
    more: bool = field(default=True, init=False)
    _parts: bytes = field(default=b"", init=False)
    """The part of the build's record that has arrived."""
    _summary: bytearray = field(factory=bytearray, init=False)
    """The part of RECOVERED that has arrived."""

    def work(self) -> int:
        """Take the first message of the journal and the first of logic. Returns how many there
        were."""
        done = 0
        while self.recovered is None and (slot := self._first("read", slots.RECOVERED)):
            tag = slots.HEADER.unpack_from(slot)[2]
            is_part = tag in (slots.RECOVERED_PART, slots.RECOVERED_LAST)
            self._summary += slot[slots.HEADER_BYTES :] if is_part else slot
            if tag != slots.RECOVERED_PART:
                self.recovered = slots.unpack_recovered(memoryview(self._summary))
            done += 1
        while self.build is None and (slot := self._first("applied", slots.BUILD)):
            self._parts += slot[slots.HEADER_BYTES :]
            done += 1
            if slots.HEADER.unpack_from(slot)[2] == BUILD_OFFERED:
                self.build = BuildRecord.read(self._parts) or BuildRecord(self._parts.decode(), 0)
        if done and self.recovered is not None and self.build is not None:
            self.consensus = self._make(self.recovered, self.build)
        return done

    def is_done(self) -> bool:
        """Whether `consensus` has been made."""
        return self.consensus is not None

    def ends(self) -> Ends:
        """The rings whose first message has not arrived yet."""
        waits = (("read", self.recovered is None), ("applied", self.build is None))
        return tuple(self.consumers[name] for name, waiting in waits if waiting)

    def sleep_ns(self) -> int:
        """Sleep as long as possible, since every message wakes the process."""
        return SLEEP_NS_MAX

    def _first(self, ring: str, expected: int) -> bytes:
        """Remove and return the first slot of a ring; empty if there is none yet."""
        consumer = self.consumers[ring]
        run = consumer.peek()
        if not run:
            return b""
        kind, _, slot = next(slots.slots_of(run))
        assert kind == expected, f"{ring} begins with a slot of type {kind}"
        first = bytes(slot)
        consumer.release(slots.padded(len(first)))
        return first

    def _make(self, recovered: slots.Recovered, offered: BuildRecord) -> Consensus:
        """Build the components of consensus, and wire them together."""
        config, identity, counters, report = self.config, self.identity, self.counters, self.report
        apply, send = self.producers["apply"], self.producers["send"]
        config = evolve(config, skip=skips_to_write(config.skip, recovered))
        snapshot = recovered.snapshot_index
        applied = snapshot or recovered.first - 1
        tick_ns = TICK_NS if config.peer_address else HOUSEKEEPING_NS
        journal = JournalWrites(self.producers["persist"])
        if config.peer_address:
            promised = recovered.term, recovered.voted_for, recovered.commit
            journal.repeated = slots.pack_hard_state(*promised)
        raft = self._raft(recovered, tick_ns)
        snapshots = SnapshotSchedule(
            config.snapshot_log_bytes,
            snapshot,
            replay_ns=int(config.snapshot_replay_s * NS_PER_S),
            costs=Counters.attach(config.directory / "counters", LOGIC).words["recovery_costs"],
        )
        feed = LogicFeed(apply, journal, raft, snapshots, recovered.last, applied)
        peers = self._peers(raft, journal, snapshots, tick_ns)
        clocks, network, output_checks = peers.clocks, peers.network, peers.output_checks
        election_timeout = ElectionTimeout(raft, network, config, tick_ns, report)
        log_clock = LogClock(clocks, report)
        member_addresses = MemberAddresses(
            raft, peers, config.peer_address, report, election_timeout
        )
        upgrades = self._upgrades(raft, offered, peers)
        admin_replies = AdminReplies(send)
        known = dict.fromkeys(recovered.skips, recovered.last) | dict.fromkeys(config.skip, 0)
        skips = Skips(
            raft, feed, admin_replies, report, self.running_command, self.acknowledged, known
        )
        compaction = LogCompaction(
            raft, snapshots, feed, peers, journal, admin_replies, self.clock, counters, report
        )
        lag_handover = LagHandover(
            raft,
            LogicLag(self.running_command),
            output_checks.peers_applied,
            STUCK_NS,
            report,
        )
        ring_bytes = sum(ring.capacity_bytes(config.limits) for ring in RINGS)
        gauge = MemoryGauge(config.memory_bytes_max, ring_bytes)
        memory = MemoryRoom(gauge, self.running_command, apply, counters, report)
        preparations = Preparations(raft, peers.offers, apply, memory, peers.send_own, report)
        peers.preparations = preparations
        journal_counters = Counters.attach(config.directory / "counters", JOURNAL)
        syncs = journal_counters.histograms["fsync_ns"]
        disk_handover = DiskHandover(raft, clocks, compaction, syncs, report)
        placement = LeaderPlacement(
            raft,
            network,
            config.priority,
            peers.offers,
            lag_handover,
            disk_handover,
            peers.send_own,
            report,
        )
        peers.placement = placement
        period_ns = config.forget_after_s and config.forget_after_s * NS_PER_S
        forgetting = ForgettingSchedule(
            raft, compaction, self.clock, counters, journal_counters.counters, report, period_ns
        )
        queries = Queries(raft, feed, peers, compaction, send, counters)
        ingress = Ingress(
            self.consumers["ingress"],
            config.limits,
            raft,
            journal,
            feed,
            queries,
            admin_replies,
            send,
            memory,
            upgrades,
            self._admission(feed, output_checks),
        )
        counters.counters["snapshot_index"].set(snapshot)
        counters.counters["log_first_index"].set(recovered.first)
        if snapshot:  # Logic must restore it before any entry.
            feed.restart(snapshot, recovered.snapshot_bytes, recovered.snapshot_build)
            feed.give(leads=False)
        build = Build.read(offered.names)
        if config.peer_address:
            peers.announce_members(BuildOffer(build, offered.rules, bool(offered.sources)))
        lifecycle = Lifecycle(raft)
        proposer = Proposer(
            raft, lifecycle, log_clock, journal, feed, compaction, memory, upgrades, counters
        )
        idle_digest = IdleDigest(raft, config.idle_digest_ms * NS_PER_MS)
        time_entries = TimeEntries(proposer, feed, log_clock, network, idle_digest)
        entry_bytes_max = config.limits.entry_bytes_max
        build_entries = BuildEntries(
            build, proposer, lifecycle, upgrades, preparations, entry_bytes_max, self.random_bytes
        )
        checks = output_checks, peers.state_checks, peers.first_difference
        schedule = CheckSchedule(self.installation, peers.installations, recovered.last > 0)
        standstill = Standstill(raft, report, peers.serves)
        stragglers = Stragglers(raft, output_checks.peers_applied, report)
        return Consensus(
            config=config,
            clock=self.clock,
            counters=counters,
            report=report,
            had_damage=recovered.damage != (0, 0),
            tick_ns=tick_ns,
            raft=raft,
            lifecycle=lifecycle,
            rings=Rings(self.consumers, self.producers),
            ingress=ingress,
            queries=queries,
            journal=journal,
            feed=feed,
            peers=peers,
            proposer=proposer,
            time_entries=time_entries,
            build_entries=build_entries,
            term=Term(
                raft,
                lifecycle,
                self.clock,
                log_clock,
                proposer,
                time_entries,
                build_entries,
                upgrades,
                feed,
                queries,
                config.skip,
            ),
            upgrades=upgrades,
            memory=memory,
            snapshots=snapshots,
            compaction=compaction,
            forgetting=forgetting,
            divergence=DivergenceMonitor(raft, *checks, peers, snapshots, apply, report, schedule),
            watchdog=Watchdog(
                feed, lag_handover, disk_handover, placement, standstill, stragglers, counters
            ),
            network_fit=NetworkFit(
                raft,
                network,
                election_timeout,
                lag_handover,
                peers.windows,
                ingress,
                peers.repair,
                SnapshotProgress(counters, report),
                counters,
            ),
            member_addresses=member_addresses,
            admin_requests=AdminRequests(
                identity,
                raft,
                snapshots,
                feed,
                peers,
                compaction,
                upgrades,
                preparations,
                admin_replies,
                log_clock,
                skips,
                placement,
                memory,
                forgetting,
                election_timeout,
                network,
                kept_indexes=journal_counters.words["kept"],
            ),
            skips=skips,
            repair=peers.repair,
            readiness=Readiness(
                election_timeout,
                identity,
                recovered.last,
                raft,
                feed,
                peers,
                peers.repair,
                report,
                self.running_command,
            ),
            drain=Drain(raft, feed, snapshots, placement, config.snapshot_at_stop, report),
            admin_replies=admin_replies,
        )

    def _peers(
        self, raft: Raft, journal: JournalWrites, snapshots: SnapshotSchedule, tick_ns: int
    ) -> PeerMessages:
        """The messages to and from peers, with the components that need nothing else."""
        config, report = self.config, self.report
        peers = PeerMessages(
            raft,
            self.producers["send"],
            self.producers["bulk_send"],
            journal,
            self._initial_members(),
            config.any_build,
            report,
            OutputChecks(raft),
            StateChecks(raft),
            FirstDifference(raft),
        )
        peers.clocks = MemberClocks(raft, self.clock, peers.offers, peers.send_own, report)
        peers.network = Network(raft, peers.clocks)
        peers.windows = Windows(raft, peers.network, config.limits, tick_ns)
        peers.repair = StateRepair(raft, peers, peers.network, journal, snapshots, report)
        return peers

    def _admission(self, feed: LogicFeed, output_checks: OutputChecks) -> Admission:
        costs = self.running_command and RequestCosts(self.running_command.costs)
        headroom = Headroom(feed.raft, output_checks.peers_applied)
        return Admission(costs, feed, headroom, self.producers["send"], self.counters)

    def _initial_members(self) -> Mapping[int, str]:
        """The peer addresses of the initial members. A replica that started alone is the only
        one."""
        if self.identity.founders or self.identity.joining or not self.config.peer_address:
            return self.identity.founders
        return {self.identity.replica_id: self.config.peer_address}

    def _upgrades(self, raft: Raft, offered: BuildRecord, peers: PeerMessages) -> Upgrades:
        return Upgrades(
            raft,
            offered,
            peers.offers,
            self.report,
            part_bytes=part_bytes_for(self.config.limits.entry_bytes_max),
            history_id=self.random_bytes(HISTORY_ID_BYTES),
        )

    def _raft(self, recovered: slots.Recovered, tick_ns: int) -> Raft:
        config, identity = self.config, self.identity
        seed = int.from_bytes(self.random_bytes(6), "little")
        if not config.raft_trace:
            return raft_of(recovered, config, identity, tick_ns, seed, None)
        observer = RaftTrace.open(config.directory / config.raft_trace, self.clock)
        raft = raft_of(recovered, config, identity, tick_ns, seed, observer)
        observer.started(identity.replica_id, recovered, raft.membership)
        return raft


def raft_config(
    config: ReplicaConfig, identity: Identity, tick_ns: int, *, last: int, seed: int
) -> Config:
    """Raft's configuration for a replica whose log ends at `last`, with a tick every `tick_ns`."""
    limits = config.limits
    voters = frozenset(identity.founders) or frozenset({identity.replica_id})
    slot = min(limits.bulk_send_bytes, limits.persist_bytes, limits.read_bytes) // SLOT_SHARE
    unapplied = 2 * limits.apply_bytes
    in_flight = min(IN_FLIGHT_TO_PEER_BYTES, limits.persist_bytes // 4)
    chunk = min(CHUNK_BYTES, slot - CHUNK_HEADER_BYTES - MESSAGE_FIXED_BYTES)
    return Config(
        id=identity.replica_id,
        voters=frozenset() if identity.joining else voters,
        joining=identity.joining,
        heartbeat_ticks=max(1, config.heartbeat_ms * NS_PER_MS // tick_ns),
        election_ticks=max(2, config.first_election_ms * NS_PER_MS // tick_ns),
        seed=seed,
        recent_bytes_max=max(RECENT_BYTES if config.peer_address else 0, unapplied),
        append_bytes_max=min(limits.entry_bytes_max, in_flight),
        entries_in_flight_bytes_max=in_flight,
        chunk_bytes_max=chunk,
        chunks_in_flight_bytes_max=4 * chunk,
        chunks_undurable_bytes_max=limits.persist_bytes,
        unapplied_bytes_max=unapplied,
        unapplied_entries_max=2 * IN_FLIGHT_ENTRIES_MAX + last,
        reads_max=limits.queries_waiting_bytes_max // slots.HEADER_BYTES,
    )


def log_of(recovered: slots.Recovered) -> Log:
    """The log, with the term of the entry before its first one."""
    boundaries = list(recovered.boundaries)
    if recovered.first > 1:
        if boundaries and boundaries[0][1] == recovered.origin_term:
            del boundaries[0]
        boundaries.insert(0, (recovered.first - 1, recovered.origin_term))
    return Log(
        recovered.first,
        recovered.last,
        recovered.last_term,
        boundaries,
        recovered.last_time_ns,
    )


def damage_of(recovered: slots.Recovered) -> Damage | None:
    """The entries after the last one that the journal has lost, or may have lost; None if there are
    none."""
    if recovered.damage is None:
        return None
    return Damage(recovered.last + 1, *recovered.damage)


def raft_of(
    recovered: slots.Recovered,
    config: ReplicaConfig,
    identity: Identity,
    tick_ns: int,
    seed: int,
    observer: Observer | None,
) -> Raft:
    """Make Raft with the state that was last synced, and the newest snapshot."""
    snapshot = recovered.snapshot_index
    configurations = [
        (index, Membership.decode(body))
        for index, body in recovered.configurations
        if index > snapshot
    ]
    if recovered.membership:
        configurations.insert(0, (snapshot, Membership.decode(recovered.membership)))
    raft = Raft(
        raft_config(config, identity, tick_ns, last=recovered.last, seed=seed),
        HardState(recovered.term, recovered.voted_for, recovered.commit),
        log_of(recovered),
        snapshot or recovered.first - 1,
        configurations=configurations,
        damage=damage_of(recovered),
        observer=observer,
        doubt=recovered.doubt and LogEnd(*recovered.doubt),
    )
    if snapshot:
        stored = Stored(snapshot, recovered.snapshot_term, recovered.snapshot_file_bytes)
        raft.snapshot_taken(stored)
    return raft
