"""The date of a replica's oldest copy of deleted data, for `leftfold status`.

Data that the app has deleted lives on in old log entries, snapshots and the like. With
`--forget-after`, a replica removes all such copies within that period. The consensus process finds
the oldest copy, and the `Keeper` that holds it
(runtime/consensus/compaction/forgetting_schedule.py). The backups' oldest copy is in
backup_record.py.
"""

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

from ...runtime.protocol.oldest_copy import Keeper
from ..terminal.periods import period_text

REMEDIES = {
    Keeper.STATE: "the leader's next removal of old data should delete it",
    Keeper.SNAPSHOT: "two more snapshots replace it",
    Keeper.LOG: "two more snapshots replace it",
    Keeper.EXPORTER: "run it, or release its hold with `leftfold streams`",
    Keeper.PARKED_TIMER: "retry or discard it with `leftfold parked`, or a job with `leftfold jobs`",
    Keeper.DROPPED_ITEM: "retry or discard it with `leftfold parked --dropped` or `--dropped-timers`",
    Keeper.GIVEN_UP_EFFECT: "retry or discard the oldest with `leftfold effects --given-up`",
    Keeper.ABSENT_MEMBER: "start it, or remove it and delete its directory",
    Keeper.KEPT_STATE: "delete it with `leftfold kept --discard`",
    Keeper.STALLED_LOG: "forgetting needs a leader, room on its disk and cluster version 7",
}


def date_text(time_s: float) -> str:
    """A Unix time, in this machine's time zone."""
    return f"{datetime.fromtimestamp(time_s, UTC).astimezone():%Y-%m-%d %H:%M:%S %Z}"


def forgetting_lines(status: dict[str, Any] | None) -> Iterator[str]:
    """Yield consensus's report on forgetting as lines, with a remedy for each keeper if forgetting
    is overdue.
    """
    if status is None:
        return
    period, date = period_text(status["period_s"]), date_text(status["oldest_copy_s"])
    yield f"forgets after {period}: the oldest copy of deleted data dates from {date}"
    for cause in (status, *status.get("also_kept_by", ())) if status["overdue"] else ():
        keeper, detail = cause["kept_by"], cause["detail"] and f" ({cause['detail']})"
        remedy = next((text for kind, text in REMEDIES.items() if kind.label == keeper), "")
        yield f"forgetting is OVERDUE, held back by: {keeper}{detail}; {remedy}"
