"""`leftfold backup`: a consistent copy of a replica, even while it runs.

Every file is opened before the first byte is copied, snapshots before segments, so that the running
replica cannot remove one in the meantime. The log is then read up to where it ended at that moment,
and every record is checked. The copy holds the identity, the newest intact snapshot (with --from,
older ones too), and the log from there on. A directory or a tar file is read back from disk and
verified. The replica is never locked, contacted or changed.

The layout is in tools/history/backup_manifest.py. A failed backup is removed, and one without a
manifest is incomplete.

A backup in a series (tools/backups/) is first written to the temporary directory, and restored and
replayed there. Only then is it stored, and only after that do older ones expire. If the replay
differs from what clients received, the backup fails, but is still stored: its data is intact.
"""

import contextlib
import os
import shutil
import sys
import tarfile
import time
from collections.abc import Generator, Iterable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Any, BinaryIO, Protocol

import msgspec
from attrs import define, evolve, field
from cyclopts import Parameter

from ...runtime.errors import CorruptSnapshot, JournalFailed, OperatorError
from ...runtime.journal.segments import segment_name
from ...runtime.replica.durable_files import (
    PRIVATE_DIRECTORY,
    PRIVATE_FILE,
    create_directory,
    create_private,
    sync_directory,
)
from ...runtime.replica.identity import IDENTITY_NAME, load_identity
from ...shm import die_with_parent
from ..backups.schedule import Schedule, UnverifiedBackup, parse_period
from ..backups.series import Retention, StoredBackup, backups_among, describe_backup
from ..backups.stores import Store, open_store
from ..history.backup_manifest import NAME, Blocks, Manifest, Member, verify, verify_bytes
from ..history.digest_worker import digest_log
from ..history.fold import check_index
from ..history.log_reader import History, open_history
from ..history.moment import NS_PER_S, index_at, parse_moment, time_ns_of, time_text
from ..history.open_files import OpenFile
from ..history.start_point import snapshot_content
from ..replicas.temporary_directory import sibling_file, temporary_directory
from ..terminal.option_ranges import Pid
from ..terminal.progress_bar import Advance, progress
from ..terminal.sigterm import sigterm_as_interrupt
from .restore import restore_history, unpacked

CHUNK_BYTES = 1 << 20
STDOUT = "-"


def backup(
    directory: Path,
    target: Annotated[str, Parameter(allow_leading_hyphen=True)],
    /,
    *,
    from_: Annotated[str | None, Parameter(name="--from")] = None,
    every: str | None = None,
    keep: str | None = None,
    json: bool = False,
    end_with: Pid = None,
) -> None:
    """Back up a running or stopped replica to a directory or a tar file.

    `leftfold restore` creates a new replica from the backup. With --every or --keep, and in S3, the
    target holds a series of backups, each of which is verified by replaying it.

    Parameters
    ----------
    directory
        The replica's data directory. Nothing is written to it, except backup.json with --every.
    target
        A new or empty directory, a file that ends in .tar, or - for a tar on stdout. For a series
        of backups: a directory, or s3://BUCKET/PREFIX.
    from_
        The earliest point that a restore must be able to reach, as INDEX or a time such as
        '2026-12-23 14:00'. Older snapshots and more of the log are copied as needed. Default: only
        what the newest snapshot needs.
    every
        Take a backup at this interval, such as 15m or 1h, until Ctrl-C. If several replicas share
        the target, one follower takes the backup.
    keep
        Remove older backups of the series: 24h,7d,4w keeps one for each of the last 24 hours, 7
        days and 4 weeks. The units mo and y also work, and a bare number keeps that many of the
        newest. Default: all.
    json
        Print what was written as one JSON object (on stderr if the target is -).
    end_with
        The pid of the parent process. This one is killed as soon as that process exits.
    """
    if end_with is not None:
        die_with_parent(end_with)
    if every is not None or keep is not None or "://" in target:
        if from_:
            raise OperatorError(
                "Each backup of a series reaches back to the one before it: omit --from."
            )
        _series(directory, target, every, Retention.parse("all" if keep is None else keep), json)
        return
    if target == STDOUT and sys.stdout.isatty():
        raise OperatorError(
            "Cannot write a tar to a terminal: redirect stdout, or name a file or a directory."
        )
    history = open_history(directory)
    with _target(target) as destination:
        first = index_at(history, parse_moment(from_)) if from_ else None
        manifest = write_backup(history, destination, first)
    output = sys.stderr if target == STDOUT else sys.stdout
    fields = {
        "target": target,
        "bytes": manifest.size,
        "first": manifest.first,
        "last": manifest.last,
        "snapshot": manifest.snapshot,
    }
    if json:
        print(msgspec.json.encode(fields).decode(), file=output)
        return
    begins, ends = (
        time_text(time_ns_of(history, index)) for index in (manifest.first, manifest.last)
    )
    print(
        f"Copied {len(manifest.members)} files, {manifest.size:,} bytes; "
        f"restores to any entry from {manifest.first} to {manifest.last}, {begins} to {ends}.",
        file=output,
    )


