"""The cache's replies match a real Redis byte for byte, over random command sequences. Also covers
the guarantees that only this cache gives."""

import random
import time
import timeit
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st
from processes.replica import DEADLINE_S
from processes.resp_client import RespClient, encoded, replies_in, started_redis

from leftfold.actors import cache
from leftfold.actors.cache import Cache, More, Piece, Replies, hashes, keyspace
from leftfold.actors.cache import replies as resp
from leftfold.actors.cache.commands import NOT_HERE
from leftfold.actors.cache.glob import matcher
from leftfold.actors.cache.keyspace import VALUE_BYTES_MAX, parse_integer
from leftfold.actors.testing import Folded

KEYS = [b"a", b"b", b"counter", b"h", b""]
VALUES = [
    b"", b"0", b"1", b"-1", b"10", b"007", b"+5", b" 1", b"-0", b"x", b"\r\n", b"\xff\x00",
    b"9223372036854775807", b"-9223372036854775808", b"9223372036854775808", b"3.5", b"1" * 18,
]  # fmt: skip
OPTIONS = [
    b"NX",
    b"xx",
    b"GET",
    b"EX",
    b"PX",
    b"KEEPTTL",
    b"100",
    b"5000000",
    b"0",
    b"-1",
    b"z",
    b"GT",
    b"LT",
]

key = st.sampled_from(KEYS)
value = st.sampled_from(VALUES)
option = st.sampled_from(OPTIONS)
NOT_COMPARABLE = set(
    b"SCAN HSCAN KEYS RANDOMKEY HRANDFIELD PTTL EXPIREAT PEXPIREAT TIME OBJECT EVAL EVALSHA EVAL_RO EVALSHA_RO SCRIPT WATCH UNWATCH INCRBYFLOAT HINCRBYFLOAT DUMP MEMORY DEBUG".split()
)
"""Commands that cannot be compared: their replies depend on randomness, time, key order, storage
format or rounding, or the gateway rewrites their arguments."""
NAMES = [
    *sorted(set(cache.COMMANDS) - NOT_COMPARABLE),
    b"NOSUCH",
]


@st.composite
def commands(draw: st.DrawFn) -> list[bytes]:
    """A command with mostly valid arguments."""
    name = draw(st.sampled_from(NAMES))
    entry = cache.COMMANDS.get(name)
    words = abs(entry.arity) if entry else 2
    if name in (b"SET", b"EXPIRE", b"PEXPIRE"):
        time_or_value = draw(
            value
            if name == b"SET"
            else st.sampled_from([b"100", b"-1", b"x", b"9223372036854775807"])
        )
        return [name, draw(key), time_or_value, *draw(st.lists(option, max_size=3))]
    words += draw(st.sampled_from([0, 0, 0, 0, 1, 2, -1]))
    if draw(st.integers(0, 4)) == 0:
        name = name.lower()
    return [
        name,
        *(draw(key if at == 0 else st.one_of(value, key)) for at in range(max(0, words - 1))),
    ]


@pytest.fixture(scope="module")
def redis_port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    """A real Redis."""
    directory: Path = tmp_path_factory.mktemp("redis")
    yield from started_redis(directory)


class FakeContext:
    """A stand-in for a handler's context."""

    def __init__(self, now_ms: int) -> None:
        self.time_ns = now_ms * 1_000_000
        self._state = SimpleNamespace(time_ns=self.time_ns)
        self.position = (1, 0)
        self.rng = random.Random(1)


def run(store: Cache, batch: list[list[bytes]], now_ms: int = 0, *, reads: bool = False) -> Replies:
    """The actor's replies to these commands, sent as one batch."""
    return store.run(batch, now_ms * 1_000_000, cast(Any, FakeContext(now_ms)), reads=reads)


def cache_replies(
    store: Cache, batch: list[list[bytes]], now_ms: int = 0, *, reads: bool = False
) -> list[bytes]:
    """The replies to these commands, fetched the way the gateway does."""
    answers: list[bytes] = []
    while batch:
        replies = run(store, batch, now_ms, reads=reads)
        batch = batch[replies.done :]
        data = replies.resp
        while replies.rest:
            replies = store.more(More(replies.rest), cast(Any, FakeContext(now_ms)))
            data += replies.resp
        answers += replies_in(data)
    return answers


