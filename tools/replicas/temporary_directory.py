"""Temporary directories and files that are removed even if their owner is killed with -9.

The owner holds a lock on what it created for as long as it lives. Each directory has a *kind*,
which is part of its name. The next process to create a directory of the same kind removes all of
that kind that are unlocked, together with any shared memory that replicas left there. A directory
in which a replica is still running is left alone.
"""

import contextlib
import fcntl
import glob
import os
import shutil
import stat
import tempfile
from collections.abc import Callable, Generator
from pathlib import Path
from typing import BinaryIO

from ...runtime.errors import OperatorError
from ...runtime.replica.durable_files import PRIVATE_DIRECTORY, create_private
from ...runtime.replica.identity import IDENTITY_NAME, lock_directory
from ...runtime.replica.shared_memory import remove_leftovers

EXIT_TIMEOUT_S = 10.0
"""How long a killed replica may take to exit."""


def remove_abandoned(*kinds: str) -> None:
    """Remove the temporary directories of these kinds whose owners have died."""
    try:
        parent = Path(tempfile.gettempdir())
    except FileNotFoundError:  # A replica calls this too, and needs no such directory.
        return
    for kind in kinds:
        for leftover in parent.glob(f"{kind}-*"):
            _remove_if_abandoned(leftover)


@contextlib.contextmanager
def temporary_directory(kind: str) -> Generator[Path]:
    """A new temporary directory, removed with its content at the end of the block."""
    remove_abandoned(kind)
    path, lock = _create_locked(lambda: Path(tempfile.mkdtemp(prefix=f"{kind}-")))
    try:
        yield path
    finally:
        with contextlib.suppress(OperatorError):
            _remove_shared_memory(path, EXIT_TIMEOUT_S)
        shutil.rmtree(path)
        os.close(lock)


@contextlib.contextmanager
def sibling_directory(target: Path, kind: str, *, private: bool = True) -> Generator[Path]:
    """A new directory next to `target`, removed at the end of the block unless it was renamed. If
    it is `private`, only its owner may enter it."""
    target = target.absolute()
    remove_abandoned_siblings(target, kind)
    path, lock = _create_locked(
        lambda: _make_directory(target.with_name(f".{target.name}.{os.getpid()}.{kind}"), private)
    )
    try:
        yield path
    finally:
        shutil.rmtree(path, ignore_errors=True)
        os.close(lock)


def remove_abandoned_siblings(target: Path, kind: str) -> None:
    """Remove what `sibling_directory` made for owners that have died. `kind` may be a pattern."""
    for leftover in target.parent.glob(f".{glob.escape(target.name)}.[0-9]*.{kind}"):
        _remove_if_abandoned(leftover)


def sibling_file(target: Path) -> tuple[Path, BinaryIO]:
    """Create a private file next to `target`, to be renamed later. Raises OSError.

    Returns its path and the file, which is safe from cleanup while it is open.
    """
    for leftover in target.parent.glob(f"{glob.escape(target.name)}.[0-9]*.tmp"):
        _remove_file_if_abandoned(leftover)
    path = target.with_name(f"{target.name}.{os.getpid()}.tmp")
    while True:
        file = create_private(path)
        with contextlib.suppress(OSError):  # Without locks, nothing is cleaned up either.
            fcntl.flock(file, fcntl.LOCK_EX)
        with contextlib.suppress(FileNotFoundError):
            if os.path.samestat(os.fstat(file.fileno()), path.stat()):
                return path, file
        file.close()  # Another process removed it as abandoned before it was locked.


def _remove_file_if_abandoned(path: Path) -> None:
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:
        return
    with open(descriptor, "rb") as file, contextlib.suppress(OSError):
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        info = os.fstat(descriptor)
        if stat.S_ISREG(info.st_mode) and info.st_uid == os.geteuid():
            path.unlink()


def _make_directory(path: Path, private: bool) -> Path:
    path.mkdir(PRIVATE_DIRECTORY if private else 0o777)
    return path


def _create_locked(create: Callable[[], Path]) -> tuple[Path, int]:
    """Create a directory, and return it with the descriptor of its lock. Until it is locked,
    another process may remove it as abandoned, so this may take several attempts.
    """
    while True:
        path = create()
        lock = _try_lock(path)
        if lock is not None:
            return path, lock


def _try_lock(path: Path) -> int | None:
    """Lock one of our directories; None if another process holds the lock, or it is gone."""
    try:
        lock = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
    except OSError:
        return None
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        # The previous owner may have removed it meanwhile.
        if os.path.samestat(os.fstat(lock), path.stat()):
            return lock
    except OSError:
        pass
    os.close(lock)
    return None


def _remove_if_abandoned(path: Path) -> None:
    lock = _try_lock(path)
    if lock is None:
        return
    try:
        if os.fstat(lock).st_uid == os.geteuid():
            _remove_shared_memory(path, 0.0)
            shutil.rmtree(path, ignore_errors=True)
    except OperatorError:
        pass  # A replica in it is still running.
    finally:
        os.close(lock)


def _remove_shared_memory(path: Path, wait_s: float) -> None:
    """Remove the shared memory of replicas killed during startup.

    Raises OperatorError if one is still running.
    """
    for identity in path.rglob(IDENTITY_NAME):
        lock = lock_directory(identity.parent, wait_s)
        try:
            remove_leftovers(identity.parent)
        finally:
            os.close(lock)
