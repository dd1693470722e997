"""The pace of timers: the body of a TIME entry that says how many of the due timers it fires.

    optionally ("wait" | u64 ns) | "timers" | any number of (u16 message id | u16 count)

A count says how many timers of one handler fill the entry. Timers fire in their usual order until the
entry is full, so with counts of 4 and 100, it has room for 2 of the first kind and 50 of the second.
The leader chooses the counts by its clock (runtime/logic/timer_pacing.py), and all replicas follow them.

The wait is that of the oldest request in the leader's queue. It delays wills (machine_state/wills.py).
"""

from struct import Struct

Pace = dict[int, int]
"""Counts by message id. Each is at least 1."""

UNLISTED_COUNT = 4
"""The count of a handler that the pace does not name, since its cost is not known yet."""

_PREFIX = b"timers"
_PART = Struct("<HH")
_WAIT_PREFIX = b"wait"
_WAIT = Struct("<4sQ")


def encode_pace(pace: Pace) -> bytes:
    """The body of a TIME entry. It never has the 32 bytes of entropy."""
    return _PREFIX + b"".join(_PART.pack(*part) for part in sorted(pace.items()))


def read_pace(body: bytes) -> Pace | None:
    """The pace in the body of a TIME entry, if it is one."""
    parts = body.removeprefix(_PREFIX)
    if not body.startswith(_PREFIX) or len(parts) % _PART.size:
        return None
    return dict(_PART.iter_unpack(parts))


def with_wait(pace: bytes, wait_ns: int) -> bytes:
    """Add a wait to an encoded pace. The result never has 32 bytes either."""
    return _WAIT.pack(_WAIT_PREFIX, wait_ns) + pace if wait_ns else pace


def split_wait(body: bytes) -> tuple[bytes, int]:
    """The inverse of `with_wait`. Any other body is returned as it is, with a wait of 0."""
    pace = body[_WAIT.size :]
    if not body.startswith(_WAIT_PREFIX) or read_pace(pace) is None:
        return body, 0
    _, wait_ns = _WAIT.unpack_from(body)
    return pace, wait_ns
