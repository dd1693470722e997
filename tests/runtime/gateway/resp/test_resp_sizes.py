"""Requests and replies of any size cross the ring in pieces, in order, and within the limits."""

import pytest
from apps.orders import app as orders
from harnesses.socketless_resp import SocketlessRespClients
from processes.resp_client import encoded, replies_in

from leftfold import Actor, App, command, query
from leftfold.actors.cache import app as cache
from leftfold.actors.cache.keyspace import VALUE_BYTES_MAX
from leftfold.runtime.protocol.answer_parts import split

READ_BYTES = 100_000
"""The most that one socket read returns."""


def ask(clients: SocketlessRespClients, number: int, data: bytes) -> list[bytes]:
    """Send `data` in socket-sized pieces, and return all replies."""
    replies = b""
    for at in range(0, len(data), READ_BYTES):
        clients.send(number, data[at : at + READ_BYTES])
        replies += b"".join(clients.settle(number))
    return replies_in(replies)


def values(*sizes: int) -> list[bytes]:
    return [b"%d" % (size % 10) * size for size in sizes]


@pytest.mark.parametrize("frame_bytes_max", [4096, 65536])
def test_values_of_any_size_round_trip(frame_bytes_max: int) -> None:
    clients = SocketlessRespClients(
        cache, frame_bytes_max=frame_bytes_max, output_bytes_max=1 << 22
    )
    client = clients.connect()
    strings = values(10, 16_000, 57_000, 65_536, 300_000, VALUE_BYTES_MAX)
    for number, value in enumerate(strings):
        assert ask(clients, client, encoded(b"SET", b"%d" % number, value) + encoded(b"PING")) == [
            b"+OK\r\n",
            b"+PONG\r\n",
        ]
    names = [b"%d" % number for number in range(len(strings))]
    reads = b"".join(encoded(b"GET", name) for name in names) + encoded(b"MGET", *names)
    *each, together = ask(clients, client, reads)

    bulks = [b"$%d\r\n%b\r\n" % (len(value), value) for value in strings]
    assert each == bulks
    assert together == b"*6\r\n" + b"".join(bulks)


def test_a_transaction_of_ten_thousand_commands_is_one_command() -> None:
    clients = SocketlessRespClients(cache)
    client = clients.connect()
    sets = b"".join(encoded(b"SET", b"k%d" % n, b"v" * 100) for n in range(10_000))
    replies = ask(clients, client, encoded(b"MULTI") + sets + encoded(b"EXEC") + encoded(b"DBSIZE"))

    assert replies[-2:] == [b"*10000\r\n" + b"+OK\r\n" * 10_000, b":10000\r\n"]


@pytest.mark.long
@pytest.mark.parametrize("words", [[b"HGETALL", b"h"], [b"KEYS", b"*"], [b"HKEYS", b"h"]])
def test_a_reply_of_many_items_is_sent_as_the_client_reads_it(words: list[bytes]) -> None:
    clients = SocketlessRespClients(cache, output_bytes_max=1 << 18)
    client = clients.connect()
    for begin in range(0, 20_000, 2_000):
        names = [b"name-%d" % n for n in range(begin, begin + 2_000)]
        ask(
            clients,
            client,
            encoded(b"HSET", b"h", *(item for name in names for item in (name, b"v" * 20))),
        )
        ask(clients, client, encoded(b"MSET", *(item for name in names for item in (name, b"v"))))
    clients.send(client, encoded(*words))
    for _ in range(50):
        clients.answer()
        clients.send(client, b"")
    assert clients.report.output_bytes < 1 << 18 and clients.state(client) == 2

    (reply,) = clients.settle(client)
    count = 40_000 if words[0] == b"HGETALL" else 20_000 + (words[0] == b"KEYS")
    assert reply.startswith(b"*%d\r\n" % count) and reply.count(b"\r\nname-") == 20_000


def test_an_oversized_request_is_refused_and_the_connection_stays_open() -> None:
    clients = SocketlessRespClients(cache)
    client = clients.connect()
    too_long = encoded(b"SET", b"k", b"x" * (VALUE_BYTES_MAX + 1))
    too_much = encoded(b"MSET", *[b"k", b"x" * 1_000_000] * 17)

    assert ask(clients, client, too_long + too_much + encoded(b"INCR", b"n")) == [
        b"-ERR string exceeds maximum allowed size (proto-max-bulk-len): the limit is 1048576 bytes\r\n",
        b"-ERR the request is too large: the limit is 16777216 bytes\r\n",
        b":1\r\n",
    ]


