"""The log tools with plain actors, on the log of a real replica that was upgraded by restarts: from
message classes to plain methods, then with a colliding name, then with renames."""

import json
import subprocess
import sys
from pathlib import Path
from shutil import copytree, rmtree
from zlib import crc32

import pytest
from processes.command import leftfold
from processes.console_server import console
from processes.replica import DEADLINE_S, replica

from leftfold.tools.cli import call
from leftfold.tools.history.comparing.state_difference import ABSENT

pytestmark = pytest.mark.campaign

OLD = """
from leftfold import *

@message(id=2)
class Pay(Command[None]):
    cents: int

@actor(id=1, key=str)
class Account:
    cents: int = 0

    @handler
    def pay(self, command: Pay, context: Context) -> None:
        self.cents += command.cents

app = App(actors=[Account])
"""


def colliding_names() -> list[str]:
    seen: dict[int, str] = {}
    for name in (f"add_{number}" for number in range(1 << 16)):
        other = seen.setdefault(crc32(f"Account.{name}".encode()) % (1 << 15), name)
        if other != name:
            return sorted((other, name))
    raise AssertionError


FIRST, SECOND = colliding_names()
PLAIN = f"""
from leftfold import *

@event
class Added:
    cents: int

class Account(Actor[str], id=1):
    cents: int = 0

    @command(id=2)
    def pay(self, cents: int) -> None:
        self.cents += cents

    @command
    def {SECOND}(self, cents: int) -> int:
        self.cents += cents
        self.context.emit(Added(cents))
        return self.cents

    @command
    def close(self) -> None:
        self.context.delete()

    @query
    def balance(self) -> int:
        return self.cents

    # more

@command
def gift(to: str, cents: int) -> list[int]:
    Account.at(to).pay(cents)
    return [cents]

app = App(actors=[Account])
"""
COLLIDING = PLAIN.replace(
    "# more", f"@command\n    def {FIRST}(self) -> str:\n        return 'first'"
)
RENAMED = (
    COLLIDING.replace("Account", "Wallet")
    .replace("id=1", "was='Account'")
    .replace("(id=2)", "")
    .replace(f"@command\n    def {SECOND}", f"@command(was='{SECOND}')\n    def add")
)
STEPS = [
    (OLD, "c.ask('a', Pay(5))", "None"),
    (PLAIN, f"c.at(Account, 'a').{SECOND}(10), c.ask(gift('b', 3))", "15 [3]"),
    (COLLIDING, f"c.at(Account, 'a').{FIRST}(), c.at(Account, 'a').{SECOND}(20)", "first 35"),
    (RENAMED, "c.at(Wallet, 'a').add(40), c.at(Wallet, 'b').close()", "75 None"),
]


def python(cwd: Path, *arguments: object) -> str:
    command = [sys.executable, *map(str, arguments)]
    return subprocess.check_output(command, cwd=cwd, text=True, timeout=120)


def tool(cwd: Path, *arguments: object, code: int = 0, typed: str = "") -> str:
    process = leftfold(*arguments, cwd=cwd, typed=typed, variables={"COLUMNS": "200"})
    assert process.returncode == code, process.stdout + process.stderr
    output = process.stderr if code and not process.stdout else process.stdout
    assert ":reply" not in output
    return output


def sources(directory: Path, text: str) -> Path:
    directory.mkdir()
    (directory / "till.py").write_text(text)
    return directory


@pytest.fixture(scope="module")
def build_directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The last build's directory, with the log in `../data` and, without snapshots, in `../bare`."""
    root = tmp_path_factory.mktemp("plain")
    for number, (text, calls, replies) in enumerate(STEPS):
        here = sources(root / f"build-{number}", text)
        with replica(root / "data", "till:app", app_directory=str(here)) as running:
            client = f"from till import *\nwith BlockingClient('127.0.0.1', {running.port}) as c: print({calls})"
            assert python(here, "-c", client).strip() == replies
            assert running.stop() == 0
    copytree(root / "data", root / "bare")
    rmtree(root / "bare/snapshots")
    return here


def logged(build_directory: Path, *arguments: object) -> list[dict]:
    lines = map(json.loads, tool(build_directory, "log", *arguments).splitlines())
    return [line for line in lines if line["kind"] == "command"]


