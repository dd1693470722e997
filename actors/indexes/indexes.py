"""Indexes on the fields of plain actors: how they are declared, and how their values are ordered.

An index holds each actor's (values, key) in an order-preserving encoding. None sorts first, strings
sort by their UTF-8, enums by their values, and ties by key. It is rebuilt from the state whenever a
machine is created, so snapshots do not contain it. index.c keeps it up to date.
"""

from collections.abc import Callable, Container
from contextlib import suppress
from decimal import Decimal
from enum import Enum
from functools import partial
from itertools import chain
from math import ceil, floor, inf
from operator import attrgetter
from types import NoneType
from typing import Any, TypeVar, cast, overload

import attrs
from msgspec import inspect

from .. import _native
from ..codec.field_types import scalar_class
from ..codec.message_codec import KINDS
from ..errors import DefinitionError, IndexViolated, Rejected
from ..fields.constraints import members
from ..machine_state.state import State
from ..protocol.failure import WrongValue
from ..protocol.plain_text import shown
from ..protocol.rules import Rules
from ..schema.routes import ActorType, decode_key
from ..table import Table
from ..transaction.shapes import converter, hint_of, slot_owner
from .keys import order_of, rank_of_parts
from .sortable import ABSENT, ENCODERS, END, PRESENT, REDUCERS, encode_integer, prefix_end

T = TypeVar("T")
DUPLICATES_SHOWN_MAX = 5
KEY = "key"
"""Every index ends with it. This is also the name of the index without fields."""


@attrs.frozen
class Options:
    """The metadata that `index` attaches to a field."""

    is_unique: bool
    is_ordered: bool


@overload
def index(default: T, *, unique: bool = False, ordered: bool = False) -> T: ...
@overload
def index(*, unique: bool = False, ordered: bool = False) -> Any: ...
def index(default: Any = attrs.NOTHING, *, unique: bool = False, ordered: bool = False) -> Any:
    """Declare a field by which `find` looks actors up without a scan.

        class Wallet(Actor[str]):
            email: str | None = index(None, unique=True)
            cents: int = index(0, ordered=True)

    `unique`: a command that leaves two actors with the same value, other than None, is rejected.
    `ordered`: the index also serves ranges and `order_by`.
    Each class that inherits the field has its own index.
    """
    return attrs.field(default=default, metadata={Options: Options(unique, ordered)})


@attrs.frozen(init=False)
class Index:
    """A compound index: it serves equality on its first fields, and a range or an order on the next.

        class Bet(Actor[int], indexes=[Index("market", "placed")]):
            market: str = ""
            placed: int = 0

    `Index("key")` serves pages and ranges of all actors by key.
    `unique`: a command that leaves two actors with the same values is rejected, unless one of the
    values is None. Subclasses inherit the index.
    """

    fields: tuple[str, ...]
    unique: bool

    def __init__(self, *fields: str, unique: bool = False) -> None:
        object.__setattr__(self, "fields", fields)
        object.__setattr__(self, "unique", unique)


@attrs.frozen
class IndexedField:
    """One field of an index."""

    name: str
    kind: type
    """The type of its values; for an enum, the type of the members' values."""
    convert: Callable[[Any], Any]
    where: str
    constants: dict[int, bytes] = attrs.field(factory=dict[int, bytes], eq=False, repr=False)
    """The encodings of None and of an enum's members, by `id`, since a member's hash runs Python."""

    def encode(self, value: Any) -> bytes:
        """Encode a value. No encoding is a prefix of another."""
        if value is None:
            return ABSENT
        if type(value) is not self.kind:
            if encoded := self.constants.get(id(value)):
                return encoded
            value = self.convert(value)
        try:
            return ENCODERS[self.kind](value.value if isinstance(value, Enum) else value)
        except ValueError as error:
            raise WrongValue(f"{self.where} has an index, and {error}") from None

    def bounds(self, value: Any) -> tuple[bytes, bytes]:
        """Where the entries with this value start and end. It may lie between two integers."""
        if self.kind is int and isinstance(value, float | Decimal):
            if abs(value) == inf:
                return (END, END) if value > 0 else (PRESENT, PRESENT)
            return encode_integer(ceil(value)), encode_integer(floor(value) + 1)
        encoded = self.encode(value)
        return encoded, prefix_end(encoded)


