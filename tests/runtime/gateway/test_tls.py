"""Only replicas and clients with a valid certificate or token can connect, and a replica never
starts unprotected by mistake.

See runtime/gateway/tls.py: mutual TLS between replicas, TLS and tokens for clients.
"""

import asyncio
import random
import socket
import ssl
import struct
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import attrs
import pytest
from harnesses.gateway_thread import Echo, EventsFirst, RunningGateway, until
from harnesses.peer_nodes import LinkedNodes, answer, call, cluster, hello
from harnesses.socketless_connections import (
    CLUSTER,
    HELLO,
    event,
    ping,
    reply,
    request,
    session_id,
    subscribe,
)
from services.certificates import Authority

from leftfold.runtime._native import lib
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.gateway.peers.handshake import BULK_LINK, RAFT_LINK
from leftfold.runtime.gateway.process import Identity
from leftfold.runtime.gateway.tls import (
    PeerContexts,
    TlsFiles,
    client_context,
    peer_contexts,
    require_security,
)
from leftfold.runtime.protocol.client_frames import hello as client_hello

PAST_DATE = "20210101000000Z"


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("authority"), "ours")


@pytest.fixture(scope="module")
def contexts(authority: Authority) -> dict[int, PeerContexts]:
    """Replica 1 at 127.0.0.2, 2 at 127.0.0.3."""
    return {
        replica: peer_contexts(authority.issue(f"replica-{replica}", f"127.0.0.{replica + 1}"))
        for replica in (1, 2)
    }


def start_both(running: LinkedNodes, one: PeerContexts | None, two: PeerContexts | None) -> None:
    running.start(1, contexts=one)
    running.start(2, contexts=two)


# Between replicas


def test_replicas_with_certificates_from_the_same_ca_exchange_messages(
    contexts: dict[int, PeerContexts],
) -> None:
    with cluster((1, 2)) as running:
        start_both(running, contexts[1], contexts[2])
        running.until(running.linked, "linked")
        one, two = running.nodes[1], running.nodes[2]
        for _ in range(50):
            for node, other in ((one, 2), (two, 1)):
                node.send(other)
                node.send(other, 3000)
                node.send(other, 3000, bulk=True)
            running.run(2)
            for node in (one, two):
                node.received()
                node.received(bulk=True)
        running.until(
            lambda: all(node.has_seen(100) and node.has_seen(50, bulk=True) for node in (one, two)),
            "all arrive",
        )
        assert one.logged == two.logged == []
        assert all(link.tls and link.tls.engine.names() for link in one.peers._links)


def test_tls_works_with_small_rings(contexts: dict[int, PeerContexts]) -> None:
    """A TLS record may be longer than a run that the ring accepts."""
    with cluster((1, 2), capacity=1 << 13) as running:
        start_both(running, contexts[1], contexts[2])
        running.until(running.linked, "linked")
        one, two = running.nodes[1], running.nodes[2]
        sent = 0
        for _ in range(300):
            for _ in range(4):
                if two.bulk_send.free() > 2048:
                    two.send(1, 800, bulk=True)
                    sent += 1
            running.step()
            if sent % 3 == 0:
                one.received(bulk=True)
        running.until(lambda: one.has_seen(sent - two.peers.dropped_out, bulk=True), "all arrive")
        assert one.seen[True] == sorted(one.seen[True])


def assert_both_report(running: LinkedNodes, from_one: str, from_two: str) -> None:
    one, two = running.nodes[1], running.nodes[2]
    running.until(lambda: one.logged and two.logged, "both report an error")
    running.run(3000)
    assert from_one in one.logged[0], one.logged
    assert any(from_two in message for message in two.logged), two.logged
    assert len(one.logged) <= 3 and len(two.logged) <= 3
    assert not one.peers.is_linked(2) and not two.peers.is_linked(1)


def test_a_replica_with_a_certificate_from_another_ca_is_refused(
    contexts: dict[int, PeerContexts], tmp_path: Path
) -> None:
    other = Authority(tmp_path, "theirs").issue("replica-2", "127.0.0.3")
    with cluster((1, 2)) as running:
        start_both(running, contexts[1], peer_contexts(other))
        assert_both_report(running, "alert", "it presented a certificate that is not accepted")


def test_a_replica_refuses_a_caller_with_a_certificate_from_another_ca(
    contexts: dict[int, PeerContexts], tmp_path: Path
) -> None:
    theirs = peer_contexts(Authority(tmp_path, "theirs").issue("replica-2", "127.0.0.3"))
    theirs.dial.check_hostname = False
    theirs.dial.verify_mode = ssl.CERT_NONE
    with cluster((1, 2)) as running:
        start_both(running, contexts[1], theirs)
        assert_both_report(
            running,
            "it presented a certificate that is not accepted",
            "it did not accept this replica's certificate",
        )


