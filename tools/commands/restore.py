"""`leftfold restore`: a point-in-time restore of a backup into a new replica.

The new replica gets a new cluster id, since its history diverges from the old cluster's from now
on. The hash seed, limits and app stay the same, so that replay gives the same results. The log is
rewritten through the journal, and ends with an entry that marks the restore
(actors/machine_state/restores.py). The snapshot gets a new header over the same content. Everything
is written to a temporary directory, and moved into place once it is complete and verified.

The new cluster starts with this replica as its only member. The replica's identity file still lists
the old cluster's members, so that the replica does not stand in for one of them while the old
cluster runs (runtime/gateway/peers/origin.py).

The new replica checks its replay when it starts. If Python or a library has changed since the log
was written, the restore replays it too, so that the operator learns of a difference at once.

What the restore forgets is listed last (tools/backups/forgotten.py), so that a slow or failing replay
of the later log never keeps the operator from the new replica.

`restore` goes through these phases:

1. Open and verify the backup, or choose one from a *series*, a folder or bucket of backups.
2. Add the *later logs*: other backups and data directories of the cluster, which go on past it.
3. Find the entry to restore to, for which a later log may be needed.
4. Create the replica (`restore_history`). A preview, which has no directory, skips this.
5. List what the restore *forgets*: whatever the later logs have after that entry.
"""

import os
import shlex
import sys
import time
import zlib
from collections.abc import Generator, Sequence
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Any

import attrs
import msgspec
from cyclopts import Parameter

from ...actors.machine_state.restores import Purpose
from ...actors.protocol.slot_layout import EntryKind
from ...actors.protocol.time_bodies import Restored
from ...raft import ConfigurationUnreadable, Membership
from ...runtime.builds.build_loader import BuildLoader
from ...runtime.errors import JournalFailed, OperatorError
from ...runtime.journal.journal import Journal
from ...runtime.journal.snapshot_store import snapshot_name
from ...runtime.protocol import slots
from ...runtime.protocol.restore_point import restored_cluster_id
from ...runtime.protocol.snapshot_file import (
    CONTENT_BYTES_MAX,
    Encoder,
    SnapshotHeader,
    check,
    read_header,
    read_trailer,
)
from ...runtime.replica import acknowledged
from ...runtime.replica.acknowledged import Acknowledged
from ...runtime.replica.durable_files import sync_directory, write_new
from ...runtime.replica.identity import IDENTITY_NAME, RESTORED_FORMAT, RESTORED_NAME, Identity
from ..backups.forgotten import Summary, list_forgotten, summary_lines
from ..backups.later_logs import LaterLogs
from ..backups.manifest import UnusableBackup, verify
from ..backups.opening import SCRATCH, is_series, list_series, unpacked
from ..backups.restore_point import index_in_backup, reach
from ..backups.restore_target import move_into_place, require_empty, scratch_directory
from ..backups.restored_build import build_at
from ..backups.series import StoredBackup, by_history, choose, local_text, substitutes_for
from ..backups.stores import open_store
from ..exit_codes import EXIT_OPERATOR
from ..history.builds import recorded_builds
from ..history.comparing.digest_worker import digest_log
from ..history.log_reader import History, open_history, open_segments, read_history
from ..history.moment import NS_PER_S, parse_moment, time_ns_of, time_text
from ..history.open_files import DIRECTORY
from ..history.start_point import snapshot_content
from ..replicas.temporary_directory import sibling_file, temporary_directory
from ..terminal.progress_bar import progress

REPLICA_ID = 1
BACKUPS_TRIED_MAX = 3
"""The most backups that one restore tries. Without a limit, a wrong key would make it download
every backup of a series, only to fail on each."""


