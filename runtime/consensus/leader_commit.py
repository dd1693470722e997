"""Tells a follower that has started how far the cluster has committed. No I/O.

The follower's own commit index does not show that: a heartbeat commits only what the follower has,
and no entry arrives during a snapshot's transfer. So the follower asks the leader, which answers as
it would a query, once a quorum has confirmed that it still leads. Any message may be lost, so the
request is repeated.

The answer tells readiness.py when the follower has caught up. A request carries Raft's random seed
as a *token*, which the reply repeats. The seed is new at each start, so the follower ignores
replies to requests from before its restart.
"""

from collections.abc import Callable, Mapping

from attrs import define, evolve, field

from ...raft import Raft
from ..protocol.build_offer import BuildOffer
from ..protocol.read_index import ReadIndex

RETRY_NS = 100_000_000


@define(eq=False)
class LeaderCommit:
    """The exchange about the commit index, for both the follower that asks and the leader that
    answers."""

    raft: Raft
    offers: Mapping[int, BuildOffer]
    """The build of the app that each connected peer offers. Only the keys matter here: they show
    whether the leader can be reached."""
    send: Callable[[ReadIndex], None]
    _answer: int = field(default=0, init=False)
    """The commit index that the leader has reported, or 0 until it has answered."""
    _asked_ns: int = field(default=-RETRY_NS, init=False)
    _asked_term: int = field(default=0, init=False)
    _requests: dict[int, ReadIndex] = field(factory=dict[int, ReadIndex], init=False)
    """The followers' requests that Raft has not confirmed yet, by follower. Only a leader has
    any."""

    def index(self, now_ns: int) -> int | None:
        """Return an index that covers all that was committed when this follower started.

        Until the leader has answered, this asks the leader and returns None.
        """
        if self._answer:
            return self._answer
        raft = self.raft
        if raft.leader_id not in self.offers:
            return None
        if raft.term != self._asked_term or now_ns - self._asked_ns >= RETRY_NS:
            self._asked_term, self._asked_ns = raft.term, now_ns
            self.send(ReadIndex(raft.id, raft.leader_id, raft.term, raft.config.seed))
        return None

    def received(self, message: ReadIndex) -> None:
        """Take a request or a reply."""
        raft = self.raft
        # Only a reply has an index.
        if message.index:
            if message.token == raft.config.seed:
                self._answer = self._answer or message.index
            return
        # A repeated request needs nothing, since the first will be answered.
        earlier_request = self._requests.get(message.source)
        is_new = earlier_request is None or earlier_request.term != raft.term
        # Raft hands back the number (*context*) that it is given here, once it has confirmed the
        # leadership. Queries use positive numbers, so a follower's request uses its negated id.
        if is_new and raft.read_index(-message.source):
            self._requests[message.source] = evolve(message, term=raft.term)

    def confirmed(self, context: int, index: int) -> None:
        """Answer a follower's request, now that Raft has confirmed this replica's leadership."""
        request = self._requests.pop(-context)
        self.send(ReadIndex(self.raft.id, request.source, request.term, request.token, index))
