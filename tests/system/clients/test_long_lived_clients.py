"""Both clients outlast a quiet night, a cluster that is down at their start, and a restore."""

import asyncio
import contextlib
import time
from types import SimpleNamespace

import pytest
from harnesses.either_client import EitherClient
from harnesses.scripted_replicas import WINDOW, ScriptedCluster
from processes.cluster_load import cells

from leftfold import BlockingClient, Client, Disconnected, EventsLost, SessionExpired, Unknown
from leftfold.actors.ledger import BalanceOf, Deposit, app
from leftfold.actors.protocol.slot_layout import REPLY, SlotType, Status
from leftfold.runtime.client import cluster_client
from leftfold.runtime.protocol.client_frames import open_session
from leftfold.runtime.protocol.restore_point import restored_cluster_id

DEPOSIT = "bank", Deposit("alice", 1)
either = pytest.mark.parametrize("kind", ["asyncio", "blocking"])


@pytest.fixture
def cluster():
    with ScriptedCluster(app, 1) as cluster:
        yield cluster


@pytest.fixture
def sleep_a_night(monkeypatch):
    """Moves only the wall clock, as a suspended machine would."""
    offsets_s = []
    clock = SimpleNamespace(monotonic=time.monotonic, time=lambda: time.time() + sum(offsets_s))
    monkeypatch.setattr(cluster_client, "time", clock)
    return lambda: offsets_s.append(8 * 3600)


def forget(cluster, client):
    cluster.do(lambda: cluster.fold.machine.state.sessions.close(client.session_id))


def restore(cluster, index=3):
    cluster.leader.cluster_id = restored_cluster_id(cluster.leader.cluster_id, index)
    cluster.leader.hang_up()


@either
@pytest.mark.parametrize("is_connection_dead", [False, True])
def test_each_morning_a_client_goes_on_for_its_caller(
    cluster, kind, sleep_a_night, is_connection_dead
):
    with EitherClient(kind, cluster.text, caller="ann") as client:
        for day in range(4):
            assert client.ask_many(2 * WINDOW)[-1] == (day + 1) * 2 * WINDOW
            assert open_session(client.client.session_id, b"ann") in cluster.leader.asked
            forget(cluster, client.client)
            sleep_a_night()
            if is_connection_dead:
                cluster.leader.hang_up()


@either
def test_an_expired_session_still_cannot_be_resumed(cluster, kind):
    with EitherClient(kind, cluster.text) as client:
        old = client.client.session_id
        forget(cluster, client.client)
        assert client.ask(1) == 1 and client.client.session_id != old
    with pytest.raises(SessionExpired):
        EitherClient(kind, cluster.text, session=old)


@either
def test_unknown_commands_of_two_sessions_are_not_confused(cluster, kind, sleep_a_night):
    def unknown_of(cents):
        cluster.leader.handles_requests = False
        with pytest.raises(Unknown) as raised:
            client.ask(cents, deadline_s=0.05)
        return raised.value

    def recover():
        cluster.leader.handles_requests = True
        cluster.leader.hang_up()

    with EitherClient(kind, cluster.text) as client:
        client.ask(1)
        old = unknown_of(10)
        forget(cluster, client.client)
        sleep_a_night()
        recover()
        assert client.ask(100) == 101
        new = unknown_of(1000)
        recover()

        assert old.request == new.request
        with pytest.raises(ValueError, match="pass the Unknown"):
            client.call("resolve", new.request)
        with pytest.raises(SessionExpired):
            client.call("resolve", old)
        assert client.call("resolve", new).cents == 1101


def test_an_unknown_of_a_later_session_is_not_looked_up_in_the_resumed_one(cluster):
    with BlockingClient.connect(cluster.text, keep=True) as first:
        saved = first.session_id
    with BlockingClient.connect(cluster.text, session=saved) as client:
        forget(cluster, client)
        client.ask(*DEPOSIT)
        cluster.leader.handles_requests = False
        with pytest.raises(Unknown) as raised:
            client.ask(*DEPOSIT, deadline_s=0.05)
        cluster.leader.handles_requests = True
        cluster.leader.hang_up()

        assert client.resolve(raised.value, *DEPOSIT).cents == 2
        with pytest.raises(ValueError, match="not among"):
            client.resolve(raised.value, *DEPOSIT)


@either
def test_resolve_may_be_the_first_use_of_a_resumed_session(cluster, kind):
    async def resolve(client, request, **options):
        outcome = client.resolve(request, *DEPOSIT, **options)
        return await outcome if kind == "asyncio" else outcome

    async def run(client):
        cluster.leader.handles_requests = False
        with pytest.raises(Unknown) as raised:
            await resolve(client, 1, deadline_s=0.05)
        cluster.leader.handles_requests = True
        cluster.leader.hang_up()
        assert (await resolve(client, raised.value)).cents == 1
        assert (await resolve(client, 2)).cents == 2
        await client.aclose() if kind == "asyncio" else client.close()

    with BlockingClient.connect(cluster.text, keep=True) as first:
        first.ask(*DEPOSIT)
    connect = Client.connect if kind == "asyncio" else BlockingClient.connect
    asyncio.run(run(connect(cluster.text, session=first.session_id)))


