"""What a follower concludes from the messages of a leader that is too old to be asked."""

from types import SimpleNamespace

from leftfold.raft import AppendEntries
from leftfold.runtime.consensus.leader_commit import LeaderCommit


def test_the_goal_is_fixed_by_the_newest_entries_of_the_current_leader():
    log = SimpleNamespace(term_at=lambda index: 2)
    raft = SimpleNamespace(term=2, leader_id=2, commit=10, log=log)
    follower = LeaderCommit(raft, {2: SimpleNamespace(rules=7)}, send=None)

    def goal_after(*, leader, term, commit):
        follower.heard(AppendEntries(leader, 3, term, commit, term, (), commit), now_ns=0)
        return follower.index(now_ns=0, election_ns=1)

    assert goal_after(leader=1, term=1, commit=5) is None
    assert goal_after(leader=2, term=2, commit=100) == 100
    assert goal_after(leader=2, term=2, commit=200) == 100
