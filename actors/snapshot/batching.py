"""Divides many items into batches that are encoded in one call each.

The size of a batch depends only on the items: it starts small, grows, and adapts to the encoded
size of the previous batch; one that became too large is halved. So the same items in the
same order are always divided at the same points: batching is deterministic.

`cut` takes the batches. It divides the first with `doubled`, since nothing is known yet about the
size of the items, and the later ones with `halved`. Both give the same pieces. They differ only in
how they find out that a batch is too large: `halved` encodes all of it, while `doubled` encodes a
sample, whose length it keeps doubling.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, Protocol, TypeVar

COUNT_FIRST = 256
"""The number of items in the first batch."""
COUNT_PROBED = 8
"""Up to this many items of unknown size are encoded without first trying fewer."""
COUNT_MAX = 4_096
BYTES_TARGET = 256 << 10
BYTES_MAX = 4 * BYTES_TARGET


class Piece(Protocol):
    """A batch of items, encoded."""

    payload: bytes


P = TypeVar("P", bound=Piece)
Column = list[Any]


def cut(columns: Sequence[Iterable[Any]], encode: Callable[..., P]) -> Iterator[P]:
    """Divide the items into batches, and yield each one encoded. The items may have several
    *columns*, such as keys and values, and `encode` receives the same number from each.

    A batch is larger than BYTES_MAX only if it is a single item.
    """
    iterators = [iter(column) for column in columns]
    count, divide = COUNT_FIRST, doubled
    while True:
        batch = [list(islice(column, count)) for column in iterators]
        if not batch[0]:
            return
        size = 0
        for piece in divide(batch, encode):
            yield piece
            size += len(piece.payload)
        # Aim the next batch at BYTES_TARGET, but let it grow at most fourfold.
        count_for_target = BYTES_TARGET * len(batch[0]) // size
        count = max(1, min(COUNT_MAX, 4 * count, count_for_target))
        divide = halved


def halved(batch: list[Column], encode: Callable[..., P]) -> Iterator[P]:
    """Yield a batch in one encoded piece, or halve it until each piece is small enough."""
    piece = encode(*batch)
    middle = len(batch[0]) // 2
    if len(piece.payload) <= BYTES_MAX or not middle:
        yield piece
        return
    del piece  # Free its bytes before the halves are encoded.
    yield from halved([column[:middle] for column in batch], encode)
    yield from halved([column[middle:] for column in batch], encode)


def doubled(batch: list[Column], encode: Callable[..., P]) -> Iterator[P]:
    """Yield the pieces that `halved` would, for items of unknown size. If the first few
    are already too large, the whole batch is never encoded: that could take more memory than is
    left."""
    count = len(batch[0])
    if count <= COUNT_PROBED or not _is_too_large(batch, count // 2, encode):
        yield from halved(batch, encode)
        return
    yield from doubled([column[: count // 2] for column in batch], encode)
    yield from doubled([column[count // 2 :] for column in batch], encode)


def _is_too_large(batch: list[Column], count_max: int, encode: Callable[..., P]) -> bool:
    """Whether some of the first `count_max` items are known to exceed BYTES_MAX."""
    # Encode ever more items, but stop once their size suggests that all of them would fit.
    count = COUNT_PROBED // 2
    while True:
        size = len(encode(*(column[:count] for column in batch)).payload)
        if size > BYTES_MAX:
            return True
        all_seem_to_fit = size * count_max < BYTES_MAX * count
        if count == count_max or all_seem_to_fit:
            return False
        count = min(2 * count, count_max)
