"""A client with several addresses finds the leader and keeps its exactly-once guarantee, however
individual replicas misbehave.

The replicas are simulated (scripted_replicas.py): they close connections, give wrong hints, repeat
answers or stop answering.
"""

import asyncio
import random
import socket
import struct
import threading
import time
from collections.abc import Iterator

import pytest
from harnesses.either_client import PATIENCE_S, EitherClient
from harnesses.scripted_replicas import ScriptedCluster, frame
from harnesses.socketless_connections import CLUSTER
from patience import assert_times_out, events_until_silence
from processes.cluster_load import cells

from leftfold.actors.ledger import BalanceOf, Deposit, app
from leftfold.actors.limits import Limits
from leftfold.runtime.client.asyncio_client import Client
from leftfold.runtime.client.blocking_client import BlockingClient
from leftfold.runtime.client.errors import (
    Disconnected,
    DiskFull,
    EventsLost,
    NotApplied,
    SessionExpired,
    Unknown,
    WrongCluster,
)
from leftfold.runtime.client.reconnecting.liveness import PING_S, SILENCE_S, Liveness
from leftfold.runtime.client.reconnecting.reconnect import COLD_S, PAUSE_S, Addresses, parse
from leftfold.runtime.client.transport.turns import HOLD_S
from leftfold.runtime.errors import OperatorError

OTHER_CLUSTER = bytes(reversed(CLUSTER))


@pytest.fixture(params=["asyncio", "blocking"])
def kind(request: pytest.FixtureRequest) -> str:
    kind: str = request.param
    return kind


@pytest.fixture
def cluster() -> Iterator[ScriptedCluster]:
    with ScriptedCluster(app, 3) as cluster:
        yield cluster


def test_the_leader_is_found_from_any_address(cluster: ScriptedCluster, kind: str) -> None:
    cluster.leader = cluster.replicas[2]
    with EitherClient(kind, cluster.text) as client:
        assert client.ask(5) == 5
        assert client.call("query", "bank", BalanceOf("alice")).cents == 5

    assert len(cluster.replicas[2].asked) > len(cluster.replicas[1].asked)


def test_one_address_is_enough_if_it_redirects_to_the_leader(
    cluster: ScriptedCluster, kind: str
) -> None:
    cluster.leader = cluster.replicas[1]
    with EitherClient(kind, cluster.replicas[0].text) as client:
        assert client.ask(5) == 5
        cluster.close(1)
        cluster.leader = cluster.replicas[0]
        assert client.ask(1) == 6


def test_a_pipeline_follows_the_leader_from_replica_to_replica(
    cluster: ScriptedCluster, kind: str
) -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    done = threading.Event()
    moves = 0

    def move() -> None:
        nonlocal moves
        while not done.wait(0.01):
            old, new = cluster.leader, rng.choice(cluster.replicas)
            cluster.leader = None if rng.random() < 0.3 else new
            if old is not None and rng.random() < 0.5:
                old.cut_after = rng.randrange(1, 3000)
            if old is not None and rng.random() < 0.3:
                old.hang_up()
            moves += 1
        cluster.leader = cluster.replicas[0]

    mover = threading.Thread(target=move, daemon=True)
    mover.start()
    try:
        with EitherClient(kind, cluster.text) as client:
            balances: list[int] = []
            while moves < 30 or len(balances) < 600:
                balances += client.ask_many(100)
    finally:
        done.set()
        mover.join()

    assert balances == list(range(1, len(balances) + 1))


def test_a_connection_cut_mid_frame_loses_nothing(cluster: ScriptedCluster, kind: str) -> None:
    leader = cluster.replicas[0]
    with EitherClient(kind, cluster.text) as client:
        for count in range(1, 120, 7):
            leader.cut_after = count
            client.ask(1)
        assert client.ask(1) == len(range(1, 120, 7)) + 1
    assert leader.accepted > 3


