"""The peer port links only replicas of the cluster, and refuses any other caller with a reason.

Invalid, repeated or truncated messages, or a flood of them, affect only the caller's own
connection.
"""

import random
import socket
import struct
from collections.abc import Iterator
from typing import Any

import attrs
import pytest
from harnesses.peer_nodes import (
    CLUSTER,
    MS,
    LinkedNodes,
    Node,
    answer,
    call,
    cluster,
    hello,
)

from leftfold.raft.messages import AppendEntries, Entry, Heartbeat
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.gateway.listeners import listen
from leftfold.runtime.gateway.peers.authorization import is_named
from leftfold.runtime.gateway.peers.handshake import (
    ALIVE_FRAME,
    BULK_LINK,
    ONLY_A_PROBE,
    REFUSED,
    refusal,
)
from leftfold.runtime.gateway.peers.links import UNGREETED_MAX
from leftfold.runtime.gateway.peers.receive import DROPPED_IN_A_ROW_MAX
from leftfold.runtime.protocol import slots
from leftfold.runtime.protocol.raft_messages import encode
from leftfold.runtime.replica.config import PeerLimits


@pytest.fixture
def running() -> Iterator[LinkedNodes]:
    """Replica 1 of a cluster with members 1 and 2. The test acts as every caller."""
    with cluster((1, 2)) as members:
        members.start(1)
        yield members


def refusals(data: bytes) -> list[str]:
    """The reasons in the REFUSED frames among these bytes."""
    return [
        bytes(slot[slots.HEADER_BYTES :]).decode()
        for kind, tag, slot in slots.slots_of(memoryview(data))
        if kind == slots.PEER and tag == REFUSED
    ]


def greeting(running: LinkedNodes, **overrides: Any) -> bytes:
    fields: dict[str, Any] = {"target": 1, **overrides}
    source = fields.pop("source", 2)
    address = fields.pop("address", running.addresses[2])
    return hello(source, address, **fields).encode()


def greeted(running: LinkedNodes, **overrides: Any) -> socket.socket:
    """Return a socket that is linked with replica 1 as replica 2."""
    caller = call(running.nodes[1], "127.0.0.3")
    caller.sendall(greeting(running, **overrides))
    assert answer(running, caller, until_end=False)
    return caller


@pytest.mark.parametrize(
    ("overrides", "expected"),
    [
        ({"cluster_id": bytes(16)}, "belongs to another cluster"),
        ({"source": 1}, "Two replicas have the id 1"),
        ({"target": 3}, "mistakes this replica, 1, for replica 3"),
        ({"build": "build 2"}, "runs build build 2 of the app, and this one build build 1"),
        ({"source": 2, "link": 9}, None),
        ({"version": 7}, None),
    ],
)
def test_a_refusal_is_reported_to_the_caller_and_to_the_operator(
    running: LinkedNodes, overrides: dict[str, Any], expected: str | None
) -> None:
    one = running.nodes[1]
    for _ in range(3):
        with call(one) as caller:
            caller.sendall(greeting(running, **overrides))
            data = answer(running, caller)
        reasons = refusals(data)
        assert len(reasons) == 1 and (expected or "Disconnected: it ") in reasons[0]

    assert len(one.logged) == 1
    assert expected is None or one.logged == reasons
    assert one.peers.counts()["peer_refused"] == 3
    running.until(lambda: not one.peers._links, "no link remains")


def test_replicas_of_different_builds_are_linked_during_an_upgrade() -> None:
    with cluster((1, 2)) as running:
        running.start(1, any_build=True, build="build 1")
        running.start(2, any_build=True, build="build 2")
        running.until(running.linked, "linked")


def test_replicas_with_the_same_code_are_linked_despite_different_build_names() -> None:
    """The first release gives the same code a new name after a comment changes, for example."""
    with cluster((1, 2)) as running:
        for id in (1, 2):
            running.start(id, build=f"code\ntext {id}")
        running.until(running.linked, "linked")


def test_the_probe_of_a_restored_member_alarms_nobody(running: LinkedNodes) -> None:
    with call(running.nodes[1], "127.0.0.3") as caller:
        caller.sendall(greeting(running, build=""))

        assert ONLY_A_PROBE.encode() in answer(running, caller)
    assert running.nodes[1].logged == []


