"""How far back a replica's history reaches, for `leftfold status`. It is read from the directory, so
the replica need not run."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

from ...runtime.errors import OperatorError
from ...runtime.replica.config import MIB, NS_PER_S
from ...runtime.replica.identity import load_identity
from ..replicas.kept_record import kept_lines
from ..replicas.oldest_copies import date_text
from ..terminal.plurals import counted
from .older_files import list_history

KEPT_SHOWN_MAX = 3


def history_status(replica: Path) -> dict[str, int] | None:
    """Return the first entry that can be inspected, its time, and the size of the files that are
    kept only for such inspection. Return None while the log is empty, or if it cannot be read."""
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


def past_lines(history: dict[str, int] | None, kept: list[dict[str, Any]]) -> Iterator[str]:
    """Yield the results of `history_status` and `kept_status` as lines for people.

    `kept` describes the *kept states*: the copies of the state that a replica keeps from just
    before each recent release (kept_record.py).
    """
    if history is not None:
        first, size_mib = history["first_index"], history["bytes"] / MIB
        reach = "complete, from" if first == 1 else f"back to entry {first},"
        size = f"; {size_mib:.1f} MiB beyond the journal" if size_mib else ""
        yield f"history: {reach} {date_text(history['begins_s'])}{size}"
    yield from kept_lines(kept[-KEPT_SHOWN_MAX:])
    if older := kept[:-KEPT_SHOWN_MAX]:
        yield f"kept: {counted(len(older), 'older state')}, which `leftfold kept` lists"
