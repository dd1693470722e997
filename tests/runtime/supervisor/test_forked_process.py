"""One interpreter starts all four processes. If it cannot start, the operator gets an error."""

import os
import signal
import subprocess
import time

import pytest
from processes.high_descriptors import high_descriptors

from leftfold.runtime.errors import OperatorError
from leftfold.runtime.supervisor.forked_process import ForkedProcess, fork_processes, pidfd_open


def test_a_python_that_cannot_start_is_an_operator_error() -> None:
    with pytest.raises(OperatorError, match="The replica's processes cannot start: "):
        fork_processes({"gateway": {"descriptors": []}}, {"PYTHONHOME": "/nowhere"})


@pytest.mark.campaign
def test_wait_and_kill_behave_as_in_popen() -> None:
    pid = os.fork()
    if not pid:
        time.sleep(60)
        os._exit(0)
    process = ForkedProcess(pid)
    assert process.poll() is None
    with pytest.raises(subprocess.TimeoutExpired):
        process.wait(0.01)
    process.kill()
    assert process.wait(60) == process.poll() == -signal.SIGKILL
    process.kill()  # It has exited, so no process that reuses its id gets the signal.


@pytest.mark.campaign
def test_wait_works_with_many_open_files() -> None:
    with high_descriptors():
        test_wait_and_kill_behave_as_in_popen()


@pytest.mark.campaign
def test_a_python_without_pidfd_open_uses_the_system_call(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(os, "pidfd_open", raising=False)
    test_wait_and_kill_behave_as_in_popen()
    with pytest.raises(OSError, match="Invalid argument"):
        pidfd_open(-1)
