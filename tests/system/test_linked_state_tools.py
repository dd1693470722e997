"""Each tool on shared objects, cycles, and a chain that is too long for any stack."""

import json
import re
from pathlib import Path

import linked
import pytest
from attrs import evolve
from linked import Chain, Index
from paths import APPS
from processes.command import leftfold
from processes.console_server import Refused, console, save_log
from processes.replica import replica
from samples.object_worlds import restart
from services.external_services import Postgresql
from services.mirror_site import Site

from leftfold import BlockingClient, Folded, Quarantined
from leftfold.actors.codec.unfolding import unfolded
from leftfold.actors.machine.quarantines import QuarantineRecord
from leftfold.actors.machine_state.state import Quarantine
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.system_messages.system_requests import ReleaseActor
from leftfold.testing import simulate
from leftfold.tools.console.values import glimpse, text_of

pytestmark = pytest.mark.campaign
APP = "linked:app"
ANN = {"$class": "Customer", "name": "Ann", "credit": {"$class": "Decimal", "$value": "1.50"}}
LENGTHS = [1_500, pytest.param(100_000, marks=pytest.mark.long)]
BYTES_PER_LINK_MAX = 1_000
"""Output that grew with the square of the links would pass this."""


@pytest.fixture(scope="module")
def links() -> int:
    return 1_500


@pytest.fixture(scope="module")
def fold(links) -> Folded:
    fold = Folded(linked.app, strict=False)
    for cls in Chain, Index:
        fold.at(cls, "long").grow(links)
    fold.at(Chain, "long").resize(-7)
    return fold


@pytest.fixture(scope="module")
def data(fold, tmp_path_factory) -> Path:
    return save_log(fold, APP, tmp_path_factory.mktemp("linked") / "data")


def run(*words: object, exit_code: int = 0) -> str:
    done = leftfold(*words, cwd=APPS)
    assert done.returncode == exit_code and "Traceback" not in done.stderr, done.stderr[-3_000:]
    return done.stdout


def test_replay(data, links):
    shown = run("replay", data, "--json")
    assert '"$ref"' in shown and len(shown) < 3 * links * BYTES_PER_LINK_MAX


@pytest.mark.long
def test_diff(data, fold, links):
    shown = run("diff", data, "--from", len(fold.log) - 1, exit_code=3)
    assert shown.split()[-5:] == ["Chain", "long", "last.size", str(links - 1), "-7"]


@pytest.mark.long
def test_sql(data, links):
    def rows(statement: str) -> list:
        return json.loads(run("sql", "-d", data, "--json", statement))

    (sizes,) = rows(
        "select (select last->>'size' from Chain) as last, (select len(queue::json) from Index) as "
        "queue, (select sum(len(value) + 0) from Index_links) as links, "
        "(select sum(len(ledger) + len(previous::json)) from Index_ledger_entries) as entries"
    )
    assert sizes.pop("last") == "-7"
    assert max(sizes.values()) < links * BYTES_PER_LINK_MAX
    (row,) = rows("select value from Index_links where item_key = 1000")
    assert_is_link_1000(row["value"])


def assert_is_link_1000(link: dict) -> None:
    assert (link["size"], link["customer"]["name"]) == (1000, "Ben")
    assert (link["previous"], link["next"]) == ({"$ref": "links[999]"}, {"$ref": "links[1001]"})


@pytest.mark.long
def test_the_mirror(data, links, tmp_path):
    with Postgresql(tmp_path) as server, Site(server, tmp_path) as site:
        site.directory = data
        done = site.once("Chain", "Index")
        assert (done.returncode, "NULL" in done.stderr) == (0, False), done.stderr
        assert site.sql("SELECT last->'size', first->'customer' FROM chain") == [(-7, ANN)]
        ((link,),) = site.sql("SELECT value FROM index_links WHERE item_key = 1000")
        assert_is_link_1000(link)
        ((count, size),) = site.sql(
            "SELECT count(*), sum(length(t::text)) FROM index_ledger_entries t"
        )
        assert count == links and size < 2 * links * BYTES_PER_LINK_MAX


