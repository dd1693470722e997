"""Splits a large ANSWER into ANSWER_PART frames, and joins them again. No I/O.

A *frame* is one message on a socket. A *slot* is one message in a ring, the shared-memory queue
between two processes. A *run* is several consecutive slots. An ANSWER is the result of a query.

A part is a header and the next bytes of the ANSWER frame, whose own header gives the total length.
The parts of one answer are in order, and never mixed with another answer's parts. Other frames may
come between them, also answers with a later index. runtime/gateway/answer_parts.c passes them on.
"""

from attrs import define, field

from ...actors.protocol.slot_layout import HEADER, REPLY, SlotType, padded

PART_BYTES = 64 * 1024
"""The longest ANSWER that is sent whole, and the length of a part."""
FIRST_PART = 1
"""The tag of an answer's first part. An earlier answer that is still incomplete is abandoned."""


def split(run: bytes, part_bytes: int = PART_BYTES) -> bytes:
    """Return a run of ANSWER slots in which each that is too long is replaced by its parts."""
    if len(run) <= part_bytes:
        return run
    view, slots, at = memoryview(run), list[bytes | memoryview](), 0
    while at < len(run):
        length = HEADER.unpack_from(run, at)[0]
        answer = view[at : at + length]
        at += length + -length % 8  # Each slot is padded to a multiple of 8 bytes.
        if length <= part_bytes:
            slots.append(padded(bytes(answer)))
            continue
        for start in range(0, length, part_bytes - HEADER.size):
            content = answer[start : start + part_bytes - HEADER.size]
            tag = 0 if start else FIRST_PART
            head = HEADER.pack(HEADER.size + len(content), SlotType.ANSWER_PART, tag)
            slots += head, content, bytes(-len(content) % 8)
    return b"".join(slots)


@define(eq=False)
class Joiner:
    """The parts that one connection has received of its next large answer."""

    frame_bytes_max: int
    _parts: list[memoryview] = field(factory=list[memoryview], init=False)
    _missing_bytes: int = field(default=0, init=False)

    def add(self, part: bytes) -> bytes | None:
        """Add a part, and return the ANSWER frame if it is now complete. Raises ValueError if the
        part does not fit the answer."""
        content = memoryview(part)[HEADER.size :]
        _, _, tag = HEADER.unpack_from(part)
        if tag & FIRST_PART:
            if len(content) < REPLY.size:
                raise ValueError("the first part of an answer lacks its header")
            length, kind, _ = HEADER.unpack_from(content)
            if kind != SlotType.ANSWER or length > self.frame_bytes_max:
                raise ValueError("these are not the parts of an answer")
            self._parts, self._missing_bytes = [], length
        if not 0 < len(content) <= self._missing_bytes:
            raise ValueError("a part does not belong to an answer")
        self._parts.append(content)
        self._missing_bytes -= len(content)
        if self._missing_bytes:
            return None
        parts, self._parts = self._parts, []
        return b"".join(parts)
