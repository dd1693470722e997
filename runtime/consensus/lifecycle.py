"""How far a replica is between its start and its stop, and whether it leads.

A replica replays its log, then serves, and in the end drains. It may lead in any of these phases.
The main loop moves it through the phases, and only proposing/term.py changes `leader`. All other
components only read this.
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
    """Whether logic has applied and checked the log (readiness.py)."""
    draining: bool = field(default=False, init=False)
    """Whether the gateway takes no more commands: this replica stops once everything is
    answered."""

    @property
    def is_alone(self) -> bool:
        """Whether the cluster has no other member. Then clients wait until this replica is ready,
        and are not refused. A damaged log may lack the entries by which the others joined."""
        raft = self.raft
        return raft.membership.members == frozenset({raft.id}) and not raft.is_damaged
