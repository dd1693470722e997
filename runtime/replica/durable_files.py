"""Small files that are written atomically and survive a power failure.

A new name or a rename is durable only after an fsync of the directory, so each function here does
that before it returns.
"""

import errno
import os
from pathlib import Path
from typing import BinaryIO

PRIVATE_DIRECTORY, PRIVATE_FILE = 0o700, 0o600
NO_SPACE = (errno.ENOSPC, errno.EDQUOT)
NOT_SUPPORTED = (errno.EPERM, errno.EOPNOTSUPP, errno.ENOSYS)


class NoHardLinks(OSError):
    """The file system has no hard links."""


def sync_directory(directory: Path) -> None:
    """fsync a directory, which makes its names durable."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def create_directory(directory: Path, *, private: bool = False) -> None:
    """Create a directory and its missing parents, durably. If it is `private`, only its owner may
    enter it. One that exists already keeps its permissions."""
    missing = [path for path in (directory, *directory.parents) if not path.exists()]
    directory.mkdir(PRIVATE_DIRECTORY if private else 0o777, parents=True, exist_ok=True)
    for path in reversed(missing):
        sync_directory(path.parent)


def contents_of(directory: Path) -> list[Path]:
    """Return what a directory holds, apart from the `lost+found` that every new ext4 volume has."""
    return [path for path in directory.iterdir() if path.name != "lost+found"]


def open_private(path: str, flags: int) -> int:
    """Open a file, as an `opener` for `open`. If the file is new, only its owner may read it."""
    return os.open(path, flags, PRIVATE_FILE)


def create_private(path: Path) -> BinaryIO:
    """Create a file that only its owner may read, and open it for writing. It is not synced."""
    return open(path, "xb", opener=open_private)


def write_new(path: Path, content: bytes) -> bool:
    """Create a file with this content. Return False, and change nothing, if the name exists.

    The file gets its name by a hard link, which unlike a rename never replaces an existing file.
    """
    temporary = path.with_name(f"{path.name}.{os.getpid()}.tmp")
    _write_synced(temporary, content)
    try:
        os.link(temporary, path)
    except FileExistsError:
        return False
    except OSError as error:
        # Permissions cannot be the cause, since the file is our own.
        if error.errno in NOT_SUPPORTED:
            raise NoHardLinks(error.errno, "its file system has no hard links") from error
        raise
    finally:
        temporary.unlink()
    sync_directory(path.parent)
    return True


def replace(path: Path, content: bytes, *, mode: int = 0o644) -> None:
    """Write a file atomically. It replaces an existing one."""
    temporary = path.with_name(f"{path.name}.{os.getpid()}.tmp")
    _write_synced(temporary, content, mode)
    temporary.replace(path)
    sync_directory(path.parent)


def _write_synced(path: Path, content: bytes, mode: int = 0o644) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, mode)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
    except OSError:
        path.unlink()
        raise


def file_stamp(path: Path) -> tuple[int, int, int]:
    """Return a value that changes whenever the file is written or replaced, or gets other
    permissions.

    The modification time would not do: tools preserve it, and `chown` leaves it alone.
    """
    try:
        info = path.stat()
    except OSError:
        return 0, 0, 0
    return info.st_ino, info.st_size, info.st_ctime_ns


def has_lost_name(file: int, path: Path) -> bool:
    """Return whether `path` no longer leads to the file that was opened under it."""
    try:
        return not os.path.samestat(os.stat(path), os.fstat(file))
    except OSError as error:  # The journal judges other errors of the disk.
        return isinstance(error, FileNotFoundError | NotADirectoryError)