def redis_replies(redis_port: int, sequence: list[list[bytes]]) -> tuple[int, list[bytes]]:
    """Run `sequence` on an empty Redis within one millisecond. Returns that time and the replies.

    Retries until the clock does not tick during the run: EXPIRE k 100 GT after EXPIRE k 100 returns
    1 if it has.
    """
    request = b"".join(encoded(*words) for words in [[b"TIME"], *sequence, [b"TIME"]])
    deadline = time.monotonic() + DEADLINE_S
    with RespClient(redis_port) as client:
        while time.monotonic() < deadline:
            client.ask(b"FLUSHALL")
            client.send(request)
            first, *theirs, last = client.replies(len(sequence) + 2)
            if milliseconds(first) == milliseconds(last):
                return milliseconds(first), theirs
    raise AssertionError("the sequence never ran within one millisecond")


def milliseconds(reply: bytes) -> int:
    """Parse a reply to TIME."""
    _, _, seconds, _, microseconds, _ = reply.split(b"\r\n")
    return int(seconds) * 1000 + int(microseconds) // 1000


@pytest.mark.long
@settings(
    max_examples=400, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture]
)
@given(st.lists(commands(), min_size=1, max_size=40))
@example([[b"RESTORE", b"a", b"9223372036854775807", b""]])
@example([[b"SETRANGE", b"a", b"9223372036854775807", b"0"]])
@example([[b"SET", b"a", b""], [b"BITPOS", b"a", b"0"], [b"BITPOS", b"a", b"1", b"x"]])
def test_every_reply_matches_redis(redis_port: int, sequence: list[list[bytes]]) -> None:
    sequence = [words for words in sequence if words[0].upper() != b"SELECT" or words[1:] == [b"0"]]
    store = Cache()
    now_ms, theirs = redis_replies(redis_port, sequence)

    replies = cache_replies(store, sequence, now_ms)
    ours = [reply.replace(b": the limit is 1048576 bytes", b"") for reply in replies]

    assert list(zip(sequence, ours, strict=True)) == list(zip(sequence, theirs, strict=True))


@pytest.mark.long
@settings(
    max_examples=300, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture]
)
@given(
    st.lists(st.text("ab*?[]^-\\", max_size=8).map(str.encode), min_size=1, max_size=8),
    st.lists(st.text("ab-^]\\c", min_size=1, max_size=5).map(str.encode), max_size=10, unique=True),
)
def test_patterns_match_as_in_redis(
    redis_port: int, patterns: list[bytes], names: list[bytes]
) -> None:
    with RespClient(redis_port) as client:
        client.ask(b"FLUSHALL")
        for name in names:
            client.ask(b"SET", name, b"1")
        for pattern in patterns:
            expected = client.ask(b"KEYS", pattern)
            matches = matcher(pattern)

            actual = resp.array(sorted(name for name in names if matches(name)))
            assert sorted(actual.split(b"\r\n")) == sorted(expected.split(b"\r\n")), pattern


@pytest.mark.parametrize(
    "words",
    [
        [b"nosuch", b"a\0b", b"\xff\0", b"c"],
        [b"no\0such", b"a"],
        [b"nosuch", b"a" * 127, b"bc", b"d"],
        [b"nosuch", b"a" * 124, b"bcd", b"e"],
        [b"n" * 200, b"a\r\nb"],
    ],
)
def test_an_unknown_command_is_quoted_as_redis_quotes_it(
    redis_port: int, words: list[bytes]
) -> None:
    with RespClient(redis_port) as client:
        assert cache_replies(Cache(), [words]) == [client.ask(*words)]


def test_a_pathological_pattern_matches_quickly() -> None:
    assert not matcher(b"a*" * 500 + b"b")(b"a" * 5000)


@given(st.one_of(st.binary(max_size=22), st.integers(-(1 << 65), 1 << 65).map(lambda n: b"%d" % n)))
def test_an_integer_reads_back_as_the_same_bytes_or_is_none(data: bytes) -> None:
    number = parse_integer(data)

    assert number is None or b"%d" % number == data


def test_a_key_expires_after_its_ttl_and_not_before() -> None:
    store = Cache()
    cache_replies(store, [[b"SET", b"k", b"v", b"PX", b"100"]], 1_000)

    assert cache_replies(store, [[b"PTTL", b"k"], [b"GET", b"k"]], 1_100) == [
        b":0\r\n",
        b"$1\r\nv\r\n",
    ]
    assert run(store, [[b"GET", b"k"], [b"TTL", b"k"]], 1_101, reads=True).resp == b"$-1\r\n:-2\r\n"
    assert b"k" in store.keyspace.values, "a read must not remove the key"
    assert cache_replies(store, [[b"INCR", b"k"], [b"TTL", b"k"]], 1_101) == [b":1\r\n", b":-1\r\n"]


