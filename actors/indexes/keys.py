"""The order of an actor class's keys, and the conditions on them.

Each key has a rank: bytes that sort as the keys do, and that follow the value in an index's entry.
A tuple is stored as JSON, and ranks part by part. tuple_keys.c and reducers.c repeat that for the
common parts.

A condition on the key, such as `key__gt=5`, becomes a `KeySet`: the spans of ranks that meet it. A
span excludes its end, so the span of a single key ends at a rank just above that key's.
"""

from bisect import bisect_right
from collections.abc import Iterable
from decimal import Decimal
from functools import lru_cache
from math import ceil, floor
from typing import Any, NamedTuple, cast

import msgspec
from msgspec import inspect

from .. import _native
from ..codec.records import CLASSES_MAX
from ..codec.unions import expanded
from ..fields.text_keys import text_key_of, text_of_key
from ..limits import Limits
from ..protocol import wordings
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.rules import Rules
from ..schema.routes import ActorType
from .criteria import STARTS_WITH
from .sortable import END, encode_integer, is_nan, prefix_end

NONE_PART, TEXT_PART = b"\1", b"\2"
"""The first byte in the rank of a tuple's part that is None or a text. In an entry, a zero byte
follows the last part, so a shorter tuple sorts before a longer one."""
INT_KEYS = range(-(1 << 63), 1 << 63)
TOP = END * (Limits().key_bytes_max + 1)
"""A bound above every rank. Only a key of bytes can begin with END."""
NUMBERS = int, float, Decimal

Span = tuple[bytes, bytes]
"""The ranks from the first to before the second."""


class KeyOrder(NamedTuple):
    """How the keys of one class are ordered."""

    actor: ActorType
    parts: tuple[frozenset[type], ...] | None
    """The types that each part has in JSON, if the keys are tuples that rank part by part."""
    takes_numbers: bool
    """Whether the keys are integers, among which any number can be ranked."""

    def rank(self, key: Any) -> bytes:
        """Return the bytes by which a key sorts. Raises TypeError for another type of key."""
        if self.parts is not None:
            if rank := _native.rank_first_parts(self.parts, key):
                return rank
            text = text_of_key(key)
            if not isinstance(text, str):
                raise TypeError("the key must be a tuple")
            return rank_of_parts(text.encode())
        stored = self.actor.encode_key(key)
        # An integer is stored little-endian. Reversed and with its sign bit flipped, it sorts by
        # value.
        return bytes([stored[-1] ^ 0x80]) + stored[-2::-1] if self.actor.key is int else stored

    def span(self, key: Any) -> Span:
        """Return the span of ranks where this key is, or would be. Raises TypeError."""
        is_int64 = type(key) is int and key in INT_KEYS
        # Any number can be ranked among integer keys. One that is out of range lies before or after
        # all keys. A fraction gets an empty span at the next integer, and a whole number such as
        # 2.0 gets the span of its integer.
        if self.takes_numbers and not is_int64 and isinstance(key, NUMBERS) and not is_nan(key):
            if not INT_KEYS.start <= key <= INT_KEYS.stop - 1:
                return (b"", b"") if key < 0 else (TOP, TOP)
            start = self.rank(ceil(key))
            after_floor = self.rank(floor(key)) + b"\0"
            return start, max(start, after_floor)
        rank = self.rank(key)
        # The span ends just after this key. In an entry, a zero follows a tuple's rank, so the end
        # must be above that zero.
        return rank, rank + (b"\0" if self.parts is None else b"\1")

    def select(self, operator: str, value: Any) -> KeySet:
        """The keys that meet a condition. Raises TypeError."""
        if operator == STARTS_WITH:
            start = self._prefix(value)
            # A prefix that is empty, or has only END bytes, has no next prefix to end at.
            end = prefix_end(start) if start.strip(END) else TOP
            return KeySet(self, [(start, end)], None)
        if operator in ("", "in"):  # The empty operator is equality.
            keys = [*cast(Iterable[Any], value)] if operator else [value]
            stored = {self.actor.encode_key(key): self.span(key) for key in keys}
            return KeySet(self, sorted(stored.values()), [*stored])
        if self.parts is not None:
            self._prefix(value)  # This call checks the types of the parts.
        at, after = self.span(value)
        spans = {"gt": (after, TOP), "gte": (at, TOP), "lt": (b"", at), "lte": (b"", after)}
        return KeySet(self, [spans[operator]], None)

    def _prefix(self, value: Any) -> bytes:
        """Return the bytes with which the ranks of all keys with this beginning start. Raises
        TypeError."""
        if self.parts is not None:
            if rank := _native.rank_first_parts(self.parts, value):
                return rank
            return b"".join(map(_rank_of_part, self._first_parts(value, self.parts)))
        if self.actor.key not in (str, bytes) or type(value) is not self.actor.key:
            raise TypeError(wordings.WRONG_PREFIX.text(RUNNING_ENTRY.rules))
        return value.encode() if isinstance(value, str) else value

    @staticmethod
    def _first_parts(value: Any, parts: tuple[frozenset[type], ...]) -> list[Any]:
        """The parts of a key's beginning, as they are in JSON. Raises TypeError."""
        given = _parts_of(text_of_key(value).encode()) if isinstance(value, tuple) else None
        if given is None or len(given) > len(parts):
            raise TypeError('give a tuple of a key\'s first parts, such as ("ann",)')
        for number, part in enumerate(given):
            if type(part) not in parts[number]:
                raise TypeError(f"part {number + 1} has another type in the keys")
        return given


