"""The identity of a replica and the lock of its directory: the files `identity.json` and `lock`.

The identity consists of the cluster's id, the replica's id, the seed of Python's hashes, the limits
that all replicas must share, and the app's name. The first start writes it durably before there is
a *journal*, which is the log on disk, and it never changes. If a directory is not empty and not a
replica's, nothing is written there.

If the identity is missing but a journal is there, the replica does not start: with a new identity,
its votes and its log would count as another replica's. It does not start either if the journal is
missing, unless it never had one. Two marker files tell these cases apart: `fresh` is written before
the identity, and `begun` replaces it once the journal exists.

The supervisor locks the directory, and its four children inherit the lock. So no second replica can
start in the directory as long as one of the five processes is alive.
"""

import hashlib
import json
import os
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any
lazy import fcntl  # Windows lacks it, and `leftfold schema` imports this module there.

import attrs
from attrs import field, frozen

from ...actors.limits import SECOND_NS
from ..errors import DirectoryInUse, LostJournal, NewerFormat, NotAReplica, OperatorError
from .clock import Clock
from .durable_files import (
    NO_SPACE,
    NoHardLinks,
    contents_of,
    create_directory,
    has_lost_name,
    replace,
    write_new,
)

FORMAT = 1
RESTORED_FORMAT = 2
"""The format of the identity of a replica that was restored from a backup, and whose log has an
entry that marks the restore. The fields are those of FORMAT. The higher number keeps out releases
before 0.12.0, which would misread that entry."""
IDENTITY_NAME = "identity.json"
LOCK_NAME = "lock"
BEGUN_NAME = "begun"
FRESH_NAME = "fresh"
"""This file exists until the journal has been created."""
RESTORED_NAME = "restored"
"""A restore creates this file, so that the first start keeps the restored build of the app active,
instead of switching to the code that the replica is started with
(runtime/logic/build_objections.py)."""
LOCK_WAIT_S = 3.0
LOCK_POLL_S = 0.02


@frozen(kw_only=True)
class Identity:
    """What never changes about a replica."""

    cluster_id: bytes
    replica_id: int
    hash_seed: int
    app: str
    limits: Mapping[str, int] = field(factory=dict[str, int])
    created_ns: int
    founders: Mapping[int, str] = field(factory=dict[int, str])
    """The members of the cluster when this replica was created, with their peer addresses. Empty if
    it is standalone.
    """
    joining: bool = False
    """The replica joined an existing cluster, and learns the members from the log."""
    origin: str = ""
    """The id of the cluster from whose backup this one was restored, in hex; else empty."""
    origin_members: Mapping[int, str] = field(factory=dict[int, str])
    """The members of that cluster, with their peer addresses."""
    format: int = FORMAT

    def to_json(self) -> bytes:
        """Encode as the content of identity.json."""
        fields = attrs.asdict(self) | {"cluster_id": self.cluster_id.hex()}
        return (json.dumps(fields, indent=2) + "\n").encode()

    @classmethod
    def from_json(cls, text: bytes) -> Identity:
        """Decode. Raises KeyError, TypeError or ValueError for what `to_json` did not write."""
        fields: dict[str, Any] = json.loads(text)
        cluster_id = bytes.fromhex(fields["cluster_id"])
        if len(cluster_id) != 16:
            raise ValueError("a cluster id has 16 bytes")
        return cls(
            cluster_id=cluster_id,
            replica_id=int(fields["replica_id"]),
            hash_seed=int(fields["hash_seed"]),
            app=str(fields["app"]),
            limits={str(name): int(value) for name, value in fields["limits"].items()},
            created_ns=int(fields["created_ns"]),
            founders={int(id): str(address) for id, address in fields.get("founders", {}).items()},
            joining=bool(fields.get("joining", False)),
            origin=str(fields.get("origin", "")),
            origin_members={
                int(id): str(address) for id, address in fields.get("origin_members", {}).items()
            },
            format=int(fields.get("format", FORMAT)),
        )


