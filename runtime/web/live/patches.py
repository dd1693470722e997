"""Describes an answer by how it differs from the one before. No I/O.

A patch is a series of steps. Each is a STEP, then the bytes to add; after those, a range of the old
answer is copied. It works on the encoded bytes, so it serves every type, and finds items that have
moved. `patched` in script/leftfold-values.js applies it.

Guarantees: the patch is exact, and the work to find it is bounded. It need not be the shortest.
"""

from struct import Struct

from attrs import define

STEP = Struct("<III")
"""The number of bytes that follow, and the start and the length of the range to copy."""
ANCHOR_BYTES = 32
"""This many equal bytes are taken as the start of a common range."""
NEAR_BYTES = 2_048
"""A search first looks this far beyond the end of the last match."""
SEARCHES_MAX = 2_000
SCANS_MAX = 16
"""How many times the old answer's length all searches that are not near may cover together."""


def patch_between(old: bytes, new: bytes) -> bytes | None:
    """The patch; None if it saves too little."""
    steps: list[bytes] = []
    search = _Search(old, SCANS_MAX * len(old))
    tail = _common_length(old, len(old), new, len(new), -min(len(old), len(new)))
    end = len(new) - tail
    # `new[done:at]` is to be added, and `old[expected:]` probably follows.
    done = at = expected = 0
    for _ in range(SEARCHES_MAX):
        if at + ANCHOR_BYTES > end:
            break
        start = search.find(new[at : at + ANCHOR_BYTES], expected)
        if start < 0:
            at += max(ANCHOR_BYTES // 2, (at - done) // 2)
            continue
        # The old answer has this anchor too. Extend the match in both directions.
        before = _common_length(old, start, new, at, -min(start, at - done))
        length = before + _common_length(old, start, new, at, min(len(old) - start, end - at))
        at, start = at - before, start - before
        steps += STEP.pack(at - done, start, length), new[done:at]
        done = at = at + length
        expected = start + length
    steps += STEP.pack(end - done, len(old) - tail, tail), new[done:end]
    return b"".join(steps) if sum(map(len, steps)) < len(new) * 3 // 4 else None


@define
class _Search:
    old: bytes
    bytes_left: int

    def find(self, anchor: bytes, expected: int) -> int:
        """Where the old answer has these bytes, preferably just after `expected`; else -1."""
        old = self.old
        start = old.find(anchor, expected, expected + NEAR_BYTES)
        if start < 0 < self.bytes_left:
            start = old.find(anchor)
            self.bytes_left -= len(old) if start < 0 else start
        return start


def _common_length(old: bytes, old_at: int, new: bytes, new_at: int, limit: int) -> int:
    """How many bytes are equal from these positions on, or before them if `limit` is negative."""
    # Compare blocks that double in size until one differs, and then blocks that halve.
    view, length, step, is_growing = memoryview(new), 0, ANCHOR_BYTES, True
    while step := min(step, abs(limit) - length):
        offset = length if limit > 0 else -length - step
        if old.startswith(view[new_at + offset : new_at + offset + step], old_at + offset):
            length += step
            step = step * 2 if is_growing else (step + 1) // 2
        else:
            step, is_growing = step // 2, False
    return length
