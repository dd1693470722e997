"""Reads a replica's log from its directory, without writing to it or locking it.

The log is stored in the *journal*, a sequence of files called *segments*. A segment holds
*records*, each with one batch of entries that the replica wrote at once.

The replica may be running. The log is read as it was when it was opened, without a batch that was
being written at that moment. The segments are kept open, so those that the replica removes
meanwhile can still be read. A damaged record is an error and is never skipped. Entries that a later
leader overwrote are not shown.

A replica may also keep older segments and snapshots outside of its journal (older_files.py). They
are added only back to the entry or time that the caller asks for, its *reach*: reading them takes
time, and replaying them needs the libraries of old builds.

`open_history` opens the files, and scans each segment once to find where each entry is. The
`History` that it returns then reads entries on demand. In a record, each entry is a *slot*: a
header with its length and type, and then its content.
"""

import resource
import sys
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

from attrs import define, field

from ...actors.protocol.slot_layout import EntryKind
from ...runtime.errors import CorruptJournal, JournalFailed, OperatorError
from ...runtime.journal.history_files import history_directory
from ...runtime.journal.kept_files import read_kept
from ...runtime.journal.log_index import Inconsistent, LogIndex
from ...runtime.journal.reader import Extent, Reader
from ...runtime.journal.records import (
    BLOCK_BYTES,
    CORRUPT,
    RECORD_HEADER_BYTES,
    Scan,
    SegmentHeader,
)
from ...runtime.journal.records import decode_record_header as decode_record
from ...runtime.journal.segments import Disk, list_segments, read_header, read_segment
from ...runtime.protocol import slots
from ...runtime.protocol.slots import EntryHeader
from ...runtime.replica.acknowledged import Acknowledged
from ...runtime.replica.identity import Identity, load_identity
from .older_files import list_history, open_older
from .open_files import LISTINGS_MAX, OpenFile, open_snapshots

READ_BYTES = 1024 * 1024
BEGINNING = 0
"""The reach that opens all of the history."""
TOO_OLD = (
    "To look further back, restore a backup from that time into a new directory, with `leftfold "
    "restore`. To keep more from now on, run the replica with --keep-history."
)
BUILD_KINDS = (EntryKind.TERM_START, EntryKind.UPGRADE)
"""The entries that may activate a build."""
SCANS_MAX = 3
"""How often a segment that seems corrupt is scanned. A running replica may be writing at the end of
the log, so corruption is reported only if the last scan still finds it."""


