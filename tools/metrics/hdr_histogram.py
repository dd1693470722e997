"""Writes histograms in the formats of HdrHistogram, so that its tools can read them: the V2
encoding, and the log format 1.3.

HdrHistogram with two digits divides each power of two into 128 buckets, leftfold into 64
(shm/histogram.h). Each of our buckets ends where one of HdrHistogram's ends, so its count goes to
that bucket, and the percentiles are the same. The exception is our last bucket in use, whose count
goes to the bucket of the recorded maximum.
"""

import base64
import struct
import zlib
from collections.abc import Iterable
from typing import TextIO

from attrs import frozen

from ...shm import HistogramSnapshot

COOKIE = 0x1C849303
COOKIE_COMPRESSED = 0x1C849304
DIGITS = 2
HALF_BITS = 7
"""128 buckets for each power of two, from 256 on."""
HIGHEST = 2**43
"""The highest value that the encoding declares. Our buckets end at 2^42, and a larger maximum is
clamped to this.
"""

HEADER = struct.Struct(">iiiiqqd")
"""The cookie, the payload's length, an offset of the indexes, the digits, the lowest and the
highest value, and a factor that converts values to floats."""
WRAPPER = struct.Struct(">ii")
"""The cookie of the compressed form, and the length of the compressed bytes."""


@frozen
class Interval:
    """What was recorded under a name, from `start_s` on, for `seconds`."""

    name: str
    start_s: float
    seconds: float
    histogram: HistogramSnapshot


def encode(histogram: HistogramSnapshot) -> bytes:
    """The compressed V2 encoding, in base64."""
    counts = _payload(_counts(histogram))
    plain = HEADER.pack(COOKIE, len(counts), 0, DIGITS, 1, HIGHEST, 1.0) + counts
    compressed = zlib.compress(plain)
    return base64.b64encode(WRAPPER.pack(COOKIE_COMPRESSED, len(compressed)) + compressed)


def write(file: TextIO, intervals: Iterable[Interval], began_s: float) -> None:
    """Write a log with one line for each non-empty interval. `began_s` is wall-clock time."""
    file.write("#[Histogram log format version 1.3]\n")
    file.write(f"#[StartTime: {began_s:.3f} (seconds since epoch)]\n")
    file.write(
        '"StartTimestamp","Interval_Length","Interval_Max","Interval_Compressed_Histogram"\n'
    )
    for interval in intervals:
        if interval.histogram.count:
            file.write(
                f"Tag={interval.name},{interval.start_s:.3f},{interval.seconds:.3f},"
                f"{interval.histogram.max / 1e6:.3f},{encode(interval.histogram).decode()}\n"
            )


def _counts(histogram: HistogramSnapshot) -> dict[int, int]:
    """Return the counts, by the index of their bucket in an HdrHistogram."""
    counts: dict[int, int] = {}
    for last, count in histogram.counted():
        index = _index(min(last, histogram.max, HIGHEST))
        counts[index] = counts.get(index, 0) + count
    return counts


def _index(value: int) -> int:
    """Return the index of a value's bucket in an HdrHistogram. Each value below 256 has a bucket of
    its own. From there on, the buckets double in width with each power of two."""
    octave = max(0, value.bit_length() - HALF_BITS - 1)
    return (octave << HALF_BITS) + (value >> octave)


def _payload(counts: dict[int, int]) -> bytes:
    """Encode the counts as ZigZag varints. A run of zeros is written as its negated length."""
    payload = bytearray()
    next_index = 0
    for index in sorted(counts):
        if index > next_index:
            payload += _varint(next_index - index)
        payload += _varint(counts[index])
        next_index = index + 1
    return bytes(payload)


def _varint(number: int) -> bytes:
    """ZigZag LEB128 in at most nine bytes, the ninth with all of its bits."""
    remaining = number << 1 if number >= 0 else (-number << 1) - 1
    encoded = bytearray()
    while remaining > 0x7F and len(encoded) < 8:
        encoded.append(remaining & 0x7F | 0x80)
        remaining >>= 7
    encoded.append(remaining)
    return bytes(encoded)
