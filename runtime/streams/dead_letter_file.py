"""The file in which importers store *dead letters*: messages that were consumed but not applied.

Each line is a JSON object with the message, its position and the reason. The cluster numbers the
dead letters of a source, and tracks how many are stored and how many were retried. The file is only
ever appended to. After a crash or a restore, some numbers are therefore written again, and the
later lines take precedence. Several sources, clusters and processes may share a file. Reading uses
constant memory.
"""

import asyncio
import base64
import fcntl
import os
from collections.abc import AsyncGenerator, Generator, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager
from math import inf
from pathlib import Path
from typing import BinaryIO

import msgspec
from attrs import frozen

from ..errors import OperatorError
from ..replica.durable_files import sync_directory

DEFAULT_PATH = Path("dead-letters.jsonl")
LOCK_POLL_S = 0.005


class Letter(msgspec.Struct, omit_defaults=True):
    """One dead letter, as a line of the file. It has neither `data` nor `base64` if the source had
    already lost the message."""

    source: str
    series: int
    """A number that distinguishes separate imports under the same name
    (actors/machine_state/streams.py)."""
    number: int
    position: str
    reason: str
    data: str | None = None
    base64: str | None = None

    @property
    def message(self) -> bytes | None:
        """The message's bytes."""
        if self.data is not None:
            return self.data.encode()
        return None if self.base64 is None else base64.b64decode(self.base64)

    def with_message(self, message: bytes | None) -> Letter:
        """Return this letter with a message. Text is kept as text, so that people can read and
        correct it."""
        try:
            return msgspec.structs.replace(self, data=None if message is None else message.decode())
        except UnicodeDecodeError:
            return msgspec.structs.replace(self, base64=base64.b64encode(message or b"").decode())


_decode = msgspec.json.Decoder(Letter).decode


@frozen
class DeadLetterFile:
    """A file of dead letters, which is created with the first one. Every failure is an
    OperatorError."""

    path: Path

    @asynccontextmanager
    async def locked(self) -> AsyncGenerator[BinaryIO]:
        """Open the file for `append`, and wait until no other process writes to it."""
        with self._errors():
            file = open(self.path, "a+b", opener=lambda path, flags: os.open(path, flags, 0o600))  # noqa: ASYNC230, SIM115
        with file:
            while not self._try_lock(file):
                await asyncio.sleep(LOCK_POLL_S)
            yield file

    def _try_lock(self, file: BinaryIO) -> bool:
        with self._errors():
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return False
        return True

    def append(self, file: BinaryIO, letters: Iterable[Letter]) -> None:
        """Append letters durably. If a crash has left the last line unfinished, end that line
        first."""
        with self._errors():
            size = file.seek(0, os.SEEK_END)
            is_torn = size > 0 and os.pread(file.fileno(), 1, size - 1) != b"\n"
            rest = msgspec.json.Encoder().encode_lines(letters)
            if is_torn:
                rest = b"\n" + rest
            while rest:
                rest = rest[os.write(file.fileno(), rest) :]
            os.fsync(file.fileno())
            if not size:
                sync_directory(self.path.absolute().parent)

    def letters(self, source: str, series: int, after: int, up_to: int) -> Iterator[Letter]:
        """Yield the stored letters with numbers after `after` and up to `up_to`, in order."""
        # A *run* is a stretch of lines with rising numbers, and replaces earlier lines from its
        # first number on. In 1 2 3 2 3 4, only the 1 of the first run counts. The first pass finds
        # each run's *cutoff*: the number from which a later run replaces it. Here that is [2, inf].
        cutoffs: list[float] = []
        previous = inf
        for letter in self._lines(source, series):
            if letter.number <= previous:  # A new run begins.
                cutoffs = [min(earlier, letter.number) for earlier in cutoffs]
                cutoffs.append(inf)
            previous = letter.number
        # The second pass yields the letters below their run's cutoff. A run that was appended after
        # the first pass gets the cutoff 0, and so is left out.
        remaining_cutoffs = iter(cutoffs)
        cutoff, previous = 0, inf
        for letter in self._lines(source, series):
            if letter.number <= previous:
                cutoff = next(remaining_cutoffs, 0)
            previous = letter.number
            if after < letter.number <= up_to and letter.number < cutoff:
                yield letter

    def _lines(self, source: str, series: int) -> Iterator[Letter]:
        """Yield the letters of one import. A line that does not decode is left out, so readers
        notice that its number is missing."""
        if not self.path.exists():
            return
        with self._errors(), self.path.open("rb") as file:
            for line in file:
                try:
                    letter = _decode(line)
                except msgspec.MsgspecError, ValueError:
                    continue
                if (letter.source, letter.series) == (source, series):
                    yield letter

    @contextmanager
    def _errors(self) -> Generator[None]:
        try:
            yield
        except OSError as error:
            raise OperatorError(
                f"Cannot use {self.path} for dead letters: {error.strerror}. Fix that, or name "
                "another file with --dead-letters. The cluster remembers those that are not stored yet."
            ) from None
