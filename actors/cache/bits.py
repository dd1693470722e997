"""The cache's bit commands, compatible with Redis 7.0. Bit 0 is the highest bit of the
first byte.
"""

from collections.abc import Iterator

from attrs import frozen

from . import replies as resp
from .keyspace import VALUE_BYTES_MAX, Keyspace, parse_integer, text_of
from .strings import range_of

BITS_MAX = 8 * VALUE_BYTES_MAX
NOT_A_BIT = b"-ERR bit is not an integer or out of range\r\n"
BIT_ARGUMENT = b"-ERR The bit argument must be 1 or 0.\r\n"
BAD_TYPE = b"-ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.\r\n"


def _text(space: Keyspace, key: bytes, now_ms: int) -> bytes | None:
    """Return the bytes of a string, which are empty for a missing key, or None if the key holds a
    hash."""
    value = space.find(key, now_ms)
    if isinstance(value, dict):
        return None
    return b"" if value is None else text_of(value)


def _offset(argument: bytes) -> int | None:
    offset = parse_integer(argument)
    return offset if offset is not None and 0 <= offset < BITS_MAX else None


def getbit(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """GETBIT key offset."""
    offset = _offset(arguments[2])
    if offset is None:
        return resp.BAD_BIT_OFFSET
    text = _text(space, arguments[1], now_ms)
    if text is None:
        return resp.WRONG_TYPE
    return resp.integer(offset < 8 * len(text) and text[offset // 8] >> (7 - offset % 8) & 1)


def setbit(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """SETBIT key offset bit: returns the bit that was there."""
    _, key, argument, bit = arguments
    offset = _offset(argument)
    if offset is None:
        return resp.BAD_BIT_OFFSET
    if bit not in (b"0", b"1"):
        return NOT_A_BIT
    before = getbit(space, [b"GETBIT", key, argument], now_ms)
    if before is resp.WRONG_TYPE:
        return before
    if space.take(key, now_ms) is None and not space.has_room():
        return resp.FULL
    changed = bytearray((_text(space, key, now_ms) or b"").ljust(offset // 8 + 1, b"\0"))
    mask = 0x80 >> offset % 8
    changed[offset // 8] = changed[offset // 8] & ~mask | (mask if bit == b"1" else 0)
    space.put(key, bytes(changed))
    return before


def _bit_range(options: list[bytes], length: int) -> tuple[int, int] | bytes | None:
    """Parse the options [start [end [BYTE | BIT]]] for a string of `length` bytes. Returns a
    half-open range of bits, None if the range is empty, or an error reply."""
    if len(options) > 3:
        return resp.SYNTAX
    start = parse_integer(options[0]) if options else 0
    end = parse_integer(options[1]) if len(options) > 1 else -1
    if start is None or end is None:
        return resp.NOT_INTEGER
    unit = options[2].upper() if len(options) > 2 else b"BYTE"
    if unit not in (b"BYTE", b"BIT"):
        return resp.SYNTAX
    factor = 8 if unit == b"BYTE" else 1
    bounds = range_of(start, end, length * 8 // factor)
    return bounds and (bounds[0] * factor, bounds[1] * factor)


def _number(text: bytes, begin: int, end: int) -> int:
    """Return the bits from `begin` up to, but not including, `end` as one number."""
    whole = int.from_bytes(text[begin // 8 : (end + 7) // 8], "big")
    # `-end % 8` bits follow `end` in its byte. Shift those out, and mask off the bits before
    # `begin`.
    return whole >> -end % 8 & ((1 << (end - begin)) - 1)


def bitcount(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """BITCOUNT key [start end [BYTE | BIT]]."""
    text = _text(space, arguments[1], now_ms)
    if text is None:
        return resp.WRONG_TYPE
    if space.find(arguments[1], now_ms) is None:
        return resp.ZERO
    if len(arguments) == 3:
        return resp.SYNTAX
    bounds = _bit_range(arguments[2:], len(text))
    if isinstance(bounds, bytes):
        return bounds
    return resp.integer(_number(text, *bounds).bit_count() if bounds else 0)


def bitpos(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """BITPOS key bit [start [end [BYTE | BIT]]]: the first bit of this value."""
    bit = parse_integer(arguments[2])
    if bit is None:
        return resp.NOT_INTEGER
    if bit not in (0, 1):
        return BIT_ARGUMENT
    text = _text(space, arguments[1], now_ms)
    if text is None:
        return resp.WRONG_TYPE
    if not space.has(arguments[1], now_ms):
        # A missing key is all zeros: the first 0 is at position 0, and there is no 1 (-1).
        return resp.integer(-bit)
    bounds = _bit_range(arguments[3:], len(text))
    if isinstance(bounds, bytes):
        return bounds
    if not bounds:
        return resp.integer(-1)
    begin, end = bounds
    size = end - begin
    number = _number(text, begin, end)
    # To find a 0, invert the bits. The first match is then the highest 1 in either case.
    sought = number if bit else ~number & ((1 << size) - 1)
    if sought:
        return resp.integer(end - sought.bit_length())
    # A string counts as padded with zeros, unless the client has given an end.
    return resp.integer(8 * len(text) if not bit and len(arguments) < 5 else -1)


def bitop(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """BITOP AND | OR | XOR | NOT target key ..."""
    operation, target, keys = arguments[1].upper(), arguments[2], arguments[3:]
    if operation not in (b"AND", b"OR", b"XOR", b"NOT"):
        return resp.SYNTAX
    if operation == b"NOT" and len(keys) > 1:
        return resp.error(b"BITOP NOT must be called with a single source key.")
    texts: list[bytes] = []
    for key in keys:
        text = _text(space, key, now_ms)
        if text is None:
            return resp.WRONG_TYPE
        texts.append(text)
    length = max(map(len, texts))
    first, *rest = [int.from_bytes(text.ljust(length, b"\0"), "big") for text in texts]
    for number in rest:
        first = (
            first & number
            if operation == b"AND"
            else first | number
            if operation == b"OR"
            else first ^ number
        )
    if operation == b"NOT":
        first ^= (1 << 8 * length) - 1
    if space.take(target, now_ms) is not None:
        space.remove(target)
    if length:
        if not space.has_room():
            return resp.FULL
        space.put(target, first.to_bytes(length, "big"))
    return resp.integer(length)


@frozen
class Operation:
    """One GET, SET or INCRBY of a BITFIELD."""

    name: bytes
    signed: bool
    bits: int
    offset: int
    value: int
    overflow: bytes

    def fit(self, number: int) -> int | None:
        """Fit a number into this type's range by the overflow policy. Returns None if it overflows
        and the policy is FAIL."""
        # The type holds the numbers from `low` up to, but not including, `high`.
        low, high = (
            (-1 << self.bits - 1, 1 << self.bits - 1) if self.signed else (0, 1 << self.bits)
        )
        if low <= number < high:
            return number
        if self.overflow == b"SAT":
            return low if number < low else high - 1
        return None if self.overflow == b"FAIL" else (number - low) % (high - low) + low


def _operations(words: Iterator[bytes]) -> Iterator[Operation | bytes]:
    """Parse the words of a BITFIELD. Yields each operation, or an error reply."""
    overflow = b"WRAP"
    for word in words:
        name = word.upper()
        if name == b"OVERFLOW":
            overflow = next(words, b"").upper()
            if overflow not in (b"WRAP", b"SAT", b"FAIL"):
                yield resp.error(b"Invalid OVERFLOW type specified") if overflow else resp.SYNTAX
            continue
        if name not in (b"GET", b"SET", b"INCRBY"):
            yield resp.SYNTAX
            return
        kind, argument = next(words, b""), next(words, None)
        amount = b"0" if name == b"GET" else next(words, None)
        if argument is None or amount is None:
            yield resp.SYNTAX
            return
        signed, bits = kind[:1].lower() == b"i", parse_integer(kind[1:])
        if kind[:1].lower() not in (b"i", b"u") or bits is None or not 1 <= bits <= 63 + signed:
            yield BAD_TYPE
            return
        offset = parse_integer(argument.removeprefix(b"#"))
        # "#2" counts in fields of this width, and not in bits.
        if offset is not None and argument[:1] == b"#":
            offset *= bits
        if offset is None or not 0 <= offset <= BITS_MAX - bits:
            yield resp.BAD_BIT_OFFSET
            return
        value = parse_integer(amount)
        if value is None:
            yield resp.NOT_INTEGER
            return
        yield Operation(name, signed, bits, offset, value, overflow)


def bitfield(space: Keyspace, arguments: list[bytes], now_ms: int) -> bytes:
    """BITFIELD key [GET type offset] [OVERFLOW WRAP | SAT | FAIL] [SET | INCRBY type offset value] ...,
    and BITFIELD_RO, which has only GET."""
    key = arguments[1]
    operations: list[Operation] = []
    for operation in _operations(iter(arguments[2:])):
        if isinstance(operation, bytes):
            return operation
        operations.append(operation)
    writes = any(operation.name != b"GET" for operation in operations)
    if writes and arguments[0].upper() != b"BITFIELD":
        return resp.error(b"BITFIELD_RO only supports the GET subcommand")
    text = _text(space, key, now_ms)
    if text is None:
        return resp.WRONG_TYPE
    if writes:
        if space.take(key, now_ms) is None and not space.has_room():
            return resp.FULL
        length = max((op.offset + op.bits + 7) // 8 for op in operations if op.name != b"GET")
        text = text.ljust(length, b"\0")
    changed = bytearray(text)
    replies = [_apply(operation, changed) for operation in operations]
    if writes:
        space.put(key, bytes(changed))
    return b"*%d\r\n%b" % (len(replies), b"".join(replies))


def _apply(operation: Operation, text: bytearray) -> bytes:
    """Apply one operation to the bytes of a string, and return its reply."""
    begin, end = operation.offset, operation.offset + operation.bits
    # Read the bytes that the field touches as one number, `whole`. The field lies `shift` bits
    # above its lowest bit.
    covered = bytes(text[begin // 8 : (end + 7) // 8]).ljust((end + 7) // 8 - begin // 8, b"\0")
    whole, shift = int.from_bytes(covered, "big"), -end % 8
    mask = (1 << operation.bits) - 1
    old = whole >> shift & mask
    # In two's complement, a field whose highest bit is set is negative.
    if operation.signed and old >> operation.bits - 1:
        old -= mask + 1
    if operation.name == b"GET":
        return resp.integer(old)
    new = operation.fit(operation.value + (old if operation.name == b"INCRBY" else 0))
    if new is None:
        return resp.NIL
    whole = whole & ~(mask << shift) | (new & mask) << shift
    text[begin // 8 : (end + 7) // 8] = whole.to_bytes(len(covered), "big")
    return resp.integer(old if operation.name == b"SET" else new)
