"""Reads a file of rows for `leftfold set --from`: CSV or JSON, as `leftfold sql` writes them.

The column `key` names the actor, and each other column a place in it. A column `if PLACE` holds the
value that the place must have now. In a place, `[item_key]` stands for that column's value.

A CSV file may have been through a spreadsheet, so other delimiters, UTF-16 and empty rows are read
too. A value that the spreadsheet may have changed is refused. The values stay text here: only the
cluster knows their types (actors/machine/requests/cell_values.py).
"""

import codecs
import csv
import io
import json
import re
import sys
from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

import msgspec
from attrs import frozen

from ...actors.system_messages.operator_requests import Cell
from ...runtime.errors import OperatorError
from ..sql.formulas import unescape_formula

KEY, ITEM_KEY, IF = "key", "item_key", "if "
DELIMITERS = ",;\t|"
EMPTY_STRING = "\ud800"
"""Stands for `""`, which the csv module of Python 3.11 does not tell from an empty field. No decoded
file holds a lone surrogate."""
ROUNDED = re.compile(r"-?\d([.,]\d+)?E\+(1[1-9]|[2-9]\d)")
"""How a spreadsheet saves a number of twelve digits or more."""
GROUPED = re.compile(r"-?[1-9]\d{0,2}\.\d{3}")
"""Where semicolons separate the fields, a point may separate thousands."""


class Row(NamedTuple):
    """The values for one actor."""

    number: int
    """Its line in a CSV file, or its position in a JSON file, from 1."""
    key: str
    cells: list[Cell]


class _Mistake(ValueError):
    """Something is wrong with one row."""


@frozen
class RowFile:
    """A file's content, whose rows are parsed as they are needed."""

    path: Path
    text: str
    is_json: bool

    @classmethod
    def read(cls, path: Path) -> "RowFile":
        """Raises OperatorError."""
        try:
            content = path.read_bytes()
        except OSError as error:
            raise OperatorError(f"Cannot read {path}: {error.strerror}.") from None
        if content.startswith((b"PAR1", b"PK\3\4")):
            raise OperatorError(f"{path} is Parquet or a workbook: save it as JSON or CSV.")
        is_utf_16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
        try:
            text = content.decode("utf-16" if is_utf_16 else "utf-8-sig")
        except UnicodeDecodeError as error:
            line = content.count(b"\n", 0, error.start) + 1
            raise OperatorError(f"{path}, line {line}: save the file as UTF-8.") from None
        return cls(path, text, is_json=re.match(r"\s*[\[{]", text) is not None)

    def rows(self) -> Iterator[Row]:
        """Raises OperatorError."""
        return self._json_rows() if self.is_json else self._csv_rows()

    def where(self, number: int) -> str:
        """A row, as an operator finds it."""
        return f"{self.path}, {'row' if self.is_json else 'line'} {number}"

    def _json_rows(self) -> Iterator[Row]:
        try:
            if re.match(r"\s*\[", self.text):
                objects = msgspec.json.decode(self.text, type=list[msgspec.Raw])
            else:
                objects = msgspec.json.Decoder(msgspec.Raw).decode_lines(self.text)
        except (msgspec.DecodeError, RecursionError) as error:
            raise OperatorError(f"{self.path}: {error}.") from None
        decode = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
        for number, encoded in enumerate(objects, 1):
            try:
                fields = decode(encoded)
                values = [bytes(value).decode() for value in fields.values()]
                yield _header(tuple(fields)).row(number, values, _json_key)
            except (msgspec.DecodeError, _Mistake) as error:
                raise OperatorError(f"{self.where(number)}: {error}.") from None

    def _csv_rows(self) -> Iterator[Row]:
        first_line = re.search(r"[^\r\n]+", self.text)
        if first_line is None:
            raise OperatorError(f"{self.path} is empty.")
        delimiter = max(DELIMITERS, key=first_line[0].count)
        quoted = re.compile(rf'(?<![^{delimiter}\r\n])"(?:[^"]+|"")*+"')
        text = quoted.sub(lambda field: EMPTY_STRING if field[0] == '""' else field[0], self.text)
        csv.field_size_limit(sys.maxsize)
        reader = csv.reader(io.StringIO(text, newline=""), delimiter=delimiter, strict=True)
        header: _Header | None = None
        try:
            for fields in reader:
                values = [_csv_value(field, delimiter) for field in fields]
                if not "".join(fields).replace(EMPTY_STRING, "").strip():
                    continue
                if header is None and fields[0] == "sep=":
                    continue
                if header is None:
                    header = _header(tuple(name or "" for name in values))
                else:
                    yield header.row(reader.line_num, values, lambda key: key)
        except (csv.Error, _Mistake) as error:
            raise OperatorError(f"{self.where(reader.line_num)}: {error}.") from None


