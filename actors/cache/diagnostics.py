"""The cache's commands MEMORY and DEBUG, which give a key's size or its digest, and pause the
removal of expired keys.

Replies must be deterministic across Python versions, so sizes are computed from lengths and never
taken from the interpreter.
"""

from collections.abc import Iterator
from hashlib import sha1
from itertools import chain, islice

from . import replies as resp
from .execution import Execution
from .keyspace import Keyspace, Value, parse_integer, text_of
from .long_replies import in_steps, slow_reply

PAIR_BYTES = 112
"""The overhead of a key and its value: two objects and a dict entry."""
HASH_BYTES = 152
DEADLINE_BYTES = 136
SAMPLES = 5
HOLD_MS = 3_600_000
"""The longest pause in removing expired keys. A pause is a part of the state, so not even a restart
would end one that an operator has forgotten."""


def _unknown(arguments: list[bytes], offered: bytes) -> bytes:
    return resp.error(
        b"unknown subcommand or wrong number of arguments for '%b'. Try %b."
        % (arguments[1][: resp.QUOTED_BYTES_MAX], offered)
    )


def memory(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """MEMORY USAGE key [SAMPLES count]: a hash is estimated from `count` fields; 0 means all."""
    if arguments[1].upper() != b"USAGE" or len(arguments) < 3:
        return _unknown(arguments, b"MEMORY USAGE key, or INFO memory")
    key, *options = arguments[2:]
    if options and (len(options) != 2 or options[0].upper() != b"SAMPLES"):
        return resp.SYNTAX
    samples = parse_integer(options[1]) if options else SAMPLES
    if samples is None:
        return resp.NOT_INTEGER
    if samples < 0:
        return resp.SYNTAX
    if not space.has(key, now_ms):
        return resp.NIL
    value = space.values[key]
    size = PAIR_BYTES + len(key) + (DEADLINE_BYTES if key in space.deadlines else 0)
    if not isinstance(value, dict):
        return resp.integer(size + len(text_of(value)))
    samples = min(samples, len(value)) or len(value)
    sampled = sum(map(len, chain.from_iterable(islice(value.items(), samples))))
    fields_size = PAIR_BYTES * len(value) + sampled * len(value) // max(samples, 1)
    return resp.integer(size + HASH_BYTES + fields_size)


def debug(execution: Execution, arguments: list[bytes]) -> resp.Reply:
    """DEBUG DIGEST-VALUE key ... | SET-ACTIVE-EXPIRE 0|1."""
    subcommand, words = arguments[1].upper(), arguments[2:]
    space, now_ms = execution.space, execution.now_ms
    if subcommand == b"DIGEST-VALUE":
        values = {key: space.values[key] for key in words if space.has(key, now_ms)}
        # Copies, since other commands may change a hash before it is digested.
        hashes = {key: value.copy() for key, value in values.items() if isinstance(value, dict)}
        values |= hashes
        parts = _digests([(values.get(key), key in space.deadlines) for key in words])
        return slow_reply(parts, len(words) + sum(map(len, hashes.values())))
    if subcommand == b"SET-ACTIVE-EXPIRE" and words in ([b"0"], [b"1"]):
        until_ms = now_ms + (HOLD_MS if words == [b"0"] else 0)
        execution.cache.collect_after(until_ms, execution.context)
        return resp.OK
    return _unknown(arguments, b"DEBUG DIGEST-VALUE key, or DEBUG SET-ACTIVE-EXPIRE 0|1")


def _hashed(text: bytes) -> int:
    return int.from_bytes(sha1(text, usedforsecurity=False).digest())


def _mixed(digest: int, text: bytes) -> int:
    return _hashed((digest ^ _hashed(text)).to_bytes(20))


def _digests(values: list[tuple[Value | None, bool]]) -> Iterator[bytes]:
    """Yield the reply with Redis's digests of these values, each of which is given with whether it
    expires. An empty part is a pause for other clients (long_replies.py)."""
    yield b"*%d\r\n" % len(values)
    for number, (value, expires) in enumerate(values):
        if number:
            yield b""
        digest = 0
        if isinstance(value, dict):
            digest = _mixed(0, b"\0\0\0\4")  # Redis's type of a hash is 4, and of a string 0.
            names = iter(value)
            for step, batch in enumerate(in_steps(value.values())):
                if step:
                    yield b""
                for text in batch:
                    digest ^= _hashed(_mixed(_mixed(0, next(names)), text).to_bytes(20))
        elif value is not None:
            digest = _mixed(_mixed(0, b"\0\0\0\0"), text_of(value))
        if expires and value is not None:
            digest ^= _hashed(b"!!expire!!")
        yield b"+%040x\r\n" % digest
