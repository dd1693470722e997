"""A wrong migration loses values on a real replica. The tools show them, and put them back."""

import json
import re
import shlex
import shutil
from types import SimpleNamespace

import pytest
from documentation.manual import PAGE, steps_of
from processes.command import leftfold
from processes.console_server import console
from processes.replica import replica, wait_until

from leftfold.runtime.journal.kept_files import HISTORY_NAME
from leftfold.runtime.replica.token_file import read_token_file
from leftfold.tools.history.log_reader import open_history

pytestmark = pytest.mark.campaign

SHIPMENTS = 3_000
FIRST = """
from dataclasses import dataclass
from typing import Annotated
from leftfold import Actor, App, Context, Was, command, migration

@dataclass(frozen=True)
class Address:
    city: str = ""

class Shipment(Actor[int]):
    tracking: str = ""
    weight: int = 1
    to: Address = Address()

    @command
    def fill(self, count: int) -> None:
        for key in range(count):
            Shipment.at(key).tracking = f"T{key}"

app = App(actors=[Shipment], build="first")
"""
WRONG = (
    FIRST.replace("weight: int", 'note: str = ""\n    grams: Annotated[int, Was("weight")]')
    .replace("city: str", 'phone: str = ""\n    town: Annotated[str, Was("city")]')
    .replace('"first"', '"wrong"')
    .replace(
        "app =",
        """@migration
def tidy(context: Context) -> None:
    for shipment in Shipment.find():
        shipment.tracking = "" if shipment.key else "t0"

app =""",
    )
)


@pytest.fixture(scope="module")
def depot(tmp_path_factory):
    folder = tmp_path_factory.mktemp("depot")
    data, tokens = folder / "data", folder / "tokens"
    tokens.write_text("name=ann role=operator token=operator!\nname=bo role=client token=client!\n")

    def start(code):
        (folder / "shipments.py").write_text(code)
        options = {"token_file": str(tokens), "file_tokens": read_token_file(tokens)}
        return replica(data, "shipments:app", app_directory=str(folder), **options)

    def run(*words, code=0, role="operator"):
        done = leftfold(*words, "--dir", data, cwd=folder, variables={"LEFTFOLD_TOKEN": f"{role}!"})
        assert done.returncode == code, done.stderr
        return done.stderr if code == 1 else done.stdout

    with start(FIRST) as running:
        run("call", "Shipment", 0, "fill", SHIPMENTS)
        running.stop()
    with start(WRONG) as running:
        run("set", "Shipment", 1, "tracking=since", "--reason", "relabelled", "--yes")
        running.stop()
    with start(WRONG.replace('"wrong"', '"the fix"')):
        yield SimpleNamespace(run=run, folder=folder, data=data)


@pytest.mark.long
def test_the_tools_open_it_by_name(depot):
    (kept,) = json.loads(depot.run("status", "--json"))["kept"]
    assert kept["bytes"] > 0 and kept["until_s"] - kept["released_s"] == 7 * 86_400
    assert "kept: the state before build wrong" in depot.run("kept")
    for name in ("wrong", kept["index"]):
        shown = json.loads(depot.run("state", "Shipment", 1, "--before", name))
        assert (shown["state"]["tracking"], shown["index"]) == ("T1", kept["index"] - 1)
    assert "only from before wrong" in depot.run("sql", "--before", "first", code=1)
    since = json.loads(depot.run("diff", "--before", "last", "--json", code=3))
    assert since["state"]["different_actors"] == SHIPMENTS
    with console(depot.data, depot.folder, "--before=last") as page:
        overview = page.indexed()
        assert overview["last_entry"] == kept["index"] - 1 and "wrong" in overview["warning"]
        assert [each["name"] for each in page.api("live")["replicas"]] == ["data"]


