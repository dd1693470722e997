"""`leftfold state`: one actor as JSON, from a running replica or from any position in a log."""

import json
import os
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import keyed
import pytest
from counting import Add
from object_book import Venue
from processes.cluster import STEADY, Cluster
from processes.command import leftfold
from processes.replica import APPS, DEADLINE_S, RunningReplica, replica, shm_leftovers, wait_until
from processes.wire_clients import ADD, FAIL, connected
from samples.journal_samples import discard_before
from samples.written_log import START_NS, WrittenLog

from leftfold import BlockingClient
from leftfold.actors.ledger import Deposit, app
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.replica.host_address import parse_address
from leftfold.tools.cli import call
from leftfold.tools.commands.state import actor_named, parse_key
from leftfold.tools.history.log_reader import open_history
from leftfold.tools.replicas import find_leader
from leftfold.tools.replicas.admin_client import AdminClient

LEDGER = "leftfold.actors.ledger:app"


def state(*arguments: object, cwd: Path | None = None) -> "subprocess.CompletedProcess[str]":
    return leftfold("state", *arguments, cwd=cwd or APPS)


def state_json(*arguments: object, cwd: Path | None = None) -> dict[str, Any]:
    process = state(*arguments, cwd=cwd)
    assert process.returncode == 0, process.stderr
    report: dict[str, Any] = json.loads(process.stdout)
    return report


# Directories


@pytest.fixture
def log(tmp_path: Path) -> Iterator[WrittenLog]:
    """Ten entries of deposits after the session is opened, in small segments."""
    log = WrittenLog.create(tmp_path / "data", app, LEDGER, segment_bytes=8192)
    for _ in range(10):
        log.commands(*(log.command("main", Deposit(name, 1)) for name in ("alice", "bob") * 10))
    yield log
    log.close()


@pytest.mark.campaign
def test_a_directory_shows_the_state_at_any_position(log: WrittenLog) -> None:
    at_end = state_json("Ledger", "main", "--dir", log.directory)
    at_three = state_json("Ledger", "main", "--dir", log.directory, "--at", "3.0")

    assert at_end["state"]["accounts"] == {"alice": 100, "bob": 100}
    assert (at_end["actor"], at_end["key"], at_end["quarantine"]) == ("Ledger", "main", None)
    assert (at_end["index"], at_end["ordinal"]) == (12, None)
    assert at_three["state"]["accounts"] == {"alice": 1}
    assert (at_three["index"], at_three["ordinal"]) == (3, 0)


@pytest.mark.long
def test_a_time_is_in_the_operators_zone_although_the_replay_is_in_utc(log: WrittenLog) -> None:
    start = datetime.fromtimestamp(START_NS / 1e9, timezone(timedelta(hours=9)))
    at = (start + timedelta(seconds=5.5)).replace(tzinfo=None)  # There is one entry a second.
    words = ["state", "Ledger", "main", f"--dir={log.directory}", f"--at={at}"]
    command = [sys.executable, "-P", "-m", "leftfold.tools", *words]
    shown = json.loads(subprocess.check_output(command, env=os.environ | {"TZ": "JST-9"}))

    assert shown["index"] == 5
    assert shown["state"]["accounts"] == {"alice": 30, "bob": 30}


@pytest.mark.campaign
def test_a_compacted_log_is_read_from_its_snapshot(log: WrittenLog) -> None:
    log.snapshot(8)
    assert discard_before(log.journal, 9) > 0
    assert open_history(log.directory).first > 1

    assert state_json("Ledger", "main", "--dir", log.directory, "--at", "9")["index"] == 9
    process = state("Ledger", "main", "--dir", log.directory, "--at", "2")
    assert process.returncode == 1
    assert "the retained log goes from 8 to 12" in process.stderr


