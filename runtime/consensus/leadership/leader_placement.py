"""Moves the lead to the voter with the highest priority, and among equals to the one nearest a
quorum.

Raft elects whoever asks first. So each replica sends the others its *candidacy*: its priority, and
its round trip to a quorum (protocol/candidacy.py). The leader compares itself with the other
voters, and hands over to one that is better placed and could serve at once. A transfer makes
clients wait for about four round trips, and these rules keep it rare:

* The gain must be large, and must have lasted for STEADY_NS.
* A leader that the operator has chosen stays for TENURE_NS, or until its predecessor has restarted.
* A replica that was handed the lead and lost it within TENURE_NS declines it for a while, and twice as
  long each time. A leader whose transfer has failed waits in the same way.

A *tenure* is one term of this replica as the leader. A replica that was handed the lead for being
better placed is *on trial* for its first TENURE_NS.
"""

from collections.abc import Callable, Mapping
from typing import Any

from attrs import define, evolve, field

from ....raft import Raft, Role
from ...protocol.build_offer import BuildOffer
from ...protocol.candidacy import Candidacy
from ...replica.config import NS_PER_MS, NS_PER_S
from ..member_clocks import duration
from ..network import Network
from .disk_handover import DiskHandover
from .logic_lag import LagHandover

FARTHER_FACTOR = 2
FARTHER_NS = 15 * NS_PER_MS
"""A leader hands over if its round trip to a quorum is both FARTHER_FACTOR times another voter's
and FARTHER_NS longer. Load alone can explain a smaller difference, and the load would move with the
lead."""
STEADY_NS = 5 * NS_PER_S
"""How long another voter must stay better placed before a handover. This covers two of each
member's reports."""
TENURE_NS = 600 * NS_PER_S
"""How long an operator's choice of leader holds, and how long any other new leader is on trial. It
is enough for an operator to stop the former leader."""
PAUSE_NS_MIN = 10 * NS_PER_S
PAUSE_NS_MAX = 3_600 * NS_PER_S


@define
class Backoff:
    """A pause that doubles each time."""

    until_ns: int = 0
    _next_ns: int = PAUSE_NS_MIN

    def begin(self, now_ns: int) -> None:
        """Start the next pause."""
        self.until_ns = now_ns + self._next_ns
        self._next_ns = min(2 * self._next_ns, PAUSE_NS_MAX)


@define
class Tenure:
    """A term in which this replica leads."""

    term: int
    began_ns: int
    is_operators_choice: bool
    is_on_trial: bool
    """Whether this leader was handed the lead for being better placed. If it loses the lead during
    its trial, it declines the lead for a while."""
    challenged_ns: int | None = None
    """Since when another voter has been better placed."""
    retry: Backoff = field(factory=Backoff)


