"""Finds datetimes that were sent as text with an offset, which a replica's decoder would keep.

A handler must get UTC, so whoever passes on such a request encodes it again. No replica does.
"""

import re
from functools import lru_cache

from msgspec.inspect import DateTimeType

from ..codec.integers import decoder, encode
from ..codec.json_input import type_info
from ..codec.message_codec import CLASSES_MAX
from ..fields.constraints import all_members

UTC_OFFSET = re.compile(rb":\d\d(\.\d+)?[+-]\d\d")


def may_hold_local_time(message: type, body: bytes) -> bool:
    """It can also be true for other text that looks like one."""
    return _holds_datetimes(message) and UTC_OFFSET.search(body) is not None


@lru_cache(CLASSES_MAX)
def _holds_datetimes(cls: type) -> bool:
    return any(isinstance(member.info, DateTimeType) for member in all_members(type_info(cls)))


def in_utc(message: type[object], body: bytes) -> bytes:
    """The body of a request from Python, whose caller may have passed a string for a datetime."""
    try:
        return encode(decoder(message)(body)) if may_hold_local_time(message, body) else body
    except Exception:  # noqa: BLE001 (the cluster refuses it, with the reason)
        return body
