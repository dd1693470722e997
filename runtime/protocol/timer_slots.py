"""The TIMER_PACE slot, by which logic tells consensus how many timers an entry should fire.

applied    the body of a TIME entry (actors/protocol/timer_pace.py)
"""

from .slots import HEADER, TIMER_PACE


def pack_timer_pace(body: bytes) -> bytes:
    """Pack the body that the next entries for timers should have."""
    length = HEADER.size + len(body)
    return HEADER.pack(length, TIMER_PACE, 0) + body + bytes(-length % 8)


def unpack_timer_pace(slot: memoryview) -> bytes:
    """The inverse of `pack_timer_pace`."""
    length, _, _ = HEADER.unpack_from(slot)
    return bytes(slot[HEADER.size : length])