def new_identity(
    app: str,
    *,
    replica_id: int = 1,
    cluster_id: bytes | None = None,
    limits: Mapping[str, int] | None = None,
) -> Identity:
    """Create a new identity, of a new cluster unless `cluster_id` is given."""
    return Identity(
        cluster_id=cluster_id or os.urandom(16),
        replica_id=replica_id,
        hash_seed=int.from_bytes(os.urandom(4), "little"),
        app=app,
        limits=limits or {},
        created_ns=Clock().wall_ns(),
    )


def member_identity(
    app: str,
    replica_id: int,
    cluster_id: bytes,
    founders: Mapping[int, str],
    *,
    limits: Mapping[str, int],
    hash_seed: int | None = None,
    joining: bool = False,
) -> Identity:
    """Create the identity of a member of a cluster with several replicas.

    The hash seed and the limits must be the same for all members.

    Without a `hash_seed`, the seed is derived from the cluster's id, so that the members agree on
    it without talking to each other.
    """
    derived = int.from_bytes(hashlib.blake2b(cluster_id, digest_size=4).digest(), "little")
    return Identity(
        cluster_id=cluster_id,
        replica_id=replica_id,
        hash_seed=derived if hash_seed is None else hash_seed,
        app=app,
        limits=limits,
        created_ns=Clock().wall_ns(),
        founders=founders,
        joining=joining,
    )


def open_identity(directory: Path, app: str, fresh: Identity | None = None) -> Identity:
    """Return the identity of the replica in `directory`.

    If the directory is empty or missing, create it and write the identity `fresh`, or else
    `new_identity(app)`.
    """
    try:
        create_directory(directory, private=True)
        existing = _load(directory)
        if existing is not None:
            return existing
        _refuse_other_content(directory)
        identity = fresh or new_identity(app)
        # Write this file first, since an identity with neither this file nor a journal means that
        # the journal was deleted.
        write_new(directory / FRESH_NAME, b"This replica has not begun its journal yet.\n")
        if write_new(directory / IDENTITY_NAME, identity.to_json()):
            return identity
        # Another process was faster; the lock decides which of the two runs.
        return load_identity(directory)
    except OSError as error:
        raise _unusable(directory, error) from error


def require_usable(directory: Path) -> None:
    """Raise OperatorError unless a replica could start in this directory, which is created."""
    try:
        create_directory(directory, private=True)
        if _load(directory) is None:
            _refuse_other_content(directory)
    except OSError as error:
        raise _unusable(directory, error) from error
    os.close(lock_directory(directory))


def load_identity(directory: Path) -> Identity:
    """Return the identity of an existing replica. Raises OperatorError if there is none."""
    try:
        identity = _load(directory)
    except OSError as error:
        raise _unusable(directory, error) from error
    if identity is None:
        nested = sorted(str(path.parent) for path in directory.glob(f"*/{IDENTITY_NAME}"))
        remedy = (
            f"one of {', '.join(nested)}" if nested else "the one that `leftfold run` was given"
        )
        raise NotAReplica(
            f"{directory} is not the directory of a replica: it has no {IDENTITY_NAME}. "
            f"Name {remedy}."
        )
    return identity


def replace_identity(directory: Path, identity: Identity) -> None:
    """Replace the identity of a replica that has no entry and has never voted.

    Raises OperatorError, including if the replica is running.
    """
    os.close(lock_directory(directory))  # This only checks that no replica is running.
    try:
        replace(directory / IDENTITY_NAME, identity.to_json())
    except OSError as error:
        raise _unusable(directory, error) from error


def refuse_lost_journal(directory: Path, segments: int) -> None:
    """Raise LostJournal if the replica had a journal and now has none, since it may have voted.
    `segments` is the number of the journal's files."""
    if segments:
        return
    had_journal = (directory / BEGUN_NAME).exists() or not (directory / FRESH_NAME).exists()
    if had_journal:
        raise LostJournal(
            f"{directory} no longer has a journal: the replica's term and vote are lost, and with "
            "them whatever it acknowledged. Put the journal back, or remove this replica from "
            "the cluster and let one with an empty directory join under a new id."
        )


