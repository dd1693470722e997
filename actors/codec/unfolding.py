"""Shows stored objects as a tree, for tools that print or compare them.

An actor's objects may form a *graph*, with shared objects and cycles, on which a recursive reader
would repeat itself or never end. To *unfold* a value is to copy it into a finite tree of dicts and
lists. A value is *undeclared* if no annotation gives its exact type. An object has an *owner* if it
is a part of some actor's graph. An `info` is msgspec's description of a declared type, and a
`member` is the alternative of that type to which a value belongs.

Each object is shown once, at the reference nearest to the root. The other forms are:

    {"$ref": "bids.orders[7]"}               a further reference to an object
    {"$class": "Order", "left": 5}           an object whose class its field does not name
    {"$class": "set", "$items": [1, 2]}      an undeclared container that JSON lacks; a dict has pairs
    {"$class": "Decimal", "$value": "1.50"}  an undeclared value that JSON lacks
    {"$name": "by_price"}                    a class or a function

A key of the app's that begins with `$` gets a second one. An object that lies too deep is moved to the
root's `$objects`, so a long chain is flat. No code of the app runs. shown_values.py reads these forms.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false

import json
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable
from enum import Enum
from functools import lru_cache
from itertools import islice, repeat
from math import isfinite
from types import BuiltinFunctionType, FunctionType, MemberDescriptorType, MethodType
from typing import Any, cast, get_origin

from attrs import Factory, define
from msgspec import inspect

from .. import _native
from ..table import Table, table_hint
from . import member_order
from .containers import TypedDictType
from .field_types import SCALARS
from .integers import encode
from .records import field_names, is_frozen, is_record
from .shown_values import CLASS, ITEMS, VALUE, text_of_leaf
from .unions import TAG, expanded, tag_of

REF, NAME, OBJECTS = "$ref", "$name", "$objects"
DEPTH_MAX = 24
"""The deepest nesting that is shown. Each level may take three levels in JSON, whose readers stop
at a hundred."""
UNDECLARED = inspect.AnyType()
"""The `info` that stands for the type of an undeclared value."""
JSON_SCALARS = frozenset((type(None), bool, int, str))
DECLARED_SCALARS = frozenset(row.cls for row in SCALARS.values())
MUTABLE = (list, dict, set, deque, Table)
MAPPINGS, COLLECTIONS = (dict, Table), (list, tuple, deque, set, frozenset)
CODE = (type, FunctionType, BuiltinFunctionType, MethodType)
CONTAINERS = (list, tuple, set, frozenset, deque, dict, defaultdict, Counter, OrderedDict)
Info = inspect.Type | None
"""The declared type of a value; None if it is unknown."""
Members = dict[tuple[int, type], tuple[Info, Info]]
"""A cache of `member_for`, by the `id` of a declared type and the value's class. Each entry has the
result and the declared type, which it keeps alive so that the `id` stays unique."""
_json_text = json.JSONEncoder(ensure_ascii=False).encode


class TooManyValues(Exception):
    """A value is too large to be shown."""


@define(eq=False)
class Spot:
    """Where a value is shown."""

    holder: Any
    """The dict or the list in the result."""
    label: Any
    """The key or the index in `holder`."""
    step: object
    """The last step of the path: an attribute's name, or a list that holds a key or an index."""
    outer: Spot | None
    """The spot of the value that holds this one, or None for the root."""
    depth: int
    _path: str | None = None

    def path(self) -> str:
        """Return the path as an operator writes it. The step of the root is its whole path."""
        if self.outer is None:
            return str(self.step).removeprefix(".")
        if self._path is None:
            step: Any = self.step
            # A key is wrapped in a list, so that a key of text differs from an attribute's name.
            last = f".{step}" if type(step) is str else f"[{key_text(*step)}]"
            self._path = f"{self.outer.path()}{last}".removeprefix(".")
        return self._path


def key_text(key: object) -> str:
    """Return the text of a key or an index within a path."""
    if type(key) is int:
        return str(key)
    return _json_text(key if type(key) in JSON_SCALARS else text_of_leaf(key) or "...")


