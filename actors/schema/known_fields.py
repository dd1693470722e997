"""Refuses a request with a value that its classes lack, at any depth: decoding would drop it, and the
handler would run without something that the sender meant.

Three kinds of values may be dropped: those that the App lists as removed, the arguments that their
caller has omitted, and the fields that a client only carries back from a reply, without knowing them.
The client *marks* the last two, by a special encoding of their names (codec/default_marks.h).

Most requests never get here: they are decoded in C, which leaves a message with an unknown field to
Python.
"""

from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property, lru_cache
from inspect import getattr_static
from typing import Any

from msgspec import inspect

from .. import _native
from ..codec.field_types import has_only_scalars
from ..codec.former_names import MARKED_NAME_HEAD
from ..codec.integers import decode_any, decode_untyped, encode
from ..codec.json_input import type_info
from ..codec.object_keys import decode_with_object_keys
from ..codec.records import CLASSES_MAX
from ..codec.unknown_fields import UnknownField, unknown_fields
from ..errors import UnreadableVersion
from ..fields.constraints import all_members
from ..protocol import wordings
from ..protocol.entry_rules import RUNNING_ENTRY
from .routes import Decode, Route

NAME_CHARS_MAX = 200
MARK_START = MARKED_NAME_HEAD + b"\0"


def known_values_only(route: Route, decode: Decode, removed: frozenset[str]) -> Decode:
    """Wrap the decoder of a client's request. A command's own arguments are left to
    `known_fields_only`, which `decode` must include."""
    is_command = route.method.kind != "query"
    if is_command and not _holds_records(route.message):
        return decode

    def decode_known(body: bytes) -> Any:
        message = decode(body)
        for unknown in _dropped_fields(message, body):
            if not _may_be_dropped(unknown, route, removed):
                raise UnreadableVersion(
                    wordings.UNKNOWN_FIELD.text(
                        RUNNING_ENTRY.rules,
                        message=route.message.__qualname__,
                        field=unknown.dotted_name[:NAME_CHARS_MAX],
                    )
                )
        return message

    return decode_known


@lru_cache(CLASSES_MAX)
def _holds_records(message: type) -> bool:
    """Return whether a message may hold a record besides itself, which counts as the first."""
    if has_only_scalars(message):  # msgspec takes long to describe a class.
        return False
    types = (member.info for member in all_members(type_info(message)))
    return sum(isinstance(info, inspect.DataclassType) for info in types) > 1


def _dropped_fields(message: object, body: bytes) -> Iterator[UnknownField]:
    """Yield the fields that the caller has passed, and that the decoded message lacks."""
    body = bytes(body)  # A memoryview cannot be searched.
    # If the message encodes to what was sent, nothing was dropped. Most requests pass these
    # comparisons, which are far faster than the search below.
    reencoded = _encoded_again(message)
    if RUNNING_ENTRY.rules.carried_fields_ignored and reencoded == body:
        return
    sent = decode_any(body)
    with suppress(TypeError, ValueError, OverflowError):
        if reencoded is not None and decode_any(reencoded) == sent:
            return
    if MARK_START in body and RUNNING_ENTRY.rules.carried_fields_ignored:
        # A name at any depth may have a mark. Each such name is decoded as "", and then skipped.
        unmarked = decode_with_object_keys(body, _decode_unless_marked)
        yield from (field for field in unknown_fields(unmarked, type(message)) if field.name)
        return
    # Here only the names of the message's own arguments count as marked.
    omitted = _native.marked_names(body)
    passed = {name: value for name, value in sent.items() if name not in omitted}
    yield from unknown_fields(passed, type(message))


def _encoded_again(message: object) -> bytes | None:
    try:
        return encode(message)
    except TypeError, ValueError, OverflowError:
        return None


def _decode_unless_marked(scalar: bytes) -> object:
    """Decode a scalar, or return "" for a name that has a mark."""
    return "" if scalar.startswith(MARK_START) else decode_untyped(scalar)


def _may_be_dropped(unknown: UnknownField, route: Route, removed: frozenset[str]) -> bool:
    owners = [unknown.owner.__name__]
    if not unknown.path:  # It is an argument, which `removed` may list under its method.
        owners.append(route.method.name)
    is_removed = any(f"{owner}.{unknown.name}" in removed for owner in owners)
    # An attrs class without slots is sent with all that its instance has cached.
    is_cached = isinstance(getattr_static(unknown.owner, str(unknown.name), None), cached_property)
    return is_removed or is_cached
