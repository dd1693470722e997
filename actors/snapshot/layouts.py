"""Describes a declared type to the C that encodes values in place (in_place.c).

A layout lists the classes that a snapshot gives back unchanged, and how msgspec writes each. C declines
a value of any other class. So whatever is left out here is merely slower: Python then encodes it, and
checks it by a round trip.

A layout is a tree in which two kinds of node alternate. A `Place` describes a field, an item or a
key, and has a `Form` for each class that it may hold. A `Form` describes one class, and has a
`Place` for each of its parts. For `list[int | Decimal]`, the form of `list` has one place, for the
items. That place allows int among its plain kinds, and has a form for `Decimal`.

The types are given as msgspec's descriptions (`inspect.Type`). A *record* is an instance of a class
with declared fields, which those descriptions call a dataclass.
"""

from collections.abc import Callable
from decimal import Decimal
from enum import Flag, IntEnum
from sys import intern
from typing import Any, NamedTuple, cast, get_args, get_origin
from uuid import UUID

import attrs
import msgspec
from msgspec import inspect

from .. import _native
from ..codec.containers import DequeType, TypedDictType
from ..codec.field_types import class_of_values, limits_of, scalar_class
from ..codec.integers import encode_64_bits
from ..codec.message_codec import KINDS, MOMENT
from ..codec.records import HOOKS, field_names, is_frozen
from ..codec.set_order import in_order
from ..codec.unions import TAG, tag_of
from ..declared.shapes import slot_owner
from ..fields.constraints import members
from ..protocol.entry_rules import RUNNING_ENTRY
from ..table import Table, table_hint

Kind = IntEnum("Kind", "LEAF MOMENT DECIMAL UUID ARRAY TUPLE MAP TYPED_DICT RECORD", start=0)


class Form(NamedTuple):
    """How the values of one class are written. in_place.c says which details each kind has."""

    kind: Kind
    details: object = None
    is_mutable: bool = False
    convert: Callable[[Any], object] | None = None
    """A function that makes the list or dict to write, for a container that C cannot read."""


class Place(NamedTuple):
    """What a field, an item or a key may hold."""

    plain_kinds: int
    """The bits of the simple classes, such as int and str, that C writes without a form."""
    forms: dict[type, Form]


class Field(NamedTuple):
    """A field of a record."""

    name: str
    offset: int
    """The offset of its slot; 0 if it is in the instance's `__dict__`."""
    place: Place


