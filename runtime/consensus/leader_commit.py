"""Tells a follower that has started how far the cluster has committed. No I/O.

Its own commit index says nothing about that: a heartbeat's stops at what the follower has, and no
entry arrives during a snapshot's transfer. So it asks the leader, which answers as it would a query,
once a quorum has confirmed that it still leads. Any message may be lost, so the request is repeated.

A leader of an older release cannot be asked. Its follower goes by the highest commit index that the
leader's messages have revealed, and waits until the newest entries have arrived, or none has for an
election timeout.
"""

from collections.abc import Callable, Mapping

from attrs import define, evolve, field

from ...raft import AppendEntries, InstallSnapshot, Message, Raft
from ..protocol.build_offer import BuildOffer
from ..protocol.read_index import FIRST_VERSION, ReadIndex

RETRY_NS = 100_000_000


@define(eq=False)
class LeaderCommit:
    """Both sides: the follower that asks, and the leader that answers."""

    raft: Raft
    offers: Mapping[int, BuildOffer]
    send: Callable[[ReadIndex], None]
    _answer: int = field(default=0, init=False)
    _asked_ns: int = field(default=-RETRY_NS, init=False)
    _asked_term: int = field(default=0, init=False)
    _revealed: int = field(default=0, init=False)
    _has_newest: bool = field(default=False, init=False)
    """Whether the leader's last entries were the end of its log."""
    _heard_ns: int | None = field(default=None, init=False)
    """When entries or a part of a snapshot last arrived."""
    _requests: dict[int, ReadIndex] = field(factory=dict[int, ReadIndex], init=False)
    """On a leader: those that Raft has not confirmed, by follower."""

    def index(self, now_ns: int, election_ns: int) -> int | None:
        """On a follower: an index that covers all that was committed when it started; None until
        that is known."""
        if self._answer:
            return self._answer
        raft, offer = self.raft, self.offers.get(self.raft.leader_id)
        if offer is None:
            return None
        if offer.rules < FIRST_VERSION:
            return self._estimate(now_ns, election_ns)
        if raft.term != self._asked_term or now_ns - self._asked_ns >= RETRY_NS:
            self._asked_term, self._asked_ns = raft.term, now_ns
            self.send(ReadIndex(raft.id, raft.leader_id, raft.term, raft.config.seed))
        return None

    def _estimate(self, now_ns: int, quiet_ns: int) -> int | None:
        raft = self.raft
        if self._heard_ns is None:
            self._heard_ns = now_ns
        is_current = self._has_newest or now_ns - self._heard_ns >= quiet_ns
        if not is_current or raft.log.term_at(raft.commit) != raft.term:
            return None
        if self._has_newest:
            # The goal must stop here, or a member with a slower disk would never reach it.
            self._answer = self._revealed
        return self._revealed

    def heard(self, message: Message, now_ns: int) -> None:
        """Note what one of Raft's messages reveals."""
        if message.term < self.raft.term:
            return  # The end of a deposed leader's log says nothing about the cluster's.
        if isinstance(message, AppendEntries):
            self._revealed, self._has_newest = max(self._revealed, message.commit), not message.bulk
            self._heard_ns = now_ns
        elif isinstance(message, InstallSnapshot):
            self._revealed, self._has_newest = max(self._revealed, message.last_index), False
            self._heard_ns = now_ns

    def received(self, message: ReadIndex) -> None:
        """Take a request or a reply."""
        raft, waiting = self.raft, self._requests.get(message.source)
        if message.index:
            if message.token == raft.config.seed:
                self._answer = self._answer or message.index
            return
        is_new = waiting is None or waiting.term != raft.term
        if is_new and raft.read_index(-message.source):  # The contexts of queries are positive.
            self._requests[message.source] = evolve(message, term=raft.term)

    def confirmed(self, context: int, index: int) -> None:
        """Raft has confirmed a follower's request."""
        request = self._requests.pop(-context)
        self.send(ReadIndex(self.raft.id, request.source, request.term, request.token, index))
