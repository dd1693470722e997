"""Real clusters take turns, also in the programs that tests start."""

import os
import sys
from contextlib import ExitStack
from subprocess import PIPE, Popen

import pytest
from paths import SUPPORT
from processes.cluster_load import loaded
from processes.replica import replica
from processes.turns import (
    LOCK_VARIABLE,
    Turns,
    clusters_at_once,
    in_starting_order,
    may_take_a_turn,
)

HOLD_A_TURN = """
import sys
from processes.turns import Turns
turns = Turns(int(sys.argv[1]))
print(turns.try_to_begin(), flush=True)
sys.stdin.read()
"""


@pytest.fixture
def program_gets_a_turn(tmp_path, monkeypatch):
    """Starts a program, which keeps any turn that it gets until the test ends."""

    def start(count):
        command = [sys.executable, "-c", HOLD_A_TURN, str(count)]
        program = programs.enter_context(Popen(command, stdin=PIPE, stdout=PIPE, text=True))
        return {"True\n": True, "False\n": False}[program.stdout.readline()]

    monkeypatch.setenv(LOCK_VARIABLE, str(tmp_path / "lock"))
    monkeypatch.setenv("PYTHONPATH", str(SUPPORT))
    with ExitStack() as programs:
        yield start


@pytest.mark.parametrize("count", [1, 3])
def test_a_program_gets_the_last_turn_only_when_the_test_has_ended_its_own(
    count, program_gets_a_turn
):
    turns = Turns(count)
    turns.wait()
    assert all(program_gets_a_turn(count) for _ in range(count - 1))
    assert not program_gets_a_turn(count)
    turns.end()
    assert program_gets_a_turn(count)


@pytest.mark.parametrize(("cores", "clusters"), [(1, 1), (2, 1), (4, 2), (16, 8)])
def test_more_cores_run_more_clusters(cores, clusters, monkeypatch):
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: set(range(cores)))

    assert clusters_at_once() == clusters


@pytest.mark.parametrize(
    ("turns", "workers", "order"),
    [
        (1, 4, "ABCDabcdefgh"),
        (2, 4, "ABaCDbcdefgh"),
        (4, 2, "ABabcdCDefgh"),
        (2, 12, "ABCDabcdefgh"),
    ],
)
def test_one_worker_for_each_turn_begins_with_clusters(turns, workers, order):
    assert "".join(in_starting_order([*"ABCD"], [*"abcdefgh"], turns, workers)) == order


def test_a_test_is_known_to_start_a_cluster_before_it_runs():
    assert may_take_a_turn(lambda: [loaded(path) for path in "ab"])
    assert not may_take_a_turn(lambda: replica("a"), None)
