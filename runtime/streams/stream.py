"""The interfaces that exporter and importer need of a stream, and the choice of the class for an
address.

A *sink* is a stream that an exporter writes to, and a *source* is one that an importer reads.

To add a kind of stream, write a file with a class that has the methods of `Sink`, `Source` or both,
and add a line to KINDS. The class raises OperatorError when an operator has to act, and one of its
`errors` when reconnecting may help.
"""

import asyncio
import importlib
import re
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, ClassVar, NamedTuple, Protocol, runtime_checkable
from zlib import crc32

import msgspec

from ...actors.limits import STREAM_NAME_BYTES_MAX
from ...actors.machine_state.streams import SinkEnd
from ..client.service_client import RETRY_S, Outage
from ..errors import OperatorError
from .address import with_environment
from .records import Record

BATCH_MAX = 1_000
"""The maximum records per write, and messages per read. JetStream accepts no more at once."""
TIMEOUT_S = 10.0
STREAM_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.:-]{0,99}")


class Kind(NamedTuple):
    """Where the class for one kind of stream is defined."""

    module: str
    cls: str
    extra: str
    """The extra of leftfold's package that installs the kind's library."""


JETSTREAM = Kind("jetstream", "JetStream", "nats")
REDIS = Kind("redis_stream", "RedisStream", "redis")
POSTGRESQL = Kind("postgresql", "Table", "postgresql")
JSON_LINES = Kind("json_lines", "JsonLines", "")
LINE_SOURCE = Kind("line_source", "LineSource", "")
KINDS = {
    "nats": JETSTREAM,
    "tls": JETSTREAM,
    "redis": REDIS,
    "rediss": REDIS,
    "postgresql": POSTGRESQL,
    "postgres": POSTGRESQL,
    "file": JSON_LINES,
}


class SinkMoved(Exception):
    """The sink does not end where the exporter thought, and nothing was written."""

    def __str__(self) -> str:
        return "its last messages are gone, or another exporter writes to it"


class EndUnknown(Exception):
    """A sink is empty although it once had events, and cannot tell which of them were saved
    elsewhere. The exception's message gives the cause and a remedy."""


class Rotated(Exception):
    """A file has been rotated, or its unfinished last line has been continued. That is routine, and
    the file must be opened again."""


class Unacceptable(Exception):
    """The sink will never take one of the records, and nothing was written."""


class SinkWarning(Exception):
    """A warning for the operator. Nothing was written, and the same write should be tried again."""


class OtherContent(ConnectionError):
    """A source has never had a message at the position that was sought."""

    def __str__(self) -> str:
        return "it has been replaced"


class TooShort(ConnectionError):
    """A source ends before the position that was sought: it has lost its newest messages. The
    exporter that fills it may write them again, so the importer waits."""

    def __init__(self, end: str, position: str) -> None:
        super().__init__(
            f"it ends at {end}, and was imported up to {position}; a new stream needs another --name"
        )


class Message(msgspec.Struct, frozen=True, gc=False):
    """A message of a source. A Struct is made three times as fast as a named tuple."""

    position: str
    data: bytes
    follows_gap: bool = False
    """Whether messages are missing between the previous message and this one."""
    ordinal: int = 0
    """The number of this message in the source, from 1 on, including messages that have expired. It
    is 0 if the positions are consecutive numbers already."""


class Stream(Protocol):
    """A connection that can be opened any number of times."""

    errors: ClassVar[tuple[type[Exception], ...]]
    name: str
    """The stream's kind and name, which stay the same when the server moves."""
    location: str
    """The stream's location, without a password."""

    async def open(self, *, writing: bool) -> None:
        """Connect. For writing, create the stream if it does not exist."""

    async def close(self) -> None:
        """Release what `open` acquired, even if it failed halfway."""


class Sink(Stream, Protocol):
    """A stream that an exporter writes to."""

    async def end(self) -> SinkEnd | None:
        """Return the end of the sink: its last record, or None if it never had one.

        If that record has expired, only what the sink still knows is filled in. The time is then 0,
        and the position is BEFORE_ALL unless the sink uses it as the record's id.
        """

    async def append(self, records: Sequence[Record], after: SinkEnd | None) -> SinkEnd:
        """Write the records durably if the sink ends at `after`, and otherwise raise SinkMoved.
        After a failure, the sink may have the first few records, but never a later one without the
        earlier ones. Raises Unacceptable and SinkWarning."""
        ...


@runtime_checkable
class HasLocks(Protocol):
    """A sink in which others can block an exporter."""

    async def cause_of_delay(self) -> str:
        """Say who blocks the request that is under way, or return "" if that is not known."""
        ...


@runtime_checkable
class Rotates(Protocol):
    """A sink that may be empty because rotation has removed all of its records."""

    def end_after_rotation(self, known: SinkEnd) -> SinkEnd | None:
        """Return where the sink ends, given that it has once reached `known`. Raises EndUnknown."""
        ...


