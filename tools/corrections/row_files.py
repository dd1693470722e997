"""Reads a file of rows for `leftfold set --from`: CSV or JSON, as `leftfold sql` writes them.

The column `key` names the actor, and each other column a place in it. A column `if PLACE` holds the
value that the place must have now, and a column `skip PLACE` says whether the row leaves it out. In a
place, `[item_key]` stands for that column's value.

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
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

import msgspec
from attrs import frozen

from ...actors.system_messages.operator_requests import Cell
from ...runtime.errors import OperatorError
from ..sql.formulas import unescape_formula

KEY, ITEM_KEY, IF, SKIP = "key", "item_key", "if ", "skip "
DELIMITERS = ",;\t|"
EMPTY_STRING = "\ud800"
"""Stands for `""`, which the csv module of Python 3.11 does not tell from an empty field. No decoded
file holds a lone surrogate."""
ROUNDED = re.compile(r"-?\d([.,]\d+)?E\+(0?(1[1-9]|[2-9]\d)|[1-3]\d\d)")
"""How a spreadsheet saves a number of twelve digits or more. LibreOffice pads the exponent."""
GROUPED = re.compile(r"-?[1-9]\d{0,2}\.\d{3}")
"""Where semicolons separate the fields, a point may separate thousands."""


class Row(NamedTuple):
    """The values for one actor."""

    number: int
    """Its line in a CSV file, or its position in a JSON file, from 1."""
    key: str
    cells: list[Cell]


class _Record(NamedTuple):
    """A row as the file spells it."""

    number: int
    header: "_Header"
    fields: Sequence[str]


class _Mistake(ValueError):
    """Something is wrong with one row."""


@frozen
class RowFile:
    """A file's content, whose rows are parsed as they are needed."""

    path: Path
    text: str
    is_json: bool
    allows_exponents: bool = False

    @classmethod
    def read(cls, path: Path, *, allows_exponents: bool = False) -> "RowFile":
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
        return cls(path, text, re.match(r"\s*[\[{]", text) is not None, allows_exponents)

    def rows(self) -> Iterator[Row]:
        """Raises OperatorError."""
        delimiter = "" if self.is_json else self._delimiter()
        for number, header, fields in self._records():
            try:
                if self.is_json:
                    yield header.row(number, fields, _json_key)
                else:
                    values = [_csv_value(each, delimiter, self.allows_exponents) for each in fields]
                    yield header.row(number, values, lambda key: key)
            except (msgspec.DecodeError, _Mistake) as error:
                raise OperatorError(f"{self.where(number)}: {error}.") from None

    def where(self, number: int) -> str:
        """A row, as an operator finds it."""
        return f"{self.path}, {'row' if self.is_json else 'line'} {number}"

    def excerpt(self, wanted: Mapping[int, Collection[int]]) -> str:
        """A file in the same format, with some of the rows. `wanted` has their numbers, each with the
        positions of the cells that the row should now skip."""
        rows: list[dict[str, str]] = []
        for number, header, fields in self._records():
            if number in wanted:
                row = {name: text for name, text in zip(header.names, fields, strict=True) if name}
                places = [place for place, _, _ in header.places_in(fields)]
                rows.append(row | {SKIP + places[at]: "true" for at in wanted[number]})
        if self.is_json:
            members = ((f"{json.dumps(name)}: {row[name]}" for name in row) for row in rows)
            return "[\n" + ",\n".join(f"{{{', '.join(each)}}}" for each in members) + "\n]\n"
        names, delimiter = [*{name: None for row in rows for name in row}], self._delimiter()
        lines = [names, *([row.get(name, "") for name in names] for row in rows)]
        return "".join(_csv_line(fields, delimiter) for fields in lines)

    def _records(self) -> Iterator[_Record]:
        return self._json_records() if self.is_json else self._csv_records()

    def _json_records(self) -> Iterator[_Record]:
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
                yield _Record(number, _header(tuple(fields)), values)
            except (msgspec.DecodeError, _Mistake) as error:
                raise OperatorError(f"{self.where(number)}: {error}.") from None

    def _delimiter(self) -> str:
        first_line = re.search(r"[^\r\n]+", self.text)
        if first_line is None:
            raise OperatorError(f"{self.path} is empty.")
        return max(DELIMITERS, key=first_line[0].count)

    def _csv_records(self) -> Iterator[_Record]:
        delimiter = self._delimiter()
        quoted = re.compile(rf'(?<![^{delimiter}\r\n])"(?:[^"]+|"")*+"')
        text = quoted.sub(lambda field: EMPTY_STRING if field[0] == '""' else field[0], self.text)
        csv.field_size_limit(sys.maxsize)
        reader = csv.reader(io.StringIO(text, newline=""), delimiter=delimiter, strict=True)
        header: _Header | None = None
        try:
            for fields in reader:
                if not "".join(fields).replace(EMPTY_STRING, "").strip():
                    continue
                if header is not None:
                    yield _Record(reader.line_num, header, fields)
                elif fields[0] != "sep=":
                    names = (_csv_value(each, delimiter, self.allows_exponents) for each in fields)
                    header = _header(tuple(name or "" for name in names))
        except (csv.Error, _Mistake) as error:
            raise OperatorError(f"{self.where(reader.line_num)}: {error}.") from None


