"""What a cluster remembers so that it handles a returned post once, whichever side is restored.

A *post* is a command for another cluster, which *returns* it to its sender if the command fails. A
post's *stamp* is the log time and the position at which it was sent.

A restored receiver imports posts again, and may return one a second time. It may also return a post
that it had accepted before, so a high-water mark would not do: the sender keeps each post's stamp.

A sender that was restored from a backup gets returns for posts that its log no longer has. The
restored log went on with a new Raft term, whose first entry has a later log time than all lost
entries. So if a post's time is before the start of the term that now covers the post's index, the
post was sent by a lost entry.

Both memories are bounded. machine/requests/imports.py decides what happens to a return.
"""

from bisect import bisect_left, bisect_right, insort
from operator import itemgetter

from attrs import Factory, define

from ..limits import RETURNS_KEPT_MAX, TERMS_KEPT_MAX
from ..post import Stamp


@define
class ReturnedPosts:
    """A post is identified by the stamp with which this cluster has sent it."""

    handled: dict[str, list[Stamp]] = Factory(dict[str, list[Stamp]])
    """The newest posts that each cluster has returned, in ascending order."""
    term_starts: list[tuple[int, int]] = Factory(list[tuple[int, int]])
    """The index and the log time of the newest TERM_START entries."""

    def note_term(self, index: int, time_ns: int) -> None:
        """Record an entry that starts a term."""
        self.term_starts.append((index, time_ns))
        del self.term_starts[:-TERMS_KEPT_MAX]

    def note_handled(self, cluster: str, stamp: Stamp) -> None:
        """Record that the sending actor has got this post back, or that it is kept for that actor."""
        assert not self.is_handled(cluster, stamp)
        stamps = self.handled.setdefault(cluster, [])
        insort(stamps, stamp)
        del stamps[:-RETURNS_KEPT_MAX]

    def is_handled(self, cluster: str, stamp: Stamp) -> bool:
        """Whether this post is known to have come back before."""
        stamps = self.handled.get(cluster, [])
        at = bisect_left(stamps, stamp)
        return at < len(stamps) and stamps[at] == stamp

    def is_too_old(self, cluster: str, stamp: Stamp) -> bool:
        """Whether an earlier return of this post would no longer be remembered."""
        stamps = self.handled.get(cluster, [])
        return len(stamps) == RETURNS_KEPT_MAX and stamp < stamps[0]

    def is_forgotten(self, stamp: Stamp) -> bool:
        """Whether a restore has discarded the command that sent this post."""
        posted_ns, index, _, _ = stamp
        earlier_terms = bisect_right(self.term_starts, index, key=itemgetter(0))
        if not earlier_terms:
            return False
        _, started_ns = self.term_starts[earlier_terms - 1]
        return posted_ns < started_ns
