"""Sizes the batches of a bulk correction, of which one is in flight at a time.

Other clients wait while the replica works on a batch. How long that takes depends on the values and
on the app's code, so it is measured. The time of the quickest batch so far is taken as the fixed
cost of the network and the disk, and the rest of a batch's time as the replica's work. Batches grow
while that work stays within `WORK_S`, and shrink otherwise.
"""

import math
import time
from collections.abc import Callable, Iterable, Iterator
from typing import TypeVar

T = TypeVar("T")

WORK_S = 0.008
"""The delay that a batch may add to another client's call."""
ROWS_MAX = 200
"""The most rows in a batch of corrections. The gateway's buffer for the audit log has room for that
many records.
"""
QUERY_ROWS_MAX = 1_000
"""The most rows in one query. They share a single record in the audit log."""
BYTES_MAX = 40 * 1024
"""The size limit of a batch's rows, so that they fit in one request."""


def paced(
    rows: Iterable[T],
    bytes_of: Callable[[T], int],
    clock: Callable[[], float] = time.monotonic,
    *,
    limit: int = ROWS_MAX,
) -> Iterator[list[T]]:
    """Yield the rows in batches. The time until the caller asks for the next batch is what is
    measured, so it must finish each batch first.
    """
    rows_max = 1
    quickest_s = math.inf
    batch: list[T] = []
    batch_bytes = 0
    for row in rows:
        row_bytes = bytes_of(row)
        if len(batch) >= rows_max or (batch and batch_bytes + row_bytes > BYTES_MAX):
            began_s = clock()
            yield batch
            took_s = clock() - began_s
            quickest_s = min(quickest_s, took_s)
            if took_s - quickest_s > WORK_S:
                rows_max = max(1, len(batch) * 3 // 4)
            else:
                rows_max = min(limit, len(batch) * 5 // 4 + 1)
            batch = []
            batch_bytes = 0
        batch.append(row)
        batch_bytes += row_bytes
    if batch:
        yield batch