def test_ttls_are_rounded_as_in_redis() -> None:
    store = Cache()
    cache_replies(store, [[b"SET", b"k", b"v", b"PX", b"1500"]], 0)

    assert cache_replies(store, [[b"TTL", b"k"]], 0) == [b":2\r\n"]
    assert cache_replies(store, [[b"TTL", b"k"]], 1) == [b":1\r\n"]


def test_a_timer_frees_expired_keys_that_nobody_reads() -> None:
    folded = Folded(cache.app)
    for number in range(50):
        ask(folded, [b"SET", b"%d" % number, b"v", b"PX", b"%d" % (100 + number)])
    ask(folded, [b"SET", b"stays", b"v"])
    actor = folded.machine.instance(cache.Cache, 0)

    assert len(actor.keyspace.values) == 51
    folded.advance(seconds=1)
    assert list(actor.keyspace.values) == [b"stays"] and not actor.keyspace.queue


def test_a_key_expires_in_an_outage_even_if_the_timer_is_overtaken() -> None:
    folded = Folded(cache.app)
    ask(folded, [b"SET", b"lock", b"ann", b"PX", b"100"])

    folded.outage(seconds=60, backlog=True)
    ask(folded, [b"SET", b"lock", b"bob", b"NX"])
    folded.fire_timers()

    assert folded.machine.instance(cache.Cache, 0).keyspace.values[b"lock"] == b"bob"


def ask(folded: Folded, *batch: list[bytes]) -> Any:
    return folded.ask(0, cache.Execute(list(batch)))


@pytest.mark.long
def test_resetting_a_ttl_does_not_grow_the_expiry_queue() -> None:
    store = Cache()
    for number in range(10_000):
        cache_replies(store, [[b"SET", b"k", b"v", b"PX", b"%d" % (1 + number % 7)]], 0)

    assert len(store.keyspace.queue) < 100


@pytest.mark.long
@given(st.data())
def test_a_scan_finds_every_key_that_exists_throughout(data: st.DataObject) -> None:
    store = Cache()
    names = [b"%d" % number for number in range(data.draw(st.integers(0, 60)))]
    cache_replies(store, [[b"SET", name, b"v"] for name in names])
    permanent = (
        set(data.draw(st.lists(st.sampled_from(names), unique=True))) if names else set[bytes]()
    )
    seen: set[bytes] = set()
    cursor = b"0"
    while True:
        count = b"%d" % data.draw(st.integers(1, 9))
        reply = cache_replies(store, [[b"SCAN", cursor, b"COUNT", count]], reads=True)[0]
        words = reply.split(b"\r\n")
        cursor = words[2]
        seen |= set(words[5::2])
        if cursor == b"0":
            break
        for name in data.draw(st.lists(st.sampled_from(names), max_size=5)):
            if name not in permanent:
                other = data.draw(st.sampled_from([[b"DEL", name], [b"SET", b"new" + name, b"v"]]))
                cache_replies(store, [other])

    assert permanent <= seen


def test_a_transaction_is_one_reply_and_continues_after_an_error() -> None:
    store = Cache()
    batch = [
        [b"EXEC", b"3"],
        [b"SET", b"k", b"x"],
        [b"INCR", b"k"],
        [b"GET", b"k"],
        [b"STRLEN", b"k"],
    ]

    assert cache_replies(store, batch) == [
        b"*3\r\n+OK\r\n" + resp.NOT_INTEGER + b"$1\r\nx\r\n",
        b":1\r\n",
    ]


def test_replies_of_any_size_come_in_parts_and_in_order() -> None:
    store = Cache()
    large = b"x" * VALUE_BYTES_MAX
    assert cache_replies(store, [[b"SET", b"k", large], [b"SET", b"m", large]]) == [resp.OK] * 2
    bulk = resp.bulk(large)
    for reads in (True, False):
        gets = [[b"GET", b"k"], [b"GET", b"m"], [b"STRLEN", b"k"]]
        assert cache_replies(store, gets, reads=reads) == [bulk, bulk, b":%d\r\n" % VALUE_BYTES_MAX]
    assert cache_replies(store, [[b"EXEC", b"2"], *gets]) == [
        b"*2\r\n" + bulk * 2,
        b":%d\r\n" % VALUE_BYTES_MAX,
    ]
    assert cache_replies(store, [[b"APPEND", b"k", b"x"]]) == [resp.TOO_LONG]
    assert cache_replies(store, [[b"SET", b"k", large + b"x"]]) == [resp.TOO_LONG]
    assert resp.TOO_LONG.endswith(b": the limit is 1048576 bytes\r\n")


