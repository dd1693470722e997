"""The *stand-ins*: classes that replace others in the state, or while the state is read.

Some classes of the standard library keep their data in C, where the undo log sees no write. A
failed command could then not undo `next(self.ids)` on an `itertools.count`, for example. So the
commit that stores such an object replaces it by a stand-in, which behaves alike but keeps its data
in attributes or in a dict. The stand-in's `__class__` is the original class, so `isinstance` still
works.
"""

import re
from collections import OrderedDict
from functools import partial
from itertools import count, islice
from random import Random
from reprlib import recursive_repr
from types import FunctionType, MethodWrapperType
from typing import Any, Self

from ... import _native
from ...protocol.entry_rules import RUNNING_ENTRY
from ...protocol.hidden_costs import Cost
from .closures import Closure
from .stored_locks import LOCKS
from .stored_random import StoredRandom

STORED_MODULE = "leftfold.actors.graphs.stand_ins"
"""The module that the stand-ins claim, which is where version 0.12.0 defined them. A handler can
store `type(value)` or put it into an error, so the name is replicated state."""


class StoredOrder(dict[Any, Any]):
    """An OrderedDict in the state. The original keeps its order where the undo log sees no change.
    To programs, the stand-in looks the same, except under `type()`."""

    __module__ = STORED_MODULE

    @property
    def __class__(self) -> type:  # pyright: ignore[reportIncompatibleMethodOverride]
        return OrderedDict

    def move_to_end(self, key: Any, last: bool = True) -> None:
        """Move a key to either end, as an OrderedDict does. Moving it to the front moves all other
        keys."""
        if last and _native.move_to_end(self, key):
            return
        # C has not made the move, so the key is removed and inserted again. The dict must keep its
        # own key object, which may only be equal to the given one.
        if type(key) not in (int, str, bytes) and key in self:
            key = self._stored(key)
        # Leave a key alone that is at that end already. Inserting it again would fail a running
        # loop over the dict, as it does under older rules.
        if RUNNING_ENTRY.rules.builtins_followed:
            key_at_end = [*islice(reversed(self) if last else self, 1)]  # Empty for an empty dict.
            if key_at_end == [key]:
                return
        self[key] = self.pop(key)
        if last:
            return
        # A dict can only append, so a key gets to the front by moving all others behind it.
        _native.note_cost(Cost.MOVED_KEYS, len(self))
        for other in [*self][:-1]:
            self[other] = self.pop(other)

    def _stored(self, key: Any) -> Any:
        """Return the very key object in this dict that equals `key`."""
        finder = _KeyFinder(key)
        try:
            self.get(finder)
        except AttributeError, TypeError:  # A key's `__eq__` refuses other classes.
            pass
        if finder.found:
            return finder.found[0]
        return next(stored for stored in reversed(self) if stored is key or stored == key)

    def popitem(self, last: bool = True) -> tuple[Any, Any]:
        """Remove and return the last or the first entry, as an OrderedDict does."""
        if not self:
            raise KeyError("dictionary is empty")
        if last:
            return super().popitem()
        key = next(iter(self))
        return key, self.pop(key)

    def copy(self) -> Any:
        """Return a copy, which is a real OrderedDict."""
        return OrderedDict(self)

    @classmethod
    def fromkeys(cls, keys: Any, value: Any = None, /) -> Any:  # pyright: ignore[reportIncompatibleMethodOverride]
        """Make a real OrderedDict with these keys."""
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
        if RUNNING_ENTRY.rules.builtins_followed:
            return self._repr_unless_nested()
        return repr(self.copy())

    @recursive_repr()
    def _repr_unless_nested(self) -> str:
        """Show an OrderedDict that holds itself as Python does."""
        return repr(self.copy())

    def __reduce_ex__(self, protocol: Any) -> Any:
        return OrderedDict, (), vars(self) or None, None, iter(self.items())


class _KeyFinder:
    """A probe that finds the very key object in a dict that equals a given key. The lookup passes
    that object to `__eq__`."""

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
    """An `itertools.count` in the state. Snapshots hold its attributes, so their names must not
    change."""

    __module__ = STORED_MODULE

    def __init__(self, original: count[int]) -> None:
        numbers = re.fullmatch(r"count\((-?\d+)(?:, (-?\d+))?\)", repr(original))
        if numbers is None:  # A count reveals its position only in its repr.
            raise TypeError("a stored count takes only ints: keep the next number in an attribute")
        self.next, self.step = map(int, numbers.groups("1"))  # The repr omits a step of 1.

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
    """A `functools.partial` in the state. Snapshots hold its attributes, so their names must not
    change."""

    __module__ = STORED_MODULE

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
        """Return a real partial to call. A method would add a frame, and the calling frame decides
        whether the log answers a call of the clock."""
        return partial(self.func, *self.args, **self.keywords)

    def __repr__(self) -> str:
        return repr(self.__call__)


class StoredSpecialMethod:
    """The bound `__len__` or `__next__` of a built-in object in the state, as in
    `defaultdict(count().__next__)`. Snapshots hold its attributes, so their names must not change.

    Other special methods are refused. Until the commit has replaced one such as a list's
    `__iadd__`, a call of it would bypass the undo log.
    """

    def __init__(self, original: MethodWrapperType) -> None:
        is_storable = original.__name__ in ("__len__", "__next__")
        if not is_storable or not RUNNING_ENTRY.rules.more_kinds_stored:
            raise TypeError(
                f"the built-in method {original.__name__} cannot be stored: store a lambda that "
                "calls it"
            )
        self.owner, self.name = original.__self__, original.__name__

    @property
    def __class__(self) -> type:  # pyright: ignore[reportIncompatibleMethodOverride]
        return MethodWrapperType

    @property
    def __call__(self) -> Any:
        """Return the method of the stored object, which may be a stand-in itself."""
        return getattr(self.owner, self.name)

    def __repr__(self) -> str:
        return f"<method-wrapper {self.name!r} of {self.owner.__class__.__name__} object>"


STAND_INS: dict[type, type] = {count: StoredCount, Random: StoredRandom, partial: StoredPartial}
"""The stand-in for each class whose parts C cannot visit. A commit makes the stand-in from the
original. To programs it looks the same, except under `type()`."""
LATER_STAND_INS: dict[type, type] = {**LOCKS, MethodWrapperType: StoredSpecialMethod}
"""The stand-ins for the classes that can be stored only since the rule `more_kinds_stored`."""
ALL_STAND_INS: dict[type, type] = {**STAND_INS, **LATER_STAND_INS, FunctionType: Closure}
"""STAND_INS, and also the stand-ins whose originals are never stored by name. Among functions, only
closures are replaced."""


class FieldDefaults(dict[Any, Any]):
    """A declared defaultdict that was just read. Its field gives it its factory."""

    __slots__ = ()


class Gone:
    """The base of the placeholders that a release reads for something that the new build lacks.
    They cannot be stored."""
