"""Simulates the disk of one Raft core: what survives a crash, and what a restart recovers."""

import pickle
from collections import deque

from attrs import Factory, define, evolve, frozen

from leftfold.raft import (
    CONFIGURATION,
    Damage,
    Entry,
    HardState,
    Log,
    Membership,
    Persist,
    Received,
    SnapshotChunk,
)
from leftfold.raft.doubt import ANY_INDEX, LogEnd


@frozen
class SnapshotFile:
    """A whole snapshot. Its state is the list of all applied entries."""

    index: int
    term: int
    membership: Membership
    content: bytes

    @classmethod
    def of(cls, applied: list[Entry], membership: Membership) -> "SnapshotFile":
        fields = [(e.index, e.term, e.time_ns, e.kind, e.body) for e in applied]
        content = pickle.dumps((membership.encode(), fields))
        return cls(applied[-1].index, applied[-1].term, membership, content)

    @classmethod
    def read(cls, content: bytes) -> "SnapshotFile":
        encoded, fields = pickle.loads(content)
        return cls(fields[-1][0], fields[-1][1], Membership.decode(encoded), content)

    @property
    def applied(self) -> list[Entry]:
        _, fields = pickle.loads(self.content)
        return [Entry(*values) for values in fields]

    @property
    def received(self) -> Received:
        time_ns = self.applied[-1].time_ns
        return Received(self.index, self.term, time_ns, len(self.content), self.membership)


