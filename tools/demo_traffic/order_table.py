"""Order flow from CSV tables, as programs and spreadsheets save them.

The table is read by tools/input_files/, and its cells may also be separated by spaces. Columns may come in
any order, under the names that other programs use, and extra columns are allowed. Rows without letters
or digits, and # comments, are skipped.

The notation of numbers, prices and dates is detected in the first rows and applies to the whole
file. Anything ambiguous or unreadable raises TableError, which names the line and the column. No
order is silently dropped.

`parse_csv` has three steps. `Columns` finds each of the seven COLUMNS in the header.
`RowReader.detect_notation` examines the first rows. `RowReader.action` then converts each row.
"""

import re
import unicodedata
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, islice, pairwise
from typing import Final

import attrs

from ..input_files.csv_table import SEPARATORS, Table, find_table, plain_name
from ..input_files.notation import (
    CellError,
    DateOrder,
    DecimalSign,
    clean,
    date_order,
    decimal_sign,
    label,
    quoted,
)
from ..input_files.text_file import TableError
from . import cell_values as cells
from .action import ACTIONS, COLUMNS, ORDER_TYPES, SIDES, Action, Kind

SAMPLE_ROWS = 2_000
"""How many rows are examined to find the notation."""
UNUSED_SHOWN = 12

ALIASES: Final = {
    "time_ns": (
        "time timestamp ts datetime transacttime sendingtime eventtime tsevent exchangetime "
        "exchtime entrytime ordertime created createdat createdtime submittedat utctime timeutc "
        "receivedat date"
    ),
    "symbol": (
        "ticker instrument instrumentid security securityid stock isin ric product contract sym "
        "symbolname tradingsymbol pair"
    ),
    "order_id": (
        "orderid id oid ordid orderno ordernr ordernumber orderref orderreference "
        "orderreferencenumber clordid clientorderid exchangeorderid"
    ),
    "action": "event eventtype messagetype msgtype message operation type",
    "side": "buysell bs direction buysellindicator bidask orderside",
    "price": "px limitprice orderprice",
    "quantity": "qty size shares volume vol orderqty orderquantity ordersize lots contracts",
}
"""The other names of each column, separated by spaces, in the form that `plain_name` returns. A
column with the exact name takes precedence over these."""
DATE_ORDERS: dict[str, DateOrder] = {"dmy": "dmy", "mdy": "mdy"}

COLUMNS_TEXT = (
    ("time_ns", "nanoseconds since midnight; name it `time` to use 09:30:00.123 or dates"),
    ("symbol", "the order book, such as AAPL"),
    ("order_id", "a number or a string, the same in all rows about one order"),
    ("action", "add, cancel, reduce or market (an order that trades at any price)"),
    ("side", "buy or sell"),
    ("price", "for an add: a decimal (150.33), or an integer in units of 1/10,000 (1503300)"),
    ("quantity", "a whole number of shares; for a reduce, how many to remove"),
)
EXAMPLE = (
    ",".join(COLUMNS),
    "34200000000000,AAPL,1001,add,sell,1503300,200",
    "34200000500000,AAPL,1002,market,buy,0,50",
    "34200001000000,AAPL,1001,reduce,sell,0,100",
    "34200002000000,AAPL,1001,cancel,sell,0,50",
)
FORMAT_HELP = "\n".join(
    (
        "A file of orders names these columns in its first line, in any order:",
        *(f"  {name:9} {text}" for name, text in COLUMNS_TEXT),
        "For example:",
        *(f"  {line}" for line in EXAMPLE),
    )
)
"""What a table of orders looks like, for errors."""


def name_without_unit(name: str) -> str:
    """Return a column's plain name, without a unit in brackets."""
    return plain_name(re.sub(r"[(\[].*", "", name))


def unit_in(name: str) -> str:
    """Return the last word of a column's name, which may be a unit: `price (USD)`, `time_ms`."""
    name = unicodedata.normalize("NFKC", name).casefold().strip(" )]")
    return re.split(r"[ _(\[]", name)[-1]