def _json_key(text: str | None) -> str | None:
    if text is None or text == "null":
        return None
    return msgspec.json.decode(text) if text.startswith('"') else text


def _csv_value(field: str, delimiter: str) -> str | None:
    if ROUNDED.fullmatch(field):
        raise _Mistake(f"a spreadsheet may have rounded {field}: write all digits, or use JSON")
    if delimiter == ";" and GROUPED.fullmatch(field):
        raise _Mistake(
            f"in a file with semicolons, the point in {field} may separate thousands: if it is a "
            "decimal point, use commas between fields"
        )
    if field == EMPTY_STRING:
        return ""
    return unescape_formula(field) or None


@frozen
class _Header:
    """What the columns mean, by their positions."""

    count: int
    key: int
    item_key: int | None
    places: list[tuple[str, int, int | None]]
    """Each with the columns of its value and of its expected value."""
    unnamed: list[int]

    def row(
        self, number: int, values: Sequence[str | None], as_key: Callable[[str | None], str | None]
    ) -> Row:
        if len(values) != self.count:
            raise _Mistake(f"it has {len(values)} fields, but the header has {self.count}")
        if any(values[column] for column in self.unnamed):
            raise _Mistake("it has a value in a column without a name")
        key = as_key(values[self.key])
        item_key = "" if self.item_key is None else as_key(values[self.item_key])
        if key is None or item_key is None:
            raise _Mistake("its key is missing")
        cells: list[Cell] = []
        for place, column, expected in self.places:
            if self.item_key is not None:
                label = item_key if _is_array(item_key) else json.dumps(item_key)
                place = place.replace(f"[{ITEM_KEY}]", f"[{label}]")
            cells.append(
                Cell(place, values[column], None if expected is None else (values[expected],))
            )
        return Row(number, key, cells)


def _is_array(text: str) -> bool:
    """A tuple is written as JSON in a place, and any other key may be in quotes."""
    try:
        msgspec.json.decode(text, type=list[msgspec.Raw])
    except msgspec.DecodeError:
        return False
    return True


@lru_cache(16)
def _header(names: tuple[str, ...]) -> _Header:
    columns: dict[str, int] = {}
    for column, name in enumerate(names):
        if (
            name != name.strip()
        ):  # Then the values have such spaces too, and would be set with them.
            raise _Mistake(f"remove the spaces around {name.strip()!r}, and around its values")
        if name and columns.setdefault(name, column) != column:
            raise _Mistake(f"there are two columns {name}")
    # SQL's own column comes first, and has an underscore if the actor has a field called `key`.
    key = columns.pop(next((name for name in columns if name in (KEY, f"_{KEY}")), KEY), None)
    if key is None:
        raise _Mistake(
            f"it must name the columns, one of them `{KEY}`, but has {', '.join(columns)}"
        )
    item_key = None
    if any(f"[{ITEM_KEY}]" in name for name in columns):
        if ITEM_KEY not in columns:
            raise _Mistake(f"there is no column `{ITEM_KEY}`")
        item_key = columns.pop(ITEM_KEY)
    places: list[tuple[str, int, int | None]] = []
    for name, column in columns.items():
        if not name.startswith(IF):
            places.append((name, column, columns.get(IF + name)))
        elif name.removeprefix(IF) not in columns:
            raise _Mistake(f"there is a column `{name}`, but no column `{name.removeprefix(IF)}`")
    if not places:
        raise _Mistake("there is no column with values to set")
    unnamed = [column for column, name in enumerate(names) if not name]
    return _Header(len(names), key, item_key, places, unnamed)
