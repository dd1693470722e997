"""Finds the messages that C can read and write itself (message_codec.h), which is faster than
msgspec.

Their fields hold int, bool, float, str, bytes or None; or a Decimal, an enum, a literal, a date, a
UUID, `Any`, or a record or a model of such fields; or lists, tuples and dicts of these. No code of
the app runs when a message is decoded. msgspec still defines the bytes: the order of the fields is
taken from what it writes, and it gets every message that is unusual in any way.

A *plain* value is an int, a bool, a float, a str, bytes or None. A *form* tells C how to handle any
other value.

`codec_for` is the way in. `_codec` describes a class, `_describe_fields` its fields, and `_form_of`
the type of a field that is not plain, which leads back to them for a record or a container. Each
returns None if C cannot do it, and then the whole message is left to msgspec. `outer` is the chain
of classes that leads to a type, so `outer[0]` is the message. A *record* is an attrs class or a
dataclass, a *model* is a pydantic model, and a *hint* is an evaluated annotation.

The second half of the file, from `record_codec` on, serves other code in C that reads slots
directly. It makes the codecs for leftfold's own records, for *rows* (objects in the state that have
only plain fields), and for checking an actor's plain fields. `table_paths` finds an actor's Tables.
"""

from decimal import Decimal
from enum import Enum, EnumType, Flag, IntEnum
from functools import cache, lru_cache
from inspect import getattr_static
from itertools import filterfalse
from operator import is_
from types import FunctionType, MemberDescriptorType, NoneType, UnionType
from typing import Annotated, Any, Final, Literal, Union, cast, get_args, get_origin, get_type_hints

import attrs
import msgspec

from .. import _native
from ..table import dict_hint
from .extensions import KINDS as TYPED_KINDS
from .field_types import BY_NAME
from .former_names import former_names_of
from .records import (
    CLASSES_MAX,
    field_names,
    holds_any,
    holds_models,
    is_model,
    is_record,
    slots_of,
)

KINDS: Final[dict[type, int]] = {NoneType: 1, bool: 2, int: 4, float: 8, str: 16, bytes: 32}
"""The `HOLDS_` bit of each plain type, as in message_codec.h."""
TABLE_DEPTH_MAX = 3
"""The most fields on the path from an actor to a Table that `table_paths` finds."""
# The most entries of a map, and bytes of a string, whose msgpack header is a single byte.
FIELDS_MAX = 15
NAME_BYTES_MAX = 31
HOOKS = ("__attrs_pre_init__", "__attrs_post_init__")
INSTANCE_METHODS = ("__new__", "__setattr__", "__getattribute__")
"""The methods that a class must not override if C is to create and fill its instances."""
CONSTRAINTS_KEY = "constraints"
"""The key of the constraints in the `extra` of a `msgspec.Meta`, which carries them into msgspec's
description of a type."""
CONSTRAINT_LIBRARIES = ("annotated_types", "pydantic")
MOMENT: Any = BY_NAME["datetime"].cls  # freezegun replaces the name `datetime`.
MOMENTS = (MOMENT, Annotated[MOMENT, msgspec.Meta(tz=True)])
LEAVES: tuple[Any, ...] = (*MOMENTS, *(BY_NAME[name].cls for name in ("date", "timedelta", "UUID")))
"""The types whose bytes C only finds, and then passes to msgspec."""
LIBRARY_HASHES = (Enum.__hash__, BY_NAME["UUID"].cls.__hash__)
"""The `__hash__` methods that are written in Python, but are no code of the app."""
UNTYPED: tuple[Any, ...] = (Any, dict, list)
UNTYPED_TEXTS = {name: cls for cls, name in TYPED_KINDS.items() if cls in (*LEAVES, Decimal)}
"""The classes that C takes under `Any`, besides those of JSON, by their names in a `Typed`."""

Form = IntEnum("Form", "DECIMAL ENUM TEXT MOMENT ANY RECORD MODEL DICT TUPLE SEQUENCE LIST")
Typed = tuple[int, type, object, object]
"""A form, and the rest of a `struct typed_field`: the class, what reads it and what writes it."""
FieldDescriptions = tuple[dict[str, tuple[Any, ...]], dict[str, Typed]]
"""Two dicts, by the name of a field or of a container's part. The first has each field's *layout*:
the `HOLDS_` bits of the plain values that it takes, the number of lists in which its values are
nested, and optionally its default. The second has the form of each field that is not plain."""


