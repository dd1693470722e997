"""A simulated disk: real files, of which only what has been synced survives a power cut.

It remembers how to undo each write, rename and removal until its sync. A power cut then loses all of
them, none, or single sectors. The journal's C writer needs the real system calls, so on this disk
Python writes every batch.
"""

import errno
import os
from pathlib import Path

from leftfold.runtime.journal.records import BLOCK_BYTES, SECTOR_BYTES
from leftfold.runtime.journal.segments import Disk

from . import bad_blocks
from .loop import US

BLOCKS = 1 << 20


class Interrupted(BaseException):
    """The replica ends in the middle of a step."""


class SimulatedDisk:
    def __init__(self, rng, reached, limbo):
        self.rng, self.reached, self.limbo = rng, reached, limbo
        self.sync_ns = 300 * US
        self.synced_ns = 0
        """The total duration of all syncs."""
        self.is_nearly_full = False
        self.is_full = False
        """Whether no file can grow."""
        self.snapshot_room = None
        """If set, a function for the bytes that are left. Only snapshots are held to it."""
        self.calls_left = None
        """If set, Interrupted is raised in place of the system call after this many."""
        self.on_sync = lambda file: None
        """Called with the descriptor of each synced file, or with None for a directory."""
        self._files = {}
        """By inode: a descriptor without O_DIRECT, and (offset, old bytes) of its unsynced writes."""
        self._names = {}
        """By the inode of a directory: the renames that would undo its unsynced changes."""
        self._removed = 0
        self.calls = Disk(
            self._write, self._sync, self._sync_all, self._allocate, self._unlink, self._rename,
            self._statvfs, bad_blocks.preadv,
        )  # fmt: skip

    def cut_power(self):
        """Lose what has not been synced, or a part of it."""
        for file, writes in self._files.values():
            share, lost = self.rng.choice((0, 0.5, 1)), {}
            if writes and share:
                self.reached["lost write" if share == 1 else "torn write"] += 1
            for offset, old in reversed(writes):
                end = offset + len(old)
                for sector in range(offset - offset % SECTOR_BYTES, end, SECTOR_BYTES):
                    if lost.setdefault(sector, self.rng.random() < share):
                        start = max(sector, offset)
                        os.pwrite(file, old[start - offset : sector + SECTOR_BYTES - offset], start)
        for renames in self._names.values():
            for new, old in reversed(renames[self.rng.randrange(len(renames) + 1) :]):
                if new.exists():
                    new.rename(old)
        self.close()

    def close(self):
        for file, _ in self._files.values():
            os.close(file)
        self._files, self._names = {}, {}

    def _begin_call(self):
        if self.calls_left is not None:
            self.calls_left -= 1
            if self.calls_left < 0:
                self.calls_left = None
                raise Interrupted

    def _require_room(self, stat, end):
        if self.is_full and end > stat.st_size:
            self.reached["write to a full disk"] += 1
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def _write(self, file, parts, offset):
        self._begin_call()
        data, stat = b"".join(parts), os.fstat(file)
        self._require_room(stat, offset + len(data))
        is_beyond_room = self.snapshot_room and len(data) > self.snapshot_room()
        if is_beyond_room and ".lfs" in os.readlink(f"/proc/self/fd/{file}"):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        if stat.st_ino not in self._files:
            self._files[stat.st_ino] = os.open(f"/proc/self/fd/{file}", os.O_RDWR), []
        own, writes = self._files[stat.st_ino]
        writes.append((offset, os.pread(own, len(data), offset).ljust(len(data), b"\0")))
        return os.pwrite(own, data, offset)

    def _sync(self, file):
        self._begin_call()
        self.synced_ns += self.sync_ns
        if opened := self._files.get(os.fstat(file).st_ino):
            opened[1].clear()
        self.on_sync(file)

    def _sync_all(self, file):
        self._sync(file)
        for kept, _ in self._names.pop(os.fstat(file).st_ino, ()):
            if kept.parent == self.limbo:
                self._forget(kept)
        self.on_sync(None)

    def _allocate(self, file, offset, size):
        self._begin_call()
        stat = os.fstat(file)
        self._require_room(stat, offset + size)
        os.ftruncate(file, max(stat.st_size, offset + size))

    def _unlink(self, path):
        self._removed += 1
        self._rename(path, self.limbo / str(self._removed))

    def _rename(self, old, new):
        self._begin_call()
        os.rename(old, new)
        self._names.setdefault(os.stat(Path(old).parent).st_ino, []).append((Path(new), Path(old)))

    def _forget(self, path):
        if opened := self._files.pop(path.stat().st_ino, None):
            os.close(opened[0])
        path.unlink()

    def _statvfs(self, path):
        free = 0 if self.is_full else 16 if self.is_nearly_full else BLOCKS
        if self.snapshot_room:
            free = max(0, self.snapshot_room()) // BLOCK_BYTES
        return os.statvfs_result((BLOCK_BYTES, BLOCK_BYTES, BLOCKS, free, free, 0, 0, 0, 0, 255))
