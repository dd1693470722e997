"""Receives a snapshot from the leader, in chunks, and writes it to a temporary file.

The journal's main loop writes and syncs each chunk before it reports the chunk as durable. After
the last chunk, the snapshot writer's thread checks the file and adds it to the store
(snapshot_writer.py). If a write fails, the replica continues: it reports the snapshot as damaged,
and the leader sends it again. After a restart of this process, the leader starts with the first
chunk again.
"""

import contextlib
import os
from pathlib import Path

from attrs import define, field

from ..protocol.transfer_slots import StoreChunk
from .segments import Disk
from .snapshot_store import SnapshotStore


@define(eq=False)
class SnapshotReceiver:
    """Receives at most one file at a time."""

    store: SnapshotStore
    disk: Disk
    index: int = field(default=0, init=False)
    """The index of the snapshot that is being received, or 0."""
    _file: int = field(default=-1, init=False)
    _path: Path = field(default=Path(), init=False)
    _next: int = field(default=0, init=False)
    """The offset that the next chunk must have."""

    def take(self, chunk: StoreChunk) -> str:
        """Write one chunk. Return the reason for a failure, or an empty string.

        After a failure, the remaining chunks of the file are ignored.
        """
        try:
            if chunk.offset == 0:
                self._begin(chunk.index)
            if chunk.index != self.index or chunk.offset != self._next:
                return ""
            written, data = 0, memoryview(chunk.data)
            while written < len(data):
                written += self.disk.write(self._file, [data[written:]], chunk.offset + written)
            self._next += written
        except OSError as error:
            self.abandon()
            return f"cannot write {self._path}: {error.strerror}"
        return ""

    def sync(self) -> str:
        """Make the written chunks durable. Return the reason for a failure, or an empty string."""
        if self._file < 0:
            return ""
        try:
            self.disk.sync(self._file)
        except OSError as error:
            self.abandon()
            return f"cannot sync {self._path}: {error.strerror}"
        return ""

    def finished(self, chunk: StoreChunk) -> Path | None:
        """Return the file if it is complete, else None. Call this after the last chunk was synced.

        The caller must then remove the file.
        """
        if self._file < 0 or chunk.index != self.index or self._next != chunk.size:
            return None
        os.close(self._file)
        self._file = -1
        return self._path

    def abandon(self) -> None:
        """Remove the file, and ignore its remaining chunks."""
        if self._file >= 0:
            os.close(self._file)
            self._file = -1
            with contextlib.suppress(OSError):
                self.disk.unlink(self._path)
        self.index, self._next = 0, -1

    def abandon_if_obsolete(self) -> None:
        """Remove what is left of an interrupted transfer, if this replica now has a snapshot that
        is at least as new."""
        newest = self.store.newest
        if newest is not None and 0 < self.index <= newest.index:
            self.abandon()

    def _begin(self, index: int) -> None:
        self.abandon()
        self._path = self.store.received_path(index)
        flags = os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC
        self._file = os.open(self._path, flags, 0o644)
        self.index, self._next = index, 0
