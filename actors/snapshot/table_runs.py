"""Encodes the items of a Table *in place*: without changing their reference counts, so that the
forked process that writes a snapshot keeps sharing their memory (table/encoding.c).

The batches and their bytes are those of a dict with the same items. A batch that holds anything but
values of exactly the declared types is converted to objects and handled like a dict's.

C is told the type of the values in one of three ways: as the bits of the scalar classes that are
allowed, as the codec of a *flat* class, whose fields are all scalars, or as a layout of any other
type (layouts.py). The first two are *plain*: C can check such values completely. A value that is
written by a layout may have limits or validators, so it is checked by decoding it.
"""
# pyright: reportPrivateUsage=false

from collections.abc import Callable, Iterator
from functools import lru_cache
from itertools import islice
from types import UnionType
from typing import Any, Union, get_args, get_origin

import attrs

from .._native import MessageCodec
from ..codec import integers
from ..codec.message_codec import KINDS, kinds_of, row_codec
from ..codec.unions import tag_of
from ..table import KEYS, POSITIONS, VALUES, Table
from . import large_fields
from .batching import BYTES_MAX, P, cut
from .layouts import Layout, Place


@attrs.define(eq=False)
class Run:
    """Some items, encoded. They need no further check."""

    count: int
    encoded_keys: bytes
    payload: bytes


def runs(
    table: Table[Any, Any],
    key: Any,
    value: Any,
    encode: Callable[[list[Any], list[Any]], P],
    *,
    verify: bool = True,
) -> Iterator[Run | P]:
    """The batches of a `Table[key, value]`, where `key` and `value` are the declared types.
    `encode` gets the keys and values of the batches that C cannot encode, or that fail the check of
    `verify`."""
    analyze = _analysis_of_class if isinstance(value, type) else _analysis_of
    codec, layout, decode = analyze(value)
    is_plain = layout is None
    # C declines a container of more than SPLIT_ITEMS items, which may have to be written in parts.
    declared = _plain_kinds(key), _plain_kinds(value), codec, layout, large_fields.SPLIT_ITEMS

    def encode_run(positions: list[int]) -> Run | P:
        first, count = positions[0], len(positions)
        if encoded := table._encode(first, count, BYTES_MAX, *declared):
            run = Run(count, *encoded)
            if is_plain or not verify or _decodes_unchanged(decode, run.payload):
                return run
        keys = list(islice(table._walk(KEYS, False, first), count))
        values = list(islice(table._walk(VALUES, False, first), count))
        return encode(keys, values)

    # Batch the items' positions in the Table, since reading the items would touch them. The False
    # means forwards.
    return cut((table._walk(POSITIONS, False),), encode_run)


def _analysis_of(
    value: Any,
) -> tuple[MessageCodec | None, Place | None, Callable[[bytes], list[Any]]]:
    """Return the codec of a flat record, the layout of a value that is not plain, and a decoder of
    lists."""
    codec = None
    if isinstance(value, type) and attrs.has(value) and not tag_of(value):
        cached = vars(value).get("__row_codec__")
        codec = cached or row_codec(value)
    is_plain = codec is not None or kinds_of(value)
    return codec, None if is_plain else Layout(value).place, large_fields.decoder(value)


_analysis_of_class = lru_cache(large_fields.CLASSES_MAX)(_analysis_of)


def _decodes_unchanged(decode: Callable[[bytes], list[Any]], payload: bytes) -> bool:
    """Check the limits, validators and hooks, which C does not know. This touches only new objects."""
    try:
        return integers.encode(decode(payload)) == payload
    except MemoryError:
        raise
    except Exception:  # noqa: BLE001 (the writer finds it again, and names the value)
        return False


def _plain_kinds(hint: Any) -> int:
    """Return the bits of the simple classes, such as int and str, that this annotation allows."""
    parts = get_args(hint) if get_origin(hint) in (Union, UnionType) else (hint,)
    return sum(kind for cls, kind in KINDS.items() if cls in parts)