@define
class History:
    """An opened log: its range, and its entries."""

    directory: Path
    identity: Identity
    log_index: LogIndex = field(factory=LogIndex, init=False)
    """Where each entry is stored."""
    segments: dict[int, OpenFile] = field(factory=dict[int, OpenFile], init=False)
    snapshots: dict[int, OpenFile] = field(factory=dict[int, OpenFile], init=False)
    """The snapshots from which the log continues without a gap, by index, oldest first."""
    headers: dict[int, SegmentHeader] = field(factory=dict[int, SegmentHeader], init=False)
    extents: dict[int, Extent] = field(factory=dict[int, Extent], init=False)
    """For each segment's id, what a `Reader` needs: its path, the seed of its checksums, and the
    end of its valid records.
    """
    build_indexes: set[int] = field(factory=set[int], init=False)
    """The indexes at which an entry of BUILD_KINDS was written. A later leader may have overwritten
    such an entry."""
    acknowledged: Acknowledged = field(factory=Acknowledged, init=False)
    """The digest of the outputs up to the replica's newest applied entry. The replica stores it in
    a file of its own, since no entry of the log may have recorded it yet."""
    has_warned: bool = field(default=False, init=False)
    """Whether the user has been told that a replay of this log differs."""
    end: int | None = field(default=None, init=False)
    """The entry before the release, if this directory is a state that was kept from before a
    release (kept_state.py). The log ends there, although its segments hold a few later entries."""
    reach: int | None = field(default=None, init=False)
    """The value with which `open_history` opens the same older files again, or None if it looked
    for none."""
    is_whole: bool = field(default=False, init=False)
    """Whether all older files were opened, or as many as are intact."""
    is_damaged: bool = field(default=False, init=False)
    """Whether the log begins later than it should, because one of the older files is damaged."""

    @property
    def first(self) -> int:
        """The index of the first entry that is kept."""
        return self.log_index.first

    @property
    def last(self) -> int:
        """The index of the last entry; first - 1 while the log is empty."""
        return self.log_index.last if self.end is None else self.end

    @property
    def committed(self) -> int:
        """The last entry that is known to be committed. That is at least the last one that this
        replica has acknowledged to a client.

        The larger of two values is taken, since either may lag. The journal stores the commit index
        only along with later entries, and `acknowledged` does not advance while the replica replays
        its log.
        """
        return min(self.last, max(self.log_index.commit, self.acknowledged.index_up_to(self.last)))

    @property
    def earliest(self) -> int | None:
        """The first index whose state can be reconstructed; 0 is the state before the log, None
        means that there is none.
        """
        if self.first == 1:
            return 0
        return min(self.snapshots, default=None)

    @property
    def kept_from(self) -> int:
        """The first entry whose state can be reconstructed, also from files that were not opened."""
        earliest = self.earliest or 0
        if self.is_whole or not history_directory(self.directory).exists():
            return max(1, earliest)
        starts = list_history(self.directory, self.identity).starts
        if starts:  # These are the points in the older files from which a replay can begin.
            earliest = min(earliest, starts[0].index)
        return max(1, earliest)

    @property
    def skips(self) -> list[tuple[int, int]]:
        """The (index, ordinal) of each command that an operator has skipped."""
        return [(index, ordinal) for _, index, ordinal in self.log_index.skips]

    def require_from(self, wanted: int | None, retained: int) -> None:
        """Raise OperatorError if the caller wants entries that are missing.

        `retained` is the first entry that is available, and `wanted` is the value of --from.
        Without that option, the caller wants all that the replica has kept, so entries are missing
        only if a file is damaged.
        """
        if wanted is None and self.is_damaged:
            raise OperatorError(
                f"The log before entry {retained} is damaged. For the rest, add --from {retained}."
            )
        if wanted is not None and max(wanted, 1) < retained:
            raise OperatorError(
                f"The log before entry {retained} is not retained. For the rest, use --from "
                f"{retained}. {TOO_OLD}"
            )

    def add_record(self, body: memoryview, segment_id: int, offset: int) -> None:
        """Index the next record of the log. Raises CorruptJournal."""
        try:
            self.log_index.fold(body, segment_id, offset)
        except Inconsistent as error:
            raise CorruptJournal(self.segments[segment_id].path, offset, str(error)) from None
        self.build_indexes.update(_build_indexes(body))

    def entries(self, first: int, last: int) -> Iterator[tuple[EntryHeader, memoryview]]:
        """Yield (header, body) of the entries from `first` to `last`, as far as they exist."""
        for slot in self.slots(first, last):
            yield slots.unpack_entry(slot), slot[slots.ENTRY_HEADER_BYTES :]

    def build_entries(self) -> Iterator[tuple[EntryHeader, memoryview]]:
        """Yield (header, body) of the entries that may activate a build."""
        for index in sorted(self.build_indexes):
            for entry, body in self.entries(index, index):
                if entry.kind in BUILD_KINDS:
                    yield entry, body

    def slots(self, first: int, last: int) -> Iterator[memoryview]:
        """Yield each entry from `first` to `last` as one ENTRY slot, its header followed by its
        body."""
        index = max(first, self.first)
        for run in self.runs(first, last):
            for _, _, slot in slots.slots_of(memoryview(run)):
                assert slots.unpack_entry(slot).index == index
                yield slot
                index += 1

    def runs(self, first: int, last: int) -> Iterator[bytearray]:
        """Yield the ENTRY slots in chunks of about a megabyte, as they are in the journal."""
        index, last = max(first, self.first), min(last, self.last)
        reader = Reader(self.log_index, self.extents.__getitem__)
        try:
            while index <= last:
                run = reader.read(index, last, READ_BYTES)
                yield run
                index += sum(1 for _ in slots.slots_of(memoryview(run)))
        except JournalFailed as failure:
            raise OperatorError(failure.sentence) from None
        except CorruptJournal as error:
            raise self._with_real_path(error) from None
        finally:
            reader.close()

    def records(self) -> Iterator[tuple[int, int, int]]:
        """Yield (first index or 0, last index, bytes of the body) for every record, including those
        that were overwritten."""
        for segment_id, file in self.segments.items():
            extent = self.extents[segment_id]
            content = memoryview(file.read(extent.end))
            offset = BLOCK_BYTES
            while offset < extent.end:
                record = decode_record(content, offset, extent.seed, offset)
                if record is None:
                    raise CorruptJournal(file.path, offset, "there is no valid record header")
                yield record.first, record.last, record.body_bytes
                offset += RECORD_HEADER_BYTES + record.body_bytes

    def _with_real_path(self, error: CorruptJournal) -> CorruptJournal:
        """Return the error with the segment's own path, in place of the path under /proc by which
        it was read."""
        for file in self.segments.values():
            if file.stable_path == error.file:
                return CorruptJournal(file.path, error.offset, error.why)
        return error


def open_history(directory: Path, *reach: int | datetime | None) -> History:
    """Read the log of a replica, running or not. `reach` names entries or times that are to be
    replayed, and may be older than the journal. Raises OperatorError if there is no log."""
    identity = load_identity(directory)
    # The order matters if the replica is running. `acknowledged` names an entry, which the log has
    # only if it is read afterwards. And the replica removes the log before a new snapshot, so the
    # snapshots are opened before the segments.
    acknowledged = Acknowledged.read(directory)
    snapshots = open_snapshots(directory)
    segments = open_segments(directory / "journal")
    older = open_older(directory, identity, [moment for moment in reach if moment is not None])
    history = _read_with_older(directory, identity, older.segments, segments)
    history.reach, history.is_whole = older.reach, older.is_whole
    snapshots = dict(sorted((older.snapshots | snapshots).items()))
    history.acknowledged = acknowledged
    if kept := read_kept(directory):  # The directory is a state kept from before a release.
        if history.last < kept.release.index:
            raise OperatorError(f"The log in {directory} is incomplete: use another member's copy.")
        history.end = kept.release.index - 1
    # A snapshot is of use only if the log has the entry after it.
    history.snapshots = {
        index: file for index, file in snapshots.items() if history.first - 1 <= index
    }
    return history


