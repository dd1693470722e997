"""Says why a client has no session or no connection, for the error of a call that is overdue."""

from .errors import ClientError, Disconnected, DiskFull
from .reconnecting.reconnect import Addresses, address_text
from .refusals import DISK_FULL, why
from .session import Session

BUSY = (
    "the replica is reachable, but has not answered in time. It may be overloaded, paused by a long "
    "handler or a migration, or without a quorum: see `leftfold status`, or wait longer"
)


def unopened(session: Session, addresses: Addresses) -> ClientError:
    """Return the error for a session that was not opened in time."""
    refusal, current = session.open_refusal, addresses.current
    replica = address_text(current) if current and session.connected_now else ""
    # A follower's refusal is not the cause, if it has only sent the client here.
    if replica and (refusal is None or (refusal.hint == replica and not session.held)):
        return Disconnected(f"No session was opened at {replica}: {BUSY}")
    if refusal is not None:
        failure = DiskFull if refusal.reason == DISK_FULL else Disconnected
        return failure(f"No session was opened at {addresses.report()}: {why(refusal)}")
    return Disconnected(f"No replica answers at {addresses.report()}")


def why_unserved(session: Session, addresses: Addresses) -> str:
    """Say why the client lacks a session or a connection, or return "" if it has both."""
    if not session.opened:
        return str(unopened(session, addresses))
    if not session.connected_now:
        return f"No replica answers at {addresses.report()}"
    if session.is_renewing:
        return f"No leader has renewed the session at {addresses.report()}"
    return ""
