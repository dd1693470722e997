"""Asks the replica whether a key has the right type, for a client that lacks the actor's class.

A command holds only the bytes of its key, and the bytes of the integer 5 are also a valid string.
So the first time that a message is sent with a certain type of key, a query asks whether the two
fit. That request and all later ones wait for the answer. A replica that does not know the query
gets the request unchecked. No I/O.

In the same way, the client asks for the id of a message without a fixed id, once per session.
"""

import msgspec
from attrs import define, field

from ...actors.message import message_version
from ...actors.protocol.assigned_ids import ACTOR
from ...actors.protocol.slot_layout import Status
from ...actors.schema.routes import encode_body
from ...actors.system_messages.system_requests import NO_KEY, SYSTEM, CheckKey, Ids, ReadIds
from ..protocol import client_frames as frames
from .errors import BadRequest, UnknownMessage
from .request import Request

NAMED = "#"
"""The prefix in `Request.key_type` before the name of a message whose id is not known yet."""

_decode_ids = msgspec.msgpack.Decoder(Ids).decode


def ids_query(session: bytes, number: int, names: list[str]) -> bytes:
    """Return the frame that asks for the ids of these names."""
    return frames.query(
        SYSTEM, session, number, NO_KEY, encode_body(ReadIds(names)), message_version(ReadIds)
    )


def ids_in(answer: frames.Answer) -> Ids:
    """Decode the answer to `ids_query`. A cluster that does not know the query has assigned no
    ids."""
    if answer.status:
        return Ids({}, {})
    try:
        return _decode_ids(answer.body)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise frames.ProtocolError("a table of ids that cannot be decoded") from error


def unknown_name(name: str) -> UnknownMessage:
    """Return the error for a name that no build of the cluster has ever had."""
    return UnknownMessage(
        f"the cluster's app has no {name.removeprefix(ACTOR)}: start the replicas with the code that has it"
    )


@define(eq=False)
class KeyChecks:
    """The key checks of one connection. They are not reused, since the next connection may reach
    another build."""

    waiting: dict[int, Request] = field(factory=dict[int, Request])
    """The waiting request, if any, by query number."""
    accepted: set[tuple[int, str]] = field(factory=set[tuple[int, str]])
    """The message ids and key types that the replica has confirmed; session.c looks them up."""

    def ask(self, request: Request, session: bytes, number: int) -> bytes:
        """Return the query about a request's key type or message id, and note that the request
        waits for it."""
        self.waiting[number] = request
        if request.key_type.startswith(NAMED):
            return ids_query(session, number, [request.key_type.removeprefix(NAMED)])
        body = encode_body(CheckKey(request.message_id, request.key_type))
        return frames.query(SYSTEM, session, number, NO_KEY, body, message_version(CheckKey))

    def take(self, request: Request, answer: frames.Answer) -> BadRequest | None:
        """Take the answer about a request's key type. Returns the error for the request, or None if
        the type is accepted."""
        if answer.status == Status.REJECTED:
            return BadRequest(frames.failure_text(answer.body))
        self.accepted.add((request.message_id, request.key_type))
        return None
