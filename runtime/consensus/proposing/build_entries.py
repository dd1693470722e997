"""Writes the entries that activate a build, once ../upgrades.py and ../preparations.py have decided
that it is time.

A *build* is one version of the app, and its *record* names it and holds its sources. If the sources
do not fit into one entry, BUILD_PART entries precede the record, and no other entry comes between
them. If the app uses `context.secure_rng`, an entry with a new key follows the record.

Each replica *offers* the build that it was started with. The *floor* is the oldest cluster version
(the version of leftfold's own replicated behavior) that may serve requests (../version_floor.py).
"""

from collections.abc import Callable

from attrs import define

from ....actors.determinism.secure_random import KEY_BYTES
from ....actors.protocol.slot_layout import EntryKind
from ...protocol.build_names import Build
from ..lifecycle import Lifecycle
from ..preparations import Preparations
from ..upgrades import Upgrades
from ..version_floor import VersionFloor
from .proposer import Proposer
from .time_entries import TimeEntries


@define(eq=False)
class BuildEntries:
    """The build that this replica was started with, on its way into the log."""

    build: Build
    proposer: Proposer
    time_entries: TimeEntries
    lifecycle: Lifecycle
    upgrades: Upgrades
    preparations: Preparations
    entry_bytes_max: int
    random_bytes: Callable[[int], bytes]

    def poll(self, now_ns: int) -> None:
        """Activate the build that all voters offer, once the state is prepared for it.

        Two things go first: raising the active build to the floor, and a switch for which an
        operator is waiting. After that, there is either no build to activate, a build whose refusal
        must be logged, or a build that waits for the replicas' preparation. `proposer.is_open()`
        means that this replica leads, and may propose entries of its own.
        """
        proposer, upgrades, preparations = self.proposer, self.upgrades, self.preparations
        preparations.poll(now_ns)
        if proposer.is_open() and self.reach_floor(now_ns):
            return
        if preparations.serves_operator(now_ns):
            return
        may_propose = not self.lifecycle.is_alone and proposer.is_open()
        body = upgrades.due(now_ns) if may_propose else None
        has_nothing_to_propose = proposer.is_open() and body is None and upgrades.is_settled
        self.floor.watch(is_stuck=has_nothing_to_propose)
        if body is None:
            preparations.forget()
        elif refusal := upgrades.noting_failure(preparations.failure):
            if proposer.has_room_for(len(refusal)):
                upgrades.proposed = proposer.propose(EntryKind.UPGRADE, refusal, now_ns)
                preparations.forget()
        elif preparations.is_ready(upgrades.common_version() or 0, now_ns):
            first_entry_bytes = min(len(body), self.entry_bytes_max)
            if proposer.has_room_for(first_entry_bytes):
                self.upgrade(body, now_ns)

    @property
    def floor(self) -> VersionFloor:
        """The floor that says whether the active cluster version may serve."""
        return self.proposer.floor

    def reach_floor(self, now_ns: int) -> bool:
        """Raise the active build's cluster version, if it is too old to serve. Returns whether an
        entry was proposed. No limit applies, since no request is admitted meanwhile."""
        body = self.floor.next_attempt() if self.upgrades.is_settled else None
        if body is None:
            return False
        index = self.follow_up(EntryKind.UPGRADE, body, now_ns)
        entropy_index = self.add_entropy(now_ns)  # 0 if no such entry is needed
        self.upgrades.proposed = entropy_index or index
        return True

    def upgrade(self, body: bytes, now_ns: int) -> None:
        """Propose an UPGRADE entry. The caller has checked that there is room."""
        parts, _ = self.upgrades.split(body)
        if parts:
            self.upgrades.proposed = self.follow_up(EntryKind.UPGRADE, body, now_ns)
        else:
            self.upgrades.proposed = self.proposer.propose(EntryKind.UPGRADE, body, now_ns)
        self.add_entropy(now_ns)
        self.preparations.forget()

    def follow_up(self, kind: int, record: bytes, now_ns: int) -> int:
        """Append a build's record after the parts that it needs, and return its index."""
        parts, last = self.upgrades.split(record)
        for part in parts:
            self.proposer.follow_up(EntryKind.BUILD_PART, part, now_ns)
        return self.proposer.follow_up(kind, last, now_ns)

    def add_entropy(self, now_ns: int, *, for_uuids: bool = False) -> int:
        """Propose an entry with new secret keys, if the app uses `context.secure_rng`. Return its
        index, or 0.

        `for_uuids` forces the entry. It is set when a term has begun without a build's record,
        which would have carried fresh entropy.
        """
        if not (self.build.needs_entropy or for_uuids):
            return 0
        return self.time_entries.propose_entropy(self.random_bytes(KEY_BYTES), now_ns)

    def names(self) -> bytes:
        """Return the body of the entry that starts a term, if that activates no new build."""
        return self.build.text.encode()
