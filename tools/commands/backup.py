"""`leftfold backup`: a consistent copy of a replica, even while it runs.

A replica's data consists of its identity, snapshots of its state, and its log, which is split into
files called *segments*. A `History` is such a log, opened for reading along with its snapshots.

`backup` takes one of three routes, all of which copy the files with `write_backup`:

- a single backup is written straight to the target;
- a single encrypted backup goes through `_write_encrypted`;
- a series goes through `_series`, which calls `add_backup` once or on a schedule.

Every file is opened before the first byte is copied, snapshots before segments, so that the running
replica cannot remove one in the meantime. The log is then read up to where it ended at that moment,
and every record is checked. The copy holds the identity, the newest intact snapshot (with --from,
older ones too), and the log from there on. Unless the target is stdout, the copy is then read back
from disk and verified. The replica is never locked, contacted or changed.

The layout is in tools/backups/manifest.py. A failed backup is removed, and one without a
manifest is incomplete.

A backup in a series (tools/backups/) is first written to the temporary directory, and restored and
replayed there. Only then is it stored, and only after that do older ones expire. If the replay
differs from what clients received, or runs out of memory, the backup is still stored, since its
data is intact. It is marked as not verified, and the command reports a failure.

An encrypted backup is a tar that is verified in the temporary directory too. Only the encrypted bytes
reach the target.

A *series* is a folder or an S3 prefix with many backups, of which old ones expire. Two backups of
one cluster belong to different *histories* if their logs do not continue each other, as when the
cluster has lost all its data and begun again. `history_id` tells them apart. A run only builds on
and removes the backups of its own history.
"""

import contextlib
import shutil
import sys
import time
from collections.abc import Generator, Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Any

import msgspec
from attrs import evolve
from cyclopts import Parameter

from ...runtime.errors import CorruptSnapshot, JournalFailed, OperatorError
from ...runtime.journal.segments import segment_name
from ...runtime.replica.durable_files import contents_of
from ...runtime.replica.identity import IDENTITY_NAME, load_identity
from ...shm import die_with_parent
from ..backups.encryption import SUFFIX, encrypt, encryption_text, parse_recipients
from ..backups.histories import lineage_of
from ..backups.manifest import NAME, Blocks, Manifest, Member
from ..backups.opening import ENCRYPTED_NAME, is_series, unpacked
from ..backups.remembered_keys import remembered_keys, split_keys
from ..backups.schedule import Schedule, UnverifiedBackup
from ..backups.series import (
    Retention,
    StoredBackup,
    backups_among,
    describe_backup,
    other_histories_warning,
    split_own,
)
from ..backups.single_backup import holds_backup_of, start_series
from ..backups.stores import Folder, Store, open_store, owner_to_serve
from ..backups.targets import STDOUT, Target, open_target
from ..history.cluster_log import choose_replica
from ..history.comparing.digest_worker import ReplayOutOfMemory, ReplayStuck, digest_log
from ..history.fold import check_index
from ..history.log_reader import BEGINNING, History, open_history
from ..history.moment import NS_PER_S, index_at, parse_moment, time_ns_of, time_text
from ..history.open_files import OpenFile
from ..history.start_point import snapshot_content
from ..replicas.lasting_path import lasting_path
from ..replicas.run_settings import configured_backup_keys
from ..replicas.temporary_directory import remove_abandoned, temporary_directory
from ..terminal.option_ranges import Pid
from ..terminal.periods import parse_period
from ..terminal.progress_bar import Advance, progress
from ..terminal.sigterm import sigterm_as_interrupt
from .restore import restore_history

CHUNK_BYTES = 1 << 20
SCRATCH = "leftfold-backup"


