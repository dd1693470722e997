"""Gives every `ZoneInfo` the rules that the running entry's build has recorded (protocol/zone_files.py).

A zone may have been loaded from the system's files long before, as a module's constant or by a
library. Such an object cannot be replaced, so logged_zones.c forwards its methods to a second zone
that has the recorded rules. The forwarding is active between handlers too, since indexes and
snapshots compare datetimes. In a handler, `ZoneInfo(name)` accepts exactly the recorded names.
"""

import sys
from collections.abc import Callable
from functools import cache, partial
from io import BytesIO
from typing import IO, Any
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from .. import _native
from ..protocol.entry_rules import RUNNING_ENTRY


@cache
def divert_zones() -> None:
    """Install the diversion of `ZoneInfo`. It changes nothing until a machine runs an entry under
    the rule `zones_kept`."""
    _native.divert_zones(ZoneInfo, _rules_of, _check_name)
    loading: Any = sys.modules["zoneinfo._common"]
    loading.load_tzdata = partial(_open_zone, loading.load_tzdata)


def _rules_of(zone: ZoneInfo) -> ZoneInfo:
    files = RUNNING_ENTRY.zone_files
    return zone if files is None else files.rules_of(zone)


def _check_name(key: Any) -> None:
    """Raise what `ZoneInfo` would if the system had only the recorded files."""
    files = RUNNING_ENTRY.zone_files
    if files is not None and key not in files.names:
        sys.modules["zoneinfo._tzpath"].find_tzfile(key)  # This raises for a malformed name.
        raise ZoneInfoNotFoundError(f"No time zone found with key {key}")


def _open_zone(open_installed: Callable[[str], IO[bytes]], key: str) -> IO[bytes]:
    """Open a zone that the system lacks. The recorded rules come first, since the installed tzdata
    may be older."""
    files = RUNNING_ENTRY.zone_files
    if files is not None and key in files.names:
        return BytesIO(files.file(key))
    return open_installed(key)
