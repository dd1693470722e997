"""Converts any value of a field to JSON. HTTP, streams and the tools all use this conversion.

A set is a sorted array, a datetime is an RFC 3339 string, and a member of a union of classes is an
object whose `$type` names its class. What JSON cannot express is written in another way, so a value
of a supported type never raises:

    a dict whose keys are not all text or numbers, or look alike    an array of [key, value] pairs
    an integer longer than parsers accept                           a string, in hexadecimal
    NaN and the infinities                                          "nan", "inf" and "-inf"
    a lone surrogate                                                its escape sequence, as text

Nothing is changed, and no code of the application runs. json_input.py reads this JSON.
"""

import math
import re
from base64 import b64encode
from collections import deque
from collections.abc import Callable, Iterable
from enum import Enum
from functools import lru_cache
from types import MemberDescriptorType
from typing import Any, Final, cast
from zoneinfo import ZoneInfo

import attrs
import msgspec

from .. import _native
from ..table import Table
from .datetimes import MOMENTS, rfc_3339, text_with_zone
from .extensions import MASK, Given, Typed, is_secret, is_url, ordinary
from .field_types import SCALARS
from .integers import encode_64_bits
from .records import CLASSES_MAX, field_names, is_record
from .set_order import in_order
from .unfolding import unfolded
from .unions import TAG, tag_of, tagged

INTEGER_CHARACTERS_MAX = 4_300
"""Python and msgspec refuse longer decimal integers, which take quadratic time to convert."""
DEPTH_MAX = 100
_TOO_LOW, _TOO_HIGH = -(10 ** (INTEGER_CHARACTERS_MAX - 1)), 10**INTEGER_CHARACTERS_MAX
_encode = msgspec.json.Encoder().encode
_is_record = lru_cache(CLASSES_MAX)(is_record)
_declared_order = lru_cache(CLASSES_MAX)(field_names)
_TEXTS = frozenset(row.cls for row in SCALARS.values() if row.group == "text")
_NUMBER_AS_KEY = re.compile(rb',"(?:-?[0-9][-0-9.e]*|nan|-?inf)":')
"""Finds any key that may repeat an earlier one, as 1 does after "1"."""
_TOO_LOW_TO_READ = re.compile(rb"-[0-9]{%d}" % INTEGER_CHARACTERS_MAX)
"""msgspec counts the sign when it reads an integer, but not when it writes one."""
_FLOAT_HEAD = 0xCB
_NOT_FINITE = re.compile(rb"\xcb[\x7f\xff][\xf0-\xff]")
"""The start of NaN or an infinity in msgpack."""


@attrs.frozen
class JsonFormat:
    """The points on which the two JSON formats differ. STATE is what the tools show of actors, and
    MESSAGES is what clients and streams get."""

    bytes_text: Callable[[bytes], str]
    is_for_state: bool
    """State is shown with its fields in declaration order. An actor that is quarantined (out of
    service, since replicas disagree about it) may hold anything, so cycles are cut off and a
    foreign value is only named.

    Otherwise a value is as msgspec writes it. Tuples and numeric keys stay what they are in the
    plain values, for the tools that print Python's notation.
    """
    as_pairs: frozenset[int] = frozenset()
    """The ids of further dicts to write as pairs (state_json.py)."""
    names_zones: bool = False
    """Whether a datetime ends with the name of its zone, which few parsers read."""


STATE: Final = JsonFormat(bytes.hex, is_for_state=True)
MESSAGES: Final = JsonFormat(lambda data: b64encode(data).decode(), is_for_state=False)


def encode_json(
    value: object,
    format: JsonFormat = MESSAGES,
    *,
    is_untyped: bool = False,
    is_finite: bool = False,
) -> bytes:
    """Return the JSON of a value, or of dicts and lists that hold values. `is_untyped` promises
    that it holds no sets and no records, and `is_finite` that it holds no NaN or infinity. Each
    saves a search."""
    if format is MESSAGES:
        try:  # msgspec writes the common case many times faster, with the same result.
            text = _encode(value) if is_untyped else _native.with_sorted_sets(_with_tags, value)
        except TypeError, ValueError:
            pass
        else:
            if _is_readable(text) and (is_finite or not may_hide_floats(text, value)):
                return text
    return _encode(to_plain(value, format))


def _is_readable(text: bytes) -> bool:
    """Return whether a parser gets all of msgspec's JSON: no key repeats, and no integer is too
    long."""
    if len(text) > INTEGER_CHARACTERS_MAX and _TOO_LOW_TO_READ.search(text):
        return False
    # A round trip drops a repeated key, and takes a fraction of the time of `to_plain`.
    return not _NUMBER_AS_KEY.search(text) or _encode(msgspec.json.decode(text)) == text


def may_hide_floats(text: bytes, value: object) -> bool:
    """Return whether a null in msgspec's JSON of this value may stand for NaN or an infinity."""
    if text.find(b"null") < 0:
        return False
    try:
        return not is_surely_finite(encode_64_bits(value))
    except OverflowError:
        return True


def is_surely_finite(body: bytes) -> bool:
    """Return whether no bytes of this msgpack look like NaN or an infinity."""
    return _FLOAT_HEAD not in body or not _NOT_FINITE.search(body)


def to_plain(value: object, format: JsonFormat = MESSAGES) -> Any:
    """Convert a value to dicts, lists, strings and numbers, which `msgspec.json` can write."""
    if format.is_for_state:
        # State may have shared objects and cycles. Make it a tree, with a `$ref` for each repeat.
        value = unfolded(value)
    return _plain(value, format, may_have_tag=not _is_message(value), depth=0)


