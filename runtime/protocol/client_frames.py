"""The client's side of the protocol with the gateway: a decoder and encoders for its frames.

The *gateway* is the process that owns the replica's sockets. A *frame* is one message on a socket.
A *session* is a client's numbered series of requests, which outlives its connections. A request
*waits for admission* while an overloaded leader queues it, and the client may then *recall*
(withdraw) it. A frame's *tag* is a 16-bit field of its header, whose meaning depends on its type.

Sans-IO: `Decoder.receive(data)` takes the bytes that a socket returned and returns the frames that
are complete. actors/protocol/slot_layout.py defines the layouts. runtime/client/session.py decides what a
frame does to a session.

The file has, in this order: constants and layouts; a class for each frame that a gateway sends;
`Decoder` and `decode`, which make those from bytes; and a function for each frame that a client
sends, from `hello` on.
"""

from collections.abc import Callable, Iterator
from struct import Struct
from typing import TypeAlias

from attrs import define, field

from ...actors.protocol.rejection import reason_in
from ...actors.protocol.slot_layout import (
    CALLER_FOLLOWS,
    COMMAND,
    EVENT,
    EVENTS_LOST,
    HEADER,
    LAST_REQUEST,
    REPLY,
    SUBSCRIBE,
    SUBSCRIBE_ALL_PRIVATE,
    SUBSCRIBE_FROM_NOW,
    SUBSCRIBED,
    SessionKind,
    SlotType,
    Status,
    pack_command,
    parse_event,
)
from ..errors import LeftfoldError
from .answer_parts import Joiner
from .member_proof import Secret

PROTOCOL_VERSION = 1
MAGIC = b"leftfold"
READS_NOTICES = 0xEA00
"""Bits in the tag of a PING: the client wants the Roster, and Progress for its subscriptions. A
client that sets only some of these bits is from before 0.8.0, and is refused."""
READS_SECRET = 0x1000
"""The client wants the Secret for its token (member_proof.py)."""
ALL_CAN_PROVE = 1
"""The tag of a ROSTER, which says that every member can prove its membership to a client
(member_proof.py). Without it, a client before 0.11.0 would send its token to unproven members."""
DETACH = 1
"""The tag of an UNSUBSCRIBE that frees its session's *route*: the gateway's record of which
connection the session uses."""
READS_QUEUED = 0x400
"""The client wants Queued while its requests wait for admission."""
READS_BUILD = 0x100
"""The client wants an Activation whenever another build becomes active."""
ANY_CLUSTER = bytes(16)
"""The cluster id in the HELLO of a client that does not ask for a particular cluster."""
LAST_REQUEST_MAX = 1 << 62
"""The highest valid request number in a reply to OPEN. No session gets this far, and a client's
signed 64-bit numbers can still count on from it."""
FRAME_BYTES_MAX = 16 * 1024 * 1024
"""The longest frame that a client accepts. The gateway's own limit is in its WELCOME."""

TOKEN_BYTES_MAX = 64
TOKEN_VARIABLE = "LEFTFOLD_TOKEN"
"""The environment variable with the token, for clients and replicas."""
AUTHORITY_VARIABLE = "LEFTFOLD_TLS_AUTHORITY"
CALLER_BYTES_MAX = 256
KEY_BYTES_MAX = 1024
"""The longest key that a gateway accepts. A gateway with small frames accepts only a quarter of its
longest frame."""

# Each layout begins with the header, "IHH": length, type and tag. So `[3:]` of an unpacked frame
# gives its own fields.
HELLO = Struct("<IHH16s8s")
WELCOME = Struct("<IHH16sIIQ")
PING = Struct("<IHHQ")
REFUSED = Struct("<IHH16sQ")
UNSUBSCRIBE = Struct("<IHH16sQ")
ROSTER = Struct("<IHHQQQ")
SECRET = Struct("<IHH8s32s")
PROGRESS = Struct("<IHHQII")
QUEUED = Struct("<IHH16sIIII")
QUEUE_PAUSED, QUEUE_WAITS_FOR_TIMERS = 1, 2
"""The flags in the tag of a QUEUED frame, as in slots.h."""
ACTIVATION = Struct("<IHHQ")
RECALL = Struct("<IHH16sQQ")

Position: TypeAlias = tuple[int, int, int]
"""The position of an event, as three numbers: the log entry, the command within that entry, and the
event within that command.

```python
position: Position = next(client.events(actor=Account)).position
later_events = client.events(actor=Account, after=position)
```
"""

