"""Which history a log or a backup belongs to.

If all data directories are lost, the usual config starts an empty cluster under the old cluster id.
The old log and the new log then have the same cluster id but nothing else in common: they are two
*histories*, whose backups must not be mixed. So each history has a random id, which is stored in
the log itself (actors/protocol/build_record.py), at the entry `HistoryId.since`. A member that
rejoins with an empty directory gets the id with the log or a snapshot.

Before cluster version 11, logs had no such id. A backup without an id can only belong to a history
that got its id after the backup's last entry. That rules out every history that has had an id from
its beginning.
"""

from contextlib import suppress

from attrs import frozen

from ...actors.errors import SnapshotRefused
from ...actors.protocol.build_record import BuildRecord, HistoryId
from ...actors.snapshot.format import read_header
from ...runtime.errors import OperatorError
from ..history.log_reader import History
from ..history.start_point import snapshot_content


@frozen
class Lineage:
    """A log that ends at entry `last`, and the id of its history if it has one."""

    last: int
    history: HistoryId | None = None

    def may_share_history(self, other: Lineage) -> bool:
        """Return False if the two logs are known to belong to different histories."""
        if self.history and other.history:
            return self.history == other.history
        if self.history:
            return other.last < self.history.since
        return other.history is None or self.last < other.history.since


def lineage_of(log: History) -> Lineage:
    """Read the id without a replay. Raises OperatorError if no snapshot or entry is readable."""
    after, stored = _newest_stored_id(log)
    if stored is not None:
        return Lineage(log.last, stored)
    for entry, body in log.build_entries():
        record = BuildRecord.read(bytes(body))
        if entry.index > after and record is not None and record.history_id:
            return Lineage(log.last, HistoryId(record.history_id.hex(), entry.index))
    return Lineage(log.last)


def _newest_stored_id(log: History) -> tuple[int, HistoryId | None]:
    """The index of the newest snapshot with an intact header, and the id in it."""
    for index, file in sorted(log.snapshots.items(), reverse=True):
        with suppress(OperatorError, SnapshotRefused):
            return index, read_header(snapshot_content(file, log.identity, index)).history or None
    # Only the first id in a log takes effect, and the start of this log is gone. An id in a later
    # entry may be another leader's ineffective proposal.
    if log.first > 1:
        raise OperatorError(
            f"{log.directory} has no intact snapshot, and its log begins at entry {log.first}: "
            "use another replica's directory, or another backup."
        )
    return 0, None
