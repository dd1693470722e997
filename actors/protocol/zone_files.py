"""The time zones that every replica knows, and their rules, as TZif files (RFC 8536).

Replicas may have different time zone data installed, and would then compute different results. So a
build (one version of the app) that may use `ZoneInfo` records the files of the package tzdata in
the log. Its entries use those files on each replica and in each replay. A build that has recorded
none, as in a test, gets the installed package's. The system's own files never count: they differ
between machines, and have names such as `localtime`.
"""

import zlib
from functools import cache, cached_property, lru_cache
from io import BytesIO
from zoneinfo import ZoneInfo
lazy from importlib.resources import files
lazy from importlib.resources.abc import Traversable

import msgspec
from attrs import define, field

from .. import _native
from .build_record import environment_of
from .rules import Rules


@define(slots=False)
class ZoneFiles:
    """The zone files of one release of tzdata."""

    packed: bytes = field(repr=False)
    """The files as a build records them, or empty for the installed ones."""
    _loaded: dict[str, ZoneInfo] = field(factory=dict[str, ZoneInfo], init=False, eq=False)

    @cached_property
    def names(self) -> frozenset[str]:
        """The names of the zones, such as "Europe/Berlin"."""
        return frozenset(self._recorded or _tzdata_file("zones").decode().split())

    def file(self, name: str) -> bytes:
        """Return the TZif file of one of the zones."""
        return self._recorded[name] if self.packed else _tzdata_file(f"zoneinfo/{name}")

    def rules_of(self, zone: ZoneInfo) -> ZoneInfo:
        """Return a zone that has the rules which these files give for `zone`'s name. If they lack
        that name, return `zone` itself. A zone that is loaded here has no name of its own."""
        name = zone.key
        if loaded := self._loaded.get(name):
            return loaded
        if name not in self.names:
            return zone
        return self._loaded.setdefault(name, ZoneInfo.from_file(BytesIO(self.file(name))))

    @cached_property
    def _recorded(self) -> dict[str, bytes]:
        return msgspec.msgpack.decode(zlib.decompress(self.packed)) if self.packed else {}


INSTALLED_ZONES = ZoneFiles(b"")


def zone_files_of(build: bytes, rules: Rules) -> ZoneFiles | None:
    """Return the zone files for a build's entries, or None under rules that leave `ZoneInfo` to the
    system."""
    if not rules.zones_kept:
        return None
    packed = environment_of(build).zone_files
    return _unpacked(packed) if packed else INSTALLED_ZONES


def pack_zone_files(by_name: dict[str, bytes]) -> bytes:
    """Pack zone files as a build records them. All zones take about 70 KB."""
    # Sorting by content puts aliases next to each other, where they compress well.
    in_order = sorted(by_name.items(), key=lambda item: (item[1], item[0]))
    return zlib.compress(msgspec.msgpack.encode(dict(in_order)))


@cache
def packed_installed_zones() -> bytes:
    """Pack the installed zone files, for a new build to record."""
    return pack_zone_files({name: INSTALLED_ZONES.file(name) for name in INSTALLED_ZONES.names})


_unpacked = lru_cache(4)(ZoneFiles)


def _tzdata_file(path: str) -> bytes:
    """Read a file of tzdata. A handler may be the first to need it, and that must not count as the
    handler's I/O, so the read runs in mode 0, in which no call is intercepted."""
    return _native.create_in_mode(0, lambda: _tzdata().joinpath(path).read_bytes())


@cache
def _tzdata() -> Traversable:
    """Find the package tzdata. The result is cached, since this takes longer than reading a
    zone."""
    return files("tzdata")
