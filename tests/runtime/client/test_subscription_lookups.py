"""Subscriptions that are made together share one query for the ids of their classes."""

from leftfold.actors.protocol.slot_layout import REPLY, SUBSCRIBE, SlotType, Status
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages.system_requests import Ids
from leftfold.runtime.client.key_checks import ids_query
from leftfold.runtime.client.subscriptions import LOOKUPS, Subscriptions
from leftfold.runtime.protocol import client_frames as frames

SESSION = b"s" * 16
IDS = {"Account": 7, "Order": 8}


class Named:
    def __init__(self, name):
        self.actor_name, self.names = name, [name]

    def take_ids(self, ids):
        return ids[self.actor_name]


def connected():
    subscriptions = Subscriptions(SESSION, [])
    subscriptions.start()
    return subscriptions


def follow(subscriptions, name, count=1):
    return [
        subscriptions.subscribe(0, b"key", frames.OLDEST_RETAINED, list, named=Named(name))
        for _ in range(count)
    ]


def sent(subscriptions):
    out = [*subscriptions.out]
    subscriptions.out.clear()
    return out


def query(number, name):
    return ids_query(SESSION, LOOKUPS + number, [name])


def answer(subscriptions, number):
    """Returns the number and the actor type of each subscription that this lets begin."""
    body = encode_body(Ids(IDS, {}))
    fields = SlotType.ANSWER, 0, SESSION, LOOKUPS + number, 9, 0, Status.OK, 0
    subscriptions.take_ids(frames.decode(REPLY.pack(REPLY.size + len(body), *fields) + body))
    heads = map(SUBSCRIBE.unpack_from, sent(subscriptions))
    return [(head[4], head[8]) for head in heads]


def test_a_burst_shares_a_query_unless_that_has_been_sent_or_has_other_names():
    subscriptions = connected()
    follow(subscriptions, "Account", 3)
    follow(subscriptions, "Order")
    assert sent(subscriptions) == [query(1, "Account"), query(2, "Order")]
    follow(subscriptions, "Order")
    assert sent(subscriptions) == [query(3, "Order")]

    assert answer(subscriptions, 1) == [(1, 7), (2, 7), (3, 7)]
    assert answer(subscriptions, 2) == [(4, 8)]
    assert answer(subscriptions, 3) == [(5, 8)]


def test_the_others_begin_after_the_first_has_ended_a_refusal_and_a_new_connection():
    subscriptions = connected()
    first, *_ = follow(subscriptions, "Account", 3)
    subscriptions.unsubscribe(first)
    sent(subscriptions)

    assert subscriptions.look_up_again(LOOKUPS + 1)
    assert sent(subscriptions) == [query(2, "Account")]
    subscriptions.stop()
    subscriptions.start()
    assert sent(subscriptions) == [query(3, "Account")]

    assert answer(subscriptions, 2) == []
    assert answer(subscriptions, 3) == [(2, 7), (3, 7)]