def restore(
    backup: Annotated[str, Parameter(allow_leading_hyphen=True)],
    directory: Path | None = None,
    /,
    *,
    purpose: Annotated[Purpose | None, Parameter(name="--as")] = None,
    to: str | None = None,
    later: tuple[str, ...] = (),
    forgotten: Path | None = None,
    cluster: str = "",
    history: str = "",
    identity: tuple[Path, ...] = (),
    json: bool = False,
) -> int:
    """Create a new replica, with a new cluster id, from a backup; or list a series of backups.

    It then names the app's build at that point, and what the restore forgets, as far as a later log
    shows that: releases, effects, posts, the positions of streams and the number of commands.

    Parameters
    ----------
    backup
        What `leftfold backup` wrote: a directory, a file that ends in .tar, or - for a tar on
        stdin. For a series of backups: its directory, or s3://BUCKET/PREFIX.
    directory
        The new replica's data directory, which must be empty or not exist yet. Omit it to list the
        backups in the series. To preview what a restore would lose, omit the directory and pass
        --later or --forgotten.
    purpose
        `replacement` if the original cluster is gone for good, or else `copy`, whose effects get
        other idempotency keys. Without it, no effect runs until you use `leftfold restored`.
    to
        The point to restore to: the INDEX of an entry, or a time such as '2026-12-23 14:00', in
        this machine's time zone unless you specify one. A bare 14:00 means its most recent
        occurrence. Default: the last entry in the backup.
    later
        A surviving data directory, newer backup or backup series of the same cluster. leftfold
        uses it to reach a --to after the backup's end, and to report what the restore loses. May be
        repeated. The backup that you restore, and the rest of its series, are read automatically.
    forgotten
        Write the full list of what the restore loses to this new file, as JSON lines.
    cluster
        The id, or id prefix, of the cluster to restore, if the series has backups of several.
    history
        Restore the backups with this history id, or id prefix. A cluster gets a new history id when
        it is restarted with empty directories.
    identity
        For an encrypted backup: a file with the secret key, from `age-keygen` or SSH. May be
        repeated.
    json
        Print the result as one JSON object.
    """
    moment = parse_moment(to) if to is not None else None
    if directory is None and not later and forgotten is None:
        if to or not is_series(backup):
            raise OperatorError(
                f"Name the new replica's directory: leftfold restore {backup} DIRECTORY. To list "
                "the backups instead, name a folder or bucket with a series of them, and omit "
                "--to."
            )
        _list(list_series(backup, cluster, history), json)
        return 0
    if directory is not None:
        require_empty(directory)
    if forgotten is not None and (forgotten.exists() or not os.access(forgotten.parent, os.W_OK)):
        raise OperatorError(
            f"--forgotten {forgotten}: name a new file in a directory that you may write to."
        )
    with ExitStack() as stack:
        # A backup is fetched and unpacked in scratch space for the new directory. A preview has no
        # such directory, so it uses a temporary one.
        workspace = directory or stack.enter_context(temporary_directory(SCRATCH))
        # `log` is the backup's log, and `taken` is when the backup was taken.
        if is_series(backup):
            series = list(list_series(backup, cluster, history))
            log, taken = _open_from_series(backup, series, moment, workspace, identity, stack)
        else:
            source, label = stack.enter_context(unpacked(backup, workspace, identity))
            log, taken = _open_backup(source, label)
        logs = LaterLogs(log, index_in_backup(log, moment), identity, stack)
        later_locations = (backup, *later) if is_series(backup) else later
        for location in later_locations:
            logs.add(location)
        if moment is not None:
            # If --to is past the backup's end, this moves the restored point into a later log.
            reach(logs, moment, taken)
        log, index = logs.backup, logs.index
        time_ns = time_ns_of(log, index)
        iso_time = datetime.fromtimestamp(time_ns / NS_PER_S, UTC).isoformat(
            timespec="milliseconds"
        )
        fields: dict[str, Any] = {"index": index, "time": iso_time}
        if directory is not None:
            fields |= _create_replica(log, index, directory, purpose, is_quiet=json)
        fields["build"] = _name_build(log, index, is_quiet=json)
        summary = _write_forgotten(logs, time_ns, forgotten)
    if json:
        print(msgspec.json.encode(fields | {"forgotten": summary.fields()}).decode())
    else:
        print(*summary_lines(summary), sep="\n")
        if summary.is_known and forgotten is None:
            print(
                "For the whole list, repeat this with --forgotten FILE in place of the directory."
            )
    if fields.get("difference"):  # The restored log does not replay to what clients received.
        return EXIT_OPERATOR
    # An incomplete list of what is forgotten is a failure only if that list was asked for.
    wants_list = forgotten is not None or directory is None
    return EXIT_OPERATOR if wants_list and summary.gaps else 0


def _create_replica(
    history: History, index: int, directory: Path, purpose: Purpose | None, *, is_quiet: bool
) -> dict[str, Any]:
    """Restore, say how to go on, and return the fields for --json."""
    with _moved_when_complete(directory) as staging:
        restored = restore_history(history, index, staging, purpose)
        write_new(staging / RESTORED_NAME, b"The first start keeps the restored build active.\n")
    if difference := _difference(directory):
        print(
            f"leftfold: {difference} The restored replica will not start until it has the "
            "libraries and version of Python that the app ran with, or --accept-difference.",
            file=sys.stderr,
        )
    if not is_quiet:
        start = shlex.join(["leftfold", "run", restored.app, "--dir", str(directory)])
        print(
            f"Restored to entry {index}, of {time_text(time_ns_of(history, index))}, as cluster "
            f"{restored.cluster_id.hex()}. Start it with: {start}"
            "\nTo inspect it beside a running cluster, add --alone and another --port.",
            flush=True,
        )
        if purpose is None:
            print(
                "It runs no effect until you say what it is, with `leftfold restored replacement` "
                "or `leftfold restored copy`.",
                flush=True,
            )
    return {
        "directory": str(directory),
        "cluster_id": restored.cluster_id.hex(),
        "app": restored.app,
        "purpose": purpose,
        "difference": difference or None,
    }


