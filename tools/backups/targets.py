"""Where a single backup is written: a directory, a tar file, or a tar on stdout.

A directory or a tar file is private, and is read back from the disk before it counts as finished.
After a failure, whatever was written is removed.
"""

import contextlib
import os
import shutil
import sys
import tarfile
import time
from collections.abc import Generator, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, BinaryIO, Protocol

from attrs import define, field

from ...runtime.errors import OperatorError
from ...runtime.replica.durable_files import (
    PRIVATE_DIRECTORY,
    PRIVATE_FILE,
    contents_of,
    create_directory,
    create_private,
    sync_directory,
)
from ..replicas.temporary_directory import sibling_file
from .manifest import Manifest, verify, verify_bytes

STDOUT = "-"


class Target(Protocol):
    """Where a backup is written."""

    def add(self, path: str, size: int, chunks: Iterable[bytes]) -> None:
        """Write one file. It is durable once `finish` has returned."""
        ...

    def finish(self, manifest: Manifest) -> None:
        """Make everything durable, and verify it if it can be read back."""
        ...

    def remove(self) -> None:
        """Remove everything that was written."""
        ...


@contextmanager
def open_target(name: str) -> Generator[Target]:
    """Open the named target, and remove it on any failure."""
    target: Target
    if name == STDOUT:
        target = Tar(sys.stdout.buffer)
    elif name.endswith(".tar"):
        target = TarFile.create(Path(name))
    else:
        target = Directory.create(Path(name))
    try:
        yield target
    except BaseException as error:
        target.remove()
        if isinstance(error, OSError):
            raise OperatorError(
                f"Cannot write the backup to {name}: {_describe_error(error)}"
            ) from None
        raise


def _describe_error(error: OSError) -> str:
    if isinstance(error, BrokenPipeError):
        return "the reader closed the pipe before the backup was complete."
    return f"{error.strerror}. The unfinished backup was removed. Free space there, or name another target."


@define
class Directory:
    """A backup in a directory. Use `create` to make one."""

    path: Path
    created: bool
    """Whether `create` has made the directory, in which case `remove` deletes it too."""

    @classmethod
    def create(cls, path: Path) -> Directory:
        """Create the directory, or use an empty one. Raises OperatorError."""
        try:
            created = not path.exists()
            create_directory(path, private=True)
            if contents_of(path):
                raise OperatorError(f"{path} is not empty: name a target that does not exist yet.")
        except OSError as error:
            raise OperatorError(f"Cannot use {path}: {error.strerror}.") from None
        return cls(path, created)

    def add(self, path: str, size: int, chunks: Iterable[bytes]) -> None:
        """Write and sync one file."""
        target = self.path / path
        target.parent.mkdir(PRIVATE_DIRECTORY, exist_ok=True)
        with create_private(target) as file:
            for chunk in chunks:
                file.write(chunk)
            file.flush()
            os.fsync(file.fileno())
        assert target.stat().st_size == size

    def finish(self, manifest: Manifest) -> None:
        """Sync the directories, read everything back, and compare."""
        subdirectories = [entry for entry in contents_of(self.path) if entry.is_dir()]
        for directory in (*subdirectories, self.path):
            sync_directory(directory)
        for path in self.path.rglob("*"):
            if path.is_file():
                _evict_from_cache(path)
        verified = verify(self.path)
        assert verified == manifest

    def remove(self) -> None:
        """Leave the directory as it was found."""
        for entry in contents_of(self.path):
            if entry.is_dir():
                shutil.rmtree(entry)
            else:
                entry.unlink()
        if self.created:
            self.path.rmdir()


@define
class CountingStream:
    """A stream for tarfile that counts the bytes written, since a pipe has no `tell`."""

    file: BinaryIO
    written: int = 0

    def write(self, data: bytes) -> int:
        """Write all bytes."""
        self.file.write(data)
        self.written += len(data)
        return len(data)

    def tell(self) -> int:
        """How many bytes were written."""
        return self.written


@define
class Tar:
    """A backup as a tar in a stream."""

    file: BinaryIO
    archive: tarfile.TarFile = field(init=False)

    def __attrs_post_init__(self) -> None:
        counted: Any = CountingStream(self.file)
        self.archive = tarfile.TarFile(fileobj=counted, mode="w")

    def add(self, path: str, size: int, chunks: Iterable[bytes]) -> None:
        """Write one member."""
        info = tarfile.TarInfo(path)
        info.size, info.mtime, info.mode = size, int(time.time()), PRIVATE_FILE
        source: Any = ChunkReader(iter(chunks))
        self.archive.addfile(info, source)

    def finish(self, manifest: Manifest) -> None:
        """End the archive."""
        del manifest
        self.archive.close()
        self.file.flush()

    def remove(self) -> None:
        """Do nothing: sent bytes cannot be taken back, and are not a backup without a manifest."""


@define
class ChunkReader:
    """A file for tarfile that reads from an iterator."""

    chunks: Iterator[bytes]
    rest: bytes = b""

    def read(self, size: int) -> bytes:
        """Exactly `size` bytes, or what is left."""
        while len(self.rest) < size:
            chunk = next(self.chunks, None)
            if chunk is None:
                break
            self.rest += chunk
        data, self.rest = self.rest[:size], self.rest[size:]
        return data


@define
class TarFile:
    """A backup in a tar file, under a temporary name until it is complete. Use `create`."""

    path: Path
    temporary: Path
    tar: Tar

    @classmethod
    def create(cls, path: Path) -> TarFile:
        """Create the file. Raises OperatorError."""
        if path.exists():
            raise OperatorError(f"{path} exists already: name a target that does not exist yet.")
        try:
            temporary, file = sibling_file(path)
        except OSError as error:
            raise OperatorError(f"Cannot create {error.filename}: {error.strerror}.") from None
        return cls(path, temporary, Tar(file))

    def add(self, path: str, size: int, chunks: Iterable[bytes]) -> None:
        """Write one member."""
        self.tar.add(path, size, chunks)

    def finish(self, manifest: Manifest) -> None:
        """Sync, read back, compare, and rename."""
        self.tar.finish(manifest)
        os.fsync(self.tar.file.fileno())
        _evict_from_cache(self.temporary)
        members = {member.path: member for member in manifest.members}
        with tarfile.open(self.temporary, "r:") as archive:
            for info in archive:
                if info.name in members:
                    file: Any = archive.extractfile(info)
                    verify_bytes(file, f"{self.path}: {info.name}", members.pop(info.name))
        assert not members
        self.temporary.rename(self.path)
        # Kept open until now, because the next backup removes temporary files that are not open.
        self.tar.file.close()
        sync_directory(self.path.parent)

    def remove(self) -> None:
        """Remove the file."""
        with contextlib.suppress(OSError):
            self.tar.file.close()
        self.temporary.unlink(missing_ok=True)


def _evict_from_cache(path: Path) -> None:
    """Ask the kernel to drop the file from the page cache, so that the next read hits the disk."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
    finally:
        os.close(descriptor)