def _is_message(value: object) -> bool:
    """Tell whether a value is a message, which never gets a `$type` tag. Any other value, such as
    what an actor's method returns, may be a member of a union, and then needs its tag."""
    return hasattr(type(value), "__message_id__")


def _with_tags(value: object) -> bytes:
    """Encode a value with msgspec, with a `$type` on each record that is a member of a union."""
    if _is_message(value):
        return _encode(tagged(value))
    # `tagged` never tags the outermost value, so wrap the value in a list for that call.
    return _encode(tagged([value])[0])


def _plain(value: Any, format: JsonFormat, may_have_tag: bool, depth: int) -> Any:
    """Convert one value. `may_have_tag` says whether a record here may be a member of a union, and
    then gets its `$type`. `depth` is the number of values that enclose this one."""
    cls = cast("type[Any]", type(value))
    if cls is str:
        return value if value.isascii() else value.encode(errors="backslashreplace").decode()
    if cls is int:
        return value if _TOO_LOW < value < _TOO_HIGH else hex(value)
    if cls is bool or value is None:
        return value
    if cls is float:
        return value if math.isfinite(value) else str(value)
    if cls is bytes:
        return format.bytes_text(value)
    if cls in MOMENTS:
        return text_with_zone(value) if format.names_zones else rfc_3339(value)
    if cls is ZoneInfo:
        return str(value)
    if cls in _TEXTS:
        return msgspec.to_builtins(value)
    if format.is_for_state and depth == DEPTH_MAX:
        return "..."
    depth += 1
    if issubclass(cls, Enum):
        return _plain(value._value_, format, False, depth)
    if _is_record(cls):
        return _plain_record(value, format, may_have_tag, depth)
    if format.is_for_state:  # In this format, any record within a container may get its tag.
        may_have_tag = True
    if issubclass(cls, (dict, Table)):
        return _plain_dict(value, format, may_have_tag, depth)
    if issubclass(cls, (list, tuple, set, frozenset, deque)):
        members = in_order(list(value)) if issubclass(cls, (set, frozenset)) else value
        items = [_plain(member, format, may_have_tag, depth) for member in members]
        return tuple(items) if issubclass(cls, tuple) and not format.is_for_state else items
    if cls is Typed:  # A value under `Any`, with the name of its class (extensions.py).
        return _plain(ordinary(value), format, False, depth)
    if is_secret(value):
        return MASK
    if is_url(cls):
        return str(value)
    try:
        return msgspec.to_builtins(value)
    except TypeError:
        return f"<{cls.__qualname__}>" if format.is_for_state else value


def _plain_record(value: Any, format: JsonFormat, may_have_tag: bool, depth: int) -> dict[str, Any]:
    """Convert a record to a dict of its fields, which begins with its `$type` if it needs one."""
    cls = cast("type[Any]", type(value))
    tag = tag_of(cls) if may_have_tag else None
    union_fields = vars(cls).get("__union_fields__", ())
    # Match the order of msgspec's output. A record with a tag or with unions reaches msgspec as a
    # dict in declaration order (`tagged` in unions.py).
    is_outermost = depth == 1  # `_plain` has already counted this record.
    has_tagged_fields = union_fields and (may_have_tag or is_outermost)
    has_declared_order = format.is_for_state or tag or has_tagged_fields
    names = _declared_order(cls) if has_declared_order else _encoded_order(cls)
    fields: dict[str, Any] = {TAG: tag} if tag else {}
    for name in names:
        if (field := getattr(value, name, None)) is not msgspec.UNSET:
            fields[name] = _plain(field, format, format.is_for_state or name in union_fields, depth)
    return fields


@lru_cache(CLASSES_MAX)
def _encoded_order(cls: type) -> list[str]:
    """Return a record's fields in the order in which msgspec writes them. For an attrs instance,
    that is its `__dict__`, and then the slots of each class by name."""
    names = field_names(cls)
    if not attrs.has(cls) or "__dataclass_fields__" in vars(cls):
        return names
    slots = [
        name
        for base in cls.__mro__
        for name in sorted(names)
        if isinstance(vars(base).get(name), MemberDescriptorType)
        or name in vars(base).get("__watched_slots__", ())
    ]
    return list(dict.fromkeys([name for name in names if name not in slots] + slots))


def _plain_dict(mapping: Any, format: JsonFormat, may_have_tag: bool, depth: int) -> Any:
    """Convert a dict to a JSON object if its keys allow that, and otherwise to a list of pairs. A
    `Given` is a model's hidden note of which fields were set, and is left out."""
    if format.is_for_state and id(mapping) not in format.as_pairs and _has_only_ascii_keys(mapping):
        return {
            key: _plain(item, format, may_have_tag, depth)
            for key, item in mapping.items()
            if type(item) is not Given
        }
    pairs = [
        [_plain(key, format, False, depth), _plain(item, format, may_have_tag, depth)]
        for key, item in mapping.items()
        if type(item) is not Given
    ]
    by_text = {str(key): item for key, item in pairs if isinstance(key, str | int | float)}
    # Use pairs if some key is neither text nor a number, or if two keys have the same text.
    if len(by_text) < len(pairs) or id(mapping) in format.as_pairs:
        return pairs
    if format.is_for_state:
        return by_text
    # Numbers stay numbers here (see `is_for_state`). A bool becomes "True" or "False".
    return {str(key) if type(key) is bool else key: item for key, item in pairs}


def _has_only_ascii_keys(mapping: Iterable[object]) -> bool:
    """Return whether a dict's keys are all ASCII text, which needs no conversion. That holds for
    nearly all dicts in an unfolded graph."""
    return all(type(key) is str and key.isascii() for key in mapping)
