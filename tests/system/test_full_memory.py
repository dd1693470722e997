"""Replicas whose memory is full refuse commands, answer queries, restart, and continue once actors
are deleted."""

import json
import os
import resource
from contextlib import contextmanager
from functools import partial

import pytest
import redis
from apps import archives, beacons
from apps.albums import Photo
from campaign_length import in_long
from fix_desk import Member
from fix_engines.acceptors import acceptor
from fix_engines.peers import SocketPeer
from paths import APPS
from processes.cluster import STEADY, Cluster
from processes.command import leftfold
from processes.command import start as start_command
from processes.replica import DEADLINE_S, RunningReplica, read_metric, refusal, replica, wait_until
from processes.web_server import plain_browser, request, web_server

from leftfold import BlockingClient, MemoryFull, NoSuchActor, Unknown
from leftfold.actors.protocol.slot_layout import Status
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.replica.config import MIB

pytestmark = pytest.mark.campaign
APP = "albums:app"
LIMIT_BYTES, OPTION_BYTES = 256 * MIB, 384 * MIB
"""`ulimit` applies to logic alone, and the option to all processes and their rings."""
LARGE, SMALL = Photo.store(100_000), Photo.store(0, tags=400)


def under_ulimit(running: RunningReplica) -> RunningReplica:
    """Set `ulimit -d` on a supervisor that was just forked, and restart its processes under it."""
    generation = running.wait_for("ready")["generation"]
    resource.prlimit(running.process.pid, resource.RLIMIT_DATA, (LIMIT_BYTES, LIMIT_BYTES))
    running.kill("logic")
    running.wait_for("ready", generation + 1)
    return running


def fill(client, command, first=0):
    """Store photos, with many in flight, until one is refused. Returns the keys of those stored."""
    stored = []
    for start in range(first, first + 20_000, 1_000):
        keys = range(start, start + 1_000)
        outcomes = client.ask_many((key, command) for key in keys)
        stored += [key for key, outcome in zip(keys, outcomes, strict=True) if outcome is None]
        if errors := [outcome for outcome in outcomes if outcome is not None]:
            assert {type(error) for error in errors} == {MemoryFull}, errors[0]
            assert errors[0].applied is False and errors[0].may_retry
            return stored
    pytest.fail("nothing was refused")


def is_stored(client, key):
    try:
        return client.query(key, Photo.size()) > 0
    except NoSuchActor:
        return False


def is_accepted(client, key, command):
    try:
        return client.ask(key, command) is None
    except MemoryFull:
        return False


def free_and_continue(client, stored, command):
    """Delete every other photo, which leaves holes that the kernel does not get back."""
    assert client.ask_many((key, Photo.remove()) for key in stored[::2]) == [None] * len(
        stored[::2]
    )
    wait_until(lambda: is_accepted(client, 50_000, command), "commands are accepted again")
    assert len(fill(client, command, 60_000)) > len(stored) // 4


@pytest.mark.long
@pytest.mark.parametrize(
    "command",
    [pytest.param(LARGE, marks=pytest.mark.long), SMALL],
    ids=["large objects", "small objects"],
)
def test_a_replica_under_ulimit_fills_up_and_has_a_way_out(tmp_path, command):
    directory = tmp_path / "data"
    with replica(directory, APP) as running:
        under_ulimit(running)
        with BlockingClient(port=running.port, deadline_s=DEADLINE_S) as client:
            stored = fill(client, command)
            assert len(stored) > 1_000, "only the last tenth is held back"
            last_index = read_metric(directory, "consensus", "commit_index")
            assert not is_accepted(client, 40_000, command) and not is_stored(client, 40_000)
            assert read_metric(directory, "consensus", "commit_index") == last_index
            assert is_stored(client, stored[-1])

            status = leftfold("status", directory).stdout
            assert "commands are refused: Memory is full" in status and "of 256 MiB" in status
            warnings = [warning["sentence"] for warning in running.events("warning")]
            assert [text[:15] for text in warnings[:3]] == [
                *["Memory is short"] * 2,
                "Memory is full:",
            ]

            client.ask(expiring := stored.pop(), Photo.remove_soon())
            wait_until(lambda: not is_stored(client, expiring), "timers keep running")
            mixed = client.ask_many([(1, command), (stored.pop(), Photo.remove()), (2, command)])
            assert [type(outcome) for outcome in mixed] == [MemoryFull, type(None), MemoryFull]
            free_and_continue(client, stored, command)
        assert len(running.events("died")) == 1, running.output()


