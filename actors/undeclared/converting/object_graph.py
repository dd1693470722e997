"""Takes the objects of an actor apart, so that a release can follow each reference between them.

Upcasting (upcasting.py) and comparing (differences.py) both need to know which object refers to
which. The *parts* of a value are the values to which it refers directly, and that value is their
*holder*. A *label* says where the holder keeps a part:

    player.items = [sword]
    anatomy.parts_of(player)  # {(Role.ATTRIBUTE, "items"): [sword]}
    anatomy.parts_of(player.items)  # {(Role.ITEM, 0): sword}

No code of the app runs, apart from the hashing of keys that are plain values.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false

from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from enum import IntEnum, auto
from types import MethodType, ModuleType
from typing import Any

from ... import _native
from ...declared.shapes import Shapes
from ...table import Table
from ..naming.names import CODE, SCALARS
from ..storable import kinds
from ..storable.buffers import is_buffer_class
from ..storable.leaves import leaf_of


class Role(IntEnum):
    """The role of a part in its holder. It is the first item of a `Label`, and decides the
    second."""

    ATTRIBUTE = auto()
    """The label has the attribute's name."""
    ITEM = auto()
    """The label has the item's index in a sequence, or its key if that is a plain value."""
    KEY = auto()
    """A key that is an object. The label has the position of its entry."""
    VALUE = auto()
    """The value of a key that is an object. The label has the position of its entry."""
    MEMBER = auto()
    """The label has the member's `id`, since a set has no positions."""


Label = tuple[Role, Any]
"""Where a holder keeps a part: the part's role, and a name, key, position or `id`."""
Parts = dict[Label, Any]
CONTAINERS = dict, Table, set, frozenset, list, deque, tuple
"""The classes whose values have other parts than attributes."""


class Anatomy:
    """Takes the values of one App apart."""

    def __init__(
        self, shapes: Shapes, attributes_of: Callable[[object], dict[str, Any] | None] | None = None
    ) -> None:
        """`attributes_of` returns an object's attributes if they are kept outside of the object, as
        during upcasting, and None otherwise."""
        self._shapes = shapes
        self._attributes_of = attributes_of
        self._have_parts: dict[type, bool] = dict.fromkeys((*SCALARS, object), False)
        self._slots: dict[type, dict[str, type]] = {}
        self._can_change: dict[type, bool] = {}
        self._are_containers: dict[type, bool] = {}

    def has_parts(self, value: object) -> bool:
        """Return whether a value has parts. These have none: a leaf (an immutable value such as a
        date), a bytearray or an array, and a class, function or constant, which is stored by
        name."""
        cls = type(value)
        if cls not in self._have_parts:
            is_whole = issubclass(cls, (*CODE, ModuleType)) or is_buffer_class(cls)
            self._have_parts[cls] = not (is_whole or leaf_of(cls))
        return self._have_parts[cls] and id(value) not in self._shapes.names.constants

    def can_change(self, value: object) -> bool:
        """Return whether it matters that this value is shared, because a program can tell two
        references to it from two copies of it. That is so if the value is mutable, and also if it
        is frozen but compared by identity."""
        cls = type(value)
        if cls not in self._can_change:
            is_fixed = issubclass(cls, tuple | frozenset | MethodType) or (
                cls.__eq__ is not object.__eq__ and kinds.is_changeless(cls)
            )
            self._can_change[cls] = not is_fixed
        return self._can_change[cls]

    def plain_attributes(self, value: object) -> dict[str, Any] | None:
        """Return the attributes of an object whose only parts they are, and None for any other value."""
        cls = type(value)
        if cls not in self._are_containers:
            self._are_containers[cls] = issubclass(cls, CONTAINERS)
        is_plain = self.has_parts(value) and not self._are_containers[cls]
        return dict(self.attributes(value)) if is_plain else None

    def _is_object(self, factory: object) -> bool:
        """Return whether a defaultdict's factory has parts, or is a method of something that has."""
        return self.has_parts(factory.__self__ if type(factory) is MethodType else factory)

    def parts_of(self, value: Any) -> Parts:
        """Return everything that a value holds directly, by label."""
        parts: Parts = {(Role.ATTRIBUTE, name): part for name, part in self.attributes(value)}
        if isinstance(value, dict | Table):
            entries = dict.items(value) if isinstance(value, dict) else value.items()
            for at, (key, item) in enumerate(entries):
                if self.has_parts(key):
                    parts[Role.KEY, at], parts[Role.VALUE, at] = key, item
                else:
                    parts[Role.ITEM, key] = item
        elif isinstance(value, set | frozenset):
            parts |= {(Role.MEMBER, id(member)): member for member in value}
        elif isinstance(value, list | deque | tuple):
            items = tuple.__iter__(value) if isinstance(value, tuple) else value
            parts |= {(Role.ITEM, at): item for at, item in enumerate(items)}
        return parts

    def attributes(self, value: Any) -> Iterator[tuple[str, object]]:
        """Yield the name and the value of each attribute."""
        cls = type(value)
        if cls is MethodType:
            yield "__self__", value.__self__
            return
        if isinstance(value, defaultdict) and self._is_object(value.default_factory):
            yield "default_factory", value.default_factory
        if self._attributes_of and (kept := self._attributes_of(value)) is not None:
            yield from kept.items()
            return
        if cls not in self._slots:
            self._slots[cls] = kinds.slot_owners(cls)
        for name in self._slots[cls]:
            with suppress(AttributeError):
                yield name, object.__getattribute__(value, name)
        yield from _native.attributes_of(value).items()


class ObjectGraph:
    """The objects that a root leads to at one moment, and the references between them.

    Only the root and the values that have parts are included. `values`, `parts` and `locations` are
    all keyed by a value's `id`. `locations` counts the references to each value, so a count above 1
    means that the value is shared.
    """

    def __init__(
        self, root: object, anatomy: Anatomy, is_opaque: Callable[[object], bool] | None = None
    ) -> None:
        """Walk the graph, without looking inside a value for which `is_opaque` is true."""
        self.root = root
        self.values: dict[int, Any] = {id(root): root}
        self.parts: dict[int, Parts] = {}
        """The parts of each value, limited to the parts that have parts themselves."""
        self.locations = Counter([id(root)])
        """How many references lead to each value. The root begins with one."""
        waiting = [root]
        for holder in waiting:  # The list grows during the loop.
            found = () if is_opaque and is_opaque(holder) else anatomy.parts_of(holder).items()
            parts = {label: part for label, part in found if anatomy.has_parts(part)}
            self.parts[id(holder)] = parts
            for part in parts.values():
                self.locations[id(part)] += 1
                if id(part) not in self.values:
                    self.values[id(part)] = part
                    waiting.append(part)
