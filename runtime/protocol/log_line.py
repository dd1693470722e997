"""A handler's `logging` record on its way from logic to the supervisor: a mark, and one line of JSON.

It shares a pipe with what handlers print, which keeps the two in order.
"""

from contextlib import suppress
from typing import Any

import msgspec

MARK = "\x1eleftfold record "
LINE_BYTES_MAX = 256 * 1024
"""The supervisor waits for the end of a line up to this length."""
TEXT_MAX = 16 * 1024
FIELDS_BYTES_MAX = 16 * 1024


class Record(msgspec.Struct):
    """The fields that a record adds to the event "output"."""

    line: str
    level: str
    logger: str
    position: str
    actor: str | None
    key: Any
    handler: str | None
    caller: str | None
    fields: dict[str, Any]


def unpack(printed: str) -> list[dict[str, Any]]:
    """The events for a printed line. A record may follow text that lacked its newline."""
    before, mark, packed = printed.partition(MARK)
    if mark:
        with suppress(ValueError, RecursionError):
            record = msgspec.structs.asdict(msgspec.json.decode(packed, type=Record))
            return [{"line": before}, record] if before else [record]
    return [{"line": printed}]
