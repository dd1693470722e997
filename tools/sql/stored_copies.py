"""Keeps the decimal places of the Decimals that a statement lists, although it also computes with
them.

In `select price from Item where price > 1`, the column has to be a DECIMAL for the comparison. A
DECIMAL pads all values to the same number of places, so 9.5 may be listed as 9.500. So its table
gets a second, hidden column with the values as they are stored (*marked*, see stored_places.py).
The statement is extended to select the hidden column too, and the result shows that column in place
of the DECIMAL. Nothing else in the statement changes, so it returns the same rows in the same
order.

This works for a SELECT from tables, which may join, filter and sort. Any other statement runs as it
is.

DuckDB gives the statement's syntax tree as JSON, whose parts are `Node`s. That tree is edited,
turned back into SQL, and run. Any step that meets something it cannot handle raises `_Unsupported`.
"""

import json
from collections.abc import Iterator, Mapping
from copy import deepcopy
from typing import Any, NamedTuple

import duckdb

from .statement import Node, reads_unnamed_columns
from .stored_places import MARK

Tables = Mapping[str, Any]
"""Arrow tables by name."""


class Extended(NamedTuple):
    """The result of an extended statement."""

    relation: duckdb.DuckDBPyRelation
    is_only_listed: bool
    """Whether no column is computed, so that none is padded."""


class _Unsupported(Exception):
    """The statement might see the hidden columns, or its result has no single source."""


def with_stored_places(
    database: duckdb.DuckDBPyConnection, statement: str, tables: Tables, stored: Tables
) -> Extended | None:
    """Run the statement with the hidden columns, or return None if it has to run as it is.

    `tables` are the tables that are registered in the database. `stored` has the same tables with
    marked Decimals.
    """
    names = database.sql(statement).columns
    ((serialized,),) = database.execute("select json_serialize_sql(?)", [statement]).fetchall()
    try:
        tree = json.loads(serialized)
        if tree["error"]:
            return None
        query = tree["statements"][0]["node"]
        shown_positions = _extend(query, stored, len(names))
        ((text,),) = database.execute(
            "select json_deserialize_sql(?)", [json.dumps(tree)]
        ).fetchall()
        for name, table in tables.items():
            for column in _marked_columns(stored[name]):
                table = table.append_column(_hidden(column), stored[name][column])
            database.register(name, table)
        # Pick the columns to show, under their original names. `#1` is DuckDB's first column.
        aliases = (name.replace('"', '""') for name in names)
        columns = (
            f'#{at + 1} as "{alias}"' for at, alias in zip(shown_positions, aliases, strict=True)
        )
        relation = database.sql(text).project(", ".join(columns))
        return Extended(relation, all(map(_is_listed, query["select_list"])))
    except _Unsupported, RecursionError, duckdb.Error:
        # Take the hidden columns away again, or a star in the original statement would show them.
        for name, table in tables.items():
            database.register(name, table)
        return None


def _extend(query: Node, stored: Tables, count: int) -> list[int]:
    """Append the hidden columns to the select list. `count` is the number of columns in the
    original result. For each of those, this returns the position of the item to show: its own, or
    that of its hidden copy."""
    if query["type"] != "SELECT_NODE" or query["cte_map"]["map"]:
        raise _Unsupported
    is_distinct = any(each["type"] == "DISTINCT_MODIFIER" for each in query["modifiers"])
    if is_distinct or query["aggregate_handling"] != "STANDARD_HANDLING":
        raise _Unsupported
    by_name = {name.lower(): table for name, table in stored.items()}
    sources = dict(_sources(query["from_table"], by_name))
    items = [each for item in query["select_list"] for each in _expanded(item, sources)]
    query["select_list"] = items
    if len(items) != count or reads_unnamed_columns(query):
        raise _Unsupported
    shown = [*range(count)]
    for position in range(count):
        copy = deepcopy(items[position]) | {"alias": f"{MARK}_{position}"}
        if _redirect(copy, sources):
            shown[position] = len(items)
            items.append(copy)
    if len(items) == count:  # No selected column has a hidden copy.
        raise _Unsupported
    return shown


def _sources(source: Node, tables: Tables) -> Iterator[tuple[str, Any]]:
    """Each table of a FROM clause, with the name by which the statement refers to it."""
    if source["type"] == "JOIN" and not source["alias"]:
        yield from _sources(source["left"], tables)
        yield from _sources(source["right"], tables)
    elif source["type"] == "BASE_TABLE" and source["table_name"].lower() in tables:
        yield (
            (source["alias"] or source["table_name"]).lower(),
            tables[source["table_name"].lower()],
        )
    else:
        raise _Unsupported


def _expanded(item: Node, sources: Tables) -> list[Node]:
    """The columns that a star of one table stands for, or else the item itself."""
    if item["class"] != "STAR":
        return [item]
    source = item["relation_name"].lower()  # The `t` of `t.*`
    if not source and len(sources) == 1:
        source = next(iter(sources))
    options = "replace_list", "rename_list", "qualified_exclude_list", "columns", "expr"
    if source not in sources or any(item[option] for option in options):
        raise _Unsupported
    excluded = {name.lower() for name in item["exclude_list"]}
    return [
        {"class": "COLUMN_REF", "type": "COLUMN_REF", "alias": "", "column_names": [source, name]}
        for name in sources[source].column_names
        if name.lower() not in excluded
    ]


def _redirect(item: Node, sources: Tables) -> bool:
    """Change a selected column, or a struct of columns, to read the hidden copies instead. Return
    whether any column has such a copy.
    """
    if _is_struct(item):
        redirected = False
        for argument in item["arguments"]:
            inner = argument["expression"]
            # An unnamed field is called after its column, and must not get the hidden one's name.
            if not argument["name"] and inner["class"] == "COLUMN_REF":
                argument["name"] = inner["alias"] = inner["column_names"][-1]
            redirected |= _redirect(inner, sources)
        return redirected
    if item["class"] != "COLUMN_REF":
        return False
    path: list[str] = item["column_names"]
    is_qualified = len(path) > 1 and path[0].lower() in sources
    tables = [sources[path[0].lower()]] if is_qualified else sources.values()
    # The column's name is the path's second part if the first names a table, and else the first.
    column_at = 1 if is_qualified else 0
    column = path[column_at].lower()
    owners = [table for table in tables if column in map(str.lower, table.column_names)]
    if not owners:  # The reference names an earlier item of the select list, and no table's column.
        raise _Unsupported
    has_hidden_copy = any(column in map(str.lower, _marked_columns(table)) for table in owners)
    if not has_hidden_copy:
        return False
    # The tables are joined by this column, and may differ in its decimal places.
    if len(owners) > 1:
        raise _Unsupported
    path[column_at] = _hidden(path[column_at])
    return True


def _is_struct(item: Node) -> bool:
    return item["class"] == "FUNCTION" and item["function_name"] == "struct_pack"


def _is_listed(item: Node) -> bool:
    """Return whether a selected item only shows columns, and computes nothing."""
    if _is_struct(item):
        return all(_is_listed(argument["expression"]) for argument in item["arguments"])
    return item["class"] == "COLUMN_REF"


def _marked_columns(table: Any) -> list[str]:
    return [field.name for field in table.schema if MARK in str(field.type)]


def _hidden(column: str) -> str:
    return f"{column}_{MARK}"
