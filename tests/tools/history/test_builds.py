"""A log is replayed with the builds that it names, whatever the current directory holds."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from attrs import define
from imported_modules import imports_undone
from processes.command import NO_BYTECODE, leftfold
from samples.upgraded_shop import FIRST, NAME, SECOND, record_of, write_log, write_sources
from samples.written_log import SESSION, WrittenLog

from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.builds.load_app import load_app
from leftfold.runtime.replica import acknowledged
from leftfold.tools.benchmarks.paths import release_log
from leftfold.tools.history.builds import builds_of
from leftfold.tools.history.comparing.digest_worker import digest_log
from leftfold.tools.history.fold import fold
from leftfold.tools.history.log_reader import open_history

LOG = "LOG"


@define
class Shop:
    """The log, and three directories to run the tools in."""

    log: WrittenLog
    names: list[str]
    directories: dict[str, Path]

    def run(
        self, name: str, *arguments: object, typed: str = "", code: int = 0
    ) -> "subprocess.CompletedProcess[str]":
        """Run a command in one of the directories; LOG stands for the log's."""
        argv = [str(self.log.directory if argument == LOG else argument) for argument in arguments]
        process = leftfold(*argv, cwd=self.directories[name], typed=typed, variables=NO_BYTECODE)
        assert process.returncode == code, process.stderr
        return process

    def till(self, name: str, at: object, *more: str) -> Any:
        return json.loads(
            self.run(name, "state", "Till", "a", "--dir", LOG, "--at", at, *more).stdout
        )["state"]


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    root = tmp_path_factory.mktemp("shop")
    directories = {
        "first": write_sources(root / "first", FIRST),
        "second": write_sources(root / "second", SECOND),
        "elsewhere": root / "elsewhere",
    }
    directories["elsewhere"].mkdir()
    log, names = write_log(root / "data", directories["first"], directories["second"])
    yield Shop(log, names, directories)
    log.close()


@pytest.mark.long
@pytest.mark.parametrize("name", ["first", "second", "elsewhere"])
def test_the_state_comes_from_the_builds_that_were_active(shop: Shop, name: str) -> None:
    assert shop.till(name, 3) == {"cents": 100}
    assert shop.till(name, "5.0") == {"cents": 300, "sales": 1}
    assert shop.till(name, 7) == {"cents": 370}


def test_a_named_app_replays_all_entries(shop: Shop) -> None:
    assert shop.till("second", 7, "--app", NAME) == {"cents": 570, "sales": 3}


@pytest.mark.long
def test_a_warning_says_when_the_local_code_is_another_build(shop: Shop) -> None:
    first, second = shop.names
    warning = shop.run("second", "replay", LOG, "--to", 3).stderr

    assert f"replayed with build {first} of the app" in warning
    assert f"the code in this directory is build {second}" in warning
    assert len(warning.splitlines()) == 1
    assert shop.run("second", "replay", LOG, "--to", 5).stderr == ""
    assert shop.run("elsewhere", "replay", LOG, "--to", 5).stderr == ""


@pytest.mark.long
def test_the_debugger_and_tracebacks_show_the_lines_of_that_time(shop: Shop) -> None:
    typed = "longlist\n!import traceback; traceback.print_stack()\np self\ncontinue\n"

    old = shop.run("second", "replay", LOG, "--to", 7, "--pdb", typed=typed)
    new = shop.run("elsewhere", "replay", LOG, "--to", "5.0", "--pdb", typed=typed)

    assert "->\t        self.cents += command.cents" in old.stdout
    assert "2 * command.cents" not in old.stdout
    assert "cents=270" in old.stdout
    line = r'File "build-\w+/upgraded_shop_app.py", line \d+, in sell\n +self.cents \+= '
    assert re.search(line + "command.cents", old.stderr)
    assert re.search(line + "2 \\* command.cents", new.stderr)


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("condition", "position"),
    [
        ("Till['a'].sales == 1", "5.0"),
        ("Till['a'].cents == 370", "7.0"),
        ("isinstance(message, Refund)", "5.1"),
        ("isinstance(message, Sell) and index > 5", "7.0"),
    ],
)
def test_a_condition_sees_the_classes_of_the_active_build(
    shop: Shop, condition: str, position: str
) -> None:
    for name in ("first", "elsewhere"):
        assert f"{position} of 7" in shop.run(name, "replay", LOG, "--until", condition).stdout


