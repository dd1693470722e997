"""The position of each actor's first event that stores no callers (access/private_events.py).

A private event usually stores the callers who may receive it. An event that stores none goes to
whoever is in its actor's audience when it is read. But a key can be deleted and used again, and the
new actor's audience must not get the old actor's events. So an event from before the position that
is recorded here belongs to a deleted actor, and goes to nobody.

An actor's `Name` is its type and its key.

Only actors that exist and have emitted such an event are recorded. The record starts with the event
rather than the actor, so it does not matter which build has created or deleted the actor.
"""

from collections.abc import Container, Iterator
from struct import Struct

from attrs import Factory, define

from ..table import Table
from .creations import Name, pack_name, unpack_name
from .retained_events import Position

POSITION = Struct("<QII")
SEARCHED_MAX = 1_000
"""The most actors that `actor_types` looks at."""


@define
class FirstEvents:
    """The first events of all recorded actors, oldest first. They are in a Table, since a dict
    would pause as it grows."""

    table: Table[bytes, bytes] = Factory(Table[bytes, bytes])

    def note(self, name: Name, position: Position) -> None:
        """Record an event, unless its actor has an earlier one."""
        packed = pack_name(name)
        if packed not in self.table:
            self.table[packed] = POSITION.pack(*position)

    def remove(self, name: Name) -> None:
        """Forget an actor, if it is recorded."""
        self.table.pop(pack_name(name), None)

    def remove_types(self, actor_types: Container[int]) -> None:
        """Forget all actors of these types."""
        for name in [name for name, _ in self if name[0] in actor_types]:
            self.remove(name)

    def has(self, name: Name) -> bool:
        """Whether an actor is recorded."""
        return pack_name(name) in self.table

    def actor_types(self) -> set[int] | None:
        """The types of the recorded actors; None if they are too many to look at without a pause."""
        return None if len(self.table) > SEARCHED_MAX else {name[0] for name, _ in self}

    def position_of(self, name: Name) -> Position | None:
        """Return the position of an actor's first event that stores no callers, or None if the
        actor is missing or has emitted none."""
        packed = self.table.get(pack_name(name))
        return None if packed is None else POSITION.unpack(packed)

    def __iter__(self) -> Iterator[tuple[Name, Position]]:
        for name, position in self.table.items():
            yield unpack_name(name), POSITION.unpack(position)
