"""Escapes untrusted strings, such as keys and exception messages, for display.

Terminals obey control characters, which can color lines, erase them or reverse the text direction,
and a newline makes one message look like two. So every unprintable character is shown escaped, as
in `repr`.
"""

import re

SHOWN_MAX = 60
_IN_JSON = re.compile(
    b"\x7f|\xc2[\x80-\x9f]|\xe2\x80[\x8b-\x8f\xa8-\xae]|\xe2\x81[\xa0-\xaf]|\xef\xbb\xbf"
)
"""Characters that JSON allows and terminals obey: DEL, C1, direction marks and line separators."""


def str_of(value: object) -> str:
    """Return `str(value)` for a value of the application, whose `__str__` may fail in any way."""
    try:
        return str(value)
    except MemoryError, KeyboardInterrupt:  # These errors depend on the process, not on the value.
        raise
    except BaseException:  # noqa: BLE001 (such as SystemExit)
        return "(no text)"


def one_line(text: object) -> str:
    """Escape a string for use within one line."""
    string = str_of(text)
    return string if string.isprintable() else "".join(map(_escaped, string))


def shown(value: object) -> str:
    """Return a value's repr for a message, truncated."""
    try:
        text = repr(value)
    except Exception:  # noqa: BLE001 (the application's, or endless)
        return f"a {type(value).__name__}"
    return text if len(text) <= SHOWN_MAX else text[:SHOWN_MAX] + "..."


def several_lines(text: object) -> str:
    """Escape our own message, which may span lines and quote untrusted input."""
    string = str(text)
    return string if string.isprintable() else "\n".join(map(one_line, string.split("\n")))


def json_for_terminals(encoded: bytes) -> bytes:
    """Return equivalent JSON in which all terminal control characters are escaped."""
    return _IN_JSON.sub(_json_escape, encoded)


def _escaped(character: str) -> str:
    return character if character.isprintable() else repr(character)[1:-1]


def _json_escape(match: re.Match[bytes]) -> bytes:
    return b"\\u%04x" % ord(match[0].decode())
