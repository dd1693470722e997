"""The commands that Redis clients may send, as a table for the C code (resp_connection.h).

RESP is the wire protocol of Redis. The *cache* is an actor that ships with leftfold, and implements
Redis's strings and hashes.

There are three kinds: built-in commands, which need no actor; the cache's commands, if the app has
a cache; and the app's own. For each command the C code knows its name, the number of its arguments
and whether it only reads, and for an app's command also how to convert the arguments. The actors do
everything else. Redis commands for unsupported types are listed too, so that the error can say what
is supported.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from attrs import frozen

from ....actors import App, cache
from ....actors.cache.execution import DATABASES
from ....actors.cache.keyspace import VALUE_BYTES_MAX
from ....actors.message import message_version
from ....actors.schema.resp_commands import RespCommand
from ....actors.schema.routes import encode_key
from ..._native import ffi, lib
from ...errors import OperatorError
from ...replica.config import NS_PER_S, GatewayLimits

if TYPE_CHECKING:
    from ..._native import CData

ANSWER_NS = 30 * NS_PER_S
"""How long a client waits for a reply before it is told that the outcome is unknown."""
REQUEST_BYTES_MAX = 16 << 20
REQUESTS_BYTES_MAX = 256 << 20
ACTOR = 0
"""The key of the cache's actor, which has all databases."""

# Name, arity, and whether the command is allowed in a transaction. As in Redis, the arity is the
# number of words including the name, and -N means at least N.
BUILTINS = (
    ("PING", -1, True),
    ("ECHO", 2, True),
    ("SELECT", 2, True),
    ("HELLO", -1, False),
    ("CLIENT", -2, False),
    ("COMMAND", -1, False),
    ("CONFIG", -2, False),
    ("INFO", -1, False),
    ("AUTH", -2, False),
    ("QUIT", -1, False),
    ("MULTI", 1, False),
    ("EXEC", 1, False),
    ("DISCARD", 1, False),
    ("RESET", 1, False),
    ("ROLE", 1, False),
    ("SENTINEL", -2, False),
    ("SAVE", 1, False),
    ("BGSAVE", -1, False),
    ("SHUTDOWN", -1, False),
)
"""The commands that need no actor, in the order of `enum resp_builtin` in resp_connection.h."""

TRANSACTION = ("MULTI", "EXEC", "DISCARD")
REPLACEABLE = frozenset(("SAVE", "BGSAVE", "SHUTDOWN", "DUMP", "RESTORE", "MEMORY", "DEBUG"))
"""An app's own command with one of these names overrides the Redis command."""

FOREIGN = {
    "lists": "BLMOVE BLMPOP BLPOP BRPOP BRPOPLPUSH LINDEX LINSERT LLEN LMOVE LMPOP LPOP LPOS LPUSH LPUSHX "
    "LRANGE LREM LSET LTRIM RPOP RPOPLPUSH RPUSH RPUSHX SORT SORT_RO",
    "sets": "SADD SCARD SDIFF SDIFFSTORE SINTER SINTERCARD SINTERSTORE SISMEMBER SMEMBERS SMISMEMBER SMOVE "
    "SPOP SRANDMEMBER SREM SSCAN SUNION SUNIONSTORE",
    "sorted sets": "BZMPOP BZPOPMAX BZPOPMIN ZADD ZCARD ZCOUNT ZDIFF ZDIFFSTORE ZINCRBY ZINTER ZINTERCARD "
    "ZINTERSTORE ZLEXCOUNT ZMPOP ZMSCORE ZPOPMAX ZPOPMIN ZRANDMEMBER ZRANGE ZRANGEBYLEX ZRANGEBYSCORE "
    "ZRANGESTORE ZRANK ZREM ZREMRANGEBYLEX ZREMRANGEBYRANK ZREMRANGEBYSCORE ZREVRANGE ZREVRANGEBYLEX "
    "ZREVRANGEBYSCORE ZREVRANK ZSCAN ZSCORE ZUNION ZUNIONSTORE GEOADD GEODIST GEOHASH GEOPOS GEORADIUS "
    "GEORADIUSBYMEMBER GEOSEARCH GEOSEARCHSTORE",
    "streams": "XACK XADD XAUTOCLAIM XCLAIM XDEL XGROUP XINFO XLEN XPENDING XRANGE XREAD XREADGROUP "
    "XREVRANGE XSETID XTRIM",
    "HyperLogLogs": "PFADD PFCOUNT PFMERGE",
    "publish and subscribe": "PSUBSCRIBE PUBLISH PUBSUB PUNSUBSCRIBE SPUBLISH SSUBSCRIBE SUBSCRIBE "
    "SUNSUBSCRIBE UNSUBSCRIBE",
    "functions": "FCALL FCALL_RO FUNCTION",
}
"""The Redis commands for features that the cache lacks."""

