"""DUMP and RESTORE move keys between a real Redis and the cache in both directions, with equal
digests. Also covers MEMORY and DEBUG."""

import random
import tracemalloc
from collections.abc import Iterator

import pytest
from processes.resp_client import RespClient, started_redis

from leftfold.actors.cache import Cache, Execute, More, app, dumps
from leftfold.actors.cache import replies as resp
from leftfold.actors.cache.diagnostics import HOLD_MS
from leftfold.actors.cache.keyspace import Keyspace
from leftfold.actors.limits import Limits
from leftfold.actors.testing import Folded

NUMBERS = [b"%d" % n for bits in range(65) for n in (2**bits - 1, -(2**bits))]
SIZES = (0, 63, 64, 125, 126, 4095, 4096, 16_377, 16_378, 16_379, 16_384, 70_000)
RANDOM_STRINGS = [random.Random(size).randbytes(size) for size in SIZES]
COMPRESSIBLE = [b"x" * 5000, b"abc" * 99, b" ".join(NUMBERS * 3)]
VALUES = NUMBERS + RANDOM_STRINGS + COMPRESSIBLE
ROOMY = Limits(message_bytes_max=256 * 1024)
"""These tests send a large request whole, where the Redis port would send it in parts."""


@pytest.fixture(scope="module")
def redis(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RespClient]:
    """A client of a real Redis."""
    for port in started_redis(tmp_path_factory.mktemp("redis"), "--enable-debug-command", "local"):
        with RespClient(port) as client:
            yield client


def ask(folded: Folded, *words: bytes) -> bytes:
    """The whole reply to one command."""
    replies = folded.ask(0, Execute([[*words]]))
    data = replies.resp
    while replies.rest:
        replies = folded.ask(0, More(replies.rest))
        data += replies.resp
    return data


def content(bulk: bytes) -> bytes:
    """The payload of a bulk string reply."""
    return bulk.partition(b"\r\n")[2][:-2]


def with_checksum(body: bytes) -> bytes:
    """A dump with a valid checksum."""
    body += b"\x09\0"
    return body + dumps.checksum(body).to_bytes(8, "little")


def move_both_ways(redis: RespClient, folded: Folded) -> None:
    """Copy the key `k` from Redis to the cache and back, comparing digests at each step."""
    digests = (b"DEBUG", b"DIGEST-VALUE", b"k", b"none")
    before = redis.ask(*digests)
    theirs = content(redis.ask(b"DUMP", b"k"))
    assert ask(folded, b"RESTORE", b"k", b"0", theirs, b"REPLACE") == resp.OK
    assert ask(folded, *digests) == before
    ours = content(ask(folded, b"DUMP", b"k"))
    assert redis.ask(b"RESTORE", b"k", b"0", ours, b"REPLACE") == resp.OK
    assert redis.ask(*digests) == before


@pytest.mark.campaign
def test_strings_move_between_redis_and_the_cache(redis: RespClient) -> None:
    folded = Folded(app, limits=ROOMY)
    for value in VALUES:
        redis.ask(b"SET", b"k", value)
        move_both_ways(redis, folded)
        assert content(ask(folded, b"GET", b"k")) == value


@pytest.mark.parametrize(("limit", "encoding"), [(b"1000000", b"listpack"), (b"0", b"hashtable")])
def test_hashes_move_between_redis_and_the_cache(
    redis: RespClient, limit: bytes, encoding: bytes
) -> None:
    redis.ask(b"CONFIG", b"SET", b"hash-max-listpack-value", limit)
    redis.ask(b"DEL", b"k")
    for number, value in enumerate(VALUES):
        redis.ask(b"HSET", b"k", b"f%d" % number, value)
    assert content(redis.ask(b"OBJECT", b"ENCODING", b"k")) == encoding
    move_both_ways(redis, Folded(app, limits=ROOMY))


def ziplist() -> bytes:
    """A small hash as Redis 6 dumps it, without version and checksum."""
    items = [b"\x01a", b"\xf1", b"\xfd", b"\xfe\x80", b"\x41\x2c" + b"x" * 300, b"\xc0ab"]
    items += [b"\xf0ab\xff", b"\xd0abcd", b"\xe0abcdefgh", b"\0"]
    body = last = b""
    for item in items:
        size = len(last)
        last = (bytes([size]) if size < 254 else b"\xfe" + size.to_bytes(4, "little")) + item
        body += last
    size = len(body) + 11
    head = size.to_bytes(4, "little") + (size - 1 - len(last)).to_bytes(4, "little") + b"\x0a\0"
    return b"\x0d" + (1 << 14 | size).to_bytes(2) + head + body + b"\xff"


@pytest.mark.parametrize(
    "options",
    [
        b"0", b"0 replace", b"900000 REPLACE", b"1 REPLACE ABSTTL", b"8000000000000 ABSTTL REPLACE",
        b"-1 REPLACE", b"x REPLACE", b"0 REPLACE FREQ 5", b"0 FREQ 256", b"0 FREQ", b"0 FREQ x",
        b"0 REPLACE IDLETIME 5", b"0 IDLETIME -1", b"0 IDLETIME 1 FREQ 1", b"0 OTHER 1",
    ],
)  # fmt: skip
def test_restore_takes_its_options_as_redis_does(redis: RespClient, options: bytes) -> None:
    folded = Folded(app)
    folded.advance(seconds=1)
    ttl, *others = options.split()
    for words in (
        (b"SET", b"k", b"v", b"EX", b"1000"),
        (b"RESTORE", b"k", ttl, with_checksum(ziplist()), *others),
        (b"DEBUG", b"DIGEST-VALUE", b"k"),
    ):
        assert ask(folded, *words) == redis.ask(*words)


