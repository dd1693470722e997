"""Checks that a replay produces the outputs that clients received.

*Outputs* are replies and events, and a *digest* is a running checksum of them. Each entry records
the leader's digest up to an earlier entry (`outputs_note` in slots.py). The file `acknowledged`
also has this replica's own digest up to the newest entry that it had applied. If the replay reaches
another digest, its state is not the one that clients saw: a library, a file or the version of
Python has changed, or a handler is not deterministic. Logic then emits nothing, and consensus
repairs or stops the replica (runtime/consensus/state_repair.py).

Two kinds of entries can explain a difference:

- A SKIP entry says that an operator has left out an earlier command. The digests that were recorded
  between that command and the SKIP entry may still include its outputs, so they are not compared.
- A QUARANTINE entry takes an actor out of service, after the replicas have found a difference among
  themselves. It gives all of them the same new digest, so the comparison starts again from there.

The caller brackets each entry with `before` and `after`, and then reads `verdict`.
"""

from array import array
from collections import deque
from collections.abc import Iterator

from attrs import define, field

from ...actors import App
from ...actors.machine.quarantines import QuarantineRecord
from ...actors.protocol.slot_layout import COMMAND, SKIP_BODY, EntryKind, SlotType
from ...actors.schema.routes import Route
from ..protocol import slots
from ..protocol.replay_verdict import Finding, ReplayVerdict
from ..replica.acknowledged import Acknowledged

KEPT_ENTRIES_MAX = 256
KEPT_BODY_BYTES_MAX = 4096
NAMED_MAX = 5


