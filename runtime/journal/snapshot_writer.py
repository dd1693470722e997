"""Does the journal's slow work in a separate thread, so that batches never wait for it.

The *journal* is the process that writes the log to disk, in *batches* of entries and into files
called *segments*. *Logic* is the process that holds the actors' state. It forks a *child* to encode
each snapshot.

The thread receives a snapshot from a child of the logic process (runtime/logic/snapshot_child.py)
in packets, and writes it to a temporary file. Then it reads the file back, checks it, and adds it
to the store (snapshot_store.py). It also removes old segments. It has one packet in memory at a
time; if the child is faster, it blocks on the socket.

The main loop sends the thread requests on one queue, and gets an `Outcome` for each snapshot on
another:

    begin(index)           A child writes this snapshot. The thread drops packets of any other
                           index, which a killed child left in the socket.
    ended(index, status)   The child has ended, and all that it sent is in the socket. If the end of
                           the file is missing, the snapshot has failed.
    adopt(index, path)     This file is a complete snapshot of another replica: add it to the store.
    remove(paths)          Remove these segments, oldest first. Each removal is durable before the
                           next.
    run(chore)             Call this function, which works on the kept states (kept_states.py).

Requests and packets travel separately, and all children share one socket. So the next packet may be
a leftover from an earlier child, or from a child whose `begin` the thread has not seen yet. The
thread peeks at each packet first (`_sent_by`), and leaves one of the latter kind in the socket.

If a write fails, only the snapshot is lost: the thread removes the temporary file, and the log
continues.

The log is on the same disk, and a sync of its next batch would have to wait for a large amount of
unsynced data. So the thread syncs the file after each MiB, and then pauses for twice as long as the
sync took. Of the strategies measured, this delays the log's syncs least. The pauses rarely slow the
child down, since it needs as long to encode the data.

Checking the file keeps a core busy, which delays the log's syncs too. So while the log grows, the
thread pauses after each chunk, for twice the CPU time that the chunk took.
"""

import os
import queue
import select
import socket
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from attrs import define, field, frozen

from ..errors import SnapshotFailed
from ..protocol import slots
from ..protocol.snapshot_file import HEADER_BLOCK_BYTES, MAGIC
from ..replica.clock import Clock
from ..replica.config import NS_PER_S
from .disk_space import DiskSpace
from .segments import Disk
from .snapshot_store import SnapshotStore, StoredSnapshot, as_snapshot_failure

SYNC_EVERY_BYTES = 1024 * 1024
PAUSE_SHARE = 2
"""A pause lasts this many times as long as the sync or the check before it."""
PAUSE_NS_MAX = 50_000_000


@frozen
class Outcome:
    """The result for the snapshot of `index`: `kept` if it is valid, else the `reason` it failed."""

    index: int
    kept: StoredSnapshot | None = None
    reason: str = ""
    adopted: bool = False
    """Whether the snapshot came from another replica."""


@define(eq=False)
class TemporaryFile:
    """The temporary file of a snapshot that a child is writing."""

    index: int
    path: Path
    disk: Disk
    file: int = -1
    written: int = 0
    synced: int = 0
    is_interim: bool = False

    def open(self) -> None:
        """Create the file, or truncate it."""
        with as_snapshot_failure("create", self.path):
            self.close()
            flags = os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC
            self.file = os.open(self.path, flags, 0o644)
        self.written = self.synced = 0

    def write(self, data: memoryview) -> None:
        """Append data, without a sync."""
        while data:
            with as_snapshot_failure("write", self.path):
                count = self.disk.write(self.file, [data], self.written)
            self.written += count
            data = data[count:]

    def sync(self) -> None:
        """Make the data written so far durable."""
        with as_snapshot_failure("sync", self.path):
            self.disk.sync(self.file)
        self.synced = self.written

    def forget_cached(self) -> None:
        """Drop the file from the page cache, so that the check reads it from the disk."""
        with as_snapshot_failure("reread", self.path):
            os.posix_fadvise(self.file, 0, 0, os.POSIX_FADV_DONTNEED)

    def close(self) -> None:
        """Close the file; a second call does nothing."""
        if self.file >= 0:
            os.close(self.file)
            self.file = -1