@lru_cache(CLASSES_MAX)
def codec_for(cls: type) -> _native.MessageCodec | None:
    """Return the codec for the messages of this class, or None if msgspec must read and write
    them."""
    if cls is NoneType or is_model(cls) or not is_bare(cls):
        return None
    return _codec(cls, get_type_hints(cls, include_extras=True))


def model_codec(cls: type) -> _native.MessageCodec | None:
    """Return the codec of a pydantic model that is itself a message. The codec describes the model
    as the only item of a tuple. A model has no slots, so the loops in C cannot use the codec, and
    only `encode_with` and `decode_with` work."""
    form = _container_form(tuple, (cls,), (cls,))
    if form is None:
        return None
    _, _, codec, _ = form  # What reads a container is its codec.
    return cast(Any, codec)


def _codec(
    cls: type, hints: dict[str, Any], outer: tuple[type, ...] = (), *, is_row: bool = False
) -> _native.MessageCodec | None:
    """Make a class's codec, or return None. `outer` has the classes in which this one is nested.
    `is_row` says that the instances are state, which is written with the newest names."""
    names = field_names(cls)
    is_in_dict = cls.__dictoffset__ != 0
    # C fills in defaults only for the message itself. A nested record must have all of its fields.
    defaults = {} if outer else {field.name: field.default for field in attrs.fields(cls)}
    hints = {name: _without_constraints(hints[name]) for name in names}
    descriptions = _describe_fields(hints, defaults, (*outer, cls))
    if descriptions is None:
        return None
    layouts, forms = descriptions
    is_stored_directly = _is_dict_entry if is_in_dict else _has_own_slot
    # `__union_fields__` marks a class whose fields lead to a union of classes. The members of such
    # a union need a tag (unions.py), which C does not write.
    if len(names) > FIELDS_MAX or (forms and vars(cls).get("__union_fields__")):
        return None
    written = {} if is_row else _oldest_names(cls)
    if any(len(written.get(name, name).encode()) > NAME_BYTES_MAX for name in names):
        return None
    if not all(is_stored_directly(cls, name) for name in names):
        return None
    # Let msgspec encode a sample, to learn the order in which it writes the fields.
    blank = cast(Any, object).__new__(cls)
    for name in names:
        object.__setattr__(blank, name, None)
    body = msgspec.msgpack.encode(blank)
    order = cast(dict[str, Any], msgspec.msgpack.decode(body))
    if set(order) != set(names) or body != msgspec.msgpack.encode(order):
        return None
    fields = tuple((name, *layouts[name]) for name in order)
    return _native.MessageCodec(cls, fields, forms, is_in_dict, written)


def _describe_fields(
    hints: dict[str, Any], defaults: dict[str, object], outer: tuple[type, ...]
) -> FieldDescriptions | None:
    """Describe the fields or parts with these types, or return None if any is left to msgspec."""
    layouts = {
        name: _plain_layout(defaults.get(name, attrs.NOTHING), hints[name]) for name in hints
    }
    forms: dict[str, Typed] = {}
    for name, field_hint in hints.items():
        if layouts[name]:
            continue  # The field is plain, and needs no form.
        item, lists = _without_lists(field_hint)
        hint, is_optional = _without_none(item)
        try:
            form = _form_of(hint, outer)
        except Exception:  # noqa: BLE001 (such as a type that is not defined yet; C is optional)
            return None
        if form is None:
            return None
        # Find the plain values that the field takes besides those of its form.
        if hint is Any:
            kinds = sum(KINDS.values())
        elif is_optional:
            kinds = KINDS[NoneType]
        else:
            kinds = 0
        forms[name] = form
        layouts[name] = (kinds, lists)
        # None is the only default that C fills in for a field with a form.
        takes_none = is_optional or hint is Any
        if takes_none and name in defaults and defaults[name] is None:
            layouts[name] = (kinds, lists, None)
    return layouts, forms


