"""Reads messages from JSON, for HTTP and for imports.

msgspec reads and validates the common case. The forms that json_values.py uses where JSON has none
(pairs for a dict, and strings for non-finite floats, huge integers and boolean keys) are translated
by the declared type, and then validated in the same way.

A *plain* value is parsed JSON: dicts, lists and scalars. `members` are the types that a value may
have, which are several for a union. The *exact way* of reading parses fractions as Decimals, and
then translates. The format STATE is the JSON that operators see and type (json_values.py).

`decode_json` tries msgspec alone, and falls back on `from_plain`. There, `_translated` walks the
data along its type, with `_from_array`, `_from_object` or `_from_scalar`, and `_convert` lets
msgspec build the message from the result.

Three switches select among the conversions:

- `is_typed` means "typed in by an operator", and has nothing to do with declared types. Such input
  is logged as it is, and each replica reads it. So its reading may change only with a new rule
  (protocol/rules.py), or else old log entries would replay with other outcomes.
- Without `strict`, a scalar that fits none of its types is coerced, as "7" is to an `int`.
- `RUNNING_ENTRY.keeps_zones` says that a datetime keeps its time zone, instead of becoming UTC.

A scalar value passes these steps, in order:

1. `_from_scalar` makes a fraction a float, unless only a Decimal can take it. It also turns a string
   such as "nan" or "0x1f" into its number, unless the string may be meant as text.
2. A whole float becomes an `int` where no float is allowed, except in an operator's input.
3. `_finished` converts bytes and times, coerces, and looks up the names of enum members.

A dict's key that is a name in a JSON object is always a string. `_from_name` decides what that
string stands for, in place of steps 1 and 2. A key in an array of pairs is read like any value.
"""

import re
from collections.abc import Iterable
from contextlib import suppress
from decimal import Decimal
from enum import Flag
from functools import lru_cache, partial
from itertools import chain, repeat
from typing import Any, NamedTuple, NoReturn, TypeVar, cast, get_origin
from zoneinfo import ZoneInfo

import msgspec
from msgspec import inspect

from ..protocol.entry_rules import RUNNING_ENTRY
from ..table import Table, dict_hint, table_hint
from .coercion import coerced
from .containers import is_collection
from .datetimes import read_text_with_zone, zone_named
from .field_types import FIELD_TYPES, constants
from .former_names import current_name, renamer_for
from .model_texts import is_model_text
from .records import CLASSES_MAX, is_pydantic
from .unions import TAG, decode_member, expanded, is_expanded, tag_of

T = TypeVar("T")

NON_FINITE = ("nan", "inf", "-inf")
HEXADECIMAL = re.compile(r"-?0x[0-9a-f]+")
FRACTIONAL = re.compile(r"-?\d+(\.\d+|(\.\d+)?[eE][-+]?\d{1,9})")
NEGATIVE_ZERO = re.compile(b'"-0"')
"""Finds "-0", which msgspec reads as the integer 0 in a dict's key, even for a Decimal."""
WITHOUT_SECONDS = re.compile(r"^((?:\d{4}-\d\d-\d\d[Tt ])?\d\d:\d\d)(?=$|[Zz+-])")
"""Finds a time without seconds, as a browser's form sends it."""
BEYOND_MICROSECONDS = re.compile(r"(?<=:\d\d\.\d{6})\d+")
FINE_TIME = re.compile(rb"\.(?<=:\d\d\.)\d{7}")
"""Finds a time with digits beyond microseconds. msgspec would round them, perhaps into the next
day."""
BOOLEAN_KEYS = {"True": True, "False": False, "true": True, "false": False}
BASE64_GROUP = 4
"""The length of any text in base64 is a multiple of this."""
MEMBERS_LISTED_MAX = 32
"""How many of an enum's members an error lists."""
HUGE_CHARACTERS_MIN = 3_500
"""Only an integer of more digits is written in hexadecimal."""
_TEXTS = tuple(row.info for row in FIELD_TYPES if row.group == "text")
_FREE_TEXTS = (inspect.StrType, inspect.DecimalType)
_ARRAYS = tuple(row.info for row in FIELD_TYPES if row.group == "array")
NESTING = frozenset[type]((dict, list))
# A float would round a number that is meant for a Decimal.
decode_exactly = msgspec.json.Decoder(float_hook=Decimal).decode
type_info = lru_cache(CLASSES_MAX)(inspect.type_info)