def test_a_full_database_or_hash_refuses_additions(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (cache, keyspace):
        monkeypatch.setattr(module, "KEYS_MAX", 2)
    monkeypatch.setattr(hashes, "FIELDS_MAX", 1)
    store = Cache()
    writes = [[b"SET", b"k", b"v"], [b"HSET", b"h", b"f", b"v"]]
    additions = [[b"SET", b"other", b"v"], [b"HSET", b"h", b"other", b"v"]]
    refusal = (
        b"-OOM command not allowed when used memory > 'maxmemory': "
        b"the limit is 16000000 keys in a database, and 4000000 fields in a hash\r\n"
    )

    assert cache_replies(store, writes) == [resp.OK, b":1\r\n"]
    assert cache_replies(store, additions) == [refusal, refusal]
    assert cache_replies(store, [[b"DBSIZE"], [b"HLEN", b"h"]]) == [b":2\r\n", b":1\r\n"]


def test_an_upload_is_refused_until_others_make_room(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cache, "UPLOADS_BYTES_MAX", 10)
    folded = Folded(cache.app)

    def begin(upload: int, size: int) -> bytes:
        return folded.ask(0, Piece(upload, 0, bytes(size))).resp

    assert begin(1, 6) == begin(2, 4) == b""
    assert begin(3, 1) == (
        b"-ERR too many large requests are under way: try again "
        b"(the limit is 268435456 bytes in all)\r\n"
    )
    folded.ask(0, Piece(1, 6, b"", is_last=True))
    assert begin(3, 6) == b""


def test_lcs_refuses_strings_that_are_too_long_together() -> None:
    store = Cache()
    cache_replies(store, [[b"MSET", b"a", b"x" * 2_000, b"b", b"x" * 2_001, b"short", b"x"]])

    refusal, common = cache_replies(store, [[b"LCS", b"a", b"b"], [b"LCS", b"b", b"short"]])

    assert refusal.startswith(b"-ERR Insufficient memory")
    assert refusal.endswith(b": the product of the two lengths is limited to 4000000\r\n")
    assert common == b"$1\r\nx\r\n"


def test_a_query_cannot_write() -> None:
    store = Cache()

    assert run(store, [[b"SET", b"k", b"v"]], 0, reads=True).resp == NOT_HERE
    assert not store.keyspace.values


@given(st.lists(st.lists(st.binary(max_size=8), max_size=5), max_size=20), st.booleans())
def test_arbitrary_commands_get_a_reply(batch: list[list[bytes]], reads: bool) -> None:
    """A native client may send anything, and that must not quarantine the actor."""
    names = list(cache.COMMANDS)
    for at, words in enumerate(batch):
        if words and at % 2:
            words[0] = names[len(words[0]) * 7 % len(names)]

    assert run(Cache(), batch, 0, reads=reads).done <= len(batch)


def test_the_state_survives_a_snapshot() -> None:
    folded = Folded(cache.app)
    ask(
        folded,
        [b"SET", b"s", b"\xff"],
        [b"INCR", b"i"],
        [b"HSET", b"h", b"f", b"v"],
        [b"EXPIRE", b"s", b"9"],
    )
    before = ask(folded, [b"GET", b"s"], [b"GET", b"i"], [b"HGETALL", b"h"], [b"PTTL", b"s"]).resp
    machine = folded.machine

    restored = type(machine).restore(cache.app, machine.limits, machine.seed, [*machine.snapshot()])
    store = restored.instance(cache.Cache, 0)
    words = [[b"GET", b"s"], [b"GET", b"i"], [b"HGETALL", b"h"], [b"PTTL", b"s"]]
    assert run(store, words, folded.machine.state.time_ns // 1_000_000, reads=True).resp == before


def test_the_cost_of_a_scan_step_does_not_depend_on_the_key_count() -> None:
    def step_s(keys: int) -> float:
        store = Cache()
        store.keyspace.values = {b"%d" % number: 1 for number in range(keys)}
        steps = timeit.repeat(
            lambda: run(store, [[b"SCAN", b"0"]], reads=True), number=1, repeat=200
        )
        return min(steps)

    assert step_s(200_000) < 5 * step_s(100)


def test_a_query_that_selects_a_database_changes_no_state() -> None:
    store = Cache()

    assert cache_replies(store, [[b"SELECT", b"9"]], reads=True) == [resp.OK] and store.highest == 0