@attrs.define
class Columns:
    """Where each column is, and in which units."""

    names: list[str]
    indices: dict[str, int] = attrs.field(factory=dict[str, int])
    """The position of each of COLUMNS that was found."""
    order_type: int | None = None
    """The position of a column that tells limit orders from market orders, if there is one."""
    date: int | None = None
    """The position of a separate column for the date, if there is one."""
    conflict: str = ""
    """The error message if two columns could have the same meaning."""

    @classmethod
    def from_header(cls, names: list[str]) -> Columns:
        """Find the columns by the names in a header row."""
        columns = cls(names)
        # `plain` has each name without a unit in brackets, and `bare` also without a unit at its
        # end: "Price_USD" becomes "priceusd", and then "price".
        plain = [name_without_unit(name) for name in names]
        units = {*cells.TIME_UNITS_NS, *cells.PRICE_UNITS, *DATE_ORDERS}
        bare: list[str] = []
        for plain_column, name in zip(plain, names, strict=True):
            unit = unit_in(name)
            bare.append(plain_column.removesuffix(unit) if unit in units else plain_column)
        for column, aliases in ALIASES.items():
            exact = [index for index, name in enumerate(plain) if name == plain_name(column)]
            aliased = [
                index for index, name in enumerate(bare) if name in (column, *aliases.split())
            ]
            if column == "time_ns" and len(aliased) > 1:
                # A date column next to a time column is part of that time.
                aliased = [index for index in aliased if bare[index] != "date"]
            matches = exact or aliased
            if matches:
                columns.indices[column] = matches[0]
            if len(matches) > 1 and not columns.conflict:
                both = " and ".join(quoted(names[index]) for index in matches[:2])
                columns.conflict = (
                    f"{both} could both be {column}: rename the right one to {column}"
                )
        # Look for the two optional columns among those that are left.
        for index, name in enumerate(bare):
            if index in columns.indices.values():
                continue
            if name in ("ordertype", "ordtype"):
                columns.order_type = index
            elif name == "date" and "timens" not in plain:
                columns.date = index
        # Without a column of actions, the order type takes its place.
        if "action" not in columns.indices and columns.order_type is not None:
            columns.indices["action"], columns.order_type = columns.order_type, None
        return columns

    def name(self, column: str) -> str:
        """Return the file's name for one of COLUMNS."""
        return self.names[self.indices[column]]

    def unit(self, column: str) -> str:
        """Return the unit that the file gives in the column's name."""
        return unit_in(self.name(column))

    @property
    def unused(self) -> list[str]:
        """The columns that are not read."""
        used = {*self.indices.values(), self.order_type, self.date}
        return [name for index, name in enumerate(self.names) if name and index not in used]


def parse_csv(
    lines: Iterable[str], name: str = "input", note: Callable[[str], None] = lambda _: None
) -> Iterator[Action]:
    """Yield the actions in the lines of a table. `note` is told what was deliberately skipped."""
    table, columns = find_orders(lines, name)
    if table.title_lines:
        note(f"Skipped a title of {table.title_lines} lines above the header.")
    if columns.unused:
        note(f"Unused columns: {', '.join(map(label, columns.unused))}.")
    # Each row with its line's number. A row is a comment if it is too short and begins with #.
    rows = (
        (number, [cell or "" for cell in row])
        for number, row in table.rows()
        if len(row) >= len(table.names) or not (row[0] or "").startswith("#")
    )
    reader = RowReader(table, columns)
    sample = list(islice(rows, SAMPLE_ROWS))
    reader.detect_notation(sample)
    actions = [action for row in sample if (action := reader.action(*row)) is not None]
    check_order(table, actions)
    yield from actions
    del sample, actions
    for row in rows:
        if (action := reader.action(*row)) is not None:
            yield action


def find_orders(lines: Iterable[str], name: str) -> tuple[Table, Columns]:
    """Find the table and its columns. Raises TableError if a column is missing or ambiguous."""

    def count_wanted(names: list[str]) -> int:
        return len(Columns.from_header(names).indices)

    table = find_table(lines, name, count_wanted, len(COLUMNS), (*SEPARATORS, " "))
    if table is None:
        raise TableError(f"{name} is empty.\n{FORMAT_HELP}")
    header = Columns.from_header(table.names)
    if missing := [column for column in COLUMNS if column not in header.indices]:
        unused = ", ".join(map(label, header.unused[:UNUSED_SHOWN])) if header.indices else ""
        remedy = f": rename one of these: {unused}" if unused else ""
        reason = f"there is no column {', '.join(missing)}{remedy}.\n{FORMAT_HELP}"
        raise table.error(table.header_line, reason)
    if header.conflict:
        raise table.error(table.header_line, header.conflict)
    return table, header


