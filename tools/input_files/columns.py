"""Rewrites the columns of a table in the notation of `leftfold sql`, given the kind of each.

People and spreadsheets write `1.234,50 €` or `31/12/2026`, and leftfold needs `1234.50` and
`2026-12-31`. A column's *kind* (`CellKind`) says whether it should hold numbers, dates, booleans or
text. Rows are processed in batches. Most columns need no change, which one regular expression over
the whole batch finds out.

A file has one decimal sign, and one order of day and month. An option sets each, or else the first
cell that is unambiguous. That cell decides for its whole batch and all later ones. An ambiguous
cell in an earlier batch is refused, and so is a cell that contradicts the decision. A cell that
does not look like its kind stays as it is, so that the later check of its type reports it.

A column of numbers may have one currency, or a percent sign in every cell. A column with a refused
cell is left out from there on. The rest of the file is still read, so that one error can name all
unreadable columns.

A column is identified by its position in the row, which is called `at` throughout.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from datetime import datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Literal, NamedTuple, TypeVar, cast

from attrs import define, field, frozen

from ...actors.system_messages.operator_requests import CellKind
from . import notation
from .csv_table import SEPARATORS, Cells, Row, Table, plain_name
from .formulas import unescape_formula
from .notation import Ambiguous, CellError, DateOrder, DecimalSign, Percent, label, quoted
from .text_file import LINE_MAX, TableError, TextFile

BATCH_ROWS = 1_000
LISTED_MAX = 50
ROUNDED = re.compile(r"-?\d([.,]\d+)?E\+(0?(1[1-9]|[2-9]\d)|[1-3]\d\d)")
"""How a spreadsheet saves a number of twelve digits or more. LibreOffice pads the exponent."""
TOTALS = re.compile(
    r"(\S+ )?(sub-?)?(totals?|totale|totaal)([\s:(]|$)|(sum|summe|gesamt\w*)([\s:(]|$)",
    re.IGNORECASE,
)
"""How the label of a row of totals begins: Total amount, Grand total, Sum of cents, Gesamtbetrag."""
TRUTHS = {
    **dict.fromkeys(("true", "t", "yes", "y", "1"), "true"),
    **dict.fromkeys(("false", "f", "no", "n", "0"), "false"),
}
NUMBERS = (CellKind.INTEGER, CellKind.NUMBER)
DATES = (CellKind.DATE, CellKind.MOMENT)
PLAIN_INTEGERS = re.compile(r"(?:(?:-?[1-9][0-9]*+|0)\n)*+")
PLAIN_DECIMALS = re.compile(r"(?:-?(?:[1-9][0-9]*+|0)(?:\.[0-9]++)?\n)*+")
PLAIN_DATES = re.compile(r"(?:[0-9]{4}-[0-9]{2}-[0-9]{2}\n)*+")
"""Each of these three matches a whole column that needs no rewriting, with a newline after each
cell.
"""

T = TypeVar("T")
LastRow = Literal["data", "totals"]


@frozen
class TableOptions:
    """What an operator says about a file, where it would be ambiguous."""

    encoding: str = "utf-8"
    decimal_sign: DecimalSign | None = None
    date_order: DateOrder | None = None
    allows_exponents: bool = False
    last_row: LastRow | None = None
    ignored: tuple[str, ...] = ()
    """The names of the columns to leave out."""
    percent: Percent | None = None

    def open(self, path: Path) -> TextFile:
        """The file, in this encoding."""
        remedy = "save the table as CSV, and pass its --encoding, such as cp1252 or utf-16"
        return TextFile(path, self.encoding, remedy)

    def ignores(self, name: str) -> bool:
        """Whether the column with this name is left out."""
        return plain_name(name) in map(plain_name, self.ignored)


class Batch(NamedTuple):
    """Some rows of a table."""

    lines: Sequence[int]
    rows: Sequence[Cells]
    """The rows as the file has them."""
    columns: dict[int, Sequence[str | None]]
    """The rewritten columns, by their positions. Columns without a kind, and refused columns, are
    missing."""


@define
class ColumnReader:
    """Reads the rows of one table."""

    table: Table
    kinds: dict[int, CellKind]
    """The kind of each column, by position. Any other column is left out, and must be empty unless
    it has a name."""
    options: TableOptions
    key_at: int | None = None
    """The position of the key's column, which is never read as an amount."""
    refusals: dict[int, TableError] = field(factory=dict[int, TableError], init=False)
    """Why each refused column cannot be read, by position."""
    _units: dict[int, str] = field(factory=dict[int, str], init=False)
    """The currency or "%" of each column that has shown one, by position."""
    _bare_numbers: dict[int, str] = field(factory=dict[int, str], init=False)
    """The first number other than zero that had no unit, by the position of its column."""
    _sign: DecimalSign | None = field(init=False)
    """The file's decimal sign, or None while it is not known. The same goes for `_order`."""
    _order: DateOrder | None = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._sign = self.options.decimal_sign
        self._order = self.options.date_order

    def batches(self) -> Iterator[Batch]:
        """All rows. Raises TableError, after the last row if columns were refused."""
        try:
            yield from self._batches()
        except TableError as error:
            raise combined([*self.refusals.values(), error]) from None
        if self.refusals:
            raise combined([self.refusals[at] for at in sorted(self.refusals)])

    def refuse(self, at: int, line: int, reason: str) -> None:
        """Note why a column cannot be read, unless that is known."""
        self.refusals.setdefault(at, self.table.error(line, reason, label(self.table.names[at])))

    def _batches(self) -> Iterator[Batch]:
        width = len(self.table.names)
        unnamed = [at for at, name in enumerate(self.table.names) if not name]
        for batch in self._row_batches():
            # `zip(*...)` transposes: (line, cells) to two sequences, and below rows to columns.
            lines, rows = cast(tuple[list[int], list[Cells]], zip(*batch, strict=True))
            if {*map(len, rows)} != {width}:
                rows = [self.table.fitted(line, cells) for line, cells in batch]
            columns: list[Sequence[str | None]] = [*zip(*rows, strict=True)]
            for at in unnamed:
                for line, cell in zip(lines, columns[at], strict=True):
                    if cell:
                        self.refuse(at, line, f"{quoted(cell)} is in a column with no name")
                        break
            # All columns that need rewriting are searched for the notation before any is rewritten,
            # so that a cell in one column can settle an ambiguous cell in another.
            changing = [at for at in self._readable() if not self._is_plain(at, columns[at])]
            for at in self._readable():
                if at not in changing and self.kinds[at] in NUMBERS:
                    self._note_plain_numbers(at, columns[at])
            for at in changing:
                self._learn_notation(self.kinds[at], columns[at])
            for at in changing:
                columns[at] = self._rewritten(at, lines, columns[at])
            yield Batch(lines, rows, {at: columns[at] for at in self._readable()})

    def _readable(self) -> list[int]:
        return [at for at in self.kinds if at not in self.refusals]

    def describe(self) -> str:
        """Describe how the file was read. Call this after reading it."""
        table = self.table
        parts = [f"header in line {table.header_line}", SEPARATORS[table.separator]]
        if self._sign:
            parts.append("decimal point" if self._sign == "." else "decimal comma")
        if self._order:
            parts.append("day first" if self._order == "dmy" else "month first")
        parts += (f"{label(table.names[at])} in {unit}" for at, unit in self._units.items())
        return ", ".join(parts)

    def _row_batches(self) -> Iterator[list[Row]]:
        """Yield the rows in batches, without a final row of totals. A full batch is yielded only
        once another row follows, so that the last row is known to be the last.
        """
        batch: list[Row] = []
        characters_before = 0
        for row in self.table.rows():
            # A batch is limited in characters too, so that long rows do not fill the memory.
            is_large = self.table.characters_read > characters_before + LINE_MAX
            if len(batch) == BATCH_ROWS or (batch and is_large):
                yield batch
                batch, characters_before = [], self.table.characters_read
            batch.append(row)
        if batch and self._are_totals(*batch[-1]):
            batch.pop()
        if batch:
            yield batch

    def _are_totals(self, line: int, cells: Cells) -> bool:
        """Return whether the file's last row holds totals, which only the operator can say. Without
        that option, raise TableError if its first cell or its key looks like a label of totals.
        """
        if self.options.last_row is not None:
            return self.options.last_row == "totals"
        keys = () if self.key_at is None else cells[self.key_at : self.key_at + 1]
        first_filled = next(filter(None, cells))
        for cell in (first_filled, *filter(None, keys)):
            if TOTALS.match(notation.clean(cell)):
                remedy = "pass --last-row totals to leave it out, or else --last-row data"
                raise self.table.error(line, f"{quoted(cell)} may begin a row of totals: {remedy}")
        return False

    def _is_plain(self, at: int, cells: Sequence[str | None]) -> bool:
        """Return whether these cells of a column are certain to need no rewriting."""
        kind = self.kinds[at]
        text = "\n".join([*filter(None, cells), ""])  # Each filled cell, followed by a newline.
        if kind is CellKind.TEXT:
            # Text only matters if it may be a ROUNDED number, or an escaped formula.
            return "E+" not in text and "'" not in text
        if self._units.get(at) == "%":
            return False
        if kind is CellKind.NUMBER and self._sign == ".":
            return PLAIN_DECIMALS.fullmatch(text) is not None
        if kind in NUMBERS:
            return PLAIN_INTEGERS.fullmatch(text) is not None
        return kind is CellKind.DATE and PLAIN_DATES.fullmatch(text) is not None

    def _note_plain_numbers(self, at: int, cells: Sequence[str | None]) -> None:
        """Remember a number without a unit, which a later percentage would contradict."""
        if at in self._bare_numbers:
            return
        for cell in cells:
            if cell and cell.strip("-0."):  # Zero is the same with and without a percent sign.
                self._bare_numbers[at] = cell
                return

    def _learn_notation(self, kind: CellKind, cells: Sequence[str | None]) -> None:
        """Take the file's decimal sign or date order from these cells, if it is not known yet."""
        if kind in NUMBERS and self._sign is None:
            self._sign = _first_shown(_decimal_sign, cells)
        if kind in DATES and self._order is None:
            self._order = _first_shown(notation.date_order, cells)

    def _rewritten(self, at: int, lines: Sequence[int], cells: Sequence[str | None]) -> Cells:
        kind, rewritten = self.kinds[at], Cells()
        for line, cell in zip(lines, cells, strict=True):
            try:
                rewritten.append(cell and self._cell(at, cell))
            except CellError as error:
                reason = str(error)
                if isinstance(error, Ambiguous) and kind in NUMBERS:
                    reason += ": pass --decimal-sign . or --decimal-sign ,"
                elif isinstance(error, Ambiguous):
                    reason += ": pass --date-order dmy or --date-order mdy"
                self.refuse(at, line, reason)
                break
        return rewritten

    def _cell(self, at: int, cell: str) -> str:
        kind = self.kinds[at]
        if ROUNDED.fullmatch(cell) and not self.options.allows_exponents:
            raise CellError(
                f"a spreadsheet may have rounded {cell}: write all digits, or use JSON. If the "
                "value is right, pass --allow-exponents"
            )
        if kind in NUMBERS:
            return self._number(at, cell)
        if kind in DATES:
            return self._moment(kind, cell)
        if kind is CellKind.TRUTH:
            return TRUTHS.get(cell.casefold(), cell)
        return unescape_formula(cell)

    def _number(self, at: int, cell: str) -> str:
        """Rewrite a number as Python writes it, without its unit. Raises CellError."""
        kind, amount = self.kinds[at], notation.amount_in(cell)
        if amount is None:
            return cell
        if at == self.key_at and amount.number != notation.clean(cell):
            return cell  # A key such as `(5)` or `$5` must not be taken for -5 or 5.
        is_fraction = kind is CellKind.NUMBER and "." in cell
        if self._sign is None and is_fraction and self.table.separator == ",":
            # A locale that groups thousands with points would not separate cells with commas.
            self._sign = "."
        plain = notation.plain_number(amount.number, self._sign)
        if amount.unit:
            plain = self._without_unit(at, cell, plain, amount.unit)
        elif Decimal(plain):
            self._bare_numbers.setdefault(at, cell)
        if self._units.get(at) == "%" and at in self._bare_numbers:
            raise CellError(
                f"the column has percentages, but {quoted(self._bare_numbers[at])} has no percent "
                "sign: write one in every cell, or in none"
            )
        if kind is CellKind.INTEGER:
            value = Decimal(plain)
            whole = value.to_integral_value()
            if value == whole:  # As for 12.00 or 1E3.
                return f"{whole:f}"
        return plain

    def _without_unit(self, at: int, cell: str, plain: str, unit: str) -> str:
        """Check that a cell's unit suits its column, and return the value to import. `plain` is the
        cell's number without the unit.
        """
        column_unit = self._units.setdefault(at, unit)
        if unit != column_unit:
            raise CellError(
                f"{quoted(cell)} is not in {column_unit}, as earlier rows are: convert it"
            )
        if unit != "%":
            if self.kinds[at] is CellKind.INTEGER and Decimal(plain):
                raise CellError(
                    f"{quoted(cell)} is an amount of money, but whole numbers may count {unit} or its "
                    "cents: write the number that is meant, without the currency"
                )
            return plain
        if self.options.percent is None:
            raise CellError(
                f"{quoted(cell)} is {notation.as_fraction(plain)} or {plain}: pass --percent "
                "fraction or --percent number"
            )
        return notation.as_fraction(plain) if self.options.percent == "fraction" else plain

    def _moment(self, kind: CellKind, cell: str) -> str:
        """Rewrite a date, with its time of day if it has one, in ISO 8601. Raises CellError."""
        day_text, clock = notation.split_date(cell)
        if not day_text:
            return cell
        day = notation.date_of(day_text, self._order)
        clock, offset_s = notation.split_zone(clock)
        since_midnight_ns = notation.clock_ns(clock, cell) if clock else 0
        if kind is CellKind.DATE and not since_midnight_ns:
            return day.isoformat()
        try:
            zone = None if offset_s is None else timezone(timedelta(seconds=offset_s))
            midnight = datetime.combine(day, time(), zone)
            return (midnight + timedelta(microseconds=since_midnight_ns // 1_000)).isoformat()
        except ValueError, OverflowError:
            raise CellError(f"{quoted(cell)} is not a valid time") from None


def combined(errors: Sequence[TableError]) -> TableError:
    """One error that lists these."""
    if len(errors) == 1:
        return errors[0]
    lines = [f"The file has {len(errors):,} problems:", *map(str, errors[:LISTED_MAX])]
    return TableError("\n".join(lines))


def _decimal_sign(cell: str) -> DecimalSign | None:
    amount = notation.amount_in(cell)
    return None if amount is None else notation.decimal_sign(amount.number)


def _first_shown(shown_by: Callable[[str], T | None], cells: Sequence[str | None]) -> T | None:
    """Return the notation of the first cell in which `shown_by` recognizes one, or None."""
    for cell in cells:
        if cell and (shown := shown_by(cell)):
            return shown
    return None