@contextmanager
def limited_cluster(directory, kind, app=APP):
    options = {"memory_bytes_max": OPTION_BYTES} if kind == "option" else {}
    running = Cluster(directory, app, **STEADY, **options)
    try:
        running.start_all()
        for member in running.replicas.values() if kind == "ulimit" else ():
            under_ulimit(member)
        yield running
    finally:
        running.end()


@pytest.mark.parametrize(
    ("kind", "endings"),
    in_long(("option", ["stop"]), ("ulimit", ["kill", "stop"]), ("option", ["kill", "stop"])),
)
def test_three_replicas_fill_up_refuse_restart_and_continue(tmp_path, kind, endings):
    with (
        limited_cluster(tmp_path, kind) as running,
        BlockingClient.connect(running.addresses, deadline_s=DEADLINE_S) as client,
    ):
        client.ask(0, LARGE)
        term = running.counters(running.leader())["term"]
        stored = fill(client, LARGE)
        assert is_stored(client, stored[-1])
        assert running.counters(running.leader())["term"] == term, "the others are just as full"

        for (
            ending
        ) in endings:  # After a kill they replay the log, and after a stop load a snapshot.
            running.agree()
            for id in running.replicas:
                getattr(running, ending)(id)
            running.start_all()
            for member in running.replicas.values() if kind == "ulimit" else ():
                under_ulimit(member)
            assert all(is_stored(client, key) for key in stored[::100])
            more = fill(client, LARGE, stored[-1] + 1)
            assert len(more) < len(stored) // 4, ending
            stored += more
        assert all(running.counters(id)["snapshot_index"] for id in running.replicas)

        free_and_continue(client, stored, LARGE)
        running.agree()
        died = [event for member in running.replicas.values() for event in member.events("died")]
        assert len(died) == (9 if kind == "ulimit" else 0), running.output()


def archive(client, keys):
    """With many in flight. A command may be refused, but only until the exporter has caught up."""
    for at in range(0, len(keys), 50):
        left = keys[at : at + 50]

        def try_all(left=left):
            outcomes = client.ask_many((key, archives.Photo.archive()) for key in left)
            assert {type(outcome) for outcome in outcomes} <= {type(None), MemoryFull}
            left[:] = [key for key, outcome in zip(left, outcomes, strict=True) if outcome]
            return not left

        wait_until(try_all, "they are archived")


@pytest.mark.long
def test_three_full_replicas_archive_half_of_their_actors_and_take_commands_again(tmp_path):
    command, file = archives.Photo.store(50_000), tmp_path / "archive.jsonl"
    with (
        limited_cluster(tmp_path, "ulimit", "archives:app") as running,
        BlockingClient.connect(running.addresses, deadline_s=DEADLINE_S) as client,
    ):
        addresses = ",".join(f"{host}:{port}" for host, port in running.addresses)
        export = "export", "archives:app", "--to", file, "--connect", addresses
        assert not leftfold(*export, "--once", cwd=APPS).returncode  # This creates the hold.
        stored = fill(client, command)
        half = stored[::2]
        outcomes = client.ask_many((key, archives.Photo.archive()) for key in half)
        refused = [key for key, outcome in zip(half, outcomes, strict=True) if outcome is not None]
        assert 0 < len(refused) < len(half), "nothing is exported yet"
        assert "until an exporter has caught up" in str(outcomes[-1])

        with in_background(*export):
            archive(client, refused)
            wait_until(lambda: is_accepted(client, 50_000, command), "commands are accepted again")
            assert len(fill(client, command, 60_000)) > len(stored) // 4
        assert not leftfold(*export, "--once", cwd=APPS).returncode
        with file.open() as lines:
            assert sorted(json.loads(line)["key"] for line in lines) == half
        running.agree()
        died = [event for member in running.replicas.values() for event in member.events("died")]
        assert len(died) == 3, running.output()


@contextmanager
def in_background(*arguments, variables=None):
    with open(os.devnull, "r+") as null:
        process = start_command(arguments, [null] * 3, APPS, variables)
        try:
            yield
        finally:
            process.kill()
            process.wait()