@pytest.mark.campaign
def test_an_expired_certificate_is_refused(
    contexts: dict[int, PeerContexts], authority: Authority
) -> None:
    expired = peer_contexts(authority.issue("expired-1", "127.0.0.2", end=PAST_DATE))
    with cluster((1, 2)) as running:
        start_both(running, expired, contexts[2])
        assert_both_report(running, "certificate", "certificate has expired")
    expired = peer_contexts(authority.issue("expired-2", "127.0.0.3", end=PAST_DATE))
    with cluster((1, 2)) as running:
        start_both(running, contexts[1], expired)
        assert_both_report(
            running, "certificate has expired", "it did not accept this replica's certificate"
        )


@pytest.mark.campaign
def test_both_sides_refuse_a_certificate_for_another_address(
    contexts: dict[int, PeerContexts], authority: Authority
) -> None:
    wrong = peer_contexts(authority.issue("wrong-1", "127.0.0.9"))
    with cluster((1, 2)) as running:
        start_both(running, wrong, contexts[2])
        assert_both_report(running, "certificate", "IP address mismatch")
    wrong = peer_contexts(authority.issue("wrong-2", "127.0.0.9"))
    with cluster((1, 2)) as running:
        start_both(running, contexts[1], wrong)
        expected = "The certificate of replica 2 is not for 127.0.0.3"
        assert_both_report(running, expected, expected)


def retry_until_ready(running: LinkedNodes, step: Callable[[], object]) -> None:
    """Retry the caller's step, advancing the replica's clock between attempts so that the clock
    cannot outrun the caller."""
    for _ in range(1000):
        try:
            step()
        except ssl.SSLWantReadError:
            running.step()
        else:
            return
    raise AssertionError("the caller got no response")


def test_a_caller_without_a_certificate_is_refused(
    contexts: dict[int, PeerContexts], authority: Authority
) -> None:
    context = ssl.create_default_context(cafile=authority.certificate)
    with cluster((1, 2)) as running:
        one = running.start(1, contexts=contexts[1])
        with call(one, "127.0.0.3") as plain:
            plain.setblocking(False)
            caller = context.wrap_socket(
                plain, server_hostname="127.0.0.2", do_handshake_on_connect=False
            )
            retry_until_ready(running, caller.do_handshake)
            caller.sendall(hello(2, running.addresses[2], target=1).encode())
            with pytest.raises(ssl.SSLError) as refused:
                retry_until_ready(running, lambda: caller.recv(1000))
            caller.close()

    assert one.logged == ["A connection from 127.0.0.3: it presented no certificate."]
    assert refused.value.reason == "TLSV13_ALERT_CERTIFICATE_REQUIRED"


def test_a_replica_with_tls_and_one_without_report_the_mismatch(
    contexts: dict[int, PeerContexts],
) -> None:
    with cluster((1, 2)) as running:
        start_both(running, contexts[1], None)
        assert_both_report(
            running, "it does not speak TLS, which this replica requires", "it closed"
        )
    with cluster((1, 2)) as running:
        start_both(running, None, contexts[2])
        assert_both_report(
            running,
            "it speaks TLS, and this replica was started without certificates",
            "it does not speak TLS, which this replica requires",
        )


def test_random_bytes_on_a_tls_port_affect_only_their_connection(
    contexts: dict[int, PeerContexts],
) -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    with cluster((1, 2)) as running:
        start_both(running, contexts[1], contexts[2])
        running.until(running.linked, "linked")
        one = running.nodes[1]
        for _ in range(100):
            start = rng.choice(
                (b"\x16\x03\x01", b"\x16\x03\x03\x00\x40\x01", b"\x15\x03\x03\x00\x02", b"")
            )
            with call(one) as caller:
                caller.sendall(start + rng.randbytes(rng.randrange(1, 400)))
                if rng.random() < 0.5:
                    answer(running, caller)
        running.until(lambda: len(one.peers._links) == 2, "only the two real links remain", ms=10)
        assert running.linked()


def test_a_killed_replica_is_linked_again_over_tls(contexts: dict[int, PeerContexts]) -> None:
    with cluster((1, 2)) as running:
        start_both(running, contexts[1], contexts[2])
        running.until(running.linked, "linked")
        for victim in (1, 2):
            running.kill(victim)
            running.run(500)
            running.start(victim, contexts=contexts[victim], instance=9000 + victim)
            running.until(running.linked, "linked again")
        assert {kind for _, kind in running.nodes[1].peers._by_peer} == {RAFT_LINK, BULK_LINK}