def unfolded(value: Any, info: Info = None, unfolding: Unfolding | None = None) -> Any:
    """Return a tree that shows a value, or the value itself if it is already a tree of declared
    types or of JSON's."""
    is_undeclared = info is not None and isinstance(expanded(info), inspect.AnyType)
    if type(value) in JSON_SCALARS or not (is_undeclared or may_be_in_graph(value)):
        return value
    unfolding = unfolding or Unfolding()
    result = unfolding.of(value, info)
    # The tree is needed only if it has a `$` form, and the value is undeclared or in a graph.
    return result if unfolding.has_marks and (is_undeclared or unfolding.has_met_graph) else value


def glimpsed(value: Any, items_max: int, depth_max: int) -> Any:
    """Unfold only the first items of each container, with None for what lies deeper. The cost does
    not grow with the graph."""
    if not may_be_in_graph(value):
        return value
    return unfolded(value, None, Unfolding(items_max=items_max, depth_max=depth_max))


def may_be_in_graph(value: object) -> bool:
    """Tell whether a value may be or hold a part of a graph. An immutable value, such as a tuple,
    has no owner, but may hold something that has one."""
    if _native.has_owner(value):
        return True
    if not _native.count_owned():  # No object in this process is a part of a graph.
        return False
    cls = type(value)
    if issubclass(cls, tuple | frozenset):
        return True
    return is_record(cls) and "__actor__" not in vars(cls) and is_frozen(cls)


def encode_unfolded(value: Any) -> bytes:
    """Encode a value for comparing and showing. An actor becomes a map of its fields, even if it is
    stored as a graph."""
    return encode(unfolded(value))


def holds_objects(value: Any) -> bool:
    """Return whether a value holds an object with two references, or one of a class that its field
    does not name."""
    unfolding = Unfolding()
    if may_be_in_graph(value):
        unfolding.of(value, None)
    return unfolding.has_objects and unfolding.has_met_graph


