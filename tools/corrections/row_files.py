"""Reads a file of rows for `leftfold set --from`: CSV or JSON, as `leftfold sql` writes them.

The column `key` names the actor, and each other column a *place* in it: a field, or a path into a
field. A column `if PLACE` holds the value that the place must have now, and a column `skip PLACE`
says whether the row leaves it out. In a place, `[item_key]` stands for that column's value.

tools/input_files/ reads the file. The values stay text here: only the cluster knows their types
(actors/machine/requests/cell_values.py).

For example, this row sets `cents` of the actor "alice" to 500, provided that it is 450 now:

    key,cents,if cents
    alice,500,450

`RowFile` matches the names of the columns with the class's fields, and `_header` gives each column
its role. The resulting `_Header` turns each row into a key and its *cells*, one for each place.
`RowFile` also writes rows back in the file's format, for the file of skipped rows.
"""

import json
import re
from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import chain, repeat
from pathlib import Path

import msgspec
from attrs import define, field, frozen

from ...actors.system_messages.operator_requests import CellKind, Columns
from ..input_files.columns import LISTED_MAX, ColumnReader, TableOptions
from ..input_files.csv_table import Cells, Table, csv_line, find_table, plain_name
from ..input_files.json_rows import JsonRows
from ..input_files.notation import label, quoted
from ..input_files.text_file import TableError, TextFile, is_json

KEY, ITEM_KEY, IF, SKIP = "key", "item_key", "if ", "skip "
COLUMN = re.compile(r"((?:if|skip) +)?([^.\[]*)(.*)", re.IGNORECASE | re.DOTALL)
"""The three parts of a column's name: `if` or `skip`, a field, and a path inside the field. In
`if holds[3].cents`, the field is `holds`."""
HEADERS_MAX = 1_000
"""The size of the cache of headers. Each object of a JSON file may have other members, and so
another header.
"""

Describe = Callable[[list[str]], Columns]
"""A function that asks the cluster for the class's fields, and for the kind of value that its key
and each of these places hold."""
Cell = tuple[str, str | None, tuple[str | None] | None]
"""The `Cell` of a request: a place, its new value, and the value that it must have now. The last is
wrapped in a tuple, or None if the row has no such condition. A plain tuple is encoded alike, and
made in a tenth of the time.
"""
Written = Cells | dict[str, str]
"""A row as the file has it."""
Row = tuple[int, str, list[Cell], Written]
"""A row: its line in a CSV file or its position in a JSON file, counted from 1; an actor's key; its
values; and the row as it was written."""


class _Mistake(ValueError):
    """Something is wrong with one row."""


