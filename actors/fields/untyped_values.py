"""Checks and converts what a message holds where it declares `Any`, a bare container or an alias
for JSON.

Guarantees: such a value arrives equal to what was sent, or is refused. The one exception is an
enum's member in a reply or an event, which arrives as its value. `Any` never holds a record, an
actor or a secret. Elsewhere a declared type limits which of their fields a browser sees, and under
`Any` nothing would.

A message is *lowered* before it is encoded: in a copy, each such value that msgpack would not bring back
becomes a `Typed` (codec/extensions.py). The declared types say where to look, so other fields keep their
bytes.
"""

from collections import deque
from enum import Enum
from functools import lru_cache
from types import NoneType, UnionType
from typing import Annotated, Any, ForwardRef, NoReturn, cast, get_args, get_origin

import msgspec
from attrs import frozen
from msgspec import inspect

from ..codec.extensions import COLLECTIONS, KINDS, Typed, is_url
from ..codec.former_names import former_names_of
from ..codec.integers import encode
from ..codec.json_input import alternatives, item_types, record_type, type_info
from ..codec.records import CLASSES_MAX, copy_as, field_names, is_record
from ..codec.unions import UNTOUCHED
from ..table import Table
from .aliases import alias_in
from .constraints import all_members
from .undeclared_hints import Undeclared, note_on

DEPTH_MAX = 100
JSON_SCALARS = frozenset((str, int, float, bool, NoneType, None))


def is_json_alias(hint: Any) -> bool:
    """Return whether a hint describes any JSON: a union of JSON's scalars, and of a list and a dict
    that hold the same union again."""
    alias = alias_in(hint)
    union = _bare(alias.__value__ if alias else hint)
    members = [*map(_bare, get_args(union))] if get_origin(union) is UnionType else []
    containers = [member for member in members if get_origin(member)]
    scalars = [member for member in members if not get_origin(member)]
    if len(containers) != 2 or str not in scalars or not JSON_SCALARS.issuperset(scalars):
        return False
    # Sorted by their number, the type arguments of the list come before those of the dict.
    list_arguments, dict_arguments = sorted(map(get_args, containers), key=len)
    if len(list_arguments) != 1 or len(dict_arguments) != 2 or dict_arguments[0] is not str:
        return False
    return all(_is_reference(item, alias) for item in (list_arguments[0], dict_arguments[1]))


def _bare(hint: Any) -> Any:
    return get_args(hint)[0] if get_origin(hint) is Annotated else hint


def _is_reference(hint: Any, alias: Any) -> bool:
    """Tell whether a hint refers back to the alias. A quoted name that is still unresolved belongs
    to the alias that is being expanded."""
    return (
        hint is alias or isinstance(hint, str | ForwardRef) or (not alias and is_json_alias(hint))
    )


def lowered(message: object) -> object:
    """Return the copy of a message to encode. Raises TypeError for a value that would not
    arrive."""
    cls = type(message)
    # `__boxed__` marks the class that is generated to hold a method's reply.
    takes_enums = "__boxed__" in vars(cls) or "__event__" in vars(cls)
    return _Lowering(takes_enums).declared(message, type_info(cls))


@lru_cache(CLASSES_MAX)
def _untyped_fields(cls: Any) -> dict[str, inspect.Type]:
    """Return the fields of a record or a TypedDict that hold `Any` at any depth, under each name by
    which a decoder would take them."""
    (record,) = cast(list[inspect.DataclassType], alternatives(type_info(cls)))
    former = former_names_of(get_origin(cls) or cls)
    return {
        name: field.type
        for field in record.fields
        if declares_any(field.type)
        for name in (field.name, *former.get(field.name, ()))
    }


def declares_any(info: inspect.Type) -> bool:
    """Return whether a type holds `Any`, at any depth."""
    return any(isinstance(member.info, inspect.AnyType) for member in all_members(info))


