"""Takes commands, queries and operators' requests from `ingress`.

*Logic* is the process that applies committed log entries to the actors. *Housekeeping* is the set
of checks that the main loop runs several times a second. A *ring* is a queue in shared memory
between two processes. `ingress` comes from the gateway, which owns the sockets. `persist` leads to
the disk, `apply` to logic, and `send` to peers and clients.

A command is taken only while `persist`, `apply` and `send` have room for its entry; otherwise it
stays in the ring. If logic has no time for a command, the command waits in the queue of
admission.py.

While the disk is syncing, commands accumulate in the ring: each entry costs every process a loop
iteration, and an entry proposed now would only wait for the disk. So a leader reads the ring,
queries included, only when the sync finishes, when it holds GATHERED_BYTES, or at the next
housekeeping, and is not woken for less (`ring_want` in shm/ring.h). While logic lags by
BEHIND_ENTRIES_MAX entries or BEHIND_BYTES_MAX, the leader reads nothing until housekeeping, because
logic catches up faster with a few large entries. Both limits grow by what is on its way to a quorum
(windows.py). After a slow sync, the leader briefly waits for the next commands of the clients that
it has just answered, which is called *group commit* (fast_path/group_commit.h).
fast_path/leader_loop.c follows the same rules.

`wanted_bytes` decides when the ring is read, and `take` reads it. `take` first computes the room
for an entry and for queries, and then chooses one of these cases:

1. The replica is stopping, or logic is stalled and there is no room (`refuses_all`). Commands and
   queries are taken, and all are refused.
2. There is no room. Nothing is taken, except that admission still sees the clients' recalls while
   it has a queue.
3. `queries.refusal()` names a reason, such as a full disk or another leader. All commands are
   refused, and the queries are left to queries.py.
4. Memory is full (`is_selective`). The commands are taken, and memory_refusal.py sorts out those
   that are refused.
5. Otherwise, what fits is returned to the caller, to be proposed.

The requests that one call takes are a *split* (ingress_split.py): the commands as the `body` of an
entry, the queries, and the operators' requests. A client *recalls* a request to withdraw it from
admission's queue. `queries` (../queries.py) also knows whether this replica leads, and sends all
refusals, those of commands too.
"""

from functools import partial
from typing import TYPE_CHECKING

from attrs import define, evolve, field

from ....raft import Raft
from ....shm import Consumer, Producer
from ..._native import lib
from ...protocol import slots
from ...replica.config import IN_FLIGHT_ENTRIES_MAX, TransportLimits
from ..admin.admin_replies import AdminReplies
from ..journal_writes import JournalWrites
from ..logic_feed import LogicFeed
from ..queries import Queries
from ..upgrades import Upgrades
from ..windows import Allowance
from .admission import Admission
from .ingress_split import (
    BEHIND_BYTES_MAX,
    BEHIND_ENTRIES_MAX,
    GATHERED_BYTES,
    IngressSplit,
    IngressSplitter,
    Refusal,
)
from .memory_refusal import Run, sort_out
from .memory_room import MemoryRoom

if TYPE_CHECKING:
    from ..._native import CData


