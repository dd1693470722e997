"""A RESP client gets the replies that Redis would give, in the order of its commands.

These tests run the gateway's C code without sockets, against an app's real state machine. They
cover ordering, limits, invalid bytes, transactions, and app-defined commands.
"""

import random
import struct
from typing import Any

import pytest
from apps.orders import app as orders
from harnesses.socketless_resp import SocketlessRespClients
from hypothesis import given, settings
from hypothesis import strategies as st
from processes.resp_client import encoded, replies_in

from leftfold.actors import Actor, App, DefinitionError, command
from leftfold.actors.cache import app as cache
from leftfold.actors.ledger import Deposit, Ledger
from leftfold.actors.protocol.slot_layout import SlotType
from leftfold.runtime._native import lib
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.gateway.resp.command_table import CommandTable
from leftfold.runtime.protocol.client_frames import QUEUED

OPEN, COMMAND, CLOSE, QUERY = 2, 3, 4, 5
CLOSED = 3


def requests(*lines: str) -> bytes:
    """Encode inline commands as RESP requests."""
    return b"".join(encoded(*line.encode().split()) for line in lines)


def test_pipelined_commands_reach_logic_as_one_command_and_are_answered_in_order() -> None:
    clients = SocketlessRespClients(cache)
    client = clients.connect()
    clients.send(client, requests("SET k 5", "INCR k", "GET k", "PING", "INCR k", "GET nothing"))

    assert clients.kinds() == [OPEN, COMMAND]
    assert clients.settle(client) == [
        b"+OK\r\n", b":6\r\n", b"$1\r\n6\r\n", b"+PONG\r\n", b":7\r\n", b"$-1\r\n",
    ]  # fmt: skip


def test_read_only_commands_are_a_query_and_write_nothing_to_the_log() -> None:
    clients = SocketlessRespClients(cache)
    client = clients.connect()
    clients.ask(client, requests("SET k 5"))
    index = clients.fold.index
    clients.send(client, requests("GET k", "EXISTS k", "TTL k"))

    assert clients.kinds() == [QUERY]
    assert clients.settle(client) == [b"$1\r\n5\r\n", b":1\r\n", b":-1\r\n"]
    assert clients.fold.index == index


def test_a_new_database_is_empty() -> None:
    clients = SocketlessRespClients(cache)

    assert clients.ask(clients.connect(), requests("GET k", "DBSIZE")) == [b"$-1\r\n", b":0\r\n"]


def test_a_later_write_never_overtakes_a_read() -> None:
    """A write that arrives while the read is in flight waits for its reply."""
    clients = SocketlessRespClients(cache)
    client = clients.connect()
    clients.ask(client, requests("SET k old"))
    clients.send(client, requests("GET k"))
    with pytest.raises(AssertionError):
        clients.feed(client, requests("SET k new"))

    assert clients.settle(client) == [b"$3\r\nold\r\n"]
    assert clients.ask(client, requests("SET k new", "GET k")) == [b"+OK\r\n", b"$3\r\nnew\r\n"]


def test_a_connection_has_one_session_which_is_closed_with_it() -> None:
    clients = SocketlessRespClients(cache)
    client = clients.connect()
    clients.ask(client, requests("INCR k"))
    clients.ask(client, requests("INCR k"))
    sessions = clients.fold.machine.state.sessions
    assert len(sessions) == 1
    clients.ask(client, requests("QUIT"))
    clients.flush()
    clients.send(clients.connect(), b"")

    assert clients.kinds() == [CLOSE]
    clients.answer()
    assert len(sessions) == 0