@define(eq=False)
class LeaderPlacement:
    """The choice of a better leader, for both the leader that hands over and the member that offers
    to lead."""

    raft: Raft
    network: Network
    priority: int
    offers: Mapping[int, BuildOffer]
    """The build of the app that each connected peer offers. Only the keys matter here: they show
    which peers can be reached."""
    lag_handover: LagHandover
    disk_handover: DiskHandover
    send: Callable[[Candidacy], None]
    report: Callable[[dict[str, Any]], None]
    _candidacies: dict[int, Candidacy] = field(factory=dict[int, Candidacy], init=False)
    _transfer: Candidacy | None = field(default=None, init=False)
    """The last announcement of a transfer to this replica."""
    _operators_choice: int = field(default=0, init=False)
    """The replica to which this one has last handed over at an operator's request, or 0."""
    _tenure: Tenure | None = field(default=None, init=False)
    _declining: Backoff = field(factory=Backoff, init=False)
    """The pause during which this replica does not offer to lead."""
    _is_willing: bool = field(default=False, init=False)

    def poll(self, now_ns: int, *, is_ready: bool, has_room: bool) -> None:
        """Hand over the lead if it is time to. Call this several times a second.

        A replica without room in its memory does not offer to lead, but still hands over.
        """
        self._follow_role(now_ns)
        reaches_quorum = self.network.quorum_round_trip_ns > 0
        is_able = is_ready and has_room and reaches_quorum
        self._is_willing = is_able and now_ns >= self._declining.until_ns
        tenure = self._tenure
        if tenure is None or not is_ready:
            return
        # The operator's choice has expired, or the trial is passed. Earlier failures no longer
        # count.
        if now_ns - tenure.began_ns >= TENURE_NS:
            tenure.is_operators_choice = False
            tenure.is_on_trial = False
            self._declining = Backoff()
        best = self._best_candidacy()
        if (
            best is None
            or tenure.is_operators_choice
            or not _outranks(best, self._own_candidacy(0))
        ):
            tenure.challenged_ns = None
        elif tenure.challenged_ns is None:
            tenure.challenged_ns = now_ns
        elif now_ns >= max(tenure.challenged_ns + STEADY_NS, tenure.retry.until_ns):
            # The pause matters only if the transfer fails, since the tenure ends otherwise.
            tenure.retry.begin(now_ns)
            self._hand_over(best)

    def successor(self) -> int:
        """Return the voter that should lead next if this one must give up the lead, or 0 if there
        is none.

        That is the voter that is most up to date, unless another is much better placed.
        """
        up_to_date_id = self.lag_handover.successor()
        best = self._best_candidacy()
        up_to_date = self._candidacies.get(up_to_date_id)
        if best is not None and up_to_date is not None and _outranks(best, up_to_date):
            return best.source
        return up_to_date_id

    def operator_chose(self, target: int) -> None:
        """Tell the target of an operator's transfer that it is to keep the lead."""
        if self._tenure is not None:
            self._tenure.is_on_trial = False
            self._tenure.challenged_ns = None
        self._operators_choice = target
        self._send(evolve(self._own_candidacy(target), hands_over=True, by_operator=True))

    def priority_of(self, replica: int) -> int | None:
        """Return a member's priority, if it is known."""
        if replica == self.raft.id:
            return self.priority
        candidacy = self._candidacies.get(replica)
        return None if candidacy is None else candidacy.priority

    # Messages

    def tell(self, replica: int) -> None:
        """Send a replica this one's candidacy."""
        self._send(
            evolve(self._own_candidacy(replica), by_operator=replica == self._operators_choice)
        )

    def received(self, candidacy: Candidacy) -> None:
        """Take another replica's candidacy."""
        self._candidacies[candidacy.source] = candidacy
        if candidacy.hands_over:
            self._transfer = candidacy
        # The replica that handed over keeps repeating `by_operator`. If it stops, it has restarted
        # or chosen another, and the operator's choice no longer holds.
        is_predecessor = self._transfer and self._transfer.source == candidacy.source
        if self._tenure and is_predecessor and not candidacy.by_operator:
            self._tenure.is_operators_choice = False

    def forget(self, replica: int) -> None:
        """Forget the candidacy of a replica whose link has closed or been replaced."""
        self._candidacies.pop(replica, None)

    def _own_candidacy(self, target: int) -> Candidacy:
        """Return this replica's candidacy, addressed to `target`. That is 0 if the candidacy is
        only compared."""
        raft = self.raft
        distance_ns = self.network.quorum_round_trip_ns
        return Candidacy(raft.id, target, raft.term, self.priority, distance_ns, self._is_willing)

    def _send(self, candidacy: Candidacy) -> None:
        if candidacy.target in self.offers:
            self.send(candidacy)

    # The leader

    def _follow_role(self, now_ns: int) -> None:
        """Begin or end the tenure, if this replica has gained or lost the lead."""
        raft = self.raft
        leads = raft.role is Role.LEADER
        if self._tenure is not None and not (leads and self._tenure.term == raft.term):
            if self._tenure.is_on_trial:
                self._declining.begin(now_ns)
            self._tenure = None
        if leads and self._tenure is None:
            self._tenure = Tenure(raft.term, now_ns, is_operators_choice=False, is_on_trial=False)
            transfer = self._transfer
            # A transfer elects its target in the very next term, so an older announcement does not
            # explain this election.
            if transfer is not None and transfer.term + 1 == raft.term:
                self._tenure.is_operators_choice = transfer.by_operator
                self._tenure.is_on_trial = not transfer.by_operator

    def _best_candidacy(self) -> Candidacy | None:
        """Return the best placed of the other members that could take over, or None."""
        able = filter(self._could_serve, self._candidacies.values())
        return min(
            able,
            key=lambda candidacy: (-candidacy.priority, candidacy.quorum_round_trip_ns),
            default=None,
        )

    def _could_serve(self, candidacy: Candidacy) -> bool:
        """Return whether this member could take over at once, and would have no reason to hand
        back."""
        raft = self.raft
        id = candidacy.source
        progress = raft.progress.get(id)
        return (
            candidacy.is_willing
            and candidacy.quorum_round_trip_ns > 0
            and id in raft.membership.voters
            and progress is not None
            and progress.is_heard(raft.config.election_ticks)
            and not progress.repairing
            and id not in self.lag_handover.lagging
            and self.disk_handover.suits_a_leader(id)
        )

    def _hand_over(self, best: Candidacy) -> None:
        if not self.raft.transfer(best.source):
            return
        own = self._own_candidacy(best.source)
        self._send(evolve(own, hands_over=True))
        if best.priority > own.priority:
            reason = "it has a higher priority"
        else:
            reason = (
                f"it reaches a quorum in {duration(best.quorum_round_trip_ns)}, "
                f"and this one in {duration(own.quorum_round_trip_ns)}"
            )
        self.report({"notice": f"Replica {best.source} takes over as the leader: {reason}."})


def _outranks(challenger: Candidacy, holder: Candidacy) -> bool:
    """Return whether `challenger` is so much better placed that a transfer from `holder` pays."""
    if challenger.priority != holder.priority:
        return challenger.priority > holder.priority
    near_ns = challenger.quorum_round_trip_ns
    return holder.quorum_round_trip_ns > max(FARTHER_FACTOR * near_ns, near_ns + FARTHER_NS)