def check_order(table: Table, actions: Sequence[Action]) -> None:
    """Refuse a file that lists the newest order first: its cancels would precede their orders."""
    steps = [later.time_ns - earlier.time_ns for earlier, later in pairwise(actions)]
    steps_back = sum(step < 0 for step in steps)
    ever_advances = any(step > 0 for step in steps)
    if steps_back > 1 and not ever_advances:
        raise table.error(
            table.header_line + 1, "the newest order comes first: sort the rows by time"
        )


@attrs.define
class RowReader:
    """Converts each row to an action."""

    table: Table
    columns: Columns
    sign: DecimalSign | None = None
    """The decimal separator, or None if the first rows do not show it."""
    date_order: DateOrder | None = None
    """Whether dates begin with the day or the month, or None if the first rows do not show it."""
    time_unit_ns: int | None = None
    """The nanoseconds in the unit that the time column's name gives, or None if it gives none."""
    price_unit: int | None = None
    """What a price of 1 stands for, in 1/10,000. None if that is ambiguous, so prices fail."""
    first_price: str = ""
    """The first nonzero price, which error messages quote."""
    symbols: dict[str, str] = attrs.field(factory=dict[str, str])
    """The cleaned symbol for each spelling in the file."""
    by_casefold: dict[str, str] = attrs.field(factory=dict[str, str])
    """The cleaned symbol for each case-folded symbol."""

    def detect_notation(self, rows: list[tuple[int, list[str]]]) -> None:
        """Detect the notation of numbers, prices and dates."""
        indices = self.columns.indices
        texts_by_column = {
            column: [row[index] for _, row in rows if len(row) > index and row[index]]
            for column, index in indices.items()
            if column in ("time_ns", "price", "quantity")
        }
        # The first value that shows a notation decides, here and for the dates below.
        for text in chain(*texts_by_column.values()):
            self.sign = self.sign or decimal_sign(text.strip(cells.CURRENCIES))
        if self.sign is None and self.table.separator == ",":
            self.sign = "."
        date_index = indices["time_ns"] if self.columns.date is None else self.columns.date
        self.date_order = DATE_ORDERS.get(unit_in(self.columns.names[date_index]))
        for text in (row[date_index] for _, row in rows if len(row) > date_index):
            self.date_order = self.date_order or date_order(text)
        self.time_unit_ns = cells.TIME_UNITS_NS.get(self.columns.unit("time_ns"))
        self.price_unit = cells.PRICE_UNITS.get(self.columns.unit("price"))
        if self.price_unit is None:
            self.find_price_unit(texts_by_column["price"])

    def find_price_unit(self, values: list[str]) -> None:
        """Find the unit of the prices, from samples such as these:

        150.33     currency units, if any sample has such decimals
        150.00     currency units, but ambiguous in leftfold's own format
        1503300    1/10,000 in leftfold's own format, and otherwise ambiguous
        """
        with_decimals = [
            text for text in values if "." in text or "," in text if self._fraction(text) != "none"
        ]
        if any(self._fraction(text) == "some" for text in with_decimals):
            self.price_unit = 10_000
        elif re.sub(r"[\W_]+", "", self.columns.name("time_ns")).casefold() == "timens":
            # A column called time_ns suggests leftfold's own format, whose prices are integers in
            # 1/10,000. But 1503300.00 could also be in currency units, so that stays ambiguous.
            self.price_unit = None if with_decimals else 1
        elif with_decimals:
            self.price_unit = 10_000
        self.first_price = next((text for text in values if text not in ("", "0")), "")

    def _fraction(self, text: str) -> str:
        """Classify a price's decimals as "none", "some", or "zeros" if they are all 0."""
        try:
            value = cells.number(text, self.sign)
        except CellError:
            return "none"
        if value != value.to_integral_value():
            return "some"
        return "zeros" if int(value.as_tuple().exponent) < 0 else "none"

    def action(self, number: int, row: list[str]) -> Action | None:
        """Parse the row on line `number`. Returns None for a row without a letter or a digit.

        Plain ASCII integers take a fast path. With fewer than 19 digits, they fit into 63 bits.
        """
        indices = self.columns.indices
        # `column` always names the column that is being parsed, for the error message.
        column = "time_ns"
        try:
            if len(row) < len(self.columns.names):
                row = row + [""] * (len(self.columns.names) - len(row))
            elif len(row) > len(self.columns.names):
                self.table.fitted(number, [*row])  # This raises unless the extra cells are empty.
            time_ns = self.time_ns(row[indices["time_ns"]], row)
            column = "symbol"
            text = row[indices["symbol"]]
            symbol = self.symbols.get(text) or self.symbol(text)
            column = "order_id"
            text = row[indices["order_id"]]
            is_plain_integer = text.isascii() and text.isdigit() and len(text) < 19
            order_id = int(text) if is_plain_integer else cells.order_id(text, self.sign)
            column = "action"
            text = row[indices["action"]]
            kind = ACTIONS.get(text) or cells.action(text)
            if self.columns.order_type is not None and kind == "add":
                column = "order type"
                kind = self.order_type(row[self.columns.order_type])
            column = "side"
            text = row[indices["side"]]
            side = SIDES.get(text) or cells.side(text)
            column = "price"
            price = self.price(row[indices["price"]]) if kind == "add" else 0
            column = "quantity"
            text = row[indices["quantity"]]
            if text.isascii() and text.isdigit() and len(text) < 19 and text != "0":
                quantity = int(text)
            elif kind == "cancel" and text in ("", "0"):
                quantity = 0
            else:
                quantity = cells.whole_number(cells.number(text, self.sign), text, 1)
        except CellError as error:
            if not re.search(r"\w", "".join(row)):
                return None
            name = label(self.columns.name(column)) if column in indices else column
            raise self.table.error(number, str(error), name) from None
        return Action(time_ns, symbol, order_id, kind, side, price, quantity)

    def time_ns(self, text: str, row: list[str]) -> int:
        """Parse a row's time, and add the date if that has a column of its own."""
        if self.time_unit_ns == 1 and text.isascii() and text.isdigit() and len(text) < 19:
            return int(text)
        if not text:
            raise CellError("the time is missing")
        # An error may advise renaming the column to this name with a suffix, as in `time_ms`.
        name = re.sub(r"\W+", "_", self.columns.name("time_ns")).strip("_").casefold()[:20]
        date_index = self.columns.date
        value = cells.time_ns(text, self.sign, self.time_unit_ns, self.date_order, name)
        # A value of a day or more already includes its date.
        if date_index is None or value >= cells.DAY_NS:
            return value
        return value + cells.days(row[date_index], self.date_order, "date") * cells.DAY_NS

    def symbol(self, text: str) -> str:
        """Normalize a symbol. Two spellings that differ only in case are refused."""
        symbol = clean(text)
        if not symbol or not symbol.isprintable():
            raise CellError(f"printable characters, not {quoted(text)}")
        known = self.by_casefold.setdefault(symbol.casefold(), symbol)
        if known != symbol:
            raise CellError(
                f"{quoted(symbol)} was spelled {quoted(known)} earlier: use one spelling"
            )
        self.symbols[text] = symbol
        return symbol

    def order_type(self, text: str) -> Kind:
        """Parse a new order's type, and return "add" for a limit order or else "market"."""
        kind = ORDER_TYPES.get(clean(text).casefold())
        if kind is None:
            raise CellError(f"limit or market, not {quoted(text)}")
        return kind

    def price(self, text: str) -> int:
        """Parse the price of a new order, and return it in 1/10,000."""
        if self.price_unit == 1:
            if text.isascii() and text.isdigit() and 0 < len(text) < 19 and text != "0":
                return int(text)
            if self._fraction(text) == "some":
                raise CellError(
                    f"{quoted(text)} has decimals, but {quoted(self.first_price)} and "
                    "others before it are whole: name the column price_usd, or price_e4 if the "
                    "prices are in ten-thousandths"
                )
        if self.price_unit is None:
            value = cells.number(text, self.sign)
            raise CellError(
                f"{quoted(text)} could mean {value:.2f}, or {value / 10_000:.4f} if it is "
                "in ten-thousandths: name the column price_usd or price_e4"
            )
        return cells.price(text, self.sign, self.price_unit)
