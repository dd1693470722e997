"""The replicas of a cluster stay linked, and messages arrive in order
(runtime/gateway/peers/links.py).

Failed links are replaced, a slow peer does not delay the others, and queued messages use bounded
memory. The sockets are real, and the clock is simulated.
"""

import itertools
import random
import socket
import threading

import attrs
import pytest
from harnesses.peer_nodes import MS, LinkedNodes, cluster

from leftfold.actors.protocol.rules import NEWEST
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.gateway.listeners import listen
from leftfold.runtime.gateway.peers.handshake import BULK_LINK
from leftfold.runtime.gateway.peers.links import OTHER_USER
from leftfold.runtime.protocol import slots
from leftfold.runtime.replica.config import PeerLimits


def test_three_replicas_are_all_linked_and_messages_pass_both_ways() -> None:
    with cluster((1, 2, 3)) as running:
        nodes = running.start_all()
        running.until(running.linked, "all are linked")
        for node in nodes:
            for other in nodes:
                if node is not other:
                    for _ in range(10):
                        node.send(other.replica)
                        node.send(other.replica, 500, bulk=True)

        running.until(
            lambda: all(node.has_seen(20, bulk=bulk) for node in nodes for bulk in (False, True)),
            "20 messages of each kind reach every replica",
        )
        for node in nodes:
            for bulk in (False, True):
                assert len(node.seen[bulk]) == 20
                for source in {1, 2, 3} - {node.replica}:
                    serials = [serial for sender, serial in node.seen[bulk] if sender == source]
                    assert serials == sorted(serials) and len(serials) == 10
        assert all(not node.logged for node in nodes)


def test_consensus_is_notified_when_links_go_up_and_down() -> None:
    with cluster() as running:
        one, two = running.start_all()
        running.until(running.linked, "linked")
        running.step()
        address = running.addresses[2]
        assert one.reported_links() == [
            (slots.LINK_UP, 2, f"{address}/clients", address, f"rules {NEWEST}\nbuild 1")
        ]

        running.kill(2)
        running.until(lambda: not one.peers.is_linked(2), "the lost link is detected")
        running.step()
        assert one.reported_links() == [(slots.LINK_DOWN, 2, f"{address}/clients", "", "")]
        assert two.logged == []


def test_consensus_is_notified_of_a_link_as_soon_as_its_ring_has_room() -> None:
    with cluster(capacity=1 << 12) as running:
        one, _ = running.start_all()
        while one.peers.receive.write(slots.HEADER.pack(8, slots.RAFT_MESSAGE, 0) + bytes(0)):
            pass
        running.until(running.linked, "linked")
        running.run(5)
        one.receive.release(len(one.receive.peek()))
        running.step()

        assert [tag for tag, *_ in one.reported_links()] == [slots.LINK_UP]


def test_both_sockets_of_a_link_are_bound_to_the_replicas_own_addresses() -> None:
    with cluster((1, 2)) as running:
        one, two = running.start_all()
        running.until(running.linked, "linked")

        for link in two.peers._links:
            assert link.sock.getsockname()[0] == "127.0.0.3"
            assert link.sock.getpeername()[0] == "127.0.0.2"
        assert {link.where for link in one.peers._links} == {"127.0.0.3"}


