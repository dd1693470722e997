"""The TIMER_PACE slot, by which logic tells consensus how many timers an entry should fire.

*Logic* is the process that applies committed log entries to the actors. *Consensus* is the process
that runs Raft. The slot travels on the ring `applied`, and has this layout:

applied    any number of (u16 message id | u16 usual count | u16 widest count)
"""

from struct import Struct
from typing import NamedTuple

from ...actors.protocol.time_bodies import Pace
from .slots import HEADER, TIMER_PACE

_COUNTS = Struct("<HHH")


class Paces(NamedTuple):
    """Two paces for the same handlers. A *pace* says how many timers of each message type one entry
    should fire."""

    usual: Pace
    widest: Pace
    """The pace for an entry that has to fire all timers ahead of requests."""


def pack_timer_pace(paces: Paces) -> bytes:
    """Pack the paces that the next entries for timers should have."""
    body = b"".join(_COUNTS.pack(id, count, paces.widest[id]) for id, count in paces.usual.items())
    length = HEADER.size + len(body)
    return HEADER.pack(length, TIMER_PACE, 0) + body + bytes(-length % 8)


def unpack_timer_pace(slot: memoryview) -> Paces:
    """Decode what `pack_timer_pace` has encoded."""
    length, _, _ = HEADER.unpack_from(slot)
    rows = list(_COUNTS.iter_unpack(slot[HEADER.size : length]))
    return Paces({id: usual for id, usual, _ in rows}, {id: widest for id, _, widest in rows})