def backup(
    directory: Path,
    target: Annotated[str, Parameter(allow_leading_hyphen=True)],
    /,
    *,
    from_: Annotated[str | None, Parameter(name="--from")] = None,
    every: str | None = None,
    keep: str | None = None,
    max_age: str | None = None,
    encrypt_to: tuple[str, ...] = (),
    no_encryption: bool = False,
    json: bool = False,
    end_with: Pid = None,
) -> None:
    """Back up a running or stopped replica to a directory or a tar file.

    `leftfold restore` creates a new replica from the backup. With --every, --keep or --max-age, and
    in S3, the target holds a series of backups, each of which is verified by replaying it. A
    directory that already holds a series gets one more backup, and one that holds a single backup
    becomes a series.

    Parameters
    ----------
    directory
        The data directory of a replica, or of `leftfold up`. Nothing is written to it, except
        that --every writes backup.json there.
    target
        A new or empty directory, a file that ends in .tar, or - for a tar on stdout. For a series
        of backups: a directory, or s3://BUCKET/PREFIX.
    from_
        The earliest point that a restore must be able to reach: INDEX, a time such as
        '2026-12-23 14:00', or `earliest` for the replica's entire history. Older snapshots and more
        of the log are copied as needed. Default: the newest snapshot.
    every
        Take a backup at this interval, such as 15m or 1h, until Ctrl-C.
    keep
        Remove older backups of the series: 24h,7d,4w keeps one for each of the last 24 hours, 7
        days and 4 weeks. The units mo and y also work, and a bare number keeps that many of the
        newest. Default: keep all.
    max_age
        Remove backups of the series that reach this age, such as 14d, even if --keep would keep
        them. The newest backup and the newest verified backup are always kept.
    encrypt_to
        Encrypt the backup to this public key (age1... or an SSH key), in the age format. May be
        repeated: any matching secret key can decrypt the backup. If the target is a file, name it
        NAME.tar.age. Default: the setting `backup-encrypt-to`, from the environment, leftfold.toml
        or the replica's last start.
    no_encryption
        Ignore `backup-encrypt-to`, so that you can restore this backup without the secret key.
    json
        Print what was written as one JSON object (on stderr if the target is -).
    end_with
        The pid of the parent process. This one is killed as soon as that process exits.
    """
    if end_with is not None:
        die_with_parent(end_with)
    if no_encryption and encrypt_to:
        raise OperatorError("Give either --encrypt-to or --no-encryption.")
    directory = choose_replica(directory)
    # With `end_with`, this is a replica's backup process, and the replica has passed any keys.
    if not (encrypt_to or no_encryption or end_with):
        encrypt_to = tuple(configured_backup_keys()) or remembered_keys(directory)
    recipients = parse_recipients(encrypt_to)
    wants_series = (every, keep, max_age) != (None, None, None) or is_series(target)
    becomes_series = not wants_series and _holds_single_backup(target, directory)
    if wants_series or becomes_series:
        if from_:
            raise OperatorError(
                "Each backup of a series reaches back to the one before it: omit --from, or name a "
                "new target."
            )
        if becomes_series:
            _keep_first_backup(target, directory, lacks_keys=not (recipients or no_encryption))
        retention = Retention.parse("all" if keep is None else keep, max_age)
        _series(lasting_path(directory), target, every, retention, split_keys(encrypt_to), json)
        return
    if target == STDOUT and sys.stdout.isatty():
        raise OperatorError(
            "Cannot write a tar to a terminal: redirect stdout, or name a file or a directory."
        )
    if target.endswith(f".tar{SUFFIX}") and not recipients:
        raise OperatorError(f"{target} names an encrypted backup: give --encrypt-to.")
    history, first = _open_from(directory, from_)
    if recipients:
        manifest = _write_encrypted(history, target, first, recipients)
    else:
        with open_target(target) as destination:
            manifest = write_backup(history, destination, first)
    output = sys.stderr if target == STDOUT else sys.stdout
    fields = {
        "target": target,
        "bytes": manifest.size,
        "first": manifest.first,
        "last": manifest.last,
        "snapshot": manifest.snapshot,
        "encrypted_to": split_keys(encrypt_to),
    }
    if json:
        print(msgspec.json.encode(fields).decode(), file=output)
        return
    begins, ends = (
        time_text(time_ns_of(history, index)) for index in (manifest.first, manifest.last)
    )
    print(
        f"Copied {len(manifest.members)} files, {manifest.size:,} bytes, {encryption_text(encrypt_to)}; "
        f"restores to any entry from {manifest.first} to {manifest.last}, {begins} to {ends}.",
        file=output,
    )


