"""The TIMER_PACE slot, by which logic tells consensus how many timers an entry should fire.

applied    the body of a TIME entry with that pace (actors/protocol/time_bodies.py)
"""

from ...actors.protocol.time_bodies import Pace, Paced, decode
from .slots import HEADER, TIMER_PACE


def pack_timer_pace(pace: Pace) -> bytes:
    """Pack the pace that the next entries for timers should have."""
    body = Paced(pace).encode()
    length = HEADER.size + len(body)
    return HEADER.pack(length, TIMER_PACE, 0) + body + bytes(-length % 8)


def unpack_timer_pace(slot: memoryview) -> Pace:
    """The inverse of `pack_timer_pace`."""
    length, _, _ = HEADER.unpack_from(slot)
    body = decode(bytes(slot[HEADER.size : length]))
    assert isinstance(body, Paced)
    return body.counts
