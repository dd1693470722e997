"""Writes a statement's result as JSON, CSV or Parquet.

DuckDB turns each value into a string for the first two, so no number passes through a float. In
CSV, a string that a spreadsheet would run as a formula gets an apostrophe in front.
"""

import csv
import importlib
import io
import json
import re
from collections.abc import Iterator
from decimal import Decimal
from typing import IO, Any

import msgspec
from duckdb import DuckDBPyRelation

from ...actors.protocol.plain_text import json_for_terminals
from .runner import Column

BATCH_ROWS = 16_384
NUMBER = re.compile(r"U?(TINY|SMALL|BIG|HUGE)INT|U?INTEGER|BIGNUM|FLOAT|DOUBLE|DECIMAL\([\d, ]*\)")
NESTED = re.compile(r"(STRUCT|MAP|UNION|TUPLE)\b.*|.*\]|JSON|VARIANT", re.DOTALL)
FORMULA = re.compile(r"[\t\r\n]|\s*[=+\-@\uff1d\uff0b\uff0d\uff20]")
"""Also the full-width signs, which some spreadsheets take for the ASCII ones."""
ENCODER = msgspec.json.Encoder(decimal_format="number")


def columns_of(relation: DuckDBPyRelation) -> list[Column]:
    """The columns of a result, with distinct names."""
    columns: dict[str, Column] = {}
    for name, kind in zip(relation.columns, map(str, relation.types), strict=True):
        while name in columns:
            name += "_"
        columns[name] = Column(name, kind, NUMBER.fullmatch(kind) is not None)
    return list(columns.values())


def as_strings(relation: DuckDBPyRelation, columns: list[Column]) -> DuckDBPyRelation:
    """The result with each value as a string: nested ones as JSON, bytes in hexadecimal."""
    if all(column.type == "VARCHAR" for column in columns):
        return relation

    def expression(number: int, kind: str) -> str:
        if kind == "BLOB":
            return f"lower(hex(#{number}))"
        return f"to_json(#{number})::varchar" if NESTED.fullmatch(kind) else f"#{number}::varchar"

    return relation.project(", ".join(expression(at, c.type) for at, c in enumerate(columns, 1)))


def rows_of(table: Any) -> Iterator[tuple[str | None, ...]]:
    """The rows of an Arrow table of strings."""
    for batch in table.to_batches(BATCH_ROWS):
        yield from zip(*(column.to_pylist() for column in batch.columns), strict=True)


def write_rows(table: Any, columns: list[Column], output: IO[bytes]) -> None:
    """An array of arrays of strings, for `Result.rows`."""
    output.write(msgspec.json.encode(list(rows_of(table))))


def write_json(table: Any, columns: list[Column], output: IO[bytes]) -> None:
    """An array with an object for each row, one per line."""
    is_json = [c.is_number or c.type == "BOOLEAN" or NESTED.fullmatch(c.type) for c in columns]
    separator = b"\n"
    output.write(b"[")
    for row in rows_of(table):
        record = {
            column.name: _json_value(value) if parse and value is not None else value
            for column, parse, value in zip(columns, is_json, row, strict=True)
        }
        output.write(separator + json_for_terminals(ENCODER.encode(record)))
        separator = b",\n"
    output.write(b"\n]\n")


def _json_value(text: str) -> object:
    """Numbers that JSON lacks, such as nan and inf, stay strings."""
    try:
        return json.loads(text, parse_float=Decimal, parse_constant=str)
    except (ValueError, RecursionError):
        return text


def write_csv(table: Any, columns: list[Column], output: IO[bytes]) -> None:
    """RFC 4180 in UTF-8, with a header. NULL is an empty field."""
    text = io.TextIOWrapper(output, "utf-8", newline="")
    writer = csv.writer(text)
    writer.writerow(_escape_formula(column.name) for column in columns)
    for row in rows_of(table):
        writer.writerow(
            value if column.is_number or value is None else _escape_formula(value)
            for column, value in zip(columns, row, strict=True)
        )
    text.detach()


def _escape_formula(cell: str) -> str:
    return f"'{cell}" if FORMULA.match(cell) else cell


def write_parquet(table: Any, columns: list[Column], output: IO[bytes]) -> None:
    """With the columns' own types."""
    parquet: Any = importlib.import_module("pyarrow.parquet")
    parquet.write_table(table.rename_columns([column.name for column in columns]), output)


WRITERS = {None: write_rows, "json": write_json, "csv": write_csv, "parquet": write_parquet}