BEFORE_ALL: Position = (0, 0, 0)
"""The position before every event. Subscribing from it raises `EventsLost` if any event has
expired.

```python
first = next(client.events(actor=Account, after=BEFORE_ALL))
```
"""


class _OldestRetained(tuple[int, int, int]):
    """The type of OLDEST_RETAINED. That position equals BEFORE_ALL, so a replica gets the same
    request for both. Only the client tells them apart."""


OLDEST_RETAINED: Position = _OldestRetained(BEFORE_ALL)
"""Where a subscription starts by default: at the oldest event that the cluster still has.

```python
oldest = next(client.events(actor=Account, after=OLDEST_RETAINED))
```
"""
END_OF_INDEX = 0xFFFF_FFFF
"""Greater than any ordinal or event number, so it marks the position just after an entry or a
command."""


class ProtocolError(LeftfoldError):
    """The bytes that were received are not a valid frame of a gateway."""


@define
class Welcome:
    """The gateway accepted the HELLO."""

    version: int
    cluster_id: bytes
    frame_bytes_max: int
    window: int
    """How many unanswered commands a session may have."""
    replica_id: int


@define
class Proof:
    """The answer to a HELLO that held a challenge (member_proof.py)."""

    signature: bytes

    def encode(self) -> bytes:
        """Return the frame."""
        return HEADER.pack(HEADER.size + len(self.signature), SlotType.PROOF, 0) + self.signature


@define
class Reply:
    """The outcome of a command."""

    message_id: int
    session: bytes
    request: int
    index: int
    ordinal: int
    status: int
    body: bytes
    version: int = 0
    """The version of the message type in the body."""

    @property
    def last_request(self) -> int:
        """The session's last request that was applied, if this is a reply to OPEN. Raises
        ProtocolError if the body is malformed."""
        number = int.from_bytes(self.body, "little")
        if len(self.body) not in (0, LAST_REQUEST.size) or number > LAST_REQUEST_MAX:
            raise ProtocolError("a reply to OPEN that cannot be decoded")
        return number


@define
class Answer:
    """The outcome of a query. It has the same fields as Reply."""

    message_id: int
    session: bytes
    request: int
    index: int
    ordinal: int
    status: int
    body: bytes
    version: int = 0

    @property
    def position(self) -> Position:
        """The position after all events that this answer reflects."""
        return self.index, END_OF_INDEX, END_OF_INDEX


@define
class EventFrame:
    """An event, as the gateway sends it to every subscriber."""

    message_id: int
    position: Position
    actor_type: int
    time_ns: int
    key: bytes
    body: bytes
    version: int = 0
    audience: bytes = b""
    """Who may receive the event (actors/access/private_events.py), or empty for a public event."""


@define
class Subscribed:
    """The answer to SUBSCRIBE: `count` retained events follow, which only this client gets.

    Those events take `size` bytes. After them the client gets every new event from `index` on,
    unless `partial` is set. In that case there are more retained events, and the client must
    subscribe again after the last one that it has received.
    """

    session: bytes
    request: int
    index: int
    size: int
    count: int
    partial: bool


@define
class Lost:
    """The answer to a SUBSCRIBE that asks for events up to `floor`, which are no longer kept."""

    session: bytes
    request: int
    floor: Position
    is_withheld: bool = False
    """Whether the events are all kept, but a guard that an upgrade has added withholds them."""


@define
class Progress:
    """The connection's live subscriptions have been sent all of their events up to this position."""

    position: Position


@define
class Activation:
    """Another build may be active from this index on. The frame precedes all events and answers of
    that build. Only web servers ask for it, so `decode` refuses it."""

    index: int

    @classmethod
    def unpack(cls, frame: bytes) -> Activation:
        return cls(ACTIVATION.unpack_from(frame)[3])

    def pack(self) -> bytes:
        return ACTIVATION.pack(ACTIVATION.size, SlotType.BUILD, 0, self.index)


@define
class Queued:
    """The session's requests wait for admission, and can be recalled."""

    session: bytes
    waited_ms: int
    """How long the session's oldest queued request has waited."""
    service_ms: int
    """How long a request takes once it is admitted."""
    overloaded_ms: int
    """How long the leader has had more requests than it can serve; 0 during a pause."""
    is_paused: bool
    """Whether nothing is being served, as during a migration."""
    others_ms: int = 0
    """The part of `service_ms` that only the more expensive requests of other sessions need."""
    is_for_timers: bool = False
    """Whether the pause is a wait for a backlog of timers."""

    @property
    def is_leader_advancing(self) -> bool:
        """Whether the leader is serving other requests or firing timers. If so, the client would
        gain nothing by trying another replica."""
        return not self.is_paused or self.is_for_timers