@define
class Disk:
    """A disk with a log, which begins at `first`, after an entry of term `base_term`. `pending` has
    the writes that are not synced."""

    hard_state: HardState = Factory(HardState)
    first: int = 1
    base_term: int = 0
    entries: list[Entry] = Factory(list[Entry])
    files: dict[int, SnapshotFile] = Factory(dict[int, SnapshotFile])
    # The snapshot being received: its first chunk, which identifies it, and the bytes so far.
    incoming: SnapshotChunk | None = None
    incoming_bytes: bytearray = Factory(bytearray)
    pending: deque[Persist] = Factory(deque[Persist])
    damage: Damage | None = None
    doubt: LogEnd | None = None
    # The disk as it was before it was wiped; kept until the replica is repaired.
    former: "Disk | None" = None
    # The entries that the last truncation removed. They are needed again if the record that
    # replaced them is damaged.
    replaced: list[Entry] = Factory(list[Entry])
    replaced_from: int = 0
    # Whether it has ever dropped entries that were durable.
    has_dropped: bool = False

    @property
    def last(self) -> int:
        return self.first + len(self.entries) - 1

    @property
    def newest(self) -> SnapshotFile | None:
        return self.files[max(self.files)] if self.files else None

    def term_at(self, index: int) -> int | None:
        if index == self.first - 1:
            return self.base_term
        return self.entries[index - self.first].term if self.first <= index <= self.last else None

    def range(self, first: int, last: int) -> tuple[Entry, ...]:
        assert self.first <= first and last <= self.last, (first, last, self.first, self.last)
        return tuple(self.entries[first - self.first : last - self.first + 1])

    def holds(self, index: int, term: int) -> bool:
        """Whether the entry is durable here, in the log or in a snapshot, or was durable before the
        disk was damaged or wiped: such a replica does not vote until it has the entry again."""
        if self.former is not None and self.former.holds(index, term):
            return True
        if self.damage is not None and index <= self.damage.last:
            return True
        if self.doubt is not None and LogEnd(term, index) <= self.doubt:
            return True
        known = self.term_at(index)
        if known is not None and index >= self.first:
            return known == term
        return self.newest is not None and self.newest.index >= index

    def sync(self, count: int) -> int:
        """Make the oldest `count` pending writes durable; returns the sequence number of the last
        one."""
        sequence = 0
        for _ in range(count):
            write = self.pending.popleft()
            self.damage = write.damage or self.damage
            for chunk in write.chunks:
                self._receive(chunk)
            self._cut(write)
            self._extend(write.entries)
            self.hard_state = write.hard_state or self.hard_state
            sequence = write.sequence
        self._check_commit()
        return sequence

    def crash(self, whole: int = 0, torn: int | None = None) -> bool:
        """Lose the pending writes, except the first `whole` ones and part of the next. That part is
        the truncation and `torn` entries, without the hard state; if `torn` is negative, it is the
        hard state alone. An incomplete snapshot file is removed. Returns whether an entry was
        lost."""
        self.sync(whole)
        lost = sum(len(write.entries) for write in self.pending)
        if torn is not None and self.pending:
            write = self.pending[0]
            if torn < 0:
                self.hard_state = write.hard_state or self.hard_state
                self._check_commit()
            else:
                self._cut(write)
                self._extend(write.entries[:torn])
                lost -= len(write.entries[:torn])
                if write.entries[torn:] and write.entries[-1].term <= self.hard_state.term:
                    self._doubt(LogEnd(write.entries[-1].term, write.entries[-1].index))
        self.pending.clear()
        self.incoming = None
        self.incoming_bytes.clear()
        return lost > 0

    def compact(self, first: int) -> None:
        """Delete everything below `first`."""
        base = self.term_at(first - 1)
        assert base is not None and self.first <= first
        del self.entries[: first - self.first]
        self.first, self.base_term = first, base

    def damage_entry(self, index: int) -> None:
        """Make entry `index` unreadable, and record the damage as the journal would. If the entry
        replaced others, those reappear: what remains is the log as it was before."""
        last = self.entries[-1]
        reappearing = self.replaced if index == self.replaced_from else []
        damage = Damage(index + len(reappearing), last.index, last.term)
        if self.damage is not None and not self.damage.last_term:
            # The disk was wiped earlier, so what remains says nothing about its former contents
            # unless it has a vote.
            damage = damage if self.hard_state.voted_for else Damage(damage.first)
        elif self.damage is not None:
            ends = (self.damage.last_term, self.damage.last), (last.term, last.index)
            damage = evolve(damage, last_term=max(ends)[0], last=max(ends)[1])
        self.damage = damage
        self.entries[index - self.first :] = reappearing
        self.hard_state = evolve(self.hard_state, commit=min(self.hard_state.commit, index - 1))

    def drop_last_batch(self, first: int, *, has_header: bool) -> None:
        """Drop the entries from `first` on, as the journal does with a batch that looks torn."""
        if has_header:
            self._doubt(LogEnd(self.entries[-1].term, self.last))
        else:
            self._doubt(LogEnd(self.hard_state.term, ANY_INDEX))
        self.has_dropped = True
        del self.entries[first - self.first :]
        self.hard_state = evolve(self.hard_state, commit=min(self.hard_state.commit, first - 1))

    def _doubt(self, end: LogEnd) -> None:
        self.doubt = max(end, self.doubt or end)

    def recover(self) -> tuple[Log, int, list[tuple[int, Membership]]]:
        """What the journal reports at startup: the entries' terms without their bodies, the
        snapshot's index, and the configurations."""
        newest = self.newest
        if newest is not None and self.term_at(newest.index) != newest.term:
            # This snapshot was received, and the replica crashed before it truncated the log.
            self.entries.clear()
            self.first, self.base_term = newest.index + 1, newest.term
        boundaries = [(self.first - 1, self.base_term)] if self.first > 1 else []
        for entry in self.entries:
            if not boundaries or boundaries[-1][1] != entry.term:
                boundaries.append((entry.index, entry.term))
        times = [entry.time_ns for entry in self.entries]
        if newest is not None:
            times.append(newest.received.time_ns)
        last_term = self.entries[-1].term if self.entries else self.base_term
        log = Log(self.first, self.last, last_term, boundaries, max(times, default=0))
        applied = 0 if newest is None else newest.index
        configurations = [] if newest is None else [(newest.index, newest.membership)]
        configurations += [
            (entry.index, Membership.decode(entry.body))
            for entry in self.entries
            if entry.kind == CONFIGURATION and entry.index > applied
        ]
        return log, applied, configurations

    def _receive(self, chunk: SnapshotChunk) -> None:
        if chunk.offset == 0:
            self.incoming = chunk
            self.incoming_bytes.clear()
        assert self.incoming is not None and self.incoming.index == chunk.index
        assert len(self.incoming_bytes) == chunk.offset, "a gap in a snapshot"
        self.incoming_bytes += chunk.chunk
        assert chunk.done is (len(self.incoming_bytes) == chunk.size)

    def _cut(self, write: Persist) -> None:
        if write.truncate_from is not None:
            assert write.truncate_from >= self.first
            self.replaced_from = write.truncate_from
            self.replaced = self.entries[write.truncate_from - self.first :]
            del self.entries[write.truncate_from - self.first :]
        restart = write.restart
        if restart is not None:
            keeps = restart.keep_suffix and self.last >= restart.index
            self.entries = self.entries[restart.index + 1 - self.first :] if keeps else []
            self.first, self.base_term = restart.index + 1, restart.term

    def _extend(self, entries: tuple[Entry, ...]) -> None:
        if entries:
            assert entries[0].index == self.last + 1, "a gap in the journal"
        self.entries.extend(entries)

    def _check_commit(self) -> None:
        reached = max(self.last, 0 if self.newest is None else self.newest.index)
        assert self.damage is not None or self.hard_state.commit <= reached, "I6"
