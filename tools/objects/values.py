"""Takes the values in an actor's state apart, for SQL, the mirror and the console.

A value's *parts* are its attributes and items. An *object* is an instance of a class, and a
*container* is a list, a deque, a set, a dict or a Table. Both have an *identity*: they can change,
and be referred to from several places. A tuple or an immutable record has none, and counts as a
part of whatever holds it. A *buffer* is a bytearray or a NumPy array.

No code of the app runs here, except to hash and compare keys.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from enum import Enum
from types import MethodType
from typing import Any, Final, cast

from ...actors import App
from ...actors.codec.shown_values import text_of_leaf
from ...actors.table import Table
from ...actors.undeclared.converting.object_graph import Anatomy
from ...actors.undeclared.naming.names import SCALARS
from ...actors.undeclared.storable import buffers, kinds

ABSENT: Final[Any] = object()
"""The value of an attribute or an item that does not exist."""
SCALAR_CLASSES = frozenset(SCALARS)
UNNAMED = "_other"
"""Among the hidden attributes of a class, it stands for all that the class's code does not name."""
CONTAINERS = list, deque, set, dict, Table
Items = list[Any] | dict[Any, Any]
"""A copy of the items of a sequence, or of a mapping. A set maps each member to itself."""


def is_container(value: object) -> bool:
    """Return whether a value is a container. An instance of a subclass of dict is an object too."""
    return issubclass(type(value), CONTAINERS)


def is_set(value: object) -> bool:
    """Return whether a value has members instead of keys or positions."""
    return issubclass(type(value), (set, frozenset))


def buffers_in(value: Any, seen: set[int] | None = None) -> list[Any]:
    """Return the bytearrays and arrays that a value is, or holds in tuples. They change in place.
    `seen` has the ids of the tuples that were searched, which may be shared many times over."""
    cls = cast("type[Any]", type(value))
    if not issubclass(cls, tuple):
        return [value] if buffers.is_buffer_class(cls) else []
    seen = set() if seen is None else seen
    if id(value) in seen:
        return []
    seen.add(id(value))
    items = (item for item in _items_of_tuple(value) if type(item) not in SCALAR_CLASSES)
    return [buffer for item in items for buffer in buffers_in(item, seen)]


def buffer_contents(value: object) -> list[buffers.Parts]:
    """Return a copy of the content and the shape of each buffer in a value."""
    return [buffers.parts_of(buffer) for buffer in buffers_in(value)]


def with_copied_buffers(value: Any, copies: dict[int, Any]) -> Any:
    """Return a value with a copy of each of its buffers. `copies` caches the results by `id`."""
    cls = cast("type[Any]", type(value))
    if id(value) in copies:
        return copies[id(value)]
    if buffers.is_buffer_class(cls):
        copies[id(value)] = buffers.from_parts(buffers.parts_of(value))
    elif buffers_in(value):
        items = [with_copied_buffers(item, copies) for item in _items_of_tuple(value)]
        copies[id(value)] = cast(Any, tuple).__new__(cls, items)
    return copies.get(id(value), value)


def _items_of_tuple(value: Any) -> Iterator[Any]:
    """Iterate over a tuple without running the `__iter__` of a subclass."""
    return cast(Any, tuple).__iter__(value)


def labeled(items: Items | None) -> Iterable[tuple[Any, Any]]:
    """Return each item with its position or its key."""
    return enumerate(items) if isinstance(items, list) else (items or {}).items()


