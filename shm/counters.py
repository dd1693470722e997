"""The metrics file of a replica: counters and histograms in one file that its processes map.

A *role* is one of those processes, such as the journal, and a *word* is an unsigned 64-bit integer.

The file describes its own layout. So a tool can read it while the replica runs, after the replica
has died, and if another build wrote it:

       0  magic u64 | bytes of the JSON u64
      16  JSON: {"roles": {role: {"counters": {name: word}, "histograms": {name: word},
          "words": {name: [word, n]}}}, "histogram_bits": 6, ...}; `word` is an index
      ...  words u64[], from a page boundary on; no page belongs to two roles

Guarantees: each word has one writer, the process that attached with its role. Readers take no lock
and never see a torn word. create() allocates all of the file's blocks; if a later store still needs
space and the disk is full, the process survives (mapped_file.h). The file is not synced, so after a
machine crash it holds whatever the kernel had written back.

The caller chooses the file's path and the metrics' names, and exports them.
"""

from __future__ import annotations

import contextlib
import json
import mmap
import os
from collections.abc import Generator, Iterator, Mapping
from operator import sub
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self

from attrs import Factory, define, field, frozen

from ._native import ffi, lib
from .errors import LayoutMismatch
from .pinned_memory import pin

if TYPE_CHECKING:
    from ._native import CData

MAGIC = b"lfcount1"
PAGE_BYTES = 4096
PAGE_WORDS = PAGE_BYTES // 8
HISTOGRAM_WORDS: int = lib.HISTOGRAM_HEADER_WORDS + lib.HISTOGRAM_BUCKETS


@frozen
class Schema:
    """The metrics of one role: names of counters, of histograms, and of arrays of words."""

    counters: tuple[str, ...] = ()
    histograms: tuple[str, ...] = ()
    words: Mapping[str, int] = Factory(dict[str, int])  # name -> length


@frozen
class HistogramSnapshot:
    """A copy of a histogram. Percentiles are given as the largest value of their bucket."""

    count: int
    sum: int
    max: int
    buckets: tuple[int, ...] = field(repr=False)

    @property
    def mean(self) -> float:
        """The mean, or 0.0 if there are no values."""
        return self.sum / self.count if self.count else 0.0

    @property
    def p50(self) -> int:
        """The median."""
        return self.percentile(50)

    @property
    def p99(self) -> int:
        """The 99th percentile."""
        return self.percentile(99)

    @property
    def p999(self) -> int:
        """The 99.9th percentile."""
        return self.percentile(99.9)

    def since(self, before: Self) -> Self:
        """Return what was recorded since `before` was read. The maximum is accurate to a bucket."""
        if self.buckets == before.buckets:  # Nothing was recorded, as on an idle replica.
            return type(self)(0, max(0, self.sum - before.sum), 0, (0,) * len(self.buckets))
        buckets = tuple(map(sub, self.buckets, before.buckets))
        if min(buckets, default=0) < 0:  # The replica has restarted since.
            return self
        last = max((at for at, count in enumerate(buckets) if count), default=None)
        maximum = 0 if last is None else min(self.max, lib.histogram_bucket_last(last))
        return type(self)(sum(buckets), max(0, self.sum - before.sum), maximum, buckets)

    def counted(self) -> Iterator[tuple[int, int]]:
        """Yield (largest value of the bucket, count) for each bucket that is not empty."""
        for bucket, count in enumerate(self.buckets):
            if count:
                yield lib.histogram_bucket_last(bucket), count

    def percentile(self, percent: float) -> int:
        """Return the value that `percent` of all values do not exceed, or 0 if there are none."""
        if not self.count:
            return 0
        rank = max(1, int(percent / 100 * self.count + 0.5))
        seen = 0
        for bucket, count in enumerate(self.buckets):
            seen += count
            if seen >= rank:
                return min(self.max, lib.histogram_bucket_last(bucket))
        return 0


@frozen
class Snapshot:
    """A copy of all metrics of one role."""

    counters: Mapping[str, int]
    histograms: Mapping[str, HistogramSnapshot]
    words: Mapping[str, tuple[int, ...]]


def _clamped(value: int) -> int:
    """Return the nearest value that a word can hold. A wrong metric must not end its process."""
    return min(max(value, 0), (1 << 64) - 1)


