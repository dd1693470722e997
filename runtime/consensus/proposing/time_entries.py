"""Proposes every TIME entry, each for a `Reason`. Only batches of jobs also come from C
(fast_path/leader_loop.c).

A TIME entry has no commands. It advances *log time*, the only time that handlers see, and so fires
the timers that are due. The logic process (*logic*), which applies the log, reports its next
deadline along with the entries that it has applied. The deadline is therefore out of date until
logic has applied the previous TIME entry, and no further entry is proposed for it before then.
Logic also says how many timers that entry should fire (runtime/logic/timer_pacing.py). Sweeps,
entropy and the entry for a full disk fire timers too, but are rare, and wait for no other entry.

A *sweep* removes old events and replies from the state. *Entropy* is a new secret key for the app's
random numbers. A *backlog* is more due timers than one entry can fire. A client's *will* is a
command that runs when the client is gone, and a *lease* is a worker's claim on an effect.

Besides firing timers, an entry normally advances the *session clock*, by which idle sessions and
leases expire. A client must not expire only because the leader keeps its request waiting. So while
requests wait for a backlog of timers, the entries fire only timers, and stop that clock.

But if the backlog never ended, no session or lease would ever expire, and no client's will would
run. So once a backlog has gone on for some seconds, it counts as *lasting* (timers_first.py). The
clock then runs unless a request has waited for LONG_WAIT_NS, and one entry in each
ORDINARY_EVERY_NS ends sessions as usual.

While timers wait for memory (../admission/memory_room.py), every entry but the rare kinds above is
a `MemoryWait`. The deadline then stays due, so these entries are written only at intervals.

The body of an entry for timers has one of three classes, which `_usual_body` chooses:

    Paced        the ordinary entry, which fires timers and also ends sessions
    TimersOnly   fires only timers, while requests wait for a backlog
    MemoryWait   while timers wait for memory
"""

from collections import Counter
from enum import Enum, auto

from attrs import define, field

from ....actors.protocol.slot_layout import EntryKind
from ....actors.protocol.time_bodies import (
    Entropy,
    MemoryWait,
    Paced,
    Sweep,
    TimeBody,
    TimersOnly,
    Unpaced,
)
from ...protocol.timer_slots import Paces
from ..admission.admission import Admission
from ..idle_digest import IdleDigest
from ..job_batches import JobBatches
from ..log_clock import LogClock
from ..logic_feed import LogicFeed
from ..network import Network
from .proposer import Proposer

NEVER_NS = 1 << 63
MEMORY_WAIT_NS = 250_000_000
LONG_WAIT_NS = 10_000_000_000
"""In a lasting backlog, the session clock stops once a request has waited this long. A lease or a
session might otherwise expire during the wait."""
ORDINARY_EVERY_NS = 1_000_000_000


class Reason(Enum):
    """Why a leader writes a TIME entry."""

    DEADLINE = auto()
    """Log time has reached the deadline that logic has reported."""
    REQUESTS = auto()
    """Requests would overtake a timer that is due (timers_first.py)."""
    READ = auto()
    """A read waits for a newer time (../read_times.py)."""
    IDLE_DIGEST = auto()
    """No entry records the digest of the last replies yet (../idle_digest.py)."""
    JOBS = auto()
    """A batch of jobs is due (../job_batches.py)."""
    SWEEP = auto()
    """Old data is to be forgotten (../compaction/forgetting_schedule.py)."""
    ENTROPY = auto()
    """A term or a build begins, and needs new secret keys (build_entries.py)."""
    FULL_DISK = auto()
    """A snapshot needs an index of its own, to release the log (../compaction/log_compaction.py)."""


