"""The messages of a replica that forgets old data (runtime/consensus/compaction/forgetting_schedule.py).

*Logic* is the process that applies committed log entries to the actors. The *journal* is the
process that writes the log to disk. A *slot* is one message in a ring, the shared-memory queue
between two processes. A *mark* records how old the data in the state was at one entry, and a
*segment* is one file of the log.
"""

import msgspec
from attrs import evolve

from ...actors.machine_state.forgetting import Forgetting
from .slots import FORGETTING, HEADER, HEADER_BYTES, NEW_SEGMENT, pack_text


def pack_forgetting(forgetting: Forgetting, bytes_max: int) -> bytes:
    """Pack the slot in which logic tells consensus and the journal how far the state has been
    cleared of deleted data.

    If not all marks fit, every other one is left out. That is safe, since it can only make a
    snapshot seem older than it is.
    """
    marks = forgetting.marks
    while True:
        body = msgspec.msgpack.encode(evolve(forgetting, marks=marks))
        if HEADER_BYTES + len(body) <= bytes_max or len(marks) <= 1:
            return pack_text(FORGETTING, 0, body)
        marks = marks[::2]


def unpack_forgetting(slot: memoryview) -> Forgetting:
    """Read a FORGETTING slot."""
    return msgspec.msgpack.decode(bytes(slot[HEADER_BYTES:]), type=Forgetting)


def pack_new_segment() -> bytes:
    """Consensus tells the journal to end the current segment, so that it can be removed later."""
    return HEADER.pack(HEADER_BYTES, NEW_SEGMENT, 0)
