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
"""The budget for searching the whole old answer, after a nearby search has failed. All such
searches together may cover this many times the answer's length."""


def patch_between(old: bytes, new: bytes) -> bytes | None:
    """Return the patch that turns `old` into `new`, or None if it saves too little.

    The last step copies the tail that both have in common. Before that tail, the loop takes an
    *anchor* of ANCHOR_BYTES from `new`, and looks for it in `old`. Each match becomes one step.
    """
    steps: list[bytes] = []
    search = _Search(old, SCANS_MAX * len(old))
    tail_length = _common_length(old, len(old), new, len(new), -min(len(old), len(new)))
    new_end = len(new) - tail_length
    # The steps so far produce `new[:done]`. No match was found for `new[done:new_at]`, so the next
    # step adds those bytes. The next match is probably at `old[expected:]`.
    done = new_at = expected = 0
    for _ in range(SEARCHES_MAX):
        if new_at + ANCHOR_BYTES > new_end:
            break
        old_at = search.find(new[new_at : new_at + ANCHOR_BYTES], expected)
        if old_at < 0:
            # The longer nothing has matched, the further ahead the next anchor is taken.
            new_at += max(ANCHOR_BYTES // 2, (new_at - done) // 2)
            continue
        # The old answer has this anchor too. Extend the match in both directions.
        backward = _common_length(old, old_at, new, new_at, -min(old_at, new_at - done))
        forward = _common_length(old, old_at, new, new_at, min(len(old) - old_at, new_end - new_at))
        length = backward + forward
        new_at -= backward
        old_at -= backward
        steps += STEP.pack(new_at - done, old_at, length), new[done:new_at]
        new_at += length
        done = new_at
        expected = old_at + length
    steps += STEP.pack(new_end - done, len(old) - tail_length, tail_length), new[done:new_end]
    return b"".join(steps) if sum(map(len, steps)) < len(new) * 3 // 4 else None


@define
class _Search:
    """A search in the old answer, with a budget of bytes for scanning it from its start."""

    old: bytes
    bytes_left: int

    def find(self, anchor: bytes, expected: int) -> int:
        """Where the old answer has these bytes, preferably just after `expected`; else -1."""
        old = self.old
        start = old.find(anchor, expected, expected + NEAR_BYTES)
        if start < 0 and self.bytes_left > 0:
            start = old.find(anchor)
            self.bytes_left -= len(old) if start < 0 else start
        return start


def _common_length(old: bytes, old_at: int, new: bytes, new_at: int, limit: int) -> int:
    """Count the equal bytes from these positions on, or before them if `limit` is negative. The
    count is at most `abs(limit)`."""
    # Compare blocks that double in size until one differs, and then blocks that halve.
    view = memoryview(new)
    length = 0
    step = ANCHOR_BYTES
    is_growing = True
    while step := min(step, abs(limit) - length):
        offset = length if limit > 0 else -length - step
        if old.startswith(view[new_at + offset : new_at + offset + step], old_at + offset):
            length += step
            step = step * 2 if is_growing else (step + 1) // 2
        else:
            step, is_growing = step // 2, False
    return length
