"""The record of an unreadable last batch that recovery has dropped: `dropped.json`, next to the
segments.

The replica may have acknowledged that batch. The file is durable before the batch is dropped, and
stays until the peers have decided the question (raft/doubt.py). A replica without peers has none.
"""

import json
from pathlib import Path

from attrs import asdict

from ...raft.doubt import ANY_INDEX, LogEnd
from ..replica.durable_files import replace
from .records import RecordHeader

FILE_NAME = "dropped.json"


def doubted_end(header: RecordHeader | None, term: int) -> LogEnd | None:
    """Return how far the log may have reached with a dropped batch, or None if it was certainly not
    acknowledged.

    `header` is None if it is unreadable too. `term` is the newest term that is stored twice; the
    replica has acknowledged nothing in a later one.
    """
    end = LogEnd(term, ANY_INDEX) if header is None else LogEnd(header.last_term, header.last)
    return end if 0 < end.term <= term else None


def read(directory: Path) -> LogEnd | None:
    """Return the recorded end, if there is one."""
    try:
        return LogEnd(**json.loads((directory / FILE_NAME).read_bytes()))
    except FileNotFoundError:
        return None


def write(directory: Path, end: LogEnd) -> None:
    """Record the end durably."""
    replace(directory / FILE_NAME, json.dumps(asdict(end)).encode())