def _series(
    directory: Path, target: str, every: str | None, retention: Retention, json: bool
) -> None:
    """Add one backup to a series, or one in each period."""
    store = open_store(target)

    def take() -> int:
        fields = {"event": "backup", "target": target} | add_backup(directory, store, retention)
        print(msgspec.json.encode(fields).decode() if json else describe_backup(fields), flush=True)
        return int(fields["last"])

    def warn(message: str) -> None:
        print(f"leftfold: {message}", file=sys.stderr, flush=True)

    if every is None:
        take()
        return
    schedule = Schedule(directory, store, parse_period(every), take, warn)
    with contextlib.suppress(KeyboardInterrupt), sigterm_as_interrupt():
        schedule.start(time.time())
        if not json:
            print(schedule.announcement(time.time()), flush=True)
        schedule.run()


def add_backup(directory: Path, store: Store, retention: Retention) -> dict[str, Any]:
    """Write, verify and store a backup, and remove the expired ones. Raises OperatorError."""
    identity = load_identity(directory)
    cluster = identity.cluster_id.hex()
    existing = backups_among(store.sizes(), cluster)
    taken = datetime.now(UTC)
    history = open_history(directory)
    if existing and history.last < existing[-1].last:
        raise OperatorError(
            f"{directory} ends at entry {history.last}, and the last backup at "
            f"{existing[-1].last}: let this replica catch up, or name another target."
        )
    # Reach back to the last retained backup, if the log allows, so that the series has no gap.
    new = StoredBackup(taken, taken, history.last, cluster, identity.replica_id)
    expired = [stored for stored in retention.expired([*existing, new]) if stored is not new]
    reach = max((stored.last for stored in existing if stored not in expired), default=0)
    first = max(1, history.earliest or 0, min(reach, history.last))
    try:
        with temporary_directory("leftfold-backup") as scratch:
            tar = scratch / "backup.tar"
            try:
                with _target(str(tar)) as destination:
                    manifest = write_backup(history, destination, first)
            except CorruptSnapshot:  # An older snapshot is corrupt; the newest is enough.
                with _target(str(tar)) as destination:
                    manifest = write_backup(history, destination)
            with unpacked(str(tar), scratch / "copy") as (copy, _):
                (scratch / "restored").mkdir()
                copied = open_history(copy)
                copied.acknowledged = history.acknowledged  # It covers the newest commands.
                restore_history(copied, manifest.last, scratch / "restored")
            replayed = digest_log(scratch / "restored")
            # Round up, because backup names truncate to milliseconds.
            begins_s = time_ns_of(history, manifest.first) / NS_PER_S + 0.001
            new = evolve(new, begins=datetime.fromtimestamp(begins_s, UTC))
            store.put(tar, new.name)
    except (OSError, JournalFailed) as error:
        reason = error.strerror if isinstance(error, OSError) else error.sentence.partition(". ")[0]
        raise OperatorError(
            f"Cannot check the backup: {reason}. Set TMPDIR to a directory with room for three "
            "times its size."
        ) from None
    if replayed.difference:
        raise UnverifiedBackup(
            f"The backup {new.name} is stored, but is not verified, and no older one was removed. "
            f"{replayed.difference} To restore it, use the libraries and version of Python that "
            "the app ran with. If the replica is still running, `leftfold snapshot` makes later "
            "backups independent of them."
        )
    for stored in expired:
        store.remove(stored.name)
    return {
        "name": new.name,
        "bytes": manifest.size,
        "first": manifest.first,
        "last": manifest.last,
        "state_digest": replayed.state_digest,
        "removed": [stored.name for stored in expired],
    }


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


