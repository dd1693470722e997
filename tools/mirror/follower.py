"""A copy of a replica's state at a committed position, and the actors that have changed in it.

The mirror writes its PostgreSQL tables from this copy. The follower only reads the replica's
directory, and replays the log that it finds there. It applies no entry before the replica has, so a
command that hangs or kills the replica's logic process never runs here.

Two checks compare the copy with the replica. The log has digests of all replies and events, which
show a difference at once. But a handler may also store something that no reply shows. So the copy
pauses at the entry of each snapshot that the replica begins, hashes its own actors, and compares
the hashes with the snapshot once that file is complete.
"""

import os
from collections import defaultdict
from collections.abc import Iterable
from contextlib import redirect_stdout, suppress
from hashlib import blake2b
from pathlib import Path

from ...actors import App, _native
from ...actors.errors import StateNotEncodable
from ...actors.machine.recording.change_log import OBSERVED_MAX
from ...actors.protocol.slot_layout import EntryKind
from ...actors.snapshot import format as snapshot_format
from ...runtime.errors import CorruptJournal, OperatorError
from ...runtime.protocol.slots import EntryHeader
from ...runtime.replica.topology import LOGIC
from ..history.builds import builds_for_replay
from ..history.fold import begin
from ..history.log_reader import open_history
from ..history.log_tail import LogReplaced, close_removed, read_on
from ..history.open_files import open_snapshots
from ..history.start_point import snapshot_content
from ..objects.graph import Writes
from ..replicas.status_file import read_process
from ..terminal.progress_bar import progress
from .layout import Layout, layouts_of

CHANGED_MAX = 500_000
"""Beyond this many actors, all count as changed."""
WRITTEN_MAX = 2_000_000
"""Beyond this many written objects, all actors count as changed."""
AWAITED_SNAPSHOTS_MAX = 4
"""The most digests that wait for the replica to finish its snapshots. The oldest is dropped."""
Actor = tuple[int, bytes]
"""The id of an actor's type, and the actor's encoded key."""
Digests = dict[int, bytes]
"""The digest of the actors of each type."""


class StartOver(Exception):
    """This copy is of no more use. A new process must load the replica's newest snapshot."""


class StateDiffers(StartOver):
    """This copy is not the replica's state."""