# Clients


@pytest.fixture
def secured(authority: Authority) -> Iterator[RunningGateway]:
    files = authority.issue("gateway", "127.0.0.1", "localhost")
    with RunningGateway(Echo(), tls=client_context(files), output_bytes_max=1 << 18) as served:
        yield served


def connect(served: RunningGateway, authority: Authority) -> ssl.SSLSocket:
    context = ssl.create_default_context(cafile=authority.certificate)
    plain = socket.create_connection((served.host, served.port), 30)
    return context.wrap_socket(plain, server_hostname=served.host)


def receive(client: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size and (more := client.recv(size - len(data))):
        data += more
    return data


def test_a_client_over_tls_is_served_like_any_other(
    secured: RunningGateway, authority: Authority
) -> None:
    with connect(secured, authority) as client:
        client.sendall(HELLO + request(3, session_id(1), 1, b"k", b"v") + ping(7))

        data = receive(client, 40 + 48 + 16)
        assert reply(session_id(1), 1) in data and ping(7, 24) in data
        assert client.version() == "TLSv1.3"


def test_many_commands_over_tls_arrive_complete_and_in_order(authority: Authority) -> None:
    count = 20_000
    files = authority.issue("flooded", "127.0.0.1")
    flood = b"".join(request(3, session_id(1), n, b"k", b"x" * 50) for n in range(count))

    async def send_all() -> bytes:
        context = ssl.create_default_context(cafile=authority.certificate)
        reader, writer = await asyncio.open_connection(served.host, served.port, ssl=context)
        writer.write(HELLO + flood)
        data = await reader.readexactly(40 + 48 * count)
        writer.close()
        await writer.wait_closed()
        return data[40:]

    # Leave room for all replies: on a loaded machine, this thread may not read for a while.
    with RunningGateway(Echo(), tls=client_context(files), output_bytes_max=1 << 22) as served:
        data = asyncio.run(send_all())
    numbers = [struct.unpack_from("<Q", data, at + 24)[0] for at in range(0, len(data), 48)]
    assert numbers == list(range(count))


def test_a_tls_client_that_does_not_read_is_closed_at_its_memory_limit(
    secured: RunningGateway, authority: Authority
) -> None:
    with connect(secured, authority) as slow, connect(secured, authority) as good:
        slow.sendall(HELLO + subscribe(session_id(1), 1))
        good.sendall(HELLO)
        assert receive(slow, 88) and receive(good, 40)
        number = 0
        while not secured.gateway._report.slow_readers:
            secured.backend = EventsFirst(secured.backend, [event(1, b"k", bytes(4000))] * 30)
            good.sendall(request(3, session_id(2), number := number + 1))
            assert receive(good, 48) == reply(session_id(2), number)
            assert secured.gateway._report.output_bytes < 1 << 20
            assert number < 10_000, "no slow reader was detected"
        until(lambda: secured.gateway._report.connections == 1, "only the other client remains")


@pytest.mark.campaign
def test_many_tls_clients_connect_and_disconnect(
    secured: RunningGateway, authority: Authority
) -> None:
    clients = [connect(secured, authority) for _ in range(40)]
    for number, client in enumerate(clients):
        client.sendall(HELLO + request(3, session_id(number), 1))
    for number, client in enumerate(clients):
        assert receive(client, 88)[40:] == reply(session_id(number), 1)
    for number, client in enumerate(clients):
        if number % 2:
            client.unwrap().close()
        client.close()
    until(lambda: secured.gateway._report.connections == 0, "all connections are closed")
    until(lambda: not secured.gateway._report.closing, "no connection is left")


def test_a_tls_client_that_sends_invalid_frames_gets_an_error(
    secured: RunningGateway, authority: Authority
) -> None:
    with connect(secured, authority) as client:
        client.sendall(HELLO + request(3, bytes(16), 1))
        data = receive(client, 1 << 16)

    length, kind, code = struct.unpack_from("<IHH", data, 40)
    assert (length, kind, code) == (len(data) - 40, 23, lib.WIRE_ZERO_SESSION)


def test_a_client_without_tls_is_disconnected_from_a_tls_port(secured: RunningGateway) -> None:
    with socket.create_connection((secured.host, secured.port), 30) as client:
        client.sendall(HELLO + request(3, session_id(1), 1))

        assert receive(client, 100) == b""
    until(lambda: secured.gateway._report.tls_failed == 1, "the failure is counted")


def test_a_client_that_never_finishes_the_tls_handshake_times_out(
    authority: Authority,
) -> None:
    files = authority.issue("hasty", "127.0.0.1")
    with (
        RunningGateway(
            Echo(), tls=client_context(files), hello_ns=10**8, linger_ns=10**8
        ) as served,
        socket.create_connection((served.host, served.port), 30) as client,
    ):
        client.sendall(b"\x16\x03\x01")

        assert receive(client, 100) == b""


def test_a_drain_reaches_clients_over_tls(secured: RunningGateway, authority: Authority) -> None:
    with connect(secured, authority) as client:
        client.sendall(HELLO)
        assert receive(client, 40)
        secured.gateway.drain()
        data = receive(client, 1 << 16)
        assert struct.unpack_from("<HH", data, 4) == (23, lib.WIRE_STOPPING)


def test_clients_need_a_token_if_the_replica_has_any() -> None:
    with RunningGateway(Echo(), tokens=("open sesame", "the next one")) as served:
        for token in ("open sesame", "the next one"):
            with socket.create_connection((served.host, served.port), 30) as client:
                client.sendall(client_hello(CLUSTER, token) + request(3, session_id(1), 1))
                assert receive(client, 88)[40:] == reply(session_id(1), 1)
        for token in ("", "open sesam", "open sesame!"):
            with socket.create_connection((served.host, served.port), 30) as client:
                client.sendall(client_hello(CLUSTER, token))
                data = receive(client, 1 << 16)
                assert struct.unpack_from("<HH", data, 4) == (23, lib.WIRE_BAD_TOKEN)


@pytest.mark.parametrize("tokens", [("",), ("x" * 65,), tuple(map(str, range(9)))])
def test_empty_long_or_too_many_tokens_are_refused(tokens: tuple[str, ...]) -> None:
    with pytest.raises(OperatorError, match="At most 8 tokens"):
        Identity(CLUSTER, 1, 1, tokens)


# When certificates are required


@pytest.mark.parametrize(
    "addresses",
    [
        ("127.0.0.1", "127.0.0.3:7800", "[::1]:7800", "::1", "localhost:7700", "127.1.2.3:1"),
        (),
    ],
)
def test_loopback_needs_no_certificates(addresses: tuple[str, ...]) -> None:
    require_security(addresses, None, insecure=False)


@pytest.mark.parametrize(
    "address",
    ["0.0.0.0", "10.0.0.1:7800", "::", "[2001:db8::1]:7", "box", "box.local:7700", "128.0.0.1"],
)
def test_any_other_address_needs_certificates_or_the_operators_consent(
    address: str, tmp_path: Path
) -> None:
    with pytest.raises(OperatorError, match="--insecure-i-know") as refused:
        require_security(("127.0.0.1", address), None, insecure=False)
    assert address in str(refused.value) and str(refused.value).count(". ") == 0
    require_security(("127.0.0.1", address), None, insecure=True)
    files = TlsFiles(tmp_path / "c", tmp_path / "k", tmp_path / "a")
    require_security(("127.0.0.1", address), files, insecure=False)


def test_invalid_certificate_files_are_reported_to_the_operator(
    authority: Authority, tmp_path: Path
) -> None:
    good = authority.issue("good", "127.0.0.1")
    other = authority.issue("other", "127.0.0.1")
    plain_file = tmp_path / "text"
    plain_file.write_text("hello")
    for files, expected in (
        (
            attrs.evolve(good, authority=tmp_path / "none"),
            "none is not a CA certificate: No such",
        ),
        (attrs.evolve(good, authority=plain_file), "text is not a CA certificate"),
        (
            attrs.evolve(good, certificate=plain_file),
            "text and .*good.key are not a certificate with its",
        ),
        (attrs.evolve(good, key=other.key), "key values mismatch"),
        (attrs.evolve(good, key=tmp_path / "none"), "No such file"),
    ):
        for load in (peer_contexts, client_context):
            with pytest.raises(OperatorError, match=expected):
                load(files)


def test_a_key_with_a_password_is_refused_without_a_prompt(
    authority: Authority, tmp_path: Path
) -> None:
    good = authority.issue("locked", "127.0.0.1")
    locked = tmp_path / "locked.key"
    subprocess.run(
        ["openssl", "ec", "-aes256", "-passout", "pass:secret", "-in", good.key, "-out", locked],
        check=True,
        capture_output=True,
    )
    with pytest.raises(OperatorError, match="unencrypted key"):
        client_context(attrs.evolve(good, key=locked))
