"""The directory that a restore fills. It holds a replica only once the restore is complete.

A new directory is written under another name, and then renamed. An existing directory is never
replaced, since it may be a mounted volume, a link, or the property of the service's user. It is
filled from a scratch directory inside it, and gets its identity file last, since that file marks a
directory as a replica's.
"""

import os
from collections.abc import Generator
from contextlib import contextmanager
from fnmatch import fnmatch
from pathlib import Path

from ...runtime.errors import OperatorError
from ...runtime.replica.durable_files import (
    PRIVATE_DIRECTORY,
    PRIVATE_FILE,
    contents_of,
    create_directory,
    sync_directory,
)
from ...runtime.replica.identity import IDENTITY_NAME
from ..replicas.temporary_directory import remove_abandoned_siblings, sibling_directory

SCRATCH = "leftfold-restore"
"""Part of the names of scratch directories inside the target."""


def require_empty(directory: Path) -> None:
    """Raise OperatorError if the directory holds anything but what a killed restore has left."""
    try:
        if directory.is_dir():
            remove_abandoned_siblings(directory / SCRATCH, "*")
        if directory.exists() and (not directory.is_dir() or contents_of(directory)):
            raise _not_empty(directory)
    except OSError as error:
        raise OperatorError(f"Cannot use {directory}: {error.strerror}.") from None


@contextmanager
def scratch_directory(directory: Path, kind: str) -> Generator[Path]:
    """A temporary directory on the file system that `directory` is or will be on. Raises OSError."""
    neighbor = directory / SCRATCH if directory.is_dir() else directory
    create_directory(neighbor.absolute().parent)
    with sibling_directory(neighbor, kind) as scratch:
        yield scratch


def move_into_place(staging: Path, directory: Path) -> None:
    """Move the restored replica from `staging` to `directory`. Raises OSError or OperatorError."""
    if not directory.exists():
        staging.rename(directory)
        sync_directory(directory.parent)
        return
    if not all(fnmatch(path.name, f".{SCRATCH}.*") for path in contents_of(directory)):
        raise _not_empty(directory)
    _hand_over(staging, directory.stat())
    for path in contents_of(staging):
        if path.name != IDENTITY_NAME:
            path.rename(directory / path.name)
    sync_directory(directory)
    (staging / IDENTITY_NAME).rename(directory / IDENTITY_NAME)
    sync_directory(directory)


def _hand_over(staging: Path, target: os.stat_result) -> None:
    """Make the files private, since the target directory may not be. If this runs as root, also
    give them to the target's owner.
    """
    for path in staging.rglob("*"):
        path.chmod(PRIVATE_DIRECTORY if path.is_dir() else PRIVATE_FILE)
        if os.geteuid() == 0 and path.stat().st_uid != target.st_uid:
            os.lchown(path, target.st_uid, target.st_gid)


def _not_empty(directory: Path) -> OperatorError:
    return OperatorError(f"{directory} is not empty: name a directory that does not exist yet.")