def decode_json(text: bytes | msgspec.Raw, cls: type[T]) -> T:
    """Decode a message from a JSON document. Raises msgspec's errors."""
    # msgspec alone would lose the sign of "-0", and does not know the former names of fields.
    if not NEGATIVE_ZERO.search(text) and renamer_for(cls) is None:
        try:
            return _decoder(cls).decode(text)
        except msgspec.ValidationError:
            pass
    return from_plain(decode_exactly(text), cls)


@lru_cache(CLASSES_MAX)
def _decoder(cls: type[T]) -> msgspec.json.Decoder[T]:
    return msgspec.json.Decoder(cls, dec_hook=_decode_union, float_hook=_refuse_untyped_float)


def _decode_union(hint: Any, value: object) -> object:
    """Decode a union of classes for msgspec's fast attempt. A collection, a zone or a model's text
    ends that attempt, so that `decode_json` falls back on the exact way."""
    if is_collection(hint) or hint is ZoneInfo or is_model_text(hint):
        raise ValueError("it is read in the exact way")
    convert = partial(msgspec.convert, str_keys=True, dec_hook=_decode_union)
    return decode_member(hint, value, convert)


def _refuse_untyped_float(text: str) -> NoReturn:
    """Force the exact way of reading. A union of classes is first read without types, where a float
    would round a Decimal."""
    raise msgspec.ValidationError("it is read in the exact way")


class _Options(NamedTuple):
    """The options of one translation, which `from_plain` and `translated` explain."""

    strict: bool
    is_typed: bool
    """Whether an operator has typed the data in."""
    skips_pydantic: bool = False


def from_plain(data: object, cls: type[T], *, strict: bool = True, is_typed: bool = False) -> T:
    """Build a message from parsed JSON. Unless `strict`, a scalar that fits none of its types is
    coerced, so numbers and the like may be strings. `is_typed` says that an operator has typed the
    data, which is then in the format STATE, and may name the members of enums. Raises msgspec's
    errors."""
    return _convert(translated(data, cls, strict=strict, is_typed=is_typed), cls)


def translated(
    data: object, cls: type, *, strict: bool, is_typed: bool, skips_pydantic: bool = False
) -> object:
    """Translate plain values to the forms that msgspec converts, which is the first step of
    `from_plain`. With `skips_pydantic`, whatever pydantic is to validate stays as it was sent."""
    options = _Options(strict, is_typed, skips_pydantic)
    return _translated(with_current_names(data, cls), type_info(cls), options)


def validating_classes(data: Any, members: list[inspect.Type]) -> tuple[Any, ...]:
    """Return the pydantic classes that this value may become, or an empty tuple if the value is not
    for pydantic to validate. A `mode="before"` validator may accept anything, so pydantic also gets
    a value other than a dict, if no other member of the union could take it."""
    records = [member.cls for member in members if isinstance(member, inspect.DataclassType)]
    pydantic_classes = tuple(cls for cls in records if is_pydantic(get_origin(cls) or cls))
    if not pydantic_classes:
        return ()
    if data.__class__ is not dict:
        # This is no object. pydantic gets it, unless the union has a member that is neither a
        # record nor None, or the value is a None that the union allows.
        allows_none = _find(members, inspect.NoneType) is not None
        other_members_count = len(members) - len(records)
        if allows_none:
            other_members_count -= 1
        if other_members_count > 0 or (allows_none and data is None):
            return ()
        return pydantic_classes
    # This is an object. Among several records, its `$type` chooses one. Failing that, pydantic gets
    # the object only if all the records are pydantic's.
    if len(records) > 1 and (record := record_type(data, members)):
        return (record.cls,) if record.cls in pydantic_classes else ()
    return pydantic_classes if len(pydantic_classes) == len(records) else ()


