"""Decides which classes can be stored without a declaration, and what their instances consist
of.

    class Cart:
        def __init__(self):
            self.items = []

A snapshot holds a Cart as the name of its class and its attributes, and a restore makes one
without calling `__init__`. That works for a *plain class*: one whose instances are nothing but
their attributes, and their entries if it derives from dict. A class that keeps data in C, such
as a subclass of list, is not plain, and `why_not_plain` tells the user what to store instead.

No annotation lists a Cart's attributes, but a release has to know whether the class has gained
or lost one. The second half of this module finds them in the class's body, and in what its
methods assign on `self` (`attributes_named_by`).
"""

from collections import (
    ChainMap,
    Counter,
    OrderedDict,
    UserDict,
    UserList,
    UserString,
    defaultdict,
    deque,
)
from enum import IntEnum
from functools import cache
from queue import LifoQueue, PriorityQueue, Queue
from types import MemberDescriptorType, SimpleNamespace
from typing import Any, cast
from weakref import WeakKeyDictionary

import attrs

from ...app_modules.class_scope import own_annotations
from ...codec.records import field_names, is_frozen, is_model, is_record
from .stand_ins import ALL_STAND_INS, STAND_INS, StoredOrder
from .stored_locks import LOCKS

IS_IMMUTABLE_TYPE, IS_HEAP_TYPE = 1 << 8, 1 << 9
"""Bits of `type.__flags__`. A class that is written in Python has only the second."""


class Kind(IntEnum):
    """The way in which a serialized graph holds the values of a class. The numbers are stored, so
    they must not change, and serialized_graph.h repeats them."""

    LEAF = 0
    TUPLE = 1
    FROZENSET = 2
    VALUE = 3
    """A declared record in which nothing can change."""
    OBJECT = 4
    LIST = 5
    DEQUE = 6
    SET = 7
    ORDERED_SET = 8
    """An undeclared set, which keeps the order of insertion."""
    DICT = 9
    TABLE = 10
    FUNCTION = 11
    """A lambda or an inner function that no module keeps, or a buffer. It is made whole from its parts."""


CONTAINERS: dict[type, Kind] = {
    tuple: Kind.TUPLE,
    frozenset: Kind.FROZENSET,
    list: Kind.LIST,
    deque: Kind.DEQUE,
    set: Kind.SET,
    dict: Kind.DICT,
    defaultdict: Kind.DICT,
    Counter: Kind.DICT,
}
"""The kind of each built-in container."""
CACHE = type(cache(str))
"""The class of the functions that `functools.cache` returns."""
QUEUES = Queue, LifoQueue, PriorityQueue
STANDARD_CLASSES = (
    OrderedDict,
    StoredOrder,
    UserDict,
    UserList,
    UserString,
    ChainMap,
    SimpleNamespace,
    *STAND_INS,
    *LOCKS,
    *ALL_STAND_INS.values(),
    *QUEUES,
)
"""The plain classes of the standard library that can be stored."""
LIBRARIES = ("sortedcontainers",)
"""The packages whose plain classes can be stored. A serialized graph has a checksum of each class's
attributes, since another release of the package may change them."""
REMEDIES = {
    "generator": "store a list, or the position that it has reached",
    "bytearray": "use bytes",
    "memoryview": "use bytes",
    "ndarray": "use a list, as `tolist()` gives it",
    "array": "use a list",
    "method-wrapper": "store its object, and call the method on that, as in `next(self.ids)`",
    "SecureRandom": "use it where it is needed, or store `random.Random(random.getrandbits(64))`",
    "cycle": "store a deque, and `rotate` it",
    "module": "import it where it is used",
    "Table": "declare it, as in `Table[str, int]`",
    "frozendict": "use a dict",
    "mappingproxy": "store the dict, and wrap it when it is read",
    "object": "create it at the top of a module",
    "sentinel": "create it at the top of a module",
    "lock": "remove it, since one thread runs all handlers",
    "RLock": "remove it, since one thread runs all handlers",
    "ReferenceType": "refer to the object itself",
    "Queue": "use a deque",
    "PriorityQueue": "use a list with `heapq`",
}
"""The advice for each class that cannot be stored, by the name of the class."""
VIEW_REMEDY = "store a list of its items"
GENERAL_REMEDY = "store the data that it is made from"


def is_of_library(cls: type) -> bool:
    """Return whether a class comes from one of LIBRARIES."""
    return cls.__module__.partition(".")[0] in LIBRARIES


def is_compiled(cls: type) -> bool:
    """Return whether a class is written in C."""
    return cls.__flags__ & (IS_IMMUTABLE_TYPE | IS_HEAP_TYPE) != IS_HEAP_TYPE


