"""Keeps the session ids of guests (web visitors without a login) apart from those of users.

A browser page chooses its own session id, so a guest could name the id of a user's session. The ids
that leftfold's script chooses begin with PAGE_MARK, which no user's session id does. Any other id
from a guest is replaced by an *alias*, which is a hash of it that begins with the mark.

A web server before 0.8.0 would open the guest's id itself, without a caller. The machine refuses
that while the id's alias is open.
"""

from hashlib import blake2b

PAGE_MARK = b"page"
"""The prefix of each session id that the browser's script chooses (leftfold-session.js)."""


def alias_of(session: bytes) -> bytes:
    """Return an id that no user's session can have. An id that has the mark is its own alias."""
    if session.startswith(PAGE_MARK):
        return session
    return PAGE_MARK + blake2b(session, digest_size=16 - len(PAGE_MARK)).digest()
