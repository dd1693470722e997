"""`leftfold dev`: a save shows which replies change; a broken save changes nothing."""

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Self

import pytest
from processes.console_server import RunningConsole
from processes.replica import DEADLINE_S, shm_leftovers, wait_until

from leftfold.actors.schema.compatibility import Incompatibility
from leftfold.runtime.client.blocking_client import BlockingClient
from leftfold.tools.cli import call
from leftfold.tools.commands.dev import Session, forget_compiled
from leftfold.tools.history.upgrade_check import UpgradeCheck
from leftfold.tools.replicas.status_file import is_leftfold

BANK = """
from leftfold.actors import App, Command, Context, actor, handler, message

FEE = 0

@message(id=1)
class Balance:
    cents: int

@message(id=2)
class Move(Command[Balance]):
    cents: int

@actor(id=1, key=str)
class Account:
    cents: int = 0

    @handler
    def move(self, command: Move, context: Context) -> Balance:
        self.cents += command.cents - FEE
        return Balance(self.cents)

app = App(actors=[Account])
"""


class Dev:
    """One `leftfold dev` in a directory with bank.py."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.output = root.with_suffix(".out")
        with self.output.open("wb") as output:
            self.process = subprocess.Popen(
                [
                    *(sys.executable, "-P", "-m", "leftfold.tools", "dev", "bank:app"),
                    *("--port", "0"),
                ],
                cwd=root,
                stdout=output,
                stderr=output,
                env={**os.environ, "COLUMNS": "200", "TMPDIR": str(root.parent), "BROWSER": "true"},
            )

    def wait_for(self, wanted: str, times: int = 1) -> str:
        def matching_output() -> str | None:
            text = self.output.read_text()
            assert self.process.poll() is None, text
            return text if text.count(wanted) >= times else None

        output: str = wait_until(matching_output, f"{wanted!r}, {times} times")
        return output

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *raised: object) -> None:
        """The replica always exits together with `leftfold dev`."""
        self.process.kill()
        self.process.wait(DEADLINE_S)

    @property
    def port(self) -> int:
        return int(re.findall(r"Ready on 127\.0\.0\.1:(\d+)", self.output.read_text())[-1])


@pytest.fixture
def root(tmp_path: Path) -> Iterator[Path]:
    directory = tmp_path / "app"
    directory.mkdir()
    (directory / "bank.py").write_text(BANK)
    yield directory
    assert shm_leftovers(directory / "leftfold-data") == []


@pytest.mark.campaign
def test_it_starts_the_console(root: Path):
    with Dev(root) as dev:
        url = re.search(r"Console on (\S+)", dev.wait_for("Console on "))[1]
        assert RunningConsole(url, dev.process).indexed()["app"] == "bank:app"
        dev.process.terminate()
        assert dev.process.wait(DEADLINE_S) == 0


@pytest.mark.campaign
def test_a_save_shows_changed_replies_and_the_new_code_keeps_the_state(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.syspath_prepend(str(root))
    import bank  # pyright: ignore[reportMissingImports]

    with Dev(root) as dev:
        dev.wait_for("Ready on")
        with BlockingClient("127.0.0.1", dev.port) as client:
            assert client.ask("alice", bank.Move(100)).cents == 100
            assert client.ask("alice", bank.Move(50)).cents == 150
        (root / "bank.py").write_text(BANK.replace("FEE = 0", "FEE = 1"))
        output = dev.wait_for("Ready on", times=2)
        with BlockingClient("127.0.0.1", dev.port) as client:
            after = client.ask("alice", bank.Move(1)).cents

        assert "the new code answers 2 differently" in output
        assert (
            "  Move(cents=50) to alice\n"
            "    was       Balance(cents=150)\n"
            "    would be  Balance(cents=148)\n"
        ) in output
        assert after == 150  # Earlier commands are unaffected; the fee applies from now on.

        (root / "bank.py").write_text("def broken(:\n")
        output = dev.wait_for("cannot continue the log")
        with BlockingClient("127.0.0.1", dev.port) as client:
            assert client.ask("alice", bank.Move(1)).cents == 150
        assert "SyntaxError" in output

        (root / "bank.py").write_text(BANK.replace("cents: int = 0", "cents: str = ''"))
        output = dev.wait_for("cannot load the state")
        with BlockingClient("127.0.0.1", dev.port) as client:
            assert client.ask("alice", bank.Move(1)).cents == 150

        (root / "bank.py").write_text(BANK.replace("FEE = 0", "FEE = 1  # as before"))
        output = dev.wait_for("Ready on", times=3)
        assert re.search(r"answers the last \d+ commands? as before", output)

        pids = json.loads((root / "leftfold-data" / "replica.json").read_text())["pids"].values()
        dev.process.send_signal(signal.SIGTERM)
        assert dev.process.wait(DEADLINE_S) == 0
        assert not any(is_leftfold(pid) for pid in pids)
        assert "Traceback" not in dev.output.read_text()


@pytest.mark.campaign
def test_the_replica_does_not_outlive_dev(root: Path) -> None:
    dev = Dev(root)
    dev.wait_for("Ready on")
    pids = json.loads((root / "leftfold-data" / "replica.json").read_text())["pids"].values()
    dev.process.kill()
    dev.process.wait(DEADLINE_S)

    wait_until(lambda: not any(is_leftfold(pid) for pid in pids), "the replica is gone")


def test_an_app_outside_the_current_directory_is_refused(
    root: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(root)

    code = call(["dev", "leftfold.actors.ledger:app"])

    assert code == 1
    assert f"`leftfold dev` watches {root}" in capsys.readouterr().err


def test_without_watchfiles_the_remedy_is_named(
    root: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(root)
    monkeypatch.setitem(sys.modules, "watchfiles", None)

    code = call(["dev", "bank:app"])

    assert code == 1
    assert "pip install watchfiles" in capsys.readouterr().err


def test_a_save_within_the_same_second_does_not_use_stale_bytecode(tmp_path: Path) -> None:
    """Python validates cached bytecode only by the source's size and its mtime in seconds."""
    source = tmp_path / "same_second.py"
    command = [sys.executable, "-c", "import same_second; print(same_second.FEE)"]
    fees: list[str] = []
    for fee in ("0", "1"):
        source.write_text(f"FEE = {fee}\n")
        os.utime(source, (1_700_000_000, 1_700_000_000))
        forget_compiled([source])
        process = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)
        fees.append(process.stdout.strip())

    assert fees == ["0", "1"]


def test_a_save_passes_on_the_warnings_of_the_check(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    dropped = Incompatibility("actor", 1, False, "Poll: the data of nickname is dropped.")
    check = UpgradeCheck("new", 1, 2, 1, is_known=True, findings=[dropped])
    poll = {"actor": "Poll", "key": "lunch", "quarantine": None}
    check.state.add(poll | {"state": {"votes": 1}}, poll | {"state": {"votes": 2}})
    check.replay.different = 1

    Session("polls:app", tmp_path, tmp_path, [], 200).show(check.to_dict())

    output = capsys.readouterr().out
    assert "warning: Poll: the data of nickname is dropped." in output
    assert "no longer gives the results that clients received" in output
    assert re.search(r"Poll +lunch +votes +1 +2", output)