@pytest.mark.long
def test_ticks_without_an_exporter_or_a_worker_wait_for_memory_and_nothing_is_lost(tmp_path):
    events, reports, beacon = tmp_path / "events.jsonl", tmp_path / "reports", beacons.Beacon
    reports.touch()
    with (
        limited_cluster(tmp_path, "option", "beacons:app") as running,
        BlockingClient.connect(running.addresses, deadline_s=DEADLINE_S) as client,
    ):
        connect = "--connect", ",".join(f"{host}:{port}" for host, port in running.addresses)
        export = "export", "beacons:app", "--to", events, "--format", "beacons:number", *connect
        first = leftfold(*export, "--once", cwd=APPS)
        assert not first.returncode and "keeps later events" in first.stdout + first.stderr
        client.ask("b", beacon.start())

        def leaders(name):
            return running.counters(running.leader())[name]

        wait_until(lambda: leaders("memory_full"), "memory is full")
        wait_until(lambda: leaders("timers_late_ms") > 3_000, "timers wait")
        count = client.query("b", beacon.count())
        with pytest.raises(MemoryFull, match="MiB of events wait for an exporter"):
            client.ask("b", beacon.stop())
        assert 0.8 < leaders("memory_in_use_bytes") / OPTION_BYTES < 0.99
        assert client.query("b", beacon.count()) == count, "requests do not wait for these ticks"

        with in_background(*export):
            wait_until(lambda: is_accepted(client, "b", beacon.dim()), "it catches up")
            wait_until(lambda: client.query("b", beacon.count()) > count, "the ticks go on")
            wait_until(lambda: is_accepted(client, "b", beacon.stop()), "commands are accepted")
        count = client.query("b", beacon.count())
        assert not leftfold(*export, "--once", cwd=APPS).returncode
        with events.open() as lines:
            assert [json.loads(line)["fields"] for line in lines] == [*range(1, count + 1)]
        wait_until(
            lambda: not json.loads(leftfold("effects", "--json", *connect).stdout)["total"],
            "all effects are given up",
        )
        with in_background("work", "beacons:app", *connect, variables={"REPORTS": str(reports)}):

            def is_all_reported():
                leftfold("effects", "--retry", "all", "--class", "Report", "--given-up", *connect)
                return {*map(int, reports.read_text().split())} == {*range(10, count + 1, 10)}

            wait_until(is_all_reported, "every effect has run")
        running.agree()
        assert not any(member.events("died") for member in running.replicas.values())


@pytest.mark.long
def test_large_ticks_that_catch_up_stay_within_the_limit(tmp_path):
    directory, beacon = tmp_path / "data", beacons.Beacon
    with (
        replica(directory, "beacons:app", memory_bytes_max=OPTION_BYTES) as running,
        BlockingClient(port=running.port, deadline_s=DEADLINE_S) as client,
    ):
        connect = "--connect", f"127.0.0.1:{running.port}"
        export = "export", "beacons:app", "--to", tmp_path / "events.jsonl", *connect, "--once"
        assert not leftfold(*export, cwd=APPS).returncode
        for key in range(100):  # Far more than the replica can keep up with.
            is_accepted(client, str(key), beacon.start(catch_up=True))

        def metric(name):
            return read_metric(directory, "consensus", name)

        wait_until(lambda: metric("memory_full") and metric("timers_late_ms") > 5_000, "they wait")
        print(f"{metric('memory_in_use_bytes') / OPTION_BYTES:.0%} of the limit is in use")
        assert metric("memory_in_use_bytes") < OPTION_BYTES


@pytest.mark.long
def test_one_huge_command_parks_the_replica_and_more_memory_is_the_first_advice(tmp_path):
    with replica(tmp_path / "data", APP) as running:
        under_ulimit(running)
        with BlockingClient(port=running.port, deadline_s=DEADLINE_S) as client:
            client.ask(1, SMALL)  # With a session open, the next command is sent at once.
            with pytest.raises(Unknown):
                client.ask(0, Photo.store(LIMIT_BYTES), deadline_s=1)
        assert running.process.wait(DEADLINE_S) == 3
    advice = refusal(tmp_path / "data", app=APP)
    assert "ran out of memory 3 times. Give the replica more memory" in advice
    with (
        replica(tmp_path / "data", APP, retry_parked=True) as running,
        BlockingClient(port=running.port) as client,
    ):
        assert client.query(0, Photo.size()) == LIMIT_BYTES