def _name_build(history: History, index: int, *, is_quiet: bool) -> str | None:
    """Return the name of the build that is active at `index`, if it is known, and print it unless
    `is_quiet`."""
    try:
        build = build_at(history, index)
    except OperatorError as error:
        print(f"leftfold: The build at entry {index} is unknown. {error}", file=sys.stderr)
        return None
    if build and not is_quiet:
        print(
            f"Build {build} of the app is active at entry {index}. It stays active if you start with "
            "other code, until you run `leftfold upgrade --now`.",
            flush=True,
        )
    return build


def _write_forgotten(logs: LaterLogs, time_ns: int, path: Path | None) -> Summary:
    """Summarize what the restore forgets, and write the full list to `path`, if one is given. The
    file holds the app's values, so it is private. It gets its name only once it is complete."""
    try:
        if path is None:
            return list_forgotten(logs, time_ns, lambda _: None)
        temporary, file = sibling_file(path)
        logs.stack.callback(temporary.unlink, missing_ok=True)
        with file:
            summary = list_forgotten(logs, time_ns, file.write)
            file.flush()
            temporary.rename(path)
    except OSError as error:
        raise OperatorError(
            f"Cannot list what is forgotten: {error.strerror}. This does not affect the restore. Make "
            "room, also in TMPDIR, and repeat this with --forgotten FILE in place of the directory."
        ) from None
    return summary


def _difference(directory: Path) -> str:
    """Return where a replay of the restored log differs from what clients received, or "". The log
    is replayed only if the libraries that it records have changed."""
    try:
        if any(map(BuildLoader.changes, recorded_builds(open_history(directory)))):
            return digest_log(directory).difference
    except OperatorError as error:
        print(f"leftfold: The restore is complete, but was not checked. {error}", file=sys.stderr)
    return ""


def _open_backup(source: Path, label: str) -> tuple[History, datetime]:
    """Verify a backup, and return its log and the time at which it was taken."""
    taken = datetime.fromtimestamp(verify(source, label).created_ns / NS_PER_S, UTC)
    return open_history(source), taken


# A series


def _list(backups: dict[StoredBackup, int], json: bool) -> None:
    """Print the backups of a series. `backups` has the size of each, in bytes."""
    # A cluster gets a new history id whenever it is restarted with empty directories.
    history_ids: dict[StoredBackup, str] = {}
    for (_, history_id), group in by_history(list(backups)).items():
        for stored in group:
            history_ids[stored] = history_id
    if json:
        rows = [
            attrs.asdict(stored)
            | {"history": history_ids[stored], "name": stored.name, "bytes": size}
            for stored, size in backups.items()
        ]
        print(msgspec.json.encode({"backups": rows}).decode())
        return
    print(f"{'restores from':<25}{'to':<25}{'entry':>10}{'MiB':>9}  cluster   history")
    for stored, size in backups.items():
        times = f"{local_text(stored.begins):<25}{local_text(stored.taken):<25}"
        note = "" if stored.verified else "  not verified"
        owner = f"{stored.cluster[:8]}  {history_ids[stored][:8]}"
        print(f"{times}{stored.last:>10}{size / 2**20:>9.1f}  {owner}{note}")


