"""Takes the objects of an actor apart, for the steps of a release that look at single places.

No code of the app runs, apart from the hashing of keys that are plain values.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false

from collections import Counter, deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from enum import IntEnum, auto
from types import MethodType, ModuleType
from typing import Any

from .. import _native
from ..graphs import kinds
from ..graphs.buffers import is_buffer_class
from ..graphs.leaves import leaf_of
from ..graphs.names import CODE, SCALARS
from ..table import Table
from ..transaction.shapes import Shapes


class Role(IntEnum):
    """What a part is to its holder. It begins a `Label`, whose second item is named here."""

    ATTRIBUTE = auto()
    """Its name."""
    ITEM = auto()
    """Its index in a sequence, or its key if that is a plain value."""
    KEY = auto()
    """The position of an entry whose key is an object."""
    VALUE = auto()
    """The same."""
    MEMBER = auto()
    """Its `id`, since a set has no positions."""


Label = tuple[Role, Any]
Parts = dict[Label, Any]


class Anatomy:
    """For the values of one App."""

    def __init__(
        self, shapes: Shapes, attributes_of: Callable[[object], dict[str, Any] | None] | None = None
    ) -> None:
        """`attributes_of`: for an object that has other attributes than it shows; otherwise None."""
        self._shapes = shapes
        self._attributes_of = attributes_of
        self._have_parts: dict[type, bool] = dict.fromkeys((*SCALARS, object), False)
        self._slots: dict[type, dict[str, type]] = {}

    def has_parts(self, value: object) -> bool:
        """Whether it is neither a leaf nor a buffer, nor stored by name."""
        cls = type(value)
        if cls not in self._have_parts:
            is_whole = issubclass(cls, (*CODE, ModuleType)) or is_buffer_class(cls)
            self._have_parts[cls] = not (is_whole or leaf_of(cls))
        return self._have_parts[cls] and id(value) not in self._shapes.names.constants

    def can_change(self, value: object) -> bool:
        """Whether a program can tell two places of this value from two copies."""
        cls = type(value)
        if issubclass(cls, tuple | frozenset | MethodType):
            return False
        return cls.__eq__ is object.__eq__ or not kinds.is_changeless(cls)

    def parts_of(self, value: Any) -> Parts:
        """All that it holds directly."""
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
        """Each with its name."""
        cls = type(value)
        if cls is MethodType:
            yield "__self__", value.__self__
            return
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
    """The values with parts that one leads to, as they are at one moment. All keys are `id`s."""

    def __init__(
        self, root: object, anatomy: Anatomy, is_opaque: Callable[[object], bool] | None = None
    ) -> None:
        """It does not look inside a value for which `is_opaque` holds."""
        self.root = root
        self.values: dict[int, Any] = {id(root): root}
        self.parts: dict[int, Parts] = {}
        """Only those that have parts themselves."""
        self.places = Counter([id(root)])
        waiting = [root]
        for holder in waiting:  # It grows.
            found = () if is_opaque and is_opaque(holder) else anatomy.parts_of(holder).items()
            parts = {label: part for label, part in found if anatomy.has_parts(part)}
            self.parts[id(holder)] = parts
            for part in parts.values():
                self.places[id(part)] += 1
                if id(part) not in self.values:
                    self.values[id(part)] = part
                    waiting.append(part)
