"""Replies that do not fit into one answer: the gateway fetches them part by part, with queries.

They are no part of the actor's state. Each replica that carries out the command keeps the rest of
its reply for a while, and the gateway of the leader fetches it there. When the replica restarts, its
gateway and with it the client's connection are gone too.

The first part is in the command's own answer, so it is made at once, on all replicas alike. Those
behind it are made when they are fetched; between two of them others are served.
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
"""A rest that nobody has fetched from for so long is dropped."""
QUERIES = 1 << 62
"""The number of the first query's rest; those of commands are below."""
STEP_BYTES = 64 << 10
"""After work on so many bytes others go first. It is more than an answer holds."""


def in_steps(texts: Iterable[bytes]) -> Iterator[list[bytes]]:
    """These texts, as many at a time as make one step of work."""
    some: list[bytes] = []
    size = 0
    for text in texts:
        some.append(text)
        size += ITEM_BYTES + len(text)
        if size >= STEP_BYTES:
            yield some
            some, size = [], 0
    if some:
        yield some


def slow_reply(parts: Iterator[bytes], items: int, text_bytes: int = 0) -> Reply:
    """The reply that `parts` makes of so many items. What follows its first pause is made later."""
    made: list[bytes] = []
    for part in parts:
        made.append(part)
        if not part:
            return LongReply(chain(made, parts), STEP_BYTES + items * ITEM_BYTES + text_bytes)
    return b"".join(made)


@define(eq=False)
class Rest:
    """What is still to be sent of some replies."""

    replies: Iterator[Reply]
    size: int
    used_ms: int
    parts: Iterator[bytes] = field(factory=lambda: iter(()))
    begun: bytes = b""
    """The reply that is being sent, from `at` on."""
    at: int = 0
    ended: bool = False

    def take(self) -> bytes:
        """The next part; empty if there was a pause, or at the end."""
        taken: list[bytes] = []
        room = PART_BYTES
        while room:
            if self.at < len(self.begun):
                some = self.begun[self.at : self.at + room]
                self.at += len(some)
                room -= len(some)
                taken.append(some)
                continue
            found = next(self.parts, None)
            if found is not None:
                self.begun, self.at = found, 0
                if not found:
                    break
                continue
            reply = next(self.replies, None)
            if reply is None:
                self.ended = True
                break
            self.parts = reply.parts if isinstance(reply, LongReply) else iter((reply,))
        return b"".join(taken)


@define(eq=False)
class Rests:
    """The rests that this process keeps, the oldest first."""

    by_number: dict[int, Rest] = field(factory=dict[int, Rest])
    size: int = 0
    queries: int = QUERIES

    def begin(self, replies: list[Reply], size: int, now_ms: int, number: int) -> tuple[bytes, int]:
        """The first part of these replies, and the number of the rest; 0: that was all.

        Number 0 is for a query, and is replaced by one of its own.
        """
        rest = Rest(iter(replies), size, now_ms)
        part = rest.take()
        if rest.ended:
            return part, 0
        replaced = self.by_number.pop(number, None)  # Of another machine in this process.
        self.size -= replaced.size if replaced else 0
        self.drop(now_ms)
        if not number:
            self.queries += 1
            number = self.queries
        self.by_number[number] = rest
        self.size += size
        return part, number

    def more(self, number: int, now_ms: int) -> tuple[bytes, int] | None:
        """The next part, and the number again, or 0 at the end. None: it was dropped."""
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
        """Make room: drop what is old, and the oldest if there is too much."""
        while self.by_number:
            number, oldest = next(iter(self.by_number.items()))
            is_old = not 0 <= now_ms - oldest.used_ms <= KEPT_MS
            if not is_old and self.size <= KEPT_BYTES_MAX and len(self.by_number) < KEPT_MAX:
                return
            del self.by_number[number]
            self.size -= oldest.size


RESTS = Rests()