def _without_constraints(hint: Any) -> Any:
    """Remove the constraints of fields/constraints.py from a hint. No decoder applies them, so the
    codec's users must check them."""
    origin, parts = get_origin(hint), get_args(hint)
    if origin not in (Annotated, Union, UnionType, list, tuple, dict):
        return hint
    if origin is Annotated:
        kept = parts[0], *filterfalse(_is_constraint, parts[1:])
    else:
        kept = parts
    bare = tuple(map(_without_constraints, kept))
    is_unchanged = len(bare) == len(parts) and all(map(is_, bare, parts))
    if is_unchanged:
        return hint
    if origin is Annotated and len(bare) == 1:
        return bare[0]
    return cast(Any, Union if origin is UnionType else origin)[bare]


def _is_constraint(note: Any) -> bool:
    """Return whether an item of `Annotated` metadata is only a constraint: an object of a
    constraint library, or a `msgspec.Meta` with nothing but the constraints that
    fields/constraints.py has gathered. Their key may be followed by a space and a number."""
    if isinstance(note, msgspec.Meta):
        keys = [str(key).partition(" ")[0] for key in note.extra or ()]
        return keys == [CONSTRAINTS_KEY] and note == msgspec.Meta(extra=note.extra)
    return note.__class__.__module__.partition(".")[0] in CONSTRAINT_LIBRARIES


def _oldest_names(cls: type) -> dict[str, str]:
    """Map each renamed field to its oldest name, under which messages are written."""
    return {name: former[-1] for name, former in former_names_of(cls).items()}


def _without_lists(hint: Any) -> tuple[Any, int]:
    """Return the item type and the depth of nested lists: X and 2 for `list[list[X]]`."""
    lists = 0
    while get_origin(hint) is list and len(get_args(hint)) == 1:
        hint, lists = get_args(hint)[0], lists + 1
    return hint, lists


def _without_none(hint: Any) -> tuple[Any, bool]:
    """Return a type without None, and whether it was optional: X and True for `X | None`."""
    parts = get_args(hint) if get_origin(hint) in (Union, UnionType) else ()
    besides_none = [part for part in parts if part is not NoneType]
    return (besides_none[0], True) if len(besides_none) == 1 else (hint, False)


def _form_of(hint: Any, outer: tuple[type, ...]) -> Typed | None:
    """Describe how C reads and writes a type, or return None if its values are left to msgspec."""
    if hint is Decimal:
        return Form.DECIMAL, hint, None, None
    if hint in UNTYPED and holds_any(outer[0]):
        return _untyped_form(hint, outer)
    if is_model(hint):
        # A model that holds itself is left to msgspec, since its description would never end.
        is_supported = holds_models(outer[0]) and hint not in outer[1:]
        return _model_form(hint, outer) if is_supported else None
    if hint in LEAVES:
        form, cls = (Form.MOMENT, MOMENT) if hint in MOMENTS else (Form.TEXT, hint)
        return form, cls, msgspec.msgpack.Decoder(hint).decode, msgspec.msgpack.Encoder().encode
    if get_origin(hint) is Literal:
        # A literal is treated as an enum whose members are its values.
        values = get_args(hint)
        if set(map(type, values)) in ({str}, {int}):
            return Form.ENUM, values[0].__class__, {value: value for value in values}, None
    if type(hint) is EnumType:
        members = list(cast(Any, hint))
        kinds = {type(cast(object, member._value_)) for member in members}
        has_code = issubclass(hint, Flag) or isinstance(hint.__getattribute__, FunctionType)
        if has_code or kinds not in ({str}, {int}):
            return None
        by_value = {member._value_: member for member in members}
        # msgspec may write the text of a str member, which need not be its value.
        is_same = msgspec.msgpack.encode(members) == msgspec.msgpack.encode([*by_value])
        return (Form.ENUM, hint, by_value, None) if is_same else None
    if type(hint) is type and hint not in outer and _is_passive_record(hint):
        codec = _codec(hint, get_type_hints(hint, include_extras=True), outer)
        return codec and (Form.RECORD, hint, codec, None)
    return _container_form(get_origin(hint), get_args(hint), outer)


def _untyped_form(hint: Any, outer: tuple[type, ...]) -> Typed | None:
    """Describe `Any` or a bare container. Python takes a bare dict that has other keys than text."""
    if hint is not Any:
        return _container_form(hint, (str, Any) if hint is dict else (Any,), outer)
    names = {cls: name for name, cls in UNTYPED_TEXTS.items()}
    return Form.ANY, object, (UNTYPED_TEXTS, msgspec.convert), (names, msgspec.to_builtins)


