"""The child that writes a snapshot: a fork of logic, which continues while the child encodes the
state as it was.

*Logic* is the process that holds the state, *consensus* runs Raft, and the *journal* owns the disk.

    consensus ── TAKE_SNAPSHOT ──► logic ── fork ──► child: state → records → zstd → packets
      ▲  │                           │                                                 │
      │  └─ DISCARD, RESTORE         │ child begun, child ended              socket pair │
      │          │                   ▼                                                 ▼
      └──────────┴──────────────► journal: a thread writes the file, reads it back, renames it

1. Consensus chooses the entry (runtime/consensus/compaction/snapshot_schedule.py).
2. Logic forks. The child has one end of a socket to the journal. It sends nothing until logic has
   put SNAPSHOT_BEGUN into the ring, or the journal could not tell whose packets these are.
3. The journal writes the file, reads it back and checks it; only then is it used
   (runtime/journal/snapshot_writer.py, runtime/journal/snapshot_store.py).

The alternative to a fork is to encode the state in slices between batches. That costs logic more
time, since everything that is about to change must be copied first (a large dict as a whole). A
fork needs more memory instead. With a million accounts, in two runs on two cores:

             logic's CPU time   longest pause   memory copied
    fork     13 to 17 ms        13 ms           150 to 210 MB
    slices   120 to 670 ms      30 ms           2 to 80 MB

The time for slices does not even include verification and compression.
"""

import errno
import mmap
import socket
from collections.abc import Callable

import msgspec
from attrs import define, field

from ...actors.errors import StateNotEncodable
from ...actors.machine.machine import Machine
from ..protocol import slots
from ..protocol.snapshot_file import Encoder, Owner, SnapshotHeader
from .forked_child import EXIT_BROKEN, EXIT_DONE, ForkedChild
from .invariant_check import InvariantCheck

EXIT_NOT_ENCODABLE, EXIT_NO_JOURNAL = EXIT_BROKEN + 1, EXIT_BROKEN + 2
VALUE_BYTES_MAX = 1_000
"""The most that is kept of the description of a value that cannot be encoded."""
PIECE_BYTES_MAX = slots.PACKET_BYTES_MAX - slots.PACKET.size


@define(eq=False)
class SnapshotChild:
    """Starts one child at a time, and tells the journal about it."""

    socket: socket.socket
    """The socket to the journal."""
    owner: Owner
    """The ids of the cluster and the replica, for the file's header."""
    build: str
    """The build that this replica was started with. It applies the entries if the log does not keep
    the sources of the active build."""
    process: ForkedChild
    index: int = field(default=0, init=False)
    """The entry after which the latest child's snapshot is taken."""
    invariants: InvariantCheck = field(factory=InvariantCheck, init=False)
    _refused: mmap.mmap = field(factory=lambda: mmap.mmap(-1, 2 * mmap.PAGESIZE), init=False)
    """Shared memory in which the child names the actor that the snapshot cannot hold: a length in 8
    bytes, and then msgpack. Only the child writes to it."""
    _cpu_ns: mmap.mmap = field(factory=lambda: mmap.mmap(-1, 8), init=False)
    """Shared memory in which the child records its CPU time. Logic clears it only while there is no
    child."""

    @property
    def pid(self) -> int:
        """The process id of the child, or 0 while there is none."""
        return self.process.pid

    @property
    def cpu_ns(self) -> int | None:
        """The CPU time that the last child took to send the state; None unless it has sent all."""
        return int.from_bytes(self._cpu_ns[:], "little") or None

    def note_sent(self) -> None:
        """Record the child's CPU time once the snapshot is sent. Call this in the child."""
        self._cpu_ns[:] = self.process.own_cpu_ns().to_bytes(8, "little")

    def begin(
        self, machine: Machine, request: slots.TakeSnapshot, announce: Callable[[bytes], None]
    ) -> str | None:
        """Fork a child for the state as it is now, and announce it to the journal; or return why
        not."""
        assert machine.state.index == request.index, "a snapshot follows the entry that it names"
        if self.pid:
            return f"the snapshot of entry {self.index} is being written"

        def begun() -> None:
            self.index = request.index
            announce(slots.pack_snapshot_begun(request.index, self.pid, request.reason))

        self._cpu_ns[:] = bytes(8)
        try:
            self.process.begin(
                lambda: _write(self, machine, request), {self.socket.fileno()}, begun
            )
        except OSError as error:
            return f"logic could not fork: {error.strerror}"
        return None

    def ended(self) -> int | None:
        """Return the child's exit status, once. Returns None while it works, or if there is no
        child."""
        code = self.process.ended()
        if code is None or code >= 0:
            return code
        # A negative code means that a signal has ended the child.
        return slots.ENDED_HUNG if self.process.has_hung else slots.ENDED_BY_SIGNAL

    @property
    def refused(self) -> tuple[int, bytes, str]:
        """The type and the key of the actor that the snapshot cannot hold, and the offending value.
        This is valid after EXIT_NOT_ENCODABLE, and the type is 0 if it is not known."""
        length = int.from_bytes(self._refused[:8], "little")
        return _decode(self._refused[8 : 8 + length])

    def refuse(self, refused: StateNotEncodable) -> None:
        """Record the actor that the snapshot cannot hold. Call this in the child."""
        actor_type, key = refused.actor or (0, b"")
        value = refused.value.encode("utf-8", "backslashreplace")[:VALUE_BYTES_MAX]
        encoded = _encode((actor_type, key, value.decode("utf-8", "ignore")))
        self._refused[: 8 + len(encoded)] = len(encoded).to_bytes(8, "little") + encoded


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(tuple[int, bytes, str]).decode


