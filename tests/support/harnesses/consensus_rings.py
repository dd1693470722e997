"""Runs the consensus process with rings in ordinary memory: the test holds the other ends of the
rings, and sets the clock."""

import os
from operator import attrgetter
from pathlib import Path
from typing import Any

import attrs
from simulated_raft.samples import state_of

from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.runtime.consensus.startup import Startup
from leftfold.runtime.metrics.definitions import schema
from leftfold.runtime.protocol import raft_messages, slots
from leftfold.runtime.protocol.build_slots import ActiveBuild, pack_build
from leftfold.runtime.protocol.read_index import ReadIndex
from leftfold.runtime.replica.config import ReplicaConfig, TransportLimits
from leftfold.runtime.replica.identity import member_identity
from leftfold.runtime.replica.topology import CONSENSUS, rings_of
from leftfold.shm import (
    DOORBELL_BYTES,
    Consumer,
    Counters,
    Producer,
    Waiter,
    format_ring,
    ring_bytes,
)

EMPTY = slots.Recovered(0, 0, 0, 1, 0, 0, 0, (), ())
BUILD = "build"


class Clock:
    """A clock that only the test advances."""

    def __init__(self) -> None:
        self.now_ns = 1_000_000_000

    def monotonic_ns(self) -> int:
        return self.now_ns

    def wall_ns(self) -> int:
        return self.now_ns


class ConsensusRings:
    """The consensus process without its loop, and the other ends of all its rings."""

    def __init__(
        self,
        directory: Path,
        *,
        replica: int = 1,
        members: int = 3,
        limits: TransportLimits | None = None,
        recovered: slots.Recovered = EMPTY,
        clock: Any = None,
        seed: int = 1,
        **config: Any,
    ) -> None:
        directory.mkdir(parents=True)
        Counters.create(directory / "counters", schema())
        self.counters = Counters.attach(directory / "counters", CONSENSUS)
        self.clock = clock or Clock()
        self.reports: list[dict[str, Any]] = []
        self.eventfd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        cell = bytearray(DOORBELL_BYTES)
        self.bell, self.waker = (Waiter(cell, event_fd=self.eventfd) for _ in range(2))
        founders = {id: f"127.0.0.1:{7000 + id}" for id in range(1, members + 1)}
        own_address = founders[replica] if members > 1 else ""
        replica_config = ReplicaConfig(
            directory=directory,
            app="an:app",
            limits=limits or TransportLimits(),
            peer_address=own_address,
            **config,
        )
        identity = member_identity(
            "an:app",
            replica,
            bytes(16),
            founders if members > 1 else {},
            limits={},
        )
        self.memory: dict[str, bytearray] = {}
        consumed, produced = rings_of(CONSENSUS)
        for row in (*consumed, *produced):
            capacity = row.capacity_bytes(replica_config.limits)
            self.memory[row.name] = memory = bytearray(ring_bytes(capacity))
            format_ring(memory, capacity)
        self.inputs = {
            row.name: Producer(self.memory[row.name], None, self.waker) for row in consumed
        }
        self.outputs = {
            row.name: Consumer(self.memory[row.name], None, self.waker) for row in produced
        }
        startup = Startup(
            replica_config,
            self.clock,
            identity,
            {row.name: Consumer(self.memory[row.name], self.bell) for row in consumed},
            {row.name: Producer(self.memory[row.name], self.bell) for row in produced},
            self.counters,
            self.reports.append,
            random_bytes=lambda count: seed.to_bytes(count, "little"),
        )
        self._start(startup, recovered)
        assert startup.consensus is not None
        self.shell = startup.consensus

    def _start(self, startup: Startup, recovered: slots.Recovered) -> None:
        """Send what journal and logic send at startup: the recovered state and the app's build."""
        assert startup.work() == 0 and len(startup.ends()) == 2
        parts = slots.recovered_parts(slots.pack_recovered(recovered), 128)
        assert self.put("read", b"".join(parts))
        assert startup.work() == len(parts) and not startup.is_done()
        assert self.put("applied", pack_build(BuildRecord(BUILD, NEWEST).encode()))
        assert startup.work() == 1 and startup.is_done()
        startup.consensus.upgrades.active = ActiveBuild(BUILD, NEWEST)

    def put(self, ring: str, run: bytes) -> bool:
        """Write to one of its input rings."""
        return self.inputs[ring].write(run)

    def hear_of_commit(self, leader: int, index: int) -> None:
        """Answer the follower's question how far the cluster had committed when it started."""
        raft = self.shell.raft
        answer = ReadIndex(leader, raft.id, raft.term, raft.config.seed, index)
        assert self.put("receive", raft_messages.encode(answer))

    def link(self, peer: int) -> None:
        assert self.put("receive", slots.pack_link(peer, "", up=True))

    def take(self, ring: str) -> list[tuple[int, int, bytes]]:
        """Read all the slots that it has written to a ring, as (type, tag, bytes)."""
        taken: list[tuple[int, int, bytes]] = []
        while run := self.outputs[ring].peek_bytes():
            taken += [
                (kind, tag, bytes(slot)) for kind, tag, slot in slots.slots_of(memoryview(run))
            ]
            self.outputs[ring].release(len(run))
        return taken

    def end(self) -> None:
        """Release the rings and files."""
        os.close(self.eventfd)


def full_state(rings: ConsensusRings) -> dict[str, Any]:
    """The whole state of consensus, except the hints that tell the loop which rings to poll."""
    shell = rings.shell
    state: dict[str, Any] = {f"raft.{name}": value for name, value in state_of(shell.raft).items()}
    for name in (
        *("next_tick_ns", "next_housekeeping_ns"),
        *("term.serve_from", "skips.are_told", "proposer.log_clock.time"),
    ):
        state[name] = attrgetter(name)(shell)
    for part in (
        *("lifecycle", "time_entries", "journal", "feed", "snapshots", "peers", "queries"),
        *("divergence", "divergence.output_checks", "divergence.state_checks"),
        *("proposer.proposals", "admin_replies", "compaction", "upgrades", "drain"),
    ):
        owner = attrgetter(part)(shell)
        for field in attrs.fields(type(owner)):
            value = getattr(owner, field.name)
            if field.name.startswith("_packed"):
                continue  # A cache, not state.
            if compares_by_value(value):
                state[f"{part}.{field.name}"] = (
                    [bytes(run) for run in value]
                    if field.name == "waiting" and part == "journal"
                    else value
                )
    for name, counter in rings.counters.counters.items():
        state[f"counters.{name}"] = counter.value
    for name, ring in (*rings.inputs.items(), *rings.outputs.items()):
        state[f"ring.{name}"] = ring.position, ring.used()
    state["reports"] = list(rings.reports)
    return state


def compares_by_value(value: Any) -> bool:
    """Whether this value is compared by content rather than by identity."""
    return (
        not callable(value)
        and type(value).__module__ != "leftfold.shm.ring"
        and (type(value).__eq__ is not object.__eq__ or value is None)
    )