def test_connection_commands_get_the_same_replies_as_in_redis() -> None:
    clients = SocketlessRespClients(cache)
    client = clients.connect()

    def answer(*words: str) -> bytes:
        return b"".join(clients.ask(client, encoded(*(word.encode() for word in words))))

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
    for name, listed in (("CLIENT", b"SETNAME"), ("COMMAND", b"COUNT"), ("CONFIG", b"GET")):
        assert answer(name, "UNBLOCK").endswith(b"Try %b HELP.\r\n" % name.encode())
        assert answer(name, "help").startswith(b"*2\r\n+%b <subcommand>" % name.encode())
        assert listed in answer(name, "help")
    assert answer("CONFIG", "GET", "save") == b"*2\r\n$4\r\nsave\r\n$0\r\n\r\n"
    assert b"yes" in answer("CONFIG", "GET", "appendonly")
    assert answer("COMMAND", "DOCS") == b"*0\r\n"
    assert int(answer("COMMAND", "COUNT")[1:-2]) > 50
    assert b"redis_version" in answer("INFO")
    assert answer("AUTH", "x") == b"+OK\r\n", "unlike in Redis, clients can get a token first"
    assert answer("GET") == b"-ERR wrong number of arguments for 'get' command\r\n"
    assert (
        answer("nosuch", "a\r\nb")
        == b"-ERR unknown command 'nosuch', with args beginning with: 'a  b' \r\n"
    )


def test_a_client_must_authenticate_first_if_the_replica_has_tokens() -> None:
    clients = SocketlessRespClients(cache, tokens=(b"secret",))
    client = clients.connect()

    assert clients.ask(client, requests("GET k")) == [b"-NOAUTH Authentication required.\r\n"]
    assert clients.ask(client, requests("AUTH wrong"))[0].startswith(b"-WRONGPASS")
    assert clients.ask(client, requests("AUTH secret", "INCR k")) == [b"+OK\r\n", b":1\r\n"]
    other_client = clients.connect()
    assert clients.ask(other_client, requests("HELLO 2"))[0].startswith(
        b"-NOAUTH HELLO must be called"
    )
    assert (
        clients.ask(other_client, requests("HELLO 2 AUTH default secret", "GET k"))[1]
        == b"$1\r\n1\r\n"
    )


