"""Encodes the requests of a `Folded`, the test harness for apps, as a client would, and refuses
what a client would not send. A *slot* is a request as the machine reads it
(protocol/slot_layout.py)."""

from functools import lru_cache
from hashlib import blake2b

from ..app import App
from ..checks.notices.limit_warnings import KEY_REMEDY, REQUEST_REMEDY
from ..codec.parser_limits import too_deep
from ..codec.subclasses import refuse_subclasses
from ..declared.sent_values import refuse_mistaken
from ..fields.models import refuse_lost_attributes
from ..fields.text_keys import Key
from ..machine.machine import Machine
from ..message import message_version
from ..protocol.slot_layout import (
    CALLER_FOLLOWS,
    HEADER,
    SMALL_FRAME_BYTES_MAX,
    SlotType,
    Status,
    pack_command,
    padded,
)
from .errors import CommandFailed, failure_for

SESSION = b"the tests' own \x01"
"""The session of the anonymous caller."""


@lru_cache(1_024)
def session_of(caller: str) -> bytes:
    """Return the id of a caller's session."""
    return blake2b(caller.encode(), digest_size=16).digest() if caller else SESSION


def request_slot(
    app: App, machine: Machine, key: Key, command: object, caller: str, request: int
) -> bytes:
    """Encode a command or a query as a padded slot. `request` numbers a command in its session."""
    try:
        id, body = app.encode(command)
    except RecursionError:
        raise RecursionError(f"{type(command).__qualname__} is {too_deep()}") from None
    refuse_subclasses(command)
    refuse_lost_attributes(command)
    refuse_mistaken(command, body)
    encoded = app.route_for(type(command)).actor.encode_key(key)
    # In a command, `unanswered` counts the session's commands without a reply, including this one.
    # A query uses that field for the length of the caller's name, which follows its body.
    type_, unanswered = SlotType.COMMAND, 1
    if app.is_query(type(command)):
        # The machine itself refuses a long key in a command, so only a query's is checked here.
        allowed = machine.limits.key_bytes_max
        if len(encoded) > allowed:
            problem = f"the key has {len(encoded)} bytes, and {allowed} are allowed"
            raise _bad_request(f"{problem}: {KEY_REMEDY}")
        caller_bytes = caller.encode()
        # Queries are not numbered, so `request` is always 1. Here `unanswered` is no count: it is
        # the length of the caller's name, plus a flag which says that the name follows.
        type_, request, unanswered = SlotType.QUERY, 1, CALLER_FOLLOWS + len(caller_bytes)
        body += caller_bytes
    version = message_version(type(command))
    return padded(
        pack_command(id, session_of(caller), request, unanswered, encoded, body, version, type_)
    )


def check_sendable(machine: Machine, slot: bytes, caller: str) -> None:
    """Fail a request that a client would not send. A query's slot has its caller already."""
    __tracebackhide__ = True
    length, type_, _ = HEADER.unpack_from(slot)
    if type_ != SlotType.QUERY:
        length += len(caller.encode())
    allowed = max(SMALL_FRAME_BYTES_MAX, machine.limits.message_bytes_max)
    # Under the rule `messages_enlarged`, no check is needed here: the machine itself refuses the
    # request, with the same error text that a client would give.
    if length > allowed and not machine.active_rules.messages_enlarged:
        problem = f"the request has {length} bytes, and {allowed} are allowed"
        raise _bad_request(f"{problem}: {REQUEST_REMEDY}")


def _bad_request(text: str) -> CommandFailed:
    error = failure_for(Status.BAD_REQUEST, text)
    # A client's error has the log position at which the request failed. This request never reached
    # the log, so its position is (0, 0). CommandFailed itself does not declare these attributes.
    vars(error).update(index=0, ordinal=0)
    return error
