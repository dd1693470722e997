"""One database of the cache: its strings, integers and hashes, and the times at which they expire.
Those are *log times*, which are the leader's clock as the log records it.

INCR's result is stored as an integer, and reads back as the same bytes because only canonical
numerals are converted. A key is gone as soon as log time passes its deadline, even if it still
takes memory: a read ignores it, a write removes it first, and `collect` removes the ones that
nobody touches. Keys stay in order of creation.

While any key is watched, code that changes or removes a key must call `touch`, so that EXEC notices
(transactions.py).
"""

from heapq import heapify, heappop, heappush

from attrs import Factory

from leftfold import state

Value = bytes | int | dict[bytes, bytes]

KEYS_MAX = 16_000_000
FIELDS_MAX = 4_000_000
VALUE_BYTES_MAX = 1 << 20
INT64_MIN, INT64_MAX = -(1 << 63), (1 << 63) - 1
SLACK = 64
"""How many stale items the queue of deadlines may have beyond one for each deadline, before it is
rebuilt."""
LOOKUPS = [0, 0]
"""This process's keyspace hits and misses, for INFO. They are not replicated state, and reset when
the process restarts.
"""


@state
class Keyspace:
    """One database."""

    values: dict[bytes, Value] = Factory(dict[bytes, Value])
    # Milliseconds of log time after which the key is gone.
    deadlines: dict[bytes, int] = Factory(dict[bytes, int])
    # A heap of (deadline, key). An item that differs from `deadlines` is stale.
    queue: list[tuple[int, bytes]] = Factory(list[tuple[int, bytes]])
    # For each key, the clients that watch it and have seen no change since.
    watched: dict[bytes, list[int]] = Factory(dict[bytes, list[int]])
    # How many keys have expired so far.
    expired: int = 0

    def find(self, key: bytes, now_ms: int) -> Value | None:
        """Return the value of a key for a read, or None if it is missing or has expired. This
        counts a hit or a miss."""
        if self.deadlines and self.deadlines.get(key, now_ms) < now_ms:
            LOOKUPS[1] += 1
            return None
        value = self.values.get(key)
        LOOKUPS[value is None] += 1
        return value

    def has(self, key: bytes, now_ms: int) -> bool:
        """Return whether a key exists, without counting a hit or a miss; for scans."""
        return key in self.values and self.deadlines.get(key, now_ms) >= now_ms

    def take(self, key: bytes, now_ms: int) -> Value | None:
        """Return the value of a key for a write, or None. If the key has expired, this removes
        it."""
        if self.deadlines and self.deadlines.get(key, now_ms) < now_ms:
            self.remove(key)
            self.expired += 1
            return None
        return self.values.get(key)

    def has_room(self, keys: int = 1) -> bool:
        """Return whether this many keys may be added."""
        return len(self.values) + keys <= KEYS_MAX

    def touch(self, key: bytes) -> None:
        """Mark the key as changed, which aborts the transactions that watch it."""
        self.watched.pop(key, None)

    def put(self, key: bytes, value: Value) -> None:
        """Give the key this value. It keeps its deadline."""
        self.values[key] = value
        if self.watched:
            self.touch(key)

    def remove(self, key: bytes) -> None:
        """Remove a key, which must exist."""
        del self.values[key]
        self.deadlines.pop(key, None)
        if self.watched:
            self.touch(key)

    def expire_at(self, key: bytes, deadline_ms: int) -> None:
        """Set the deadline of a key."""
        self.deadlines[key] = deadline_ms
        heappush(self.queue, (deadline_ms, key))
        if len(self.queue) > 2 * len(self.deadlines) + SLACK:
            self.queue = [(deadline, name) for name, deadline in self.deadlines.items()]
            heapify(self.queue)
        if self.watched:
            self.touch(key)

    def next_deadline_ms(self) -> int | None:
        """Return when the next key expires, or None. This drops the stale items at the front of the
        queue."""
        queue, deadlines = self.queue, self.deadlines
        while queue:
            deadline, key = queue[0]
            if deadlines.get(key) == deadline:
                return deadline
            heappop(queue)
        return None

    def collect(self, now_ms: int, count_max: int) -> None:
        """Remove up to `count_max` expired keys."""
        for _ in range(count_max):
            deadline = self.next_deadline_ms()
            if deadline is None or deadline >= now_ms:
                return
            _, key = heappop(self.queue)
            self.remove(key)
            self.expired += 1

    def clear(self) -> None:
        """Remove all keys."""
        for key in [key for key in self.watched if key in self.values]:
            self.touch(key)
        # Make new containers, since a reply that is still being sent may refer to the old ones.
        self.values = type(self.values)()
        self.deadlines = {}
        self.queue = []


def parse_integer(text: bytes | int) -> int | None:
    """Parse a signed 64-bit integer as Redis does; None if it is not one."""
    if type(text) is int:
        return text
    assert isinstance(text, bytes)
    if len(text) > 20:
        return None
    digits = text[1:] if text[:1] == b"-" else text
    # Refuse anything but digits, and also leading zeros and "-0".
    if not digits.isdigit() or (digits[:1] == b"0" and (len(digits) > 1 or digits is not text)):
        return None
    value = int(text)
    return value if INT64_MIN <= value <= INT64_MAX else None


def text_of(value: bytes | int) -> bytes:
    """Return the bytes of a string, which may be stored as an integer."""
    return b"%d" % value if type(value) is int else value  # type: ignore[return-value]
