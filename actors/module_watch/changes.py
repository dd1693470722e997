"""Finds what a section has left changed, and restores the objects that have no barrier.

A *section* is one run of the app's code, such as a handler. A *barrier* reports the writes to an
object of the app's modules. An object without a barrier is compared before and after the section
instead.

Only the net change counts. A handler may push onto a module's stack and pop it again, or sort a table
that is sorted already.

The first half of the file judges the writes that barriers have logged (`lasting_writes`). The
second half copies, compares and restores the objects without a barrier.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false

import gc
import re
from array import array
from collections import OrderedDict, defaultdict, deque
from collections.abc import Iterable, Iterator
from enum import IntEnum
from itertools import count
from types import CellType, CodeType
from typing import Any, NamedTuple

from ..undeclared.storable import kinds
from ..undeclared.storable.leaves import leaf_of

VALUES = (tuple, frozenset, list, dict, set, deque)
"""The containers that `_is_same` compares by their content."""
SMALL_COUNT = re.compile(r"count\(-?\d{1,18}\)")
"""The `repr` of an `itertools.count` that keeps its position in a machine word. C can set such a
count back by restoring its memory."""


class Saved(IntEnum):
    """What a write has saved, as in `struct module_write`: a dict's entry, the order of a dict's
    keys, a slot, a container's whole content, or a cached result."""

    ENTRY = 0
    ORDER = 1
    SLOT = 2
    CONTENT = 3
    RESULT = 4


class Write(NamedTuple):
    """A write to an object of the app's modules. Writes to the memos and buffers that the app lists
    in `App(scratch=...)` are not among these."""

    saved: int
    """A `Saved`."""
    subject: Any
    """The object that was written."""
    key: object
    """The key of an entry, or the offset of a slot."""
    old: tuple[Any, ...]
    """What the write has replaced, as the tuple's only item: a value, the former keys in their
    order, or a copy of the content. The tuple is empty if there was no value."""
    slot_value: tuple[Any, ...]
    """What the slot holds now, in the same form."""
    code: CodeType | None
    line: int
    is_of_import: int
    """Whether the write happened while the handler imported a module."""


def lasting_writes(writes: Iterable[Write]) -> Iterator[Write]:
    """Yield the first write to each location that no longer has its old value.

    A location's first write has saved the value from before the section. A new order of a dict's
    keys is reported only if that dict has no other change.
    """
    first_writes: dict[tuple[int, int, object], Write] = {}
    for write in writes:
        location = id(write.subject), write.saved, write.key
        first_writes.setdefault(location, write)
    lasting = [
        write for write in first_writes.values() if write.saved != Saved.ORDER and _lasts(write)
    ]
    yield from lasting
    reported_ids = {id(write.subject) for write in lasting}
    for write in first_writes.values():
        if write.saved != Saved.ORDER or id(write.subject) in reported_ids:
            continue
        if _is_reordered(write):
            yield write


def _lasts(write: Write) -> bool:
    """Return whether the location of a write now differs from what the write has saved."""
    subject = write.subject
    if write.saved == Saved.SLOT:
        return not _are_same(write.old, write.slot_value)
    if write.saved == Saved.CONTENT:
        return has_changed(subject, write.old[0])
    if not isinstance(subject, dict):  # It is a function, which has got other code or defaults.
        return not _are_same(write.old, [getattr(subject, str(write.key))])
    # The dict's own methods are used, so that no method of a subclass runs.
    current: list[Any] = []  # Like `write.old`, this is empty if there is no value.
    if dict.__contains__(subject, write.key):
        current.append(dict.__getitem__(subject, write.key))
    is_added = current and not write.old
    if is_added and _is_empty_default(subject, current[0]):
        return False
    return not _are_same(write.old, current)


def _is_reordered(write: Write) -> bool:
    """Tell whether a dict has the same keys in another order, as after `d[key] = d.pop(key)`."""
    former_keys = dict.fromkeys(write.old[0])
    former_order = [key for key in former_keys if dict.__contains__(write.subject, key)]
    current_order = [key for key in dict.__iter__(write.subject) if key in former_keys]
    return former_order != current_order


