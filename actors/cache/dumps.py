"""DUMP and RESTORE: one value in Redis's own format, so that keys can move between Redis and the cache.

A dump is a type byte, the value, a two-byte format version and an eight-byte checksum. DUMP writes
the plainest form, which every Redis reads. RESTORE also reads Redis's compact encodings: integers,
LZF-compressed strings, and small hashes as a ziplist (up to Redis 6) or a listpack. It checks every
length, and changes nothing if the dump is damaged.
"""

from collections.abc import Iterable, Iterator
from functools import cache
from itertools import chain, islice

from attrs import define

from . import replies as resp
from .keyspace import INT64_MAX, VALUE_BYTES_MAX, Keyspace, Value, parse_integer, text_of
from .long_replies import STEP_BYTES, in_steps, slow_reply
from .scripts import REPLY_ITEMS_MAX

STRING, HASH, ZIPLIST_HASH, LISTPACK_HASH = 0, 4, 13, 16
VERSION = 6
VERSION_MAX = 12
POLYNOMIAL = 0x95AC9329AC4BC9B5
"""The checksum's polynomial: CRC-64/Jones, reflected."""
UNPACKED_BYTES_MAX = 16 << 20
LIST_ITEMS_MAX = 1 << 16
"""The most items that are read from a ziplist or a listpack. A few compressed bytes could hold
millions of items, and unpacking them would block all clients."""
END = 0xFF
ZIPLIST_INTEGER_BYTES = {0xFE: 1, 0xC0: 2, 0xF0: 3, 0xD0: 4, 0xE0: 8}
LISTPACK_INTEGER_BYTES = {0xF1: 2, 0xF2: 3, 0xF3: 4, 0xF4: 8}

BAD_CHECKSUM = resp.error(b"DUMP payload version or checksum are wrong")
BAD_FORMAT = resp.error(b"Bad data format")
OTHER_TYPE = resp.error(b"only strings, and hashes whose fields do not expire, can be restored")
TOO_MANY_ITEMS = resp.error(b"a compact hash may have 32768 fields: copy this one with HSET")
EXISTS = resp.error(b"Target key name already exists.", b"BUSYKEY ")


class _Unreadable(Exception):
    """A dump cannot be restored. The exception's argument is the error reply."""


@cache
def _remainders() -> list[int]:
    """Compute the CRC's lookup table, with an entry for each byte."""
    table = [*range(256)]
    for _ in range(8):
        table = [bits >> 1 ^ (POLYNOMIAL if bits & 1 else 0) for bits in table]
    return table


def checksum(data: bytes, so_far: int = 0) -> int:
    """Return the checksum of these bytes, continuing from the checksum `so_far`."""
    remainders = _remainders()
    for byte in data:
        so_far = remainders[so_far & 0xFF ^ byte] ^ so_far >> 8
    return so_far


def dump(space: Keyspace, arguments: list[bytes], now_ms: int) -> resp.Reply:
    """DUMP key."""
    value = space.find(arguments[1], now_ms)
    if value is None:
        return resp.NIL
    if not isinstance(value, dict):
        return slow_reply(_dumped(bytes([STRING]), [text_of(value)]), 1, len(text_of(value)))
    # A copy, since other commands may change the hash while the reply is being sent.
    texts = chain.from_iterable(value.copy().items())
    # A hash with more fields is too long for a script anyway, and counting would block others.
    size = sum(
        map(len, chain(islice(value, REPLY_ITEMS_MAX), islice(value.values(), REPLY_ITEMS_MAX)))
    )
    return slow_reply(_dumped(bytes([HASH]) + _length(len(value)), texts), len(value), size)


def _length(length: int) -> bytes:
    """Encode a length as Redis does, in 6, 14 or 32 bits."""
    if length < 1 << 6:
        return length.to_bytes(1)
    return (1 << 14 | length).to_bytes(2) if length < 1 << 14 else b"\x80" + length.to_bytes(4)


