"""Compares the members' clocks, so that a single wrong clock is detected and does no harm.

*Log time* is the leader's clock as the entries record it, and the only time that handlers see. A
peer is *linked* while this replica has a connection to it.

Once per ASK_NS, each replica asks its peers for their wall clocks (protocol/condition.py) and
computes their offsets from its own. The median is taken as the true time, so a leader with a wrong
clock follows the others, and every replica can tell which clock is wrong. If only two clocks are
known and they disagree, nobody can tell which is wrong. The true time is taken to lie between them,
and log time continues unadjusted. A replica that is alone, or whose peers are too old to reply,
uses its own clock.

After its clock is stepped or the machine wakes from sleep, a replica asks again before trusting it.

The same replies carry the peers' disk health (leadership/disk_handover.py).
"""

from collections.abc import Callable, Mapping
from typing import Any

from attrs import define, field

from ...raft import Raft, Role
from ..protocol.build_offer import BuildOffer
from ..protocol.condition import Condition
from ..replica.clock import Clock, WallTime

ASK_NS = 2_000_000_000
SLOW_ANSWER_NS = 500_000_000
"""A reply that takes longer than this measures the peer's clock too imprecisely, and is not
used."""
WRONG_NS = 1_000_000_000
"""Two clocks that are further apart than this are not both right."""
CLOCK_STEP_NS = 100_000_000
"""A wall clock that moved by more than this against the monotonic clock was set, or the machine was
suspended."""
SETTLE_NS = 1_000_000_000
"""How long to wait for the peers' replies after the wall clock has jumped."""
FOREVER_NS = 1 << 62
UNANSWERED_MAX = 30
"""A replica's clock is ignored after this many unanswered requests."""
REMEDY = "correct the clock, and keep it in sync with a time service such as chrony."


