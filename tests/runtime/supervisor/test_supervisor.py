"""What the processes of a replica print comes to the supervisor, which passes it on as events."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from leftfold.runtime.replica.config import ReplicaConfig
from leftfold.runtime.supervisor.forked_process import pidfd_open
from leftfold.runtime.supervisor.supervisor import PRINTED_BYTES_MAX, Child, Supervisor

PRINTS = "import os; os.write(1, b'one\\ntw\\xe9\\n' + b'x' * 20_000 + b'\\nhalf')"


def test_what_a_process_printed_is_passed_on_line_by_line_to_its_last_word(tmp_path: Path) -> None:
    said: list[Any] = []

    def observer(event: str, facts: dict[str, Any]) -> None:
        said.append((event, facts["process"], facts["line"]))

    supervisor = Supervisor(ReplicaConfig(directory=tmp_path, app="counting:app"), observer)
    output, printing = os.pipe()
    os.set_blocking(output, False)
    process = subprocess.Popen([sys.executable, "-c", PRINTS], stdout=printing)
    os.close(printing)
    reports = os.open(os.devnull, os.O_RDONLY)
    child = Child("logic", process, pidfd_open(process.pid), reports, output)
    supervisor.children["logic"] = child
    process.wait()

    supervisor._end_all()

    assert [line for _, _, line in said] == ["one", "tw\\xe9", "x" * 20_000, "half"]
    assert {one[:2] for one in said} == {("output", "logic")}
    assert PRINTED_BYTES_MAX < 20_000, "a longer line may come in pieces, if it comes late"
    supervisor.selector.close()


def test_warnings_of_the_replay_are_passed_on_before_the_replica_is_ready(tmp_path: Path) -> None:
    said: list[str] = []
    config = ReplicaConfig(directory=tmp_path, app="counting:app")
    supervisor = Supervisor(config, lambda event, facts: said.append(event))
    reports, reporting = os.pipe()
    os.write(reporting, b'{"warning": "replayed by another build"}\n')
    os.close(reporting)
    unused: Any = None
    supervisor.children["logic"] = Child("logic", unused, -1, reports, -1)

    supervisor._take_report(Child("consensus", unused, -1, -1, -1), {"ready": {"index": 3}})
    os.close(reports)
    supervisor.selector.close()

    assert said == ["warning"]