def test_a_refused_replica_reports_the_reason_and_retries_slowly() -> None:
    with cluster((1, 2)) as running:
        one, two = running.start(1), running.start(2, build="build 2")
        running.run(10_000)

        assert len(one.logged) == 1 and "runs build build 2 of the app" in one.logged[0]
        assert two.logged == [
            f"Replica 1 at {running.addresses[1]}: it refuses this replica: {one.logged[0]}"
        ]
        assert one.peers.counts()["peer_refused"] < 20


def test_a_replica_that_is_called_at_another_replicas_address_refuses() -> None:
    with cluster((1, 2, 3)) as running:
        one = running.start(1)
        three = running.start(3, addresses={2: running.addresses[1]})
        running.until(lambda: one.logged and three.logged, "both report it")

        assert "mistakes this replica, 1, for replica 2" in one.logged[0]
        assert "it refuses this replica" in three.logged[0]
        assert not three.peers._by_peer.keys() & {(1, 1), (1, 2)}


def test_the_caller_refuses_an_answer_from_the_wrong_replica() -> None:
    """The test answers as replica 7, where the caller expects replica 1."""
    with cluster((1, 2)) as running:
        listener = running.listeners[1]
        two = running.start(2)
        running.run(5)
        impostor, _ = listener.accept()
        with impostor:
            answer(running, impostor, until_end=False)
            impostor.sendall(hello(7, running.addresses[1], target=2).encode())
            reasons = refusals(answer(running, impostor))

        assert "answers where replica 1 is expected" in reasons[0]
        assert two.logged[0].startswith("Replica 7 at ")


def test_two_replicas_that_use_the_same_id_alternately_are_reported() -> None:
    with cluster((1, 2)) as running:
        one = running.start(1)
        first = running.start(2, instance=1)
        running.until(running.linked, "the first is linked")
        elsewhere = listen("127.0.0.3", 0)
        new = Node(2, elsewhere, dict(running.addresses), instance=2)
        new.peers.own = attrs.evolve(new.peers.own, address=running.addresses[2])
        running.nodes[3] = new
        running.until(
            lambda: any("displacing each other" in message for message in one.logged),
            "the duplicate is detected",
            ms=5,
        )

        assert any("displacing each other" in message for message in [*first.logged, *new.logged])
        assert sum("displacing each other" in message for message in one.logged) <= 2


def test_a_restarted_replica_is_not_mistaken_for_a_duplicate() -> None:
    with cluster((1, 2)) as running:
        one = running.start(1)
        for restart in range(30):
            running.start(2, instance=restart + 1)
            running.until(running.linked, "linked")
            running.kill(2)
        assert not [message for message in one.logged if "Two replicas" in message]


def test_a_new_connection_from_a_replica_replaces_its_old_one(
    running: LinkedNodes,
) -> None:
    with greeted(running) as old, greeted(running):
        old.setblocking(True)
        old.settimeout(10)
        running.step()
        while old.recv(4096):
            pass
        assert len(running.nodes[1].peers._links) == 1
        assert running.nodes[1].peers.is_linked(2)


# Peers that send forged, repeated or truncated frames, or too many


def append(source: int = 2, target: int = 1) -> bytes:
    return encode(AppendEntries(source, target, 1, 0, 0, (Entry(1, 1, 0, 0, b"body"),), 0))


def corrupted(frame: bytes, at: int, value: int) -> bytes:
    changed = bytearray(frame)
    changed[at] = value
    return bytes(changed)


