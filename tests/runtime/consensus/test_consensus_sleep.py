"""Consensus sleeps until there is work, and is never late: rings wake it, so it does not poll."""

from types import SimpleNamespace
from typing import Any, cast

from simulated_raft.samples import lead, raft_with, take

from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.consensus.compaction.snapshot_schedule import SnapshotSchedule
from leftfold.runtime.consensus.divergence.first_difference import FirstDifference
from leftfold.runtime.consensus.divergence.monitor import DivergenceMonitor
from leftfold.runtime.consensus.divergence.outputs import OutputChecks
from leftfold.runtime.consensus.divergence.state import StateChecks
from leftfold.runtime.consensus.peer_messages import PeerMessages
from leftfold.runtime.consensus.process import Consensus
from leftfold.runtime.consensus.startup import Startup
from leftfold.runtime.protocol.slots import BY_SCHEDULE
from leftfold.runtime.replica.clock import Clock, LogTime
from leftfold.runtime.replica.duty_cycle import SLEEP_NS_MAX
from leftfold.shm import Producer

TICK_NS = 5_000_000


def leading(*, time_entry: int) -> Consensus:
    """A leader at time 0 with a timer that is due; it has applied entry 4, and its next tick is in
    TICK_NS."""
    shell: Any = Consensus.__new__(Consensus)
    shell.clock = SimpleNamespace(monotonic_ns=lambda: 0)
    shell.next_tick_ns, shell.next_housekeeping_ns, shell.timer_due_ns = TICK_NS, 2 * TICK_NS, -10
    shell.time_entry, shell.applied_index = time_entry, 4
    shell.leader = shell.serving = True
    shell.draining = False
    shell.upgrades = SimpleNamespace(active=SimpleNamespace(rules=1))
    shell.compaction = SimpleNamespace(refusal=None)
    shell.ingress = SimpleNamespace(wait_until_ns=0)
    shell.jobs = SimpleNamespace(wake_ns=None)
    consensus: Consensus = shell
    return consensus


def test_consensus_does_not_sleep_while_a_timer_is_due_without_an_entry() -> None:
    assert leading(time_entry=4).sleep_ns() == 0
    assert leading(time_entry=5).sleep_ns() == TICK_NS


def test_the_entry_that_compares_states_is_sent_at_once() -> None:
    """It is proposed after Raft's outputs were handled in this iteration, and must not wait for the
    next tick."""
    shell: Any = leading(time_entry=0)
    shell.raft = raft_with([])
    lead(shell.raft, 2, 3)
    take(shell.raft)
    shell.compaction = SimpleNamespace(due=lambda: BY_SCHEDULE, refusal=None)
    shell.log_clock = SimpleNamespace(time=LogTime(0, 0))
    shell.journal = SimpleNamespace(room=lambda: 1 << 20, repeated=b"hard state")
    shell.feed = SimpleNamespace(proposed=lambda size: None, fed=1)  # pyright: ignore[reportUnknownLambdaType]
    shell.counters = SimpleNamespace(counters={"entries": SimpleNamespace(add=lambda: None)})
    shell.identity = SimpleNamespace(replica_id=1)
    shell.divergence = DivergenceMonitor(
        shell.raft,
        OutputChecks(shell.raft),
        StateChecks(shell.raft),
        FirstDifference(shell.raft),
        cast("PeerMessages", None),
        SnapshotSchedule(1000),
        cast("Producer", None),
        print,
    )

    assert shell._take_snapshot(0) == 1
    assert shell._take_snapshot(0) == 0, "the snapshot waits for the CHECK"


def test_consensus_sleeps_while_the_other_processes_start() -> None:
    startup: Any = Startup.__new__(Startup)
    assert startup.sleep_ns() == SLEEP_NS_MAX


def test_log_time_does_not_go_back_when_a_term_starts_within_an_iteration() -> None:
    """An iteration reads the clock first. It may start a term after that, and then propose a CHECK
    with the first reading."""
    clock = Clock()
    now_ns = clock.monotonic_ns()
    raft = raft_with([])
    lead(raft, 2, 3)
    shell: Any = Consensus.__new__(Consensus)
    shell.raft = raft
    shell.log_clock = SimpleNamespace(time=LogTime(clock.wall_ns(), clock.monotonic_ns()))
    shell.journal = SimpleNamespace(repeated=b"hard state")
    shell.feed = SimpleNamespace(proposed=lambda size: None)
    shell.counters = SimpleNamespace(counters={"entries": SimpleNamespace(add=lambda: None)})
    raft.start_term(shell.log_time.at(clock.monotonic_ns()), b"build")

    shell.serving = False
    assert shell.propose(EntryKind.CHECK, b"", now_ns) == 2
