"""Encodes the items of a Table in place (table/encoding.c).

The batches and their bytes are those of a dict with the same items. A batch that holds anything but
plain values of the declared types is converted to objects and handled like a dict's.
"""
# pyright: reportPrivateUsage=false

from collections.abc import Callable, Iterator
from itertools import islice
from types import UnionType
from typing import Any, Union, get_args, get_origin

import attrs

from ..codec.message_codec import KINDS, row_codec
from ..codec.unions import tag_of
from ..table import KEYS, POSITIONS, VALUES, Table
from .batching import BYTES_MAX, P, cut


@attrs.define(eq=False)
class Run:
    """Some items, encoded. They are known to survive serialization."""

    count: int
    encoded_keys: bytes
    payload: bytes


def runs(
    table: Table[Any, Any], key: Any, value: Any, encode: Callable[[list[Any], list[Any]], P]
) -> Iterator[Run | P]:
    """The batches of a `Table[key, value]`. `encode` gets the keys and values of the batches that C
    cannot encode."""
    codec = None
    if isinstance(value, type) and attrs.has(value) and not tag_of(value):
        cached = vars(value).get("__row_codec__")
        codec = cached or row_codec(value)
    declared = _plain_kinds(key), _plain_kinds(value), codec

    def encode_run(positions: list[int]) -> Run | P:
        first, count = positions[0], len(positions)
        if encoded := table._encode(first, count, BYTES_MAX, *declared):
            return Run(count, *encoded)
        keys, values = (
            list(islice(table._walk(part, False, first), count)) for part in (KEYS, VALUES)
        )
        return encode(keys, values)

    return cut((table._walk(POSITIONS, False),), encode_run)


def _plain_kinds(hint: Any) -> int:
    parts = get_args(hint) if get_origin(hint) in (Union, UnionType) else (hint,)
    return sum(kind for cls, kind in KINDS.items() if cls in parts)
