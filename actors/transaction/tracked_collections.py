"""The methods that a deque, a defaultdict and a Counter get when they become a part of the state.

A container in the state is *tracked*: it records each write in the undo log, so that a failed
command can be rolled back. Some methods of these three classes change the container's memory
directly, which would bypass the log. The replacements here do the same work through the few
operations that tracked_deque.c and tracked_dict.c log.

`RUNNING_ENTRY.rules` are the rules under which the running log entry was written
(protocol/rules.py). Where one is false, the code keeps an old behavior, so that old logs replay
with the same results.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Mapping
from itertools import islice
from operator import index
from typing import TYPE_CHECKING, Any, Self, SupportsIndex, cast

from .. import _native
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.signatures import signature_of
from ..undeclared.tracking.bare_values import refuse_attributes

NEW_COUNTERS: set[type | None] = {Counter}
"""The classes of a Counter that no commit has stored yet. shapes.py adds the class that savepoint.c
gives a new Counter for the rest of its transaction."""


def reduced(self: Any, protocol: int) -> Any:
    """Implement `__reduce_ex__` so that a copy is not tracked, but keeps the maxlen or the
    factory."""
    return self.copy().__reduce_ex__(protocol)


def _is_read_lazily(items: object, receiver: object) -> bool:
    """Tell whether the items must be added one by one, as a real deque adds them. That matters if
    iterating over them may run code, which could fail halfway or look at the receiving deque."""
    is_inert = items is receiver or items.__class__ in (tuple, list, range)
    return not is_inert and RUNNING_ENTRY.rules.builtins_followed


class Deque(deque[Any]):
    """The rarer methods of a tracked deque; tracked_deque.c has the common ones.

    They write through `_splice(at, removed, items)`, which replaces `removed` items from position
    `at` with new ones, and logs that. Each method makes at most two splices, or two for each item
    of an iterator.
    """

    if TYPE_CHECKING:

        def _splice(self, at: int, removed: int, items: list[Any], /) -> None: ...

    # The next four methods do nothing. When one of its own methods gets wrong arguments,
    # tracked_deque.c passes them here, so that Python words the TypeError. `signature_of` sets the
    # name that the error shows.

    @signature_of("Deque.append")
    def _append_signature(self, item: Any, /) -> None: ...

    @signature_of("Deque.appendleft")
    def _appendleft_signature(self, item: Any, /) -> None: ...

    @signature_of("Deque.pop")
    def _pop_signature(self) -> None: ...

    @signature_of("Deque.popleft")
    def _popleft_signature(self) -> None: ...

    def _position(self, at: SupportsIndex) -> int:
        self[at]  # This raises what a deque raises for a bad index.
        return index(at) % len(self)

    def _excess(self, added: int) -> int:
        """Return how many items `maxlen` would push out if this many were added."""
        return 0 if self.maxlen is None else max(0, len(self) + added - self.maxlen)

    def extend(self, items: Iterable[Any], /) -> None:
        if _is_read_lazily(items, self):
            for item in items:
                self.append(item)
            return
        added = list(deque(items, self.maxlen))
        self._splice(0, self._excess(len(added)), [])
        self._splice(len(self), 0, added)

    def extendleft(self, items: Iterable[Any], /) -> None:
        if _is_read_lazily(items, self):
            for item in items:
                self.appendleft(item)
            return
        added = list(reversed(deque(items, self.maxlen)))
        excess = self._excess(len(added))
        self._splice(len(self) - excess, excess, [])
        self._splice(0, 0, added)

    def insert(self, at: int, item: Any, /) -> None:
        if RUNNING_ENTRY.rules.builtins_followed:
            at = index(at)  # A deque refuses a bad index first.
        if self._excess(1):
            raise IndexError("deque already at its maximum size")
        # A slice resolves a negative index, and clamps one that is out of range, as `insert` does.
        position, _, _ = slice(index(at), None).indices(len(self))
        self._splice(position, 0, [item])

    def remove(self, value: Any, /) -> None:
        try:
            at = self.index(value)
        except ValueError:  # Its text depends on the version of Python.
            raise ValueError("deque.remove(x): x not in deque") from None
        self._splice(at, 1, [])

    def clear(self) -> None:
        self._splice(0, len(self), [])

    def reverse(self) -> None:
        self._splice(0, len(self), list(reversed(self)))

    def rotate(self, steps: int = 1, /) -> None:
        length = len(self)
        right = index(steps) % (length or 1)
        # Move whichever end is shorter, so that fewer items are logged.
        if 2 * right <= length:
            moved = list(islice(reversed(self), right))[::-1]
            self._splice(length - right, right, [])
            self._splice(0, 0, moved)
        else:
            moved = list(islice(self, length - right))
            self._splice(0, len(moved), [])
            self._splice(right, 0, moved)

    def __setitem__(self, at: SupportsIndex, item: Any, /) -> None:  # type: ignore[override]
        self._splice(self._position(at), 1, [item])

    def __delitem__(self, at: SupportsIndex, /) -> None:  # type: ignore[override]
        self._splice(self._position(at), 1, [])

    def __iadd__(self, items: Iterable[Any], /) -> Self:
        self.extend(items)
        return self

    def __imul__(self, times: int, /) -> Self:
        self._splice(0, len(self), list(self * times))
        return self


def _refuse_attribute(self: Any, name: str, _value: object) -> None:
    raise AttributeError(f"{name} cannot be set on a {self.__class__.__name__} in the state")


class DefaultDict(defaultdict[Any, Any]):
    """The methods of a tracked defaultdict. The original `__missing__` may bypass the undo log."""

    @signature_of("_refuse_attribute")
    def __setattr__(self, name: str, _value: object) -> None:
        if name != "default_factory" or not RUNNING_ENTRY.rules.more_kinds_stored:
            _refuse_attribute(self, name, _value)
        if not _native.replace_factory(self, _value):
            raise AttributeError(
                "default_factory cannot be set on a declared defaultdict, which gets it from its "
                "field: look keys up with `get`, or annotate the field as `Any`"
            )

    def __delattr__(self, name: str, /) -> None:
        if name == "default_factory" and RUNNING_ENTRY.rules.collections_stay_bare:
            raise AttributeError(
                "default_factory cannot be deleted in the state: store a plain dict of the items"
            )
        object.__delattr__(self, name)

    def __missing__(self, key: Any, /) -> Any:
        if self.default_factory is None:
            raise KeyError(key)
        value = self.default_factory()
        if _native.defer_default(self, key, value):  # A query must not store the default.
            return value
        return self.setdefault(key, value)


def check_counter(counter: Counter[Any]) -> None:
    """Raise TypeError if a restart would lose an attribute of a new Counter. A stored Counter is
    not checked: an attribute that older rules let in exists only on the replicas that have not
    restarted, so their answers would differ."""
    if type(counter) not in NEW_COUNTERS or not RUNNING_ENTRY.rules.collections_stay_bare:
        return
    # `Counter[str]()` sets `__orig_class__`, which the commit removes.
    refuse_attributes(counter, (name for name in vars(counter) if name != "__orig_class__"))


class Counts(Counter[Any]):
    """The methods of a tracked Counter. The original `update` bypasses the undo log if the Counter
    is empty."""

    __setattr__ = _refuse_attribute

    def update(self, items: Any = None, /, **named: Any) -> None:
        if not RUNNING_ENTRY.rules.builtins_followed:
            for key, count in Counter[Any](items, **named).items():
                self[key] = count + self[key]
            return
        # The original bypasses the log only when it copies a mapping into an empty Counter.
        if self or not isinstance(items, Mapping):
            Counter[Any].update(self, items)
        else:
            for key, count in cast("Mapping[Any, int]", items).items():
                self[key] = count
        if named:
            self.update(named)
