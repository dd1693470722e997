"""A client that speaks Redis's protocol (RESP) gets the replies that Redis would give, in the order
of its commands.

These tests use the gateway's C code without sockets, with an app's real machine behind it: order,
limits, invalid bytes, transactions, and commands that an app defines.
"""

import random
import struct
from typing import Any

import pytest
from apps.orders import app as orders
from hypothesis import given, settings
from hypothesis import strategies as st
from resp_client import encoded, replies_in
from socketless_resp import SocketlessRespClients

from leftfold.actors import Actor, App, DefinitionError, command
from leftfold.actors.cache import app as cache
from leftfold.actors.ledger import Deposit, Ledger
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.gateway.resp.command_table import CommandTable

OPEN, COMMAND, CLOSE, QUERY = 2, 3, 4, 5
CLOSED = 3


def said(*lines: str) -> bytes:
    """Inline commands as RESP requests."""
    return b"".join(encoded(*line.encode().split()) for line in lines)


def test_pipelined_commands_go_to_logic_as_one_and_are_answered_in_order() -> None:
    clients = SocketlessRespClients(cache)
    one = clients.connect()
    clients.send(one, said("SET k 5", "INCR k", "GET k", "PING", "INCR k", "GET nothing"))

    assert clients.kinds() == [OPEN, COMMAND]
    assert clients.settle(one) == [
        b"+OK\r\n", b":6\r\n", b"$1\r\n6\r\n", b"+PONG\r\n", b":7\r\n", b"$-1\r\n",
    ]  # fmt: skip


def test_commands_that_only_read_are_a_query_and_write_nothing_to_the_log() -> None:
    clients = SocketlessRespClients(cache)
    one = clients.connect()
    clients.ask(one, said("SET k 5"))
    index = clients.fold.index
    clients.send(one, said("GET k", "EXISTS k", "TTL k"))

    assert clients.kinds() == [QUERY]
    assert clients.settle(one) == [b"$1\r\n5\r\n", b":1\r\n", b":-1\r\n"]
    assert clients.fold.index == index


def test_reading_a_new_database_finds_it_empty() -> None:
    clients = SocketlessRespClients(cache)

    assert clients.ask(clients.connect(), said("GET k", "DBSIZE")) == [b"$-1\r\n", b":0\r\n"]


def test_a_later_write_never_overtakes_a_read() -> None:
    """A write that arrives while the read is in flight waits for its reply."""
    clients = SocketlessRespClients(cache)
    one = clients.connect()
    clients.ask(one, said("SET k old"))
    clients.send(one, said("GET k"))
    with pytest.raises(AssertionError):
        clients.feed(one, said("SET k new"))

    assert clients.settle(one) == [b"$3\r\nold\r\n"]
    assert clients.ask(one, said("SET k new", "GET k")) == [b"+OK\r\n", b"$3\r\nnew\r\n"]


def test_a_connection_has_one_session_which_is_closed_with_it() -> None:
    clients = SocketlessRespClients(cache)
    one = clients.connect()
    clients.ask(one, said("INCR k"))
    clients.ask(one, said("INCR k"))
    sessions = clients.fold.machine.state.sessions
    assert len(sessions) == 1
    clients.ask(one, said("QUIT"))
    clients.flush()
    clients.send(clients.connect(), b"")

    assert clients.kinds() == [CLOSE]
    clients.answer()
    assert len(sessions) == 0


