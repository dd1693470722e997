"""The order in which the groups of a class, or the receivers of a group, take turns.

Items wait in one of two queues, called *lines*. An item that a worker had to pass over, such as a
dead receiver, moves to the second line. So however many items wait there, they do not delay those
in the first.
"""

from collections.abc import Callable, Iterable, Iterator
from itertools import chain, zip_longest
from typing import Generic, TypeVar

from ..table import Table

T = TypeVar("T")


def round_robin(groups: Iterable[Iterable[T]]) -> Iterator[T]:
    """The first item of each group, then the second, and so on."""
    return (item for item in chain.from_iterable(zip_longest(*groups)) if item is not None)


class Turns(Generic[T]):
    """Items by name, each in one of the two lines. The most recently served comes last."""

    __slots__ = ("ahead", "effects", "passed")

    def __init__(self) -> None:
        self.ahead: Table[str, T] = Table()
        self.passed: Table[str, T] = Table()
        self.effects = 0
        """How many effects the items hold. Whoever changes an item keeps this up to date."""

    def count(self) -> int:
        """How many items there are."""
        return len(self.ahead) + len(self.passed)

    def __iter__(self) -> Iterator[str]:
        return chain(self.ahead, self.passed)

    def __contains__(self, name: str) -> bool:
        return name in self.ahead or name in self.passed

    def __getitem__(self, name: str) -> T:
        return self.ahead[name] if name in self.ahead else self.passed[name]

    def in_turn(self, is_wanted: Callable[[str], bool]) -> Iterator[str]:
        """The wanted names, from each of the two lines in turn."""
        ahead = filter(is_wanted, self.ahead)
        return round_robin((ahead, filter(is_wanted, self.passed))) if self.passed else ahead

    def pop(self, name: str) -> T:
        """Remove an item, and return it."""
        return self.ahead.pop(name) if name in self.ahead else self.passed.pop(name)

    def bring_ahead(self, name: str, new: Callable[[], T]) -> T:
        """Return an item, which joins the first line unless it is there. `new` makes a missing one."""
        if name not in self.ahead:
            self.ahead[name] = self.passed.pop(name) if name in self.passed else new()
        return self.ahead[name]


Receiver = Table[str, None]
"""The keys of one receiver's effects, oldest first."""
Group = Turns[Receiver]
Groups = Turns[Group]