@pytest.fixture(scope="module")
def commands(build_directory: Path) -> list[dict]:
    return logged(build_directory, "../data")


@pytest.mark.long
def test_the_log_names_each_call_as_its_build_did(
    build_directory: Path, commands: list[dict]
) -> None:
    assert [(line["message"], line["key"], line["fields"]) for line in commands] == [
        ("Pay", "a", {"cents": 5}),
        (f"Account.{SECOND}", "a", {"cents": 10}),
        ("gift", "", {"to": "b", "cents": 3}),
        (f"Account.{FIRST}", "a", {}),
        (f"Account.{SECOND}", "a", {"cents": 20}),
        ("Wallet.add", "a", {"cents": 40}),
        ("Wallet.close", "b", {}),
    ]
    assert logged(build_directory, "../bare") == commands
    stat = json.loads(tool(build_directory, "log", "stat", "../bare", "--json"))
    assert {row["message"]: row["commands"] for row in stat["messages"]}["Wallet.add"] == 3


def test_the_metrics_name_the_methods(build_directory: Path) -> None:
    handlers = json.loads(tool(build_directory, "stat", "../data", "--json"))["handlers"]

    assert {row["message"] for row in handlers} == {"Wallet.add", "Wallet.close"}


def test_a_named_app_gets_the_ids_of_the_log(build_directory: Path) -> None:
    report = json.loads(tool(build_directory, "replay", "../bare", "--app", "till:app", "--json"))

    assert [(row["key"], row["state"]) for row in report["actors"].pop("Wallet")] == [
        ("a", {"cents": 75})
    ]
    assert report["actors"] == {}


def test_a_condition_names_a_method_and_the_debugger_stops_in_it(build_directory: Path) -> None:
    until = f"isinstance(message, Account.{SECOND}) and reply == Account['a'].balance() > 15"

    output = tool(
        build_directory,
        "replay",
        "../data",
        "--until",
        until,
        "--pdb",
        typed="p cents, self.cents\nc\n",
    )

    assert f"{SECOND}()" in output
    assert "(20, 15)" in output
    assert "2 Account, 0 quarantined" in output


@pytest.mark.long
def test_a_function_is_traced_without_a_key(build_directory: Path, commands: list[dict]) -> None:
    output = tool(
        build_directory, "trace", "../data", commands[2]["session"], commands[2]["request"]
    )

    rows = [line.split(maxsplit=1) for line in map(str.strip, output.splitlines())]
    assert ["command", "gift(to='b', cents=3)"] in rows
    assert ["reply", "[3]"] in rows


def test_a_deleted_actor_is_reported_as_deleted(build_directory: Path) -> None:
    assert "deleted" in tool(build_directory, "state", "Wallet", "b", "--dir", "../data", code=1)


@pytest.mark.long
def test_the_console_follows_an_actor_through_a_rename(build_directory: Path) -> None:
    with console(build_directory / "../data", build_directory) as running:
        last = running.indexed()["steps"]

        def actors(at: int) -> list[tuple[str, str]]:
            return [(row["actor"], row["key"]) for row in running.api("actors", at=at)["rows"]]

        rename = running.api("steps", at=last, message="upgrade")["rows"][0]["step"]
        assert actors(rename - 1) == [("Account", "a"), ("Account", "b")]
        assert actors(rename) == [("Wallet", "a"), ("Wallet", "b")]
        assert actors(last) == [("Wallet", "a")]
        change = running.api("change", at=last, actor="Wallet", key="a", path=["cents"])
        assert change == {"step": rename + 1, "was": "35", "text": "75"}


@pytest.mark.long
def test_a_declared_rename_passes_the_check_of_an_upgrade(
    build_directory: Path, tmp_path: Path
) -> None:
    text = RENAMED.replace("Wallet", "Purse").replace("was='Account'", "was=['Wallet', 'Account']")
    again = sources(tmp_path / "again", text)
    data = build_directory / "../bare"

    report = json.loads(tool(again, "upgrade", "--check", "till:app", "--dir", data, "--json"))

    assert (report["passes"], report["commands"]) == (True, 7)
    (again / "till.py").write_text(text.replace("return [cents]", "return [cents, 0]"))
    output = tool(again, "upgrade", "--check", "till:app", "--dir", data, code=1)
    assert "gift(to='b', cents=3): was [3], would be [3, 0]" in output


