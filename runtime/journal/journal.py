"""The journal: the log on disk, as a directory of segment files.

A *batch* is a run of log entries, or of changes to Raft's term, vote and commit index. It is stored
as one *record* in the newest *segment* file. The *spare* is the file that is prepared to become the
next segment: allocated and filled with zeros, which makes later syncs faster.

Each batch is written with one system call, and then synced. No entry counts as persisted before
that sync. The main loop is in process.py. A *mark* is an empty record that the journal writes when
it is idle, to show that the last batch was synced (records.py).

Recovery depends on how the previous process exited:

    It closed the journal, or it was idle when it died.
        A mark says that everything was synced. Recovery syncs the directory and the file, and
        continues the log there.
    It died after it had written a batch, and there is no mark.
        The batch may be in the page cache only, and after a failed sync the kernel may have marked
        the pages as clean. So recovery writes the batch again, into a new segment, whose header
        ends the old segment before the batch. If the batch is torn, it is dropped in the same way,
        and a replica with peers records that (dropped_batch.py).
    Data that was synced is damaged or unreadable.
        `open` raises CorruptJournal with file and offset, and changes nothing. But if the replica
        has peers, it keeps the log up to the damage, and gets the rest from them (salvage.py).
        Without peers, an end counts as damage if another file shows that the log was longer.

The log must be consistent with the newest snapshot:

    Entries between the snapshot and the log are missing.
        `open` refuses the journal.
    The log ends before a snapshot that this replica took itself.
        Entries are lost, and there may have been acknowledged ones after the snapshot. `open`
        refuses the journal.
    The log ends before a snapshot that came from a peer.
        The process died while it switched to the snapshot. The snapshot has all entries of the log,
        so the log starts again after it, and keeps term and vote.
    There is a snapshot, but no journal.
        Term and vote are lost. `open` refuses to create a new journal.

A failed write or sync is never retried: it raises JournalFailed, and the replica stops. The caller
decides what entries mean, who may vote, and when old segments can go (`release_before`).

Three small files beside the segments can outlast damage to the log:

    the note     The log has lost entries to damage, and the peers have yet to replace them. The
                 note keeps the term and vote, and how far the log once reached (salvage.py).
    the doubt    Recovery has dropped an end of the log that the replica may have acknowledged
                 (dropped_batch.py).
    the copy     A second copy of term and vote (vote_copy.py).

A *run* is a series of messages, or *slots*, as consensus has sent them. To *roll* is to end the
current segment and begin the next. To *fold* a record is to add it to the index (log_index.py).

`Journal` has these parts, in order:

    Opening      `open` and `create`, and the properties that describe the log
    Writing      `write` and `sync`; then marks, and filling the files with zeros in advance
    Reading      `read`; then dropping old segments, or the whole log
    Internals    indexing a batch, and rolling
    Recovery     `_open`, whose docstring lists the steps, and the upkeep of the three small files
"""

import os
from collections.abc import Callable, Sequence
from itertools import pairwise
from pathlib import Path

from attrs import define, evolve, field, frozen

from ...raft.doubt import ANY_INDEX, LogEnd
from ..errors import OTHER_FAILURE, CorruptJournal, LostJournal
from ..protocol import slots
from ..protocol.snapshot_file import Owner, SnapshotHeader
from ..replica.acknowledged import Acknowledged
from ..replica.durable_files import create_directory, has_lost_name
from . import dropped_batch, vote_copy
from .direct_io import BlockBuffer
from .log_index import Inconsistent, LogIndex
from .reader import Extent, Reader
from .records import (
    BLOCK_BYTES,
    CORRUPT,
    RECORD_HEADER_BYTES,
    SALT_BYTES,
    TORN,
    Buffer,
    Record,
    Scan,
    SegmentHeader,
    encode_record_header,
)
from .salvage import NOTE_NAME, NOTHING_KNOWN, Note, salvage
from .segments import (
    FILL_BYTES,
    SEGMENT_BYTES,
    SHORT_LOG_BYTES,
    SHORT_LOG_FILLED_BYTES,
    SPARE_NAME,
    Disk,
    Segment,
    Spare,
    failed,
    filled_until,
    list_segments,
    read_header,
    read_segment,
    segment_name,
    unusable,
)
from .vote_copy import Copy, Vote


@frozen
class ClosedSegment:
    """A segment that is complete."""

    header: SegmentHeader
    extent: Extent


