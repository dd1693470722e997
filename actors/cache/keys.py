"""The cache's commands on keys of any type, compatible with Redis 7.0. strings.py describes the
arguments that they all take."""

from . import replies as resp
from .keyspace import INT64_MAX, INT64_MIN, Keyspace, parse_integer


def del_(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """DEL key ..."""
    removed = 0
    for key in arguments[1:]:
        if space.take(key, now_ms) is not None:
            space.remove(key)
            removed += 1
    return resp.integer(removed)


def exists(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """EXISTS key ...: a key that is named twice counts twice."""
    return resp.integer(sum(space.find(key, now_ms) is not None for key in arguments[1:]))


def type_(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """TYPE key."""
    value = space.find(arguments[1], now_ms)
    if value is None:
        return b"+none\r\n"
    return b"+hash\r\n" if isinstance(value, dict) else b"+string\r\n"


# Milliseconds per unit, and whether the time is relative to now.
EXPIRIES = {
    b"EXPIRE": (1000, True),
    b"PEXPIRE": (1, True),
    b"EXPIREAT": (1000, False),
    b"PEXPIREAT": (1, False),
}
CONDITIONS = (b"NX", b"XX", b"GT", b"LT")


def expire(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """EXPIRE, PEXPIRE, EXPIREAT, PEXPIREAT key time [NX | XX | GT | LT]."""
    name, key = arguments[0].upper(), arguments[1]
    conditions = {argument.upper(): argument for argument in arguments[3:]}
    for word, original in conditions.items():
        if word not in CONDITIONS:
            return resp.error(
                b"Unsupported option %b" % original.partition(b"\0")[0][: resp.QUOTED_BYTES_MAX]
            )
    if b"NX" in conditions and len(conditions) > 1:
        return b"-ERR NX and XX, GT or LT options at the same time are not compatible\r\n"
    if b"GT" in conditions and b"LT" in conditions:
        return b"-ERR GT and LT options at the same time are not compatible\r\n"
    value = parse_integer(arguments[2])
    if value is None:
        return resp.NOT_INTEGER
    factor, from_now = EXPIRIES[name]
    deadline_ms = value * factor + (now_ms if from_now else 0)
    if not INT64_MIN <= value * factor <= INT64_MAX or deadline_ms > INT64_MAX:
        return resp.bad_expiry(name)
    if space.take(key, now_ms) is None:
        return resp.ZERO
    current_ms = space.deadlines.get(key)
    if not _may_expire(set(conditions), current_ms, deadline_ms):
        return resp.ZERO
    if deadline_ms <= now_ms:
        space.remove(key)
    else:
        space.expire_at(key, deadline_ms)
    return resp.ONE


def _may_expire(conditions: set[bytes], current_ms: int | None, deadline_ms: int) -> bool:
    """Return whether the conditions of an EXPIRE allow the new deadline. A key without a deadline
    is treated as expiring infinitely late."""
    if b"NX" in conditions:
        return current_ms is None
    if b"XX" in conditions and current_ms is None:
        return False
    if b"GT" in conditions:
        return current_ms is not None and deadline_ms > current_ms
    if b"LT" in conditions:
        return current_ms is None or deadline_ms < current_ms
    return True


def ttl(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """TTL key: rounded to whole seconds."""
    left_ms = _left_ms(space, arguments[1], now_ms)
    return resp.integer(left_ms if left_ms < 0 else (left_ms + 500) // 1000)


def pttl(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """PTTL key."""
    return resp.integer(_left_ms(space, arguments[1], now_ms))


def _left_ms(space: Keyspace, key: bytes, now_ms: int) -> int:
    """Return the time until a key expires. As in Redis, that is -2 for a missing key, and -1 for a
    key without a deadline."""
    if space.find(key, now_ms) is None:
        return -2
    deadline_ms = space.deadlines.get(key)
    return -1 if deadline_ms is None else max(0, deadline_ms - now_ms)


def expiretime(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """EXPIRETIME, PEXPIRETIME key: the expiry as Unix time."""
    if space.find(arguments[1], now_ms) is None:
        return resp.integer(-2)
    deadline_ms = space.deadlines.get(arguments[1], -1)
    in_ms = deadline_ms < 0 or arguments[0][:1] in b"pP"
    return resp.integer(deadline_ms if in_ms else (deadline_ms + 500) // 1000)


def persist(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """PERSIST key."""
    if space.take(arguments[1], now_ms) is None:
        return resp.ZERO
    if space.deadlines.pop(arguments[1], None) is None:
        return resp.ZERO
    if space.watched:
        space.touch(arguments[1])
    return resp.ONE


def dbsize(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """DBSIZE: includes expired keys that have not been removed yet, as in Redis."""
    return resp.integer(len(space.values))


def rename(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """RENAME, RENAMENX key new."""
    name, source, target = arguments
    value = space.take(source, now_ms)
    if value is None:
        return resp.NO_SUCH_KEY
    only_new = name.upper() == b"RENAMENX"
    exists = space.take(target, now_ms) is not None
    if only_new and exists:
        return resp.ZERO
    if source != target:
        deadline_ms = space.deadlines.get(source)
        if exists:
            space.remove(target)
        space.remove(source)
        space.put(target, value)
        if deadline_ms is not None:
            space.expire_at(target, deadline_ms)
    return resp.ONE if only_new else resp.OK


SHORT_BYTES = 44
"""The longest string for which Redis uses the encoding "embstr"."""
SHARED = (1 << 31) - 1
"""The reference count with which Redis marks its shared small integers."""
HELP = (
    b"OBJECT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    b"ENCODING <key>",
    b"    Return the kind of internal representation that Redis would use for the value.",
    b"REFCOUNT <key>",
    b"    Return 1.",
    b"HELP",
    b"    Print this help.",
)


def object_(space: Keyspace, arguments: list[bytes], now_ms: int) -> resp.Reply:
    """OBJECT ENCODING | REFCOUNT | IDLETIME key. The cache has no such properties, so it replies as
    Redis usually would."""
    subcommand = arguments[1].upper()
    if subcommand == b"HELP" and len(arguments) == 2:
        return resp.array(HELP)
    if subcommand not in (b"ENCODING", b"REFCOUNT", b"IDLETIME") or len(arguments) != 3:
        argument = arguments[1][: resp.QUOTED_BYTES_MAX]
        return resp.error(
            b"unknown subcommand or wrong number of arguments for '%b'. Try OBJECT HELP." % argument
        )
    value = space.find(arguments[2], now_ms)
    if value is None:
        return resp.NIL
    if subcommand == b"REFCOUNT":
        number = None if isinstance(value, dict) else parse_integer(value)
        return resp.integer(SHARED if number is not None and 0 <= number < 10_000 else 1)
    if subcommand == b"IDLETIME":
        return resp.ZERO
    if isinstance(value, dict):
        is_short = len(value) <= 512 and all(
            len(text) <= 64 for pair in value.items() for text in pair
        )
        return resp.bulk(b"listpack" if is_short else b"hashtable")
    if parse_integer(value) is not None:
        return resp.bulk(b"int")
    return resp.bulk(b"embstr" if len(value) <= SHORT_BYTES else b"raw")  # type: ignore[arg-type]
