"""How far a replica is between its start and its stop, and whether it leads.

A replica replays its log, then serves clients, and in the end *drains*: it answers the requests
that it has accepted, and stops. It may lead in any of these phases. The main loop moves it through
the phases, and only proposing/term.py changes `leader`. All other components only read this.
"""

from attrs import define, field

from ...raft import Raft


@define(eq=False)
class Lifecycle:
    """The phase of one replica."""

    raft: Raft
    leader: bool = field(default=False, init=False)
    """Whether this replica leads, and has started its term."""
    serving: bool = field(default=False, init=False)
    """Whether the logic process has applied and checked the log (readiness.py)."""
    draining: bool = field(default=False, init=False)
    """Whether the gateway takes no more commands: this replica stops once everything is
    answered."""

    @property
    def is_alone(self) -> bool:
        """Whether the cluster has no other member.

        The clients of a lone replica wait until it is ready, instead of being refused. A replica
        with a damaged log never counts as alone, since it may have lost the entries by which the
        others joined.
        """
        raft = self.raft
        return raft.membership.members == frozenset({raft.id}) and not raft.is_damaged
