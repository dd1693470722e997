"""Defines the format of a *serialized graph*, and how the values of each class are written in it.

A snapshot uses this format for an actor whose objects are shared, form cycles, or have no declared
type. The bytes depend only on the actor, so replicas can compare them. They are a msgpack extension
of the type GRAPH_TYPE:

    u8 format │ u32 length of the layouts │ u32 number of entries │ layouts │ entries │ serials │ links

Each object that has an identity is an *entry*, and the actor is the first. They are numbered in the order
in which a breadth-first walk meets them. So cycles and long chains need no stack.

    layouts   a msgpack array of `Layout`: a class, and the attributes that some of its instances have
    entry     an array: the number of its layout, its attributes, and its items or its keys and values
              for a function that a handler has made: that number, and its name
              for a bytearray or an array: that number, and its parts (undeclared/storable/buffers.py)
    value     None, a bool, a number, a str or bytes, as itself
              an entry, as an extension of the type 0 with its number in four bytes
              a leaf, as an array of its layout's number and its parts (undeclared/storable/leaves.py)
              a tuple, a frozenset or a record without identity, as an entry would be
    serials   a msgpack integer for each entry (undeclared/tracking/serials.c). They are absent if the actor has
              none, as before cluster version 18
    links     two integers for each entry that is the `__dict__` of another: the object's number and its own.
              If the actor no longer holds that object, both are the number of the dict, which stays a plain dict

A *leaf* is an immutable value such as a date. A *serial* is an object's lasting number. Numbers are
big-endian. A layout gives its class by name (undeclared/naming/names.py), or has one of the fixed
names below, such as ACTOR.

The walk itself is in C (graph_writer.c), which asks `Forms` how to write each class that it meets.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false

from collections import defaultdict, deque
from collections.abc import Iterable
from struct import Struct
from types import BuiltinFunctionType, FunctionType, MethodType
from typing import Any, NamedTuple
from zlib import crc32

from ...declared.shapes import Shapes
from ...fields.collection_hints import EmptyCollection
from ...table import Table
from ..naming.names import CODE, SENTINELS, written_name
from ..storable import buffers, kinds
from ..storable.kinds import Kind
from ..storable.leaves import base_of, has_own_row, leaf_of
from ..storable.stand_ins import ALL_STAND_INS, FieldDefaults, StoredOrder
from ..tracking.undeclared_shapes import method_parts

GRAPH_TYPE, FORMAT = 16, 1
HEAD = Struct(">BIBBII")
"""The header of a msgpack ext 32, followed by the first three numbers of the format."""
EXTENSION_HEAD, BYTES_BEFORE_DATA = 0xC9, 6

ACTOR = "actor"
NAMED = "named"
"""The layout name of a leaf that is the name of a class, a function or a constant. A bound method
is stored as its object and its name. A factory that follows from a declared type is stored as the
fields of its `EmptyCollection`."""
FUNCTION = "function"
BUFFER = "buffer"
TABLE = "Table"
FIELD_DEFAULTS = "defaultdict"
"""The layout name of a defaultdict that gets its factory from its field."""
STAND_IN_NAMES: dict[type, str] = {
    StoredOrder: "collections:OrderedDict",
    **{stand_in: written_name(cls) for cls, stand_in in ALL_STAND_INS.items()},
}
"""The stored name of each stand-in, which is a class that replaces one of the standard library in
the state. It is stored under the name of the class that it replaces."""


class Layout(NamedTuple):
    """The kind, the class and the attribute names that some values of a serialized graph share."""

    kind: int
    name: str
    attributes: tuple[str, ...]
    checksum: int = 0
    """A checksum that detects a changed class. For a library's class, it covers the attributes that
    the class names, since another release of the library may need others. For a subclass of a leaf,
    it covers the name of that base."""


Form = tuple[int, object, tuple[int, str, int]]
"""How graph_writer.c writes the values of one class, as (kind, detail, label).

