"""SCAN, HSCAN, KEYS and the other commands that iterate over keys without blocking other clients.

A cursor is a position in insertion order, and moves from the newest key back to the oldest. New
keys are added in the part already scanned, and compacting the dict never moves an unseen key past
the cursor. So a key that exists throughout the scan is returned at least once.

Positions differ between replicas, so a cursor also identifies its dict; on another dict the scan
restarts. A command in the log must give the same reply on every replica, so a scan within a
transaction or a script returns all keys at once.
"""

from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Any

from leftfold.actors import _native

from . import replies as resp
from .execution import Execution
from .glob import matcher
from .keyspace import Keyspace, Value, parse_integer

SCAN_COUNT = 10
SCAN_COUNT_MAX = 10_000
"""The most keys that one SCAN looks at, so that it does not block all other commands."""
KEYS_STEP = 5_000
"""KEYS yields to other clients after this many keys."""
DRAWN_MAX = 100_000
"""Random keys are drawn from at most this many, since a dict has no fast random access."""

POSITION_BITS = 38
"""A cursor has a position in its low bits, and above those the `_mark` of its dict."""
MARK_BITS = 24


def _mark(table: object) -> int:
    """Return a number by which this process recognizes a dict. It comes from the dict's address."""
    return (id(table) >> 4) & ((1 << MARK_BITS) - 1)


def _page(
    execution: Execution, table: Mapping[bytes, Any], cursor: int, count: int
) -> tuple[list[bytes], int]:
    """Return about `count` keys from the cursor on, and the next cursor, which is 0 at the end."""
    if not execution.reads:
        return [*table], 0
    mark = _mark(table)
    # Start anew (-1) unless the cursor was made for this dict.
    end = cursor & ((1 << POSITION_BITS) - 1) if cursor and cursor >> POSITION_BITS == mark else -1
    keys, start = _native.keys_before(table, end, count)
    # A `start` of 0 means that the oldest key was reached, and gives the cursor 0.
    return keys, start and mark << POSITION_BITS | start


def _options(arguments: list[bytes], known: tuple[bytes, ...]) -> dict[bytes, bytes] | bytes:
    """Return a scan's options by name, or an error reply."""
    options: dict[bytes, bytes] = {}
    for at in range(0, len(arguments), 2):
        option = arguments[at].upper()
        if option not in known or at + 1 == len(arguments):
            return resp.SYNTAX
        options[option] = arguments[at + 1]
    count = parse_integer(options.get(b"COUNT", b"%d" % SCAN_COUNT))
    if count is None:
        return resp.NOT_INTEGER
    return options if count > 0 else resp.SYNTAX


def _cursor(argument: bytes) -> int | None:
    cursor = parse_integer(argument)
    return cursor if cursor is not None and cursor >= 0 else None


def _count(options: dict[bytes, bytes]) -> int:
    return min(int(options.get(b"COUNT", SCAN_COUNT)), SCAN_COUNT_MAX)


def _scanned(cursor: int, items: list[Any]) -> resp.Reply:
    reply = resp.array(items)
    head = b"*2\r\n" + resp.bulk(cursor)
    if isinstance(reply, bytes):
        return head + reply
    return resp.LongReply(_with_head(head, reply.parts), reply.size)


def _with_head(head: bytes, parts: Iterator[bytes]) -> Iterator[bytes]:
    yield head
    yield from parts


def kind_of(value: Value | None) -> bytes:
    """Return the name of a value's type."""
    return b"none" if value is None else b"hash" if isinstance(value, dict) else b"string"


def scan(execution: Execution, arguments: list[bytes]) -> resp.Reply:
    """SCAN cursor [MATCH pattern] [COUNT n] [TYPE t]."""
    cursor = _cursor(arguments[1])
    if cursor is None:
        return resp.BAD_CURSOR
    options = _options(arguments[2:], (b"COUNT", b"MATCH", b"TYPE"))
    if isinstance(options, bytes):
        return options
    space, now_ms = execution.space, execution.now_ms
    keys, cursor = _page(execution, space.values, cursor, _count(options))
    matches = matcher(options.get(b"MATCH", b"*"))
    kind = options.get(b"TYPE", b"").lower()
    matching = [
        key
        for key in keys
        if matches(key)
        and space.has(key, now_ms)
        and (not kind or kind_of(space.values[key]) == kind)
    ]
    return _scanned(cursor, matching)


