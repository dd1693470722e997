"""Fills the tables of actor_tables.py with actors, as Arrow arrays."""

from collections.abc import Iterable, Mapping, Sequence
from itertools import chain, repeat
from typing import Any

from attrs import evolve
from msgspec import inspect as info

from ...actors.schema.routes import ActorType, decode_key
from ...actors.table import Table
from .actor_tables import ActorTable
from .columns import Converter, items_of
from .declared_types import attribute, simplified
from .numbers import Array, pa


def load_table(table: ActorTable, actors: Mapping[bytes, Any], converter: Converter) -> Any:
    """Return an Arrow table of these actors, or of the items of one of their dicts. Only the
    columns that the SQL statement needs are converted; the others are left out or filled with
    nulls.

    `rows` begins as the actors, and becomes the values of their dicts if the table has a `path`.
    The columns are then added in order: `key`, `item_key`, and `value` or the fields.
    """
    label, needs, names = table.label, converter.needs, converter.names()
    kind = simplified(table.kind)
    fields = kind.fields if isinstance(kind, info.DataclassType) else ()
    column_names = names.fields([declared.name for declared in fields], label)
    rows: Sequence[Any] = list(actors.values())
    keys: Iterable[bytes] = actors
    item_keys: list[Any] = []
    # The classes of the objects that hold the dict. If a row refers back to its holder, converting
    # that reference would repeat all the other rows.
    holders: list[type] = []
    if table.path:
        for name in table.path:
            holders += set(map(type, rows))
            rows = attribute(rows, name)
        dicts = converter.checked(rows, (dict, Table), label)
        # Repeat each actor's key once for each item of its dict.
        sizes = (len(mapping or ()) for mapping in dicts)
        keys = chain.from_iterable(map(repeat, actors, sizes))
        item_keys, rows = items_of(dicts)
        converter = converter.of_field(".".join(table.path)).of_items(dicts, item_keys)
    columns: dict[str, Array] = {}
    name = names.prefixed("key", "the actor's key", is_ours=True)
    # An actor's own table has one row for each key. If the statement sorts by all columns, and by
    # the key first, the other columns never break a tie, and count as merely listed.
    if name == "key" and not table.path and needs.if_keys_differ is not None:
        converter = evolve(converter, needs=needs.if_keys_differ)
    if needs.column(name):
        columns[name] = _keys(table.actor, list(keys), converter)
    else:  # A table needs some column to have rows, and DuckDB suggests names that it knows.
        columns[name] = pa.nulls(len(rows))
    if table.item_key is not None:
        name = names.prefixed("item_key", "the item's key", is_ours=True)
        if needs.column(name):
            columns[name] = converter.column(name, table.item_key, item_keys, f"{label}.{name}")
    if table.path and not fields and needs.column("value"):
        columns["value"] = converter.column("value", kind, rows, f"{label}.value", (*holders,))
    for name, declared in zip(column_names, fields, strict=True):
        if needs.column(name):
            values = attribute(rows, declared.name)
            of_field = converter.of_field(declared.name)
            columns[name] = of_field.column(
                name, declared.type, values, f"{label}.{name}", (*holders,)
            )
        else:
            columns[name] = pa.nulls(len(rows))
    return pa.table(columns)


def _keys(actor: ActorType, encoded: list[bytes], converter: Converter) -> Array:
    if actor.key is str:  # Arrow takes UTF-8 as it is.
        return pa.array(encoded, pa.large_string())
    keys = [decode_key(actor.key, key) for key in encoded]
    return converter.array(info.type_info(actor.key), keys, actor.name)
