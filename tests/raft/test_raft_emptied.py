"""A member whose disk was emptied cannot cause the loss of an acknowledged entry, and votes again
once that is safe (raft/repair.py).

Each history has a leader that was deposed while it was stopped. When it resumes, its messages reach
only the emptied member and others that do not know the newer term. simulated_raft/cluster.py checks after
every step that no acknowledged entry is lost; the tests here check when the member votes again.
"""

from collections.abc import Iterable

import pytest
from simulated_raft.cluster import SimulatedCluster
from simulated_raft.samples import (
    ELECTION_TICKS,
    append,
    entry,
    initial_member,
    lead,
    raft_with,
    take,
)

from leftfold.raft import (
    AppendEntriesReply,
    Change,
    Heartbeat,
    HeartbeatReply,
    Message,
    Refused,
    RequestVote,
    RequestVoteReply,
    Role,
    TimeoutNow,
)


def change(cluster: SimulatedCluster, leader: int, change: Change, ids: Iterable[int]) -> None:
    """Complete a membership change, running only the replicas `ids`."""
    assert not isinstance(cluster.change(leader, change), Refused)
    for added, _ in change.add:
        cluster.join(added)
    cluster.run_for(ids, 5)
    raft = cluster.raft(leader)
    assert raft.commit >= raft.membership_index
    assert not raft.membership.outgoing and not raft.membership.joining


def assert_converges(cluster: SimulatedCluster, index: int) -> None:
    """Run and connect all replicas: the members must agree, and have the acknowledged entries."""
    cluster.run_for(cluster.replicas, 20 * ELECTION_TICKS)
    assert cluster.leader is not None
    membership = cluster.raft(cluster.leader).membership
    cluster.acknowledge(cluster.leader, *membership.members)
    cluster.run_for(cluster.replicas, 5)
    members = [cluster.replicas[id] for id in sorted(membership.voters)]
    assert all(replica.applied == members[0].applied for replica in members)
    assert cluster.committed[index] in members[0].applied
    assert not any(cluster.raft(id).is_damaged for id in membership.voters)


def cluster_with_replaced_member(*, compacted: bool = False) -> tuple[SimulatedCluster, int]:
    """Of the members 1, 2 and 3, replica 3 was disconnected, removed, and replaced by 4. The
    leader, 2, is stopped; 4 leads, and acknowledges an entry with 1. Then the disk of 1 is emptied.
    Returns the cluster and the entry's index."""
    cluster = SimulatedCluster(3, append_bytes_max=1)
    cluster.elect(2)
    cluster.acknowledge(2, 1)
    change(cluster, 2, Change(remove=[3]), {1, 2})
    change(cluster, 2, Change(add={4: b""}, promote=[4]), {1, 2, 4})
    if compacted:
        cluster.snapshot(2)
        cluster.compact(2)
    cluster.run_for({1, 4}, 3 * ELECTION_TICKS)
    cluster.transfer(1, 4)
    cluster.settle(frozenset({1, 4}))
    index = cluster.acknowledge(4, 1)
    cluster.empty(1)
    assert cluster.raft(2).role is Role.LEADER and cluster.raft(3).term == cluster.raft(2).term
    return cluster, index


@pytest.mark.parametrize("compacted", [False, True], ids=["entries", "a snapshot"])
def test_a_member_that_does_not_know_of_its_removal_cannot_help_a_deposed_leader(
    compacted: bool,
) -> None:
    """1 first receives the old memberships with 3 in them again, or a snapshot that skips them."""
    cluster, index = cluster_with_replaced_member(compacted=compacted)
    cluster.propose(2, b"nobody knows")
    cluster.run_for({1, 2, 3}, 3 * ELECTION_TICKS)
    assert cluster.raft(1).is_damaged and cluster.raft(1).log.last >= index - 2

    assert_converges(cluster, index)


