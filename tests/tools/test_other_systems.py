"""What is offered on macOS and Windows imports nothing that only Linux has, and every other command
says how to run it. tests/project/test_platforms.py runs on Windows itself."""

import subprocess
import sys

import pytest

from leftfold.runtime._native import lib
from leftfold.runtime.client import refusals
from leftfold.tools import cli

WITHOUT_LINUX = """
import sys
for name in "fcntl posix_ipc resource setproctitle _cffi_backend".split():
    sys.modules[name] = None
sys.modules["leftfold.runtime._native"] = sys.modules["leftfold.shm"] = None
from leftfold import *
from leftfold.testing import *
import cyclopts, rich.console
sys.platform = "darwin"
from leftfold.tools import cli
for command in cli.PORTABLE:
    cli.import_command([command])
cli.import_command(["run"])
assert cli.call(["--help"]) == 0
"""


@pytest.mark.long
def test_the_portable_parts_import_without_linux() -> None:
    command = [sys.executable, "-P", "-c", WITHOUT_LINUX]
    result = subprocess.run(command, capture_output=True, text=True, check=False)

    assert result.returncode == 0, result.stderr
    assert "dead-letters" in result.stdout


@pytest.mark.parametrize("system", ["darwin", "win32"])
def test_any_other_command_says_how_to_run_it(
    system: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "platform", system)
    for command in dict(cli.COMMANDS).keys() - set(cli.PORTABLE):
        assert cli.call([command, "--dir", "data"]) == 1

        (message,) = capsys.readouterr().err.splitlines()
        assert f"`leftfold {command}` needs Linux" in message and "docker compose up" in message
        assert ("WSL" in message) == (system == "win32")


def test_the_clients_reasons_for_a_refusal_are_those_of_the_replicas() -> None:
    for name in ("NOT_LEADER", "NOT_READY", "DISK_FULL", "DRAINING", "MEMORY_FULL", "OVERLOADED"):
        assert getattr(refusals, name) == getattr(lib, f"REFUSED_{name}")