def why_not_plain(cls: type) -> str:
    """Explain what keeps a class from being plain, with the remedy, or return "" if it is plain."""
    if cls in STANDARD_CLASSES:
        return ""
    if is_compiled(cls):
        return remedy_for(cls)
    if hasattr(cls, "__del__"):
        return "its __del__ would run at other moments on each replica, so remove it"
    for base in filter(is_compiled, cls.__mro__):
        # A base whose instances are larger than an `object` keeps data outside of attributes.
        if base.__basicsize__ > object.__basicsize__ and base not in (dict, SimpleNamespace):
            if issubclass(base, BaseException):
                return "store its text, or the data that it is made from"
            plain_bases: dict[object, str] = {list: "UserList", str: "UserString"}
            plain_base = plain_bases.get(cast(object, base), "dict" if dict in base.__mro__ else "")
            alternative = f", or derive from {plain_base}" if plain_base else ""
            return (
                f"keep the {base.__name__} in an attribute instead of deriving from it{alternative}"
            )
    return ""


def remedy_for(cls: type) -> str:
    """Return the advice for a class of Python or of a library that cannot be stored."""
    if cls.__name__.endswith(("iterator", "_keys", "_values", "_items")):
        return VIEW_REMEDY
    return REMEDIES.get(cls.__name__, GENERAL_REMEDY)


def slot_owners(cls: type) -> dict[str, type]:
    """Map the name of each slot of a class to the base that defines the slot."""
    owners: dict[str, type] = {}
    for base in reversed(cls.__mro__):
        if not is_compiled(base):
            for name, member in vars(base).items():
                if type(member) is MemberDescriptorType and member.__name__ == name:
                    owners[name] = member.__objclass__
        # Add the slots whose descriptors leftfold has replaced, in order to see their writes.
        owners |= vars(base).get("__watched_slots__", {})
    return owners


_named_attributes = WeakKeyDictionary[type, frozenset[str]]()
"""The cache of `attributes_named_by`, which a release calls again for each actor."""


def attributes_named_by(cls: type) -> frozenset[str]:
    """Return the attributes that a class and its bases declare or give a default, or that their
    methods assign on `self`. The last come from Python's `__static_attributes__`, which does not
    list an attribute that is only changed, as in `self.count += 1`."""
    if cls not in _named_attributes:
        _named_attributes[cls] = _find_named_attributes(cls)
    return _named_attributes[cls]


def _find_named_attributes(cls: type) -> frozenset[str]:
    names = attributes_declared_by(cls)
    for base in _bases_outside_pydantic(cls):
        names.update(_mangled(base, name) for name in vars(base).get("__static_attributes__", ()))
    return frozenset(name for name in names if not isinstance(_member(cls, name), property))


def attributes_declared_by(cls: type) -> set[str]:
    """Return the fields, slots, annotations and defaults in the bodies of a class and its bases."""
    names = {*slot_owners(cls), *stored_fields(cls)}
    for base in _bases_outside_pydantic(cls):
        annotations = {} if is_model(cls) else own_annotations(base)
        names.update(name for name, hint in annotations.items() if not _is_for_class(hint))
        names.update(name for name, member in vars(base).items() if _is_default(name, member))
    return names


def _bases_outside_pydantic(cls: type) -> list[type]:
    return [base for base in cls.__mro__ if not base.__module__.startswith("pydantic")]


def stored_fields(cls: Any) -> list[str]:
    """Return the field names of a pydantic model or a record, and nothing for any other class."""
    if is_model(cls):
        return [*cls.model_fields]
    return field_names(cls) if is_record(cls) else []


def has_class_default(cls: type, name: str) -> bool:
    """Return whether an instance that lacks this attribute gets a value from its class."""
    return name not in slot_owners(cls) and any(name in vars(base) for base in cls.__mro__)


def class_default(cls: type, name: str) -> object:
    """Return the member of a class or its bases with this name, or attrs.NOTHING."""
    return _member(cls, name)


def is_changeless(cls: Any) -> bool:
    """Return whether a class is frozen, and so refuses assignments to its instances."""
    if is_model(cls):
        return bool(cls.model_config.get("frozen"))
    return is_record(cls) and is_frozen(cls)


def _member(cls: type, name: str) -> object:
    return next((vars(base)[name] for base in cls.__mro__ if name in vars(base)), attrs.NOTHING)


def _is_default(name: str, member: object) -> bool:
    """Return whether instances may keep their own value under the name of this member of their
    class. That is so for plain data, and for a `cached_property`, which has an `attrname`."""
    is_special = name.startswith(("__", "_abc_"))
    is_data = not is_special and not hasattr(type(member), "__get__") and not callable(member)
    return is_data or hasattr(member, "attrname")


def _is_for_class(hint: object) -> bool:
    """Return whether an annotation describes something other than an attribute of instances."""
    return any(word in str(hint) for word in ("ClassVar", "InitVar", "KW_ONLY"))


def _mangled(cls: type, name: str) -> str:
    """Return the name under which Python keeps an attribute: `__x` in `Cart` is `_Cart__x`."""
    is_private = name.startswith("__") and not name.endswith("__")
    return f"_{cls.__name__.lstrip('_')}{name}" if is_private else name