@pytest.mark.campaign
def test_the_log_shows_builds_and_decodes_by_them(shop: Shop) -> None:
    first, second = shop.names
    lines = [json.loads(line) for line in shop.run("elsewhere", "log", LOG).stdout.splitlines()]
    builds = [
        (line["index"], line["kind"], line.get("build"), line.get("rules"))
        for line in lines
        if line["kind"] in ("term_start", "upgrade")
    ]

    assert builds == [
        (1, "term_start", first, NEWEST),
        (4, "upgrade", second, NEWEST),
        (6, "upgrade", None, None),
    ]
    assert [line["message"] for line in lines if "message" in line] == [
        *("Sell", "Sell", "Refund", "Sell")
    ]
    refunds = shop.run("first", "log", LOG, "--type", "Refund").stdout.splitlines()
    assert [json.loads(line)["ordinal"] for line in refunds] == [1]
    assert "did you mean Refund?" in shop.run("first", "log", LOG, "--type", "Refun", code=1).stderr
    counted = json.loads(shop.run("elsewhere", "log", "stat", LOG, "--json").stdout)
    assert counted["entries"]["upgrade"] == 2


@pytest.mark.long
def test_a_reply_is_that_of_the_build_that_gave_it(shop: Shop) -> None:
    trace = json.loads(shop.run("first", "trace", LOG, SESSION.hex(), 2, "--json").stdout)

    assert trace["reply"] == {"status": "OK", "reply": "Total", "fields": {"cents": 300}}


