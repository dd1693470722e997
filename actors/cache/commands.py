"""The cache's table of Redis commands, and the function that dispatches them.

A command is a list of *words*: its name, and then its arguments.
"""

from collections.abc import Callable

from attrs import frozen

from . import bits, diagnostics, dumps, hashes, keys, numbers, scans, scripts, strings, transactions
from . import execution as databases
from . import replies as resp
from .execution import Execution
from .keyspace import Keyspace

Function = Callable[[Keyspace, list[bytes], int], resp.Reply]
"""A command's implementation, which takes its database, its words and the time in milliseconds."""
WideFunction = Callable[[Execution, list[bytes]], resp.Reply]
"""The implementation of a command that needs more, such as other databases or random numbers."""


@frozen
class Entry:
    """One Redis command."""

    function: Function | None
    # The number of words, including the name. A negative value is a minimum.
    arity: int
    reads: bool = False
    """Whether the command only reads, and so may run in a query."""
    # Takes the place of `function` where a command needs more than its database.
    wide: WideFunction | None = None

    def takes(self, words: int) -> bool:
        """Return whether the command accepts this many words."""
        return words == self.arity if self.arity > 0 else words >= -self.arity


def _ping(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    if len(arguments) > 2:
        return resp.wrong_arity(arguments[0])
    return resp.bulk(arguments[1]) if len(arguments) == 2 else b"+PONG\r\n"


def _echo(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    return resp.bulk(arguments[1])


def _time(space: Keyspace, arguments: list[bytes], now_ms: int) -> resp.Reply:
    return resp.array([now_ms // 1000, now_ms % 1000 * 1000])


def _evaluate(execution: Execution, arguments: list[bytes]) -> bytes:
    return scripts.evaluate(execution, arguments, carry_out, _only_reads)


def _only_reads(name: bytes) -> bool:
    entry = COMMANDS.get(name)
    return entry is None or entry.reads


COMMANDS: dict[bytes, Entry] = {
    b"GET": Entry(strings.get, 2, True),
    b"MGET": Entry(strings.mget, -2, True),
    b"STRLEN": Entry(strings.strlen, 2, True),
    b"GETRANGE": Entry(strings.getrange, 4, True),
    b"SUBSTR": Entry(strings.getrange, 4, True),
    b"LCS": Entry(strings.lcs, -3, True),
    b"SET": Entry(strings.set_, -3),
    b"SETNX": Entry(strings.setnx, 3),
    b"SETEX": Entry(strings.setex, 4),
    b"PSETEX": Entry(strings.setex, 4),
    b"SETRANGE": Entry(strings.setrange, 4),
    b"GETSET": Entry(strings.getset, 3),
    b"GETDEL": Entry(strings.getdel, 2),
    b"GETEX": Entry(strings.getex, -2),
    b"MSET": Entry(strings.mset, -3),
    b"MSETNX": Entry(strings.msetnx, -3),
    b"APPEND": Entry(strings.append, 3),
    b"INCR": Entry(numbers.incr, 2),
    b"DECR": Entry(numbers.decr, 2),
    b"INCRBY": Entry(numbers.incrby, 3),
    b"DECRBY": Entry(numbers.decrby, 3),
    b"INCRBYFLOAT": Entry(numbers.incrbyfloat, 3),
    b"GETBIT": Entry(bits.getbit, 3, True),
    b"SETBIT": Entry(bits.setbit, 4),
    b"BITCOUNT": Entry(bits.bitcount, -2, True),
    b"BITPOS": Entry(bits.bitpos, -3, True),
    b"BITOP": Entry(bits.bitop, -4),
    b"BITFIELD": Entry(bits.bitfield, -2),
    b"BITFIELD_RO": Entry(bits.bitfield, -2, True),
    b"HSET": Entry(hashes.hset, -4),
    b"HMSET": Entry(hashes.hset, -4),
    b"HSETNX": Entry(hashes.hsetnx, 4),
    b"HGET": Entry(hashes.hget, 3, True),
    b"HMGET": Entry(hashes.hmget, -3, True),
    b"HGETALL": Entry(hashes.hgetall, 2, True),
    b"HKEYS": Entry(hashes.hkeys, 2, True),
    b"HVALS": Entry(hashes.hvals, 2, True),
    b"HLEN": Entry(hashes.hlen, 2, True),
    b"HSTRLEN": Entry(hashes.hstrlen, 3, True),
    b"HEXISTS": Entry(hashes.hexists, 3, True),
    b"HDEL": Entry(hashes.hdel, -3),
    b"HINCRBY": Entry(hashes.hincrby, 4),
    b"HINCRBYFLOAT": Entry(hashes.hincrbyfloat, 4),
    b"HRANDFIELD": Entry(None, -2, True, scans.hrandfield),
    b"HSCAN": Entry(None, -3, True, scans.hscan),
    b"DEL": Entry(keys.del_, -2),
    b"UNLINK": Entry(keys.del_, -2),
    b"EXISTS": Entry(keys.exists, -2, True),
    b"TOUCH": Entry(keys.exists, -2, True),
    b"TYPE": Entry(keys.type_, 2, True),
    b"OBJECT": Entry(keys.object_, -2, True),
    b"DUMP": Entry(dumps.dump, 2, True),
    b"RESTORE": Entry(dumps.restore, -4),
    b"MEMORY": Entry(diagnostics.memory, -2, True),
    b"DEBUG": Entry(None, -2, wide=diagnostics.debug),
    b"RENAME": Entry(keys.rename, 3),
    b"RENAMENX": Entry(keys.rename, 3),
    b"COPY": Entry(None, -3, wide=databases.copy),
    b"MOVE": Entry(None, 3, wide=databases.move),
    b"EXPIRE": Entry(keys.expire, -3),
    b"PEXPIRE": Entry(keys.expire, -3),
    b"EXPIREAT": Entry(keys.expire, -3),
    b"PEXPIREAT": Entry(keys.expire, -3),
    b"EXPIRETIME": Entry(keys.expiretime, 2, True),
    b"PEXPIRETIME": Entry(keys.expiretime, 2, True),
    b"TTL": Entry(keys.ttl, 2, True),
    b"PTTL": Entry(keys.pttl, 2, True),
    b"PERSIST": Entry(keys.persist, 2),
    b"DBSIZE": Entry(keys.dbsize, 1, True),
    b"FLUSHDB": Entry(None, -1, wide=databases.flushall),
    b"FLUSHALL": Entry(None, -1, wide=databases.flushall),
    b"SWAPDB": Entry(None, 3, wide=databases.swapdb),
    b"KEYS": Entry(None, 2, True, scans.keys),
    b"SCAN": Entry(None, -2, True, scans.scan),
    b"RANDOMKEY": Entry(None, 1, True, scans.randomkey),
    b"TIME": Entry(_time, 1, True),
    b"EVAL": Entry(None, -3, wide=_evaluate),
    b"EVALSHA": Entry(None, -3, wide=_evaluate),
    b"EVAL_RO": Entry(None, -3, wide=_evaluate),
    b"EVALSHA_RO": Entry(None, -3, wide=_evaluate),
    b"SCRIPT": Entry(None, -2, wide=scripts.script_command),
    b"WATCH": Entry(None, -2, wide=transactions.watch),
    b"UNWATCH": Entry(None, -1, wide=transactions.unwatch),
    # Only within a transaction or a script. Elsewhere the gateway answers these.
    b"PING": Entry(_ping, -1, True),
    b"ECHO": Entry(_echo, 2, True),
    b"SELECT": Entry(None, 2, True, databases.select),
}

# The fast path, which finds nearly every command in one lookup, by its upper-case name and its
# minimum number of words. Any other spelling or length goes through `carry_out`.
EXACT: dict[tuple[bytes, int], Function] = {
    (name, abs(entry.arity)): entry.function
    for name, entry in COMMANDS.items()
    if entry.function and not entry.wide
}
EXACT_READS = {key: function for key, function in EXACT.items() if COMMANDS[key[0]].reads}

INFO = Entry(None, 1, True, databases.info)
NOT_HERE = b"-ERR only a read can be asked as one\r\n"


def carry_out(execution: Execution, arguments: list[bytes]) -> resp.Reply:
    """Execute one command in any spelling, and return its reply."""
    name = arguments[0].upper() if arguments else b""
    entry = COMMANDS.get(name)
    if entry is None and name == b"INFO" and execution.reads:
        entry = INFO
    if entry is None:
        return resp.unknown_command(arguments)
    if not entry.takes(len(arguments)):
        return resp.wrong_arity(arguments[0])
    if execution.reads and not entry.reads:
        return NOT_HERE
    if entry.wide is not None:
        return entry.wide(execution, arguments)
    assert entry.function is not None
    return entry.function(execution.space, arguments, execution.now_ms)
