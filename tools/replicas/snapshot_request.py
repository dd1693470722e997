"""Asks a running replica for a snapshot, and waits until it is written.

A replica also takes *interim* snapshots by itself, between its regular ones, to keep the replay
after a crash short. It refuses a request while it writes one, so the request is repeated.
"""

import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

from ...runtime.errors import OperatorError
from ...runtime.protocol.slots import AFTER_INTERIM, CONTROL_SNAPSHOT, CONTROL_STATUS
from ..terminal.progress_bar import progress, waiting
from .admin_client import AdminClient
from .status_file import take_sample

POLL_S = 0.05


def take_snapshot(client: AdminClient, directory: Path | None) -> dict[str, Any]:
    """Ask for a snapshot and wait for it. Raises OperatorError if it fails."""
    started_s = time.monotonic()
    before = _status(client)
    if (started := _request(client)) is None:
        with waiting("waiting for an interim snapshot"):
            while (started := _request(client)) is None:
                time.sleep(POLL_S)
    index: int = started["index"]
    # The progress can be read only from the counters in the replica's directory.
    if directory is None:
        with waiting("writing"):
            status = _wait_for(client, index, lambda: None)
    else:
        with progress("writing", before["file_bytes"], "bytes") as advance:
            status = _wait_for(client, index, lambda: advance(_written(directory)))
    seconds = time.monotonic() - started_s
    return {
        "index": index,
        "bytes": status["file_bytes"],
        "seconds": round(seconds, 3),
        "new": started["new"],
    }


def _request(client: AdminClient) -> dict[str, Any] | None:
    """Request a snapshot, and return the replica's answer, or None while it writes an interim
    snapshot."""
    try:
        return msgspec.json.decode(client.control(CONTROL_SNAPSHOT).body)
    except OperatorError as refusal:
        if AFTER_INTERIM not in str(refusal):
            raise
        return None


def _wait_for(client: AdminClient, index: int, show_progress: Callable[[], None]) -> dict[str, Any]:
    """Return the status once the snapshot of this entry is written."""
    status = _status(client)
    # "index" is the entry of the last finished snapshot, and "running" is the entry of the one
    # being written. The first may be an interim snapshot of the same entry, so it does not prove
    # that ours is done. If ours is neither finished nor running, it has failed.
    while status["index"] < index or status["running"] == index:
        if status["running"] != index:
            reason = status["failure"] or "the replica was restarted meanwhile"
            raise OperatorError(f"The snapshot of entry {index} failed: {reason}.")
        show_progress()
        time.sleep(POLL_S)
        status = _status(client)
    return status


def _status(client: AdminClient) -> dict[str, Any]:
    status: dict[str, Any] = msgspec.json.decode(client.control(CONTROL_STATUS).body)
    return status["snapshot"]


def _written(directory: Path) -> int:
    """The bytes written so far; 0 if that is unknown here."""
    roles = take_sample(directory).roles
    return roles["journal"].counters.get("snapshot_written_bytes", 0) if "journal" in roles else 0
