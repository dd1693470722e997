"""Asks the replica whether a key has the right type, for a client that lacks the actor's class.

A command holds only the bytes of its key, and those of 5 are a text too. So before the first request
with a message and a type of key, a query asks about the two, and this request and all later ones
wait. A replica that does not know the query gets the request unchecked. No I/O.
"""

from attrs import define, field

from ...actors.message import message_version
from ...actors.protocol.slot_layout import Status
from ...actors.protocol.system_requests import NO_KEY, SYSTEM, CheckKey
from ...actors.schema.routes import encode_body
from ..protocol import client_frames as frames
from .errors import BadRequest
from .request import Request


@define(eq=False)
class KeyChecks:
    """Those of one connection: the next one may lead to another build."""

    waiting: dict[int, Request] = field(factory=dict[int, Request])
    """The request that waits, if one does, by the number of the query."""
    accepted: set[tuple[int, str]] = field(factory=set[tuple[int, str]])
    """The message ids and key types that the replica has confirmed; session.c looks them up."""

    def ask(self, request: Request, session: bytes, number: int) -> bytes:
        """The query about this request."""
        self.waiting[number] = request
        body = encode_body(CheckKey(request.message_id, request.key_type))
        return frames.query(SYSTEM, session, number, NO_KEY, body, message_version(CheckKey))

    def take(self, request: Request, answer: frames.Answer) -> BadRequest | None:
        """What is wrong with the request, by this answer."""
        if answer.status == Status.REJECTED:
            return BadRequest(frames.failure_text(answer.body))
        self.accepted.add((request.message_id, request.key_type))
        return None