@define
class RowFile:
    """A file whose rows can be read once."""

    path: Path
    options: TableOptions = field(factory=TableOptions)
    is_json: bool = field(default=False, init=False)
    text: TextFile = field(init=False)
    _table: Table = field(init=False)
    _table_header: _Header = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.text = self.options.open(self.path)

    def rows(self, describe: Describe) -> Iterator[Row]:
        """Yield the rows of the file. Raises OperatorError."""
        # The first line that is not blank shows the format. The lines read for that are put back.
        lines, blank_lines = self.text.lines(splits_json=True), 0
        while (first := next(lines, "")).isspace():
            blank_lines += 1
        self.is_json = is_json(first)
        lines = chain(repeat("\n", blank_lines), [first], lines)
        return self._json_rows(lines, describe) if self.is_json else self._csv_rows(lines, describe)

    def where(self, number: int) -> str:
        """A row, as an operator finds it."""
        return f"{self.path}, {'row' if self.is_json else 'line'} {number}"

    def excerpt_start(self) -> str:
        """Return the header for a file of skipped rows (skipped_rows.py), or "" for JSON."""
        if self.is_json:
            return ""
        return csv_line([*self._table.names, *self._added_skips()], self._table.separator)

    def excerpt(self, written: Written, done: Collection[int]) -> str:
        """Return a row in the format of its file, for a file of skipped rows. The cells at the
        positions `done` need no correction any more, so they are marked `skip`.
        """
        if isinstance(written, dict):  # A JSON object, whose values are still JSON text.
            header = _header(tuple(written))
            places = [place for place, _, _ in header.places_in([*written.values()])]
            members = written | {SKIP + places[at]: "true" for at in done}
            pairs = (f"{json.dumps(name)}: {value}" for name, value in members.items())
            return f"{{{', '.join(pairs)}}}\n"
        header, added = self._table_header, self._added_skips()
        names = [*header.names, *added]
        cells = [*written, *[None] * len(added)]
        places = [place for place, _, _ in header.places_in(written)]
        for at in done:
            cells[names.index(SKIP + places[at])] = "true"
        return csv_line(cells, self._table.separator)

    def _added_skips(self) -> list[str]:
        """Return the `skip` columns that a file of skipped rows needs, and this file lacks. With a
        single place it needs none, since a row is then saved whole or not at all."""
        header = self._table_header
        places = [place for place, _, _ in header.places]
        return [SKIP + place for place in places if len(places) > 1 and place not in header.skips]

    def _json_rows(self, lines: Iterator[str], describe: Describe) -> Iterator[Row]:
        fields = describe([]).fields
        headers: dict[tuple[str, ...], _Header] = {}
        for number, (_, members) in enumerate(JsonRows(lines, str(self.path)), 1):
            names = tuple(members)
            try:
                header = headers.get(names)
                if header is None:
                    if len(headers) >= HEADERS_MAX:
                        headers.clear()
                    header = headers[names] = _header(self._spelled(names, fields))
                key, cells = header.row([*members.values()], _json_key)
            except (msgspec.DecodeError, _Mistake) as error:
                raise TableError(f"{self.where(number)}: {error}.") from None
            if header.names != names:
                # `excerpt` expects the class's spelling of the names, and no ignored members.
                pairs = zip(header.names, members.values(), strict=True)
                members = {name: value for name, value in pairs if name}
            yield number, key, cells, members

    def _csv_rows(self, lines: Iterator[str], describe: Describe) -> Iterator[Row]:
        table = find_table(lines, str(self.path), _count_wanted, 2)
        if table is None:
            raise TableError(f"{self.path} is empty.")
        try:
            header = _header(self._spelled(table.names, describe([]).fields))
        except _Mistake as error:
            raise table.error(table.header_line, str(error)) from None
        self._table, self._table_header = table, header
        kinds = header.kinds(describe([place for place, _, _ in header.places]))
        reader = ColumnReader(table, kinds, self.options, header.key)
        for batch in reader.batches():
            if reader.refusals:  # The reader looks for further unreadable columns, and then raises.
                continue
            # The reader yields columns, without the ignored ones. Turn them back into rows.
            ignored = [None] * len(batch.lines)
            columns = (batch.columns.get(at, ignored) for at in range(len(header.names)))
            values_by_row = zip(*columns, strict=True)
            rows = zip(batch.lines, values_by_row, batch.rows, strict=True)
            for line, values, written in rows:
                try:
                    key, cells = header.row(values, _csv_key)
                except _Mistake as error:
                    raise table.error(line, str(error)) from None
                yield line, key, cells, written

    def _spelled(self, names: Sequence[str], fields: list[str]) -> tuple[str, ...]:
        """Return the names of the columns as the actor's class spells them. An ignored column's
        name becomes empty.
        """
        known = [*fields, KEY, f"_{KEY}", ITEM_KEY]
        # A plain name ignores case and punctuation. If two are the same, the first one wins.
        by_plain_name = {plain_name(name): name for name in reversed(known)}
        if not any(plain_name(name) == KEY for name in names):
            found = ", ".join(map(label, names[:20]))
            raise _Mistake(f"it must name the columns, one of them `{KEY}`, but has {found}")
        spelled: list[str] = []
        unknown: list[str] = []
        for name in names:
            match = COLUMN.fullmatch(name)
            assert match is not None
            prefix, written_field, path = match.groups("")
            field_name = (
                written_field
                if written_field in known
                else by_plain_name.get(plain_name(written_field))
            )
            if not name or self.options.ignores(name):
                spelled.append("")
            elif field_name is None:
                unknown.append(name)
            else:
                spelled.append(f"{prefix.strip().lower()} {field_name}{path}".lstrip())
        if unknown:
            raise _Mistake(_describe_unknown(unknown[:LISTED_MAX], fields))
        return tuple(spelled)


