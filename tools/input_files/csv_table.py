"""Finds the header of a CSV table and its separator, and splits the rows into cells.

The header is the first line that has the names which the caller wants; anything above it is a
title. Empty rows and repetitions of the header are left out. Spaces around a cell do not count,
unless they are within its quotes. An empty cell is None, and `""` is the empty string. The csv
module cannot tell quoted cells from bare ones, which both rules need, so the cells are split here.
"""

import re
import unicodedata
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache
from itertools import chain

from attrs import define, field

from .text_file import BYTE_ORDER_MARK, LINE_MAX, TableError

SEPARATORS = {",": "commas", ";": "semicolons", "\t": "tabs", "|": "bars"}
TITLE_LINES_MAX = 100
SPACES = " \t\r\n\u00a0"

Cells = list[str | None]
Row = tuple[int, Cells]
"""A row: the number of its first line, and its cells."""
NumberedLines = Iterator[tuple[int, str]]


class _OpenQuote(ValueError):
    """The text ends within quotes."""


def plain_name(name: str) -> str:
    """Return a column's name without case, spaces and punctuation, so that names can be
    compared."""
    return re.sub(r"[\W_]+", "", unicodedata.normalize("NFKC", name).casefold())


@define
class Table:
    """A table whose rows can be read once."""

    file: str
    separator: str
    names: list[str]
    """The names of the columns, without the empty cells after the last."""
    header_line: int
    title_lines: int
    _lines: NumberedLines
    characters_read: int = field(default=0, init=False)

    def rows(self) -> Iterator[Row]:
        """The rows below the header. They need not have as many cells as it has."""
        separator, names, width = self.separator, self.names, len(self.names)
        for number, line in self._lines:
            self.characters_read += len(line)
            text = line.rstrip("\r\n")
            # Split in the cheapest way that suits the line: most have no quotes and no spaces.
            if '"' in text:
                cells = self._quoted_row(number, line)
            elif " " in text or "\t" in text or "\u00a0" in text:
                cells = _split(text, separator)
            else:
                cells: Cells = [*text.split(separator)]
                if "" in cells:
                    cells = [cell or None for cell in cells]
            if not any(cells):
                continue
            # Comparing the first cell spares most rows the slice.
            repeats_header = cells[0] == names[0] and cells[:width] == names
            if not repeats_header:
                yield number, cells

    def fitted(self, number: int, cells: Cells) -> Cells:
        """Return a row with exactly one cell for each column. Any further cells must be empty."""
        width = len(self.names)
        if len(cells) < width or any(cells[width:]):
            raise self.error(number, f"it has {len(cells)} cells, but the header has {width}")
        return cells[:width]

    def error(self, line: int, reason: str, column: str = "") -> TableError:
        """An error in this table."""
        return TableError.at(self.file, line, reason, column)

    def _quoted_row(self, number: int, line: str) -> Cells:
        """Split a row that has quotes, and so may go on in the next lines."""
        parts, length = [line], len(line)
        while True:
            try:
                return _split_quoted("".join(parts), self.separator)
            except _OpenQuote:
                pass
            except ValueError:
                raise self._unclosed(number) from None
            while True:
                # A quote is open. Add lines until one may close it, and then split again.
                _, more = next(self._lines, (0, ""))
                length += len(more)
                if not more or length > LINE_MAX:
                    raise self._unclosed(number, f" within {LINE_MAX:,} characters" if more else "")
                parts.append(more)
                self.characters_read += len(more)
                if '"' in more.replace('""', ""):  # No other line can close the quote.
                    break

    def _unclosed(self, number: int, limit: str = "") -> TableError:
        return self.error(number, f"a quote is never closed{limit}: look for a stray one")


def find_table(
    lines: Iterable[str],
    file: str,
    count_wanted: Callable[[list[str]], int],
    enough: int,
    separators: Iterable[str] = SEPARATORS,
) -> Table | None:
    """Find the header, and return the table below it, or None if the file is empty.

    Each of the first lines is split with each separator, and `count_wanted` says how many of the
    resulting names the caller wants. The header is the first line that has `enough` of them, or
    else the line with the most. Of two equal candidates, the one with more cells wins.
    """
    numbered: NumberedLines = enumerate(lines, 1)
    lines_read: list[tuple[int, str]] = []
    # The best candidate so far: its line's number, its separator and its names. A candidate's rank
    # is (wanted names, all names).
    best: tuple[int, str, list[str]] | None = None
    best_rank = (0, 0)
    for number, line in numbered:
        lines_read.append((number, line))
        for separator in separators:
            names = _names(line, separator)
            rank = min(count_wanted(names), enough), len(names)
            if names and (best is None or rank > best_rank):
                best, best_rank = (number, separator, names), rank
        most_wanted, _ = best_rank
        if number >= TITLE_LINES_MAX or (best and most_wanted == enough):
            break
    if best is None:
        return None
    header_line, separator, names = best
    above, below = lines_read[: header_line - 1], lines_read[header_line:]
    title_lines = sum(1 for _, line in above if re.search(r"\w", line))
    return Table(file, separator, names, header_line, title_lines, chain(below, numbered))


def csv_line(cells: Sequence[str | None], separator: str) -> str:
    """Return a line of CSV that this module would read as these cells."""

    def written(cell: str | None) -> str:
        if cell is None:
            return ""
        is_bare = cell and cell == cell.strip(SPACES) and {*cell}.isdisjoint(f'{separator}"\r\n')
        is_bare = is_bare and not cell.startswith(BYTE_ORDER_MARK)
        return cell if is_bare else '"{}"'.format(cell.replace('"', '""'))

    return separator.join(map(written, cells)) + "\r\n"


def _names(line: str, separator: str) -> list[str]:
    """Split a line into column names, or return [] if it cannot be a header with this separator."""
    try:
        names = [(cell or "").strip() for cell in _split_quoted(line, separator)]
    except ValueError:
        return []
    while names and not names[-1]:
        names.pop()
    return names


def _split(text: str, separator: str) -> Cells:
    cells = text.split() if separator == " " else text.split(separator)
    return [cell.strip(SPACES) or None for cell in cells]


def _split_quoted(text: str, separator: str) -> Cells:
    """Split a line that has quotes into cells. Raises _OpenQuote, or ValueError if there is text
    after a closing quote."""
    text, pattern = text.rstrip("\r\n"), _cell_pattern(separator)
    cells: Cells = []
    at = 0
    while match := pattern.match(text, at):
        inside, closing, bare, end = match.groups()
        if inside is None:
            cells.append(bare.strip(SPACES) or None)
        elif closing:
            cells.append(inside.replace('""', '"'))
        else:
            raise _OpenQuote
        if not end:
            return cells
        at = match.end()
    raise ValueError


@cache
def _cell_pattern(separator: str) -> re.Pattern[str]:
    """Return the pattern of one cell. Its groups are the text inside quotes, the closing quote, the
    text of a bare cell, and the separator after it. Spreadsheets read `="007"` as text, so that
    form counts as quoted.
    """
    sign = re.escape(separator)
    after = "" if separator == " " else " *+"
    quoted = rf'=?"((?:[^"]++|"")*+)(")?+{after}'
    bare = rf'(?!")([^{sign}]*+)'
    return re.compile(rf" *+(?:{quoted}|{bare})({sign}|\Z)")