@define
class Unfolding:
    """One breadth-first walk, which unfolds a value. The order ensures that each object is shown at
    the reference nearest to the root.

    `of` takes each waiting value and calls `_shown`, which makes one level of the result, by
    `_declared` or `_undeclared`. Those call `_put` for each part, which leaves a placeholder and
    queues the part. An object's *home* is the spot at which it is shown in full.
    """

    root_path: str = ""
    elsewhere: Callable[[Any, Spot], str | None] | None = None
    """A function that gets an object and where it would be shown, and may return another path to
    refer to instead."""
    members: Members = Factory(dict)
    items_max: int | None = None
    """The most items to show of each container, or None for all."""
    depth_max: int | None = None
    """The depth below which containers and objects are shown as None, or None for no limit."""
    values_max: int | None = None
    """The most attributes and items to show. Beyond that, the walk raises TooManyValues."""
    has_marks: bool = False
    """Whether the result needs any `$` form, and so differs from an ordinary tree."""
    has_objects: bool = False
    """Whether the result has a `$ref`, a `$name`, or an object whose class no field names."""
    has_met_graph: bool = False
    """Whether the walk has met an object with an owner."""
    _waiting: deque[tuple[Any, Info, Spot]] = Factory(deque)
    _homes: dict[int, tuple[Spot, object]] = Factory(dict)
    """Where each object is shown, by its `id`. The entry keeps the object alive."""
    _moved: dict[str, Any] = Factory(dict)
    """The root's `$objects`: the objects that lie too deep to be shown in place."""
    _objects: Spot | None = None
    """The spot of `$objects` itself, with which the paths of the moved objects begin."""
    _values_count: int = 0

    def of(self, root: Any, info: Info) -> Any:
        """Return the tree that shows a value."""
        # The root gets a list of one item as its holder, so that it is filled in like any value.
        top = Spot(holder=[None], label=0, step=self.root_path, outer=None, depth=0)
        self._objects = Spot(holder=None, label=None, step=OBJECTS, outer=top, depth=0)
        self._waiting.append((root, info, top))
        while self._waiting:
            value, info, spot = self._waiting.popleft()
            spot.holder[spot.label] = self._shown(value, info, spot)
        (result,) = top.holder
        if not self._moved:
            return result
        return {
            **(cast(Any, result) if type(result) is dict else {ITEMS: result}),
            OBJECTS: self._moved,
        }

    def _shown(self, value: Any, info: Info, spot: Spot) -> Any:
        """Return what stands at `spot`: a reference, or the value's own level with its parts
        queued."""
        has_owner = _native.has_owner(value)
        # Only these values have an identity that matters. Any other is repeated at each reference.
        if has_owner or isinstance(value, MUTABLE):
            self.has_met_graph |= has_owner
            if home := self._homes.get(id(value)):
                home_spot, _ = home
                return self._reference(home_spot.path())
            if spot.depth > DEPTH_MAX:
                return self._move(value, info)
            if has_owner and self.elsewhere and (path := self.elsewhere(value, spot)):
                return self._reference(path)
            self._homes[id(value)] = spot, value
        if info is UNDECLARED or _native.is_undeclared_container(value):
            return self._undeclared(value, spot)
        key = id(info), type(value)
        if key not in self.members:
            self.members[key] = member_for(value, info), info
        member, _ = self.members[key]
        if isinstance(member, inspect.AnyType):
            return self._undeclared(value, spot)
        return self._declared(value, member, spot)

    def _reference(self, path: str) -> dict[str, str]:
        self.has_marks = self.has_objects = True
        return {REF: path}

    def _move(self, value: Any, info: Info) -> Any:
        """Queue an object that lies too deep for the root's `$objects`, and return a reference to
        it."""
        self.has_marks = True
        label = str(len(self._moved) + 1)
        spot = Spot(self._moved, label, label, self._objects, 1)
        self._moved[label] = None
        self._waiting.appendleft((value, info, spot))
        return {REF: spot.path()}

    def _put(
        self, holder: Any, label: Any, step: object, value: Any, info: Info, outer: Spot
    ) -> None:
        """Put a part of a value into `holder[label]`. A scalar or a reference goes there at once,
        and anything else is queued. `step` is the part's step in a path, as in `Spot`, and `outer`
        is the spot of the value that holds the part."""
        if self._values_count == self.values_max:
            raise TooManyValues
        self._values_count += 1
        if type(value) in JSON_SCALARS:
            holder[label] = value
        elif home := self._homes.get(id(value)):
            home_spot, _ = home
            holder[label] = self._reference(home_spot.path())
        else:
            holder[label] = None  # This keeps its position.
            if outer.depth != self.depth_max:
                spot = Spot(holder, label, step, outer, outer.depth + 1)
                self._waiting.append((value, info, spot))

    def _items(self, items: Iterable[Any], infos: Iterable[Info], spot: Spot) -> list[Any]:
        """Show items as a list. `infos` has the declared type of each."""
        shown = list(islice(items, self.items_max))
        for at, (item, info) in enumerate(zip(shown, infos, strict=False)):
            self._put(shown, at, [at], item, info, spot)
        return shown

    # Declared values

    def _declared(self, value: Any, member: Info, spot: Spot) -> Any:
        """Show one level of a value whose type is declared. It needs a `$` form only if it is not
        of the declared class, or if msgspec cannot describe that class."""
        cls = value.__class__
        if isinstance(value, MAPPINGS):
            return self._declared_mapping(value, member, spot)
        if isinstance(value, COLLECTIONS):
            items: Any = (
                member_order.ordered(value) if isinstance(value, set | frozenset) else value
            )  # pyright: ignore
            # A fixed tuple has a type for each item, and any other collection one for all.
            infos = getattr(member, "item_types", None) or repeat(
                getattr(member, "item_type", None)
            )
            return self._items(items, infos, spot)
        if cls in DECLARED_SCALARS or isinstance(value, Enum):
            return value
        fields = (
            declared_types(cls) if is_record(cls) and not _native.is_plain_object(value) else None
        )
        if fields is None:
            return self._undeclared(value, spot)
        is_declared_class = member is None or (get_origin(member.cls) or member.cls) is cls  # pyright: ignore
        tag = tag_of(cls)
        shown: dict[str, Any] = {}
        if not is_declared_class:
            shown = self._marked(cls, is_object=True)
        elif tag:  # The class is a member of a union.
            shown[TAG] = tag
        values = _native.unlogged(_values_of, (value, fields))
        for (name, info), held in zip(fields.items(), values, strict=True):
            self._put(shown, name, name, held, info, spot)
        return shown

    def _declared_mapping(self, mapping: Any, member: Info, spot: Spot) -> Any:
        """Show a declared dict, TypedDict or Table. Its keys stay as they are, unless they are
        undeclared or are objects of a graph."""
        fields = (
            {field.name: field.type for field in member.fields}
            if isinstance(member, TypedDictType)
            else {}
        )
        key_type = getattr(member, "key_type", None)
        value_type = getattr(member, "value_type", None)
        has_undeclared_keys = key_type is not None and isinstance(
            expanded(key_type), inspect.AnyType
        )
        if has_undeclared_keys or any(map(_native.has_owner, islice(mapping, self.items_max))):
            return self._entries(mapping.items(), value_type, spot)
        shown: dict[Any, Any] = {}
        for key, item in islice(mapping.items(), self.items_max):
            self._put(shown, key, [key], item, fields.get(key, value_type), spot)
        return shown

    # Undeclared values

    def _marked(self, cls: type, *, is_object: bool = False) -> dict[str, Any]:
        """Begin a dict that names the class of the value which it shows."""
        self.has_marks = True
        self.has_objects |= is_object
        return {CLASS: cls.__qualname__}

    def _undeclared(self, value: Any, spot: Spot) -> Any:
        """Show one level of an undeclared value. Whatever JSON lacks gets a `$` form."""
        cls = value.__class__
        if cls in JSON_SCALARS or (cls is float and isfinite(value)):
            return value
        if cls is list:
            return self._items(value, repeat(UNDECLARED), spot)
        if cls is dict:
            return self._entries(value.items(), UNDECLARED, spot)
        if cls in CONTAINERS:
            return self._container(value, spot)
        if isinstance(value, CODE):
            self.has_marks = self.has_objects = True
            return {NAME: value.__qualname__}
        if not _native.is_plain_object(value) and (text := text_of_leaf(value)) is not None:
            return self._marked(cls, is_object=isinstance(value, Enum)) | {VALUE: text}
        # Any other object is shown by its attributes, and by its items if it is a dict or a tuple.
        shown = self._marked(cls, is_object=True)
        for name, attribute in _attributes(value):
            self._put(shown, _escaped(name), name, attribute, UNDECLARED, spot)
        if isinstance(value, dict):
            shown[ITEMS] = self._pairs(dict.items(value), UNDECLARED, spot)  # pyright: ignore
        elif isinstance(value, tuple) and not hasattr(cls, "_fields"):
            shown[ITEMS] = self._items(tuple.__iter__(value), repeat(UNDECLARED), spot)  # pyright: ignore
        return shown

    def _container(self, value: Any, spot: Spot) -> Any:
        """Show one of the standard library's containers that JSON lacks, with its `maxlen` or its
        `default_factory`."""
        shown = self._marked(value.__class__)
        if isinstance(value, dict):
            shown[ITEMS] = self._pairs(value.items(), UNDECLARED, spot)  # pyright: ignore
        else:
            needs_sorting = type(value) in (set, frozenset)
            shown[ITEMS] = self._items(
                member_order.ordered(value) if needs_sorting else value, repeat(UNDECLARED), spot
            )
        if getattr(value, "maxlen", None) is not None:
            shown["maxlen"] = value.maxlen  # pyright: ignore
        factory: Any = getattr(value, "default_factory", None)
        if isinstance(factory, CODE) or isinstance(getattr(factory, "__self__", None), type):
            shown["default_factory"] = {NAME: factory.__qualname__}
        elif factory is not None:
            self._put(shown, "default_factory", "default_factory", factory, UNDECLARED, spot)
        return shown

    def _entries(self, items: Any, info: Info, spot: Spot) -> Any:
        """Show a dict's items: as a dict if all keys are text, and otherwise as pairs. `info` is
        the type of the values."""
        items = list(islice(items, self.items_max))
        if not all(type(key) is str for key, _ in items):
            return self._marked(dict) | {ITEMS: self._pairs(items, info, spot)}
        shown: dict[str, Any] = {}
        for key, item in items:
            self.has_marks |= key.startswith("$")
            self._put(shown, _escaped(key), [key], item, info, spot)
        return shown

    def _pairs(self, items: Iterable[tuple[Any, Any]], info: Info, spot: Spot) -> list[Any]:
        """Show a dict's items as a list of [key, value]. A path names a value by its key if the key
        has a text, and otherwise by its position."""
        items = list(islice(items, self.items_max))
        pairs = [[None, None] for _ in items]
        for at, (pair, (key, item)) in enumerate(zip(pairs, items, strict=True)):
            key_has_text = type(key) in JSON_SCALARS or text_of_leaf(key) is not None
            self._put(pair, 0, f"$keys[{at}]", key, UNDECLARED, spot)
            self._put(pair, 1, [key] if key_has_text else f"$values[{at}]", item, info, spot)
        return pairs