@frozen
class _Lowering:
    """The lowering of one message. `declared` follows the declared types, through `_record` and
    `_mapping`, until it reaches an `Any`. From there on, `_untyped` goes by the class of each
    value."""

    takes_enums: bool
    """Whether any enum's member may be sent as its value, as in a reply or an event."""

    def declared(self, value: Any, info: inspect.Type) -> Any:
        """Lower a value of a declared type. A value that does not fit is left for a decoder to
        refuse."""
        cls = value.__class__
        if cls in UNTOUCHED:
            return value
        members = alternatives(info)  # The members of a union, or else the one type.
        if isinstance(members[0], inspect.AnyType):
            note = note_on(info)
            return _enum_value(value, note) if note else self._untyped(value, 0)
        if is_record(cls):
            return self._record(value, members)
        if _is_mapping(cls):
            return self._mapping(value, members)
        if issubclass(cls, msgspec.Struct | msgspec.Raw) and any(map(declares_any, members)):
            return _refuse(value)  # It would pass for a dict or a record, with all that it holds.
        types = item_types(members)
        if types is None or not issubclass(cls, list | tuple | set | frozenset | deque):
            return value
        items = [*map(self.declared, value, types)]
        # A set's items are sorted by their bytes, so that equal sets are encoded alike.
        return tuple(sorted(items, key=encode) if issubclass(cls, set | frozenset) else items)

    def _record(self, value: Any, members: list[inspect.Type]) -> Any:
        """Lower a dataclass or an attrs instance, as the member of the union that it belongs to."""
        cls = value.__class__
        records = [member for member in members if isinstance(member, inspect.DataclassType)]
        if not records:
            return _refuse(value) if any(map(declares_any, members)) else value
        by_class = {get_origin(record.cls) or record.cls: record for record in records}
        # A value is copied as the nearest of its bases that is declared. If there is none, it is
        # sent as a dict of its fields, provided that only one class can be meant.
        base = next((base for base in cls.__mro__ if base in by_class), None)
        fields = {name: getattr(value, name) for name in field_names(base or cls)}
        if base is None:
            return self._fields(fields, records[0]) if len(records) == 1 else _refuse(value)
        return copy_as(base, value, self._fields(fields, by_class[base]))

    def _fields(self, fields: dict[str, Any], record: inspect.DataclassType) -> dict[str, Any]:
        """Return a copy of a record's values by field, with those that hold `Any` lowered."""
        types = _untyped_fields(record.cls).items()
        return fields | {
            name: self.declared(fields[name], info) for name, info in types if name in fields
        }

    def _mapping(self, value: Any, members: list[inspect.Type]) -> Any:
        """Lower a mapping, which may be declared as a dict, or may stand for a record."""
        for member in members:
            if isinstance(member, inspect.DictType):
                keys = (self.declared(key, member.key_type) for key in value)
                items = (self.declared(item, member.value_type) for item in value.values())
                return _dict_of(keys, items)
        record = record_type(value, members)
        return value if record is None else self._fields(dict(value.items()), record)

    def _untyped(self, value: Any, depth: int) -> Any:
        """Lower a value under `Any`, or raise TypeError if it would not arrive equal."""
        cls = value.__class__
        if cls in UNTOUCHED:
            return value
        if depth == DEPTH_MAX:
            raise TypeError(f"a value under Any may be nested at most {DEPTH_MAX} deep")
        depth += 1
        if issubclass(cls, Enum):
            equals_its_value = issubclass(cls, str | int)
            if not equals_its_value and not self.takes_enums:
                raise TypeError(
                    f"under Any, a {cls.__name__} would arrive as its value: declare its type"
                )
            return self._untyped(value._value_, depth)
        if _is_mapping(cls):
            keys = (self._untyped(key, depth) for key in value)
            return _dict_of(keys, (self._untyped(item, depth) for item in value.values()))
        if cls is list or cls is deque:
            return [self._untyped(item, depth) for item in value]
        kind = KINDS.get(cls)  # The label by which a `Typed` names the class, if it can.
        if kind in COLLECTIONS:
            items = [self._untyped(item, depth) for item in value]
            return Typed([kind, items if cls is tuple else sorted(items, key=encode)])
        if kind is not None:
            return Typed([kind, msgspec.to_builtins(value)])
        if cls.__module__ == "numpy" and getattr(value, "shape", None) == ():
            return self._untyped(value.item(), depth)
        return str(value) if is_url(cls) else _refuse(value)


def _enum_value(value: object, note: Undeclared) -> object:
    """Check the value of a field that declares an enum of tuples (tuple_enums.py)."""
    note(value, True)
    return value


def _is_mapping(cls: type) -> bool:
    return not is_record(cls) and issubclass(cls, dict | frozendict | Table)


def _dict_of(keys: Any, items: Any) -> dict[Any, Any]:
    pairs = [*zip(keys, items, strict=True)]
    result = dict(pairs)
    if len(result) < len(pairs):
        raise TypeError("two keys of a dict would become one: declare the type of its keys")
    return result


def _refuse(value: object) -> NoReturn:
    name = value.__class__.__name__
    raise TypeError(
        f"a {name} cannot be sent under Any or in a bare container: declare its type, or convert it "
        "to dicts, lists, text and numbers"
    )
