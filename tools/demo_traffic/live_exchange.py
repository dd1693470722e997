"""The exchange of `leftfold demo --web`, with an actor that lets its page kill the leader.

A handler has no side effects, so Cluster only emits an event. The demo subscribes and acts on it;
it also reports the replicas' status to the actor, for the page to show.
"""

import attrs

from ...actors import App, Command, Context, actor, handler, message, query
from ...actors.examples.exchange import (
    Cancel,
    DepthOf,
    ImmediateOrCancel,
    Limit,
    Market,
    OrderBook,
    Traded,
)


@message(id=200)
class Replicas:
    """Which replica leads, in which term, and which ones run."""

    leader: int
    term: int
    running: list[int]
    killed: int
    """How often a leader was killed."""


@message(id=201)
class ReplicasOf(Command[Replicas]):
    """Ask for the replicas' status."""


@message(id=202)
class KillLeader(Command[None]):
    """Have the leader killed with -9."""


@message(id=203)
class Report(Command[None]):
    """What the demo sees. Not for browsers."""

    leader: int
    term: int
    running: list[int]


@message(id=204)
class KillRequested:
    """A request to kill the leader of this term."""

    term: int


@actor(id=2, key=str, emits=(KillRequested,), allow="anyone")
class Cluster:
    """What the page shows of the replicas."""

    leader: int = 0
    term: int = 0
    running: list[int] = attrs.field(factory=list[int])
    killed: int = 0

    @handler
    def kill_leader(self, command: KillLeader, context: Context) -> None:
        """Ask the demo to do it. Simultaneous requests kill only one leader."""
        context.emit(KillRequested(self.term))

    @handler
    def report(self, command: Report, context: Context) -> None:
        """Record the demo's report."""
        self.killed += command.term > self.term > 0
        self.leader, self.term, self.running = command.leader, command.term, command.running

    @query
    def replicas(self, query: ReplicasOf) -> Replicas:
        """The replicas' status."""
        return Replicas(self.leader, self.term, self.running, self.killed)


app = App(
    actors=[OrderBook, Cluster],
    name="live exchange",
    web=[Limit, ImmediateOrCancel, Market, Cancel, DepthOf, Traded, KillLeader, ReplicasOf],
)
"""What the page may send and see."""
