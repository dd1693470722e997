"""The PostgreSQL type of each declared type, and its values in the text format of COPY.

Guarantee: PostgreSQL accepts every text that is made here, and rounds none. A value that it cannot
hold is a *misfit*, and becomes NULL.

A string is never a misfit because of its characters. PostgreSQL cannot store NUL or a lone
surrogate, so each is written as U+FFFD and four hexadecimal digits. U+FFFD itself is escaped in the
same way, which makes the escaping reversible. Unlike in `leftfold export`, it is always escaped. So
no real key can equal a shortened long key, which has U+FFFD followed by `#` (rows.py).

`column_type`, at the end, picks the `ColumnType` for a declared type, which msgspec describes as an
`info.Type`. Scalars have the types in `_SCALARS`, and anything else becomes `jsonb`. The functions
named `_plain_*` are the quick paths for whole columns (`ColumnType.in_bulk`).
"""

import re
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from functools import partial
from types import NoneType
from typing import Any, cast, get_origin
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
from attrs import frozen
from msgspec import inspect as info

from ...actors.codec.cells import PlaceOf, unfolded_cells, within
from ...actors.codec.datetimes import at_fixed_offset
from ...actors.codec.field_types import scalar_class
from ...actors.codec.json_values import DEPTH_MAX, STATE, encode_json, to_plain
from ...actors.codec.records import field_names, is_open, is_record
from ...actors.codec.unions import tag_of
from ..sql.declared_types import attribute, common_type, simplified

NULL = r"\N"
INTEGER_DIGITS_MAX = 1_000
"""The most digits that a `numeric` can declare. An int column has that type, because with `bigint`
one large value would force a change of type.
"""
DIGITS_MAX, PLACES_MAX = 131_072, 16_383
"""The most digits before and after the point in a `numeric` that declares no precision."""
VALUE_LENGTH_MAX = 32 << 20
"""The longest text of a value. A `jsonb` holds 256 MiB, and takes up to six times the length of its
text.
"""
_INTEGER_LIMIT = 10**INTEGER_DIGITS_MAX
_NUMBERS = frozenset((int, float, Decimal))
_SPECIAL = re.compile("[\\\\\t\n\r\0\ufffd\ud800-\udfff]")
_COPY_ESCAPES = {"\\": r"\\", "\t": r"\t", "\n": r"\n", "\r": r"\r"}
_SPECIAL_IN_JSON = re.compile(r"\\\\|\\u0000|\ufffd")
_JSON_ESCAPES = {r"\\": r"\\", r"\u0000": "\ufffd0000", "\ufffd": "\ufffdfffd"}


class Misfit(Exception):
    """The column cannot hold this value."""


@frozen
class ColumnType:
    """A type of column, and how values get there."""

    name: str
    """The type's name, as PostgreSQL's `format_type` spells it."""
    classes: tuple[type, ...]
    """The classes whose values the column takes. The first is the declared one."""
    text_of: Callable[[Any], str]
    """Converts a value to its text. Raises Misfit."""
    in_bulk: Callable[[Sequence[Any]], Iterable[str] | None] = lambda values: None
    """Converts a whole column whose values are all exactly of `classes[0]`. It returns None if some
    value needs `text_of` after all.
    """
    as_trees: Callable[[Sequence[Any], PlaceOf], Sequence[Any]] = lambda values, place_of: values
    """Prepares values for `text_of`. Objects that are shared or form cycles must first be unfolded
    into trees, which JSON can hold.
    """

    def texts(
        self, values: Sequence[Any], place_of: PlaceOf = lambda position: ""
    ) -> tuple[Iterable[str], list[int]]:
        """Return the text of each value, and the positions of the misfits. `place_of` returns the
        path of the value at a position within its actor.
        """
        values = self.as_trees(values, place_of)
        is_uniform = set(map(type, values)) == {self.classes[0]}
        if is_uniform and (quick := self.in_bulk(values)) is not None:
            return quick, []
        texts: list[str] = []
        misfits: list[int] = []
        for value in values:
            try:
                texts.append(self._text(value))
            except Misfit, OverflowError, RecursionError:
                misfits.append(len(texts))
                texts.append(NULL)
        return texts, misfits

    def _text(self, value: object) -> str:
        if value is None:
            return NULL
        if not isinstance(value, self.classes):  # A quarantined actor may hold anything.
            raise Misfit
        text = self.text_of(value)
        if len(text) > VALUE_LENGTH_MAX:
            raise Misfit
        return text


