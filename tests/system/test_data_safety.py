"""A migration that never ends, and subscribers after a restore, on real replicas."""

import json
import pickle
import re
from contextlib import closing
from urllib.request import Request, urlopen

import pytest
from imported_modules import imports_undone
from processes.command import leftfold
from processes.replica import DEADLINE_S, RunningReplica, replica, wait_until
from processes.web_server import web_server
from samples.app_sources import write

from leftfold import BlockingClient, ClusterPosition, EventsLost, NoSuchActor
from leftfold.runtime.builds.load_app import load_app
from leftfold.runtime.replica.topology import LOGIC
from leftfold.shm import Counters

pytestmark = pytest.mark.campaign
APP = "till:app"
TILL = """
from leftfold import Actor, App, command, event, migration, query

@event(web=True, needs_key=False)
class Paid:
    number: int

class Till(Actor[str], allow="anyone"):
    @command
    def pay(self, number: int) -> None:
        self.context.emit(Paid(number))

    @query
    def is_open(self) -> bool:
        return True

app = App(actors=[Till])
"""
ENDLESS = """@migration
def count_forever() -> None:
    while Till.exists("a"):
        pass

app = App"""


@pytest.fixture
def sources(tmp_path):
    return write(tmp_path / "sources", {"till.py": TILL})


@pytest.fixture
def till(sources):
    with imports_undone():
        (actor,) = load_app(APP, sources).actor_types.values()
        yield actor.cls


def pay(running, till, numbers):
    with BlockingClient.connect(f"127.0.0.1:{running.port}") as client:
        for number in numbers:
            client.at(till, "a").pay(number)
        return [event.position for event in client.events(actor=till, silence_s=0.2)]


@pytest.mark.long
def test_a_running_migration_is_named_and_stays_aborted(tmp_path, sources, till):
    directory = tmp_path / "replica"
    with replica(directory, APP, app_directory=str(sources)) as running:
        pay(running, till, [1])
    write(sources, {"till.py": TILL.replace("app = App", ENDLESS)})
    running = RunningReplica(directory, APP, app_directory=str(sources))
    try:
        wait_until(lambda: running.status().get("migration"), "the migration runs")
        report = json.loads(leftfold("status", "--dir", directory, "--json").stdout)["migration"]
        assert report["name"] == "count_forever" and report["elapsed_s"] >= 0
        assert (
            "The migration count_forever has run for" in leftfold("status", "-d", directory).stdout
        )
    finally:
        running.end()

    (position,) = re.findall(r"--skip (\d+)\.0", report["remedy"])
    for options in ({"skip": ((int(position), 0),)}, {}):
        with replica(directory, APP, app_directory=str(sources), **options) as running:
            assert pay(running, till, [2])
            assert "aborted" in leftfold("upgrade", "--dir", directory).stdout
            counters = Counters.read(directory / "counters")[LOGIC].counters
            assert counters["build_refused"] == 1


def test_a_subscriber_learns_that_a_restore_has_lost_its_position(tmp_path, sources, till):
    options, restored = {"app_directory": str(sources)}, tmp_path / "restored"
    with replica(tmp_path / "replica", APP, **options) as running:
        kept, _ = pay(running, till, [0, 1])
        assert not leftfold("backup", running.directory, tmp_path / "b.tar", cwd=sources).returncode
        lost = pay(running, till, range(2, 30))[-1]
    assert not leftfold("restore", tmp_path / "b.tar", restored, cwd=sources).returncode

    with (
        replica(restored, APP, **options) as running,
        BlockingClient.connect(f"127.0.0.1:{running.port}") as client,
    ):

        def numbers_after(position, count):
            with closing(client.events(actor=till, after=position)) as events:
                return [next(events).message.number for _ in range(count)]

        pay(running, till, [100])
        with pytest.raises(NoSuchActor) as missing:
            client.at(till, "b").is_open()
        later = pay(running, till, range(101, 150))
        assert later[-1] > lost and numbers_after(missing.value.position, 1) == [101]

        for plain in tuple(lost), tuple(later[-2]):
            with pytest.raises(ValueError, match="plain tuple") as refused:
                numbers_after(plain, 1)
        if_new, if_old = map(ClusterPosition.parse, re.findall("'(.*?)'", str(refused.value)))
        assert (numbers_after(if_new, 1), numbers_after(if_old, 1)) == ([149], [100])
        for saved in (lost, ClusterPosition.parse(lost.text), pickle.loads(pickle.dumps(lost))):
            with pytest.raises(EventsLost) as raised:
                numbers_after(saved, 1)
        assert numbers_after(raised.value.floor, 50) == [*range(100, 150)]
        assert numbers_after(kept, 2) == numbers_after(tuple(kept), 2) == [1, 100]

        with web_server(tmp_path, f"127.0.0.1:{running.port}", app=APP, cwd=sources) as server:
            for position, has_gap, first in ((kept, False, 1), (lost, True, 100)):
                last_id = f"{position.text[:8]}:{position.text.partition(':')[2]}"
                request = Request(
                    f"{server.url}/events/Till/Paid", headers={"Last-Event-ID": last_id}
                )
                with urlopen(request, timeout=DEADLINE_S) as stream:
                    lines = [stream.readline()]
                    while b"number" not in lines[-1]:
                        lines.append(stream.readline())
                assert (b"event: gap\n" in lines) == has_gap
                assert json.loads(lines[-1].removeprefix(b"data: "))["event"] == {"number": first}
