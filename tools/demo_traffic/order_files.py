"""Order files: PITCH messages or a CSV table. The format is detected from the content.

A file is streamed again on each pass, so it can be larger than memory.
"""

from collections.abc import Callable, Iterator
from itertools import chain
from pathlib import Path

import attrs

from ..input_files.text_file import TableError, TextFile
from .action import COLUMNS, Action, FlowError, Kind, Side, write_csv
from .order_table import parse_csv
from .pitch import FIRST_LINE, Counts, parse_pitch

__all__ = [
    "COLUMNS",
    "Action",
    "Counts",
    "FlowError",
    "Kind",
    "OrderFile",
    "Side",
    "parse_csv",
    "parse_pitch",
    "read_csv",
    "read_pitch",
    "write_csv",
]

ADVANCE_EVERY = 1_000


@attrs.define
class OrderFile:
    """An order file, which can be read any number of times."""

    path: Path
    notes: list[str] = attrs.field(factory=list[str], init=False)
    """What the file contains besides orders. This is known after the first pass."""

    def actions(self, advance: Callable[[int], None] | None = None) -> Iterator[Action]:
        """Yield the actions in file order. `advance` is called with the number of bytes read."""
        if self.path.is_fifo():
            raise TableError(
                f"{self.path} is a pipe, and orders are read more than once: write them to a file."
            )
        self.notes = []
        file = TextFile(self.path)
        lines = file.lines()
        # The first line that is not blank shows the format. The lines read for that are put back.
        first = ""
        peeked: list[str] = []
        while not first.strip() and (first := next(lines, "")):
            peeked.append(first)
        lines = chain(peeked, lines)
        if FIRST_LINE.match(first) is None:
            actions = parse_csv(lines, str(self.path), self.notes.append)
            counts = None
        else:
            counts = Counts()
            actions = parse_pitch(lines, str(self.path), counts)
        for number, action in enumerate(actions):
            if advance is not None and number % ADVANCE_EVERY == 0:
                advance(file.position())
            yield action
        if counts is not None and counts.hidden + counts.ignored:
            self.notes.append(
                f"{counts.hidden} trades with hidden orders and {counts.ignored} messages about "
                "trading status, auctions and the like change no book."
            )


def read_pitch(path: Path, counts: Counts | None = None) -> Iterator[Action]:
    """Read the actions in a PITCH file; `counts`, if given, is filled along the way."""
    return parse_pitch(TextFile(path).lines(), str(path), counts)


def read_csv(path: Path) -> Iterator[Action]:
    """Read the actions in a CSV table: see order_table.py."""
    return parse_csv(TextFile(path).lines(), str(path))
