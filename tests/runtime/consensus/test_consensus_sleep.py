"""Consensus sleeps until there is work, and is never late: rings wake it, so it does not poll."""

from types import SimpleNamespace
from typing import Any, cast

from simulated_raft.samples import lead, raft_with, take

from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.raft import Raft
from leftfold.runtime.consensus.compaction.snapshot_schedule import SnapshotSchedule
from leftfold.runtime.consensus.divergence.first_difference import FirstDifference
from leftfold.runtime.consensus.divergence.monitor import DivergenceMonitor
from leftfold.runtime.consensus.divergence.outputs import OutputChecks
from leftfold.runtime.consensus.divergence.state import StateChecks
from leftfold.runtime.consensus.lifecycle import Lifecycle
from leftfold.runtime.consensus.peer_messages import PeerMessages
from leftfold.runtime.consensus.process import Consensus
from leftfold.runtime.consensus.proposing.proposer import Proposer
from leftfold.runtime.consensus.proposing.time_entries import TimeEntries
from leftfold.runtime.consensus.startup import Startup
from leftfold.runtime.protocol.slots import BY_SCHEDULE
from leftfold.runtime.replica.clock import Clock, LogTime
from leftfold.runtime.replica.duty_cycle import SLEEP_NS_MAX
from leftfold.shm import Producer

TICK_NS = 5_000_000


def proposer_of(raft: Raft, log_time: LogTime) -> Proposer:
    """That of a leader that serves, has room for entries, and has applied entry 4."""
    lifecycle = Lifecycle(raft)
    lifecycle.leader = lifecycle.serving = True
    stand_ins: dict[str, Any] = {
        "log_clock": SimpleNamespace(time=log_time),
        "journal": SimpleNamespace(room=lambda: 1 << 20),
        "feed": SimpleNamespace(proposed=lambda size: None, fed=1, applied_index=4, digest=0),
        "compaction": SimpleNamespace(due=lambda: BY_SCHEDULE, refusal=None),
        "memory": None,
        "upgrades": None,
        "floor": SimpleNamespace(is_reached=True),
        "counters": SimpleNamespace(counters={"entries": SimpleNamespace(add=lambda: None)}),
    }
    return Proposer(raft, lifecycle, **stand_ins)


def leading(*, time_entry: int) -> Consensus:
    """A leader at time 0 with a timer that is due; its next tick is in TICK_NS."""
    shell: Any = Consensus.__new__(Consensus)
    shell.raft = raft_with([])
    lead(shell.raft, 2, 3)
    take(shell.raft)
    shell.proposer = proposer = proposer_of(shell.raft, LogTime(0, 0))
    shell.lifecycle, shell.feed = proposer.lifecycle, proposer.feed
    shell.compaction = proposer.compaction
    unused: Any = None
    admission: Any = SimpleNamespace(is_clients_turn=lambda now_ns: False)
    shell.time_entries = TimeEntries(
        proposer, proposer.feed, proposer.log_clock, unused, unused, admission
    )
    shell.time_entries.due_ns, shell.time_entries.newest = -10, time_entry
    shell.clock = SimpleNamespace(monotonic_ns=lambda: 0)
    shell.next_tick_ns, shell.next_housekeeping_ns = TICK_NS, 2 * TICK_NS
    shell.ingress = SimpleNamespace(wait_until_ns=0)
    consensus: Consensus = shell
    return consensus


def test_consensus_does_not_sleep_while_a_timer_is_due_without_an_entry() -> None:
    assert leading(time_entry=4).sleep_ns() == 0
    assert leading(time_entry=5).sleep_ns() == TICK_NS


def test_the_entry_that_compares_states_is_sent_at_once() -> None:
    """It is proposed after Raft's outputs were handled in this iteration, and must not wait for the
    next tick."""
    shell: Any = leading(time_entry=0)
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
    log_time = LogTime(clock.wall_ns(), clock.monotonic_ns())
    raft.start_term(log_time.at(clock.monotonic_ns()), b"build")

    assert proposer_of(raft, log_time).propose(EntryKind.CHECK, b"", now_ns) == 2
