"""Follows a path into an actor. A `Place` is the location that a path leads to: a field, or an item
or a field inside it, with its declared type.

A path holds the name of each field and the encoding of each key or index (operator_requests.py).
Following one runs no code of the application, except to decode a key. Operators use paths to
*correct* an actor, that is, to change its state by hand.

Types are msgspec's descriptions (`inspect.Type`), and are called `info` here. A `hint` is the
annotation that such a description stands for. A *member* is one alternative of a union. Where a
type is undeclared (`is_undeclared`), only the value tells what parts it has (undeclared_paths.py). `UNDECLARED` is
the type of those parts.

The file has three parts: reading and writing a location, following a path (`follow` calls
`member_for` and `step_into` for each step), and turning an `info` back into a `hint` for decoding.

Keys and values are encoded as lists of one item, which is why `[value]` and `(value,)` recur.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import lru_cache
from hashlib import blake2b
from typing import Annotated, Any, Literal, NamedTuple, Union, cast, get_args, get_origin

import msgspec
from msgspec import inspect

from ..._native import has_owner, is_plain_object
from ...codec.containers import NamedTupleType
from ...codec.field_types import BY_INFO, class_of_values, limits_of, scalar_class
from ...codec.integers import decode_untyped, decoder, encode
from ...codec.json_input import alternatives, type_info
from ...codec.json_values import STATE, to_plain
from ...codec.records import is_frozen, is_record
from ...codec.shown_values import read_shown
from ...codec.unfolding import UNDECLARED, unfolded
from ...codec.unions import DATES
from ...fields.constraints import all_members
from ...fields.hooks import DataOrigin, decoding_from
from ...protocol.entry_rules import RUNNING_ENTRY
from ...schema.extreme_numbers import PLAIN, holds_extreme, is_extreme_for
from ...system_messages.operator_requests import Step
from ...table import Table, table_hint
from . import undeclared_paths
from .undeclared_paths import Attribute

MISSING: Any = object()
"""The value of a key that its dict lacks."""
HINTS_MAX = 256
_is_record = lru_cache(HINTS_MAX)(is_record)
"""A cached `is_record`. Asking the class takes longer than reading or writing its field."""


class NoSuchPlace(LookupError):
    """The path leads nowhere. The message says what the last value has instead."""


class Place(NamedTuple):
    """One field of an object, or one item of a container."""

    holder: Any
    label: Any
    """The field's name, the key or the index."""
    type: inspect.Type

    @property
    def value(self) -> Any:
        """The value that the place holds now, or MISSING."""
        return read(self.holder, self.label)

    @property
    def is_writable(self) -> bool:
        """Whether the place can be assigned. If not, its holder has to be replaced as a whole."""
        if type(self.label) is Attribute:
            return True
        cls = self.holder.__class__
        if is_record(cls):
            return not is_frozen(cls)
        return not issubclass(cls, tuple)

    def decode(self, encoded: bytes) -> Any:
        """Decode a value for this place, with the fields that hooks compute."""
        decode = decoder(list_hint_of(self.type))
        (value,) = decoding_from(DataOrigin.CLIENT, decode, encoded)
        if undeclared_paths.is_undeclared(self.type):
            return read_shown(value)
        # A mark such as `$class` is only understood if the location itself is undeclared. Inside a
        # declared value, it would be stored as an ordinary key.
        if any(mark in encoded for mark in undeclared_paths.MARKS) and _has_undeclared_parts(
            self.type
        ):
            raise ValueError("set each undeclared value that has a `$class` by its own path")
        return value


def _has_undeclared_parts(info: inspect.Type) -> bool:
    return any(isinstance(member.info, inspect.AnyType) for member in all_members(info))


class ScalarField(NamedTuple):
    """What a correction in bulk would otherwise look up about a field for each row."""

    is_text: bool
    """Whether a CSV file has its values without the quotes of JSON."""
    read_json: Callable[[str | bytes], Any]
    decode: Callable[[bytes], list[Any]]


@lru_cache(HINTS_MAX)
def scalar_fields(cls: type) -> dict[str, ScalarField]:
    """The fields of an actor class that are a str, an int, a bool or a Decimal."""
    fields: dict[str, ScalarField] = {}
    class_info = alternatives(type_info(cls))[0]
    for name, info in (field_types(class_info) or {}).items():
        is_text = isinstance(info, inspect.StrType | inspect.DecimalType)
        if is_text or isinstance(info, inspect.IntType | inspect.BoolType):
            read_json = msgspec.json.Decoder(hint_of(info)).decode
            fields[name] = ScalarField(is_text, read_json, decoder(list_hint_of(info)))
    return fields


