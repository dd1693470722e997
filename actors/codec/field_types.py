"""The types that a field may have: one row for each, which the checks, the schema and the tools read.

How a value is written as JSON is in json_values.py, and docs/reference/field-types.md shows both.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Iterable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from itertools import chain
from types import NoneType
from typing import Any, Final, Literal, cast
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
from msgspec import inspect

from ..table import Table, table_hint
from .containers import DequeType, MappingType, NamedTupleType, TypedDictType, ZoneType
from .model_texts import SecretType, UrlType


@attrs.frozen
class FieldType:
    """A supported type, or a family of them, such as all enums."""

    name: str
    """The type's name in a schema. A schema describes a Table and the types of containers.py by
    their encoding."""
    info: type[inspect.Type]
    """The class of msgspec's description."""
    cls: type | None
    """The class of its values; None for a family whose members have different ones."""
    group: Literal["None", "bool", "number", "float", "text", "array", "map"] | None
    """A union holds at most one type of each group, and reads the group's bytes as that type. None
    if the group depends on the declared values."""
    can_be_member: bool = True
    """Whether a set may hold it, which takes immutable values with a reliable order. NaN has no
    order, and the equal decimals 1.0 and 1.00 are distinguishable."""
    can_be_actor_key: bool = False


_SCALARS = (
    FieldType("None", inspect.NoneType, NoneType, "None"),
    FieldType("bool", inspect.BoolType, bool, "bool"),
    FieldType("str", inspect.StrType, str, "text", can_be_actor_key=True),
    FieldType("int", inspect.IntType, int, "number", can_be_actor_key=True),
    FieldType("float", inspect.FloatType, float, "float", can_be_member=False),
    FieldType("bytes", inspect.BytesType, bytes, "text", can_be_actor_key=True),
    FieldType("date", inspect.DateType, date, "text"),
    FieldType("datetime", inspect.DateTimeType, datetime, "text"),
    FieldType("time", inspect.TimeType, time, "text"),
    FieldType("timedelta", inspect.TimeDeltaType, timedelta, "text"),
    FieldType("UUID", inspect.UUIDType, UUID, "text", can_be_actor_key=True),
    FieldType("ZoneInfo", ZoneType, ZoneInfo, "text", can_be_member=False),
    FieldType("Decimal", inspect.DecimalType, Decimal, "text", can_be_member=False),
)
_MODEL_TEXTS = (
    FieldType("SecretStr", SecretType, str, "text", can_be_member=False),
    FieldType("URL", UrlType, str, "text", can_be_member=False),
)
FIELD_TYPES: Final = (
    *_MODEL_TEXTS,  # They come first, so that `str` has its own row in a dict by class.
    *_SCALARS,
    FieldType("enum", inspect.EnumType, None, None),
    FieldType("literal", inspect.LiteralType, None, None),
    FieldType("list", inspect.ListType, list, "array", can_be_member=False),
    FieldType("sequence", inspect.VarTupleType, tuple, "array"),
    FieldType("tuple", inspect.TupleType, tuple, "array"),
    FieldType("set", inspect.SetType, set, "array", can_be_member=False),
    FieldType("frozenset", inspect.FrozenSetType, frozenset, "array", can_be_member=False),
    FieldType("dict", inspect.DictType, dict, "map", can_be_member=False),
    FieldType("Table", inspect.CustomType, Table, "map", can_be_member=False),
    FieldType("class", inspect.DataclassType, None, "map"),
    FieldType("deque", DequeType, deque, "array", can_be_member=False),
    FieldType("defaultdict", MappingType, defaultdict, "map", can_be_member=False),
    FieldType("Counter", MappingType, Counter, "map", can_be_member=False),
    FieldType("NamedTuple", NamedTupleType, None, "array"),
    FieldType("TypedDict", TypedDictType, dict, "map", can_be_member=False),
    FieldType("any", inspect.AnyType, object, None),
    FieldType("union", inspect.UnionType, None, None),
)
BY_NAME: Final = {row.name: row for row in FIELD_TYPES}
BY_INFO: Final[dict[type, FieldType]] = {row.info: row for row in FIELD_TYPES}
_SCALAR_CLASSES: Final = frozenset(row.cls for row in _SCALARS)
LIMITS: Final = ("gt", "ge", "lt", "le", "multiple_of", "min_length", "max_length", "pattern")
"""What `msgspec.Meta` can limit, by the attribute in msgspec's description of a type."""
SCALARS: Final[dict[type, FieldType]] = {row.info: row for row in (*_SCALARS, *_MODEL_TEXTS)}
"""The types that have neither parts nor declared values, by the class of msgspec's description."""


def has_only_scalars(cls: type) -> bool:
    """Return whether this is an attrs class whose fields are all annotated with a bare scalar
    class. That is true of most messages, and callers can then avoid msgspec's slow description of
    the class."""
    return attrs.has(cls) and all(
        type(field.type) is type and field.type in _SCALAR_CLASSES for field in attrs.fields(cls)
    )


def limits_of(limited: object) -> dict[str, Any]:
    """Return the limits that a `msgspec.Meta` sets, or that msgspec's description of a type has."""
    limits = {name: getattr(limited, name, None) for name in LIMITS}
    return {name: limit for name, limit in limits.items() if limit is not None}


def scalar_class(info: inspect.Type) -> type | None:
    """Return the class of a scalar type's values, or None for any other type."""
    row = SCALARS.get(type(info))
    return None if row is None else row.cls


def constants(members: list[inspect.Type]) -> Iterable[object]:
    """Return the values of the Literals and Enums among the members of a union."""
    literals = (member.values for member in members if isinstance(member, inspect.LiteralType))
    enums = (member.cls for member in members if isinstance(member, inspect.EnumType))
    return chain(*literals, (constant.value for constant in chain(*enums)))


def class_of_values(info: inspect.Type) -> Any:
    """Return the class of a type's values, or their classes for a Literal. The type must not be a
    union."""
    if table_hint(info):
        return Table
    if isinstance(info, DequeType | MappingType):
        return info.collection.cls
    if isinstance(info, inspect.LiteralType):
        return tuple(map(type, info.values))
    return BY_INFO[type(info)].cls or cast(Any, info).cls
