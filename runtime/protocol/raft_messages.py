"""The encoding of the messages between replicas: Raft's own, and the messages in digests.py,
condition.py, candidacy.py, preparation.py, read_index.py and replay_verdict.py.

A *slot* is one message in a ring, the shared-memory queue between two processes. `send` and
`receive` connect the process that runs Raft to the one that owns the sockets.

A message has the same bytes in the ring `send`, on the connection between two replicas, and in the
ring `receive`. It is a RAFT_MESSAGE slot, little-endian, whose tag says which message it is:

       0  u32 length | u16 41 | u16 tag
       8  u64 target | u64 source | u64 term
      32  u64 for each further number or flag, as `LAYOUTS` names them
          then the entries of AppendEntries, each an ENTRY slot as the journal stores it, or
          the bytes of a snapshot's chunk, of Digests or of OrdinalDigests

Sans-IO. `check` and `decode` accept any bytes, and raise Malformed and nothing else. Each message
has exactly one valid encoding, so a decoded message encodes to the same bytes again. Numbers are
below 2**62, so that the sum of two numbers from a peer cannot overflow 64 bits.

leftfold.raft decides whether a message makes sense, and runtime/gateway/peers/links.py verifies
that it comes from the replica that it names.
"""

from collections.abc import Callable, Iterator
from operator import attrgetter
from struct import Struct
from typing import TYPE_CHECKING, Any

from attrs import frozen

from ...raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    Entry,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    InstallSnapshotReply,
    Message,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)
from .._native import lib
from ..errors import LeftfoldError
from . import slots
from .candidacy import Candidacy
from .condition import Condition
from .digests import AskOrdinals, Digests, Diverged, OrdinalDigests, StateDigest
from .preparation import PreparationMessage
from .read_index import ReadIndex
from .replay_verdict import AskSnapshot, SnapshotPart

if TYPE_CHECKING:
    from .._native import CData

NUMBER_MAX = (1 << 62) - 1

_ENVELOPE = Struct("<IHHQQ")
_ADDRESSED = ("target", "source", "term")
_FLAG_MAX = 1
_PREV_INDEX_AT = 3
"""Where `prev_index` is among the numbers of an AppendEntries: after target, source and term."""


class Malformed(LeftfoldError):
    """An error for bytes that are not a valid message. Its text says what is wrong."""


@frozen
class Layout:
    """The layout of one kind of message."""

    tag: int
    kind: type[Any]
    """The message's class."""
    numbers: tuple[str, ...]
    """The names of its u64 fields in order, beginning with target, source and term."""
    flags: int
    """How many of the last numbers are flags, that is, 0 or 1."""
    tail: str
    """The field of variable length after the numbers, or empty if there is none."""
    struct: Struct
    """The format of the slot's header and the numbers."""
    values: Callable[[Any], tuple[int, ...]]
    """Returns the numbers of a message, in order."""


def _layout(tag: int, kind: type[Any], numbers: str, flags: str = "", tail: str = "") -> Layout:
    """Make a layout. `numbers` and `flags` are names of fields, separated by spaces."""
    names = (*_ADDRESSED, *numbers.split(), *flags.split())
    return Layout(
        tag, kind, names, len(flags.split()), tail, Struct(f"<IHH{len(names)}Q"), attrgetter(*names)
    )