@pytest.mark.campaign
@pytest.mark.later_cases_long
def test_circular_hints_are_followed_with_backoff_until_a_replica_leads(
    cluster: ScriptedCluster, kind: str
) -> None:
    with EitherClient(kind, cluster.text) as client:
        first, second, third = cluster.replicas
        for replica, successor in ((first, second), (second, third), (third, first)):
            replica.refuses = (1, successor.text)
        before = sum(replica.accepted for replica in cluster.replicas)
        started = time.monotonic()
        with pytest.raises(Unknown) as unknown:
            client.ask(5, deadline_s=0.5)
        tries, message = 0, str(unknown.value)
        while tries <= 3 or "not the leader" not in message:  # Early tries may time out first.
            with pytest.raises(Unknown) as again:
                client.call("resolve", unknown.value, deadline_s=0.5)
            message = str(again.value)
            tries = sum(replica.accepted for replica in cluster.replicas) - before
        assert "which is busy or absent" in message
        rounds = 2 + (time.monotonic() - started) / (PAUSE_S[0] / 2)
        second.refuses = None
        cluster.leader = second
        assert client.call("resolve", unknown.value).cents == 5
        assert client.ask(1) == 6

    # Each round tries three addresses, and rounds are at least PAUSE_S / 2 apart. Each request
    # starts a new round.
    assert tries < 3 * rounds


@pytest.mark.campaign
@pytest.mark.later_cases_long
def test_a_hinted_address_that_never_answers_is_abandoned(
    cluster: ScriptedCluster, kind: str
) -> None:
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        silent.listen(0)
        hint = f"127.0.0.1:{silent.getsockname()[1]}"
        with EitherClient(kind, cluster.text) as client:
            for replica in cluster.replicas:
                replica.refuses = (1, hint)
            threading.Timer(0.3, lambda: setattr(cluster.replicas[1], "refuses", None)).start()
            cluster.leader = cluster.replicas[1]
            assert client.ask(5) == 5


def test_a_hint_that_is_not_a_valid_address_is_ignored(cluster: ScriptedCluster, kind: str) -> None:
    cluster.replicas[0].refuses = (1, "somewhere else")
    cluster.leader = cluster.replicas[1]
    with EitherClient(kind, cluster.text) as client:
        assert client.ask(5) == 5


def test_repeated_answers_are_ignored(cluster: ScriptedCluster, kind: str) -> None:
    cluster.replicas[0].rewrite = lambda slot: [slot, slot]
    with EitherClient(kind, cluster.text) as client:
        assert client.ask_many(200) == list(range(1, 201))


def test_reordered_answers_are_matched_to_their_requests(
    cluster: ScriptedCluster, kind: str
) -> None:
    """Each group of three replies is sent in reverse order."""
    held: list[bytes] = []

    def twist(slot: bytes) -> list[bytes]:
        if struct.unpack_from("<H", slot, 4)[0] != 17 or not struct.unpack_from("<Q", slot, 24)[0]:
            return [slot]
        held.append(slot)
        if len(held) < 3:
            return []
        out = held[::-1]
        held.clear()
        return out

    cluster.replicas[0].rewrite = twist
    with EitherClient(kind, cluster.text) as client:
        assert client.ask_many(60) == list(range(1, 61))


@pytest.mark.campaign
@pytest.mark.later_cases_long
def test_a_client_leaves_a_leader_that_stopped_answering(
    cluster: ScriptedCluster, kind: str
) -> None:
    first, second, _ = cluster.replicas
    with EitherClient(kind, cluster.text) as client:
        assert client.ask(1) == 1
        first.answers = False
        cluster.leader = second
        assert client.ask(10) == 11
        first.answers = True
        cluster.leader = first
        assert client.ask(100) == 111


def test_a_client_leaves_a_leader_that_answers_only_pings(
    cluster: ScriptedCluster, kind: str
) -> None:
    """Such a leader may have lost its quorum, and cannot tell its clients."""
    first, second, _ = cluster.replicas
    with EitherClient(kind, cluster.text) as client:
        assert client.ask(1) == 1
        first.handles_requests = False
        cluster.leader = second
        assert client.ask(10) == 11


