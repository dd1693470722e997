"""The last outputs of logic, kept to find the command at which two replicas began to differ.

An entry costs one append; digests are computed only when consensus asks, after a difference was
found. Whole entries are kept, up to OUTPUTS_BYTES_MAX with the overhead. Nothing is known of older
entries, nor of the entries that a snapshot covers.

*Outputs* are replies and events, and a *digest* is a running checksum of them. An *ordinal* is the
number of a command or a timer within its entry. runtime/protocol/digests.py has the messages by
which replicas compare digests. An entry's outputs are kept as a *run*: adjacent *slots*, each of
which is one encoded reply or event. An entry has either commands or timers.
"""

from array import array
from collections import deque
from zlib import crc32

from attrs import define, field

from ...actors.machine_state.timers import Timer
from ...actors.protocol.slot_layout import EVENT, REPLY, SlotType, Status
from ..protocol import slots
from ..protocol.digests import OutputOrigin

OUTPUTS_BYTES_MAX = 8 * 1024 * 1024
RUN_OVERHEAD_BYTES = 192
"""The allowance for the Python objects that hold one entry's outputs."""
FIRED_MAX = 100_000
"""The most fired timers that are remembered."""
FROM_ACTORS = (
    Status.OK,
    Status.REJECTED,
    Status.FAILED,
    Status.QUARANTINED,
    Status.REPLY_TOO_LARGE,
)
"""The statuses of the replies that an actor has produced, as opposed to leftfold's own refusals."""


@define(eq=False)
class RecentOutputs:
    """The outputs and fired timers of the newest entries."""

    first: int = 1
    """The outputs of all entries from here on are kept."""
    runs: deque[tuple[int, bytes | bytearray]] = field(
        factory=deque[tuple[int, bytes | bytearray]], init=False
    )
    """The index and the output slots of each kept entry, oldest first."""
    kept_bytes: int = field(default=0, init=False)
    fired: deque[tuple[int, Timer]] = field(
        factory=lambda: deque[tuple[int, Timer]](maxlen=FIRED_MAX), init=False
    )
    """The timers that fired, in order, each with its entry."""

    def keep(self, index: int, run: bytes | bytearray) -> None:
        """Keep the outputs of an entry; the caller must not modify the run afterwards."""
        self.runs.append((index, run))
        self.kept_bytes += len(run) + RUN_OVERHEAD_BYTES
        while self.kept_bytes > OUTPUTS_BYTES_MAX:
            oldest, evicted = self.runs.popleft()
            self.kept_bytes -= len(evicted) + RUN_OVERHEAD_BYTES
            self.first = oldest + 1

    def restart(self, index: int) -> None:
        """Forget all outputs, because the state was replaced by a snapshot of entry `index`."""
        self.runs.clear()
        self.kept_bytes, self.first = 0, index + 1

    def digests(
        self, index: int, *, with_sources: bool = False, handlers_forbid: bool = True
    ) -> array[int] | None:
        """Return the digest after each command of an applied entry, or None if its outputs are no
        longer kept.

        The digests are chained, starting from 0. If `with_sources` is set, the last byte of each is
        an `OutputOrigin`. `handlers_forbid` says whether the active cluster version lets a reply of
        FORBIDDEN come from an actor.
        """
        if index < self.first:
            return None
        outputs = next((run for entry, run in self.runs if entry == index), bytearray())
        digests = by_ordinal(index, outputs)
        if not with_sources:
            return digests
        from_actors = (*FROM_ACTORS, Status.FORBIDDEN) if handlers_forbid else FROM_ACTORS
        return self._with_sources(index, outputs, digests, from_actors)

    def timers(self, index: int) -> list[Timer]:
        """Return the timers that fired in this entry."""
        return [timer for entry, timer in self.fired if entry == index]

    def _with_sources(
        self,
        index: int,
        run: bytes | bytearray,
        digests: array[int],
        from_actors: tuple[Status, ...],
    ) -> array[int]:
        """Replace the lowest byte of each digest with the `OutputOrigin` of that ordinal's outputs.
        For a timer, that byte includes a hash of its actor."""
        timers = self.timers(index)
        # The last timers may have had no output, and so have no digest yet.
        last_digest = digests[-1] if digests else 0
        digests.extend([last_digest] * (len(timers) - len(digests)))
        origins = bytearray(len(digests))  # Each begins as 0, which is OutputOrigin.NO_ACTOR.
        for ordinal, timer in enumerate(timers):
            actor = timer.actor_type.to_bytes(2, "little") + timer.key
            origins[ordinal] = OutputOrigin.TIMER + crc32(actor) % (256 - OutputOrigin.TIMER)
        ordinal = -1
        for kind, _, slot in slots.slots_of(memoryview(run)):
            if kind == SlotType.REPLY:
                _, _, _, _, _, stated_index, stated_ordinal, status, _ = REPLY.unpack_from(slot)
                # Tell a new reply from one that is sent again, by the same test as `by_ordinal`.
                is_new = stated_index == index and stated_ordinal >= ordinal
                ordinal = stated_ordinal if is_new else ordinal + 1
                if status in from_actors:
                    origins[ordinal] = OutputOrigin.COMMAND if is_new else OutputOrigin.SENT_AGAIN
        pairs = zip(digests, origins, strict=True)
        return array("I", ((digest & ~0xFF) | origin for digest, origin in pairs))


def by_ordinal(index: int, run: bytes | bytearray) -> array[int]:
    """Return the digest after each ordinal (each command's position) of an entry. An ordinal
    without outputs repeats the previous digest."""
    digests = array("I")
    digest = 0
    for kind, _, slot in slots.slots_of(memoryview(run)):
        if kind == SlotType.EVENT:
            _, _, _, _, ordinal, *_ = EVENT.unpack_from(slot)
        else:
            _, _, _, _, _, stated_index, ordinal, _, _ = REPLY.unpack_from(slot)
            latest_ordinal = len(digests) - 1
            if stated_index != index or ordinal < latest_ordinal:
                # A client has repeated a command, and gets the cached reply. That reply states the
                # position at which the command first ran, so count it as the next ordinal.
                ordinal = latest_ordinal + 1
        while len(digests) <= ordinal:
            digests.append(digest)
        digest = crc32(slot, digest)
        digests[ordinal] = digest
    return digests
