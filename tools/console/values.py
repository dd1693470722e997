"""Turns actors' state into rows of text for the console, from live objects or from decoded msgpack.

A path is a list of labels: field names, dict keys, members of sets and list positions. A value's
*children* are its fields or items. Its *fingerprint* is its encoding as msgpack, which the
console's index stores and compares. To *unfold* a value is to turn objects that are shared or form
cycles into a tree.

Values are formatted here and not in the browser, whose numbers have only 53 bits.

The file has four parts: finding children (`children`, `child`, `value_at`), writing and reading
fingerprints (`fingerprint`, `decoded`), short texts (`text_of`), and the rows and differences that
the page shows (`listing`, `rows_of`, `differences`). A *record* is an instance of a class with
declared fields, and its *tag* names its class within a union.
"""

import json
import re
from collections import deque
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import chain, islice
from typing import Any, Final, cast

import msgspec

from ...actors.codec.integers import encode, encode_64_bits, read_extension
from ...actors.codec.json_values import STATE, to_plain
from ...actors.codec.set_order import in_order
from ...actors.codec.unfolding import glimpsed, unfolded
from ...actors.codec.unions import TAG, UNTOUCHED, tag_of, tagged
from ...actors.protocol.entry_rules import RUNNING_ENTRY
from ...actors.simulation.source import fields_of, is_record

Row = dict[str, Any]

ABSENT: Final[Any] = object()
"""The value at a path that leads nowhere."""
ROWS_MAX = 200
TEXT_MAX = 400
PREVIEW_ITEMS, PREVIEW_DEPTH, PREVIEW_MAX = 6, 2, 200
DIFFERENCES_MAX = 100
MARKED_ITEMS_MAX = 5
COMPARED_BYTES_MAX = 2 << 20
"""A larger field is reported as changed, without its items."""
_decode_parts = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode
OTHER_LABEL = re.compile(r"None|True|False|nan|-?inf|-?\d+[.e][-+.e\d]+|-?0x\w+|[\[{].*|.* \(\w+\)")
"""Matches the labels of keys that are not strings, integers or bytes. A dict whose key type is a
union may have such keys beside those.
"""
_NOT_ASCII = re.compile(r"(?!(?<=[^ -~])[\u200c\u200d][^ -~])[^ -~]")
"""Matches any character outside printable ASCII, except a zero-width joiner or non-joiner within a
word or an emoji, which changes how its neighbors look.
"""
_SPACE_BEFORE_SPACE = re.compile(" (?= )")
SET_EXTENSION = 127
"""The msgpack extension that holds the array of a set's members in a fingerprint."""
PREVIEW_EXTENSION = 126
"""The msgpack extension that holds the text of a field with objects."""
ARRAY_32, MAP_32 = b"\xdd", b"\xdf"
"""The first bytes of a msgpack array and of a map whose length follows in 32 bits."""


class Members(list[Any]):
    """A decoded set, in sorted order. A decoded member may not be hashable."""


class Preview(str):
    """The text of a value, in place of the value."""

    __slots__ = ()


SETS = set, frozenset, Members


def label_of(key: object) -> str:
    """The label of a dict key or an actor's key."""
    return key if type(key) is str else str(to_plain(key, STATE))


def is_container(value: object) -> bool:
    """Whether paths continue below this value."""
    return isinstance(value, Mapping | list | tuple | set | frozenset | deque) or is_record(
        value.__class__
    )


def glimpse(value: Any) -> Any:
    """Unfold only as much of a value as `text_of` shows."""
    return glimpsed(value, PREVIEW_ITEMS + 1, PREVIEW_DEPTH)


def children(value: Any, unfold: Callable[[Any], Any] = unfolded) -> Iterator[tuple[str, Any]]:
    """The fields or items of a value, with their labels."""
    if is_record(value.__class__):
        names = (attribute.name for attribute in fields_of(value.__class__))
        fields = ((name, unfold(getattr(value, name, ABSENT))) for name in names)
        return chain([(TAG, tag)], fields) if (tag := tag_of(value.__class__)) else fields
    if isinstance(value, Mapping):
        mapping = cast(Mapping[Any, Any], value)
        # Only a dict's labels can be ambiguous, since a Table's keys are all of one type.
        keys = mapping if isinstance(mapping, dict) else ()
        return ((_label_among(keys, key), item) for key, item in mapping.items())
    items = cast(Iterable[Any], value) if is_container(value) else ()
    if isinstance(value, SETS):
        members = _members(value)
        strings = {member for member in members if type(member) is str}
        return ((_label_among(strings, member), member) for member in members)
    return ((str(index), item) for index, item in enumerate(items))