def test_a_killed_replica_is_linked_again_after_its_restart() -> None:
    with cluster((1, 2, 3)) as running:
        running.start_all()
        running.until(running.linked, "linked")
        for victim in (1, 2, 3):
            running.kill(victim)
            running.run(3000)
            assert running.linked()
            running.start(victim, instance=victim * 1000 + 1 + running.now_ns // MS)
            running.until(running.linked, f"replica {victim} is linked again")


def test_connection_attempts_back_off_to_a_limit_with_random_delays() -> None:
    with cluster((1, 2)) as running:
        running.listeners[1].close()
        two = running.start(2)
        attempts: list[int] = []
        dial = type(two.peers)._dial

        def spy(peers: object, replica: int, kind: int) -> None:
            if kind == BULK_LINK:
                attempts.append(running.now_ns)
            dial(two.peers, replica, kind)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(type(two.peers), "_dial", spy)
            running.run(20_000)

        pauses = [(b - a) / MS for a, b in itertools.pairwise(attempts)]
        assert 80 <= len(attempts) <= 160
        assert pauses[0] < 60 and max(pauses) <= 260 and min(pauses[6:]) >= 124
        assert len({round(pause) for pause in pauses[6:]}) > 5
        assert two.logged == [
            f"Replica 1 at {running.addresses[1]}: it cannot be reached (Connection refused)."
        ]


def test_a_link_failure_and_its_recovery_are_each_reported_once() -> None:
    with cluster((1, 2)) as running:
        running.listeners[1].close()
        two = running.start(2)
        running.run(5000)
        assert len(two.logged) == 1
        running.start(1)
        running.until(running.linked, "linked")

        assert two.logged[1:] == [f"Replica 1 at {running.addresses[1]} is linked."]


def test_a_replica_that_never_calls_is_reported_once() -> None:
    with cluster((1, 2)) as running:
        one = running.start(1)
        running.until(lambda: one.logged, "it is reported missing", ms=50)
        running.until(lambda: running.now_ns > 60_000_000_000, "a minute passes", ms=50)

        assert one.logged == [
            f"Replica 2 at {running.addresses[2]} is missing: it has not connected."
        ]


def test_an_address_that_accepts_connections_and_never_answers_is_reported() -> None:
    with cluster((1, 2)) as running:
        two = running.start(2)  # The kernel accepts calls to replica 1, but nothing answers them.
        running.until(lambda: two.logged, "it is reported")
        running.run(10_000)

        assert two.logged == [f"Replica 1 at {running.addresses[1]}: it does not answer."]
        assert len(two.peers._links) <= 2


def test_a_paused_replica_is_disconnected_and_linked_again_when_it_resumes() -> None:
    with cluster((1, 2)) as running:
        one, two = running.start_all()
        running.until(running.linked, "linked")
        paused = running.nodes.pop(1)
        running.until(lambda: not two.peers.is_linked(1), "the silence is noticed")
        assert two.logged == [f"Replica 1 at {running.addresses[1]}: it has stopped responding."]
        running.nodes[1] = paused
        running.until(running.linked, "linked again")
        assert one.peers.is_linked(2)


def test_a_resumed_gateway_reads_its_sockets_before_it_closes_silent_links() -> None:
    with cluster((1, 2)) as running:
        one, two = running.start_all()
        running.until(running.linked, "linked")
        links = [*one.peers._links]
        two.send(1)
        two.step(running.now_ns)
        two.send(1, 100, bulk=True)
        two.step(running.now_ns)
        # Both were paused, and replica 2's messages are waiting in replica 1's sockets.
        running.now_ns += 10_000 * MS
        one.step(running.now_ns)

        assert one.peers._links == links


def test_a_link_without_raft_messages_stays_open() -> None:
    with cluster((1, 2)) as running:
        one, _ = running.start_all()
        running.until(running.linked, "linked")
        links = [*one.peers._links]
        running.run(10_000)

        assert one.peers._links == links


def test_links_start_once_the_build_is_known_and_follow_the_membership() -> None:
    with cluster((1, 2, 3)) as running:
        nodes = running.start_all(build="", addresses={})
        running.run(500)
        assert not any(node.peers._links for node in nodes)
        for node in nodes:
            node.peers.change(slots.Peers("b", addresses=running.addresses))
        running.until(running.linked, "linked")

        members = {replica: running.addresses[replica] for replica in (1, 2)}
        for node in nodes[:2]:
            node.peers.change(slots.Peers("b", addresses=members))
        running.nodes[3].peers.change(slots.Peers("b", addresses={}))
        running.until(lambda: not nodes[2].peers._links, "replica 3 is unlinked")
        running.run(1000)
        assert running.linked(1, 2)
        assert not nodes[0].peers.is_linked(3)


def test_a_caller_that_is_not_yet_known_as_a_member_is_linked() -> None:
    """A new leader may call a replica whose membership is stale, and needs its replies."""
    with cluster((1, 2)) as running:
        one = running.start(1, addresses={})
        two = running.start(2)
        running.until(running.linked, "linked")
        two.send(1)
        one.send(2)
        running.until(lambda: one.received() and two.received(), "both arrive")


def test_a_member_with_a_new_address_is_called_there() -> None:
    with cluster((1, 2, 9)) as running:
        two = running.start(2, addresses={1: running.addresses[9]})
        running.run(100)
        one = running.start(1)
        two.peers.change(slots.Peers("build 1", addresses={1: running.addresses[1]}))
        running.until(lambda: running.linked(1, 2), "linked")
        assert one.logged == []


def test_a_member_is_also_called_where_the_operator_expects_it() -> None:
    with cluster((1, 2, 9)) as running:
        running.listeners[9].close()
        running.start(1, addresses={2: running.addresses[9]})
        two = running.start(2, addresses={1: running.addresses[9]})
        two.peers.hints[1] = running.addresses[1]
        running.until(lambda: running.linked(1, 2), "linked")


def test_a_replicas_host_name_is_resolved_on_every_connection() -> None:
    """The other replicas are served while the name server hangs. Later the host changes its address
    but keeps its name."""
    with cluster((1, 2, 3, 9)) as running:
        ports = {id: address.partition(":")[2] for id, address in running.addresses.items()}
        named = {**running.addresses, 1: f"bank-1.internal:{ports[1]}"}
        del named[9]
        known: dict[str, tuple[str, ...]] = {}
        answering = threading.Event()

        def find(host: str) -> tuple[str, ...]:
            answering.wait(10)
            if host not in known:
                raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
            return known[host]

        earlier = set(threading.enumerate())

        def until(condition, what):
            """Lookups run in real threads, so the simulated clock must wait for them."""

            def after_lookups():
                for thread in set(threading.enumerate()) - earlier:
                    thread.join(10)
                return condition()

            running.until(after_lookups, what)

        one = running.start(1, addresses=named)
        one.peers.own = attrs.evolve(one.peers.own, address=named[1])
        two, three = (running.start(id, addresses=named) for id in (2, 3))
        two.peers.names.find = three.peers.names.find = find
        running.until(lambda: running.linked(2, 3), "the others are linked meanwhile")
        answering.set()
        until(lambda: two.logged, "the name is unknown")
        assert two.logged == [
            "Replica 1: the name bank-1.internal cannot be resolved (Name or service not known)."
        ]
        known["bank-1.internal"] = ("127.0.0.77", "127.0.0.2")  # Nothing listens on the first.
        until(running.linked, "linked")

        running.kill(1)
        running.held[9].close()
        running.listeners[9].close()
        known["bank-1.internal"] = ("127.0.0.10",)
        running.listeners[1] = listen("127.0.0.10", int(ports[1]))
        restarted = running.start(1, addresses=named, instance=5)
        restarted.peers.own = attrs.evolve(restarted.peers.own, address=named[1])
        until(running.linked, "linked at the new address")


@pytest.mark.parametrize(
    "address",
    ["box", "a b:7700", "10.0.0.300:7700", "127.0.0.1", "127.0.0.1:x", "127.0.0.1:70000", ":1", ""],
)
def test_a_peer_without_a_valid_address_is_reported_to_the_operator(address: str) -> None:
    with (
        cluster((1,)) as running,
        pytest.raises(OperatorError, match="is not a valid replica address"),
    ):
        running.start(1, addresses={2: address})


# Full rings and queues


def test_messages_are_dropped_when_the_receive_ring_is_full_and_the_link_stays() -> None:
    with cluster((1, 2), capacity=1 << 13) as running:
        one, two = running.start_all()
        running.until(running.linked, "linked")
        for _ in range(40):
            for _ in range(5):
                two.send(1, 700)
            running.step()
        assert one.peers.counts()["peer_dropped_in"] > 50
        assert running.linked() and one.peers.waiting_bytes() < 1 << 13
        received = one.received()
        assert received and [serial for _, serial in received] == sorted(
            {serial for _, serial in received}
        )
        last = two.send(1)
        running.until(lambda: (2, last) in one.received(), "a later one arrives")


def test_bulk_data_waits_for_room_in_its_ring_without_delaying_messages() -> None:
    with cluster((1, 2), capacity=1 << 13) as running:
        one, two = running.start_all()
        running.until(running.linked, "linked")
        sent: list[int] = []
        for _ in range(2000):
            if two.bulk_send.free() > 4096:
                sent.append(two.send(1, 900, bulk=True))
            running.step()
        assert one.peers.counts()["bulk_pauses"] >= 1
        assert one.peers.waiting_bytes() < 1 << 13
        before = len(sent)

        beat = two.send(1)
        running.until(lambda: (2, beat) in one.received(), "a heartbeat overtakes the bulk data")
        running.until(
            lambda: one.has_seen(before - two.peers.dropped_out, bulk=True),
            "everything that the sender did not drop arrives",
        )
        received = [serial for _, serial in one.seen[True]]
        assert received == sorted(set(received)) and len(received) > 1000
        assert len(received) + two.peers.dropped_out == before
        assert running.linked()


@pytest.mark.long
def test_a_peer_that_does_not_read_uses_bounded_memory_and_delays_no_other_peer() -> None:
    limits = PeerLimits(queued_bytes_max=1 << 17)
    with cluster((1, 2, 3), limits=limits) as running:
        _, two, three = running.start_all()
        running.until(running.linked, "linked")
        stalled = running.nodes.pop(1)
        for _ in range(1500):  # Shorter than the silence timeout.
            three.send(1, 8000)
            three.send(2)
            running.step()
            two.received()
            assert three.peers.waiting_bytes() <= 3 * (1 << 17) + (1 << 19)
        assert three.peers.dropped_out > 0
        running.until(lambda: two.has_seen(1500), "all messages arrive", ms=0)
        assert three.peers.is_linked(1)
        running.nodes[1] = stalled


def test_messages_to_replicas_without_a_link_are_dropped() -> None:
    with cluster((1, 2)) as running:
        one = running.start(1)
        one.send(2)
        one.send(7)
        one.send(2, 10, bulk=True)
        running.step()

        assert one.peers.dropped_out == 3


def test_the_largest_message_that_fits_a_ring_is_delivered() -> None:
    with cluster((1, 2), capacity=1 << 16) as running:
        one, two = running.start_all()
        running.until(running.linked, "linked")
        body = (1 << 13) - 128
        for bulk in (False, True):
            serial = two.send(1, body, bulk=bulk)
            running.until(lambda at=(2, serial), b=bulk: at in one.received(bulk=b), "it arrives")


def test_messages_of_random_sizes_arrive_in_order() -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    with cluster((1, 2), capacity=1 << 15) as running:
        one, two = running.start_all()
        running.until(running.linked, "linked")
        sent: dict[bool, list[tuple[int, int]]] = {False: [], True: []}
        for _ in range(1000):
            for _ in range(rng.randrange(4)):
                bulk = rng.random() < 0.5
                sent[bulk].append((2, two.send(1, rng.randrange(3000), bulk=bulk)))
            running.step()
            for bulk in (False, True):
                one.received(bulk=bulk)
        running.until(
            lambda: all(one.has_seen(len(sent[bulk]), bulk=bulk) for bulk in (False, True)),
            "everything arrives",
        )
        assert one.seen == sent


def test_the_test_cluster_closes_all_its_sockets() -> None:
    """A closed node leaves no descriptor open."""
    running = LinkedNodes((1, 2))
    nodes = running.start_all()
    running.until(running.linked, "linked")
    running.close()
    assert all(node.peers.listener.fileno() < 0 and not node.peers._links for node in nodes)


@pytest.mark.parametrize("has_given_up", [False, True])
def test_only_an_untrusted_peer_that_still_waits_is_reported(has_given_up: bool) -> None:
    with cluster() as running:
        node = running.start(1)
        refused = []
        node.peers.trusts = refused.append  # It returns None, and so trusts nobody.
        with socket.create_connection(node.peers.listener.getsockname()) as peer:
            if has_given_up:
                peer.close()
            running.until(lambda: refused, "the connection is refused")

        assert any(OTHER_USER in line for line in node.logged) != has_given_up