@define
class Refused:
    """The replica did not add the request to the log.

    The values of `reason` are:

        1  the replica does not lead     5  its memory is full
        2  it is not ready               7  the client has yet to read earlier large answers
        3  its disk is full              8  the client has recalled the request
        4  it is stopping

    `refused_type` is the type of the request's frame, since a query and a command may have the same
    number.
    """

    reason: int
    refused_type: int
    session: bytes
    request: int
    hint: str


@define
class Error:
    """The reason why the gateway closes this connection."""

    code: int
    text: str


@define
class Pong:
    """The answer to a PING, with its number."""

    number: int


@define
class Roster:
    """Who leads and who is a member, as far as one replica knows."""

    term: int
    leader: int
    """The leader's id. It is 0 if the replica is in touch with no leader, or leads and has not
    heard from a majority."""
    election_ms: int
    members: dict[int, str]
    """Where each member serves clients. The address is empty for the sender, and for members that
    it has no link to."""

    def encode(self, bytes_max: int) -> bytes:
        """Encode the frame. Addresses that do not fit into `bytes_max` are left out."""
        room = bytes_max - ROSTER.size - sum(len(f"{id}=,") for id in self.members)
        listed: list[bytes] = []
        for id, address in self.members.items():
            encoded = address.encode()
            room -= len(encoded)
            listed.append(b"%d=%s" % (id, encoded if room >= 0 else b""))
        text = b",".join(listed)
        fields = (self.term, self.leader, self.election_ms)
        length = ROSTER.size + len(text)
        return ROSTER.pack(length, SlotType.ROSTER, ALL_CAN_PROVE, *fields) + text


Frame: TypeAlias = (
    Welcome
    | Reply
    | Answer
    | EventFrame
    | Subscribed
    | Lost
    | Progress
    | Queued
    | Refused
    | Error
    | Pong
    | Roster
    | Proof
    | Secret
)


Take: TypeAlias = Callable[[bytearray, int], int]
"""A function that gets the buffer and an offset, handles as many complete frames there as it wants
to, and returns the offset after them."""


@define
class Decoder:
    """Turns a stream of bytes into frames. It keeps the bytes of an incomplete frame."""

    frame_bytes_max: int = FRAME_BYTES_MAX
    _buffer: bytearray = field(factory=bytearray, init=False)
    _joiner: Joiner = field(factory=lambda: Joiner(FRAME_BYTES_MAX), init=False)

    def receive(self, data: bytes) -> list[Frame]:
        """Add bytes from the socket and return the frames that are now complete.

        Raises ProtocolError.
        """
        return list(self.remaining(data, lambda _, at: at))

    def remaining(self, data: bytes | memoryview, take: Take) -> Iterator[Frame]:
        """Decode `data` as `receive` does, but let `take` consume frames first, and yield only the
        frames that it leaves."""
        buffer = self._buffer
        buffer += data
        at, end = take(buffer, 0), len(buffer)
        while end - at >= HEADER.size:
            length, kind, _ = HEADER.unpack_from(buffer, at)
            if not HEADER.size <= length <= self.frame_bytes_max:
                raise ProtocolError(f"a frame of {length} bytes")
            if end - at < length:
                break
            try:
                whole = bytes(buffer[at : at + length])
                if kind == SlotType.ANSWER_PART:
                    whole = self._joiner.add(whole)  # This is None until the last part.
                frame = None if whole is None else decode(whole)
            except (ValueError, ArithmeticError) as error:
                raise ProtocolError(f"a frame of type {kind} that cannot be decoded") from error
            if frame is not None:
                yield frame
            at = take(buffer, at + length)
        del buffer[:at]

    @property
    def waiting(self) -> int:
        """The number of bytes received of an incomplete frame."""
        return len(self._buffer)


