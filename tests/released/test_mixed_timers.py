"""A rolling upgrade from the latest release, and each way back, lose and repeat no timer."""

from contextlib import ExitStack
from datetime import timedelta

import pytest
from metronome import LISTENERS, Metronome
from processes.command import leftfold
from processes.replica import wait_until
from stored_cases import LATEST
from stores import HERE, unpack_code
from test_mixed import Mixed

from leftfold import BlockingClient
from leftfold.actors.protocol.rules import NEWEST, OLDEST_LIVE

ALARMS_PER_STEP = 20


class Performance:
    """Three replicas whose schedules keep running. Some alarms are pending at each step."""

    def __init__(self, cluster, client):
        self.cluster, self.client = cluster, client
        self.alarms = 0
        client.ask(0, Metronome.start())

    def record(self):
        return self.client.query(0, Metronome.record())

    def play_on(self):
        """Set alarms for the next two seconds, and wait until a job has reached every listener."""
        for step in range(ALARMS_PER_STEP):
            self.client.ask(0, Metronome.set_alarm(self.alarms, timedelta(seconds=step / 10)))
            self.alarms += 1
        last = f"listener {LISTENERS - 1}"
        bar = len(self.record()["bars"]) + 1
        wait_until(lambda: bar in self.record()[last], f"bar {bar}", self.cluster.output)

    def restart(self, id, release):
        assert self.cluster.stop(id) == 0
        self.cluster.start(id, release)
        self.cluster.wait_ready(id)
        self.play_on()

    def lead(self, id):
        self.cluster.transfer(id)
        self.play_on()

    def versions(self):
        return {self.cluster.status(id)["rules"] for id in self.cluster.replicas}

    def wait_for_edition(self, name):
        wait_until(lambda: self.client.query(0, Metronome.edition()) == name, f"the {name} build")
        self.play_on()

    def check(self):
        """Stop the schedules, and assert that each run and each alarm has happened once."""
        self.client.ask(0, Metronome.stop())
        listeners = [f"listener {key}" for key in range(LISTENERS)]

        def is_complete():
            record = self.record()
            has_heard_all = all(len(record[name]) >= len(record["bars"]) for name in listeners)
            return has_heard_all and len(record["alarms"]) >= self.alarms

        wait_until(is_complete, "all alarms and jobs have run", lambda: str(self.record()))
        self.cluster.agree()
        record = self.record()
        assert sorted(record["alarms"]) == [*range(self.alarms)]
        for name in ("beats", "echoes", "bars"):
            assert record[name] == [*range(1, len(record[name]) + 1)], name
        for name in listeners:
            assert sorted(record[name]) == record["bars"], name
        assert "differ" not in "".join(each.output() for each in self.cluster.replicas.values())


@pytest.fixture
def old(tmp_path):
    return unpack_code(LATEST, tmp_path / "release")


@pytest.fixture
def performance(old, tmp_path):
    with ExitStack() as cleanup:
        cluster = Mixed(tmp_path, "metronome:app")
        cleanup.callback(cluster.end)
        for id in cluster.initial_members:
            cluster.start(id, old)
        cluster.wait_ready()
        addresses = ",".join(f"{host}:{port}" for host, port in cluster.addresses)
        client = BlockingClient.connect(addresses, connect_s=30, deadline_s=60)
        performance = Performance(cluster, cleanup.enter_context(client))
        performance.play_on()
        yield performance


@pytest.mark.long
def test_replicas_go_back_to_the_old_leftfold_before_the_cluster_version_rises(performance, old):
    """Each has led meanwhile, and has written a snapshot as it stopped."""
    for id in (1, 2):
        performance.restart(id, None)
        performance.lead(id)
    assert performance.versions() == {OLDEST_LIVE}

    for id in (1, 2):
        performance.restart(id, old)
    performance.lead(1)

    performance.check()


@pytest.mark.campaign
def test_an_upgrade_with_a_release_and_the_rollback_of_that(performance, tmp_path):
    """The release sets `wait_for_timers_s`. The old leftfold has logged the build before it."""
    cluster = performance.cluster
    source = (HERE / "metronome.py").read_text().replace('"first"', '"second"')
    cluster.folder = tmp_path / "second"
    cluster.folder.mkdir()
    source = source.replace("Listener],", "Listener], wait_for_timers_s=60,")
    (cluster.folder / "metronome.py").write_text(source)

    for id in cluster.initial_members:
        performance.restart(id, None)
    performance.wait_for_edition("second")
    wait_until(lambda: performance.versions() == {NEWEST}, "the newest cluster version")

    done = leftfold("upgrade", "--back", "--connect={}:{}".format(*cluster.serves[1]))
    assert done.returncode == 0, done.stderr
    performance.wait_for_edition("first")
    cluster.kill(leader := cluster.leader())
    cluster.start(leader)
    cluster.wait_ready(leader)
    performance.play_on()

    assert performance.versions() == {NEWEST}
    performance.check()
