"""The messages by which a leader compares its followers' outputs and states with its own.

*Logic* is the process that applies committed log entries to the actors. *Consensus* is the process
that runs Raft. A *digest* is a running checksum of all replies and events so far. *Outputs* are
those replies and events. A command's *ordinal* is its number within its entry.

All replicas apply the same log, so they must produce the same outputs and reach the same state.
Logic computes a digest of all its outputs after each entry, and after some entries a digest of the
whole state. The first column is the ring that carries a message, or "links" for the connection
between two replicas:

    applied  DIGESTS         logic → consensus   u64 first index, then u32 for each entry from there
    links    Digests         follower → leader   the same, as a RAFT_MESSAGE (raft_messages.py)
    applied  STATE_DIGEST    logic → consensus   u64 index, u64 digest of the state; zeros if
                                                 the fork or the child has failed
    links    StateDigest     follower → leader   the same
    links    Diverged        leader → follower   your digest at this index is not the majority's
    links    AskOrdinals     leader → follower   send the digest after each command of this entry
    apply    ASK_ORDINALS    consensus → logic   the same: u64 index
    applied  ORDINALS        logic → consensus   the tag has LAST and GONE; u64 index, u64 first
                                                 ordinal, then u32 for each ordinal from there
    links    OrdinalDigests  follower → leader   the same
    apply    ASK_CULPRIT     consensus → logic   which actor differs here? The tag is a `Difference`;
                                                 u64 index, u64 ordinal, then the command's slot
    applied  CULPRIT         logic → consensus   an entry that the leader has to put into the log:
                                                 u64 kind, then its body, in parts
    applied  SETTLED         logic → consensus   u64 index of an entry from which the digests
                                                 of all replicas are equal again

A *slot* is one message in a ring, and its *tag* is a field of its header. The messages serve three
steps: digests show that two replicas differ at some entry; the digests of that entry's ordinals
show at which command; and logic then names the *culprit*, the actor whose outputs or state differ.

The lowest byte of each command's digest says where the output came from: an `OutputOrigin`. The
messages for ordinals also serve to compare states: if a CHECK entry asks for a table of checksums
of the state (actors/snapshot/comparison.py), they carry those checksums in place of digests. The
comparison itself is in runtime/consensus/divergence/.
"""

import struct
from array import array
from collections.abc import Iterator
from enum import IntEnum

from attrs import frozen

from . import slots

DIGESTS_MAX = 960
"""The maximum number of digests in one slot, so that it fits into the smallest rings."""

PART = DIGESTS_MAX // 8
"""The maximum number of digests in one ORDINALS slot."""

UNKNOWN_ORDINAL = 0xFFFFFFFF
"""Stands for an ordinal that is not known. An *ordinal* is the position of a command within its
entry."""

_LAST, _GONE = 1, 2
"""Flags in the tag of ORDINALS: this is the last slot; logic no longer has these digests."""

STATE_DIGEST_BYTES = 7
"""The length to which the state's BLAKE2b is truncated, because numbers in messages are below
2**62."""

_DIGESTS = struct.Struct("<IHHQ")
_STATE_DIGEST = struct.Struct("<IHHQQ")
_ASK_ORDINALS = struct.Struct("<IHHQ")
_ORDINALS = struct.Struct("<IHHQQ")
_ASK_CULPRIT = struct.Struct("<IHHQQ")
_CULPRIT = struct.Struct("<IHHQ")


def pack_digests(first: int, digests: array[int]) -> bytes:
    """Return a DIGESTS slot with the digests after the entries from `first` on."""
    length = _DIGESTS.size + 4 * len(digests)
    head = _DIGESTS.pack(length, slots.DIGESTS, 0, first)
    return head + digests.tobytes() + bytes(-length % 8)


def unpack_digests(slot: memoryview) -> tuple[int, bytes]:
    """Return (first index, four bytes for each entry) of a DIGESTS slot."""
    return _DIGESTS.unpack_from(slot)[3], bytes(slot[_DIGESTS.size :])


@frozen
class Digests:
    """The source's digests after the entries from `first` on, four bytes each."""

    source: int
    target: int
    term: int
    first: int
    digests: bytes


def pack_state_digest(index: int, digest: int) -> bytes:
    """Return a STATE_DIGEST slot with the digest of the state after entry `index`."""
    return _STATE_DIGEST.pack(_STATE_DIGEST.size, slots.STATE_DIGEST, 0, index, digest)


NO_STATE_DIGEST = pack_state_digest(0, 0)
"""The STATE_DIGEST slot which reports that the fork or the child for a digest has failed."""


def unpack_state_digest(slot: memoryview) -> tuple[int, int]:
    """Return (index, digest) of a STATE_DIGEST slot."""
    _, _, _, index, digest = _STATE_DIGEST.unpack_from(slot)
    return index, digest


@frozen
class StateDigest:
    """The digest of the source's whole state after entry `index`."""

    source: int
    target: int
    term: int
    index: int
    digest: int