@define(eq=False)
class Counter:
    """One word of the file, for its writer. It stays mapped as long as this object exists.

    Python stores the word through a memoryview, which is faster than a call to C.
    """

    word: memoryview = field(repr=False)

    def add(self, amount: int = 1) -> None:
        """Add `amount` to the counter."""
        try:
            self.word[0] += amount
        except ValueError:
            self.word[0] = _clamped(self.word[0] + amount)

    def set(self, value: int) -> None:
        """Set the counter, if it is used as a gauge."""
        try:
            self.word[0] = value
        except ValueError:
            self.word[0] = _clamped(value)

    @property
    def value(self) -> int:
        """The current value."""
        return self.word[0]


@define(eq=False)
class Histogram:
    """A histogram in the file, for its writer."""

    words: CData = field(repr=False)
    pinned: CData = field(repr=False)
    """A reference that keeps the file mapped."""

    def record(self, value: int) -> None:
        """Record one value, usually in ns."""
        try:
            lib.histogram_record(self.words, value)
        except OverflowError:
            lib.histogram_record(self.words, _clamped(value))

    def record_n(self, value: int, count: int) -> None:
        """Record the same value several times."""
        try:
            lib.histogram_record_n(self.words, value, count)
        except OverflowError:
            lib.histogram_record_n(self.words, _clamped(value), _clamped(count))

    @property
    def sum(self) -> int:
        """The sum of all values, without the cost of a copy. It is the histogram's second word."""
        return _read_words(self.words + 1, 1)[0]

    def snapshot(self) -> HistogramSnapshot:
        """Return a copy of what was recorded."""
        return _read_histogram(self.words)


@define(eq=False)
class Counters:
    """The metrics of one role, mapped for writing. As a context manager it calls close()."""

    counters: Mapping[str, Counter]
    histograms: Mapping[str, Histogram]
    words: Mapping[str, memoryview]  # cast to "Q"

    @staticmethod
    def create(path: Path | str, schema: Mapping[str, Schema]) -> None:
        """Write the file for all roles, with zeros. It replaces an older one atomically."""
        layout, words = _lay_out(schema)
        text = json.dumps(layout).encode()
        first_byte = _round_up(16 + len(text), PAGE_BYTES)
        temporary = Path(f"{path}.new")
        with temporary.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, first_byte + 8 * words)
            file.write(MAGIC + len(text).to_bytes(8, "little") + text)
        temporary.replace(path)

    @classmethod
    def attach(cls, path: Path | str, role: str, *, protected: bool = False) -> Self:
        """Map the file to write one role's metrics. With `protected`, it stays mapped until the
        process exits, and a full disk does not kill the process."""
        with Path(path).open("r+b") as file:
            mapping = _map(path, file.fileno(), mmap.ACCESS_WRITE)
        layout, first_byte = _read_layout(path, mapping)
        if role not in layout["roles"]:
            mapping.close()
            raise LayoutMismatch(f"{path} has no metrics for the role {role}")
        if layout["histogram_bits"] != lib.HISTOGRAM_BITS:
            mapping.close()
            raise LayoutMismatch(f"{path} was laid out by another build of leftfold")
        if protected:
            _, address, _ = pin(memoryview(mapping))
            lib.keep_mapped(ffi.cast("void *", address), len(mapping), os.fsencode(path))
        return cls._over(memoryview(mapping)[first_byte:], layout["roles"][role])

    @classmethod
    def private(cls, schema: Schema) -> Self:
        """Create one role's metrics in this process's own memory, for a writer that has no file."""
        layout, words = _lay_out({"private": schema})
        return cls._over(memoryview(bytearray(8 * words)), layout["roles"]["private"])

    @classmethod
    def _over(cls, memory: memoryview, offsets: dict[str, Any]) -> Self:
        """Create one role's metrics on top of `memory`. `offsets` is that role's part of the
        layout."""
        view = memory.cast("Q")
        pinned, address, _ = pin(view)
        start = ffi.cast("uint64_t *", address)
        return cls(
            {name: Counter(view[word : word + 1]) for name, word in offsets["counters"].items()},
            {name: Histogram(start + word, pinned) for name, word in offsets["histograms"].items()},
            {name: view[word : word + n] for name, (word, n) in offsets["words"].items()},
        )

    @staticmethod
    def read(path: Path | str) -> dict[str, Snapshot]:
        """Read the metrics of every role. The replica may be running or not.

        Raises LayoutMismatch if the file is empty or truncated, as after a power failure.
        """
        with _reading(path) as (roles, words):
            return {role: _read_role(words, offsets) for role, offsets in roles.items()}

    @staticmethod
    def read_without_histograms(path: Path | str, role: str) -> Snapshot | None:
        """Read one role's counters and words, at a small fraction of the cost of `read`. Return
        None if the file lacks that role."""
        with _reading(path) as (roles, words):
            return _read_role(words, roles[role] | {"histograms": {}}) if role in roles else None

    def close(self) -> None:
        """Release the metrics. The file keeps its contents.

        It stays mapped as long as a counter or a histogram exists, including those that a ring end
        or a doorbell fills.
        """
        for words in self.words.values():
            words.release()
        self.counters, self.histograms, self.words = {}, {}, {}

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()