@define(eq=False)
class MemberClocks:
    """The other members' clocks and disk health, as last reported."""

    raft: Raft
    clock: Clock
    offers: Mapping[int, BuildOffer]
    """The build that each linked replica offers."""
    send: Callable[[Condition], None]
    report: Callable[[dict[str, Any]], None]
    sync_ns: int = field(default=0, init=False)
    """How long this replica's disk has lately taken to sync."""
    full: bool = field(default=False, init=False)
    """Whether this replica's disk is full. This field and `sync_ns` go into its replies."""
    known: dict[int, Condition] = field(factory=dict[int, Condition], init=False)
    """The last answer of each replica."""
    ahead_ns: dict[int, int] = field(factory=dict[int, int], init=False)
    """How far the clock of each replica is ahead of this one's."""
    _unanswered: dict[int, int] = field(factory=dict[int, int], init=False)
    _ask_again_ns: int = field(default=0, init=False)
    _settled_ns: int = field(default=0, init=False)
    """Until when the local clock is distrusted, after being stepped."""
    _base_ns: int | None = field(default=None, init=False)
    """The wall clock minus the monotonic clock at the last poll. A change means that the wall clock
    was stepped."""
    _reported: str = field(default="", init=False)
    """The subject of the last warning, so that it is not repeated; empty if there is none."""

    # Requests and replies

    def poll(self) -> None:
        """Ask the others when it is time to, and tell the operator which clock is wrong. To be
        called several times a second."""
        now_ns = self.clock.monotonic_ns()
        base_ns = self.clock.wall_ns() - now_ns
        if self._base_ns is not None and abs(base_ns - self._base_ns) > CLOCK_STEP_NS:
            # The wall clock was stepped, so the offsets from it are void. Ask again at once.
            self._ask_again_ns = 0
            if self.ahead_ns:
                self._settled_ns = now_ns + SETTLE_NS
            self.ahead_ns.clear()
        self._base_ns = base_ns
        if now_ns >= self._ask_again_ns:
            self._ask_again_ns = now_ns + ASK_NS
            for replica in self.raft.membership.members - {self.raft.id}:
                self.ask(replica)
        self._report_wrong_clocks()

    def ask(self, replica: int) -> None:
        """Ask one replica, if it is linked."""
        self._unanswered[replica] = self._unanswered.get(replica, 0) + 1
        if self._unanswered[replica] > UNANSWERED_MAX:
            self.ahead_ns.pop(replica, None)
            self.known.pop(replica, None)
        if replica in self.offers:
            self.send(self._condition(replica, self.clock.monotonic_ns(), answers=False))

    def received(self, condition: Condition) -> None:
        """Answer a request, or record a reply."""
        if not condition.answers:
            self.send(self._condition(condition.source, condition.asked_ns, answers=True))
            return
        now_ns = self.clock.monotonic_ns()
        took_ns = now_ns - condition.asked_ns
        self.known[condition.source] = condition
        self._unanswered[condition.source] = 0
        if 0 <= took_ns <= SLOW_ANSWER_NS:
            # The peer has read its clock about half a round trip ago.
            peer_wall_ns = condition.wall_ns + took_ns // 2
            self.ahead_ns[condition.source] = peer_wall_ns - self.clock.wall_ns()
            # Once all voters have answered, there is nothing more to wait for after a step.
            if self._other_voters() <= self.ahead_ns.keys():
                self._settled_ns = 0

    def _condition(self, target: int, asked_ns: int, *, answers: bool) -> Condition:
        wall_ns = min(max(0, self.clock.wall_ns()), FOREVER_NS - 1)
        raft = self.raft
        return Condition(
            raft.id, target, raft.term, asked_ns, wall_ns, self.sync_ns, self.full, answers
        )

    # Conclusions from the replies

    def wall(self) -> WallTime:
        """Return the range in which the true time lies, according to all voters whose clocks are
        known. Usually the range is a single instant."""
        own_ns = self.clock.wall_ns()
        # If the local clock has just been stepped, and the peers have not answered yet, any time is
        # possible.
        if self.clock.monotonic_ns() < self._settled_ns and self.raft.log.last_time_ns:
            return WallTime(0, FOREVER_NS)
        known = self._other_voters() & self.ahead_ns.keys()
        offsets = sorted([0, *(self.ahead_ns[id] for id in known)])  # 0 is the local clock's.
        # These are the two middle offsets, which coincide for an odd number of clocks.
        lower, upper = offsets[(len(offsets) - 1) // 2], offsets[len(offsets) // 2]
        # If the middle clocks agree, the range is one instant: the local clock's time if that
        # agrees with them too, and otherwise the lower middle clock's.
        if upper - lower <= WRONG_NS:
            if abs(lower) <= WRONG_NS:
                lower = 0  # The local clock is the most precise, if it is right.
            upper = lower
        return WallTime(own_ns + lower, own_ns + upper)

    def wrong(self) -> dict[int, int]:
        """Return the replicas whose clocks are wrong, and how far each is ahead of the time of
        day."""
        own_ns, wall = self.clock.wall_ns(), self.wall()
        if wall.latest_ns - wall.earliest_ns > WRONG_NS:
            return {}  # The true time is not known, so nobody can tell which clock is wrong.
        offsets = {self.raft.id: 0, **self.ahead_ns}
        errors_ns = {id: own_ns + offset - wall.earliest_ns for id, offset in offsets.items()}
        return {id: ns for id, ns in errors_ns.items() if abs(ns) > WRONG_NS}

    def warning(self) -> str:
        """Say which clock is wrong and what to do, or return "" if none is known to be wrong."""
        wall, wrong = self.wall(), self.wrong()
        # A range of FOREVER_NS is no disagreement. It only means that the local clock was stepped.
        if WRONG_NS < wall.latest_ns - wall.earliest_ns < FOREVER_NS:
            apart = duration(wall.latest_ns - wall.earliest_ns)
            others = " and ".join(map(str, sorted(self.ahead_ns)))
            return (
                f"The clocks of this replica, {self.raft.id}, and of replica {others} are {apart} apart. "
                f"Log time continues as before. Find out which is wrong, and {REMEDY}"
            )
        if not wrong:
            return ""
        listed = "; ".join(
            f"that of replica {id} is {duration(abs(ns))} {'ahead' if ns > 0 else 'behind'}"
            for id, ns in sorted(wrong.items())
        )
        return (
            f"A clock disagrees with those of the other replicas: {listed}. On that machine, "
            f"{REMEDY}"
        )

    def _other_voters(self) -> frozenset[int]:
        return frozenset(self.raft.membership.electors - {self.raft.id})

    def _report_wrong_clocks(self) -> None:
        """The leader reports every wrong clock; other replicas report only their own."""
        message = self.warning()
        # The subject names the wrong clocks but not their offsets, which vary from poll to poll. If
        # nobody can tell which clock is wrong, the message's first letter stands in.
        subject = ",".join(map(str, sorted(self.wrong()))) or message[:1]
        if message and self.raft.role is not Role.LEADER and self.raft.id not in self.wrong():
            return
        if subject != self._reported:
            self._reported = subject
            agree = "The clocks of all replicas agree again."
            self.report({"warning": message} if message else {"notice": agree})


def duration(ns: int) -> str:
    """Format a duration, as in `8 h 0 min`."""
    seconds = round(ns / 1e9)
    if seconds < 1:
        return f"{ns / 1e6:.0f} ms"
    if seconds < 120:
        return f"{seconds} s"
    if seconds < 7200:
        return f"{seconds // 60} min"
    if seconds < 172_800:
        return f"{seconds // 3600} h {seconds % 3600 // 60} min"
    return f"{round(seconds / 86_400)} days"