def _open_from_series(
    location: str,
    series: Sequence[StoredBackup],
    moment: int | datetime | None,
    directory: Path,
    key_files: Sequence[Path],
    stack: ExitStack,
) -> tuple[History, datetime]:
    """Open the backup that covers `moment`, or else the last one before it. Return its log, and
    when it was taken. If that backup is unusable, only others that hold the same point are tried:
    an earlier one would lose more data, and that is the operator's decision."""
    chosen = choose(series, moment)
    candidates = [chosen, *substitutes_for(chosen, series, moment)][:BACKUPS_TRIED_MAX]
    failure = ""
    for stored in candidates:
        if failure:
            print(f"leftfold: {failure} Trying one that holds the same point.", file=sys.stderr)
        try:
            with ExitStack() as attempt:
                file = attempt.enter_context(_fetched(location, stored, directory))
                name = f"{location.rstrip('/')}/{stored.name}"
                source, label = attempt.enter_context(
                    unpacked(str(file), directory, key_files, name)
                )
                log, _ = _open_backup(source, label)
                # The backup is good, so its files stay until the caller's stack is closed.
                stack.enter_context(attempt.pop_all())
                return log, max(stored.taken, chosen.taken)
        except UnusableBackup as error:
            failure = str(error)
    # No candidate is usable. Suggest the newest backup before them, if there is one.
    earlier = [stored for stored in series if stored.last < chosen.last]
    if isinstance(moment, datetime):
        earlier = [stored for stored in earlier if stored.taken < moment]
    if earlier:
        failure += (
            f" An earlier one is from {local_text(earlier[-1].taken)}: restore it with "
            f"--to {earlier[-1].last}."
        )
    raise OperatorError(failure)


@contextmanager
def _fetched(location: str, stored: StoredBackup, directory: Path) -> Generator[Path]:
    """A backup of a series as a local file."""
    try:
        with scratch_directory(directory, "fetched") as scratch:
            yield open_store(location).get(stored.name, scratch)
    except OSError as error:
        raise OperatorError(_failure_message(directory, error.strerror or str(error))) from None


# Creating the directory


@contextmanager
def _moved_when_complete(directory: Path) -> Generator[Path]:
    """A temporary directory, moved to `directory` if the block succeeds and removed otherwise."""
    try:
        with scratch_directory(directory, "restoring") as staging:
            yield staging
            move_into_place(staging, directory)
    except JournalFailed as failure:
        # Keep only the first sentence, since `_failure_message` adds the advice for a restore.
        reason = failure.sentence.partition(". ")[0]
        raise OperatorError(_failure_message(directory, reason)) from None
    except OSError as error:
        raise OperatorError(_failure_message(directory, error.strerror or str(error))) from None


def _failure_message(directory: Path, reason: str) -> str:
    return (
        f"Cannot restore to {directory}: {reason}. What was written was removed. Free space there, "
        "or name another directory."
    )


def restore_history(
    history: History, index: int, directory: Path, purpose: Purpose | None = None
) -> Identity:
    """Write identity, snapshot and log up to `index` to an empty directory, and read them back."""
    identity = attrs.evolve(
        history.identity,
        cluster_id=restored_cluster_id(history.identity.cluster_id, index),
        replica_id=REPLICA_ID,
        created_ns=time.time_ns(),
        founders={},
        joining=False,
        origin=history.identity.cluster_id.hex(),
        origin_members=_members(history),
        format=RESTORED_FORMAT,
    )
    header = _restore_snapshot(history, index, identity, directory)
    _restore_journal(history, index, identity, header, directory / "journal", purpose)
    _compare(history, index, directory, identity)
    newest = _newest_digest(history, index)
    if newest.word:  # The word packs an entry's index with its digest, and is 0 if none is known.
        acknowledged.store(directory, newest)
    # Last: a directory without an identity is never served.
    is_written = write_new(directory / IDENTITY_NAME, identity.to_json())
    assert is_written
    return identity


def _newest_digest(history: History, index: int) -> Acknowledged:
    """Return the newest known digest of the outputs up to `index`.

    When the restored replica starts, it checks its replay against such digests. But the log records
    an entry's digest in a later entry, and the restore cuts off the entries after `index`. So the
    last digest is looked up in those entries, and stored in a file of its own.
    """
    if history.acknowledged.digest_of(index):
        return history.acknowledged
    newest = Acknowledged()
    for entry, _ in history.entries(index + 1, index + slots.DISTANCE_MAX):
        # An entry may note the digest of the outputs up to the entry that is `distance` before it.
        # A distance of 0 means that it has no such note.
        distance, digest = slots.read_outputs_note(entry.note)
        if entry.kind == EntryKind.SKIP:
            break  # After a SKIP entry, the digests describe a replay that leaves a command out.
        if not distance:
            continue
        digested_index = entry.index - distance
        if digested_index > index:
            break
        newest = Acknowledged(Acknowledged.pack(digested_index, digest))
    return newest