def _escaped(key: str) -> str:
    return f"${key}" if key.startswith("$") else key


def member_for(value: Any, info: Info) -> Info:
    """Return the alternative of a declared type that a value belongs to."""
    if info is None:
        return None
    info = expanded(info)
    if hint := table_hint(info):
        return inspect.type_info(hint)
    if not isinstance(info, inspect.UnionType):
        return info
    members = [member_for(value, alternative) for alternative in info.types]
    if is_record(value.__class__):
        records = [member for member in members if type(member) is inspect.DataclassType]
        # If no alternative has the value's own class, take the first record.
        fallback = records[0] if records else None
        return next((record for record in records if record.cls is value.__class__), fallback)
    kinds = (
        (inspect.DictType, TypedDictType)
        if isinstance(value, dict | Table)
        else (inspect.CollectionType, inspect.TupleType)
    )
    return next((member for member in members if isinstance(member, kinds)), None)


@lru_cache(1_024)
def declared_types(cls: type) -> dict[str, inspect.Type] | None:
    """Return the types of a record's fields, or None if msgspec cannot describe them."""
    try:
        info: Any = inspect.type_info(cls)
    except TypeError, NameError:
        return None
    types = {field.name: field.type for field in info.fields}
    return {name: types[name] for name in field_names(cls)}