def test_a_deposed_leader_cannot_remove_the_emptied_member() -> None:
    """The change is refused while the leader has not heard from a majority of the members that
    would remain; if it began before the leader knew that, it never completes."""
    cluster, index = cluster_with_replaced_member()
    started = cluster.change(2, Change(remove=[1]))
    cluster.run_for({1, 2, 3}, ELECTION_TICKS - 1)
    refused = cluster.change(2, Change(remove=[1]))
    assert isinstance(refused, Refused), (started, refused)
    assert cluster.raft(1).is_damaged and cluster.raft(2).commit < index

    assert_converges(cluster, index)


def test_a_deposed_leader_that_knows_three_of_five_members_cannot_commit() -> None:
    """2 and 3 continued without 1, and added 4 and 5. An entry that 3, 4 and 5 acknowledged is on
    two disks once that of 3 is emptied."""
    cluster = SimulatedCluster(3)
    cluster.elect(1)
    cluster.elect(2, frozenset({2, 3}))
    change(cluster, 2, Change(add={4: b"", 5: b""}, promote=[4, 5]), {2, 3, 4, 5})
    cluster.elect(4, frozenset({3, 4, 5}))
    index = cluster.acknowledge(4, 3, 5)
    cluster.empty(3)

    assert cluster.raft(1).role is Role.LEADER
    cluster.propose(1, b"nobody knows")
    cluster.run_for({1, 3}, ELECTION_TICKS - 1)
    assert cluster.raft(3).log.last == cluster.raft(1).log.last
    cluster.run_for({1, 2, 3}, 3 * ELECTION_TICKS)
    assert cluster.raft(3).is_damaged

    assert_converges(cluster, index)


def test_a_joint_configuration_that_only_the_deposed_leader_has_decides_nothing() -> None:
    """1 wants to replace 2 and 3 by 4 and 5, and was stopped before any other replica received that
    change."""
    cluster = SimulatedCluster(3)
    cluster.elect(1)
    change(cluster, 1, Change(add={4: b"", 5: b""}), {1, 2, 3, 4, 5})
    assert not isinstance(cluster.change(1, Change(promote=[4, 5], remove=[2])), Refused)
    cluster.run_for({1, 4, 5}, 3)
    assert cluster.raft(1).membership.outgoing
    cluster.elect(2, frozenset({2, 3}))
    index = cluster.acknowledge(2, 3)
    cluster.empty(3)

    cluster.run_for({1, 3, 4, 5}, 3 * ELECTION_TICKS)
    assert cluster.raft(3).is_damaged

    assert_converges(cluster, index)


def test_a_learner_cannot_confirm_a_deposed_leader() -> None:
    """The learner has all of the deposed leader's entries, and acknowledges them."""
    cluster = SimulatedCluster(3, learners=1)
    cluster.elect(1)
    cluster.run_for({1, 2, 3, 4}, 3)
    cluster.elect(2, frozenset({2, 3}))
    index = cluster.acknowledge(2, 3)
    cluster.empty(3)

    cluster.propose(1, b"nobody knows")
    cluster.run_for({1, 3, 4}, ELECTION_TICKS - 1)
    assert cluster.raft(4).log.last == cluster.raft(3).log.last == cluster.raft(1).log.last
    assert cluster.raft(3).is_damaged

    assert_converges(cluster, index)


def late_requests() -> tuple[SimulatedCluster, list[Message]]:
    """Of five members, 1 transfers its leadership to 3. The vote requests of 3 are delayed, except
    the one to 5. Then the disk of 5 is emptied. Returns the cluster and the delayed requests."""
    cluster = SimulatedCluster(5, append_bytes_max=200)
    cluster.elect(1)
    cluster.propose(1, bytes(200))  # The log of 3 fills one message.
    cluster.run_for(range(1, 6), 3)
    cluster.transfer(1, 3)
    [timeout_now] = [message for message in cluster.wire if isinstance(message, TimeoutNow)]
    cluster.wire.clear()
    cluster.deliver(timeout_now)
    cluster.sync(3)
    late, cluster.wire = cluster.wire, []
    cluster.deliver(next(message for message in late if message.target == 5))
    cluster.settle(frozenset({3, 5}))
    assert cluster.raft(5).voted_for == 3 and cluster.raft(3).role is Role.CANDIDATE
    cluster.empty(5)
    cluster.run_for({1, 2, 4, 5}, ELECTION_TICKS + 1)
    return cluster, late


