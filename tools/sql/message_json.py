"""Converts a column of msgpack-encoded messages to JSON, with only a few calls of msgspec for each
class.

The slow path defines the result: it decodes each message, converts it to plain values, and calls
`json_of`. The fast path decodes all messages of a class at once, and lets msgspec write them. It
then searches the output for signs that msgspec may have written a message differently, and gives
those messages to the slow path. A test compares the two.

A message's *kind* is one number that holds its class's id and its version.
"""

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from operator import attrgetter
from typing import Any

import attrs
import msgspec

from ...actors import App, _native
from ...actors.codec.datetimes import with_offset
from ...actors.codec.integers import array_head, decoder, with_offsets
from ...actors.codec.json_values import (
    INTEGER_CHARACTERS_MAX,
    encode_json,
    may_hide_floats,
    to_plain,
)
from ...actors.codec.unions import UNTOUCHED, TaggedUnion
from ...actors.message import is_boxed, message_names
from ...actors.post import POST, decode_post
from ..history.batches import VERSION_SHIFT, by_group, id_of
from ..history.decoding import fields_of, plain_output

NUMBER_AS_KEY = re.compile(rb'"(?:-?[0-9][-0-9.e]*|nan|-?inf)":')
DIGITS_AS_ZEROS = bytes.maketrans(b"123456789", b"000000000")
NUMBER_ENDINGS = b'0":', b'"nan":', b'inf":'
"""How a numeric key ends, once all digits are translated to zeros. A search for these is several
times faster than one for NUMBER_AS_KEY, so it is tried first.
"""
_encode = msgspec.json.Encoder().encode


def json_of(value: object) -> bytes | None:
    """Encode a value as JSON. None stays None, which is SQL's NULL."""
    return None if value is None else encode_json(value)


def json_column(
    app: App, kinds: Sequence[int], bodies: list[bytes], *, are_commands: bool = False
) -> list[bytes | None]:
    """Return the JSON of each message. The machine has read or written them, so each is valid
    msgpack.
    """
    return by_group(kinds, bodies, partial(_of_one_kind, app, are_commands))


def _of_one_kind(
    app: App, are_commands: bool, kind: int, bodies: list[bytes]
) -> Sequence[bytes | None]:
    """Convert messages of one class and version. Only the current version has a fast path."""
    id, version = id_of(kind), kind >> VERSION_SHIFT

    def one_by_one(body: bytes) -> bytes | None:
        if not are_commands:
            return json_of(plain_output(app, id, body, version))
        with suppress(Exception):  # A validator may raise anything, as in `Step.fields`.
            return json_of(fields_of(app.decode(id, body, version)))
        return None

    # A post is a command for another cluster. A reply of None has the same id, and no body.
    if id == POST:
        return [json_of(to_plain(decode_post(body))) if body else None for body in bodies]
    if version == app.versions.get(id, 0):
        with suppress(Exception):  # msgspec does not write some values, such as a deque.
            return _all_at_once(app.messages[id], are_commands, bodies, one_by_one)
    return list(map(one_by_one, bodies))


def _all_at_once(
    cls: Any, are_commands: bool, bodies: list[bytes], one_by_one: Callable[[bytes], bytes | None]
) -> Sequence[bytes | None]:
    """Convert messages of one class on the fast path. `one_by_one` is the slow path."""
    array = array_head(len(bodies)) + b"".join(bodies)
    # A request may mark its timestamps with their UTC offsets. The decoder of a list does not read
    # those marks, as that of a single message does, so they are converted beforehand.
    values: list[Any] = decoder(list[cls])(with_offsets(array, with_offset))
    # In JSON, a member of a union gets a tag that names its class. Only the slow path adds tags.
    has_tags = bool(getattr(cls, "__union_fields__", ()))
    if is_boxed(cls):  # The class only wraps one value, such as a method's plain result.
        values = list(map(attrgetter("value"), values))
        has_tags = TaggedUnion.exists and not UNTOUCHED.issuperset(map(type, values))
    elif are_commands and message_names(cls) and len(attrs.fields(cls)) > 1:
        # These are the arguments of calls.
        values = _in_parameter_order(cls, values)
    if has_tags:
        return list(map(one_by_one, bodies))
    texts: list[bytes] = _native.with_sorted_sets(list, map(_encode, values))
    whole = b"\n".join(texts).translate(DIGITS_AS_ZEROS)
    has_number_keys = any(ending in whole for ending in NUMBER_ENDINGS)
    has_hidden_floats = may_hide_floats(whole, values)
    is_long = max(map(len, texts)) > INTEGER_CHARACTERS_MAX
    # msgspec's text differs for a dict with numbers as keys, for NaN and the infinities (which it
    # writes as null), for very long integers, and for a message that is None.
    if not (has_number_keys or has_hidden_floats or is_long or b"null" in texts):
        return texts
    results: list[bytes | None] = []
    for text, body in zip(texts, bodies, strict=True):
        may_differ = (
            text == b"null"
            or len(text) > INTEGER_CHARACTERS_MAX
            or (has_hidden_floats and b"null" in text)
            or (has_number_keys and NUMBER_AS_KEY.search(text))
        )
        results.append(one_by_one(body) if may_differ else text)
    return results


def _in_parameter_order(cls: type, calls: list[Any]) -> list[Any]:
    """Convert calls to Structs, so that their fields are written in parameter order. msgspec would
    sort an attrs class's fields by name."""
    names = {f"field_{at}": declared.name for at, declared in enumerate(attrs.fields(cls))}
    call_struct = msgspec.defstruct("Call", list(names), rename=names)
    values_by_field = [map(attrgetter(name), calls) for name in names.values()]
    return list(map(call_struct, *values_by_field))
