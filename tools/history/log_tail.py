"""Follows the log of a running replica: adds to a `History` what was written since it was opened.

Only the new records are read, so a call costs next to nothing while the replica is idle. Afterwards
`History.committed` says how far the entries are final. Later ones may still be overwritten.

The log is a sequence of files called *segments*, and a *record* in a segment is one batch of
entries (log_reader.py).
"""

import os

from attrs import evolve

from ...runtime.journal.reader import Extent
from ...runtime.journal.records import (
    BLOCK_BYTES,
    RECORD_HEADER_BYTES,
    crc_of,
    decode_record_header,
)
from ...runtime.journal.segments import list_segments, read_header
from ...runtime.replica.acknowledged import Acknowledged
from ...runtime.replica.identity import load_identity
from .log_reader import History
from .open_files import OpenFile

TRIMMED = "the replica has trimmed its log"


class LogReplaced(Exception):
    """The directory's log does not continue the opened one, which must be opened again."""


def read_on(history: History) -> None:
    """Add the records that the replica has written since the last read. Raises LogReplaced."""
    if load_identity(history.directory) != history.identity:
        raise LogReplaced("the directory holds another replica now")
    # `acknowledged` names an entry, which the log is sure to have only if it is read afterwards.
    acknowledged = Acknowledged.read(history.directory)
    # A segment is complete once it has a successor, so list them before reading it.
    listed = dict(list_segments(history.directory / "journal"))
    newest = max(history.segments, default=0)
    if newest:
        _read_records(history, newest)
    try:
        for segment_id, path in listed.items():
            if segment_id > newest:
                _add_segment(history, segment_id, OpenFile.open(path))
                _read_records(history, segment_id)
    except FileNotFoundError:
        raise LogReplaced(TRIMMED) from None
    has_successor = max(listed, default=0) > newest
    if newest and not has_successor and _is_removed(history.segments[newest]):
        raise LogReplaced("the replica has replaced the end of its log")
    history.acknowledged = acknowledged


def close_removed(history: History, index: int) -> None:
    """Close the segments that the replica has removed, if they have no entry after `index`. While a
    removed file is open, it takes up space, and keeps data that should be erased."""
    for segment_id in list(history.segments)[:-1]:
        following = history.headers[segment_id + 1]
        if following.first > index + 1 or not _is_removed(history.segments[segment_id]):
            break
        del history.segments[segment_id], history.headers[segment_id], history.extents[segment_id]
        first = following.first
        history.log_index.forget_segments_before(segment_id + 1, first, following.last_term)
        history.build_indexes = {each for each in history.build_indexes if each >= first}


def _is_removed(file: OpenFile) -> bool:
    try:
        return not os.path.samestat(file.path.stat(), os.fstat(file.descriptor))
    except FileNotFoundError:
        return True


def _add_segment(history: History, segment_id: int, file: OpenFile) -> None:
    identity, previous = history.identity, history.extents.get(segment_id - 1)
    block = file.read(BLOCK_BYTES)
    header = read_header(file.path, block, segment_id, identity.cluster_id, identity.replica_id)
    if header.restarts_log:
        raise LogReplaced("the replica has received a snapshot")
    if previous is None:
        raise LogReplaced(TRIMMED)
    # `sealed` is where the previous segment's records end, which must be where our reading ended.
    if header.sealed != previous.end:
        raise LogReplaced("the replica has rewritten its last batch after a crash")
    history.segments[segment_id], history.headers[segment_id] = file, header
    history.extents[segment_id] = Extent(file.stable_path, header.seed, BLOCK_BYTES)


def _read_records(history: History, segment_id: int) -> None:
    """Index the new records of a segment. Stop at an invalid record, which is still being written.
    Also stop at a record without a body, since the next batch overwrites such a mark."""
    file, extent = history.segments[segment_id], history.extents[segment_id]
    offset = extent.end
    while True:
        head = memoryview(file.read(RECORD_HEADER_BYTES, offset))
        header = decode_record_header(head, 0, extent.seed, offset)
        if header is None or not header.body_bytes:
            break
        body = memoryview(file.read(header.body_bytes, offset + RECORD_HEADER_BYTES))
        if len(body) != header.body_bytes or crc_of(body) != header.body_crc:
            break
        history.add_record(body, segment_id, offset)
        offset += RECORD_HEADER_BYTES + header.body_bytes
    history.extents[segment_id] = evolve(extent, end=offset)
