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
    """Trim a TZif file to its offsets from SINCE_S on, without abbreviations."""
    _, version, ut_flags, standard_flags, leaps, count, types, letters = HEADER.unpack_from(tzif)
    if version == b"\0":
        return tzif
    # Skip the first data block, which has the same data with 32-bit times for old readers.
    at = HEADER.size + 5 * count + TYPE.size * types + letters + 8 * leaps
    at += standard_flags + ut_flags
    # Read the number of transitions from the second header, and then their times.
    count = HEADER.unpack_from(tzif, at)[5]
    at += HEADER.size
    times = unpack_from(f">{count}q", tzif, at)
    # `numbers` has the number of the type in force before the first transition, and after each.
    numbers, types_at = b"\0" + tzif[at + 8 * count : at + 9 * count], at + 9 * count
    # Keep the last transition before SINCE_S too. It may be the last of all, and the rule in the
    # file's footer applies only after the last transition.
    first = max(0, bisect_right(times, SINCE_S) - 1)
    offsets = [TYPE.unpack_from(tzif, types_at + TYPE.size * n)[0] for n in numbers[first:]]
    distinct, times = list(dict.fromkeys(offsets)), times[first:]
    # Write an empty 32-bit block, the 64-bit block, and the original footer.
    return b"".join(
        (
            HEADER.pack(b"TZif", version, 0, 0, 0, 0, 1, 1) + TYPE.pack(0, 0, 0) + b"\0",
            HEADER.pack(b"TZif", version, 0, 0, 0, len(times), len(distinct), 1),
            pack(f">{len(times)}q", *times) + bytes(map(distinct.index, offsets[1:])),
            *(TYPE.pack(offset, 0, 0) for offset in distinct),
            b"\0" + tzif[tzif.rindex(b"\n", 0, -1) :],
        )
    )
