"""Checks a statement before anything is loaded, and finds out which tables and columns it reads.

Converting the state to Arrow is the expensive part of `leftfold sql`, so only the tables and
columns that the statement reads are loaded. The analysis also tells a column that is only *listed*
in the result from one that is *computed* with: compared, sorted or used in arithmetic. A listed
number that no SQL type holds exactly can be passed as text (columns.py).

The analysis works on DuckDB's syntax tree, as JSON, in which a `Node` is one object. It errs on the
safe side: when in doubt, a column counts as read and as computed with.

For example, `select price from Trade where cents > 5 order by fee::double` reads three columns. It
only lists `price`, and computes with `cents` and `fee`. Of those two, only `cents` is *uncast*:
`fee` could be passed as text, since the statement casts it to a number itself.

`analyze` is the entry point, and `_needs_of` puts a `Needs` together from the functions that follow
it. These take either a `query`, which is the root node of a SELECT, or `nodes`, which is a flat list
of all nodes of a tree, beginning with its root. A query's `modifiers` are its ORDER BY, DISTINCT and
LIMIT. A *whole row* is a table's name that is used as a column, as in `select t from Trade t`.
"""

import json
import re
from collections.abc import Iterator
from copy import deepcopy
from typing import Any, cast

from attrs import evolve, frozen
lazy import duckdb

from ...runtime.errors import OperatorError

READS = ("SELECT", "EXPLAIN", "MULTI")
"""DuckDB's statement types. DESCRIBE, SHOW and SUMMARIZE are SELECTs; PIVOT is a MULTI."""
IMPLICIT_COLUMNS = frozenset(("STAR", "POSITIONAL_REFERENCE", "NATURAL", "PIVOT", "SHOW_REF"))
"""Parts of a syntax tree that read columns without naming them."""
DYNAMIC_TABLES = frozenset(("query", "query_table"))
"""Functions that take a table's name or a whole statement as a string."""
SORTING = frozenset(("min", "max", "arg_min", "arg_max", "min_by", "max_by", "median"))
"""Aggregates that compare their arguments."""
WORD = re.compile(r"\w+")
IDENTIFIER = re.compile(r"[\w\x80-\U0010ffff]+")
"""A name may have characters that `\\w` lacks, such as the vowel signs of Devanagari."""
ALL = "ALL"
"""The class that we give to the star in ORDER BY ALL, which reads only what is selected."""
STAR_OPTIONS = (
    "relation_name",
    "exclude_list",
    "replace_list",
    "rename_list",
    "qualified_exclude_list",
    "expr",
)
"""The keys under which a star has its options, as in `t.*` or `* EXCLUDE (fee)`."""
Node = dict[str, Any]


@frozen
class Needs:
    """What a statement reads. Names are in lower case, and None stands for all."""

    tables: frozenset[str] | None
    columns: frozenset[str] | None
    computed: frozenset[str] | None = None
    """The columns that the statement may compare or calculate with, rather than only list."""
    sorted: frozenset[str] = frozenset()
    """The columns and fields that it sorts by, or takes the extremes of, without a cast."""
    words: frozenset[str] = frozenset()
    """Every word in the statement's text. It includes the names of all tables and columns that the
    statement names, and so stands in for them where the tree does not tell more.
    """
    spellings: frozenset[str] = frozenset()
    """The names of the statement's tables, columns and fields, in the case in which it writes
    them."""
    uncast: frozenset[str] | None = None
    """The columns that the statement may compare or calculate with as they are, rather than cast
    first."""
    if_keys_differ: Needs | None = None
    """The smaller needs that apply if no two rows have the same `key`. This is set only for a
    statement such as `select * from Account order by all`, which sorts by all columns, beginning
    with the key. If the keys differ, the other columns are never compared, but only listed."""

    def table(self, name: str) -> bool:
        """Whether this table's rows must be loaded."""
        return self.tables is None or name.lower() in self.tables

    def column(self, name: str) -> bool:
        """Whether a column of this name must be loaded."""
        return self.columns is None or name.lower() in self.columns

    def computes_with(self, name: str) -> bool:
        """Whether the values of this column may matter beyond being shown."""
        return self.computed is None or name.lower() in self.computed

    def needs_as_number(self, name: str) -> bool:
        """Whether this column would give wrong results if its numbers were text."""
        return self.computes_with(name) and (self.uncast is None or name.lower() in self.uncast)

    def names(self, name: str) -> bool:
        """Return whether the statement names such a table, column or field, in upper or lower
        case."""
        return name.lower() in map(str.lower, self.spellings)


EVERYTHING = Needs(None, None)


