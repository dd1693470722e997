"""A handler's `logging` record on its way from logic to the supervisor: a mark, and one line of JSON.

*Logic* is the process that applies committed log entries to the actors. The *supervisor* starts and
monitors the replica's processes.

It shares a pipe with what handlers print, which keeps the two in order.
"""

from contextlib import suppress
from typing import Any

import msgspec

MARK = "\x1eleftfold record "
LINE_BYTES_MAX = 256 * 1024
"""The supervisor waits for the end of a line up to this length."""
TEXT_MAX = 16 * 1024
JSON_BYTES_MAX = 100 * 1024
"""The size limit for a message that is itself JSON. It is higher than TEXT_MAX, since truncated
JSON is unreadable. Escaping may double the size."""
REPLAY_MARK = "[replay] "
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
    """Return the fields of the output events for a printed line. There are two events if a record
    follows text that lacked its newline."""
    before, mark, packed = printed.partition(MARK)
    if mark:
        with suppress(ValueError, RecursionError):
            record = msgspec.structs.asdict(msgspec.json.decode(packed, type=Record))
            return [{"line": before}, record] if before else [record]
    return [{"line": printed}]


def json_object(line: str) -> dict[str, Any] | None:
    """Return the object on a structured log line, or None for any other line.

    A line that was printed in a replay gets the key `leftfold_replay` in place of its mark.
    """
    text = line.removeprefix(REPLAY_MARK)
    try:
        fields = msgspec.json.decode(text, type=dict[str, Any])
    except ValueError, RecursionError:
        return None
    return fields if text == line else fields | {"leftfold_replay": True}


def fitted(text: str) -> str:
    """Return a record's text, cut off if it is too long for its line."""
    if len(text) > TEXT_MAX and json_object(text) and len(text.encode()) <= JSON_BYTES_MAX:
        return text
    return text[:TEXT_MAX]


def is_structured(beginning: bytes) -> bool:
    """Return whether a line that begins like this is JSON or a record, and so would be unreadable
    if it were split."""
    is_json = beginning.removeprefix(REPLAY_MARK.encode()).startswith(b"{")
    return is_json or MARK.encode() in beginning
