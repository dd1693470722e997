"""Slots: the bytes of commands, replies and events, which clients, the log and the machine share.

A *slot* is one message. A *run* is several slots back to back, as in a ring or a log entry. A slot
begins with u32 length (including the header, excluding padding), u16 type, u16 tag. In rings and
entries it is zero-padded to a multiple of 8 bytes. All integers are little-endian. Types, statuses,
entry kinds and layouts are all imported from this file, so the numbers agree everywhere.
"""

from collections.abc import Iterator
from enum import IntEnum
from struct import Struct
from typing import Final, NamedTuple

HANDLER_WORDS: Final = 9
"""The number of words in one handler's row of metrics: `TimeRow` in
machine/recording/activities.py."""


class SlotType(IntEnum):
    """What a slot is; the second field of its header."""

    PADDING = 0
    HELLO = 1
    OPEN = 2
    COMMAND = 3
    CLOSE = 4
    QUERY = 5
    SUBSCRIBE = 6
    UNSUBSCRIBE = 7
    PING = 8
    RECALL = 9
    WELCOME = 16
    REPLY = 17
    ANSWER = 18
    EVENT = 19
    SUBSCRIBED = 20
    EVENTS_LOST = 21
    REFUSED = 22
    ERROR = 23
    PONG = 24
    ANSWER_PART = 25
    ROSTER = 26
    PROOF = 27
    SECRET = 28
    PROGRESS = 29
    QUEUED = 30
    # The following types travel between the processes of a replica. runtime/protocol/slots.h
    # defines them and all later ones. They are repeated here only because `leftfold.actors.testing`
    # has released them, so add no more.
    ENTRY = 32
    HARD_STATE = 33
    PERSISTED = 34
    READ = 35
    RECOVERED = 36
    APPLIED = 37
    DRAIN = 38
    SNAPSHOT_CHUNK = 39
    RESTORE = 40
    RAFT_MESSAGE = 41
    TRUNCATE = 42
    SKIP = 43
    FAILED = 44
    PEER = 45
    TAKE_SNAPSHOT = 46
    SNAPSHOT_STATE = 47
    DISCARD = 48
    BUILD = 49
    CONTROL = 50
    ROOM = DISK_SPACE = 51
    SNAPSHOT_BEGUN = 52
    SNAPSHOT_ENDED = 53
    PEERS = 54
    LINK = 55


class SessionKind(IntEnum):
    """The tag of OPEN: how the session fares when the table is full (machine_state/sessions.py)."""

    ORDINARY = 0
    EVICTABLE = 1
    """A browser page's session, which may be evicted. The request number of its OPEN is a log index
    from before the session's id was first used."""
    SERVICE = 2
    """The session of a worker or an operator, which may use the table's reserve."""


class EntryKind(IntEnum):
    """What an entry of the log holds."""

    COMMANDS = 0
    TERM_START = 1
    TIME = 2
    SKIP = 3
    CONFIGURATION = 4
    CHECK = 5
    UPGRADE = 6
    QUARANTINE = 7
    BUILD_PART = 8


class Status(IntEnum):
    """The outcome of a command or a query. OK to QUARANTINED mean that it reached its actor."""

    OK = 0
    REJECTED = 1
    FAILED = 2
    QUARANTINED = 3
    OUT_OF_ORDER = 4
    SESSION_EXPIRED = 5
    UNKNOWN_MESSAGE = 6
    BAD_REQUEST = 7
    WINDOW_EXCEEDED = 8
    TOO_MANY_SESSIONS = 9
    NO_SUCH_ACTOR = 10
    ANSWER_FORGOTTEN = 11
    REPLY_TOO_LARGE = 12
    SKIPPED = 13
    TOO_MANY_ACTORS = 14
    FORBIDDEN = 15


# Each comment below lists the fields of a layout. The header: length, type, tag.
HEADER: Final = Struct("<IHH")
# header, session, request, unanswered, key length, message version; then key, body. The tag is the
# message id. `unanswered` counts the session's unanswered commands, including this one. OPEN, CLOSE
# and QUERY begin in the same way.
COMMAND: Final = Struct("<IHH16sQIHH")
# header, session, request, index, ordinal, status, version of the reply's message; then the body.
# ANSWER is the same.
REPLY: Final = Struct("<IHH16sQQIHH")
# header, index, ordinal, number, actor type, key length, message version, time_ns; then key, body.
# A private event ends with its audience, whose length is in the upper half of the version.
EVENT: Final = Struct("<IHHQIIHHIq")
# header, session, request, after index, after ordinal, after number, actor type, key length,
# flags; then the key, and the caller if there is one.
SUBSCRIBE: Final = Struct("<IHH16sQQIIHHI")
# header, session, request, stream index, bytes of the run that follows, count of its slots.
SUBSCRIBED: Final = Struct("<IHH16sQQII")
# header, session, request, then the position of the last event that is no longer kept.
EVENTS_LOST: Final = Struct("<IHH16sQQII")
# The body of an entry of kind SKIP: index, ordinal, 0.
SKIP_BODY: Final = Struct("<QII")
# The body of the reply to OPEN: the last request that was applied.
LAST_REQUEST: Final = Struct("<Q")