def test_a_damaged_dump_is_refused_and_changes_nothing(redis: RespClient) -> None:
    redis.ask(b"CONFIG", b"SET", b"hash-max-listpack-value", b"64")
    redis.ask(b"HSET", b"small", b"ab" * 30, *NUMBERS[:21])
    rng, store = random.Random(1), Cache()

    def restored(dumped: bytes) -> bytes:
        store.keyspace.put(b"k", b"v")
        reply = store.run([[b"RESTORE", b"k", b"0", dumped, b"REPLACE"]], 0).resp
        assert reply == resp.OK or store.keyspace.values == {b"k": b"v"}
        return reply

    for body in (ziplist(), content(redis.ask(b"DUMP", b"small"))[:-10], b"\4\1\1f\1v"):
        assert restored(b"\0" + with_checksum(body)[1:]) == dumps.BAD_CHECKSUM
        for at in range(len(body)):
            assert restored(with_checksum(body[:at])) == dumps.BAD_FORMAT
            restored(with_checksum(body[:at] + rng.randbytes(1) + body[at + 1 :]))
    assert (
        restored(with_checksum(b"\4\0"))
        == restored(with_checksum(b"\4\2\1f\0\1f\0"))
        == dumps.BAD_FORMAT
    )
    assert restored(with_checksum(b"\2\1\1a")) == dumps.OTHER_TYPE
    for size, limit in (2 << 20, 1 << 20), (17 << 20, dumps.UNPACKED_BYTES_MAX):
        redis.ask(b"SETRANGE", b"long", b"%d" % size, b"x")
        assert restored(content(redis.ask(b"DUMP", b"long"))) == resp.SIZE_EXCEEDED % limit


@pytest.mark.parametrize("words", [[b"DUMP", b"h"], [b"DEBUG", b"DIGEST-VALUE", b"h"]])
def test_a_large_hash_may_change_while_it_is_being_traversed(words: list[bytes]) -> None:
    folded = Folded(app)
    ask(folded, b"HSET", b"h", *(b"%d" % number for number in range(6000)))
    undisturbed = ask(folded, *words)
    replies = folded.ask(0, Execute([words]))
    data = replies.resp
    assert replies.rest and ask(folded, b"HDEL", b"h", b"5998") == resp.ONE
    while replies.rest:
        replies = folded.ask(0, More(replies.rest))
        data += replies.resp
    assert data == undisturbed


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    "line", [b"SET k# value#", b"SET k# value# EX 99", b"HSET k# field value#", b"HSET h f# value#"]
)
def test_memory_usage_is_close_to_what_python_allocates(line: bytes) -> None:
    store = Cache(Keyspace())  # The estimate is replicated, and is that of a dict.
    tracemalloc.start()
    try:
        for number in range(1000, 3000):
            store.run([line.replace(b"#", b"%d" % number).split()], 0)
        snapshot = tracemalloc.take_snapshot()
    finally:
        tracemalloc.stop()
    own = snapshot.filter_traces([tracemalloc.Filter(True, "*/actors/*")])  # Not other threads'.
    allocated = sum(trace.size for trace in own.traces)
    replies = [store.run([[b"MEMORY", b"USAGE", key]], 0).resp for key in store.keyspace.values]

    # The estimate is the same on every Python, and newer ones allocate less.
    assert sum(int(reply[1:]) for reply in replies) == pytest.approx(allocated, rel=0.45)
    assert store.run([[b"MEMORY", b"USAGE", b"none", b"SAMPLES", b"0"]], 0).resp == resp.NIL


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_active_expiry_can_be_paused(is_forgotten: bool) -> None:
    folded = Folded(app)
    ask(folded, b"SET", b"k", b"v", b"PX", b"100")
    assert ask(folded, b"DEBUG", b"SET-ACTIVE-EXPIRE", b"0") == resp.OK
    folded.advance(seconds=1)
    assert ask(folded, b"GET", b"k") == ask(folded, b"DUMP", b"k") == resp.NIL
    assert folded.actor(Cache, 0).keyspace.values
    if not is_forgotten:
        ask(folded, b"DEBUG", b"SET-ACTIVE-EXPIRE", b"1")
    folded.advance(seconds=HOLD_MS / 1000 if is_forgotten else 1)
    assert not folded.actor(Cache, 0).keyspace.values
    folded.check_replay()


def test_a_short_dump_that_unpacks_to_very_many_items_is_refused() -> None:
    packed = b"\7" + b"\1" * 8 + b"\xe0\xff\0" * 2000 + b"\0\xff"
    body = b"\x10\xc3" + dumps._length(len(packed)) + dumps._length(9 + 264 * 2000) + packed
    assert ask(Folded(app), b"RESTORE", b"k", b"0", with_checksum(body)) == dumps.TOO_MANY_ITEMS


@pytest.mark.parametrize("is_hash", [False, True])
def test_the_size_of_a_long_dump_counts_against_the_limits(is_hash: bool) -> None:
    keyspace, value = Cache().keyspace, bytes(500_000)
    keyspace.put(b"k", {b"field": value} if is_hash else value)
    assert dumps.dump(keyspace, [b"DUMP", b"k"], 0).size > len(value)
