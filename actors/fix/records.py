"""What a session stores, and what it exchanges with the acceptors.

During an upgrade, an acceptor and its cluster may be of different releases. Either ignores a field of
these classes that it does not know, so a new field needs a default that is right for the older side.
"""

from datetime import datetime
from enum import IntEnum

from leftfold import Rejected, Table, event, state

ENDED, WAIT = 0, -1
"""The reply to a connection that is not the session's, and to a Logon that must be repeated shortly.
Any other reply is the next number expected."""
NOBODY = CHALLENGE = 0
BODY_BYTES_MAX = 30_000
"""Of a message in either direction. Even if UTF-8 doubles it, it fits into an event."""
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
    """Where a member's message came from."""

    connection: int
    number: int
    is_duplicate: bool = False
    sent_us: int = 0
    """When it was first sent, by the member's clock. An acceptor of release 0.2 leaves it out."""


@event
class FixOutgoing:
    """A message for the acceptor to write. The number CHALLENGE only asks it for a sign of life."""

    connection: int
    number: int
    type: str
    body: str
    first_sent_ns: int | None = None
    """Set if it is resent."""


@event
class FixHangUp:
    """The acceptor must close this connection. For NOBODY, it only shows the operator the reason."""

    connection: int
    reason: str


@state
class Page:
    """What is left of a resend."""

    first: int
    last: int
    has_forgotten: bool = False
    """Whether it skipped messages because they are no longer kept."""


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
    """Except while it is OPEN, the app's messages are queued."""

    OPEN = 0
    """Messages are numbered, whether or not the member is connected."""
    STARTING = 1
    """A day has ended, and the member has not yet shown that it follows the new numbers."""
    CLOSING = 2
    """We have sent the day's Logout. Orders that cross it are still taken."""
    DISMISSED = 3
    """We have sent another Logout. The connection stays only for resends and the answer."""


Kept = tuple[str, str, int]
"""A message's type, its body, and when it was sent."""


@state
class SessionState:
    connection: int = 0
    next_in: int = 1
    next_out: int = 1
    phase: Phase = Phase.OPEN
    logout_reason: str = ""

    kept: Table[int, Kept] = Table()
    """By number."""
    forgotten: int = 0
    """The highest number that was dropped from `kept`."""
    queued: Table[int, Kept] = Table()
    """Messages that have no number yet, in order."""
    last_queued: int = 0
    latest: dict[str, tuple[str, str]] = {}  # noqa: RUF012 (each instance gets a copy)
    """By topic: the type and the body of a published message that has to wait."""
    is_conflating: bool = False

    confirmed: int = 0
    """The member is known to have all messages up to this number."""
    test: tuple[str, int] | None = None
    """The id and the number of the last TestRequest, until it is answered."""
    is_probing: bool = False
    """Whether a timer will send the next TestRequest."""

    taken_us: int | None = None
    """The latest `sent_us` of a handled message; None if an older release may have handled some."""
    cutoff_us: int = 0
    """`taken_us` when the numbers last went back. A resent message up to then may have run."""

    ends_ns: int = 0
    """When the trading day ends; 0 if no timer is set for that."""
    closed_until_ns: int = 0
    """Nobody can log on before this. It is the last close plus the margin, or else when the numbers
    were last in use. A field of its own for the latter would block a rollback to 0.3.0."""
    is_new_day: bool = False
    """From the end of a day until the member has confirmed a message of the next."""

    answers_challenges: bool = False
    """Whether the connection's acceptor does."""
    challenger: int = 0
    """Another connection whose Logon is waiting."""
    challenges: int = 0
