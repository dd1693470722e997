"""The pace of timers: the body of a TIME entry that says how many of the due timers it fires.

    "timers" | any number of (u16 message id | u16 count)

A count says how many timers of one handler fill the entry. Timers fire in their usual order until the
entry is full, so with counts of 4 and 100, it has room for 2 of the first kind and 50 of the second.
The leader chooses the counts by its clock (runtime/logic/timer_pacing.py), and all replicas follow them.
"""

from struct import Struct

Pace = dict[int, int]
"""Counts by message id. Each is at least 1."""

UNLISTED_COUNT = 4
"""The count of a handler that the pace does not name, since its cost is not known yet."""

_PREFIX = b"timers"
_PART = Struct("<HH")


def encode_pace(pace: Pace) -> bytes:
    """The body of a TIME entry. It never has the 32 bytes of entropy."""
    return _PREFIX + b"".join(_PART.pack(*part) for part in sorted(pace.items()))


def read_pace(body: bytes) -> Pace | None:
    """The pace in the body of a TIME entry, if it is one."""
    parts = body.removeprefix(_PREFIX)
    if not body.startswith(_PREFIX) or len(parts) % _PART.size:
        return None
    return dict(_PART.iter_unpack(parts))