@pytest.mark.long
def test_diff_names_the_call_and_the_field_that_differ(
    build_directory: Path, tmp_path: Path
) -> None:
    text = RENAMED.replace(
        "self.context.emit", "self.cents += cents // 40\n        self.context.emit"
    )
    generous = sources(tmp_path / "generous", text)

    listing = tool(build_directory, "diff", "../bare", "--path-b", generous, code=3)

    rows = [line.split() for line in listing.splitlines()]
    assert "Wallet.add(cents=40) to a" in listing
    assert ["A", "75"] in rows and ["B", "76"] in rows
    assert ["Wallet", "a", "cents", "75", "76"] in rows


@pytest.mark.long
def test_diff_shows_changed_created_and_deleted_actors(
    build_directory: Path, commands: list[dict]
) -> None:
    def changes(first: int, last: int) -> dict[tuple[str, str], tuple]:
        span = "--from", commands[first]["index"], "--to", commands[last]["index"]
        state = json.loads(tool(build_directory, "diff", "../bare", *span, "--json", code=3))[
            "state"
        ]
        return {(row["key"], row["field"]): (row["a"], row["b"]) for row in state["differences"]}

    assert changes(1, 4) == {("a", "cents"): (15, 35), ("b", ""): (ABSENT, {"cents": 3})}
    assert changes(5, 6) == {("b", ""): ({"cents": 3}, ABSENT)}


@pytest.mark.long
def test_diff_follows_a_renamed_actor_type(build_directory: Path, commands: list[dict]) -> None:
    span = "--from", commands[4]["index"], "--to", commands[5]["index"]

    listing = tool(build_directory, "diff", "../bare", *span, code=3).splitlines()

    assert listing[0] == "Account was renamed to Wallet."
    assert listing[1].startswith("One actor differs")
    assert [line.split() for line in listing[3:]] == [["Wallet", "a", "cents", "35", "75"]]


@pytest.mark.long
def test_an_argument_with_a_default_needs_no_change_to_the_log_or_to_clients(
    tmp_path: Path,
) -> None:
    text = PLAIN.replace(SECOND, "add")
    old = sources(tmp_path / "old", text)
    text = text.replace("cents: int) -> int", "cents: int, bonus: int = 0) -> int")
    text = text.replace("self.context.emit", "self.cents += bonus\n        self.context.emit")
    new = sources(tmp_path / "new", text)
    data = tmp_path / "data"

    def add(client: Path, port: int, arguments: str) -> int:
        connect = f"with BlockingClient('127.0.0.1', {port}, deadline_s={DEADLINE_S}) as c"
        script = f"from till import *\n{connect}: print(c.at(Account, 'a').add({arguments}))"
        return int(python(client, "-c", script))

    with replica(data, "till:app", app_directory=str(old)) as running:
        assert add(old, running.port, "10") == 10
    # The replica was killed and took no snapshot, so the new code reads the old command.
    check = json.loads(tool(new, "upgrade", "--check", "till:app", "--dir", data, "--json"))
    assert (check["passes"], check["commands"]) == (True, 1)
    with replica(data, "till:app", app_directory=str(new)) as running:
        assert add(new, running.port, "20, bonus=3") == 33
        assert add(old, running.port, "5") == 38


@pytest.mark.long
def test_the_frozen_schema_follows_names(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)

    def schema(verb: str, text: str) -> tuple[int, str]:
        name = f"till_{len(list(tmp_path.glob('*.py')))}"
        (tmp_path / f"{name}.py").write_text(text)
        sys.path_importer_cache.pop(str(tmp_path), None)
        try:
            return call(["schema", verb, f"{name}:app"]), capsys.readouterr().out
        finally:
            sys.modules.pop(name, None)

    for text, _, _ in STEPS:
        code, output = schema("freeze", text)
        assert code == 0, output
        assert ":reply" not in output
    assert schema("check", RENAMED) == (0, "App 'app' can read all stored data.\n")
    code, output = schema("check", RENAMED.replace("-> str", "-> bool"))
    assert code == 1
    assert output.startswith(f"error: The reply of Wallet.{FIRST} was ")
    assert ":reply" not in output
    _, listing = schema("show", RENAMED)
    assert "message gift -> list[int], command\n" in listing
    assert "\nactor Wallet, key str, emits Added\n" in listing
    assert "actor App" not in listing
