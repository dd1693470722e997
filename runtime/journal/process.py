"""The journal process. It writes the log and the snapshots to disk, and reads them.

It serves two other processes: *consensus*, which runs Raft, and *logic*, which applies the log to
the actors. Labels such as I4 refer to the invariants in ARCHITECTURE.md.

The journal reads two *rings*, or queues in shared memory, and writes three:

    persist     in: batches of entries to write, and requests such as READ, RESTORE and DISCARD
    snapshot    in: logic has started a child that writes a snapshot; the child has ended; the
                state from before a release is to be kept; the log's period of forgetting
    persisted   out: which entries are durable (I4), whether a snapshot is complete or has failed,
                and whether the disk has enough space
    read        out: first the summary of what was recovered, then the entries for each READ
    restore     out: the content of the snapshot for each RESTORE

The main loop never waits for space in a ring. If a reply does not fit, the loop keeps it for the
next iteration, and writes batches in the meantime. Pending requests and replies are bounded. A
thread does the slow work of writing snapshots and removing segments (snapshot_writer.py).

Two chores wait for idle time, so that they rarely delay a client's next command. The journal writes
a *mark*, which records that the last batch was complete, only after 5 ms without a batch
(QUIET_NS). It prepares the files for future batches only after 100 ms (IDLE_NS), or when it must.

A batch is written by one of three routes:

    1  The loop sleeps in C, which writes ordinary batches as they arrive (`run_fast_path`).
    2  `work` finds a batch in the ring, and has C write that one (`_take_batch`).
    3  Python writes what C has left, such as a batch with requests (`_write_and_take_requests`).

Two kinds of snapshot arrive here. The replica's own comes from a child of logic, through the socket
`packets`. The leader's comes in chunks on `persist`. The thread checks both kinds, and
`_settle_snapshot` reports the outcome.

A message in a ring is a *slot*, and a *run* is the series of slots that is read or written at once.
No slot may exceed an eighth of its ring, hence `capacity // 8`. A *segment* is one file of the log,
and the *store* is the directory of snapshots.

`JournalProcess` has its methods in this order: the main loop, writing batches, the leader's
snapshot, requests and their answers, this replica's own snapshots, and disk space and metrics.
"""

import socket
import struct
from collections import deque
from collections.abc import Iterator
from functools import partial

from attrs import define, evolve, field

from ...shm import Consumer, Counters, Inputs, Producer, Waiter
from ..errors import OTHER_FAILURE, CorruptJournal, CorruptSnapshot, JournalFailed
from ..protocol import slots
from ..protocol.forgetting_slots import unpack_forgetting
from ..protocol.kept_slots import unpack_keep_state
from ..protocol.snapshot_file import contents as snapshot_contents
from ..protocol.transfer_slots import (
    ReadChunk,
    ReceivedSnapshot,
    StoreChunk,
    pack_chunk,
    pack_read_done,
    pack_received,
    unpack_read_chunk,
    unpack_restart,
    unpack_store_chunk,
)
from ..replica.clock import Clock
from ..replica.duty_cycle import SLEEP_NS_MAX, Ends
from .batch_writer import QUIET_NS, BatchWriter
from .disk_space import DiskLimits, DiskSpace, DiskUse
from .journal import Journal
from .kept_states import KeptStates
from .snapshot_receiver import SnapshotReceiver
from .snapshot_sender import SnapshotSender
from .snapshot_store import SnapshotStore
from .snapshot_writer import CheckPacer, Outcome, SnapshotWriter