def test_an_oversized_transaction_is_refused_as_a_whole() -> None:
    clients = SocketlessRespClients(cache)
    client = clients.connect()
    sets = encoded(b"SET", b"k", b"x" * 1_000_000) * 17
    ending = encoded(b"EXEC") + encoded(b"DBSIZE")

    _, *queued, refusal, aborted, keys = ask(clients, client, encoded(b"MULTI") + sets + ending)

    assert queued == [b"+QUEUED\r\n"] * 16
    assert refusal == b"-ERR the transaction is too large: the limit is 16777216 bytes\r\n"
    assert aborted.startswith(b"-EXECABORT") and keys == b":0\r\n"


def test_an_oversized_key_or_request_for_an_app_is_refused_with_the_limit() -> None:
    clients = SocketlessRespClients(orders, frame_bytes_max=4096, key_bytes_max=64)
    client = clients.connect()

    def order(key: bytes, note: bytes = b"") -> list[bytes]:
        return ask(clients, client, encoded(b"ORDER.NEW", key, b"buy", b"1", b"1", b"0", note))

    assert order(b"k" * 65) == [b"-ERR the key is too long: the limit is 64 bytes\r\n"]
    assert order(b"k", b"x" * 4_016) == [
        b"-ERR the request is too large: the limit is 4016 bytes\r\n"
    ]
    assert order(b"k" * 64) == order(b"k", b"x" * 3_900) == [b":1\r\n"]


class Page(Actor[str]):
    @command(id=1)
    def open(self) -> None: ...

    @query(id=2)
    def text(self, size: int) -> str:
        return "x" * size


def test_an_answer_that_comes_in_parts_is_refused_with_the_limit(monkeypatch) -> None:
    clients = SocketlessRespClients(App(actors=[Page], resp={"OPEN": Page.open, "TEXT": Page.text}))
    whole = type(clients.fold).answer
    monkeypatch.setattr(type(clients.fold), "answer", lambda *both: split(whole(*both)))
    client = clients.connect()
    clients.ask(client, encoded(b"OPEN", b"a"))

    (refusal,) = clients.ask(client, encoded(b"TEXT", b"a", b"200000"))

    assert refusal.startswith(b"-ERR the answer has 2000") and b"this port allows 654" in refusal
    assert b"xxx" in clients.ask(client, encoded(b"TEXT", b"a", b"3"))[0]


def test_an_unauthenticated_client_cannot_send_a_large_request() -> None:
    clients = SocketlessRespClients(cache, tokens=(b"secret",))
    client = clients.connect()

    assert ask(clients, client, encoded(b"SET", b"k", b"x" * 150_000)) == [
        b"-ERR Protocol error: unauthenticated bulk length\r\n"
    ]


def test_replies_of_any_size_are_converted_to_resp3() -> None:
    clients = SocketlessRespClients(cache)
    client = clients.connect()
    large = b"x" * 100_000
    ask(clients, client, encoded(b"HSET", b"h", b"f", large) + encoded(b"SET", b"s", large))
    clients.send(client, encoded(b"HELLO", b"3"))
    assert b"proto\r\n:3\r\n" in clients.take(client)
    data = (
        encoded(b"MGET", b"s", b"none") + encoded(b"HGETALL", b"h") + encoded(b"GET", b"none")
        + encoded(b"MULTI") + encoded(b"HGETALL", b"h") + encoded(b"GET", b"none") + encoded(b"EXEC")
        + encoded(b"HRANDFIELD", b"h", b"1", b"WITHVALUES") + encoded(b"PING")
    )  # fmt: skip
    clients.send(client, data)
    replies = b""
    while clients.answer() or clients.report.output_bytes:
        replies += clients.take(client)
        clients.send(client, b"")

    bulk = b"$100000\r\n" + large + b"\r\n"
    map_ = b"%1\r\n$1\r\nf\r\n" + bulk
    assert replies == (
        b"*2\r\n" + bulk + b"_\r\n" + map_ + b"_\r\n" + b"+OK\r\n+QUEUED\r\n+QUEUED\r\n"
        b"*2\r\n" + map_ + b"_\r\n" + b"*1\r\n*2\r\n$1\r\nf\r\n" + bulk + b"+PONG\r\n"
    )
