"""Checks that a replay puts out what clients were answered, for a replica without peers.

Most entries note a digest of all outputs before them (`outputs_note` in slots.py). If the replay
comes to another digest, the state is not the one from which clients were answered: the app depends
on more than its commands, or this version of Python or of leftfold carries them out otherwise. The
replica goes on, and the operator is told the first such command. Replicas with peers compare their
outputs with each other (runtime/consensus/divergence/).
"""

from array import array
from collections import deque

from attrs import define, field

from ...actors import App
from ...actors.protocol.slot_layout import COMMAND, SlotType
from ..protocol import slots

KEPT_ENTRIES_MAX = 16
KEPT_BODY_BYTES_MAX = 4096
NAMED_MAX = 3


@define(eq=False)
class ReplayDigests:
    """The digests of the entries that were replayed last."""

    agreed: int = 0
    """Through this entry the outputs are those of then."""
    _digests: "array[int]" = field(
        factory=lambda: array("I", bytes(4 * (slots.DISTANCE_MAX + 1))), init=False
    )
    _bodies: deque[tuple[int, bytes]] = field(
        factory=lambda: deque[tuple[int, bytes]](maxlen=KEPT_ENTRIES_MAX), init=False
    )
    _is_over: bool = field(default=False, init=False)
    """Whether a difference was found. All later digests differ as well."""

    def restart(self, index: int, digest: int) -> None:
        """The replay goes on behind a snapshot of this entry."""
        self.agreed = index
        self.applied(index, digest, b"")

    def applied(self, index: int, digest: int, body: bytes | memoryview) -> None:
        """An entry was replayed, with this digest of all outputs."""
        self._digests[index & slots.DISTANCE_MAX] = digest
        if len(body) <= KEPT_BODY_BYTES_MAX:
            self._bodies.append((index, bytes(body)))

    def difference(self, entry: slots.EntryHeader, app: App) -> str:
        """Compare with what the next entry notes. Returns a sentence if it differs for the first
        time, or else nothing."""
        distance, digest = slots.read_outputs_note(entry.note)
        index = entry.index - distance
        if not distance or index <= self.agreed or self._is_over:
            return ""
        if self._digests[index & slots.DISTANCE_MAX] == digest:
            self.agreed = index
            return ""
        self._is_over = True
        first = self.agreed + 1
        where = f"Entry {first}" if first == index else f"One of the entries {first} to {index}"
        commands = [
            name
            for at, body in self._bodies
            if first <= at <= index
            for name in _commands(app, body)
        ]
        named = f" ({', '.join(commands[:NAMED_MAX])}{', …' * (len(commands) > NAMED_MAX)})"
        return (
            f"{where}{named if commands else ''} has other results than when clients were answered, and so may all later ones: "
            "the app depends on more than its commands, or this version of Python or leftfold carries them out otherwise. "
            "To have the former state back, stop this replica with -9 and start the former version."
        )


def _commands(app: App, body: bytes) -> list[str]:
    """The commands of an entry, for people."""
    found: list[str] = []
    for kind, message_id, slot in slots.slots_of(memoryview(body)):
        route = app.commands.get(message_id) if kind == SlotType.COMMAND else None
        if route is None:
            continue
        encoded = bytes(slot[COMMAND.size : COMMAND.size + COMMAND.unpack_from(slot)[6]])
        try:
            key = app.decode_key(route.actor.id, encoded)
        except ValueError:  # It was refused for that.
            continue
        found.append(f"{route.message.__qualname__} for {key!r}")
    return found
