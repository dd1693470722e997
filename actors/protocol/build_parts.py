"""Splits the sources of a build (one version of the app) that are too large for one log entry. This
exists from cluster version 9 on.

The sources come first, in BUILD_PART entries. The entry with the build's record (build_record.py)
follows directly, and has IN_PARTS in the place of its sources. A leader appends them all at once,
so a log that holds the record holds every part. If the leader fails midway, the start of the next
term discards the parts. A snapshot may fall between two of these entries, so the parts that have
arrived are stored in the replicated state.
"""

from .build_record import BuildRecord

IN_PARTS = b"in the entries before this one"
"""The placeholder for a record's sources. Real sources are a zlib stream, and so never equal it."""
PART_BYTES_MAX = 192 * 1024
"""The most bytes of the sources that one entry holds. Before version 9, this limited the whole
sources."""
NAMES_BYTES = 4 * 1024
"""The space that an entry reserves for the rest of a record."""
PARTS_MAX = 22
"""The most parts of one build. They hold 4 MiB, which is far less than a leader may have in
flight."""


def part_bytes_for(entry_bytes_max: int) -> int:
    """Return how many bytes of the sources fit into an entry of this size."""
    return min(PART_BYTES_MAX, max(0, entry_bytes_max - NAMES_BYTES))


def split_build(body: bytes, part_bytes: int) -> tuple[list[bytes], bytes]:
    """Split the body of an entry that has a build record. Return the bodies of the BUILD_PART
    entries, which are none if the sources fit, and the body of the entry that follows them."""
    record = BuildRecord.read(body)
    if record is None or len(record.sources) <= part_bytes:
        return [], body
    sources = record.sources
    parts = [sources[at : at + part_bytes] for at in range(0, len(sources), part_bytes)]
    return parts, body[: -len(sources)] + IN_PARTS


def is_in_parts(body: bytes) -> bool:
    """Return whether this is a record whose sources are in the entries before it."""
    record = BuildRecord.read(body)
    return record is not None and record.sources == IN_PARTS


def join_build(parts: bytes, body: bytes) -> bytes:
    """Put the sources back into a record's body. This is the inverse of `split_build`."""
    return body.removesuffix(IN_PARTS) + parts if is_in_parts(body) else body
