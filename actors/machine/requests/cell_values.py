"""Reads a cell of a file as the type of the field or item that it is for, in `set --from` and
`import`.

A cell is what `leftfold sql` writes, which differs from the JSON of `leftfold state` in its
timestamps, intervals and named tuples. Unlike on a command line, the text for a string is that
string, whatever it looks like. Only queries and tools use this, so nothing here is replicated.

`cell_readings` takes two steps. `_parsed` turns the text into plain values, of which there may be
several: the text `5` may be a number or a string. `_from_sql` then rewrites each of them from SQL's
spelling to that of `leftfold state`. The caller takes the first reading that fits the type. `info`
is always msgspec's description of a type, and a *member* is one alternative of a union.
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import timedelta
from decimal import Decimal
from typing import Any, cast

import msgspec
from msgspec import inspect

from ...codec.containers import NamedTupleType
from ...codec.json_input import alternatives, decode_exactly, item_types
from ...codec.json_values import INTEGER_CHARACTERS_MAX
from ...system_messages.operator_requests import CellKind
from .places import field_types

INTERVAL = re.compile(r"(?:(-?\d+) days? ?)?(?:(-?)(\d+):(\d\d):(\d\d(?:\.\d+)?))?")
"""An interval as SQL writes it, such as `2 days 03:04:05.6`."""
SHORT_OFFSET = re.compile(r".*:.*[-+]\d\d")
"""A timestamp whose UTC offset has only hours, as SQL writes it."""
HUGE_INTEGER = re.compile(rf"[-\d]\d{{{INTEGER_CHARACTERS_MAX},}}")
NON_FINITE = {"NaN": "nan", "-nan": "nan", "Infinity": "inf", "-Infinity": "-inf"}
ALWAYS_TEXT = (inspect.StrType, inspect.BytesType, inspect.DecimalType)
"""The types whose cells are never read as JSON."""
KINDS: dict[type, CellKind] = {
    inspect.IntType: CellKind.INTEGER,
    inspect.FloatType: CellKind.NUMBER,
    inspect.DecimalType: CellKind.NUMBER,
    inspect.DateType: CellKind.DATE,
    inspect.DateTimeType: CellKind.MOMENT,
    inspect.BoolType: CellKind.TRUTH,
}


def kind_of(info: inspect.Type, labels: Sequence[str] = ()) -> CellKind:
    """Return the kind of cell that holds a value of this type. `labels` are the steps of a path as
    typed, such as `["address", "city"]`. With labels, it is the kind of the value at their end."""
    if not labels:
        kinds = {KINDS.get(type(member), CellKind.TEXT) for member in _members(info)}
        if kinds == {CellKind.INTEGER, CellKind.NUMBER}:
            return CellKind.NUMBER
        return kinds.pop() if len(kinds) == 1 else CellKind.TEXT
    member = _sole_member(info)
    if isinstance(member, inspect.DictType):
        inner = member.value_type
    elif isinstance(member, inspect.CollectionType):
        inner = member.item_type
    elif member:
        inner = (field_types(member) or {}).get(labels[0])
    else:
        inner = None
    return CellKind.TEXT if inner is None else kind_of(inner, labels[1:])


def cell_readings(
    text: str | None, info: inspect.Type, *, is_json: bool
) -> Iterator[tuple[object, bool]]:
    """Yield what the cell may mean, the likeliest reading first, each with whether to convert it
    strictly."""
    for plain in _parsed(text, info, is_json):
        translated = _from_sql(plain, info)
        yield translated, True
        yield translated, False


def _parsed(text: str | None, info: inspect.Type, is_json: bool) -> Iterator[object]:
    """Yield the plain values that a cell may stand for, the likeliest first. `text` is None for an
    empty cell, and `is_json` says that the text is known to be JSON."""
    if text is None:
        yield None
        yield ""  # A spreadsheet does not tell an empty string from a missing value.
    elif is_json:
        yield decode_exactly(text)
    else:
        if not isinstance(_sole_member(info), ALWAYS_TEXT) and text != "null":
            with suppress(msgspec.DecodeError):
                yield decode_exactly(text)
        yield text


def _sole_member(info: inspect.Type) -> inspect.Type | None:
    """Return the type without `| None`, or None for any other union. SQL holds such a union as the
    JSON of `leftfold state`."""
    members = _members(info)
    return members[0] if len(members) == 1 else None


def _members(info: inspect.Type) -> list[inspect.Type]:
    return [member for member in alternatives(info) if not isinstance(member, inspect.NoneType)]


def _from_sql(plain: object, info: inspect.Type) -> object:
    """Convert a value from SQL's form to the form that `leftfold state` prints. A value that does
    not fit its type is returned unchanged, and is refused later."""
    member = _sole_member(info)
    if member is None:
        return plain
    if isinstance(plain, str):
        return _from_text(plain, member)
    if isinstance(plain, dict):
        return _from_object(cast(dict[str, Any], plain), member)
    if (types := item_types([member])) and isinstance(plain, list):
        return [*map(_from_sql, cast(list[Any], plain), types)]
    return plain


def _from_object(items: dict[str, Any], member: inspect.Type) -> object:
    """Convert a JSON object, which stands for a dict, a record or a named tuple. A dict whose keys
    are not all strings becomes a list of pairs, and a named tuple becomes a list."""
    if isinstance(member, inspect.DictType):
        values = [_from_sql(item, member.value_type) for item in items.values()]
        keys = [_from_map_key(name, member.key_type) for name in items]
        if _are_texts(keys):
            return dict(zip(keys, values, strict=True))
        return [[key, value] for key, value in zip(keys, values, strict=True)]
    fields = field_types(member) or {}
    items = {
        name: _from_sql(item, fields[name]) if name in fields else item
        for name, item in items.items()
    }
    if isinstance(member, NamedTupleType) and items.keys() == fields.keys():
        return [items[name] for name in fields]
    return items


def _are_texts(keys: list[object]) -> bool:
    return all(isinstance(key, str) for key in keys)


def _from_map_key(name: str, info: inspect.Type) -> object:
    """Convert a key of a dict, which SQL holds as a MAP. SQL writes a key as plain text if all keys
    are scalars of one type, and as JSON otherwise."""
    member = _sole_member(info)
    is_mixed = isinstance(member, inspect.LiteralType) and len({*map(type, member.values)}) > 1
    if member is None or is_mixed or item_types([member]) or field_types(member) is not None:
        with suppress(msgspec.DecodeError):
            return _from_sql(decode_exactly(name), info)
    return _from_sql(name, info)


def _from_text(text: str, member: inspect.Type) -> object:
    """Respell a scalar that SQL writes differently. Any other text is returned unchanged."""
    if isinstance(member, inspect.DateTimeType) and SHORT_OFFSET.fullmatch(text):
        return f"{text}:00"
    if isinstance(member, inspect.IntType) and HUGE_INTEGER.fullmatch(text):
        return hex(int(Decimal(text)))  # Python limits the digits of an int only in decimal text.
    if isinstance(member, inspect.FloatType):
        return NON_FINITE.get(text, text)
    if isinstance(member, inspect.TimeDeltaType) and text and (match := INTERVAL.fullmatch(text)):
        days, sign, hours, minutes, seconds = match.groups("0")
        microseconds = int(Decimal(f"{seconds}e6"))
        with suppress(OverflowError):
            clock = timedelta(hours=int(hours), minutes=int(minutes), microseconds=microseconds)
            return msgspec.to_builtins(timedelta(int(days)) + (-clock if sign == "-" else clock))
    return text