def test_connection_commands_of_redis_clients_are_answered_as_by_redis() -> None:
    clients = SocketlessRespClients(cache)
    one = clients.connect()

    def answer(*words: str) -> bytes:
        return b"".join(clients.ask(one, encoded(*(word.encode() for word in words))))

    assert answer("PING", "hello") == b"$5\r\nhello\r\n"
    assert answer("ECHO", "x") == b"$1\r\nx\r\n"
    assert answer("SELECT", "0") == b"+OK\r\n"
    assert answer("SELECT", "16") == b"-ERR DB index is out of range\r\n"
    assert answer("SELECT", "x") == b"-ERR value is not an integer or out of range\r\n"
    assert answer("HELLO", "4") == b"-NOPROTO unsupported protocol version\r\n"
    assert b"proto\r\n:2\r\n" in answer("HELLO", "2", "SETNAME", "me")
    assert answer("CLIENT", "GETNAME") == b"$2\r\nme\r\n"
    assert answer("CLIENT", "SETNAME", "a b").startswith(b"-ERR Client names cannot contain")
    assert answer("CLIENT", "SETINFO", "LIB-NAME", "x") == b"+OK\r\n"
    assert answer("client", "id") == b":1\r\n"
    assert answer("CONFIG", "GET", "save") == b"*2\r\n$4\r\nsave\r\n$0\r\n\r\n"
    assert b"yes" in answer("CONFIG", "GET", "appendonly")
    assert answer("COMMAND", "DOCS") == b"*0\r\n"
    assert int(answer("COMMAND", "COUNT")[1:-2]) > 50
    assert b"redis_version" in answer("INFO")
    assert answer("AUTH", "x").startswith(b"-ERR AUTH <password> called without any password")
    assert answer("GET") == b"-ERR wrong number of arguments for 'get' command\r\n"
    assert (
        answer("nosuch", "a\r\nb")
        == b"-ERR unknown command 'nosuch', with args beginning with: 'a  b' \r\n"
    )


def test_a_client_must_authenticate_first_if_the_replica_has_tokens() -> None:
    clients = SocketlessRespClients(cache, tokens=(b"secret",))
    one = clients.connect()

    assert clients.ask(one, said("GET k")) == [b"-NOAUTH Authentication required.\r\n"]
    assert clients.ask(one, said("AUTH wrong"))[0].startswith(b"-WRONGPASS")
    assert clients.ask(one, said("AUTH secret", "INCR k")) == [b"+OK\r\n", b":1\r\n"]
    two = clients.connect()
    assert clients.ask(two, said("HELLO 2"))[0].startswith(b"-NOAUTH HELLO must be called")
    assert clients.ask(two, said("HELLO 2 AUTH default secret", "GET k"))[1] == b"$1\r\n1\r\n"


def test_a_transaction_is_applied_as_one_command() -> None:
    clients = SocketlessRespClients(cache)
    one = clients.connect()
    queued = [b"+OK\r\n", b"+QUEUED\r\n", b"+QUEUED\r\n", b"+QUEUED\r\n"]
    assert clients.ask(one, said("MULTI", "SET k x", "INCR k", "PING")) == queued
    clients.send(one, said("EXEC"))
    assert clients.kinds() == [OPEN, COMMAND]
    assert clients.settle(one) == [
        b"*3\r\n+OK\r\n-ERR value is not an integer or out of range\r\n+PONG\r\n"
    ]
    assert clients.ask(one, said("MULTI", "EXEC")) == [b"+OK\r\n", b"*0\r\n"]
    assert clients.ask(one, said("MULTI", "INCR", "INCR n", "EXEC", "GET n"))[1:] == [
        b"-ERR wrong number of arguments for 'incr' command\r\n",
        b"+QUEUED\r\n",
        b"-EXECABORT Transaction discarded because of previous errors.\r\n",
        b"$-1\r\n",
    ]
    assert clients.ask(one, said("MULTI", "MULTI", "INCR n", "DISCARD", "GET n", "EXEC", "DISCARD")) == [
        b"+OK\r\n",
        b"-ERR MULTI calls can not be nested\r\n",
        b"+QUEUED\r\n",
        b"+OK\r\n",
        b"$-1\r\n",
        b"-ERR EXEC without MULTI\r\n",
        b"-ERR DISCARD without MULTI\r\n",
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("data", "why"),
    [
        (b"*1\r\n+PING\r\n", b"expected '$', got '+'"),
        (b"*x\r\n", b"invalid multibulk length"),
        (b"*99999999\r\n", b"invalid multibulk length"),
        (b"*1\r\n$-5\r\n", b"invalid bulk length"),
        (b"*1\r\n$999999999\r\n", b"invalid bulk length"),
        (b"*" + b"1" * 100, b"too big mbulk count string"),
        (b"*1\r\n$" + b"1" * 100, b"too big bulk count string"),
        (b'SET k "x\r\n', b"unbalanced quotes in request"),
        (b"x" * 20_000, b"too big inline request"),
    ],
)
def test_an_invalid_request_gets_redis_error_and_closes_the_connection(
    data: bytes, why: bytes
) -> None:
    clients = SocketlessRespClients(cache)
    one = clients.connect()

    assert clients.ask(one, said("PING") + data) == [
        b"+PONG\r\n",
        b"-ERR Protocol error: " + why + b"\r\n",
    ]
    assert clients.state(one) == CLOSED