@define(eq=False)
class TimeEntries:
    """Logic's deadline and its offer of jobs, and the entries that were proposed for them."""

    proposer: Proposer
    feed: LogicFeed
    log_clock: LogClock
    network: Network
    idle_digest: IdleDigest
    admission: Admission
    """The queue in which clients' requests wait until the leader takes them."""
    jobs: JobBatches = field(factory=JobBatches, init=False)
    deadline_ns: int | None = field(default=None, init=False)
    """The log time that logic waits for."""
    due_ns: int = field(default=NEVER_NS, init=False)
    """When a leader's log time reaches `deadline_ns`, by the monotonic clock."""
    newest: int = field(default=0, init=False)
    """The entry that logic must apply before another is proposed for timers. Normally it is the
    last timer entry."""
    paces: Paces = field(default=Paces({}, {}), init=False)
    """How many timers one entry may fire, as the logic process has last set it."""
    proposed: Counter[Reason] = field(factory=Counter[Reason], init=False)
    """How many entries Python has proposed for each reason."""
    _is_clock_stopped: bool = field(default=False, init=False)
    """Whether the last entry for timers has stopped the session clock, and the reason still
    holds."""
    _is_backlog_lasting: bool = field(default=False, init=False)
    _next_ordinary_ns: int = field(default=0, init=False)
    """The earliest time at which a lasting backlog gets an entry that also ends sessions and
    presences."""
    _next_memory_wait_ns: int = field(default=0, init=False)
    """The earliest time for the next `MemoryWait` that only the deadline calls for."""

    def _append(self, reason: Reason, body: bytes, now_ns: int) -> int:
        """Put an entry into the log, and return its index. The caller has checked for room."""
        self.proposed[reason] += 1
        # Tell the measurement of memory that this entry may fire timers, and so use memory.
        if not self.waits_for_memory:
            self.proposer.memory.timers_index = self.proposer.raft.log.last + 1
        # This entry must directly follow the previous one, so that no handler uses the old keys.
        if reason is Reason.ENTROPY:
            return self.proposer.follow_up(EntryKind.TIME, body, now_ns)
        return self.proposer.propose(EntryKind.TIME, body, now_ns)

    # Timers

    def set_deadline(self, deadline_ns: int | None) -> None:
        """Take logic's next deadline."""
        self.deadline_ns = deadline_ns
        self.reschedule()

    def reschedule(self) -> None:
        """Compute `due_ns` again, after log time has started, stopped or moved."""
        log_time = self.log_clock.time
        if self.deadline_ns is None or log_time is None:
            self.due_ns = NEVER_NS
        else:
            self.due_ns = log_time.reached_at(self.deadline_ns)

    def term_started(self) -> None:
        """Stop waiting for the entry of an earlier term, which may never be applied."""
        self.newest = 0

    @property
    def waits_for_memory(self) -> bool:
        """Whether timers wait until memory is freed."""
        return self.proposer.memory.timers_wait

    def is_armed(self, now_ns: int, reason: Reason = Reason.DEADLINE) -> bool:
        """Return whether an entry would be proposed when it is due, given room for it."""
        is_too_soon = reason is Reason.DEADLINE and now_ns < self._next_memory_wait_ns
        if is_too_soon and self.waits_for_memory:
            return False
        is_deadline_current = self.newest <= self.feed.applied_index
        return is_deadline_current and self._may_run_app(now_ns)

    def _may_run_app(self, now_ns: int) -> bool:
        """Return whether an entry that runs the app's timers or jobs may be proposed now.

        That takes a leader that may write, and a cluster version that is new enough to serve (the
        *floor*). Clients that are queued also get their turns in between.
        """
        may_run_code = self.proposer.is_open() and self.proposer.floor.is_reached
        return may_run_code and not self.admission.is_clients_turn(now_ns)

    def propose(self, reason: Reason, now_ns: int) -> int:
        """Propose an entry for timers, if that is possible. Returns how many were proposed."""
        if not self.is_armed(now_ns, reason):
            return 0
        # Measure now, since timers may fill memory long before the next regular measurement.
        if self.proposer.memory.is_tight:
            self.proposer.measure_memory(now_ns)
        if self.waits_for_memory:
            self._next_memory_wait_ns = now_ns + MEMORY_WAIT_NS
        stops_clock = self._must_stop_clock(now_ns)
        # The clock's stop ends at once, but begins only below, when an entry has been proposed.
        if not stops_clock:
            self._is_clock_stopped = False
        body = self._usual_body(now_ns, stops_clock=stops_clock)
        encoded = body.encode()
        if not self.proposer.has_room_for(len(encoded)):
            return 0
        self.newest = self._append(reason, encoded, now_ns)
        self._is_clock_stopped = stops_clock
        if isinstance(body, Paced):
            self._next_ordinary_ns = now_ns + ORDINARY_EVERY_NS
        return 1

    def _must_stop_clock(self, now_ns: int) -> bool:
        if self._is_backlog_lasting:
            return self.admission.longest_wait_ns(now_ns) >= LONG_WAIT_NS
        return self.admission.waits_for_timers

    def _usual_body(self, now_ns: int, *, stops_clock: bool) -> TimeBody:
        """Return the body of an entry for timers, which says how many may fire and whether sessions
        age."""
        if self.waits_for_memory:
            return MemoryWait(None if self.proposer.memory.waits_for_export else self.paces.usual)
        is_between_ordinary = self._is_backlog_lasting and now_ns < self._next_ordinary_ns
        if stops_clock or is_between_ordinary:
            return TimersOnly.during_wait(self.paces.usual, is_first=not self._is_clock_stopped)
        return Paced(self.paces.usual, self.admission.longest_wait_ns(now_ns))

    def record_last_digest(self, now_ns: int, covered: int) -> None:
        """Once the log is idle, add an entry that records the digest of the last replies. No replay
        needs the entries up to `covered`."""
        proposer, feed = self.proposer, self.feed
        may_record = (
            self._may_run_app(now_ns) and proposer.records_outputs and proposer.has_room_for(0)
        )
        if may_record and self.idle_digest.is_due(now_ns, feed.applied_index, feed.digest, covered):
            self.propose(Reason.IDLE_DIGEST, now_ns)

    # Entries that go ahead of requests. The caller has checked for room.

    def propose_ahead(self, now_ns: int, *, must_fire_all: bool) -> None:
        """Fire the due timers before the requests that follow. `must_fire_all` means that the
        requests have to see the effects of every due timer."""
        if must_fire_all:
            body = TimersOnly.all_due(self.paces.widest)
        else:
            body = TimersOnly.unless_backlog(self.paces.usual)
        self._append(Reason.REQUESTS, body.encode(), now_ns)

    def stop_session_clock(self, now_ns: int) -> bool:
        """Propose an entry that stops the session clock, if it is meant to be stopped. Return
        whether one was proposed.

        Some commands pass while others wait for timers. Without this entry, they would advance the
        clock.
        """
        if not self._is_clock_stopped:
            return False
        self._append(Reason.REQUESTS, TimersOnly.clock_stop().encode(), now_ns)
        return True

    def follow_wait(self, *, is_lasting: bool) -> None:
        """Call this when the wait of requests for timers may have changed."""
        self._is_backlog_lasting = is_lasting
        self._is_clock_stopped &= self.admission.waits_for_timers

    # Rare entries

    def propose_sweep(self, sweep: Sweep, now_ns: int) -> int:
        """Propose a sweep, and return the entry's index, or 0 if there is no room for it."""
        body = sweep.encode()
        has_room = self.proposer.has_room_for(len(body))
        return self._append(Reason.SWEEP, body, now_ns) if has_room else 0

    def propose_entropy(self, secret: bytes, now_ns: int) -> int:
        """Propose an entry with a new secret key, and return its index. No limit applies."""
        return self._append(Reason.ENTROPY, Entropy(secret).encode(), now_ns)

    def propose_for_full_disk(self, now_ns: int) -> int:
        """Propose an entry that gives the next snapshot a new index, and return that index. The
        caller has checked that Raft takes it."""
        return self._append(Reason.FULL_DISK, Unpaced().encode(), now_ns)

    # Jobs

    def due_job_batch(self, now_ns: int) -> bytes:
        """Return the batch of jobs to propose now, or b"".

        Jobs wait while the disk is full, and most of them while memory is full. They also wait
        while requests wait for a backlog of timers, unless that backlog is lasting.
        """
        proposer = self.proposer
        waits_for_timers = self.admission.waits_for_timers and not self._is_backlog_lasting
        if not self._may_run_app(now_ns) or waits_for_timers:
            self.jobs.pause()
            return b""
        term, round_trip_ns = proposer.raft.term, self.network.quorum_round_trip_ns
        build_index = proposer.upgrades.proposed
        return self.jobs.due(term, now_ns, round_trip_ns, proposer.memory, build_index)

    def propose_job_batch(self, body: bytes, now_ns: int) -> int:
        """Propose the batch that was due. Returns how many entries were proposed."""
        proposer = self.proposer
        # What was just taken from `ingress` may have used the room, or begun a drain.
        if not proposer.may_propose(len(body)):
            return 0
        index = self._append(Reason.JOBS, body, now_ns)
        self.jobs.proposed(index, now_ns, self.network.quorum_round_trip_ns)
        if self.jobs.spend_allowance() or proposer.memory.is_paced:
            # Measure now, since jobs may fill memory long before the next regular measurement.
            proposer.measure_memory(now_ns)
        return 1
