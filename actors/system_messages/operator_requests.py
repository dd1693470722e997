"""The system requests of `leftfold call` and `leftfold set`, and of clients that name a caller.

system_requests.py says how such requests travel. A tool first sends what the operator has typed in
a query, which returns encoded values, and then sends those values in a command. So the log holds no
text that a later release would have to parse in exactly the same way.
"""

from enum import StrEnum
from typing import Annotated, NamedTuple

import attrs
from msgspec import Meta

from ..message import Command
from ..post import EncodedCommand, Uint16
from .system_requests import Count, Done, StreamPosition, Uint32, added, system_message

NAME_MAX, REASON_MAX = 64, 200
Caller = Annotated[str, Meta(max_length=256)]
Step = str | tuple[bytes]
"""One step of a path: the name of a field, or an encoded key or index."""


# Calls for a caller other than the session's. The reply is that of the application's message.


@system_message(100, since=8, role="gateway")
class AskAs(Command[None]):
    """Run a command as if a session of this caller had sent it."""

    caller: Caller
    command: EncodedCommand


@system_message(101, since=8, role="gateway")
class QueryAs(Command[None]):
    """A query: run one of the application's queries as if a session of this caller had sent it."""

    caller: Caller
    command: EncodedCommand


# An operator's changes


@attrs.frozen
class Attribution:
    """Who does what, and why. It is a request's first field, since the audit log gets only the
    start of each request."""

    action: str
    """The action, such as `set Account`, `call Account.refund` or `job Account.refund`. The machine
    checks it against the request."""
    by: Annotated[str, Meta(max_length=NAME_MAX)]
    reason: Annotated[str, Meta(max_length=REASON_MAX)]


@system_message(102, since=8)
class CallAsOperator(Command[None]):
    """Run a command, which may be internal. The reply is that of the command."""

    attribution: Attribution
    caller: Caller
    command: EncodedCommand


@attrs.define
class Change:
    """A new value for one location in an actor. The class is not frozen: each row of a file makes
    an instance, which would then take three times as long."""

    path: list[Step]
    expected: bytes
    """A digest of the value that the location must still have, or empty for a key that must be
    missing."""
    value: bytes | None
    """The new value, encoded as a list of one item. None removes the item at this location."""


OUT_OF_TURN = "the source is not at the row before this one"


class RowProgress(NamedTuple):
    """The rows of a file of corrections that a request consumes. The cluster tracks the file as a
    *source* (machine_state/streams.py). The source advances to `position`, but only if it is at
    `previous`, so no row is applied twice."""

    source: str
    previous: StreamPosition
    position: StreamPosition
    checksum: Uint32
    """The checksum of the last of these rows. It shows if another file takes over the source's
    name."""
    digest: Count
    """The running hash of all rows that the source has consumed, including these."""
    rows: Uint32
    skipped: Uint32
    """How many of these rows are left undone."""


@system_message(103, since=8)
class Correct(Command[Done]):
    """Make all of these changes in one transaction, or none."""

    attribution: Attribution
    changes: list[Change]
    key: bytes
    type_id: Uint16
    progress: RowProgress | None = added(since=16, default=None, repr=False)
    """The progress through a file, if this request is one of its rows. The row is consumed even if
    its changes fail."""


@system_message(183, since=16)
class PassRows(Command[Done]):
    """Consume rows of a file that change nothing."""

    progress: RowProgress


# Conversions from text, and back.


@system_message()
class PreparedCall:
    command: EncodedCommand | None
    """The encoded command, or None if the words name no method."""
    method: str
    """The method's name. If `command` is None, this is instead the name of the class that the words
    name, if any."""
    is_query: bool = False
    is_internal: bool = False
    unbuilt_arguments: list[str] | None = None
    """The arguments as typed, if the sender has to build them. The command's body is then empty."""


