"""Lays out a result as a table for people to read.

This does not use rich's `Table`, which takes a millisecond for each row, since a result may have a
million. Control characters are escaped. In a narrow terminal the widest columns are wrapped, so no
value is cut off.
"""

from collections.abc import Iterator, Sequence
from itertools import zip_longest

from rich.cells import cell_len, chop_cells
from rich.console import Console

from ...actors.protocol.plain_text import one_line, several_lines
from .runner import Column

GAP = "  "
NULL = "NULL"
WRAPPED_WIDTH_MIN = len(NULL)
BOLD, DIM, PLAIN = "\x1b[1m{}\x1b[0m", "\x1b[2m{}\x1b[0m", "{}"

Row = Sequence[str | None]


def table_lines(columns: Sequence[Column], rows: Sequence[Row], console: Console) -> Iterator[str]:
    """The header and the rows, in the console's width."""
    bold, dim = (BOLD, DIM) if console.color_system else (PLAIN, PLAIN)
    header = [one_line(column.name) for column in columns]
    escaped = [[cell and several_lines(cell) for cell in row] for row in rows]
    wanted = [max(map(_width, cells)) for cells in zip(header, *escaped, strict=True)]
    widths = _narrowed(wanted, console.width - len(GAP) * (len(columns) - 1))
    yield from map(bold.format, _row_lines(header, columns, widths, dim))
    for row in escaped:
        yield from _row_lines(row, columns, widths, dim)


def _width(cell: str | None) -> int:
    return len(NULL) if cell is None else max(map(cell_len, cell.split("\n")))


def _narrowed(widths: list[int], room: int) -> list[int]:
    """Fit the widths into the room. Narrow columns keep theirs, and the others share the rest
    equally."""
    for kept_count, width in enumerate(sorted(widths)):
        share = max(room // (len(widths) - kept_count), WRAPPED_WIDTH_MIN)
        if width > share:
            return [min(each, share) for each in widths]
        room -= width
    return widths


def _row_lines(row: Row, columns: Sequence[Column], widths: list[int], dim: str) -> Iterator[str]:
    """Yield the lines of one row, as many as its tallest cell has. `dim` is the format for NULL."""
    lines_by_cell = [_wrapped(cell, width) for cell, width in zip(row, widths, strict=True)]
    for cell_lines in zip_longest(*lines_by_cell, fillvalue=""):
        padded: list[str] = []
        for line, cell, column, width in zip(cell_lines, row, columns, widths, strict=True):
            padding = " " * (width - cell_len(line))
            text = dim.format(line) if cell is None else line
            padded.append(padding + text if column.is_number else text + padding)
        yield GAP.join(padded).rstrip()


def _wrapped(cell: str | None, width: int) -> list[str]:
    if cell is None:
        return [NULL]
    parts: list[str] = []
    for line in cell.split("\n"):
        parts += [line] if cell_len(line) <= width else chop_cells(line, width)
    return parts
