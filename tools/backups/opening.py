"""Opens what an operator names as a backup or a log: a directory, a tar, stdin or a series.

A *series* is a folder or a bucket with many backups (series.py). A tar is unpacked into a scratch
directory, and only if it holds nothing but a backup's files.
"""

import io
import os
import re
import shutil
import sys
import tarfile
import tempfile
from collections.abc import Generator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, BinaryIO

from ...runtime.errors import OperatorError
from ..history.log_reader import History, open_history
from ..replicas.local_cluster import CLUSTER_NAME, Layout
from ..replicas.temporary_directory import temporary_directory
from .encryption import decrypt, is_encrypted
from .manifest import MEMBER, NAME, damaged, verify
from .restore_target import scratch_directory
from .series import StoredBackup, backups_among, by_history
from .stores import open_store

CHUNK_BYTES = 1 << 20
SCRATCH = "leftfold-log"
STDIN = "-"
COMPRESSORS = {"gzip": b"\x1f\x8b", "bzip2": b"BZh", "xz": b"\xfd7zXZ", "zstd": b"\x28\xb5\x2f\xfd"}
"""How the files of each program begin."""
ENCRYPTED_NAME = "backup.tar.age"
"""The only file in the directory of an encrypted backup."""


def logs_at(location: str) -> list[str]:
    """Return the logs at a location: the location itself, or the replicas' directories if it
    belongs to `leftfold up`."""
    if not os.path.exists(os.path.join(location, CLUSTER_NAME)):
        return [location]
    replicas = Layout.load(Path(location)).replicas.values()
    return [str(replica.directory) for replica in replicas if replica.directory.exists()]


@contextmanager
def open_log(
    location: str,
    key_files: Sequence[Path],
    stored: StoredBackup | None = None,
    reach: int | None = None,
) -> Generator[History]:
    """Yield the log in a replica's directory or in a backup. With `stored`, `location` is a series,
    and the log is that of this backup in it.

    `reach` is an entry that will be replayed. A replica may have it only among the older files that
    it keeps for debugging.
    """
    with temporary_directory(SCRATCH) as scratch:
        if stored is not None:
            location = str(open_store(location).get(stored.name, scratch))
        with unpacked(location, scratch, key_files) as (directory, name):
            # Verify only an unpacked tar against its manifest. A directory may be a replica's,
            # whose backup.json is a record of its scheduled backups. The log's own checksums still
            # apply.
            if directory != Path(location):
                verify(directory, name)
            yield open_history(directory, reach)


# A series


def is_series(location: str) -> bool:
    """Return whether a location is a bucket, or a folder with the backups of a series."""
    if "://" in location:
        return True
    try:
        return location != STDIN and bool(backups_among(os.listdir(location)))
    except OSError:
        return False


def list_series(location: str, cluster: str, history: str = "") -> dict[StoredBackup, int]:
    """Return the sizes of the backups whose cluster id and history id begin with these prefixes.
    The backups are grouped by history, oldest first.
    """
    sizes = open_store(location).sizes()
    backups = {
        stored: sizes[stored.name]
        for (_, id), group in by_history(backups_among(sizes, cluster)).items()
        if id.startswith(history)
        for stored in group
    }
    if not backups:
        given = [flag for flag, id in (("--cluster", cluster), ("--history", history)) if id]
        remedy = (
            f"leave out {' and '.join(given)} to list them all"
            if given
            else "name the target of `leftfold backup`"
        )
        raise OperatorError(f"{location} holds no such backup: {remedy}.")
    return backups


# Archives


@contextmanager
def unpacked(
    backup: str, directory: Path, key_files: Sequence[Path] = (), name: str = ""
) -> Generator[tuple[Path, str]]:
    """Yield the backup as a directory, and its name for messages. A tar is decrypted if need be,
    and unpacked on the file system of `directory`.
    """
    if backup != STDIN and os.path.isfile(encrypted := os.path.join(backup, ENCRYPTED_NAME)):
        backup = encrypted
    if backup != STDIN and Path(backup).is_dir():
        yield Path(backup), backup
        return
    name = name or ("stdin" if backup == STDIN else backup)
    try:
        with scratch_directory(directory, "unpacked") as scratch:
            with _open_tar(backup) as file:
                _refuse_compressed(file.peek(1), name)
                if is_encrypted(file.peek(1)):
                    # The file has no name, so a kill cannot leave behind plain text that was not
                    # authenticated.
                    with tempfile.TemporaryFile(dir=scratch) as plain:
                        decrypt(file, plain, name, key_files)
                        plain.seek(0)
                        _unpack(plain, name, scratch)
                else:
                    _unpack(file, name, scratch)
            yield scratch, name
    except OSError as error:
        parent = directory if directory.is_dir() else directory.absolute().parent
        raise OperatorError(f"Cannot unpack {name} in {parent}: {error.strerror}.") from None


@contextmanager
def _open_tar(backup: str) -> Generator[io.BufferedReader[Any]]:
    if backup == STDIN:
        stdin: Any = sys.stdin.buffer
        yield stdin if isinstance(stdin, io.BufferedReader) else io.BufferedReader(stdin)
        return
    try:
        file = io.BufferedReader(io.FileIO(backup))
    except OSError as error:
        raise OperatorError(
            f"Cannot read {backup}: {error.strerror}. Name what `leftfold backup` wrote."
        ) from None
    with file:
        yield file


def _refuse_compressed(start: bytes, name: str) -> None:
    """Raise OperatorError if a file begins like a compressed one. A backup that was compressed
    afterwards is intact, and must not be reported as damaged.
    """
    for program, magic in COMPRESSORS.items():
        if start.startswith(magic):
            raise OperatorError(
                f"{name} is compressed. Restore it with: "
                f"{program} -dc FILE | leftfold restore - DIRECTORY"
            )


def _unpack(file: BinaryIO, name: str, directory: Path) -> None:
    """Write the files of a tar to a directory. Refuse a tar that holds anything but a backup."""
    offset = 0
    try:
        with tarfile.open(fileobj=file, mode="r|") as archive:
            for info in archive:
                offset = info.offset
                if info.isdir():
                    raise OperatorError(
                        f"{name} was not written by `leftfold backup`. If it is an archive of a "
                        f"backup, unpack it with tar, and restore the directory that holds {NAME}."
                    )
                if not info.isfile() or MEMBER.fullmatch(info.name) is None:
                    raise damaged(
                        name,
                        offset,
                        f"it contains {info.name!r}, which does not belong in a backup",
                    )
                target = directory / info.name
                target.parent.mkdir(exist_ok=True)
                if target.exists():
                    raise damaged(name, offset, f"{info.name} is there twice")
                source: Any = archive.extractfile(info)
                with target.open("xb") as out:
                    shutil.copyfileobj(source, out, CHUNK_BYTES)
                offset += info.size
    except (tarfile.TarError, EOFError, ValueError) as error:
        reason = re.sub(r"\s+", " ", str(error)) or type(error).__name__
        raise damaged(name, offset, f"it is not a complete tar file ({reason})") from None
