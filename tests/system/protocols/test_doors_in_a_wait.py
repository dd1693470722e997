"""While requests wait for timers, each door holds the app's requests and keeps its connections."""

import asyncio
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection

import pytest
from fix_engines.acceptors import acceptor
from fix_engines.peers import SocketPeer
from jammed import Member, Mill
from processes.command import leftfold
from processes.replica import DEADLINE_S, replica, wait_until
from processes.resp_client import RespClient, encoded
from processes.web_server import request, web_server

from leftfold import BlockingClient, Client
from leftfold.runtime.fix.connection import ask_patiently

APP = "jammed:app"
pytestmark = pytest.mark.campaign


def status(running):
    return leftfold("status", running.directory).stdout


def is_healthy(server):
    with closing(HTTPConnection("127.0.0.1", server.http_port, timeout=DEADLINE_S)) as connection:
        connection.request("GET", "/healthz")
        return connection.getresponse().status == 200


@contextmanager
def waiting_for_timers(running):
    """The backlog ends with the block."""
    end = running.directory.with_name("end")
    with BlockingClient.connect(f"127.0.0.1:{running.port}") as client:
        client.ask(1, Mill.jam(str(end)))
    wait_until(
        lambda: "requests wait" in status(running),
        "status says that requests wait",
        lambda: status(running),
    )
    yield
    end.touch()


@pytest.mark.long
def test_fix_members_hear_heartbeats_and_stay_logged_on(tmp_path):
    with (
        replica(tmp_path / "data", APP) as running,
        acceptor(tmp_path, f"127.0.0.1:{running.port}", app=APP) as server,
        SocketPeer(server.port, name="ANN") as ann,
        SocketPeer(server.port, name="BOB") as bob,
    ):
        assert bob.log_on()[35] == "A"
        assert ann.log_on(heartbeat_s=3)[35] == "A"

        with waiting_for_timers(running):
            bob.send("D", "11=b|")
            ann.send("D", "11=a|")
            for _ in range(2):
                type, test_id = ann.next(35, 112)
                assert type in ("0", "1")
                ann.send("0", f"112={test_id}|" if test_id else "")

        assert bob.next(35, 11) == ("D", "b")
        while (answer := ann.next(35, 11))[0] != "D":
            ann.send("0")
        assert answer == ("D", "a")
        with BlockingClient.connect(f"127.0.0.1:{running.port}") as client:
            assert client.query("ANN", Member.left()) == 0


@pytest.mark.later_cases_long
@pytest.mark.parametrize("count", [1, 3])
def test_fix_messages_that_were_sent_to_an_earlier_leader_outwait_their_deadline(tmp_path, count):
    async def ask_through_a_wait(running):
        async with Client.connect(f"127.0.0.1:{running.port}") as client:
            await client.ask("ANN", Member.forget_sent())
            client.deadline_s = 2
            with waiting_for_timers(running):
                batch = [Member.forget_sent()] * count
                asking = asyncio.create_task(ask_patiently(client, "ANN", batch))
                await asyncio.sleep(0.5)
                client._link.transport.abort()  # As in a failover, the commands may have run.
                done, _ = await asyncio.wait([asking], timeout=2.5 * client.deadline_s)
            assert not done
            return await asking

    with replica(tmp_path / "data", APP) as running:
        assert asyncio.run(ask_through_a_wait(running)) == [0] * count


@pytest.mark.long
def test_redis_writes_wait_and_reads_do_not(tmp_path):
    with replica(tmp_path / "data", APP, resp_port=0) as running:
        port = running.status()["resp_port"]
        with RespClient(port) as writer, RespClient(port) as reader:
            assert writer.ask(b"SET", b"a", b"1") == b"+OK\r\n"

            with waiting_for_timers(running):
                writer.send(encoded(b"SET", b"a", b"2"))
                for _ in range(5):
                    assert reader.ask(b"GET", b"a") == b"$1\r\n1\r\n"

            assert writer.replies(1) == [b"+OK\r\n"]


@pytest.mark.long
def test_http_requests_wait_and_the_probe_does_not(tmp_path):
    with (
        replica(tmp_path / "data", APP) as running,
        web_server(tmp_path, f"127.0.0.1:{running.port}", "--http", "0", app=APP) as server,
        ThreadPoolExecutor() as pool,
    ):
        wait_until(lambda: is_healthy(server), "it has a leader")

        with waiting_for_timers(running):
            command = pool.submit(request, server, "POST", "/ask/Mill/1/overtakes", b"{}")
            query = pool.submit(request, server, "GET", "/query/Mill/1/looks_jammed")
            assert is_healthy(server)
            wait_until(
                lambda: re.search(r"[2-9] requests queued", status(running)), "both are queued"
            )

        assert command.result()[1] is False
        assert query.result()[1] is False
