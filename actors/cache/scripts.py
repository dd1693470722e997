"""The cache's commands EVAL, EVALSHA and SCRIPT. lua.py runs the scripts.

The newest thousand scripts are stored by SHA-1. A client that asks for an older one gets NOSCRIPT,
and resends it.
"""

from collections.abc import Callable, Sized
from hashlib import sha1

from . import lua
from . import replies as resp
from .execution import Execution
from .keyspace import parse_integer

SCRIPTS_MAX = 1_000
REPLY_ITEMS_MAX = 100_000
TOO_MANY_ITEMS = resp.error(
    b"a reply within a script has at most %d items: use SCAN outside" % REPLY_ITEMS_MAX
)
NO_SCRIPT = resp.error(b"NOSCRIPT No matching script. Please use EVAL.", b"")
NOT_ALLOWED = resp.error(b"This Redis command is not allowed from script")
REFUSED = frozenset(b"EVAL EVALSHA EVAL_RO EVALSHA_RO SCRIPT WATCH UNWATCH EXEC DEBUG".split())
READS_ALL_KEYS = frozenset(b"KEYS SCAN FLUSHDB FLUSHALL RANDOMKEY".split())
READS_WHOLE_VALUES = frozenset(
    b"APPEND SETRANGE SETBIT BITCOUNT BITPOS BITOP BITFIELD LCS COPY HSCAN HRANDFIELD".split()
)
ITEM_WORK = 1_000
"""What a key or a field costs, in the units of lua_limits.py."""

READ_ONLY = resp.error(b"Write commands are not allowed from read-only scripts.")

Dispatch = Callable[[Execution, list[bytes]], resp.Reply]
Reads = Callable[[bytes], bool]


def _name(script: bytes) -> bytes:
    return sha1(script, usedforsecurity=False).hexdigest().encode()


def _store(execution: Execution, script: bytes) -> bytes:
    scripts, name = execution.cache.scripts, _name(script)
    scripts.pop(name, None)
    scripts[name] = script
    if len(scripts) > SCRIPTS_MAX:
        del scripts[next(iter(scripts))]
    return name


def evaluate(
    execution: Execution, arguments: list[bytes], dispatch: Dispatch, reads: Reads
) -> bytes:
    """EVAL script | EVALSHA sha1, numkeys key ... value ..., and the same with _RO, which may only read.
    `reads` tells whether a command only reads."""
    name, script, numkeys, *words = arguments
    count = parse_integer(numkeys)
    if count is None:
        return resp.NOT_INTEGER
    if count > len(words):
        return resp.error(b"Number of keys can't be greater than number of args")
    if count < 0:
        return resp.error(b"Number of keys can't be negative")
    if name.upper().startswith(b"EVALSHA"):
        stored = execution.cache.scripts.get(script.lower())
        if stored is None:
            return NO_SCRIPT
        script = stored
    else:
        _store(execution, script)

    only_reads = name.upper().endswith(b"_RO")

    def call(*command: bytes) -> bytes:
        if command[0].upper() in REFUSED:
            return NOT_ALLOWED
        if only_reads and not reads(command[0].upper()):
            return READ_ONLY
        reply = dispatch(execution, [*command])
        if isinstance(reply, bytes):
            return reply
        if reply.size > REPLY_ITEMS_MAX * resp.ITEM_BYTES:
            return TOO_MANY_ITEMS
        return b"".join(reply.parts)

    def cost(*command: bytes) -> int:
        """Estimate the work of a command, apart from the work that the size of its reply shows."""
        name, values = command[0].upper(), execution.space.values
        work = 4 * sum(map(len, command))
        if name in READS_ALL_KEYS:
            work += ITEM_WORK * len(values)
        elif name in READS_WHOLE_VALUES:
            for value in map(values.get, command[1:]):
                if isinstance(value, Sized):
                    work += len(value) * (1 if isinstance(value, bytes | bytearray) else ITEM_WORK)
        return work

    # A SELECT in the script must not outlast it.
    space, database = execution.space, execution.database
    answer = lua.run(script, words[:count], words[count:], call, _name, execution.now_ms, cost)
    execution.space, execution.database = space, database
    return answer


def script_command(execution: Execution, arguments: list[bytes]) -> resp.Reply:
    """SCRIPT LOAD text | EXISTS sha1 ... | FLUSH [ASYNC | SYNC]"""
    subcommand, words = arguments[1].upper(), arguments[2:]
    if subcommand == b"LOAD" and len(words) == 1:
        return lua.MISSING if lua.lua51 is None else resp.bulk(_store(execution, words[0]))
    if subcommand == b"EXISTS" and words:
        known = [b":%d\r\n" % (name.lower() in execution.cache.scripts) for name in words]
        return b"*%d\r\n%b" % (len(known), b"".join(known))
    if subcommand == b"FLUSH" and [word.upper() for word in words] in ([], [b"ASYNC"], [b"SYNC"]):
        execution.cache.scripts.clear()
        return resp.OK
    if subcommand == b"KILL" and not words:
        return resp.error(b"NOTBUSY No scripts in execution right now.", b"")
    quoted = arguments[1][: resp.QUOTED_BYTES_MAX]
    return resp.error(
        b"unknown subcommand or wrong number of arguments for '%b'. Try SCRIPT HELP." % quoted
    )