def decode(frame: bytes) -> Frame:
    """Decode a complete frame. Raises ValueError if a gateway sends no such frame."""
    _, kind, tag = HEADER.unpack_from(frame)
    fixed_bytes = FIXED_BYTES.get(kind)
    if fixed_bytes is None or len(frame) < fixed_bytes:
        raise ValueError
    match kind:
        case SlotType.REPLY | SlotType.ANSWER:
            _, _, _, session, request, index, ordinal, status, version = REPLY.unpack_from(frame)
            make = Reply if kind == SlotType.REPLY else Answer
            return make(tag, session, request, index, ordinal, status, frame[REPLY.size :], version)
        case SlotType.EVENT:
            return _event(frame)
        case SlotType.WELCOME:
            return Welcome(tag, *WELCOME.unpack_from(frame)[3:])
        case SlotType.SUBSCRIBED:
            _, _, _, session, request, index, size, count = SUBSCRIBED.unpack_from(frame)
            return Subscribed(session, request, index, size, count, partial=bool(tag & 1))
        case SlotType.EVENTS_LOST:
            _, _, _, session, request, index, ordinal, number = EVENTS_LOST.unpack_from(frame)
            return Lost(session, request, (index, ordinal, number), is_withheld=bool(tag & 1))
        case SlotType.PROGRESS:
            return Progress(PROGRESS.unpack_from(frame)[3:])
        case SlotType.QUEUED:
            session, waited_ms, service_ms, overloaded_ms, others_ms = QUEUED.unpack_from(frame)[3:]
            is_paused, is_for_timers = bool(tag & QUEUE_PAUSED), bool(tag & QUEUE_WAITS_FOR_TIMERS)
            times_ms = waited_ms, service_ms, overloaded_ms
            return Queued(session, *times_ms, is_paused, others_ms, is_for_timers)
        case SlotType.REFUSED:
            _, _, _, session, request = REFUSED.unpack_from(frame)
            hint = frame[REFUSED.size :].decode(errors="replace")
            reason, refused_type = tag & 0xFF, tag >> 8
            return Refused(reason, refused_type, session, request, hint)
        case SlotType.ERROR:
            return Error(tag, frame[HEADER.size :].decode(errors="replace"))
        case SlotType.PROOF:
            return Proof(frame[HEADER.size :])
        case SlotType.SECRET:
            return Secret(*SECRET.unpack_from(frame)[3:])
        case SlotType.ROSTER:
            _, _, _, term, leader, election_ms = ROSTER.unpack_from(frame)
            # The rest of the frame is text: ID=ADDRESS,ID=ADDRESS,...
            listed = (member.partition("=") for member in frame[ROSTER.size :].decode().split(","))
            members = {int(id): address for id, _, address in listed if id}
            return Roster(term, leader, election_ms, members)
        case _:  # Of the types in FIXED_BYTES, only PONG is left. It has the layout of a PING.
            return Pong(PING.unpack_from(frame)[3])


# The types of frame that `decode` accepts, each with its least size.
FIXED_BYTES: dict[int, int] = {
    SlotType.WELCOME: WELCOME.size,
    SlotType.REPLY: REPLY.size,
    SlotType.ANSWER: REPLY.size,
    SlotType.EVENT: EVENT.size,
    SlotType.SUBSCRIBED: SUBSCRIBED.size,
    SlotType.EVENTS_LOST: EVENTS_LOST.size,
    SlotType.PROGRESS: PROGRESS.size,
    SlotType.QUEUED: QUEUED.size,
    SlotType.REFUSED: REFUSED.size,
    SlotType.ERROR: HEADER.size,
    SlotType.PONG: PING.size,
    SlotType.ROSTER: ROSTER.size,
    SlotType.PROOF: HEADER.size,
    SlotType.SECRET: SECRET.size,
}


def _event(frame: bytes) -> EventFrame:
    position, time_ns, actor_type, key, id, version, body, audience = parse_event(frame)
    return EventFrame(id, position, actor_type, time_ns, key, body, version, audience)


def fitted_token(token: str) -> str:
    """Drop a final line break that makes a token too long. Any other token is left as it is: the
    gateway ignores trailing whitespace, and members derive their secrets from the token as given."""
    return token.rstrip() if len(token.encode()) > TOKEN_BYTES_MAX else token


def hello(cluster_id: bytes = ANY_CLUSTER, token: str | bytes = "") -> bytes:
    """Return the first frame of a connection. Only a replica that requires a token checks it."""
    secret = fitted_token(token).encode() if isinstance(token, str) else token
    assert len(secret) <= TOKEN_BYTES_MAX, "no replica knows a token of that length"
    length = HELLO.size + len(secret)
    return HELLO.pack(length, SlotType.HELLO, PROTOCOL_VERSION, cluster_id, MAGIC) + secret


def secret_frame(secret: Secret) -> bytes:
    """Return the frame in which a gateway sends a client its secret."""
    return SECRET.pack(SECRET.size, SlotType.SECRET, 0, secret.key_id, secret.value)


