"""The classes that a FIX session stores, and that it exchanges with the *acceptors*, the processes
that have the sockets (runtime/fix/). A *member* is a session's counterparty.

During an upgrade, an acceptor and its cluster may be of different versions of leftfold. Each
ignores a field of these classes that it does not know, so a new field needs a default that is right
for the older side.
"""

from datetime import datetime
from enum import IntEnum

from leftfold import Rejected, Table, event, state

ENDED, WAIT = 0, -1
"""Two replies to an acceptor's commands. ENDED says that the connection is not the session's, and
WAIT that a Logon must be repeated shortly. Any other reply is the next sequence number that the
session expects."""
NOBODY = CHALLENGE = 0
"""NOBODY is the connection of a `FixHangUp` that only informs the operator. CHALLENGE is the number
of a `FixOutgoing` that only asks whether its connection is alive."""
BODY_BYTES_MAX = 30_000
"""The most bytes of a message in either direction. Even if UTF-8 doubles that, it fits into an
event."""
CLOCK_SKEW_MAX_S = 120
OTHER, UNSUPPORTED, UNAVAILABLE = 0, 3, 4
"""Values of BusinessRejectReason (380)."""


class BusinessReject(Rejected):
    """A `Rejected` that also sets the BusinessRejectReason (380), which is otherwise 0.

        error = fix.BusinessReject("a limit order needs a price", code=5)
        assert error.code == 5

    FIX 4.4 defines the codes from 0 to 7.
    """

    code: int


@state
class Header:
    """What the acceptor passes on from the header of a member's message, with the id of its
    connection."""

    connection: int
    number: int
    is_duplicate: bool = False
    sent_us: int = 0
    """When it was first sent, by the member's clock. An acceptor of leftfold 0.2 leaves it out."""


@event
class FixOutgoing:
    """A message for the acceptor to write. The number CHALLENGE only asks it for a sign of life."""

    connection: int
    number: int
    type: str
    body: str
    first_sent_ns: int | None = None
    """When the message was first sent, if this is a resend."""


@event
class FixHangUp:
    """Tells the acceptor to close a connection. If the connection is NOBODY, the acceptor only
    shows the reason to the operator."""

    connection: int
    reason: str


@state
class Page:
    """The range of numbers that is left to resend after one command. It is empty if `first` exceeds
    `last`."""

    first: int
    last: int
    has_forgotten: bool = False
    """Whether the resend has skipped messages because they are no longer kept."""


@state
class SessionStatus:
    """What an operator sees of a session."""

    member: str
    is_logged_on: bool
    next_in: int
    next_out: int
    confirmed: int
    kept: int
    queued: int
    day_ends: datetime | None


class Phase(IntEnum):
    """Where a session is in its day. In any phase but OPEN, the app's messages are queued."""

    OPEN = 0
    """Messages are numbered, whether or not the member is connected."""
    STARTING = 1
    """A day has ended, and the member has not yet shown that it follows the new numbers."""
    CLOSING = 2
    """We have sent the day's Logout. Orders that the member sent before it got that Logout are
    still taken."""
    DISMISSED = 3
    """We have sent a Logout for another reason. The connection stays only for resends and the
    answer."""


Kept = tuple[str, str, int]
"""A message's type, its body, and when it was sent."""


@state
class SessionState:
    """All that a session stores. outbox.py explains kept, queued and confirmed messages."""

    connection: int = 0
    """The id of the member's connection, or 0 if there is none."""
    next_in: int = 1
    next_out: int = 1
    phase: Phase = Phase.OPEN
    logout_reason: str = ""

    kept: Table[int, Kept] = Table()
    """The sent messages that can be resent, by sequence number."""
    forgotten: int = 0
    """The highest number that was dropped from `kept`."""
    queued: Table[int, Kept] = Table()
    """Messages that have no number yet, in order."""
    last_queued: int = 0
    """The key of the newest message in `queued`."""
    latest: dict[str, tuple[str, str]] = {}  # noqa: RUF012 (each instance gets a copy)
    """The type and the body of each published message that waits for the end of the conflation
    interval, by topic."""
    is_conflating: bool = False
    """Whether a conflation interval is running."""

    confirmed: int = 0
    """The member is known to have all messages up to this number."""
    test: tuple[str, int] | None = None
    """The id and the number of the last TestRequest, until it is answered."""
    is_probing: bool = False
    """Whether a timer will send the next TestRequest."""

    taken_us: int | None = None
    """The latest `sent_us` of a handled message; None if an older version of leftfold may have
    handled some."""
    cutoff_us: int = 0
    """The value of `taken_us` when the incoming numbers last went back. A resent message that was
    first sent up to then may already have run."""

    ends_ns: int = 0
    """When the trading day ends; 0 if no timer is set for that."""
    closed_until_ns: int = 0
    """The time before which nobody can log on, which is the last day's end plus the margin. If the
    numbers have been used since, it is the time of that use instead. A separate field for the
    latter would block a rollback to leftfold 0.3.0."""
    is_new_day: bool = False
    """True from the end of a day until the member has confirmed a message of the next day."""

    answers_challenges: bool = False
    """Whether the connection's acceptor is recent enough to answer a CHALLENGE."""
    challenger: int = 0
    """The id of another connection whose Logon waits for the outcome of a challenge, or 0."""
    challenges: int = 0
    """How many challenges have been sent for that Logon."""
