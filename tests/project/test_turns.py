"""Real clusters take turns, also in the programs that tests start."""

import os
import subprocess
import sys

from paths import SUPPORT
from processes.cluster_load import loaded
from processes.replica import replica
from processes.turns import LOCK_VARIABLE, Turns, may_take_a_turn

TRY_LOCK = """
import fcntl, functools
from processes.turns import Turns
fcntl.lockf = functools.partial(lambda lockf, file, how: lockf(file, how | fcntl.LOCK_NB), fcntl.lockf)
Turns().wait()
"""


def test_a_program_gets_its_turn_only_when_the_test_has_ended_its_own(tmp_path, monkeypatch):
    def error_of_a_program():
        variables = os.environ | {"PYTHONPATH": str(SUPPORT)}
        command = [sys.executable, "-c", TRY_LOCK]
        return subprocess.run(command, env=variables, capture_output=True, check=False).stderr

    monkeypatch.setenv(LOCK_VARIABLE, str(tmp_path / "lock"))
    turns = Turns()
    turns.wait()
    assert b"BlockingIOError" in error_of_a_program()
    turns.end()
    assert error_of_a_program() == b""


def test_a_test_is_known_to_start_a_cluster_before_it_runs():
    assert may_take_a_turn(lambda: [loaded(path) for path in "ab"])
    assert not may_take_a_turn(lambda: replica("a"), None)