def greeting(
    cluster_id: bytes = ANY_CLUSTER,
    token: str | bytes = "",
    *,
    reads_secret: bool = False,
    reads_queued: bool = False,
) -> bytes:
    """Return a HELLO, followed by a PING whose tag has the features that this client supports."""
    features = READS_NOTICES
    if reads_secret:
        features |= READS_SECRET
    if reads_queued:
        features |= READS_QUEUED
    return hello(cluster_id, token) + PING.pack(PING.size, SlotType.PING, features, 0)


def follow_activations() -> bytes:
    """Ask for every Activation from now on."""
    return PING.pack(PING.size, SlotType.PING, READS_BUILD, 0)


def open_session(
    session: bytes, caller: bytes = b"", kind: SessionKind = SessionKind.ORDINARY, since: int = 0
) -> bytes:
    """Return the frame that creates a session in the cluster, or resumes it if it exists.

    `caller` (UTF-8) is the identity that the session acts for. `since` is the log index that an
    *evictable* session names; the cluster may delete such a session to make room. Both must be the
    same each time that the session is opened.
    """
    length = COMMAND.size + len(caller)
    return COMMAND.pack(length, SlotType.OPEN, kind, session, since, 0, len(caller), 0) + caller


def close_session(session: bytes) -> bytes:
    """Delete the session in the cluster."""
    return COMMAND.pack(COMMAND.size, SlotType.CLOSE, 0, session, 0, 0, 0, 0)


command = pack_command


def query(
    message_id: int,
    session: bytes,
    number: int,
    key: bytes,
    body: bytes,
    version: int = 0,
    caller: bytes = b"",
    stamp: int = 0,
) -> bytes:
    """Return a query. Queries are numbered separately from commands. `caller` identifies the
    sender, and needs no open session. `stamp` is set by a web server, and says on which build it
    relied when it exposed the method (actors/machine/withdrawn_methods.py)."""
    length = COMMAND.size + len(key) + len(body) + len(caller)
    caller_field = CALLER_FOLLOWS + len(caller) if caller else 0
    fields = (message_id, session, number, caller_field | stamp, len(key), version)
    return COMMAND.pack(length, SlotType.QUERY, *fields) + key + body + caller


def subscribe(
    session: bytes,
    number: int,
    after: Position | None,
    actor_type: int = 0,
    key: bytes = b"",
    *,
    caller: bytes = b"",
    all_private: bool = False,
) -> bytes:
    """Subscribe to events after a position, or to new ones only (None).

    Actor type 0 stands for all types, and an empty key for all keys. Private events are delivered
    if they are addressed to `caller`, or always with `all_private`.
    """
    flags = SUBSCRIBE_FROM_NOW if after is None else 0
    flags |= SUBSCRIBE_ALL_PRIVATE if all_private else 0
    return (
        SUBSCRIBE.pack(
            SUBSCRIBE.size + len(key) + len(caller),
            SlotType.SUBSCRIBE,
            0,
            session,
            number,
            *(after or BEFORE_ALL),
            actor_type,
            len(key),
            flags,
        )
        + key
        + caller
    )


def unsubscribe(session: bytes, number: int) -> bytes:
    """End a subscription."""
    return UNSUBSCRIBE.pack(UNSUBSCRIBE.size, SlotType.UNSUBSCRIBE, 0, session, number)


def detach(session: bytes) -> bytes:
    """Free the gateway's route from the session to this connection. The session itself stays."""
    return UNSUBSCRIBE.pack(UNSUBSCRIBE.size, SlotType.UNSUBSCRIBE, DETACH, session, 0)


def recall(kind: SlotType, session: bytes, first: int, last: int = LAST_REQUEST_MAX) -> bytes:
    """Return the frame that withdraws the commands or queries numbered from `first` to `last`.
    Those that still wait for admission are refused."""
    return RECALL.pack(RECALL.size, SlotType.RECALL, kind, session, first, last)


def ping(number: int) -> bytes:
    """Return a PING; the gateway answers with a PONG of the same number."""
    return PING.pack(PING.size, SlotType.PING, 0, number)


def failure_text(body: bytes) -> str:
    """Return the reason in a reply whose status is not OK."""
    return reason_in(body)


__all__ = [
    "BEFORE_ALL",
    "END_OF_INDEX",
    "Answer",
    "Decoder",
    "Error",
    "EventFrame",
    "Frame",
    "Lost",
    "Pong",
    "Position",
    "ProtocolError",
    "Refused",
    "Reply",
    "Roster",
    "Status",
    "Subscribed",
    "Welcome",
    "close_session",
    "command",
    "detach",
    "failure_text",
    "greeting",
    "hello",
    "open_session",
    "ping",
    "query",
    "subscribe",
    "unsubscribe",
]
