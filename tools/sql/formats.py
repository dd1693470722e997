"""Writes a statement's result as JSON or CSV.

DuckDB turns each value into a string, so no number passes through a float. In CSV, a string that a
spreadsheet would run as a formula is refused, unless the caller says whether to escape it.

A *marked* Decimal is one that travels as text inside a struct, to keep its decimal places
(stored_places.py). It is shown as an ordinary DECIMAL.
"""

import json
import re
from collections.abc import Callable, Iterable, Iterator
from decimal import Decimal
from functools import partial
from typing import IO, Any

import msgspec
from duckdb import DuckDBPyRelation
from duckdb.sqltypes import DuckDBPyType

from ...actors.codec.json_values import INTEGER_CHARACTERS_MAX
from ...actors.protocol.plain_text import json_for_terminals
from ...runtime.errors import OperatorError
from ..input_files.formulas import escape_formula
from .nested_types import mapped
from .runner import Column
from .stored_places import MARK, MARKED_TYPE, unmarked

BATCH_ROWS = 16_384
NUMBER = re.compile(
    r"U?(TINY|SMALL|BIG|HUGE)INT|U?INTEGER|BIGNUM|FLOAT|DOUBLE|DECIMAL(\([\d, ]*\))?"
)
NESTED = re.compile(r"(STRUCT|MAP|UNION|TUPLE)\b.*|.*\]|JSON|VARIANT", re.DOTALL)
NEEDS_QUOTES = re.compile(r'[",\r\n]|\A(\\\.)?\Z|\A\s|\s\Z')
"""Matches a CSV field that needs quotes. That includes the empty string, which is not NULL, and the
line with which PostgreSQL's COPY ends."""
STRING_OR_NON_FINITE = re.compile(r'"(?:[^"\\]|\\.)*"|(NaN|-?Infinity)')
"""Captures a bare NaN or infinity in JSON. It matches strings only to skip over their contents."""
ENCODER = msgspec.json.Encoder(decimal_format="number")


def columns_of(relation: DuckDBPyRelation) -> list[Column]:
    """The columns of a result, with distinct names."""
    columns: dict[str, Column] = {}
    for name, kind in zip(relation.columns, map(str, relation.types), strict=True):
        while name in columns:
            name += "_"
        shown = kind.replace(MARKED_TYPE, "DECIMAL")
        columns[name] = Column(name, shown, NUMBER.fullmatch(shown) is not None)
    return list(columns.values())


def as_strings(relation: DuckDBPyRelation, columns: list[Column]) -> DuckDBPyRelation:
    """Return the result with each value as a string: nested values as JSON, and bytes in
    hexadecimal.
    """
    if all(column.type == "VARCHAR" for column in columns):
        return relation

    expressions: list[str] = []
    for number, (column, kind) in enumerate(zip(columns, relation.types, strict=True), 1):
        # In DuckDB's SQL, #1 is the first column.
        value = mapped(f"#{number}", kind, _in_hexadecimal, json_keys=True)
        # DECIMALs go through JSON too: a cast writes 0.5 as .5 if the type has no digits before the
        # point.
        as_json = NESTED.fullmatch(column.type) or column.type.startswith("DECIMAL")
        text = f"to_json({value})::varchar" if as_json else f"{value}::varchar"
        expressions.append(unmarked(text) if MARK in str(kind) else text)
    return relation.project(", ".join(expressions))


def _in_hexadecimal(value: str, kind: DuckDBPyType) -> str:
    return f"lower(hex({value}))" if kind.id == "blob" else value


def rows_of(table: Any) -> Iterator[tuple[str | None, ...]]:
    """The rows of an Arrow table of strings."""
    for batch in table.to_batches(BATCH_ROWS):
        yield from zip(*(column.to_pylist() for column in batch.columns), strict=True)


def write_rows(table: Any, columns: list[Column], output: IO[bytes]) -> None:
    """Write a JSON array of arrays of strings, for `Result.rows`."""
    output.write(msgspec.json.encode(list(rows_of(table))))


def write_json(table: Any, columns: list[Column], output: IO[bytes]) -> None:
    """Write a JSON array with an object for each row, one per line."""
    # The text of these columns is JSON already. That of the others becomes a JSON string.
    is_json = [
        column.is_number or column.type == "BOOLEAN" or NESTED.fullmatch(column.type)
        for column in columns
    ]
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
    """Parse DuckDB's text of a value. Numbers that JSON lacks, such as nan and inf, stay
    strings."""
    try:
        return json.loads(text, parse_float=Decimal, parse_int=_integer, parse_constant=str)
    except ValueError, RecursionError:
        return text


def _integer(text: str) -> int | str:
    return int(text) if len(text) <= INTEGER_CHARACTERS_MAX else text


def write_csv(
    table: Any, columns: list[Column], output: IO[bytes], *, escapes_formulas: bool | None = None
) -> None:
    """Write RFC 4180 CSV in UTF-8, with a header. Raises OperatorError at a formula if
    `escapes_formulas` is None.

    NULL is an empty field, and the empty string is quoted. The csv module is not used, because it
    can tell those two apart only by quoting every string.
    """

    def escape(name: str, cell: str) -> str:
        escaped = escape_formula(cell)
        if escapes_formulas is None and escaped != cell:
            raise OperatorError(
                f"A spreadsheet would run a value in {name} as a formula. For a program or a "
                "database, add --no-escape-formulas. For a spreadsheet, use --output FILE.xlsx, or "
                "add --escape-formulas, which puts an apostrophe before such values."
            )
        return escaped if escapes_formulas else cell

    writers = [_cell_writer(column, partial(escape, column.name)) for column in columns]
    output.write(_csv_line(escape("the header", column.name) for column in columns))
    for row in rows_of(table):
        cells = zip(writers, row, strict=True)
        output.write(_csv_line(cell and write(cell) for write, cell in cells))


def _cell_writer(column: Column, escape: Callable[[str], str]) -> Callable[[str], str]:
    if column.type == "VARCHAR" or column.type.startswith("ENUM"):
        return escape
    return _strict_json if NESTED.fullmatch(column.type) else str


def _strict_json(text: str) -> str:
    """Put quotes around NaN and the infinities. DuckDB writes them bare, which JSON parsers
    refuse."""
    if "NaN" not in text and "Infinity" not in text:
        return text
    return STRING_OR_NON_FINITE.sub(lambda match: f'"{match[1]}"' if match[1] else match[0], text)


def _csv_line(cells: Iterable[str | None]) -> bytes:
    return (",".join(map(_csv_field, cells)) + "\r\n").encode()


def _csv_field(cell: str | None) -> str:
    if cell is None:
        return ""
    return '"{}"'.format(cell.replace('"', '""')) if NEEDS_QUOTES.search(cell) else cell