def _attributes(value: Any) -> list[tuple[str, object]]:
    """List an object's attributes without running its code: a named tuple's fields, the slots, and
    the `__dict__`."""
    cls = type(value)
    found: list[tuple[str, object]] = []
    if isinstance(value, tuple):
        found += zip(getattr(cls, "_fields", ()), tuple.__iter__(value), strict=False)  # pyright: ignore
    for base, name in _slots_of(cls):
        try:
            held = vars(base)[name].__get__(value, cls)
        except AttributeError:
            continue
        if held is not None or not name.startswith("__pydantic_"):
            found.append((name, held))
    found += _native.attributes_of(value).items()
    return found


@lru_cache(1_024)
def _slots_of(cls: type) -> list[tuple[type, str]]:
    """List the slots of a class that may hold data, each with the base that defines it."""
    return [
        (base, name)
        for base in reversed(cls.__mro__[:-1])
        for name, slot in vars(base).items()
        if type(slot) is MemberDescriptorType or name in vars(base).get("__watched_slots__", ())
        if not name.startswith(("__pydantic_fields_set", "__dict__"))
    ]


def _values_of(fields: tuple[object, Iterable[str]]) -> list[object]:
    """Read the named fields of a record. It takes one pair, since `_native.unlogged` passes a
    single argument."""
    record, names = fields
    return [getattr(record, name, None) for name in names]
