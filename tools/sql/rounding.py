"""Finds where DuckDB would round a DECIMAL although the statement does not ask for that.

DuckDB divides and averages in floating point, and drops places when it needs one type for two
DECIMALs. Neither shows in the statement's text, and the result's types may hide it, so this module
reads the bound plan, in which every expression has a type and every implicit cast is visible. A
cast that the statement itself spells out is not reported, since its author has asked for it.

The plan is JSON, and a `Node` is one of its objects. A type's *id* is its name without parameters,
such as "DECIMAL". *Places* are the digits after the decimal point.
"""

import json
import re
from collections.abc import Mapping
from typing import Any

import duckdb

from .statement import Node, nodes_of

FLOATS = ("DOUBLE", "FLOAT")
INTERPOLATING = ("median", "quantile_cont", "mad")
"""The aggregates that return a DECIMAL, but cut off the places that a value between two rows
needs."""
READING = ("BOUND_REF", "BOUND_COLUMN_REF", "BOUND_SUBQUERY")
"""The expressions that take their value from a table."""
SOURCES = frozenset(("VARCHAR", "STRUCT", "LIST", "MAP"))
"""A DECIMAL that is parsed or extracted from one of these may be a stored one."""
WRITTEN_CAST = re.compile(
    r"(?:::|(?:try_)?cast\s*\(.*\bas\s)\s*"
    r"(?:(?P<float>double|float|real)|(?P<nested>struct|map)|dec|numeric)",
    re.IGNORECASE | re.DOTALL,
)
"""Matches `::type` or `cast(... as type`, if the type is a float, a struct, a map or a DECIMAL."""
IN_FLOATING_POINT = (
    "The statement computes with a DECIMAL in floating point, which rounds it. For an exact result "
    "with 2 places, write decimal_division(a, b, 2) instead of a / b, and "
    "decimal_division(sum(a), count(a), 2) instead of avg(a). To accept floating point, write "
    "a::double."
)


def find_rounding(
    planner: duckdb.DuckDBPyConnection,
    statement: str,
    tables: Mapping[str, Any],
    result_types: list[str],
) -> list[str]:
    """Describe each rounding that the statement would cause, with its remedy. `planner` is an empty
    database: a plan that reads Arrow tables cannot be serialized, so it gets empty tables with the
    same columns.
    """
    for name, table in tables.items():
        planner.from_arrow(table.slice(0, 0)).create('"{}"'.format(name.replace('"', '""')))
    ((serialized,),) = planner.execute(
        "select json_serialize_plan(?, optimize := false)", [statement]
    ).fetchall()
    try:
        plan = json.loads(serialized)
        nodes = [] if plan["error"] else list(nodes_of(plan))
    except RecursionError:
        nodes = []
    if not nodes:  # A PIVOT has no plan until it has run, so guess from the types alone.
        has_decimals = any("decimal" in str(table.schema.types) for table in tables.values())
        has_floats = any(kind in FLOATS for kind in result_types)
        return [IN_FLOATING_POINT] if has_decimals and has_floats else []
    text = statement.encode()
    return [problem for node in nodes if (problem := _rounding_in(node, text))]


def _rounding_in(node: Node, statement: bytes) -> str:
    """Describe the rounding that one node of the plan causes, or return ""."""
    if "return_type" not in node or _is_written_cast(node, statement):
        return ""
    operands = [child for child in _children(node) if _id_of(child) == "DECIMAL"]
    if _id_of(node) in FLOATS:
        return IN_FLOATING_POINT if any(map(_reads_decimals, operands)) else ""
    name = node.get("qname", {}).get("path", [""])[-1]  # That of a function, or else "".
    if name in INTERPOLATING and _places(node):
        return (
            f"{name} cuts off places of a DECIMAL. For one of the values, use quantile_disc. To "
            "accept floating point, cast the argument with ::double."
        )
    return _rounding_by_cast(node) if _is_cast(node) else ""


def _rounding_by_cast(cast: Node) -> str:
    """Describe the rounding that a cast causes, if any. It may also convert the DECIMALs inside a
    list, a map or a struct."""
    source = cast["children"][0]
    # Each list has one number for each DECIMAL in the type.
    source_places, target_places = _places(source), _places(cast)
    has_fewer_decimals = len(target_places) < len(source_places)
    if has_fewer_decimals and _has_floats(cast):
        # A DECIMAL has become a float. That matters only if the value comes from a table.
        is_read = any(node.get("expression_class") in READING for node in nodes_of(source))
        return IN_FLOATING_POINT if is_read else ""
    for needed, kept in zip(source_places, target_places, strict=False):
        if needed > kept:
            return (
                f"The statement would round a DECIMAL from {needed} places to {kept}, to combine it "
                f"with another. Cast that other one with ::decimal(38,{needed})."
            )
    return ""


def _is_written_cast(node: Node, statement: bytes) -> bool:
    """Return whether a node is a cast that the statement spells out.

    The plan does not mark these, so this looks at the statement's text at the node's location. A
    cast that DuckDB adds has the location of its operand, which may itself be a written cast, so a
    cast with its operand's location does not count.
    """
    start = node.get("query_location")
    if not _is_cast(node) or start is None or start == node["children"][0].get("query_location"):
        return False
    text = statement[start : start + node.get("query_location_length", 0)]
    cast = WRITTEN_CAST.match(text.decode(errors="replace"))
    if cast is None:
        return False
    # The text must name the kind of type that this node casts to: a float, or a DECIMAL. A struct
    # or a map may hold either.
    if cast["nested"]:
        return True
    names_float = bool(cast["float"])
    return names_float == _has_floats(node)


def _reads_decimals(expression: Node) -> bool:
    """Return whether an expression reads DECIMALs. It does not if only a constant makes it one, as
    in the percentage `100.0 * count(*)`."""
    for node in nodes_of(expression):
        if _id_of(node) != "DECIMAL" or "expression_class" not in node:
            continue
        if node["expression_class"] in READING:
            return True
        if any(_id_of(child) in SOURCES for child in _children(node)):
            return True
    return False


def _children(node: Node) -> list[Node]:
    return node.get("children") or []


def _is_cast(node: Node) -> bool:
    return node.get("type") == "OPERATOR_CAST"


def _type_of(expression: Node) -> Node:
    """Return the type of an expression, or an empty dict for a node that is no expression."""
    if expression.get("type") == "VALUE_CONSTANT":
        return expression["value"]["type"]
    return expression.get("return_type", {})


def _id_of(expression: Node) -> str:
    return _type_of(expression).get("id", "")


def _has_floats(expression: Node) -> bool:
    return any(part.get("id") in FLOATS for part in nodes_of(_type_of(expression)))


def _places(expression: Node) -> list[int]:
    """Return the places of each DECIMAL in an expression's type, the most first. For a number in
    quotes, such as '1.250', return the places that it needs, which are 2."""
    if expression.get("type") == "VALUE_CONSTANT" and _id_of(expression) == "VARCHAR":
        _, _, fraction = str(expression["value"].get("value")).partition(".")
        return [len(fraction.rstrip("0"))]
    decimals = (part for part in nodes_of(_type_of(expression)) if part.get("id") == "DECIMAL")
    details: list[Node] = [each.get("type_info") or {} for each in decimals]
    return sorted((each.get("scale", 0) for each in details), reverse=True)
