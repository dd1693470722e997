"""The health of scheduled backups, for `leftfold status` and the metrics.

The process that takes the backups (the *schedule*, tools/backups/schedule.py) records their health
in a file in the replica's directory. The last good backup is the cluster's newest in the store,
whichever replica took it. A schedule that has died writes nothing, so the recorded backup ages
until it is reported as overdue.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
from attrs import asdict, define

from ..terminal.periods import period_text
from .oldest_copies import date_text

RECORD_NAME = "backup.json"
OVERDUE_PERIODS = 2.5
"""The number of periods (`every_s`) without a backup after which a backup is overdue. Two backups
in a row may be nearly two periods apart.
"""


@define
class BackupRecord:
    """The contents of backup.json. Times are Unix timestamps."""

    every_s: int
    since_s: float
    """When backups were first scheduled."""
    last_s: float | None = None
    last_entry: int | None = None
    failures: int = 0
    """This replica's failed attempts since its last success or failure-free period."""
    error: str | None = None
    max_age_s: int | None = None
    """The age at which backups expire, if they do."""
    oldest_s: float | None = None
    """When the cluster's oldest backup was taken."""
    of_other_histories: int = 0
    """How many backups have this cluster's id, but come from a log that has diverged from this
    cluster's (tools/backups/histories.py).
    """

    @classmethod
    def load(cls, directory: Path) -> BackupRecord | None:
        """Load the record from a replica's directory, or return None if no backups are
        scheduled."""
        with suppress(OSError, msgspec.MsgspecError):
            return msgspec.json.decode((directory / RECORD_NAME).read_bytes(), type=cls)
        return None

    def save(self, directory: Path) -> None:
        """Replace the file. Raises OSError."""
        new = directory / f"{RECORD_NAME}.new"
        new.write_bytes(msgspec.json.encode(self))
        new.replace(directory / RECORD_NAME)

    def age_s(self, now_s: float) -> float:
        """The age of the last good backup, or of the schedule if there is none."""
        return max(0.0, now_s - (self.since_s if self.last_s is None else self.last_s))


def backup_status(directory: Path, now_s: float) -> dict[str, Any] | None:
    """Describe the scheduled backups, for `leftfold status --json`."""
    record = BackupRecord.load(directory)
    if record is None:
        return None
    age_s = record.age_s(now_s)
    overdue = age_s > OVERDUE_PERIODS * record.every_s
    oldest_age_s = now_s - record.oldest_s if record.oldest_s else 0
    too_old = bool(record.max_age_s and oldest_age_s > record.max_age_s)
    return asdict(record) | {"age_s": round(age_s), "overdue": overdue, "too_old": too_old}


def backup_lines(status: dict[str, Any] | None) -> Iterator[str]:
    """Yield the result of `backup_status` in human-readable form."""
    if status is None:
        return
    age_s = status["age_s"]
    if age_s < 120:
        age = f"{age_s} s"
    elif age_s < 7_200:
        age = f"{age_s // 60} min"
    else:
        age = f"{age_s // 3_600} h"
    last = f"last {age} ago, up to entry {status['last_entry']}"
    if status["last_s"] is None:
        last = f"none yet, scheduled for {age}"
    yield f"backups: {last}{'; OVERDUE' if status['overdue'] else ''}"
    if status["max_age_s"] and status["oldest_s"]:
        period, date = period_text(status["max_age_s"]), date_text(status["oldest_s"])
        late = "; OVERDUE, it stays until a newer one is verified" if status["too_old"] else ""
        yield f"backups expire after {period}: the oldest dates from {date}{late}"
    if count := status["of_other_histories"]:
        yield (
            f"backups of ANOTHER HISTORY with this cluster's id: {count}; if it has lost its data, "
            "stop it and restore"
        )
    if status["failures"]:
        yield f"backups FAIL (attempts: {status['failures']}): {status['error']}"