@runtime_checkable
class Notifies(Protocol):
    """A source whose server can say when a message has arrived, so that it need not be polled."""

    async def wait(self, seconds: float) -> None:
        """Wait until there may be more messages, for at most `seconds`, after a `read` that found
        none."""


class Source(Stream, Protocol):
    """A stream that an importer reads. Each message has a *position*, such as its number."""

    lost_end: str
    """The position of the source's newest message, if the last `read` found nothing because all
    unread messages have expired. Otherwise it is ""."""

    async def check_retention(self, *, accept_gap: bool) -> str:
        """Raise OperatorError if the stream's settings rule out an import. Return a warning if they
        let messages expire."""
        ...

    async def seek(self, position: str, ordinal: int) -> bytes | None:
        """Seek past the message with this position and ordinal, or to the start for "".

        Returns that message, or None if it has expired. Raises TooShort and OtherContent.
        """

    async def read(self, *, to_end: bool) -> list[Message]:
        """Return the next messages, or none if there are none now. `to_end` says that nobody is
        writing to the source any more."""
        ...


def stream_at(address: str, name: str, *, readable: bool = False, for_posts: bool = False) -> Any:
    """Return the stream of this name at a server's URL, or the file at a path, without opening it.

    The result is a source if `readable` is set, and otherwise a sink. A sink `for_posts` carries
    commands to another cluster, so it must be of a kind that an importer can read too.
    """
    address = with_environment(address)
    # An address with credentials but no scheme must not be taken for a path, which errors quote.
    if "://" not in address and re.search(r"password\s*=|^[^/]*:.*@", address):
        raise OperatorError(
            "Write the server as a URL that begins with nats://, redis:// or postgresql://."
        )
    if re.fullmatch(r"[\w.-]+:\d+", address):
        raise OperatorError(f"Specify what kind of server {address} is, as in nats://{address}.")
    scheme = address.partition("://")[0] if "://" in address else "file"
    kind = KINDS.get(scheme)
    if kind is None:
        raise OperatorError(
            f"{scheme if scheme.isalnum() else '...'}:// is not a known kind of stream: write "
            "nats://, redis://, postgresql://, or the path of a file."
        )
    if (readable or for_posts) and kind is POSTGRESQL:
        raise OperatorError("Nothing is imported from PostgreSQL: use NATS, Redis or a file.")
    if readable and kind is JSON_LINES:
        kind = LINE_SOURCE
    if scheme != "file" and not STREAM_NAME.fullmatch(name):
        raise OperatorError("Name the stream with --stream: up to 100 letters, digits and `_.:-`.")
    try:
        module = importlib.import_module(f"{__package__}.{kind.module}")
    except ModuleNotFoundError as error:
        raise OperatorError(
            f"{error.name} is not installed: install leftfold with its extra [{kind.extra}]."
        ) from None
    return getattr(module, kind.cls)(address, name)


def short_name(text: str) -> str:
    """Turn a string into a name under which the cluster can track an export or an import. If the
    string is too long, the name is its checksum followed by its end."""
    encoded = text.encode(errors="backslashreplace")
    if len(encoded) <= STREAM_NAME_BYTES_MAX:
        return encoded.decode()
    head = f"{crc32(encoded):08x}..."
    tail_bytes = STREAM_NAME_BYTES_MAX - len(head)
    return head + encoded[-tail_bytes:].decode(errors="ignore")


async def keep_open(
    stream: Stream, outage: Outage, work: Callable[[], Awaitable[None]], *, writing: bool
) -> None:
    """Open the stream and call `work`. After each failure of the stream, open it and call `work`
    again, until that returns."""
    while True:
        try:
            await _open(stream, writing)
            return await work()
        except Rotated:
            failure = None
        except (OSError, SinkMoved, *stream.errors) as error:
            failure = error
        finally:
            await stream.close()
        if failure is None:
            # The pause after a rotation lets the program that does it finish.
            await asyncio.sleep(RETRY_S)
        else:
            await outage.wait(failure)


async def _open(stream: Stream, writing: bool) -> None:
    try:
        async with asyncio.timeout(TIMEOUT_S):
            await stream.open(writing=writing)
    except TimeoutError:
        cause = await stream.cause_of_delay() if isinstance(stream, HasLocks) else ""
        raise TimeoutError(cause or f"it cannot be opened within {TIMEOUT_S:g} s") from None


def number_of(position: str) -> int:
    """Return a position as a number, for a source that numbers its messages from 1 on. The start,
    "", is 0."""
    if position and not position.isdecimal():
        raise OperatorError("A stream of another kind was imported under this name: use --name.")
    return int(position or 0)


def numbers_of(position: str) -> tuple[int, ...]:
    """Return a sort key for a position of any source."""
    return tuple(map(int, position.split("-")))


def foreign_end(sink: Stream) -> OperatorError:
    """Return the error for a sink to which other programs write too."""
    return OperatorError(
        f"{sink.location} ends with a message that no exporter has written: name another --stream."
    )
