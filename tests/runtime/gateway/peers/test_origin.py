"""A restored replica does not start at an address of its original cluster while that still runs."""

import contextlib
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from harnesses.peer_nodes import hello
from processes.replica import DEADLINE_S

from leftfold.runtime.errors import OperatorError
from leftfold.runtime.gateway.peers import origin
from leftfold.runtime.gateway.peers.handshake import refusal
from leftfold.runtime.replica.config import ReplicaConfig
from leftfold.runtime.replica.identity import Identity

ORIGIN, OWN_ADDRESS = "ab" * 16, "127.0.0.2:1"


@contextlib.contextmanager
def probed(directory):
    """Yield the connection on which a restored replica 1 probes member 2, and the probe's future."""
    with socket.create_server(("127.0.0.1", 0)) as member, ThreadPoolExecutor() as threads:
        member.settimeout(DEADLINE_S)
        identity = Identity(
            cluster_id=bytes(16),
            replica_id=1,
            hash_seed=0,
            app="counting:app",
            created_ns=0,
            origin=ORIGIN,
            origin_members={1: OWN_ADDRESS, 2: f"127.0.0.1:{member.getsockname()[1]}"},
        )
        config = ReplicaConfig(directory=directory, app=identity.app, peer_address=OWN_ADDRESS)
        probe = threads.submit(origin.require_origin_ended, config, identity, None)
        with member.accept()[0] as connection:
            yield connection, probe


def test_a_member_that_is_slow_to_answer_counts_as_running(tmp_path):
    with probed(tmp_path) as (connection, probe):
        time.sleep(1.5 * origin.CONNECT_S)  # The delay is the fault under test.
        connection.sendall(refusal(f"It belongs to another cluster (this one is {ORIGIN[:8]})."))

        with pytest.raises(OperatorError, match="This is the address of its replica 1"):
            probe.result(DEADLINE_S)


def test_a_member_of_the_new_cluster_does_not_delay_the_start(tmp_path, monkeypatch):
    monkeypatch.setattr(origin, "ANSWER_S", 2 * DEADLINE_S)
    with probed(tmp_path) as (connection, probe):
        connection.sendall(hello(2, "127.0.0.1:2", cluster_id=bytes(16), target=1).encode())

        assert probe.result(DEADLINE_S) is None
