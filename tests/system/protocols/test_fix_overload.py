"""Members who send more than the cluster can run are slowed down, and stay connected."""

import asyncio
import select
import signal
from contextlib import ExitStack
from types import SimpleNamespace

import pytest
from fix_engines.acceptors import acceptor
from fix_engines.peers import SocketPeer
from fix_slow import Member
from processes.command import leftfold
from processes.pauses import pause
from processes.replica import replica, wait_until

from leftfold import BlockingClient, Overloaded
from leftfold.runtime.fix.connection import FIRST_BATCH, ask_patiently, next_batch_max

APP = "fix_slow:app"


@pytest.mark.long
def test_a_backlog_that_outlasts_the_grace_period_hangs_up_on_nobody(tmp_path):
    orders = [str(number) for number in range(20)]
    with (
        replica(tmp_path / "data", APP) as running,
        acceptor(tmp_path, f"127.0.0.1:{running.port}", "--grace-s", 3, app=APP) as server,
        ExitStack() as stack,
    ):
        members = [stack.enter_context(SocketPeer(server.port, name=f"M{n}")) for n in range(70)]
        for member in members:
            assert member.log_on()[35] == "A"
        for member in members:
            member.write(b"".join(member.message("D", f"11={id}|") for id in orders))
        wait_until(
            lambda: "overloaded for" in leftfold("status", tmp_path / "data").stdout,
            "status shows the overload",
        )
        for member in members:
            assert [member.next(35, 11) for _ in orders] == [("D", id) for id in orders]
        assert server.events("logout") == []


@pytest.mark.long
def test_the_orders_that_a_dead_acceptor_has_passed_on_run_before_its_members_leave(tmp_path):
    names, count = [f"M{n}" for n in range(70)], FIRST_BATCH
    with (
        replica(tmp_path / "data", APP) as running,
        acceptor(tmp_path, f"127.0.0.1:{running.port}", "--grace-s", 2, app=APP) as server,
        BlockingClient.connect(f"127.0.0.1:{running.port}") as client,
        ExitStack() as stack,
    ):
        members = [stack.enter_context(SocketPeer(server.port, name=name)) for name in names]
        for member in members:
            assert member.log_on()[35] == "A"
        # Stopped, it gets all orders at once, and passes them on before it is throttled.
        pause(server.process.pid)
        for member in members:
            member.write(b"".join(member.message("D", f"11={id}|") for id in range(count)))
        server.process.send_signal(signal.SIGCONT)
        select.select([member.socket for member in members], [], [], 30)
        server.kill()

        def taken():
            return {client.at(Member, name).orders_at_end() for name in names}

        wait_until(lambda: None not in taken(), "all have left")
        assert taken() == {count}


@pytest.mark.parametrize(
    ("count", "took_s", "expected"), [(1, 0, 16), (64, 0.01, 256), (64, 2, 16), (1, 30, 1)]
)
def test_batches_follow_the_speed_of_the_cluster(count, took_s, expected):
    assert next_batch_max(count, took_s) == expected


def test_only_the_messages_that_an_overload_has_refused_are_sent_again():
    async def run_one(member, command):
        return command.upper()

    async def run_only_the_first(requests):
        return [await run_one(*requests[0]), *(Overloaded("busy") for _ in requests[1:])]

    client = SimpleNamespace(ask=run_one, ask_many=run_only_the_first)
    assert asyncio.run(ask_patiently(client, "ANN", ["a", "b", "c"])) == ["A", "B", "C"]
