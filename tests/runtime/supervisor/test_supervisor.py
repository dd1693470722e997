"""The supervisor forwards the output of a replica's processes as events."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from leftfold.runtime.replica.config import ReplicaConfig
from leftfold.runtime.supervisor.child import PRINTED_BYTES_MAX, Child
from leftfold.runtime.supervisor.forked_process import pidfd_open
from leftfold.runtime.supervisor.supervisor import Supervisor

PRINTS = "import os; os.write(1, b'one\\ntw\\xe9\\n' + b'x' * 20_000 + b'\\nhalf')"


def test_all_output_of_a_process_is_forwarded_line_by_line(tmp_path: Path) -> None:
    events: list[Any] = []

    def observer(event: str, fields: dict[str, Any]) -> None:
        events.append((event, fields["process"], fields["line"]))

    supervisor = Supervisor(ReplicaConfig(directory=tmp_path, app="counting:app"), observer)
    output, output_writer = os.pipe()
    os.set_blocking(output, False)
    process = subprocess.Popen([sys.executable, "-c", PRINTS], stdout=output_writer)
    os.close(output_writer)
    reports = os.open(os.devnull, os.O_RDONLY)
    child = Child("logic", process, pidfd_open(process.pid), reports, output)
    supervisor.children["logic"] = child
    process.wait()

    supervisor._end_all()

    assert [line for _, _, line in events] == ["one", "tw\\xe9", "x" * 20_000, "half"]
    assert {item[:2] for item in events} == {("output", "logic")}
    assert PRINTED_BYTES_MAX < 20_000, "a longer line is split only if it arrives slowly"
    supervisor.selector.close()


def test_replay_warnings_are_forwarded_before_the_replica_is_ready(tmp_path: Path) -> None:
    events: list[str] = []
    config = ReplicaConfig(directory=tmp_path, app="counting:app")
    supervisor = Supervisor(config, lambda event, fields: events.append(event))
    reports, report_writer = os.pipe()
    os.write(report_writer, b'{"warning": "replayed by another build"}\n')
    os.close(report_writer)
    unused: Any = None
    supervisor.children["logic"] = Child("logic", unused, -1, reports, -1)

    supervisor._take_report(Child("consensus", unused, -1, -1, -1), {"ready": {"index": 3}})
    os.close(reports)
    supervisor.selector.close()

    assert events == ["warning"]