LAYOUTS = (
    _layout(1, RequestVote, "last_index last_term", "pre_vote transfer"),
    _layout(2, RequestVoteReply, "", "granted pre_vote"),
    _layout(3, AppendEntries, "prev_index prev_term commit", "bulk", "entries"),
    _layout(4, AppendEntriesReply, "index hint_index hint_term", "success repairing"),
    _layout(5, Heartbeat, "commit round"),
    _layout(6, HeartbeatReply, "round"),
    _layout(7, InstallSnapshot, "last_index last_term size offset checksum", "done", "chunk"),
    _layout(8, InstallSnapshotReply, "last_index offset", "done refused"),
    _layout(9, TimeoutNow, ""),
    _layout(10, Digests, "first", tail="digests"),
    _layout(11, Diverged, "index ordinal actual expected", "state"),
    _layout(12, StateDigest, "index digest"),
    _layout(13, AskOrdinals, "index"),
    _layout(14, OrdinalDigests, "index first", "last knows", tail="digests"),
    _layout(15, Condition, "asked_ns wall_ns sync_ns", "full answers"),
    _layout(16, AskSnapshot, "through offset"),
    _layout(17, SnapshotPart, "index size offset", tail="chunk"),
    _layout(18, ReadIndex, "token index"),
    _layout(19, PreparationMessage, "rules stage percent goal"),
    _layout(20, Candidacy, "priority quorum_round_trip_ns", "is_willing hands_over by_operator"),
)
_BY_KIND = {layout.kind: layout for layout in LAYOUTS}
_BY_TAG = {layout.tag: layout for layout in LAYOUTS}


PeerMessage = (
    Message
    | Digests
    | StateDigest
    | Diverged
    | AskOrdinals
    | OrdinalDigests
    | Condition
    | AskSnapshot
    | SnapshotPart
    | ReadIndex
    | Candidacy
    | PreparationMessage
)
"""All messages between replicas."""


def encode(message: PeerMessage) -> bytes:
    """Encode the message as one padded slot."""
    match message:
        case AppendEntries():
            return _slot(message, b"".join(map(entry_slot, message.entries)))
        case InstallSnapshot() | SnapshotPart():
            return _slot(message, message.chunk)
        case Digests() | OrdinalDigests():
            return _slot(message, message.digests)
        case _:
            return _slot(message, b"")


def encode_entries(message: AppendEntries, run: bytes) -> bytes:
    """Encode an AppendEntries whose entries are already encoded.

    `run` is the entries' ENTRY slots; `message.entries` must be empty.
    """
    assert not message.entries
    return _slot(message, run)


def _slot(message: PeerMessage, tail: bytes) -> bytes:
    layout = _BY_KIND[type(message)]
    length = layout.struct.size + len(tail)
    head = layout.struct.pack(length, slots.RAFT_MESSAGE, layout.tag, *layout.values(message))
    return head + tail + bytes(-length % 8)


def entry_slot(entry: Entry, tag: int = 0) -> bytes:
    """Encode an entry as a padded ENTRY slot; without a tag as the journal stores it."""
    body = entry.body
    head = slots.pack_entry_header(
        entry.index, entry.term, entry.time_ns, entry.kind, len(body), tag, entry.note
    )
    return head + body + bytes(-len(body) % 8)


@frozen
class Envelope:
    """The kind of a message, its receiver and its sender."""

    tag: int
    target: int
    source: int


def envelope(slot: bytes | memoryview) -> Envelope:
    """Read the addresses of a slot that this replica encoded itself; nothing is checked."""
    _, _, tag, target, source = _ENVELOPE.unpack_from(slot)
    return Envelope(tag, target, source)


def check(slot: bytes | memoryview) -> Envelope:
    """Check that a slot, without its padding, is a well-formed message. Raises Malformed."""
    layout, numbers = _numbers(slot)
    if layout.tail == "entries":
        # `_entries` checks each entry as it yields it.
        for _ in _entries(memoryview(slot)[layout.struct.size :], numbers[_PREV_INDEX_AT]):
            pass
    return Envelope(layout.tag, target=numbers[0], source=numbers[1])


def decode(slot: bytes | memoryview) -> PeerMessage:
    """Decode a slot, without its padding. Raises Malformed."""
    layout, numbers = _numbers(slot)
    fields: dict[str, Any] = dict(zip(layout.numbers, numbers, strict=True))
    for name in layout.numbers[len(numbers) - layout.flags :]:
        fields[name] = bool(fields[name])
    if not layout.tail:
        plain: PeerMessage = layout.kind(**fields)
        return plain
    tail = memoryview(slot)[layout.struct.size :]
    if layout.tail == "entries":
        fields["entries"] = tuple(
            Entry(index, term, time_ns, kind, bytes(body), note)
            for index, term, time_ns, kind, body, note in _entries(tail, numbers[_PREV_INDEX_AT])
        )
    else:
        fields[layout.tail] = bytes(tail)
    message: PeerMessage = layout.kind(**fields)
    return message