def deliver(cluster: SimulatedCluster, late: list[Message], target: int) -> None:
    """Deliver the delayed request to this replica."""
    cluster.deliver(next(message for message in late if message.target == target))
    cluster.settle(frozenset({3, target}))


def test_a_vote_cast_before_the_disk_was_emptied_cannot_elect_an_outdated_leader() -> None:
    """If 5 voted again because 1, 2 and 4 know of no other leader, 1 could acknowledge an entry
    with 2 and 5 alone. 4 would then still elect 3, which lacks that entry."""
    cluster, late = late_requests()
    index = cluster.propose(1, b"told to a client")
    cluster.settle(frozenset({1, 2, 5}))
    deliver(cluster, late, 4)

    assert index is not None
    assert_converges(cluster, min(index, max(cluster.committed)))


def test_a_second_emptied_member_votes_only_after_the_committed_entries_are_on_its_disk() -> None:
    """The disk of 4 is emptied when 5 votes again. 4 is sent everything, and crashes before that is
    on its disk. If it voted by then, its vote and the one that 5 cast before its disk was emptied
    would elect 3."""
    cluster, late = late_requests()
    assert not cluster.raft(5).is_damaged
    index = cluster.acknowledge(1, 2, 4, 5)
    cluster.empty(4)
    while cluster.raft(4).durable < cluster.raft(3).log.last:
        cluster.run_for({1, 2, 4, 5}, 1, hung=4)
        cluster.sync(4, 1)
    cluster.run_for({1, 2, 4, 5}, 3, hung=4)
    for _ in range(3):
        cluster.propose(1, b"more")
        cluster.run_for({1, 2, 4, 5}, 1, hung=4)
    assert cluster.raft(4).commit > index > cluster.raft(4).durable == cluster.raft(3).log.last

    cluster.crash(4)
    cluster.restart(4)
    deliver(cluster, late, 4)

    assert cluster.raft(3).role is not Role.LEADER
    assert_converges(cluster, index)


def test_an_emptied_member_votes_again_once_a_new_entry_of_its_leader_is_committed() -> None:
    raft = initial_member()
    raft.step(append(1, 0, 0, entry(1, 1), entry(2, 1), commit=2))
    assert take(raft)[-1] == AppendEntriesReply(1, 2, 1, True, 2, repairing=True)
    raft.step(append(1, 2, 1, entry(3, 1), commit=3))
    take(raft)
    assert raft.is_damaged, "all of these entries may predate the loss"

    raft.step(append(1, 3, 1, commit=3))
    raft.step(append(1, 3, 1, entry(4, 1), commit=3))
    take(raft)
    assert raft.is_damaged, "the entry is newer, but not committed"
    raft.step(append(1, 4, 1, commit=4))
    assert take(raft)[-1] == AppendEntriesReply(1, 2, 1, True, 4)
    assert not raft.is_damaged


def test_the_end_of_an_earlier_leaders_log_does_not_repair_an_emptied_member() -> None:
    """The next leader may have appended the entries after that end before the disk was lost."""
    raft = initial_member()
    raft.step(append(1, 0, 0, entry(1, 1)))
    raft.step(append(1, 1, 1, commit=1))
    take(raft)

    raft.step(append(2, 1, 1, entry(2, 2), entry(3, 2), commit=3, source=3))
    take(raft)
    assert raft.is_damaged


