"""Snapshots, catching up and large commands fill a long link, with rings of the real size."""

import asyncio

import pytest
from simulated_cluster.builds import build_of
from simulated_cluster.regions import apart, term_of

from leftfold.runtime.replica.config import MIB, TransportLimits

pytestmark = pytest.mark.campaign

MB = 1_000_000
MBIT = MB // 8
LIMITS = TransportLimits(segment_bytes=16 * MIB)
BLOB_BYTES = 50_000
APP = """
from leftfold import Actor, App, command, query

class Blob(Actor[int]):
    data: bytes = b""

    @command
    def keep(self, data: bytes) -> None:
        self.data = data

    @query
    def size(self) -> int:
        return len(self.data)

app = App(actors=[Blob], name="blobs")
"""


def long(*values):
    return pytest.param(*values, marks=pytest.mark.long)


def linked(round_trip_ms, mbit, **options):
    return apart(round_trip_ms, build_of(APP), bytes_per_s=mbit * MBIT, limits=LIMITS, **options)


def store(cluster, megabytes):
    """Send this much in large commands, all at once. Returns the seconds that they took."""
    client = cluster.open_client(cluster.leader())
    keep = cluster.build.Blob.keep
    cluster.complete(client.ask(0, keep(b"")))
    began_s = cluster.now_s
    count = megabytes * MB // BLOB_BYTES
    commands = [(key, keep(cluster.rng.randbytes(BLOB_BYTES))) for key in range(count)]
    cluster.complete(client.ask_many(commands))
    return cluster.now_s - began_s


def take_two_snapshots(cluster):
    """The log is kept from the older one on."""
    for replica in 2 * cluster.running:
        cluster.ask(0, cluster.build.Blob.keep(b""))
        cluster.run(0.5)
        cluster.snapshot(replica)
    leader = cluster.leader()
    cluster.run_until(lambda: leader.counter("log_first_index") > 1, "a shorter log")


def keep_querying(cluster):
    """Each query makes the leader send heartbeats, far more often than its timer does."""

    async def read(client):
        while True:
            await asyncio.sleep(cluster.rng.uniform(0, 0.02))
            await client.query(0, cluster.build.Blob.size())

    return [cluster.spawn(read(cluster.open_client(cluster.leader()))) for _ in range(30)]


def share_of_link(megabytes, took_s, mbit):
    share = megabytes * MB / took_s / (mbit * MBIT)
    print(f"{share:.0%} of {mbit} Mbit/s")
    return share


@pytest.mark.long
@pytest.mark.parametrize("needs", ["a snapshot", "entries"])
@pytest.mark.parametrize(("round_trip_ms", "mbit"), [(70, 100), long(300, 100), long(70, 400)])
def test_a_member_that_was_away_uses_two_thirds_of_its_link(needs, round_trip_ms, mbit):
    with linked(round_trip_ms, mbit) as cluster:
        absent = cluster.followers()[0]
        cluster.stop(absent)
        store(cluster, 60)
        if needs == "a snapshot":
            take_two_snapshots(cluster)
        term = term_of(cluster)
        committed = cluster.checks.committed
        absent.start()
        cluster.run_until(
            lambda: absent.consensus and absent.consensus.journal.handed_bytes > 10_000
        )
        began_s = cluster.now_s

        cluster.ask(0, cluster.build.Blob.keep(b""))
        cluster.run_until(lambda: absent.counter("commit_index") >= committed - 5)
        assert share_of_link(60, cluster.now_s - began_s, mbit) >= 2 / 3
        assert bool(absent.said("Receiving a snapshot: ")) == (needs == "a snapshot")
        assert term_of(cluster) == term


@pytest.mark.parametrize(("round_trip_ms", "mbit"), [(70, 20), long(70, 5), long(1, 5)])
def test_a_catch_up_does_not_clog_a_narrow_link_with_copies(round_trip_ms, mbit):
    with linked(round_trip_ms, 1000) as cluster:
        absent = cluster.followers()[0]
        cluster.stop(absent)
        store(cluster, 6)
        cluster.network.bytes_per_s[cluster.leader().id, absent.id] = mbit * MBIT
        began_s = cluster.now_s
        absent.start()
        cluster.wait_until_ready(absent)
        assert share_of_link(6, cluster.now_s - began_s, mbit) >= 2 / 3


@pytest.mark.long
@pytest.mark.parametrize("receiver_dies", [False, long(True)])
def test_a_replaced_snapshot_is_kept_while_it_travels(receiver_dies):
    with linked(20, 1000) as cluster:
        leader = cluster.leader()
        absent = cluster.followers()[0]
        cluster.stop(absent)
        store(cluster, 6)
        take_two_snapshots(cluster)
        cluster.network.bytes_per_s[leader.id, absent.id] = 5 * MBIT
        absent.start()
        for _ in range(2):
            cluster.ask(0, cluster.build.Blob.keep(b""))
            cluster.run(1)
            cluster.snapshot(leader)
        (transfer,) = leader.generation.journal.process.snapshot_sender._transfers.values()
        assert not transfer.snapshot.path.exists()

        if receiver_dies:
            absent.kill()
        else:
            cluster.wait_until_ready(absent)
            assert absent.counter("snapshot_index") == transfer.snapshot.index
        cluster.run_until(lambda: transfer.file.closed, "the file is closed")


@pytest.mark.long
def test_queries_do_not_slow_a_snapshot_down():
    with linked(70, 20) as cluster:
        absent = cluster.followers()[0]
        cluster.stop(absent)
        store(cluster, 6)
        take_two_snapshots(cluster)
        readers = keep_querying(cluster)
        absent.start()
        began_s = cluster.now_s
        cluster.run_until(lambda: absent.said("has been received"))
        assert share_of_link(6, cluster.now_s - began_s, 20) >= 2 / 3
        for reader in readers:
            reader.cancel()


@pytest.mark.long
def test_a_snapshot_keeps_little_waiting_on_its_link_and_shows_its_progress():
    with linked(70, 100) as cluster:
        leader = cluster.leader()
        absent = cluster.followers()[0]
        cluster.stop(absent)
        store(cluster, 30)
        take_two_snapshots(cluster)
        absent.start()
        cluster.run_until(lambda: absent.counter("snapshot_received_bytes") > 15 * MB)

        on_the_link_bytes = 0.070 * 100 * MBIT
        windows = leader.consensus.peers.windows
        assert windows.bulk_bytes_in_flight(absent.id) < 2.5 * on_the_link_bytes
        members = cluster.control(leader, "members", operation="list")["members"]
        assert 40 < members[absent.id - 1]["snapshot_percent"] < 70


@pytest.mark.long
def test_the_snapshot_that_repairs_a_wrong_state_fills_the_link_too():
    with linked(70, 100) as cluster:
        store(cluster, 30)
        wrong = cluster.followers()[0]
        cluster.run(0.5)
        wrong.consensus.repair.begin(cluster.loop.now_ns)
        cluster.run_until(lambda: wrong.consensus.repair.snapshot_progress)
        began_s = cluster.now_s
        cluster.run_until(lambda: wrong.said("Restarting from the snapshot"))
        assert share_of_link(30, cluster.now_s - began_s, 100) >= 2 / 3


@pytest.mark.long
@pytest.mark.parametrize(("round_trip_ms", "mbit"), [(70, 400), long(300, 100), long(70, 20)])
def test_large_commands_use_two_thirds_of_the_link(round_trip_ms, mbit):
    with linked(round_trip_ms, mbit) as cluster:
        term = term_of(cluster)
        assert share_of_link(40, store(cluster, 40), mbit) >= 2 / 3
        assert term_of(cluster) == term
