"""The directory of a replica's snapshots, `snapshots/snapshot-<index>.lfs`.

A snapshot is first written under a temporary name. `admit` reads it from disk, checks all of it,
renames it and syncs the directory. Only then is the snapshot valid, and only then does `admit`
remove the snapshots that are older than the two newest. After a crash at any step, the previous
snapshot is still there.

Recovery uses the newest intact snapshot. If a newer one is damaged, it is renamed to `….damaged`
and the operator is warned. The log is kept from the older of the two newest snapshots
(`keep_from`), so a damaged snapshot costs only a longer replay. If a snapshot belongs to another
replica or has a newer format, the replica refuses to start, and the operator must find out how it
got there.

An *interim* snapshot only shortens the next start. It does not count among the two newest, so it
lets no log be deleted, and it is not kept in the history for the tools (kept_history.py). The next
interim snapshot replaces it. Nothing on disk marks it: after a start it counts as a regular one,
like the snapshot of a clean stop. It also becomes a regular snapshot if the disk has no room for a
further snapshot.

`admit` and `promote_interim` may run in another thread, one call at a time: they replace the tuple
`kept` and never mutate it. The format is in runtime/protocol/snapshot_file.py, and the data is
received by snapshot_writer.py and snapshot_receiver.py.
"""

import contextlib
import os
import re
from collections.abc import Callable, Generator, Sequence
from functools import partial
from pathlib import Path

from attrs import define, evolve, field, frozen

from ..errors import CorruptSnapshot, OperatorError, SnapshotFailed
from ..protocol.snapshot_file import (
    Owner,
    SnapshotHeader,
    check,
    check_crcs,
    read_header,
    read_trailer,
    resealed,
)
from ..replica.durable_files import create_directory
from .segments import Disk

SNAPSHOTS_KEPT = 2
"""The number of snapshots to keep. If the newest is damaged, the one before it is used."""

_NAME = re.compile(r"snapshot-(\d{20})\.lfs")
_TEMPORARY, _DAMAGED = ".tmp", ".damaged"
_INCOMING, _ADOPTED = ".incoming.tmp", ".adopted.tmp"


def snapshot_name(index: int) -> str:
    """Return the file name of the snapshot of an index."""
    return f"snapshot-{index:020d}.lfs"


def list_snapshots(directory: Path) -> list[tuple[int, Path]]:
    """Return (index, path) of the snapshots in a directory, oldest first. No file is read."""
    named = ((_NAME.fullmatch(path.name), path) for path in directory.iterdir())
    return sorted((int(name[1]), path) for name, path in named if name is not None)


@frozen
class StoredSnapshot:
    """A valid snapshot."""

    header: SnapshotHeader
    path: Path
    file_bytes: int
    content_bytes: int
    is_interim: bool = False

    @property
    def index(self) -> int:
        """The index of the last entry that the snapshot includes."""
        return self.header.index