@system_message(104, since=8)
class PrepareCall(Command[PreparedCall]):
    """A query: encode `CLASS KEY METHOD ARGUMENT...` or `FUNCTION ARGUMENT...`."""

    words: list[str]
    has_key: bool = True
    """Whether the words include a key. They do not for a job."""
    builds_models: bool = False
    """Whether the sender builds the arguments of a method that takes a pydantic class. A validator
    may be slow, or draw a salt, so it does not belong in the logic process. `leftfold call` always
    sets this field, but the tools of 0.12.0 do not send it."""


@system_message()
class Json:
    text: str
    compressed: bytes = b""
    """The text compressed with zlib, if it is too long for an answer. It then replaces `text`."""


@system_message(105, since=8)
class ShowReply(Command[Json]):
    """A query: decode one of the application's replies."""

    message_id: Uint16
    version: Uint16
    body: bytes


@system_message(108, since=8)
class ShowAnswer(Command[Json]):
    """A query: run one of the application's queries, whose answer may be too large for a
    `ShowReply`."""

    command: EncodedCommand


@system_message(109, since=8, role="gateway")
class ShowAnswerAs(Command[Json]):
    """A query: run one of the application's queries for a caller, as `ShowAnswer` does."""

    caller: Caller
    command: EncodedCommand


@attrs.frozen
class MethodRow:
    """A command or a query as an operator sees it."""

    actor: str
    """Empty for a function."""
    name: str
    kind: str
    signature: str
    summary: str


@system_message()
class MethodRows:
    rows: list[MethodRow]
    total: int


@system_message(106, since=8)
class ListMethods(Command[MethodRows]):
    """A query: a page of the methods of one class, or of all."""

    actor: str
    skip: Count = 0


@attrs.frozen
class ChangeRow:
    """A change as an operator sees it. The values are JSON, or None where there is no value."""

    place: str
    before: str | None
    after: str | None


@system_message()
class PreparedCorrection:
    type_id: int
    key: bytes
    changes: list[Change]
    rows: list[ChangeRow]


@system_message(107, since=8, role="operator")
class PrepareCorrection(Command[PreparedCorrection]):
    """A query: encode assignments such as `holds["h1"].cents=5`, and removals of items."""

    actor: str
    key: str
    assignments: list[str]
    removals: list[str]


# Conversions for the rows of a file.


class CellKind(StrEnum):
    """What a column holds, as far as that decides how a file may spell it."""

    TEXT = "text"
    INTEGER = "integer"
    NUMBER = "number"
    DATE = "date"
    MOMENT = "moment"
    TRUTH = "truth"


@system_message()
class Columns:
    fields: list[str]
    key: CellKind
    places: list[CellKind]


@system_message(184, since=16, role="operator")
class DescribeColumns(Command[Columns]):
    """A query: the fields of a class of actors, and the kinds of its key and of the locations in
    `places`."""

    actor: str
    places: list[str]


class Cell(NamedTuple):
    """A value for one location in an actor, as the file has it. `place` is the path to the
    location. The value None is an empty field of a CSV file."""

    place: str
    value: str | None
    expected: tuple[str | None] | None = None
    """The value that the location must hold now, if the file says so."""


class CellOutcome(StrEnum):
    """What a cell would do to its location in the actor."""

    SET = "set"
    ALREADY_SET = "already_set"
    LEFT_ALONE = "left_alone"
    NO_ACTOR = "no_actor"


class PreparedRow(NamedTuple):
    """The changes for one `Correct`, and the outcome of each cell. A row with an `error` has no
    changes."""

    key: bytes
    changes: list[Change]
    outcomes: list[CellOutcome]
    error: str = ""


@system_message()
class PreparedRows:
    type_id: int
    rows: list[PreparedRow]
    examples: list[tuple[int, CellOutcome, ChangeRow]]
    """The first few cells of each outcome, with the positions of their rows in the request."""


@system_message(120, since=8, role="operator")
class PrepareRows(Command[PreparedRows]):
    """A query: encode the cells that are to be set. A cell without an expected value is set only if
    its location holds the default, unless the request `overwrites`."""

    actor: str
    rows: list[tuple[str, list[Cell]]]
    """The rows, each with its actor's key."""
    is_json: bool
    """Whether the values are JSON, or else fields of a CSV file."""
    overwrites: bool = False