def _read_with_older(
    directory: Path, identity: Identity, older: dict[int, OpenFile], own: dict[int, OpenFile]
) -> History:
    """Read the journal's `own` segments along with the `older` ones, each given by id. If an older
    segment is damaged, the log begins after it."""
    # A segment that the replica has just moved out of its journal may have been opened twice.
    older = {id: file for id, file in older.items() if id < min(own, default=0)}
    is_damaged = False
    while True:
        try:
            history = read_history(directory, identity, older | own)
        except CorruptJournal as damage:
            damaged = [id for id, file in older.items() if file.path == damage.file]
            if not damaged:
                raise
            print(
                f"leftfold: The history up to {damage.file} is left out, because that file is "
                f"damaged at offset {damage.offset}: {damage.why}.",
                file=sys.stderr,
            )
            older = {id: file for id, file in older.items() if id > damaged[0]}
            is_damaged = True
        else:
            history.is_damaged = is_damaged
            return history


def read_history(directory: Path, identity: Identity, segments: dict[int, OpenFile]) -> History:
    """Return the `History` of these open segments, with all of their records indexed."""
    history = History(directory, identity)
    headers = history.headers
    for segment_id, file in segments.items():
        block = file.read(BLOCK_BYTES)
        header = headers[segment_id] = read_header(
            file.path, block, segment_id, identity.cluster_id, identity.replica_id
        )
        if header.restarts_log:  # The log was discarded when a snapshot was received.
            discarded = [id for id in headers if id < segment_id]
            for id in discarded:
                del headers[id]
    history.segments = {segment_id: segments[segment_id] for segment_id in headers}
    if headers:
        oldest = headers[min(headers)]
        history.log_index.begin(oldest.first, oldest.last_term, oldest.last_time_ns)
    for segment_id, header in headers.items():
        following = headers.get(segment_id + 1)
        _index_segment(history, header, following.sealed if following else None)
    return history


def open_segments(journal: Path) -> dict[int, OpenFile]:
    """Open every segment of the journal, and return them by id, in order. If one is removed
    meanwhile, start again, so that the result has no gap."""
    _raise_descriptor_limit()
    for attempt in range(LISTINGS_MAX):
        listed = list_segments(journal)
        try:
            return {segment_id: OpenFile.open(path) for segment_id, path in listed}
        except FileNotFoundError as error:
            if attempt + 1 == LISTINGS_MAX:
                raise OperatorError(
                    f"The running replica removed {error.filename} while it was being opened: "
                    "try again."
                ) from None
        except OSError as error:
            raise OperatorError(f"Cannot read {error.filename}: {error.strerror}.") from None
    raise AssertionError("unreachable")


def _raise_descriptor_limit() -> None:
    """Raise the limit on open files, since a journal may have more segments than a shell lets a
    process open."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def _index_segment(history: History, header: SegmentHeader, sealed: int | None) -> None:
    """Add the valid records of one segment to the index. `sealed` is the offset at which they end
    according to the next segment, or None for the last segment."""
    file = history.segments[header.segment_id]
    # The end of the records that are indexed so far, which a repeated scan must not add again. The
    # first block is the segment's header.
    indexed_end = BLOCK_BYTES
    for attempt in range(SCANS_MAX):
        # The file is read, and not mapped into memory. The replica truncates a full segment, and an
        # access to a mapping beyond the new end would kill this process.
        content = _read_last_segment(file) if sealed is None else memoryview(file.read())
        scan = Scan(content, header.seed, sealed)
        for record in scan:
            if record.offset >= indexed_end and record.body:
                history.add_record(record.body, header.segment_id, record.offset)
                indexed_end = record.end
        if scan.verdict != CORRUPT:
            break
        if attempt + 1 == SCANS_MAX:
            raise CorruptJournal(file.path, scan.bad_offset, scan.reason)
    history.extents[header.segment_id] = Extent(file.stable_path, header.seed, indexed_end)


def _read_last_segment(file: OpenFile) -> memoryview:
    """Read the last segment, or raise OperatorError. Most of it is zeros, which take no memory
    here."""
    try:
        content, error = read_segment(file.stable_path, Disk())
        if error is not None:
            raise error
    except OSError as failure:
        raise OperatorError(f"Cannot read {file.path}: {failure.strerror}.") from None
    return content


def _build_indexes(run: memoryview) -> Iterator[int]:
    """Yield the indexes of the entries of BUILD_KINDS in a record."""
    at, end = 0, len(run)
    while at < end:
        length, kind, _ = slots.HEADER.unpack_from(run, at)
        if kind == slots.ENTRY:
            _, _, _, index, _, _, entry_kind, _, _ = slots.ENTRY_FIELDS.unpack_from(run, at)
            if entry_kind in BUILD_KINDS:
                yield index
        at += slots.padded(length)