SUBSCRIBE_FROM_NOW: Final = 1
SUBSCRIBE_ALL_PRIVATE: Final = 2
"""The flag of a subscriber that wants every private event, and not only the ones addressed to its
caller."""
AUDIENCE_SHIFT: Final = 16

# The next four constants are bits of the field `unanswered`, which slot_layout.h draws. The gateway
# sets this one in a COMMAND whose token may not name callers. Before cluster version 13, the
# machine reads the bit as a huge count, so the command only confirms no answers.
WITHOUT_CALLER = 1 << 31
# A QUERY that names a caller has this bit, and the caller's length as the number. The caller
# follows the body.
CALLER_FOLLOWS: Final = 1 << 31
# A web server adds a stamp to the field, in a COMMAND or a QUERY (machine/withdrawn_methods.py).
# The stamp takes the STAMP_BITS, of which STAMPED is always set.
STAMPED: Final = 1 << 30
STAMP_BITS: Final = 0x7FFF_0000
STAMPED_UNANSWERED_MAX: Final = 0xFFFF

# The limits of a replica, repeated here for `Folded`. A test compares them with the runtime's.
FRAME_BYTES_MAX: Final = 272 << 10
"""The largest message, with room for its key, its caller and any request that encloses it."""
SMALL_FRAME_BYTES_MAX: Final = 64 << 10
"""The limit before cluster version 13. The batches that leftfold itself makes still keep to it."""
CALLER_BYTES_MAX: Final = 256

# PADDINGS[length & 7] pads a slot of that length to a multiple of 8 bytes.
PADDINGS: Final = tuple(bytes(-length & 7) for length in range(8))

assert COMMAND.size == 40 and REPLY.size == 48 and EVENT.size == 40
assert SUBSCRIBE.size == 56 and SUBSCRIBED.size == 48 and EVENTS_LOST.size == 48


class RawEvent(NamedTuple):
    """An event as the cluster keeps it."""

    position: tuple[int, int, int]
    time_ns: int
    actor_type: int
    key: bytes
    message_id: int
    version: int
    body: bytes
    audience: bytes = b""
    """The event's audience as private_events.py encodes it, or empty for a public event."""


def parse_event(run: bytes, at: int = 0) -> RawEvent:
    """Parse the EVENT slot at this offset. Raise ValueError if its parts do not fit its length."""
    length, _, id, index, ordinal, number, actor_type, key_bytes, version, time_ns = (
        EVENT.unpack_from(run, at)
    )
    audience_bytes, version = divmod(version, 1 << AUDIENCE_SHIFT)
    key_at, end = at + EVENT.size, at + length
    body_at, audience_at = key_at + key_bytes, end - audience_bytes
    if body_at > audience_at:
        raise ValueError("these bytes are not an event")
    key, body, audience = run[key_at:body_at], run[body_at:audience_at], run[audience_at:end]
    return RawEvent((index, ordinal, number), time_ns, actor_type, key, id, version, body, audience)


def padded(slot: bytes) -> bytes:
    """Pad a slot with zeros to a multiple of 8 bytes."""
    return slot + PADDINGS[len(slot) & 7]


def pack_command(
    message_id: int,
    session: bytes,
    request: int,
    unanswered: int,
    key: bytes,
    body: bytes,
    version: int = 0,
    type_: SlotType = SlotType.COMMAND,
) -> bytes:
    """Pack a command, without padding. `unanswered` is 1 if every earlier request has been
    answered."""
    length = COMMAND.size + len(key) + len(body)
    head = COMMAND.pack(length, type_, message_id, session, request, unanswered, len(key), version)
    return head + key + body


def reply_slot(
    type_: SlotType,
    tag: int,
    session: bytes,
    request: int,
    position: tuple[int, int],
    status: Status,
    body: bytes,
    version: int = 0,
) -> bytes:
    """Pack a padded REPLY or ANSWER. The machine packs a successful reply itself, for speed."""
    index, ordinal = position
    length = REPLY.size + len(body)
    head = REPLY.pack(length, type_, tag, session, request, index, ordinal, status, version)
    return head + body + PADDINGS[length & 7]


def slots_of(run: bytes) -> list[bytes]:
    """Split a run into its slots, each with its padding."""
    slots: list[bytes] = []
    offset = 0
    while offset < len(run):
        length, _, _ = HEADER.unpack_from(run, offset)
        end = offset + ((length + 7) & ~7)
        slots.append(run[offset:end])
        offset = end
    return slots


def events_of(run: bytes) -> Iterator[RawEvent]:
    """Yield the events in a run of slots."""
    at = 0
    while at < len(run):
        yield parse_event(run, at)
        at += (HEADER.unpack_from(run, at)[0] + 7) & ~7
