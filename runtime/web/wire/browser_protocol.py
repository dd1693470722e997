"""What browser and web server send each other on a WebSocket.

Text messages are JSON, defined by the classes below. The browser begins with Hello, and the web
server answers with Welcome, at once or as soon as it has a connection to the cluster. Each further
Welcome means that the server has reconnected: the browser's unanswered requests may have been lost,
so it resends them in order.

Binary messages hold frames, as clients and replicas exchange them (actors/protocol/slot_layout.py):

    from the browser  OPEN, CLOSE, COMMAND, QUERY, of its own session; PING
                      LIVE: as QUERY, answered again whenever the answer has changed, until Stop
                      PATCHED: as LIVE, and the page takes patches; `unanswered` is the number
                      of a live query that probably has a similar answer, or 0
                      WILL, CANCEL_WILL: as COMMAND, to be run when the user has left
                      PRESENT: as WILL, to be run when this page is gone, and no other page of
                      the user has it; ABSENT: as if this page were gone, for that command
    to the browser    REPLY, ANSWER, REFUSED, PONG
                      LIVE: as ANSWER, for a live query
                      PATCHED: as LIVE, with a patch (patches.py) as its body; the ordinal is the
                      number of the live query whose last answer it changes
                      EVENTS: the EVENT frames for one subscription
                      REJECTION: after a reply, the name and the fields of its error, as two values

After each binary message with live answers, all answers that the page has got on this connection are
valid at the highest index in that message. An answer with the index 0 does not depend on the state.

A web server that names the caller in its Welcome also supports Token, Sync and wills. The script ignores
messages and frames that it does not know.
"""

import contextlib
from struct import Struct
from typing import Annotated, Any, Literal, NamedTuple

import msgspec

from ....actors.codec.integers import encode_only_fields
from ....actors.protocol.slot_layout import COMMAND, HEADER, REPLY, SessionKind, SlotType
from ..._native import lib
from ...protocol.client_frames import Position

Number = Annotated[int, msgspec.Meta(ge=0, lt=1 << 32)]
Id = Annotated[int, msgspec.Meta(ge=0, lt=1 << 16)]

VERSION = 1
PATH = "/leftfold"
"""Where browsers connect."""

LIVE = 64
EVENTS = 65
WILL = 66
CANCEL_WILL = 67
REJECTION = 68
PRESENT = 69
ABSENT = 70
PATCHED = 71
CHECKED_AS = dict.fromkeys((LIVE, PATCHED), SlotType.QUERY) | dict.fromkeys(
    (WILL, CANCEL_WILL, PRESENT, ABSENT), SlotType.COMMAND
)
"""The frames that only pages send, each with the cluster's frame that has the same layout."""
IN_SESSION = frozenset(
    (SlotType.OPEN, SlotType.COMMAND, SlotType.CLOSE, SlotType.QUERY, *CHECKED_AS)
)
"""The frames of a browser that name its session."""
TOO_MANY_REQUESTS = 429
"""The status of a request that exceeds a limit of the web server."""
EVENTS_HEAD = Struct("<IHHII")
"""length, type, 0, number of the subscription, count of the frames that follow."""

CLOSE_REASON_BYTES_MAX = 123
"""The longest reason that a WebSocket close frame can hold."""


class Hello(msgspec.Struct, tag="hello", forbid_unknown_fields=True):
    """The first message. `session` has 32 hexadecimal digits, which the browser chooses. It is also
    the *visitor*: what a guest is known by, even after UseSession."""

    version: int
    session: str
    token: str = ""

    def __repr__(self) -> str:
        return "Hello(...)"  # Error trackers report the values of local variables.


class UseSession(msgspec.Struct, tag="session", forbid_unknown_fields=True):
    """The frames that follow are in this session, and requests of the former one get no more
    answers. The web server sends it back after the former session's last answer."""

    id: str


class Subscribe(msgspec.Struct, tag="subscribe", forbid_unknown_fields=True):
    """Send the events of this message class from actors of this type: those after a position, or
    the last few, and then each new one."""

    number: Number
    actor: int
    message: int
    key: str | None = None
    """The bytes of the key, in hexadecimal digits; None: all actors of the type."""
    after: Position | None = None
    last: int = 0


