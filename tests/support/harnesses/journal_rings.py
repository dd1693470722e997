"""Runs the journal process with rings in ordinary memory: the test holds the ends that belong to
consensus and logic."""

import socket
from pathlib import Path

from processes.replica import wait_until

from leftfold.runtime.journal.disk_space import DiskLimits
from leftfold.runtime.journal.journal import Journal
from leftfold.runtime.journal.process import JournalProcess
from leftfold.runtime.journal.segments import Disk
from leftfold.runtime.journal.snapshot_store import SnapshotStore
from leftfold.runtime.protocol import slots
from leftfold.runtime.replica.clock import Clock
from leftfold.shm import DOORBELL_BYTES, Consumer, Producer, Waiter, format_ring, ring_bytes


def snapshots_of(journal: Journal, disk: Disk | None = None) -> SnapshotStore:
    """The snapshot store in the directory of a journal."""
    return SnapshotStore.open(
        Path(journal.directory.parent, "snapshots"), journal.owner, disk=disk or journal.disk
    )


class JournalRings:
    """The journal process, and the other ends of its rings and of its socket."""

    def __init__(
        self,
        journal,
        store=None,
        persist=1 << 16,
        persisted=1 << 12,
        read=1 << 13,
        restore=1 << 13,
        limits=None,
        event_fd=None,
        counters=None,
    ):
        """With an eventfd, the ends have a doorbell on which a process can wait."""
        self.bell = self.waker = None
        if event_fd is not None:
            cell = bytearray(DOORBELL_BYTES)
            self.bell, self.waker = (Waiter(cell, event_fd=event_fd) for _ in range(2))
        self.store = store or snapshots_of(journal)
        self.persist, persist_out = self.ring_in(persist)
        persisted_in, self.persisted = self.ring_out(persisted)
        read_in, self.read = self.ring_out(read)
        self.snapshot, snapshot_out = self.ring_in(1 << 12)
        restore_in, self.restore = self.ring_out(restore)
        self.child, packets = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.process = JournalProcess(
            journal,
            self.store,
            persist_out,
            persisted_in,
            read_in,
            snapshot_out,
            restore_in,
            packets,
            Clock(),
            limits or DiskLimits(),
            counters,
        )

    @staticmethod
    def memory(capacity):
        """Memory for a ring of this capacity."""
        memory = bytearray(ring_bytes(capacity))
        format_ring(memory, capacity)
        return memory

    def ring_in(self, capacity):
        """Both ends of a ring that the process reads."""
        memory = self.memory(capacity)
        return Producer(memory, None, self.waker), Consumer(memory, self.bell)

    def ring_out(self, capacity):
        """Both ends of a ring that it writes."""
        memory = self.memory(capacity)
        return Producer(memory, self.bell), Consumer(memory, None, self.waker)

    def work(self):
        """Run until there is nothing to do, or a ring is full."""
        while self.process.work():
            pass

    @staticmethod
    def take(consumer):
        """Read all available slots, as (type, tag, bytes)."""
        taken = []
        while run := consumer.peek_bytes():
            taken += [
                (kind, tag, bytes(slot)) for kind, tag, slot in slots.slots_of(memoryview(run))
            ]
            consumer.release(len(run))
        return taken

    def recovered(self):
        """The RECOVERED slot, which the journal sends first."""
        self.work()
        ((kind, _, slot),) = self.take(self.read)
        assert kind == slots.RECOVERED
        return slots.unpack_recovered(memoryview(slot))

    def wait_for_slots(self, kind, what):
        """Wait for the next slots of this type in `persisted`; other slots are ignored."""

        def received():
            self.work()
            return [slot for slot_kind, _, slot in self.take(self.persisted) if slot_kind == kind]

        return wait_until(received, what)

    def packet(self, index, kind, data=b""):
        """Send one packet as logic's snapshot child does."""
        self.child.send(slots.PACKET.pack(index, kind, 0) + data)

    def end(self):
        """Stop the process's thread. The test closes the journal itself."""
        self.process.snapshot_writer.close()
        self.process.snapshot_sender.close()
        self.child.close()