@define(eq=False)
class Ingress:
    """The consumer of `ingress`."""

    ring: Consumer
    limits: TransportLimits
    raft: Raft
    journal: JournalWrites
    feed: LogicFeed
    queries: Queries
    admin_replies: AdminReplies
    send: Producer
    memory: MemoryRoom
    upgrades: Upgrades
    admission: Admission
    splitter: IngressSplitter = field(init=False)
    gathered_bytes: int = field(init=False)
    """How much the ring must hold to be read while the disk is syncing."""
    backlog_max: Allowance = field(init=False)
    """How much may be proposed and not yet applied."""
    group: CData | None = field(default=None, init=False)
    """The state of group commit. It is shared with the loop in C, so that a wait continues when
    Python takes over from C or hands back."""

    def __attrs_post_init__(self) -> None:
        self.splitter = IngressSplitter(self.limits)
        self.gathered_bytes = min(GATHERED_BYTES, self.ring.capacity // 4)
        self.fit(0)

    def fit(self, quorum_round_trip_ns: int) -> None:
        """Allow for the entries that logic lacks only because they are not committed yet."""
        behind_bytes = min(BEHIND_BYTES_MAX, self.feed.ring.capacity // 4)
        behind = Allowance(BEHIND_ENTRIES_MAX, behind_bytes)
        self.backlog_max = behind.widened(quorum_round_trip_ns, self.limits)
        self.admission.fit(quorum_round_trip_ns)

    def poll(self, now_ns: int) -> None:
        """Update admission's signs of overload. Call this several times a second."""
        self.admission.poll(now_ns, has_work_ahead=self.queries.leads and not self._is_logic_idle)

    @property
    def _is_logic_idle(self) -> bool:
        feed = self.feed
        has_queries = self.queries.waiting or feed.readable or feed.ring.used()
        return feed.applied_index == self.raft.log.last and not has_queries

    def is_queue_due(self, now_ns: int) -> bool:
        """Return whether to call `take` now for the requests that wait for admission."""
        return self.admission.take_turn(now_ns, is_logic_idle=self._is_logic_idle)

    def wanted_bytes(self, now_ns: int, *, takes_all: bool) -> int:
        """Return how many bytes the ring must hold before anything is taken from it. More than its
        capacity means that nothing is taken. `takes_all` turns off the waiting for larger
        entries."""
        raft = self.raft
        limit = self.backlog_max
        unapplied = raft.log.last - raft.applied_index
        if self.admission.is_queueing:  # The ring is read whenever the queue is served.
            wanted = self.ring.capacity + 1
        elif takes_all or not self.queries.leads:
            wanted = 0
        elif unapplied >= limit.entries or raft.unapplied_bytes >= limit.body_bytes:
            wanted = self.ring.capacity + 1
        elif self.journal.writes:  # The disk is syncing.
            wanted = self.gathered_bytes
        elif self.group is not None and self.group.until_ns:  # Group commit is waiting.
            return lib.group_commit_wanted(self.group, now_ns, self.ring.used())
        else:
            return 0
        self._end_group_commit_wait()
        return wanted

    @property
    def wait_until_ns(self) -> int:
        """When the queue is due, or group commit stops waiting for clients; 0 if neither."""
        return self.admission.wake_ns or (0 if self.group is None else self.group.until_ns)

    def synced(self, now_ns: int, since_ns: int, body: bytes, count: int) -> None:
        """Note that the last entry, which was proposed at `since_ns`, is durable, so that group
        commit may begin a wait."""
        waiting = self.ring.used()
        if self.group is not None and waiting + len(body) <= self.gathered_bytes:
            sync_ns = now_ns - since_ns
            lib.group_commit_synced(self.group, now_ns, sync_ns, count, len(body), waiting)

    def _end_group_commit_wait(self) -> None:
        if self.group is not None:
            self.group.until_ns = 0

    def take(
        self,
        now_ns: int,
        arrived_bytes: int,
        *,
        is_stalled: bool = False,
        count_max: int | None = None,
    ) -> IngressSplit | None:
        """Take as many of the ring's first `arrived_bytes` as there is room for. Return None if
        there is no room at all.

        Commands that this replica must refuse are refused here, and are not in the result. While
        logic `is_stalled`, commands that find no room are refused too, since an operator's request
        may wait behind them. `count_max` limits the commands of the entry.
        """
        self._end_group_commit_wait()
        queries, limits, admission = self.queries, self.limits, self.admission
        refusal = queries.refusal()
        frame_bytes_max = limits.frame_bytes_max + slots.ENTRY_OVERHEAD_BYTES
        entry_room, query_room, is_full = self._rooms(frame_bytes_max, count_max)
        is_blocked = is_full or self.raft.refusal(entry_room) is not None
        is_closed = admission.is_closed(now_ns)
        refuses_all = is_closed or (is_stalled and (is_blocked or admission.is_full))
        if refuses_all:
            reason = slots.REFUSED_DRAINING if is_closed else slots.REFUSED_NOT_READY
            refusal = refusal or Refusal(reason, b"")
            entry_room, query_room = limits.entry_bytes_max, limits.queries_waiting_bytes_max
        elif is_full or (refusal is None and is_blocked):
            # A failed request for room makes the ring wake this process once there is room.
            self.feed.ring.has_room(2 * frame_bytes_max)
            if not admission.is_queueing:
                return None
            entry_room = query_room = 0  # Clients can still recall what waits.
        # While memory is full, the refusal is selective: commands that free memory still pass.
        is_selective = refusal is None and bool(self.memory.refusal)
        if is_selective:
            reason, text = slots.REFUSED_MEMORY_FULL, self.memory.refusal
            refusal = Refusal.of(reason, text, self.send.slot_bytes_max)
        if refusal is not None:
            # Take no more commands than half of the free space in `send` can hold refusals for.
            refusals_max = (self.send.free() // 2) // refusal.slot_bytes
            if is_selective and count_max:
                count_max = min(count_max, refusals_max)
            else:
                count_max = refusals_max
            if not count_max:
                self.send.has_room(2 * refusal.slot_bytes)  # Ask to be woken, as above.
                return None
        takes_no_command = refusal is not None and not is_selective
        fill = partial(admission.split, now_ns=now_ns, refuses_all=takes_no_command)
        takes_controls = self.admin_replies.room
        was_queueing = admission.is_queueing
        split = self.splitter.take(
            self.ring,
            entry_room,
            query_room,
            count_max,
            fill=fill,
            controls=takes_controls,
            run_bytes=arrived_bytes,
        )
        if was_queueing and not admission.is_queueing:
            self.ring.want(0)  # The queue is empty, so wake for each new request again.
        if split.count and refusal is not None:
            self._refuse_commands(split, refusal, is_selective=is_selective)
            admission.refused(split.body + split.queries, now_ns)
        if split.queries and refusal is not None and refuses_all:
            count = sum(1 for _ in slots.slots_of(memoryview(split.queries)))
            queries.refuse(refusal, split.queries, count)
            split.queries = b""
            admission.refused(split.body, now_ns)
        if split.count and self.group is not None:
            self.group.request_bytes = self.splitter.request_bytes if split.queries else 0
        if queries.leads:
            admission.admitted(now_ns)
        return split

    def _rooms(self, frame_bytes_max: int, count_max: int | None) -> tuple[int, int, bool]:
        """Return the room in bytes for an entry, the room for queries, and whether the replica is
        full. It is full if no further entry is allowed now, or if either room is too small for a
        request of the largest size."""
        queries, limits = self.queries, self.limits
        query_room = limits.queries_waiting_bytes_max - queries.waiting_bytes
        if queries.leads:
            entry_room = self._entry_room()
            has_too_many_entries = self.raft.log.last - self.feed.fed >= IN_FLIGHT_ENTRIES_MAX
        else:  # Only a leader makes entries, so the rings for an entry need no room.
            entry_room = limits.entry_bytes_max
            query_room = max(query_room, 0)
            has_too_many_entries = False
        lacks_bytes = entry_room < frame_bytes_max or query_room < frame_bytes_max
        return entry_room, query_room, has_too_many_entries or count_max == 0 or lacks_bytes

    def _refuse_commands(
        self, split: IngressSplit, refusal: Refusal, *, is_selective: bool
    ) -> None:
        """Take the refused commands out of the split. While memory is full, some may stay."""
        taken, refused = Run(b"", 0), Run(split.body, split.count)
        if is_selective:
            build = self.upgrades.active
            if self.memory.waits_for_export:  # Refuse even the commands that free memory.
                build = evolve(build, frees=())
            taken, refused = sort_out(split.body, build, takes_posts=not self.memory.posts_wait)
        if refused.count:
            self.queries.refuse(refusal, refused.body, refused.count)
        split.body, split.count = taken.body, taken.count

    def _entry_room(self) -> int:
        """Return the longest body that the next entry may have. Only half of the free space counts,
        since padding at the end of a ring may take the other half."""
        half_bytes = self.send.capacity // 2
        # If there are peers, half of `send` must be free for their copies of the entry.
        if (
            self.raft.progress
            and self.send.used() > half_bytes
            and not self.send.has_room(half_bytes)
        ):
            return 0  # The copies for the peers might be dropped, which would cost round trips.
        feed = self.feed
        room = min(self.journal.room() // 2, (feed.ring.free() - feed.unfed_bytes) // 2)
        return min(self.limits.entry_bytes_max, room - slots.ENTRY_OVERHEAD_BYTES)
