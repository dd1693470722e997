"""Encodes the cache's replies in RESP2, Redis's protocol, with Redis's own error messages.

A reply with many items is a `LongReply`: its bytes are built part by part, as the client reads them
(long_replies.py).
"""

from collections.abc import Iterable, Iterator, Sequence

from attrs import define

from .keyspace import FIELDS_MAX, KEYS_MAX, VALUE_BYTES_MAX

OK = b"+OK\r\n"
NIL = b"$-1\r\n"
NIL_ARRAY = b"*-1\r\n"
ZERO = b":0\r\n"
ONE = b":1\r\n"
EMPTY = b"*0\r\n"
QUEUED = b"+QUEUED\r\n"

WRONG_TYPE = b"-WRONGTYPE Operation against a key holding the wrong kind of value\r\n"
NOT_INTEGER = b"-ERR value is not an integer or out of range\r\n"
NOT_FLOAT = b"-ERR value is not a valid float\r\n"
HASH_NOT_INTEGER = b"-ERR hash value is not an integer\r\n"
HASH_NOT_FLOAT = b"-ERR hash value is not a float\r\n"
OVERFLOW = b"-ERR increment or decrement would overflow\r\n"
DECREMENT_OVERFLOW = b"-ERR decrement would overflow\r\n"
FLOAT_OVERFLOW = b"-ERR increment would produce NaN or Infinity\r\n"
SYNTAX = b"-ERR syntax error\r\n"
BAD_CURSOR = b"-ERR invalid cursor\r\n"
BAD_INDEX = b"-ERR DB index is out of range\r\n"
FAR_INDEX = b"-ERR value is out of range, value must between -2147483648 and 2147483647\r\n"
BAD_OFFSET = b"-ERR offset is out of range\r\n"
BAD_BIT_OFFSET = b"-ERR bit offset is not an integer or out of range\r\n"
NO_SUCH_KEY = b"-ERR no such key\r\n"
SAME_OBJECT = b"-ERR source and destination objects are the same\r\n"
SIZE_EXCEEDED = (
    b"-ERR string exceeds maximum allowed size (proto-max-bulk-len): the limit is %d bytes\r\n"
)
TOO_LONG = SIZE_EXCEEDED % VALUE_BYTES_MAX
FULL = (
    b"-OOM command not allowed when used memory > 'maxmemory': "
    b"the limit is %d keys in a database, and %d fields in a hash\r\n" % (KEYS_MAX, FIELDS_MAX)
)

QUOTED_BYTES_MAX = 128
"""How much of an unknown command's name, and of its arguments together, an error repeats."""
ITEMS_MAX = 1_000
"""An array of more items is a LongReply."""
ITEM_BYTES = 64
"""The assumed size of an item in a LongReply."""

Item = bytes | int | None


@define(eq=False)
class LongReply:
    """A reply that `parts` generates. An empty part is a pause, in which others are served."""

    parts: Iterator[bytes]
    size: int
    """About how much memory it takes until it is sent."""

    def __len__(self) -> int:
        return self.size


Reply = bytes | LongReply


def integer(value: int) -> bytes:
    """Encode an integer."""
    return b":%d\r\n" % value


def bulk(value: Item) -> bytes:
    """Encode a string, or nil for None."""
    if value is None:
        return NIL
    if type(value) is int:
        value = b"%d" % value
    return b"$%d\r\n%b\r\n" % (len(value), value)  # type: ignore[arg-type]


def array(values: Iterable[Item]) -> Reply:
    """Encode an array of strings."""
    items = values if isinstance(values, Sequence) else [*values]
    if len(items) > ITEMS_MAX:
        return LongReply(_parts(items), len(items) * ITEM_BYTES)
    return b"*%d\r\n%b" % (len(items), b"".join([bulk(value) for value in items]))


def _parts(items: Sequence[Item]) -> Iterator[bytes]:
    yield b"*%d\r\n" % len(items)
    for at in range(0, len(items), ITEMS_MAX):
        yield b"".join([bulk(value) for value in items[at : at + ITEMS_MAX]])


def wrong_arity(name: bytes) -> bytes:
    """Return the error for a wrong number of arguments."""
    return error(b"wrong number of arguments for '%b' command" % name.lower()[:QUOTED_BYTES_MAX])


def unknown_command(arguments: list[bytes]) -> bytes:
    """Return the error for a command that does not exist. Redis quotes each word up to its first
    NUL."""
    name, *words = [argument.partition(b"\0")[0] for argument in arguments] or [b""]
    quoted = b""
    for word in words:
        if len(quoted) >= QUOTED_BYTES_MAX:
            break
        quoted += b"'%b' " % word[: QUOTED_BYTES_MAX - len(quoted)]
    name = name[:QUOTED_BYTES_MAX]
    text = b"unknown command '%b', with args beginning with: %b" % (name, quoted)
    return error(text)


def bad_expiry(name: bytes) -> bytes:
    """Return the error for an expiry time that is out of range."""
    return b"-ERR invalid expire time in '%b' command\r\n" % name.lower()


def error(text: bytes, code: bytes = b"ERR ") -> bytes:
    """Encode an error with this text. Line breaks, which would end the reply, become spaces."""
    text = text.rstrip(b"\r\n")
    return b"-%b%b\r\n" % (code, text.replace(b"\r", b" ").replace(b"\n", b" "))