@pytest.mark.parametrize(
    ("sent", "expected"),
    [
        (append(source=3), "it sent a message of replica 3 to replica 1"),
        (append(target=3), "it sent a message of replica 2 to replica 3"),
        (corrupted(append(), 6, 77), "tag 77 where a message was expected"),
        (corrupted(append(), 72, 9), "entry 9 of term 1 where entry 1 was expected"),
        (struct.pack("<IHH", 40, 3, 7) + bytes(32), "it sent a slot of type 3"),
        (struct.pack("<IHH", 8, 0, 0), "it sent a slot of type 0"),
        (struct.pack("<IHH", 2**31, 41, 3), "it sent a frame of 2147483648 bytes"),
        (struct.pack("<IHH", 7, 41, 3), "it sent a frame of 7 bytes"),
        (struct.pack("<IHHQ", 16, 45, 1, 0), "it greeted twice"),
        (ALIVE_FRAME * 1000, "it floods this replica with empty frames"),
    ],
    ids=[
        "wrong-source",
        "wrong-target",
        "tag",
        "entry",
        "client",
        "padding",
        "huge",
        "tiny",
        "repeats",
        "floods",
    ],
)
def test_a_peer_that_sends_invalid_frames_is_disconnected_with_the_reason(
    running: LinkedNodes, sent: bytes, expected: str
) -> None:
    one = running.nodes[1]
    with greeted(running) as caller:
        caller.sendall(encode(Heartbeat(2, 1, 5, 0)) + sent)
        reasons = refusals(answer(running, caller))

    assert len(reasons) == 1 and expected in reasons[0]
    assert one.logged == [f"Replica 2 at 127.0.0.3: {reasons[0].removeprefix('Disconnected: ')}"]
    assert not one.peers.is_linked(2)
    running.until(lambda: not one.peers._links, "no link remains")


def test_an_incomplete_frame_at_the_end_of_a_connection_is_dropped(running: LinkedNodes) -> None:
    one = running.nodes[1]
    for cut in (1, 7, 8, 40, len(append()) - 1):
        with greeted(running) as caller:
            caller.sendall(append()[:cut])
            running.run(3)
        running.until(lambda: not one.peers._links, "the close is detected")
        assert one.received() == []
    assert set(one.logged) == {
        "Replica 2 at 127.0.0.3: it closed the connection in the middle of a frame.",
        f"Replica 2 at {running.addresses[2]} is linked.",
    }


def test_peer_messages_that_arrive_byte_by_byte_are_accepted(running: LinkedNodes) -> None:
    one = running.nodes[1]
    with call(one, "127.0.0.3") as caller:
        caller.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for byte in greeting(running) + append() + append():
            caller.send(bytes([byte]))
            running.step(0.1)
        running.until(lambda: one.has_seen(2), "both arrive")


def test_a_flooding_peer_is_disconnected_without_affecting_the_others() -> None:
    with cluster((1, 2, 3), capacity=1 << 12) as running:
        one, _ = running.start(1), running.start(3)
        running.until(lambda: running.linked(1, 3), "linked")
        flood = encode(Heartbeat(2, 1, 5, 0)) * 2000
        with greeted(running) as caller:
            caller.setblocking(False)
            sent = 0
            while not any("floods this replica with messages" in message for message in one.logged):
                try:
                    sent += caller.send(flood[sent % len(flood) :])
                except BlockingIOError, ConnectionError:
                    pass
                running.step(0.05)
                assert sent < 100 * DROPPED_IN_A_ROW_MAX * 48, (
                    "the flooding peer was not disconnected"
                )
                assert one.peers.waiting_bytes() < 1 << 13
        assert running.linked(1, 3)


def test_repeated_messages_are_all_forwarded(running: LinkedNodes) -> None:
    """Raft tolerates repeated messages, so the link need not remove them."""
    one = running.nodes[1]
    with greeted(running) as caller:
        caller.sendall(append() * 50)
        running.until(lambda: one.has_seen(50), "all arrive")
        assert running.nodes[1].peers.is_linked(2)


def test_a_peers_reason_for_closing_a_link_is_reported(running: LinkedNodes) -> None:
    one = running.nodes[1]
    with greeted(running) as caller:
        caller.sendall(refusal("Go away."))
        assert refusals(answer(running, caller)) == []
    assert one.logged == ["Replica 2 at 127.0.0.3: it refuses this replica: Go away."]


# Callers that are not peers


def test_callers_that_send_no_greeting_are_limited_and_do_not_block_replicas() -> None:
    with cluster((1, 2)) as running:
        one = running.start(1)
        silent = [call(one) for _ in range(3 * UNGREETED_MAX)]
        running.run(20)
        assert len(one.peers._links) <= UNGREETED_MAX + 64
        running.start(2)
        running.until(running.linked, "a replica is linked")
        running.run(3000)
        assert len(one.peers._links) == 2
        for caller in silent:
            caller.close()
        assert len(one.logged) <= 3