@define
class Journal:
    """The log on disk. Only one thread may use it, and the caller must have locked the
    directory."""

    directory: Path
    owner: Owner
    segment_bytes: int
    disk: Disk
    log_index: LogIndex = field(factory=LogIndex, init=False)
    closed: dict[int, ClosedSegment] = field(factory=dict[int, ClosedSegment], init=False)
    """The complete segments, by id."""
    current: Segment = field(init=False)
    spare: Spare = field(init=False)
    reader: Reader = field(init=False)
    _buffer: BlockBuffer = field(factory=BlockBuffer, init=False)
    _opened: bool = field(default=False, init=False)
    torn: str | None = field(default=None, init=False)
    """A description of the torn end that recovery dropped, if any."""
    note: Note | None = field(default=None, init=False)
    """The record of damage that the peers have not repaired yet (salvage.py)."""
    bypassed: Note | None = field(default=None, init=False)
    """The record of damage that needed no repair, since a snapshot has all that was lost."""
    doubt: LogEnd | None = field(default=None, init=False)
    """Where a dropped batch may have ended. It is None once the replica has learned from its peers
    whether the batch was committed (raft/doubt.py)."""
    _recovered_copy: Copy = field(default=Copy(), init=False)
    """The second copy of term and vote, as recovery found it."""
    _written_copy: Copy | None = field(default=None, init=False)
    """The second copy of term and vote, once this process has synced it."""
    _read_error: OSError | None = field(default=None, init=False)
    """Why a block of the last segment that recovery has scanned was unreadable."""
    _has_peers: Callable[[bytes], bool] = field(default=lambda members: False, init=False)
    _acknowledged: Acknowledged = field(factory=Acknowledged, init=False)
    _first_entry_ns: int = field(default=0, init=False)
    """The log time of the first entry, once `begin_ns` has had to read it; else 0."""
    _unsynced: bool = field(default=False, init=False)
    """Whether a batch has been written and not yet synced."""
    _marked: bool = field(default=True, init=False)
    """Whether a mark follows the last batch."""

    @classmethod
    def open(
        cls,
        directory: Path,
        owner: Owner,
        *,
        segment_bytes: int = SEGMENT_BYTES,
        covered: SnapshotHeader | None = None,
        disk: Disk | None = None,
        has_peers: Callable[[bytes], bool] | None = None,
        founding: bool = False,
        acknowledged: Acknowledged | None = None,
    ) -> Journal:
        """Open or create the journal in `directory`. On return everything in it is durable.

        `covered` is the newest snapshot; the module docstring says how it is checked.
        `has_peers` gets the newest known membership, or empty bytes for the members at the
        cluster's creation. It returns whether there are peers that can repair this replica.
        `founding` means that this is one of several initial members, so that an empty directory may
        also be one whose journal was deleted (salvage.py).
        `acknowledged` names an entry that was applied, which a log without peers must still have.

        Raises OperatorError (CorruptJournal, LostJournal, ForeignJournal, NewerFormat) and
        JournalFailed.
        """
        journal = cls(directory, owner, segment_bytes, disk or Disk())
        if has_peers is not None:
            journal._has_peers = has_peers
        if acknowledged is not None:
            journal._acknowledged = acknowledged
        return journal._run_opening_step(lambda: journal._open(covered, founding=founding))

    @classmethod
    def create(
        cls,
        directory: Path,
        owner: Owner,
        snapshot: SnapshotHeader,
        *,
        segment_bytes: int = SEGMENT_BYTES,
        disk: Disk | None = None,
    ) -> Journal:
        """Create an empty log that continues after a snapshot, for a replica that never voted.

        Raises the same errors as `open`.
        """
        journal = cls(directory, owner, segment_bytes, disk or Disk())
        return journal._run_opening_step(lambda: journal._create(snapshot))

    def _run_opening_step(self, step: Callable[[], None]) -> Journal:
        """Run the step that opens or creates the log. Close the files if it fails."""
        directory = self.directory
        assert self.segment_bytes % BLOCK_BYTES == 0
        try:
            create_directory(directory, private=True)
            step()
            self._opened = True
        except OSError as error:
            raise unusable(directory, error) from error
        finally:
            if not self._opened:
                self.abandon()
        return self

    @property
    def recovered(self) -> slots.Recovered:
        """A summary of the journal, for consensus."""
        self._ensure_last_time()
        summary = self.log_index.recovered()
        if self.doubt is not None:
            summary = evolve(summary, doubt=(self.doubt.term, self.doubt.index))
        if self.note is None:
            return summary
        return evolve(summary, damage=(self.note.last, self.note.last_term))

    @property
    def segments(self) -> int:
        """The number of segments."""
        return len(self.closed) + 1

    @property
    def file_bytes(self) -> int:
        """The size of the segments on disk, without the spare."""
        closed = sum(segment.extent.end for segment in self.closed.values())
        return closed + self.current.size

    @property
    def written_bytes(self) -> int:
        """The size of the segments, without the space that is only allocated."""
        return self.file_bytes - self.current.free_bytes

    # Writing

    def write(self, *run: Buffer) -> None:
        """Append one batch, in one or more parts. It is durable after `sync`."""
        assert not self._unsynced, "the batch before was not synced"
        current = self.current
        size = RECORD_HEADER_BYTES + sum(map(len, run))
        if size > current.free_bytes:
            self._roll(run)
            return
        # The record's header says where the log ends after this batch, so indexing comes first.
        header = self._index(run, current.header, current.seed, current.offset)
        self._unsynced, self._marked = True, False
        current.write([header, *run], size)

    def was_written(self, offset: int) -> None:
        """Record that C has written and synced records up to `offset` (batch_writer.py)."""
        assert not self._unsynced, "the batch before was not synced"
        current = self.current
        current.offset = offset
        current.filled = max(current.filled, current.offset)
        self._marked = False

    def sync(self) -> None:
        """Make the last batch durable (invariant I4 in ARCHITECTURE.md). Do not call this again
        after it has failed."""
        if self._unsynced:
            self.current.sync()
            self._unsynced = False

    def repeat_vote(self) -> None:
        """Store term and vote a second time, unless this process has done so or the disk is full
        (vote_copy.py)."""
        assert not self._unsynced, "the copy must never be newer than the log"
        members_index = 0
        if self.log_index.configurations:
            members_index, _ = self.log_index.configurations[-1]
        copy = Copy(self._vote, members_index=members_index)
        if copy == self._written_copy:
            return
        is_written = vote_copy.write(self.directory, copy, self.disk)
        if is_written:
            self._written_copy = copy

    @property
    def _vote(self) -> Vote:
        return Vote(self.log_index.term, self.log_index.voted_for)

    @property
    def is_marked(self) -> bool:
        """Whether `mark` has nothing to do."""
        return self._marked or self.current.free_bytes < RECORD_HEADER_BYTES

    def mark(self) -> bool:
        """Write a mark after the last batch, which says that it was synced (records.py).

        The mark itself is not synced, and the next batch overwrites it. Return whether one was
        written.
        """
        if self.is_marked or self._unsynced:
            return False
        current, log_index = self.current, self.log_index
        offset = current.offset
        mark = encode_record_header(
            current.seed, offset, [], 0, log_index.last, log_index.last_term, offset
        )
        current.write_mark([mark], len(mark))
        self._marked = True
        return True

    def prepare(self) -> bool:
        """Do one piece of the work that makes later writes fast. Return False if none is left."""
        # Each call below returns whether it had work, so only the first that has some is done.
        # A short log needs no more zeros yet, so the spare is only allocated, which is what the
        # first `fill` does while its `file` is -1.
        if self._is_nearly_empty:
            return self.mark() or (self.spare.file < 0 and self.spare.fill())
        return self.mark() or self.current.fill() or self.spare.fill()

    @property
    def _is_nearly_empty(self) -> bool:
        """Whether the log is still so short that the part of its first segment that is filled with
        zeros is enough for now."""
        current = self.current
        is_short = current.header.segment_id == 1 and current.offset < SHORT_LOG_BYTES
        return is_short and SHORT_LOG_FILLED_BYTES <= current.filled < current.size

    @property
    def is_prepared(self) -> bool:
        """Whether `prepare` has nothing left to do."""
        current, spare = self.current, self.spare
        # The spare is `refused` if the disk has no room for it.
        is_spare_done = spare.refused or spare.filled >= spare.size
        is_all_filled = current.filled >= current.size and is_spare_done
        suffices_for_short_log = self._is_nearly_empty and (spare.refused or spare.file >= 0)
        return (is_all_filled or suffices_for_short_log) and self.is_marked

    @property
    def ahead_at(self) -> int:
        """The offset in the current segment at which `keep_ahead` next has work.

        An offset beyond the segment's end means that no work is left.
        """
        current, spare = self.current, self.spare
        # The zeros in the current segment should stay twice as far ahead as the writes. Once it is
        # full of them, the spare is filled while the segment's second half is written.
        # `current.ahead_at` is the earliest offset for the next step, which `keep_ahead` has set.
        if current.filled < current.size:
            return max(current.ahead_at, current.filled // 2 + 1)
        if spare.refused or spare.filled >= spare.size:
            return current.size + 1
        return max(current.ahead_at, current.size // 2 + spare.filled // 2 + 1)

    def keep_ahead(self) -> bool:
        """Do one piece of `prepare` under load, if the files would not be ready in time
        otherwise.

        Each step costs a sync. So a step runs only after a third of its size has been written, and
        never after a batch so large that the steps could not keep up anyway.
        """
        current, due_at = self.current, self.ahead_at
        if current.offset < due_at:
            return False
        current.ahead_at = current.offset + FILL_BYTES // 3
        overdue_bytes = current.offset - due_at
        if overdue_bytes >= FILL_BYTES // 2:
            return False
        return current.fill() or self.spare.fill()

    def close(self) -> None:
        """Sync the last batch, write a mark, sync that, and close the files."""
        self.sync()
        if self.mark():
            self.current.sync()
        self.abandon()

    def abandon(self) -> None:
        """Close the files without any write, after a failure."""
        self.reader.close()
        self.current.close()
        self.spare.close()

    # Reading

    def read(self, first: int, last: int, bytes_max: int) -> bytearray:
        """Return the ENTRY slots from `first` to at most `last`, of at most `bytes_max` bytes.

        If there are any, return at least one, even if it is larger.
        """
        assert first >= self.log_index.first, f"entry {first} is gone"
        return self.reader.read(first, last, bytes_max)

    def release_before(self, index: int) -> list[Path]:
        """Forget the segments that have only entries before `index`, and return their files.

        The caller removes them in this order, and makes each removal durable before the next. After
        a crash, the files that are left belong to the log again.
        """
        released: list[Path] = []
        for segment_id, closed in sorted(self.closed.items()):
            following = self.closed.get(segment_id + 1)
            next_header = following.header if following else self.current.header
            # A segment's entries end where those of the following segment begin.
            if next_header.first > index:
                break
            self.reader.close()
            released.append(closed.extent.path)
            del self.closed[segment_id]
            first = self.log_index.first_in(segment_id + 1, next_header.first)
            self.log_index.forget_segments_before(segment_id + 1, first, next_header.last_term)
        return released

    def start_segment(self) -> None:
        """End the current segment, so that its entries can be released. If the disk has no room for
        another segment, the current one continues."""
        assert not self._unsynced, "the batch before was not synced"
        self.spare.check_place()
        if self.spare.file < 0:
            self.spare.fill()
        # Roll only if the spare could be allocated, and the current segment has an entry.
        if self.spare.file >= 0 and self.log_index.last >= self.first_in_current:
            self._roll([])

    @property
    def first_in_current(self) -> int:
        """The first entry of the current segment. After a truncation, it precedes the header's."""
        header = self.current.header
        return self.log_index.first_in(header.segment_id, header.first)

    @property
    def begin_ns(self) -> int:
        """A log time before which the segments hold no entry; 0 if they never held one."""
        oldest = self.closed[min(self.closed)].header if self.closed else self.current.header
        first = self.log_index.first
        # A header has the time of the entry before its segment. If no entry came before the oldest
        # segment, that time is 0, and the first entry has to be read instead.
        is_known = oldest.last_time_ns or self._first_entry_ns
        if not is_known and first <= self.log_index.last:
            entry = slots.unpack_entry(memoryview(self.read(first, first, 0)))
            self._first_entry_ns = entry.time_ns
        return oldest.last_time_ns or self._first_entry_ns

    def restart_after(self, snapshot: SnapshotHeader) -> None:
        """Drop all entries, and continue the log after a snapshot that was received.

        Term and vote stay. The new segment is durable before the old ones are removed.
        """
        self.reader.close()
        previous = self.current
        self.log_index.restart(snapshot.index, snapshot.term, snapshot.time_ns)
        self._start_segment(previous.header.segment_id + 1, previous.offset, [], restarts_log=1)
        self._close_segment(previous)
        obsolete = [closed.extent.path for _, closed in sorted(self.closed.items())]
        self.closed.clear()
        self._remove(obsolete)

    def _remove(self, paths: Sequence[Path]) -> None:
        for path in paths:
            self.disk.remove(path)
            self.disk.sync_directory(self.directory)

    # Internals

    def __attrs_post_init__(self) -> None:
        self.spare = Spare(
            self.directory / SPARE_NAME, self.segment_bytes, self.disk, self._is_displaced
        )
        self.reader = Reader(self.log_index, self._extent_of)
        # A segment without a file stands in until the log is open, so that `abandon` always works.
        placeholder = SegmentHeader(bytes(16), 0, 0, 0, 0, 0, 0, bytes(SALT_BYTES))
        self.current = Segment(self.directory, -1, placeholder, 0, self.disk)

    def _is_displaced(self) -> bool:
        """Return whether the current segment's path no longer leads to the open file."""
        return self.current.file >= 0 and has_lost_name(self.current.file, self.current.path)

    def _index(self, run: Sequence[Buffer], header: SegmentHeader, seed: int, offset: int) -> bytes:
        """Add a batch at `offset` to the index, and return its record header."""
        log_index, first, segment_id = self.log_index, 0, header.segment_id
        for part in run:
            first_of_part = log_index.fold(memoryview(part), segment_id, offset)
            first = first or first_of_part
        log_index.check()
        return encode_record_header(
            seed, offset, run, first, log_index.last, log_index.last_term, synced=offset
        )

    def _roll(self, run: Sequence[Buffer]) -> None:
        """Begin a new segment with this batch, which is durable on return."""
        previous = self.current
        self._start_segment(previous.header.segment_id + 1, previous.offset, run)
        self._close_segment(previous)

    def _close_segment(self, segment: Segment) -> None:
        self.closed[segment.header.segment_id] = ClosedSegment(
            segment.header, Extent(segment.path, segment.seed, segment.offset)
        )
        segment.cut()
        segment.close()

    def _start_segment(
        self, segment_id: int, sealed: int, run: Sequence[Buffer], restarts_log: int = 0
    ) -> None:
        """Begin a new segment. It repeats term, vote and commit, so that older segments can be
        removed.

        `sealed` is the offset at which the previous segment ends. `run` is the first batch, and may
        be empty. `restarts_log` is 1 if the earlier segments no longer belong to the log.
        """
        self._ensure_last_time()
        log_index = self.log_index
        header = SegmentHeader(
            self.owner.cluster_id,
            self.owner.replica_id,
            segment_id,
            log_index.last + 1,
            log_index.last_term,
            log_index.last_time_ns or 0,
            sealed,
            os.urandom(SALT_BYTES),
            restarts_log,
        )
        body = [log_index.hard_state_slot(), *run]
        record = self._index(body, header, header.seed, BLOCK_BYTES)
        path = self.directory / segment_name(segment_id)
        self.current = self.spare.take(path, header, [record, *body])
        self.current.write_directly(self._buffer)
        self._unsynced = self._marked = False

    def _ensure_last_time(self) -> None:
        """After a truncation, read the log time from the new last entry."""
        log_index = self.log_index
        if log_index.last_time_ns is None:
            if log_index.last < log_index.first:
                log_index.last_time_ns = 0
                return
            slot = self.reader.read(log_index.last, log_index.last, 0)
            log_index.last_time_ns = slots.unpack_entry(memoryview(slot)).time_ns

    def _extent_of(self, segment_id: int) -> Extent:
        if segment_id in self.closed:
            return self.closed[segment_id].extent
        assert segment_id == self.current.header.segment_id
        return Extent(self.current.path, self.current.seed, self.current.offset)

    # Recovery

    def _create(self, snapshot: SnapshotHeader) -> None:
        assert not list_segments(self.directory), "there is a log already"
        self.log_index.term = snapshot.term
        self.log_index.restart(snapshot.index, snapshot.term, snapshot.time_ns)
        self._start_segment(1, 0, [])

    def _open(self, snapshot: SnapshotHeader | None, *, founding: bool) -> None:
        """Recover the log from its segments, or begin an empty log if there are none.

        `snapshot` is the newest snapshot, here and in the methods below. The steps, in order:

            1  Read the segments' headers, and the note, the doubt and the copy.
            2  Fold all records into the index. If there is damage, keep the log up to it, or raise.
            3  Make the log continue the snapshot.
            4  Write term and vote to the log again, if the note or the copy has newer ones.
        """
        segments = list_segments(self.directory)
        if not segments:
            if snapshot is not None:
                raise LostJournal(
                    f"{self.directory} holds no journal, but there is a snapshot of entry "
                    f"{snapshot.index}: the replica's term and vote are lost, and with them "
                    "whatever was acknowledged after the snapshot. Put the journal back, make a "
                    "new cluster from the snapshot with `leftfold restore`, or let a new member "
                    "take its place."
                )
            if founding:
                self.note = NOTHING_KNOWN
                self.note.write(self.directory)
            self._start_segment(1, 0, [])
            return
        # An earlier process may have died between a rename and the sync of the directory.
        self.disk.sync_directory(self.directory)
        headers = [self._header_of(segment_id, path) for segment_id, path in segments]
        # A crash in `restart_after` may have left segments from before the restart.
        start = max((at for at, header in enumerate(headers) if header.restarts_log), default=0)
        obsolete = segments[:start]
        paths = [path for _, path in segments[start:]]
        headers = headers[start:]
        self._refuse_gap(headers[0], snapshot)
        self.log_index.begin(headers[0].first, headers[0].last_term, headers[0].last_time_ns)
        self.note = Note.read(self.directory)
        self.doubt = dropped_batch.read(self.directory)
        self._recovered_copy = vote_copy.read(self.directory)
        try:
            # Each header records, as `sealed`, where the segment before it ends.
            for path, header, next_header in zip(paths, headers, headers[1:], strict=False):
                self._recover_segment(path, header, next_header.sealed)
            self._recover_end(paths[-1], headers[-1], snapshot)
        except CorruptJournal as damage:
            self._salvage(damage, list(zip(paths, headers, strict=True)), snapshot)
        self._remove([path for _, path in obsolete])
        if snapshot is not None:
            self._continue_from(snapshot)
        if self.note is not None:
            self._restore_from_note(self.note, snapshot)
        self._restore_vote()

    def _salvage(
        self,
        damage: CorruptJournal,
        segments: list[tuple[Path, SegmentHeader]],
        snapshot: SnapshotHeader | None,
    ) -> None:
        """Keep the log up to the damage, if there are peers that have the rest. Otherwise raise
        `damage`.

        The segments after the damaged one are removed, and a new segment ends the damaged one after
        its last good record. The note is written first, so that a crash cannot hide the loss.
        """
        log_index = LogIndex()
        _, oldest = segments[0]
        log_index.begin(oldest.first, oldest.last_term, oldest.last_time_ns)
        salvaged = salvage(segments, log_index, self.disk)
        # Without any note, term and vote are unknown, and the replica could vote twice.
        note = self.note if salvaged.note is None else salvaged.note.with_older(self.note)
        if note is None or self._is_alone(salvaged.configurations, snapshot):
            raise damage
        # A replica that was already under repair has acknowledged nothing, so it is in no doubt.
        if salvaged.is_torn and self.note is None:
            self._record_doubt(LogEnd(max(note.term, self._recovered_copy.vote.term), ANY_INDEX))
        self.note = note
        self.note.write(self.directory)
        # `salvaged.at` is the position of the damaged segment. The later ones are removed newest
        # first, so that a crash leaves no gap in their numbers.
        self._remove([path for path, _ in reversed(segments[salvaged.at + 1 :])])
        log_index.term, log_index.voted_for = self.note.term, self.note.voted_for
        self.log_index = log_index
        self.reader = Reader(log_index, self._extent_of)
        self.closed = {
            header.segment_id: ClosedSegment(header, Extent(path, header.seed, following.sealed))
            for (path, header), (_, following) in pairwise(segments[: salvaged.at + 1])
        }
        path, header = segments[salvaged.at]
        file = os.open(path, os.O_RDWR | os.O_CLOEXEC)
        size = os.fstat(file).st_size
        self.current = Segment(path, file, header, size, self.disk, offset=salvaged.end)
        self.current.sync()
        self._roll([])
        self.mark()

    def _is_alone(
        self, configurations: list[tuple[int, bytes]], snapshot: SnapshotHeader | None
    ) -> bool:
        """Return whether this replica has no peer that could repair its log.

        An existing note of damage (salvage.py) proves that there are peers, even if the entries by
        which they joined were dropped with the damage.
        """
        return self.note is None and not self._has_peers(_newest_members(configurations, snapshot))

    def _restore_from_note(self, note: Note, snapshot: SnapshotHeader | None) -> None:
        """Write the note's term and vote to the log, unless the log has a later term. The note will
        be removed after the repair, and the replica must still know its vote then."""
        log_index = self.log_index
        if note.term >= log_index.term:
            is_same_term = note.term == log_index.term  # A vote counts in its own term only.
            voted_for = note.voted_for or (log_index.voted_for if is_same_term else 0)
            log_index.term, log_index.voted_for = note.term, voted_for
            self.write(log_index.hard_state_slot())
            self.sync()
        # If the snapshot includes the last entry that was lost, nothing is left to repair. A
        # `last_term` of 0 means that the note does not know that entry.
        if snapshot is not None and note.last_term and snapshot.index >= note.last:
            self.bypassed = note
            self.repaired()

    def damaged(self, last: int, last_term: int) -> None:
        """Note that the log once reached this entry, which Raft has learned from the leader."""
        current, log = self.current, self.log_index
        self.note = Note(
            str(current.path), current.offset, last, last_term, log.term, log.voted_for
        )
        try:
            self.note.write(self.directory)
        except OSError as error:
            raise failed(self.directory / NOTE_NAME, OTHER_FAILURE, "write to", error) from error

    def repaired(self) -> None:
        """Remove the note of the damage, because the replica has all its entries again."""
        if self.note is not None:
            self.disk.remove(self.directory / NOTE_NAME)
            self.disk.sync_directory(self.directory)
            self.note = None

    def end_doubt(self) -> None:
        """Remove the record of a dropped batch, because the peers have decided it."""
        if self.doubt is not None:
            self.disk.remove(self.directory / dropped_batch.FILE_NAME)
            self.disk.sync_directory(self.directory)
            self.doubt = None

    def _record_doubt(self, end: LogEnd) -> None:
        """Record durably that the log may have reached `end`. An older, higher end stays."""
        self.doubt = max(end, self.doubt or end)
        dropped_batch.write(self.directory, self.doubt)

    def _drop_torn_end(self, path: Path, scan: Scan, snapshot: SnapshotHeader | None) -> None:
        """Drop the log's torn end. If it may have been acknowledged, first record that for Raft
        (dropped_batch.py)."""
        if not self._is_alone(self.log_index.configurations, snapshot):
            term = max(self.log_index.term, self._recovered_copy.vote.term)
            if end := dropped_batch.doubted_end(scan, term):
                self._record_doubt(end)
        elif self._read_error is not None:
            # A read error is damage and not an unfinished write, and no peer has another copy.
            raise self._read_error
        self.torn = f"{path} at offset {scan.bad_offset}: {scan.reason}; the rest was dropped"

    def _restore_vote(self) -> None:
        """Restore the newest term and vote from their second copy, if the log has lost them. The
        log may then have lost entries of that term too, so the replica is in doubt."""
        copy, log_index = self._recovered_copy.vote, self.log_index
        if copy > self._vote:
            self._record_doubt(LogEnd(copy.term, ANY_INDEX))
            self.write(slots.pack_hard_state(copy.term, copy.voted_for, log_index.commit))
            self.sync()

    def _refuse_gap(self, oldest: SegmentHeader, snapshot: SnapshotHeader | None) -> None:
        """Raise CorruptJournal if entries between the snapshot and the log are missing."""
        snapshot_index = snapshot.index if snapshot else 0
        if oldest.first <= snapshot_index + 1:
            return
        coverage = "there is no usable snapshot"
        if snapshot:
            coverage = f"the usable snapshot ends with entry {snapshot_index}"
        raise CorruptJournal(
            self.directory / segment_name(oldest.segment_id - 1),
            0,
            f"entries {snapshot_index + 1} to {oldest.first - 1} are missing: the log begins with entry "
            f"{oldest.first}, and {coverage}",
        )

    def _continue_from(self, snapshot: SnapshotHeader) -> None:
        """Make sure that the log continues the snapshot, whose entries are all committed."""
        log_index = self.log_index
        term = log_index.term_at(snapshot.index) if snapshot.index <= log_index.last else 0
        # If the terms differ, the log ends before the snapshot, or has another entry there. That is
        # expected only if the snapshot came from a peer, or if the log is known to be damaged.
        if term != snapshot.term:
            is_own_snapshot = not snapshot.origin
            if is_own_snapshot and self.note is None:
                raise CorruptJournal(
                    self.current.path,
                    0,
                    f"entry {snapshot.index} has term {term} in the log, and term {snapshot.term} in "
                    "the snapshot that this replica took of it",
                )
            self.restart_after(snapshot)
        log_index.commit = max(log_index.commit, snapshot.index)

    def _header_of(self, segment_id: int, path: Path) -> SegmentHeader:
        with path.open("rb") as file:
            block = file.read(BLOCK_BYTES)
        return read_header(path, block, segment_id, self.owner.cluster_id, self.owner.replica_id)

    def _recover_segment(self, path: Path, header: SegmentHeader, sealed: int) -> None:
        """Read a segment that is not the last. All of it was durable."""
        _, last_records = self._scan(path, header, sealed)
        for record in last_records:
            self._fold(path, header, record)
        self.closed[header.segment_id] = ClosedSegment(header, Extent(path, header.seed, sealed))

    def _recover_end(
        self, path: Path, header: SegmentHeader, snapshot: SnapshotHeader | None
    ) -> None:
        """Read the last segment. Continue in it, or write its last batch again if it has no
        mark.

        `unmarked` holds the last batch, if no mark shows that it was synced. First come three
        checks that the log has not lost its end: against this replica's own snapshot, against other
        files, and against the segment's length.
        """
        scan, unmarked = self._scan(path, header, None)
        last = unmarked[-1].last if unmarked else self.log_index.last
        # A snapshot's `origin` is 0 if this replica took it. Its entries were then in this log.
        is_too_short = snapshot is not None and last < snapshot.index and not snapshot.origin
        if is_too_short and self.note is None:
            assert snapshot is not None
            raise CorruptJournal(
                path,
                scan.bad_offset or scan.length,
                f"the log ends here with entry {last}, but this replica took a snapshot of entry "
                f"{snapshot.index}: entries that were durable are missing",
            )
        is_alone = self._is_alone(self.log_index.configurations, snapshot)
        if is_alone and (proof := self._proof_of_loss(last, unmarked, snapshot)):
            reason = f"the log ends here, but {proof}"
            raise self._scan_error(path, scan.bad_offset or scan.length, reason)
        file_length = path.stat().st_size
        records_end = unmarked[-1].end if unmarked else scan.synced
        if file_length % BLOCK_BYTES and file_length == records_end:
            # A segment that is still being written consists of whole blocks. This one was cut off
            # right after its last record, which happens only once the next segment exists.
            missing = path.with_name(segment_name(header.segment_id + 1))
            raise CorruptJournal(missing, 0, "it is missing, and with it the newest term and vote")
        if scan.verdict == TORN:
            self._drop_torn_end(path, scan, snapshot)
        file = os.open(path, os.O_RDWR | os.O_CLOEXEC)
        size = os.fstat(file).st_size
        synced_end = scan.synced
        current = self.current = Segment(path, file, header, size, self.disk, offset=synced_end)
        current.filled = max(synced_end, filled_until(file, size, synced_end))
        if unmarked or scan.verdict == TORN:
            # End this segment where it is known to be synced. The new one repeats the unmarked
            # batch, and leaves out a torn one.
            self._start_segment(
                header.segment_id + 1, synced_end, [record.body for record in unmarked]
            )
            self._close_segment(current)
            self.mark()
        else:
            current.sync()
            current.write_directly(self._buffer)

    def _proof_of_loss(
        self, last: int, unmarked: list[Record], snapshot: SnapshotHeader | None
    ) -> str:
        """Describe the evidence in another file that the log has lost its end, or return "" if
        there is none."""
        copy, copy_name = self._recovered_copy, f"the file {vote_copy.FILE_NAME} beside it"
        if last < copy.members_index:
            return f"{copy_name} records a later change of members"
        votes = [vote for record in unmarked for vote in vote_copy.votes_in(record.body)]
        if copy.vote > max([self._vote, *votes]):
            return f"{copy_name} records a later vote, in term {copy.vote.term}"
        last_stored = max(last, snapshot.index if snapshot else 0)
        if self._acknowledged.reaches(last_stored + 1):
            return f"the file `acknowledged` shows that entries after {last_stored} were applied"
        return ""

    def _scan(
        self, path: Path, header: SegmentHeader, sealed: int | None
    ) -> tuple[Scan, list[Record]]:
        """Add the records that are known to be durable to the index.

        Return the scan, and the remaining records, which are one batch at most.

        `sealed` is the segment's length according to the next segment's header, or None for the
        last segment.
        """
        if header.first != self.log_index.last + 1 or header.last_term != self.log_index.last_term:
            raise CorruptJournal(
                path,
                0,
                f"it continues after entry {header.first - 1} of term {header.last_term}, but the "
                f"segment before it ends with entry {self.log_index.last} "
                f"of term {self.log_index.last_term}",
            )
        content, self._read_error = read_segment(path, self.disk)
        scan = Scan(content, header.seed, sealed)
        # Each record says up to which offset the file was synced when it was written. A record
        # waits here until a later one shows in that way that it was durable.
        unconfirmed: list[Record] = []
        for record in scan:
            while unconfirmed and unconfirmed[0].end <= record.synced:
                self._fold(path, header, unconfirmed.pop(0))
            unconfirmed.append(record)
        if scan.verdict == CORRUPT:
            raise self._scan_error(path, scan.bad_offset, scan.reason)
        # A record without a body is a mark, and has nothing for the index.
        return scan, [record for record in unconfirmed if record.body]

    def _scan_error(self, path: Path, offset: int, reason: str) -> CorruptJournal:
        """Return the error for the segment that was just scanned, with that of any failed read."""
        cause = f" ({self._read_error.strerror})" if self._read_error else ""
        return CorruptJournal(path, offset, reason + cause)

    def _fold(self, path: Path, header: SegmentHeader, record: Record) -> None:
        """Add a record to the index. Raises CorruptJournal if it does not continue the log as its
        header says."""
        try:
            self.log_index.fold(record.body, header.segment_id, record.offset)
            self.log_index.check()
        except Inconsistent as error:
            raise CorruptJournal(path, record.offset, str(error)) from None
        if (self.log_index.last, self.log_index.last_term) != (record.last, record.last_term):
            reason = f"the log should end with entry {record.last} of term {record.last_term} here"
            raise CorruptJournal(path, record.offset, reason)


def _newest_members(
    configurations: list[tuple[int, bytes]], snapshot: SnapshotHeader | None
) -> bytes:
    """Return the newest membership on disk, or empty bytes if it has never changed.

    `configurations` has the index and the body of each entry that changes the members.
    """
    if configurations:
        index, body = configurations[-1]
        # A later change may be damaged in the log, and intact in the snapshot.
        if snapshot is None or index > snapshot.index:
            return body
    return snapshot.membership if snapshot else b""
