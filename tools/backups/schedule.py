"""When a backup is due, and on which replica.

Every replica runs this schedule, and they usually share one *store* (a folder or a bucket). Time is
divided into periods, the same on all machines. A replica takes a backup when its slot in a period
has begun and the store has none for that period. Followers go first, in order of id, and the leader
last, so with a shared store the leader only acts if no follower did. There is no lock, so replicas
that start together may each take one.

A replica that is not serving takes no backup, nor does a follower whose disk is full, since its
stale state would take the place of a newer backup. Backups that reach their maximum age are removed
in any case.

A cluster that has lost all its data may start empty under its old id. Its new log is then another
*history* (histories.py). Only backups of the replica's own history count, and the replica warns of
backups of other histories as soon as it serves.

`run` calls `poll` in a loop, and each poll has two parts. `_expire_if_due` removes the backups that
have reached the maximum age. `_take_if_due` checks the replica's health, its slot and the store, in
that order, and then takes the backup. Both write what they find to a `BackupRecord` in the
replica's directory, from which status and metrics report on backups.
"""

import time
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import NoReturn

from attrs import define, field

from ...runtime.errors import OperatorError
from ...runtime.replica.identity import Identity, load_identity
from ..history.log_reader import open_history
from ..replicas.backup_record import BackupRecord
from ..replicas.health import health_of
from ..terminal.log_lines import time_text
from .histories import Lineage, lineage_of
from .series import (
    Retention,
    StoredBackup,
    backups_among,
    dates_of,
    other_histories_warning,
    split_own,
)
from .stores import Store

FOLLOWER_SLOTS = 7
"""Followers have the slots 0 to 6, by id, and the leader has slot 7."""
SLOTS = 30
"""The number of time slots in a period: with 1h, each replica gets a two-minute head start."""
POLL_S = 1.0
RETRY_S = 300.0
ELECTION_S = 10.0
"""How long a replica may be out of service before that deserves a warning."""


class UnverifiedBackup(OperatorError):
    """A backup was stored, but its replay did not finish, or differs from what clients received."""


