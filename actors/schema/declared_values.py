"""Reduces a decoded value to what its type declares.

Decoding drops the fields that a class lacks. But it also runs hooks and fills in defaults, and these
may put anything in a field, such as an instance of a subclass with a secret.

`_reduced` walks a value together with msgspec's description of its declared type (`info`). It
replaces each *record*, an instance of an attrs class or a dataclass, by a copy of the declared
class. A part in which nothing changes is not copied.

Guarantees: the value itself is never changed, and no hook runs again. Events, timers, effects and
posts are stored in this form, so changing the result needs a new cluster version
(protocol/rules.py).
"""

from collections import deque
from enum import Enum
from functools import lru_cache
from operator import is_
from typing import Any, cast, get_origin

import msgspec
from msgspec import inspect

from ..codec.containers import NamedTupleType, TypedDictType
from ..codec.field_types import has_only_scalars
from ..codec.json_input import alternatives, item_types, type_info
from ..codec.records import CLASSES_MAX, copy_as, is_record
from ..codec.unions import UNTOUCHED, expanded
from ..fields.constraints import all_members
from ..fields.constructors import EMPTY_FACTORIES, runs_code_when_decoded
from ..message import is_boxed
from ..protocol.entry_rules import RUNNING_ENTRY


def as_declared(value: object, message: type) -> Any:
    """Reduce a message of this class, or the value in it if the class is a box (a wrapper with one
    field), to what its type declares. Raises if a record does not fit."""
    if not may_gain_fields(message):
        return value
    info: Any = type_info(message)
    return _reduced(value, info.fields[0].type if is_boxed(message) else info)


def without_subclasses(message: object) -> object:
    """Return a message in which each instance of a subclass has become its declared class. A
    message with a union of classes needs that before it is encoded, since only declared classes are
    written with tags.

    Any other message is returned as it is, and so is one with a wrong value, for its encoder to
    name.
    """
    cls = type(message)
    if not RUNNING_ENTRY.rules.union_subclasses_accepted or "__union_fields__" not in vars(cls):
        return message
    try:
        return _reduced(message, type_info(cls))
    except AttributeError, TypeError, RecursionError:
        return message


@lru_cache(CLASSES_MAX)
def may_gain_fields(message: type) -> bool:
    """Return whether decoding a message of this class may put something undeclared into it."""
    if runs_code_when_decoded(message):
        return True
    return not has_only_scalars(message) and any(
        _has_nested_default(field)
        for info, _ in all_members(type_info(message))
        if isinstance(info, inspect.DataclassType | NamedTupleType)
        for field in info.fields
    )


def _has_nested_default(field: inspect.Field) -> bool:
    """Return whether a field's default may hold a record, which could be of a subclass."""
    if field.default_factory not in (msgspec.NODEFAULT, *EMPTY_FACTORIES):
        return True
    cls = field.default.__class__
    return is_record(cls) or (issubclass(cls, tuple | frozenset) and bool(field.default))


def _reduced(value: Any, info: inspect.Type) -> Any:
    """Reduce a value to its declared type. Returns the value itself if it has nothing to lose."""
    cls = value.__class__
    # UNTOUCHED has the plain scalar types.
    if cls in UNTOUCHED or issubclass(cls, Enum) or isinstance(expanded(info), inspect.AnyType):
        return value
    if issubclass(cls, list | tuple | set | frozenset | deque):
        return _reduced_items(value, alternatives(info))
    if not is_record(cls) and not issubclass(cls, dict):
        return value
    members = alternatives(info)
    for member in members:
        if isinstance(member, inspect.DictType) and issubclass(cls, dict):
            return _reduced_dict(value, member)
    return _reduced_record(value, _record_for(value.__class__, members))


def _reduced_items(value: Any, members: list[inspect.Type]) -> Any:
    cls = value.__class__
    if (types := item_types(members)) is None:
        raise TypeError(f"a {cls.__name__} is not of its field's type")
    items = [*map(_reduced, value, types)]
    if all(map(is_, items, value)):
        return value
    # An exporter's format function reads the result, so a NamedTuple must keep its names.
    if issubclass(cls, tuple):
        return cast(Any, tuple).__new__(cls, items)
    return frozenset(items) if issubclass(cls, set | frozenset) else items


def _reduced_dict(value: Any, info: inspect.DictType) -> Any:
    keys = [_reduced(key, info.key_type) for key in value]
    items = [_reduced(item, info.value_type) for item in value.values()]
    if all(map(is_, keys, value)) and all(map(is_, items, value.values())):
        return value
    return dict(zip(keys, items, strict=True))


def _record_for(cls: type, members: list[inspect.Type]) -> inspect.DataclassType:
    """Return the only class that a field declares, or else the nearest base among them."""
    records = [member for member in members if isinstance(member, inspect.DataclassType)]
    if len(records) > 1:
        by_class = {get_origin(record.cls) or record.cls: record for record in records}
        records = [by_class[base] for base in cls.__mro__ if base in by_class]
    if not records:
        raise TypeError(f"a {cls.__name__} is not of its field's type")
    return records[0]


def _reduced_record(value: Any, info: inspect.DataclassType) -> Any:
    """Reduce a record, or a dict that stands for one, to the fields of its declared class."""
    types = {field.name: field.type for field in info.fields}
    if issubclass(value.__class__, dict):
        return {name: _reduced(item, types[name]) for name, item in value.items() if name in types}
    fields = {name: _reduced(getattr(value, name), types[name]) for name in types}
    if isinstance(info, TypedDictType):
        return fields
    cls: Any = get_origin(info.cls) or info.cls
    if type(value) is cls and all(item is getattr(value, name) for name, item in fields.items()):
        return value
    return copy_as(cls, value, fields)