@frozen
class Diverged:
    """Tells the target that its digest differs from the majority's after entry `index`.

    `actual` is the target's digest and `expected` the majority's: of the state if `state` is set,
    else of the outputs. With an ordinal, they are digests of the entry's outputs up to the end of
    that command. If there is no majority, `expected` is the leader's.
    """

    source: int
    target: int
    term: int
    index: int
    ordinal: int
    actual: int
    expected: int
    state: bool = False


def pack_ask_ordinals(index: int) -> bytes:
    """Ask logic for the digest of the outputs after each command of an entry."""
    return _ASK_ORDINALS.pack(_ASK_ORDINALS.size, slots.ASK_ORDINALS, 0, index)


def unpack_ask_ordinals(slot: memoryview) -> int:
    """Return the index of the entry that an ASK_ORDINALS is about."""
    index: int = _ASK_ORDINALS.unpack_from(slot)[3]
    return index


def pack_ordinals(index: int, digests: array[int] | None) -> Iterator[bytes]:
    """Yield the ORDINALS slots that answer an ASK_ORDINALS. `digests` is None if logic no longer
    has them."""
    if digests is None:
        yield _ORDINALS.pack(_ORDINALS.size, slots.ORDINALS, _LAST | _GONE, index, 0)
        return
    for first in range(0, len(digests) or 1, PART):  # Even no digests take one slot.
        part = digests[first : first + PART].tobytes()
        length = _ORDINALS.size + len(part)
        tag = _LAST if first + PART >= len(digests) else 0
        yield _ORDINALS.pack(length, slots.ORDINALS, tag, index, first) + part + bytes(-length % 8)


class Difference(IntEnum):
    """The kind of difference between two replicas."""

    OF_OUTPUT = 0
    OF_STATE = 1
    UNKNOWN = 2
    """Either logic no longer knows what differed, or only replies that were sent again differ."""


class OutputOrigin(IntEnum):
    """Where the output that a digest covers came from."""

    NO_ACTOR = 0
    """The reply did not depend on an actor: it concerns sessions, for example."""
    COMMAND = 1
    SENT_AGAIN = 2
    TIMER = 3
    """The output came from a timer. So do all higher values, which depend on the timer's actor."""


@frozen
class AskCulprit:
    """Asks logic which actor differs at this ordinal."""

    difference: Difference
    index: int
    ordinal: int
    command: bytes = b""
    """The COMMAND slot at this position, if there is one."""


def pack_ask_culprit(request: AskCulprit) -> bytes:
    """Return an ASK_CULPRIT slot."""
    length = _ASK_CULPRIT.size + len(request.command)
    head = _ASK_CULPRIT.pack(
        length, slots.ASK_CULPRIT, request.difference, request.index, request.ordinal
    )
    return head + request.command + bytes(-length % 8)


def unpack_ask_culprit(slot: memoryview) -> AskCulprit:
    """Read an ASK_CULPRIT slot."""
    _, _, difference, index, ordinal = _ASK_CULPRIT.unpack_from(slot)
    command = bytes(slot[_ASK_CULPRIT.size :])
    return AskCulprit(Difference(difference), index, ordinal, command)


def pack_culprit(kind: int, body: bytes, bytes_max: int) -> Iterator[bytes]:
    """Yield the CULPRIT slots, of at most `bytes_max` bytes, that ask for an entry of this kind."""
    room = bytes_max - _CULPRIT.size
    for at in range(0, len(body) or 1, room):
        part = body[at : at + room]
        length = _CULPRIT.size + len(part)
        tag = _LAST if at + room >= len(body) else 0
        yield _CULPRIT.pack(length, slots.CULPRIT, tag, kind) + part + bytes(-length % 8)


def unpack_culprit(slot: memoryview) -> tuple[int, bytes, bool]:
    """Return (kind of the entry, part of its body, whether it is the last part)."""
    _, _, tag, kind = _CULPRIT.unpack_from(slot)
    return kind, bytes(slot[_CULPRIT.size :]), bool(tag & _LAST)


def pack_settled(index: int) -> bytes:
    """Return a SETTLED slot. Like the head of a CULPRIT, it is a header and one number."""
    return _CULPRIT.pack(_CULPRIT.size, slots.SETTLED, 0, index)


def unpack_settled(slot: memoryview) -> int:
    """Return the index in a SETTLED slot."""
    index: int = _CULPRIT.unpack_from(slot)[3]
    return index


@frozen
class AskOrdinals:
    """Asks the target for the digest of its outputs after each command of entry `index`."""

    source: int
    target: int
    term: int
    index: int


@frozen
class OrdinalDigests:
    """The answer to AskOrdinals: four bytes for each command of the entry, from `first` on.

    `last` marks the last part of the answer. `knows` is false if the source no longer has them.
    """

    source: int
    target: int
    term: int
    index: int
    first: int
    last: bool
    knows: bool
    digests: bytes


def unpack_ordinals(slot: memoryview, source: int, target: int, term: int) -> OrdinalDigests:
    """Turn an ORDINALS slot from logic into a message to another replica."""
    _, _, tag, index, first = _ORDINALS.unpack_from(slot)
    last, knows = bool(tag & _LAST), not tag & _GONE
    run = bytes(slot[_ORDINALS.size :])
    return OrdinalDigests(source, target, term, index, first, last, knows, run)
