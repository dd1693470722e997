"""`leftfold replay --until`: the first command after which a Python expression holds."""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from paths import APPS
from processes.command import leftfold
from sample_bank import Account, Deposit, Hold, Transfer, app
from samples.written_log import WrittenLog

from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.errors import OperatorError
from leftfold.tools.history.fold import fold
from leftfold.tools.history.log_reader import open_history
from leftfold.tools.history.searching.condition import COMMAND_NAMES, Condition, names_of
from leftfold.tools.history.searching.search import find_first

APP = "sample_bank:app"


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Path]:
    """Entry 3 has four commands, the second of which overdraws; 4 a hold, whose timer fires in
    7."""
    log = WrittenLog.create(tmp_path / "data", app, APP)
    log.commands(
        log.command("alice", Deposit(100)),
        log.command("alice", Transfer("bob", 500)),
        log.command("alice", Transfer("bob", 70)),
        log.command("bob", Deposit(1)),
    )
    log.commands(log.command("alice", Hold(20, 2)))
    for _ in range(3):
        log.append(EntryKind.TIME)
    yield log.directory
    log.close()


def search_for(
    directory: Path,
    text: str,
    first: tuple[int, int] = (1, 0),
    index: int = 7,
    ordinal: int | None = None,
) -> tuple[int, int]:
    condition = Condition.compile(text, app)
    return find_first(open_history(directory), app, condition, first, index, ordinal)


@pytest.mark.parametrize(
    ("text", "position"),
    [
        ('Account["alice"].cents == 30', (3, 2)),
        ('state(Account, "alice").cents < 100', (3, 2)),
        ('state("Account", "bob").cents == 71', (3, 3)),
        ('Account.get("bob") is not None', (3, 2)),
        ("len(Account) == 2", (3, 2)),
        ("any(account.cents > 70 for account in Account.values())", (3, 0)),
        ('"bob" in Account and index > 3', (4, 0)),
        ("status == 'REJECTED'", (3, 1)),
        ("reason and 'only 100' in reason", (3, 1)),
        ("reply == Balance(30)", (3, 2)),
        ("isinstance(message, Deposit) and key == 'bob'", (3, 3)),
        ("message.to == 'bob' and status == 'OK'", (3, 2)),
        ("actor == 'Account'", (3, 0)),
        ("(index, ordinal) == (3, 1)", (3, 1)),
        ("time_ns >= 1_700_000_004_000_000_000", (4, 0)),
        ("True", (2, 0)),
        ('Account["alice"].held', (4, 0)),
        ('Account["alice"].cents == 30 and index > 4', (6, 0)),
    ],
)
def test_it_is_the_first_command_after_which_the_expression_holds(
    directory: Path, text: str, position: tuple[int, int]
) -> None:
    assert search_for(directory, text) == position


@pytest.mark.parametrize("cents", [100, 30, 10])
def test_the_search_agrees_with_replaying_to_each_position(directory: Path, cents: int) -> None:
    """The reference replays to each position in turn, until the condition holds."""
    history = open_history(directory)

    def holds(machine: Machine) -> bool:
        try:
            return bool(machine.instance(Account, "alice").cents == cents)
        except KeyError:
            return False

    positions = [(2, 0), *((3, ordinal) for ordinal in range(4)), (4, 0)]
    expected = next(position for position in positions if holds(fold(history, app, *position)))

    assert search_for(directory, f'Account["alice"].cents == {cents}') == expected


def test_from_and_to_bound_the_search(directory: Path) -> None:
    assert search_for(directory, "status == 'OK'", first=(3, 1)) == (3, 2)
    assert search_for(directory, "Account['alice'].cents == 30", first=(3, 3)) == (3, 3)
    with pytest.raises(OperatorError, match=r"holds at none of the 3 commands from 1\.0 to 3\.1"):
        search_for(directory, "Account['alice'].cents == 30", index=3, ordinal=1)


def test_an_invalid_expression_is_refused() -> None:
    with pytest.raises(OperatorError, match="is not a Python expression"):
        Condition.compile("Account[", app)
    with pytest.raises(OperatorError, match="is not a Python expression"):
        Condition.compile("cents = 3", app)


def test_an_unknown_name_gets_a_suggestion() -> None:
    with pytest.raises(OperatorError, match=r"did you mean Account\?"):
        Condition.compile("Acount['alice'].cents < 0", app)
    with pytest.raises(OperatorError, match=r"it has .*Account.*index.*message"):
        Condition.compile("zzz == 1", app)
    assert {"Account", "Deposit", "state", *COMMAND_NAMES} <= names_of(app)


def test_an_expression_that_always_fails_is_distinguished_from_one_that_never_holds(
    directory: Path,
) -> None:
    with pytest.raises(OperatorError, match=r"could not be evaluated.*AttributeError at 3\.0"):
        search_for(directory, "Account['alice'].cent == 1", first=(3, 0))
    with pytest.raises(
        OperatorError, match=r"could not be evaluated at 2 of them; the first failure was Attr"
    ):
        search_for(directory, "message.cents == 99", first=(2, 0))
    with pytest.raises(OperatorError, match="the key must be str"):
        search_for(directory, "Account[5].cents == 99")


def replay(directory: Path, *arguments: str, typed: str = "") -> subprocess.CompletedProcess[str]:
    return leftfold("replay", directory, *arguments, cwd=APPS, typed=typed)


@pytest.mark.campaign
def test_until_shows_the_same_state_as_to(directory: Path) -> None:
    until = replay(directory, "--json", "--until", 'Account["alice"].cents < 100')
    to = replay(directory, "--json", "--to", "3.2")

    assert until.returncode == 0, until.stderr
    assert until.stdout == to.stdout
    state = json.loads(until.stdout)
    assert (state["index"], state["ordinal"]) == (3, 2)


def test_until_prints_the_command_and_a_readable_time(directory: Path) -> None:
    output = replay(directory, "--until", "'bob' in Account").stdout
    position, command, *_ = output.splitlines()

    assert re.match(r"position +3\.2 of \d+, log time \d{4}-\d\d-\d\d \d\d:\d\d:\d\d ", position)
    assert command == "command         Transfer(cents=70, to='bob') to alice"


@pytest.mark.campaign
def test_the_debugger_opens_in_the_handler_that_made_it_hold(directory: Path) -> None:
    process = replay(
        directory, "--pdb", "--until", "'bob' in Account", typed="p command.cents\ncontinue\n"
    )

    assert process.returncode == 0, process.stderr
    assert "transfer(" in process.stdout
    assert "\n(Pdb) 70\n" in process.stdout


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (("--until", "Acount"), "did you mean Account?"),
        (("--until", "1 +"), "is not a Python expression"),
        (("--until", "index > 99"), "holds at none of the"),
        (("--from", "3"), "only applies to --until"),
        (("--until", "True", "--from", "x"), "is neither a position in the log nor a time"),
    ],
)
def test_a_bad_search_is_a_one_line_error(
    directory: Path, arguments: tuple[str, ...], expected: str
) -> None:
    process = replay(directory, *arguments)

    is_failed_search = "--until" in arguments and "holds at none" not in expected
    assert process.returncode == (2 if is_failed_search else 1)
    assert expected in process.stderr
    assert len(process.stderr.splitlines()) == 1