def read(holder: Any, label: Any) -> Any:
    """Return a field or an item, or MISSING. This adds no key to a defaultdict."""
    if type(label) is Attribute:
        return undeclared_paths.attributes(holder)[label]
    if _is_record(holder.__class__):
        return getattr(holder, label)
    if issubclass(holder.__class__, dict | Table):
        return holder.get(label, MISSING)
    return holder[label]


def write(holder: Any, label: Any, value: Any) -> None:
    """Set a field or an item; MISSING removes the item."""
    if type(label) is Attribute:
        undeclared_paths.set_attribute(holder, label, value)
    elif _is_record(holder.__class__):
        setattr(holder, label, value)
    elif value is MISSING:
        del holder[label]
    else:
        holder[label] = value


def digest_of(value: object) -> bytes:
    """Return a digest of a value. It is equal on all replicas, as the value's snapshot is."""
    if type(value) in PLAIN and not value:
        return _digest_of_blank(value)
    if value is MISSING:
        return b""
    try:
        encoded = encode([unfolded(value)])
    except TypeError:  # The value's type is undeclared, and it has no parts.
        encoded = encode([unfolded(value, UNDECLARED)])
    return blake2b(encoded, digest_size=16).digest()


@lru_cache(typed=True)
def _digest_of_blank(value: object) -> bytes:
    """Return the cached digest of a false scalar. A correction in bulk mostly fills in fields that
    hold "", 0 or the like."""
    return blake2b(encode([value]), digest_size=16).digest()


def field_refusing(value: object, path: Sequence[Place]) -> str:
    """Return the name of the innermost field along a path if the value has a number that is too
    extreme for it, or else ""."""
    if type(value) in PLAIN:
        return ""
    fields = [(cls, place.label) for place in path if _is_record(cls := place.holder.__class__)]
    if not is_extreme_for(value, fields):
        return ""
    # A place that already holds an extreme number may get another.
    if RUNNING_ENTRY.rules.extremes_taken_back and holds_extreme(path[-1].value):
        return ""
    _, innermost_name = fields[-1]
    return innermost_name


def follow(actor: object, path: Sequence[Step]) -> list[Place]:
    """The place at each step of a path. Raises NoSuchPlace, or what decoding a key raises."""
    value, info = actor, type_info(type(actor))
    places: list[Place] = []
    for step in path:
        place = step_into(value, member_for(value, info), step)
        places.append(place)
        value, info = place.value, place.type
    return places


def member_for(value: object, info: inspect.Type) -> inspect.Type:
    """Return the type by which a path goes on inside this value: the member of `info` that the
    value belongs to, or UNDECLARED if only the value can tell. Raises NoSuchPlace if it has no parts."""
    if undeclared_paths.is_undeclared(info) and _is_declared_record(value):
        return type_info(type(value))
    if undeclared_paths.is_undeclared(info) and undeclared_paths.has_parts(value):
        return UNDECLARED
    for member in alternatives(info):
        if isinstance(member, inspect.DictType) and isinstance(value, dict | Table):
            return member
        record_or_sequence = inspect.DataclassType | inspect.ListType | inspect.VarTupleType
        if isinstance(member, record_or_sequence | inspect.TupleType):
            cls = class_of_values(member)
            cls = get_origin(cls) or cls
            if isinstance(value, cls):
                # A subclass may have fields that the declared record lacks.
                is_subclass = _is_record(cls) and type(value) is not cls and has_owner(value)
                return member_for(value, UNDECLARED) if is_subclass else member
    raise NoSuchPlace("does not exist" if value is MISSING else "can only be set as a whole")


def _is_declared_record(value: object) -> bool:
    """Whether the value is a declared record. A record with slots is treated as a plain object
    instead, and the commit checks what it gets."""
    cls = type(value)
    return (
        has_owner(value)
        and _is_record(cls)
        and cls.__dictoffset__ != 0
        and not is_plain_object(value)
    )