READS_WAITING_MAX = 256
REPORTS_MAX = 64
READ_PIECE_BYTES = 256 * 1024
SLEEP_NS = 100_000_000
IDLE_NS = SLEEP_NS
"""How long the journal must be idle before it prepares its files. Filling a piece of a file takes
as long as many syncs, so it must not begin in a short pause between commands."""
WRITING_SLEEP_NS = 5_000_000
"""The sleep while the snapshot writer works, since it does not wake the loop when it is done."""
SPACE_CHECK_NS = 1_000_000_000
SPACE_CHECK_BYTES = 1024 * 1024
_ENTRY_HEAD = struct.Struct("<IHHQ")
"""The start of an ENTRY slot: its length, type and tag, and the entry's index."""
_TAG = struct.Struct("<H")
_REQUESTS = (
    slots.READ,
    slots.READ_CHUNK,
    slots.RESTORE,
    slots.DISCARD,
    slots.DAMAGED,
    slots.REPAIRED,
    slots.NEW_SEGMENT,
)
"""Slots that consensus sends between the entries, and that are not written to the log:

    READ, READ_CHUNK    send entries, or a chunk of a snapshot for a peer, on `read`
    RESTORE             send a snapshot's content to logic
    DISCARD             the entries before an index are no longer needed
    DAMAGED, REPAIRED   the log has lost entries, or has them all again
    NEW_SEGMENT         end the current segment
"""
_TRANSFER_STEPS = (slots.STORE_CHUNK, slots.RESTART)
"""The slots that install the leader's snapshot: write a chunk of it, and continue the log after it.
They are not written to the log either, but consensus gets a PERSISTED for them."""
PERSIST, SNAPSHOT = 1, 2
"""The two input rings, as bits of `Inputs.ready`."""


@define
class Request:
    """A READ that is not yet complete. The entries `next` to `last` remain to be sent, in pieces of
    at most `piece_bytes`. Each entry gets the READ's `tag`, by which consensus recognizes it."""

    next: int
    last: int
    piece_bytes: int
    tag: int


@define
class Restoring:
    """A RESTORE that is not yet complete. It splits the snapshot into pieces that fit the ring."""

    content: Iterator[bytes]
    piece_bytes: int
    _rest: memoryview = field(default=memoryview(b""), init=False)
    _following: memoryview | None = field(init=False)
    """The chunk after the one that `_rest` is left of. It is read ahead, because the last piece
    must say that it is the last."""

    def __attrs_post_init__(self) -> None:
        self._following = self._take()

    def _take(self) -> memoryview | None:
        chunk = next(self.content, None)
        return None if chunk is None else memoryview(chunk)

    def piece(self) -> bytes | None:
        """Return the next SNAPSHOT_CHUNK, or None after the last. Raises CorruptSnapshot."""
        if not self._rest:
            if self._following is None:
                return None
            self._rest, self._following = self._following, self._take()
        piece, self._rest = self._rest[: self.piece_bytes], self._rest[self.piece_bytes :]
        return slots.pack_chunk(piece, last=not self._rest and self._following is None)