@define(eq=False)
class SnapshotStore:
    """The directory of snapshots; see the module docstring."""

    directory: Path
    owner: Owner
    disk: Disk
    kept: tuple[StoredSnapshot, ...] = ()
    """The valid snapshots, oldest first."""
    warnings: list[str] = field(factory=list[str])
    """Warnings about damaged snapshots found at startup."""
    pause: Callable[[], None] | None = None
    """Called after each chunk that is checked."""
    before_removal: Callable[[Sequence[Path]], None] = lambda files: None
    """Called with the snapshots or the segments that newer snapshots have made obsolete."""

    @classmethod
    def open(cls, directory: Path, owner: Owner, *, disk: Disk | None = None) -> SnapshotStore:
        """Open or create the store. This checks all CRCs of the two newest snapshots.

        Raises OperatorError (ForeignSnapshot, NewerFormat, or if a file cannot be read).
        """
        store = cls(directory, owner, disk or Disk())
        try:
            create_directory(directory, private=True)
            candidates = store._tidy()
            store._find(candidates)
        except OSError as error:
            raise OperatorError(
                f"Cannot use the snapshots in {directory}: {error.strerror} "
                f"({error.filename or 'reading'}). "
                "This user must be able to read and write them, and the disk must work."
            ) from error
        return store

    @property
    def newest(self) -> SnapshotHeader | None:
        """The snapshot that recovery starts from."""
        return self.kept[-1].header if self.kept else None

    @property
    def regular(self) -> list[StoredSnapshot]:
        """The snapshots that are not interim ones, oldest first."""
        return [snapshot for snapshot in self.kept if not snapshot.is_interim]

    @property
    def keep_from(self) -> int:
        """The first entry after the older of the two newest regular snapshots, or 0 if there are
        not two."""
        regular = self.regular
        return regular[-SNAPSHOTS_KEPT].index + 1 if len(regular) >= SNAPSHOTS_KEPT else 0

    @property
    def file_bytes(self) -> int:
        """The size of the snapshots on disk."""
        return sum(snapshot.file_bytes for snapshot in self.kept)

    def path_of(self, index: int) -> Path:
        """Return the file of the valid snapshot of `index`."""
        (path,) = (snapshot.path for snapshot in self.kept if snapshot.index == index)
        return path

    def temporary_path(self, index: int) -> Path:
        """Return the temporary file of this replica's own snapshot of `index`."""
        return self.directory / (snapshot_name(index) + _TEMPORARY)

    def received_path(self, index: int) -> Path:
        """Return the temporary file for the chunks of another replica's snapshot."""
        return self.directory / (snapshot_name(index) + _INCOMING)

    def adopt(self, path: Path, index: int) -> StoredSnapshot:
        """Add another replica's snapshot, which is complete in the file `path`, to the store.

        It is written again with this replica's header, and then `admit` checks it. `path` is
        removed in any case. Raises SnapshotFailed if the snapshot is not added.
        """
        temporary = self.directory / (snapshot_name(index) + _ADOPTED)
        try:
            header = read_header(path)
            if (header.cluster_id, header.index) != (self.owner.cluster_id, index):
                raise SnapshotFailed(f"{path} belongs to another cluster or another index")
            with as_snapshot_failure("write", temporary), temporary.open("wb") as file:
                for piece in resealed(path, self.owner, header.replica_id):
                    file.write(piece)
                file.flush()
                self.disk.sync(file.fileno())
            return self.admit(index, temporary)
        except CorruptSnapshot as damage:
            raise SnapshotFailed(
                f"the received file is damaged at offset {damage.offset}: {damage.why}"
            ) from None
        except OperatorError as error:
            raise SnapshotFailed(f"the received file cannot be read ({error})") from None
        finally:
            for name in (path, temporary):
                with contextlib.suppress(OSError):
                    self.disk.unlink(name)

    def admit(
        self, index: int, temporary: Path | None = None, *, is_interim: bool = False
    ) -> StoredSnapshot:
        """Check the snapshot of `index` and add it to the store.

        It must be complete and synced under its temporary name. Raises SnapshotFailed if it is not
        added; then the caller calls `discard` to remove the temporary file.
        """
        temporary = temporary or self.temporary_path(index)
        path = self.directory / snapshot_name(index)
        try:
            admitted = self._examine(temporary, index, path, partial(check, pause=self.pause))
        except CorruptSnapshot as damage:
            raise SnapshotFailed(
                f"{damage.file} was read back and is damaged at offset {damage.offset}: "
                f"{damage.why}"
            ) from None
        except OperatorError as error:
            raise SnapshotFailed(f"it cannot be read back ({error})") from None
        with as_snapshot_failure("name", path):
            self.disk.rename_file(temporary, path)
            self._sync_directory()
        # A snapshot that replaces a regular one of the same index stays regular.
        if is_interim and all(snapshot.index != index for snapshot in self.regular):
            admitted = evolve(admitted, is_interim=True)
        others = [snapshot for snapshot in self.kept if snapshot.index != index]
        self.kept = tuple(sorted([*others, admitted], key=lambda snapshot: snapshot.index))
        self._remove_old()
        return admitted

    def promote_interim(self) -> None:
        """Count the interim snapshot as a regular one, so that only two remain."""
        self.kept = tuple(evolve(snapshot, is_interim=False) for snapshot in self.kept)
        self._remove_old()

    def discard(self, index: int) -> None:
        """Remove the temporary file of a snapshot that has failed."""
        with contextlib.suppress(OSError):
            self.disk.unlink(self.temporary_path(index))

    # Internals

    def _tidy(self) -> list[tuple[int, Path]]:
        """Remove temporary files of an earlier process. Return the snapshots, newest first."""
        for path in sorted(self.directory.glob(f"*{_TEMPORARY}")):
            self.disk.unlink(path)
        self._sync_directory()  # An earlier process may have died between a rename and its sync.
        return list_snapshots(self.directory)[::-1]

    def _find(self, candidates: list[tuple[int, Path]]) -> None:
        """Find the valid snapshots.

        The two newest are read completely, because the log before them may be removed. Their CRCs
        suffice, since `admit` has checked their content. Of older ones, only header and trailer are
        read.
        """
        kept: list[StoredSnapshot] = []
        damaged: list[CorruptSnapshot] = []
        for index, path in candidates:
            verify = check_crcs if len(kept) < SNAPSHOTS_KEPT else read_header
            try:
                kept.insert(0, self._examine(path, index, path, verify))
            except CorruptSnapshot as damage:
                damaged.append(damage)
                self.disk.rename_file(path, path.with_name(path.name + _DAMAGED))
                self._sync_directory()
        self.kept = tuple(kept)
        fallback = (
            f"the snapshot of entry {kept[-1].index}" if kept else "the log from its beginning"
        )
        for damage in damaged:
            # The fallback matters only if the damaged snapshot was newer than all valid ones.
            instead = f"; {fallback} is used" if damage.file.name > self._newest_name() else ""
            self.warnings.append(
                f"A snapshot is damaged: {damage.file} at offset {damage.offset}: {damage.why}. "
                f"It was renamed to {damage.file.name}{_DAMAGED}{instead}."
            )

    def _newest_name(self) -> str:
        return self.kept[-1].path.name if self.kept else ""

    def _examine(
        self, path: Path, index: int, final_path: Path, verify: Callable[[Path], object]
    ) -> StoredSnapshot:
        """Check the file at `path`, and describe it as it will be under the path `final_path`.

        `verify` checks the content, as thoroughly as the caller needs.
        """
        header = read_header(path)
        header.refuse_foreign(path, self.owner)
        if header.index != index:
            # 48 is the offset of the index in the header.
            raise CorruptSnapshot(path, 48, f"it is the snapshot of entry {header.index}")
        verify(path)
        trailer = read_trailer(path)
        return StoredSnapshot(header, final_path, path.stat().st_size, trailer.content_bytes)

    def _remove_old(self) -> None:
        """Remove all snapshots but the two newest regular ones, and at most one interim one."""
        regular = self.regular[-SNAPSHOTS_KEPT:]
        # An interim snapshot stays even if it is only the second newest, because consensus may turn
        # down a snapshot that was just received.
        interim = [snapshot for snapshot in self.kept[-SNAPSHOTS_KEPT:] if snapshot.is_interim][-1:]
        dropped = [snapshot for snapshot in self.kept if snapshot not in regular + interim]
        self.kept = tuple(snapshot for snapshot in self.kept if snapshot not in dropped)
        if historic := [snapshot.path for snapshot in dropped if not snapshot.is_interim]:
            self.before_removal(historic)
        paths_to_delete = [snapshot.path for snapshot in dropped]
        # A damaged file is removed once it is older than all valid snapshots, of which two are
        # regular. The names sort as the indexes do.
        if len(regular) == SNAPSHOTS_KEPT:
            oldest = self.kept[0].path.name
            paths_to_delete += [
                path
                for path in self.directory.glob(f"*{_DAMAGED}")
                if path.name.removesuffix(_DAMAGED) < oldest
            ]
        for path in paths_to_delete:
            with contextlib.suppress(OSError):
                self.disk.unlink(path)

    def _sync_directory(self) -> None:
        descriptor = os.open(self.directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            self.disk.sync_all(descriptor)
        finally:
            os.close(descriptor)


@contextlib.contextmanager
def as_snapshot_failure(verb: str, path: Path) -> Generator[None]:
    """Turn an OSError into SnapshotFailed, after which the replica continues."""
    try:
        yield
    except OSError as error:
        raise SnapshotFailed(f"cannot {verb} {path}: {error.strerror}") from error
