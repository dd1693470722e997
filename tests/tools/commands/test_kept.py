"""A wrong migration loses values on a real replica. The tools show them, and put them back."""

import json
import shutil
from types import SimpleNamespace

import pytest
from processes.command import leftfold
from processes.console_server import console
from processes.replica import replica, wait_until

from leftfold.runtime.replica.token_file import read_token_file

pytestmark = pytest.mark.campaign

PARCELS = 3_000
FIRST = """
from dataclasses import dataclass
from typing import Annotated
from leftfold import Actor, App, Context, Was, command, migration

@dataclass(frozen=True)
class Address:
    city: str = ""

class Parcel(Actor[int]):
    tracking: str = ""
    weight: int = 1
    to: Address = Address()

    @command
    def fill(self, count: int) -> None:
        for key in range(count):
            Parcel.at(key).tracking = f"T{key}"

app = App(actors=[Parcel], build="first")
"""
WRONG = (
    FIRST.replace("weight: int", 'note: str = ""\n    grams: Annotated[int, Was("weight")]')
    .replace("city: str", 'phone: str = ""\n    town: Annotated[str, Was("city")]')
    .replace('"first"', '"wrong"')
    .replace(
        "app =",
        """@migration
def tidy(context: Context) -> None:
    for parcel in Parcel.find():
        parcel.tracking = "" if parcel.key else "t0"

app =""",
    )
)


@pytest.fixture(scope="module")
def depot(tmp_path_factory):
    folder = tmp_path_factory.mktemp("depot")
    data, tokens = folder / "data", folder / "tokens"
    tokens.write_text("name=ann role=operator token=operator!\nname=bo role=client token=client!\n")

    def start(code):
        (folder / "parcels.py").write_text(code)
        options = {"token_file": str(tokens), "file_tokens": read_token_file(tokens)}
        return replica(data, "parcels:app", app_directory=str(folder), **options)

    def run(*words, code=0, role="operator"):
        done = leftfold(*words, "--dir", data, cwd=folder, variables={"LEFTFOLD_TOKEN": f"{role}!"})
        assert done.returncode == code, done.stderr
        return done.stderr if code == 1 else done.stdout

    with start(FIRST) as running:
        run("call", "Parcel", 0, "fill", PARCELS)
        running.stop()
    with start(WRONG) as running:
        run("set", "Parcel", 1, "tracking=since", "--reason", "relabelled", "--yes")
        running.stop()
    with start(WRONG.replace('"wrong"', '"the fix"')):
        yield SimpleNamespace(run=run, folder=folder, data=data)


def test_the_tools_open_it_by_name(depot):
    (kept,) = json.loads(depot.run("status", "--json"))["kept"]
    assert kept["bytes"] > 0 and kept["until_s"] - kept["released_s"] == 7 * 86_400
    assert "kept: the state before build wrong" in depot.run("kept")
    for name in ("wrong", kept["index"]):
        shown = json.loads(depot.run("state", "Parcel", 1, "--before", name))
        assert (shown["state"]["tracking"], shown["index"]) == ("T1", kept["index"] - 1)
    assert "only from before wrong" in depot.run("sql", "--before", "first", code=1)
    since = json.loads(depot.run("diff", "--before", "last", "--json", code=3))
    assert since["state"]["different_actors"] == PARCELS
    with console(depot.data, depot.folder, "--before=last") as page:
        overview = page.indexed()
        assert overview["last_entry"] == kept["index"] - 1 and "wrong" in overview["warning"]
        assert [each["name"] for each in page.api("live")["replicas"]] == ["data"]


def test_the_changes_of_a_release_leave_out_renames_and_new_defaults(depot):
    assert depot.run("diff", "--release", "last", code=3).splitlines()[1:] == [
        "Parcel.tracking: reset in 2,999 actors",
        "  1  'T1' -> ''",
        "  2  'T2' -> ''",
        "Parcel.tracking: changed in 1 actor",
        "  0  'T0' -> 't0'",
    ]


def test_the_values_go_back_and_the_audit_log_counts_them(depot):
    depot.run("sql", "select key, tracking from Parcel", "--before", "last", "-o", "lost.csv")
    words = "set", "Parcel", "--from", "lost.csv", "--reason", "ticket 12"
    assert "has the role client" in depot.run(*words, "--dry-run", role="client", code=1)
    assert "pass --yes" in depot.run(*words, code=1)
    assert '  1  tracking stays "since"' in depot.run(*words, "--dry-run")
    assert depot.run(*words, "--yes").endswith("Set 2,998 values.\n")
    again = json.loads(depot.run(*words, "--yes", "--json"))
    assert again["planned"] == {"set": 0, "already_set": 2_998, "left_alone": 2, "no_actor": 0}

    def counts():
        *lines, _ = (depot.data / "audit.jsonl").read_text().split("\n")
        return [json.loads(line).get("count", 1) for line in lines if "ticket 12" in line]

    wait_until(lambda: sum(counts()) == 2_998, "the audit log")
    assert len(counts()) < 100


def test_an_operator_can_discard_it(depot, tmp_path):
    shutil.copytree(depot.data / "kept", tmp_path / "kept")
    shutil.copy(depot.data / "identity.json", tmp_path)
    done = leftfold("kept", "--discard", "wrong", "--dir", tmp_path)
    assert "keeps no state" in done.stdout and not any((tmp_path / "kept").iterdir())
