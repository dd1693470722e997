"""A sidecar reports its child's events, restarts it on request, and always stops it."""

import asyncio
import os
import queue
import signal
from pathlib import Path

import pytest
from processes.replica import DEADLINE_S

from leftfold.runtime.errors import OperatorError
from leftfold.tools.replicas import sidecar
from leftfold.tools.replicas.sidecar import Sidecar, parse_event


@pytest.mark.parametrize(
    ("line", "event"),
    [
        ('{"event": "ready", "url": "u"}\n', ("ready", {"url": "u"})),
        ("leftfold: No room.\n", ("output", {"line": "No room."})),
        ("Ready on somewhere\n", ("output", {"line": "Ready on somewhere"})),
        ('{"event": 3}\n', ("output", {"line": '{"event": 3}'})),
        ("17\n", ("output", {"line": "17"})),
    ],
)
def test_only_json_objects_with_a_name_are_events(line, event):
    assert parse_event(line) == event


@pytest.mark.long
def test_a_child_that_fails_to_start_gives_its_error():
    with (
        Sidecar(["web", "no_such_module:app"]) as child,
        pytest.raises(OperatorError, match="no_such_module"),
    ):
        child.wait_until_ready()


def test_a_child_is_restarted_and_is_killed_if_it_does_not_stop(monkeypatch, tmp_path):
    monkeypatch.setattr(sidecar, "STOP_S", 0.05)
    stubborn = tmp_path / "python"
    stubborn.write_text("""#!/bin/sh\ntrap '' TERM; echo '{"event": "ready"}'; exec sleep 600\n""")
    stubborn.chmod(0o755)
    monkeypatch.setattr(sidecar.sys, "executable", str(stubborn))
    events = queue.Queue()
    with Sidecar(["web"], lambda *event: events.put(event), restart_s=0, expendable=True) as child:
        assert events.get(timeout=DEADLINE_S) == ("ready", {})
        os.kill(child.pid, signal.SIGKILL)
        assert events.get(timeout=DEADLINE_S) == ("exited", {"reason": "was killed by signal 9"})
        assert events.get(timeout=DEADLINE_S) == ("ready", {})
        process = Path(f"/proc/{child.pid}")
        assert (process / "oom_score_adj").read_text() == "1000\n"

    assert not process.exists()
    assert events.empty()


def test_a_child_whose_heartbeat_stops_is_replaced(monkeypatch, tmp_path):
    monkeypatch.setattr(sidecar, "HEARTBEAT_S", 0.002)
    hanging = tmp_path / "python"
    hanging.write_text("""#!/bin/sh\necho '{"event": "heartbeat"}'; exec sleep 600\n""")
    hanging.chmod(0o755)
    monkeypatch.setattr(sidecar.sys, "executable", str(hanging))
    events = queue.Queue()

    with Sidecar(["web"], lambda *event: events.put(event), restart_s=0):
        for _ in range(2):
            expected = ("exited", {"reason": "hung for 0.03 s, and was killed"})
            assert events.get(timeout=DEADLINE_S) == expected


def test_only_a_sidecar_sends_heartbeats(monkeypatch, capsys):
    assert asyncio.run(sidecar.with_heartbeat(asyncio.sleep(0, "done"))) == "done"
    assert capsys.readouterr().out == ""

    monkeypatch.setenv(sidecar.PARENT_VARIABLE, str(os.getppid()))
    asyncio.run(sidecar.with_heartbeat(asyncio.sleep(0)))
    assert parse_event(capsys.readouterr().out) == ("heartbeat", {})
