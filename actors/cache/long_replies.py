"""Keeps the cache's replies that do not fit into one message. The gateway, which owns the client's
socket, fetches them part by part, with queries.

What is left of such a reply is its *remainder*, and is not a part of the actor's state. Each
replica that executes the command keeps the rest of its reply for a while, and the leader's gateway
fetches it from its own replica. If that replica restarts, its gateway and the client's connection
are gone too.

The first part is in the command's own reply, so it is built at once and is deterministic. Later
parts are built when they are fetched, and other clients are served in between. A reply's generator
asks for such a *pause* by yielding an empty part.
"""

from collections.abc import Iterable, Iterator
from itertools import chain

from attrs import define, field

from .replies import ITEM_BYTES, LongReply, Reply

PART_BYTES = 48 << 10
"""The size of a part."""
KEPT_BYTES_MAX = 512 << 20
KEPT_MAX = 4_096
KEPT_MS = 60_000
"""A remainder that has not been fetched from for this long is dropped."""
QUERIES = 1 << 62
"""Queries' remainders are numbered from here; those of commands are below."""
STEP_BYTES = 64 << 10
"""The bytes of work between two pauses for other clients. It is more than one answer holds."""


def in_steps(texts: Iterable[bytes]) -> Iterator[list[bytes]]:
    """Split these strings into batches of one step's work each."""
    batch: list[bytes] = []
    size = 0
    for text in texts:
        batch.append(text)
        size += ITEM_BYTES + len(text)
        if size >= STEP_BYTES:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


def slow_reply(parts: Iterator[bytes], items: int, text_bytes: int = 0) -> Reply:
    """Build a reply from `parts`. Everything after its first pause is built later."""
    built: list[bytes] = []
    for part in parts:
        built.append(part)
        if not part:
            return LongReply(chain(built, parts), STEP_BYTES + items * ITEM_BYTES + text_bytes)
    return b"".join(built)


@define(eq=False)
class Rest:
    """The unsent remainder of some replies. `size` is about how much memory it takes, and `used_ms`
    is when it was last fetched from."""

    replies: Iterator[Reply]
    size: int
    used_ms: int
    parts: Iterator[bytes] = field(factory=lambda: iter(()))
    """What is left of the reply that was last taken from `replies`."""
    current: bytes = b""
    """The piece that was last taken from `parts`. Its bytes from `at` on are still unsent."""
    at: int = 0
    ended: bool = False

    def take(self) -> bytes:
        """Return the next part, of up to PART_BYTES. It ends early at a pause or at the end, and
        may then be empty."""
        chunks: list[bytes] = []
        room = PART_BYTES
        while room:
            if self.at < len(self.current):
                chunk = self.current[self.at : self.at + room]
                self.at += len(chunk)
                room -= len(chunk)
                chunks.append(chunk)
                continue
            part = next(self.parts, None)
            if part is not None:
                self.current, self.at = part, 0
                if not part:
                    break
                continue
            reply = next(self.replies, None)
            if reply is None:
                self.ended = True
                break
            self.parts = reply.parts if isinstance(reply, LongReply) else iter((reply,))
        return b"".join(chunks)


@define(eq=False)
class Rests:
    """The remainders that this process keeps, oldest first."""

    by_number: dict[int, Rest] = field(factory=dict[int, Rest])
    size: int = 0
    queries: int = QUERIES
    """The number that was last given to a query's remainder."""

    def begin(self, replies: list[Reply], size: int, now_ms: int, number: int) -> tuple[bytes, int]:
        """Return the first part of these replies, and the number under which the remainder is kept,
        or 0 if there is none.

        A query passes the number 0, and is assigned a new one.
        """
        rest = Rest(iter(replies), size, now_ms)
        part = rest.take()
        if rest.ended:
            return part, 0
        replaced = self.by_number.pop(number, None)  # It belongs to another machine.
        self.size -= replaced.size if replaced else 0
        self.drop(now_ms)
        if not number:
            self.queries += 1
            number = self.queries
        self.by_number[number] = rest
        self.size += size
        return part, number

    def more(self, number: int, now_ms: int) -> tuple[bytes, int] | None:
        """Return the next part, with the remainder's number again, or with 0 at the end. Returns
        None if the remainder was dropped."""
        rest = self.by_number.pop(number, None)
        if rest is None:
            return None
        part = rest.take()
        rest.used_ms = now_ms
        if rest.ended:
            self.size -= rest.size
            return part, 0
        self.by_number[number] = rest
        return part, number

    def drop(self, now_ms: int) -> None:
        """Make room: drop expired remainders, and the oldest ones while over the limits."""
        while self.by_number:
            number, oldest = next(iter(self.by_number.items()))
            # The age can be negative: a command's time may precede that of the last query.
            is_old = now_ms - oldest.used_ms > KEPT_MS
            if not is_old and self.size <= KEPT_BYTES_MAX and len(self.by_number) < KEPT_MAX:
                return
            del self.by_number[number]
            self.size -= oldest.size


RESTS = Rests()