def with_current_names(data: object, cls: type) -> object:
    """Return the plain values of a class with each renamed field under its newest name."""
    renamer = renamer_for(cls)
    return data if renamer is None else renamer.renamed(data, current_name)


def from_bare_text(text: str, info: inspect.Type) -> object:
    """Read text without quotes, as in a query string. It becomes a number wherever it can be one,
    unless the type also allows a `str`. Raises msgspec's errors."""
    members = alternatives(info)
    # Text such as "nan" or "0x1f" stands for a number by the rules of this file. It is returned
    # unchanged, since `translated` converts it later.
    if _from_scalar(text, members) is not text:
        return text
    return coerced(text, members, prefers_text=False)


def _decode_custom(hint: Any, value: object) -> object:
    """Build a value of a type that msgspec does not know, from its translated plain value. This is
    the `dec_hook` of `_convert`."""
    if hint is ZoneInfo:
        return zone_named(value)
    if is_collection(hint):
        return hint.build(_convert(value, hint.plain))
    if is_model_text(hint):
        return hint.build(value)
    if plain := dict_hint(hint):
        return Table(_convert(value, plain))
    return decode_member(hint, value, _convert)


def _convert(value: object, hint: Any) -> Any:
    # `str_keys` is not used, since msgspec would then make a number of the text in a pair too.
    return msgspec.convert(value, hint, dec_hook=_decode_custom)


def alternatives(info: inspect.Type) -> list[inspect.Type]:
    """Return the members of a union, or else just the type, as a flat list. Each is *expanded*
    (unions.py): where msgspec sees only one of leftfold's stand-in classes, such as that for a
    union of classes or a deque, the result describes the real type. A Table appears as its dict
    type."""
    # The usual case is one type that needs no expansion.
    if is_expanded(info) and type(info) is not inspect.UnionType:
        return [info]
    if isinstance(info, inspect.CustomType):
        info = _expanded_class(info.cls)
    elif not isinstance(info, inspect.Metadata):  # Metadata may mark a Table, so it stays for now.
        info = expanded(info)
    if hint := table_hint(info):
        return [type_info(hint)]
    if isinstance(info, inspect.Metadata):
        return alternatives(info.type)
    if isinstance(info, inspect.UnionType):
        return [inner for member in info.types for inner in alternatives(member)]
    return [info]


@lru_cache(CLASSES_MAX)
def _expanded_class(cls: type) -> inspect.Type:
    """Expand a custom type, with a cache. Expanding a union inspects all its members, which is too
    slow for each item of a list."""
    return expanded(inspect.CustomType(cls))


def may_be_pairs(info: inspect.DictType) -> bool:
    """Return whether a dict of this type may be written as pairs: if a key can be something other
    than text or a number, or if two keys can look alike, as 1 and "1" or two NaNs do."""
    key_types = alternatives(info.key_type)
    first = key_types[0]
    if isinstance(first, inspect.LiteralType) and len(set(map(type, first.values))) > 1:
        return True
    unfit_as_names = (*_ARRAYS, inspect.NoneType, inspect.DataclassType, inspect.AnyType)
    with_nan = (inspect.FloatType, inspect.DecimalType)
    return len(key_types) > 1 or isinstance(first, (*unfit_as_names, *with_nan))


def _find(members: list[inspect.Type], kind: type[T] | tuple[type[T], ...]) -> T | None:
    """Return the first member of this kind, or None. Most callers only ask whether there is one."""
    return next((member for member in members if isinstance(member, kind)), None)