def _members(history: History) -> dict[int, str]:
    """The members of the backed-up cluster, with their peer addresses."""
    addresses = dict(history.identity.founders)
    # The newest snapshot holds the membership of its time, and the log holds each change.
    encoded_memberships: list[bytes] = []
    newest_snapshot = max(history.snapshots, default=None)
    if newest_snapshot is not None:
        header = read_header(history.snapshots[newest_snapshot].stable_path)
        encoded_memberships.append(header.membership)
    encoded_memberships += [body for _, body in history.log_index.configurations]
    # Apply the memberships from oldest to newest. Each adds addresses, and drops former members.
    for body in filter(None, encoded_memberships):
        try:
            membership = Membership.decode(body)
        except ConfigurationUnreadable:
            continue  # Written by a later leftfold. The state can still be restored.
        addresses |= {id: address.decode() for id, address in membership.addresses}
        addresses = {id: addresses[id] for id in addresses.keys() & membership.members}
    return addresses


def _restore_snapshot(
    history: History, index: int, identity: Identity, directory: Path
) -> SnapshotHeader | None:
    """Rewrite the newest snapshot up to `index`, with the same content and the new identity."""
    snapshot_index = max((start for start in history.snapshots if start <= index), default=None)
    if snapshot_index is None:
        return None
    source = history.snapshots[snapshot_index]
    header = attrs.evolve(
        read_header(source.stable_path),
        cluster_id=identity.cluster_id,
        replica_id=identity.replica_id,
        membership=b"",
        origin=0,
    )
    path = directory / DIRECTORY / snapshot_name(snapshot_index)
    path.parent.mkdir()
    encoder = Encoder(header)
    with path.open("xb") as file, progress("snapshot", source.size, "bytes") as advance:
        file.write(encoder.header())
        for content in snapshot_content(source, history.identity, snapshot_index):
            assert len(content) <= CONTENT_BYTES_MAX
            file.write(encoder.chunk(content))
            advance(min(file.tell(), source.size))
        file.write(encoder.end())
        file.flush()
        os.fsync(file.fileno())
    sync_directory(path.parent)
    sync_directory(directory)
    check(path)
    assert read_trailer(path).digest == read_trailer(source.stable_path).digest
    return header


def _restore_journal(
    history: History,
    index: int,
    identity: Identity,
    header: SnapshotHeader | None,
    directory: Path,
    purpose: Purpose | None,
) -> None:
    """Write the log after the snapshot, up to `index`, and the mark of the restore, as committed."""
    if header is None:
        journal = Journal.open(directory, identity)
    else:
        journal = Journal.create(directory, identity, header)
    first = journal.log_index.last + 1
    try:
        with progress("log", index - first + 1, "entries") as advance:
            for run in history.runs(first, index):
                journal.write(_without_members(run))
                journal.sync()
                advance(journal.log_index.last - first + 1)
        # The mark of the restore is the body of one more entry, with the log time of the last one.
        mark = Restored(identity.cluster_id, purpose).encode()
        term, time_ns = journal.log_index.last_term, time_ns_of(history, index)
        entry = slots.pack_entry_header(index + 1, term, time_ns, EntryKind.TIME, len(mark)) + mark
        journal.write(entry + bytes(-len(entry) % 8))  # Entries are padded to 8 bytes.
        journal.sync()
        # Raft's hard state is the term, the vote and the commit index. The vote is 0, since no
        # candidate ever asked this replica for one.
        journal.write(slots.pack_hard_state(journal.log_index.last_term, 0, journal.log_index.last))
        journal.close()
    except BaseException:
        journal.abandon()
        raise


def _without_members(run: bytearray) -> bytearray:
    """Return `run`, a chunk of encoded entries, with the old cluster's membership changes replaced.

    Removing those entries would shift the indexes of all later ones. So they become SKIP entries
    for a command that does not exist, which change no state.
    """
    rewritten = bytearray()
    for _, _, slot in slots.slots_of(memoryview(run)):
        entry = slots.unpack_entry(slot)
        if entry.kind == EntryKind.CONFIGURATION:
            body = slots.pack_skip_body(0, 0)
            header = slots.pack_entry_header(
                entry.index, entry.term, entry.time_ns, EntryKind.SKIP, len(body)
            )
            slot = memoryview(header + body)
        rewritten += slot
        rewritten += bytes(-len(slot) % 8)
    return rewritten


def _compare(history: History, index: int, directory: Path, identity: Identity) -> None:
    """Read the new log back from the disk and check that it holds the same entries."""
    restored = read_history(directory, identity, open_segments(directory / "journal"))
    crcs: list[int] = []
    for log in (history, restored):
        crc = 0
        for run in log.runs(restored.first, index):
            crc = zlib.crc32(_without_members(run), crc)
        crcs.append(crc)
    original_crc, restored_crc = crcs
    # The new log has one entry more than was restored: the mark of the restore.
    if restored.last != index + 1 or original_crc != restored_crc:
        raise OperatorError(
            f"What was written to {directory} reads back differently: check the disk."
        )
