"""Hides the newest part of a ring from its consumer, by moving the ring's tail back (shm/ring.h).

A step of a process runs in one instant of the simulation, even if it stands for a long time. This is
how its outputs still appear when they are due, and how it overlooks inputs that came after it began.
"""

import contextlib
from struct import Struct

TAIL = Struct("<Q")
TAIL_OFFSET = 128


def tail_of(end):
    return TAIL.unpack_from(end.memory, TAIL_OFFSET)[0]


def show_up_to(end, position):
    """The producer keeps its own position, and its next write shows everything again."""
    TAIL.pack_into(end.memory, TAIL_OFFSET, position)


@contextlib.contextmanager
def shown_up_to(end, position):
    tail = tail_of(end)
    show_up_to(end, position)
    try:
        yield
    finally:
        show_up_to(end, tail)
