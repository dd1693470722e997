"""Names the sets of effects that take turns, or that pause together.

    "api.example:8443"   the group of a class that declares none: the host in its field `url`, if any
    "40000/team=acme"    a declared group: the message id, the field and its value
    "#<digest><host>"    a receiver: the effects of a host that have the same URL and headers
    "/"                  the whole class

A class has *groups*, and a group has *receivers*. Only a host has several: any other group is its own
receiver. The effects that have no group share the name "".

No host has a "/" or a "#", so the kinds cannot be confused. A name follows from the stored effect
alone, and none of the app's code runs. Pauses are stored under these names, which are
therefore replicated: a change to how they are made needs a new cluster version.
"""

import re
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache
from hashlib import blake2b
from typing import Any

import msgspec

from ..effect import RECEIVER_SCOPE, PauseScope
from .pending_effects import PendingEffect

WHOLE_CLASS = "/"
RECEIVER_MARK = "#"
HOST = re.compile(r"\w+://(?:[^/?#]*@)?([^/?#]*)")
NAME_BYTES_MAX = 100
DIGEST_BYTES = 16
HEADERS_OF_ONE_CALL = frozenset(
    ("date", "idempotency-key", "traceparent", "tracestate", "x-correlation-id", "x-request-id")
)
"""The headers that differ from call to call. Any other header may be a credential."""
UNREADABLE = (msgspec.MsgspecError, ValueError, RecursionError)


class _WithUrl(msgspec.Struct):
    url: str = ""


class _Call(msgspec.Struct):
    url: str = ""
    headers: dict[str, str] = {}


_decode_url = msgspec.msgpack.Decoder(_WithUrl).decode
_decode_call = msgspec.msgpack.Decoder(_Call).decode
_decode_plain_value = msgspec.msgpack.Decoder(str | int).decode


def receiver_of(effect: PendingEffect, field: str | None) -> str:
    """Return the name of the effect's receiver. `field` is the field that its class declares as the
    group, or None if the class declares none."""
    if field is not None:
        return f"{effect.message_id}/{field}={_text_of_field(effect.body, field)}"
    # Most effects have no URL, and need no decoding. `find` is faster than `in`, which first tries
    # to read its operand as an integer, and has to discard the exception.
    if effect.body.find(b"://") < 0:
        return ""
    host = _host_of(effect)
    return _receiver_on_host(effect, host) if host else ""


def _host_of(effect: PendingEffect) -> str:
    with suppress(*UNREADABLE):
        if match := HOST.match(_decode_url(effect.body).url):
            return match[1].lower().encode()[:NAME_BYTES_MAX].decode(errors="ignore")
    return ""


def _receiver_on_host(effect: PendingEffect, host: str) -> str:
    """Return the name of a receiver on this host. It reveals neither the URL's path nor the
    credentials."""
    try:
        call = _decode_call(effect.body)
    except UNREADABLE:
        call = _Call(_decode_url(effect.body).url)
    headers = sorted((name.lower(), value) for name, value in call.headers.items())
    credentials = [(name, value) for name, value in headers if name not in HEADERS_OF_ONE_CALL]
    return RECEIVER_MARK + _digest(msgspec.msgpack.encode((call.url, credentials))) + host


def group_in(name: str) -> str:
    """Return the host in a receiver's name, which follows the mark and the hexadecimal digest. Any
    other name is its own group, and is returned as it is."""
    is_receiver = name.startswith(RECEIVER_MARK)
    return name[len(RECEIVER_MARK) + 2 * DIGEST_BYTES :] if is_receiver else name


def scope_of(name: str) -> PauseScope:
    """The kind of a name."""
    if name == WHOLE_CLASS:
        return "class"
    return RECEIVER_SCOPE if name.startswith(RECEIVER_MARK) else "group"


def is_declared(group: str) -> bool:
    """Return whether a group comes from `@effect(group=)`, rather than being a host."""
    return "/" in group


def _text_of_field(body: bytes, field: str) -> str:
    """Return the text that stands for a field's value in an encoded effect. A short string or an
    integer stands for itself, and any other value has a digest. Empty for an effect that was stored
    before its class had this field."""
    try:
        encoded = bytes(_field_decoder(field)(body).value)
    except UNREADABLE:
        return ""
    if len(encoded) > NAME_BYTES_MAX:
        return _digest(encoded)
    try:
        return str(_decode_plain_value(encoded))
    except UNREADABLE:
        return _digest(encoded)


@lru_cache(maxsize=256)
def _field_decoder(field: str) -> Callable[[bytes], Any]:
    cls = msgspec.defstruct("WithField", [("value", msgspec.Raw)], rename={"value": field})
    return msgspec.msgpack.Decoder(cls).decode


def _digest(encoded: bytes) -> str:
    return blake2b(encoded, digest_size=DIGEST_BYTES).hexdigest()
