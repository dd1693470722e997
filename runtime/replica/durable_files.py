"""Small files that are written atomically and survive a power failure.

A new name or a rename is durable only after an fsync of the directory, so each function here does
that before it returns.
"""

import os
from pathlib import Path


def sync_directory(directory: Path) -> None:
    """fsync a directory, which makes its names durable."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def create_directory(directory: Path) -> None:
    """Create a directory and its missing parents, durably. It may exist already."""
    missing = [path for path in (directory, *directory.parents) if not path.exists()]
    directory.mkdir(parents=True, exist_ok=True)
    for path in reversed(missing):
        sync_directory(path.parent)


def write_new(path: Path, content: bytes) -> bool:
    """Create a file with this content. False if the name exists; then nothing has changed."""
    temporary = path.with_name(f"{path.name}.{os.getpid()}.tmp")
    _write_synced(temporary, content)
    try:
        os.link(temporary, path)
    except FileExistsError:
        return False
    finally:
        temporary.unlink()
    sync_directory(path.parent)
    return True


def replace(path: Path, content: bytes) -> None:
    """Write a file atomically. It replaces an existing one."""
    temporary = path.with_name(f"{path.name}.{os.getpid()}.tmp")
    _write_synced(temporary, content)
    temporary.replace(path)
    sync_directory(path.parent)


def _write_synced(path: Path, content: bytes) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o644)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
    except OSError:
        path.unlink()
        raise


def file_stamp(path: Path) -> tuple[int, int, int]:
    """A value that changes whenever the file is written or replaced."""
    try:
        info = path.stat()
    except OSError:
        return 0, 0, 0
    return info.st_ino, info.st_size, info.st_mtime_ns