def test_a_transaction_is_applied_as_one_command() -> None:
    clients = SocketlessRespClients(cache)
    client = clients.connect()
    queued = [b"+OK\r\n", b"+QUEUED\r\n", b"+QUEUED\r\n", b"+QUEUED\r\n"]
    assert clients.ask(client, requests("MULTI", "SET k x", "INCR k", "PING")) == queued
    clients.send(client, requests("EXEC"))
    assert clients.kinds() == [OPEN, COMMAND]
    assert clients.settle(client) == [
        b"*3\r\n+OK\r\n-ERR value is not an integer or out of range\r\n+PONG\r\n"
    ]
    assert clients.ask(client, requests("MULTI", "EXEC")) == [b"+OK\r\n", b"*0\r\n"]
    assert clients.ask(client, requests("MULTI", "INCR", "INCR n", "EXEC", "GET n"))[1:] == [
        b"-ERR wrong number of arguments for 'incr' command\r\n",
        b"+QUEUED\r\n",
        b"-EXECABORT Transaction discarded because of previous errors.\r\n",
        b"$-1\r\n",
    ]
    assert clients.ask(client, requests("MULTI", "MULTI", "INCR n", "DISCARD", "GET n", "EXEC", "DISCARD")) == [
        b"+OK\r\n",
        b"-ERR MULTI calls can not be nested\r\n",
        b"+QUEUED\r\n",
        b"+OK\r\n",
        b"$-1\r\n",
        b"-ERR EXEC without MULTI\r\n",
        b"-ERR DISCARD without MULTI\r\n",
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("data", "reason"),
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
def test_an_invalid_request_gets_the_redis_error_and_closes_the_connection(
    data: bytes, reason: bytes
) -> None:
    clients = SocketlessRespClients(cache)
    client = clients.connect()

    assert clients.ask(client, requests("PING") + data) == [
        b"+PONG\r\n",
        b"-ERR Protocol error: " + reason + b"\r\n",
    ]
    assert clients.state(client) == CLOSED


def test_inline_requests_are_parsed_as_in_redis() -> None:
    clients = SocketlessRespClients(cache)
    client = clients.connect()
    clients.ask(client, b"\r\n\r\nSET k \"a b\\x41\\n\\\"\" \r\nSET l 'it\\'s'\r\n*0\r\n")

    assert clients.ask(client, b"MGET k l\n") == [b"*2\r\n$6\r\na bA\n\"\r\n$4\r\nit's\r\n"]


@pytest.mark.long
@settings(max_examples=150, deadline=None)
@given(st.data())
def test_replies_do_not_depend_on_where_the_stream_is_split(data: st.DataObject) -> None:
    lines = data.draw(
        st.lists(
            st.sampled_from(
                ["INCR a", "GET a", "SET b x", "MGET a b", "PING", "MULTI", "EXEC", "DBSIZE",
                 "HGETALL b", "nosuch", "ORDER.NEW s buy 1.5 2", "ORDER.COUNT s", "ORDER.NEW s", "APPEND b y"]
            ),
            max_size=60,
        )
    )  # fmt: skip
    whole = requests(*lines)
    unsplit, split = SocketlessRespClients(orders), SocketlessRespClients(orders)
    together = unsplit.ask(first := unsplit.connect(), whole)
    pieces: list[bytes] = []
    other = split.connect()
    at = 0
    while at < len(whole):
        size = data.draw(st.integers(1, 80))
        pieces += split.ask(other, whole[at : at + size])
        at += size

    assert together == pieces and len(together) == len(lines)
    assert unsplit.state(first) == split.state(other) == 2


def test_many_large_replies_arrive_in_order() -> None:
    clients = SocketlessRespClients(cache, output_bytes_max=1 << 22)
    client = clients.connect()
    for number in range(20):
        clients.ask(client, encoded(b"SET", b"%d" % number, b"%d" % number * 10_000))
    replies = clients.ask(client, requests(*(f"GET {number}" for number in range(20)), "INCR n"))

    assert [reply[-10:-2][-1:] for reply in replies[:20]] == [b"%d" % (n % 10) for n in range(20)]
    assert replies[20] == b":1\r\n"


def test_a_client_that_reads_no_replies_has_no_more_commands_processed() -> None:
    clients = SocketlessRespClients(cache, output_bytes_max=1 << 18)
    client = clients.connect()
    clients.ask(client, encoded(b"SET", b"k", bytes(40_000)))
    clients.send(client, requests(*["GET k"] * 60))
    for _ in range(60):
        clients.answer()
        clients.send(client, b"")

    assert clients.state(client) == 2 and clients.report.output_bytes < 1 << 18
    assert len(clients.settle(client)) == 60


def batched(items: list[bytes]) -> list[tuple[bytes, bytes]]:
    return list(zip(items[::2], items[1::2], strict=True))


def test_an_app_defines_resp_commands_that_its_actors_handle() -> None:
    clients = SocketlessRespClients(orders)
    client = clients.connect()

    assert clients.ask(client, requests("ORDER.LAST ACME", "ORDER.NEW ACME buy 1.5 10", "order.count ACME")) == [
        b"$-1\r\n", b":1\r\n", b":1\r\n",
    ]  # fmt: skip
    last_order = clients.ask(client, requests("ORDER.NEW ACME sell 2 3 1 note", "ORDER.LAST ACME"))[
        1
    ]
    assert last_order.startswith(b"*10\r\n") and {
        b"$4\r\nside\r\n$4\r\nsell\r\n",
        b"$5\r\nprice\r\n$1\r\n2\r\n",
        b"$8\r\nquantity\r\n:3\r\n",
        b"$6\r\nurgent\r\n:1\r\n",
        b"$4\r\nnote\r\n$4\r\nnote\r\n",
    } == {b"".join(pair) for pair in batched(replies_in(last_order[5:]))}
    assert clients.ask(client, requests("ORDER.NEW ACME buy x 1")) == [
        b"-ERR value is not a valid float\r\n"
    ]
    assert clients.ask(client, requests("ORDER.NEW ACME buy 1 1.5")) == [
        b"-ERR value is not an integer or out of range\r\n"
    ]
    assert clients.ask(client, requests("ORDER.NEW ACME buy 1")) == [
        b"-ERR wrong number of arguments for 'order.new' command\r\n"
    ]
    assert clients.ask(client, requests("ORDER.NEW ACME buy 1 1 1 n more")) == [
        b"-ERR wrong number of arguments for 'order.new' command\r\n"
    ]
    assert clients.ask(client, requests("ORDER.NEW ACME hold 1 1"))[0].startswith(b"-ERR ")
    assert clients.ask(client, encoded(b"ORDER.NEW", b"\xff", b"buy", b"1", b"1")) == [
        b"-ERR value is not valid UTF-8\r\n"
    ]
    assert clients.ask(client, requests("ORDER.NEW ACME buy 1 0")) == [
        b"-REJECTED the quantity must be positive\r\n"
    ]
    assert clients.ask(client, requests("ORDER.COUNT ACME", "INCR k", "ORDER.NEW ACME buy 1 1", "ORDER.COUNT ACME")) == [
        b":2\r\n", b":1\r\n", b":3\r\n", b":3\r\n",
    ]  # fmt: skip


def test_a_refused_command_gets_an_error_and_its_number_is_used_again() -> None:
    clients = SocketlessRespClients(cache)
    client = clients.connect()
    clients.ask(client, requests("INCR k"))
    for reason, detail, error in (
        (1, b"127.0.0.1:7", b"-READONLY this replica does not lead; the leader is 127.0.0.1:7\r\n"),
        (3, b"the disk is full", b"-MISCONF the disk is full\r\n"),
    ):
        clients.send(client, requests("MULTI", "INCR k", "INCR k", "EXEC", "INCR k"))
        (slot,) = clients.slots
        clients.slots = []
        head = struct.pack("<IHH", 32 + len(detail), 22, reason | COMMAND << 8)
        clients.deliver(head + slot[8:32] + detail)
        assert clients.settle(client) == [b"+OK\r\n", b"+QUEUED\r\n", b"+QUEUED\r\n", error, error]
    assert clients.ask(client, requests("INCR k")) == [b":2\r\n"]


def test_an_expired_session_is_replaced_without_an_error() -> None:
    clients = SocketlessRespClients(cache)
    client = clients.connect()
    clients.ask(client, requests("INCR k", "INCR k"))
    sessions = clients.fold.machine.state.sessions
    for id in sessions.table.ids():
        sessions.close(id)

    assert clients.ask(client, requests("INCR k")) == [b":3\r\n"]
    assert clients.ask(client, requests("INCR k")) == [b":4\r\n"]


def test_a_connection_is_closed_with_an_error_when_a_reply_times_out() -> None:
    clients = SocketlessRespClients(cache)
    client = clients.connect()
    clients.send(client, requests("INCR k"))
    clients.now_ns += 31 * 10**9
    clients.expire()

    assert clients.take(client).startswith(b"-ERR the replica did not answer in time")
    assert clients.state(client) == CLOSED


@pytest.mark.parametrize("is_paused", [False, True])
def test_a_client_outwaits_an_overload_but_not_a_standstill(is_paused: bool) -> None:
    clients = SocketlessRespClients(cache)
    client = clients.connect()
    clients.send(client, requests("INCR k"))
    notice = QUEUED.pack(
        QUEUED.size, SlotType.QUEUED, is_paused, clients.slots[0][8:24], 0, 0, 0, 0
    )
    for _ in range(2):
        clients.now_ns += 20 * 10**9
        lib.gateway_deliver(clients.handle, notice, len(notice), clients.now_ns)
        clients.expire()

    if is_paused:
        assert clients.take(client).startswith(b"-ERR the replica did not answer in time")
    else:
        assert clients.settle(client) == [b":1\r\n"]


def test_an_idle_resp_client_stays_connected() -> None:
    clients = SocketlessRespClients(cache, idle_ns=1000)
    client = clients.connect()
    clients.ask(client, requests("PING"))
    clients.now_ns += 10**15
    clients.expire()

    assert clients.state(client) == 2


def test_a_connection_over_the_limit_gets_an_error_in_resp() -> None:
    clients = SocketlessRespClients(cache, connections_max=1)
    clients.connect()
    other_client = clients.connect()

    assert clients.take(other_client) == (
        b"-ERR too many connections on this replica: share one client in each process\r\n"
    )


def test_no_command_is_lost_when_the_ring_is_full() -> None:
    clients = SocketlessRespClients(cache, frame_bytes_max=1024)
    clients.room = 1024
    connections = [clients.connect() for _ in range(8)]
    replies: dict[int, list[bytes]] = {number: [] for number in connections}
    for number in connections:
        data = requests(*["INCR k"] * 200)
        for at in range(0, len(data), 900):
            replies[number] += clients.ask(number, data[at : at + 900])

    numbers = sorted(
        int(reply[1:-2]) for client_replies in replies.values() for reply in client_replies
    )
    assert numbers == list(range(1, 1601))


@pytest.mark.long
@pytest.mark.parametrize("app", [cache, orders], ids=["cache", "orders"])
def test_random_bytes_neither_crash_the_gateway_nor_leak_connections(app: App) -> None:
    seed = random.randrange(1 << 32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    clients = SocketlessRespClients(app, frame_bytes_max=4096)
    good = [
        requests(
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
    within_a_huge_argument = 0
    for _ in range(1500):
        number = clients.connect()
        data = bytearray(b"".join(rng.choices(good, k=rng.randrange(1, 4))))
        for _ in range(rng.randrange(6)):
            at = rng.randrange(len(data))
            mutation = rng.randrange(4)
            if mutation == 0:
                data[at] = rng.randrange(256)
            elif mutation == 1:
                del data[at : at + rng.randrange(9)]
            elif mutation == 2:
                data[at:at] = rng.randbytes(rng.randrange(9))
            else:
                data[at:at] = rng.choice([b"*", b"$", b"\r\n", b"-1", b"9" * 12, b'"', b"'"])
            if not data:
                break
        at = 0
        while at < len(data) and clients.state(number) == 2:
            size = rng.randrange(1, 200)
            clients.ask(number, bytes(data[at : at + size]))
            at += size
        for _ in range(3):  # The first of these may only complete an argument.
            if clients.state(number) == 2:
                clients.ask(number, b"\r\nQUIT\r\n" * 400)
        within_a_huge_argument += clients.state(number) == 2
        if rng.randrange(2) or clients.report.connections > 10:
            clients.now_ns += 10**12
            clients.flush()
            clients.expire()
            clients.flush()
            assert clients.report.connections == within_a_huge_argument <= 3


def test_invalid_resp_command_names_are_refused_when_the_app_is_created() -> None:
    for resp in ({"two words": Deposit}, {"": Deposit}, {"x" * 40: Deposit}, {"X": int}):
        with pytest.raises(DefinitionError):
            App(actors=[Ledger], resp=resp)  # type: ignore[arg-type]
    commands: Any = {"GET": Deposit}
    with pytest.raises(OperatorError, match=r"APP\.GET"):
        CommandTable.of(App(actors=[Ledger], resp=commands))
    with pytest.raises(OperatorError, match="no commands for Redis clients"):
        CommandTable.of(App(actors=[Ledger]))


def test_the_test_client_returns_only_complete_replies() -> None:
    assert replies_in(b"*2\r\n:1\r\n$2\r\nab\r\n+O") == [b"*2\r\n:1\r\n$2\r\nab\r\n"]


def test_a_client_that_selects_resp3_gets_its_null_and_map_types() -> None:
    clients = SocketlessRespClients(orders)
    client = clients.connect()
    clients.send(client, requests("HELLO 3"))
    assert clients.take(client).startswith(b"%7\r\n")
    clients.send(
        client, requests("HSET h f v", "HGETALL h", "GET none", "MGET none none", "hgetall none")
    )
    clients.send(client, b"") if clients.answer() else None
    assert clients.take(client) == b":1\r\n%1\r\n$1\r\nf\r\n$1\r\nv\r\n_\r\n*2\r\n_\r\n_\r\n%0\r\n"
    clients.send(client, requests("MULTI", "HGETALL h", "GET none", "EXEC", "ORDER.LAST x"))
    while clients.answer():
        clients.send(client, b"")
    assert clients.take(client).endswith(b"+QUEUED\r\n*2\r\n%1\r\n$1\r\nf\r\n$1\r\nv\r\n_\r\n_\r\n")


def test_a_method_without_a_fixed_id_is_refused_with_a_hint() -> None:
    class Counter(Actor[str]):
        @command
        def add(self) -> None: ...

    with pytest.raises(DefinitionError, match=r"Counter.add needs a fixed id.*@command\(id=1\)"):
        App(actors=[Counter], resp={"ADD": Counter.add})
