"""Calls for a caller other than the session's, so that one client can serve many users.

Such a call travels inside a system request (operator_requests.py), which needs a token that may name
callers. The replica checks it as it would in that caller's own session, and replies in the same way.
"""

from typing import Any

from ...actors._native import encode_request
from ...actors.access import check_caller
from ...actors.fields.text_keys import Key, key_as_sent
from ...actors.message import Command, message_id, message_names, message_version
from ...actors.post import KEY_TYPES, EncodedCommand, by_name
from ...actors.schema.routes import encode_body
from ...actors.system_messages.operator_requests import AskAs, QueryAs
from ...actors.system_messages.system_requests import NO_KEY, SYSTEM
from ..protocol.client_frames import CALLER_BYTES_MAX
from .codec import Call, Codec, Route, add_route, call
from .request import Request


class _OwnCaller:
    def __repr__(self) -> str:
        return "OWN_CALLER"


OWN_CALLER: Any = _OwnCaller()
"""The default of `caller=`. The default cannot be None, since None is often the result of a lookup
that found nobody."""


def other_caller(named: str | None, own: str) -> str | None:
    """Return the caller that a call names, or None if that is the client's own."""
    if named is None and own:
        raise TypeError(
            f'caller=None would run as this client\'s own caller, {own!r}: pass "" for an anonymous '
            "caller, or leave the argument out"
        )
    return None if named is OWN_CALLER or named == own else named


def encoded_caller(caller: str) -> bytes:
    """Encode a caller's name. Raises TypeError or ValueError if it is not a valid one."""
    check_caller(caller)
    if len(encoded := caller.encode()) > CALLER_BYTES_MAX:
        raise ValueError(f"the name of a caller has at most {CALLER_BYTES_MAX} bytes")
    return encoded


def request_for(
    codec: Codec, caller: str, key: Key, message: Command[Any], is_query: bool
) -> Request:
    """Encode a message. Whatever is wrong with it is raised here, before it gets a number."""
    routes = codec.routes_for_callers
    request = encode_request(routes, key, message, is_query, caller)
    return request or _encode(routes, caller, key, message, is_query)


def _encode(
    routes: dict[type, Route], caller: str, key: Key, message: Command[Any], is_query: bool
) -> Request:
    """Encode any message in Python, and add a route, with which C can encode the next message of
    its class (codec.py)."""
    encoded_caller(caller)
    cls, inner = type(message), call(key, message)
    sent_key = key_as_sent(cls, key)
    key_type: Any = next(name for name, base in KEY_TYPES.items() if isinstance(sent_key, base))
    command = EncodedCommand(key_type, inner.key, inner.message_id, inner.version, inner.body)
    wrapper = QueryAs if is_query else AskAs
    body = encode_body(wrapper(caller, by_name(command, cls)))
    # A message without a fixed id travels under its name, which the replica looks up.
    name = message_names(cls)[0] if message_id(cls) is None else ""
    add_route(routes, key, Call(inner.message_id, b"", b"", cls, inner.version, key_type), name)
    return Call(SYSTEM, NO_KEY, body, cls, message_version(wrapper)).request(is_query)
