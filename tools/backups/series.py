"""A series of backups: their names, which of them are kept, and which one a restore takes.

    20261223T140000.125Z_from_20261223T125958.031Z_entry_1042_cluster_5d1c…e6a7_replica_2.tar

The name says all that is needed to choose, so a series has no index that two writers could damage.
Files with other names, and backups of other clusters, never expire. Backups are ordered by
their last entry, since a machine's clock may be wrong. Nothing here does I/O.
"""

import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

from attrs import frozen

from ...runtime.errors import OperatorError

TIME = r"(\d{8}T\d{6}\.\d{3}Z)"
NAME = re.compile(
    rf"{TIME}_from_{TIME}_entry_([1-9]\d*)_cluster_([0-9a-f]{{32}})_replica_([1-9]\d*)\.tar"
)
PERIODS = {"": "%F %T.%f", "h": "%F %H", "d": "%F", "w": "%G %V", "mo": "%Y %m", "y": "%Y"}
"""The units of --keep. Two times are in the same period if they are the same in its format."""


@frozen
class StoredBackup:
    """One backup of a series. It restores to any moment from `begins` to `taken`."""

    taken: datetime
    begins: datetime
    last: int
    cluster: str
    replica: int

    @property
    def name(self) -> str:
        """The name of its file."""
        taken, begins = (
            f"{at.astimezone(UTC):%Y%m%dT%H%M%S.%f}"[:-3] for at in (self.taken, self.begins)
        )
        return f"{taken}Z_from_{begins}Z_entry_{self.last}_cluster_{self.cluster}_replica_{self.replica}.tar"


def backups_among(names: Iterable[str], cluster: str = "") -> list[StoredBackup]:
    """The backups of the clusters whose ids begin so: cluster by cluster, the oldest first."""
    found: list[StoredBackup] = []
    for name in names:
        if (parts := NAME.fullmatch(name)) and parts[4].startswith(cluster):
            with suppress(ValueError):
                taken, begins = datetime.fromisoformat(parts[1]), datetime.fromisoformat(parts[2])
                found.append(StoredBackup(taken, begins, int(parts[3]), parts[4], int(parts[5])))
    first_taken = {one.cluster: one.taken for one in sorted(found, key=_log_order, reverse=True)}
    return sorted(found, key=lambda one: (first_taken[one.cluster], one.cluster, _log_order(one)))


def _log_order(backup: StoredBackup) -> tuple[int, datetime, int]:
    return backup.last, backup.taken, backup.replica


@frozen
class Retention:
    """Which backups are kept: for each (count, unit), the newest in each of the last periods that have
    one. So a time without backups lets none expire. Without a rule all are kept."""

    rules: tuple[tuple[int, str], ...] = ()

    @classmethod
    def parse(cls, text: str) -> "Retention":
        """Read a text such as 24h,7d,4w. Raises OperatorError."""
        rules: list[tuple[int, str]] = []
        for part in () if text == "all" else text.split(","):
            found = re.fullmatch(r"([1-9]\d{0,5})([a-z]*)", part.strip())
            if found is None or found[2] not in PERIODS:
                raise OperatorError(
                    f"{text!r} does not say which backups to keep: write numbers with h, d, w, mo or y, as in "
                    "24h,7d,4w; a number alone for the newest ones; or all."
                )
            rules.append((int(found[1]), found[2]))
        return cls(tuple(rules))

    def expired(self, backups: Sequence[StoredBackup]) -> list[StoredBackup]:
        """Those backups of one cluster that no rule keeps."""
        kept = set[StoredBackup]() if self.rules else set(backups)
        for count, unit in self.rules:
            newest: dict[str, StoredBackup] = {}
            for one in sorted(backups, key=_log_order, reverse=True):
                newest.setdefault(one.taken.strftime(PERIODS[unit]), one)
            kept.update(list(newest.values())[:count])
        return [one for one in backups if one not in kept]


def choose(backups: Sequence[StoredBackup], moment: int | datetime | None) -> StoredBackup:
    """The backup that holds a moment, or else the last one before it. Raises OperatorError."""
    clusters = sorted({one.cluster for one in backups})
    if len(clusters) > 1:
        raise OperatorError(
            f"There are backups of the clusters {', '.join(clusters)}: name one with --cluster."
        )
    if moment is None:
        return backups[-1]
    if isinstance(moment, int):
        return next((one for one in backups if one.last >= moment), backups[-1])
    # `begins` is log time, which no single wrong clock can spoil.
    reaching = [one for one in backups if one.begins <= moment]
    if not reaching:
        begins = local_text(min(one.begins for one in backups))
        raise OperatorError(
            f"No backup reaches back to {local_text(moment)}: name a time after {begins}."
        )
    # The later of two: a follower may not have had the entries of its last moments.
    return reaching[-1]


def local_text(at: datetime) -> str:
    """A time as this machine's clock shows it."""
    return f"{at.astimezone():%Y-%m-%d %H:%M:%S %Z}"


def describe_backup(fields: dict[str, Any]) -> str:
    """The log message for a backup that was added to a series."""
    return (
        f"Backup up to entry {fields['last']} in {fields['target']}: {fields['bytes']:,} bytes, "
        f"folded to state {fields['state_digest']}; {len(fields['removed'])} expired."
    )