def _round_up(number: int, multiple: int) -> int:
    return -(-number // multiple) * multiple


def _lay_out(schema: Mapping[str, Schema]) -> tuple[dict[str, Any], int]:
    """Assign each metric its words. Return the layout, and the number of words in whole pages."""
    roles: dict[str, Any] = {}
    next_word = 0
    for role, declared in schema.items():
        # Each role begins a new page, since mapped_file.c may write a page back as a whole.
        next_word = _round_up(next_word, PAGE_WORDS)
        offsets: dict[str, Any] = {"counters": {}, "histograms": {}, "words": {}}
        for name in declared.counters:
            offsets["counters"][name] = next_word
            next_word += 1
        for name, count in declared.words.items():
            offsets["words"][name] = [next_word, count]
            next_word += count
        for name in declared.histograms:
            offsets["histograms"][name] = next_word
            next_word += HISTOGRAM_WORDS
        roles[role] = offsets
    size_words = _round_up(next_word, PAGE_WORDS)
    layout = {
        "roles": roles,
        "size_words": size_words,
        "histogram_bits": lib.HISTOGRAM_BITS,
        "histogram_header_words": lib.HISTOGRAM_HEADER_WORDS,
        "histogram_buckets": lib.HISTOGRAM_BUCKETS,
    }
    return layout, size_words


def _map(path: Path | str, descriptor: int, access: int) -> mmap.mmap:
    if not os.fstat(descriptor).st_size:
        raise LayoutMismatch(f"{path} is empty")
    return mmap.mmap(descriptor, 0, access=access)


@contextlib.contextmanager
def _reading(path: Path | str) -> Generator[tuple[dict[str, Any], CData]]:
    """Yield the offsets by role, and the words that they refer to."""
    with Path(path).open("rb") as file:
        mapping = _map(path, file.fileno(), mmap.ACCESS_READ)
    try:
        layout, first_byte = _read_layout(path, mapping)
        with ffi.from_buffer("uint64_t[]", memoryview(mapping)[first_byte:]) as words:
            yield layout["roles"], words
    finally:
        with contextlib.suppress(BufferError):
            mapping.close()


def _read_layout(path: Path | str, mapping: mmap.mmap) -> tuple[dict[str, Any], int]:
    """Return the file's decoded JSON, and the offset in bytes of its first word."""
    if mapping[:8] != MAGIC:
        raise LayoutMismatch(f"{path} is not a counters file")
    size = int.from_bytes(mapping[8:16], "little")
    first_byte = _round_up(16 + size, PAGE_BYTES)
    try:
        layout: dict[str, Any] = json.loads(mapping[16 : 16 + size])
    except ValueError:
        # The JSON itself is cut off. A size that cannot fit makes the check below say so.
        layout = {"size_words": len(mapping)}
    if first_byte + 8 * layout.get("size_words", 0) > len(mapping):
        raise LayoutMismatch(f"{path} is cut off")
    return layout, first_byte


def _read_words(words: CData, count: int) -> tuple[int, ...]:
    copies = ffi.new("uint64_t[]", count)
    lib.words_read(words, copies, count)
    return tuple(ffi.unpack(copies, count))


def _read_histogram(words: CData) -> HistogramSnapshot:
    values = _read_words(words, HISTOGRAM_WORDS)
    buckets = values[lib.HISTOGRAM_HEADER_WORDS :]
    # A histogram's first word is its maximum, and its second the sum of its values.
    return HistogramSnapshot(sum(buckets), values[1], values[0], buckets)


def _read_role(words: CData, offsets: dict[str, Any]) -> Snapshot:
    return Snapshot(
        {name: _read_words(words + word, 1)[0] for name, word in offsets["counters"].items()},
        {name: _read_histogram(words + word) for name, word in offsets["histograms"].items()},
        {name: _read_words(words + word, n) for name, (word, n) in offsets["words"].items()},
    )
