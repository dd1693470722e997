"""Hands a follower's state to the C fast path (follower_loop.h), and takes it back.

`enter` checks that no component has unusual work pending, and copies the state to C for one *run*
of many iterations, including a few in-flight entries and messages. `leave` copies it back, leaving
each component as its own methods would have.

The *fast path* is the common case of the consensus process's main loop (switch.py). *Logic* is the
process that applies the log, and the *journal* the one that writes it to disk. They are reached
through the *rings* `apply` and `persist`, which are queues of messages (*slots*) in shared memory.

`follow` is the C struct throughout, and follower_loop.h describes each of its fields. Three things
may be in flight, and are copied: the entries that logic has not been given, the *writes* that the
journal has not confirmed (handover.py), and the *replies*, which acknowledge entries to the leader
once their write is on disk. Three indexes of `feed` say how far logic is: it has applied the entry
`applied_index`, was given `fed`, and may be given `feedable`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from attrs import define, evolve, field

from ....raft import FastPathState
from ....shm import Waiter
from ..._native import ffi, lib
from ...protocol import raft_messages, slots
from ...replica.placement import SPIN_BATCH_BYTES_MAX
from ...replica.shm_functions import SHM_TABLE
from .handover import (
    NEW_ENTRIES_BYTES_MAX,
    copy_writes,
    entry_buffer,
    new_entries,
    numbers_of,
    writes_in,
)
lazy from ..process import Consensus

if TYPE_CHECKING:
    from ..._native import CData

RUN_BYTES_MAX = NEW_ENTRIES_BYTES_MAX // 4
"""The maximum number of bytes that one iteration reads from a ring."""
REFILL_SHARE = 2
"""If logic is far behind, Python gives it more entries once 1 / REFILL_SHARE of `apply` is free."""
CARRIED_BYTES_MAX = NEW_ENTRIES_BYTES_MAX // 8
CARRIED_MAX = 64
"""The maximum number of entries, writes and acknowledgements that may be in flight when a run in C
begins."""


@define(eq=False)
class FollowerLoop:
    """The struct that C works on (follower_loop.h), and the objects whose state it borrows."""

    consensus: Consensus
    bell: Waiter
    """What C sleeps on, until another process writes to one of the input rings."""
    _follow: CData = field(init=False, repr=False)
    _slots: memoryview = field(init=False, repr=False)
    """The buffer with the slots of the entries, one after the other."""
    _keep_alive: list[CData] = field(factory=lambda: list["CData"](), init=False, repr=False)
    """Objects to which the struct points, which must live as long as it does."""
    _last: int = field(default=0, init=False)
    """The log's end when the run began."""
    _initial: FastPathState = field(init=False, repr=False)
    """Raft's state when the run began. `leave` replaces the fields that C has changed."""

    def __attrs_post_init__(self) -> None:
        consensus = self.consensus
        follow = self._follow = ffi.new("struct follower_loop *")
        follow.calls = SHM_TABLE
        follow.bell = ffi.cast("struct doorbell *", self.bell.handle)
        for at, ring in enumerate(consensus.rings.inputs.consumers):
            follow.inputs[at] = ffi.cast("struct ring_end *", ring.handle)
        persist, apply, send = consensus.journal.ring, consensus.rings.apply, consensus.rings.send
        for name, ring in (("persist", persist), ("apply", apply), ("send", send)):
            setattr(follow, name, ffi.cast("struct ring_end *", ring.handle))
            setattr(follow, f"{name}_bytes", ring.capacity)
        follow.slot_bytes_max = min(persist.slot_bytes_max, apply.slot_bytes_max)
        follow.run_bytes_max = RUN_BYTES_MAX
        follow.spin_bytes_max = SPIN_BATCH_BYTES_MAX
        buffer = ffi.from_buffer("uint8_t[]", entry_buffer(), require_writable=True)
        self._slots = memoryview(ffi.buffer(buffer))
        follow.slots, follow.slots_bytes_max = buffer, len(buffer)
        self._keep_alive.append(buffer)
        raft_messages.set_layouts(follow.layouts)
        # Point the struct at two metrics in shared memory, so that C updates them itself.
        for name in ("commit", "applied"):
            word = consensus.counters.counters[f"{name}_index"].word
            pointer = ffi.from_buffer("uint64_t[]", word)
            self._keep_alive.append(pointer)
            setattr(follow, f"{name}_count", pointer)

    def replace_calls(self, calls: int) -> None:
        """Replace the table of functions that C calls, so that a test can control the clock and the
        waits."""
        self._follow.calls = ffi.cast("struct shm_calls *", calls)

    # From Python to C

    def enter(self) -> bool:
        """Hand the state to C if the next iteration qualifies for the fast path."""
        if not self._may_enter():
            return False
        exported = self.consensus.raft.export_state()
        if not self._copy_in_flight(exported):
            return False
        self._initial = exported
        self._copy_numbers(exported)
        return True

    def _may_enter(self) -> bool:
        """Return whether no component has work pending that only Python can do."""
        consensus = self.consensus
        if not consensus.lifecycle.serving:
            return False  # The replay may not be over.
        raft, feed, peers = consensus.raft, consensus.feed, consensus.peers
        journal = consensus.journal
        return (
            not consensus.lifecycle.draining
            and not consensus.rings.no_room
            and not consensus.ingress.admission.is_queueing
            and consensus.skips.are_told
            and consensus.snapshots.wanted is None
            and not consensus.admin_replies.waiting
            and not peers.unsent_peers
            and not peers.disk_low
            and not peers.is_asked  # Python must forward the question to logic.
            and not journal.waiting
            and not journal.repair_end_bytes  # Python must see the confirmation.
            and bool(journal.repeated)  # C ends each write with the term, vote and commit index.
            and len(journal.writes) <= CARRIED_MAX
            and not feed.unfed_bytes
            and feed.is_steady
            and raft.follows_steadily
            and raft.applied_index == feed.applied_index
            and raft.config.recent_bytes_max >= len(self._slots)
        )

    def _copy_in_flight(self, exported: FastPathState) -> bool:
        """Give C the entries, writes and acknowledgements in flight. Returns False if there are too
        many, or if the entries are not in memory."""
        follow, feed, log = self._follow, self.consensus.feed, self.consensus.raft.log
        if len(exported.replies) > CARRIED_MAX or exported.applying != feed.feedable:
            return False
        self._last = log.last
        # If logic lacks entries that found no room in `apply`, Python goes on feeding it. C then
        # needs none of the earlier entries.
        follow.refill_bytes = self._refill_bytes() if feed.fed < feed.feedable else 0
        first = log.last + 1 if follow.refill_bytes else feed.fed + 1
        follow.first, follow.begins[0] = first, 0
        if log.last - first >= CARRIED_MAX:
            return False
        if log.last >= first and not self._copy_entries(first, log.last):
            return False
        copy_writes(follow.writes, self.consensus.journal, exported)
        for at, (sequence, index) in enumerate(exported.replies):
            follow.replies[at].sequence, follow.replies[at].index = sequence, index
        return True

    def _refill_bytes(self) -> int:
        """Return the free space in `apply` at which the run in C ends; it is enough for the next
        entry."""
        feed = self.consensus.feed
        entries = self.consensus.raft.log.entries(feed.fed + 1, feed.fed + 1)
        assert entries is not None, "the next entry is in memory"
        next_bytes = slots.padded(slots.ENTRY_HEADER_BYTES + len(entries[0].body))
        return max(next_bytes, self._follow.apply_bytes // REFILL_SHARE)

    def _copy_entries(self, first: int, last: int) -> bool:
        """Pack these entries into `_slots`, and note their offsets in `begins`. Return False if
        they are too large, or not in memory."""
        entries = self.consensus.raft.log.entries(first, last)
        if entries is None:
            return False
        size = 0
        for at, entry in enumerate(entries, 1):
            slot = self.consensus.journal.slot_of(entry, 0)
            if size + len(slot) > CARRIED_BYTES_MAX:
                return False
            self._slots[size : size + len(slot)] = slot
            size += len(slot)
            self._follow.begins[at] = size
        return True

    def _copy_numbers(self, exported: FastPathState) -> None:
        """Give C the rest of the state: ids, times and indexes."""
        follow, consensus = self._follow, self.consensus
        raft, deadline_ns = consensus.raft, consensus.time_entries.deadline_ns
        follow.id, follow.leader = raft.id, raft.leader_id
        follow.term, follow.vote = raft.term, raft.voted_for
        # A follower's logic emits nothing, unless a client has subscribed to this replica.
        follow.tag = 0 if consensus.feed.has_subscribers else slots.SILENT
        follow.iterations = 0
        follow.tick_due_ns, follow.tick_ns = consensus.next_tick_ns, consensus.tick_ns
        follow.election_timeout = raft.election_timeout
        follow.now = {
            "last": self._last,
            "handed_bytes": consensus.journal.handed_bytes,
            "digest": consensus.feed.digest,
            "deadline_ns": slots.NO_DEADLINE if deadline_ns is None else deadline_ns,
            "given_bytes": 0,
            "digests_bytes": 0,
            "elapsed": exported.election_elapsed,
            "entries": self._last + 1 - follow.first,
            "write_first": 0,
            "write_count": len(exported.writes),
            "reply_first": 0,
            "reply_count": len(exported.replies),
            **numbers_of(exported),
        }

    @property
    def iterations(self) -> int:
        """The number of iterations in the last run."""
        iterations: int = self._follow.iterations
        return iterations

    @property
    def leaves_logic_to_python(self) -> bool:
        """Whether logic is so far behind that Python, not C, feeds it during this run."""
        return bool(self._follow.refill_bytes)

    def run(self, until_ns: int, spin_ns: int) -> int:
        """Run the loop in C. Returns the `follower_reason` for leaving it."""
        reason: int = lib.follower_run(self._follow, until_ns, spin_ns)
        assert reason != lib.FOLLOWER_BROKEN, "a ring or the bell refused"
        return reason

    def step(self) -> int:
        """Run one iteration without waiting, for tests."""
        reason: int = lib.follower_step(self._follow, self.consensus.clock.monotonic_ns())
        return reason

    # From C to Python

    def leave(self) -> None:
        """Take the state back from C, and update each object."""
        follow, consensus = self._follow, self.consensus
        if not follow.iterations:
            return
        raft, now = consensus.raft, follow.now
        writes = writes_in(follow.writes, lib.FOLLOWER_WRITES, now.write_first, now.write_count)
        packed, entries = new_entries(
            self._slots, self._offset_of, self._last + 1, now.last, now.applied
        )
        raft.import_state(
            evolve(
                self._initial,
                packed=packed,
                entries=entries,
                # A write is (bytes handed over, sequence, log's end, commit index). Raft takes the
                # last three fields, and the journal below the first two.
                writes=[write[1:] for write in writes],
                replies=self._replies(now),
                election_elapsed=now.elapsed,
                **numbers_of(now),
            )
        )
        consensus.next_tick_ns = follow.tick_due_ns
        consensus.journal.replace(
            now.handed_bytes,
            [write[:2] for write in writes],
            slots.pack_hard_state(raft.term, raft.voted_for, now.given_commit),
            b"",
        )
        fed = consensus.feed.fed if follow.refill_bytes else now.applying
        consensus.feed.resume(fed, now.applying, 0, now.given_bytes)
        if now.digests_bytes:
            digests = bytes(ffi.buffer(follow.digests, now.digests_bytes))
            consensus.divergence.output_checks.applied(now.digests_first, digests)
        deadline_ns = None if now.deadline_ns == slots.NO_DEADLINE else now.deadline_ns
        consensus.applied(now.applied, now.digest, deadline_ns)

    def _replies(self, now: CData) -> list[tuple[int, int]]:
        """(sequence, index) of the acknowledgements that wait for a write."""
        replies: list[tuple[int, int]] = []
        for at in range(now.reply_first, now.reply_first + now.reply_count):
            reply = self._follow.replies[at % lib.FOLLOWER_REPLIES]
            replies.append((reply.sequence, reply.index))
        return replies

    def _offset_of(self, index: int) -> int:
        """Return the offset of this entry's slot."""
        offset: int = self._follow.begins[index - self._follow.first]
        return offset
