"""The objects of a JSON array, or of JSON Lines, one at a time. Their values stay JSON text."""

import json
import re
from collections.abc import Iterator

import msgspec
from attrs import define, field

from .text_file import LINE_MAX, TableError

DEPTH_MAX = 200
BETWEEN = re.compile(r"[\s,]*")
TOKENS = re.compile(r'"(?:[^"\\]++|\\.)*+"|[\[\]{}]')

_decode = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_skip = json.JSONDecoder(parse_int=len, parse_float=len).raw_decode
"""Finds where a JSON value ends, which msgspec cannot. The value itself is discarded, so `len`
stands in for the conversion of numbers."""


@define
class JsonRows:
    """An iterable of the objects in a file, each as its line's number and its members."""

    lines: Iterator[str]
    """The lines of the file. A long line may come in several parts."""
    file: str
    _text: str = field(default="", init=False)
    """The text that is being parsed. It is consumed up to `_at`, which is in the line `_line`."""
    _at: int = field(default=0, init=False)
    _line: int = field(default=1, init=False)

    def __iter__(self) -> Iterator[tuple[int, dict[str, str]]]:
        is_array = self._next_character() == "["
        if is_array:
            self._at += 1
        while self._next_character() == "{":
            line = self._line
            yield line, self._object()
        if is_array:
            if self._next_character() != "]":
                reason = "each row must be an object" if self._text else "the array is truncated"
                raise self._error(reason)
            self._at += 1
        if self._next_character():
            raise self._error("each row must be an object")

    def _next_character(self) -> str:
        """Skip spaces and commas, and return the next character without consuming it, or "" at the
        end.
        """
        while True:
            between = BETWEEN.match(self._text, self._at)
            assert between is not None
            self._pass(between.end())
            if self._at < len(self._text):
                return self._text[self._at]
            self._text, self._at = next(self.lines, ""), 0
            if not self._text:
                return ""

    def _pass(self, end: int) -> None:
        """Consume the text up to this offset, and count its lines."""
        self._line += self._text.count("\n", self._at, end)
        self._at = end

    def _object(self) -> dict[str, str]:
        end = self._end_of_object()
        text = self._text[self._at : end]
        if len(text) > DEPTH_MAX and _depth(text) > DEPTH_MAX:
            raise self._too_deep()
        try:
            members = {name: str(value, "utf-8") for name, value in _decode(text).items()}
        except msgspec.DecodeError as error:
            raise self._error(f"{error}; JSON has no NaN or Infinity") from None
        self._pass(end)
        return members

    def _end_of_object(self) -> int:
        while True:
            try:
                return _skip(self._text, self._at)[1]
            except RecursionError:
                raise self._too_deep() from None
            except json.JSONDecodeError as error:
                if not self._read_more():
                    self._pass(error.pos)
                    raise self._error(f"the JSON is malformed or truncated: {error.msg}") from None

    def _read_more(self) -> bool:
        """Read more of an incomplete object, and return False at the end of the file. The text is
        doubled each time, so that a long object is not parsed again for each of its lines.
        """
        parts = [self._text[self._at :]]
        length = len(parts[0])
        if length > LINE_MAX:
            raise self._error(f"the row is malformed, or has more than {LINE_MAX:,} characters")
        for more in self.lines:
            parts.append(more)
            length += len(more)
            if length >= 2 * len(parts[0]):
                break
        if len(parts) == 1:
            return False
        self._text, self._at = "".join(parts), 0
        return True

    def _too_deep(self) -> TableError:
        return self._error(f"a row has at most {DEPTH_MAX} levels of nesting")

    def _error(self, reason: str) -> TableError:
        return TableError.at(self.file, self._line, reason)


def _depth(text: str) -> int:
    """Return how deeply JSON text is nested. TOKENS matches whole strings too, so that brackets
    within them do not count."""
    depth = deepest = 0
    for token in TOKENS.findall(text):
        if token in "[{":
            depth += 1
        elif token in "]}":
            depth -= 1
        deepest = max(deepest, depth)
    return deepest
