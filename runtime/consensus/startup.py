"""Starts the consensus process: builds Raft from the first messages of the journal and logic
processes. assembly.py adds the other components.

The *journal* is the process that writes the log to disk. *Logic* is the process that applies
committed log entries to the actors. A *build* is one version of the app's code. A *slot* is one
message in a ring, the shared-memory queue between two processes.

The journal reports what was on disk (RECOVERED), and logic the build of the app that the replica was
started with (BUILD). No term is started, and nothing is replayed, before both are known. Raft starts
with the state that was last synced, and with the newest snapshot.

Raft's limits derive from the ring sizes: what may be in flight to a peer fits in that peer's ring
`persist`, if the peer has the same limits, and a snapshot chunk fits in every ring on its path.
These limits suit a network without delay, and windows.py widens them for longer round trips.
"""

import os
from collections.abc import Callable, Mapping
from typing import Any

from attrs import define, field

from ...actors.protocol.build_record import BuildRecord
from ...raft import Config, Damage, HardState, Log, Membership, Observer, Raft, Stored
from ...raft.doubt import LogEnd
from ...shm import Consumer, Counters, Producer
from ..protocol import slots
from ..protocol.build_slots import BUILD_OFFERED
from ..protocol.release import Installation
from ..protocol.transfer_slots import CHUNK_HEADER_BYTES
from ..replica.acknowledged import Acknowledged
from ..replica.clock import Clock
from ..replica.config import IN_FLIGHT_ENTRIES_MAX, SLOT_SHARE, ReplicaConfig
from ..replica.duty_cycle import SLEEP_NS_MAX, Ends
from ..replica.identity import Identity
from ..replica.running_command import RunningCommand
from ..replica.wiring import Wiring
from .assembly import NS_PER_MS, Assembly
from .peer_messages import MESSAGE_FIXED_BYTES
from .process import HOUSEKEEPING_NS, Consensus
from .raft_trace import RaftTrace

TICK_NS = 10_000_000
IN_FLIGHT_TO_PEER_BYTES = 2 * 1024 * 1024
RECENT_BYTES = 32 * 1024 * 1024
CHUNK_BYTES = 128 * 1024


def start_consensus(wiring: Wiring, running_command: RunningCommand) -> Startup:
    """Create the process in its first phase, which lasts until the journal and logic have
    reported."""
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
    """The consensus process in its first phase. The main loop runs it until `Consensus` has been
    built."""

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
    """Whether the main loop should call `work` again without waiting for a ring."""
    _parts: bytes = field(default=b"", init=False)
    """The part of the build's record that has arrived."""
    _summary: bytearray = field(factory=bytearray, init=False)
    """The part of RECOVERED that has arrived."""

    def work(self) -> int:
        """Take the first message of the journal and the first of logic. Returns how many there
        were."""
        done = 0
        while self.recovered is None and (slot := self._take_first("read", slots.RECOVERED)):
            # A summary that is too large for one slot arrives in parts, which the slots' tags mark.
            # A part adds only what follows its header. A summary in one slot is kept whole.
            _, _, tag = slots.HEADER.unpack_from(slot)
            is_part = tag in (slots.RECOVERED_PART, slots.RECOVERED_LAST)
            self._summary += slot[slots.HEADER_BYTES :] if is_part else slot
            if tag != slots.RECOVERED_PART:
                self.recovered = slots.unpack_recovered(memoryview(self._summary))
            done += 1
        while self.build is None and (slot := self._take_first("applied", slots.BUILD)):
            self._parts += slot[slots.HEADER_BYTES :]
            done += 1
            _, _, tag = slots.HEADER.unpack_from(slot)
            if tag == BUILD_OFFERED:  # This tag marks the record's last part.
                self.build = BuildRecord.read(self._parts)
        if done and self.recovered is not None and self.build is not None:
            self.consensus = self._make(self.recovered, self.build)
        return done

    def is_done(self) -> bool:
        """Return whether `consensus` has been made."""
        return self.consensus is not None

    def ends(self) -> Ends:
        """Return the rings whose first message has not arrived yet."""
        waits = (("read", self.recovered is None), ("applied", self.build is None))
        return tuple(self.consumers[name] for name, waiting in waits if waiting)

    def sleep_ns(self) -> int:
        """Sleep as long as possible, since every message wakes the process."""
        return SLEEP_NS_MAX

    def _take_first(self, ring: str, expected: int) -> bytes:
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
        # A replica without peers needs no heartbeats, so it can tick rarely.
        tick_ns = TICK_NS if self.config.peer_address else HOUSEKEEPING_NS
        raft = self._raft(recovered, tick_ns)
        return Assembly(self, recovered, offered, raft, tick_ns).consensus()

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
    # A snapshot's chunk passes through these three rings, each time as a single slot.
    smallest_ring_bytes = min(limits.bulk_send_bytes, limits.persist_bytes, limits.read_bytes)
    slot_bytes = smallest_ring_bytes // SLOT_SHARE
    unapplied_bytes = 2 * limits.apply_bytes
    in_flight_bytes = min(IN_FLIGHT_TO_PEER_BYTES, limits.persist_bytes // 4)
    chunk_bytes = min(CHUNK_BYTES, slot_bytes - CHUNK_HEADER_BYTES - MESSAGE_FIXED_BYTES)
    return Config(
        id=identity.replica_id,
        voters=frozenset() if identity.joining else voters,
        joining=identity.joining,
        may_found=not config.objection_to_founding,
        heartbeat_ticks=max(1, config.heartbeat_ms * NS_PER_MS // tick_ns),
        election_ticks=max(2, config.first_election_ms * NS_PER_MS // tick_ns),
        seed=seed,
        recent_bytes_max=max(RECENT_BYTES if config.peer_address else 0, unapplied_bytes),
        append_bytes_max=min(limits.entry_bytes_max, in_flight_bytes),
        entries_in_flight_bytes_max=in_flight_bytes,
        chunk_bytes_max=chunk_bytes,
        chunks_in_flight_bytes_max=4 * chunk_bytes,
        chunks_undurable_bytes_max=limits.persist_bytes,
        unapplied_bytes_max=unapplied_bytes,
        # The whole log may be unapplied at the start, and must not keep a new leader from
        # proposing.
        unapplied_entries_max=2 * IN_FLIGHT_ENTRIES_MAX + last,
        reads_max=limits.queries_waiting_bytes_max // slots.HEADER_BYTES,
    )


def log_of(recovered: slots.Recovered) -> Log:
    """Return Raft's view of the recovered log, including the term of the entry before its first
    one."""
    # Each boundary is the (first index, term) of a term.
    boundaries = list(recovered.boundaries)
    # The entry before the first has the term `origin_term`. If the first boundary has the same
    # term, let that boundary begin one entry earlier. Otherwise the entry gets a boundary of its
    # own.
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
    """Return the entries after the last one that the journal has lost, or may have lost, or None if
    there are none."""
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
    # The memberships, as (index, membership): the snapshot's, and then those of later entries.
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
        # A doubt names where the log may have ended, if its last batch was unreadable
        # (raft/doubt.py).
        doubt=recovered.doubt and LogEnd(*recovered.doubt),
    )
    if snapshot:
        stored = Stored(snapshot, recovered.snapshot_term, recovered.snapshot_file_bytes)
        raft.snapshot_taken(stored)
    return raft
