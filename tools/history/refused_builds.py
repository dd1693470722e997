"""Finds the builds that a log names but that never became active, because they could not read the
state.

An entry that names such a build looks like one that activates it, so the outcome must be found in
another way. A snapshot follows each upgrade, and shows which build is active. Where that snapshot
is gone, another process replays the entries, from the last snapshot before those that the caller
wants. It replays only entries that a replica is known to have applied, so a handler that never
returns cannot hang the caller.
"""

import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from ...actors.protocol.build_record import BuildRecord
from ...actors.snapshot import format as snapshot_format
from ...runtime.errors import OperatorError
from ...runtime.protocol.slots import read_outputs_note
from .builds import Builds, named_builds, newest_stored
from .comparing import worker
from .log_reader import History
from .start_point import snapshot_content


def leave_out_refused(builds: Builds, history: History, first: int, last: int) -> None:
    """Remove the refused builds from `builds.activations`, for the entries from `first` to
    `last`."""
    if not builds.activations:
        return
    # An *activation* is (index of the entry, build). Those since the newest snapshot up to `first`
    # are worked out again, beginning with the build that the snapshot has.
    snapshot_index, stored = newest_stored(history, first)
    snapshot = None if stored is None else (snapshot_index, stored)
    earlier: list[tuple[int, BuildRecord]] = []
    if snapshot:
        earlier = [(index, build) for index, build in builds.activations if index < snapshot_index]
    named = named_builds(history, (), snapshot)
    unchanged = _unchanged_entries(named, history, last)
    builds.is_guessed = unchanged is None
    if unchanged:
        named = named_builds(history, unchanged, snapshot)  # Again, ignoring those entries.
    builds.activations = earlier + named


def _unchanged_entries(
    named: list[tuple[int, BuildRecord]], history: History, end: int
) -> list[int] | None:
    """Return the indexes of the entries up to `end` that did not activate the build that they name.
    If the replay fails, say so on stderr and return None."""
    first = _first_unconfirmed(named, history)
    if first is None:
        return []
    later = (entry.index for entry, _ in history.build_entries() if first <= entry.index <= end)
    last = max((index for index in later if was_applied(history, index)), default=None)
    if last is None:
        return []
    log = str(history.directory.resolve()), "-", ".", str(history.reach or "")
    arguments = "unchanged", *log, str(first), str(last)
    process = worker.start("fold_worker", history.identity, Path("."), subprocess.PIPE, *arguments)
    output, errors = process.communicate()
    if process.returncode:
        reason = worker.error_text(process, errors).splitlines()[-1]
        print(f"leftfold: assuming that no build was refused: {reason}", file=sys.stderr)
        return None
    return [int(line) for line in output.splitlines()]


def _first_unconfirmed(changes: list[tuple[int, BuildRecord]], history: History) -> int | None:
    """Return the first entry that changes the code, and that no snapshot shows to have taken
    effect. Entries that are too old to be replayed are passed over."""
    # A snapshot confirms a change if it was taken between that change and the next one.
    for at in range(1, len(changes)):
        _, previous = changes[at - 1]
        index, record = changes[at]
        next_index = changes[at + 1][0] if at + 1 < len(changes) else history.last + 1
        can_replay = history.earliest is not None and history.earliest < index
        if record.names == previous.names or not can_replay:
            continue
        snapshots = (taken_at for taken_at in history.snapshots if index <= taken_at < next_index)
        if record not in (stored_build(history, taken_at) for taken_at in snapshots):
            return index
    return None


def stored_build(history: History, index: int) -> BuildRecord | None:
    """Return the build that is active in the snapshot of this entry, if the snapshot names one."""
    with suppress(OperatorError):  # The snapshot is damaged.
        content = snapshot_content(history.snapshots[index], history.identity, index)
        kind, _, payload = next(snapshot_format.split(content))
        if kind == snapshot_format.Kind.BUILD:
            return BuildRecord.read(snapshot_format.decode_builds(payload).active)
    return None


def was_applied(history: History, index: int) -> bool:
    """Whether the replica is known to have finished this entry: a snapshot or a recorded digest
    covers it."""
    if max(history.snapshots, default=0) >= index:
        return True
    if history.acknowledged.reaches(index):
        return True
    for entry, _ in history.entries(index + 1, history.last):
        # An entry's header may note the digest of the outputs up to `distance` entries before it.
        distance, _ = read_outputs_note(entry.note)
        if distance and entry.index - distance >= index:
            return True
    return False
