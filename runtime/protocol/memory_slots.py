"""The MEMORY slots, by which consensus learns how much of logic's memory is free for reuse.

*Logic* is the process that applies committed log entries to the actors. *Consensus* is the process
that runs Raft. A *slot* is one message in a ring, the shared-memory queue between two processes.
*Dropped cycles* are garbage in reference cycles. The question travels on the ring `apply`, and the
answer on `applied`:

apply      a header alone: the question
applied    u64 reusable bytes | u64 how long the measurement took, in ns

Logic also sends the answer unasked, whenever it has measured for its own purposes. The tag
AFTER_SEARCH asks logic to free its dropped cycles first, and marks the answer to that question.
"""

from struct import Struct

from .slots import HEADER, HEADER_BYTES, MEMORY

AFTER_SEARCH = 1
ASK_MEMORY = HEADER.pack(HEADER_BYTES, MEMORY, 0)
ASK_MEMORY_AFTER_SEARCH = HEADER.pack(HEADER_BYTES, MEMORY, AFTER_SEARCH)
_ANSWER = Struct("<IHHQQ")


def pack_memory(reusable_bytes: int, took_ns: int, tag: int) -> bytes:
    """Pack logic's answer."""
    return _ANSWER.pack(_ANSWER.size, MEMORY, tag, reusable_bytes, took_ns)


def unpack_memory(slot: memoryview) -> tuple[int, int]:
    """Return the reusable bytes, and how long the measurement took in nanoseconds."""
    return _ANSWER.unpack_from(slot)[3:]
