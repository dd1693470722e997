"""The tables of an app's state: one for each actor type, and one for each dict or Table in it.

An actor's table has its `key` and a column for each field. A dict, also one inside a nested state
object, is left out of that and becomes the table ACTOR_FIELD. That has the actor's `key`, the
`item_key`, and the fields of each record or else the `value`.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain, repeat
from typing import Any

from attrs import frozen
from msgspec import inspect as info
from msgspec.structs import replace

from ...actors import App
from ...actors.codec.records import field_names
from ...actors.schema.routes import ActorType, decode_key
from ...actors.table import Table
from .columns import Converter, attribute, items_of, simplified
from .names import Names
from .numbers import Array, pa


@frozen(eq=False)
class ActorTable:
    """A table that can be loaded."""

    actor: ActorType
    kind: info.Type
    """The type of a row: the actor's class, or the dict's values."""
    path: tuple[str, ...] = ()
    """The fields that lead from the actor to the dict; empty for the actors themselves."""
    item_key: info.Type | None = None

    @property
    def label(self) -> str:
        """How the application calls it."""
        return ".".join((self.actor.name, *self.path))

    def load(self, actors: Mapping[bytes, Any], converter: Converter) -> Any:
        """An Arrow table of these actors, with the columns that are needed."""
        label, needs, names = self.label, converter.needs, converter.names()
        kind = simplified(self.kind)
        fields = kind.fields if isinstance(kind, info.DataclassType) else ()
        column_names = names.fields([declared.name for declared in fields], label)
        rows: Sequence[Any] = list(actors.values())
        keys: Iterable[bytes] = actors
        item_keys: list[Any] = []
        if self.path:
            for name in self.path:
                rows = attribute(rows, name)
            dicts = converter.checked(rows, (dict, Table), label)
            keys = chain.from_iterable(
                map(repeat, actors, (len(mapping or ()) for mapping in dicts))
            )
            item_keys, rows = items_of(dicts)
        columns: dict[str, Array] = {}
        if needs.column(name := names.prefixed("key", "the actor's key", is_ours=True)):
            columns[name] = self._keys(list(keys), converter)
        else:  # A table needs some column to have rows, and DuckDB suggests names that it knows.
            columns[name] = pa.nulls(len(rows))
        if self.item_key is not None:
            name = names.prefixed("item_key", "the item's key", is_ours=True)
            if needs.column(name):
                columns[name] = converter.column(name, self.item_key, item_keys, f"{label}.{name}")
        if self.path and not fields and needs.column("value"):
            columns["value"] = converter.column("value", kind, rows, f"{label}.value")
        for name, declared in zip(column_names, fields, strict=True):
            if needs.column(name):
                values = attribute(rows, declared.name)
                columns[name] = converter.column(name, declared.type, values, f"{label}.{name}")
            else:
                columns[name] = pa.nulls(len(rows))
        return pa.table(columns)

    def _keys(self, encoded: list[bytes], converter: Converter) -> Array:
        if self.actor.key is str:  # Arrow takes UTF-8 as it is.
            return pa.array(encoded, pa.large_string())
        keys = [decode_key(self.actor.key, key) for key in encoded]
        return converter.array(info.type_info(self.actor.key), keys, self.actor.name)


def actor_tables(app: App, names: Names) -> dict[str, ActorTable]:
    """The tables of an app, by name. An actor type's name takes precedence over a dict's."""
    of_actors: list[ActorTable] = []
    dicts: list[ActorTable] = []
    for actor in app.actor_types.values():
        kind = info.type_info(actor.cls)
        assert isinstance(kind, info.DataclassType)
        # msgspec lists the fields without a default first.
        fields = {declared.name: declared for declared in kind.fields}
        kind = replace(kind, fields=tuple(fields[name] for name in field_names(actor.cls)))
        of_actors.append(ActorTable(actor, _without_dicts(kind, ())))
        dicts += [
            ActorTable(actor, dict_type.value_type, path, dict_type.key_type)
            for path, dict_type in _dicts(kind, ())
        ]
    tables: dict[str, ActorTable] = {}
    for table in of_actors + dicts:
        name = "_".join((table.actor.cls.__name__, *table.path))
        cls = table.actor.cls
        label = ".".join((cls.__module__, cls.__qualname__, *table.path))
        tables[names.prefixed(name, label, is_ours=False)] = table
    return tables


def _dicts(
    kind: info.DataclassType, outer: tuple[type, ...]
) -> Iterator[tuple[tuple[str, ...], info.DictType]]:
    """The dicts among a class's fields and those of its nested objects, each with its path."""
    outer = (*outer, kind.cls)
    for declared in kind.fields:
        inner = simplified(declared.type)
        if isinstance(inner, info.DictType):
            yield (declared.name,), inner
        elif isinstance(inner, info.DataclassType) and inner.cls not in outer:
            yield from (
                ((declared.name, *path), dict_type) for path, dict_type in _dicts(inner, outer)
            )


def _without_dicts(kind: info.DataclassType, outer: tuple[type, ...]) -> info.DataclassType:
    """The class without its dicts, and without nested objects that hold only dicts."""
    outer = (*outer, kind.cls)
    fields: list[info.Field] = []
    for declared in kind.fields:
        inner = simplified(declared.type)
        if isinstance(inner, info.DataclassType) and inner.cls not in outer:
            if (rest := _without_dicts(inner, outer)).fields:
                fields.append(replace(declared, type=rest))
        elif not isinstance(inner, info.DictType):
            fields.append(declared)
    return replace(kind, fields=tuple(fields))
