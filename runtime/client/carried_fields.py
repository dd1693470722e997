"""Preserves the fields of a record that a client's classes do not know, as Protocol Buffers do.

Suppose that a release adds a field to a record. A client with the older class reads that record,
changes another field, and sends the record back to the cluster. That would erase the new field.

To prevent this, decoding saves each record's unknown fields in a side table (record_notes.py), as
the record's *note*. When a request later contains that record, or a copy of it, the saved fields
are encoded along with it. We say that the record *carries* them. A carried field is marked as
optional, so a build of the app whose class lacks the field, as after a rollback, ignores it.

The unknown fields are found by pairing each record with its *plain* value: the dict that the same
msgpack bytes decode to if no class is given.
"""

import secrets
from collections import defaultdict, deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Any, cast

from ...actors.codec.former_names import former_names_of, with_mark
from ...actors.codec.integers import decode_any, decoder, encode, request_form
from ...actors.codec.records import GIVEN, HOOKS, field_names, is_open, is_record
from ...actors.codec.unions import TAG, UNTOUCHED
from ...actors.declared.sent_values import encode_request
from ...actors.table import Table
from .record_notes import RecordNotes

Plain = dict[str, Any]
Pair = tuple[Any, Plain]
"""A record, and its plain value."""

on_new_carrier: list[Callable[[], None]] = []
"""The functions to call when a record of some class first carries unknown fields. The encoder in C
would omit those fields, so codec.py registers a function that drops its cached routes to that
encoder."""
_STAND_IN = secrets.token_hex(16)
"""A temporary prefix for the names of carried fields. A carried field's name must be written in a
special form that marks it as optional (`with_mark`), which msgspec cannot write. So msgspec writes
the prefixed name, which is then replaced in the encoded bytes."""
_decoder = lru_cache(maxsize=4096)(decoder)


def _announce_carrier() -> None:
    for callback in on_new_carrier:
        callback()


_notes = RecordNotes[Plain](_announce_carrier)


def keep_unknown_fields(message: object, body: bytes) -> None:
    """Save the fields that decoding `body` has dropped, each with the record that it belongs to."""
    # If the message encodes to the same bytes again, nothing was dropped. That is the usual case
    # when the client has the cluster's code, and is far faster to check than each record.
    with suppress(TypeError, ValueError, OverflowError):
        if encode(message) == body:
            return
    for record, plain in _records_in(message, decode_any(body)):
        cls: type = record.__class__
        unknown = {name: plain[name] for name in plain if name not in _names_of(cls)}
        # For an *open* class, msgspec encodes every public attribute, even one that is no field. So
        # such an attribute is sent anyway, and needs no saving.
        if is_open(cls):
            unknown = {name: value for name, value in unknown.items() if not hasattr(record, name)}
        if unknown:
            _notes.attach(record, unknown)


def may_carry_fields(cls: type) -> bool:
    """Return whether a message of this class may hold a record that carries unknown fields."""
    carriers = _notes.classes
    if cls in carriers:
        return True
    # When a message class is defined, it gets `__record_types__`: the record classes that its
    # fields declare, at any depth (actors/fields/annotations.py).
    contained_records = vars(cls).get("__record_types__", ())
    return not carriers.isdisjoint(contained_records)


def encode_with_carried_fields(message: object) -> bytes:
    """Encode a command or a query, including the unknown fields that its records carry."""
    body = encode_request(message)
    if not may_carry_fields(type(message)):
        return body
    # Decode the body into plain values, add the carried fields to those, and encode them again.
    plain_message = decode_any(body)
    pairs = _records_in(message, plain_message, is_decoded=False)
    carried = [(plain, note) for record, plain in pairs if (note := _notes.get(record))]
    if not carried:
        return body
    for plain, note in carried:
        plain.update((_STAND_IN + name, value) for name, value in note.items())
    body = encode(plain_message, request_form)
    for name in {name for _, note in carried for name in note}:
        body = body.replace(encode(_STAND_IN + name), with_mark(name))
    return body


@lru_cache(maxsize=4096)
def _names_of(cls: type) -> dict[str, str]:
    """Map each name that an encoded record of this class may contain to the field that it fills.

    A field's former names count too. The two names that leftfold itself adds map to "": TAG names
    the member of a union, and GIVEN holds a Pydantic model's `model_fields_set`.
    """
    former = former_names_of(cls)
    names = {name: field for field in field_names(cls) for name in (field, *former.get(field, ()))}
    return names | {TAG: "", GIVEN: ""}


def _records_in(message: object, plain: Plain, *, is_decoded: bool = True) -> Iterator[Pair]:
    """Yield the message and every record inside it with its plain value, outermost first.

    `is_decoded` says that the message was decoded from `plain`, rather than encoded to it. Decoding
    runs a record's `__post_init__` or `__attrs_post_init__` (the HOOKS), which may reorder its
    contents, so that they no longer match the plain values by position. Scalars (UNTOUCHED) contain
    no records, and are skipped.
    """
    waiting: list[Pair] = [(message, plain)]
    while waiting:
        record, plain = waiting.pop()
        yield record, plain
        cls: type = record.__class__
        has_run_hook = is_decoded and any(hasattr(cls, name) for name in HOOKS)
        for name, item in plain.items():
            if item.__class__ in UNTOUCHED:
                continue
            field = _names_of(cls).get(name)
            if field:
                pairs = [*_by_position(getattr(record, field, None), item)]
                waiting += _by_content(pairs) if has_run_hook else pairs


def _by_position(value: Any, plain: Any) -> Iterator[Pair]:
    """Pair the outermost records in `value` with their plain values, by position.

    Records in the keys of a dict are left out.
    """
    if isinstance(plain, dict):
        fields = cast(Plain, plain)
        if is_record(value.__class__):
            yield value, fields
        elif isinstance(value, Mapping | Table):
            yield from _by_position([*cast(Any, value).values()], [*fields.values()])
    elif isinstance(plain, list) and isinstance(value, list | tuple | deque | set | frozenset):
        items = zip(cast(Any, value), cast(list[Any], plain), strict=False)
        pairs = [pair for item, plain_item in items for pair in _by_position(item, plain_item)]
        yield from _by_content(pairs) if isinstance(value, set | frozenset) else pairs


def _by_content(pairs: list[Pair]) -> Iterator[Pair]:
    """Pair records with plain values by content, since a set or a hook may have reordered them.

    Each plain value is decoded as the record's class and encoded again, which drops its unknown
    fields. It belongs to the record that encodes to the same bytes.

    A record that a hook has changed gets no partner, which is better than getting another record's
    fields.
    """
    plains_by_encoding = defaultdict[tuple[type, bytes], deque[Plain]](deque)
    for cls in {record.__class__ for record, _ in pairs}:
        for _, plain in pairs:
            # Try this class unless the value has a type tag that names another class.
            if plain.get(TAG, cls.__name__) == cls.__name__:
                # The value may belong to another class, and a hook may raise anything.
                with suppress(Exception):
                    decoded = cast(object, _decoder(cls)(encode(plain)))
                    plains_by_encoding[cls, encode(decoded)].append(plain)
    for record, _ in pairs:
        if partners := plains_by_encoding[record.__class__, encode(record)]:
            yield record, partners.popleft()