VALUES = {"text": 0, "bytes": 1, "integer": 2, "real": 3, "boolean": 4}
"""The numbers of `enum resp_value` in resp_connection.h."""


@frozen
class CommandTable:
    """The commands that the Redis clients of one app may send."""

    cache: bool
    """Whether the app has a cache."""
    commands: tuple[RespCommand, ...]
    """The app's own commands."""

    @classmethod
    def of(cls, app: App) -> CommandTable:
        """Return the commands of this app. Raises OperatorError if it has none."""
        offers_cache = cache.Execute in {route.message for route in app.commands.values()}
        if not offers_cache and not app.resp_commands:
            raise OperatorError(
                f"App {app.name!r} has no commands for Redis clients: omit --resp, name some with "
                'App(..., resp={"ORDER.NEW": NewOrder}), or add the actor '
                "leftfold.actors.cache.Cache."
            )
        known = {name for name, _, _ in BUILTINS} | {name.decode() for name in cache.COMMANDS}
        for command in app.resp_commands.values():
            if command.name in known - REPLACEABLE:
                raise OperatorError(
                    f"{command.name} is a command of Redis: call yours {app.name.upper()}.{command.name}."
                )
        return cls(offers_cache, tuple(app.resp_commands.values()))

    def add_to(self, gateway: CData, limits: GatewayLimits) -> int:
        """Add RESP with these commands to the gateway's protocols, and return its number there."""
        resp_limits = self._limits()
        resp_limits.output_bytes_pause = limits.output_bytes_max // 4
        number = lib.resp_open(gateway, resp_limits)
        if number < 0:
            raise MemoryError("no memory for the tables of RESP clients")
        for row in self._rows():
            if lib.resp_add_command(gateway, number, ffi.new("struct resp_command *", row)) != 0:
                name = row["name"].decode()
                raise OperatorError(
                    f"The Redis command {name} cannot be added: give it a name that no other "
                    "command has, or list fewer in App(resp=...)."
                )
        return number

    def add_peer(self, gateway: CData, number: int, serves: str, resp: str) -> None:
        """Record another replica's addresses for leftfold clients and Redis clients."""
        lib.resp_set_peer(gateway, number, serves.encode(), resp.encode())

    def _rows(self) -> Iterator[dict[str, Any]]:
        """Yield each command as the fields of a `struct resp_command`."""
        own = {command.name for command in self.commands}
        for number, (name, arity, queueable) in enumerate(BUILTINS, 1):
            if name not in own and (self.cache or name not in TRANSACTION):
                yield _row(name, arity, kind=lib.RESP_BUILTIN, builtin=number, queueable=queueable)
        if self.cache:
            for encoded, entry in cache.COMMANDS.items():
                name = encoded.decode()
                # The cache has these three too, for transactions. They are listed as built-ins.
                if name not in ("PING", "ECHO", "SELECT", *own):
                    yield _row(
                        name,
                        entry.arity,
                        kind=lib.RESP_CACHE,
                        reads=entry.reads,
                        scans=name in ("SCAN", "HSCAN"),
                        queueable=True,
                    )
            for kind, names in FOREIGN.items():
                # The only field names the missing feature, for the error message.
                fields = [{"name": kind.encode()}]
                for name in set(names.split()) - own:
                    yield _row(name, -1, kind=lib.RESP_FOREIGN, fields=fields)
        yield from map(_app_row, self.commands)

    def _limits(self) -> CData:
        converted = ffi.new("struct resp_limits *")
        converted.request_bytes_max = REQUEST_BYTES_MAX
        converted.requests_bytes_max = REQUESTS_BYTES_MAX
        converted.word_bytes_max = VALUE_BYTES_MAX
        converted.databases = DATABASES if self.cache else 0
        for name in ("execute", "read", "piece", "more"):
            message = getattr(cache, name.capitalize())
            setattr(converted, f"{name}_id", message.__message_id__)
            setattr(converted, f"{name}_version", message_version(message))
        key = encode_key(int, ACTOR)
        converted.key_bytes = len(key)
        ffi.memmove(converted.key, key, len(key))
        converted.answer_ns = ANSWER_NS
        return converted


def _app_row(command: RespCommand) -> dict[str, Any]:
    fields = [
        {"name_bytes": len(name.encode()), "value": VALUES[value], "name": name.encode()}
        for name, value in command.fields
    ]
    return _row(
        command.name,
        # The two words before the fields are the command's name and the actor's key.
        -(2 + command.required),
        kind=lib.RESP_APP,
        reads=command.reads,
        words_max=2 + len(fields),
        message_id=command.route.message_id,
        version=command.route.versions.current,
        key=VALUES[command.key],
        fields_count=len(fields),
        fields=fields,
    )


def _row(name: str, arity: int, **more: object) -> dict[str, Any]:
    return {"name": name.encode(), "name_bytes": len(name), "arity": arity, **more}
