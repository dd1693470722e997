"""Converts Python values to Arrow arrays, by their declared type.

No number is rounded: an integer beyond 64 bits makes its column a DECIMAL, and a number beyond 38
digits makes it a string. A type that SQL lacks, such as a union, becomes JSON. A value that is
not of its declared type, as a quarantined actor may hold, becomes NULL and is reported.
"""

import importlib
import json
from collections.abc import Callable, Iterable, Sequence
from datetime import date, datetime, timedelta
from decimal import Decimal
from itertools import accumulate, chain
from operator import attrgetter
from types import NoneType
from typing import Any, get_origin
from uuid import UUID

import msgspec
from attrs import define, field
from msgspec import inspect as info

from ...actors.codec.json_values import STATE, to_plain
from ...actors.table import Table, table_hint

pa: Any = importlib.import_module("pyarrow")  # It has no type annotations.
Array = Any

DIGITS_MAX = 38
JSON = info.AnyType()
"""Stands for a type that is stored as JSON."""


def simplified(kind: info.Type) -> info.Type:
    """Strip `| None` and annotations. A Table becomes a dict, and a Literal its values' type."""
    if hint := table_hint(kind):
        return info.type_info(hint)
    match kind:
        case info.Metadata():
            return simplified(kind.type)
        case info.UnionType():
            members = [member for member in kind.types if not isinstance(member, info.NoneType)]
            return simplified(members[0]) if len(members) == 1 else JSON
        case info.LiteralType():
            return _common_type(kind.values)
        case _:
            return kind


def _common_type(values: Iterable[object]) -> info.Type:
    types = set(map(type, values)) - {NoneType}
    return info.type_info(types.pop()) if types in ({int}, {str}, {bool}) else JSON


def attribute(objects: Sequence[Any], name: str) -> list[Any]:
    """One attribute of each object; None where the object is None or lacks it."""
    try:
        return list(map(attrgetter(name), objects))
    except AttributeError:
        return [getattr(instance, name, None) for instance in objects]


def strings(values: Sequence[str | None]) -> Array:
    """A VARCHAR column. Lone surrogates, which UTF-8 cannot hold, are escaped."""
    try:
        return pa.array(values, pa.large_string())
    except UnicodeEncodeError:
        escaped = [value and value.encode("utf-8", "backslashreplace") for value in values]
        return pa.array(escaped, pa.large_string())


def json_strings(values: Sequence[bytes | None]) -> Array:
    """A JSON column of encoded values."""
    storage = pa.array(values, pa.large_string())
    return pa.ExtensionArray.from_storage(pa.json_(pa.large_string()), storage)


def _integers(values: Sequence[int | None]) -> Array:
    try:
        return pa.array(values, pa.int64())
    except (OverflowError, pa.ArrowTypeError):  # The latter for a bool, which is an int in Python.
        numbers = [None if value is None else int(value) for value in values]
    if all(-(2**63) <= value < 2**63 for value in filter(None, numbers)):
        return pa.array(numbers, pa.int64())
    return _decimals([None if value is None else Decimal(value) for value in numbers])


def _decimals(values: Sequence[Decimal | None]) -> Array:
    present = [value for value in values if value is not None]
    if all(value.is_finite() for value in present):
        scale = max((-int(value.as_tuple().exponent) for value in present), default=0)
        integer_digits = max((value.adjusted() + 1 for value in present), default=0)
        if max(scale, 0) + max(integer_digits, 0) <= DIGITS_MAX:
            return pa.array(values, pa.decimal128(DIGITS_MAX, max(scale, 0)))
    return strings([None if value is None else str(value) for value in values])


def _floats(values: Sequence[float | None]) -> Array:
    return pa.array([None if value is None else float(value) for value in values], pa.float64())


def _uuids(values: Sequence[UUID | None]) -> Array:
    return pa.array([value and value.bytes for value in values], pa.uuid())


def _datetimes(values: Sequence[datetime | None]) -> Array:
    is_aware = {value.tzinfo is not None for value in values if value is not None}
    if len(is_aware) > 1:  # No timestamp type holds both without guessing a zone.
        return strings([value and value.isoformat() for value in values])
    return pa.array(values, pa.timestamp("us", None if False in is_aware else "UTC"))


def _sorted(members: Iterable[Any]) -> list[Any]:
    try:
        return sorted(members)
    except TypeError:  # Enums and records have no `<`.
        return sorted(members, key=repr)


def _plain(arrow_type: object) -> Callable[[Sequence[Any]], Array]:
    return lambda values: pa.array(values, arrow_type)