def test_inline_requests_are_parsed_as_by_redis() -> None:
    clients = SocketlessRespClients(cache)
    one = clients.connect()
    clients.ask(one, b"\r\n\r\nSET k \"a b\\x41\\n\\\"\" \r\nSET l 'it\\'s'\r\n*0\r\n")

    assert clients.ask(one, b"MGET k l\n") == [b"*2\r\n$6\r\na bA\n\"\r\n$4\r\nit's\r\n"]


@settings(max_examples=150, deadline=None)
@given(st.data())
def test_replies_do_not_depend_on_where_the_stream_is_cut(data: st.DataObject) -> None:
    lines = data.draw(
        st.lists(
            st.sampled_from(
                ["INCR a", "GET a", "SET b x", "MGET a b", "PING", "MULTI", "EXEC", "DBSIZE",
                 "HGETALL b", "nosuch", "ORDER.NEW s buy 1.5 2", "ORDER.COUNT s", "ORDER.NEW s", "APPEND b y"]
            ),
            max_size=60,
        )
    )  # fmt: skip
    whole = said(*lines)
    one, two = SocketlessRespClients(orders), SocketlessRespClients(orders)
    together = one.ask(first := one.connect(), whole)
    pieces: list[bytes] = []
    other = two.connect()
    at = 0
    while at < len(whole):
        size = data.draw(st.integers(1, 80))
        pieces += two.ask(other, whole[at : at + size])
        at += size

    assert together == pieces and len(together) == len(lines)
    assert one.state(first) == two.state(other) == 2


def test_many_large_replies_arrive_in_order() -> None:
    clients = SocketlessRespClients(cache, output_bytes_max=1 << 22)
    one = clients.connect()
    for number in range(20):
        clients.ask(one, encoded(b"SET", b"%d" % number, b"%d" % number * 10_000))
    replies = clients.ask(one, said(*(f"GET {number}" for number in range(20)), "INCR n"))

    assert [reply[-10:-2][-1:] for reply in replies[:20]] == [b"%d" % (n % 10) for n in range(20)]
    assert replies[20] == b":1\r\n"


def test_a_client_that_reads_no_replies_has_no_more_commands_processed() -> None:
    clients = SocketlessRespClients(cache, output_bytes_max=1 << 18)
    one = clients.connect()
    clients.ask(one, encoded(b"SET", b"k", bytes(40_000)))
    clients.send(one, said(*["GET k"] * 60))
    for _ in range(60):
        clients.answer()
        clients.send(one, b"")

    assert clients.state(one) == 2 and clients.report.output_bytes < 1 << 18
    assert len(clients.settle(one)) == 60


def batched(items: list[bytes]) -> list[tuple[bytes, bytes]]:
    return list(zip(items[::2], items[1::2], strict=True))


