"""The four processes are started by one interpreter; if that cannot start, the operator is told."""

import os
import signal
import subprocess
import time

import pytest

from leftfold.runtime.errors import OperatorError
from leftfold.runtime.supervisor.forked_process import ForkedProcess, fork_processes, pidfd_open


def test_a_python_that_cannot_start_is_one_sentence() -> None:
    with pytest.raises(OperatorError, match="The processes of the replica cannot start: "):
        fork_processes({"gateway": {"descriptors": []}}, {"PYTHONHOME": "/nowhere"})


def test_a_process_is_waited_for_and_signalled_as_by_popen() -> None:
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
    process.kill()  # It has ended: no other process with this id gets the signal.


def test_a_python_without_pidfd_open_uses_the_system_call(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(os, "pidfd_open", raising=False)
    test_a_process_is_waited_for_and_signalled_as_by_popen()
    with pytest.raises(OSError, match="Invalid argument"):
        pidfd_open(-1)
