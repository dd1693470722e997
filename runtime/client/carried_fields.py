"""Carries back the fields that a client's classes lack, as Protocol Buffers do.

A release adds a field to a record. An older client reads that record, changes another field, and
sends it back. It would erase the new field, so each decoded record keeps what it has no field for,
in a side table, as the record's *note* (record_notes.py), and a request writes that again. Only
that record and its copies have the note. A carried field is marked as optional, so a build whose
class lacks it, as after a rollback, ignores it.

The records are paired with their *plain* values, which are what msgpack holds without any class.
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
from ...actors.table import Table
from ...actors.transaction.sent_values import encode_request
from .record_notes import RecordNotes

Plain = dict[str, Any]
Pair = tuple[Any, Plain]
"""A record, and its plain value."""

on_new_carrier: list[Callable[[], None]] = []
"""The functions to call when a class first carries unknown fields, which the encoder in C would
omit."""
_STAND_IN = secrets.token_hex(16)
"""msgspec cannot write a mark, so it writes this prefix in its place."""
_decoder = lru_cache(maxsize=4096)(decoder)


def _announce_carrier() -> None:
    for callback in on_new_carrier:
        callback()


_notes = RecordNotes[Plain](_announce_carrier)


def keep_unknown_fields(message: object, body: bytes) -> None:
    """Note what decoding this body has dropped, with the records of the decoded message."""
    # The search is far slower than this comparison, which a client with the cluster's code passes.
    with suppress(TypeError, ValueError, OverflowError):
        if encode(message) == body:
            return
    for record, plain in _records_in(message, decode_any(body)):
        cls: type = record.__class__
        unknown = {name: plain[name] for name in plain if name not in _names_of(cls)}
        if is_open(cls):  # Its other attributes are encoded anyway.
            unknown = {name: value for name, value in unknown.items() if not hasattr(record, name)}
        if unknown:
            _notes.attach(record, unknown)


def may_carry_fields(cls: type) -> bool:
    """Whether a message of this class may hold a record with such fields."""
    carriers = _notes.classes
    return cls in carriers or not carriers.isdisjoint(vars(cls).get("__record_types__", ()))


def encode_with_carried_fields(message: object) -> bytes:
    """Encode a command or a query."""
    body = encode_request(message)
    if not may_carry_fields(type(message)):
        return body
    fields = decode_any(body)
    pairs = _records_in(message, fields, is_decoded=False)
    carried = [(plain, note) for record, plain in pairs if (note := _notes.get(record))]
    if not carried:
        return body
    for plain, note in carried:
        plain.update((_STAND_IN + name, value) for name, value in note.items())
    body = encode(fields, request_form)
    for name in {name for _, note in carried for name in note}:
        body = body.replace(encode(_STAND_IN + name), with_mark(name))
    return body


@lru_cache(maxsize=4096)
def _names_of(cls: type) -> dict[str, str]:
    """Map each name that a message may use to its field, or to "" if leftfold adds the name."""
    former = former_names_of(cls)
    names = {name: field for field in field_names(cls) for name in (field, *former.get(field, ()))}
    return names | {TAG: "", GIVEN: ""}


def _records_in(message: object, plain: Plain, *, is_decoded: bool = True) -> Iterator[Pair]:
    """Yield the message and every record inside it with its plain value, outermost first."""
    waiting: list[Pair] = [(message, plain)]
    while waiting:
        record, plain = waiting.pop()
        yield record, plain
        cls: type = record.__class__
        has_run_hook = is_decoded and any(hasattr(cls, name) for name in HOOKS)
        for name, item in plain.items():
            if item.__class__ not in UNTOUCHED and (field := _names_of(cls).get(name)):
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
        pairs = [pair for item, its in items for pair in _by_position(item, its)]
        yield from _by_content(pairs) if isinstance(value, set | frozenset) else pairs


def _by_content(pairs: list[Pair]) -> Iterator[Pair]:
    """Pair records with plain values by content, since a set or a hook may have reordered them.

    A record that a hook has changed gets no partner, which is better than getting another record's
    fields.
    """
    plains = defaultdict[tuple[type, bytes], deque[Plain]](deque)
    for cls in {record.__class__ for record, _ in pairs}:
        for _, plain in pairs:
            if plain.get(TAG, cls.__name__) == cls.__name__:
                # The value may belong to another class, and a hook may raise anything.
                with suppress(Exception):
                    plains[cls, encode(_decoder(cls)(encode(plain)))].append(plain)
    for record, _ in pairs:
        if partners := plains[record.__class__, encode(record)]:
            yield record, partners.popleft()