def test_an_app_defines_resp_commands_that_its_actors_handle() -> None:
    clients = SocketlessRespClients(orders)
    one = clients.connect()

    assert clients.ask(one, said("ORDER.LAST ACME", "ORDER.NEW ACME buy 1.5 10", "order.count ACME")) == [
        b"$-1\r\n", b":1\r\n", b":1\r\n",
    ]  # fmt: skip
    words = clients.ask(one, said("ORDER.NEW ACME sell 2 3 1 note", "ORDER.LAST ACME"))[1]
    assert words.startswith(b"*10\r\n") and {
        b"$4\r\nside\r\n$4\r\nsell\r\n",
        b"$5\r\nprice\r\n$1\r\n2\r\n",
        b"$8\r\nquantity\r\n:3\r\n",
        b"$6\r\nurgent\r\n:1\r\n",
        b"$4\r\nnote\r\n$4\r\nnote\r\n",
    } == {b"".join(pair) for pair in batched(replies_in(words[5:]))}
    assert clients.ask(one, said("ORDER.NEW ACME buy x 1")) == [
        b"-ERR value is not a valid float\r\n"
    ]
    assert clients.ask(one, said("ORDER.NEW ACME buy 1 1.5")) == [
        b"-ERR value is not an integer or out of range\r\n"
    ]
    assert clients.ask(one, said("ORDER.NEW ACME buy 1")) == [
        b"-ERR wrong number of arguments for 'order.new' command\r\n"
    ]
    assert clients.ask(one, said("ORDER.NEW ACME buy 1 1 1 n more")) == [
        b"-ERR wrong number of arguments for 'order.new' command\r\n"
    ]
    assert clients.ask(one, said("ORDER.NEW ACME hold 1 1"))[0].startswith(b"-ERR ")
    assert clients.ask(one, encoded(b"ORDER.NEW", b"\xff", b"buy", b"1", b"1")) == [
        b"-ERR value is not valid UTF-8\r\n"
    ]
    assert clients.ask(one, said("ORDER.NEW ACME buy 1 0")) == [
        b"-REJECTED the quantity must be positive\r\n"
    ]
    assert clients.ask(one, said("ORDER.COUNT ACME", "INCR k", "ORDER.NEW ACME buy 1 1", "ORDER.COUNT ACME")) == [
        b":2\r\n", b":1\r\n", b":3\r\n", b":3\r\n",
    ]  # fmt: skip


def test_a_refused_command_gets_an_error_and_its_number_is_used_again() -> None:
    clients = SocketlessRespClients(cache)
    one = clients.connect()
    clients.ask(one, said("INCR k"))
    for reason, text, told in (
        (1, b"127.0.0.1:7", b"-READONLY this replica does not lead; the leader is 127.0.0.1:7\r\n"),
        (3, b"the disk is full", b"-MISCONF the disk is full\r\n"),
    ):
        clients.send(one, said("MULTI", "INCR k", "INCR k", "EXEC", "INCR k"))
        (slot,) = clients.slots
        clients.slots = []
        head = struct.pack("<IHH", 32 + len(text), 22, reason | COMMAND << 8)
        clients.deliver(head + slot[8:32] + text)
        assert clients.settle(one) == [b"+OK\r\n", b"+QUEUED\r\n", b"+QUEUED\r\n", told, told]
    assert clients.ask(one, said("INCR k")) == [b":2\r\n"]


def test_an_expired_session_is_replaced_without_an_error() -> None:
    clients = SocketlessRespClients(cache)
    one = clients.connect()
    clients.ask(one, said("INCR k", "INCR k"))
    sessions = clients.fold.machine.state.sessions
    for id in sessions.table.ids():
        sessions.close(id)

    assert clients.ask(one, said("INCR k")) == [b":3\r\n"]
    assert clients.ask(one, said("INCR k")) == [b":4\r\n"]


def test_a_connection_is_closed_with_an_error_if_no_reply_comes_in_time() -> None:
    clients = SocketlessRespClients(cache)
    one = clients.connect()
    clients.send(one, said("INCR k"))
    clients.now_ns += 31 * 10**9
    clients.expire()

    assert clients.take(one).startswith(b"-ERR the replica did not answer in time")
    assert clients.state(one) == CLOSED


def test_an_idle_resp_client_stays_connected() -> None:
    clients = SocketlessRespClients(cache, idle_ns=1000)
    one = clients.connect()
    clients.ask(one, said("PING"))
    clients.now_ns += 10**15
    clients.expire()

    assert clients.state(one) == 2


def test_a_connection_over_the_limit_gets_an_error_in_resp() -> None:
    clients = SocketlessRespClients(cache, connections_max=1)
    clients.connect()
    two = clients.connect()

    assert clients.take(two) == b"-ERR too many connections on this replica\r\n"


def test_no_command_is_lost_when_the_ring_is_full() -> None:
    clients = SocketlessRespClients(cache, frame_bytes_max=1024)
    clients.room = 1024
    numbers_of_clients = [clients.connect() for _ in range(8)]
    replies: dict[int, list[bytes]] = {number: [] for number in numbers_of_clients}
    for number in numbers_of_clients:
        data = said(*["INCR k"] * 200)
        for at in range(0, len(data), 900):
            replies[number] += clients.ask(number, data[at : at + 900])

    numbers = sorted(int(reply[1:-2]) for some in replies.values() for reply in some)
    assert numbers == list(range(1, 1601))