def _members(value: Any) -> list[Any]:
    return value if isinstance(value, Members) else in_order(list(value))


def _label_among(keys: Container[Any], key: object) -> str:
    """Return a key's label. A key that looks like a string among the `keys`, as 1 does beside "1",
    gets its type as a suffix.
    """
    label = label_of(key)
    is_ambiguous = type(key) is not str and label in keys
    return f"{label} ({type(key).__name__})" if is_ambiguous and label != key else label


def child(value: Any, label: str) -> Any:
    """The field or item with this label. Keys of the types that a Table takes need no search."""
    if isinstance(value, Mapping):
        mapping = cast(Mapping[Any, Any], value)
        # A label is text, but the key may be a string, an integer or bytes. Try each.
        candidates: list[object] = [label]
        for parse in (int, bytes.fromhex):
            with suppress(ValueError):
                candidates.append(parse(label))
        for key in candidates:
            if key in mapping:
                return mapping[key]
        # If the keys are of a type that was just tried, and the label cannot stand for another
        # type, then a search through all keys would find nothing either.
        first_key = next(iter(mapping), "")
        was_tried = type(first_key) in map(type, candidates)
        if was_tried and not OTHER_LABEL.fullmatch(label):
            return ABSENT
    elif isinstance(value, SETS):
        if label in value:
            return label
    elif isinstance(value, list | tuple):
        items = cast(Sequence[Any], value)
        return items[int(label)] if label.isdecimal() and int(label) < len(items) else ABSENT
    return _child_by_search(value, label)


def _child_by_search(value: Any, label: str) -> Any:
    """Find a child by its label, without unfolding any other field."""
    found = next((item for name, item in children(value, _as_it_is) if name == label), ABSENT)
    return unfolded(found) if is_record(value.__class__) else found


def _as_it_is(value: object) -> object:
    return value


def value_at(value: Any, path: Iterable[str]) -> Any:
    """The value at a path, or ABSENT."""
    for label in path:
        value = child(value, label)
    return value


def fingerprint(value: object) -> bytes:
    """Bytes that are equal for equal state; empty for ABSENT."""
    value = unfolded(value)
    return marking_sets(value) if RUNNING_ENTRY.sorts_sets else _encoded(value)


def marking_sets(value: Any) -> bytes:
    """Return the fingerprint of a value that may hold sets. msgpack alone does not tell sets from
    lists, so each is wrapped in an extension.
    """
    try:
        return _marked(value) if _holds_set(value) else _encoded(value)
    except RecursionError:  # A quarantined actor may hold a cycle.
        return _encoded(value)


def _holds_set(value: Any) -> bool:
    if isinstance(value, SETS):
        return True
    if type(value) in UNTOUCHED or not is_container(value):
        return False
    parts = [item for _, item in children(value)] if is_record(value.__class__) else value
    if isinstance(parts, Mapping):
        parts = cast(Mapping[Any, Any], parts).values()
    # UNTOUCHED has the simple types, which cannot hold a set. This test is faster than recursing.
    if UNTOUCHED.issuperset(map(type, parts)):
        return False
    return any(map(_holds_set, parts))


def _marked(value: Any) -> bytes:
    """Encode a set, or a container that holds one. The header of an array or a map is written by
    hand, so that its items can be encoded separately.
    """
    if isinstance(value, SETS):
        return encode_64_bits(msgspec.msgpack.Ext(SET_EXTENSION, _encoded([*_members(value)])))
    if isinstance(value, Mapping):
        pairs = cast(Mapping[Any, Any], value).items()
    elif is_record(value.__class__):
        pairs = children(value)
    else:
        return ARRAY_32 + len(value).to_bytes(4) + b"".join(map(marking_sets, value))
    bodies = [_encoded(key) + marking_sets(item) for key, item in pairs if item is not ABSENT]
    return MAP_32 + len(bodies).to_bytes(4) + b"".join(bodies)


