"""The log position at which each actor was created, for actors to which a post may be returned
(machine/lifetimes.py). It is a Table of packed integers, since a dict would pause as it grows."""

from collections.abc import Iterable, Iterator

from attrs import Factory, define

from ..table import Table

ORDINAL_BITS = 32

Name = tuple[int, bytes]
"""The type and the key of an actor."""
Position = tuple[int, int]


@define
class Creations:
    """The positions at which actors were created, in the order of creation."""

    table: Table[bytes, int] = Factory(Table[bytes, int])

    def add(self, items: Iterable[tuple[Name, Position]]) -> None:
        """Record these creations."""
        for name, (index, ordinal) in items:
            self.table[pack_name(name)] = index << ORDINAL_BITS | ordinal

    def remove(self, name: Name) -> None:
        """Forget an actor, if it is recorded."""
        self.table.pop(pack_name(name), None)

    def position_of(self, name: Name) -> Position:
        """Return where an actor was created, or (0, 0) if that is not recorded."""
        return divmod(self.table.get(pack_name(name), 0), 1 << ORDINAL_BITS)

    def __iter__(self) -> Iterator[tuple[Name, Position]]:
        for name, position in self.table.items():
            yield unpack_name(name), divmod(position, 1 << ORDINAL_BITS)


def pack_name(name: Name) -> bytes:
    """A name as the key of a Table."""
    return name[0].to_bytes(2) + name[1]


def unpack_name(packed: bytes) -> Name:
    """The inverse of `pack_name`."""
    return int.from_bytes(packed[:2]), packed[2:]
