"""Decides when the disk is too full for commands. The replica refuses them early, because a disk
that is really full would stop it.

The *journal* is the log on disk, and its files are *segments*. The *reserve* is the space that must
stay free on the file system.

Space is low if the file system has less free space than the reserve, or if journal and snapshots
together exceed their limit. The next segment counts as used before it exists, because the log
cannot continue without it. The reserve is for the snapshots that shorten the log, and for what Raft
must write even without commands.

While space is low, the replica still answers queries and takes snapshots. Timers wait, because an
app may set thousands a second, and each needs a TIME entry in the log
(runtime/consensus/compaction/log_compaction.py).

Each change is reported once. To avoid flapping, free space must rise somewhat above the limit
before it counts as sufficient again.
"""

import os
from collections.abc import Callable
from pathlib import Path

from attrs import define, field, frozen

from ..errors import OperatorError

MIB = 1024 * 1024
RESERVE_BYTES_MAX = 256 * MIB
RESERVE_SHARE = 20
"""The reserve as a fraction of the file system: by default a twentieth stays free, or 256 MiB if
that is less."""
HYSTERESIS_SHARE = 4
"""Once space is low, the free space must exceed what is required by a quarter of the reserve."""
SEGMENTS_MIN = 4
"""A limit on the disk space must allow for at least this many segments."""


@frozen
class DiskLimits:
    """The operator's limits. By default the replica may use all of the disk but the reserve."""

    disk_bytes_max: int = 0
    """The maximum space for journal and snapshots together; 0: no limit."""
    disk_reserve_bytes: int | None = None
    """The space that must stay free on their file system; None: see RESERVE_SHARE."""

    def check(self, segment_bytes: int) -> None:
        """Raise OperatorError if the limit is too small for a log with such segments."""
        minimum = SEGMENTS_MIN * segment_bytes
        if 0 < self.disk_bytes_max < minimum:
            raise OperatorError(
                f"A limit of {self.disk_bytes_max} bytes on disk is too small for segments of "
                f"{segment_bytes} bytes: allow at least {minimum} bytes."
            )


@frozen
class DiskUse:
    """The space that the replica uses on disk, and what the log will need next."""

    used_bytes: int
    next_bytes: int
    """The size of the next segment, if it is not allocated yet."""


@define
class DiskSpace:
    """The state of the disk space. The journal calls `poll()` about once a second."""

    directory: Path
    limits: DiskLimits
    use: Callable[[], DiskUse]
    statvfs: Callable[[Path], os.statvfs_result] = os.statvfs
    low: bool = field(default=False, init=False)
    message: str = field(default="", init=False)
    """Why space is low, for the clients whose commands are refused."""
    _disk_room_bytes: int = field(default=0, init=False)
    """How much more could be written, at the last poll, before the file system is low on space."""
    _used_bytes: int = field(default=0, init=False)

    def missing_bytes(self, needed_bytes: int, kept_bytes: int) -> int:
        """Return how many bytes must be freed so that writing `needed_bytes` would not make space
        low.

        `kept_bytes` is the size of the files that are kept only for the tools. Here they count
        toward the operator's limit, although they do not in `poll`.
        """
        limit = self.limits.disk_bytes_max
        excess_bytes = self._used_bytes + kept_bytes + needed_bytes - limit if limit else 0
        return max(0, needed_bytes - self._disk_room_bytes, excess_bytes)

    def poll(self) -> bool:
        """Check the disk. Return whether `low` has changed."""
        stats, use = self.statvfs(self.directory), self.use()
        free = stats.f_bavail * stats.f_frsize
        reserve = self.limits.disk_reserve_bytes
        if reserve is None:
            reserve = min(RESERVE_BYTES_MAX, stats.f_blocks * stats.f_frsize // RESERVE_SHARE)
        limit = self.limits.disk_bytes_max
        margin = reserve // HYSTERESIS_SHARE if self.low else 0
        required = reserve + margin + use.next_bytes
        self._disk_room_bytes = free - required
        self._used_bytes = use.used_bytes + use.next_bytes
        message = ""
        if free < required:
            message = (
                f"The disk is nearly full: {free // MIB} MiB are free in {self.directory}, but "
                f"{-(-required // MIB)} MiB are required. Free some space there; commands are "
                "accepted again as soon as there is room."
            )
        elif limit and use.used_bytes + use.next_bytes > limit - (limit // 16 if self.low else 0):
            message = (
                f"Journal and snapshots in {self.directory} use {use.used_bytes // MIB} MiB of "
                f"their limit of {limit // MIB} MiB. Commands are accepted again when snapshots "
                "have shortened the log, or with a higher limit."
            )
        changed = bool(message) != self.low
        self.low, self.message = bool(message), message
        return changed