def escaped(value: str) -> str:
    """A string as COPY takes it."""
    return _SPECIAL.sub(_escape, value)


def _escape(match: re.Match[str]) -> str:
    return _COPY_ESCAPES.get(match[0]) or f"\ufffd{ord(match[0]):04x}"


def _plain_strings(values: Sequence[str]) -> Iterable[str] | None:
    joined = "".join(values)
    return None if len(joined) > VALUE_LENGTH_MAX or _SPECIAL.search(joined) else values


def _integer(value: int) -> str:
    if abs(value) >= _INTEGER_LIMIT:
        raise Misfit
    return str(int(value))


def _plain_integers(values: Sequence[int]) -> Iterable[str] | None:
    fit = min(values) > -_INTEGER_LIMIT and max(values) < _INTEGER_LIMIT
    return map(str, values) if fit else None


def _number(value: float | Decimal) -> str:
    exact = Decimal(repr(value)) if isinstance(value, float) else Decimal(value)
    exponent = exact.as_tuple().exponent
    # The exponent of NaN and of the infinities is a letter.
    if not isinstance(exponent, int):
        return "NaN" if exact.is_nan() else str(exact)
    if exact.adjusted() >= DIGITS_MAX or -exponent > PLACES_MAX:
        raise Misfit
    return str(exact)


def _plain_decimals(values: Sequence[Decimal]) -> Iterable[str] | None:
    texts = list(map(str, values))
    # A letter means an exponent, NaN or an infinity, which `_number` has to check.
    has_letters = re.search("[A-Za-z]", "".join(texts))
    return None if has_letters or max(map(len, texts)) > PLACES_MAX else texts


def _float(value: float) -> str:
    if isinstance(value, int) and float(value) != value:
        raise Misfit
    return repr(float(value))


def _instant(value: datetime) -> str:
    """Format a datetime in UTC, since Python allows offsets that PostgreSQL refuses. A value
    without an offset counts as UTC.
    """
    try:
        return at_fixed_offset(value).astimezone(UTC).isoformat()
    except OverflowError:  # The value's year in UTC is 0 or 10000.
        raise Misfit from None


def _time_of_day(value: time) -> str:
    if value.tzinfo is not None:  # PostgreSQL would drop the zone.
        raise Misfit
    return value.isoformat()


def _interval(value: timedelta) -> str:
    sign = "-" if value < timedelta() else "+"
    length = abs(value)
    return f"{sign}{length.days} days {sign}{length.seconds}.{length.microseconds:06} seconds"


def _json(tree: object) -> str:
    plain = to_plain(tree, STATE)
    text = msgspec.json.encode(plain).decode()
    if '"..."' in text and _depth(plain) >= DEPTH_MAX:  # `to_plain` has cut it off.
        raise Misfit
    return _storable(text)


def _json_by_msgspec(value: object) -> str:
    """Encode a value as `_json` does, but several times faster. Its type must pass
    `_is_as_in_messages`."""
    try:
        return _storable(encode_json(value, is_finite=True).decode())
    except TypeError:
        raise Misfit from None


def _storable(text: str) -> str:
    """Escape JSON text for `jsonb`, which cannot hold NUL, and then for COPY."""
    storable = _SPECIAL_IN_JSON.sub(lambda match: _JSON_ESCAPES[match[0]], text)
    return storable.replace("\\", r"\\")