def _describe_unknown(names: list[str], fields: list[str]) -> str:
    listed = ", ".join(map(quoted, names))
    options = " ".join(f"--ignore {quoted(name)}" for name in names)
    known = f"there are {', '.join(fields)}"
    if len(names) == 1:
        return f"{listed} is no field; {known}. Rename that column, or leave it out with {options}"
    return (
        f"{listed} are no fields; {known}. Rename those columns, or leave them out with {options}"
    )


def _count_wanted(names: list[str]) -> int:
    """Score a line as a candidate for the header, which has the key and at least one more
    column."""
    return min(2, len(names)) if KEY in map(plain_name, names) else 0


def _csv_key(text: str | None) -> str | None:
    return text


def _json_key(text: str | None) -> str | None:
    if text is None or text == "null":
        return None
    return msgspec.json.decode(text) if text.startswith('"') else text


@frozen
class _Header:
    """What the columns mean, by their positions."""

    names: tuple[str, ...]
    key: int
    """The position of the column `key`."""
    item_key: int | None
    """The position of the column `item_key`, or None if no place refers to it."""
    places: list[tuple[str, int, int | None]]
    """The places, each with the columns of its value and of its expected value."""
    skips: dict[str, int]
    """The column `skip PLACE` of each place that has one."""

    def kinds(self, described: Columns) -> dict[int, CellKind]:
        """The kind of each column that is read."""
        kinds = {at: CellKind.TEXT for at, name in enumerate(self.names) if name}
        kinds[self.key] = described.key
        for (_, column, expected), kind in zip(self.places, described.places, strict=True):
            kinds[column] = kind
            if expected is not None:
                kinds[expected] = kind
        return kinds

    def places_in(self, values: Sequence[str | None]) -> list[tuple[str, int, int | None]]:
        """The places that this row does not skip."""
        if not self.skips:
            return self.places
        return [each for each in self.places if not self._is_skipped(each[0], values)]

    def _is_skipped(self, place: str, values: Sequence[str | None]) -> bool:
        answer = (values[self.skips[place]] or "").lower() if place in self.skips else ""
        if answer not in ("true", "false", "null", ""):
            raise _Mistake(f"`{SKIP}{place}` takes true or false")
        return answer == "true"

    def row(
        self, values: Sequence[str | None], as_key: Callable[[str | None], str | None]
    ) -> tuple[str, list[Cell]]:
        """Return a row's key and cells, given the value of each column. `as_key` decodes a key as
        the file's format writes it."""
        key = as_key(values[self.key])
        item_key = "" if self.item_key is None else as_key(values[self.item_key])
        if key is None or item_key is None:
            raise _Mistake("its key is missing")
        cells: list[Cell] = []
        for place, column, if_column in self.places_in(values):
            if self.item_key is not None:
                item = item_key if _is_array(item_key) else json.dumps(item_key)
                place = place.replace(f"[{ITEM_KEY}]", f"[{item}]")
            condition = None if if_column is None else (values[if_column],)
            cells.append((place, values[column], condition))
        return key, cells


def _is_array(text: str) -> bool:
    """Return whether a key's text is a JSON array. In a place, a tuple is written as JSON, and any
    other key may be in quotes."""
    try:
        msgspec.json.decode(text, type=list[msgspec.Raw])
    except msgspec.DecodeError, RecursionError:
        return False
    return True


def _header(names: tuple[str, ...]) -> _Header:
    """Give each column its role, by its name. A column with an empty name is ignored."""
    columns: dict[str, int] = {}
    for column, name in enumerate(names):
        if name in columns:
            raise _Mistake(f"there are two columns {name}")
        if name:
            columns[name] = column
    # If the actor has a field called `key`, `leftfold sql` calls the actor's key `_key`, and puts
    # it before that field. So the first of these two names is the actor's key.
    key_name = next((name for name in columns if name in (KEY, f"_{KEY}")), KEY)
    key = columns.pop(key_name, None)
    if key is None:
        raise _Mistake(f"there is no column `{KEY}`")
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
    skips = {place: columns[SKIP + place] for place, _, _ in places if SKIP + place in columns}
    return _Header(names, key, item_key, places, skips)
