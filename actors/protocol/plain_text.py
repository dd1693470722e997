"""Shows text that a stranger chose, such as a key or an exception's message, as plain text.

A terminal obeys control characters: they colour lines, delete them, or turn the order of letters
round; and a newline lets one message look like two. So whatever Python does not print as it is, is
shown as its escape, here as in `repr`.
"""

import re

SHOWN_MAX = 60
_IN_JSON = re.compile(
    b"\x7f|\xc2[\x80-\x9f]|\xe2\x80[\x8b-\x8f\xa8-\xae]|\xe2\x81[\xa0-\xaf]|\xef\xbb\xbf"
)
"""What JSON allows in a string, and terminals obey: delete, C1, marks of direction and of lines."""


def one_line(text: object) -> str:
    """A text within a sentence, or a whole line."""
    found = str(text)
    return found if found.isprintable() else "".join(map(_escaped, found))


def shown(value: object) -> str:
    """A value in a sentence, shortened."""
    try:
        text = repr(value)
    except Exception:  # noqa: BLE001 (the application's, or endless)
        return f"a {type(value).__name__}"
    return text if len(text) <= SHOWN_MAX else text[:SHOWN_MAX] + "..."


def several_lines(text: object) -> str:
    """A text of our own, which may have several lines, and may quote a stranger."""
    found = str(text)
    return found if found.isprintable() else "\n".join(map(one_line, found.split("\n")))


def json_for_terminals(encoded: bytes) -> bytes:
    """The same JSON, in which no character controls a terminal."""
    return _IN_JSON.sub(_json_escape, encoded)


def _escaped(character: str) -> str:
    return character if character.isprintable() else repr(character)[1:-1]


def _json_escape(found: re.Match[bytes]) -> bytes:
    return b"\\u%04x" % ord(found[0].decode())
