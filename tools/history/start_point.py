"""Finds where a replay starts: at the nearest snapshot up to a position, or at the log's beginning.

A running replica replaces its snapshot by a newer one, and then removes the log before that. So a
reader opens the snapshots before the log's segments, and keeps both open. A damaged snapshot is
named on stderr, and the one before it is used.
"""

import sys
from collections.abc import Iterator

from ...actors import ActorsError, App
from ...actors.limits import Limits
from ...actors.machine.recording.observers import Watch
from ...actors.snapshot.reader import LoadBuild
from ...runtime.errors import CorruptSnapshot, OperatorError
from ...runtime.protocol.snapshot_file import contents, read_header
from ...runtime.replica.identity import Identity
from .checked_replay import Replay
from .open_files import OpenFile

INDEX_OFFSET = 48
"""Where a snapshot's header has its index. An error about a corrupt file names such an offset."""


def snapshot_content(file: OpenFile, identity: Identity, index: int) -> Iterator[bytes]:
    """Yield the content of an open snapshot, and check it. Raises OperatorError with the file's
    name."""
    try:
        header = read_header(file.stable_path)
        header.refuse_foreign(file.path, identity)
        if header.index != index:
            reason = f"it is the snapshot of index {header.index}"
            raise CorruptSnapshot(file.path, INDEX_OFFSET, reason)
        yield from contents(file.stable_path)
    except CorruptSnapshot as error:
        raise CorruptSnapshot(file.path, error.offset, error.why) from None


def restore_nearest(
    snapshots: dict[int, OpenFile],
    identity: Identity,
    app: App,
    index: int,
    position: memoryview | None = None,
    watch: Watch | None = None,
    load: LoadBuild | None = None,
) -> Replay | None:
    """Restore a machine from the newest of these snapshots up to `index`. Return None if there is
    no such snapshot.

    Raises OperatorError if there are some, and none of them can be used.
    """
    last_error: OperatorError | None = None
    for at in sorted((at for at in snapshots if at <= index), reverse=True):
        if last_error is not None:
            print(f"leftfold: {last_error} Using the snapshot of index {at}.", file=sys.stderr)
        try:
            return _restore(snapshots[at], identity, app, at, position, watch, load)
        except OperatorError as error:
            last_error = error
    if last_error is not None:
        raise last_error
    return None


def _restore(
    file: OpenFile,
    identity: Identity,
    app: App,
    index: int,
    position: memoryview | None,
    watch: Watch | None,
    load: LoadBuild | None,
) -> Replay:
    limits = Limits(**identity.limits)
    chunks = snapshot_content(file, identity, index)
    try:
        machine = Replay.restore(
            app, limits, identity.hash_seed, chunks, position=position, watch=watch, load=load
        )
    except ActorsError as refused:
        raise OperatorError(f"{file.path} does not fit the app: {refused}.") from None
    if machine.state.index != index:
        reason = f"its content is of index {machine.state.index}"
        raise CorruptSnapshot(file.path, INDEX_OFFSET, reason)
    header = read_header(file.stable_path)
    if not header.membership:  # A replica without peers has written the snapshot.
        machine.note_sole_writer(header.build.encode())
    return machine
