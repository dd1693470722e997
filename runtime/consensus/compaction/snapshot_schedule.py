"""Decides when a snapshot is due, and what may be discarded once it is verified.

A snapshot is due after 256 MiB of log (`--snapshot-log-mib`), but not before the log has grown by
the size of the last snapshot. The first rule limits how much a start must replay; the second keeps
snapshots from writing more to the disk than the log does. Both depend on the log alone, and on no
clock. In a cluster each replica waits for a different amount beyond that, the leader for the
largest, so that not all fork at once.

There is one snapshot at a time, from the request until the journal has verified it or reported a
failure. After a failure, the next attempt waits for the same amount of log again: a failure tends
to repeat, and each attempt costs a fork.
"""

from attrs import define, field

from ...protocol import slots


@define
class SnapshotSchedule:
    """The newest snapshot, the one that is being written, and when the next is due."""

    log_bytes: int
    taken: int = 0
    """The index of the newest verified snapshot; 0 if there is none."""
    file_bytes: int = 0
    keep_from: int = 0
    """The first entry that a snapshot still needs; 0: all are needed."""
    running: slots.TakeSnapshot | None = field(default=None, init=False)
    wanted: int | None = field(default=None, init=False)
    """Why a snapshot was requested outside the schedule, if one was."""
    last_requested: int = field(default=0, init=False)
    """The index of the last snapshot that logic was told to write, failed or not."""
    since_bytes: int = field(default=0, init=False)
    """How many bytes of the log logic was given since the last snapshot was begun."""
    began_ns: int = field(default=0, init=False)
    failure: str = field(default="", init=False)
    """Why the last snapshot failed; empty if it did not."""

    def log_given(self, entry_bytes: int) -> None:
        """Note that logic was given entries of this size."""
        self.since_bytes += entry_bytes

    @property
    def busy(self) -> bool:
        """Whether a snapshot is being written or was requested."""
        return self.running is not None or self.wanted is not None

    def want(self, reason: int) -> None:
        """Request a snapshot, whatever the schedule says."""
        self.wanted = reason

    def due(self, *, share: float = 1.0) -> int | None:
        """The reason for a snapshot now, or None."""
        if self.running is not None:
            return None
        if self.wanted is not None:
            return self.wanted
        distance = self.log_bytes * share
        return slots.BY_SCHEDULE if self.since_bytes >= max(distance, self.file_bytes) else None

    def restored(self, index: int, file_bytes: int, keep_from: int) -> None:
        """Note that logic restores a snapshot from the leader, which replaces one that it was
        writing."""
        self.running = None
        self.taken, self.file_bytes, self.since_bytes = index, file_bytes, 0
        self.keep_from = max(self.keep_from, keep_from)

    def begun(self, requested: slots.TakeSnapshot, now_ns: int) -> None:
        """Note that logic was told to write a snapshot."""
        self.running, self.wanted, self.last_requested = requested, None, requested.index
        self.since_bytes, self.began_ns = 0, now_ns

    def ended(self, state: slots.SnapshotState) -> slots.TakeSnapshot | None:
        """Note that the journal has verified a snapshot, or why it has not. Returns the request for
        this snapshot, or None if it is not the one that is being written."""
        requested = self.running
        if requested is None or requested.index != state.index:
            return None
        self.running = None
        self.failure = state.reason
        if state.tag == slots.VERIFIED:
            self.taken, self.file_bytes = state.index, state.file_bytes
            self.keep_from = max(self.keep_from, state.keep_from)
        return requested
