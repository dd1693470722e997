"""Keeps what a bulk correction has read in temporary files, so that memory does not grow with its file."""

import os
import pickle
import sqlite3
import tempfile
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import IO

import msgspec
from attrs import define, field

BUFFER_BYTES = 256 << 10


@define
class Spool:
    """Byte strings, which are all added first, and can then be read any number of times."""

    _file: IO[bytes] | None = field(default=None, init=False)
    _buffer: list[bytes] = field(factory=list[bytes], init=False)
    _buffer_bytes: int = field(default=0, init=False)

    def add(self, item: bytes) -> None:
        """Append an item. Raises OSError."""
        self._buffer.append(item)
        self._buffer_bytes += len(item)
        if self._buffer_bytes > BUFFER_BYTES:
            self._file = self._file or tempfile.TemporaryFile()  # noqa: SIM115 (see `close`)
            pickle.dump(self._buffer, self._file)
            self._buffer, self._buffer_bytes = [], 0

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(self._buffers())

    def _buffers(self) -> Iterator[list[bytes]]:
        if self._file is not None:
            end = self._file.seek(0, os.SEEK_END)
            self._file.seek(0)
            while self._file.tell() < end:
                yield pickle.load(self._file)
        yield self._buffer

    def close(self) -> None:
        """Delete the file."""
        if self._file is not None:
            self._file.close()


@define
class Places:
    """Finds the places (fields, or paths into fields) that a file sets twice in the same actor.

    Only their hashes are stored at first, in a temporary SQLite database. In most files no hash
    repeats, and the places themselves need not be compared.
    """

    _database: sqlite3.Connection = field(factory=lambda: sqlite3.connect(""), init=False)

    def __attrs_post_init__(self) -> None:
        self._database.execute("create table hashes (hash)")

    def add(self, places: Iterable[tuple[bytes, str]]) -> None:
        """Add places, each an actor's key and a place in that actor."""
        hashes = msgspec.json.encode([*map(hash, places)]).decode()
        self._database.execute("insert into hashes select value from json_each(?)", (hashes,))

    def repeated(
        self, places: Iterable[tuple[bytes, str, int]], count: int
    ) -> list[tuple[str, int, int]]:
        """Return up to `count` places that are given twice, each with its first and its last row.
        `places` yields all that were added, each with its row, and is read only if hashes
        repeat."""
        try:
            self._database.execute("create unique index each_once on hashes (hash)")
        except sqlite3.IntegrityError:
            return self._compare(places, count)
        return []

    def _compare(
        self, places: Iterable[tuple[bytes, str, int]], count: int
    ) -> list[tuple[str, int, int]]:
        self._database.execute("create table places (key, place, row)")
        self._database.executemany("insert into places values (?, ?, ?)", places)
        return self._database.execute(
            "select place, min(row), max(row) from places group by key, place "
            "having count(*) > 1 limit ?",
            (count,),
        ).fetchall()

    def close(self) -> None:
        """Delete the database."""
        self._database.close()
