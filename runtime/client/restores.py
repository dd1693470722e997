"""Ends a session whose cluster has been replaced by a restored one, for a client with `on_restore`.

Nothing is carried over to the new session. The restored log may or may not have a command that was
in flight. It may assign other ids to the messages, and it reuses the positions of the entries that
were lost. No I/O.
"""

from ..protocol.client_frames import END_OF_INDEX
from ..protocol.restore_point import last_shared_index
from .errors import Disconnected, SessionExpired, Unknown
from .positions import position_in
from .session import Session

RESTORED = "the cluster was restored from a backup"


def end_session(session: Session, restored_id: bytes) -> None:
    """Fail each call with what is known of it, and tell each subscriber of the gap."""
    for request in session.waiting():
        if request.pinned:
            error = SessionExpired(f"{RESTORED}, so the outcome is no longer known")
        elif request.number and not request.is_query:
            error = Unknown(request.number, f"{RESTORED}, which may or may not include it")
            error.session_id = session.id
        else:
            error = Disconnected(f"{RESTORED} while the request waited")
        request.settle(None, error)
    session.expire(Disconnected(f"{RESTORED} before the command was sent"))
    is_same_id = restored_id == session.cluster_id
    shared = 0 if is_same_id else last_shared_index(restored_id, session.cluster_id)
    session.subscriptions.end_at_restore(
        position_in(restored_id, (shared, END_OF_INDEX, END_OF_INDEX))
    )