def _holds_single_backup(target: str, directory: Path) -> bool:
    """Tell whether the target is a folder that an earlier run has filled with a backup of this
    cluster. Any encrypted backup counts, since its cluster cannot be read without the secret
    key."""
    if target == STDOUT or not Path(target).is_dir():
        return False
    cluster_id = load_identity(directory).cluster_id.hex()
    return Path(target, ENCRYPTED_NAME).is_file() or holds_backup_of(Path(target), cluster_id)


def _keep_first_backup(target: str, directory: Path, *, lacks_keys: bool) -> None:
    """Make the target's single backup the first of a series, if it can be read."""
    if (encrypted := Path(target, ENCRYPTED_NAME)).is_file():
        if lacks_keys:
            raise OperatorError(
                f"{target} holds an encrypted backup, and this one would not be encrypted: give "
                "--encrypt-to again, or else --no-encryption."
            )
        print(
            f"leftfold: {target} now holds a series of backups. Its first backup, {encrypted}, is no "
            "part of the series: restore it by that name, and remove it yourself.",
            file=sys.stderr,
        )
        return
    with _scratch_directory() as scratch:
        start_series(Path(target), open_store(target, owner_to_serve(directory)), scratch)


def _open_from(directory: Path, from_: str | None) -> tuple[History, int | None]:
    """Open the log. Returns it, and the index that --from names, or None without --from."""
    if from_ is None:
        return open_history(directory), None
    if from_ == "earliest":
        history = open_history(directory, BEGINNING)
        return history, history.earliest or 1
    moment = parse_moment(from_)
    history = open_history(directory, moment)
    return history, index_at(history, moment)


def _write_encrypted(
    history: History, target: str, first: int | None, recipients: Sequence[Any]
) -> Manifest:
    """Write a single backup, encrypted to the public keys `recipients`. If the target is a
    directory, the backup becomes the file ENCRYPTED_NAME in it."""
    path = Path(target)
    names_file = target.endswith((".tar", SUFFIX))
    if target != STDOUT and path.exists() and (names_file or path.is_file() or contents_of(path)):
        raise OperatorError(f"{path} exists already: name a target that does not exist yet.")
    with _scratch_directory() as scratch:
        with open_target(str(scratch / "backup.tar")) as destination:
            manifest = write_backup(history, destination, first)
        encrypted = encrypt(scratch / "backup.tar", recipients)
        if target == STDOUT:
            with open_target(STDOUT), encrypted.open("rb") as file:
                shutil.copyfileobj(file, sys.stdout.buffer, CHUNK_BYTES)
                sys.stdout.buffer.flush()
        elif names_file:
            Folder(path.parent).put(encrypted, path.name)
        else:
            Folder(path).put(encrypted, ENCRYPTED_NAME)
    return manifest


@contextmanager
def _scratch_directory() -> Generator[Path]:
    """A private directory, in which a backup is checked before it is stored."""
    try:
        with temporary_directory(SCRATCH) as scratch:
            yield scratch
    except (OSError, JournalFailed) as error:
        if isinstance(error, OSError):
            reason = error.strerror
        else:  # Keep only the message's first sentence, since the remedy here is another.
            reason = error.sentence.partition(". ")[0]
        raise OperatorError(
            f"Cannot check the backup: {reason}. Set TMPDIR to a directory with room for three "
            "times its size."
        ) from None


