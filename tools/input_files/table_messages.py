"""Turns each row of a CSV file into a message for one command (`leftfold import --command`).

The whole file is converted first, into a temporary file of JSON Lines with the same line numbers. So
an unreadable row is refused before any is applied, and the file may be a pipe. From there on it is an
import like any other, and a dead letter holds its row as a message that can be corrected and retried.

A *dead letter* is an imported message that has failed, and that the cluster keeps for an operator.

The header is read first, and gives each column to the actor's key or to an argument of the command.
Then each batch of rows goes through three stages:

1. columns.py rewrites local notations, such as a decimal comma.
2. Each column is converted to its argument's type: in one call if its cells are ordinary scalars
   (`_converted`), and otherwise cell by cell.
3. The rows are encoded as messages.

A column with a cell that does not fit is *refused*. No more messages are written then, but the
other columns are still checked, so that one error can list all problems.
"""

import os
import tempfile
import weakref
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO, Any, BinaryIO

import msgspec
from attrs import define, field
from msgspec import UNSET, inspect

from ...actors.codec.json_input import alternatives, translated
from ...actors.codec.json_values import to_plain
from ...actors.codec.state_json import to_argument
from ...actors.errors import Rejected
from ...actors.fields.arguments import built_from_plain
from ...actors.fields.constructors import needs_constructors
from ...actors.limits import OUTSIDE_BYTES_MAX
from ...actors.machine.requests.cell_values import cell_readings, kind_of
from ...actors.machine.requests.places import list_hint_of
from ...actors.machine.requests.terminal_queries import first_fitting, key_of
from ...actors.schema.extreme_numbers import REMEDY, extreme_number, is_extreme_for
from ...actors.schema.routes import Route, decode_key
from ...actors.system_messages.operator_requests import CellKind
from ...runtime.errors import OperatorError
from ...runtime.protocol.client_frames import KEY_BYTES_MAX
from ...runtime.streams.line_source import LineSource, stamp_of
from ...runtime.streams.records import MessageReader
from .columns import Batch, ColumnReader, TableOptions, combined
from .csv_table import Table, find_table, plain_name
from .notation import label, quoted
from .text_file import TableError, TextFile

EXAMPLES_MAX = 3
SCALARS = (
    *(inspect.StrType, inspect.IntType, inspect.FloatType, inspect.DecimalType),
    *(inspect.BoolType, inspect.DateType, inspect.DateTimeType),
)
NUMBER_CHARACTERS = frozenset("0123456789.-")
DIGITS_MAX = 18
"""The most digits of an integer. One with more may not fit into 64 bits."""
SHORT_KEY_MAX = KEY_BYTES_MAX // 4
"""A key with this many characters fits, whatever they are."""

Column = Sequence[str | None]
_encode = msgspec.json.Encoder().encode


class _Message(msgspec.Struct, gc=False):
    key: Any
    message: str
    fields: Any


class TableSource(LineSource):
    """The temporary file of messages, as a source for the importer. The cluster identifies it by
    the path of the CSV file and the command's name.
    """

    def __init__(self, path: Path, command: str) -> None:
        super().__init__(str(path))
        self.location = f"{self.location} (for {command})"
        with suppress(OSError):  # Reading it will name the error.
            self.stamp = stamp_of(path)
        self.spool = tempfile.TemporaryFile()  # noqa: SIM115
        weakref.finalize(self, self.spool.close)

    def open_file(self) -> BinaryIO:
        self.spool.flush()
        return os.fdopen(os.dup(self.spool.fileno()), "rb")

    def is_replaced(self) -> bool:
        return False