def test_reports_about_unknown_callers_are_rate_limited(running: LinkedNodes) -> None:
    one = running.nodes[1]
    for number in range(300):
        with call(one, f"127.0.{number // 100 + 1}.{number % 100 + 1}") as caller:
            caller.sendall(b"GET / HTTP/1.1\r\n\r\n")
            answer(running, caller)
    assert 10 <= len(one.logged) <= 40
    assert one.peers.counts()["peer_refused"] == 300


def test_random_bytes_on_the_peer_port_affect_only_their_connection() -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    with cluster((1, 2, 3)) as running:
        one, three = running.start(1), running.start(3)
        running.until(lambda: running.linked(1, 3), "linked")
        good = [append(), encode(Heartbeat(2, 1, 5, 0)), ALIVE_FRAME]
        for round_ in range(400):
            source = rng.choice((2, 2, 2, 4))
            address = running.addresses.get(source, "127.0.0.9:9")
            data = bytearray(
                hello(
                    source,
                    address,
                    target=1,
                    instance=round_ + 1,
                    link=rng.choice((1, BULK_LINK)),
                    cluster_id=CLUSTER,
                ).encode()
                if rng.random() < 0.8
                else rng.randbytes(rng.randrange(300))
            )
            for _ in range(rng.randrange(6)):
                data += rng.choice(good)
            for _ in range(rng.randrange(4) if data else 0):
                data[rng.randrange(len(data))] = rng.randrange(256)
            with call(one) as caller:
                for _ in range(rng.randrange(1, 4)):
                    cut = rng.randrange(len(data) + 1)
                    try:
                        caller.sendall(data[:cut])
                    except ConnectionError:
                        break
                    del data[:cut]
                    running.step(rng.choice((0.1, 1, 30)))
            one.received()
            one.received(bulk=True)
            assert running.linked(1, 3) or round_ % 7
        serial = three.send(1)
        running.until(lambda: running.linked(1, 3), "still linked")
        serial = three.send(1)
        running.until(lambda: (3, serial) in one.received(), "a valid message still arrives")
        running.until(lambda: len(one.peers._links) == 2, "only the two real links remain", ms=10)


def test_when_two_replicas_call_each_other_the_call_from_the_higher_id_wins() -> None:
    with cluster((1, 2)) as running:
        for node in running.start_all(limits=PeerLimits(call_back_ns=1)):
            node.peers.forwarding = None
        running.until(running.linked, "linked")
        running.run(3000)
        assert running.linked()
        assert {link.dialled for link in running.nodes[2].peers._links} == {True}
        assert not [message for node in running.nodes.values() for message in node.logged]


# Members that have moved, were replaced or removed


def test_a_member_that_restarts_at_a_new_address_is_linked_and_consensus_is_notified() -> None:
    """A replica that has moved calls even if its id is lower, since the others cannot find it."""
    for moved, other in ((1, 2), (2, 1)):
        with cluster((1, 2, 9)) as running:
            elsewhere = running.addresses.pop(9)
            listener = running.listeners.pop(moved)
            listener.close()
            staying = running.start(other)
            running.listeners[moved] = running.listeners.pop(9)
            node = running.start(moved)
            running.until(running.linked, "linked")
            running.step()
            assert [address for _, _, _, address, _ in staying.reported_links()] == [elsewhere]
            assert not node.logged
            running.kill(moved)
            running.listeners[moved] = listen(*node.peers.own.address.split(":"))
            running.start(moved, instance=7)
            running.until(running.linked, "linked again, before the list has the new address")


def test_a_duplicate_id_at_another_address_is_refused_while_the_original_is_alive() -> None:
    with cluster((1, 2)) as running:
        one = running.start(1)
        running.start(2)
        running.until(running.linked, "linked")
        copy = Node(2, listen("127.0.0.9", 0), dict(running.addresses), instance=5)
        running.nodes[9] = copy
        running.until(lambda: one.logged, "it is refused")
        assert "Two replicas have the id 2: one at 127.0.0.3:" in one.logged[0]
        assert "and one at 127.0.0.9:" in one.logged[0] and one.logged[0] in copy.logged[0]
        assert running.linked(1, 2)


def test_members_that_swapped_addresses_reconnect_without_asking_for_a_correction() -> None:
    """This happens when a container platform restarts all of them."""
    with cluster((1, 2, 3)) as running:
        lists = dict(running.addresses)
        running.listeners = {
            1: running.listeners[2],
            2: running.listeners[3],
            3: running.listeners[1],
        }
        nodes = running.start_all(addresses=lists)
        running.until(running.linked, "linked")
        assert not [message for node in nodes for message in node.logged if "correct" in message]


