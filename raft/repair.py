"""When a replica that lost part of its log, or its whole disk, may rejoin the quorum.

Until then it follows, catches up, and sets `repairing` in its replies. It does not vote or
campaign, and the leader ignores its acknowledgements when committing, because it may have made
promises that it no longer remembers.

**A damaged log.** The term and vote are known, and so is where the log ended (`Damage`). The
replica rejoins once it has an entry from its leader's term and has recovered any entries that it
acknowledged in that term. What it acknowledged in earlier terms is in that leader's log (leader
completeness, §5.4.3). The surviving part of its log may name it as the only voter, if the others
joined later. It waits for a leader all the same, because the shell (the program around the core)
reports damage only if there are peers.

**A loss that the leader reveals.** A journal drops an unreadable last batch (doubt.py), and a
faulty disk may lose one without a trace. If it was acknowledged, the leader's next heartbeat
commits entries that the replica lacks, and the same rule applies from then on. If the lost batch
had overwritten older entries, those entries reappear, and the log may seem long enough. So a
heartbeat commits only what is known to match the leader's log; for more, the replica asks the
leader to compare the logs again.

**A wiped disk.** Nothing is known, so the replica starts like an initial member of a new cluster.
The rule is:

    A wiped member rejoins once its leader has committed, without it, an entry that is newer than
    the loss, and that entry is on the member's disk.

Why this is safe: let W be that entry, T its leader's term, and M the majority that committed W. The
wiped member is not in M.
* Whatever the lost disk acknowledged in T or earlier precedes W, so M has the committed part.
* Its votes in T or earlier can no longer elect anyone: all of M are in term T or later.
* Any vote or acknowledgement in a later term went to a replica that became that term's candidate
  before the disk was lost. A candidate appends nothing, so its log lacks W, and nobody in M will
  vote for it. Nor was it elected earlier: a member of M would have voted for it, and would then
  have rejected W. So it never leads in that term.
* A member of M may lose its disk later. By the same rule it has W, or what was committed after it,
  on its disk again before it votes.

The rule does not depend on who the members are. The leader commits W under the active configuration
(§6), and a deposed leader cannot commit, however the membership has changed since: there may be
more members, different ones, or a joint configuration that this replica never received, and members
unaware of their removal may still reply. Asking the members for their terms would not be enough: in
a cluster of five, one could reply and then vote for a candidate that holds a vote from the lost
disk.

The cost is that repair needs a majority without the wiped members. If two disks of three are lost,
or one of two, none of them can rejoin.

How the replica recognizes W: a leader with nothing left to send sends an empty AppendEntries, which
marks the end of its log. If that message matches the local log, it was sent after the loss, because
an empty log rejects messages meant for the previous one. Any entry that the same leader appends
after that point is therefore newer than the loss. The leader does not count this replica, so when
its commit index passes that point, it does so without this replica. In an idle cluster, the leader
appends its configuration again (core.py).

core.py handles votes, replies, the log and bootstrapping. An initial member that voted during
bootstrap has lost nothing.
"""

from attrs import define, frozen

from .messages import AppendEntries


@frozen
class Damage:
    """Entries from `first` on are lost; the log used to end at (`last`, `last_term`).

    A `last_term` of 0 means that the disk may have been wiped: it is unknown where the log ended,
    or whether there ever was one.
    """

    first: int
    last: int = 0
    last_term: int = 0


@define
class Repair:
    """What a replica under repair has received since it started. See the module docstring."""

    damage: Damage
    # Whether an AppendEntries from this term's leader has matched the local log.
    compared: bool = False
    # Where the leader's log ended when it first reported that.
    leader_end: int | None = None

    @property
    def may_be_emptied(self) -> bool:
        """Did this replica start with an empty disk that may once have held data?"""
        return not self.damage.last_term

    def forget_leader(self) -> None:
        """Forget the leader's log end when the term advances, since the next leader's may
        differ."""
        self.compared, self.leader_end = False, None

    def compare(self, message: AppendEntries) -> None:
        """Record that this AppendEntries from the current leader matched the local log."""
        self.compared = True
        if self.leader_end is None and not message.entries and not message.bulk:
            self.leader_end = message.prev_index

    def is_over(
        self, *, term: int, commit: int, durable: int, durable_term: int | None, vote: int
    ) -> bool:
        """May this replica rejoin the quorum? `durable` and `vote` are the last index and the vote
        on its disk."""
        if self.may_be_emptied:
            # A durable vote means that this replica has helped to bootstrap, and so lost nothing.
            # Otherwise, an entry after the leader's reported end must be committed and durable.
            end = self.leader_end
            return vote != 0 or (end is not None and end < min(commit, durable))
        # A damaged log needs an entry of this term. If it lost entries of this very term, it must
        # also have recovered all of them.
        last_term = self.damage.last_term
        return durable_term == term and (last_term < term or self.damage.last <= durable)


__all__ = ["Damage", "Repair"]
