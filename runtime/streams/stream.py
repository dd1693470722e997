"""What exporter and importer need of a stream, and which kind of stream an address names.

To add a kind, write a file with a class that has these methods, and a line in KINDS. The class
raises OperatorError when an operator has to act, and one of its `errors` when reconnecting may
help.

A *sink* is a stream that an exporter writes to, and a *source* is one that an importer reads.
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
    module: str
    cls: str
    extra: str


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
    """A sink is empty, and cannot tell which events were saved. The message has cause and remedy."""


class Rotated(Exception):
    """A file has been rotated or completed, which is routine. It must be opened again."""


class Unacceptable(Exception):
    """The sink will never take one of the records, and nothing was written."""


class SinkWarning(Exception):
    """Something that the operator should know. Nothing was written, and the next attempt goes on."""


class OtherContent(ConnectionError):
    """A source has never had a message at the position that was sought."""

    def __str__(self) -> str:
        return "it has been replaced"


class TooShort(ConnectionError):
    """A source has lost its end, which its exporter may fill again."""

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
    """How many messages the source has had up to this one, if its positions do not show that."""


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
    async def end(self) -> SinkEnd | None:
        """The last record in the sink; None if it never had one.

        If that record has expired, its position is BEFORE_ALL or its time is 0.
        """

    async def append(self, records: Sequence[Record], after: SinkEnd | None) -> SinkEnd:
        """Write the records durably, if the sink ends at `after`; else raise SinkMoved. A failure
        may leave the first of them there, and never a gap. Raises Unacceptable and
        SinkWarning."""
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
        """Where the sink ends, given that it has once reached `known`. Raises EndUnknown."""
        ...


@runtime_checkable
class Notifies(Protocol):
    """A source whose server can say when a message has arrived, so that it need not be polled."""

    async def wait(self, seconds: float) -> None:
        """Wait until there may be more messages, for at most `seconds`, after a `read` that found
        none."""


class Source(Stream, Protocol):
    lost_end: str
    """The last position, if a `read` found nothing because the messages up to there expired
    unread."""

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

    The result is a source if `readable` is set, and otherwise a sink. With `for_posts`, the sink
    must be of a kind that an importer can read too.
    """
    address = with_environment(address)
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
    """Turn a string into the name of a hold or a source. If it is too long, the name is its
    checksum followed by its end."""
    encoded = text.encode(errors="backslashreplace")
    if len(encoded) <= STREAM_NAME_BYTES_MAX:
        return encoded.decode()
    head = f"{crc32(encoded):08x}..."
    return head + encoded[len(head) - STREAM_NAME_BYTES_MAX :].decode(errors="ignore")


async def keep_open(
    stream: Stream, outage: Outage, work: Callable[[], Awaitable[None]], *, writing: bool
) -> None:
    """Open the stream and call `work`, again after each failure of the stream, until it returns."""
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
        # The pause after a rotation lets the program that does it finish.
        await (asyncio.sleep(RETRY_S) if failure is None else outage.wait(failure))


async def _open(stream: Stream, writing: bool) -> None:
    try:
        async with asyncio.timeout(TIMEOUT_S):
            await stream.open(writing=writing)
    except TimeoutError:
        cause = await stream.cause_of_delay() if isinstance(stream, HasLocks) else ""
        raise TimeoutError(cause or f"it cannot be opened within {TIMEOUT_S:g} s") from None


def number_of(position: str) -> int:
    """The position in a source that numbers its messages from 1 on."""
    if position and not position.isdecimal():
        raise OperatorError("A stream of another kind was imported under this name: use --name.")
    return int(position or 0)


def numbers_of(position: str) -> tuple[int, ...]:
    """A sort key for the positions of any source."""
    return tuple(map(int, position.split("-")))


def foreign_end(sink: Stream) -> OperatorError:
    """Return the error for a sink to which other programs write too."""
    return OperatorError(
        f"{sink.location} ends with a message that no exporter has written: name another --stream."
    )