def _model_form(cls: Any, outer: tuple[type, ...]) -> Typed | None:
    """Describe a model that fields/models.py has adapted, unless it has more than its fields."""
    names, written = field_names(cls), _oldest_names(cls)
    has_code = hasattr(cls, "__del__") or cls.__getattribute__ is not object.__getattribute__
    if has_code or cls.__private_attributes__ or len(cls.__dataclass_fields__) > FIELDS_MAX:
        return None
    if any(len(written.get(name, name).encode()) > NAME_BYTES_MAX for name in names):
        return None
    hints = get_type_hints(cls, include_extras=True)
    descriptions = _describe_fields(
        {name: _without_constraints(hints[name]) for name in names}, {}, (*outer, cls)
    )
    if descriptions is None or not all(_is_dict_entry(cls, name) for name in names):
        return None
    layouts, forms = descriptions
    codec = _native.MessageCodec(
        cls, tuple((name, *layouts[name]) for name in names), forms, True, written
    )
    # A model needs no function to write it, so the last item has a bit for each field with a default.
    numbered_fields = enumerate(cls.model_fields.values())
    default_bits = sum(1 << number for number, field in numbered_fields if not field.is_required())
    return Form.MODEL, cls, codec, default_bits


def _container_form(cls: Any, parts: tuple[Any, ...], outer: tuple[type, ...]) -> Typed | None:
    """Describe a container. It has a codec whose fields are its parts, such as a dict's key and
    value."""
    if cls is dict and len(parts) == 2 and _is_simple_key(parts[0], outer):
        form = Form.DICT
    elif cls is tuple and parts[1:] == (...,):
        form, parts = Form.SEQUENCE, parts[:1]
    elif cls is tuple and 0 < len(parts) <= FIELDS_MAX:
        form = Form.TUPLE
    elif cls is list and len(parts) == 1:  # The list is optional. Other lists need no form.
        form = Form.LIST
    else:
        return None
    descriptions = _describe_fields(
        {str(number): part for number, part in enumerate(parts)}, {}, outer
    )
    if descriptions is None:
        return None
    layouts, forms = descriptions
    fields = tuple((name, *layout) for name, layout in layouts.items())
    return form, cls, _native.MessageCodec(cls, fields, forms, True), None


def _is_simple_key(hint: Any, outer: tuple[type, ...]) -> bool:
    """Return whether C may use a type for a dict's keys: no code of the app hashes them, and no two
    of them have the same bytes."""
    if hint in (str, int, bytes):
        return True
    typed = _form_of(hint, outer)
    if typed is None:
        return False
    form, cls, _, _ = typed
    if form not in (Form.ENUM, Form.TEXT):
        return False
    is_hashed_in_python = isinstance(cls.__hash__, FunctionType)
    return not is_hashed_in_python or cls.__hash__ in LIBRARY_HASHES


def _is_passive_record(cls: Any) -> bool:
    """Return whether a class is a record that msgspec reads and writes as its fields, without
    running any of its code."""
    if not is_record(cls) or _native.ActorBase in cls.__mro__:
        return False
    # msgspec writes whatever is in the __dict__ or the slots of an attrs instance.
    if hasattr(cls, "__attrs_attrs__") and (
        cls.__dictoffset__ or any(field.validator is not None for field in attrs.fields(cls))
    ):
        return False
    return (
        all(getattr(cls, name) is getattr(object, name) for name in ("__new__", "__getattribute__"))
        and not any(hasattr(cls, name) for name in (*HOOKS, "__post_init__", "__del__"))
        and not any(name.startswith("_") for name in field_names(cls))
        and {*slots_of(cls)} <= {*field_names(cls), "__weakref__", "__dict__"}
    )


def _is_dict_entry(cls: type, name: str) -> bool:
    """Return whether the field is in an instance's `__dict__`, and behind no property."""
    attribute = cast(object, getattr_static(cls, name, None))
    is_direct = type(attribute) is _native.TrackedAttribute or not hasattr(attribute, "__set__")
    return is_direct and name not in slots_of(cls)


