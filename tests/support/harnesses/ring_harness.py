"""Compiles and runs tests/support/c/ring_harness.c, which reads or writes a ring in a separate
process.

The tests and the harness use the same messages, whose bytes follow from their sequence numbers; see
message().
"""

import os
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Self

from attrs import define, field
from paths import ROOT

from leftfold.shm import (
    DOORBELL_BYTES,
    Consumer,
    Producer,
    Segment,
    Waiter,
    format_ring,
    padded,
    ring_bytes,
)

SEGMENT_HEADER_BYTES = 4096
RING_OFFSET = 1024  # within the segment's memory; the cells of the two bells are before it
PRODUCER_CELL, CONSUMER_CELL = 0, DOORBELL_BYTES
NEVER = ("-", 0, 0)


def compile_harness(directory: Path, *flags: str, sources: Path = ROOT / "shm") -> Path:
    """Compile the harness with its crash points; `sources` may include a mutant of ring.c."""
    program = directory / "ring_harness"
    names = ("ring.c", "doorbell.c", "waiting.c", "histogram.c")
    files = [*(sources / name for name in names), ROOT / "tests/support/c/ring_harness.c"]
    options = ["-std=gnu11", "-g", "-O1", "-Wall", "-Wextra", "-Werror", "-DLEFTFOLD_CRASH_POINTS"]
    libraries = ["-lrt", "-lpthread"]
    subprocess.run(
        ["gcc", *options, *flags, f"-I{sources}", *files, "-o", program, *libraries], check=True
    )
    return program


def message(sequence: int) -> bytes:
    """Return the slot that the harness writes for a sequence number, padded."""
    length = 16 + sequence * 7 % 17
    pattern = bytes((sequence * 31 + i) % 256 for i in range(length - 16))
    return padded(struct.pack("<IHHQ", length, 7, 0, sequence) + pattern)


def sequences(run: bytes) -> Iterator[int]:
    """Yield the sequence numbers of a run, and check every byte of each message."""
    offset = 0
    while offset < len(run):
        (sequence,) = struct.unpack_from("<Q", run, offset + 8)
        slot = message(sequence)
        assert run[offset : offset + len(slot)] == slot, f"message {sequence} is torn"
        yield sequence
        offset += len(slot)


@define(eq=False)
class SharedRing:
    """A ring in shared memory with the doorbells of both ends, for two processes."""

    segment: Segment
    opened: list[Waiter | Producer | Consumer] = field(factory=list)
    started: list[subprocess.Popen[str]] = field(factory=list)

    @classmethod
    def create(cls, capacity: int, position: int = 0) -> Self:
        segment = Segment.create(
            f"/leftfold-test-{os.getpid()}-{os.urandom(4).hex()}",
            RING_OFFSET + ring_bytes(capacity),
        )
        format_ring(segment.memory[RING_OFFSET:], capacity, position)
        return cls(segment)

    def bell(self, who: str) -> Waiter:
        cell = PRODUCER_CELL if who == "producer" else CONSUMER_CELL
        bell = Waiter(self.segment.memory[cell : cell + DOORBELL_BYTES])
        self.opened.insert(0, bell)
        return bell

    def producer(self) -> Producer:
        ring = self.segment.memory[RING_OFFSET:]
        producer = Producer(ring, self.bell("producer"), self.bell("consumer"))
        self.opened.insert(0, producer)
        return producer

    def consumer(self) -> Consumer:
        ring = self.segment.memory[RING_OFFSET:]
        consumer = Consumer(ring, self.bell("consumer"), self.bell("producer"))
        self.opened.insert(0, consumer)
        return consumer

    def start(
        self,
        program: Path,
        who: str,
        first: int,
        count: int,
        stop: tuple[str, int, int] = NEVER,
    ) -> subprocess.Popen[str]:
        """Start the harness at one end of the ring. `stop` is (label, n, signal): the harness sends
        itself the signal when it reaches the label for the n-th time."""
        cells = [PRODUCER_CELL, CONSUMER_CELL]
        if who == "consume":
            cells.reverse()
        location = [f"/dev/shm{self.segment.name}", SEGMENT_HEADER_BYTES + RING_OFFSET]
        bells = [SEGMENT_HEADER_BYTES + cell for cell in cells]
        command = [program, who, *location, *bells, first, count, *stop]
        process = subprocess.Popen(
            [str(argument) for argument in command], stdout=subprocess.PIPE, text=True
        )
        self.started.append(process)
        return process

    def end(self) -> None:
        """Remove the shared memory, and kill any processes that a failed test left running."""
        self.segment.unlink()
        for process in self.started:
            process.kill()
            if process.stdout and not process.stdout.closed:
                process.communicate()
        for opened in self.opened:
            opened.close()
