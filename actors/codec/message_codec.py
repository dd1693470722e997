"""Finds the messages that C can read and write itself (message_codec.h), which is faster than
msgspec.

Their fields hold int, bool, float, str, bytes or None, or lists of these, and no code of the class
runs when a message is decoded. msgspec still defines the bytes: the order of the fields is taken from
what it writes, and it gets every message that is unusual in any way.
"""

from functools import lru_cache
from types import MemberDescriptorType, NoneType, UnionType
from typing import Any, Final, Union, cast, get_args, get_origin, get_type_hints

import attrs
import msgspec

from .. import _native
from ..table import dict_hint

KINDS: Final[dict[type, int]] = {NoneType: 1, bool: 2, int: 4, float: 8, str: 16, bytes: 32}
TABLE_DEPTH_MAX = 3
FIELDS_MAX = 15
NAME_BYTES_MAX = 31
HOOKS = ("__attrs_pre_init__", "__attrs_post_init__")
OWN = ("__new__", "__setattr__", "__getattribute__")
CLASSES_MAX = 4_096
"""Results are cached by class: every machine needs them, and a simulation makes thousands."""


@lru_cache(CLASSES_MAX)
def codec_for(cls: type) -> _native.MessageCodec | None:
    """The codec for the messages of this class; None: msgspec must read and write them."""
    if cls is NoneType or not is_bare(cls):
        return None
    return _codec(cls, get_type_hints(cls, include_extras=True))


def _codec(cls: type, hints: dict[str, Any]) -> _native.MessageCodec | None:
    holds = {field.name: _described(field, hints[field.name]) for field in attrs.fields(cls)}
    if len(holds) > FIELDS_MAX or not all(holds.values()):
        return None
    if any(len(name.encode()) > NAME_BYTES_MAX or not _has_own_slot(cls, name) for name in holds):
        return None
    empty = cast(Any, object).__new__(cls)
    for name in holds:
        setattr(empty, name, None)
    order = cast(dict[str, Any], msgspec.msgpack.decode(msgspec.msgpack.encode(empty)))
    if set(order) != set(holds):
        return None
    return _native.MessageCodec(cls, tuple((name, *holds[name]) for name in order))


def row_codec(cls: type) -> _native.MessageCodec | None:
    """The codec of a class whose instances are nothing but plain values, without lists."""
    try:
        hints = get_type_hints(cls, include_extras=True)
        is_flat = all(kinds_of(hints[field.name]) for field in attrs.fields(cls))
        is_row = (
            bool(attrs.fields(cls)) and is_flat and is_bare(cls) and not hasattr(cls, "__del__")
        )
        return _codec(cls, hints) if is_row else None
    except Exception:  # noqa: BLE001 (such as a type that is not defined yet; rows are optional)
        return None


def _has_own_slot(cls: type, name: str) -> bool:
    """This does not hold for an inherited field, even if the class redeclares it."""
    slot = vars(cls).get(name)
    return isinstance(slot, MemberDescriptorType) and slot.__objclass__ is cls


def _described(field: "attrs.Attribute[Any]", hint: Any) -> tuple[Any, ...]:
    """What a field holds, its list nesting depth, and its default if that is a plain value. Empty
    if C cannot read it."""
    lists = 0
    while get_origin(hint) is list and len(get_args(hint)) == 1:
        hint, lists = get_args(hint)[0], lists + 1
    kinds = kinds_of(hint)
    default = [field.default] if type(field.default) in KINDS else []
    return (kinds, lists, *default) if kinds else ()


def state_codec(cls: type) -> _native.MessageCodec | None:
    """The checker for an actor's plain fields, run after each handler; None if it has none.

    It does not look into lists, dicts and nested objects, nor at fields of other types, inherited
    ones, and those after the fifteenth: machine/legacy/nested_values.py does.
    """
    fields = state_fields(cls)
    return _native.MessageCodec(cls, fields) if fields else None


def state_fields(cls: type) -> tuple[tuple[str, int], ...]:
    """These fields, each with the kinds of values that it may hold."""
    hints = get_type_hints(cls, include_extras=True)
    names = [field.name for field in attrs.fields(cls) if _has_own_slot(cls, field.name)]
    # The cluster versions that use this check have never applied it to a `type` statement's alias.
    aliased = vars(cls).get("__aliased__", ())
    holds = [(name, _set_of_kinds(hints[name])) for name in names if name not in aliased]
    fields = [
        (name, kinds) for name, kinds in holds if kinds and len(name.encode()) <= NAME_BYTES_MAX
    ]
    return tuple(fields[:FIELDS_MAX])


FieldPath = tuple[tuple[type, type, str], ...]
"""For each field: the class that has it, the one that defines its slot, and its name."""


def table_paths(cls: type, before: FieldPath = ()) -> list[FieldPath]:
    """The fields that lead from an actor class to each Table in it, shortest paths first."""
    if len(before) == TABLE_DEPTH_MAX:
        return []
    paths: list[FieldPath] = []
    for name, record in _tables_and_records(cls):
        slot = getattr(cls, name, None)  # Not cached: tracking a field may replace its slot.
        if isinstance(slot, MemberDescriptorType):
            path = (*before, (cls, slot.__objclass__, slot.__name__))
            paths += [path] if record is None else table_paths(record, path)
    return sorted(paths, key=len)


@lru_cache(CLASSES_MAX)
def _tables_and_records(cls: type) -> tuple[tuple[str, type | None], ...]:
    """The fields that hold a Table or an attrs instance: each name, with None or with that class."""
    hints = get_type_hints(cls)
    fields: list[tuple[str, type | None]] = []
    for field in attrs.fields(cls):
        hint = hints.get(field.name)
        if dict_hint(hint):
            fields.append((field.name, None))
        elif isinstance(hint, type) and attrs.has(hint):
            fields.append((field.name, hint))
    return tuple(fields)


def is_bare(cls: type) -> bool:
    """Whether an instance is nothing but its fields, and no code runs when one is set."""
    fields = attrs.fields(cls)
    # An ActorBase's key is not state.
    base = _native.ActorBase if _native.ActorBase in cls.__mro__ else object
    word = object().__sizeof__() // 2
    return (
        cls.__basicsize__ == base.__basicsize__ + word * len(fields)
        and cls.__dictoffset__ == 0
        and all(getattr(cls, name) is getattr(object, name) for name in OWN)
        and not any(hasattr(cls, hook) for hook in HOOKS)
        and not any(field.validator is not None for field in fields)
    )


def kinds_of(hint: Any) -> int:
    """The kinds of values that a field of this type may hold, as a bit set. 0 if it may hold others
    too, or if only msgspec can tell which kind an encoded number is."""
    kinds = _set_of_kinds(hint)
    return 0 if kinds & KINDS[int] and kinds & KINDS[float] else kinds


def _set_of_kinds(hint: Any) -> int:
    parts = get_args(hint) if get_origin(hint) in (Union, UnionType) else (hint,)
    kinds = 0
    for part in parts:
        if part is not None and part not in KINDS:
            return 0
        kinds |= KINDS[NoneType if part is None else part]
    return kinds
