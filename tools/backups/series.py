"""A series of backups: their names, their retention, and which one a restore uses.

    20261223T140000.125Z_from_20261223T125958.031Z_entry_1042_cluster_5d1c…e6a7_replica_2.tar

A *series* is the set of backups in one folder or bucket. The name above gives when the backup was
taken, the earliest time that it can restore, its last entry, its cluster and its replica. From
cluster version 11 on, `_history_<id>_since_<entry>` follows the replica; a *history* tells apart
unrelated logs with the same cluster id (histories.py). `_unverified` before `.tar` marks a backup
whose trial replay differed, and `.age` after `.tar` marks an encrypted backup. The name holds
everything needed to choose a backup, so a series has no index that two writers could corrupt. Files
with other names, and backups of other clusters or histories, never expire. Backups are ordered by
their last entry, since a machine's clock may be wrong. Nothing here does I/O.
"""

import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any

from attrs import frozen

from ...actors.protocol.build_record import HistoryId
from ...runtime.errors import OperatorError
from ..terminal.periods import parse_period, period_text
from ..terminal.plurals import counted
from .encryption import encryption_text
from .histories import Lineage

TIME = r"(\d{8}T\d{6}\.\d{3}Z)"
NAME = re.compile(
    rf"{TIME}_from_{TIME}_entry_([1-9]\d*)_cluster_([0-9a-f]{{32}})_replica_([1-9]\d*)"
    r"(?:_history_([0-9a-f]{16})_since_([1-9]\d*))?(_unverified)?\.tar(\.age)?"
)
PERIODS = {"": "%F %T.%f", "h": "%F %H", "d": "%F", "w": "%G %V", "mo": "%Y %m", "y": "%Y"}
"""The units of --keep, each with a format for `strftime`. Two times are in the same period if that
format renders them alike. Without a unit, each backup is a period of its own."""
MARGIN_S_MAX = 600.0
NO_ID = "none"
"""Stands for the id of a history that has none."""


@frozen
class StoredBackup:
    """One backup of a series. It restores to any moment from `begins` to `taken`."""

    taken: datetime
    begins: datetime
    last: int
    """The index of the backup's last entry."""
    cluster: str
    replica: int
    verified: bool = True
    encrypted: bool = False
    history: HistoryId | None = None

    @property
    def lineage(self) -> Lineage:
        """The lineage of the log in this backup."""
        return Lineage(self.last, self.history)

    @property
    def name(self) -> str:
        """The name of the backup's file."""
        # `[:-3]` cuts the microseconds down to milliseconds.
        taken, begins = (
            f"{at.astimezone(UTC):%Y%m%dT%H%M%S.%f}"[:-3] for at in (self.taken, self.begins)
        )
        suffix = f"{'' if self.verified else '_unverified'}.tar{'.age' if self.encrypted else ''}"
        if self.history:
            suffix = f"_history_{self.history.value}_since_{self.history.since}{suffix}"
        return f"{taken}Z_from_{begins}Z_entry_{self.last}_cluster_{self.cluster}_replica_{self.replica}{suffix}"


def backups_among(names: Iterable[str], cluster: str = "") -> list[StoredBackup]:
    """The backups whose cluster id has this prefix, grouped by cluster, oldest first."""
    backups: list[StoredBackup] = []
    for name in names:
        match = NAME.fullmatch(name)
        if match is None:
            continue
        taken, begins, last, cluster_id, replica, history_id, since, unverified, encrypted = (
            match.groups()
        )
        if not cluster_id.startswith(cluster):
            continue
        with suppress(ValueError):  # The digits may not be a valid date.
            backup = StoredBackup(
                taken=datetime.fromisoformat(taken),
                begins=datetime.fromisoformat(begins),
                last=int(last),
                cluster=cluster_id,
                replica=int(replica),
                verified=not unverified,
                encrypted=bool(encrypted),
                history=HistoryId(history_id, int(since)) if history_id else None,
            )
            backups.append(backup)
    # Clusters are ordered by the date of their first backup. In a dict the last value for a key
    # wins, hence the reversed order.
    first_taken = {
        backup.cluster: backup.taken for backup in sorted(backups, key=_log_order, reverse=True)
    }
    return sorted(
        backups,
        key=lambda backup: (first_taken[backup.cluster], backup.cluster, _log_order(backup)),
    )


