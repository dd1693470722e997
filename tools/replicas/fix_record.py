"""The state of a replica's FIX acceptor, for `leftfold status` and the metrics.

The acceptor is the process that serves FIX connections, and its *members* are the counterparties
that log on to it. The acceptor replaces a file in the replica's directory every second. An acceptor
that is dead or stuck writes nothing, so a file older than `STALE_S` means that the acceptor is
down.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
from attrs import asdict, define

from ..terminal.plurals import counted

FIX_RECORD_NAME = "fix.json"
RECORD_S, STALE_S = 1.0, 10.0
NAMES_SHOWN = 8
COUNTERS = {
    "received": "FIX messages from members.",
    "sent": "FIX messages to members, resent ones included.",
    "logons": "Logons that were accepted.",
    "refused": "Connections that sent data but failed to log on.",
    "garbled": "Messages that were skipped for a wrong length, checksum or syntax.",
    "invalid": "Messages that failed validation.",
    "failed": "FIX commands that failed with an error other than Rejected.",
    "rejected_by_member": "Rejects that members sent.",
    "forgotten": "Resend requests for messages that are no longer kept.",
    "throttled": "How often a member exceeded its rate.",
    "unlogged": "Messages that could not be written to the message log.",
}


@define
class FixRecord:
    """The contents of fix.json."""

    written_s: float
    """A Unix timestamp; 0 once the acceptor has stopped."""
    address: str
    members: list[str]
    """The members that are logged on."""
    counters: dict[str, int]

    def save(self, directory: Path) -> None:
        """Replace the file. Raises OSError."""
        new = directory / f"{FIX_RECORD_NAME}.new"
        new.write_bytes(msgspec.json.encode(self))
        new.replace(directory / FIX_RECORD_NAME)


def fix_status(directory: Path, now_s: float) -> dict[str, Any] | None:
    """Describe the replica's acceptor for `leftfold status --json`, or return None if it has
    none."""
    with suppress(OSError, msgspec.MsgspecError):
        record = msgspec.json.decode((directory / FIX_RECORD_NAME).read_bytes(), type=FixRecord)
        is_up = now_s - record.written_s < STALE_S
        counters = dict.fromkeys(COUNTERS, 0) | record.counters
        members = record.members if is_up else []
        return asdict(record) | {"up": is_up, "members": members, "counters": counters}
    return None


def fix_lines(status: dict[str, Any] | None) -> Iterator[str]:
    """Yield the result of `fix_status` in human-readable form."""
    if status is None:
        return
    members: list[str] = status["members"]
    names = ", ".join(members[:NAMES_SHOWN]) + (", ..." if len(members) > NAMES_SHOWN else "")
    state = f"{counted(len(members), 'member')} logged on" if status["up"] else "DOWN"
    yield f"FIX on {status['address']}: {state}{f' ({names})' if names else ''}"