@cache
def record_codec(cls: type) -> _native.MessageCodec:
    """Return the codec of one of leftfold's own records, which C must be able to read. The codec
    checks none of the bounds of the fields."""
    codec = _codec(cls, get_type_hints(cls))
    assert codec is not None and _is_passive_record(cls)
    return codec


def row_codec(cls: type) -> _native.MessageCodec | None:
    """Return the codec of a class whose instances are nothing but plain values, without lists."""
    try:
        hints = get_type_hints(cls, include_extras=True)
        is_flat = all(kinds_of(hints[field.name]) for field in attrs.fields(cls))
        is_row = (
            bool(attrs.fields(cls)) and is_flat and is_bare(cls) and not hasattr(cls, "__del__")
        )
        return _codec(cls, hints, is_row=True) if is_row else None
    except Exception:  # noqa: BLE001 (such as a type that is not defined yet; rows are optional)
        return None


def _has_own_slot(cls: type, name: str) -> bool:
    """Tell whether the class itself defines a field's slot. It does not for an inherited field,
    even if it redeclares the field."""
    slot = vars(cls).get(name)
    return isinstance(slot, MemberDescriptorType) and slot.__objclass__ is cls


def _plain_layout(default: object, hint: Any) -> tuple[Any, ...]:
    """Return the kinds that a field holds, its list nesting depth, and its default if that is a
    plain value. Return an empty tuple unless the field holds only plain values, or lists of
    them."""
    hint, lists = _without_lists(hint)
    kinds = kinds_of(hint)
    if not kinds:
        return ()
    return (kinds, lists, default) if type(default) in KINDS else (kinds, lists)


def state_codec(cls: type) -> _native.MessageCodec | None:
    """Return the codec whose `check` tests an actor's plain fields after each handler, or None if
    the actor has no such field.

    It does not look into lists, dicts and nested objects, nor at fields of other types, inherited
    ones, and those after the fifteenth: machine/replay_only/nested_values.py does.
    """
    fields = state_fields(cls)
    return _native.MessageCodec(cls, fields) if fields else None


def state_fields(cls: type) -> tuple[tuple[str, int], ...]:
    """Return an actor's plain fields, each with the kinds of values that it may hold."""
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
"""A chain of nested fields. Each step has the class with the field, the class that defines its
slot, and the field's name."""


def table_paths(cls: type, before: FieldPath = ()) -> list[FieldPath]:
    """Return the fields that lead from an actor class to each Table in it, shortest paths first.
    `before` is the path that has led to `cls`."""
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
    """Return the fields that hold a Table or an attrs instance. Each is a name, with None for a
    Table and otherwise with the attrs class."""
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
    """Return whether an instance is nothing but its fields, and no code runs when one is set."""
    fields = attrs.fields(cls)
    # An ActorBase's key is not state, and neither are the omissions that Arguments notes.
    possible_bases = _native.ActorBase, _native.Arguments, object
    base = next(candidate for candidate in possible_bases if candidate in cls.__mro__)
    word = object().__sizeof__() // 2  # An object's header has two words.
    return (
        cls.__basicsize__ == base.__basicsize__ + word * len(fields)
        and cls.__dictoffset__ == 0
        and all(getattr(cls, name) is getattr(object, name) for name in INSTANCE_METHODS)
        and not any(hasattr(cls, hook) for hook in HOOKS)
        and not any(field.validator is not None for field in fields)
    )


def kinds_of(hint: Any) -> int:
    """Return the kinds of values that a field of this type may hold, as a bit set. 0 if it may hold
    others too, or if only msgspec can tell which kind an encoded number is."""
    kinds = _set_of_kinds(hint)
    return 0 if kinds & KINDS[int] and kinds & KINDS[float] else kinds


def _set_of_kinds(hint: Any) -> int:
    """Return the `HOLDS_` bits of a plain type or of a union of them, or 0 for any other type."""
    parts = get_args(hint) if get_origin(hint) in (Union, UnionType) else (hint,)
    kinds = 0
    for part in parts:
        # Only classes are looked up, since the metadata of `Annotated` need not be hashable.
        if part is not None and (type(part) is not type or part not in KINDS):
            return 0
        kinds |= KINDS[NoneType if part is None else part]
    return kinds