@pytest.mark.long
def test_the_web_server_tells_programs_and_pages_that_memory_is_full(tmp_path):
    with (
        replica(tmp_path / "data", APP, memory_bytes_max=OPTION_BYTES) as running,
        web_server(tmp_path, f"127.0.0.1:{running.port}", "--http", "0", app=APP) as web,
        BlockingClient(port=running.port, deadline_s=DEADLINE_S) as client,
        plain_browser(web) as page,
    ):
        body = json.dumps({"size": 1}).encode()
        early = partial(request, web, "POST", "/ask/Photo/45000/store", body, Idempotency_Key="a")
        assert early()[0] == 200
        stored = fill(client, LARGE)
        assert early()[0] == 200, "a retry gets the reply of the command that has run"
        for headers in ({}, {"Idempotency_Key": "once"}):
            status, problem = request(web, "POST", "/ask/Photo/40000/store", body, **headers)
            assert (status, problem["title"]) == (503, "MemoryFull")
        assert request(web, "GET", "/query/Photo/0/size") == (200, 100_000)
        assert request(web, "POST", "/ask/Photo/0/remove", Idempotency_Key="other")[0] == 200

        page.hello()
        client.ask(stored.pop(), Photo.remove())
        page.connection.send(frames.open_session(page.session))
        assert frames.decode(page.bytes()).status == Status.OK
        for number, (name, status) in enumerate([("store", 507), ("remove", Status.OK)], 1):
            id, key = client.session.ids[f"Photo.{name}"], (1).to_bytes(8, "little")
            page.connection.send(frames.command(id, page.session, number, 1, key, b"\x80"))
            assert frames.decode(page.bytes()).status == status

        client.ask_many((key, Photo.remove()) for key in stored[2:])
        retry = partial(
            request, web, "POST", "/ask/Photo/40000/store", body, Idempotency_Key="once"
        )
        wait_until(lambda: retry()[0] == 200, "a refusal does not use up the key")


@pytest.mark.long
@pytest.mark.parametrize(("percent", "for_users"), [("0", 503), ("25", 200)])
def test_guests_who_fill_memory_leave_the_users_their_reserve(tmp_path, percent, for_users):
    options = "--http", "0", "--caller", "crews:who", "--user-reserve-percent", percent
    with (
        replica(tmp_path / "data", APP, memory_bytes_max=OPTION_BYTES) as running,
        web_server(tmp_path, f"127.0.0.1:{running.port}", *options, app=APP) as web,
    ):

        def store(key, **headers):
            body = json.dumps({"size": MIB}).encode()
            return request(web, "POST", f"/ask/Photo/{key}/store", body, **headers)[0]

        statuses = [store(key) for key in range(OPTION_BYTES // MIB)]

        assert statuses[0] == 200 != statuses[-1]
        assert store(50_000, Authorization="Bearer ann") == for_users


@pytest.mark.long
def test_a_fix_member_stays_until_it_sends_an_order_and_is_then_told_why(tmp_path):
    app = "photo_desk:app"
    with (
        replica(tmp_path / "data", app, memory_bytes_max=OPTION_BYTES) as running,
        acceptor(tmp_path, f"127.0.0.1:{running.port}", "--comp-id", "VENUE", app=app) as server,
        BlockingClient(port=running.port, deadline_s=DEADLINE_S) as client,
        SocketPeer(server.port) as peer,
    ):
        peer.log_on()
        stored = fill(client, LARGE)
        peer.send("1", "112=still there|")
        assert peer.next(35, 112) == ("0", "still there")

        peer.send("D", "11=order|")
        assert peer.next(35, 58) == ("5", "The venue has no room for messages: log on again later")
        assert client.query("BANK", Member.counts()) == (0, 0, 1, 1)

        client.ask_many((key, Photo.remove()) for key in stored)
        wait_until(lambda: is_accepted(client, 0, LARGE), "commands are accepted again")
        with SocketPeer(server.port, number=peer.number) as again:
            again.log_on()
            assert again.next(35, 7) == ("2", "3"), "the order has not used up its number"


def test_the_cache_answers_oom_and_still_reads_and_deletes(tmp_path):
    options = {"resp_port": 0, "memory_bytes_max": OPTION_BYTES}
    with (
        replica(tmp_path / "data", "leftfold.actors.cache:app", **options) as running,
        redis.Redis(port=running.status()["resp_port"]) as cache,
    ):

        def is_set(key):
            try:
                return cache.setrange(key, 1_000_000, "x") > 0
            except redis.exceptions.OutOfMemoryError:
                return False

        count = next(key for key in range(1_000) if not is_set(key))
        assert count > 10 and cache.strlen(0) == 1_000_001 and not cache.exists(count)
        with pytest.raises(redis.exceptions.OutOfMemoryError, match="Memory is full"):
            cache.pipeline().delete(0).set("a", "b").execute()
        assert cache.pipeline().delete(0).strlen(0).unlink(1).execute() == [1, 0, 1]
        assert cache.flushall()
        wait_until(lambda: is_set(0), "writes are accepted again", running.output)
