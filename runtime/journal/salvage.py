"""Salvage of a damaged journal, for a replica whose peers can send it the lost entries.

Such a replica may drop the entries from the damage on, because the leader has them. But it must
still know what it has promised to the others:

    acknowledged entries   It cannot have acknowledged more than its log once had, so it must know
                           the last index and term before the damage.
    term and vote          It must know them exactly, or it could vote twice in one term.

Both are read from the records after the damage. A HARD_STATE is the part of a record that stores
term and vote. If the last one may be unreadable (for example, because the very last batch is
damaged), the journal is not salvaged, and the replica must join the cluster again under a new id.

The result is a *note*: the file `damaged.json` next to the *segments*, which are the log's files.
The note is durable before any segment is changed. If there is more damage later, the file is
updated. Until Raft has repaired the replica, it neither votes nor acknowledges entries
(raft/repair.py); then the file is removed. A replica without peers does not start with a damaged
journal, and reports file and offset. The file is also written when the leader reveals that a
dropped batch had been acknowledged.

Every initial member of a new multi-replica cluster starts with such a file, all zeros, because its
directory could also be empty as a result of someone deleting the journal.
"""

import json
from collections.abc import Sequence
from pathlib import Path

from attrs import Factory, asdict, define, evolve, frozen

from ...actors.protocol.slot_layout import EntryKind
from ..protocol import slots
from ..replica.durable_files import replace
from .log_index import Inconsistent, LogIndex
from .records import BLOCK_BYTES, Record, Scan, SegmentHeader, is_blank, records_after
from .segments import Disk, read_segment, read_side_file
from .vote_copy import Vote, votes_in

NOTE_NAME = "damaged.json"


@frozen
class Note:
    """The location of the damage, the log's last entry before it, and the newest term and vote."""

    file: str
    offset: int
    last: int
    last_term: int
    term: int
    voted_for: int

    @classmethod
    def read(cls, directory: Path) -> Note | None:
        """Read the note next to the segments, if there is one."""
        return read_side_file(directory / NOTE_NAME, cls)

    def write(self, directory: Path) -> None:
        """Write the note durably. It replaces an older one."""
        replace(directory / NOTE_NAME, json.dumps(asdict(self)).encode())

    def with_older(self, older: Note | None) -> Note:
        """Combine this note with an older one whose damage is not repaired yet."""
        if older is None:
            return self
        if not older.last_term:
            # The older note does not know what the log once had, as at a first start, so the
            # combined note does not either. Only a vote cast since then shows that the log was
            # empty.
            return self if self.voted_for else evolve(self, last=0, last_term=0)
        last_term, last = max((self.last_term, self.last), (older.last_term, older.last))
        term, voted_for = max((self.term, self.voted_for), (older.term, older.voted_for))
        return Note(self.file, self.offset, last, last_term, term, voted_for)


NOTHING_KNOWN = Note("", 0, 0, 0, 0, 0)


@define
class Salvage:
    """The result of a pass over the segments of a log, from the oldest on."""

    log_index: LogIndex
    """The index of the entries before the damage."""
    at: int = 0
    """The position of the damaged segment in the list of segments."""
    end: int = BLOCK_BYTES
    """The offset in that segment up to which it is intact."""
    note: Note | None = None
    """The note to write, or None if term and vote are unknown."""
    is_torn: bool = False
    """Whether the log's end is unreadable too, so that it may have reached beyond the note."""
    configurations: list[tuple[int, bytes]] = Factory(list[tuple[int, bytes]])
    """The index and the body of each readable change of members, before and after the damage."""


def salvage(
    segments: Sequence[tuple[Path, SegmentHeader]], log_index: LogIndex, disk: Disk
) -> Salvage:
    """Index the records before the damage, and read term, vote and last entry from the later
    ones."""
    result = Salvage(log_index)
    later_records: list[Record] = []
    # The records before the damage are indexed. The readable ones after it go into `later_records`.
    has_reached_damage = False
    for at, (path, header) in enumerate(segments):
        # The next segment's header records where this segment's records end. For the last segment
        # that is unknown, so it always counts as damaged after its last good record.
        sealed = segments[at + 1][1].sealed if at + 1 < len(segments) else None
        content, _ = read_segment(path, disk)
        if not has_reached_damage:
            continues_log = (
                header.first == log_index.last + 1 and header.last_term == log_index.last_term
            )
            result.at, result.end = at, BLOCK_BYTES
            scan = Scan(content, header.seed, sealed)
            for record in scan if continues_log else ():
                try:
                    log_index.fold(record.body, header.segment_id, record.offset)
                    log_index.check()
                except Inconsistent:
                    break
                result.end = record.end
            has_reached_damage = result.end != sealed
        if has_reached_damage:
            start = result.end if result.at == at else BLOCK_BYTES
            readable = list(records_after(content[:sealed], header.seed, start))
            later_records.extend(readable)
            if sealed is None:
                result.is_torn = not readable or not is_blank(content[readable[-1].end :])
    result.note = _note(result, segments, later_records)
    result.configurations = _configurations(log_index, later_records)
    return result


def _configurations(intact: LogIndex, later_records: Sequence[Record]) -> list[tuple[int, bytes]]:
    """Return the changes of members that no later record has truncated or overwritten."""
    changes = list(intact.configurations)

    def truncate(index: int) -> None:
        while changes and changes[-1][0] >= index:
            changes.pop()

    for record in later_records:
        for kind, _, slot in slots.slots_of(record.body):
            if kind == slots.TRUNCATE:
                _, _, _, index = slots.TRUNCATE_FIELDS.unpack_from(slot)
                truncate(index)
            elif kind == slots.ENTRY:
                entry = slots.unpack_entry(slot)
                truncate(entry.index)
                if entry.kind == EntryKind.CONFIGURATION:
                    changes.append((entry.index, bytes(slot[slots.ENTRY_HEADER_BYTES :])))
    return changes


def _note(
    result: Salvage, segments: Sequence[tuple[Path, SegmentHeader]], later_records: Sequence[Record]
) -> Note | None:
    """Make the note from the records after the last gap, which must include a HARD_STATE."""
    newest_vote: Vote | None = None
    previous_end = -1
    for record in later_records:
        # A record should follow the previous one directly, or be the first of its segment. If not,
        # unreadable bytes precede it, and they may have held a newer term or vote.
        if record.offset not in (previous_end, BLOCK_BYTES):
            newest_vote = None
        previous_end = record.end
        for vote in votes_in(record.body):
            newest_vote = vote
    if newest_vote is None:
        return None
    path, _ = segments[result.at]
    return Note(
        str(path), result.end, later_records[-1].last, later_records[-1].last_term, *newest_vote
    )
