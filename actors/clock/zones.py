"""The rules of time zones, as the log records them for the schedules of a build (one version of the
app).

The log records the rules of all zones with a build that has schedules, so its runs are due at the same
times on a replica that has another release of tzdata. Only what schedules can need is kept: each
zone's offsets from 2020 on, as a small TZif file (RFC 8536). A machine whose log has no rules, such as
that of a test, reads the installed tzdata, and never the system's own files.
"""

from bisect import bisect_right
from collections.abc import Mapping
from datetime import UTC, tzinfo
from functools import cache, lru_cache
from io import BytesIO
from struct import Struct, pack, unpack_from
from zoneinfo import ZoneInfo

from ..protocol.zone_files import INSTALLED_ZONES

SINCE_S = 1_577_836_800
"""The start of 2020, in seconds since 1970."""
HEADER = Struct(">4sc15x6L")
"""A TZif header: the magic number, the version, and the six counts that `_trimmed` unpacks."""
TYPE = Struct(">lBB")
"""A TZif local time type: the offset from UTC in seconds, the DST flag, and the index of its
name."""


def zone_of(name: str, recorded: Mapping[str, bytes]) -> tzinfo | None:
    """Return a zone with the recorded rules, or with the installed rules if none are recorded.
    Return None if the zone is unknown."""
    if name == "UTC":
        return UTC
    if recorded:
        return _read(recorded[name]) if name in recorded else None
    return _read(_installed(name)) if name in INSTALLED_ZONES.names else None


@cache
def installed_rules() -> dict[str, bytes]:
    """Return the trimmed rules of all zones in the installed tzdata, for the log to record."""
    return {name: _trimmed(_installed(name)) for name in sorted(INSTALLED_ZONES.names)}


@lru_cache(2_048)
def _read(tzif: bytes) -> tzinfo:
    return ZoneInfo.from_file(BytesIO(tzif))


@lru_cache(64)
def _installed(name: str) -> bytes:
    return INSTALLED_ZONES.file(name)


def _trimmed(tzif: bytes) -> bytes:
    """Trim a TZif file to its offsets from SINCE_S on, without abbreviations.

    A TZif file has two blocks, each with its own header, and then a footer with the rule for all
    later years. The first block has 32-bit times, for old readers, and the second has the same data
    with 64-bit times. A block begins with the times of the *transitions*, at which the clocks
    change. Then come a byte for each transition, with the number of the local time type that it
    begins, and those types.
    """
    _, version, ut_flags, standard_flags, leaps, count, types, letters = HEADER.unpack_from(tzif)
    if version == b"\0":  # The oldest version has only the first block.
        return tzif
    # Skip the first block, in which a transition takes 4 + 1 bytes, and a leap second 8.
    second_header_at = HEADER.size + 5 * count + TYPE.size * types + letters + 8 * leaps
    second_header_at += standard_flags + ut_flags
    _, _, _, _, _, transitions_count, _, _ = HEADER.unpack_from(tzif, second_header_at)
    times_at = second_header_at + HEADER.size
    type_numbers_at = times_at + 8 * transitions_count
    types_at = type_numbers_at + transitions_count
    times = unpack_from(f">{transitions_count}q", tzif, times_at)
    # Type 0 is in force before the first transition.
    type_numbers = b"\0" + tzif[type_numbers_at:types_at]
    # Keep the last transition before SINCE_S too. It may be the last of all, and the rule in the
    # file's footer applies only after the last transition.
    first_kept = max(0, bisect_right(times, SINCE_S) - 1)
    kept_times = times[first_kept:]
    # These are the offset before the first kept transition, and the offset after each.
    offsets = [
        TYPE.unpack_from(tzif, types_at + TYPE.size * number)[0]
        for number in type_numbers[first_kept:]
    ]
    # The new file has one type for each distinct offset, and one empty abbreviation for all.
    distinct_offsets = list(dict.fromkeys(offsets))
    no_abbreviation = b"\0"
    return b"".join(
        (
            # The 32-bit block has no transitions, and only the one type that the format requires.
            HEADER.pack(b"TZif", version, 0, 0, 0, 0, 1, 1),
            TYPE.pack(0, 0, 0),
            no_abbreviation,
            # The 64-bit block.
            HEADER.pack(b"TZif", version, 0, 0, 0, len(kept_times), len(distinct_offsets), 1),
            pack(f">{len(kept_times)}q", *kept_times),
            bytes(map(distinct_offsets.index, offsets[1:])),
            *(TYPE.pack(offset, 0, 0) for offset in distinct_offsets),
            no_abbreviation,
            # The original footer, which is one line between two newlines.
            tzif[tzif.rindex(b"\n", 0, -1) :],
        )
    )
