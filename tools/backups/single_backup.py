"""Turns a folder that holds a single backup into a series, when a second backup is written there.

A *series* is a set of tar files with systematic names (series.py). The first backup is stored in
the series and read back before any of its files is removed. So the folder can be restored at every
moment.
"""

import contextlib
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

from ...runtime.errors import OperatorError
from ...runtime.replica.durable_files import sync_directory
from ..history.log_reader import open_history
from ..history.moment import NS_PER_S, time_ns_of
from .histories import lineage_of
from .manifest import BLOCK_BYTES, NAME, Manifest, read_manifest, verify
from .series import StoredBackup
from .stores import Store
from .targets import open_target


def holds_backup_of(folder: Path, cluster_id: str) -> bool:
    """Tell whether a folder is a finished, unencrypted backup of this cluster."""
    try:
        return read_manifest(folder, str(folder)).cluster_id == cluster_id
    except OperatorError:
        return False


def start_series(folder: Path, store: Store, scratch: Path) -> None:
    """Pack the folder's backup into a tar, and store it as the first backup of the series `store`.
    Raises OperatorError.
    """
    manifest = verify(folder)
    name = _as_stored(folder, manifest).name
    paths = [member.path for member in manifest.members]
    with open_target(str(scratch / name)) as tar:
        for path in (*paths, NAME):
            tar.add(path, (folder / path).stat().st_size, _chunks(folder / path))
        tar.finish(manifest)
    store.put(scratch / name, name)
    try:
        for path in (NAME, *paths):  # Without its manifest, the rest is no backup.
            (folder / path).unlink()
        for subfolder in {(folder / path).parent for path in paths} - {folder}:
            with contextlib.suppress(OSError):  # Someone has put other files there.
                subfolder.rmdir()
        sync_directory(folder)
    except OSError as error:
        raise OperatorError(
            f"Cannot remove {error.filename}, which is now in {name}: {error.strerror}."
        ) from None


def _as_stored(folder: Path, manifest: Manifest) -> StoredBackup:
    history = open_history(folder)
    # Round up, because backup names truncate to milliseconds.
    begins_s = time_ns_of(history, manifest.first) / NS_PER_S + 0.001
    return StoredBackup(
        taken=datetime.fromtimestamp(manifest.created_ns / NS_PER_S, UTC),
        begins=datetime.fromtimestamp(begins_s, UTC),
        last=manifest.last,
        cluster=manifest.cluster_id,
        replica=manifest.replica_id,
        history=lineage_of(history).history,
    )


def _chunks(path: Path) -> Iterator[bytes]:
    with path.open("rb") as file:
        while chunk := file.read(BLOCK_BYTES):
            yield chunk