class Access(msgspec.Struct, tag="access", forbid_unknown_fields=True):
    """Say whether the caller may send a command to this actor, or with message 0 receive its events.
    The verdicts are the statuses of LIVE frames, until Stop."""

    number: Number
    actor: Id
    key: str
    message: Id
    event: Id = 0
    """The event that is asked about if `message` is 0. An event may have its own guard."""


class Stop(msgspec.Struct, tag="stop", forbid_unknown_fields=True):
    """End a subscription or a live query."""

    number: int


class Token(msgspec.Struct, tag="token", forbid_unknown_fields=True):
    """The answer to Renew."""

    token: str

    def __repr__(self) -> str:
        return "Token(...)"


class FollowBuilds(msgspec.Struct, tag="builds", forbid_unknown_fields=True):
    """Send Build now, and whenever another one becomes active."""


class Sync(msgspec.Struct, tag="sync", forbid_unknown_fields=True):
    """Send Synced once all live queries of the page reflect the log up to this index."""

    index: int


class Page(msgspec.Struct, tag="page", forbid_unknown_fields=True):
    """Identifies the page for PRESENT and ABSENT. Unlike its session, this ends with a reload."""

    id: Annotated[str, msgspec.Meta(max_length=32)]


FromBrowser = Hello | UseSession | Subscribe | Access | Stop | Token | Sync | FollowBuilds | Page
decode_text = msgspec.json.Decoder(FromBrowser).decode
encode_text = msgspec.json.Encoder().encode


class Welcome(msgspec.Struct, tag="welcome"):
    """There is a connection to the cluster."""

    cluster: str
    window: int
    """How many commands may be in flight."""
    frame_bytes_max: int
    schema: msgspec.Raw | None = None
    """The messages (web_schema.py)."""
    caller: str = ""
    index: int = 0
    """A command that is first sent after this message gets a higher log index."""
    presence: bool = True
    features: tuple[str, ...] = (
        "access",
        "builds",
        "patches",
        "together",
        "sessions",
        "eviction",
        "event guards",
    )
    """The script of 0.10.0 uses only what is listed here, and in `presence`."""


class Build(msgspec.Struct, tag="build"):
    """The active build of the app."""

    checksum: int


class Renew(msgspec.Struct, tag="renew"):
    """The token expires soon."""


class Synced(msgspec.Struct, tag="synced"):
    """The answers that were sent for live queries are valid up to this index."""

    index: int


class Failed(msgspec.Struct, tag="failed"):
    """A subscription was not started."""

    number: int
    name: str
    why: str


class Lost(msgspec.Struct, tag="lost"):
    """There is no connection to the cluster."""

    why: str
    caller: str
    """The page's caller, so that the page knows whose commands it keeps meanwhile."""


class Subscribed(msgspec.Struct, tag="subscribed"):
    """The events after this position follow. It is repeated as the position advances, so that a quiet
    subscription can resume from a recent one."""

    number: int
    after: Position
    gap: bool = False
    """Some events between the position that was asked for and this one are no longer retained."""


class Behind(msgspec.Struct, tag="behind"):
    """Whether the browser reads more slowly than events arrive, or an overload delays its answers."""

    behind: bool


class Refused(msgspec.Struct, tag="refused"):
    """The web server closes the connection."""

    why: str
    again: Literal["never", "later"] = "never"
    """Whether reconnecting may help."""
    login: bool = False
    """Whether the token was refused, so that another one may help."""


def text_of(message: Any) -> bytes:
    """A message of the web server, as it is sent."""
    return encode_text(message)


class Violation(Exception):
    """The browser has broken the protocol."""


def decoded(text: str) -> FromBrowser:
    """A text message of the browser. Raises Violation."""
    try:
        return decode_text(text)
    except (msgspec.DecodeError, RecursionError) as error:
        raise Violation(f"This is not a /leftfold.js message: {error}.") from None