def _write(child: SnapshotChild, machine: Machine, request: slots.TakeSnapshot) -> int:
    """Send the bytes of the file, or a message that explains the failure. This runs in the child,
    and returns its exit status."""
    active = machine.build
    header = SnapshotHeader(
        cluster_id=child.owner.cluster_id,
        replica_id=child.owner.replica_id,
        index=request.index,
        term=request.term,
        time_ns=machine.state.time_ns,
        build=active.names if active is not None and active.sources else child.build,
        membership=request.membership,
    )
    packets = _Packets(child.socket, request.index)
    try:
        encoder = Encoder(header)
        packets.data(encoder.header())
        for content in machine.snapshot(verify=True):
            packets.data(encoder.chunk(content))
        packets.data(encoder.end())
        child.note_sent()
        packets.send(slots.PACKET_END)
    except StateNotEncodable as refused:
        packets.send(slots.PACKET_FAILED, f"{refused}".encode()[: PIECE_BYTES_MAX // 8])
        child.refuse(refused)
        return EXIT_NOT_ENCODABLE
    except MemoryError:
        packets.send(slots.PACKET_FAILED, b"the child that writes it ran out of memory")
        return EXIT_BROKEN
    except OSError as error:
        if error.errno in (errno.EPIPE, errno.ECONNRESET):
            return EXIT_NO_JOURNAL
        raise
    # The child also checks the app's invariants, except after an *interim* snapshot, which is taken
    # between the regular ones only to shorten the next replay.
    if request.reason != slots.INTERIM:
        child.invariants.run(machine)
    return EXIT_DONE


@define
class _Packets:
    """Sends the journal the packets for the snapshot of entry `index`."""

    socket: socket.socket
    index: int

    def data(self, data: bytes | bytearray | memoryview) -> None:
        """Send bytes of the file, in as many packets as they need."""
        view = memoryview(data)
        for start in range(0, len(view), PIECE_BYTES_MAX):
            self.send(slots.PACKET_DATA, view[start : start + PIECE_BYTES_MAX])

    def send(self, kind: int, data: bytes | memoryview = b"") -> None:
        """Send one packet; this waits while the socket is full."""
        self.socket.sendmsg([slots.PACKET.pack(self.index, kind, 0), data])