def _numbers(slot: bytes | memoryview) -> tuple[Layout, tuple[int, ...]]:
    """Check all of a slot but its tail, and return its layout and its numbers. Raises Malformed."""
    if len(slot) < slots.HEADER_BYTES:
        raise Malformed(f"a message of {len(slot)} bytes")
    length, kind, tag = slots.HEADER.unpack_from(slot)
    layout = _BY_TAG.get(tag)
    if kind != slots.RAFT_MESSAGE or layout is None:
        raise Malformed(f"a slot of type {kind} and tag {tag} where a message was expected")
    fixed_bytes = layout.struct.size
    if length != len(slot) or length < fixed_bytes or (length > fixed_bytes and not layout.tail):
        raise Malformed(f"{layout.kind.__name__} of {length} bytes, of which {len(slot)} arrived")
    numbers: tuple[int, ...] = layout.struct.unpack_from(slot)[3:]
    if max(numbers) > NUMBER_MAX or (layout.flags and max(numbers[-layout.flags :]) > _FLAG_MAX):
        raise Malformed(f"{layout.kind.__name__} with {_too_large(layout, numbers)}")
    return layout, numbers


def _too_large(layout: Layout, numbers: tuple[int, ...]) -> str:
    """List the numbers and flags that exceed their limits, for an error."""
    first_flag = len(numbers) - layout.flags
    return ", ".join(
        f"{name} {number}"
        for at, (name, number) in enumerate(zip(layout.numbers, numbers, strict=True))
        if number > (NUMBER_MAX if at < first_flag else _FLAG_MAX)
    )


def _entries(run: memoryview, index: int) -> Iterator[tuple[int, int, int, int, memoryview, int]]:
    """Check the ENTRY slots in `run`, which must continue the log after entry `index`, and yield
    (index, term, time_ns, kind, body, note) for each. Raises Malformed.

    The note is the leader's digest of earlier outputs (`outputs_note` in log_slots.py).
    """
    at = 0
    while at < len(run):
        index += 1
        if len(run) - at < slots.ENTRY_HEADER_BYTES:
            raise Malformed(f"an entry {index} of {len(run) - at} bytes")
        length, kind, tag, found_index, term, time_ns, entry_kind, distance, digest = (
            slots.ENTRY_FIELDS.unpack_from(run, at)
        )
        end = at + slots.padded(length)
        if kind != slots.ENTRY or length < slots.ENTRY_HEADER_BYTES or end > len(run):
            raise Malformed(
                f"a slot of type {kind} and {length} bytes where entry {index} was expected"
            )
        if found_index != index or term > NUMBER_MAX:
            raise Malformed(f"entry {found_index} of term {term} where entry {index} was expected")
        if tag or any(run[at + length : end]):  # The tag and the padding must be zero.
            raise Malformed(f"entry {index} with nonzero reserved bytes")
        body = run[at + slots.ENTRY_HEADER_BYTES : at + length]
        yield index, term, time_ns, entry_kind, body, distance | digest << 16
        at = end


def set_layouts(layouts: CData) -> None:
    """Write the layouts into an array of `struct message_layout`, for C (raft_messages.h)."""
    tails = {"": lib.MESSAGE_NO_TAIL, "entries": lib.MESSAGE_ENTRIES}
    for layout in LAYOUTS:
        copied = layouts[layout.tag]
        copied.numbers, copied.flags = len(layout.numbers), layout.flags
        copied.tail = tails.get(layout.tail, lib.MESSAGE_BYTES)
