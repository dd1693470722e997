"""Writes the SQL that converts each scalar of a value, however deep in lists, maps and structs.

For example, to write a list of BLOBs in hexadecimal, `x` becomes `list_transform(x, lambda item_0:
lower(hex(item_0)))`. The writers of results use this for the types that their formats lack.
"""

from collections.abc import Callable
from typing import cast

from duckdb.sqltypes import DuckDBPyType

Convert = Callable[[str, DuckDBPyType], str]
"""Takes a scalar's expression and type, and returns the same expression or one that converts it."""


def parts_of(kind: DuckDBPyType) -> list[tuple[str, DuckDBPyType]]:
    """The names and types of a list's item, a map's key and value, or a struct's fields."""
    if kind.id not in ("list", "array", "map", "struct"):
        return []
    children = cast(list[tuple[str, DuckDBPyType]], kind.children)
    return children[:1] if kind.id == "array" else children


def mapped(
    value: str, kind: DuckDBPyType, convert: Convert, depth: int = 0, *, json_keys: bool = False
) -> str:
    """The expression `value` with its scalars converted; unchanged if none of them needs that.

    With `json_keys`, a map's keys that are not scalars become the text of their JSON. `depth` keeps
    the parameters of nested lambdas apart.

    `sources` has an expression that reads each part of the value, and `converted` has the same
    expressions with their conversions. If those differ, the value is put together again from them.
    """
    parts, item = parts_of(kind), f"item_{depth}"
    if not parts:
        return convert(value, kind)
    if kind.id in ("list", "array"):
        sources = [item]
    else:
        whole = item if kind.id == "map" else value
        sources = [f"struct_extract_at({whole}, {at + 1})" for at in range(len(parts))]
    converted = [
        mapped(source, part, convert, depth + 1, json_keys=json_keys)
        for source, (_, part) in zip(sources, parts, strict=True)
    ]
    if json_keys and kind.id == "map":
        _, key_type = parts[0]
        if parts_of(key_type):
            key = _with_strict_floats(sources[0], key_type, convert, depth + 1)
            converted[0] = f"to_json({key})::varchar"
    if converted == sources:
        return value
    if kind.id in ("list", "array"):
        return f"list_transform({value}, lambda {item}: {converted[0]})"
    names = (name.replace('"', '""') for name, _ in parts)
    fields = ", ".join(f'"{name}" := {part}' for name, part in zip(names, converted, strict=True))
    if kind.id == "map":
        entries = f"list_transform(map_entries({value}), lambda {item}: struct_pack({fields}))"
        return f"map_from_entries({entries})"
    return f"(case when {value} is not null then struct_pack({fields}) end)"


def _with_strict_floats(value: str, kind: DuckDBPyType, convert: Convert, depth: int) -> str:
    """Convert a value as `mapped` does, for JSON that becomes a key. DuckDB writes NaN and the
    infinities without quotes, and in a key no writer can repair that."""

    def strict(scalar: str, scalar_kind: DuckDBPyType) -> str:
        if scalar_kind.id not in ("float", "double"):
            return convert(scalar, scalar_kind)
        as_json = f"to_json({scalar})"
        return f"if(isfinite({scalar}), {as_json}, to_json({as_json}::varchar))"

    return mapped(value, kind, strict, depth, json_keys=True)
