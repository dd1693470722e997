"""How a replica votes after its journal has dropped an unreadable last batch.

A *batch* is what the journal writes to disk with one sync. A damaged block can destroy several
batches, which then count as one batch of unknown extent.

There are two explanations for an unreadable last batch. Either a crash interrupted the write, and
nobody was told of it, or the write was acknowledged and damaged later. The replica cannot tell
which, so its peers decide (Alagappan et al., "Protocol-Aware Recovery for Consensus-Based
Storage"). Meanwhile it is *in doubt*: it follows and acknowledges as usual, but votes as if it
still had the batch. So it elects nobody who lacks the batch, not even itself.

The doubt ends once the replica's log has caught up with a leader's. If no leader can be elected, as
after a power cut that tore the batch everywhere, the voters compare their logs:

1. Each voter's requests for pre-votes show where its log ends.
2. Once it has heard from all of them, the replica moves past the batch's term. The others follow,
   because its replies carry the new term.
3. A voter that has left the batch's term takes no more entries from that term's leader. So when all
   have asked again, whatever none of them has is not committed, and the replica stops insisting on it.

A voter that may not campaign could not restore the batch, so it shows an empty log. A voter that is
down may have the only intact copy, and is waited for.

Term and vote are never in doubt: the program around this package stores them in two files before it
reports them durable.
"""

from typing import Final

from attrs import Factory, define, frozen

from .messages import RequestVote

ANY_INDEX: Final = 1 << 62
"""Exceeds every index. It stands for the end of a batch whose extent is unknown."""


@frozen(order=True)
class LogEnd:
    """The last entry of a log. The greater of two is more up to date (§5.4.1)."""

    term: int
    index: int


@define
class Doubt:
    """What a replica may have acknowledged, and what it has learned from its peers since it started."""

    end: LogEnd
    """Where the log ended with the batch, excluding entries that no voter turned out to have."""
    heard: set[int] = Factory(set[int])
    """The replicas that have asked for a vote."""
    _final_ends: dict[int, LogEnd] = Factory(dict[int, LogEnd])
    """Where each peer's log ended after the peer had left the batch's term."""

    def compare(self, request: RequestVote, other_voters: frozenset[int]) -> None:
        """Record where a peer's log ends, and stop insisting on the entries that no voter has."""
        self.heard.add(request.source)
        senders_term = request.term - 1 if request.pre_vote else request.term
        if senders_term > self.end.term:
            self._final_ends[request.source] = LogEnd(request.last_term, request.last_index)
        if other_voters and other_voters <= self._final_ends.keys():
            longest = max(self._final_ends[voter] for voter in other_voters)
            self.end = min(self.end, longest)

    def allows(self, request: RequestVote) -> bool:
        """Return whether this candidate has all that may have been committed."""
        return LogEnd(request.last_term, request.last_index) >= self.end
