"""The state that a connection keeps between commands: its database, watched keys and
transaction."""

import time

import pytest
from harnesses.socketless_resp import SocketlessRespClients
from processes.replica import wait_until
from processes.resp_client import encoded

from leftfold.actors import App
from leftfold.actors.cache import Cache
from leftfold.actors.cache import app as cache
from leftfold.actors.ledger import Deposit, Ledger
from leftfold.runtime.gateway.resp.command_table import REPLACEABLE

CLOSED = 3


def requests(*lines: str) -> bytes:
    """Encode inline commands as RESP requests."""
    return b"".join(encoded(*line.encode().split()) for line in lines)


def test_each_connection_has_its_own_database() -> None:
    clients = SocketlessRespClients(cache)
    client, second = clients.connect(), clients.connect()

    assert clients.ask(client, requests("SET k 0", "SELECT 3", "GET k", "SET k 3", "GET k")) == [
        b"+OK\r\n", b"+OK\r\n", b"$-1\r\n", b"+OK\r\n", b"$1\r\n3\r\n",
    ]  # fmt: skip
    assert clients.ask(second, requests("GET k", "SELECT 3", "GET k")) == [
        b"$1\r\n0\r\n", b"+OK\r\n", b"$1\r\n3\r\n",
    ]  # fmt: skip
    assert clients.ask(second, requests("FLUSHDB", "SELECT 0", "GET k", "SELECT 15", "DBSIZE"))[2:] == [
        b"$1\r\n0\r\n", b"+OK\r\n", b":0\r\n",
    ]  # fmt: skip


def test_select_in_a_transaction_persists_unless_the_transaction_is_aborted() -> None:
    clients = SocketlessRespClients(cache)
    client, second = clients.connect(), clients.connect()

    assert clients.ask(client, requests("MULTI", "SELECT 2", "SET k 2", "EXEC", "GET k"))[3:] == [
        b"*2\r\n+OK\r\n+OK\r\n", b"$1\r\n2\r\n",
    ]  # fmt: skip
    clients.ask(client, requests("SELECT 0", "WATCH w"))
    clients.ask(second, requests("SET w 1"))
    assert clients.ask(client, requests("MULTI", "SELECT 2", "EXEC", "GET k"))[2:] == [
        b"*-1\r\n",
        b"$-1\r\n",
    ]


def test_exec_does_nothing_once_a_watched_key_has_changed() -> None:
    clients = SocketlessRespClients(cache)
    client, second = clients.connect(), clients.connect()
    nil = b"*-1\r\n"

    def outcome(change: str, *watched: str) -> bytes:
        clients.ask(client, requests("FLUSHALL", "SET k 1", "HSET h f v", "SET gone v PX 1000000"))
        assert clients.ask(client, requests(*(watched or ("WATCH k h gone",)))) == [
            b"+OK\r\n"
        ] * max(1, len(watched))
        clients.ask(second, requests(change))
        return clients.ask(client, requests("MULTI", "SET done 1", "EXEC"))[-1]

    for change in (
        "SET k 1", "INCR k", "APPEND k x", "DEL k", "EXPIRE k 100", "HSET h f w", "HDEL h f", "RENAME k z",
        "FLUSHALL", "PERSIST gone", "GETDEL k", "SETRANGE k 0 x", "SETBIT k 1 1", "COPY h k REPLACE", "MSET a 1 k 2",
        "SWAPDB 0 1", "MOVE k 4", "INCRBYFLOAT k 1", "HINCRBY h n 1", "GETEX k EX 10",
    ):  # fmt: skip
        assert outcome(change) == nil, change
        assert clients.ask(client, requests("EXISTS done")) == [b":0\r\n"]
    for change in ("GET k", "SETNX k 2", "SET other 1", "EXPIRE none 1", "DEL none", "PERSIST k"):
        assert outcome(change) == b"*1\r\n+OK\r\n", change
    assert outcome("SET k 2", "WATCH k", "UNWATCH") == b"*1\r\n+OK\r\n"
    assert outcome("SET k 2", "WATCH k", "WATCH h") == nil
    assert (
        clients.ask(client, requests("WATCH k", "SET k 3", "WATCH k", "MULTI", "EXEC"))[-1] == nil
    )
    assert clients.ask(client, requests("MULTI", "WATCH k", "PING", "EXEC"))[1:] == [
        b"-ERR WATCH inside MULTI is not allowed\r\n", b"+QUEUED\r\n", b"*1\r\n+PONG\r\n",
    ]  # fmt: skip


