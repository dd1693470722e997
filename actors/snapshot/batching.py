"""Divides many items into batches that are encoded in one call each.

The size of a batch depends only on the items: it starts small, grows, and adapts to the encoded
size of the previous batch; one that became too large is halved. So the same items in the same order
are always divided at the same points: batching is deterministic.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, Protocol, TypeVar

COUNT_FIRST = 256
COUNT_MAX = 4_096
BYTES_TARGET = 256 << 10
BYTES_MAX = 4 * BYTES_TARGET


class Piece(Protocol):
    """A batch of items, encoded."""

    payload: bytes


P = TypeVar("P", bound=Piece)
Column = list[Any]


def cut(columns: Sequence[Iterable[Any]], encode: Callable[..., P]) -> Iterator[P]:
    """The encoded batches, in order. `encode` receives the same number of items from each column.

    A batch is larger than BYTES_MAX only if it is a single item.
    """
    iterators = [iter(column) for column in columns]
    count = COUNT_FIRST
    while (batch := [list(islice(column, count)) for column in iterators])[0]:
        size = 0
        for piece in halved(batch, encode):
            yield piece
            size += len(piece.payload)
        count_for_target = BYTES_TARGET * len(batch[0]) // size
        count = max(1, min(COUNT_MAX, 4 * count, count_for_target))


def halved(batch: list[Column], encode: Callable[..., P]) -> Iterator[P]:
    """One encoded batch, or several if it would be too large."""
    piece = encode(*batch)
    middle = len(batch[0]) // 2
    if len(piece.payload) <= BYTES_MAX or not middle:
        yield piece
        return
    yield from halved([column[:middle] for column in batch], encode)
    yield from halved([column[middle:] for column in batch], encode)