def field_types(member: inspect.Type) -> dict[str, inspect.Type] | None:
    """Return the type of each field by name, or None if the type has no named fields."""
    has_fields = isinstance(member, inspect.DataclassType | NamedTupleType)
    return {field.name: field.type for field in member.fields} if has_fields else None


def step_into(value: Any, member: inspect.Type, step: Step) -> Place:
    """Return the place that one step leads to, inside a value of this type."""
    if member is UNDECLARED:
        try:
            return Place(value, undeclared_paths.label_for(step, value), UNDECLARED)
        except LookupError as error:
            raise NoSuchPlace(str(error)) from None
    if (fields := field_types(member)) is not None:
        if not isinstance(step, str) or step not in fields:
            raise NoSuchPlace(f"has no such field; it has {', '.join(fields) or 'none'}")
        if isinstance(member, NamedTupleType):  # Its items are read by index.
            return Place(value, [*fields].index(step), fields[step])
        return Place(value, step, fields[step])
    if isinstance(step, str):
        raise NoSuchPlace("has no fields")
    if isinstance(member, inspect.DictType):
        # A key is decoded as a value would be for a location of the key's type.
        key = Place(value, None, member.key_type).decode(*step)
        return Place(value, key, member.value_type)
    (index,) = msgspec.msgpack.decode(step[0], type=tuple[int])
    if not 0 <= index < len(value):
        raise NoSuchPlace(f"has {len(value)} items")
    if isinstance(member, inspect.TupleType):  # Each of its items has a type of its own.
        return Place(value, index, member.item_types[index])
    return Place(value, index, cast(Any, member).item_type)


def path_text(path: Sequence[Step]) -> str:
    """Format a path as an operator writes it: `holds["h1"].cents`."""
    return "".join(map(_step_text, path)).removeprefix(".")


def _step_text(step: Step) -> str:
    if isinstance(step, str):
        return f".{step}"
    key_json = msgspec.json.encode(plain(*step)).decode()
    return f"[{key_json}]"


def plain(encoded: bytes) -> Any:
    """Decode a key or a value for people to read, without knowing its type."""
    with suppress(Exception):  # The input may be any bytes.
        return to_plain(decode_untyped(encoded)[0], STATE)
    return encoded.hex()


def list_hint_of(info: inspect.Type) -> Any:
    """Return the annotation of a list of this type. It is cached, since a correction in bulk asks
    for it in every row."""
    entry = _list_hint_entry(id(info))
    if not entry:
        entry += info, cast(Any, list)[hint_of(info)]
    return entry[1]


@lru_cache(HINTS_MAX)
def _list_hint_entry(_address: int) -> list[Any]:
    """Return the list in which `list_hint_of` keeps a type and its result. A type is not hashable,
    so its address is the key. Holding the type keeps that address from being reused."""
    return []


def hint_of(info: inspect.Type) -> Any:
    """Return the annotation for which msgspec gives this description."""
    if table := table_hint(info):
        return cast(Any, Table)[get_args(table)]
    if isinstance(info, inspect.Metadata):
        return hint_of(info.type)
    if isinstance(info, inspect.AnyType):
        return Any
    if isinstance(info, inspect.UnionType):
        return cast(Any, Union)[tuple(map(hint_of, info.types))]
    if isinstance(info, inspect.LiteralType):
        return cast(Any, Literal)[info.values]
    if isinstance(info, inspect.CustomType) and info.cls in DATES:
        return hint_of(DATES[info.cls])
    if collection := getattr(info, "collection", None):
        return collection
    if hasattr(info, "cls"):
        return cast(Any, info).cls
    hint = scalar_class(info) or cast(Any, BY_INFO[type(info)].cls)[_arguments(info)]
    limits = limits_of(info)
    if (needs_zone := getattr(info, "tz", None)) is not None:
        limits["tz"] = needs_zone
    return Annotated[hint, msgspec.Meta(**limits)] if limits else hint


def _arguments(info: inspect.Type) -> tuple[Any, ...]:
    """Return the arguments of a container's annotation, such as `(str, int)` for a dict."""
    if isinstance(info, inspect.DictType):
        return hint_of(info.key_type), hint_of(info.value_type)
    if isinstance(info, inspect.TupleType):
        return tuple(map(hint_of, info.item_types))
    item = hint_of(cast(inspect.CollectionType, info).item_type)
    return (item, ...) if isinstance(info, inspect.VarTupleType) else (item,)
