"""The cache's string commands, compatible with Redis 7.0. Counters are in numbers.py, and bit
operations in bits.py.

Each function takes the keyspace, the words of the command and the log time in milliseconds, and
returns the reply. The caller has checked the arity.

A value that is a `dict` is a hash, and so has the wrong type for these commands. A helper that
parses an argument returns either its result or, as bytes, the error reply.
"""

from attrs import define

from . import replies as resp
from .keyspace import INT64_MAX, VALUE_BYTES_MAX, Keyspace, parse_integer, text_of


def get(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """GET key."""
    value = space.find(arguments[1], now_ms)
    if isinstance(value, dict):
        return resp.WRONG_TYPE
    return resp.bulk(value)  # type: ignore[arg-type]


def mget(space: Keyspace, arguments: list[bytes], now_ms: int) -> resp.Reply:
    """MGET key ...: nil for a key that is missing or holds no string."""
    values = [space.find(key, now_ms) for key in arguments[1:]]
    return resp.array([None if isinstance(value, dict) else value for value in values])


def strlen(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """STRLEN key."""
    value = space.find(arguments[1], now_ms)
    if value is None:
        return resp.ZERO
    if isinstance(value, dict):
        return resp.WRONG_TYPE
    return resp.integer(len(text_of(value)))


@define
class Options:
    """What follows the value in SET."""

    must_exist: bool | None = None
    """True for XX, False for NX, and None for neither."""
    wants_old: bool = False
    keeps_deadline: bool = False
    unit: bytes = b""
    """One of UNITS if an expiry is given, with its number in `amount`."""
    amount: bytes = b""


def set_(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """SET key value [NX | XX] [GET] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]."""
    key, value = arguments[1], arguments[2]
    if len(arguments) == 3:
        return _put(space, key, value, now_ms)
    options = _options(arguments)
    if options is None:
        return resp.SYNTAX
    deadline_ms: int | None = None
    if options.unit:
        deadline = deadline_of(options.amount, options.unit, now_ms, b"set")
        if isinstance(deadline, bytes):
            return deadline
        deadline_ms = deadline
    old = space.take(key, now_ms)
    if options.wants_old and isinstance(old, dict):
        return resp.WRONG_TYPE
    before = resp.bulk(old) if options.wants_old else b""  # type: ignore[arg-type]
    # NX or XX forbids the write. `before` is the reply for the option GET, or else empty.
    if options.must_exist is not None and (old is not None) is not options.must_exist:
        return before or resp.NIL
    kept_ms = space.deadlines.get(key) if options.keeps_deadline else None
    reply = _put(space, key, value, now_ms)
    if reply is not resp.OK:
        return reply
    if deadline_ms is not None:
        space.expire_at(key, deadline_ms)
    elif kept_ms is not None:
        space.deadlines[key] = kept_ms
    return before or reply


def _options(arguments: list[bytes]) -> Options | None:
    options = Options()
    at = 3
    while at < len(arguments):
        word = arguments[at].upper()
        at += 1
        if word in (b"NX", b"XX") and options.must_exist in (None, word == b"XX"):
            options.must_exist = word == b"XX"
        elif word == b"GET":
            options.wants_old = True
        elif word == b"KEEPTTL" and not options.unit:
            options.keeps_deadline = True
        elif word in UNITS and at < len(arguments):
            if options.unit or options.keeps_deadline:
                return None
            options.unit, options.amount = word, arguments[at]
            at += 1
        else:
            return None
    return options


# Milliseconds per unit, and whether the time is relative to now.
UNITS = {b"EX": (1000, True), b"PX": (1, True), b"EXAT": (1000, False), b"PXAT": (1, False)}


def deadline_of(amount: bytes, unit: bytes, now_ms: int, command: bytes) -> int | bytes:
    """Return the deadline that SET and related commands ask for, or an error reply."""
    value = parse_integer(amount)
    if value is None:
        return resp.NOT_INTEGER
    factor, from_now = UNITS[unit]
    deadline_ms = value * factor + (now_ms if from_now else 0)
    if value <= 0 or value * factor > INT64_MAX or deadline_ms > INT64_MAX:
        return resp.bad_expiry(command)
    return deadline_ms


def _put(space: Keyspace, key: bytes, value: bytes, now_ms: int) -> bytes:
    """Set the key to this string, with no expiry."""
    if len(value) > VALUE_BYTES_MAX:
        return resp.TOO_LONG
    if key not in space.values and not space.has_room():
        return resp.FULL
    if space.deadlines and key in space.deadlines:
        space.take(key, now_ms)
        space.deadlines.pop(key, None)
    space.values[key] = value
    if space.watched:
        space.touch(key)
    return resp.OK


def setnx(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """SETNX key value."""
    if space.take(arguments[1], now_ms) is not None:
        return resp.ZERO
    reply = _put(space, arguments[1], arguments[2], now_ms)
    return resp.ONE if reply is resp.OK else reply


def setex(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """SETEX key seconds value, PSETEX key milliseconds value."""
    name, key, amount, value = arguments
    unit = b"PX" if name[:1] in b"pP" else b"EX"
    deadline_ms = deadline_of(amount, unit, now_ms, name)
    if isinstance(deadline_ms, bytes):
        return deadline_ms
    reply = _put(space, key, value, now_ms)
    if reply is resp.OK:
        space.expire_at(key, deadline_ms)
    return reply


def getset(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """GETSET key value."""
    old = space.take(arguments[1], now_ms)
    if isinstance(old, dict):
        return resp.WRONG_TYPE
    before = resp.bulk(old)
    reply = _put(space, arguments[1], arguments[2], now_ms)
    return before if reply is resp.OK else reply


def getdel(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """GETDEL key."""
    old = space.take(arguments[1], now_ms)
    if isinstance(old, dict):
        return resp.WRONG_TYPE
    if old is not None:
        space.remove(arguments[1])
    return resp.bulk(old)


def mset(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """MSET key value ...: all of them or none."""
    if len(arguments) % 2 == 0:
        return resp.wrong_arity(arguments[0])
    if any(len(value) > VALUE_BYTES_MAX for value in arguments[2::2]):
        return resp.TOO_LONG
    if not space.has_room(len(arguments) // 2):
        return resp.FULL
    for key, value in zip(arguments[1::2], arguments[2::2], strict=True):
        _put(space, key, value, now_ms)
    return resp.OK


def append(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """APPEND key value."""
    key = arguments[1]
    old = space.take(key, now_ms)
    if isinstance(old, dict):
        return resp.WRONG_TYPE
    if old is None and not space.has_room():
        return resp.FULL
    value = (b"" if old is None else text_of(old)) + arguments[2]
    if len(value) > VALUE_BYTES_MAX:
        return resp.TOO_LONG
    space.put(key, value)
    return resp.integer(len(value))


def msetnx(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """MSETNX key value ...: only if none of the keys exists."""
    if len(arguments) % 2 == 0:
        return resp.wrong_arity(arguments[0])
    if any(space.take(key, now_ms) is not None for key in arguments[1::2]):
        return resp.ZERO
    reply = mset(space, arguments, now_ms)
    return resp.ONE if reply is resp.OK else reply


def getex(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]."""
    key, unit, amount = arguments[1], b"", b""
    options = iter(arguments[2:])
    for option in options:
        word = option.upper()
        # Only one option is allowed, though PERSIST may be repeated.
        if unit not in (b"", word if word == b"PERSIST" else b""):
            return resp.SYNTAX
        if word in UNITS and (argument := next(options, None)) is not None:
            amount = argument
        elif word != b"PERSIST":
            return resp.SYNTAX
        unit = word
    value = space.take(key, now_ms)
    if value is None:
        return resp.NIL
    if isinstance(value, dict):
        return resp.WRONG_TYPE
    if unit in UNITS:
        deadline_ms = deadline_of(amount, unit, now_ms, b"getex")
        if isinstance(deadline_ms, bytes):
            return deadline_ms
        if deadline_ms > now_ms:
            space.expire_at(key, deadline_ms)
        else:
            space.remove(key)
    elif unit and space.deadlines.pop(key, None) is not None and space.watched:
        space.touch(key)
    return resp.bulk(value)


def getrange(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """GETRANGE, SUBSTR key start end: both ends are inclusive, and negative ones count from the
    end.
    """
    start, end = parse_integer(arguments[2]), parse_integer(arguments[3])
    if start is None or end is None:
        return resp.NOT_INTEGER
    value = space.find(arguments[1], now_ms)
    if isinstance(value, dict):
        return resp.WRONG_TYPE
    text = b"" if value is None else text_of(value)
    bounds = range_of(start, end, len(text))
    return resp.bulk(text[bounds[0] : bounds[1]] if bounds else b"")


def range_of(start: int, end: int, length: int) -> tuple[int, int] | None:
    """Convert Redis's inclusive range, whose negative ends count from the end, to a half-open
    interval. Returns None if it is empty."""
    if start < 0 and end < 0 and start > end:
        return None
    start = max(0, start + length) if start < 0 else start
    end = max(0, end + length) if end < 0 else min(end, length - 1)
    return (start, end + 1) if start <= end and length else None


def setrange(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """SETRANGE key offset value: a gap is filled with zero bytes."""
    _, key, argument, piece = arguments
    offset = parse_integer(argument)
    if offset is None:
        return resp.NOT_INTEGER
    if offset < 0:
        return resp.BAD_OFFSET
    old = space.take(key, now_ms)
    if isinstance(old, dict):
        return resp.WRONG_TYPE
    text = b"" if old is None else text_of(old)
    if not piece:
        return resp.integer(len(text))
    if offset + len(piece) > VALUE_BYTES_MAX:
        return resp.TOO_LONG
    if old is None and not space.has_room():
        return resp.FULL
    text = text.ljust(offset, b"\0")
    space.put(key, text[:offset] + piece + text[offset + len(piece) :])
    return resp.integer(len(space.values[key]))  # type: ignore[arg-type]


STEPS_MAX = 4_000_000
"""The limit on the product of the two lengths in LCS. It takes that many steps, on the thread that
serves every client."""


def lcs(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """LCS key1 key2 [LEN] [IDX] [MINMATCHLEN n] [WITHMATCHLEN]: the longest common subsequence."""
    values = [space.find(key, now_ms) for key in arguments[1:3]]
    if any(isinstance(value, dict) for value in values):
        return resp.error(b"The specified keys must contain string values")
    flags: set[bytes] = set()
    least = 0
    options = iter(arguments[3:])
    for option in options:
        flag = option.upper()
        flags.add(flag)
        if flag == b"MINMATCHLEN" and (argument := next(options, None)) is not None:
            number = parse_integer(argument)
            if number is None:
                return resp.NOT_INTEGER
            least = number
        elif flag not in (b"LEN", b"IDX", b"WITHMATCHLEN"):
            return resp.SYNTAX
    if {b"LEN", b"IDX"} <= flags:
        return resp.error(b"If you want both the length and indexes, please just use IDX.")
    left, right = (b"" if value is None else text_of(value) for value in values)  # type: ignore[arg-type]
    if len(left) * len(right) > STEPS_MAX:
        return resp.error(
            b"Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len: "
            b"the product of the two lengths is limited to %d" % STEPS_MAX
        )
    lengths = _lengths(left, right)
    total = lengths[-1][-1]
    if b"LEN" in flags:
        return resp.integer(total)
    runs = _runs(left, right, lengths)
    if b"IDX" not in flags:
        return resp.bulk(b"".join([left[at : at + size] for at, _, size in reversed(runs)]))
    items: list[bytes] = []
    for at, to, size in runs:
        if size >= least:
            ends = [b"*2\r\n:%d\r\n:%d\r\n" % (begin, begin + size - 1) for begin in (at, to)]
            with_length = b"WITHMATCHLEN" in flags
            items.append(
                b"*%d\r\n%b%b" % (2 + with_length, *ends)
                + (b":%d\r\n" % size if with_length else b"")
            )
    return b"*4\r\n$7\r\nmatches\r\n*%d\r\n%b$3\r\nlen\r\n:%d\r\n" % (
        len(items),
        b"".join(items),
        total,
    )


def _lengths(left: bytes, right: bytes) -> list[list[int]]:
    """Return the length of the longest common subsequence for each pair of prefixes."""
    rows = [[0] * (len(right) + 1)]
    for byte in left:
        above, row = rows[-1], [0]
        for at, other_byte in enumerate(right):
            row.append(above[at] + 1 if other_byte == byte else max(above[at + 1], row[at]))
        rows.append(row)
    return rows


def _runs(left: bytes, right: bytes, lengths: list[list[int]]) -> list[tuple[int, int, int]]:
    """Return the runs of the common subsequence, last first. Each is its offset in `left`, its
    offset in `right`, and its length."""
    runs: list[tuple[int, int, int]] = []
    i, j = len(left), len(right)
    while i and j:
        if left[i - 1] == right[j - 1]:
            i, j = i - 1, j - 1
            if runs and runs[-1][:2] == (i + 1, j + 1):
                runs[-1] = (i, j, runs[-1][2] + 1)
            else:
                runs.append((i, j, 1))
        elif lengths[i - 1][j] > lengths[i][j - 1]:
            i -= 1
        else:
            j -= 1
    return runs
