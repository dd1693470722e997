"""Redis clients are made to reconnect when another replica leads, but never in a loop."""

import struct

import pytest
from harnesses.socketless_resp import SocketlessRespClients
from processes.resp_client import encoded

from leftfold.actors.cache import app as cache
from leftfold.actors.limits import SECOND_NS
from leftfold.actors.protocol.slot_layout import SlotType
from leftfold.runtime._native import lib
from leftfold.runtime.client.refusals import DRAINING, NOT_LEADER
from leftfold.runtime.protocol.client_frames import Roster

NOBODY, THIS, OTHER, THIRD = range(4)
CONNECTION_OPEN = 2
INCR = encoded(b"INCR", b"k")


@pytest.fixture
def clients():
    return SocketlessRespClients(cache)


def name_leaders(clients, *leaders):
    for leader in leaders:
        clients.deliver(Roster(1, leader, 240, {}).encode(1024))


def is_open(clients, client):
    return clients.state(client) == CONNECTION_OPEN


def ask_follower(clients, client, request, reason=NOT_LEADER):
    clients.send(client, request)
    slot, kind = clients.slots[-1], clients.kinds()[-1]
    clients.slots = []
    clients.deliver(struct.pack("<IHH", 32, SlotType.REFUSED, reason | kind << 8) + slot[8:32])
    return clients.take(client)


def test_a_former_leader_closes_each_connection_after_its_last_reply(clients):
    idle, busy = clients.connect(), clients.connect()
    clients.send(busy, INCR)
    name_leaders(clients, THIS, NOBODY, OTHER)
    assert not is_open(clients, idle) and clients.take(idle) == b""
    assert is_open(clients, busy)
    assert clients.settle(busy) == [b":1\r\n"] and not is_open(clients, busy)


@pytest.mark.parametrize("leaders", [(THIS, NOBODY, THIS), (OTHER, NOBODY, THIRD, THIS)])
def test_other_elections_close_nothing(clients, leaders):
    client = clients.connect()
    name_leaders(clients, *leaders)
    assert is_open(clients, client)


def test_a_client_that_a_slow_proxy_sends_back_is_dismissed_only_once_more(clients):
    name_leaders(clients, THIS, OTHER)
    for stays in (True, False, True, True):
        client = clients.connect()
        clients.now_ns += 6 * SECOND_NS
        name_leaders(clients, OTHER)
        assert is_open(clients, client) == stays


def test_a_follower_hangs_up_after_readonly_but_not_during_a_handshake(clients):
    client = clients.connect()
    assert ask_follower(clients, client, INCR).startswith(b"-READONLY")
    clients.now_ns += 2 * SECOND_NS
    assert b"slave" in ask_follower(clients, client, encoded(b"ROLE"))
    assert is_open(clients, client)
    assert ask_follower(clients, client, INCR * 2).count(b"-READONLY") == 2
    assert not is_open(clients, client)


def test_a_replica_that_stops_hangs_up_without_an_error(clients):
    """A client would take the error for the reply to its next command, and not retry that."""
    client = clients.connect()
    lib.gateway_stop(clients.handle, clients.now_ns)
    assert not is_open(clients, client) and clients.take(client) == b""


def test_a_command_that_a_stopping_replica_refuses_gets_the_error_of_a_follower(clients):
    client = clients.connect()
    assert ask_follower(clients, client, INCR, DRAINING).startswith(b"-READONLY")
    assert not is_open(clients, client)
