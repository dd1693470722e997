"""Admits clients' requests by the time that they will take, so that overload stays out of the log.

What is committed always runs, even if its caller has long given up. So a leader keeps only AHEAD_NS
of work in front of the logic process, plus what is on its way to a quorum (work_ahead.h). The other
requests wait in a fair queue (fair_queue.h). Their clients are told that they wait. A client can
then send less, or *recall* (withdraw) a request that would be late (runtime/client/throttle.py). A
client that knows nothing of this simply waits.

Nothing here is replicated, so the decisions may depend on clocks.

*Logic* is the process that applies the log, and `ingress` is the ring (a queue in shared memory) in
which requests arrive. A *split* is one batch from that ring, sorted into commands, queries and
operators' requests (ingress_split.py). The *fast path* is the common case of the main loop, in C.

While nothing waits, requests bypass the queue, and fast_path/leader_loop.c applies the same test.
Otherwise Python serves the queue every few milliseconds, which is soon enough because logic has
work for longer than that.

For each batch, the caller calls `split`, then `refused` if it turns some of the requests away after
all, and then `admitted`. `split` has two routes:

- While `is_queueing` is false, the whole batch goes on if logic has time for it. Otherwise the
  queue comes into use.
- `_serve_queue` moves the batch into the queue, takes out as much as logic has time for, and tells
  the waiting clients. `is_queueing` ends once the queue is empty.

With `refuses_all`, the caller is going to refuse every command. That takes none of logic's time, so
no request has to wait.
"""

import secrets
from collections import deque
from statistics import median_low
from typing import TYPE_CHECKING

from attrs import define, field

from ....shm import Counters, Histogram, Producer
from ..._native import ffi, lib
from ...replica.config import NS_PER_MS, NS_PER_S
from ...replica.request_costs import RequestCosts
from ...replica.shm_functions import SHM_TABLE
from ..logic_feed import LogicFeed
from .headroom import Headroom

if TYPE_CHECKING:
    from ..._native import CData

AHEAD_NS = 50 * NS_PER_MS
"""How much work may be in front of logic. It is enough to keep logic busy while consensus waits for
a CPU core, yet short for a caller to wait."""
POLL_NS_MIN, POLL_NS_MAX = 200_000, 10 * NS_PER_MS
"""The range of intervals at which the queue is served. The interval starts short, since requests
may be waiting only because their cost is not known yet."""
NOTICES_NS = 25 * NS_PER_MS
"""The interval between rounds of notices, which tell clients that their requests wait."""
SILENT_HOLD_NS = 200 * NS_PER_MS
"""Admission *holds*, or stops briefly, when logic takes far longer than estimated (work_ahead.h).
Clients hear of a hold only after this time, so that a short pause throttles nobody."""
CALM_NS = NS_PER_S
"""An overload is over once nothing has waited for this long."""
SUSTAINED_NS = NS_PER_S
"""The queue must have been in use for this long before the leader counts as overloaded."""
DRAIN_NS = NS_PER_S
"""A replica that is stopping serves its queue for this long, and then refuses the rest."""
QUEUE_RINGS = 4
"""The queue holds this many times as many bytes as the ring `apply`. Beyond that, the gateway stops
reading its connections."""
COMMIT_SAMPLES = 5
"""How many recent commits are timed, to estimate the next."""
SERVICE_SAMPLES = 40
"""How many rounds of notices a slow or expensive batch is remembered for."""
UNLIMITED_NS = 1 << 62
HOLD_ALL, HOLD_NONE = -(1 << 63), (1 << 63) - 1
MILLISECONDS_MAX = (1 << 32) - 1