@attrs.frozen
class DeclaredIndex:
    """One index of an actor class."""

    fields: tuple[IndexedField, ...]
    names: tuple[str, ...]
    is_unique: bool
    is_ordered: bool

    def encode(self, values: tuple[Any, ...]) -> bytes:
        """Encode the values of a compound index."""
        return b"".join(map(IndexedField.encode, self.fields, values))


def indexed_fields(cls: type) -> dict[str, DeclaredIndex]:
    """The indexes that a class declares, by the names of their fields: first those of `index`.
    Raises DefinitionError."""
    wanted: dict[tuple[str, ...], Options] = {
        (field.name,): options
        for field in attrs.fields(cls)
        if (options := field.metadata.get(Options))
    }
    for base in reversed(cls.__mro__):
        for compound in vars(base).get("__indexes__", ()):
            _check_compound(cls, compound)
            names = _without_key(compound.fields)
            is_unique = names in wanted and wanted[names].is_unique
            wanted[names] = Options(is_unique or compound.unique, is_ordered=True)
    if not wanted:
        return {}
    if not issubclass(cls, _native.ActorBase):
        raise DefinitionError(f"{cls.__qualname__}: index() is for the fields of an Actor subclass")
    infos = {
        field.name: field.type
        for field in cast(inspect.DataclassType, inspect.type_info(cls)).fields
    }
    return {
        ", ".join(names) or KEY: DeclaredIndex(
            tuple(_indexed_field(cls, name, infos[name]) for name in names),
            names,
            options.is_unique,
            options.is_ordered,
        )
        for names, options in wanted.items()
    }


def kept(actor: ActorType, rules: Rules) -> dict[str, DeclaredIndex]:
    """The indexes of a class: those that it declares, and one for each beginning of a compound index.
    Ties are ordered by key, so only such an index serves a page by the first fields."""
    declared = cast(dict[str, DeclaredIndex], actor.indexes)
    indexes = {**declared}
    for compound in declared.values() if rules.lookups_paged else ():
        for count in range(1, len(compound.names)):
            name = ", ".join(names := compound.names[:count])
            is_unique = name in declared and declared[name].is_unique
            indexes[name] = DeclaredIndex(compound.fields[:count], names, is_unique, True)
    return indexes


def _without_key(names: tuple[str, ...]) -> tuple[str, ...]:
    return names[:-1] if names[-1:] == (KEY,) else names


def _check_compound(cls: type, compound: object) -> None:
    name = cls.__qualname__
    if not isinstance(compound, Index):
        raise DefinitionError(f'{name}: write indexes=[Index("first", "second")], not {compound!r}')
    known = attrs.fields_dict(cls)
    if compound.unique and KEY in compound.fields:
        raise DefinitionError(f"{name}: keys are unique already, so remove `unique` or the key")
    for field in _without_key(compound.fields):
        if field not in known:
            raise DefinitionError(
                f"{name} has no field {field!r} for its Index: name any of {', '.join(known)}. "
                "An index serves both directions, and ends with the key."
            )
    if not 1 <= len({*compound.fields}) == len(compound.fields) <= _native.INDEX_FIELDS_MAX:
        raise DefinitionError(
            f"{name}: an Index takes 1 to {_native.INDEX_FIELDS_MAX} different fields"
        )


