"""Decides when an idle leader adds an entry, so that the log covers its last replies with a digest.

A *digest* is a running checksum of all replies and events, by which a replay verifies that it gets
the original results (runtime/logic/replay_digests.py). Each entry records the digest as of an
earlier entry, so the newest commands are not covered until another entry follows. A TIME entry
fills that gap for every copy of the log: backups, and replicas that catch up later. The TIME entry
emits nothing unless a timer is due, so it need not be covered in turn. No TIME entry is needed
after a client closes its session, because the entry that closes it records the digest.

A *TIME entry* is an entry without commands, which advances the time and fires due timers.
"""

from attrs import define, field

from ...actors.protocol.slot_layout import EntryKind, SlotType
from ...raft import Entry, Raft
from ..protocol import slots


@define(eq=False)
class IdleDigest:
    """Watches the end of a leader's log."""

    raft: Raft
    delay_ns: int
    """How long the log must be idle before an entry is added. 0 means that none is ever added."""
    _last: int = field(default=0, init=False)
    _due_ns: int | None = field(default=None, init=False)
    """When to examine the log next, or None once it has been examined up to `_last`."""

    def is_due(self, now_ns: int, applied: int, digest: int, covered: int) -> bool:
        """Return whether to propose the entry now. This is true at most once in each idle period.

        The logic process has reached `digest` at entry `applied`. No replay needs the entries up to
        `covered`, because a snapshot includes them.
        """
        last = self.raft.log.last
        # The log is not idle while it grows or is being applied, so the delay starts again.
        if last != self._last or applied < last:
            self._last, self._due_ns = last, now_ns + self.delay_ns
        if not self.delay_ns or self._due_ns is None or now_ns < self._due_ns:
            return False
        self._due_ns = None
        return digest != 0 and self._has_unrecorded_outputs(digest, covered)

    def _has_unrecorded_outputs(self, digest: int, covered: int) -> bool:
        """Return whether an entry after `covered` may have outputs that no recorded digest covers,
        by searching back from the end of the log."""
        log = self.raft.log
        index = log.last
        while index > covered:
            entries = log.entries(index, index) if index >= log.first else None
            if entries is None:
                # The entry is no longer in memory. Assume that it has unrecorded outputs, since
                # reading it from disk would cost more than adding a new entry.
                return True
            # This entry records the digest as of the entry `distance` before it. A distance of 0
            # means that it records none.
            distance, recorded = slots.read_outputs_note(entries[0].note)
            if distance and recorded == digest:
                return False
            if _runs_handlers(entries[0]):
                return True
            # This entry has no outputs itself, and covers those up to the entry that it records.
            if distance:
                covered = max(covered, index - distance)
            index -= 1
        return False


def _runs_handlers(entry: Entry) -> bool:
    if entry.kind != EntryKind.COMMANDS:
        return entry.kind == EntryKind.TIME
    return any(kind == SlotType.COMMAND for kind, _, _ in slots.slots_of(memoryview(entry.body)))