@define(eq=False)
class CheckPacer:
    """Paces the thread that checks a snapshot, but only while batches are being written."""

    last_index: Callable[[], int]
    """Returns the log's last index."""
    cpu_time_ns: Callable[[], int] = time.thread_time_ns
    sleep: Callable[[float], None] = time.sleep
    _index: int = field(default=0, init=False)
    _resumed_ns: int = field(default=0, init=False)
    _grew_ns: int = field(default=-PAUSE_NS_MAX, init=False)
    """The thread's CPU time when the log was last seen to grow."""

    def pause(self) -> None:
        """Call this after each chunk."""
        index, now_ns = self.last_index(), self.cpu_time_ns()
        if index != self._index:
            self._index, self._grew_ns = index, now_ns
        # Pause if the log has grown recently, and not only during this chunk: this thread itself
        # may have kept it from growing.
        if now_ns - self._grew_ns < PAUSE_NS_MAX:
            self.sleep(min(PAUSE_SHARE * (now_ns - self._resumed_ns), PAUSE_NS_MAX) / NS_PER_S)
        self._resumed_ns = self.cpu_time_ns()


@frozen
class _Begin:
    index: int
    is_interim: bool


@frozen
class _Ended:
    index: int
    status: int


@frozen
class _Adopt:
    index: int
    path: Path


@frozen
class _Remove:
    paths: Sequence[Path]


@frozen
class _Run:
    chore: Callable[[], None]


_Request = _Begin | _Ended | _Adopt | _Remove | _Run | None
"""A request to the thread. None tells it to stop."""