class KeySet(NamedTuple):
    """The keys that meet a condition."""

    order: KeyOrder
    spans: list[Span]
    """The spans of the keys' ranks, sorted and disjoint."""
    listed: list[bytes] | None
    """The keys as they are stored, if the condition names each."""

    def has(self, key: Any) -> bool:
        """Return whether this set contains an actor's key."""
        rank = self.order.rank(key)
        # Only the last span that starts at or before the rank can hold it.
        at = bisect_right(self.spans, (rank, TOP))
        if at == 0:
            return False
        _, end = self.spans[at - 1]
        return rank < end


def order_of(actor: ActorType, rules: Rules) -> KeyOrder:
    """Return the order of a class's keys. Under older rules, a tuple ranks as its JSON."""
    text_key = text_key_of(actor.cls) if rules.lookups_paged else None
    parts = None if text_key is None else _part_types(text_key.hint)
    return KeyOrder(actor, parts, takes_numbers=rules.lookups_paged and actor.key is int)


@lru_cache(CLASSES_MAX)
def _part_types(hint: Any) -> tuple[frozenset[type], ...] | None:
    info = expanded(inspect.type_info(hint))
    if not isinstance(info, inspect.TupleType):
        return None
    return tuple(frozenset(_json_types(expanded(part))) for part in info.item_types)


def _json_types(info: inspect.Type) -> Iterable[type]:
    if isinstance(info, inspect.EnumType):
        return (member.value.__class__ for member in info.cls)
    if isinstance(info, inspect.LiteralType):
        return map(type, info.values)
    return [int if isinstance(info, inspect.IntType) else str]


def rank_of_parts(stored: bytes) -> bytes:
    """Return the rank of a tuple key from its JSON. Dates and UUIDs sort as their strings do, and
    text that is not a tuple comes first."""
    return b"".join(map(_rank_of_part, _parts_of(stored) or ()))


def _parts_of(stored: bytes) -> list[Any] | None:
    try:
        return _decode_list(stored)
    except ValueError:
        return None


_decode_list = msgspec.json.Decoder(list[Any]).decode


def _rank_of_part(part: object) -> bytes:
    """Return the bytes by which one part of a tuple sorts. Two zeros end a text, so each zero
    inside it is escaped."""
    if isinstance(part, int):
        return encode_integer(part)
    if part is None:
        return NONE_PART
    return TEXT_PART + str(part).encode().replace(b"\0", b"\0\xff") + b"\0\0"