def _encoded(value: object) -> bytes:
    """Encode a value without marking its sets, or else its `repr` if it cannot be encoded."""
    if value is ABSENT:
        return b""
    try:
        if type(value) in UNTOUCHED:  # Most fields, which need no search for sets and unions.
            try:
                return encode_64_bits(value)
            except OverflowError:
                pass
        return encode(tagged([value])[0])  # The value itself may be the member of a union.
    except TypeError, ValueError, RecursionError:  # A quarantined actor may hold anything.
        return encode(repr(to_plain(value, STATE)))


def decoded(body: bytes) -> Any:
    """The value that has this fingerprint."""
    try:
        return _decode(body) if body else ABSENT
    # A map may have a key that is itself a map. Which error that raises depends on the version of
    # msgspec.
    except TypeError, msgspec.DecodeError:
        return _with_objects_as_keys(body)


def encode_preview(text: str) -> bytes:
    """Return what the index records in place of a field with objects."""
    encoded = text[:PREVIEW_MAX].encode(errors="backslashreplace")
    return encode_64_bits(msgspec.msgpack.Ext(PREVIEW_EXTENSION, encoded))


def _read_extension(code: int, data: memoryview) -> object:
    if code == PREVIEW_EXTENSION:
        return Preview(bytes(data).decode())
    return Members(decoded(bytes(data))) if code == SET_EXTENSION else read_extension(code, data)


_decode = msgspec.msgpack.Decoder(ext_hook=_read_extension).decode


class _Key(dict[Any, Any]):
    """The fields of an object that is a dict's key."""

    def __hash__(self) -> int:  # pyright: ignore[reportIncompatibleVariableOverride]
        return hash(tuple(self.items()))


def _with_objects_as_keys(body: bytes, is_key: bool = False) -> Any:
    """Decode msgpack in which a dict's key is itself a map, which msgspec refuses. Each map is read
    as an array of its keys and values, and those are decoded one by one. With `is_key`, the body is
    part of a key, so the result is made hashable.
    """
    first = body[0]
    # In msgpack, 0x9N, 0xDC and 0xDD begin an array, and 0x8N, 0xDE and 0xDF a map.
    is_array = first >> 4 == 0x9 or first in (0xDC, 0xDD)
    is_map = first >> 4 == 0x8 or first in (0xDE, 0xDF)
    if is_array:
        items = [_with_objects_as_keys(bytes(part), is_key) for part in _decode_parts(body)]
        return tuple(items) if is_key else items
    if not is_map:
        return _decode(body)
    # The number of pairs follows in 2 or 4 bytes, or is in the low bits of the first byte.
    start = {0xDE: 3, 0xDF: 5}.get(first, 1)
    count = int.from_bytes(body[1:start]) if start > 1 else first & 0xF
    parts = [*map(bytes, _decode_parts(ARRAY_32 + (2 * count).to_bytes(4) + body[start:]))]
    return (_Key if is_key else dict[Any, Any])(
        (_with_objects_as_keys(key, True), _with_objects_as_keys(item, is_key))
        for key, item in zip(parts[::2], parts[1::2], strict=True)
    )


def text_of(value: Any, depth: int = 0) -> str | None:
    """A short form of a value, whatever its size; None for ABSENT."""
    if value is ABSENT:
        return None
    if type(value) is Preview:
        return value
    value = glimpse(value)
    if not is_container(value):
        scalar = to_plain(value, STATE)
        text = json.dumps(scalar, ensure_ascii=False) if isinstance(scalar, str) else str(scalar)
        return visible(text if len(text) <= TEXT_MAX or not depth else f"{text[:TEXT_MAX]}…")
    is_named = isinstance(value, Mapping) or is_record(value.__class__)
    count = PREVIEW_ITEMS if depth < PREVIEW_DEPTH else 0
    first = list(islice(children(value, glimpse), count + 1))
    parts = [
        (f"{visible(label)}: " if is_named else "") + str(text_of(item, depth + 1))
        for label, item in first[:count]
    ]
    if len(first) > len(parts):
        parts.append("…")
    return ("{%s}" if is_named else "[%s]") % ", ".join(parts)