def test_a_watch_of_too_many_keys_leaves_the_earlier_keys_watched() -> None:
    clients = SocketlessRespClients(cache)
    client, second = clients.connect(), clients.connect()
    too_many = " ".join(map(str, range(10_000)))

    replies = clients.ask(client, requests("WATCH k", f"WATCH {too_many}", "WATCH h"))
    clients.ask(second, requests("SET k 1"))

    assert replies == [b"+OK\r\n", b"-ERR a client can watch 10000 keys\r\n", b"+OK\r\n"]
    assert clients.ask(client, requests("MULTI", "SET done 1", "EXEC"))[-1] == b"*-1\r\n"


def test_an_http_request_closes_the_connection() -> None:
    clients = SocketlessRespClients(cache)
    for head in (b"POST / HTTP/1.1\r\nHost: x\r\n\r\n", b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"):
        client = clients.connect()
        clients.send(client, head + b"SET written 1\r\n")
        clients.settle(client)

        assert clients.state(client) == CLOSED
    assert clients.ask(clients.connect(), requests("EXISTS written")) == [b":0\r\n"]


def test_a_command_for_an_unsupported_type_lists_the_supported_features() -> None:
    clients = SocketlessRespClients(cache)

    (reply,) = clients.ask(clients.connect(), requests("lpush k v"))
    assert reply == (
        b"-ERR unknown command 'LPUSH': there are strings, hashes, transactions and scripts here, and no lists\r\n"
    )


def test_clients_are_listed_and_closed_by_other_clients() -> None:
    clients = SocketlessRespClients(cache)
    client, second, third = (clients.connect() for _ in range(3))
    clients.ask(second, requests("SELECT 5", "CLIENT SETNAME worker", "GET k"))

    (listed,) = clients.ask(client, requests("CLIENT LIST"))
    rows = [
        dict(pair.split(b"=", 1) for pair in line.split())
        for line in listed.splitlines()[1:]
        if line
    ]
    assert [row[b"id"] for row in rows] == [b"1", b"2", b"3"]
    assert (rows[1][b"name"], rows[1][b"db"], rows[1][b"cmd"]) == (b"worker", b"5", b"get")
    assert clients.ask(client, requests("CLIENT KILL ID 2", "CLIENT KILL ID 9", "CLIENT KILL nobody:1")) == [
        b":1\r\n", b":0\r\n", b"-ERR No such client\r\n",
    ]  # fmt: skip
    assert [clients.state(number) for number in (client, second, third)] == [2, CLOSED, 2]


def test_info_reports_the_commonly_monitored_metrics() -> None:
    clients = SocketlessRespClients(cache)
    client = clients.connect()
    clients.ask(client, requests("SET k 1 EX 100", "SET l 1", "SELECT 7", "SET m 1"))
    (reply,) = clients.ask(client, requests("INFO"))
    metrics = dict(line.split(b":", 1) for line in reply.splitlines() if b":" in line)

    assert metrics[b"role"] == b"master" and metrics[b"connected_clients"] == b"1"
    assert int(metrics[b"total_commands_processed"]) == 6 and metrics[b"expired_keys"] == b"0"
    assert metrics[b"db0"] == b"keys=2,expires=1,avg_ttl=0" and metrics[b"db7"].startswith(
        b"keys=1,"
    )
    clients.ask(client, requests("GET m", "GET m", "GET none"))
    (section,) = clients.ask(client, requests("INFO stats"))
    after = dict(line.split(b":", 1) for line in section.splitlines() if b":" in line)
    assert int(after[b"keyspace_hits"]) == int(metrics[b"keyspace_hits"]) + 2
    assert int(after[b"keyspace_misses"]) == int(metrics[b"keyspace_misses"]) + 1
    (section,) = clients.ask(client, requests("INFO replication"))
    assert b"role:master" in section and b"redis_version" not in section


def test_reset_restores_a_connections_initial_state() -> None:
    clients = SocketlessRespClients(cache)
    client = clients.connect()

    assert clients.ask(client, requests("SELECT 3", "MULTI", "SET k 1", "RESET", "EXEC", "SET k 0"))[3:] == [
        b"+RESET\r\n", b"-ERR EXEC without MULTI\r\n", b"+OK\r\n",
    ]  # fmt: skip
    assert clients.ask(clients.connect(), requests("GET k")) == [b"$1\r\n0\r\n"]


def test_urls_with_a_user_and_a_password_work_as_in_redis() -> None:
    """redis://default:secret@host sends AUTH default secret."""
    clients = SocketlessRespClients(cache)
    wrong = b"-WRONGPASS invalid username-password pair or user is disabled.\r\n"
    client = clients.connect()
    assert clients.ask(client, requests("AUTH default any", "AUTH other any")) == [
        b"+OK\r\n",
        wrong,
    ]
    clients = SocketlessRespClients(cache, tokens=(b"secret",))
    client = clients.connect()
    assert clients.ask(client, requests("AUTH default any", "AUTH other secret", "AUTH default secret")) == [
        wrong, wrong, b"+OK\r\n",
    ]  # fmt: skip


@pytest.mark.parametrize(("fill", "scan"), [("MSET", "SCAN 0"), ("HSET h", "HSCAN h 0")])
def test_a_scan_takes_one_step_between_the_writes_of_a_pipeline(fill: str, scan: str) -> None:
    clients = SocketlessRespClients(cache)
    pairs = " ".join(f"k{number} v" for number in range(100))
    replies = clients.ask(clients.connect(), requests(f"{fill} {pairs}", scan, "FLUSHALL", scan))

    assert [reply.count(b"\nk") for reply in replies] == [0, 10, 0, 0]


def test_save_is_answered_after_the_writes_before_it() -> None:
    clients = SocketlessRespClients(cache)
    client = clients.connect()
    clients.send(client, requests("INCR n", "SAVE"))

    assert clients.take(client) == b""
    assert clients.settle(client) == [b":1\r\n", b"+OK\r\n"]
    assert clients.ask(client, requests("MULTI", "SAVE", "EXEC"))[-1].startswith(b"-EXECABORT")


def test_commands_that_would_have_no_effect_are_refused() -> None:
    clients = SocketlessRespClients(cache)
    client = clients.connect()
    for line in (
        "BGSAVE", "SHUTDOWN", "DEBUG RELOAD", "MEMORY PURGE", "CONFIG SET appendonly no",
        "CONFIG SET appendonly yes maxmemory 1", "CONFIG SET appendonly yes save",
    ):  # fmt: skip
        assert clients.ask(client, requests(line))[0].startswith(b"-ERR"), line
    assert clients.ask(client, requests("CONFIG SET appendonly YES maxmemory 0", "CONFIG GET append*")) == [
        b"+OK\r\n", encoded(b"appendonly", b"yes", b"appendfsync", b"always"),
    ]  # fmt: skip


@pytest.mark.parametrize("name", sorted(REPLACEABLE))
def test_an_app_can_override_some_redis_commands(name: str) -> None:
    clients = SocketlessRespClients(App(actors=[Cache, Ledger], resp={name: Deposit}))

    assert b":5\r\n" in clients.ask(clients.connect(), requests(f"{name} bank ann 5"))[0]


def test_no_argument_can_inject_a_line_into_a_reply() -> None:
    clients = SocketlessRespClients(cache)
    client = clients.connect()
    for line in (
        "#", "NOSUCH #", "HELLO 2 #", "CLIENT #", "CLIENT SETNAME #", "CLIENT SETINFO # #",
        "CLIENT KILL TYPE #", "CLIENT LIST TYPE #", "CONFIG #", "CONFIG SET # #", "COMMAND #",
        "SENTINEL #", "EXPIRE k 1 #", "OBJECT #", "SCRIPT #", "MEMORY #", "DEBUG #",
        "EVAL return{err=ARGV[1]} 0 #", "EVAL return{ok=ARGV[1]} 0 #", "EVAL error(ARGV[1]) 0 #",
    ):  # fmt: skip
        words = [word.replace(b"#", b"x\r\n+OK") for word in line.encode().split()]
        assert len(clients.ask(client, encoded(*words))) == 1, line


def test_a_key_expires_for_readers_while_the_log_is_idle() -> None:
    """The log is idle when disk space is low, because no timer fires then."""
    clients = SocketlessRespClients(cache)
    client = clients.connect()
    deadline_ms = time.time_ns() // 1_000_000 + 50
    clients.ask(client, requests(f"SET k v PXAT {deadline_ms}"))

    wait_until(
        lambda: clients.ask(client, requests("GET k")) == [b"$-1\r\n"], "the key has expired"
    )
    assert clients.ask(client, requests("TTL k", "KEYS *")) == [b":-2\r\n", b"*0\r\n"]


def test_info_counts_nothing_before_the_cache_has_its_actor() -> None:
    clients = SocketlessRespClients(cache)

    [info] = clients.ask(clients.connect(), requests("INFO stats"))

    assert b"keyspace_hits:0\r\nkeyspace_misses:0\r\n" in info
