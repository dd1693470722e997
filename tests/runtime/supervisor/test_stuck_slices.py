"""The supervisor interrupts a slice of a preparation that hangs, and remembers one that ends logic."""

import signal
from types import SimpleNamespace

import pytest

from leftfold.runtime.replica.running_command import (
    ORDINAL,
    OVERDUE,
    PREPARATION,
    PREPARING,
    RUNNING,
    RunningCommand,
)
from leftfold.runtime.supervisor import stalls as module


@pytest.fixture
def stalls(tmp_path, monkeypatch):
    monkeypatch.setattr(module, "STACK_S", 0)
    config = SimpleNamespace(directory=tmp_path, handler_budget_ms=1_000, query_budget_ms=2_000)
    running = RunningCommand.create(tmp_path / "running")
    running.words[RUNNING], running.words[ORDINAL] = PREPARING, 7
    return module.Stalls(config, running, lambda event, fields: None)


def first_signals(stalls, seconds, slices_per_poll=0):
    """When each signal is first sent."""
    sent = {}
    for now_s in (half / 2 for half in range(2 * seconds)):
        stalls.running.words[ORDINAL] += slices_per_poll
        stalls.poll(now_s, lambda number, at=now_s: sent.setdefault(number, at), served=True)
    return sent


def test_a_slice_is_reported_then_interrupted_and_killed_if_it_ignores_that(stalls):
    assert first_signals(stalls, 11) == {signal.SIGUSR1: 1, signal.SIGUSR2: 5, signal.SIGKILL: 10}
    assert stalls.running.words[OVERDUE] == 7 and stalls.stuck is None

    stalls.logic_died(-signal.SIGKILL, None, 1)

    assert list(stalls.crashed_queries) == [PREPARATION]


def test_a_long_preparation_of_short_slices_is_left_alone(stalls):
    assert not first_signals(stalls, 20, slices_per_poll=1)

    stalls.logic_died(-signal.SIGKILL, None, 1)

    assert not stalls.crashed_queries