def by_history(backups: Sequence[StoredBackup]) -> dict[tuple[str, str], list[StoredBackup]]:
    """The backups by the ids of their cluster and their history, each group in the same order."""
    known = {(backup.cluster, backup.history) for backup in backups if backup.history}
    groups: dict[tuple[str, str], list[StoredBackup]] = {}
    for backup in backups:
        of_cluster = (history for cluster, history in known if cluster == backup.cluster)
        history = _history_of(backup, of_cluster)
        groups.setdefault((backup.cluster, history.value if history else NO_ID), []).append(backup)
    return groups


def split_own(
    backups: Sequence[StoredBackup], history: HistoryId | None
) -> tuple[list[StoredBackup], list[StoredBackup]]:
    """Split the backups of one cluster into those of this history, and all others."""
    known = {backup.history for backup in backups if backup.history}
    if history:
        known.add(history)
    own: list[StoredBackup] = []
    others: list[StoredBackup] = []
    for backup in backups:
        if _history_of(backup, known) == history:
            own.append(backup)
        else:
            others.append(backup)
    return own, others


def _history_of(backup: StoredBackup, known: Iterable[HistoryId]) -> HistoryId | None:
    """Return the history that a backup belongs to, or None.

    A log from before cluster version 11 has no id, and gets one at the entry `since`. So a backup
    without an id can only belong to a history that got its id after the backup's last entry. It is
    assigned to the known history that got its id last, if that history qualifies.
    """
    if backup.history:
        return backup.history
    latest = max(known, key=lambda history: (history.since, history.value), default=None)
    return latest if latest and backup.last < latest.since else None


def other_histories_warning(count: int) -> str:
    """Return the warning for a series that has `count` backups of other histories."""
    return (
        f"The series has {counted(count, 'backup')} of another history with this cluster's id, so "
        "the cluster may have started empty after a loss of its data. If so, stop it and restore: "
        "`leftfold restore` lists both histories. If it was emptied on purpose, move or remove "
        "those backups, since they never expire."
    )


def _log_order(backup: StoredBackup) -> tuple[int, datetime, int]:
    return backup.last, backup.taken, backup.replica


@frozen
class Retention:
    """The policy for which backups are kept. A rule (count, unit) keeps the newest backup of each
    of the last `count` periods: (7, "d") keeps one a day for seven days.

    Only periods with a backup count, so an outage expires nothing. Without rules, all are kept. An
    unverified backup never displaces a verified one. `max_age_s` overrides the rules, but whatever
    the clock says, it spares the newest backup and the newest verified one.
    """

    rules: tuple[tuple[int, str], ...] = ()
    max_age_s: int | None = None

    @classmethod
    def parse(cls, text: str, max_age: str | None = None) -> Retention:
        """Parse a policy such as 24h,7d,4w, and an age such as 14d. Raises OperatorError."""
        rules: list[tuple[int, str]] = []
        rule_texts = () if text == "all" else text.split(",")
        for rule_text in rule_texts:
            match = re.fullmatch(r"([1-9]\d{0,5})([a-z]*)", rule_text.strip())
            if match is None or match[2] not in PERIODS:
                raise OperatorError(
                    f"{text!r} does not say which backups to keep: write numbers with h, d, w, mo "
                    "or y, as in 24h,7d,4w; a number alone for the newest ones; or all."
                )
            rules.append((int(match[1]), match[2]))
        max_age_s = None if max_age is None else parse_period(max_age, "maximum age")
        return cls(tuple(rules), max_age_s)

    def warning(self, every_s: int) -> str:
        """What is probably a mistake, given the interval between backups; or an empty string."""
        if self.max_age_s is None or self.max_age_s >= every_s:
            return ""
        return (
            f"Backups expire after {period_text(self.max_age_s)}, but one is taken only every "
            f"{period_text(every_s)}, so only the last is kept. Note that m means minutes; for "
            "months, write mo."
        )

    def expired(self, backups: Sequence[StoredBackup]) -> list[StoredBackup]:
        """The backups of one history that no rule keeps."""
        verified = [backup for backup in backups if backup.verified]
        # The rules are applied to the verified backups alone as well, so that an unverified backup
        # cannot displace the verified one of its period.
        retained = self._retained(verified) | self._retained(backups)
        return [backup for backup in backups if backup not in retained]

    def too_old(self, backups: Sequence[StoredBackup], now: datetime) -> list[StoredBackup]:
        """The backups of one history that have reached the maximum age, or are about to."""
        if self.max_age_s is None:
            return []
        age_max = timedelta(seconds=self.max_age_s - self.margin_s)
        ordered = sorted(backups, key=_log_order)
        verified = [backup for backup in ordered if backup.verified]
        spared = ordered[-1:] + verified[-1:]  # The newest of each list, if it has any.
        return [
            backup
            for backup, taken in zip(ordered, dates_of(ordered, now), strict=True)
            if now - taken >= age_max and backup not in spared
        ]

    @property
    def margin_s(self) -> float:
        """How long before its maximum age a backup is removed, so that periodic checks are in
        time."""
        return min(MARGIN_S_MAX, (self.max_age_s or 0) / 10)

    def _retained(self, backups: Sequence[StoredBackup]) -> set[StoredBackup]:
        """Return the backups that some rule keeps."""
        if not self.rules:
            return set(backups)
        retained: set[StoredBackup] = set()
        for count, unit in self.rules:
            # The newest backup of each period, with the latest period first.
            newest: dict[str, StoredBackup] = {}
            for backup in sorted(backups, key=_log_order, reverse=True):
                newest.setdefault(backup.taken.strftime(PERIODS[unit]), backup)
            retained.update(list(newest.values())[:count])
        return retained