def analyze(database: duckdb.DuckDBPyConnection, statement: str) -> Needs:
    """Find what a statement needs. Raises OperatorError unless this is one read-only statement;
    duckdb.Error for bad syntax."""
    parsed = database.extract_statements(statement)
    if len(parsed) != 1:
        raise OperatorError(f"Give exactly one SQL statement, not {len(parsed)}.")
    if parsed[0].type.name not in READS:
        raise OperatorError(
            "The tables are read-only, and a statement cannot use files or change settings: write "
            "a SELECT."
        )
    words = frozenset(map(str.lower, WORD.findall(statement) + IDENTIFIER.findall(statement)))
    ((serialized,),) = database.execute("select json_serialize_sql(?)", [statement]).fetchall()
    try:
        tree = json.loads(serialized)
        # Only a plain SELECT has a tree.
        nodes = [] if tree["error"] else list(nodes_of(tree["statements"][0]["node"]))
    except RecursionError:
        nodes = []
    if not nodes:  # Without a tree, any word may name a table, and all columns count as read.
        spellings = frozenset(IDENTIFIER.findall(statement))
        return Needs(None if DYNAMIC_TABLES & words else words, None, spellings=spellings)
    _mark_order_by_all(nodes)
    unordered = _without_order_by_key(nodes[0])
    if_keys_differ = None if unordered is None else _needs_of(list(nodes_of(unordered)), words)
    return evolve(_needs_of(nodes, words), if_keys_differ=if_keys_differ)


def _mark_order_by_all(nodes: list[Node]) -> None:
    """Give the star that stands for ORDER BY ALL the class ALL, so that it is not taken for
    a `*`. DuckDB parses that clause as `ORDER BY COLUMNS(*)`."""
    for node in nodes:
        if node.get("type") == "ORDER_MODIFIER" and len(node["orders"]) == 1:
            key = node["orders"][0]["expression"]
            if _is_plain_star(key) and key["columns"]:
                key["class"] = key["type"] = ALL


def _without_order_by_key(query: Node) -> Node | None:
    """Return a copy of the query without its ORDER BY ALL, or None unless the first column of that
    order is the key.
    """
    kept = [modifier for modifier in query["modifiers"] if not _is_order_by_all(modifier)]
    if query["type"] != "SELECT_NODE" or kept == query["modifiers"]:
        return None
    first = query["select_list"][0]
    is_key = first["class"] == "COLUMN_REF" and [*map(str.lower, first["column_names"])] == ["key"]
    if is_key or _is_plain_star(first):  # A star begins with the key, if the table has one.
        return deepcopy(query | {"modifiers": kept})
    return None


def _is_order_by_all(modifier: Node) -> bool:
    return any(order["expression"]["class"] == ALL for order in modifier.get("orders", ()))


def _is_plain_star(item: Node) -> bool:
    return item["class"] == "STAR" and not any(map(item.get, STAR_OPTIONS))


def _needs_of(nodes: list[Node], words: frozenset[str]) -> Needs:
    """Work out the needs of the query that has these nodes. This changes the tree (`_uncast`)."""
    sorted_names = _lower(_column_names(list(_sorted_expressions(nodes))))
    # Begin with the safe assumptions, and narrow them down below.
    needs = Needs(
        tables=words,
        columns=None,
        computed=None,
        sorted=sorted_names,
        words=words,
        spellings=_spellings(nodes),
    )
    # A table function may take a table by its name, as histogram(Account, cents) does.
    if any(node.get("type") == "TABLE_FUNCTION" for node in nodes):
        return evolve(needs, tables=None if DYNAMIC_TABLES & words else words)
    tables = frozenset(name.strip('"') for name in _values(nodes, "table_name"))
    columns = words if _names_all_columns(nodes, tables) else None
    computed = _computed(nodes[0])
    uncast = _uncast(nodes, has_all_names=columns is not None)
    return evolve(needs, tables=tables, columns=columns, computed=computed, uncast=uncast)


def _uncast(nodes: list[Node], *, has_all_names: bool) -> frozenset[str] | None:
    """Return the columns that the query may compute with uncast, or None for all.

    This removes the columns that are cast from the tree, and looks at what is left. If the query is
    too complex for `_computed`, every column that it still names counts. That is safe only with
    `has_all_names`, which says that the query names each column that it reads.
    """
    for node in nodes:
        if node.get("class") == "CAST" and node["child"]["class"] == "COLUMN_REF":
            node["child"] = {}
    computed = _computed(nodes[0])
    if computed is not None or not has_all_names:
        return computed
    joined_by = [name for node in nodes for name in node.get("using_columns", ())]
    return _lower(_column_names(list(nodes_of(nodes[0]))) + joined_by)


