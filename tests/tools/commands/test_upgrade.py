"""`leftfold upgrade`: showing the active build, switching it, and checking new code."""

import io
import json
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import redirect_stdout
from pathlib import Path
from typing import Any

import pytest
from attrs import evolve
from imported_modules import imports_undone
from processes.command import NO_BYTECODE, leftfold
from processes.replica import replica, shm_leftovers
from samples.upgraded_shop import FIRST, NAME, SECOND, record_of, write_log, write_sources
from samples.written_log import WrittenLog

from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.builds.load_app import load_app
from leftfold.runtime.client.blocking_client import BlockingClient
from leftfold.runtime.errors import OperatorError
from leftfold.tools.commands import upgrade as command
from leftfold.tools.commands.upgrade import next_step
from leftfold.tools.history.comparing.answer_groups import AnswerGroups
from leftfold.tools.history.comparing.state_difference import DIFFERENCES_MAX
from leftfold.tools.history.comparing.upgrade_check import UpgradeCheck

UPCASTER = """\
    @upcast(from_version=0)
    @staticmethod
    def unchanged(fields):
        return fields

"""
COUNTS_WORK = """
import sys

def count(owner, name):
    def counted(*arguments, function=getattr(owner, name)):
        with open({file!r}, "a") as file:
            print(name, file=file)
        return function(*arguments)

    setattr(owner, name, counted)

if "_worker" in " ".join(sys.orig_argv):
    from leftfold.actors.machine import machine
    from leftfold.tools.history import fold
    from leftfold.tools.history.comparing import actor_digests

    count(fold, "restore_nearest")
    count(actor_digests, "encode_unfolded")
    count(machine.Machine, "describe")
    count(machine.Machine, "state_digest")
    count(machine.TransactionExecutor, "migrate")
"""


def upgrade(cwd: Path, *arguments: object, code: int = 0) -> "subprocess.CompletedProcess[str]":
    process = leftfold("upgrade", *arguments, cwd=cwd, variables=NO_BYTECODE)
    assert process.returncode == code, process.stdout + process.stderr
    return process


