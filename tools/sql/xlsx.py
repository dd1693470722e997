"""Writes a statement's result as an Excel workbook, in which no value is changed or run.

Text stays text, whatever it looks like. A cell holds a double, and neither the zone nor the
microseconds of a time. So all times are text too, and so is a column of integers or decimals in
which any has more than 15 digits. The whole column becomes text, since a spreadsheet's sum would
silently skip a single cell of text.
"""

import importlib
import math
import re
from datetime import date
from decimal import Decimal
from itertools import chain
from typing import IO, Any

from attrs import evolve

from ...runtime.errors import OperatorError
from .formats import rows_of
from .runner import Column

ROWS_MAX = 1_048_575
"""The most rows that a sheet holds below the header."""
COLUMNS_MAX = 16_384
CELL_CHARACTERS_MAX = 32_767
DIGITS_MAX = 15
EXPONENT_MAX = 300
DATE = re.compile(r"(?!1900)(19|[2-9]\d)\d\d-\d\d-\d\d")
"""Matches the dates that become date cells. Spreadsheets have no earlier dates, and disagree about
the dates of 1900."""
FLOATS = ("FLOAT", "DOUBLE")
REMEDY = "narrow the result down, or write CSV"


class _Double(float):
    """A float that is written with all its digits. XlsxWriter formats a number with 16 digits, and
    a double may need 17.
    """

    def __format__(self, _: str) -> str:
        return repr(self).upper()


def write_xlsx(table: Any, columns: list[Column], output: IO[bytes]) -> None:
    """Write a table of strings as one sheet. Raises OperatorError if it does not fit."""
    if len(table) > ROWS_MAX or len(columns) > COLUMNS_MAX:
        raise OperatorError(
            f"A sheet holds at most {ROWS_MAX:,} rows and {COLUMNS_MAX:,} columns: {REMEDY}."
        )
    columns = _with_long_numbers_as_text(table, columns)
    options = {"constant_memory": True, "use_zip64": True, "default_date_format": "yyyy-mm-dd"}
    with importlib.import_module("xlsxwriter").Workbook(output, options) as workbook:
        sheet = workbook.add_worksheet()
        sheet.freeze_panes(1, 0)
        header = [column.name for column in columns]
        for row, cells in enumerate(chain([header], rows_of(table))):
            for at, (column, cell) in enumerate(zip(columns, cells, strict=True)):
                if cell is None:
                    continue
                if len(cell) > CELL_CHARACTERS_MAX:
                    raise OperatorError(
                        f"{column.name} has a value of more than {CELL_CHARACTERS_MAX:,} characters, "
                        f"which no cell holds: {REMEDY}."
                    )
                is_header = row == 0
                _write_cell(sheet, row, at, cell if is_header else _value(column, cell))


def _with_long_numbers_as_text(table: Any, columns: list[Column]) -> list[Column]:
    """Return the columns, with `is_number` turned off for each column of integers or decimals that
    has a value which no cell holds exactly."""
    exact_positions = {
        at for at, column in enumerate(columns) if column.is_number and column.type not in FLOATS
    }
    text_positions = set[int]()
    if exact_positions:
        for cells in rows_of(table):
            text_positions.update(
                at for at in exact_positions if not _fits(Decimal(cells[at] or 0))
            )
    return [
        evolve(column, is_number=False) if at in text_positions else column
        for at, column in enumerate(columns)
    ]


def _value(column: Column, cell: str) -> object:
    """Convert a cell's text to the value to write. Infinities and NaN stay text."""
    if column.type in FLOATS:
        return _Double(cell) if math.isfinite(float(cell)) else cell
    if column.is_number:
        number = Decimal(cell)
        return number if number.is_finite() else cell
    if column.type == "BOOLEAN":
        return cell == "true"
    if column.type == "DATE" and DATE.fullmatch(cell):
        return date.fromisoformat(cell)
    return cell


def _fits(number: Decimal) -> bool:
    """Return whether a cell holds this number exactly. Zeros after the 15th digit do no harm."""
    if abs(number.adjusted()) > EXPONENT_MAX:
        return False
    return not any(number.as_tuple().digits[DIGITS_MAX:])


def _write_cell(sheet: Any, row: int, column: int, value: object) -> None:
    if not isinstance(value, str):
        sheet.write(row, column, value)
    elif value.startswith("<r>"):  # XlsxWriter would take it for markup, unless it comes in pieces.
        sheet.write_rich_string(row, column, value[0], value[1], value[2:])
    else:
        sheet.write_string(row, column, value)
