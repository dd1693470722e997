"""What a client does when a replica rejects a request or a connection ends. No I/O.

The asyncio client, the blocking client and the web server all follow this one rule, and only
perform the I/O for it:

    not the leader          go to the leader that it names, or else to the next address
    draining                go to the next address
    not ready, disk full    retry after a pause; after RETRIES_MAX retries, go to the next address
    memory full, overload   stay, since no other replica would do better
    answers unread          stay too: the replica has no room for another large answer yet
    wrong version           never try this address again
    wrong cluster           never try this address again

The first line has one exception. When the leader's connection closes, the client goes to the
replica that it expects to win the election, the *successor*. While that one names no leader, it is
probably being elected, so the client retries there, at most ELECTION_RETRIES_MAX times.

A client with a single address stays and retries, unless the replica names a leader. reconnect.py
chooses the next address and the pauses.
"""

import errno
import ssl
from typing import TypeAlias

from attrs import evolve, frozen

from ...protocol import client_frames as frames
from ..refusals import ANSWERS_UNREAD, DRAINING, MEMORY_FULL, NOT_LEADER, OVERLOADED, why
from ..transport.greeting import BAD_TOKEN, OTHER_USER
from .reconnect import Addresses

RETRIES_MAX = 3
"""How often a replica that is not ready is retried before the client tries another one."""
ELECTION_RETRIES_MAX = 8
"""How often a replica that is probably being elected is retried. With their pauses, the retries
last about 0.15 s and eight round trips, which outlasts most elections."""

FORBIDDEN = 17
"""The code of ERROR for a subscription that the token's role does not permit."""
FATAL_ERRORS = {2, 3, FORBIDDEN}
"""Codes of ERROR after which reconnecting cannot help: wrong version, wrong cluster, forbidden."""
REFUSED_MARKS = (f"[Errno {errno.ECONNREFUSED}]", "[WinError 1225]")
"""How the text of an error names a refused connection."""
NO_TOKEN = f"give a Python client `token=`, or set {frames.TOKEN_VARIABLE} for a command"
UNKNOWN_TOKEN = "it does not know this one: use a token from its token file"
NO_AUTHORITY = (
    "if the replica uses TLS, give a Python client its ca.pem as `authority=`, or set "
    f"{frames.AUTHORITY_VARIABLE} for a command"
)
UNTRUSTED = "use the cluster's ca.pem as the authority, and a host name that the certificate lists"
EXPIRED_CERTIFICATE = 10
"""OpenSSL's verification code for a certificate that has expired."""


@frozen
class Retry:
    """Stay connected, and send the rejected requests again after a pause."""


@frozen
class Redirect:
    """Disconnect and go to the leader. `hint` is its address, or empty if that is unknown."""

    reason: str
    hint: str
    timed_out: bool = False


@frozen
class TryNext:
    """Disconnect and try the next address. One that timed out is avoided for a while."""

    reason: str
    timed_out: bool = False


@frozen
class TokenRefused(TryNext):
    """The replica does not know the token. Another replica may know it, and so may this one once it
    has reloaded its token file."""


@frozen
class Closed(TryNext):
    """The other side has ended the connection without a reason."""


@frozen
class Ban:
    """Disconnect and never try this address again."""

    reason: str


Departure: TypeAlias = Redirect | TryNext | Ban

CLOSED = Closed("the connection was closed")
NO_GREETING = TryNext("no answer in time", timed_out=True)


def on_rejection(
    frame: frames.Refused, *, has_alternatives: bool, retries: int, is_at_successor: bool = False
) -> Redirect | TryNext | Retry:
    """Decide where to send a request that the replica did not accept.

    `retries` is the number of retries on this connection since the replica last answered.
    """
    is_electing = is_at_successor and frame.reason == NOT_LEADER and not frame.hint
    if is_electing and retries < ELECTION_RETRIES_MAX:
        return Retry()
    if frame.reason == NOT_LEADER and (has_alternatives or frame.hint):
        return Redirect(why(frame), frame.hint)
    if frame.reason in (MEMORY_FULL, ANSWERS_UNREAD, OVERLOADED):
        return Retry()
    if has_alternatives and (frame.reason == DRAINING or retries >= RETRIES_MAX):
        return TryNext(why(frame))
    return Retry()


def on_error(frame: frames.Error) -> TryNext | Ban:
    """Decide what to do about a gateway that closes the connection with this error."""
    if frame.code in (BAD_TOKEN, OTHER_USER):
        return TokenRefused(frame.text)
    return Ban(frame.text) if frame.code in FATAL_ERRORS else TryNext(frame.text)


def on_exception(error: Exception) -> TryNext:
    """Decide what to do about a connection that failed, or could not be made."""
    if isinstance(error, TimeoutError):
        return NO_GREETING
    if isinstance(error, ConnectionResetError | BrokenPipeError):
        return Closed(reason_of(error))
    return TryNext(reason_of(error) if isinstance(error, OSError | UnicodeError) else str(error))


def with_remedy(departure: Departure, *, has_token: bool, may_need_tls: bool) -> Departure:
    """Add what to do about credentials, if they may be the cause."""
    if isinstance(departure, TokenRefused):
        remedy = UNKNOWN_TOKEN if has_token else NO_TOKEN
    elif isinstance(departure, Closed) and may_need_tls:
        remedy = NO_AUTHORITY
    else:
        return departure
    return evolve(departure, reason=f"{departure.reason} ({remedy})")


def depart(addresses: Addresses, departure: Departure, now_s: float) -> None:
    """Record why the client left the current address, which determines the next one."""
    match departure:
        case Redirect(reason, hint, timed_out):
            if timed_out:
                addresses.failed(reason, now_s, timed_out=True)
            addresses.redirected(hint)
        case TryNext(reason, timed_out):
            addresses.failed(reason, now_s, timed_out=timed_out)
        case Ban(reason):
            addresses.ban(reason)


def reason_of(error: OSError | UnicodeError) -> str:
    """Why a connection failed or was lost, with the remedy if there is one."""
    text = str(error)
    if isinstance(error, UnicodeError):  # A part of the name is empty, or too long.
        return "this is not a valid host name; correct the address"
    # asyncio merges the errors of several addresses into one, which has no errno.
    if isinstance(error, ConnectionRefusedError) or any(mark in text for mark in REFUSED_MARKS):
        return (
            "connection refused: nothing listens there; start the replica, or correct the address"
        )
    if isinstance(error, ssl.SSLCertVerificationError):
        remedy = "renew it" if error.verify_code == EXPIRED_CERTIFICATE else UNTRUSTED
        return f"its certificate is not accepted: {error.verify_message.rstrip('.')}; {remedy}"
    if isinstance(error, ssl.SSLError):
        return "it does not speak TLS; omit the CA, or start it with certificates"
    return error.strerror or text