@define
class TableMessages:
    """The conversion of one file."""

    file: TextFile
    options: TableOptions
    read: MessageReader
    """The importer's function that reads one message. It is used here only to check messages."""
    route: Route
    key_column: str
    named_columns: dict[str, str] = field(factory=dict[str, str])
    """The column of each argument whose column has another name."""
    rows: int = field(default=0, init=False)
    examples: list[tuple[int, str]] = field(factory=list[tuple[int, str]], init=False)
    """The first messages, with their lines."""
    _fields: dict[str, inspect.Field] = field(init=False)
    _table: Table = field(init=False)
    _columns: ColumnReader = field(init=False)
    _key_at: int | None = field(default=None, init=False)
    _argument_at: dict[str, int] = field(factory=dict[str, int], init=False)
    """The position of the column of each argument that has one."""
    _missing: list[TableError] = field(factory=list[TableError], init=False)
    """An error for each required column that the header lacks."""
    _has_unusual_cells: bool = field(default=False, init=False)
    """Whether a column of the current batch had to be converted cell by cell."""

    def write(self, output: IO[bytes], advance: Callable[[int], None]) -> None:
        """Convert every row. `advance` gets the bytes read. Raises TableError."""
        self._read_header()
        arguments_class = msgspec.defstruct("Arguments", [*self._argument_at], gc=False)
        last_line = 0
        for batch in self._columns.batches():
            messages = self._messages(batch, arguments_class)
            if self._columns.refusals:  # The reader raises, once it has looked for more.
                continue
            # Blank lines stand for the lines without a row, so that each message keeps its line's
            # number.
            previous_lines = [last_line, *batch.lines]
            padded = (
                b"\n" * (line - previous - 1) + message
                for previous, line, message in zip(
                    previous_lines, batch.lines, messages, strict=False
                )
            )
            has_gaps = batch.lines[-1] - last_line > len(messages)
            try:
                output.write(b"\n".join(padded if has_gaps else messages) + b"\n")
            except OSError as error:
                raise OperatorError(
                    f"Cannot write a temporary file: {error.strerror}. Set TMPDIR to another folder."
                ) from None
            last_line = batch.lines[-1]
            self.rows += len(messages)
            examples = messages[: EXAMPLES_MAX - len(self.examples)]
            for line, message in zip(batch.lines, examples, strict=False):
                self.examples.append((line, message.decode()))
            advance(self.file.position())

    def column_roles(self) -> dict[str, str]:
        """What each column of the file has become."""
        roles: dict[str, str] = {}
        for at, name in enumerate(self._table.names):
            uses: list[str] = ["the key"] if at == self._key_at else []
            for argument, argument_at in self._argument_at.items():
                if argument_at == at:
                    uses.append(f"argument {argument}")
            if name:
                roles[name] = " and ".join(uses) or "ignored"
        return roles

    def notation(self) -> str:
        """How the file is written."""
        return self._columns.describe()

    # The header

    def _read_header(self) -> None:
        info = inspect.type_info(self.route.message)
        assert isinstance(info, inspect.DataclassType)
        self._fields = {each.name: each for each in info.fields}
        self._check_named_columns()
        self._table = table = self._find_table()
        kinds = self._match_key() | self._match_arguments()
        self._columns = ColumnReader(table, kinds, self.options, self._key_at)
        for at, name in enumerate(table.names):
            if name and at not in kinds and not self.options.ignores(name):
                self._columns.refusals[at] = self._header_error(self._why_unused(name))
        if self._missing:  # This may not be the header at all, so the rows would only add noise.
            raise combined([*self._missing, *self._columns.refusals.values()])

    def _why_unused(self, name: str) -> str:
        """Say why no argument takes this column."""
        leave_out = f"leave it out with --ignore {quoted(name)}"
        for argument, column in self.named_columns.items():
            if plain_name(argument) == plain_name(name):
                return (
                    f"{argument} would be filled twice, by --column from {quoted(column)} and by the "
                    f"column {quoted(name)}: drop that option to use {quoted(name)}, or {leave_out}"
                )
        return (
            f"{self._usage()} has no argument {quoted(name)}: give that column to one with "
            f"--column ARGUMENT={quoted(name)}, or {leave_out}"
        )

    def _check_named_columns(self) -> None:
        for argument in self.named_columns:
            if argument not in self._fields:
                raise OperatorError(
                    f"{self._usage()} has no argument {quoted(argument)}: --column takes "
                    "ARGUMENT=COLUMN, with the argument first."
                )
        if len({*self.named_columns.values()}) < len(self.named_columns):
            raise OperatorError("--column gives one column to two arguments: copy that column.")

    def _find_table(self) -> Table:
        required = [name for name, each in self._fields.items() if each.required]
        needed = [name for name in required if name not in self.named_columns]
        needed += self.named_columns.values()
        if not self.route.actor.is_keyless:
            needed.append(self.key_column)
        # The header is the first line that names all needed columns. If none is needed, it is the
        # first line that names any argument.
        wanted = {*map(plain_name, needed or self._fields)}
        enough = len(wanted) if needed else 1

        def count_wanted(names: list[str]) -> int:
            return len(wanted.intersection(map(plain_name, names)))

        table = find_table(self.file.lines(), str(self.file.path), count_wanted, enough)
        if table is None:
            raise TableError(f"{self.file.path} is empty.")
        return table

    def _match_key(self) -> dict[int, CellKind]:
        if self.route.actor.is_keyless:
            return {}
        self._key_at = self._position_of(self.key_column, self._table.names)
        if self._key_at is None:
            self._note_missing(
                f"there is no column {quoted(self.key_column)}, only {self._names()}: name the "
                "one with the keys with --key"
            )
            return {}
        return {self._key_at: CellKind.INTEGER if self.route.actor.key is int else CellKind.TEXT}

    def _match_arguments(self) -> dict[int, CellKind]:
        """Find the column of each argument, and return the kinds of those columns by position."""
        names = self._table.names
        # The position of the column that --column gives to an argument, or None if it is missing.
        given = {
            argument: self._position_of(column, names)
            for argument, column in self.named_columns.items()
        }
        # The columns that an argument may take by its own name. The others are blanked, which keeps
        # the positions.
        free = [
            "" if self.options.ignores(name) or at in given.values() else name
            for at, name in enumerate(names)
        ]
        kinds: dict[int, CellKind] = {}
        for name, declared in self._fields.items():
            at = given[name] if name in given else self._position_of(name, free)
            if at is not None:
                self._argument_at[name] = at
                if at != self._key_at:
                    kinds[at] = kind_of(declared.type)
            elif name in given:
                column = quoted(self.named_columns[name])
                self._note_missing(f"there is no column {column} for {name}, only {self._names()}")
            elif declared.required:
                self._note_missing(
                    f"{self._usage()} needs a column {name}, but there are only {self._names()}: "
                    f"name its column with --column {name}=COLUMN"
                )
        return kinds

    def _note_missing(self, reason: str) -> None:
        self._missing.append(self._header_error(reason))

    def _position_of(self, wanted: str, names: list[str]) -> int | None:
        """Return the position of the column with this name, or None. Case, spaces and punctuation
        are ignored if no name matches exactly.
        """
        found = [at for at, name in enumerate(names) if name == wanted]
        if not found:
            plain = plain_name(wanted)
            found = [at for at, name in enumerate(names) if name and plain_name(name) == plain]
        if len(found) > 1:
            raise self._header_error(f"there are two columns {wanted}")
        return found[0] if found else None

    def _usage(self) -> str:
        return f"{self.route.message.__name__}({', '.join(self._fields)})"

    def _names(self) -> str:
        return ", ".join(map(label, self._table.names[:20]))

    def _header_error(self, reason: str) -> TableError:
        return self._table.error(self._table.header_line, reason)

    # The rows

    def _messages(self, batch: Batch, arguments_class: Callable[..., object]) -> list[bytes]:
        """Convert a batch of rows to messages, or return [] once a column is refused.
        `arguments_class` is a struct with a field for each argument that has a column.
        """
        self._has_unusual_cells = False
        keys = [None] * len(batch.lines)
        if self._key_at in batch.columns:
            keys = self._keys(batch, self._key_at)
        readable = ((name, at) for name, at in self._argument_at.items() if at in batch.columns)
        value_columns = [self._values(batch, at, name) for name, at in readable]
        if self._columns.refusals:
            return []
        # Turn the columns into rows: `map` takes one value from each column for each struct.
        fields = (
            map(arguments_class, *value_columns)
            if value_columns
            else [arguments_class()] * len(keys)
        )
        names = [self.route.message.__name__] * len(keys)
        messages = [*map(_encode, map(_Message, keys, names, fields))]
        is_large = max(map(len, messages)) > OUTSIDE_BYTES_MAX
        # Where the checks above may not be enough, read each message as the import will.
        if self._has_unusual_cells or is_large or needs_constructors(self.route.message):
            for line, message in zip(batch.lines, messages, strict=True):
                if reason := self.read(message).unreadable:
                    raise self._table.error(line, reason)
        return messages

    def _keys(self, batch: Batch, at: int) -> Sequence[object]:
        actor, cells = self.route.actor, batch.columns[at]
        # Two quick ways come first. A *literal* key is the cell itself, which needs no parsing. And
        # a column of ordinary integers is converted in one call.
        is_literal = actor.key is str and not actor.has_text_keys
        if is_literal and all(cell and len(cell) <= SHORT_KEY_MAX for cell in cells):
            return cells
        if actor.key is int and (keys := _converted(cells, inspect.IntType())):
            return keys

        def key(cell: str | None) -> object:
            if not cell:
                raise Rejected("the key is missing")
            encoded = cell.encode() if is_literal else key_of(actor, cell)
            if len(encoded) > KEY_BYTES_MAX:
                raise Rejected(
                    f"the key has {len(encoded):,} bytes, and {KEY_BYTES_MAX:,} are allowed: shorten "
                    "it, or name another column with --key"
                )
            return decode_key(actor.key, encoded)

        return [*self._each(batch, at, key)]

    def _values(self, batch: Batch, at: int, name: str) -> Sequence[object]:
        """Convert the column at position `at` to values of the argument `name`. At the first cell
        that does not fit, the column is refused.
        """
        argument = self._fields[name]
        if values := _converted(batch.columns[at], argument.type):
            return values
        self._has_unusual_cells = True
        members = alternatives(argument.type)
        # An empty cell means "" if the type has that value, or else None if the type has that.
        # Otherwise the argument is left out (UNSET), and gets its default.
        takes_empty_text = any(map(_may_be_empty_text, members))
        takes_none = any(isinstance(member, inspect.NoneType) for member in members)
        takes_empty_cell = takes_empty_text or takes_none

        def value(cell: str | None) -> object:
            if not cell and not takes_empty_cell:
                if argument.required:
                    raise Rejected("the cell is empty")
                return UNSET
            text = cell
            if not cell and not takes_empty_text:
                text = None
            # The *readings* are what the cell's text may mean, the likeliest first. `first_fitting`
            # takes the first one that has the argument's type.
            readings = cell_readings(text, argument.type, is_json=False)
            # Does the type contain a class whose constructor has to run? The annotation of a list
            # of the type gives the same answer, and `list_hint_of` has that one cached.
            if needs_constructors(list_hint_of(argument.type)):
                return first_fitting(readings, argument.type, name, _checked_as_sent)
            typed = first_fitting(readings, argument.type, name, built_from_plain)
            if is_extreme_for(typed, [(self.route.message, name)]):
                raise Rejected(f"{name} takes no NaN, infinity or extreme Decimal: {REMEDY}")
            return to_argument(typed, argument.type)

        return [*self._each(batch, at, value)]

    def _each(
        self, batch: Batch, at: int, read: Callable[[str | None], object]
    ) -> Iterator[object]:
        """Yield what `read` makes of each cell of a column. If it raises Rejected, refuse the
        column and stop.
        """
        for line, cell in zip(batch.lines, batch.columns[at], strict=True):
            try:
                yield read(cell)
            except Rejected as mistake:
                found = f" (it has {quoted(cell)})" if cell else ""
                self._columns.refuse(at, line, mistake.reason + found)
                return


