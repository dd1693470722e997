"""The table of a replica's processes, and of the shared-memory rings between them.

A *ring* is a queue in shared memory between two of the replica's processes. The *gateway* owns the
sockets, *consensus* runs Raft, the *journal* writes the log to disk, and *logic* applies the log to
the actors.

Each ring has one producer and one consumer (invariant I2 in ARCHITECTURE.md). If `waits` is set,
the ring's producer may block until the consumer frees space. The other producers never block on a
full ring: they keep the data and read less of their own input, or drop a message that Raft will
send again. The graph of the rings with `waits` has no cycle, so the processes cannot deadlock
(I12); a test checks that.
"""

import hashlib
import os
from pathlib import Path

from attrs import frozen

from .config import TransportLimits

GATEWAY, CONSENSUS, JOURNAL, LOGIC = PROCESSES = ("gateway", "consensus", "journal", "logic")


@frozen
class RingRow:
    """One ring, with its only producer and its only consumer."""

    name: str
    producer: str
    consumer: str
    waits: bool
    carries: str

    def capacity_bytes(self, limits: TransportLimits) -> int:
        """Return the ring's size under these limits."""
        capacity: int = getattr(limits, f"{self.name}_bytes")
        return capacity


RINGS = (
    RingRow(
        "ingress",
        GATEWAY,
        CONSENSUS,
        False,
        "commands, session opens, queries, recalls, control requests, drain",
    ),
    RingRow(
        "egress", LOGIC, GATEWAY, True, "replies, answers, events, activations of builds, drain"
    ),
    RingRow("receive", GATEWAY, CONSENSUS, False, "Raft messages from peers"),
    RingRow(
        "send",
        CONSENSUS,
        GATEWAY,
        False,
        "Raft messages, rejections, notices of waiting, control replies, the roster",
    ),
    RingRow("bulk_receive", GATEWAY, CONSENSUS, False, "snapshot chunks, catch-up entries"),
    RingRow("bulk_send", CONSENSUS, GATEWAY, False, "snapshot chunks, catch-up entries"),
    RingRow("persist", CONSENSUS, JOURNAL, False, "entries, hard state, truncation, requests"),
    RingRow("persisted", JOURNAL, CONSENSUS, True, "durable (term, index), snapshots, free space"),
    RingRow("read", JOURNAL, CONSENSUS, True, "recovered state, requested entries"),
    RingRow(
        "apply",
        CONSENSUS,
        LOGIC,
        False,
        "committed entries, queries and the time that they need, skips, requests, drain",
    ),
    RingRow(
        "applied",
        LOGIC,
        CONSENSUS,
        True,
        "builds, index, digest, next deadline, next batch of jobs, the time that reads wait for",
    ),
    RingRow("snapshot", LOGIC, JOURNAL, True, "a snapshot's start and outcome, what to keep"),
    RingRow("restore", JOURNAL, LOGIC, False, "the content of a snapshot"),
)


def rings_of(process: str) -> tuple[list[RingRow], list[RingRow]]:
    """Return the rings that a process reads, and the rings that it writes."""
    consumed = [ring for ring in RINGS if ring.consumer == process]
    produced = [ring for ring in RINGS if ring.producer == process]
    return consumed, produced


def segment_prefix(directory: Path) -> str:
    """Return the prefix of a replica's names in /dev/shm. Each directory has its own."""
    digest = hashlib.blake2b(os.fsencode(directory.resolve()), digest_size=6).hexdigest()
    return f"leftfold-{digest}-"


def segment_name(directory: Path, generation: int, ring: str) -> str:
    """Return the shared memory name of a ring or a doorbell in one generation.

    A generation is one start of the four processes. A doorbell is what a process sleeps on until
    another process wakes it.
    """
    return f"/{segment_prefix(directory)}{generation}-{ring}"
