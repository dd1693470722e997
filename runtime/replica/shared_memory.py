"""The shared memory of a replica: the supervisor creates it, and the four processes map it.

A *ring* is a queue in shared memory between two of the replica's processes. A *doorbell* lets one
process wake another that sleeps for lack of work. A *segment* is one shared-memory file.
topology.py lists the processes and the rings.

Each ring has its own segment, so that a process maps only its own rings and cannot damage others.
One more segment has the doorbells of all processes. Each generation of the processes, that is, each
start, gets new memory; nothing in it is needed after a crash (invariant I11 in ARCHITECTURE.md).
The memory is unlinked immediately, and the four inherit the descriptors of what they need.

The gateway sleeps in epoll, so its doorbell has an eventfd.
"""

import os
from collections.abc import Mapping
from pathlib import Path

from attrs import define, field, frozen

from ... import shm
from ...shm import Consumer, Doorbell, Producer, Segment, Waiter
from .config import MIB, ReplicaConfig
from .topology import GATEWAY, PROCESSES, RINGS, rings_of, segment_name, segment_prefix

BELLS = "bells"


def remove_leftovers(directory: Path) -> list[str]:
    """Unlink the shared memory of an earlier run. The caller must have the directory's lock."""
    return shm.remove_leftovers(segment_prefix(directory))


@define
class SharedMemory:
    """The supervisor's side of the shared memory: all segments of one generation."""

    segments: dict[str, Segment] = field(factory=dict[str, Segment])
    """The segment of each ring, by the ring's name, and the segment BELLS."""
    eventfd: int = -1

    @classmethod
    def create(cls, config: ReplicaConfig, generation: int) -> SharedMemory:
        """Create the segments and the gateway's eventfd of a generation."""
        memory = cls()
        try:
            memory.eventfd = os.eventfd(0, os.EFD_NONBLOCK)
            for ring in RINGS:
                capacity = ring.capacity_bytes(config.limits)
                name = segment_name(config.directory, generation, ring.name)
                segment = Segment.create_unnamed(
                    name, shm.ring_bytes(capacity), generation, lazy=config.lazy_rings
                )
                memory.segments[ring.name] = segment
                shm.format_ring(segment, capacity)
            size = shm.DOORBELL_BYTES * len(PROCESSES)
            memory.segments[BELLS] = Segment.create_unnamed(
                segment_name(config.directory, generation, BELLS), size, generation
            )
        except BaseException:
            memory.close()
            raise
        return memory

    def shortage(self) -> str:
        """Return a message for the operator if /dev/shm has no room for all rings; otherwise
        empty."""
        segments = self.segments.values()
        missing = sum(segment.size for segment in segments if segment.is_memory_file)
        if not missing:
            return ""
        return (
            f"/dev/shm has no room for {missing / MIB:.1f} of the rings' "
            f"{sum(segment.size for segment in segments) / MIB:.1f} MiB, so that part uses "
            "ordinary memory. That is just as fast; if other programs need /dev/shm, enlarge it "
            "(Docker: --shm-size)."
        )

    def descriptors(self, process: str) -> dict[str, int]:
        """Return the descriptors that a process needs, by the names of the segments."""
        consumed, produced = rings_of(process)
        names = (BELLS, *(ring.name for ring in (*consumed, *produced)))
        return {name: self.segments[name].descriptor for name in names}

    def attach(self, process: str, generation: int) -> Attachment:
        """Attach to the rings of a process that has exited, in order to stand in for it."""
        copies = {
            name: os.dup(descriptor) for name, descriptor in self.descriptors(process).items()
        }
        return attach(copies, generation, process, self.eventfd)

    def close(self) -> None:
        """Unmap the memory. The kernel frees it when the last process has unmapped it."""
        for segment in self.segments.values():
            segment.close()
        self.segments.clear()
        if self.eventfd >= 0:
            os.close(self.eventfd)
            self.eventfd = -1


@frozen
class Attachment:
    """One process's side of the shared memory: its own doorbell, and the ends of its rings by
    name."""

    bell: Waiter
    consumers: Mapping[str, Consumer]
    producers: Mapping[str, Producer]
    bells: tuple[Doorbell, ...]
    cells: tuple[memoryview, ...]
    """The memory of each doorbell."""
    segments: tuple[Segment, ...]

    def close(self) -> None:
        """Close the ring ends, then the doorbells, then the memory."""
        for end in (*self.consumers.values(), *self.producers.values()):
            end.close()
        for bell in self.bells:
            bell.close()
        for cell in self.cells:
            cell.release()
        for segment in self.segments:
            segment.close()


def attach(
    descriptors: Mapping[str, int], generation: int, process: str, eventfd: int
) -> Attachment:
    """Map the rings of one process and open all doorbells. Closes the descriptors."""
    segments = {
        name: Segment.attach(descriptor, generation) for name, descriptor in descriptors.items()
    }
    for descriptor in descriptors.values():
        os.close(descriptor)
    cells: list[memoryview] = []
    bells: dict[str, Doorbell] = {}
    for at, name in enumerate(PROCESSES):
        start = at * shm.DOORBELL_BYTES
        cells.append(segments[BELLS].memory[start : start + shm.DOORBELL_BYTES])
        kind = Waiter if name == process else Doorbell
        bells[name] = kind(cells[-1], event_fd=eventfd if name == GATEWAY else -1)
    own_bell = bells[process]
    assert isinstance(own_bell, Waiter)
    consumed, produced = rings_of(process)
    return Attachment(
        own_bell,
        {
            ring.name: Consumer(segments[ring.name], own_bell, bells[ring.producer])
            for ring in consumed
        },
        {
            ring.name: Producer(segments[ring.name], own_bell, bells[ring.consumer])
            for ring in produced
        },
        tuple(bells.values()),
        tuple(cells),
        tuple(segments.values()),
    )
