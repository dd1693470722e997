"""The record of a log's unreadable end, which recovery has dropped: `dropped.json`, next to the
segments.

The log is stored in files called *segments*, one *batch* of entries for each sync. An unreadable,
or *torn*, last batch is usually a write that a crash has interrupted, but it may also be damage to
a batch that was synced.

The replica may have acknowledged the batches there. So `dropped.json` is made durable before they
are dropped, and stays until the replica has learned from its peers whether they were committed
(raft/doubt.py). A replica without peers writes no such file.
"""

import json
from pathlib import Path

from attrs import asdict

from ...raft.doubt import ANY_INDEX, LogEnd
from ..replica.durable_files import replace
from .records import (
    RECORD_HEADER_BYTES,
    SECTOR_BYTES,
    TORN,
    RecordHeader,
    Scan,
    decode_record_header,
    is_blank,
)
from .segments import read_side_file

FILE_NAME = "dropped.json"


def doubted_end(scan: Scan, term: int) -> LogEnd | None:
    """Return how far a torn log may have reached, or None if the dropped part was certainly not
    acknowledged.

    `term` is the newest term in which the replica can have acknowledged anything.
    """
    assert scan.verdict == TORN
    header = decode_record_header(scan.content, scan.bad_offset, scan.seed, scan.bad_offset)
    if header is not None and _is_last_batch(scan, header):
        end = LogEnd(header.last_term, header.last)
    else:
        end = LogEnd(term, ANY_INDEX)
    return end if 0 < end.term <= term else None


def _is_last_batch(scan: Scan, header: RecordHeader) -> bool:
    """Return whether the damaged batch was certainly the last one written.

    A further batch would begin in the sector in which this one ends, so only zeros may follow
    there. The sector must also still hold some of this batch. If it is all zeros, it may have been
    wiped along with several batches.
    """
    end = scan.bad_offset + RECORD_HEADER_BYTES + header.body_bytes
    in_last_sector = scan.content[end - end % SECTOR_BYTES : end]
    return not is_blank(in_last_sector) and is_blank(scan.content[end:])


def read(directory: Path) -> LogEnd | None:
    """Return the recorded end, if there is one."""
    return read_side_file(directory / FILE_NAME, LogEnd)


def write(directory: Path, end: LogEnd) -> None:
    """Record the end durably."""
    replace(directory / FILE_NAME, json.dumps(asdict(end)).encode())