The detail depends on the kind. It is the `Shape` of an object or a record, the function that takes
a leaf, a function or a buffer apart, the name of a container's extra attribute, or None. The label
is (kind, name, checksum): a `Layout` without the attributes, which vary between instances."""


def layouts_of(found: Iterable[Any]) -> list[Layout]:
    """Make the layouts from the tuples that C has collected while it wrote a graph."""
    return [Layout(kind, name, names, checksum) for (kind, name, checksum), names in found]


def checksum_of(cls: type) -> int:
    """Return `Layout.checksum` for a class of objects. It is 0 unless a base comes from a
    library."""
    if not any(map(kinds.is_of_library, cls.__mro__)):
        return 0
    base = next(filter(kinds.is_of_library, cls.__mro__))
    return crc32(" ".join(sorted(kinds.attributes_named_by(base))).encode())


def checksum_of_base(cls: type) -> int:
    """Return `Layout.checksum` for a subclass of a leaf."""
    return crc32(base_of(cls).__name__.encode())


class Forms(dict[type | None, Form]):
    """Maps each class to the `Form` in which one App writes its values. The key None stands for the
    objects that the App's modules keep."""

    def __init__(self, shapes: Shapes) -> None:
        self._shapes = shapes
        self._names = shapes.names

    def __missing__(self, cls: type | None) -> Form:
        # A class with a stand-in is written as that stand-in. Of functions, only the closures have
        # one, and they have been replaced already.
        stored_class = cls if cls in (None, FunctionType) else ALL_STAND_INS.get(cls, cls)
        kind, detail, name = self._describe(stored_class)
        checksum = checksum_of(cls) if cls and kind is Kind.OBJECT else 0
        if cls and kind is Kind.LEAF and name != NAMED and not has_own_row(cls):
            checksum = checksum_of_base(cls)  # It is a subclass of a leaf, such as an enum.
        label = int(kind), name, checksum
        form = self[cls] = int(kind), detail, label
        return form

    def _describe(self, cls: Any) -> tuple[Kind, object, str]:
        """Return the kind, the detail and the stored name for a class's `Form`."""
        # The first case that fits wins. A class with `__shape__` is a tracked container, and one
        # with `__actor__` is the actor's own class. `shapes.classes` has the declared records, and
        # any class that is left at the end is an undeclared object.
        if cls is FunctionType:
            return Kind.FUNCTION, self._names.name_of, FUNCTION
        if cls in (None, *SENTINELS, MethodType) or issubclass(cls, CODE):
            return Kind.LEAF, self._name_or_method, NAMED
        if buffers.is_buffer_class(cls):
            return Kind.FUNCTION, buffers.parts_of, BUFFER
        if cls is Table:
            return Kind.TABLE, None, TABLE
        if cls is FieldDefaults:
            return Kind.DICT, None, FIELD_DEFAULTS
        if "__shape__" in vars(cls) or cls in kinds.CONTAINERS:
            return self._container(cls)
        if "__actor__" in vars(cls):
            return Kind.OBJECT, self._shapes.classes[cls], ACTOR
        if shape := self._shapes.classes.get(cls):
            kind = Kind.OBJECT if self._shapes.has_identity(cls) else Kind.VALUE
            return kind, shape, self._names.name_of(cls)
        if leaf := leaf_of(cls):
            return Kind.LEAF, leaf.parts, self._names.name_of(cls)
        if issubclass(cls, tuple):
            return Kind.TUPLE, None, self._tuple_name(cls)
        shape = self._shapes.undeclared[cls]
        if shape is None:
            raise TypeError(
                f"a {cls.__qualname__} cannot be stored: {self._shapes.undeclared.refusal_of(cls)}"
            )
        return Kind.OBJECT, shape, STAND_IN_NAMES.get(cls) or self._names.name_of(cls)

    def _container(self, cls: type) -> tuple[Kind, object, str]:
        """Do the work of `_describe` for a built-in container, or for the *tracked* subclass that
        logs its writes in the state."""
        is_tracked = cls not in kinds.CONTAINERS
        plain: type = cls.__mro__[1] if is_tracked else cls
        is_undeclared = (
            is_tracked
            and self._shapes.has_undeclared_locations
            and cls in self._shapes.undeclared.tracked
        )
        if plain is defaultdict and is_tracked and not is_undeclared:
            return Kind.DICT, None, FIELD_DEFAULTS
        # An undeclared set keeps the order in which its members were added.
        kind = Kind.ORDERED_SET if plain is set and is_undeclared else kinds.CONTAINERS[plain]
        attribute = {deque: "maxlen", defaultdict: "default_factory"}.get(plain)  # pyright: ignore
        return kind, attribute, self._names.name_of(plain)

    def _tuple_name(self, cls: type) -> str:
        """Return the stored name of a tuple class. A NamedTuple's name is followed by its fields,
        since a release may reorder them."""
        return " ".join((self._names.name_of(cls), *getattr(cls, "_fields", ())))

    def _name_or_method(self, value: Any) -> object:
        """Return the parts of a value with the layout NAMED."""
        if empty := EmptyCollection.made_by(value):
            return tuple(empty)
        owner = (
            getattr(value, "__self__", None)
            if type(value) in (MethodType, BuiltinFunctionType)
            else None
        )
        # A built-in function has its module as `__self__`, and is no method.
        is_bound = owner is not None and type(owner).__name__ != "module"
        return method_parts(value) if is_bound else self._names.name_of(value)