@define(eq=False)
class Admission:
    """Decides which of the requests that have arrived go on to the log or to logic now."""

    costs: RequestCosts | None
    """The measured costs of requests. Without a logic process, as in tests, this is None and
    everything is admitted."""
    feed: LogicFeed
    """Gives logic the committed entries, through the ring `apply`."""
    headroom: Headroom
    """Admits fewer commands while a follower has to catch up."""
    send: Producer
    """The ring to the gateway, which passes messages on to clients and peers."""
    counters: Counters
    ahead: CData = field(init=False, repr=False)
    """The `struct work_ahead`, which the fast path shares."""
    is_queueing: bool = field(default=False, init=False)
    held_from_ns: int = field(default=HOLD_NONE, init=False)
    """The app's requests that arrived at this time or later must wait for a backlog of timers
    (../proposing/timers_first.py). HOLD_NONE means that no request waits, and HOLD_ALL that all
    do."""
    wake_ns: int = field(default=0, init=False)
    """When the queue is served next; 0 while it is empty."""
    _queue: CData = field(init=False, repr=False)
    _work: CData = field(init=False, repr=False)
    """The estimated cost (`struct work`) of the requests that `split` last let through."""
    _waits: Histogram = field(init=False, repr=False)
    """The histogram of waiting times. This reference keeps it mapped while C writes to it."""
    _output: CData = field(init=False, repr=False)
    """The buffer in which C writes refusals and notices for clients."""
    _began_ns: int = field(default=0, init=False)
    """When requests last began to queue."""
    _served_ns: int = field(default=0, init=False)
    """When the queue was last served."""
    _next_notices_ns: int = field(default=0, init=False)
    _drain_by_ns: int = field(default=UNLIMITED_NS, init=False)
    """When a replica that is stopping begins to refuse what still waits."""
    _overloaded_ns: int = field(default=0, init=False)
    """How long the queue has been in use. Gaps in its use are subtracted, and pauses such as a wait
    for timers do not count."""
    _round_trip_ns: int = field(default=0, init=False)
    _timed_entry: tuple[int, int] | None = field(default=None, init=False)
    """(index, time of the proposal) of the entry whose commit is being timed."""
    _commits_ns: deque[int] = field(factory=lambda: deque([0], COMMIT_SAMPLES), init=False)
    _services_ns: deque[int] = field(factory=lambda: deque([0], SERVICE_SAMPLES), init=False)
    """For each recent round of notices, the longest time from a batch's admission to its end."""
    _expensive_costs_ns: deque[int] = field(factory=lambda: deque([0], SERVICE_SAMPLES), init=False)
    """For each recent round of notices, the greatest cost of the expensive requests in a running
    batch."""

    def __attrs_post_init__(self) -> None:
        table = ffi.NULL if self.costs is None else self.costs.table
        self.ahead = ffi.new("struct work_ahead *", {"costs": table, "budget_ns": AHEAD_NS})
        queue = lib.fair_queue_new(
            table, QUEUE_RINGS * self.feed.ring.capacity, secrets.randbits(64)
        )
        if queue == ffi.NULL:
            raise MemoryError
        self._waits = self.counters.histograms["admission_wait_ns"]
        queue.wait_ns, queue.calls = ffi.cast("uint64_t *", self._waits.words), SHM_TABLE
        self._queue = ffi.gc(queue, lib.fair_queue_free)
        self._work = ffi.new("struct work *")
        self._output = ffi.new("uint8_t[]", self.send.slot_bytes_max)

    @property
    def waits_for_timers(self) -> bool:
        """Whether a request of the app that arrived now would wait for overdue timers."""
        return self.held_from_ns != HOLD_NONE

    @property
    def is_full(self) -> bool:
        """Whether further requests stay in `ingress`."""
        return self._queue.bytes >= self._queue.bytes_max

    def longest_wait_ns(self, now_ns: int) -> int:
        """Return how long the oldest request in the queue has waited, or 0 if there is none."""
        return lib.fair_queue_longest_wait_ns(self._queue, now_ns) if self.is_queueing else 0

    def is_closed(self, now_ns: int) -> bool:
        """Return whether the replica is stopping, and must refuse what still waits."""
        return now_ns >= self._drain_by_ns

    def is_clients_turn(self, now_ns: int) -> bool:
        """Return whether timers and jobs must wait until the queued clients have had their turn.

        Even a single timer may take far longer than all the clients' work that is admitted ahead of
        it. That admitted work counts as the last part of the clients' turn, so the wait ends early
        by that much.
        """
        if not self.is_queueing or self.waits_for_timers:
            return False
        return now_ns + self.ahead.budget_ns < self.ahead.costs.clients_turn_ns

    def take_turn(self, now_ns: int, *, is_logic_idle: bool) -> bool:
        """Return whether the queue should be served now, and if so, schedule its next turn."""
        if now_ns < self.wake_ns and not is_logic_idle:
            return False
        # The longer requests have been queueing, the less often the queue is served.
        self.wake_ns = now_ns + min(POLL_NS_MIN + (now_ns - self._began_ns) // 2, POLL_NS_MAX)
        return True

    def split(self, split: CData, now_ns: int, *, refuses_all: bool) -> None:
        """Sort the requests in a `struct wire_split` into its buffers of commands, queries and
        operators' requests. Any that may not go on yet are put into the queue instead."""
        if not self.is_queueing:
            malformed = lib.wire_split_ingress(split)
            assert not malformed, "gateway put a malformed run into ingress"
            if self.costs is None:
                return
            fits = lib.work_ahead_fits(self.ahead, split, self._work, now_ns)
            # Only commands and queries wait for timers. A batch may have neither, but only the
            # DRAIN that announces a graceful stop. The queue never takes a DRAIN, so it would stay
            # in the ring even with nothing ahead of it.
            must_wait = self.waits_for_timers and bool(split.body_count or split.queries_count)
            if (fits and not must_wait) or refuses_all:
                return
            if lib.work_ahead_is_holding(self.ahead) or must_wait:
                self._next_notices_ns = now_ns + SILENT_HOLD_NS
            # The queue comes into use. Subtract the time for which it was unused from the duration
            # of the overload.
            unused_ns = now_ns - self._served_ns
            self._overloaded_ns = max(0, self._overloaded_ns - unused_ns)
            self._began_ns = self._served_ns = now_ns
            self.wake_ns = now_ns + POLL_NS_MIN
            # Discard the timings so far. While nothing queued, the end of a batch was noticed only
            # at the next request, so they are too long.
            self.ahead.slowest_ns = self.ahead.costliest_ns = 0
        self._serve_queue(split, now_ns, refuses_all=refuses_all)

    def _serve_queue(self, split: CData, now_ns: int, *, refuses_all: bool) -> None:
        """Move new requests from the ring into the queue, and fill `split` with as many queued
        requests as logic has time for."""
        queue = self._queue
        lib.fair_queue_hold_from(queue, HOLD_NONE if refuses_all else self.held_from_ns)
        malformed = lib.fair_queue_take(queue, split, now_ns)
        assert not malformed, "gateway put a malformed run into ingress"
        if queue.met_drain:
            self._drain_by_ns = min(self._drain_by_ns, now_ns + DRAIN_NS)
        self._time_commit(now_ns)
        room_ns = lib.work_ahead_room_ns(self.ahead, now_ns)
        room_ns = self.headroom.limit_ns(room_ns, now_ns)
        if refuses_all:
            room_ns = UNLIMITED_NS
        self._work = ffi.new("struct work *")
        needs_another_split = lib.fair_queue_give(queue, split, self._work, room_ns, now_ns)
        # If there is time for more than this split could hold, serve the queue again soon.
        if needs_another_split:
            has_given = split.body_count or split.queries_count
            self.wake_ns = now_ns if has_given else min(self.wake_ns, now_ns + NS_PER_MS)
        is_paused = self.waits_for_timers or bool(lib.work_ahead_is_paused(self.ahead, now_ns))
        if not is_paused:
            self._overloaded_ns += now_ns - self._served_ns
        self._served_ns = now_ns
        self._tell_clients(now_ns, is_paused=is_paused)
        self.is_queueing = queue.count > 0
        if not self.is_queueing:
            self.wake_ns, self._timed_entry = 0, None

    def refused(self, rest: bytes, now_ns: int) -> None:
        """Record that only the requests in `rest` were admitted, and that the others from the last
        `split` were refused after all.

        Refusals take none of logic's time, so more requests may follow at once.
        """
        if self.is_queueing:
            self.wake_ns = now_ns
        if self.costs is not None:
            self._work = ffi.new("struct work *")
            lib.work_add(self._work, self.costs.table, rest, len(rest), now_ns)

    def admitted(self, now_ns: int) -> None:
        """Count the requests from the last `split` as work ahead of logic. Their commands become
        the next entry."""
        if self.costs is None:
            return
        work, index = self._work, self.feed.raft.log.last + 1
        lib.work_ahead_add(self.ahead, work, index, now_ns)
        self.headroom.spend(work.commands_ns, now_ns)
        if work.commands_ns and self.is_queueing and self._timed_entry is None:
            self._timed_entry = index, now_ns

    # The way to a quorum

    def fit(self, quorum_round_trip_ns: int) -> None:
        """Widen the budget by the time of a commit, during which admitted work cannot reach logic
        yet."""
        self._round_trip_ns = quorum_round_trip_ns
        self.ahead.budget_ns = AHEAD_NS + self._commit_ns

    @property
    def _commit_ns(self) -> int:
        """The time that a commit takes. It is a median, since one slow sync must not let a flood
        into the log."""
        return max(self._round_trip_ns, median_low(self._commits_ns))

    def _time_commit(self, now_ns: int) -> None:
        """Record how long the timed entry has taken to commit, if it is committed by now."""
        if self._timed_entry is None:
            return
        index, proposed_ns = self._timed_entry
        if index <= self.feed.feedable:
            self._commits_ns.append(now_ns - proposed_ns)
            self._timed_entry = None
            self.fit(self._round_trip_ns)

    # Reports

    def _tell_clients(self, now_ns: int, *, is_paused: bool) -> None:
        """Send clients the queue's refusals, and notices that their requests wait.

        Raft's messages need the ring `send` too, so this uses at most a quarter of it.
        """
        ring_room = self.send.capacity // 4 - self.send.used()
        room = max(0, min(len(self._output), ring_room))
        size = lib.fair_queue_refusals(self._queue, self._output, room)
        if now_ns >= self._next_notices_ns:
            self._next_notices_ns = now_ns + NOTICES_NS
            self._services_ns.append(self.ahead.slowest_ns)
            self._expensive_costs_ns.append(self.ahead.costliest_ns)
            self.ahead.slowest_ns = self.ahead.costliest_ns = 0
            expensive_ms = max(self._expensive_costs_ns) // NS_PER_MS
            service_ms = max(self.ahead.budget_ns, *self._services_ns) // NS_PER_MS
            overloaded_ms = min(self._overloaded_ns // NS_PER_MS, MILLISECONDS_MAX)
            flags = 0
            if is_paused:
                flags |= lib.QUEUE_PAUSED
                overloaded_ms = 0
            if self.waits_for_timers:
                flags |= lib.QUEUE_WAITS_FOR_TIMERS
            # The order is that of `struct queue_notice`.
            fields = service_ms, overloaded_ms, flags, expensive_ms
            notice = ffi.new("struct queue_notice *", fields)
            after_refusals = self._output + size
            size += lib.fair_queue_notices(self._queue, notice, after_refusals, room - size, now_ns)
        if size:
            is_written = self.send.write(bytes(ffi.buffer(self._output, size)))
            assert is_written, "three quarters of the ring are free"

    def poll(self, now_ns: int, *, has_work_ahead: bool) -> None:
        """Update the signs of overload. Call this several times a second."""
        # Clear the estimate if logic is idle, or if this replica no longer leads. Logic may never
        # get what a deposed leader has admitted.
        if not has_work_ahead:
            lib.work_ahead_clear(self.ahead)
        if now_ns - self._served_ns >= CALM_NS:
            self._overloaded_ns = 0
            self._services_ns.clear()
            self._expensive_costs_ns.clear()
        is_overloaded = self._overloaded_ns >= SUSTAINED_NS
        self.headroom.poll(now_ns, self._commit_ns, is_overloaded=is_overloaded)
        counters = self.counters.counters
        counters["requests_queued"].set(self._queue.count)
        counters["requests_recalled"].set(self._queue.recalled)
        counters["overloaded_s"].set(self._overloaded_ns // NS_PER_S)