@define(eq=False)
class JournalProcess:
    """The journal process; see the module docstring. `duty_cycle.run` calls it."""

    journal: Journal
    store: SnapshotStore
    persist: Consumer
    persisted: Producer
    read: Producer
    snapshot: Consumer
    restore: Producer
    packets: socket.socket
    """This process's end of the socket through which logic's child processes send their snapshots.
    `close` closes it."""
    clock: Clock
    disk_limits: DiskLimits = field(factory=DiskLimits)
    counters: Counters | None = None
    threaded: bool = True
    """Whether the snapshot writer has its own thread. A simulation steps it instead."""
    repeats_votes: bool = False
    """Whether term and vote are stored twice, as a member of a cluster needs."""
    kept_states: KeptStates | None = None
    more: bool = field(default=True, init=False)
    """Whether there may be work that no ring shows: more pieces of an answer, or files to
    prepare."""
    snapshot_writer: SnapshotWriter = field(init=False)
    disk_space: DiskSpace = field(init=False)
    _persist_bytes: int = field(default=0, init=False)
    """The total of the bytes taken from `persist`. Each PERSISTED reports it to consensus."""
    _uncounted: list[tuple[int, int, int]] = field(
        factory=lambda: list[tuple[int, int, int]](), init=False
    )
    """(bytes, write time, sync time) of the batches that are not yet in the metrics."""
    _batch_writer: BatchWriter = field(init=False)
    _durable: bytes = field(default=b"", init=False)
    """The last PERSISTED slot, until `persisted` has space for it. A later one replaces it."""
    _reports: deque[bytes] = field(factory=lambda: deque[bytes](), init=False)
    """Other slots for which `persisted` had no space yet."""
    _answer: bytes | bytearray = field(default=b"", init=False)
    """A piece of an answer for which `read` had no space yet."""
    _ends: Ends = field(init=False)
    _inputs: Inputs = field(init=False)
    _requests: deque[Request | ReadChunk | bytes] = field(
        factory=lambda: deque[Request | ReadChunk | bytes](), init=False
    )
    """The answers that are still to be sent on `read`. An item of type `bytes` is a further part of
    the RECOVERED summary."""
    _restores: deque[Restoring] = field(factory=lambda: deque[Restoring](), init=False)
    snapshot_receiver: SnapshotReceiver = field(init=False)
    snapshot_sender: SnapshotSender = field(init=False)
    _chunk: bytes | None = field(default=None, init=False)
    """A piece of a snapshot for which `restore` had no space yet."""
    _child_index: int = field(default=0, init=False)
    """The index of the snapshot that a child of logic is writing, or 0."""
    _undecided: int = field(default=0, init=False)
    """The number of snapshots that the snapshot writer has not finished."""
    _discard_before: int = field(default=0, init=False)
    """Consensus no longer needs the entries before this index."""
    _wrote_ns: int = field(default=0, init=False)
    """When the last batch was handled."""
    _space_check_ns: int = field(default=0, init=False)
    """When the next check of the disk space is due."""
    _unchecked_bytes: int = field(default=0, init=False)
    """The bytes written since the last check of the disk space."""

    def __attrs_post_init__(self) -> None:
        self.disk_limits.check(self.journal.segment_bytes)
        if self.repeats_votes:
            self.journal.repeat_vote()
        self._ends = (self.persist, self.snapshot, self.persisted, self.read, self.restore)
        self._batch_writer = BatchWriter(self.journal, self.persist, self.persisted, self.counters)
        if isinstance(self.persist.own_bell, Waiter):
            self._batch_writer.watch(self.persist.own_bell, self._ends)
        self._inputs = Inputs((self.persist, self.snapshot))
        recovered = self.journal.recovered
        if self.store.kept:
            newest = self.store.kept[-1]
            recovered = evolve(
                recovered,
                snapshot_index=newest.index,
                snapshot_term=newest.header.term,
                snapshot_bytes=newest.content_bytes,
                snapshot_build=newest.header.build,
                membership=newest.header.membership,
                snapshot_file_bytes=newest.file_bytes,
            )
        # The summary is the first answer on `read`. It may need several slots.
        slot = slots.pack_recovered(recovered)
        self._answer, *rest = slots.recovered_parts(slot, self.read.capacity // 8)
        self._requests.extend(rest)
        if self.threaded:
            self.store.pause = CheckPacer(lambda: self.journal.log_index.last).pause
        disk = self.journal.disk
        self.snapshot_writer = SnapshotWriter(
            self.store, self.packets, disk, self.clock, self.threaded
        )
        self.snapshot_sender = SnapshotSender(self.store)
        self.snapshot_receiver = SnapshotReceiver(self.store, disk)
        self.disk_space = DiskSpace(
            self.journal.directory, self.disk_limits, self._use, disk.statvfs
        )

    def work(self) -> int:
        """Do a limited amount of the work that can be done now. Return 0 if there was none.

        After a failure it sends FAILED and raises JournalFailed; the process must then exit with
        EXIT_JOURNAL_FAILED.
        """
        try:
            ready = self._inputs.ready()
            done = self._take_batch() if ready & PERSIST else 0
            if self._durable or self._reports:
                done += self._send_reports()
            if self._answer or self._requests:
                done += self._send_answer()
            if self._restores:
                done += self._send_restore_piece()
            if ready & SNAPSHOT:
                done += self._take_snapshot_slots()
            if self._undecided:
                done += self._settle_snapshot()
            if done:
                self.journal.keep_ahead()
                self.more = bool(self._requests or self._restores or self._reports)
                return done
            # There was nothing to do, so the time goes to the chores of an idle journal.
            self.more = True
            now_ns = self.clock.monotonic_ns()
            self._check_space(now_ns)
            quiet_ns = now_ns - self._wrote_ns
            if quiet_ns >= QUIET_NS:
                chore = self.journal.prepare if quiet_ns >= IDLE_NS else self.journal.mark
                done = int(chore())
            # Stop at the first of these that finds something to do.
            return done or self._settle_snapshot() or self._send_reports()
        except JournalFailed as failure:
            self._fail(failure.tag, failure.sentence)
            raise
        except (CorruptJournal, CorruptSnapshot) as damage:
            self._fail(OTHER_FAILURE, str(damage))
            raise

    def run_fast_path(self, spin_ns: int) -> bool:
        """Sleep in C until a batch arrives, and write ordinary batches there as they come.

        Returns False if the fast path could not be entered at all. Raises the same errors as
        `work`.
        """
        unsent = self._durable or self._reports or self._answer or self._requests or self._restores
        if unsent or self._undecided:
            return False
        timeout_ns = self.sleep_ns()
        # C must return in time for the next check of the disk space, by bytes and by the clock.
        bytes_max = SPACE_CHECK_BYTES - self._unchecked_bytes
        until_ns = min(self._space_check_ns, self.clock.monotonic_ns() + SLEEP_NS_MAX)
        try:
            taken = self._batch_writer.wait(
                self._persist_bytes, bytes_max, until_ns, spin_ns, timeout_ns
            )
            # `taken` is the number of bytes that C has written, or -1 if C could not even wait.
            if taken > 0:
                self._on_durable(
                    taken, self._batch_writer.synced_at_ns, sent=self._batch_writer.sent
                )
                self.journal.keep_ahead()
        except JournalFailed as failure:
            self._fail(failure.tag, failure.sentence)
            raise
        return taken >= 0

    def ends(self) -> Ends:
        """Return the ring ends that wake the process: its inputs, and the outputs that may be
        full."""
        return self._ends

    def sleep_ns(self) -> int:
        """Return the longest sleep. It is short while the snapshot writer works, or a mark is
        due."""
        if self._undecided:
            return WRITING_SLEEP_NS
        return SLEEP_NS if self.journal.is_marked else QUIET_NS

    def close(self) -> None:
        """Mark the end of the log and close it, so that the next start need not write it again."""
        self.snapshot_writer.close()
        self.snapshot_sender.close()
        self.journal.close()

    def _take_batch(self) -> int:
        """Handle what is in `persist`: in C if it is an ordinary batch, and else in Python. Return
        0 if the ring is empty."""
        if self._durable or self._reports:
            size = 0  # Send the earlier reports first.
        else:
            size = self._batch_writer.take(self._persist_bytes)
        if size:
            self._on_durable(size, self._batch_writer.synced_at_ns, sent=self._batch_writer.sent)
            return 1
        run = self.persist.peek()
        size = len(run)
        if not size:
            return 0
        written = self._write_and_take_requests(run)
        run.release()
        self.persist.release(size)
        if written:
            self._on_durable(size, self.clock.monotonic_ns(), sent=False)
        else:
            # The run had only requests, so there is no PERSISTED to send.
            self._wrote_ns = self.clock.monotonic_ns()
            self._persist_bytes += size
        return 1

    def _on_durable(self, size: int, wrote_ns: int, *, sent: bool) -> None:
        """Report and count `size` bytes of `persist` that are now durable.

        `sent` says that C has already sent the PERSISTED slot.
        """
        self._persist_bytes += size
        self._wrote_ns = wrote_ns
        if not sent:
            log = self.journal.log_index
            self._durable = slots.pack_persisted(log.last_term, log.last, self._persist_bytes)
            self._send_reports()  # Sent at once, since clients wait for it.
            self._count_batches()
        self._unchecked_bytes += size
        if self._wrote_ns >= self._space_check_ns or self._unchecked_bytes >= SPACE_CHECK_BYTES:
            self._check_space(self._wrote_ns)

    def _write_and_take_requests(self, run: memoryview) -> bool:
        """Write the run's entries to disk, in order, and add its requests to the queue.

        Return whether anything was written.

        The requests among the slots do not belong in the log, so they are cut out. The stretches of
        the run between them, the `parts`, are written together as one batch:

            ENTRY ENTRY  READ  ENTRY HARD_STATE
            [ part 1  ]        [    part 2    ]
        """
        parts: list[memoryview] = []
        chunks: list[StoreChunk] = []
        written = False
        # Both are offsets in the run.
        part_start = slot_start = 0
        for kind, tag, slot in slots.slots_of(run):
            slot_end = slot_start + slots.padded(len(slot))
            if kind in _REQUESTS or kind in _TRANSFER_STEPS:
                if part_start < slot_start:
                    parts.append(run[part_start:slot_start])
                part_start = slot_end
                if kind in _REQUESTS:
                    self._take_request(kind, tag, slot)
                elif kind == slots.STORE_CHUNK:
                    chunks.append(self._store_chunk(slot))
                else:
                    # A RESTART may drop the log, so the slots before it are written first.
                    self._write(parts)
                    parts = []
                    self._restart(slot)
                if kind in _TRANSFER_STEPS:
                    written = True
            slot.release()
            slot_start = slot_end
        if part_start < slot_start:
            parts.append(run[part_start:slot_start])
        written = written or bool(parts)
        self._write(parts)
        if chunks:
            self._settle_chunks(chunks)
        return written

    def _write(self, parts: list[memoryview]) -> None:
        """Write and sync one batch, and release its parts, which are views into the ring."""
        if not parts:
            return
        size = sum(len(part) for part in parts)
        started_ns = self.clock.monotonic_ns()
        self.journal.write(*parts)
        for part in parts:
            part.release()
        written_ns = self.clock.monotonic_ns()
        self.journal.sync()
        synced_ns = self.clock.monotonic_ns()
        self._uncounted.append((size, written_ns - started_ns, synced_ns - written_ns))
        if self.repeats_votes:
            self.journal.repeat_vote()

    # A snapshot from the leader

    def _store_chunk(self, slot: memoryview) -> StoreChunk:
        """Write one chunk of the leader's snapshot. Return the chunk without its data, which is a
        view into the ring."""
        chunk = unpack_store_chunk(slot)
        assert isinstance(chunk.data, memoryview)
        reason = self.snapshot_receiver.take(chunk)
        chunk.data.release()
        if reason:
            self._report(
                pack_received(ReceivedSnapshot(chunk.index, reason=self._truncated(reason)))
            )
        return evolve(chunk, data=b"")

    def _settle_chunks(self, chunks: list[StoreChunk]) -> None:
        """Make the chunks durable. After the last one, let the snapshot writer check the file."""
        newest = chunks[-1]
        reason = self.snapshot_receiver.sync()
        if reason:
            self._report(
                pack_received(ReceivedSnapshot(newest.index, reason=self._truncated(reason)))
            )
        path = self.snapshot_receiver.finished(newest) if newest.last else None
        if path is not None:
            self._undecided += 1
            self.snapshot_writer.adopt(newest.index, path)

    def _report_adopted(self, outcome: Outcome) -> None:
        """Report the result of checking a snapshot from the leader."""
        snapshot = outcome.kept
        if snapshot is None:
            received = ReceivedSnapshot(outcome.index, reason=self._truncated(outcome.reason))
        else:
            received = ReceivedSnapshot(
                outcome.index,
                snapshot.header.term,
                snapshot.header.time_ns,
                snapshot.file_bytes,
                snapshot.content_bytes,
                self.store.keep_from,
                snapshot.header.membership,
            )
        self._report(pack_received(received))

    def _restart(self, slot: memoryview) -> None:
        """Drop the log and continue it after a snapshot that was received and is valid.

        With `keep_suffix`, a log that reaches the snapshot's index stays as it is.
        """
        index, term, keep_suffix = unpack_restart(slot)
        self.snapshot_sender.release_before(index + 1)
        log = self.journal.log_index
        if keep_suffix and log.last >= index:
            return
        (header,) = (snapshot.header for snapshot in self.store.kept if snapshot.index == index)
        assert header.term == term
        self.journal.restart_after(header)

    # Requests and their answers

    def _take_request(self, kind: int, tag: int, slot: memoryview) -> None:
        """Handle a request that came between the entries, or add it to the queue."""
        if kind == slots.READ:
            first, last, piece_bytes = slots.unpack_read(slot)
            assert len(self._requests) < READS_WAITING_MAX, "too many reads wait"
            self._requests.append(Request(first, last, piece_bytes, tag))
        elif kind == slots.READ_CHUNK:
            assert len(self._requests) < READS_WAITING_MAX, "too many reads wait"
            self._requests.append(unpack_read_chunk(slot))
        elif kind == slots.RESTORE:
            index, _, _ = slots.unpack_restore(slot)
            restoring = Restoring(
                snapshot_contents(self.store.path_of(index)),
                self.restore.capacity // 8 - slots.HEADER_BYTES,
            )
            self._restores.append(restoring)
        elif kind == slots.DAMAGED:
            self.journal.damaged(*slots.unpack_damaged(slot))
        elif kind == slots.REPAIRED and tag == slots.DOUBT_ENDED:
            self.journal.end_doubt()
        elif kind == slots.REPAIRED:
            self.journal.repaired()
        elif kind == slots.NEW_SEGMENT:
            self.journal.start_segment()
            self.snapshot_receiver.abandon_if_obsolete()
        else:
            # The only kind left is DISCARD.
            self._discard_before = max(self._discard_before, slots.unpack_discard(slot))
            self.snapshot_sender.release_before(self._discard_before)
            self._release_segments()

    def _send_reports(self) -> int:
        """Send PERSISTED first, and then the other reports, as far as there is space."""
        done = 0
        if self._durable and self.persisted.write(self._durable):
            self._durable = b""
            done = 1
        while self._reports and self.persisted.write(self._reports[0]):
            self._reports.popleft()
            done = 1
        return done

    def _report(self, slot: bytes) -> None:
        assert len(self._reports) < REPORTS_MAX, "consensus does not read `persisted`"
        self._reports.append(slot)

    def _send_answer(self) -> int:
        """Send one piece of the answer to the oldest request."""
        if not self._answer:
            if not self._requests:
                return 0
            self._answer = self._next_answer(self._requests[0])
        if self._answer:
            if not self.read.write(self._answer):
                return 0
            self._answer = b""
        return 1

    def _next_answer(self, request: Request | ReadChunk | bytes) -> bytes | bytearray:
        """Return the next piece of an answer. Remove the request if that completes it."""
        if isinstance(request, bytes):
            self._requests.popleft()
            return request
        if isinstance(request, ReadChunk):
            self._requests.popleft()
            return pack_chunk(request, self.snapshot_sender.read(request))
        piece = self._next_piece(request)
        # By a high tag, consensus asks for only one piece, followed by READ_DONE. Any other READ
        # stays in the queue until it has no entries left.
        if request.tag >= slots.SINGLE_BATCH_TAG_MIN:
            self._requests.popleft()
            return piece + pack_read_done(request.tag)
        if not piece:
            self._requests.popleft()
        return piece

    def _next_piece(self, request: Request) -> bytearray:
        """Return the next entries of a READ, with its tag, or none if it is complete."""
        bytes_max = min(READ_PIECE_BYTES, self.read.capacity // 4, request.piece_bytes)
        # Skip the entries that are no longer in the log.
        request.next = max(request.next, self.journal.log_index.first)
        run = self.journal.read(request.next, request.last, bytes_max)
        at, end = 0, len(run)
        while at < end:
            length, _, _, index = _ENTRY_HEAD.unpack_from(run, at)
            assert index == request.next
            request.next += 1
            # The tag is at byte 6 of a slot's header.
            _TAG.pack_into(run, at + 6, request.tag)
            at += slots.padded(length)
        return run

    def _send_restore_piece(self) -> int:
        """Send logic one piece of the snapshot that it loads."""
        if not self._restores:
            return 0
        if self._chunk is None:
            self._chunk = self._restores[0].piece()
        if self._chunk is None:
            self._restores.popleft()
        elif self.restore.write(self._chunk):
            self._chunk = None
        else:
            return 0
        return 1

    # This replica's own snapshots

    def _take_snapshot_slots(self) -> int:
        """Read logic's reports on the child that writes a snapshot, and on what is to be kept."""
        run = self.snapshot.peek()
        if not run:
            return 0
        for kind, tag, slot in slots.slots_of(run):
            if kind == slots.SNAPSHOT_BEGUN:
                self._child_index, _ = slots.unpack_snapshot_begun(slot)
                self._undecided += 1
                self.snapshot_writer.begin(self._child_index, is_interim=tag == slots.INTERIM)
            elif kind == slots.KEEP_STATE and self.kept_states:
                self.kept_states.keep(unpack_keep_state(slot), self.journal, self.snapshot_writer)
            elif kind == slots.FORGETTING and self.kept_states:
                self.kept_states.forgetting = unpack_forgetting(slot)
            else:
                assert kind == slots.SNAPSHOT_ENDED, f"snapshot carried a slot of type {kind}"
                index, status = slots.unpack_snapshot_ended(slot)
                if index == self._child_index:
                    self._child_index = 0
                    self.snapshot_writer.ended(index, status)
                elif status:  # No SNAPSHOT_BEGUN came before, so there never was a child.
                    self._report_not_taken(index, "the writer process could not be started")
        self.snapshot.release(len(run))
        return 1

    def _settle_snapshot(self) -> int:
        """Report whether a snapshot is complete or has failed, and remove old segments."""
        outcome = self.snapshot_writer.outcome()
        if outcome is None:
            return 0
        self._undecided -= 1
        if outcome.adopted:
            self._report_adopted(outcome)
        elif outcome.kept is None:
            self._report_not_taken(outcome.index, outcome.reason)
        else:
            self._report_taken(outcome)
        return 1

    def _report_taken(self, outcome: Outcome) -> None:
        assert outcome.kept is not None
        state = slots.SnapshotState(
            outcome.index, outcome.kept.file_bytes, self.store.keep_from, tag=slots.VERIFIED
        )
        self._report(slots.pack_snapshot_state(state))
        self._release_segments()

    def _report_not_taken(self, index: int, reason: str) -> None:
        reason = self._truncated(reason)
        state = slots.SnapshotState(index, 0, self.store.keep_from, reason, slots.NOT_TAKEN)
        self._report(slots.pack_snapshot_state(state))

    def _truncated(self, text: str) -> str:
        """Truncate a string so that it fits into a slot of `persisted`, with 64 bytes to spare for
        the slot's other fields."""
        return text.encode()[: self.persisted.capacity // 8 - 64].decode(errors="ignore")

    def _release_segments(self) -> None:
        """Remove the segments that are no longer needed.

        The entries after the older of the two newest regular snapshots are kept. If there is only
        one, all entries are kept.
        """
        released = self.journal.release_before(min(self._discard_before, self.store.keep_from))
        if released:
            self.snapshot_writer.remove(released)
        self._publish_oldest_files()

    def _publish_oldest_files(self) -> None:
        """Publish the oldest snapshot and the log's first time, from which consensus learns how far
        back the files reach."""
        if self.counters is not None:
            counters, kept = self.counters.counters, self.store.kept
            counters["oldest_snapshot_index"].set(kept[0].index if kept else 0)
            counters["log_begin_ms"].set(self.journal.begin_ns // 1_000_000)

    # Disk space and metrics

    def _check_space(self, now_ns: int) -> None:
        """Check the free space on disk, about once a second or after each MiB."""
        if now_ns < self._space_check_ns and self._unchecked_bytes < SPACE_CHECK_BYTES:
            return
        self._space_check_ns, self._unchecked_bytes = now_ns + SPACE_CHECK_NS, 0
        if self.disk_space.poll():
            tag = slots.DISK_LOW if self.disk_space.low else slots.DISK_FREE
            self._report(slots.pack_disk_space(tag, self._truncated(self.disk_space.message)))
            # No spare segment is prepared while the disk is low, since the remaining space is
            # reserved for snapshots.
            self.journal.spare.refused = self.disk_space.low
        if self.repeats_votes:
            # Try again, since the disk may have been too full for the vote's second copy.
            self.journal.repeat_vote()
        # An *interim* snapshot is an extra one that only shortens the next start. Publish whether
        # the disk has room for one.
        has_room = self.snapshot_writer.reserve_room(self.disk_space)
        if self.counters is not None:
            self.counters.words["room_for_interim"][0] = has_room
            self.counters.counters["disk_bytes"].set(self._use().used_bytes)
            self.counters.counters["snapshot_written_bytes"].set(self.snapshot_writer.written_bytes)
            self.counters.counters["snapshot_used_bytes"].set(self.snapshot.used())
            self.counters.counters["restore_used_bytes"].set(self.restore.used())
        self._publish_oldest_files()
        if self.kept_states:
            # Kept states must leave room for another segment and another snapshot.
            snapshot_bytes = max((snapshot.file_bytes for snapshot in self.store.kept), default=0)
            needed_bytes = self.journal.segment_bytes + snapshot_bytes
            missing_bytes = partial(self.disk_space.missing_bytes, needed_bytes)
            self.kept_states.poll(self.journal, self.snapshot_writer, missing_bytes)

    def _use(self) -> DiskUse:
        """Add up the space in use. The *spare*, which will be the next segment, counts as used once
        its file exists, and as needed next until then."""
        spare = self.journal.spare
        used = self.journal.file_bytes + self.store.file_bytes + self.snapshot_writer.written_bytes
        if spare.file >= 0:
            return DiskUse(used + spare.size, 0)
        return DiskUse(used, spare.size)

    def _fail(self, tag: int, message: str) -> None:
        """Send the earlier reports, and then FAILED with the reason, before the process ends."""
        self._send_reports()
        text = self._truncated(message).encode()
        slot = slots.HEADER.pack(slots.HEADER_BYTES + len(text), slots.FAILED, tag) + text
        self.persisted.write(slot + bytes(-len(slot) % 8))

    def _count_batches(self) -> None:
        """Record the batches that Python has written. The C writer records its own."""
        written, self._uncounted = self._uncounted, []
        if self.counters is None:
            return
        counters, histograms = self.counters.counters, self.counters.histograms
        for size, write_ns, fsync_ns in written:
            counters["batches"].add()
            counters["bytes"].add(size)
            counters["syncs"].add()
            histograms["write_ns"].record(write_ns)
            histograms["fsync_ns"].record(fsync_ns)
            histograms["batch_bytes"].record(size)
        counters["durable_index"].set(self.journal.log_index.last)
        counters["segments"].set(self.journal.segments)
