"""Checks a statement before anything is loaded, and finds out which tables and columns it reads.

Converting state is the expensive part, so only those are loaded. When in doubt, more is loaded.
"""

import json
import re
from collections.abc import Iterator
from typing import Any, cast

import duckdb
from attrs import frozen

from ...runtime.errors import OperatorError

READS = ("SELECT", "EXPLAIN", "MULTI")
"""DuckDB's statement types. DESCRIBE, SHOW and SUMMARIZE are SELECTs; PIVOT is a MULTI."""
IMPLICIT_COLUMNS = frozenset(("STAR", "POSITIONAL_REFERENCE", "NATURAL", "PIVOT", "SHOW_REF"))
"""Parts of a syntax tree that read columns without naming them."""
DYNAMIC_TABLES = frozenset(("query", "query_table"))
"""Functions that take a table's name or a whole statement as a string."""


@frozen
class Needs:
    """What a statement reads. Names are in lower case, and None stands for all."""

    tables: frozenset[str] | None
    columns: frozenset[str] | None

    def table(self, name: str) -> bool:
        """Whether this table's rows must be loaded."""
        return self.tables is None or name.lower() in self.tables

    def column(self, name: str) -> bool:
        """Whether a column of this name must be loaded."""
        return self.columns is None or name.lower() in self.columns


def analyze(database: duckdb.DuckDBPyConnection, statement: str) -> Needs:
    """Raises OperatorError unless this is one read-only statement; duckdb.Error for bad syntax."""
    parsed = database.extract_statements(statement)
    if len(parsed) != 1:
        raise OperatorError(f"Give exactly one SQL statement, not {len(parsed)}.")
    if parsed[0].type.name not in READS:
        raise OperatorError(
            "The tables are read-only, and a statement cannot use files or change settings: write "
            "a SELECT."
        )
    words = frozenset(re.findall(r"\w+", statement.lower()))
    ((serialized,),) = database.execute("select json_serialize_sql(?)", [statement]).fetchall()
    try:
        tree = json.loads(serialized)
        nodes = [] if tree["error"] else list(_nodes(tree))  # Only a plain SELECT has a tree.
    except RecursionError:
        nodes = []
    # A table function may take a table by its name, as histogram(Account, cents) does.
    if not nodes or any(node.get("type") == "TABLE_FUNCTION" for node in nodes):
        return Needs(None if DYNAMIC_TABLES & words else words, None)
    tables = frozenset(name.strip('"') for name in _values(nodes, "table_name"))
    return Needs(tables, words if _names_all_columns(nodes, tables) else None)


def _names_all_columns(nodes: list[dict[str, Any]], tables: frozenset[str]) -> bool:
    sources = [node for node in nodes if node.get("type") == "BASE_TABLE"]
    whole_rows = tables | _values(sources, "alias")
    for node in nodes:
        if any(str(node.get(key)) in IMPLICIT_COLUMNS for key in ("class", "type", "ref_type")):
            return False
        if node.get("class") == "COLUMN_REF" and node["column_names"][-1].lower() in whole_rows:
            return False
    return not any(source["column_name_alias"] for source in sources)


def _nodes(tree: object) -> Iterator[dict[str, Any]]:
    if isinstance(tree, dict):
        node = cast(dict[str, Any], tree)
        yield node
        tree = list(node.values())
    if isinstance(tree, list):
        for child in cast(list[object], tree):
            yield from _nodes(child)


def _values(nodes: list[dict[str, Any]], key: str) -> frozenset[str]:
    return frozenset(node[key].lower() for node in nodes if node.get(key))