def _checked_as_sent(plain: object, cls: Any, **options: bool) -> object:
    """Check a cell by calling the constructors of its type, but return the cell unconstructed, in
    the JSON form of messages. The import calls the constructors on that JSON, so a constructed
    value would pass through them twice.
    """
    if reason := extreme_number(built_from_plain(plain, cls, **options)):
        raise ValueError(f"{reason}: {REMEDY}")
    return to_plain(translated(plain, cls, **options))


def _may_be_empty_text(info: inspect.Type) -> bool:
    """Whether the empty string spells a value of this type, which is no union."""
    if isinstance(info, inspect.LiteralType):
        return "" in info.values
    if isinstance(info, inspect.EnumType):
        return any(member.value == "" for member in info.cls)
    return isinstance(info, inspect.StrType | inspect.BytesType)


def _converted(cells: Column, info: inspect.Type) -> list[object] | None:
    """Convert a column of ordinary scalars in one call, or return None if its cells must be read
    one by one.
    """
    members = [each for each in alternatives(info) if not isinstance(each, inspect.NoneType)]
    if len(members) != 1 or type(members[0]) not in SCALARS:
        return None
    if kind_of(info) in (CellKind.INTEGER, CellKind.NUMBER):
        numbers = [*filter(None, cells)]
        is_short = max(map(len, numbers), default=0) <= DIGITS_MAX
        if not is_short or not NUMBER_CHARACTERS.issuperset("".join(numbers)):
            return None
        if "-0" in numbers:  # msgspec would drop its sign.
            return None
    try:
        return msgspec.convert(cells, list_hint_of(info), strict=False)
    except msgspec.ValidationError:
        return None