@pytest.mark.long
def test_the_console(data, links):
    with console(data) as running:
        assert running.indexed()["steps"] == 3
        assert [row["actor"] for row in running.api("actors", at=3)["rows"]] == ["Chain", "Index"]
        where = {"at": 3, "actor": "Chain", "key": "long"}
        rows = {row["label"]: row for row in running.api("actor", **where, path=["last"])["rows"]}
        assert (rows["size"]["text"], rows["size"]["was"]) == ("-7", str(links - 1))
        assert running.api("actor", **where, path=["last"])["title"].startswith("Link #")
        assert not rows["customer"]["changed"]
        assert running.api("change", **where, path=["last", "size"])["step"] == 3
        item = running.api("actor", at=3, actor="Index", key="long", path=["links", "1000"])
        assert {row["label"]: row["text"] for row in item["rows"]}["size"] == "1000"
        explained = running.api("explain", step=3)
        (change,) = explained["changes"]
        assert [label.partition("\0")[0] for label in change["path"]] == ["last", "size"]
        assert running.api("explain", step=1)["calls"][0]["name"] == "Chain.grow"
        with pytest.raises(Refused, match="Debug the step in place instead"):
            running.api("pytest", step=3)


def test_a_preview_unfolds_only_what_it_shows(fold):
    """The console's tracer makes one of each variable at each line."""
    chain, index = fold.actor(Chain, "long"), fold.actor(Index, "long")
    for value in chain.first, index.links, index.queue, index.ledger:
        assert len(repr(glimpse(value))) < BYTES_PER_LINK_MAX
        assert text_of(unfolded(value)).startswith(text_of(value)[:-1])  # Without `$objects`.


@pytest.mark.long
@pytest.mark.parametrize("links", LENGTHS)
def test_state_set_and_export(links, tmp_path):
    data = tmp_path / "data"
    with replica(data, APP) as running, BlockingClient("127.0.0.1", running.port) as client:
        chain = client.at(Chain, "long")
        chain.grow(links)
        run("set", "-d", data, "Chain", "long", "last.previous.size=-1", "-y", "--reason", "a test")
        assert chain.second() == -1
        advice = leftfold("state", "-d", data, "Chain", "long", cwd=APPS).stderr
        (position,) = re.findall(r"too large for one reply.* --at (\d+)`", advice)
        state = json.loads(run("state", "-d", data, "--at", position, "Chain", "long"))["state"]
        assert state["first"]["customer"] == ANN
        assert state["last"]["customer"] == {"$ref": "first.customer"}
        assert state["last"]["previous"]["next"] == {"$ref": "last"}
        run("export", APP, "-d", data, "--to", tmp_path / "events.jsonl", "--once")
    assert f'"count":{links}' in (tmp_path / "events.jsonl").read_text().replace(" ", "")


@pytest.mark.parametrize("links", LENGTHS)
def test_a_quarantine_and_its_repair(links):
    leader, follower = Folded(linked.app, strict=False), Folded(linked.app, strict=False)
    leader.at(Chain, "long").grow(links)
    (chain := follower.at(Chain, "long")).grow(3)
    chains = leader.app.actor_type(Chain)
    key, quarantine = chains.encode_key("long"), Quarantine(1, 0, "A110", "Chain.grow", "differs")
    first = QuarantineRecord(chains.id, key, quarantine)
    state = chains.encode_state(leader.actor(Chain, "long"))
    for record in first, evolve(first, state=state):
        follower.apply(EntryKind.QUARANTINE, record.encode())
    restart(follower)
    with pytest.raises(Quarantined):
        chain.resize(5)
    assert follower.ask_system(ReleaseActor(chains.id, key, 1, False)).changed
    for each in leader, follower:
        each.at(Chain, "long").grow(1)
    assert chain.second() == links - 1
    assert chains.encode(follower.actor(Chain, "long")) == chains.encode(
        leader.actor(Chain, "long")
    )


@pytest.mark.long
def test_a_simulation():
    assert "Index.grow" in str(simulate(linked.app, histories=3, steps_max=20))