def test_ask_many_sends_nothing_after_a_command_in_doubt(cluster):
    def lose_the_third_reply(slot):
        replies.append(slot)
        if len(replies) != 3:
            return [slot]
        cluster.fold.machine.state.sessions.close(client.session_id)
        cluster.leader.cut_after = 0
        return [slot]

    replies = []
    with BlockingClient.connect(cluster.text) as client:
        client.ask(*DEPOSIT)
        cluster.leader.rewrite = lose_the_third_reply
        outcomes = client.ask_many([DEPOSIT] * 10 * WINDOW)

        assert [outcome.cents for outcome in outcomes[:2]] == [2, 3]
        assert {type(outcome) for outcome in outcomes[2:]} == {SessionExpired}
        assert client.ask(*DEPOSIT).cents == 5


def test_the_asyncio_client_connects_on_first_use(cluster):
    async def run():
        cluster.leader.greets = False
        async with contextlib.aclosing(Client.connect(cluster.text, connect_s=0.2)) as client:
            with pytest.raises(Disconnected) as raised:
                await client.ask(*DEPOSIT, deadline_s=0.05)
            assert raised.value.may_retry
            cluster.leader.greets = True
            assert (await client.ask(*DEPOSIT)).cents == 1

    asyncio.run(run())


@either
def test_a_command_in_flight_at_a_restore_is_unknown_and_never_sent_again(cluster, kind):
    def restore_once(slot):
        cluster.leader.rewrite = lambda slot: [slot]
        cluster.leader.cluster_id = restored_cluster_id(cluster.leader.cluster_id, 3)
        cluster.leader.cut_after = 0
        return [slot]

    def note_blocking():
        balances.append(client.client.query("bank", BalanceOf("alice")).cents)

    async def note_async():
        balances.append((await client.client.query("bank", BalanceOf("alice"))).cents)

    balances, on_restore = [], note_async if kind == "asyncio" else note_blocking
    with EitherClient(kind, cluster.text, on_restore=on_restore) as client:
        client.ask(1)
        client.call("query", "bank", BalanceOf("alice"))
        cluster.leader.rewrite = restore_once
        with pytest.raises(Unknown, match="restored") as raised:
            client.ask(10)
        with pytest.raises(SessionExpired):
            client.call("resolve", raised.value)

        assert client.call("query", "bank", BalanceOf("alice")).cents == 11
        assert client.ask(100) == 111
        assert balances == [11] and client.client.cluster_id == cluster.leader.cluster_id


def test_an_answer_that_arrives_with_the_news_of_a_lost_log_is_returned(cluster):
    def answer_together(slot):
        if REPLY.unpack_from(slot)[1] == SlotType.ANSWER:
            held.append(slot)
        elif REPLY.unpack_from(slot)[1] == SlotType.REPLY:
            held.append(REPLY.pack(REPLY.size, *expired, 0, 0, Status.SESSION_EXPIRED, 0))
        if len(held) < 2:
            return []
        cluster.leader.rewrite = lambda slot: [slot]
        return [b"".join(sorted(held, key=lambda each: each[4] != SlotType.ANSWER))]

    async def run():
        async with Client.connect(cluster.text, on_restore=lambda: None, patience_s=60) as client:
            await client.ask(*DEPOSIT)
            await client.query("bank", BalanceOf("alice"))
            expired.extend([SlotType.REPLY, 0, client.session_id, 2])
            cluster.leader.rewrite = answer_together
            query = asyncio.create_task(client.query("bank", BalanceOf("alice")))
            with pytest.raises(Unknown, match="restored"):
                await client.ask("bank", Deposit("bob", 1))
            await asyncio.wait({query}, timeout=10)
            assert query.result().cents == 1

    held, expired = [], []
    asyncio.run(run())


def test_a_client_waits_out_a_cluster_that_is_no_restored_one(cluster):
    restores, own = [], cluster.leader.cluster_id
    with BlockingClient.connect(cluster.text, on_restore=lambda: restores.append(1)) as client:
        client.ask(*DEPOSIT)
        cluster.leader.cluster_id = bytes(reversed(own))
        cluster.leader.hang_up()
        with pytest.raises(TimeoutError):
            client.query("bank", BalanceOf("alice"), deadline_s=0.2)
        assert not restores

        cluster.leader.cluster_id = restored_cluster_id(own, 3)
        with pytest.raises(Disconnected, match="restored"):
            client.query("bank", BalanceOf("alice"))
        assert client.query("bank", BalanceOf("alice")).cents == 1
        assert restores == [1]


@pytest.mark.parametrize("shared_index", [2, 1000])
def test_a_subscription_reports_a_restore_as_a_gap_from_where_the_logs_part(shared_index):
    with (
        ScriptedCluster(cells.app, 1) as cluster,
        BlockingClient.connect(cluster.text, on_restore=lambda: None) as client,
    ):
        events = client.events(actor=cells.Cell, after=None)
        for value in range(5):
            client.ask("a", cells.Write(value))
            last = next(events).position
        restore(cluster, shared_index)
        with pytest.raises(EventsLost, match="restored") as raised:
            next(events)

        assert raised.value.floor[0] == min(shared_index, last[0])
        client.ask("a", cells.Write(5))
        resumed = client.events(actor=cells.Cell, after=raised.value.floor)
        assert next(resumed).position > raised.value.floor
