"""Runs the consensus process with rings in plain memory: a test holds the other ends of the rings,
and sets the clock."""

import os
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import attrs
from raft_samples import state_of

from leftfold.runtime.consensus import startup as startup_module
from leftfold.runtime.consensus.startup import Startup
from leftfold.runtime.metrics.definitions import schema
from leftfold.runtime.protocol import slots
from leftfold.runtime.protocol.build_slots import pack_build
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


class Rings:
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
        asked = ReplicaConfig(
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
            capacity = row.capacity_bytes(asked.limits)
            self.memory[row.name] = memory = bytearray(ring_bytes(capacity))
            format_ring(memory, capacity)
        self.given = {
            row.name: Producer(self.memory[row.name], None, self.waker) for row in consumed
        }
        self.taken = {
            row.name: Consumer(self.memory[row.name], None, self.waker) for row in produced
        }
        startup = Startup(
            asked,
            self.clock,
            identity,
            {row.name: Consumer(self.memory[row.name], self.bell) for row in consumed},
            {row.name: Producer(self.memory[row.name], self.bell) for row in produced},
            self.counters,
            self.reports.append,
        )
        self._start(startup, recovered, seed)
        assert startup.consensus is not None
        self.shell = startup.consensus

    def _start(self, startup: Startup, recovered: slots.Recovered, seed: int) -> None:
        """Send what journal and logic send at a start: what the disk holds, and the app's build."""
        assert startup.work() == 0 and len(startup.ends()) == 2
        parts = slots.recovered_parts(slots.pack_recovered(recovered), 128)
        assert self.give("read", b"".join(parts))
        assert startup.work() == len(parts) and not startup.is_done()
        assert self.give("applied", pack_build(BUILD))
        kept: Any = startup_module.os
        drawn = SimpleNamespace(urandom=lambda count: seed.to_bytes(count, "little"))  # pyright: ignore[reportUnknownLambdaType]
        startup_module.os = drawn  # pyright: ignore[reportAttributeAccessIssue]
        try:
            assert startup.work() == 1 and startup.is_done()
        finally:
            startup_module.os = kept

    def give(self, ring: str, run: bytes) -> bool:
        """Write to one of its input rings."""
        return self.given[ring].write(run)

    def take(self, ring: str) -> list[tuple[int, int, bytes]]:
        """Read all slots that it has written to a ring: (type, tag, bytes)."""
        found: list[tuple[int, int, bytes]] = []
        while run := self.taken[ring].peek_bytes():
            found += [
                (kind, tag, bytes(slot)) for kind, tag, slot in slots.slots_of(memoryview(run))
            ]
            self.taken[ring].release(len(run))
        return found

    def end(self) -> None:
        """Release the rings and files."""
        os.close(self.eventfd)


def everything(rings: Rings) -> dict[str, Any]:
    """The whole state of consensus, except what only tells a turn which rings to look at."""
    shell = rings.shell
    found: dict[str, Any] = {f"raft.{name}": value for name, value in state_of(shell.raft).items()}
    for name in (
        *("applied_index", "digest", "deadline_ns", "timer_due_ns", "time_entry", "leader"),
        *("serve_from", "skips_given", "serving", "draining", "drained", "settled"),
        *(
            "next_tick_ns",
            "next_housekeeping_ns",
            "next_report_ns",
            "log_time",
            "hand_over_until_ns",
        ),
    ):
        found[name] = getattr(shell, name)
    for part in (
        *("journal", "feed", "snapshots", "output_checks", "state_checks", "peers", "proposals"),
        *("queries", "admin_replies", "compaction", "divergence", "upgrades"),
    ):
        for field in attrs.fields(type(getattr(shell, part))):
            value = getattr(getattr(shell, part), field.name)
            if field.name.startswith("_packed"):
                continue  # A cache, and no state.
            if plain(value):
                found[f"{part}.{field.name}"] = (
                    [bytes(each) for each in value]
                    if field.name == "waiting" and part == "journal"
                    else value
                )
    for name, counter in rings.counters.counters.items():
        found[f"counters.{name}"] = counter.value
    for name, ring in (*rings.given.items(), *rings.taken.items()):
        found[f"ring.{name}"] = ring.position, ring.used()
    found["reports"] = list(rings.reports)
    return found


def plain(value: Any) -> bool:
    """Whether this value is compared by its content, and not by identity."""
    return (
        not callable(value)
        and type(value).__module__ != "leftfold.shm.ring"
        and (type(value).__eq__ is not object.__eq__ or value is None)
    )