def _dumped(head: bytes, texts: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the reply with a dump of `head` and these strings. An empty part is a pause for other
    clients (long_replies.py)."""
    parts, so_far = [head], checksum(head)
    for batch in in_steps(texts):
        parts.append(b"".join([_length(len(text)) + text for text in batch]))
        for at in range(0, len(parts[-1]), STEP_BYTES):
            # Pause before each step but the very first.
            if at or len(parts) > 2:
                yield b""
            so_far = checksum(parts[-1][at : at + STEP_BYTES], so_far)
    version = VERSION.to_bytes(2, "little")
    parts.append(version + checksum(version, so_far).to_bytes(8, "little"))
    yield from (b"$%d\r\n" % sum(map(len, parts)), *parts, b"\r\n")


def restore(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """RESTORE key ttl dump [REPLACE] [ABSTTL] [IDLETIME seconds | FREQ count]. The last two tell
    Redis what to evict first; nothing is evicted here."""
    _, key, ttl, dumped, *words = arguments
    options = _options(words)
    if isinstance(options, bytes):
        return options
    exists = space.take(key, now_ms) is not None
    if exists and b"REPLACE" not in options:
        return EXISTS
    ttl_ms = parse_integer(ttl)
    if ttl_ms is None:
        return resp.NOT_INTEGER
    if ttl_ms < 0:
        return resp.error(b"Invalid TTL value, must be >= 0")
    try:
        value = _value_of(dumped)
    except _Unreadable as error:
        return error.args[0]
    deadline_ms = ttl_ms if b"ABSTTL" in options else now_ms + ttl_ms
    if deadline_ms > INT64_MAX:
        return resp.bad_expiry(arguments[0])
    if exists:
        space.remove(key)
    elif not space.has_room():
        return resp.FULL
    if not ttl_ms or deadline_ms > now_ms:
        space.put(key, value)
        if ttl_ms:
            space.expire_at(key, deadline_ms)
    return resp.OK


def _options(arguments: list[bytes]) -> set[bytes] | bytes:
    """Return the names of RESTORE's options, or an error reply."""
    options: set[bytes] = set()
    words = map(bytes.upper, arguments)
    for option in words:
        options.add(option)
        if option in (b"REPLACE", b"ABSTTL"):
            continue
        word = next(words, None)
        if (
            word is None
            or option not in (b"IDLETIME", b"FREQ")
            or options >= {b"IDLETIME", b"FREQ"}
        ):
            return resp.SYNTAX
        number = parse_integer(word)
        if number is None:
            return resp.NOT_INTEGER
        if option == b"FREQ" and not 0 <= number <= 255:
            return resp.error(b"Invalid FREQ value, must be >= 0 and <= 255")
        if number < 0:
            return resp.error(b"Invalid IDLETIME value, must be >= 0")
    return options


def _value_of(dumped: bytes) -> Value:
    """Check a dump's version and checksum, which are its last 10 bytes, and decode its value.
    Raises `_Unreadable`."""
    if (
        len(dumped) < 10
        or int.from_bytes(dumped[-10:-8], "little") > VERSION_MAX
        or int.from_bytes(dumped[-8:], "little") != checksum(dumped[:-8])
    ):
        raise _Unreadable(BAD_CHECKSUM)
    reader = _Reader(dumped[:-10])
    kind = reader.byte()
    if kind == STRING:
        texts = [reader.string()]
    elif kind == HASH:
        texts = [reader.string() for _ in range(2 * reader.length(reader.byte()))]
    elif kind in (ZIPLIST_HASH, LISTPACK_HASH):
        items = (_ziplist if kind == ZIPLIST_HASH else _listpack)(_Reader(reader.string()))
        texts = [*islice(items, LIST_ITEMS_MAX + 1)]
        if len(texts) > LIST_ITEMS_MAX:
            raise _Unreadable(TOO_MANY_ITEMS)
    else:
        raise _Unreadable(OTHER_TYPE)
    _require(reader.has_ended)
    if any(len(text) > VALUE_BYTES_MAX for text in texts):
        raise _Unreadable(resp.TOO_LONG)
    if kind == STRING:
        return texts[0]
    fields = dict(zip(texts[::2], texts[1::2], strict=False))
    # A hash has at least one field, a value for each, and no field twice.
    _require(0 < len(texts) == 2 * len(fields))
    return fields


def _require(holds: bool) -> None:
    if not holds:
        raise _Unreadable(BAD_FORMAT)


@define
class _Reader:
    """Reads the parts of a dump in order."""

    data: bytes
    at: int = 0
    unpacked_bytes: int = 0

    @property
    def has_ended(self) -> bool:
        return self.at == len(self.data)

    def take(self, count: int) -> bytes:
        self.at += count
        _require(self.at <= len(self.data))
        return self.data[self.at - count : self.at]

    def byte(self) -> int:
        return self.take(1)[0]

    def numeral(self, count: int) -> bytes:
        """Read an integer of `count` bytes, and return its decimal digits."""
        return b"%d" % int.from_bytes(self.take(count), "little", signed=True)

    def length(self, first: int) -> int:
        """Read the length that begins with the byte `first`."""
        if first < 0x80:
            return first if first < 0x40 else (first & 0x3F) << 8 | self.byte()
        _require(first == 0x80)
        return int.from_bytes(self.take(4))

    def string(self) -> bytes:
        """Read a string. After 0xC0 to 0xC2 it is an integer of 1, 2 or 4 bytes, after 0xC3 it is
        compressed, and otherwise it has a length and its bytes."""
        first = self.byte()
        if 0xC0 <= first <= 0xC2:
            return self.numeral(1 << (first & 3))
        if first != 0xC3:
            return self.take(self.length(first))
        packed_size, size = self.length(self.byte()), self.length(self.byte())
        self.unpacked_bytes += size
        if self.unpacked_bytes > UNPACKED_BYTES_MAX:
            raise _Unreadable(resp.SIZE_EXCEEDED % UNPACKED_BYTES_MAX)
        return _unpacked(_Reader(self.take(packed_size)), size)


def _unpacked(reader: _Reader, size: int) -> bytes:
    """Decompress LZF, which consists of literal runs and back-references, to `size` bytes."""
    text = bytearray()
    while len(text) < size:
        # The top three bits are 0 for a literal run, whose length less 1 is in `low`. Otherwise
        # they begin a back-reference's length, and `low` begins its distance.
        count, low = divmod(reader.byte(), 32)
        if not count:
            text += reader.take(low + 1)
            continue
        count += 2 + (reader.byte() if count == 7 else 0)
        start = len(text) - (low << 8 | reader.byte()) - 1
        _require(start >= 0)
        # A back-reference may overlap its own output, which then repeats.
        earlier = text[start : start + count]
        text += (earlier * (count // len(earlier) + 1))[:count]
    _require(len(text) == size and reader.has_ended)
    return bytes(text)


def _ziplist(reader: _Reader) -> Iterator[bytes]:
    """Yield the items of a ziplist as strings. Each item begins with the size of the one before
    it."""
    reader.take(10)  # Its size, the offset of its last item, and the item count.
    while (size_before := reader.byte()) != END:
        reader.take(4 if size_before == 0xFE else 0)
        first = reader.byte()
        if first in ZIPLIST_INTEGER_BYTES:
            yield reader.numeral(ZIPLIST_INTEGER_BYTES[first])
        elif 0xF1 <= first <= 0xFD:
            yield b"%d" % (first - 0xF1)
        else:
            yield reader.take(reader.length(first))
    _require(reader.has_ended)


def _listpack(reader: _Reader) -> Iterator[bytes]:
    """Yield the items of a listpack as strings. By its first byte, an item is an integer of 7 bits,
    a short string, an integer of 13 bits, a longer string, or a wider integer."""
    reader.take(6)  # Its size, and the number of its items.
    while (first := reader.byte()) != END:
        start = reader.at - 1
        if first < 0x80:
            yield b"%d" % first
        elif first < 0xC0:
            yield reader.take(first & 0x3F)
        elif first < 0xE0:
            yield b"%d" % (((first & 0x0F) << 8 | reader.byte()) - ((first & 0x10) << 8))
        elif first < 0xF0:
            yield reader.take((first & 0x0F) << 8 | reader.byte())
        elif first == 0xF0:
            yield reader.take(int.from_bytes(reader.take(4), "little"))
        else:
            _require(first in LISTPACK_INTEGER_BYTES)
            yield reader.numeral(LISTPACK_INTEGER_BYTES[first])
        # Each item ends with its own size, for reading backward.
        size = reader.at - start
        reader.take(sum(size >= least for least in (0, 128, 16_383, 2_097_151)))
    _require(reader.has_ended)
