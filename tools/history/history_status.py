"""How far back a replica's history reaches, for `leftfold status`. It is read from the directory, so
the replica need not run."""

from collections.abc import Iterator
from pathlib import Path

from ...runtime.errors import OperatorError
from ...runtime.replica.config import MIB, NS_PER_S
from ...runtime.replica.identity import load_identity
from ..replicas.oldest_copies import date_text
from .older_files import list_history


def history_status(replica: Path) -> dict[str, int] | None:
    """The first entry that can be inspected, its time, and the size of the files that are kept only
    for that. None while the log is empty, or if it cannot be read."""
    try:
        files = list_history(replica, load_identity(replica))
    except OperatorError:
        return None
    if not files.starts or not files.starts[0].time_ns:
        return None
    start = files.starts[0]
    return {
        "first_index": max(1, start.index),
        "begins_s": start.time_ns // NS_PER_S,
        "bytes": files.size_bytes,
    }


def history_lines(status: dict[str, int] | None) -> Iterator[str]:
    """The result of `history_status` in human-readable form."""
    if status is None:
        return
    first = status["first_index"]
    reach = "complete, from" if first == 1 else f"back to entry {first},"
    size = f"; {status['bytes'] / MIB:.1f} MiB beyond the journal" if status["bytes"] else ""
    yield f"history: {reach} {date_text(status['begins_s'])}{size}"
