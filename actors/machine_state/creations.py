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
    """In the order of creation."""

    table: Table[bytes, int] = Factory(Table[bytes, int])

    def add(self, items: Iterable[tuple[Name, Position]]) -> None:
        """Record these creations."""
        for name, (index, ordinal) in items:
            self.table[_packed(name)] = index << ORDINAL_BITS | ordinal

    def remove(self, name: Name) -> None:
        """Forget an actor, if it is recorded."""
        self.table.pop(_packed(name), None)

    def position_of(self, name: Name) -> Position:
        """(0, 0) if it is not recorded."""
        return divmod(self.table.get(_packed(name), 0), 1 << ORDINAL_BITS)

    def __iter__(self) -> Iterator[tuple[Name, Position]]:
        for name, position in self.table.items():
            yield (int.from_bytes(name[:2]), name[2:]), divmod(position, 1 << ORDINAL_BITS)


def _packed(name: Name) -> bytes:
    return name[0].to_bytes(2) + name[1]