@pytest.mark.parametrize("app", [cache, orders], ids=["cache", "orders"])
def test_random_bytes_neither_crash_the_gateway_nor_leave_connections(app: App) -> None:
    seed = random.randrange(1 << 32)
    print(f"seed {seed}")
    chance = random.Random(seed)
    clients = SocketlessRespClients(app, frame_bytes_max=4096)
    good = [
        said(
            "SET k v",
            "GET k",
            "MULTI",
            "INCR n",
            "EXEC",
            "ORDER.NEW a buy 1 1",
            "HSET h f v",
            "SCAN 0",
        )
    ]
    good.append(encoded(b"HELLO", b"2", b"SETNAME", b"x"))
    good.append(b"set a 'b c'\r\nECHO \"\\x00\"\r\n")
    for _ in range(1500):
        number = clients.connect()
        data = bytearray(b"".join(chance.choices(good, k=chance.randrange(1, 4))))
        for _ in range(chance.randrange(6)):
            at = chance.randrange(len(data))
            what = chance.randrange(4)
            if what == 0:
                data[at] = chance.randrange(256)
            elif what == 1:
                del data[at : at + chance.randrange(9)]
            elif what == 2:
                data[at:at] = chance.randbytes(chance.randrange(9))
            else:
                data[at:at] = chance.choice([b"*", b"$", b"\r\n", b"-1", b"9" * 12, b'"', b"'"])
            if not data:
                break
        at = 0
        while at < len(data) and clients.state(number) == 2:
            size = chance.randrange(1, 200)
            clients.ask(number, bytes(data[at : at + size]))
            at += size
        if clients.state(number) == 2:
            clients.ask(number, b"\r\nQUIT\r\n")
        if chance.randrange(2) or clients.report.connections > 10:
            clients.now_ns += 10**12
            clients.flush()
            clients.expire()
            clients.flush()
        if clients.report.connections > 10:
            clients = SocketlessRespClients(app, frame_bytes_max=4096)


def test_invalid_names_of_resp_commands_are_refused_when_the_app_is_created() -> None:
    for resp in ({"two words": Deposit}, {"": Deposit}, {"x" * 40: Deposit}, {"X": int}):
        with pytest.raises(DefinitionError):
            App(actors=[Ledger], resp=resp)  # type: ignore[arg-type]
    given: Any = {"GET": Deposit}
    with pytest.raises(OperatorError, match=r"APP\.GET"):
        CommandTable.of(App(actors=[Ledger], resp=given))
    with pytest.raises(OperatorError, match="no commands for Redis clients"):
        CommandTable.of(App(actors=[Ledger]))


def test_the_test_client_returns_only_complete_replies() -> None:
    assert replies_in(b"*2\r\n:1\r\n$2\r\nab\r\n+O") == [b"*2\r\n:1\r\n$2\r\nab\r\n"]


def test_a_client_that_selects_resp3_gets_its_null_and_map_types() -> None:
    clients = SocketlessRespClients(orders)
    one = clients.connect()
    clients.send(one, said("HELLO 3"))
    assert clients.take(one).startswith(b"%7\r\n")
    clients.send(one, said("HSET h f v", "HGETALL h", "GET none", "MGET none none", "hgetall none"))
    clients.send(one, b"") if clients.answer() else None
    assert clients.take(one) == b":1\r\n%1\r\n$1\r\nf\r\n$1\r\nv\r\n_\r\n*2\r\n_\r\n_\r\n%0\r\n"
    clients.send(one, said("MULTI", "HGETALL h", "GET none", "EXEC", "ORDER.LAST x"))
    while clients.answer():
        clients.send(one, b"")
    assert clients.take(one).endswith(b"+QUEUED\r\n*2\r\n%1\r\n$1\r\nf\r\n$1\r\nv\r\n_\r\n_\r\n")


def test_a_method_whose_id_the_log_assigns_is_refused_with_the_remedy() -> None:
    class Counter(Actor[str]):
        @command
        def add(self) -> None: ...

    with pytest.raises(DefinitionError, match=r"Counter.add needs a fixed id.*@command\(id=1\)"):
        App(actors=[Counter], resp={"ADD": Counter.add})
