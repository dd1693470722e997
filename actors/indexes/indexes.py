"""Indexes on the fields of plain actors: how they are declared, and how their values are ordered.

An index holds each actor's (values, key) in an order-preserving encoding. None sorts first, strings
sort by their UTF-8, enums by their values, and ties by key. It is rebuilt from the state whenever a
machine is created, so snapshots do not contain it. index_updates.c keeps it up to date.

An app's author declares indexes with `index` and `Index`. `indexed_fields` collects a class's
declarations as `DeclaredIndex`es, and `kept` adds those that compound indexes imply. `build` then
makes a `_native.Index` for each, and fills it with the actors.
"""

from collections.abc import Container
from functools import partial
from typing import Any, TypeVar, cast, overload

import attrs
from msgspec import inspect

from .. import _native
from ..codec.message_codec import KINDS
from ..declared.shapes import slot_owner
from ..errors import DefinitionError, IndexViolated, Rejected
from ..protocol.plain_text import shown
from ..protocol.rules import Rules
from ..schema.routes import ActorType, decode_key
from ..table import Table
from .indexed_fields import IndexedField, indexed_field
from .keys import order_of, rank_of_parts
from .late_rejections import explain_late_rejection
lazy from ..machine_state.state import State

T = TypeVar("T")
DUPLICATES_SHOWN_MAX = 5
KEY = "key"
"""The field with which every index ends. This is also the name of the index without fields."""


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
    """Index a field, so that `find` can search it without a scan.

        class Wallet(Actor[str]):
            email: str | None = index(None, unique=True)
            cents: int = index(0, ordered=True)
            tags: tuple[str, ...] = index(())

    `unique`: reject any command that would give two actors the same value. None is exempt.
    `ordered`: the index also supports ranges, `__startswith` and `order_by`. In a
    `tuple[X, ...]` or a `frozenset[X]`, each item is indexed, so you can use `__contains`. Each
    class that inherits the field has its own index.
    """
    return attrs.field(default=default, metadata={Options: Options(unique, ordered)})


@attrs.frozen(init=False)
class Index:
    """A compound index. A lookup can match its leading fields exactly, and then sort or select a
    range by the next field.

        class Bet(Actor[int], indexes=[Index("market", "placed")]):
            market: str = ""
            placed: int = 0

    `Index("key")` supports pagination and range lookups by key.
    One of the fields may be a collection, which you match with `__contains`. With `unique=True`, a
    command is rejected if it would give two actors the same combination of values. Combinations
    that include None are exempt. Subclasses inherit the index.
    """

    fields: tuple[str, ...]
    unique: bool

    def __init__(self, *fields: str, unique: bool = False) -> None:
        object.__setattr__(self, "fields", fields)
        object.__setattr__(self, "unique", unique)


@attrs.frozen
class DeclaredIndex:
    """One index of an actor class."""

    fields: tuple[IndexedField, ...]
    names: tuple[str, ...]
    is_unique: bool
    is_ordered: bool
    collection_at: int | None = attrs.field(init=False)
    """The position of the field that is a collection."""

    def __attrs_post_init__(self) -> None:
        positions = [at for at, field in enumerate(self.fields) if field.collection]
        if len(positions) > 1:
            listed = " and ".join(self.fields[at].where for at in positions)
            raise DefinitionError(f"{listed}: an Index takes one collection, so give each its own")
        object.__setattr__(self, "collection_at", positions[0] if positions else None)

    def shared_by(self, first: object, second: object) -> Any:
        """The value, or the values, by which two actors break the index's uniqueness."""
        values = [getattr(first, name) for name in self.names]
        if (at := self.collection_at) is not None:
            others = getattr(second, self.names[at])
            values[at] = min(
                (item for item in values[at] if item in others), key=self.fields[at].encode
            )
        return values[0] if len(values) == 1 else tuple(values)

    def encode(self, values: tuple[Any, ...]) -> bytes:
        """Encode the values of a compound index."""
        return b"".join(map(IndexedField.encode, self.fields, values))


def indexed_fields(cls: type) -> dict[str, DeclaredIndex]:
    """Return the indexes that a class declares, by the names of their fields, with those from
    `index()` first. Raises DefinitionError."""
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
            tuple(indexed_field(cls, name, infos[name]) for name in names),
            names,
            options.is_unique,
            options.is_ordered,
        )
        for names, options in wanted.items()
    }


def kept(actor: ActorType, rules: Rules) -> dict[str, DeclaredIndex]:
    """Return the indexes that are kept for a class: the declared ones, and one for each prefix of a
    compound index.

    Ties are ordered by key, so only a prefix's own index can serve a page by the first fields.
    """
    declared = cast(dict[str, DeclaredIndex], actor.indexes)
    indexes = {**declared}
    for compound in declared.values() if rules.lookups_paged else ():
        for count in range(1, len(compound.names)):
            names = compound.names[:count]
            name = ", ".join(names)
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
    has_repeats = len({*compound.fields}) < len(compound.fields)
    if has_repeats or not 1 <= len(compound.fields) <= _native.INDEX_FIELDS_MAX:
        raise DefinitionError(
            f"{name}: an Index takes 1 to {_native.INDEX_FIELDS_MAX} different fields"
        )


def in_service(actor: ActorType, state: State) -> Table[bytes, object]:
    """Return the instances to index, which leaves out quarantined actors, since replicas may
    disagree about them."""
    instances = state.actors.get(actor.id) or Table[bytes, object]()
    if actor.indexes and any(id == actor.id for id, _ in state.quarantined):
        return Table(
            item for item in instances.items() if (actor.id, item[0]) not in state.quarantined
        )
    return instances


def index_one(
    built: dict[int, dict[str, _native.Index]],
    state: State,
    name: tuple[int, bytes],
    *,
    adds: bool,
) -> bool:
    """Add or remove the entries of an actor that is not quarantined, between transactions. `name`
    is the actor's type id and its key, and `built` has the indexes of each type id.

    Return whether its unique values are still unique. Raise TypeError for a value that no index can
    hold.
    """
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
    """Build the indexes of one actor type. With `checks`, raise IndexViolated if its data does not
    fit. The indexes named in `left_empty` are created, but not filled."""
    instances = in_service(actor, state)
    built: dict[str, _native.Index] = {}
    rank = None if order_of(actor, rules).parts is None else rank_of_parts
    for name, declared in kept(actor, rules).items():
        # For each field, C gets the class that has its slot, its name, the codec's number for its
        # type (or 0), its known encodings, its type, and the function that makes its values
        # sortable.
        slots = tuple(
            (
                slot_owner(actor.cls, field.name),
                field.name,
                KINDS.get(field.kind, 0),
                field.constants,
                field.kind,
                field.reducer,
            )
            for field in declared.fields
        )
        # C calls `refuse` if a command leaves two actors with the same values in a unique index.
        shared = (
            f"item of {field.name}" if field.collection else field.name for field in declared.fields
        )
        refuse = partial(_refuse, f"another {actor.name} has this {' and '.join(shared)}")
        encode = declared.fields[0].encode if len(slots) == 1 else declared.encode
        at = declared.collection_at
        collection = () if at is None else (at, declared.fields[at].items)
        built[name] = _native.Index(
            slots, declared.is_unique, actor.key is int, encode, refuse, rank, *collection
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
                f"{shown(declared.shared_by(instances[first], instances[second]))}"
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
    explain_late_rejection()
    raise Rejected(reason)
