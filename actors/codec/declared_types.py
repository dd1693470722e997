"""Finds what a declared type holds, from msgspec's description of the type. Encoders and decoders
use this to skip the search for datetimes in messages that cannot hold any."""

from functools import lru_cache
from typing import get_args

import attrs
from msgspec import inspect

from ..table import table_hint
from .field_types import BY_INFO, has_only_scalars
from .json_input import alternatives, type_info
from .message_codec import MOMENT
from .records import CLASSES_MAX

_MAY_BE_DATETIMES = (inspect.DateTimeType, inspect.AnyType, inspect.CustomType)


def parts_of(info: inspect.Type) -> list[inspect.Type]:
    """Return the types of a record's fields, or of a container's keys and items."""
    if hint := table_hint(info):
        return list(inspect.multi_type_info(list(get_args(hint))))
    match info:
        case inspect.DataclassType():
            return [field.type for field in info.fields]
        case inspect.DictType():
            return [info.key_type, info.value_type]
        case inspect.TupleType():
            return list(info.item_types)
        case inspect.CollectionType():
            return [info.item_type]
        case _:
            return []


@lru_cache(CLASSES_MAX)
def may_hold_datetimes(message: type) -> bool:
    """Return False if no valid message of this class holds a datetime. A type that is not defined
    yet may hold one."""
    if has_only_scalars(message):  # msgspec takes long to describe a class.
        return any(field.type is MOMENT for field in attrs.fields(message))
    try:
        return leads_to_datetime(type_info(message))
    except NameError:
        return True


def leads_to_datetime(info: inspect.Type, seen: set[object] | None = None) -> bool:
    """Return whether a value of this type may be or hold a datetime. The classes in `seen` are
    skipped."""
    seen = set() if seen is None else seen
    for member in alternatives(info):
        if type(member) not in BY_INFO or isinstance(member, _MAY_BE_DATETIMES):
            return True
        if isinstance(member, inspect.DataclassType):
            if member.cls in seen:
                continue
            seen.add(member.cls)
        if any(leads_to_datetime(part, seen) for part in parts_of(member)):
            return True
    return False