def write_backup(history: History, target: Target, first: int | None = None) -> Manifest:
    """Copy the files of the history that a restore to `first` needs."""
    if history.earliest is None:
        raise OperatorError(
            f"{history.directory} cannot be backed up: its log begins at {history.first}, and no "
            "snapshot covers the entries before that."
        )
    if first is not None:
        check_index(history, first)
    identity = history.identity
    base, snapshots = _checked_snapshots(history, first)
    segments = _segments_after(history, base)
    sources = _sources(history, snapshots, segments)
    manifest = Manifest(
        app=identity.app,
        cluster_id=identity.cluster_id.hex(),
        replica_id=identity.replica_id,
        first=1 if history.headers[segments[0]].first == 1 else base,
        last=history.last,
        snapshot=max(snapshots, default=0),
        created_ns=time.time_ns(),
    )
    members: list[Member] = []
    total = sum(size for _, size, _ in sources)
    with progress("copying", total, "bytes") as advance:
        for path, size, file in sources:
            copied = sum(member.size for member in members)
            blocks = Blocks(_read_chunks(file, size, advance, copied))
            target.add(path, size, blocks)
            members.append(blocks.member(path))
    manifest = evolve(manifest, members=tuple(members))
    text = manifest.to_json()
    target.add(NAME, len(text), [text])
    target.finish(manifest)
    return manifest


def _checked_snapshots(history: History, first: int | None) -> tuple[int, list[int]]:
    """Return the index after which the copied log starts, and the snapshots to copy, newest first.

    Each snapshot has been read in full and is intact. Index 0 means the whole log.
    """
    intact: list[int] = []
    corruption: OperatorError | None = None
    for index in sorted(history.snapshots, reverse=True):
        file = history.snapshots[index]
        try:
            with progress("checking the snapshot", 0, "bytes") as advance:
                done = 0
                for chunk in snapshot_content(file, history.identity, index):
                    done += len(chunk)
                    advance(done)
        except CorruptSnapshot as error:
            corruption = error
            print(f"leftfold: {error} It is left out.", file=sys.stderr)
            continue
        intact.append(index)
        if first is None or index <= first:
            return index, intact
    if history.first != 1:
        assert corruption is not None, "a log that begins later has a snapshot"
        raise corruption
    return 0, intact


def _segments_after(history: History, snapshot: int) -> list[int]:
    """The ids of the segments that hold the entries after this index."""
    covering = [
        segment for segment, header in history.headers.items() if header.first <= snapshot + 1
    ]
    return [segment for segment in history.headers if segment >= max(covering)]


def _sources(
    history: History, snapshots: list[int], segments: list[int]
) -> list[tuple[str, int, OpenFile]]:
    """The files to copy, as (path in the backup, size, file)."""
    try:
        identity = OpenFile.open(history.directory / IDENTITY_NAME)
    except OSError as error:
        raise OperatorError(f"Cannot read {error.filename}: {error.strerror}.") from None
    sources = [(IDENTITY_NAME, identity.size, identity)]
    for index in reversed(snapshots):
        file = history.snapshots[index]
        sources.append((f"snapshots/{file.path.name}", file.size, file))
    for segment in segments:
        end = history.extents[segment].end
        sources.append((f"journal/{segment_name(segment)}", end, history.segments[segment]))
    return sources


def _read_chunks(file: OpenFile, size: int, advance: Advance, copied: int) -> Iterator[bytes]:
    offset = 0
    while offset < size:
        chunk = file.read(min(CHUNK_BYTES, size - offset), offset)
        if not chunk:
            raise OperatorError(f"{file.path} became shorter while it was copied: try again.")
        yield chunk
        offset += len(chunk)
        advance(copied + offset)


# Targets


@contextmanager
def _target(name: str) -> Generator[Target]:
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

    @classmethod
    def create(cls, path: Path) -> "Directory":
        """Create the directory, or use an empty one. Raises OperatorError."""
        try:
            created = not path.exists()
            create_directory(path, private=True)
            if any(path.iterdir()):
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
        for directory in (*(entry for entry in self.path.iterdir() if entry.is_dir()), self.path):
            sync_directory(directory)
        for path in self.path.rglob("*"):
            if path.is_file():
                _evict_from_cache(path)
        verified = verify(self.path)
        assert verified == manifest

    def remove(self) -> None:
        """Leave the directory as it was found."""
        for entry in list(self.path.iterdir()):
            shutil.rmtree(entry) if entry.is_dir() else entry.unlink()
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
    def create(cls, path: Path) -> "TarFile":
        """Create the file. Raises OperatorError."""
        if path.exists():
            raise OperatorError(f"{path} exists: name a target that does not.")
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