SCALARS: dict[type, tuple[tuple[type, ...], Callable[[Sequence[Any]], Array]]] = {
    info.BoolType: ((bool,), _plain(pa.bool_())),
    info.IntType: ((int,), _integers),
    info.FloatType: ((float, int), _floats),
    info.StrType: ((str,), strings),
    info.BytesType: ((bytes,), _plain(pa.large_binary())),
    info.DateType: ((date,), _plain(pa.date32())),
    info.DateTimeType: ((datetime,), _datetimes),
    info.TimeDeltaType: ((timedelta,), _plain(pa.duration("us"))),
    info.UUIDType: ((UUID,), _uuids),
    info.DecimalType: ((Decimal,), _decimals),
}
"""By msgspec's description of a type: the classes of its values, and their converter to Arrow."""


@define
class Converter:
    """Makes arrays, and collects a note for each column that held wrong values."""

    notes: list[str] = field(factory=list[str])

    def array(
        self, kind: info.Type, values: Sequence[Any], label: str, outer: tuple[type, ...] = ()
    ) -> Array:
        """`label` names the column in notes. `outer` are the classes that enclose these values."""
        kind = simplified(kind)
        if type(kind) in SCALARS:
            classes, convert = SCALARS[type(kind)]
            try:
                return convert(self.checked(values, classes, label))
            except (
                OverflowError
            ):  # A timedelta of more than 292,000 years, or a huge int as a float.
                kind = JSON
        match kind:
            case info.EnumType():
                members = self.checked(values, (kind.cls,), label)
                inner = _common_type(member.value for member in kind.cls)
                return self.array(inner, attribute(members, "value"), label)
            case info.SetType() | info.FrozenSetType():
                sets = self.checked(values, (set, frozenset), label)
                ordered = [None if value is None else _sorted(value) for value in sets]
                return self.array(info.ListType(kind.item_type), ordered, label, outer)
            case info.ListType() | info.VarTupleType():
                lists = self.checked(values, (list, tuple), label)
                flat = list(chain.from_iterable(filter(None, lists)))
                items = self.array(kind.item_type, flat, label, outer)
                return pa.ListArray.from_arrays(_offsets(lists), items, mask=_nulls(lists))
            case info.DictType():
                dicts = self.checked(values, (dict, Table), label)
                flat_keys, flat_values = items_of(dicts)
                keys = self.array(kind.key_type, flat_keys, label, outer)
                items = self.array(kind.value_type, flat_values, label, outer)
                if not keys.null_count:
                    return pa.MapArray.from_arrays(_offsets(dicts), keys, items, mask=_nulls(dicts))
            case info.DataclassType() if kind.fields and kind.cls not in outer:
                records = self.checked(values, (get_origin(kind.cls) or kind.cls,), label)
                outer = (*outer, kind.cls)
                names = [declared.name for declared in kind.fields]
                arrays = [
                    self.array(
                        declared.type,
                        attribute(records, declared.name),
                        f"{label}.{declared.name}",
                        outer,
                    )
                    for declared in kind.fields
                ]
                return pa.StructArray.from_arrays(arrays, names, mask=_nulls(records))
            case _:
                pass
        return json_strings(
            [None if value is None else encode_json(to_plain(value, STATE)) for value in values]
        )

    def checked(
        self, values: Sequence[Any], classes: tuple[type, ...], label: str
    ) -> Sequence[Any]:
        """The values, with None in place of those that are not of these classes."""
        wrong = {cls for cls in set(map(type, values)) if not issubclass(cls, (*classes, NoneType))}
        if not wrong:
            return values
        names = ", ".join(sorted(cls.__name__ for cls in wrong))
        self.notes.append(f"{label} holds values of an undeclared type ({names}); they are NULL.")
        return [None if type(value) in wrong else value for value in values]


def encode_json(value: object) -> bytes:
    """Plain values as JSON. Lone surrogates become question marks."""
    try:
        return msgspec.json.encode(value)
    except UnicodeEncodeError:
        return json.dumps(value, ensure_ascii=False).encode("utf-8", "replace")


def items_of(dicts: Sequence[Any]) -> tuple[list[Any], list[Any]]:
    """The keys and the values of all these dicts, some of which may be None."""
    present = [mapping for mapping in dicts if mapping]
    keys = list(chain.from_iterable(mapping.keys() for mapping in present))
    return keys, list(chain.from_iterable(mapping.values() for mapping in present))


def _offsets(containers: Sequence[Any]) -> Array:
    ends = accumulate((len(container or ()) for container in containers), initial=0)
    return pa.array(list(ends), pa.int32())


def _nulls(values: Sequence[Any]) -> Array:
    return pa.array([value is None for value in values], pa.bool_())