def _computed(query: Node) -> frozenset[str] | None:
    """Return the columns that a query computes with. That is only worked out for a query that lists
    the rows of one table, perhaps filtered and sorted. For any other, return None, which stands for
    all.
    """
    if query["type"] != "SELECT_NODE" or query["from_table"]["type"] != "BASE_TABLE":
        return None
    # These items of the select list merely show columns.
    listed = [
        item
        for item in query["select_list"]
        if item["class"] in ("COLUMN_REF", "STAR")
        and not (item.get("replace_list") or item.get("rename_list"))
    ]
    unlisted = [item for item in query["select_list"] if item not in listed]
    query_without_listed = query | {"select_list": unlisted}
    # Every column in the rest of the query is computed with, and so is a listed one that it sorts by.
    computing = list(nodes_of([query_without_listed, list(_sort_keys(query))]))

    # Give up if the query may compute with columns that `computing` does not name. GROUP BY ALL has
    # no expressions, but another `aggregate_handling`.
    table = query["from_table"]
    is_grouped = query["group_expressions"] or query["aggregate_handling"] != "STANDARD_HANDLING"
    if is_grouped or table["column_name_alias"] or any(map(_is_implicit, computing)):
        return None
    if any(node.get("type") == "DISTINCT_MODIFIER" for node in computing):
        return None
    whole_rows = _lower([table["table_name"], table["alias"]])
    references = (node for node in computing if node.get("class") == "COLUMN_REF")
    if any(node["column_names"][-1].lower() in whole_rows for node in references):
        return None

    names = _lower(_column_names(computing))
    # A listed column is computed with too if the rest of the query uses its alias.
    aliased = [item for item in listed if item["alias"].lower() in names]
    return names | _lower(_column_names(aliased))


def _sorted_expressions(nodes: list[Node]) -> Iterator[Node]:
    """The expressions whose values are put in order."""
    for node in nodes:
        if node.get("type") == "SELECT_NODE":
            if any(map(_is_order_by_all, node["modifiers"])):
                # Only the first column counts. The others just break ties, for which even the
                # order of a column that is loaded as JSON text will do.
                yield from node["select_list"][:1]
            else:
                yield from _sort_keys(node)
        yield from (order["expression"] for order in node.get("orders", ()))
        if node.get("function_name") in SORTING:  # The last argument is the one that is compared.
            yield from (argument["expression"] for argument in node["arguments"][-1:])


def _sort_keys(query: Node) -> Iterator[Node]:
    """The items of a query's select list that its ORDER BY names by number, by alias or as ALL."""
    items: list[Node] = query["select_list"]
    has_star = any(item["class"] == "STAR" for item in items)
    for modifier in query["modifiers"]:
        for key in (order["expression"] for order in modifier.get("orders", ())):
            # With a star in the select list, it is unknown which column a number stands for.
            if key["class"] in ("STAR", ALL) or (key["class"] == "CONSTANT" and has_star):
                yield from items
            elif key["class"] == "CONSTANT":
                number = key.get("literal", {}).get("text")
                yield from (item for at, item in enumerate(items, 1) if str(at) == number)
            else:
                aliases = _lower(_column_names([key]))
                yield from (item for item in items if item["alias"].lower() in aliases)


def _column_names(nodes: list[Node]) -> list[str]:
    """Return all parts of the column references among these nodes, such as `shelf.site.city`."""
    references = (node for node in nodes if node.get("class") == "COLUMN_REF")
    return [name for node in references for name in node["column_names"]]


def _spellings(nodes: list[Node]) -> frozenset[str]:
    """Return the names of the tables, columns and fields in these nodes, as they are written."""
    names = {*_column_names(nodes), *(node.get("table_name", "").strip('"') for node in nodes)}
    for node in nodes:
        names.update(node.get("using_columns", ()))
        if node.get("type") in ("STRUCT_EXTRACT", "ARRAY_EXTRACT"):  # trades[1].T, top['B']
            names.add(node["children"][-1].get("literal", {}).get("text", ""))
    return frozenset(names)


def _is_implicit(node: Node) -> bool:
    """Return whether a node reads columns without naming them."""
    return any(str(node.get(key)) in IMPLICIT_COLUMNS for key in ("class", "type", "ref_type"))


def _lower(names: list[str]) -> frozenset[str]:
    return frozenset(map(str.lower, names))


def reads_unnamed_columns(query: Node) -> bool:
    """Return whether a query has a star, a whole row or the like, so that a further column would
    matter."""
    nodes = list(nodes_of(query))
    is_dynamic = any(node.get("type") == "TABLE_FUNCTION" for node in nodes)
    return is_dynamic or not _names_all_columns(nodes, _values(nodes, "table_name"))


def _names_all_columns(nodes: list[Node], tables: frozenset[str]) -> bool:
    """Return whether the query reads only columns that it names. It does not if it has a star or
    the like, refers to a whole row, or renames a table's columns by position.
    """
    sources = [node for node in nodes if node.get("type") == "BASE_TABLE"]
    whole_rows = tables | _values(sources, "alias")
    for node in nodes:
        if _is_implicit(node):
            return False
        if node.get("class") == "COLUMN_REF" and node["column_names"][-1].lower() in whole_rows:
            return False
    return not any(source["column_name_alias"] for source in sources)


def nodes_of(tree: object) -> Iterator[Node]:
    """All objects in a syntax tree or a plan."""
    if isinstance(tree, dict):
        node = cast(Node, tree)
        yield node
        tree = list(node.values())
    if isinstance(tree, list):
        for child in cast(list[object], tree):
            yield from nodes_of(child)


def _values(nodes: list[Node], key: str) -> frozenset[str]:
    """Return the texts that these nodes have under a key, in lower case."""
    return frozenset(node[key].lower() for node in nodes if node.get(key))