@pytest.mark.campaign
@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (("Leger", "main"), "did you mean Ledger?"),
        (("Zzz", "main"), "it has Account, Ledger"),
        (("Ledger", "mains"), "did you mean 'main'?"),
        (("Account", "x"), "there are 0 others"),
        (("Ledger", "main", "--at", "99"), "the retained log goes from 1 to 12"),
        (("Ledger", "main", "--at", "zero"), "is neither a position in the log nor a time"),
        (("Ledger", "main", "--at", "3.99"), "holds no command 99"),
        (("Ledger", "main", "--at", "3", "--address", "127.0.0.1:1"), "--at needs the log"),
        (("Ledger", "main", "--address", "nowhere"), "write host:port"),
    ],
)
def test_a_bad_argument_is_a_one_line_error(
    log: WrittenLog, arguments: tuple[str, ...], expected: str
) -> None:
    process = state(*arguments, "--dir", log.directory)

    assert process.returncode == 1
    assert expected in process.stderr
    assert len(process.stderr.splitlines()) == 1


def test_a_key_is_parsed_as_the_actors_key_type(tmp_path: Path) -> None:
    log = WrittenLog(tmp_path / "data", keyed.app, "keyed:app")
    log.commands(log.open_session())
    log.commands(log.command(-7, keyed.Touch()), log.command(b"\xff\x00", keyed.Poke()))  # type: ignore[arg-type]
    log.close()

    assert state_json("Numbered", "--dir", log.directory, "--", "-7")["key"] == -7
    raw = state_json("Raw", "ff00", "--dir", log.directory)

    assert (raw["key"], raw["state"]) == ("ff00", {"poked": 1})
    with pytest.raises(OperatorError, match="write a 64-bit integer"):
        parse_key(actor_named(keyed.app, "Numbered"), str(1 << 63))
    with pytest.raises(OperatorError, match="write a 64-bit integer"):
        parse_key(actor_named(keyed.app, "Numbered"), "seven")
    with pytest.raises(OperatorError, match="write bytes in hexadecimal"):
        parse_key(actor_named(keyed.app, "Raw"), "f")


# Running replicas


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Path]:
    path = tmp_path / "replica"
    yield path
    assert shm_leftovers(path) == []


def last_index(running: RunningReplica) -> int:
    return open_history(running.directory).last


@pytest.mark.long
def test_a_running_replica_is_asked_and_its_log_does_not_grow(directory: Path) -> None:
    with replica(directory) as running:
        with connected(running) as client:
            client.ask(1, ADD, amount=5)
            client.ask(2, FAIL, key="b")
        before = last_index(running)
        address = f"127.0.0.1:{running.port}"

        by_directory = state_json("Counter", "a", "--dir", directory, cwd=APPS)
        by_address = state_json("Counter", "a", "--address", address)
        rolled_back = state("Counter", "b", "--address", address)
        misspelt = state("Countre", "a", "--dir", directory, cwd=APPS)
        unknown = state("Nothing", "a", "--address", address)
        missing = state("Counter", "nobody", "--address", address)

        assert by_directory["state"] == {"value": 5, "commands": 1}
        assert by_directory == by_address
        assert by_address["index"] >= before
        assert "Counter 'b' was never created, or is deleted." in rolled_back.stderr
        assert "did you mean Counter?" in misspelt.stderr
        assert "the App has Counter" in unknown.stderr
        assert "Counter 'nobody' was never created, or is deleted." in missing.stderr
        assert [process.returncode for process in (misspelt, unknown, missing)] == [1, 1, 1]
        assert last_index(running) == before
        running.stop()

    stopped = state_json("Counter", "a", "--dir", directory, cwd=APPS)
    assert stopped["state"] == {"value": 5, "commands": 1}