def _is_empty_default(mapping: object, value: Any) -> bool:
    """Return whether an entry of a defaultdict holds only its default. Reading a defaultdict adds
    such an entry. If that counted as a change, a lookup would fail for some keys only."""
    factory = mapping.default_factory if isinstance(mapping, defaultdict) else None
    if factory is None:
        return False
    default = factory()
    # Reading `counts[a][b]` adds an inner defaultdict, and then adds a default to that one.
    if isinstance(default, defaultdict) and not default and type(value) is type(default):
        return all(_is_empty_default(value, inner) for inner in dict.values(value))
    return _is_same(default, value)


def _are_same(old: Any, new: Any) -> bool:
    return len(old) == len(new) and all(map(_is_same, old, new))


def _is_same(old: Any, new: Any) -> bool:
    """Return whether two objects are identical, or are equal values.

    Writing an equal value is no change. Say that a handler stores a module's constant in an actor.
    The constant's `__post_init__` may then run again, and assign each field that it computes a new
    object with the same value.
    """
    if old is new:
        return True
    cls = type(old)
    if type(new) is not cls:
        # A container with a barrier has a subclass as its `type`, but its `__class__` hides that.
        is_same_container = issubclass(cls, VALUES) and new.__class__ is old.__class__
        if not is_same_container:
            return False
    try:
        # Besides containers, the values are leaves, such as Decimals, and frozen objects.
        is_value = issubclass(cls, VALUES) or leaf_of(cls) or kinds.is_changeless(cls)
        return bool(is_value and old == new)
    except Exception:  # noqa: BLE001 (the app's `__eq__` may raise anything)
        return False


# Objects without a barrier


def content_of(subject: Any) -> Any:
    """Copy the content that `put_back` needs. Instead of a copy, this returns True if C can restore
    the object's memory directly, and None if nothing can restore the object."""
    if isinstance(subject, OrderedDict):  # The copy has keys and values in turn.
        return [part for item in OrderedDict.items(subject) for part in item]
    # For determinism, leftfold makes a handler's loops over a set go in sorted order. Asking the
    # garbage collector for the members avoids that sort.
    if isinstance(subject, set):
        return gc.get_referents(set(subject))
    if isinstance(subject, list):
        return list.copy(subject)
    if isinstance(subject, deque):
        return [*deque.__iter__(subject)]
    if type(subject) is CellType:  # The list has the cell's value, or is empty.
        return gc.get_referents(subject)
    if type(subject) is count:
        return True if SMALL_COUNT.fullmatch(repr(subject)) else None
    if hasattr(type(subject), "__next__"):
        return None
    return bytes(memoryview(subject))


def has_changed(subject: Any, content: Any) -> bool:
    """Tell whether an object whose memory has changed also differs from its former content, which
    `content_of` has copied.

    A container or a cell may have other bytes and still the same content, as a list does after an
    append and a pop. So its content is compared. Any other object counts as changed.
    """
    if content is None or content is True or type(content) is bytes:
        return True
    if isinstance(subject, set):
        return not (len(subject) == len(content) and set.issuperset(subject, content))
    return not _are_same(content, content_of(subject))


def put_back(subject: Any, content: Any) -> None:
    """Restore what `content_of` has copied. An iterator cannot be restored, except for an
    `itertools.count`, which C handles."""
    if content is None:
        return
    if isinstance(subject, OrderedDict):
        OrderedDict.clear(subject)
        for key, value in zip(content[::2], content[1::2], strict=True):
            OrderedDict.__setitem__(subject, key, value)
    elif isinstance(subject, set):
        set.clear(subject)
        set.update(subject, content)
    elif isinstance(subject, list | deque):
        base: Any = list if isinstance(subject, list) else deque
        base.clear(subject)
        base.extend(subject, content)
    elif type(subject) is CellType and content:
        subject.cell_contents = content[0]
    elif type(subject) is CellType:
        del subject.cell_contents
    elif isinstance(subject, bytearray):
        subject[:] = content
    elif isinstance(subject, array):
        subject[:] = array(subject.typecode, content)
    else:
        memoryview(subject).cast("B")[:] = content