class Layout:
    """The layout of the items in a list of this type."""

    def __init__(self, hint: Any) -> None:
        self.decodes_surely = True
        """False if a limit, a validator or a hook may refuse or change what C has written."""
        self._records: dict[tuple[Any, bool], Form] = {}
        """The forms of the records and TypedDicts so far, by class and `has_tags`."""
        self.place = self._place(inspect.type_info(hint), has_tags=True)

    def _place(self, info: inspect.Type, has_tags: bool) -> Place:
        """Describe what a value of this type may hold. A *tag* is the name of its class that a
        record in a union is written with. The encoder adds tags only in some fields, and never to
        a dict's keys (`tagged` in codec/unions.py). `has_tags` says whether it would do so here."""
        plain_kinds = 0
        forms: dict[type, Form] = {}
        for member, _ in members(info):
            if isinstance(member, inspect.AnyType):
                # An actor with an undeclared value is written by another codec, as a graph.
                continue
            if _may_refuse(member):
                self.decodes_surely = False
            if isinstance(member, inspect.LiteralType):
                for value in member.values:
                    plain_kinds |= KINDS.get(type(value), 0)
            elif (cls := scalar_class(member)) in KINDS:
                plain_kinds |= KINDS[cls]
            elif form := self._form(member, has_tags):
                cls = class_of_values(member)
                forms[get_origin(cls) or cls] = form
        return Place(plain_kinds, forms)

    def _form(self, info: inspect.Type, has_tags: bool) -> Form | None:
        """Return the form of a type that is no union, or None to leave its values to Python."""
        cls = scalar_class(info)
        if cls is Decimal:
            return Form(Kind.DECIMAL)
        if cls is UUID:
            return Form(Kind.UUID, _native.slot_offset(UUID, "int"))
        if cls is MOMENT:  # A datetime.
            return Form(Kind.MOMENT, encode_64_bits)
        if cls is not None or isinstance(info, inspect.EnumType):
            return Form(Kind.LEAF, encode_64_bits)
        if not isinstance(info, inspect.DataclassType):
            return self._container(info, has_tags)
        if known := self._records.get((info.cls, has_tags)):
            return known
        if isinstance(info, TypedDictType):
            return self._typed_dict(info, has_tags)
        return self._record(info, has_tags)

    def _container(self, info: inspect.Type, has_tags: bool) -> Form | None:
        if hint := table_hint(info):
            key, value = inspect.multi_type_info(list(get_args(hint)))
            places = self._place(key, has_tags=False), self._place(value, has_tags)
            return Form(Kind.MAP, places, is_mutable=True, convert=_items_of_table)
        if isinstance(info, inspect.DictType):
            key = self._place(info.key_type, has_tags=False)
            return Form(Kind.MAP, (key, self._place(info.value_type, has_tags)), is_mutable=True)
        if isinstance(info, inspect.TupleType):
            return Form(Kind.TUPLE, tuple(self._place(item, has_tags) for item in info.item_types))
        if not isinstance(info, inspect.CollectionType):
            return None
        item = self._place(info.item_type, has_tags)
        is_mutable = isinstance(info, inspect.ListType | inspect.SetType)
        if isinstance(info, inspect.SetType | inspect.FrozenSetType):
            return Form(Kind.ARRAY, item, is_mutable, _members_of_set)
        if isinstance(info, DequeType):
            return Form(Kind.ARRAY, item, is_mutable, list)
        return Form(Kind.ARRAY, item, is_mutable)

    def _typed_dict(self, info: TypedDictType, has_tags: bool) -> Form:
        places: dict[str, Place] = {}
        form = Form(Kind.TYPED_DICT, places, is_mutable=True)
        self._records[info.cls, has_tags] = form  # The TypedDict may hold itself.
        places.update((field.name, self._place(field.type, has_tags)) for field in info.fields)
        return form

    def _record(self, info: inspect.DataclassType, has_tags: bool) -> Form | None:
        cls: type = get_origin(info.cls) or info.cls
        if not _is_only_fields(cls):
            return None
        tag = tag_of(cls) if has_tags else None
        # The fields in which the encoder looks for records to tag.
        union_fields = vars(cls).get("__union_fields__", ()) if has_tags else ()
        # A record that gets a tag, or has such fields, is written in the order of its declaration.
        # Any other is left to msgspec, which has an order of its own.
        names = field_names(cls) if tag or union_fields else _written_order(cls)
        types = {field.name: field.type for field in info.fields}
        if set(names) != set(types):
            return None
        encoded_tag = encode_64_bits(TAG) + encode_64_bits(tag) if tag else b""
        fields: list[Field] = []
        # The last detail says whether instances have a `__dict__`. `fields` is filled below.
        details = encoded_tag, fields, cls.__dictoffset__ != 0
        form = Form(Kind.RECORD, details, is_mutable=not is_frozen(cls))
        self._records[info.cls, has_tags] = form  # The record may hold itself.
        for name in names:
            owner = slot_owner(cls, name)
            offset = _native.slot_offset(owner, name) if owner else 0
            place = self._place(types[name], has_tags=name in union_fields)
            fields.append(Field(intern(name), offset, place))
        return form


def _may_refuse(info: inspect.Type) -> bool:
    """Whether decoding checks more of a value than its class."""
    if isinstance(info, inspect.LiteralType | inspect.TimeType | TypedDictType | DequeType):
        return True
    if isinstance(info, inspect.EnumType):
        return issubclass(info.cls, Flag)
    if isinstance(info, inspect.DataclassType):
        cls: type = get_origin(info.cls) or info.cls
        has_validator = attrs.has(cls) and any(field.validator for field in attrs.fields(cls))
        return has_validator or any(hasattr(cls, hook) for hook in HOOKS)
    return bool(limits_of(info))


def _is_only_fields(cls: type) -> bool:
    """Whether msgspec writes the stored fields of each instance, all in the same order."""
    if hasattr(cls, "__del__") or cls.__getattribute__ is not object.__getattribute__:
        return False
    if attrs.has(cls) and cls.__dictoffset__:
        return False
    names = field_names(cls)
    slots = {name for base in cls.__mro__ for name in vars(base).get("__slots__", ())}
    has_property = any(isinstance(getattr(cls, name, None), property) for name in names)
    return slots <= {*names, "__weakref__", "__dict__"} and not has_property


def _written_order(cls: type) -> list[str]:
    """The fields of a record, in the order in which msgspec writes them. The list is empty if
    msgspec writes a field twice, which a layout cannot describe."""
    if not attrs.has(cls):
        return field_names(cls)
    # Find the order by encoding an instance whose fields are all None.
    empty = cast(Any, object).__new__(cls)
    for name in field_names(cls):
        object.__setattr__(empty, name, None)
    body = encode_64_bits(empty)
    written = msgspec.msgpack.decode(body)
    # Decoding merges a repeated field, so the dict then has other bytes than the instance.
    return list(written) if encode_64_bits(written) == body else []


def _items_of_table(table: Table[Any, Any]) -> dict[Any, Any]:
    return dict(table.items())


def _members_of_set(members: set[Any]) -> list[Any] | None:
    """Return a set's members in sorted order. If the current rules do not sort sets, return None,
    which makes C decline the set."""
    return in_order(list(members)) if RUNNING_ENTRY.sorts_sets else None