class Follower:
    """A copy of the replica's state that follows its log. The methods raise StartOver, and
    OperatorError for a directory or a build that is unusable."""

    def __init__(self, directory: Path, scratch: Path) -> None:
        """Load the replica's state. The builds in the log are unpacked in `scratch`."""
        self._history = history = open_history(directory)
        self.identity, self._skips = history.identity, history.skips
        builds = builds_for_replay(history)
        if builds.loader is not None:
            builds.loader.scratch = scratch
        self.local_layouts: list[Layout] = [] if builds.missing else layouts_of(builds.local_app)
        """The tables of the code in the current directory, which may be the next release."""
        self.machine = begin(history, builds.app, self._last_applied(), load=builds.load)
        history.snapshots.clear()
        self.checked_index = self.machine.state.index
        """The last entry at which all actors equaled the replica's snapshot."""
        self.has_checked = False
        """Whether `checked_index` was established by a comparison, rather than by loading the
        snapshot.
        """
        self._digests: dict[int, Digests] = {}
        """This copy's digests at the entries whose snapshots are not compared yet, by index."""
        self._observed: set[Actor] = set()
        """The actors that the current entry has changed. The machine fills it, and `_replay` moves
        them to `_changed`, which collects them until `clear_changes`.
        """
        # None means that all actors count as changed.
        self._changed: set[Actor] | None = None
        self.writes: Writes = {}
        """The objects that were written in the changed actors, once `follow_objects` has been
        called.
        """
        self.machine.observe(changed=self._observed)

    def follow_objects(self) -> None:
        """Fill `writes` from now on."""
        _native.note_writes_in(self.writes)

    def catch_up(self) -> None:
        """Apply what the replica has applied."""
        history = self._history
        try:
            read_on(history)
            if history.skips != self._skips:
                raise StartOver("an operator has skipped a command")
            self.machine.extend(history)
            last = self._last_applied()
            # The logic process publishes the index of a snapshot before it applies a later entry.
            # The index is read after `last`, so if the replica has begun a snapshot at `last` or
            # earlier, the counter already shows it.
            snapshot_index = self._counter("snapshot_begun_index")
            if self.machine.state.index <= snapshot_index <= last:
                self._replay_to(snapshot_index)
                self._note_digests()
            self._replay_to(last)
        # If the log is really damaged, the next start reports that.
        except (LogReplaced, CorruptJournal) as error:
            raise StartOver(str(error)) from None
        close_removed(history, self.machine.state.index)
        self._compare_with_snapshots()

    def changes(self) -> dict[int, list[bytes]] | None:
        """The keys of the actors that may have changed since `clear_changes`, by type; None for all."""
        if self._changed is None:
            return None
        by_type: dict[int, list[bytes]] = defaultdict(list)
        for actor_type, key in self._changed:
            by_type[actor_type].append(key)
        return by_type

    def clear_changes(self) -> None:
        """Count no actor as changed."""
        self._changed = set()
        self.writes.clear()

    def forget_changes(self) -> None:
        """Count all actors as changed."""
        self._changed = None

    def contradicts(self, index: int, time_ns: int) -> bool:
        """Return whether this log has the entry `index` with another time. That proves that `index`
        and `time_ns` come from another log.
        """
        return any(entry.time_ns != time_ns for entry, _ in self._history.entries(index, index))

    def _counter(self, name: str) -> int:
        logic = read_process(self._history.directory, LOGIC)
        return 0 if logic is None else logic.counters.get(name, 0)

    def _last_applied(self) -> int:
        """Return the last committed entry that the replica is known to have applied."""
        history = self._history
        acknowledged = history.acknowledged.index_up_to(history.last)
        applied = max(acknowledged, self._counter("applied_index"))
        # A directory that was restored from a backup records no progress until its replica starts.
        committed = max(history.committed, history.earliest or 0)
        return min(committed, applied) if applied else committed

    def _replay_to(self, last: int) -> None:
        first = self.machine.state.index + 1
        with (
            open(os.devnull, "w") as nowhere,
            redirect_stdout(nowhere),  # The replica has shown what handlers print.
            progress("replaying", last - first + 1, "entries") as advance,
        ):
            for entry, body in self._history.entries(first, last):
                self._replay(entry, body)
                advance(entry.index - first + 1)

    def _replay(self, entry: EntryHeader, body: memoryview) -> None:
        """Apply one entry, and add the actors that it changes to `_changed`. If the machine may not
        have listed them all, or if there are too many, count all actors as changed.
        """
        machine, observed = self.machine, self._observed
        state, build = machine.state, machine.build
        quarantined_count = len(state.quarantined)
        machine.replay(entry, body)
        is_release = machine.state is not state or machine.build != build
        is_repair = (
            entry.kind == EntryKind.QUARANTINE or len(state.quarantined) != quarantined_count
        )
        # The machine lists the changed actors only if it uses transactions, and only up to a limit.
        is_observed = machine.active_rules.transactions and len(observed) < OBSERVED_MAX
        if is_release or is_repair or not is_observed:
            self._changed = None
        elif self._changed is not None:
            self._changed |= observed
            if len(self._changed) > CHANGED_MAX or len(self.writes) > WRITTEN_MAX:
                self._changed = None
        if self._changed is None:
            self.writes.clear()
        observed.clear()

    def _note_digests(self) -> None:
        """Hash the actors as they are now, to compare them later with the replica's snapshot."""
        index = self.machine.state.index
        if index <= self.checked_index or index in self._digests:
            return
        with suppress(StateNotEncodable):  # Then the replica's snapshot fails too.
            self._digests[index] = _actor_digests(self.machine.snapshot(verify=False))
        if len(self._digests) > AWAITED_SNAPSHOTS_MAX:
            del self._digests[min(self._digests)]

    def _compare_with_snapshots(self) -> None:
        """Compare the noted digests with those of the replica's snapshots that are complete."""
        if not self._digests:
            return
        for index, file in open_snapshots(self._history.directory).items():
            if (own := self._digests.pop(index, None)) is None:
                continue
            try:
                stored = _actor_digests(snapshot_content(file, self.identity, index))
            except OperatorError:  # The replica reports a damaged snapshot.
                continue
            if own != stored:
                raise StateDiffers(_difference(self.machine.app, index, own, stored))
            # The actors agree, but this machine will go on reporting an earlier difference in its
            # outputs. A copy that is loaded from the snapshot starts without that.
            if self.machine.known_difference:
                raise StartOver("the replica has a snapshot from after the difference")
            self.checked_index, self.has_checked = index, True


def _actor_digests(snapshot: Iterable[bytes]) -> Digests:
    """Hash the actors in a snapshot, by type.

    A snapshot is a series of records: headers, then the actors, and then the rest of the state. An
    ACTORS record has many actors of one type, and a PART has items of one actor's large container.
    """
    hashers: dict[int, blake2b] = defaultdict(blake2b)
    for kind, _, payload in snapshot_format.split(snapshot):
        if kind > snapshot_format.Kind.PART:
            break
        if kind >= snapshot_format.Kind.ACTORS:  # Both kinds begin with the actor type.
            actor_type = snapshot_format.ACTORS.unpack_from(payload)[0]
            hashers[actor_type].update(payload)
    return {actor_type: hasher.digest() for actor_type, hasher in hashers.items()}


def _difference(app: App, index: int, own: Digests, stored: Digests) -> str:
    ids = {id for id, _ in own.items() ^ stored.items()}
    names = ", ".join(actor.name for id, actor in app.actor_types.items() if id in ids)
    return f"its copy of {names or 'the state'} differed from the replica's at entry {index}"