def test_an_emptied_member_reports_in_heartbeats_that_it_lost_its_log() -> None:
    """The leader still counts what the lost disk had acknowledged. Until the logs have been
    compared, the member confirms no read and votes for no candidate."""
    raft = initial_member()
    for _ in range(2):
        raft.step(Heartbeat(2, 1, 1, 0, 7))
        assert take(raft) == [
            AppendEntriesReply(1, 2, 1, False, 1, 0, 0, repairing=True),
            HeartbeatReply(1, 2, 1, 0),
        ]
    raft.step(append(1, 0, 0, entry(1, 1), commit=1))
    take(raft)
    raft.step(Heartbeat(2, 1, 1, 1, 7))
    assert take(raft) == [HeartbeatReply(1, 2, 1, 0)]
    raft.step(RequestVote(3, 1, 2, 9, 1, transfer=True))
    assert take(raft) == [RequestVoteReply(1, 3, 2, False)]


def test_an_idle_leader_appends_the_membership_once_to_repair_a_member() -> None:
    cluster = SimulatedCluster(3)
    cluster.elect(1)
    cluster.run_for({1, 2, 3}, 3)
    last = cluster.raft(1).log.last
    cluster.empty(3)

    cluster.run_for({1, 2, 3}, 9)

    assert not cluster.raft(3).is_damaged
    assert cluster.raft(1).log.last == last + 1
    assert cluster.raft(3).membership == cluster.raft(1).membership
    assert cluster.raft(3).membership.voters == {1, 2, 3}


def test_the_leader_does_not_append_the_membership_again_without_a_majority() -> None:
    """Two of three disks were emptied."""
    cluster = SimulatedCluster(3)
    cluster.elect(1)
    cluster.run_for({1, 2, 3}, 3)
    last = cluster.raft(1).log.last
    for id in (2, 3):
        cluster.empty(id)

    cluster.run_for({1, 2, 3}, 5 * ELECTION_TICKS)

    assert cluster.raft(1).role is Role.LEADER and cluster.raft(1).log.last == last + 1
    assert cluster.raft(2).is_damaged and cluster.raft(3).is_damaged


def test_two_emptied_members_of_five_are_both_repaired() -> None:
    cluster = SimulatedCluster(5)
    cluster.elect(1)
    cluster.run_for(range(1, 6), 3)
    index = cluster.acknowledge(1, 4, 5)
    for id in (4, 5):
        cluster.empty(id)

    cluster.run_for(range(1, 6), 9)
    assert_converges(cluster, index)


def test_the_leader_appends_no_membership_for_a_peer_that_waits_for_entries() -> None:
    """The peer reports that it is under repair, but it still lacks entries, or the leader's own
    disk does."""
    raft = raft_with([], size=3)
    lead(raft, 2, 3)
    take(raft)
    raft.step(AppendEntriesReply(2, 1, 1, True, 1))
    raft.step(AppendEntriesReply(3, 1, 1, False, 1, 0, 0, repairing=True))
    for _ in range(5):
        raft.step(HeartbeatReply(3, 1, 1))
        take(raft)
    assert raft.log.last == 1


def test_a_peer_whose_log_conflicts_at_the_leaders_first_entry_is_sent_a_snapshot() -> None:
    """A deposed leader had sent entries to the emptied member, and the leader still counts what the
    lost disk had."""
    cluster = SimulatedCluster(3)
    cluster.elect(3)
    for _ in range(5):
        cluster.propose(3, b"nobody knows")
    cluster.settle(frozenset({3}))
    cluster.elect(2, frozenset({1, 2}))
    index = cluster.acknowledge(2, 1)
    cluster.run_for({1, 2}, 2)
    cluster.snapshot(2)
    cluster.compact(2)
    cluster.empty(1)
    cluster.run_for({1, 3}, 5)
    assert cluster.raft(1).log.last > index

    assert_converges(cluster, index)
    assert cluster.counts["installed snapshots"]