def _series(
    directory: Path,
    target: str,
    every: str | None,
    retention: Retention,
    keys: Sequence[str],
    json: bool,
) -> None:
    """Add one backup to a series, or one in each period."""
    store = open_store(target, owner_to_serve(directory))
    recipients = parse_recipients(keys)

    def take() -> int:
        """Add a backup, report it, and return the index of its last entry."""
        added = add_backup(directory, store, retention, recipients)
        fields = {"event": "backup", "target": target, "encrypted_to": keys} | added
        print(msgspec.json.encode(fields).decode() if json else describe_backup(fields), flush=True)
        # A schedule gives this warning itself.
        if every is None and (count := added["of_other_histories"]):
            warn(other_histories_warning(count))
        return int(added["last"])

    def warn(message: str) -> None:
        print(f"leftfold: {message}", file=sys.stderr, flush=True)

    if every is None:
        take()
        return
    # Remove the unencrypted scratch copies of killed runs now, since the schedule may never take
    # another backup that would remove them.
    remove_abandoned(SCRATCH)
    schedule = Schedule(directory, store, parse_period(every), take, warn, retention)
    if warning := retention.warning(schedule.every_s):
        warn(warning)
    with contextlib.suppress(KeyboardInterrupt), sigterm_as_interrupt():
        schedule.start(time.time())
        if not json:
            print(schedule.announcement(time.time()), flush=True)
        schedule.run()


def add_backup(
    directory: Path, store: Store, retention: Retention, recipients: Sequence[Any] = ()
) -> dict[str, Any]:
    """Write, verify and store a backup, and remove the expired ones. Raises OperatorError.

    Returns the fields of the report. `locked` counts the expired backups that could not be removed.
    """
    identity = load_identity(directory)
    cluster = identity.cluster_id.hex()
    of_cluster = backups_among(store.sizes(), cluster)
    taken = datetime.now(UTC)
    history = open_history(directory)
    history_id = lineage_of(history).history
    existing, of_other_histories = split_own(of_cluster, history_id)
    if existing and history.last < existing[-1].last:
        raise OperatorError(
            f"{directory} ends at entry {history.last}, and the last backup at "
            f"{existing[-1].last}: let this replica catch up, or name another target."
        )
    # The second time is the earliest that the backup can restore to. It is filled in further down.
    new = StoredBackup(taken, taken, history.last, cluster, identity.replica_id)
    new = evolve(new, encrypted=bool(recipients), history=history_id)
    expired = _expired(retention, existing, new)
    # Reach back to the end of the last retained backup, if possible, so that the series has no gap.
    retained_end = max((stored.last for stored in existing if stored not in expired), default=0)
    # If the opened log does not go back that far, open it again with the replica's older files.
    if 0 < retained_end < (history.earliest or 0):
        taken = datetime.now(UTC)
        history = open_history(directory, retained_end + 1)
        new = evolve(new, taken=taken, last=history.last)
    first = max(1, history.earliest or 0, min(retained_end, history.last))
    with _scratch_directory() as scratch:
        tar = scratch / "backup.tar"
        manifest = _write_tar(history, tar, first)
        with unpacked(str(tar), scratch / "copy") as (copy, _):
            (scratch / "restored").mkdir()
            copied = open_history(copy)
            # The log does not yet record the digest of the replies to the newest commands. The
            # replica keeps that digest in a file that is not copied, and the replay needs it to
            # check those replies.
            copied.acknowledged = history.acknowledged
            restore_history(copied, manifest.last, scratch / "restored")
        failure, state_digest = _verify(scratch / "restored")
        # Round up, because backup names truncate to milliseconds.
        begins_s = time_ns_of(history, manifest.first) / NS_PER_S + 0.001
        new = evolve(new, begins=datetime.fromtimestamp(begins_s, UTC), verified=not failure)
        store.put(encrypt(tar, recipients) if recipients else tar, new.name)
    # Decide again what expires, now that it is known whether the new backup is verified.
    expired = _expired(retention, existing, new)
    removed = [stored.name for stored in expired if store.remove(stored.name)]
    if retention.max_age_s is not None:
        store.remove_unfinished(taken.timestamp() - retention.max_age_s + retention.margin_s)
    if existing and existing[-1].encrypted and not recipients:
        print(
            f"leftfold: The backup {new.name} is not encrypted, unlike the one before it. If that "
            "is a mistake, remove it, and give every writer of this series the public keys.",
            file=sys.stderr,
            flush=True,
        )
    if failure:
        raise UnverifiedBackup(
            f"The backup {new.name} is stored, but is not verified, and displaces no verified "
            f"one. {failure}"
        )
    return {
        "name": new.name,
        "bytes": manifest.size,
        "first": manifest.first,
        "last": manifest.last,
        "state_digest": state_digest,
        "removed": removed,
        "locked": len(expired) - len(removed),
        "of_other_histories": len(of_other_histories),
    }