def hello_of(message: str | bytes) -> tuple[Hello, bytes]:
    """The first message, and its session. Raises Violation."""
    hello = decoded(message) if isinstance(message, str) else None
    if not isinstance(hello, Hello):
        raise Violation("The first message must name the session: use /leftfold.js.")
    if hello.version != VERSION:
        raise Violation(
            "This page and the web server have different versions of /leftfold.js: reload it."
        )
    return hello, session_of(hello.session)


def session_of(digits: str) -> bytes:
    """The session in a text message. Raises Violation."""
    with contextlib.suppress(ValueError):
        session = bytes.fromhex(digits)
        if len(session) == 16 and any(session):
            return session
    raise Violation("A session id must be 32 hexadecimal digits, not all 0.")


class Frame(NamedTuple):
    """A valid request of the page.

    `message_id` is the header's tag, which in an OPEN holds the kind of session. `number` is the
    request's number, and `version` that of the message's class. In a command, `unanswered` counts
    the page's commands that still lack a reply, so the cluster may forget the earlier replies.
    """

    kind: int
    message_id: int
    number: int
    unanswered: int
    version: int
    key: bytes
    body: bytes

    @property
    def session_kind(self) -> SessionKind:
        """What an OPEN asks for. A page gets an ordinary session for any kind but EVICTABLE, so
        that it cannot take one of the sessions that the cluster keeps in reserve."""
        is_evictable = self.message_id == SessionKind.EVICTABLE
        return SessionKind.EVICTABLE if is_evictable else SessionKind.ORDINARY


def frames_of(
    message: bytes, own_session: bytes, bytes_max: int, key_bytes_max: int
) -> list[Frame]:
    """The requests in a binary message. Raises Violation."""
    requests: list[Frame] = []
    at = 0
    while at < len(message):
        # Pad a header that is cut off, so that it can be unpacked. It fails the check below.
        length, kind, tag = HEADER.unpack_from(message[at : at + HEADER.size].ljust(HEADER.size))
        frame = message[at : at + length]
        checked = frame
        # The check in C knows only the cluster's types, so it gets a copy with the matching one.
        if kind in CHECKED_AS:
            checked = HEADER.pack(length, CHECKED_AS[kind], tag) + frame[HEADER.size :]
        is_whole = HEADER.size <= length == len(frame)
        if not is_whole or lib.wire_check(checked, length, bytes_max, key_bytes_max):
            raise Violation(f"This is not a leftfold frame, or it has more than {bytes_max} bytes.")
        at += length
        if kind not in IN_SESSION:
            if kind != SlotType.PING:
                raise Violation("Browsers do not send such frames.")
            requests.append(Frame(kind, tag, 0, 0, 0, b"", frame[HEADER.size :]))
            continue
        _, _, _, session, number, unanswered, key_bytes, version = COMMAND.unpack_from(frame)
        if session != own_session:
            raise Violation("A page may use only its own session.")
        body_at = COMMAND.size + key_bytes
        key, body = frame[COMMAND.size : body_at], frame[body_at:]
        requests.append(Frame(kind, tag, number, unanswered, version, key, body))
    return requests


def key_of(digits: str) -> bytes:
    """The key in a text message. Raises Violation."""
    try:
        return bytes.fromhex(digits)
    except ValueError:
        raise Violation("The key of a subscription must be hexadecimal.") from None


def rejection_frame(rejection: tuple[str, dict[str, Any]] | None) -> bytes:
    """What follows a page's reply if its error has a name and fields; else nothing."""
    if rejection is None:
        return b""
    details = b"".join(map(encode_only_fields, rejection))
    return HEADER.pack(HEADER.size + len(details), REJECTION, 0) + details


def reply_frame(
    kind: int,
    number: int,
    position: tuple[int, int],
    status: int,
    id: int,
    version: int,
    body: bytes,
) -> bytes:
    """A REPLY, ANSWER or LIVE for a page, which ignores the session."""
    length = REPLY.size + len(body)
    return REPLY.pack(length, kind, id, bytes(16), number, *position, status, version) + body