@define(eq=False)
class ReplayDigests:
    """The digests of the entries that were replayed last, and what they have shown."""

    acknowledged: Acknowledged = field(factory=Acknowledged)
    """The content of the file `acknowledged`."""
    accepted: int = 0
    """The entry whose difference the operator has accepted, or 0."""
    verdict: ReplayVerdict = field(factory=ReplayVerdict, init=False)
    agreed: int = field(default=0, init=False)
    """The last entry up to which the replay's outputs are known to be those that clients
    received."""
    suspects: list[Route] = field(factory=list[Route], init=False)
    """The routes (message class, actor and handler) of the commands that may have caused the last
    difference."""
    _skips: set[tuple[int, int]] = field(factory=set[tuple[int, int]], init=False)
    """The skipped commands whose SKIP entry is still to come, each as (index, ordinal within the
    entry)."""
    _digests: array[int] = field(
        factory=lambda: array("I", bytes(4 * (slots.DISTANCE_MAX + 1))), init=False
    )
    """The digests after the latest entries, in a ring buffer that is indexed by the low bits of the
    entry's index."""
    _bodies: deque[tuple[int, App, bytes]] = field(
        factory=lambda: deque[tuple[int, App, bytes]](maxlen=KEPT_ENTRIES_MAX), init=False
    )
    """For each recent entry of commands: its index, the app that applied it, and the beginning of
    its body. An error names the suspect commands from these."""

    def skip(self, index: int, ordinal: int) -> None:
        """Record that this command is left out of the replay."""
        if index > self.agreed:
            self._skips.add((index, ordinal))

    def restart(self, index: int) -> None:
        """Continue the check after a snapshot of entry `index` has replaced the state."""
        self.agreed, self.verdict = index, ReplayVerdict()
        self._skips = {position for position in self._skips if position[0] > index}

    def halt(self, index: int, message: str) -> None:
        """Record that this entry cannot be applied."""
        self.verdict = ReplayVerdict(Finding.HALTED, index, message)

    def before(self, entry: slots.EntryHeader) -> None:
        """Before an entry is applied, compare the leader's digest in it with the replay's own. That
        digest is of an entry `distance` before this one."""
        distance, digest = slots.read_outputs_note(entry.note)
        index = entry.index - distance
        # A distance of 0 means that the entry records no digest.
        if not distance or not self._is_comparable(index):
            return
        if self._digests[index & slots.DISTANCE_MAX] == digest:
            self.agreed = index
        else:
            self._record_difference(index)

    def after(self, entry: slots.EntryHeader, body: memoryview, digest: int, app: App) -> None:
        """Record the digest that applying an entry with this app has led to, and compare it with
        `acknowledged`."""
        index = entry.index
        self._digests[index & slots.DISTANCE_MAX] = digest
        if entry.kind == EntryKind.COMMANDS:
            if self._bodies and self._bodies[-1][1] is not app:
                self._forget_earlier_builds()
            self._bodies.append((index, app, bytes(body[:KEPT_BODY_BYTES_MAX])))
        elif entry.kind == EntryKind.SKIP:
            skipped_index, skipped_ordinal, _ = SKIP_BODY.unpack_from(body)
            self._skips.discard((skipped_index, skipped_ordinal))
        elif entry.kind == EntryKind.QUARANTINE:
            self._note_quarantine(index, QuarantineRecord.read(bytes(body)))
        if self.acknowledged.contradicts(index, digest) and self._is_comparable(index):
            self._record_difference(index)

    def _is_comparable(self, index: int) -> bool:
        """Return whether this entry's digest can still be checked. After a difference, all later
        digests differ as well."""
        is_obsolete = any(skipped <= index for skipped, _ in self._skips)
        return index > self.agreed and not is_obsolete and self.verdict.finding is Finding.MATCHES

    def _note_quarantine(self, index: int, record: QuarantineRecord) -> None:
        """Take a QUARANTINE entry into account. If it starts the digest again, it clears a
        difference that it explains, and the comparison continues from this entry."""
        # A quarantine can take several entries, of which only the first resets the digest.
        if not record.is_first:
            return
        # A quarantine does not explain a difference that began before the entry at which the
        # replicas found theirs.
        found_at = 0 if record.quarantine is None else record.quarantine.index
        if self.verdict.finding is Finding.DIFFERS and found_at <= self.verdict.index:
            self.verdict = ReplayVerdict()
        self.agreed = index

    def _forget_earlier_builds(self) -> None:
        """Drop the entries from before the app that applied the newest kept entry. Each kept entry
        refers to its app, and would keep that app's code in memory."""
        _, newest_app, _ = self._bodies[-1]
        while self._bodies[0][1] is not newest_app:
            self._bodies.popleft()

    def _record_difference(self, index: int) -> None:
        """Record that the digest after entry `index` is wrong. The cause is in some entry after
        `agreed`, so the verdict names the commands of those entries, as far as they are kept."""
        first = self.agreed + 1
        where = f"Entry {first}" if first == index else f"One of the entries {first} to {index}"
        commands = [
            command
            for kept_index, app, body in self._bodies
            if first <= kept_index <= index
            for command in _commands(app, kept_index, body)
        ]
        self.suspects = [route for route, _ in commands]
        names = ", ".join(name for _, name in commands[:NAMED_MAX])
        if len(commands) > NAMED_MAX:
            names += ", …"
        if commands:
            where += f" ({names})"
        self.verdict = ReplayVerdict(
            Finding.ACCEPTED if index == self.accepted else Finding.DIFFERS,
            index,
            f"{where} now produces different results than clients received.",
        )


def _commands(app: App, index: int, body: bytes) -> Iterator[tuple[Route, str]]:
    """Yield the route and a description of each command in the beginning of an entry's body."""
    at = ordinal = 0
    while at + COMMAND.size <= len(body):
        length, kind, message_id, _, _, _, key_bytes, _ = COMMAND.unpack_from(body, at)
        route = app.commands.get(message_id) if kind == SlotType.COMMAND else None
        if route is not None:
            encoded = body[at + COMMAND.size : at + COMMAND.size + key_bytes]
            try:
                key = app.decode_key(route.actor.id, encoded)
            except ValueError:  # The key is invalid, and the command was refused for that.
                key = encoded
            yield route, f"{index}.{ordinal} {route.message.__qualname__} for {key!r}"
        at, ordinal = at + slots.padded(length), ordinal + 1
