"""Finds the entry that `leftfold restore --to` means, in the backup or else in a later log.

The operator gives a *moment*: an entry's index, or a time. A *later log* is that of a surviving
data directory or a newer backup (later_logs.py). A restore never stops short of the moment: if no
log is known to reach it, the restore fails, and names the latest point that some log does reach.
"""

from datetime import datetime

from ...runtime.errors import OperatorError
from ...runtime.replica.start_options import StartOptions
from ..history.log_reader import History
from ..history.moment import NS_PER_S, index_at, time_ns_of, time_text
from .later_logs import LaterLogs
from .series import local_text


def index_in_backup(backup: History, moment: int | datetime | None) -> int:
    """Return the backup's last entry up to this moment, or its very last for None. Raises
    OperatorError if the backup begins later.
    """
    first = max(1, backup.earliest or 0)
    if backup.earliest is None or backup.last < first:
        raise OperatorError(
            f"{backup.directory} holds no entry that could be restored: use another backup."
        )
    index = backup.last if moment is None else index_at(backup, moment)
    if index < first:
        raise OperatorError(
            f"The backup cannot be restored to entry {index}: it holds {first} to {backup.last}."
        )
    return min(index, backup.last)


def reach(logs: LaterLogs, moment: int | datetime, taken: datetime) -> None:
    """Move the restored point into a later log if the backup ends before the moment. `taken` is
    when the backup was taken. Raises OperatorError if no log reaches the moment.
    """
    backup = logs.backup
    if logs.index < backup.last or moment == backup.last:  # The moment is within the backup.
        return
    # A backup that was taken after the moment covers it, even if its last entry is earlier: the
    # cluster may have been idle in between.
    is_covered = isinstance(moment, datetime) and moment <= taken
    # The furthest point that any log reaches, for the error message.
    latest, latest_index = backup, backup.last
    for log in logs.continuations(moment):
        # Skip a log that cannot be replayed at all, or only from a point after the moment.
        if log.earliest is None or _is_before(moment, log, max(1, log.earliest)):
            continue
        index = index_at(log, moment)
        # With several replicas, uncommitted entries may have been replaced by another leader's.
        last_trusted = log.committed if _has_peers(log) else log.last
        # `index` is this log's last entry up to the moment. If the log ends there, the cluster may
        # have had further entries before the moment. That is ruled out only if the moment names
        # that very entry, or if the backup covers the moment anyway.
        is_complete = index < log.last or index == moment or is_covered
        if index <= last_trusted and is_complete:
            if index > backup.last:
                logs.restore_from(log, index)
            return
        if last_trusted > latest_index:
            latest, latest_index = log, last_trusted
    if is_covered and latest is backup:
        return
    wanted = f"entry {moment}" if isinstance(moment, int) else local_text(moment)
    ends = time_text(time_ns_of(latest, latest_index))
    raise OperatorError(
        f"No log here is known to reach {wanted}. The latest point within reach is entry "
        f"{latest_index}, of {ends}: restore it with --to {latest_index}. To go further, name a "
        "surviving data directory with --later."
    )


def _is_before(moment: int | datetime, log: History, index: int) -> bool:
    if isinstance(moment, int):
        return moment < index
    return moment.timestamp() * NS_PER_S < time_ns_of(log, index)


def _has_peers(log: History) -> bool:
    """Return whether the log's replica may have been one of several."""
    identity = log.identity
    is_member = identity.joining or len(identity.founders) > 1 or log.log_index.configurations
    return bool(is_member or StartOptions.load(log.directory).peer_address)