@pytest.mark.long
def test_the_tools_reach_the_commands_from_before_the_journal(depot):
    status = json.loads(depot.run("status", "--json"))
    assert status["history"]["first_index"] == 1 < open_history(depot.data).first
    assert "history: complete, from" in depot.run("status")
    lines = map(json.loads, leftfold("log", depot.data, cwd=depot.folder).stdout.splitlines())
    index = next(line["index"] for line in lines if "fill" in json.dumps(line))
    shown = json.loads(depot.run("state", "Shipment", 1, "--at", index))
    assert shown["state"]["tracking"] == "T1"
    statement = "select min(log_index) from commands where message ilike '%fill%'"
    assert depot.run("sql", statement, "--format", "csv").split()[-1] == str(index)
    assert "fill" in depot.run("trace", index)
    since = json.loads(depot.run("diff", "--from", index, "--json", code=3))
    assert since["state"]["different_actors"] >= SHIPMENTS
    found = leftfold(
        "replay", depot.data, "--until", "Shipment[1].tracking", "--json", cwd=depot.folder
    )
    assert json.loads(found.stdout)["index"] == index, found.stderr
    with console(depot.data, depot.folder) as page:
        overview = page.indexed()
        assert (overview["first_entry"], overview["first_time_s"]) == (
            0,
            status["history"]["begins_s"],
        )
    with console(depot.data, depot.folder, f"--since={overview['last_entry']}") as page:
        assert page.indexed()["first_entry"] > index


@pytest.mark.long
def test_the_changes_of_a_release_leave_out_renames_and_new_defaults(depot):
    assert depot.run("diff", "--release", "last", code=3).splitlines()[1:] == [
        "Shipment.tracking: reset in 2,999 actors",
        "  1  'T1' -> ''",
        "  2  'T2' -> ''",
        "Shipment.tracking: changed in 1 actor",
        "  0  'T0' -> 't0'",
    ]


@pytest.mark.long
def test_the_changes_since_a_release_leave_out_renames_and_new_defaults(depot):
    since = json.loads(depot.run("diff", "--before", "last", "--json", code=3))
    assert {each["field"] for each in since["state"]["differences"]} == {"tracking"}


def test_the_values_go_back_by_the_manual_and_the_audit_log_counts_them(depot):
    steps = steps_of(PAGE["repairs"])
    typed = [step.text for step in steps if re.search("diff|Shipment", step.text)]
    diff, sql, words = (shlex.split(text)[1:] for text in typed)
    depot.run(*diff, code=3)
    depot.run(*sql)
    assert "has the role client" in depot.run(*words, "--dry-run", role="client", code=1)
    assert "pass --yes" in depot.run(*words, code=1)
    assert '  1  tracking stays "since"' in depot.run(*words, "--dry-run")
    assert "Skipped: 2 rows" in depot.run(*words, "--yes", code=1)
    again = json.loads(depot.run(*words, "--dry-run", "--json"))
    assert again["rows_done_before"] == again["rows"]

    since = json.loads(depot.run("diff", "--before", "last", "--json", code=3))
    assert [each["key"] for each in since["state"]["differences"]] == [0, 1]

    def counts():
        *lines, _ = (depot.data / "audit.jsonl").read_text().split("\n")
        return [json.loads(line).get("count", 1) for line in lines if words[-1] in line]

    wait_until(lambda: sum(counts()) == 2_998, "the audit log")
    assert len(counts()) < 100


@pytest.mark.long
def test_no_replica_starts_in_it_and_an_operator_can_discard_it(depot, tmp_path):
    shutil.copytree(depot.data / "kept", tmp_path / "kept", ignore=lambda *_: [HISTORY_NAME])
    shutil.copy(depot.data / "identity.json", tmp_path)
    (kept,) = (tmp_path / "kept").iterdir()
    started = leftfold("run", "shipments:app", "--dir", kept, "--port", 0, cwd=depot.folder)
    assert started.returncode == 1 and "is a kept state" in started.stdout + started.stderr
    done = leftfold("kept", "--discard", "wrong", "--dir", tmp_path)
    assert "keeps no state" in done.stdout and not any((tmp_path / "kept").iterdir())