def _is_as_in_messages(kind: info.Type, outer: tuple[type, ...] = ()) -> bool:
    """Whether values of this type have the same JSON in the state as in a message (json_values.py).
    If so, msgspec can encode them directly. `outer` has the record classes around this type."""
    match kind := simplified(kind):
        case info.DataclassType(cls=cls, fields=fields):
            if get_origin(cls) or cls in outer:  # The class is generic, or contains itself.
                return False
            # msgspec may write more than the fields of an *open* class, such as a cached property.
            # A class has a tag if it is a member of some union.
            if not is_record(cls) or is_open(cls) or tag_of(cls):
                return False
            if cls.__subclasses__():  # Instances of subclasses have more fields.
                return False
            is_whole = len(fields) == len(field_names(cls))
            return is_whole and all(_is_as_in_messages(each.type, (*outer, cls)) for each in fields)
        case info.CollectionType():
            return _is_as_in_messages(kind.item_type, outer)
        case info.EnumType():
            return _is_as_in_messages(common_type(member.value for member in kind.cls))
        case _:
            return scalar_class(kind) in SCALARS.keys() - {bytes, float, ZoneInfo}


def _is_of_subclass(value: object, kind: info.DataclassType) -> bool:
    cls = get_origin(kind.cls) or kind.cls
    return type(value) is not cls and isinstance(value, cls)


def _trees(
    kind: info.Type, values: Sequence[Any], place_of: PlaceOf, outer: tuple[type, ...] = ()
) -> list[Any]:
    """Unfold the values of a JSON column into trees. A record gets only the fields that `kind`
    lists, since its dicts have tables of their own.
    """
    kind = simplified(kind)
    if not isinstance(kind, info.DataclassType) or kind.cls in outer:
        return unfolded_cells(values, kind, place_of)
    # Each value is in one of two lists, with None in the other. Instances of the declared class are
    # taken apart field by field. Instances of subclasses have more fields, and are unfolded whole.
    records = [None if _is_of_subclass(value, kind) else value for value in values]
    subclass_instances = [
        value if record is None else None for value, record in zip(values, records, strict=True)
    ]
    trees = unfolded_cells(subclass_instances, kind, place_of)
    trees_by_field = {
        field.name: _trees(
            field.type,
            attribute(records, field.name),
            within(place_of, field.name),
            (*outer, kind.cls),
        )
        for field in kind.fields
    }
    for position, record in enumerate(records):
        if record is not None:
            trees[position] = {name: column[position] for name, column in trees_by_field.items()}
    return trees


def _depth(plain: object) -> int:
    if isinstance(plain, dict):
        plain = list(cast(dict[str, object], plain).values())
    if not isinstance(plain, list):
        return 0
    return 1 + max(map(_depth, cast(list[object], plain)), default=0)


_SCALARS = (
    ColumnType("boolean", (bool,), str, lambda values: map(str, values)),
    ColumnType(f"numeric({INTEGER_DIGITS_MAX},0)", (int,), _integer, _plain_integers),
    ColumnType("numeric", (Decimal, int, float), _number, _plain_decimals),
    ColumnType("double precision", (float, int), _float, lambda values: map(repr, values)),
    ColumnType("text", (str,), escaped, _plain_strings),
    ColumnType("bytea", (bytes,), lambda value: rf"\\x{value.hex()}"),
    ColumnType("date", (date,), date.isoformat),
    ColumnType("timestamp with time zone", (datetime,), _instant),
    ColumnType("time without time zone", (time,), _time_of_day),
    ColumnType("interval", (timedelta,), _interval),
    ColumnType("text", (ZoneInfo,), str),
    ColumnType("uuid", (UUID,), str, lambda values: map(str, values)),
)
SCALARS: dict[type | None, ColumnType] = {each.classes[0]: each for each in _SCALARS}
TEXT = SCALARS[str]
JSONB = ColumnType("jsonb", (object,), _json)
"""The column type for values that are trees already."""


def column_type(kind: info.Type) -> ColumnType:
    """The column for a declared type."""
    kind = simplified(kind)
    if isinstance(kind, info.EnumType):
        inner = column_type(common_type(member.value for member in kind.cls))
        return ColumnType(inner.name, (kind.cls,), lambda member: inner.text_of(member.value))
    if isinstance(kind, info.UnionType):
        members = {scalar_class(simplified(member)) for member in kind.types} - {NoneType}
        if members <= _NUMBERS:
            return SCALARS[Decimal]
    if scalar := SCALARS.get(scalar_class(kind)):
        return scalar
    if _is_as_in_messages(kind):
        return ColumnType("jsonb", (object,), _json_by_msgspec)
    return ColumnType("jsonb", (object,), _json, as_trees=partial(_trees, kind))
