"""Thousands of clients that begin TLS at once do not cost the leader its place."""

import resource
import selectors
import socket
import ssl
from contextlib import ExitStack

import pytest
from harnesses.socketless_connections import WELCOME
from harnesses.stepped_gateway import EncryptedRemote
from processes.cluster import Cluster
from processes.replica import DEADLINE_S
from services.certificates import Authority

from leftfold.runtime.gateway.tls import TlsEngine
from leftfold.runtime.protocol import client_frames as frames

CLIENTS = 5_000
ELECTION_MS = 1_000
"""Long enough for a busy machine, and far shorter than all the handshakes take."""


def has_ended(sock):
    try:
        return not sock.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
    except ConnectionError:
        return True


def greet_together(stack, address, context, count):
    """Connect, begin all handshakes together, and return what the replica sends after them."""
    engines = [TlsEngine(context, False, address[0]) for _ in range(count)]
    for engine in engines:
        engine.shake_hands()
    selector = stack.enter_context(selectors.DefaultSelector())
    clients = []
    for engine in engines:
        sock = stack.enter_context(socket.create_connection(address, DEADLINE_S))
        sock.setblocking(True)
        clients.append(EncryptedRemote(sock, frames.hello(frames.ANY_CLUSTER), engine=engine))
        selector.register(sock, selectors.EVENT_READ, clients[-1])
    for client in clients:
        client.send()
    while selector.get_map():
        ready = selector.select(DEADLINE_S)
        assert ready, f"{len(selector.get_map())} clients are still waiting"
        for key, _ in ready:
            is_dropped = has_ended(key.fileobj)
            key.data.send()
            key.data.receive()
            if is_dropped or key.data.received:
                selector.unregister(key.fileobj)
    return [client.received for client in clients if client.received]


def greet_all(address, context):
    """One process plays all clients. On a busy machine, it is too slow for the replica's patience
    with some of them, which then try again."""
    answers = []
    while missing := CLIENTS - len(answers):
        with ExitStack() as stack:
            new = greet_together(stack, address, context, missing)
        print(f"{len(new)} of {missing} clients were answered")
        assert new
        answers += new
    return answers


@pytest.mark.long
def test_5000_handshakes_at_once_cause_no_election(tmp_path):
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    if files_max < 2 * CLIENTS:
        pytest.skip("needs more open files")
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    authority = Authority(tmp_path, "ours")
    running = Cluster(tmp_path, election_ms=ELECTION_MS, tls_authority=str(authority.certificate))
    with ExitStack() as stack:
        stack.callback(running.end)
        for id, (host, _) in running.serves.items():
            files = authority.issue(f"replica-{id}", host)
            running.start(id, tls_certificate=str(files.certificate), tls_key=str(files.key))
        running.wait_ready()
        leader = running.leader()
        term = running.counters(leader)["term"]
        context = ssl.create_default_context(cafile=authority.certificate)

        answers = greet_all(running.serves[leader], context)

        assert {running.counters(id)["term"] for id in running.replicas} == {term}
        assert {answer[:8] for answer in answers} == {WELCOME[:8]}