def test_an_unknown_outcome_is_resolved_by_another_replica(
    cluster: ScriptedCluster, kind: str
) -> None:
    first, second, _ = cluster.replicas
    with EitherClient(kind, cluster.text) as client:
        assert client.ask(1) == 1
        # The command is applied, but the client gets no answer.
        first.rewrite = lambda slot: []
        with pytest.raises(Unknown) as unknown:
            client.ask(10, deadline_s=0.05)
        with pytest.raises(Unknown):
            client.call("resolve", unknown.value, deadline_s=0.05)
        cluster.leader = second
        assert client.call("resolve", unknown.value).cents == 11
        with pytest.raises(ValueError, match="not among this client's requests"):
            client.call("resolve", unknown.value)
        assert client.ask(100) == 111


def test_the_answer_to_a_timed_out_command_is_returned_by_resolve(
    cluster: ScriptedCluster, kind: str
) -> None:
    leader = cluster.replicas[0]
    with EitherClient(kind, leader.text) as client:
        leader.handles_requests = False
        with pytest.raises(Unknown) as unknown:
            client.ask(10, deadline_s=0.05)
        leader.handles_requests = True
        leader.hang_up()
        assert client.ask(1) == 11
        assert client.call("resolve", unknown.value.request).cents == 10


def test_a_client_ignores_an_address_of_another_cluster_and_uses_the_others(
    cluster: ScriptedCluster, kind: str
) -> None:
    stranger = cluster.replicas[1]
    stranger.cluster_id = OTHER_CLUSTER
    with EitherClient(kind, cluster.text) as client:
        assert client.ask(1) == 1
        assert client.client.cluster_id == CLUSTER
        cluster.close(0)
        cluster.leader = cluster.replicas[2]
        assert client.ask(1) == 2
        assert stranger.accepted >= 1 and not stranger.asked
        cluster.replicas[2].hang_up()
        accepted = stranger.accepted
        assert client.ask(1) == 3
        assert stranger.accepted == accepted, "the address was tried again"


def test_a_client_that_finds_only_another_cluster_raises_an_error(
    cluster: ScriptedCluster, kind: str
) -> None:
    with pytest.raises(WrongCluster, match="belongs to another cluster"):
        EitherClient(kind, cluster.text, cluster=OTHER_CLUSTER)


def test_a_gateway_whose_welcome_names_another_cluster_is_not_used(
    cluster: ScriptedCluster, kind: str
) -> None:
    """It accepts every HELLO, but its WELCOME names another cluster."""
    content = struct.pack("<16sIIQ", OTHER_CLUSTER, 65536, 64, 1)
    cluster.replicas[0].rewrite = lambda slot: (
        [frame(16, 1, content)] if slot[4] in (16, 23) else [slot]
    )
    cluster.leader = cluster.replicas[1]
    with EitherClient(kind, cluster.text, cluster=CLUSTER) as client:
        assert client.ask(1) == 1
    assert not cluster.replicas[0].asked


@pytest.mark.campaign
@pytest.mark.later_cases_long
def test_a_slow_replica_is_waited_for_only_if_there_is_no_other(kind: str) -> None:
    cluster = ScriptedCluster(app, 2)
    cluster.slow = (cluster.replicas[0],)
    cluster.leader = cluster.replicas[1]
    with cluster:
        with EitherClient(kind, cluster.text) as client:
            assert client.ask(1) == 1
        cluster.leader = cluster.replicas[0]
        opening = threading.Timer(0.2, lambda: cluster.serve(0))
        opening.start()
        with EitherClient(kind, cluster.replicas[0].text) as client:
            assert client.ask(1) == 2
        opening.join()