def _translated(data: Any, info: inspect.Type, options: _Options, *, is_key: bool = False) -> Any:
    """Translate data to what msgspec accepts for its type. Data that does not fit is left for
    msgspec to refuse. `is_key` says that the result must be hashable."""
    members = alternatives(info)
    # A value that is declared as `Any` has no type to follow, so only its fractions are converted.
    # An operator's input is read so only since the rule `models_sent`, which has allowed `Any` in
    # messages. In older log entries, it takes the general route below.
    supports_any = not options.is_typed or RUNNING_ENTRY.rules.models_sent
    if isinstance(members[0], inspect.AnyType) and supports_any:
        return _with_floats(data)
    if options.skips_pydantic and validating_classes(data, members):
        return data
    if type(data) is list:
        return _from_array(cast(list[Any], data), members, options, is_key)
    if type(data) is dict:
        return _from_object(cast(dict[str, Any], data), members, options, is_key)
    scalar = _from_scalar(data, members)
    # What an operator types is logged, and read by each replica. Accepting more of such input would
    # change the outcome of old log entries in a replay.
    if (
        type(scalar) is float
        and not options.is_typed
        and _stands_for_integer(scalar, data, members)
    ):
        return int(scalar)
    return _finished(scalar, members, options)


def _with_floats(data: Any) -> Any:
    """Turn the Decimals in a value under `Any` into floats, as any JSON parser would read them."""
    if type(data) is list:
        return [*map(_with_floats, cast(list[Any], data))]
    if type(data) is dict:
        return {name: _with_floats(item) for name, item in cast(dict[str, Any], data).items()}
    return _float(data) if type(data) is Decimal else data


def _stands_for_integer(number: float, sent: object, members: list[inspect.Type]) -> bool:
    """Tell whether a float stands for a declared integer, as 1.0 does in JSON Schema. A number that
    became whole by rounding does not."""
    if _find(members, inspect.FloatType) or not number.is_integer() or number != sent:
        return False
    return bool(_find(members, inspect.IntType)) or int in map(type, constants(members))


def _finished(scalar: object, members: list[inspect.Type], options: _Options) -> object:
    """Apply the last conversions to a scalar or a key. In order: an operator's bytes are read as
    hexadecimal; anyone else's time gets its missing seconds, and loses digits beyond microseconds;
    a datetime gets the zone that its text names, if zones are kept; the scalar is coerced, unless
    `strict`; and an operator's name of an enum member becomes that member's value."""
    if options.is_typed and type(scalar) is str and _find(members, inspect.BytesType):
        try:
            return bytes.fromhex(scalar)
        except ValueError:
            raise msgspec.ValidationError("Expected bytes in hexadecimal") from None
    is_time = type(scalar) is str and _find(members, (inspect.DateTimeType, inspect.TimeType))
    if is_time and not options.is_typed:  # An operator's input is logged, so its reading is fixed.
        scalar = BEYOND_MICROSECONDS.sub("", WITHOUT_SECONDS.sub(r"\1:00", str(scalar)))
    if is_time and _find(members, inspect.DateTimeType) and RUNNING_ENTRY.keeps_zones:
        scalar = read_text_with_zone(str(scalar)) or scalar
    if not options.strict:
        scalar = coerced(scalar, members)
    return _from_enum_name(scalar, members) if options.is_typed else scalar


def _from_enum_name(scalar: object, members: list[inspect.Type]) -> object:
    """Return the value of the enum's member that has this name. A member's value takes
    precedence."""
    enum = _find(members, inspect.EnumType)
    if enum is None or scalar is None or scalar in constants(members):
        return scalar
    by_name = enum.cls.__members__
    if isinstance(scalar, str) and scalar in by_name and not _find(members, inspect.StrType):
        return by_name[scalar].value
    # Nothing but the enum can take the scalar. If it is invalid, list the members in the error.
    if all(member is enum or isinstance(member, inspect.NoneType) for member in members):
        try:
            msgspec.convert(scalar, enum.cls)  # It may be a combination of flags.
        except msgspec.ValidationError:
            listed = [f"{name} ({member.value!r})" for name, member in by_name.items()]
            if len(listed) > MEMBERS_LISTED_MAX:
                listed[MEMBERS_LISTED_MAX:] = ["..."]
            raise msgspec.ValidationError(f"Expected one of {', '.join(listed)}") from None
    return scalar