def hscan(execution: Execution, arguments: list[bytes]) -> resp.Reply:
    """HSCAN key cursor [MATCH pattern] [COUNT n]."""
    cursor = _cursor(arguments[2])
    if cursor is None:
        return resp.BAD_CURSOR
    options = _options(arguments[3:], (b"COUNT", b"MATCH"))
    if isinstance(options, bytes):
        return options
    fields = execution.space.find(arguments[1], execution.now_ms)
    if fields is None:
        return _scanned(0, [])
    if not isinstance(fields, dict):
        return resp.WRONG_TYPE
    names, cursor = _page(execution, fields, cursor, _count(options))
    matches = matcher(options.get(b"MATCH", b"*"))
    return _scanned(
        cursor, [text for name in names if matches(name) for text in (name, fields[name])]
    )


def keys(execution: Execution, arguments: list[bytes]) -> resp.Reply:
    """KEYS pattern."""
    space = execution.space
    parts = _matching(space, space.values.copy(), arguments[1], execution.now_ms)
    if len(space.values) > KEYS_STEP:
        return resp.LongReply(parts, len(space.values) * resp.ITEM_BYTES)
    return b"".join(parts)


def _matching(
    space: Keyspace, names: Mapping[bytes, Value], pattern: bytes, now_ms: int
) -> Iterator[bytes]:
    """Yield the reply to KEYS, with a pause for other clients after each KEYS_STEP keys."""
    matches = matcher(pattern)
    matching: list[bytes] = []
    rest = iter(names)
    for _ in range(0, len(names), KEYS_STEP):
        matching += [
            key for key in islice(rest, KEYS_STEP) if matches(key) and space.has(key, now_ms)
        ]
        yield b""
    reply = resp.array(matching)
    yield from (reply,) if isinstance(reply, bytes) else reply.parts


def randomkey(execution: Execution, arguments: list[bytes]) -> bytes:
    """RANDOMKEY."""
    space, now_ms = execution.space, execution.now_ms
    count = min(len(space.values), DRAWN_MAX)
    if not count:
        return resp.NIL
    at = execution.rng.randrange(count)
    for key in islice(space.values, at, at + KEYS_STEP):
        if space.has(key, now_ms):
            return resp.bulk(key)
    # The keys from the drawn position on have expired, so try those before it.
    live = (key for key in islice(space.values, at) if space.has(key, now_ms))
    return resp.bulk(next(live, None))


def hrandfield(execution: Execution, arguments: list[bytes]) -> resp.Reply:
    """HRANDFIELD key [count [WITHVALUES]]: a negative count allows repeated fields."""
    fields = execution.space.find(arguments[1], execution.now_ms)
    if fields is not None and not isinstance(fields, dict):
        return resp.WRONG_TYPE
    if len(arguments) == 2:
        names = [*islice(fields or (), DRAWN_MAX)]
        return resp.bulk(execution.rng.choice(names) if names else None)
    count = parse_integer(arguments[2])
    if count is None:
        return resp.NOT_INTEGER
    if len(arguments) > 4 or (len(arguments) == 4 and arguments[3].upper() != b"WITHVALUES"):
        return resp.SYNTAX
    if abs(count) > 1 << 62 and len(arguments) == 4:
        return resp.error(b"value is out of range")
    if not fields or not count:
        return resp.EMPTY
    if count >= len(fields):
        names = [*fields]
    elif count > 0:
        names = execution.rng.sample([*islice(fields, max(count, DRAWN_MAX))], count)
    elif -count > DRAWN_MAX:
        return resp.error(b"value is out of range")
    else:
        names = execution.rng.choices([*islice(fields, DRAWN_MAX)], k=-count)
    if len(arguments) == 4:
        return resp.array([text for name in names for text in (name, fields[name])])
    return resp.array(names)
