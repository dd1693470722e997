"""A request of a session, from the call until its outcome. pipeline.py sends it.

`Request` is implemented in request.c. Its fields:

    number        0 while it waits for room in the window
    message_id, version, key, body, is_query
    key_type      the type of its key, as long as the replica has to confirm it (key_checks.py)
    settle        is called with the outcome; by default the request itself, which stores it
    in_flight     it was sent on the current connection, and has no answer yet
    exposed       it may be in a log, so its number must not be reused
    pinned        its caller has stopped waiting, and knows its number, which must not be reused either
    raw           it is the session's own, and `settle` gets the reply whatever its status
    filler        it only uses up a number, so that there is no gap
    reason, full  why it was last rejected, and the same if the cause was a full disk or memory

    settled       it has an outcome
    is_ready      it has an outcome, and nothing has to be recorded
    reply         the reply, as a frame or as its bytes
    call          decodes the reply in the cases that C does not handle (codec.py)
    recording     its entry in the history, if one is recorded
    loop, deadline_s, overdue
                  for asyncio: `await request` returns once it is settled or overdue
"""

from typing import Any, Protocol

from ...actors._native import Request
from ..protocol import client_frames as frames

__all__ = ["Request", "Settle"]


class Settle(Protocol):
    """Is called with the outcome of a request: (reply, None) or (None, error)."""

    def __call__(
        self, reply: frames.Reply | frames.Answer | None, error: Exception | None, /
    ) -> Any: ...