def test_a_client_retries_while_replicas_are_not_ready_or_are_stopping(
    cluster: ScriptedCluster, kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second, _ = cluster.replicas
    with EitherClient(kind, first.text) as alone:
        assert alone.ask(1) == 1
        first.refuses = (2, "an election is under way")
        with pytest.raises(Unknown) as unknown:
            alone.ask(10, deadline_s=0.05)
        assert_times_out(
            lambda deadline_s: alone.call("resolve", unknown.value, deadline_s=deadline_s),
            Unknown,
            "an election is under way",
            lasting=monkeypatch,
        )
        first.refuses = None
        assert alone.ask(100) == 111
    with EitherClient(kind, cluster.text, patience_s=60.0) as client:
        for reason in (2, 4):
            first.refuses = (reason, "")
            cluster.leader = second
            before = client.ask(1)
            first.refuses, second.refuses = None, (reason, "")
            cluster.leader = first
            assert client.ask(1) == before + 1
            second.refuses = None


def test_a_full_disk_raises_its_own_error_and_uses_no_request_number(
    cluster: ScriptedCluster, kind: str
) -> None:
    leader = cluster.replicas[0]
    with EitherClient(kind, cluster.text) as client:
        assert client.ask_many(10) == list(range(1, 11))
        leader.refuses = (3, "no room: 3 MB are left on /data; free some space")
        with pytest.raises(DiskFull, match="no room: 3 MB"):
            client.ask(1)
        failed = client.ask_many(50)
        assert all(isinstance(error, DiskFull) for error in failed)
        assert client.client.last_request == 10
        leader.refuses = None
        assert client.ask_many(10) == list(range(11, 21))


def test_a_restarted_client_continues_its_session_and_resolves_its_requests(
    cluster: ScriptedCluster, kind: str
) -> None:
    leader = cluster.replicas[0]
    first = EitherClient(kind, cluster.text, keep=True)
    with first:
        assert [first.ask(n) for n in (1, 2)] == [1, 3]
        leader.handles_requests = False
        with pytest.raises(Unknown) as unknown:
            first.ask(10, deadline_s=0.05)
        unanswered = unknown.value.request
        leader.handles_requests = True
        leader.hang_up()
        assert first.call("resolve", unanswered).cents == 13
        session = first.client.session_id
    cluster.leader = cluster.replicas[1]
    with EitherClient(kind, cluster.text, session=session) as second:
        assert second.client.applied_before == 3
        assert second.call("resolve", 3, "bank", Deposit("alice", 10)).cents == 13
        assert second.call("resolve", 3, "bank", Deposit("alice", 10)).cents == 13
        with pytest.raises(NotApplied):
            second.call("resolve", 4)
        assert second.call("resolve", 4, "bank", Deposit("alice", 100)).cents == 113
        assert second.ask(1000) == 1113


def test_a_restarted_client_does_not_replace_an_expired_session(
    cluster: ScriptedCluster, kind: str
) -> None:
    with pytest.raises(SessionExpired):
        EitherClient(kind, cluster.text, session=bytes(range(1, 17)))
    assert len(cluster.fold.machine.state.sessions) == 0


def test_a_subscriber_that_changes_replicas_gets_each_event_once() -> None:
    async def run(cluster: ScriptedCluster) -> None:
        first, second, third = cluster.replicas
        async with (
            Client.connect(cluster.text, patience_s=PATIENCE_S) as watcher,
            Client.connect(cluster.text, patience_s=PATIENCE_S) as client,
        ):
            stream = watcher.subscribe(actor=cells.Cell)
            values: list[int] = []
            for cents in range(1, 61):
                await client.ask("a", cells.Write(cents))
                if cents % 2:
                    values.append((await anext(stream)).message.value)
                if cents % 10 == 0:
                    old = cluster.leader
                    cluster.leader = {first: second, second: third, third: first}[old or first]
                    (old or first).hang_up()
            while len(values) < 60:
                values.append((await anext(stream)).message.value)
            await stream.aclose()  # pyright: ignore[reportAttributeAccessIssue]
        assert values == list(range(1, 61))

    with ScriptedCluster(cells.app, 3) as cluster:
        asyncio.run(run(cluster))


@pytest.mark.long
def test_an_idle_subscriber_leaves_a_replica_that_stopped_answering() -> None:
    with ScriptedCluster(cells.app, 2) as cluster:
        first, second = cluster.replicas
        with (
            BlockingClient.connect(cluster.text, patience_s=PATIENCE_S) as watcher,
            BlockingClient.connect(second.text) as client,
        ):
            stream = watcher.events(actor=cells.Cell)
            client.ask("a", cells.Write(1))
            assert next(stream).message.value == 1
            first.answers = False
            cluster.leader = second
            client.ask("a", cells.Write(2))
            assert next(stream).message.value == 2


def test_a_blocking_subscriber_reconnects_after_a_backoff_of_any_length(monkeypatch) -> None:
    with (
        ScriptedCluster(cells.app, 1) as cluster,
        BlockingClient.connect(cluster.text) as watcher,
    ):
        stream = watcher.events(actor=cells.Cell, silence_s=30)
        monkeypatch.setattr(Addresses, "pause_s", lambda _: 2 * HOLD_S)
        watcher._addresses._attempts = 1  # As after a failed attempt.
        cluster.replicas[0].hang_up()
        with BlockingClient.connect(cluster.text) as client:
            client.ask("a", cells.Write(1))
        assert next(stream).message.value == 1


def test_a_subscriber_gets_an_error_for_events_that_are_no_longer_retained() -> None:
    with ScriptedCluster(cells.app, 2, Limits(session_window=64, events_kept_max=5)) as cluster:
        second = cluster.replicas[1]
        with (
            BlockingClient.connect(cluster.text, patience_s=PATIENCE_S) as watcher,
            BlockingClient.connect(second.text) as client,
        ):
            stream = watcher.events(actor=cells.Cell)
            client.ask("a", cells.Write(1))
            assert next(stream).message.value == 1
            cluster.leader = second
            for replica in cluster.replicas:
                replica.hang_up()
            client.ask_many(("a", cells.Write(1)) for _ in range(20))
            with pytest.raises(EventsLost) as lost:
                next(stream)
            events_until_silence(watcher, 5, actor=cells.Cell, after=lost.value.floor)


def test_if_no_address_answers_the_error_names_the_reason_for_each(kind: str) -> None:
    with socket.socket() as first, socket.socket() as second:
        for unused in (first, second):
            unused.bind(("127.0.0.1", 0))
        addresses = [unused.getsockname() for unused in (first, second)]
        assert_times_out(
            lambda connect_s: EitherClient(kind, addresses, connect_s=connect_s),
            Disconnected,
            *(
                f"127.0.0.1:{port}: connection refused: nothing listens there"
                for _, port in addresses
            ),
            "start the replica, or correct the address",
        )


def test_a_refused_connection_to_the_only_address_is_the_reason_in_the_error(kind: str) -> None:
    """This holds whether the deadline expires during a pause or during an attempt."""
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        assert_times_out(
            lambda connect_s: EitherClient(kind, [unused.getsockname()], connect_s=connect_s),
            Disconnected,
            "connection refused: nothing listens there",
        )


def test_a_client_connects_to_a_full_disk_and_only_its_commands_fail(
    cluster: ScriptedCluster, kind: str
) -> None:
    leader = cluster.replicas[0]
    leader.refuses = (3, "no room: 3 MB are left on /data; free some space")
    with EitherClient(kind, leader.text) as client:
        with pytest.raises(DiskFull, match="no room: 3 MB"):
            client.ask(1)
        leader.refuses = None
        assert client.ask(1) == 1


def test_a_refusal_at_the_first_connection_is_reported(cluster: ScriptedCluster, kind: str) -> None:
    leader = cluster.replicas[0]

    def connect(connect_s: float) -> None:
        EitherClient(kind, leader.text, connect_s=connect_s)

    leader.refuses = (2, "")
    assert_times_out(
        connect, Disconnected, f"No session .* {leader.text}: the replica is not ready"
    )


def test_addresses_are_parsed_in_all_their_forms() -> None:
    assert parse("127.0.0.1:1, [::1]:2,box:65535") == (("127.0.0.1", 1), ("::1", 2), ("box", 65535))
    assert parse(["a:1", ("b", 2), "a:1"]) == (("a", 1), ("b", 2))
    for wrong in ("", "127.0.0.1", "a:0", "a:65536", ":7", "a:b"):
        with pytest.raises(OperatorError, match="host:port"):
            parse(wrong)


def test_the_backoff_grows_after_each_round_of_addresses_up_to_a_limit() -> None:
    addresses = Addresses([("a", 1), ("b", 1)], random.Random(1))
    pauses: list[float] = []
    order: list[str] = []
    for _ in range(40):
        address, pause_s = addresses.next(0.0)
        order.append(address[0])
        pauses.append(pause_s)
        addresses.failed("no", 0.0)

    assert order == ["a", "b"] * 20
    assert pauses[:2] == [0.0, 0.0] and not any(pauses[1::2])
    assert all(PAUSE_S[0] / 2 <= pause <= PAUSE_S[1] for pause in pauses[2::2])
    assert max(pauses) > PAUSE_S[1] / 2 > pauses[2]
    addresses.served()
    addresses.failed("no", 0.0)
    assert addresses.next(0.0)[1] == 0.0


def test_an_address_that_timed_out_is_avoided_for_a_while_despite_hints() -> None:
    addresses = Addresses([("a", 1), ("b", 1), ("c", 1)])
    assert addresses.next(0.0)[0] == ("a", 1)
    addresses.failed("silent", 0.0, timed_out=True)
    assert addresses.next(0.1)[0] == ("b", 1)
    addresses.redirected("a:1")
    assert addresses.next(0.2)[0] == ("c", 1)
    addresses.redirected("a:1")
    assert addresses.next(0.3)[0] == ("b", 1)
    addresses.redirected("a:1")
    assert addresses.next(COLD_S[0] + 0.1)[0] == ("a", 1)


@pytest.mark.parametrize("leader", "abc")
def test_the_leader_is_avoided_only_briefly_after_all_replicas_were_silent(leader: str) -> None:
    addresses = Addresses([("a", 1), ("b", 1), ("c", 1)])
    for now_s in range(15):
        addresses.next(now_s)
        addresses.failed("silent", now_s + 1, timed_out=True)
    now_s = 15 + COLD_S[0]

    if addresses.next(now_s)[0] != (leader, 1):
        addresses.redirected(f"{leader}:1")
        assert addresses.next(now_s)[0] == (leader, 1)


def test_an_address_that_alone_times_out_is_avoided_for_ever_longer() -> None:
    addresses = Addresses([("a", 1), ("b", 1)])
    for now_s in 0, 10, 20:
        assert addresses.next(now_s)[0] == ("a", 1)
        addresses.failed("silent", now_s, timed_out=True)
        assert addresses.next(now_s)[0] == ("b", 1)
        addresses.redirected("a:1")

    assert addresses.next(20 + 3 * COLD_S[0])[0] == ("b", 1)


def test_an_address_from_a_hint_is_kept_only_after_it_has_answered() -> None:
    addresses = Addresses([("a", 1)])
    addresses.next(0.0)
    addresses.redirected("x:9")
    assert addresses.next(0.0)[0] == ("x", 9) and not addresses.several
    addresses.failed("refused", 0.0)
    assert addresses.next(0.0)[0] == ("a", 1)
    addresses.redirected("y:9")
    addresses.next(0.0)
    addresses.served()
    assert addresses.several


def test_a_connection_to_the_only_address_is_closed_only_after_a_long_silence() -> None:
    liveness = Liveness(1.0)
    liveness.began(0.0)
    assert liveness.check(PING_S - 1, waiting=False) == ("", False, 1.0)
    assert liveness.check(PING_S, waiting=False)[1]
    liveness.began(100.0)
    assert liveness.check(100.5, waiting=True) == ("", False, 0.5)
    assert liveness.check(101.0, waiting=True)[1], "a restarted machine answers with a reset"
    assert liveness.check(100.0 + SILENCE_S, waiting=True) == ("", False, 1.0)
    assert liveness.check(101.0 + SILENCE_S, waiting=True)[0] == "the gateway is silent"


def test_the_time_limit_for_a_stalled_connection_doubles_after_each_stall() -> None:
    liveness = Liveness(1.0, several=True)

    def stalls_at(begin_s: float) -> float:
        liveness.began(begin_s)
        now_s = begin_s
        while not liveness.check(now_s, waiting=True)[0]:
            now_s += 0.25
            liveness.heard(now_s)
        return now_s - begin_s

    assert [stalls_at(100.0), stalls_at(200.0), stalls_at(300.0)] == [2.0, 4.0, 8.0]
    liveness.answered()
    assert stalls_at(400.0) == 2.0