@pytest.mark.long
def test_digests_do_not_depend_on_the_current_directory(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    digests: list[Any] = []
    for directory in shop.directories.values():
        monkeypatch.chdir(directory)
        digests.append(digest_log(shop.log.directory))

    assert digests[0] == digests[1] == digests[2]
    assert digests[0].commands == 4


@pytest.mark.long
def test_diff_uses_the_builds_of_the_log_unless_given_sources(shop: Shop) -> None:
    between = shop.run("elsewhere", "diff", LOG, "--from", 3, "--to", 5, "--json", code=3).stdout
    second = shop.directories["second"]
    forced = shop.run("elsewhere", "diff", LOG, "--path-b", second, "--json", code=3).stdout

    fields = {row["field"]: row["b"] for row in json.loads(between)["state"]["differences"]}
    assert fields == {"cents": 270, "sales": 1}
    assert json.loads(forced)["outputs"]["index"] == 3


def test_a_snapshot_names_the_build_when_the_log_before_it_is_gone(
    shop: Shop, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The entries after it do not name a build."""
    log = WrittenLog(tmp_path / "data", shop.log.app, NAME, segment_bytes=8192)
    ((entry, record),) = open_history(shop.log.directory).entries(4, 4)
    log.append(entry.kind, [bytes(record)])
    log.commands(log.open_session())
    while len(list((log.directory / "journal").glob("*.log"))) < 3:
        log.commands(log.command("a", log.app.messages[2](1)))
    log.snapshot(log.journal.log_index.last - 1)
    log.close()
    min((log.directory / "journal").glob("*.log")).unlink()
    monkeypatch.chdir(shop.directories["elsewhere"])
    monkeypatch.delitem(sys.modules, "upgraded_shop_app", raising=False)
    monkeypatch.setattr(sys, "path", [path for path in sys.path if "shop" not in path])

    history = open_history(log.directory)
    builds = builds_of(history)
    machine = fold(history, builds.app, history.last, load=builds.load)

    assert history.first > 1
    assert builds.record_at(history.last).name == shop.names[1]
    (till,) = machine.state.actors[1].values()
    assert till.cents == 2 * log.requests


@pytest.mark.long
def test_no_tool_takes_a_refused_build_for_the_active_one(tmp_path: Path) -> None:
    unfit = FIRST.replace("Sell", "Sale").replace("cents: int = 0", 'cents: str = ""')
    unfit = unfit.replace("Till", "Drawer")
    texts = {"first": FIRST, "unfit": unfit, "second": SECOND}
    directories = {name: write_sources(tmp_path / name, text) for name, text in texts.items()}
    records = {name: record_of(directory) for name, directory in directories.items()}
    with imports_undone():
        sys.modules.pop("upgraded_shop_app", None)
        app = load_app(NAME, directories["second"])
    with closing(WrittenLog(tmp_path / "data", app, NAME)) as log:
        log.append(EntryKind.TERM_START, [records["first"]])
        log.commands(log.open_session())
        log.commands(log.command("a", app.messages[2](100)))
        for kind in EntryKind.UPGRADE, EntryKind.TERM_START:
            log.append(kind, [records["unfit"]])
            log.commands(log.command("a", app.messages[2](100)))
        log.append(EntryKind.UPGRADE, [records["second"]])
        log.commands(log.command("a", app.messages[3](30)))
    acknowledged.create(log.directory)
    acknowledged.attach(log.directory)[0] = acknowledged.Acknowledged.pack(9, 0)
    shop = Shop(log, [], directories)

    lines = shop.run("unfit", "log", LOG, "--type", "command").stdout.splitlines()
    assert [json.loads(line)["message"] for line in lines] == [*["Sell"] * 3, "Refund"]
    traced = shop.run("first", "trace", LOG, SESSION.hex(), 2, "--json")
    assert json.loads(traced.stdout)["command"]["message"] == "Sell"
    assert not traced.stderr, "the code in this directory was active"
    assert shop.till("unfit", 7) == {"cents": 300}
    listing = json.loads(shop.run("unfit", "sql", "--dir", LOG, "--at", 7, "--json").stdout)
    assert {"table": "Till", "column": "cents", "type": "BIGINT"} in listing


COUNT_BUILDS = """
import gc, sys
from pathlib import Path
from leftfold.actors import App
from leftfold.tools.history.builds import builds_of
from leftfold.tools.history.fold import advance_to, new_machine
from leftfold.tools.history.log_reader import open_history

history = open_history(Path("data"))
builds = builds_of(history)
machine = new_machine(history, builds.app, load=builds.load)
for index in range(1, history.last + 1):
    advance_to(machine, history, index)
    builds.at(index)
print(sum(type(each) is App for each in gc.get_objects()))
"""


@pytest.mark.long
def test_tools_keep_few_builds_and_import_only_those_near_the_position(tmp_path, monkeypatch):
    project, imports = tmp_path / "project", tmp_path / "imports"
    noting = f"\nwith open({str(imports)!r}, 'a') as file:\n    print(FEE, file=file)\n"
    monkeypatch.setattr(release_log, "HEAD", release_log.HEAD + noting)
    monkeypatch.setattr(release_log, "CLASSES", 1)
    release_log.write_releases(project, 14)
    *_, before_last, last = leftfold(
        "log", "data", "--type", "Account0.deposit0", cwd=project
    ).stdout.splitlines()
    assert json.loads(before_last)["key"] == "account-0"
    index = json.loads(last)["index"]

    for command in ("log", "data", "--from", str(index)), ("trace", "data", f"{index}.0"):
        imports.write_text("")
        assert "Account0.deposit0" in leftfold(*command, cwd=project).stdout
        assert set(imports.read_text().split()) <= {"0", "13"}

    kept = subprocess.check_output([sys.executable, "-c", COUNT_BUILDS], cwd=project)
    assert int(kept) <= 8