def mark_begun(directory: Path) -> None:
    """Record that the journal exists. Call this before the replica votes or acknowledges anything.

    Raises OperatorError.
    """
    path = directory / BEGUN_NAME
    try:
        if not path.exists():
            write_new(path, b"This replica has begun its journal, and does not start without it.\n")
        (directory / FRESH_NAME).unlink(missing_ok=True)
    except OSError as error:
        raise _unusable(directory, error) from error


def _load(directory: Path) -> Identity | None:
    """Return the directory's identity, or None if it has no such file."""
    path = directory / IDENTITY_NAME
    try:
        text = path.read_bytes()
    except FileNotFoundError:
        return None
    try:
        version = int(json.loads(text)["format"])
        if version <= RESTORED_FORMAT:
            return Identity.from_json(text)
    except (KeyError, TypeError, ValueError, AttributeError) as error:
        raise NotAReplica(
            f"{path} cannot be read as the identity of a replica ({error}). "
            "Restore it from a copy of the directory; do not make a new one."
        ) from error
    raise NewerFormat(
        f"{path} has format {version}, which this leftfold is too old to read. "
        "Start it with the version that wrote it, or a later one."
    )


def _refuse_other_content(directory: Path) -> None:
    """Raise NotAReplica if a directory without an identity holds more than an interrupted first
    start can have left there."""
    ours = {LOCK_NAME, FRESH_NAME}
    names = sorted(path.name for path in contents_of(directory))
    if "journal" in names:
        raise NotAReplica(
            f"{directory} has a journal but no {IDENTITY_NAME}: the replica has lost its "
            f"identity. Restore {IDENTITY_NAME} from a copy; a new one would forget the votes "
            "cast under the old one."
        )
    foreign = [name for name in names if name not in ours and not name.endswith(".tmp")]
    if foreign:
        raise NotAReplica(
            f"{directory} is not the directory of a replica, and not empty: it has {foreign[0]}. "
            "Choose another directory, or an empty one."
        )


def _unusable(directory: Path, error: OSError) -> OperatorError:
    if isinstance(error, NoHardLinks):
        return OperatorError(
            f"Cannot use {directory}: {error.strerror}, which a replica needs. Choose a directory "
            "on another one, such as ext4 or XFS."
        )
    if error.errno in NO_SPACE:
        return OperatorError(
            f"Cannot use {directory}: {error.strerror}. Delete other programs' files or enlarge the "
            "disk, then start the replica again."
        )
    return OperatorError(
        f"Cannot use {directory}: {error.strerror} ({error.filename}). "
        "Choose a directory that this user can read and write."
    )


def lock_directory(directory: Path, wait_s: float = LOCK_WAIT_S) -> int:
    """Lock a replica's directory, and return the descriptor of the lock.

    It waits up to `wait_s` for a previous replica that is about to exit. Children inherit the
    descriptor, and the lock lasts until every process has closed it or exited. Raises
    DirectoryInUse.
    """
    path = directory / LOCK_NAME
    try:
        file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
    except OSError as error:
        raise _unusable(directory, error) from error
    clock = Clock()
    deadline_ns = clock.monotonic_ns() + int(wait_s * SECOND_NS)
    while True:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            break
        except BlockingIOError:
            if clock.monotonic_ns() >= deadline_ns:
                holder = os.pread(file, 32, 0).decode(errors="replace").strip() or "unknown"
                os.close(file)
                raise DirectoryInUse(
                    f"{directory} is in use by pid {holder}. Stop that replica first, "
                    "or choose another directory."
                ) from None
            time.sleep(LOCK_POLL_S)
    with suppress(OSError):  # The disk may be full, and the pid only improves a message.
        os.ftruncate(file, 0)
        os.pwrite(file, f"{os.getpid()}\n".encode(), 0)
    os.set_inheritable(file, True)
    return file


def is_displaced(directory: Path, lock: int) -> bool:
    """Return whether the directory was removed, moved or replaced since `lock_directory` returned
    `lock`."""
    return has_lost_name(lock, directory / LOCK_NAME)