class Values:
    """Classifies and takes apart the values of one App."""

    def __init__(self, app: App, hidden: Callable[[type], frozenset[str]] | None = None) -> None:
        """`hidden` returns the attributes of a class that are treated as if they did not exist."""
        self._shapes = app.shapes
        self._anatomy = Anatomy(app.shapes)
        self._hidden_of = hidden
        self._hidden: dict[type, frozenset[str]] = {}
        self._have_identity: dict[type, bool] = {}
        self._are_objects: dict[type, bool] = {}

    def has_parts(self, value: object) -> bool:
        """Return whether a value has attributes or items, and is not stored by its name."""
        return type(value) not in SCALAR_CLASSES and self._anatomy.has_parts(value)

    def has_identity(self, value: object) -> bool:
        """Return whether a value is an object or a container."""
        return self.has_parts(value) and self._has_identity(type(value))

    def _has_identity(self, cls: type) -> bool:
        if cls not in self._have_identity:
            # An actor always has an identity, and another declared class only if it is mutable.
            is_record = cls in self._shapes.classes and "__actor__" not in vars(cls)
            is_immutable_record = is_record and not self._shapes.has_identity(cls)
            is_immutable_builtin = issubclass(cls, (tuple, frozenset, MethodType))
            self._have_identity[cls] = not (is_immutable_record or is_immutable_builtin)
        return self._have_identity[cls]

    def is_object(self, value: object) -> bool:
        """Return whether a value with an identity is an object. An instance of the app's own
        subclass of dict is one, but a library's dict is only a container.
        """
        cls = type(value)
        if cls not in self._are_objects:
            is_own = self._shapes.names.is_own(value.__class__)
            self._are_objects[cls] = is_own or not is_container(value)
        return self._are_objects[cls]

    def stored_classes(self) -> list[type]:
        """Return the app's classes whose instances would be objects, apart from its actors, its
        messages, its enums, and the classes that cannot be stored as plain objects."""
        return [
            cls
            for _, cls in sorted(self._shapes.names.classes.items())
            if "__actor__" not in vars(cls) and "__message_id__" not in vars(cls)
            if Enum not in cls.__mro__ and not kinds.why_not_plain(cls)
            if self._has_identity(cls)
        ]

    def attributes(self, value: object) -> dict[str, Any]:
        """Return a copy of a value's attributes, without the hidden ones and pydantic's own."""
        cls, attributes = value.__class__, self.all_attributes(value)
        if self._hidden_of is not None:
            if cls not in self._hidden:
                self._hidden[cls] = self._hidden_of(cls)
            for name in self._hidden[cls]:
                attributes.pop(name, None)
            if UNNAMED in self._hidden[cls]:
                named = kinds.attributes_named_by(cls)
                attributes = {name: part for name, part in attributes.items() if name in named}
        # Leave out a pydantic model's bookkeeping, except for the parts of it that hold data.
        if attributes.pop("__pydantic_fields_set__", None) is not None:
            for name in "__pydantic_extra__", "__pydantic_private__":
                if attributes.get(name) is None:
                    attributes.pop(name, None)
        return attributes

    def all_attributes(self, value: object) -> dict[str, Any]:
        """Return a copy of every attribute that is stored for a value."""
        return dict(self._anatomy.attributes(value))

    def items(self, value: Any) -> Items | None:
        """Return a copy of the items of a container, a tuple or a frozenset."""
        cls: Any = type(value)  # pyright: ignore[reportUnknownVariableType]
        if issubclass(cls, dict):
            return dict(cast(Any, dict).items(value))
        if issubclass(cls, (list, deque)):
            return list(value)
        if issubclass(cls, tuple):
            return list(_items_of_tuple(value))
        if issubclass(cls, (set, frozenset)):
            return dict(zip(value, value, strict=True))
        return dict(value.items()) if issubclass(cls, Table) else None

    def held_by(self, value: object, seen: set[int] | None = None) -> Iterator[Any]:
        """Yield the objects and containers that an attribute or item with this value refers to.

        That is the value itself if it has an identity. A tuple or an immutable record is searched
        for such values instead. `seen` has the ids of those that were searched, which may be shared
        many times over.
        """
        if not self.has_parts(value):
            return
        if self._has_identity(type(value)):
            yield value
            return
        seen = set() if seen is None else seen
        if id(value) in seen:
            return
        seen.add(id(value))
        for _, part in (*self.attributes(value).items(), *labeled(self.items(value))):
            yield from self.held_by(part, seen)

    def name_of(self, value: object) -> str:
        """Return the name of a constant, an enum's member, a class or a function. Return the text
        of any other value without parts. A secret's text is masked.
        """
        if not isinstance(value, Enum):
            with suppress(TypeError):  # It is not stored by a name.
                return self._shapes.names.name_of(value).partition(":")[2]
        text = text_of_leaf(value)
        return value.__class__.__name__ if text is None else text
