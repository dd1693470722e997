"""Saves the rows that a bulk correction has left undone, and tells the operator how to go on.

Running the whole file again is no way to resume: it would refill a balance that was set and has been
spent since. So the rows that were not applied get a file, and those whose outcome is unknown another.
No existing file is replaced.
"""

import os
import re
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from itertools import count, groupby
from pathlib import Path
from typing import Any, Self

from attrs import frozen

from ..terminal.plurals import counted
from .bulk import BulkCorrection, Fate
from .row_files import RowFile

LISTED_MAX = 10
"""Ranges of rows that are named although a file has them."""
OWN_SUFFIX = re.compile(r"\.(rest|unknown)(-\d+)?$")
FIND_OUT = "leftfold sql \"select time, key, fields, status from commands where via = 'operator'\""


@frozen
class SavedRows:
    """Some rows of the operator's file."""

    numbers: list[int]
    path: Path | None
    """None if there are no rows, or if no directory would take them."""

    @classmethod
    def save(cls, bulk: BulkCorrection, fate: Fate, label: str) -> Self:
        """Write the rows with this fate beside their file, or else wherever that is possible."""
        if rows := bulk.rows_that_are(fate):
            content = bulk.file.excerpt(rows).encode()
            for directory in _directories(bulk.file.path):
                with suppress(OSError):
                    return cls([*rows], _create(directory, bulk.file, label, content))
        return cls([*rows], None)

    def to_dict(self) -> dict[str, Any] | None:
        """As plain values."""
        file = self.path and str(self.path)
        return {"file": file, "rows": self.numbers} if self.numbers else None

    def listed(self, source: RowFile) -> str:
        """As in "lines 2-5, 9 of lost.csv". Without a file, this is all that the operator gets."""
        ranges: list[str] = []
        for _, pairs in groupby(enumerate(self.numbers), lambda pair: pair[1] - pair[0]):
            first, *later = (number for _, number in pairs)
            ranges.append(f"{first}-{later[-1]}" if later else str(first))
        if self.path and len(ranges) > LISTED_MAX:
            ranges[LISTED_MAX:] = ["and others"]
        noun = ("row" if source.is_json else "line") + "s" * (len(self.numbers) > 1)
        return f"{noun} {', '.join(ranges)} of {source.path}"


@frozen
class Leftovers:
    """What a run has not certainly applied."""

    source: RowFile
    rest: SavedRows
    unknown: SavedRows

    @classmethod
    def save(cls, bulk: BulkCorrection) -> Self:
        """Write the files, if there are such rows."""
        rest = SavedRows.save(bulk, Fate.NOT_APPLIED, "rest")
        return cls(bulk.file, rest, SavedRows.save(bulk, Fate.UNKNOWN, "unknown"))

    def advice(self) -> Iterator[str]:
        """What to do next; nothing if every row was applied."""
        rest, unknown = self.rest, self.unknown
        rows = f"Not applied: {counted(len(rest.numbers), 'row')}."
        if rest.path:
            yield f"{rows} To resume, run this command with --from {rest.path}."
        elif rest.numbers:
            yield f"{rows} No file could be written, so copy {rest.listed(self.source)} to a new one."
        if unknown.numbers:
            saved = f", saved in {unknown.path}" if unknown.path else ""
            yield (
                f"Outcome unknown: {unknown.listed(self.source)}{saved}. Set only those that are "
                f"not OK in `{FIND_OUT}`."
            )
        if rest.numbers or unknown.numbers:
            yield (
                f"Do not repeat {self.source.path}: a value that clients have changed back would be "
                "set again."
            )


def _directories(source: Path) -> Iterator[Path]:
    if source.is_file() and not source.is_symlink():  # Not /dev/stdin, for example.
        yield source.parent
    yield Path()
    with suppress(OSError):
        yield Path(tempfile.gettempdir())


def _create(directory: Path, source: RowFile, label: str, content: bytes) -> Path:
    """Write a new file such as lost.rest.json, which only its owner can read. Raises OSError."""
    stem, suffix = OWN_SUFFIX.sub("", source.path.stem), "json" if source.is_json else "csv"
    labels = (label if number == 1 else f"{label}-{number}" for number in count(1))
    paths = (directory / f"{stem}.{each}.{suffix}" for each in labels)
    path = next(each for each in paths if not os.path.lexists(each))
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        with open(descriptor, "wb") as file:
            file.write(content)
    except OSError:
        path.unlink()  # A part of the rows would pass for all.
        raise
    return path
