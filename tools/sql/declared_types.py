"""Reduces the declared type of a field to what decides its column, and reads a field of many rows.

Types are described by `msgspec.inspect`, imported as `info`. A `Table` is leftfold's dict with
indexes.
"""

from collections.abc import Iterable, Sequence
from operator import attrgetter
from types import NoneType
from typing import Any
from zoneinfo import ZoneInfo

from msgspec import inspect as info

from ...actors.codec.containers import described, is_collection
from ...actors.table import table_hint

JSON = info.AnyType()
"""Stands for a type that is stored as JSON."""


def simplified(kind: info.Type) -> info.Type:
    """Strip `| None` and annotations. A Table becomes a dict, and a Literal its values' type."""
    if hint := table_hint(kind):
        return info.type_info(hint)
    match kind:
        case info.Metadata():
            return simplified(kind.type)
        case info.CustomType() if is_collection(kind.cls) or kind.cls is ZoneInfo:
            return described(kind)
        case info.NamedTupleType():
            return info.DataclassType(kind.cls, kind.fields)
        case info.UnionType():
            members = [member for member in kind.types if not isinstance(member, info.NoneType)]
            return simplified(members[0]) if len(members) == 1 else info.UnionType(tuple(members))
        case info.LiteralType():
            return common_type(kind.values)
        case _:
            return kind


def common_type(values: Iterable[object]) -> info.Type:
    """Return int, str or bool if all values but None have that one type, and otherwise `JSON`."""
    types = set(map(type, values)) - {NoneType}
    return info.type_info(types.pop()) if types in ({int}, {str}, {bool}) else JSON


def attribute(objects: Sequence[Any], name: str) -> list[Any]:
    """Return one attribute of each object, or None where the object is None or lacks it."""
    try:
        return list(map(attrgetter(name), objects))
    except AttributeError:
        return [getattr(instance, name, None) for instance in objects]