@pytest.fixture(scope="module")
def sources(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    path = tmp_path_factory.mktemp("sources")
    return {
        name: write_sources(path / name, text)
        for name, text in {
            "first": FIRST,
            "second": SECOND,
            "same": FIRST.replace("command.cents", "command.cents  # euros later"),
            "unused": FIRST.replace("cents: int = 0", "cents: int = 0\n    never: int = 0"),
            "renamed": FIRST.replace("    cents: int = 0", "    cents: str = ''"),
            "raised": FIRST.replace("key=str", "key=str, version=1")
            .replace("handler, message", "handler, message, upcast")
            .replace("    @handler", UPCASTER + "    @handler"),
            "broken": "def broken(:\n",
        }.items()
    }


@pytest.fixture(scope="module")
def log(sources: dict[str, Path], tmp_path_factory: pytest.TempPathFactory) -> Iterator[WrittenLog]:
    """A log at whose end the first build is active."""
    path = tmp_path_factory.mktemp("log") / "data"
    written, _ = write_log(path, sources["first"], sources["second"])
    yield written
    written.close()


def check(log: WrittenLog, cwd: Path, *more: object, code: int) -> Any:
    process = upgrade(cwd, "--check", NAME, "--dir", log.directory, "--json", *more, code=code)
    return json.loads(process.stdout)


@pytest.mark.long
def test_different_replies_are_reported_by_command_and_by_actor(
    log: WrittenLog, sources: dict[str, Path]
) -> None:
    report = check(log, sources["second"], "--last", 1, code=1)

    assert (report["from"], report["to"], report["commands"]) == (7, 7, 1)
    (answer,) = report["answers"]
    assert [answer[side][0]["fields"]["cents"] for side in ("old", "new")] == [370, 470]
    fields = {row["field"]: (row["a"], row["b"]) for row in report["state"]["differences"]}
    assert fields == {"cents": (370, 470), "sales": (0, 1)}

    output = upgrade(sources["second"], "--check", NAME, "--dir", log.directory, code=1).stdout
    assert "Of the last 4 commands (entries 2 to 7), the new code answers 4 differently:" in output
    assert "  3.0  Sell(cents=100) to a: was Total(cents=100), would be Total(cents=200)" in output
    assert "It leaves 1 actor in a different state:" in output
    assert output.count("This compares two replays") == 1


@pytest.mark.long
@pytest.mark.parametrize("login", ["def who(token): ...", "raise KeyError('SECRET')"])
def test_the_caller_function_is_tried_but_is_no_part_of_the_build(
    log: WrittenLog, tmp_path: Path, login: str
) -> None:
    source = FIRST.replace("key=str", 'key=str, allow="anyone"')
    project = write_sources(tmp_path / "project", source.replace("[Till]", "[Till], web=[Sell]"))
    build = check(log, project, code=0)["new_build"]
    (project / "login.py").write_text(login)
    (project / "leftfold.toml").write_text('[web]\ncaller = "login:who"')

    report = check(log, project, code=0)

    assert report["new_build"] == build
    failures = [each for each in report["warnings"] if "web server would not start" in each]
    assert ["SECRET" in each for each in failures] == ([True] if "raise" in login else [])


def test_check_names_the_directory_that_it_picked(
    sources: dict[str, Path],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    WrittenLog.create(tmp_path / "leftfold-data", load_app(NAME, sources["first"]), NAME).close()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(
        command, "check_upgrade", lambda *_: UpgradeCheck("new", 1, 2, 0, AnswerGroups(None))
    )
    monkeypatch.setattr(command, "check_start", lambda *_: [])

    command.upgrade(check=NAME)
    assert capsys.readouterr().err == "leftfold: checking against the log in leftfold-data.\n"
    command.upgrade(check=NAME, directory=Path("leftfold-data"))
    assert capsys.readouterr().err == ""
    command.upgrade(check=NAME, json=True)
    assert json.loads(capsys.readouterr().out)["directory"] == "leftfold-data"
    with pytest.raises(OperatorError, match="cannot use --connect"):
        command.upgrade(check=NAME, address="127.0.0.1:1")


@pytest.mark.long
@pytest.mark.parametrize("name", ["first", "same", "unused"])
def test_equivalent_code_passes(log: WrittenLog, sources: dict[str, Path], name: str) -> None:
    """A new field that keeps its default is not a difference."""
    report = check(log, sources[name], code=0)

    assert (report["passes"], report["commands"], report["build_has_sources"]) == (True, 4, True)


@pytest.mark.long
def test_code_that_cannot_load_the_state_is_refused_with_the_reason(
    log: WrittenLog, sources: dict[str, Path]
) -> None:
    report = check(log, sources["renamed"], code=1)
    refused = report["refused"]
    broken = upgrade(sources["broken"], "--check", NAME, "--dir", log.directory, code=1)

    assert report["verdict"] == "refused"
    assert "cents" in refused
    assert report["build"], "the active build is known although the new code is refused"
    assert "SyntaxError" in broken.stderr


@pytest.mark.long
def test_each_breaking_change_is_printed_once(tmp_path: Path) -> None:
    old = FIRST.replace("    cents: int = 0\n", "    cents: int = 0\n    sales: int = 0\n")
    first = write_sources(tmp_path / "old", old)
    changed = write_sources(tmp_path / "new", old.replace("int = 0", "str = ''"))
    with (
        replica(tmp_path / "data", NAME, app_directory=str(first)) as running,
        BlockingClient("127.0.0.1", running.port) as client,
    ):
        client.ask("a", load_app(NAME, first).messages[2](10))

    output = upgrade(changed, "--check", NAME, "--dir", tmp_path / "data", code=1).stdout

    assert "Till.cents" in output and "Till.sales" in output
    assert output.startswith("error: The cluster would refuse") and output.count("error:") == 1


@pytest.mark.long
def test_a_refused_build_is_not_reported_as_active(
    sources: dict[str, Path], tmp_path: Path
) -> None:
    """It could load the state before the first command, which has no actors."""
    first, refused = (record_of(sources[name]) for name in ("first", "renamed"))
    app = load_app(NAME, sources["first"])
    log = WrittenLog(tmp_path / "data", app, NAME)
    log.append(EntryKind.TERM_START, [first])
    log.commands(log.open_session())
    log.commands(log.command("a", app.messages[2](100)))
    log.append(EntryKind.UPGRADE, [refused])
    log.close()

    report = check(log, sources["same"], code=0)

    record = BuildRecord.read(first)
    assert record is not None
    assert (report["build"], report["commands"]) == (record.name, 1)


@pytest.mark.long
def test_commands_that_newer_rules_treat_differently_are_shown(tmp_path: Path) -> None:
    """The code is the same. Under version 5 the second sale quarantines the till."""
    text = FIRST.replace("return Total", "1 // command.cents\n        return Total")
    path = write_sources(tmp_path / "sources", text)
    record = evolve(BuildRecord.read(record_of(path)), rules=5).encode()
    app = load_app(NAME, path)
    log = WrittenLog(tmp_path / "data", app, NAME)
    log.append(EntryKind.TERM_START, [record])
    log.commands(log.open_session())
    log.commands(*(log.command("a", app.messages[2](cents)) for cents in (100, 0, 5)))
    log.close()

    output = upgrade(path, "--check", NAME, "--dir", log.directory, code=1).stdout

    assert "The cluster is at version 5" in output and "answers 1 differently" in output
    assert re.search(r"3\.2  Sell.* was QUARANTINED.* would be Total\(cents=105\)", output)


@pytest.mark.long
def test_without_the_old_sources_nothing_is_claimed(
    sources: dict[str, Path], tmp_path: Path
) -> None:
    """As for logs of the first release."""
    app = load_app(NAME, sources["first"])
    log = WrittenLog.create(tmp_path / "data", app, NAME)
    log.commands(log.command("a", app.messages[2](100)))
    log.close()

    output = upgrade(sources["second"], "--check", NAME, "--dir", log.directory).stdout

    assert "does not have the sources of the active build" in output


@pytest.mark.long
def test_an_operator_rolls_a_build_back_and_forward(
    sources: dict[str, Path], tmp_path: Path
) -> None:
    directory = tmp_path / "data"
    records = [BuildRecord.read(record_of(sources[name])) for name in ("first", "second")]
    first, second = (record.name for record in records if record is not None)
    sell = load_app(NAME, sources["first"]).messages[2]

    def report_of(*arguments: object) -> Any:
        return json.loads(upgrade(tmp_path, "--dir", directory, "--json", *arguments).stdout)

    def sold(port: int) -> int:
        with BlockingClient("127.0.0.1", port) as client:
            cents: int = client.ask("a", sell(10)).cents
        return cents

    with replica(directory, NAME, app_directory=str(sources["first"])) as running:
        assert sold(running.port) == 10
        assert report_of()["build"] == first
        refused = upgrade(tmp_path, "--dir", directory, "--back", code=1)
        assert "does not have the sources of an earlier build" in refused.stderr
        running.kill("supervisor")
    with replica(directory, NAME, app_directory=str(sources["second"])) as running:
        assert sold(running.port) == 30
        assert (report_of()["build"], report_of()["voters"]) == (
            second,
            [{"id": 1, "offers": second}],
        )
        refused = upgrade(tmp_path, "--dir", directory, "--back", code=1)
        assert "Till.sales is gone, and 1 Till actor holds a value in it" in refused.stderr
        assert "Till.sales is gone" in report_of()["refusal"]
        back = report_of("--back", "--drop-values")
        assert back["build"] == first
        assert "`leftfold upgrade --now` activates it" in back["next"]
        assert report_of()["next"] == back["next"]
        assert sold(running.port) == 40
        status = [sys.executable, "-m", "leftfold.tools", "status", str(directory)]
        output = subprocess.run(status, capture_output=True, text=True, check=True).stdout
        assert f"build {first} of the app is active; this replica offers build {second}" in output
        assert report_of("--now")["build"] == second
        assert sold(running.port) == 60
        assert report_of("--now")["build"] == second
    gone = upgrade(tmp_path, "--dir", directory, code=1)
    assert "No replica runs in" in gone.stderr
    assert shm_leftovers(directory) == []


PRICED = (
    FIRST.replace("+= command.cents", "+= PRICE")
    + """
from pathlib import Path
FILE = Path(__file__).with_name("price.txt")
PRICE = int(FILE.read_text()) if FILE.exists() else 5
"""
)


@pytest.mark.long
@pytest.mark.parametrize(("old", "new"), [(20, 300), (5, 300), (20, 5)])
def test_a_rollback_undoes_a_release_of_only_a_data_file(
    sources: dict[str, Path], tmp_path: Path, old: int, new: int
) -> None:
    """The price is 5 where the file is missing."""
    directory = tmp_path / "data"
    sell = load_app(NAME, sources["first"]).messages[2]
    folder = write_sources(tmp_path / "priced", PRICED)
    keys = (f"till {number}" for number in range(100))

    def started_with(price: int) -> Any:
        if price == 5:
            (folder / "price.txt").unlink(missing_ok=True)
        else:
            (folder / "price.txt").write_text(str(price))
        return replica(directory, NAME, app_directory=str(folder))

    def price_at(running: Any) -> int:
        with BlockingClient("127.0.0.1", running.port) as client:
            return client.ask(next(keys), sell(1)).cents

    with replica(directory, NAME, app_directory=str(sources["first"])) as running:
        assert price_at(running) == 1
    with started_with(old) as running:
        assert price_at(running) == old
    with started_with(new) as running:
        assert price_at(running) == new
        assert "is rolled back" in upgrade(tmp_path, "--dir", directory, "--back").stdout
        assert price_at(running) == old
        running.kill("supervisor")
    with started_with(new) as running:
        assert price_at(running) == old
        upgrade(tmp_path, "--dir", directory, "--now")
        assert price_at(running) == new


@pytest.mark.long
def test_a_refused_rollback_names_its_cause(sources: dict[str, Path], tmp_path: Path) -> None:
    directory = tmp_path / "data"
    sell = load_app(NAME, sources["first"]).messages[2]
    for name in ("first", "raised"):
        with (
            replica(directory, NAME, app_directory=str(sources[name])) as running,
            BlockingClient("127.0.0.1", running.port) as client,
        ):
            client.ask("a", sell(10))
            refused = upgrade(tmp_path, "--dir", directory, "--back", code=1)

    assert re.search(r"cannot load the state: .*Till.*version", refused.stderr)


@pytest.mark.parametrize(
    ("offers", "expected"),
    [
        ({1: "a", 2: "a", 3: ""}, "All reachable voters offer the active build."),
        ({1: "a", 2: "b", 3: ""}, "Build b takes effect once replicas 1 and 3 are started"),
        ({1: "b", 2: "b", 3: "a"}, "Build b takes effect once replica 3 is started with it"),
        ({1: "a", 2: "b", 3: "c"}, "The voters offer 2 other builds: start all of them"),
        ({1: "b", 2: "b", 3: "b"}, "`leftfold upgrade --now` activates it."),
    ],
)
def test_next_step_says_what_the_next_build_waits_for(
    offers: dict[int, str], expected: str
) -> None:
    assert expected in next_step("a", offers)


def test_a_build_whose_migration_still_runs_is_not_called_refused() -> None:
    assert "Build b is being activated" in next_step("a", {1: "b", 2: "b"}, is_switching=True)


LISTED = {
    "build": "a",
    "rules": 15,
    "is_switching": False,
    "refused_build": "",
    "withdrawn_build": "",
}
"""A leader's list of members, without the members."""


def test_a_failed_preparation_points_to_the_check() -> None:
    members = LISTED | {"members": [], "preparation_failure": "a timer is gone"}

    step = command._report(members)["next"]

    assert "corrected code" in step and "`leftfold upgrade --check`" in step


def test_a_stopped_preparation_names_the_ways_out() -> None:
    voter = {"id": 1, "kind": "voter", "offers": "b", "preparation": {"stage": "stopped"}}

    step = command._report(LISTED | {"members": [voter]})["next"]

    assert "other code" in step and "`leftfold upgrade --now`" in step


def test_each_replica_shows_how_far_it_has_prepared(capsys: pytest.CaptureFixture[str]) -> None:
    stages = [("preparing", 40), ("ready", 100), ("failed", 0), ("no_memory", 0)]
    voters = [
        {"id": id, "kind": "voter", "offers": "b", "preparation": {"stage": stage, "percent": done}}
        for id, (stage, done) in enumerate(stages, 1)
    ]
    voters.append({"id": 5, "kind": "voter", "offers": "b"})
    report = command._report(LISTED | {"members": voters})

    command._print(report | {"need_earlier_build": [], "refusal": None})

    assert capsys.readouterr().out.splitlines()[-7:] == [
        "replica 5 offers b",
        "replica 1 has prepared 40% of its state",
        "replica 2 is prepared",
        "replica 3 cannot prepare its state",
        "replica 4 has no memory to prepare its state, and will pause at the switch",
        "No replica needs an earlier build or its libraries to start.",
        "The new build takes effect once the leader and a majority have prepared their state.",
    ]


@pytest.mark.parametrize(
    ("seconds", "expected"),
    [
        (0.0, "Clients will wait about 1 ms for that."),
        (0.499, "Clients will wait about 499 ms for that."),
        (0.5, "warning: All clients will wait about 0.5 s for that."),
        (12.34, "warning: All clients will wait about 12.3 s for that."),
    ],
)
def test_the_check_predicts_the_wait_and_suggests_a_job_for_a_long_one(
    seconds: float, expected: str, capsys: pytest.CaptureFixture[str]
) -> None:
    result = UpgradeCheck(
        "new",
        1,
        2,
        0,
        AnswerGroups(None),
        "accepted",
        migrations=["split"],
        migration_seconds=seconds,
    )

    command.print_check(result)

    output = capsys.readouterr().out
    assert expected in output
    assert ("start a job with `context.for_each`" in output) == expected.startswith("warning")


WHOLE = """
from leftfold import Actor, App, command, former, migration

class User(Actor[str]):
    city: str = "Oslo"

    @command
    def join(self) -> None: ...

app = App(actors=[User])
"""
SPLIT = WHOLE.replace('city: str = "Oslo"', "").replace(
    "app = App(actors=[User])",
    """
class Address(Actor[str]):
    city: str = ""

@migration
def split() -> None:
    for user in User.all():
        Address.at(user.key).city = former(user).city

app = App(actors=[User, Address])
""",
)


@pytest.mark.long
def test_a_split_loses_nothing_and_is_known_to_have_no_way_back(tmp_path: Path) -> None:
    directory = tmp_path / "data"
    whole, split = write_sources(tmp_path / "a", WHOLE), write_sources(tmp_path / "b", SPLIT)
    with replica(directory, NAME, app_directory=str(whole)) as running:
        joined = leftfold("call", "User", "ann", "join", "--connect", f"127.0.0.1:{running.port}")
        assert joined.returncode == 0

    # The new `join` would have made no Address, which counts as a difference.
    output = upgrade(split, "--check", NAME, "--dir", directory, code=1).stdout
    assert "can be rolled back only with --drop-actors: it lacks the class Address" in output
    assert "The upgrade runs split" in output and "dropped" not in output
    assert re.search(r"lients will wait about [\d.]+ m?s for that", output)

    with replica(directory, NAME, app_directory=str(split)):
        refused = upgrade(tmp_path, "--dir", directory, "--back", code=1).stderr
    assert "--drop-actors Address`. Otherwise, undo the release with new code" in refused


CROWD = """
from leftfold import Actor, App, command, migration

class User(Actor[int]):
    cities: list[str] = ["Oslo", "Rome"]
    age: int = 0

    @command
    def join(self) -> None: ...

    @command
    def leave(self) -> None:
        self.context.delete()

@command
def populate() -> None:
    for key in range(1_500):
        User.at(key).join()

app = App(actors=[User])
"""
CROWD_SPLIT = CROWD.replace(
    "app = App(actors=[User])",
    """
class Visit(Actor[int]):
    city: str = ""

@migration
def split() -> None:
    for user in User.all():
        if user.key < 1_400:
            Visit.at(user.key).city = user.cities.pop()
    User.at(1_499).age = 7
    User.at(1_498).leave()

app = App(actors=[User, Visit])
""",
)


@pytest.mark.long
def test_a_large_migration_is_counted_by_class_and_field(tmp_path: Path) -> None:
    directory = tmp_path / "data"
    old, new = write_sources(tmp_path / "a", CROWD), write_sources(tmp_path / "b", CROWD_SPLIT)
    with replica(directory, NAME, app_directory=str(old)) as running:
        for words in (["populate"], ["User", "1450", "join"]):
            assert (
                leftfold("call", *words, "--connect", f"127.0.0.1:{running.port}").returncode == 0
            )
    arguments = "--check", NAME, "--dir", directory, "--last", 1

    migrated = json.loads(upgrade(new, *arguments, "--json").stdout)["migrated"]
    output = upgrade(new, *arguments).stdout

    rows = migrated["by_field"]
    assert [(row["actor"], row["field"], row["actors"], len(row["examples"])) for row in rows] == [
        ("User", "(deleted)", 1, 1),
        ("User", "age", 1, 1),
        ("User", "cities", 1_400, 2),
        ("Visit", "(created)", 1_400, 2),
    ]
    assert migrated["different_actors"] == 2_802
    assert (len(migrated["differences"]), migrated["left_out"]) == (1_000, 1_802)
    assert "  User cities: 1,400 actors\n  Visit (created): 1,400 actors\n" in output
    assert re.search(r"User +1499 +age +0 +7", output) and output.count("Rome") == 5


def _run_and_count(sources: Path, directory: Path, *arguments: object) -> tuple[str, Counter[str]]:
    """A command's output, and how often its workers called what takes long."""
    calls = directory.parent / "calls"
    (directory.parent / "sitecustomize.py").write_text(COUNTS_WORK.format(file=str(calls)))
    variables = NO_BYTECODE | {"PYTHONPATH": str(directory.parent)}
    output = leftfold(*arguments, cwd=sources, variables=variables).stdout
    return output, Counter(calls.read_text().split())


def _check_and_count(sources: Path, directory: Path) -> tuple[Any, Counter[str]]:
    arguments = "upgrade", "--check", NAME, "--dir", directory, "--last", 1, "--json"
    output, work = _run_and_count(sources, directory, *arguments)
    return json.loads(output), work


CROWD_UPCAST = (
    CROWD.replace("migration\n", "migration, upcast\n")
    .replace("Actor[int]):", "Actor[int], version=1):")
    .replace(
        "    age: int = 0\n",
        """    age: int = 0

    @upcast(from_version=0)
    @staticmethod
    def lift(fields):
        return fields | {"age": fields["age"] + 1}
""",
    )
    .replace("app = ", "@migration\ndef grow() -> None:\n    User.at(5).age += 1\n\napp = ")
)


@pytest.mark.long
def test_upcast_actors_are_counted_and_a_migration_runs_once_on_each_state(tmp_path: Path) -> None:
    directory = tmp_path / "data"
    old, new = write_sources(tmp_path / "a", CROWD), write_sources(tmp_path / "b", CROWD_UPCAST)
    with replica(directory, NAME, app_directory=str(old)) as running:
        for words in (["populate"], ["User", "1450", "join"]):
            leftfold("call", *words, "--connect", f"127.0.0.1:{running.port}")

    report, work = _check_and_count(new, directory)

    assert [(row["field"], row["actors"]) for row in report["upcast"]["by_field"]] == [
        ("age", 1_500)
    ]
    assert [row["key"] for row in report["migrated"]["differences"]] == [5]
    assert report["passes"] and report["migrations"] == ["grow"]
    assert work["describe"] == 2 * (DIFFERENCES_MAX + 1)
    # Before the command, after it under the old build, and on the state as the replica has it.
    assert work["migrate"] == 3


@pytest.mark.long
def test_only_the_actors_that_a_command_or_a_migration_changes_are_compared(tmp_path: Path) -> None:
    """The migration sees the last command's work on one side only."""
    directory, old = tmp_path / "data", write_sources(tmp_path / "a", CROWD)
    counting = "@migration\ndef count() -> None:\n    User.at(User.count() % 2).age = 1\n\napp = "
    new = write_sources(tmp_path / "b", CROWD.replace("app = ", counting))
    with replica(directory, NAME, app_directory=str(old)) as running:
        address = "--connect", f"127.0.0.1:{running.port}"
        leftfold("call", "populate", *address)
        leftfold("call", "User", "1450", "leave", *address)

    report, work = _check_and_count(new, directory)

    assert [row["key"] for row in report["state"]["differences"]] == [0, 1]
    assert work["encode_unfolded"] == 4


def test_back_and_now_are_mutually_exclusive(tmp_path: Path) -> None:
    refused = upgrade(tmp_path, "--back", "--now", code=1)

    assert "Give one of --back, --now and --check." in refused.stderr


DOUBLING = FIRST.replace("import App,", "import upcast, App,").replace(
    "key=str)\nclass Till:\n    cents: int = 0\n",
    """key=str, version=1)
class Till:
    cents: int = 0

    @upcast(from_version=0)
    @staticmethod
    def double(fields):
        print(fields)
        return {"cents": 2 * fields["cents"]}
""",
)


@pytest.mark.long
@pytest.mark.parametrize("factor", [1, 2])
def test_the_check_shows_what_an_upcaster_does(
    sources: dict[str, Path], tmp_path: Path, factor: int
) -> None:
    """With a factor of 2, the new handler agrees with the upcaster."""
    app = load_app(NAME, sources["first"])
    log = WrittenLog(tmp_path / "data", app, NAME)
    log.append(EntryKind.TERM_START, [record_of(sources["first"])])
    log.commands(log.open_session())
    log.commands(log.command("a", app.messages[2](100)))
    log.close()
    text = DOUBLING.replace("+= command", f"+= {factor} * command")
    text = text.replace("Total(self.cents)", f"Total(self.cents // {factor})")
    new = write_sources(tmp_path / "new", f"{text}\nprint('imported')")

    output = upgrade(new, "--check", NAME, "--dir", log.directory, code=2 - factor).stdout

    assert re.search(r"is now +after the upgrade *\nTill +a +cents +100 +200", output)
    assert output.splitlines()[-1].startswith("This release cannot be rolled back: ")
    differs = r"after the upgrade +had the new code run *\nTill +a +cents +200 +100"
    assert bool(re.search(differs, output)) == (factor == 1)
    assert check(log, new, code=2 - factor)["upcast"]["different_actors"] == 1


def _log_of_three_tills(tmp_path: Path) -> Path:
    """Its last command goes to the till `c`, and follows a snapshot."""
    old = write_sources(tmp_path / "old", FIRST)
    sys.modules.pop("upgraded_shop_app", None)
    app = load_app(NAME, old)
    written = WrittenLog(tmp_path / "data", app, NAME)
    written.append(EntryKind.TERM_START, [record_of(old)])
    written.commands(written.open_session())
    written.snapshot(written.commands(*(written.command(key, app.messages[2](1)) for key in "abc")))
    written.commands(written.command("c", app.messages[2](1)))
    written.close()
    return tmp_path / "data"


@pytest.mark.long
def test_the_check_loads_a_snapshot_once_and_finds_what_only_one_side_changes(
    tmp_path: Path,
) -> None:
    directory = _log_of_three_tills(tmp_path)
    sell = "        self.cents += command.cents\n"
    source = FIRST.replace(
        sell,
        "        if not command.cents:\n            context.delete()\n            return Total(0)\n"
        f"        context.send('a', Sell(0))\n{sell}",
    )
    new = write_sources(tmp_path / "new", source)

    report, work = _check_and_count(new, directory)

    assert report["different_answers"] == 0
    assert [row["key"] for row in report["state"]["differences"]] == ["a"]
    assert work["restore_nearest"] == 1


@pytest.mark.long
def test_a_diff_of_two_positions_reads_only_the_actors_that_have_changed(tmp_path: Path) -> None:
    directory = _log_of_three_tills(tmp_path)

    output, work = _run_and_count(tmp_path / "old", directory, "diff", directory, "--from", 3)

    assert re.search(r"Till +c +cents +1 +2", output)
    assert (work["encode_unfolded"], work["state_digest"]) == (2, 0)


def test_a_refused_build_is_not_called_a_rollback() -> None:
    step = next_step("a", {1: "b"}, is_refused=True)

    assert "Release corrected code" in step and "roll" not in step


def test_a_rollback_says_so() -> None:
    assert next_step("a", {1: "b"}, is_rolled_back=True).startswith("Build b is rolled back: ")
    assert "restart replica 1 with" in next_step("a", {1: "b", 2: "a"}, is_rolled_back=True)


def _output_for(offers: str, withdrawn: str, refused: str, monkeypatch: pytest.MonkeyPatch) -> str:
    """What the command prints while build `a` is active. Each letter of `offers` is a voter's."""
    voters = [{"id": id, "kind": "voter", "offers": name} for id, name in enumerate(offers, 1)]
    members = {"build": "a", "rules": 11, "members": voters}
    members |= {"withdrawn_build": withdrawn, "refused_build": refused, "is_switching": False}
    monkeypatch.setattr(command, "find_leader", lambda _: (None, members))
    monkeypatch.setattr(command, "statuses", lambda *_: {})
    monkeypatch.setattr(command, "ask", lambda *_: {"build_refusal": refused and "it is wrong"})
    with redirect_stdout(io.StringIO()) as output:
        command.upgrade(address="127.0.0.1:1")
    return output.getvalue()


@pytest.mark.parametrize(
    ("offers", "withdrawn", "refused", "step", "shows_refusal"),
    [
        ("bbb", "b", "", "Build b is rolled back: restart the replicas with", False),
        ("abb", "b", "", "Build b is rolled back: restart replicas 2 and 3 with", False),
        ("aca", "b", "", "Build c takes effect once replicas 1 and 3 are", False),
        ("bbb", "b", "b", "All voters offer build b. Release corrected code", True),
        ("aab", "b", "b", "Build b was not activated: restart replica 3 with", True),
        ("aca", "b", "b", "Build c takes effect once replicas 1 and 3 are", True),
        ("aaa", "b", "b", "All reachable voters offer the active build.", False),
        ("aaa", "", "a", "All reachable voters offer the active build.", True),
    ],
)
def test_the_advice_follows_a_rollback_or_a_refusal_to_its_end(
    offers: str,
    withdrawn: str,
    refused: str,
    step: str,
    shows_refusal: bool,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    output = _output_for(offers, withdrawn, refused, monkeypatch)

    assert output.splitlines()[-1].startswith(step)
    assert ("The last build that was tried was not activated" in output) == shows_refusal


def test_only_an_uncommitted_switch_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    statuses = [{"applied": at, "log": {"commit": 7}} for at in (6, 6, 7, 7)]
    monkeypatch.setattr(command, "ask", lambda *_: statuses.pop(0))
    monkeypatch.setattr(command, "COMMIT_TIMEOUT_S", -1)
    monkeypatch.setattr(command, "POLL_S", 0)

    command._wait_until_applied(("127.0.0.1", 0), 7)
    assert len(statuses) == 1
    with pytest.raises(command.OperatorError, match="a majority must be running"):
        command._wait_until_applied(("127.0.0.1", 0), 8)


@pytest.mark.long
def test_a_check_shows_that_it_waits_for_the_state(
    log: WrittenLog,
    sources: dict[str, Path],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr("leftfold.tools.terminal.progress_bar.WAITING_INTERVAL_S", 0.001)
    monkeypatch.chdir(sources["second"])

    with imports_undone():
        assert command.upgrade(check=NAME, directory=log.directory, json=True) == 1

    output = capsys.readouterr()
    assert json.loads(output.out)["different_answers"] == 4
    assert "loading the state, and converting it for the new code: " in output.err
