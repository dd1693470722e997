"""The classes that replace others, in the state or while it is read."""

import re
from collections import OrderedDict
from functools import partial
from itertools import count, islice
from random import Random
from types import FunctionType
from typing import Any, Self

from ..protocol.entry_rules import RUNNING_ENTRY
from .closures import Closure
from .stored_locks import LOCKS
from .stored_random import StoredRandom


class StoredOrder(dict[Any, Any]):
    """An OrderedDict in the state. The original keeps its order where no watcher sees it. To programs
    this one looks the same, except under `type()`."""

    @property
    def __class__(self) -> type:  # pyright: ignore[reportIncompatibleMethodOverride]
        return OrderedDict

    def move_to_end(self, key: Any, last: bool = True) -> None:
        """As in an OrderedDict. Moving a key to the front moves all others."""
        if type(key) not in (int, str, bytes) and key in self:  # An equal key may differ from it.
            key = self._stored(key)
        if RUNNING_ENTRY.rules.builtins_followed and [
            *islice(reversed(self) if last else self, 1)
        ] == [key]:
            return  # A loop over it goes on.
        self[key] = self.pop(key)
        for other in () if last else [*self][:-1]:
            self[other] = self.pop(other)

    def _stored(self, key: Any) -> Any:
        finder = _KeyFinder(key)
        try:
            self.get(finder)
        except AttributeError, TypeError:  # Its `__eq__` takes no strangers.
            pass
        if finder.found:
            return finder.found[0]
        return next(stored for stored in reversed(self) if stored is key or stored == key)

    def popitem(self, last: bool = True) -> tuple[Any, Any]:
        """As in an OrderedDict."""
        if not self:
            raise KeyError("dictionary is empty")
        if last:
            return super().popitem()
        key = next(iter(self))
        return key, self.pop(key)

    def copy(self) -> Any:
        """A real OrderedDict."""
        return OrderedDict(self)

    @classmethod
    def fromkeys(cls, keys: Any, value: Any = None, /) -> Any:  # pyright: ignore[reportIncompatibleMethodOverride]
        """A real OrderedDict."""
        return OrderedDict.fromkeys(keys, value)

    def __or__(self, other: Any) -> Any:
        return self.copy() | other

    def __ror__(self, other: Any) -> Any:
        return other | self.copy()

    def __eq__(self, other: object) -> bool:
        return self.copy() == (other.copy() if type(other) is StoredOrder else other)

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = None  # pyright: ignore[reportAssignmentType]

    def __repr__(self) -> str:
        return repr(self.copy())

    def __reduce_ex__(self, protocol: Any) -> Any:
        return OrderedDict, (), vars(self) or None, None, iter(self.items())


class _KeyFinder:
    """A dict compares it with its own key that equals a given one."""

    def __init__(self, key: object) -> None:
        self.key = key
        self.found: list[object] = []

    def __hash__(self) -> int:
        return hash(self.key)

    def __eq__(self, other: object) -> bool:
        if other is self.key or other == self.key:
            self.found.append(other)
        return bool(self.found)


class StoredCount:
    """An `itertools.count` in the state. Its attributes are stored data."""

    def __init__(self, original: count[int]) -> None:
        numbers = re.fullmatch(r"count\((-?\d+)(?:, (-?\d+))?\)", repr(original))
        if numbers is None:  # It shows its position in no other way.
            raise TypeError("a stored count takes only ints: keep the next number in an attribute")
        self.next, self.step = map(int, numbers.groups("1"))

    @property
    def __class__(self) -> type:  # pyright: ignore[reportIncompatibleMethodOverride]
        return count

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> int:
        number = self.next
        self.next += self.step
        return number

    def __repr__(self) -> str:
        return repr(count(self.next, self.step))


class StoredPartial:
    """A `functools.partial` in the state. Its attributes are stored data."""

    def __init__(self, original: partial[Any]) -> None:
        if vars(original):
            raise TypeError(
                "a partial with attributes cannot be stored: use an object with a `__call__` method"
            )
        self.func, self.args, self.keywords = original.func, original.args, original.keywords

    @property
    def __class__(self) -> type:  # pyright: ignore[reportIncompatibleMethodOverride]
        return partial

    @property
    def __call__(self) -> partial[Any]:
        """A method would add a frame, which decides whether the log answers a call of the clock."""
        return partial(self.func, *self.args, **self.keywords)

    def __repr__(self) -> str:
        return repr(self.__call__)


STAND_INS: dict[type, type] = {count: StoredCount, Random: StoredRandom, partial: StoredPartial}
"""For the classes whose parts C cannot visit. A commit makes the stand-in from the original. To programs
it looks the same, except under `type()`."""
ALL_STAND_INS: dict[type, type] = {**STAND_INS, **LOCKS, FunctionType: Closure}
"""The same with those whose originals are never stored by name. Only a closure is replaced, of all functions."""


class FieldDefaults(dict[Any, Any]):
    """A declared defaultdict that was just read. Its field gives it its factory."""

    __slots__ = ()


class Gone:
    """What a release reads in place of something that the new build lacks. It cannot be stored."""
