"""The gateway tells quiet subscribers how far the events have got, but never past one that they lack."""

import struct
from random import Random

from harnesses.socketless_connections import (
    SocketlessConnections,
    event,
    pad,
    session_id,
    subscribe,
    subscribed,
)

from leftfold.runtime._native import lib
from leftfold.runtime.client.session import Session
from leftfold.runtime.client.subscriptions import EVENTS_QUEUED_MAX
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol.client_frames import END_OF_INDEX, Progress

QUIET, BUSY = 1, 2
SECOND_NS = 10**9


def event_at(index, actor=BUSY, body=b""):
    slot = event(actor, b"k", body)
    return slot[:8] + struct.pack("<Q", index) + slot[16:]


def subscriber(gateway, number, greeting=None):
    connection = gateway.open(greet=False)
    gateway.feed(connection, greeting or frames.greeting())
    gateway.feed(connection, subscribe(session_id(number), 1, QUIET))
    gateway.deliver(subscribed(session_id(number), 1))
    gateway.take(connection)
    return connection


def after(gateway, seconds, connection):
    gateway.now_ns += seconds * SECOND_NS
    gateway.expire()
    return frames.Decoder().receive(gateway.take(connection))


def test_a_subscriber_hears_once_of_each_new_position_if_it_has_asked():
    gateway = SocketlessConnections()
    new, old = subscriber(gateway, 1), subscriber(gateway, 2, frames.hello())

    assert after(gateway, 5, new) == [Progress((9, END_OF_INDEX, END_OF_INDEX))]
    assert after(gateway, 5, new) == []
    gateway.deliver(event_at(10), event_at(11))
    assert after(gateway, 1, new) == []
    assert after(gateway, 4, new) == [Progress((11, 0, 1))]
    assert gateway.take(old) == b""


def test_many_events_or_a_stop_are_reported_at_once():
    gateway = SocketlessConnections()
    connection = subscriber(gateway, 1)
    gateway.deliver(*(event_at(index, body=bytes(3000)) for index in range(10, 110)))
    assert after(gateway, 0, connection) == [Progress((109, 0, 1))]

    gateway.deliver(event_at(110))
    lib.gateway_stop(gateway.handle, gateway.now_ns)
    assert after(gateway, 0, connection)[0] == Progress((110, 0, 1))


def test_progress_does_not_overtake_the_events_of_a_new_subscription():
    gateway = SocketlessConnections()
    connection = subscriber(gateway, 1)
    gateway.feed(connection, subscribe(session_id(1), 2, BUSY))
    gateway.deliver(missed := event_at(9))
    assert after(gateway, 5, connection) == []

    gateway.deliver(subscribed(session_id(1), 2, len(pad(missed)), 1))
    assert [type(frame) for frame in after(gateway, 5, connection)] == [frames.Subscribed]
    gateway.deliver(missed)
    assert [type(frame) for frame in after(gateway, 0, connection)] == [frames.EventFrame, Progress]


def test_a_client_advances_only_the_subscriptions_that_have_all_their_events():
    session = Session()
    quiet, slow, paging, unanswered = (
        session.subscribe(actor, b"", (1, 0, 1), lambda: None) for actor in (QUIET, BUSY, 3, 4)
    )
    for each in (quiet, slow, paging):
        session.receive(frames.Subscribed(session.id, each.number, 1, 0, 0, each is paging))
    for index in range(2, EVENTS_QUEUED_MAX + 10):
        session.receive(frames.decode(event_at(index)))
    session.receive(Progress((9000, 0, 1)))
    session.receive(Progress((8000, 0, 1)))

    assert quiet.position == (9000, 0, 1)
    assert slow.position == slow.events[-1].position == (EVENTS_QUEUED_MAX + 1, 0, 1)
    assert paging.position == unanswered.position == (1, 0, 1)


def test_subscriptions_that_share_a_number_or_a_connection_end_separately():
    gateway, random = SocketlessConnections(), Random(1)
    connections = [gateway.open() for _ in range(3)]
    names = [(owner, number) for owner in range(3) for number in range(1, 3)]
    live = set()
    for index in range(10, 400):
        owner, number = name = random.choice(names)
        session = session_id(owner + 1)
        if random.random() < 0.6:
            gateway.feed(connections[owner], subscribe(session, number, number))
            gateway.deliver(subscribed(session, number))
            live.add(name)
        else:
            gateway.feed(connections[owner], frames.unsubscribe(session, number))
            live.discard(name)
        for connection in connections:
            gateway.take(connection)
        actor = random.choice([QUIET, BUSY])
        gateway.deliver(event_at(index, actor))

        received = {(at, actor) for at, each in enumerate(connections) if gateway.take(each)}
        assert received == {each for each in live if each[1] == actor}
