"""The cache's `Execution`, which gives a command more than its own database, and the commands that
work across databases.

Most commands take a Keyspace, their words and the time; they are in strings.py, numbers.py,
bits.py, hashes.py and keys.py. Those here and in scans.py, transactions.py and scripts.py take an
`Execution`.
"""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from attrs import define

from leftfold import Context

from . import replies as resp
from .keyspace import LOOKUPS, Keyspace, parse_integer

if TYPE_CHECKING:
    from . import Cache

DATABASES = 16


@define(eq=False)
class Execution:
    """The context in which one message's commands execute."""

    cache: Cache
    database: int
    space: Keyspace
    now_ms: int
    reads: bool
    """Whether this is a query, in which nothing may change, and which only one replica answers."""
    context: Context | None
    seed: int
    """The seed of a query's random numbers: the time."""
    random: Random | None = None

    @property
    def rng(self) -> Random:
        """Random numbers, which are deterministic in a command."""
        if self.context is not None and not self.reads:
            return self.context.rng
        if self.random is None:
            self.random = Random(self.seed)
        return self.random

    def named(self, written: bytes) -> Keyspace | bytes:
        """Return the database whose number a client has written, or an error reply."""
        number = parse_integer(written)
        if number is None:
            return resp.NOT_INTEGER
        if not -1 << 31 <= number < 1 << 31:
            return resp.FAR_INDEX
        if not 0 <= number < DATABASES:
            return resp.BAD_INDEX
        return self.cache.database(number, reads=self.reads)


def select(execution: Execution, arguments: list[bytes]) -> bytes:
    """SELECT index."""
    space = execution.named(arguments[1])
    if isinstance(space, bytes):
        return space
    execution.space, execution.database = space, int(arguments[1])
    return resp.OK


def flushall(execution: Execution, arguments: list[bytes]) -> bytes:
    """FLUSHALL [ASYNC | SYNC], and FLUSHDB for the current database."""
    modes = (b"ASYNC", b"SYNC")
    if len(arguments) > 2 or (len(arguments) == 2 and arguments[1].upper() not in modes):
        return resp.SYNTAX
    if arguments[0].upper() == b"FLUSHDB":
        execution.space.clear()
    else:
        for space in execution.cache.databases():
            space.clear()
    return resp.OK


def copy(execution: Execution, arguments: list[bytes]) -> bytes:
    """COPY source target [DB index] [REPLACE]."""
    _, source, target, *options = arguments
    origin, destination, replaces = execution.space, execution.space, False
    words = iter(options)
    for word in words:
        if word.upper() == b"REPLACE":
            replaces = True
        elif word.upper() == b"DB" and (argument := next(words, None)) is not None:
            database = execution.named(argument)
            if isinstance(database, bytes):
                return database
            destination = database
        else:
            return resp.SYNTAX
    if origin is destination and source == target:
        return resp.SAME_OBJECT
    now_ms = execution.now_ms
    value = origin.take(source, now_ms)
    exists = destination.take(target, now_ms) is not None
    if value is None or (exists and not replaces):
        return resp.ZERO
    if exists:
        destination.remove(target)
    elif not destination.has_room():
        return resp.FULL
    destination.put(target, value.copy() if isinstance(value, dict) else value)
    deadline_ms = origin.deadlines.get(source)
    if deadline_ms is not None:
        destination.expire_at(target, deadline_ms)
    return resp.ONE


def move(execution: Execution, arguments: list[bytes]) -> bytes:
    """MOVE key database."""
    _, key, argument = arguments
    destination = execution.named(argument)
    if isinstance(destination, bytes):
        return destination
    if destination is execution.space:
        return resp.SAME_OBJECT
    reply = copy(execution, [b"COPY", key, key, b"DB", argument])
    if reply is resp.ONE:
        execution.space.remove(key)
    return reply


def swapdb(execution: Execution, arguments: list[bytes]) -> bytes:
    """SWAPDB one other."""
    spaces = [execution.named(argument) for argument in arguments[1:]]
    if any(space is resp.NOT_INTEGER for space in spaces):
        return resp.error(
            b"invalid first DB index"
            if spaces[0] is resp.NOT_INTEGER
            else b"invalid second DB index"
        )
    first, second = spaces
    if isinstance(first, bytes) or isinstance(second, bytes):
        return resp.BAD_INDEX
    for space in (first, second):
        for key in [key for key in space.watched if key in first.values or key in second.values]:
            space.touch(key)
    for name in ("values", "deadlines", "queue"):
        saved = getattr(first, name)
        setattr(first, name, getattr(second, name))
        setattr(second, name, saved)
    return resp.OK


def info(execution: Execution, arguments: list[bytes]) -> bytes:
    """Return INFO's lines about the databases. The first line has the numbers of expired keys, hits
    and misses. The gateway adds the rest (resp_status.c)."""
    lines: list[bytes] = []
    expired = 0
    for number, space in enumerate(execution.cache.databases()):
        expired += space.expired
        if space.values:
            lines.append(
                b"db%d:keys=%d,expires=%d,avg_ttl=0\r\n"
                % (number, len(space.values), len(space.deadlines))
            )
    return resp.bulk(b"%d %d %d\r\n%b" % (expired, *LOOKUPS, b"".join(lines)))