def dates_of(backups: Sequence[StoredBackup], now: datetime) -> list[datetime]:
    """Return when each of these backups, given oldest first, was taken. A backup that a wrong clock
    has dated in the future gets the date of the next backup, or `now`.
    """
    dates: list[datetime] = []
    date = now
    for backup in reversed(backups):
        if backup.taken <= now:
            date = backup.taken
        dates.append(date)
    dates.reverse()
    return dates


def choose(backups: Sequence[StoredBackup], moment: int | datetime | None) -> StoredBackup:
    """Return the backup that covers a moment (an entry's index, a time, or None for the latest), or
    else the last backup before it. `backups` are given oldest first. Raises OperatorError.
    """
    clusters = sorted({backup.cluster for backup in backups})
    if len(clusters) > 1:
        raise OperatorError(
            f"There are backups of the clusters {', '.join(clusters)}: name one with --cluster."
        )
    if len(histories := by_history(backups)) > 1:
        lines = (
            f"\n  {id:<16}  {counted(len(group), 'backup')} up to entry {group[-1].last}, from "
            f"{local_text(group[0].begins)} to {local_text(group[-1].taken)}"
            for (_, id), group in histories.items()
        )
        raise OperatorError(
            f"Cluster {clusters[0]} has backups of {len(histories)} histories, since it was "
            f"started again with empty directories. Name one with --history:{''.join(lines)}"
        )
    if moment is None:
        return backups[-1]
    if isinstance(moment, int):
        return next((backup for backup in backups if backup.last >= moment), backups[-1])
    # Go by `begins`, which is the time of an entry in the replicated log. `taken` comes from the
    # clock of one machine, which may be wrong.
    covering = [backup for backup in backups if backup.begins <= moment]
    if not covering:
        begins = local_text(min(backup.begins for backup in backups))
        raise OperatorError(
            f"No backup reaches back to {local_text(moment)}: name a time after {begins}."
        )
    # Prefer the latest backup. One that a follower took just after the moment may lack the last
    # entries before it.
    return covering[-1]


def substitutes_for(
    chosen: StoredBackup, backups: Sequence[StoredBackup], moment: int | datetime | None
) -> list[StoredBackup]:
    """Return the other backups that restore to the same point as `chosen`, newest first. They can
    take its place if it turns out to be unusable."""

    def holds_the_point(backup: StoredBackup) -> bool:
        # A backup that was taken before the moment will do if it ends where `chosen` does.
        if isinstance(moment, datetime):
            return backup.begins <= moment and (
                moment <= backup.taken or backup.last == chosen.last
            )
        # A name does not give the backup's first entry. So a backup that goes beyond the index
        # counts only if it reaches back in time at least as far as `chosen`.
        index = chosen.last if moment is None else moment
        return backup.last == index or (backup.last > index and backup.begins <= chosen.begins)

    return [backup for backup in reversed(backups) if backup != chosen and holds_the_point(backup)]


def local_text(at: datetime) -> str:
    """Format a time in this machine's time zone."""
    return f"{at.astimezone():%Y-%m-%d %H:%M:%S %Z}"


def describe_backup(fields: dict[str, Any]) -> str:
    """The log message for a backup that was added to a series."""
    locked = (
        f", and {fields['locked']} more will once they are unlocked" if fields["locked"] else ""
    )
    return (
        f"Backup up to entry {fields['last']} in {fields['target']}: {fields['bytes']:,} bytes, "
        f"{encryption_text(fields['encrypted_to'])}, replayed to state {fields['state_digest']}; "
        f"{len(fields['removed'])} expired{locked}."
    )