@define
class Schedule:
    """Calls `take` when a backup of this directory is due."""

    directory: Path
    store: Store
    every_s: int
    take: Callable[[], int]
    """Returns the last entry of the new backup."""
    warn: Callable[[str], None]
    retention: Retention = field(factory=Retention)
    _expiry_checked_s: float | None = field(default=None, init=False)
    """When the store was last checked for backups of the maximum age."""
    _done_period: int | None = field(default=None, init=False)
    """The last period that is known to have a backup."""
    _failed_period: int | None = field(default=None, init=False)
    """The period of the last attempt, if it has failed."""
    _served_s: float | None = field(default=None, init=False)
    """When the replica was last known to serve; None before the first poll."""
    _record: BackupRecord | None = field(default=None, init=False)
    """What status and metrics show about backups; None until `_record_at` has loaded it."""
    _settled: tuple[Identity, Lineage] | None = field(default=None, init=False)
    """The cached result of `_lineage`, with the identity that the directory had at the time."""
    _other_histories_count: int | None = field(default=None, init=False)
    """The number of backups of other histories at the last look at the store; None before the
    first.
    """

    def start(self, now_s: float) -> None:
        """Check the directory and the store now, not when a backup is due. Raises OperatorError."""
        load_identity(self.directory)
        try:
            stored = self._cluster_backups()
        except OperatorError as error:
            self._record_failure(error, now_s)
            raise
        with suppress(OperatorError):  # The replica may be about to repair its log.
            own, _ = split_own(stored, self._lineage().history)
            self._record_newest(own, now_s)
        self._save(now_s)

    def announcement(self, now_s: float) -> str:
        """Say when the next backup is due, given the replica's present role. Call `start` first."""
        try:
            health = health_of(self.directory)
        except OperatorError:  # The replica has never run. `poll` reports that if it lasts.
            health = None
        if health is None or not health.is_serving:
            return "The replica is not serving: backups begin once it is."
        period, last_s = now_s // self.every_s, self._record_at(now_s).last_s
        if last_s is not None and last_s // self.every_s == period:
            period += 1
        replica_id = load_identity(self.directory).replica_id
        due_s = period * self.every_s + self._offset_s(replica_id, health.is_leader)
        if due_s <= now_s:
            return "The next backup is due now."
        return f"The next backup is due at {time_text(due_s)}."

    def run(self) -> NoReturn:
        """Run until the process is interrupted, whatever fails."""
        while True:
            time.sleep(self.poll(time.time()))

    def poll(self, now_s: float) -> float:
        """Take a backup if one is due, and return the seconds until the next check."""
        self._expire_if_due(now_s)
        try:
            self._take_if_due(now_s)
        except UnverifiedBackup as error:  # Another attempt would store the same again.
            self._record_failure(error, now_s)
            self._done_period = self._failed_period  # `_record_failure` has set the current period.
            self.warn(str(error))
        except OperatorError as error:
            self._record_failure(error, now_s)
            retry_s = min(RETRY_S, self.every_s / 4)
            # `poll` also removes old backups, which takes a check every half margin (see
            # `_expire_if_due`). The margin is 0 if backups have no maximum age.
            if self.retention.margin_s:
                retry_s = min(retry_s, self.retention.margin_s / 2)
            self.warn(f"The backup failed, and will be retried in {retry_s:g} s. {error}")
            return retry_s
        return min(POLL_S, self.every_s / SLOTS)

    def _expire_if_due(self, now_s: float) -> None:
        """Remove this history's backups that have reached the maximum age. They count as too old
        `margin_s` early, so a check every half margin removes them in time."""
        retention, checked_s = self.retention, self._expiry_checked_s
        if retention.max_age_s is None:
            return
        # A negative interval means that the clock was set back, and must not put the check off.
        if checked_s and 0 <= now_s - checked_s < retention.margin_s / 2:
            return
        self._expiry_checked_s = now_s
        now = datetime.fromtimestamp(now_s, UTC)
        try:
            lineage = self._lineage()
            stored, _ = split_own(self._cluster_backups(), lineage.history)
            for backup in retention.too_old(stored, now):
                # A log without a history id may be a new, empty one that is about to get its id. It
                # must not expire the lost cluster's backups, which go beyond its own end.
                is_own = lineage.history or backup.last <= lineage.last
                if is_own and self.store.remove(backup.name):
                    stored.remove(backup)
            self.store.remove_unfinished(now_s - retention.max_age_s + retention.margin_s)
        except OperatorError as error:
            self.warn(f"Backups that are too old could not be removed. {error}")
            return
        self._record_at(now_s).oldest_s = min(dates_of(stored, now)).timestamp() if stored else None
        self._save(now_s)

    def _take_if_due(self, now_s: float) -> None:
        """Take a backup if this replica's slot has begun and the period has none. Raises
        OperatorError if that fails, or if the replica is in no state to take one."""
        period = int(now_s // self.every_s)
        # The replica's health is not checked once a period has its backup. So `_served_s` keeps
        # advancing here, or that unchecked time would count as an outage.
        if period == self._done_period or self._served_s is None:
            self._served_s = now_s
        if period == self._done_period:
            return
        identity, health = load_identity(self.directory), health_of(self.directory)
        if not health.is_serving:
            if now_s - self._served_s < ELECTION_S:
                return
            raise OperatorError(
                f"The replica is not serving ({health.description}): see `leftfold status "
                f"{self.directory}`."
            )
        self._served_s = now_s
        if health.declines_entries:
            raise OperatorError(
                "This follower's disk is full, so its log is out of date. Free some space; until "
                "then, backups are left to the other replicas."
            )
        is_due = now_s % self.every_s >= self._offset_s(identity.replica_id, health.is_leader)
        # Look at the store once even before a backup is due, to warn early of other histories.
        has_surveyed = self._other_histories_count is not None
        if not is_due and has_surveyed:
            return
        stored = self._survey(now_s)
        if not is_due:
            return
        record = self._record_at(now_s)
        has_backup = any(backup.taken.timestamp() // self.every_s == period for backup in stored)
        if not has_backup:
            last_entry = self.take()
            record.last_s, record.last_entry = now_s, last_entry
            self._failed_period = None
            # Expiry spares the newest backup. That is now another one, so check again at once.
            self._expiry_checked_s = None
        # The period has a backup now. But if this replica has failed in this period and another one
        # has stepped in, the failure stays on record.
        if self._failed_period != period:
            record.failures, record.error = 0, None
        self._done_period = period
        self._save(now_s)

    def _survey(self, now_s: float) -> list[StoredBackup]:
        """Record what the store holds, and return the backups of this history."""
        own, others = split_own(self._cluster_backups(), self._lineage().history)
        if others and len(others) != self._other_histories_count:
            self.warn(other_histories_warning(len(others)))
        self._record_at(now_s).of_other_histories = self._other_histories_count = len(others)
        self._record_newest(own, now_s)
        self._save(now_s)
        return own

    def _cluster_backups(self) -> list[StoredBackup]:
        return backups_among(self.store.sizes(), load_identity(self.directory).cluster_id.hex())

    def _lineage(self) -> Lineage:
        """Return where the replica's log ends, and the id of its history. Once the entry that gave
        the id is committed, the id cannot change and the result is cached. Its `last` then goes
        stale, but is needed only for a log without an id."""
        if self._settled:
            cached_identity, cached_lineage = self._settled
            if cached_identity == load_identity(self.directory):
                return cached_lineage
        log = open_history(self.directory)
        lineage = lineage_of(log)
        if lineage.history and lineage.history.since <= log.log_index.commit:
            self._settled = log.identity, lineage
        return lineage

    def _offset_s(self, replica_id: int, is_leader: bool) -> float:
        """How far into each period this replica's slot begins."""
        slot = FOLLOWER_SLOTS if is_leader else (replica_id - 1) % FOLLOWER_SLOTS
        return slot * self.every_s / SLOTS

    def _record_at(self, now_s: float) -> BackupRecord:
        """Return the record for status and metrics. The first call loads it, or else starts a new
        one at `now_s`."""
        if self._record is None:
            self._record = BackupRecord.load(self.directory) or BackupRecord(self.every_s, now_s)
            self._record.every_s, self._record.max_age_s = self.every_s, self.retention.max_age_s
        return self._record

    def _record_newest(self, stored: list[StoredBackup], now_s: float) -> None:
        """Record the newest verified backup. Ignore any that a wrong clock has dated in the future,
        since it would look fresh forever.
        """
        verified = [backup for backup in stored if backup.verified]
        future_s = now_s + self.every_s
        plausible = [backup for backup in verified if backup.taken.timestamp() < future_s]
        record = self._record_at(now_s)
        record.last_s = plausible[-1].taken.timestamp() if plausible else None
        record.last_entry = plausible[-1].last if plausible else None

    def _record_failure(self, error: OperatorError, now_s: float) -> None:
        record = self._record_at(now_s)
        record.failures, record.error = record.failures + 1, str(error)
        self._failed_period = int(now_s // self.every_s)
        self._save(now_s)

    def _save(self, now_s: float) -> None:
        try:
            self._record_at(now_s).save(self.directory)
        except OSError as error:
            where = error.filename or self.directory
            self.warn(f"Status and metrics cannot show backups: {where}: {error.strerror}.")
