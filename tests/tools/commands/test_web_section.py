"""`leftfold run`, `dev` and `up` supervise a web server with the options under [web] in leftfold.toml."""

import os
import re
import signal
import socket
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest
from campaign_length import in_long
from paths import APPS
from processes.command import start
from processes.replica import DEADLINE_S, wait_until

from leftfold.tools.commands.web import DEFAULT_WEB_PORT

CONFIG = """
[web]
port = 0
static = "site"
prefix = "/chat"
"""


def web_servers(parent: int) -> list[int]:
    tasks = Path(f"/proc/{parent}/task").iterdir()
    children = [pid for task in tasks for pid in (task / "children").read_text().split()]
    return [int(pid) for pid in children if b"\0web\0" in Path(f"/proc/{pid}/cmdline").read_bytes()]


def page_at(url: str) -> bytes | None:
    try:
        with urllib.request.urlopen(url, timeout=DEADLINE_S) as response:
            return response.read()
    except OSError:
        return None


@pytest.mark.long
@pytest.mark.parametrize(
    "command",
    [["run"], *in_long(["dev", "--no-console", "--caller=whispers:who"], ["up", "--replicas=1"])],
    ids=["run", "dev", "up"],
)
def test_the_web_section_starts_and_configures_a_web_server(command: list[str], tmp_path: Path):
    (tmp_path / "leftfold.toml").write_text(CONFIG)
    (tmp_path / "whispers.py").write_text((APPS / "whispers.py").read_text())
    (tmp_path / "site").mkdir()
    (tmp_path / "site/hello.txt").write_text("hello")
    log = tmp_path / "log"
    with log.open("wb") as output:
        process = subprocess.Popen(
            [sys.executable, "-P", "-m", "leftfold.tools", *command, "whispers:app", "--port=0"],
            cwd=tmp_path,
            stdout=output,
            stderr=output,
        )

    def announced() -> re.Match[str] | None:
        assert process.poll() is None, log.read_text()
        return re.search(r"For browsers on (http://127\.0\.0\.1:(\d+))\.", log.read_text())

    try:
        url, port = wait_until(announced, "the web server").groups()
        assert int(port) != DEFAULT_WEB_PORT
        with urllib.request.urlopen(f"{url}/chat/hello.txt", timeout=DEADLINE_S) as response:
            assert response.read() == b"hello"
        with urllib.request.urlopen(f"{url}/openapi.json", timeout=DEADLINE_S) as response:
            assert (b"securitySchemes" in response.read()) == (command[0] == "dev")

        (first,) = web_servers(process.pid)
        os.kill(first, signal.SIGKILL)
        wait_until(lambda: "The web server was killed" in log.read_text(), "the warning")
        assert wait_until(lambda: page_at(f"{url}/chat/hello.txt"), "the same port") == b"hello"
    finally:
        process.terminate()
        try:
            process.wait(DEADLINE_S)
        finally:
            process.kill()


@pytest.mark.campaign
@pytest.mark.parametrize(
    ("app", "setting", "remedy"),
    [
        ("whispers", "[web]\nport", "--web, or with `port` under [web]"),
        *in_long(
            ("whispers", "[web]\nport = 0\nhttp", "`http` under [web]"),
            ("fix_desk", "[fix]\nport", "`port` under [fix]"),
        ),
    ],
    ids=["web", "http", "fix"],
)
def test_a_taken_port_names_the_setting_that_changes_it(app, setting, remedy, tmp_path: Path):
    (tmp_path / f"{app}.py").write_text((APPS / f"{app}.py").read_text())
    log = tmp_path / "log"
    with (
        socket.create_server(("127.0.0.1", 0)) as taken,
        log.open("wb") as output,
        open(os.devnull) as nothing,
    ):
        (tmp_path / "leftfold.toml").write_text(f"{setting} = {taken.getsockname()[1]}")
        process = start(["run", f"{app}:app", "--port=0"], (nothing, output, output), tmp_path)
        try:
            wait_until(lambda: "Cannot listen" in log.read_text(), "the server fails")
        finally:
            process.send_signal(signal.SIGTERM)
            process.wait(DEADLINE_S)

    assert f"Choose another port with {remedy} in the config file." in log.read_text()