@define(eq=False)
class SnapshotWriter:
    """The snapshot writer. The main loop calls the public methods; only `close` waits."""

    store: SnapshotStore
    packets: socket.socket
    """This process's end of the socket to logic's children."""
    disk: Disk
    clock: Clock
    threaded: bool = True
    """Whether the writer runs in its own thread. If not, its owner calls `step`."""
    written_bytes: int = field(default=0, init=False)
    """The bytes of the current snapshot written so far."""
    _requests: queue.SimpleQueue[_Request] = field(init=False)
    _outcomes: queue.SimpleQueue[Outcome] = field(init=False)
    _wake: int = field(init=False)
    """An eventfd, by which the main loop wakes the thread for a request."""
    _thread: threading.Thread = field(init=False)
    _failure: BaseException | None = field(default=None, init=False)
    _receiving: TemporaryFile | None = field(default=None, init=False)
    """The snapshot that is being received, from `begin` until its outcome is reported."""
    _child_index: int = field(default=0, init=False)
    """The index of the snapshot whose child is running, or 0. The child's packets are read even if
    the snapshot has already failed."""
    _awaits_begin: bool = field(default=False, init=False)
    """Whether the next packet is from a child for which there was no `begin` yet. It stays in the
    socket."""
    _packet: bytearray = field(init=False)
    _is_socket_closed: bool = field(default=False, init=False)
    """Whether the other end of the socket is closed."""
    _paused_until_ns: int = field(default=0, init=False)
    """The thread pauses until then."""
    _stopped: bool = field(default=False, init=False)

    def __attrs_post_init__(self) -> None:
        self._requests, self._outcomes = queue.SimpleQueue(), queue.SimpleQueue()
        self._packet = bytearray(slots.PACKET_BYTES_MAX)
        self.packets.setblocking(False)
        self._wake = os.eventfd(0, os.EFD_CLOEXEC)
        self._thread = threading.Thread(target=self._run, name="snapshots", daemon=True)
        if self.threaded:
            self._thread.start()

    # The main loop's side

    def begin(self, index: int, *, is_interim: bool = False) -> None:
        """Tell the thread that a child writes the snapshot of `index`."""
        self._request(_Begin(index, is_interim))

    def ended(self, index: int, status: int) -> None:
        """Tell the thread that the child that wrote the snapshot of `index` has ended."""
        self._request(_Ended(index, status))

    def adopt(self, index: int, path: Path) -> None:
        """Check another replica's snapshot, which is complete in this file, and add it."""
        self._request(_Adopt(index, path))

    def remove(self, paths: Sequence[Path]) -> None:
        """Remove files of one directory, in this order."""
        self._request(_Remove(paths))

    def run(self, chore: Callable[[], None]) -> None:
        """Call a function in the thread, after all earlier requests."""
        self._request(_Run(chore))

    def reserve_room(self, space: DiskSpace) -> bool:
        """Return whether there is room for an interim snapshot (snapshot_store.py).

        Interim snapshots must not take the space that the next regular one needs, since the log
        could then never be shortened. If room is short, an existing interim snapshot is made a
        regular one, which frees the oldest.
        """
        kept = self.store.kept
        size_bytes = max((snapshot.file_bytes for snapshot in kept), default=0)
        has_interim = any(snapshot.is_interim for snapshot in kept)
        # One more regular snapshot must fit, and the interim one unless it is already on disk.
        missing_snapshots = 1 if has_interim else 2
        needed_bytes = missing_snapshots * size_bytes - self.written_bytes
        has_room = not space.missing_bytes(max(0, needed_bytes), 0)
        if has_interim and not has_room:
            self.run(self.store.promote_interim)
        return has_room

    def outcome(self) -> Outcome | None:
        """Return the next outcome, if there is one. If an exception ended the thread, raise it."""
        if self._failure is not None:
            raise self._failure
        try:
            return self._outcomes.get_nowait()
        except queue.Empty:
            return None

    def close(self) -> None:
        """Stop the thread once it has finished all requests. Drop any incomplete snapshot."""
        self._request(None)
        if self.threaded:
            self._thread.join()
        else:
            self._run()
        self.packets.close()
        os.close(self._wake)

    def _request(self, request: _Request) -> None:
        self._requests.put(request)
        os.eventfd_write(self._wake, 1)

    # The thread's side

    def _run(self) -> None:
        try:
            while not self._stopped:
                self.step(wait=True)
            self._drop("the replica is stopping")
        except BaseException as failure:  # noqa: BLE001 - the main loop raises it
            self._failure = failure

    def step(self, *, wait: bool) -> bool:
        """Handle the requests, or else one packet. Returns False if there was nothing to do."""
        poll = select.poll()  # Use `poll`, since `select.select` takes only low descriptor numbers.
        poll.register(self._wake, select.POLLIN)
        timeout_ms = None
        pause_ns = self._paused_until_ns - self.clock.monotonic_ns()
        # Watch the socket only while a child's packets are expected, and not during a pause.
        if self._child_index and not self._awaits_begin and not self._is_socket_closed:
            if pause_ns <= 0:
                poll.register(self.packets, select.POLLIN)
            else:
                timeout_ms = 1_000 * pause_ns / NS_PER_S
        ready = dict(poll.poll(timeout_ms if wait else 0))
        if self._wake in ready:
            os.eventfd_read(self._wake)
            self._take_requests()
            self._awaits_begin = False
            return True
        if not ready:
            return False
        # Without `_receiving`, this child's snapshot is already finished or dropped, so a new
        # header is taken to be the next child's.
        if self._sent_by(self._child_index, has_begun=self._receiving is None):
            self._take_packet()
        else:
            self._awaits_begin = True
        return True

    def _take_requests(self) -> None:
        while True:
            try:
                request = self._requests.get_nowait()
            except queue.Empty:
                return
            match request:
                case _Begin(index, is_interim):
                    self._drop("another snapshot was started")
                    self._child_index = index
                    self._receiving = TemporaryFile(
                        index, self.store.temporary_path(index), self.disk, is_interim=is_interim
                    )
                case _Ended(index, status):
                    self._end(index, status)
                case _Adopt(index, path):
                    self._adopt(index, path)
                case _Remove(paths):
                    self._remove(paths)
                case _Run(chore):
                    chore()
                case None:
                    self._stopped = True
                    return

    def _end(self, index: int, status: int) -> None:
        """Read the remaining packets of a child that has ended.

        They are all in the socket, and the next child's packets may follow them.
        """
        receiving = self._receiving
        # The child's header has already arrived if the file is open, or the snapshot is over.
        while self._sent_by(index, has_begun=receiving is None or receiving.file >= 0):
            if not self._take_packet():
                break
            receiving = self._receiving
        self._child_index = 0
        # If the snapshot still has no outcome, its last packet never came.
        if receiving is not None and receiving.index == index:
            ending = (
                "was killed by a signal"
                if status == slots.ENDED_BY_SIGNAL
                else f"exited with status {status}"
            )
            reason = f"the writer process {ending} before it had finished"
            self._drop(slots.WRITER_HUNG if status == slots.ENDED_HUNG else reason)

    def _sent_by(self, index: int, *, has_begun: bool) -> bool:
        """Return whether the next packet is from the child of `index` or an earlier one.

        The result is also True at the end of the stream. A later child normally has a higher index,
        but it can have the same. So if the file `has_begun`, a packet with a snapshot's header must
        be from a second child.
        """
        try:
            seen = self.packets.recv(slots.PACKET.size + len(MAGIC), socket.MSG_PEEK)
        except OSError as error:
            return not isinstance(error, BlockingIOError)
        if not seen:
            return True
        # A packet begins with its snapshot's index. The file's header begins with MAGIC.
        packet_index = int.from_bytes(seen[:8], "little")
        if packet_index != index:
            return packet_index < index
        is_second_header = has_begun and seen.endswith(MAGIC)
        return not is_second_header

    def _take_packet(self) -> bool:
        """Read and handle one packet. Return False if there is none."""
        try:
            size = self.packets.recv_into(self._packet)
        except BlockingIOError:
            return False
        except OSError:  # The connection was reset.
            size = 0
        if not size:
            self._is_socket_closed = True
            return False
        receiving = self._receiving
        index, kind, _ = slots.PACKET.unpack_from(self._packet)
        if receiving is None or receiving.index != index:
            return True  # The packet's snapshot is over, so the packet is dropped.
        data = memoryview(self._packet)[slots.PACKET.size : size]
        try:
            if kind == slots.PACKET_DATA:
                self._write(receiving, data)
            elif kind == slots.PACKET_FAILED:
                self._drop(bytes(data).decode(errors="replace"))
            elif receiving.file >= 0:  # The only kind left is PACKET_END.
                self._finish(receiving)
        except SnapshotFailed as failed:
            self._drop(str(failed))
        return True

    def _write(self, receiving: TemporaryFile, data: memoryview) -> None:
        """Write a packet to the file.

        A packet with a snapshot's header truncates the file, since packets of a killed child may
        have come before it.
        """
        if len(data) == HEADER_BLOCK_BYTES and bytes(data[: len(MAGIC)]) == MAGIC:
            receiving.open()
        if receiving.file >= 0:
            receiving.write(data)
            self.written_bytes = receiving.written
            if receiving.written - receiving.synced >= SYNC_EVERY_BYTES:
                started_ns = self.clock.monotonic_ns()
                receiving.sync()
                synced_ns = self.clock.monotonic_ns()
                pause_ns = PAUSE_SHARE * (synced_ns - started_ns)
                self._paused_until_ns = synced_ns + min(pause_ns, PAUSE_NS_MAX)

    def _finish(self, receiving: TemporaryFile) -> None:
        receiving.sync()
        receiving.forget_cached()
        kept = self.store.admit(receiving.index, is_interim=receiving.is_interim)
        receiving.close()
        self._report(Outcome(receiving.index, kept))

    def _adopt(self, index: int, path: Path) -> None:
        try:
            outcome = Outcome(index, self.store.adopt(path, index), adopted=True)
        except SnapshotFailed as failed:
            outcome = Outcome(index, None, str(failed), adopted=True)
        self._outcomes.put(outcome)

    def _drop(self, reason: str) -> None:
        """Give up the snapshot that is being received, if any, and report why."""
        receiving = self._receiving
        if receiving is not None:
            receiving.close()
            self.store.discard(receiving.index)
            self._report(Outcome(receiving.index, None, reason))

    def _report(self, outcome: Outcome) -> None:
        self._receiving = None
        self.written_bytes = 0
        self._outcomes.put(outcome)

    def _remove(self, paths: Sequence[Path]) -> None:
        """Remove the files one by one, so that a power failure leaves no gap in the numbers."""
        self.store.before_removal(paths)
        for path in paths:
            try:
                self.disk.unlink(path)
                descriptor = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
                try:
                    self.disk.sync_all(descriptor)
                finally:
                    os.close(descriptor)
            except OSError:
                return  # The files stay, and the next start finds them.
