"""Bugs to plant in the product, which a campaign must find without a case written for them."""

from unittest import mock

from leftfold.actors.snapshot import writer
from leftfold.raft import core, repair
from leftfold.runtime.consensus.fast_path.leader import LeaderLoop
from leftfold.runtime.consensus.leader_commit import LeaderCommit
from leftfold.runtime.journal.journal import Journal
from leftfold.runtime.protocol import slots


def ready_too_early():
    """A follower trusts its own commit index."""
    return mock.patch.object(LeaderCommit, "index", lambda self, *_: self.raft.commit or None)


def commit_without_quorum():
    return mock.patch.object(core, "agreed", lambda quorum, indexes: max(indexes.values()))


def stale_read():
    """The leader's loop in C takes heartbeats from before a query for its confirmation."""
    run = LeaderLoop.run

    def with_all_rounds_answered(self, *times):
        lead = self._lead
        for peer in lead.peers:
            peer.round = 1 << 60
        reason = run(self, *times)
        for peer in lead.peers:
            peer.round = lead.round
        return reason

    return mock.patch.object(LeaderLoop, "run", with_all_rounds_answered)


def reply_before_sync():
    return mock.patch.object(Journal, "sync", lambda self: setattr(self, "_unsynced", False))


def vote_not_persisted():
    pack = slots.pack_hard_state
    return mock.patch.object(
        slots, "pack_hard_state", lambda term, _, commit: pack(term, 0, commit)
    )


def emptied_member_counts_early():
    is_over = repair.Repair.is_over
    return mock.patch.object(
        repair.Repair, "is_over", lambda self, **state: state["term"] > 0 or is_over(self, **state)
    )


def sessions_left_out_of_snapshots():
    items = writer.Writer._items

    def without_sessions(self, kind, rows, *rest):
        return items(self, kind, () if kind == writer.Kind.SESSIONS else rows, *rest)

    return mock.patch.object(writer.Writer, "_items", without_sessions)


PLANTED = {
    bug.__name__: bug
    for bug in (
        ready_too_early,
        commit_without_quorum,
        stale_read,
        reply_before_sync,
        vote_not_persisted,
        emptied_member_counts_early,
        sessions_left_out_of_snapshots,
    )
}