def visible(text: str) -> str:
    """Escape what a browser would not show, or show as one plain space, as JSON would."""
    if not text.isprintable():
        text = _NOT_ASCII.sub(_escape_unless_printable, text)
    return _SPACE_BEFORE_SPACE.sub(r"\\u0020", text) if "  " in text else text


def _escape_unless_printable(match: re.Match[str]) -> str:
    return match[0] if match[0].isprintable() else json.dumps(match[0])[1:-1]


def size_of(value: Any) -> int:
    """How many children a value has."""
    if is_record(value.__class__):
        return sum(1 for _ in children(value, _as_it_is))
    return len(value) if is_container(value) else 0


def listing(
    value: Any, search: str = "", encoded: Callable[[Any], bytes] = fingerprint
) -> dict[str, tuple[str | None, int, bytes]]:
    """Return (text, size, fingerprint) of the first children whose label contains `search`, by
    label.
    """
    items: Iterable[tuple[str, Any]] = children(value)
    if search:
        # In a large container, an exact match comes first, so that ROWS_MAX cannot cut it off.
        exact = child(value, search)
        if exact is not ABSENT and size_of(value) > ROWS_MAX:
            others = ((label, item) for label, item in items if search in label and label != search)
            items = chain([(search, exact)], others)
        else:
            items = ((label, item) for label, item in items if search in label)
    return {
        label: (text_of(item), size_of(item), encoded(item))
        for label, item in islice(items, ROWS_MAX)
    }


def rows_of(
    before: Mapping[str, tuple[str | None, int, bytes]],
    after: Mapping[str, tuple[str | None, int, bytes]],
) -> list[Row]:
    """Combine two listings into the page's rows: the later listing, with the differences marked."""
    missing = None, 0, b""
    # If the later listing is full, a label that it lacks may only have been cut off.
    removed = [label for label in before if label not in after and len(after) < ROWS_MAX]
    rows: list[Row] = []
    for label in (*after, *removed):
        old_text, old_size, old_body = before.get(label, missing)
        text, size, body = after.get(label, missing)
        row: Row = {"label": label, "text": text, "size": size, "changed": old_body != body}
        if row["changed"]:
            row["was"] = old_text
            if old_size or size:  # It is a container, or was one.
                row |= _changed_items(old_body, body)
        rows.append(row)
    return rows


def _changed_items(before: bytes, after: bytes) -> Row:
    """The first differences within a container, so that the page need not mark all of it."""
    if len(before) + len(after) > 2 * COMPARED_BYTES_MAX:
        return {}
    items = [*islice(differences(decoded(before), decoded(after), ()), MARKED_ITEMS_MAX + 1)]
    if not items or not items[0]["path"]:  # An empty path means that the whole value differs.
        return {}
    return {"items": items[:MARKED_ITEMS_MAX], "more_items": len(items) > MARKED_ITEMS_MAX}


def differences(before: Any, after: Any, path: tuple[str, ...]) -> Iterator[Row]:
    """The innermost paths at which two decoded values differ."""
    if not (is_container(before) and type(before) is type(after)):
        if fingerprint(before) != fingerprint(after):
            yield {"path": path, "was": text_of(before), "text": text_of(after)}
        return
    old, new = dict(children(before)), dict(children(after))
    for label in new | old:
        old_item, new_item = old.get(label, ABSENT), new.get(label, ABSENT)
        # Compare the types too, since 1 equals 1.0 and True.
        if old_item != new_item or type(old_item) is not type(new_item):
            yield from differences(old_item, new_item, (*path, label))


def call_text(name: str, body: bytes) -> str:
    """A message in the form of a call. A client may have sent any bytes as its body."""
    try:
        fields = decoded(body)
        arguments = (f"{label}={text_of(item, 1)}" for label, item in children(fields))
        return name if fields is ABSENT else f"{name}({', '.join(arguments)})"
    except ValueError, TypeError, RecursionError:
        return f"{name}({body[:TEXT_MAX].hex()})"
