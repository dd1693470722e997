"""`leftfold run --web`: the web server starts and stops with its replica."""

import json
import signal
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from paths import APPS
from processes.replica import DEADLINE_S, wait_until
from processes.web_server import PlainBrowser
from websockets.sync.client import connect

from leftfold.tools.replicas.status_file import is_leftfold


@pytest.mark.campaign
def test_a_web_server_starts_and_stops_with_its_replica(tmp_path: Path) -> None:
    command = (sys.executable, "-P", "-m", "leftfold.tools", "run", "leftfold.actors.exchange:app")
    options = ("--dir", str(tmp_path / "data"), "--port", "0", "--web", "0", "--json")
    with subprocess.Popen([*command, *options], stdout=subprocess.PIPE, text=True) as running:
        try:
            assert running.stdout is not None
            events = (json.loads(line) for line in running.stdout)
            url = next(event["web"] for event in events if "web" in event)

            def connected() -> bool:
                try:
                    with urllib.request.urlopen(f"{url}/healthz") as response:
                        return response.status == 200
                except urllib.error.HTTPError as error:
                    error.close()
                    return False

            wait_until(connected, "the web server has found the replica")
            children = [
                int(pid)
                for file in Path(f"/proc/{running.pid}/task").glob("*/children")
                for pid in file.read_text().split()
            ]
            assert any(b"\0web\0" in Path(f"/proc/{pid}/cmdline").read_bytes() for pid in children)
            running.send_signal(signal.SIGTERM)
            assert [event for event in events if event["event"] == "warning"] == []
            assert running.wait(DEADLINE_S) == 0
        finally:
            running.kill()
    assert not any(is_leftfold(pid) for pid in children)


@pytest.mark.long
def test_the_web_server_gets_the_caller_function(tmp_path: Path) -> None:
    command = (sys.executable, "-P", "-m", "leftfold.tools", "run", "whispers:app", "--json")
    options = ("--dir", str(tmp_path / "data"), "--port", "0", "--caller", "whispers:who")
    refused = subprocess.run([*command, *options], cwd=APPS, capture_output=True, check=False)
    assert b"add --web PORT" in refused.stdout + refused.stderr

    with subprocess.Popen(
        [*command, *options, "--web", "0"], cwd=APPS, stdout=subprocess.PIPE, text=True
    ) as running:
        try:
            assert running.stdout is not None
            url = next(event["web"] for event in map(json.loads, running.stdout) if "web" in event)
            with connect(f"{url.replace('http', 'ws', 1)}/leftfold") as connection:
                assert PlainBrowser(connection).hello("ann")["caller"] == "ann"
        finally:
            running.terminate()
