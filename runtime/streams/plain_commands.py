"""Reads the most common messages of a source several times faster than records.py. No I/O.

These are JSON objects that give every argument of a command whose arguments are scalars. One decoder
knows all such commands. Whatever it does not take is left to records.py, which also explains errors.

A *scalar* is a value without parts, such as a number, a string or a time.
"""

from collections.abc import Callable, Iterable
from datetime import UTC, time
from decimal import Decimal
from typing import Any, Union, cast

import attrs
import msgspec

from ...actors.codec.datetimes import MOMENTS
from ...actors.codec.field_types import has_only_scalars
from ...actors.codec.former_names import renamer_for
from ...actors.codec.integers import encode_64_bits
from ...actors.codec.json_input import FINE_TIME
from ...actors.fields.constructors import needs_constructors
from ...actors.post import EncodedCommand, by_name
from ...actors.schema.routes import Route, encode_key

ReadPlain = Callable[[bytes], EncodedCommand | None]


class _Command(msgspec.Struct, gc=False):
    """A command that is encoded exactly as an `EncodedCommand` is, but is made in a fifth of the
    time."""

    body: bytes
    key: bytes
    key_type: str
    message_id: int
    version: int


def plain_reader(routes: Iterable[Route]) -> ReadPlain:
    """Return a fast reader for these commands, which must have different names. The reader returns
    None for any other message."""
    classes = {_line_class(route): route for route in routes if _is_plain(route)}
    if not classes:
        return lambda _: None
    # The line's "message" is the tag by which the decoder chooses among the classes.
    decode = msgspec.json.Decoder(cast(Any, Union)[tuple(classes)]).decode
    encoders = {cls: _encoder(route) for cls, route in classes.items()}

    types = {field.type for route in classes.values() for field in attrs.fields(route.message)}
    has_times = not types.isdisjoint((*MOMENTS, time))

    def read(data: bytes) -> EncodedCommand | None:
        # Leave a time with digits beyond microseconds to records.py, since msgspec would round it.
        if has_times and FINE_TIME.search(data):
            return None
        try:
            line = decode(data)
            return encoders[line.__class__](line.key, line.fields)
        except ValueError, OverflowError, RecursionError:
            return None

    return read


def _is_plain(route: Route) -> bool:
    cls = route.message
    if route.actor.is_keyless or not has_only_scalars(cls):
        return False
    return not needs_constructors(cls) and renamer_for(cls) is None


def _line_class(route: Route) -> type:
    """Define a struct for one command's JSON line. Its fields are sorted, as a message's are in the
    log."""
    fields = sorted((field.name, field.type) for field in attrs.fields(route.message))
    arguments = msgspec.defstruct("Arguments", fields, forbid_unknown_fields=True, gc=False)
    return msgspec.defstruct(
        "Line",
        [("key", route.actor.key), ("fields", arguments)],
        tag_field="message",
        tag=route.message.__name__,
        forbid_unknown_fields=True,
        gc=False,
    )


def _encoder(route: Route) -> Callable[[Any, Any], EncodedCommand | None]:
    """Return a function that encodes a line's key and arguments as a command. It returns None for a
    decimal that is not finite, and for a time that is not in UTC."""
    key_class, version = route.actor.key, route.versions.current
    key_type = cast(Any, key_class.__name__)
    # `by_name` may replace the message's id with its name, which it puts in front of the body. Let
    # it do that once, to an empty command, and reuse the id and the prefix.
    empty = by_name(EncodedCommand(key_type, b"", route.message_id, version, b""), route.message)
    id, body_prefix = empty.message_id, empty.body
    decimals = [field.name for field in attrs.fields(route.message) if field.type is Decimal]
    moments = [field.name for field in attrs.fields(route.message) if field.type in MOMENTS]

    def encode(key: Any, arguments: Any) -> EncodedCommand | None:
        for field_name in decimals:
            if not getattr(arguments, field_name).is_finite():
                return None
        for field_name in moments:
            if getattr(arguments, field_name).tzinfo is not UTC:
                return None
        encoded_key = key.encode() if key_class is str else encode_key(key_class, key)
        command: Any = _Command(
            body_prefix + encode_64_bits(arguments), encoded_key, key_type, id, version
        )
        return command

    return encode