def _indexed_field(cls: type, name: str, info: inspect.Type) -> IndexedField:
    where = f"{cls.__qualname__}.{name}"
    kinds = {kind for member in members(info) for kind in _kinds(member.info)} - {NoneType}
    if len(kinds) != 1 or not kinds <= ENCODERS.keys():
        raise DefinitionError(
            f"{where}: an index needs a single type that has an order, such as int, str, "
            "datetime or an enum, with or without `| None`. For a tuple, make a field of each "
            'part, and write indexes=[Index("first", "second")]'
        )
    convert = converter(hint_of(info), is_state=False)
    field = IndexedField(name, kinds.pop(), convert, where, {id(None): ABSENT})
    enums = [each.info.cls for each in members(info) if isinstance(each.info, inspect.EnumType)]
    for member in chain.from_iterable(enums):
        with suppress(TypeError):  # The command that stores it will fail.
            field.constants[id(member)] = field.encode(member)
    return field


def _kinds(info: inspect.Type) -> set[type]:
    if isinstance(info, inspect.EnumType):
        return {member.value.__class__ for member in info.cls}
    if isinstance(info, inspect.LiteralType):
        return set(map(type, info.values))
    return {scalar_class(info) or object}


def in_service(actor: ActorType, state: State) -> Table[bytes, object]:
    """The instances to index. Replicas may disagree about those that are quarantined."""
    instances = state.actors.get(actor.id) or Table[bytes, object]()
    if actor.indexes and any(id == actor.id for id, _ in state.quarantined):
        return Table(
            item for item in instances.items() if (actor.id, item[0]) not in state.quarantined
        )
    return instances


def index_one(
    built: dict[int, dict[str, _native.Index]], state: State, name: tuple[int, bytes], *, adds: bool
) -> bool:
    """Between transactions: add or remove the entries of an actor, if it is in service. Returns
    whether its unique values are still unique. Raises TypeError for a value that no index can hold."""
    id, key = name
    if id not in built or key not in state.actors[id] or name in state.quarantined:
        return True
    one = Table({key: state.actors[id][key]})
    duplicates = [index.update(one, adds) for index in built[id].values()]
    return not any(duplicates)


def build(
    actor: ActorType,
    state: State,
    rules: Rules,
    *,
    checks: bool = False,
    left_empty: Container[str] = (),
) -> dict[str, _native.Index]:
    """The indexes of one actor type. With `checks`, raises IndexViolated if its data does not fit."""
    instances = in_service(actor, state)
    built: dict[str, _native.Index] = {}
    rank = None if order_of(actor, rules).parts is None else rank_of_parts
    for name, declared in kept(actor, rules).items():
        slots = tuple(
            (
                slot_owner(actor.cls, field.name),
                field.name,
                KINDS.get(field.kind, 0),
                field.constants,
                field.kind,
                REDUCERS[field.kind],
            )
            for field in declared.fields
        )
        refuse = partial(_refuse, f"another {actor.name} has this {name.replace(', ', ' and ')}")
        encode = declared.fields[0].encode if len(slots) == 1 else declared.encode
        built[name] = _native.Index(
            slots, declared.is_unique, actor.key is int, encode, refuse, rank
        )
        if name in left_empty:
            continue
        try:
            duplicates = built[name].fill(instances)
        except TypeError as error:
            raise IndexViolated(f"{error}: correct the data under the active build") from error
        if duplicates and checks:
            pairs = [
                f"{decode_key(actor.key, first)!r} and {decode_key(actor.key, second)!r} both have "
                f"{shown(attrgetter(*declared.names)(instances[first]))}"
                for first, second in duplicates[:DUPLICATES_SHOWN_MAX]
            ]
            more = len(duplicates) - len(pairs)
            where = declared.fields[0].where if len(slots) == 1 else f"{actor.name}({name})"
            remedy = "correct the data under the active build"
            if rules.stored_values_checked:
                remedy += (
                    "; or if the field is new, give it the default None and fill it in a @migration"
                )
            raise IndexViolated(
                f"{where} is to be unique, but {'; '.join(pairs)}"
                f"{f'; and {more} more' if more else ''}: {remedy}"
            )
    return built


def _refuse(reason: str) -> None:
    raise Rejected(reason)
