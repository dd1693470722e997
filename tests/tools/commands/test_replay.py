"""`leftfold replay`: the state at any position, and the debugger in the handler that ran there."""

import json
import os
import pty
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from processes.command import leftfold
from samples.written_log import WrittenLog, environment_for

from leftfold.actors.ledger import Deposit, PayIn, Transfer, Withdraw, app
from leftfold.tools.history.fold import fold
from leftfold.tools.history.log_reader import open_history

APP = "leftfold.actors.ledger:app"


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Path]:
    """Entry 2 opens the session, 3 has two deposits, 4 a transfer, a withdrawal and a payment."""
    log = WrittenLog.create(tmp_path / "data", app, APP)
    log.commands(
        log.command("main", Deposit("alice", 100)), log.command("main", Deposit("bob", 50))
    )
    log.commands(
        log.command("main", Transfer("alice", "bob", 30)),
        log.command("main", Withdraw("bob", 5)),
        log.command("eve", PayIn(7)),
    )
    yield log.directory
    log.close()


def replay(directory: Path, *arguments: str, typed: str = "") -> subprocess.CompletedProcess[str]:
    return leftfold("replay", directory, *arguments, typed=typed)


@pytest.mark.long
def test_the_command_re_executes_with_the_hash_seed_of_the_replica(directory: Path) -> None:
    command = [
        sys.executable,
        "-m",
        "leftfold.tools",
        "replay",
        str(directory),
        "--to",
        "3.0",
        "--pdb",
    ]
    typed = "p 'seed', __import__('os').environ['PYTHONHASHSEED']\nq\n"
    output = subprocess.check_output(command, input=typed, text=True, timeout=60)
    assert f"('seed', '{environment_for(directory)['PYTHONHASHSEED']}')" in output


def accounts(directory: Path, *arguments: str) -> dict[str, int]:
    result = replay(directory, "--json", *arguments)
    assert result.returncode == 0, result.stderr
    state: dict[str, Any] = json.loads(result.stdout)
    (ledger,) = state["actors"]["Ledger"]
    balances: dict[str, int] = ledger["state"]["accounts"]
    return balances


@pytest.mark.campaign
def test_the_state_is_that_after_the_named_command(directory: Path) -> None:
    assert accounts(directory, "--to", "3.0") == {"alice": 100}
    assert accounts(directory, "--to", "3") == {"alice": 100, "bob": 50}
    assert accounts(directory, "--to", "4.0") == {"alice": 70, "bob": 80}
    assert accounts(directory) == {"alice": 70, "bob": 75}


@pytest.mark.campaign
def test_digests_are_reproducible_and_depend_on_the_position(directory: Path) -> None:
    first = replay(directory, "--to", "4.1").stdout
    second = replay(directory, "--to", "4.1").stdout
    other = replay(directory, "--to", "4.0").stdout

    assert first == second
    assert "state digest" in first
    assert first != other


@pytest.mark.campaign
def test_the_digests_match_an_in_process_replay(directory: Path) -> None:
    machine = fold(open_history(directory), app, 4)

    assert machine.state_digest().hex() in replay(directory).stdout
    assert f"{machine.digest:08x}" in replay(directory).stdout


def test_a_skipped_command_is_skipped_in_the_replay(tmp_path: Path) -> None:
    """The skip entry comes after the command in the log, but must be known before it is applied."""
    log = WrittenLog(tmp_path / "data", app, APP)
    log.commands(log.open_session())
    log.commands(
        log.command("main", Deposit("alice", 100)), log.command("main", Deposit("bob", 50))
    )
    log.skip(2, 0)
    log.close()

    assert accounts(log.directory) == {"bob": 50}


def test_the_debugger_stops_inside_the_handler_of_that_command(directory: Path) -> None:
    typed = "p self.accounts\np command\np context.key\nbt\ncontinue\n"

    result = replay(directory, "--to", "4.1", "--pdb", typed=typed)

    assert result.returncode == 0, result.stderr
    assert "withdraw(" in result.stdout
    assert "{'alice': 70, 'bob': 80}" in result.stdout
    assert "Withdraw(account='bob', cents=5)" in result.stdout
    assert "'main'" in result.stdout
    assert "state digest" in result.stdout


def test_the_debugger_steps_through_the_handler(directory: Path) -> None:
    typed = "next\n" * 6 + "p source_cents\ncontinue\n"
    result = replay(directory, "--to", "4.0", "--pdb", typed=typed)

    assert result.returncode == 0, result.stderr
    assert "transfer()" in result.stdout
    assert "\n(Pdb) 100\n" in result.stdout


def test_quitting_the_debugger_is_not_an_error(directory: Path) -> None:
    result = replay(directory, "--to", "4.1", "--pdb", typed="quit\n")

    assert result.returncode == 0
    assert "Traceback" not in result.stderr
    assert "Left the debugger" in result.stdout


@pytest.mark.long
def test_the_debugger_works_on_a_terminal(directory: Path) -> None:
    """Types into a pseudo-terminal once the prompt appears, as a user would."""
    primary, secondary = pty.openpty()
    process = subprocess.Popen(
        [
            *(sys.executable, "-m", "leftfold.tools", "replay", str(directory)),
            *("--to", "3.1", "--pdb"),
        ],
        stdin=secondary,
        stdout=secondary,
        stderr=secondary,
        env={**os.environ, "TERM": "dumb"},
    )
    os.close(secondary)
    output = _read_until(primary, b"(Pdb) ")
    os.write(primary, b"p command.account\n")
    output += _read_until(primary, b"(Pdb) ")
    os.write(primary, b"c\n")
    output += _read_until(primary, b"quarantined")

    assert process.wait(60) == 0
    os.close(primary)
    assert b"deposit()" in output
    assert b"'bob'" in output


def _read_until(descriptor: int, wanted: bytes) -> bytes:
    output = b""
    while wanted not in output:
        chunk = os.read(descriptor, 4096)
        assert chunk, output
        output += chunk
    return output


@pytest.mark.campaign
def test_where_no_handler_runs_the_debugger_says_so(directory: Path) -> None:
    result = replay(directory, "--to", "2.0", "--pdb")

    assert result.returncode == 1
    assert "No handler runs at 2.0" in result.stderr


@pytest.mark.parametrize(
    ("position", "expected"), [("9", "the retained log goes from 1 to 4"), ("3.7", "no command 7")]
)
def test_a_position_beyond_the_log_is_an_error(
    directory: Path, position: str, expected: str
) -> None:
    result = replay(directory, "--to", position)

    assert result.returncode == 1
    assert expected in result.stderr
    assert len(result.stderr.splitlines()) == 1
