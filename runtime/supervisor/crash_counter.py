"""Counts how often one command has crashed the logic process. After the third crash, the replica is
*parked*: it refuses to start.

The logic process applies the log to the actors. A command's *position* is a dict with the `index`
of its entry, its `ordinal` within that entry, and the id of its `message`, which is 0 for a change
of the app's build.

The count is in the file `crashes.json`. After each crash the replica restarts and applies the
command again, so without a limit it would restart forever. A replica stays parked until the
operator decides to skip the command, or to remove a cause outside the app's code and retry. A fixed
handler does not help, since each entry is applied by the build that the log names for it.
"""

import json
import signal
from pathlib import Path
from typing import Any

from ..errors import EXIT_OUT_OF_MEMORY, OperatorError
from .stalls import message_name

CRASHES_MAX = 3


def count(directory: Path, position: dict[str, Any], status: int = 0) -> str | None:
    """Count a crash in the command at `position`. Return a message if the replica must be parked."""
    position = position | {"status": status}
    record = _read(directory)
    times = 1
    if record is not None:
        is_same_command = all(record.get(key) == position[key] for key in ("index", "ordinal"))
        if is_same_command:
            times = int(record["times"]) + 1
    _path(directory).write_text(json.dumps(position | {"times": times}))
    return _parked_message(position) if times >= CRASHES_MAX else None


def refuse_if_parked(directory: Path) -> None:
    """Raise OperatorError if the replica is parked and the operator has not decided yet."""
    record = _read(directory)
    if record is not None and record["times"] >= CRASHES_MAX:
        raise OperatorError(_parked_message(record))


def forget(directory: Path) -> None:
    """Reset the count, because the operator has decided."""
    _path(directory).unlink(missing_ok=True)


def note_ready(directory: Path, applied: int) -> None:
    """Reset the count if the replica has applied the command without a crash."""
    record = _read(directory)
    if record is not None and record["times"] < CRASHES_MAX and record["index"] <= applied:
        forget(directory)


def memory_cause(status: int) -> str:
    """Describe how a process with this exit status has ended, if that points to a lack of memory.
    Otherwise return ""."""
    if status == -signal.SIGKILL:
        return "was killed, probably for lack of memory,"
    return "ran out of memory" if status == EXIT_OUT_OF_MEMORY else ""


def _parked_message(position: dict[str, Any]) -> str:
    where = f"{position['index']}.{position['ordinal']}"
    if cause := memory_cause(position.get("status", 0)):
        what = message_name(position) if position["message"] else "a change of build"
        return (
            f"Parked: at {where} ({what}), the logic process {cause} {CRASHES_MAX} times. Give the replica more "
            f"memory, and start it with --retry. Use --skip {where} only if that command alone needs too much: "
            "otherwise the next one parks the replica again."
        )
    if not position["message"]:
        return (
            f"Parked: entry {position['index']}, which activates another build of the app, crashed the logic process "
            f"{CRASHES_MAX} times. Start with --retry if there was too little memory, or start all replicas with the old "
            f"code and --skip {where}."
        )
    return (
        f"Parked: the command at {where} ({message_name(position)}) crashed the logic process {CRASHES_MAX} times. "
        f"Start each parked replica with --skip {where}. A fixed handler applies only to later commands; "
        "start with --retry only if the cause was outside the app's code, such as a library or too little memory."
    )


def _path(directory: Path) -> Path:
    return directory / "crashes.json"


def _read(directory: Path) -> dict[str, Any] | None:
    try:
        record: dict[str, Any] = json.loads(_path(directory).read_text())
    except OSError, ValueError:
        return None
    return record