def _verify(restored: Path) -> tuple[str, str]:
    """Replay a restored backup. Return the reason why the verification has failed, or "", and the
    digest of the state."""
    try:
        replayed = digest_log(restored)
        difference, state_digest = replayed.difference, replayed.state_digest
    except ReplayStuck as stuck:
        difference, state_digest = str(stuck), ""
    except ReplayOutOfMemory as killed:
        return f"{killed} Give this machine more memory, or delete actors.", ""
    remedy = (
        " To restore it, use the libraries and version of Python that the app ran with. If the "
        "replica is still running, `leftfold snapshot` lets later backups be restored without "
        "those versions."
    )
    return (difference + remedy if difference else ""), state_digest


def _write_tar(history: History, tar: Path, first: int) -> Manifest:
    try:
        with open_target(str(tar)) as destination:
            return write_backup(history, destination, first)
    except CorruptSnapshot:  # An older snapshot is corrupt; the newest is enough.
        with open_target(str(tar)) as destination:
            return write_backup(history, destination)


def _expired(
    retention: Retention, existing: list[StoredBackup], new: StoredBackup
) -> list[StoredBackup]:
    """Return the existing backups that expire once `new` has joined the series."""
    series = [*existing, new]
    expired = {*retention.expired(series), *retention.too_old(series, new.taken)}
    return [stored for stored in existing if stored in expired]


def write_backup(history: History, target: Target, first: int | None = None) -> Manifest:
    """Copy the files that are needed to restore to any entry from index `first` on. Without
    `first`, the backup begins at the newest intact snapshot."""
    if history.earliest is None:
        raise OperatorError(
            f"{history.directory} cannot be backed up: its log begins at {history.first}, and no "
            "snapshot covers the entries before that."
        )
    if first is not None:
        check_index(history, first)
    identity = history.identity
    base_index, snapshots = _checked_snapshots(history, first)
    segments = _segments_after(history, base_index)
    sources = _sources(history, snapshots, segments)
    manifest = Manifest(
        app=identity.app,
        cluster_id=identity.cluster_id.hex(),
        replica_id=identity.replica_id,
        first=1 if history.headers[segments[0]].first == 1 else base_index,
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
    # Of the segments that begin early enough, the newest holds the entry after the snapshot.
    early_enough = [
        segment for segment, header in history.headers.items() if header.first <= snapshot + 1
    ]
    return [segment for segment in history.headers if segment >= max(early_enough)]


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
    """Yield the first `size` bytes of a file. `copied` is the size of all earlier files, from which
    the progress bar continues."""
    offset = 0
    while offset < size:
        chunk = file.read(min(CHUNK_BYTES, size - offset), offset)
        if not chunk:
            raise OperatorError(f"{file.path} became shorter while it was copied: try again.")
        yield chunk
        offset += len(chunk)
        advance(copied + offset)