@pytest.mark.long
def test_a_path_shows_one_object_of_a_running_actor_that_is_too_large_to_print(directory: Path):
    path = 'book.orders["o7"]'
    with replica(directory, "object_book:app") as running:
        with BlockingClient("127.0.0.1", running.port, deadline_s=DEADLINE_S) as client:
            client.at(Venue, "ACME").offer_many(0, 20_000)
        address = f"127.0.0.1:{running.port}"

        whole = state("Venue", "ACME", "--dir", directory)
        by_directory = state_json("Venue", "ACME", path, "--dir", directory)
        by_address = state_json("Venue", "ACME", "book.levels[107][1].name", "--connect", address)
        missing = state("Venue", "ACME", 'book.orders["x"]', "--connect", address)
    replayed = state_json("Venue", "ACME", path, "--dir", directory)

    assert "a path prints a part" in whole.stderr
    expected = {"$class": "Order", "name": "o7", "price": 107, "size": 5, "note": None}
    assert by_directory["state"].items() >= expected.items()
    assert (by_directory["path"], by_directory["state"]) == (path, replayed["state"])
    assert by_address["state"] == "o57"
    assert 'book.orders["x"] does not exist' in missing.stderr


def test_an_address_where_nobody_listens_is_named() -> None:
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        port = held.getsockname()[1]
        process = state("Counter", "a", "--address", f"127.0.0.1:{port}")

    assert process.returncode == 1
    assert f"No replica answers at 127.0.0.1:{port}" in process.stderr


@pytest.mark.parametrize(
    ("sent", "expected"),
    [
        (b"", "it closed the connection"),
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", "it is not a leftfold replica"),
    ],
)
def test_a_server_that_is_not_a_replica_is_recognized(sent: bytes, expected: str) -> None:
    def serve() -> None:
        accepted, _ = listening.accept()
        with accepted:
            accepted.recv(1)
            accepted.sendall(sent)
            accepted.shutdown(socket.SHUT_WR)
            while accepted.recv(4096):
                pass

    with socket.create_server(("127.0.0.1", 0)) as listening:
        thread = threading.Thread(target=serve)
        thread.start()
        with (
            pytest.raises(OperatorError, match=expected),
            AdminClient(listening.getsockname()) as client,
        ):
            client.inspect("Counter", b"a")
        thread.join()


def test_a_silent_server_times_out() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as listening,
        pytest.raises(OperatorError, match="no answer within"),
        AdminClient(listening.getsockname(), deadline_s=0.05) as client,
    ):
        client.inspect("Counter", b"a")


def test_addresses_are_parsed_and_validated() -> None:
    assert parse_address("127.0.0.1:7700") == ("127.0.0.1", 7700)
    assert parse_address("[::1]:7700") == ("::1", 7700)
    for wrong in ("7700", ":7700", "host:", "host:0", "host:99999", "host:x"):
        with pytest.raises(OperatorError, match="write host:port"):
            parse_address(wrong)


@pytest.mark.long
def test_a_follower_is_asked_for_its_leader_and_without_one_for_whom_it_lacks(
    tmp_path: Path, monkeypatch, capsys
) -> None:
    running = Cluster(tmp_path, **STEADY)
    try:
        running.start_all()
        leader = running.leader()
        with BlockingClient.connect(running.addresses, deadline_s=DEADLINE_S) as client:
            client.ask("a", Add(5))
        follower = min(running.replicas.keys() - {leader})
        address = "{}:{}".format(*running.serves[follower])
        for place in ("--dir", running.path(follower)), ("--connect", address):
            assert state_json("Counter", "a", *place, cwd=APPS)["state"]["value"] == 5

        others = sorted(running.replicas.keys() - {follower})
        for id in sorted(others, key=lambda id: id == leader):  # Or the follower may be elected.
            running.kill(id)
        monkeypatch.setattr(find_leader, "ELECTION_WAIT_S", 0.2)
        missing = " or ".join(f"{id} at {running.peers[id]}" for id in others)

        def names_them() -> bool:
            assert call(["members", "--connect", address]) == 1
            return f"Replica {follower} cannot reach replica {missing}." in capsys.readouterr().err

        wait_until(names_them, "it names the others")
    finally:
        running.end()
