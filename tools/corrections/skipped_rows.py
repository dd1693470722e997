"""Saves the rows that a bulk correction has left undone, in a file that `set --from` can read.

The file is created with the first such row, beside the operator's file if that is possible. Only its
owner can read it, and no existing file is replaced.
"""

import os
import re
import tempfile
from collections.abc import Collection, Iterator
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import TextIO

from attrs import define, field

from ...runtime.errors import OperatorError
from .row_files import RowFile, Written

OWN_SUFFIX = re.compile(r"\.skipped(-\d+)?$")
"""What this module adds to a file's name. If the operator's file is itself one of skipped rows, the
suffix is replaced rather than repeated."""


@define
class SkippedRows:
    """The file of skipped rows that one run writes."""

    source: RowFile
    count: int = field(default=0, init=False)
    path: Path | None = field(default=None, init=False)
    _file: TextIO | None = field(default=None, init=False)

    def add(self, number: int, written: Written, done: Collection[int]) -> None:
        """Write a row, whose cells at the positions `done` need no correction any more."""
        try:
            if self._file is None:
                self._file = self._create()
                self._file.write(self.source.excerpt_start())
            self._file.write(self.source.excerpt(written, done))
            self._file.flush()
        except OSError as error:
            raise OperatorError(
                f"Cannot save {self.source.where(number)}, which is skipped: {error.strerror}. "
                "Fix that, and run the command again."
            ) from None
        self.count += 1

    def close(self) -> None:
        """Close the file, if there is one."""
        if self._file is not None:
            self._file.close()

    def _create(self) -> TextIO:
        *preferred, last = _directories(self.source.path)
        for directory in preferred:
            with suppress(OSError):
                return self._create_in(directory)
        return self._create_in(last)

    def _create_in(self, directory: Path) -> TextIO:
        stem = OWN_SUFFIX.sub("", self.source.path.stem)
        suffix = "jsonl" if self.source.is_json else "csv"
        labels = ("skipped" if number == 1 else f"skipped-{number}" for number in count(1))
        paths = (directory / f"{stem}.{each}.{suffix}" for each in labels)
        path = next(each for each in paths if not os.path.lexists(each))
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        self.path = path
        return open(descriptor, "w", encoding=self.source.options.encoding, newline="")


def _directories(source: Path) -> Iterator[Path]:
    if source.is_file() and not source.is_symlink():  # Not /dev/stdin, for example.
        yield source.parent
    yield Path()
    yield Path(tempfile.gettempdir())