def _json_key(text: str | None) -> str | None:
    if text is None or text == "null":
        return None
    return msgspec.json.decode(text) if text.startswith('"') else text


def _csv_line(fields: Sequence[str], delimiter: str) -> str:
    """The csv module would write an empty string as it writes an empty field."""

    def quoted(field: str) -> str:
        if field == EMPTY_STRING:
            return '""'
        needs_quotes = any(each in field for each in (delimiter, '"', "\r", "\n"))
        return '"{}"'.format(field.replace('"', '""')) if needs_quotes else field

    return delimiter.join(map(quoted, fields)) + "\r\n"


def _csv_value(field: str, delimiter: str, allows_exponents: bool) -> str | None:
    if not allows_exponents and ROUNDED.fullmatch(field):
        raise _Mistake(
            f"a spreadsheet may have rounded {field}: write all digits, or use JSON. If the value "
            "is right, pass --allow-exponents"
        )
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

    names: tuple[str, ...]
    key: int
    item_key: int | None
    places: list[tuple[str, int, int | None]]
    """Each with the columns of its value and of its expected value."""
    skips: dict[str, int]
    """The column `skip PLACE` of each place that has one."""
    unnamed: list[int]

    def places_in(self, fields: Sequence[str | None]) -> list[tuple[str, int, int | None]]:
        """The places that this row does not skip."""
        return [each for each in self.places if not self._is_skipped(each[0], fields)]

    def _is_skipped(self, place: str, fields: Sequence[str | None]) -> bool:
        answer = (fields[self.skips[place]] or "").lower() if place in self.skips else ""
        if answer not in ("true", "false", "null", "", EMPTY_STRING):
            raise _Mistake(f"`{SKIP}{place}` takes true or false")
        return answer == "true"

    def row(
        self, number: int, values: Sequence[str | None], as_key: Callable[[str | None], str | None]
    ) -> Row:
        if len(values) != len(self.names):
            raise _Mistake(f"it has {len(values)} fields, but the header has {len(self.names)}")
        if any(values[column] for column in self.unnamed):
            raise _Mistake("it has a value in a column without a name")
        key = as_key(values[self.key])
        item_key = "" if self.item_key is None else as_key(values[self.item_key])
        if key is None or item_key is None:
            raise _Mistake("its key is missing")
        cells: list[Cell] = []
        for place, column, expected in self.places_in(values):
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
        if not name.startswith((IF, SKIP)):
            places.append((name, column, columns.get(IF + name)))
        elif (place := name.partition(" ")[2]) not in columns:
            raise _Mistake(f"there is a column `{name}`, but no column `{place}`")
    if not places:
        raise _Mistake("there is no column with values to set")
    unnamed = [column for column, name in enumerate(names) if not name]
    skips = {place: columns[SKIP + place] for place, _, _ in places if SKIP + place in columns}
    return _Header(names, key, item_key, places, skips, unnamed)