def test_a_removed_replica_is_notified_and_exits() -> None:
    with cluster((1, 2, 3)) as running:
        members = {id: running.addresses[id] for id in (1, 3)}
        one = running.start(1, addresses=members)
        one.peers.change(slots.Peers("build 1", addresses=members, last_id=3))
        running.start(2)
        with pytest.raises(
            OperatorError, match="Replica 2 was removed from the cluster: remove its"
        ):
            running.run(3000)


def test_a_replica_that_linked_before_its_removal_was_committed_is_notified_too() -> None:
    with cluster((1, 2, 3)) as running:
        members = {id: running.addresses[id] for id in (1, 3)}
        one = running.start(1, addresses=members)
        running.start(2)
        running.until(lambda: running.linked(1, 2), "the link")
        one.peers.change(slots.Peers("build 1", addresses=members, last_id=3))
        with pytest.raises(OperatorError, match="Replica 2 was removed from the cluster"):
            running.run(3000)


def test_a_replacement_with_a_stale_member_list_neither_calls_itself_nor_reports_errors() -> None:
    """Replica 4 has the address that replica 2 had, and both it and replica 3 still have the old
    list."""
    with cluster((1, 2, 3)) as running:
        old = dict(running.addresses)
        running.listeners[4] = running.listeners.pop(2)
        running.addresses[4] = running.addresses.pop(2)
        for id in (1, 3, 4):
            running.start(id, addresses=old)
        running.until(lambda: running.linked(1, 3) and running.linked(1, 4), "the leader is linked")
        running.run(3000)
        assert running.linked(1, 3, 4)
        assert not [message for node in running.nodes.values() for message in node.logged]


def test_initial_members_with_different_lists_refuse_each_other_and_name_each_difference() -> None:
    with cluster((1, 2, 3)) as running:
        lists = {1: running.addresses, 3: {1: running.addresses[1], 3: "bank-3:7800"}}
        for id, members in lists.items():
            node = running.start(id, addresses=running.addresses)
            founders = slots.founders_text(members)
            node.peers.change(
                slots.Peers("build 1", addresses=running.addresses, founders=founders)
            )
        one, three = running.nodes[1], running.nodes[3]
        running.until(lambda: one.logged and three.logged, "both report it")
        for part in (
            "only there 3=bank-3:7800",
            "only here 2=",
            f"only here 3={running.addresses[3]}",
        ):
            assert part in one.logged[0] and part in three.logged[0]
        running.run(5000)
        assert not running.linked(1, 3)
        three.peers.change(
            slots.Peers("build 1", addresses=running.addresses, founders=one.peers.own.founders)
        )
        running.until(lambda: running.linked(1, 3), "the list was corrected")


def test_a_certificate_matches_only_the_hosts_that_it_names() -> None:
    names = {"bank-1", "*.bank.internal", "10.0.0.1", "fd00::1"}
    for host in ("bank-1", "BANK-1.", "a.bank.internal", "10.0.0.1", "fd00:0::1"):
        assert is_named(host, names), host
    for host in ("bank-2", "bank.internal", "a.b.bank.internal", "10.0.0.2", "internal"):
        assert not is_named(host, names), host


def test_the_number_of_linked_non_members_is_limited(running: LinkedNodes) -> None:
    one = running.nodes[1]
    callers: list[socket.socket] = []
    for number in range(9):
        callers.append(call(one))
        callers[-1].sendall(
            greeting(running, source=10 + number, address=f"127.0.0.9:{number + 1}")
        )
        last = answer(running, callers[-1], until_end=False)
    assert sum(one.peers.is_linked(10 + number) for number in range(9)) == 8
    assert "too many non-members are connected" in refusals(last)[0]
    for caller in callers:
        caller.close()


def test_a_caller_that_sends_nothing_times_out(running: LinkedNodes) -> None:
    with call(running.nodes[1]) as caller:
        before = running.now_ns
        assert answer(running, caller) == b""
        assert running.now_ns - before <= 2000 * MS
    assert attrs.fields(type(running.nodes[1].peers.limits)).hello_ns.default == 1500 * MS
