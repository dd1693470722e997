"""A leader with a full or slow disk hands over to a voter whose disk is better, and to no other."""

from types import SimpleNamespace
from typing import Any

from leftfold.raft import Role
from leftfold.runtime.consensus.leadership.disk_handover import RETRY_NS, WINDOW_NS, DiskHandover
from leftfold.runtime.protocol.condition import Condition
from leftfold.shm import HistogramSnapshot

MS_NS = 1_000_000


class Leader:
    """Replica 1 of three; the test sets the health of each disk."""

    def __init__(self, **others: tuple[int, bool]) -> None:
        self.syncs = HistogramSnapshot(0, 0, 0, (0,))
        self.targets: list[int] = []
        self.reports: list[dict[str, Any]] = []
        self.now_ns = 0
        known = {
            int(id[1:]): Condition(int(id[1:]), 1, 1, 0, 0, sync_ns, full, answers=True)
            for id, (sync_ns, full) in others.items()
        }
        raft: Any = SimpleNamespace(
            role=Role.LEADER,
            membership=SimpleNamespace(voters=frozenset({1, 2, 3})),
            best_transfer_target=lambda excluded: max({2, 3} - excluded, default=0),
            transfer=lambda target: not self.targets.append(target),
        )
        self.compaction: Any = SimpleNamespace(refusal=None)
        members: Any = SimpleNamespace(known=known, sync_ns=0, full=False)
        syncs: Any = SimpleNamespace(snapshot=lambda: self.syncs)
        self.handover = DiskHandover(raft, members, self.compaction, syncs, self.reports.append)

    def pass_window(self, sync_ns: int, count: int = 5) -> None:
        before = self.syncs
        total = before.count + count
        self.syncs = HistogramSnapshot(total, before.sum + count * sync_ns, sync_ns, (total,))
        self.now_ns += WINDOW_NS
        self.handover.poll(self.now_ns)


def test_a_leader_with_a_slow_disk_hands_over_after_a_few_seconds() -> None:
    leader = Leader(r2=(MS_NS, False), r3=(400 * MS_NS, False))
    for _ in range(2):
        leader.pass_window(300 * MS_NS)
    assert leader.targets == [], "it may be a brief spike"
    leader.pass_window(300 * MS_NS)

    assert leader.targets == [2]
    assert "300 ms per sync, while another takes 1 ms: replica 2 takes over" in str(leader.reports)


def test_a_leader_stays_while_the_others_disks_are_as_slow_or_it_has_nothing_to_sync() -> None:
    alike = Leader(r2=(100 * MS_NS, False), r3=(90 * MS_NS, False))
    spiky = Leader(r2=(MS_NS, False))
    for window in range(9):
        alike.pass_window(200 * MS_NS)
        spiky.pass_window(MS_NS if window % 3 == 2 else 300 * MS_NS)
    idle = Leader(r2=(MS_NS, False))
    idle.pass_window(300 * MS_NS)
    for _ in range(9):
        idle.pass_window(0, count=0)

    assert alike.targets == spiky.targets == idle.targets == []


def test_a_leader_with_a_full_disk_hands_over_at_once_if_another_has_room() -> None:
    leader, no_target = Leader(r2=(0, False), r3=(0, True)), Leader(r2=(0, True))
    for replica in (leader, no_target):
        replica.compaction.refusal = "full"
        replica.pass_window(0, count=0)
        replica.pass_window(0, count=0)
    assert (leader.targets, no_target.targets) == ([2], [])

    leader.now_ns += RETRY_NS
    leader.pass_window(0, count=0)
    assert leader.targets == [2, 2], "the first attempt may have failed"
