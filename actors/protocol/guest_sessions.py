"""Keeps guests' session ids apart from users' session ids.

A page may name any id, even the id of a user's session. So a guest's id that lacks the mark gets an
*alias*. While the alias is open, the id cannot be opened without a caller, as a web server before
0.8.0 would have done.
"""

from hashlib import blake2b

PAGE_MARK = b"page"
"""The script begins each session id with this (leftfold-session.js). No user's address does."""


def alias_of(session: bytes) -> bytes:
    """An id that no user's session can have. One that has the mark is its own alias."""
    if session.startswith(PAGE_MARK):
        return session
    return PAGE_MARK + blake2b(session, digest_size=16 - len(PAGE_MARK)).digest()