def _from_scalar(data: object, members: list[inspect.Type]) -> object:
    """Convert a number or a string to the kind of number that the declared types call for."""
    if type(data) is Decimal:
        is_exact = _find(members, inspect.DecimalType) and not _find(members, inspect.FloatType)
        return data if is_exact else _float(_not_rounded(data, members))
    if data == "-0" and _find(members, inspect.DecimalType):
        return Decimal("-0")  # Coercion would make it the integer 0.
    if type(data) is str:
        is_text = any(isinstance(member, _types_that_write(data)) for member in members)
        return data if is_text or data in constants(members) else _from_text(data, members)
    return data


def _types_that_write(text: str) -> tuple[type, ...]:
    """Return the types that may have written this string as ordinary text. Usually those are all
    the types that JSON writes as strings. But "nan" is also how a float is written, and a very long
    "0x..." is how a huge integer is. Only a `str` can be either of those too, and a Decimal can be
    "nan". So "nan" stays text in `float | str`, and becomes a float in `float | date`."""
    if text in NON_FINITE:
        return _FREE_TEXTS
    if len(text) > HUGE_CHARACTERS_MIN and HEXADECIMAL.fullmatch(text):
        return (inspect.StrType,)
    return _TEXTS


def _float(number: Decimal) -> float:
    return msgspec.json.decode(str(number), type=float)  # It refuses what would overflow.


def _from_text(text: str, members: list[inspect.Type]) -> object:
    """Return the non-finite float or the hexadecimal integer that a string stands for, or else the
    string. A fraction that coercion would round to a declared `int` is refused."""
    if _find(members, inspect.FloatType) and text in NON_FINITE:
        return float(text)
    if _find(members, inspect.IntType) and HEXADECIMAL.fullmatch(text):
        return int(text, 16)
    if _find(members, inspect.IntType) and FRACTIONAL.fullmatch(text):
        _not_rounded(Decimal(text), members)
    return text


def _not_rounded(number: Decimal, members: list[inspect.Type]) -> Decimal:
    """Refuse a number that coercion to an integer would round. Coercion goes through a float, so as
    to accept 1.5e1."""
    needs_integer = _find(members, inspect.IntType) and not _find(members, inspect.FloatType)
    if not needs_integer:
        return number
    rounded = float(number)
    if rounded.is_integer() and rounded != number:
        raise msgspec.ValidationError(f"Expected `int`, got {number!s:.40}, which would be rounded")
    return number


def item_types(members: list[inspect.Type]) -> Iterable[inspect.Type] | None:
    """Return the types of an array's items as an endless iterator, or None if no member is written
    as an array."""
    array = cast(Any, _find(members, _ARRAYS))
    if isinstance(array, inspect.TupleType):
        return chain(array.item_types, repeat(inspect.AnyType()))
    return array and repeat(array.item_type)


def record_type(fields: Any, members: list[inspect.Type]) -> inspect.DataclassType | None:
    """Return the record type that a JSON object stands for, or None. Among several, its `$type`
    decides."""
    records = [member for member in members if isinstance(member, inspect.DataclassType)]
    if len(records) > 1:
        records = [record for record in records if tag_of(record.cls) == fields.get(TAG)]
    return records[0] if records else None


def _from_array(
    items: list[Any], members: list[inspect.Type], options: _Options, is_key: bool
) -> object:
    """Translate a JSON array, which stands either for a collection, or for a dict that is written
    as [key, value] pairs. An array that fits neither is returned unchanged."""
    mapping = _find(members, inspect.DictType)
    are_pairs = mapping is not None and all(map(_is_pair, items))
    types = item_types(members)
    # A union such as `list[int] | dict[int, int]` allows both readings. There, `[[1, 2]]` is the
    # dict, because it consists of pairs, and the list could not hold a pair. `[]` is the list.
    if types:
        may_be_dict = are_pairs and len(items) > 0
        if not may_be_dict or _first_item_may_be_array(members):
            items_with_types = zip(items, types, strict=False)
            return tuple(
                _translated(item, info, options, is_key=is_key) for item, info in items_with_types
            )
    if mapping is None or not are_pairs:
        return items
    pairs = [
        (
            _translated(key, mapping.key_type, options, is_key=True),
            _translated(item, mapping.value_type, options),
        )
        for key, item in items
    ]
    try:
        return dict(pairs)
    except TypeError:
        raise msgspec.ValidationError("A key of a dict is not of its declared type") from None


