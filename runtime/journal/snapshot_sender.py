"""Reads the chunks of the snapshots that this replica sends to its peers.

Newer snapshots may replace a file while it travels over a slow link. A transfer that started over
each time might never end, so the file stays open until its last chunk has been read.

The file is closed sooner if the log no longer continues from that snapshot. Consensus discards that
part of the log when the peer is silent, the disk is full or old data must be forgotten, and the
file goes with it.
"""

import os
from io import FileIO

from attrs import define, field, frozen

from ..protocol.transfer_slots import ReadChunk
from .snapshot_store import SnapshotStore, StoredSnapshot


@frozen
class Transfer:
    """A snapshot and its open file, which may have been removed from the directory."""

    snapshot: StoredSnapshot
    file: FileIO


@define(eq=False)
class SnapshotSender:
    """Holds at most one open file for each peer."""

    store: SnapshotStore
    _transfers: dict[int, Transfer] = field(factory=dict[int, Transfer], init=False)

    def read(self, request: ReadChunk) -> bytes:
        """Return the requested bytes, or none if the snapshot can no longer be read."""
        try:
            self._open_if_kept(request)
            transfer = self._transfers.get(request.peer)
            if transfer is None or transfer.snapshot.index != request.index:
                return b""
            chunk = os.pread(transfer.file.fileno(), request.bytes_max, request.offset)
        except OSError:
            return b""
        if request.offset + len(chunk) >= transfer.snapshot.file_bytes:
            self._end(request.peer)
        return chunk

    def release_before(self, first: int) -> None:
        """Close the snapshots that a log which begins at `first` does not continue."""
        for peer, transfer in list(self._transfers.items()):
            if transfer.snapshot.index + 1 < first:
                self._end(peer)

    def close(self) -> None:
        """Close all files."""
        for peer in list(self._transfers):
            self._end(peer)

    def _open_if_kept(self, request: ReadChunk) -> None:
        """Open the requested snapshot's file, if the store still has it.

        It is opened anew for each chunk, because a repair may have replaced the file under the same
        index.
        """
        for snapshot in self.store.kept:
            if snapshot.index == request.index:
                self._end(request.peer)
                self._transfers[request.peer] = Transfer(snapshot, FileIO(snapshot.path))

    def _end(self, peer: int) -> None:
        if transfer := self._transfers.pop(peer, None):
            transfer.file.close()
