"""Writes a statement's result as Parquet, with the columns' own types where the format has them.

Parquet's own interval has only milliseconds and no sign, so an INTERVAL becomes Arrow's duration in
microseconds. A note reports each column that gets a type of another kind.

There are two steps. `storable` converts values in SQL, before the rows are fetched. `write_parquet`
then casts the fetched Arrow columns. Both also reach the values inside lists, maps and structs. A
`kind` is always a DuckDB type.
"""

import importlib
from typing import IO, Any

from duckdb import DuckDBPyRelation
from duckdb.sqltypes import DuckDBPyType

from ...runtime.errors import OperatorError
from .nested_types import mapped, parts_of
from .numbers import Array, pa
from .runner import Column

AS_TEXT = frozenset(("bignum", "union", "bit"))
"""Types that Parquet lacks."""
MICROSECONDS = {
    "year": 360 * 86_400 * 10**6,
    "month": 30 * 86_400 * 10**6,
    "day": 86_400 * 10**6,
    "hour": 3_600 * 10**6,
    "minute": 60 * 10**6,
    "microseconds": 1,
}
"""The parts of an INTERVAL; the last includes the seconds. A month has 30 days, as when DuckDB
compares intervals."""


def storable(relation: DuckDBPyRelation) -> DuckDBPyRelation:
    """Return the result with each INTERVAL as a number of microseconds, each UUID as bytes, and the
    types in AS_TEXT as strings. `write_parquet` then gives the first two their Arrow types.
    """
    # `#1` is the first column. `mapped` applies `_storable` to each scalar inside a column.
    values = (mapped(f"#{at}", kind, _storable) for at, kind in enumerate(relation.types, 1))
    return relation.project(", ".join(values))


def _storable(value: str, kind: DuckDBPyType) -> str:
    """Return the SQL that converts the scalar expression `value`."""
    if kind.id == "interval":
        parts = (
            f"datepart('{part}', {value})::hugeint * {size}" for part, size in MICROSECONDS.items()
        )
        return f"({' + '.join(parts)})"
    if kind.id == "uuid":  # DuckDB would give Arrow its text.
        return f"{value}::blob"
    return f"{value}::varchar" if kind.id in AS_TEXT else value


def write_parquet(
    table: Any, columns: list[Column], types: list[DuckDBPyType], output: IO[bytes]
) -> list[str]:
    """Write the table of a `storable` result that had these types; returns the notes."""
    notes: list[str] = []
    arrays: dict[str, Array] = {}
    for column, kind, array in zip(columns, types, table.columns, strict=True):
        scalars = _scalars(kind)
        for lacking in sorted(scalars & AS_TEXT):
            notes.append(f"Parquet has no {lacking.upper()}, so {column.name} holds it as text.")
        # Each of these takes two casts: first to the type in which Arrow stores it, then to its own.
        if "uuid" in scalars:
            for target in (pa.binary(16), pa.uuid()):
                array = array.cast(_replacing("uuid", target, array.type, kind))
        if "interval" in scalars:
            try:
                for target in (pa.int64(), pa.duration("us")):
                    array = array.cast(_replacing("interval", target, array.type, kind))
            except pa.ArrowInvalid:
                notes.append(
                    f"{column.name} holds a duration of more than 292,000 years, so it is written "
                    "as a DECIMAL number of microseconds."
                )
        arrays[column.name] = array
    try:
        importlib.import_module("pyarrow.parquet").write_table(pa.table(arrays), output)
    except pa.ArrowNotImplementedError as error:
        raise OperatorError(f"Parquet cannot hold a column: {error}. Cast it to VARCHAR.") from None
    return notes


def _scalars(kind: DuckDBPyType) -> set[str]:
    """Return the ids of all scalar types in a type, at any depth."""
    return {id for _, part in parts_of(kind) for id in _scalars(part)} or {kind.id}


def _replacing(scalar: str, target: Any, arrow_type: Any, kind: DuckDBPyType) -> Any:
    """Return `arrow_type`, with the Arrow type `target` wherever `kind` has the type `scalar`.

    `arrow_type` and `kind` describe the same column, so they are walked side by side. Only `kind`
    still shows which values were UUIDs or intervals.
    """
    if scalar not in _scalars(kind):
        return arrow_type
    parts = [part for _, part in parts_of(kind)]
    if not parts:
        return target
    if kind.id == "map":
        old_fields = [arrow_type.key_field, arrow_type.item_field]
    else:
        old_fields = [arrow_type.field(at) for at in range(len(parts))]
    fields = [
        field.with_type(_replacing(scalar, target, field.type, part))
        for field, part in zip(old_fields, parts, strict=True)
    ]
    if kind.id == "map":
        return pa.map_(*fields)
    return pa.struct(fields) if kind.id == "struct" else pa.list_(fields[0])