def _first_item_may_be_array(members: list[inspect.Type]) -> bool:
    """Return whether the first item of the union's collection may itself be written as an array,
    such as a pair."""
    first = next(iter(item_types(members) or ()))
    return _find(alternatives(first), (*_ARRAYS, inspect.DictType, inspect.AnyType)) is not None


def _is_pair(item: Any) -> bool:
    return item.__class__ is list and len(item) == 2


def _from_object(
    fields: dict[str, Any], members: list[inspect.Type], options: _Options, is_key: bool
) -> object:
    """Translate a JSON object, which stands for a dict if the type allows one, and otherwise for a
    record. A record that is a key is built at once, since a dict of its fields has no hash."""
    if mapping := _find(members, inspect.DictType):
        key_types = alternatives(mapping.key_type)
        pairs = ((_from_name(name, key_types, options), item) for name, item in fields.items())
        return {
            _finished(key, key_types, options): _translated(item, mapping.value_type, options)
            for key, item in pairs
        }
    record = record_type(fields, members)
    if record is None:
        return fields
    translated_fields = fields | {
        field.name: _translated(fields[field.name], field.type, options)
        for field in record.fields
        if field.name in fields
    }
    return _convert(translated_fields, record.cls) if is_key else translated_fields


def _from_name(name: str, members: list[inspect.Type], options: _Options) -> object:
    """Convert a name in a JSON object to a dict's key. The first of these that the key's type
    allows and the name fits is chosen: a `str`, an integer, a float, another type that is written
    as text (such as a date), a bool, and the special numbers of `_from_text`. So, as in msgspec,
    the key is a number if it can be, unless it can be a `str`."""
    if _find(members, inspect.StrType):
        return name
    has_integers = _find(members, inspect.IntType) or any(map(_is_flag, members))
    if has_integers or int in map(type, constants(members)):
        with suppress(msgspec.ValidationError):
            number = _number_of_name(name, int)
            if has_integers or number in constants(members):
                return number
    if _find(members, inspect.FloatType):
        with suppress(msgspec.ValidationError):
            return _number_of_name(name, float)
    # A type that is written as text keeps the name as it is. But a spelling of a bool is left to
    # the next test, unless the key may be bytes: "True" and "true" are valid base64 too. That does
    # not hold for an operator's input, which has bytes in hexadecimal.
    if _find(members, _types_that_write(name)):
        if name not in BOOLEAN_KEYS:
            return name
        may_be_base64 = not options.is_typed and len(name) % BASE64_GROUP == 0
        if may_be_base64 and _find(members, inspect.BytesType):
            return name
    # The name is a bool if the type allows bools, or is a Literal that lacks this very string.
    if name in BOOLEAN_KEYS:
        literal = _find(members, inspect.LiteralType)
        if _find(members, inspect.BoolType) or (literal and name not in literal.values):
            return BOOLEAN_KEYS[name]
    return _from_text(name, members)


def _is_flag(info: inspect.Type) -> bool:
    """Tell whether a type is a Flag, whose combinations and 0 are valid but are not among its
    members."""
    return isinstance(info, inspect.EnumType) and issubclass(info.cls, Flag)


def is_read_back(key: object, info: inspect.Type) -> bool:
    """Return whether a key in the format STATE survives being written as a name in a JSON object:
    text must be read back as text, and a number as a number."""
    try:
        read = _from_name(str(key), alternatives(info), _Options(strict=True, is_typed=True))
    except msgspec.ValidationError:
        return False
    return type(read) is type(key) or key in NON_FINITE


def _number_of_name(name: str, cls: Any) -> object:
    """Parse a name as an `int` or a `float`, exactly as msgspec parses the key of a dict."""
    (number,) = msgspec.convert({name: None}, dict[cls, None], str_keys=True)
    return number
