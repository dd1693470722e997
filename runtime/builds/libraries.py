"""The versions of Python and of the libraries that a build imports. The log records them, so that a
replica can name the ones that have changed since.

The versions are read from the names of `*.dist-info` folders: importlib.metadata would slow down
every start.
"""

import re
import sys
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path
from zlib import crc32
lazy import zoneinfo

from .code_hash import OWN
from .library_bases import INSTALLED

PYTHON = "Python"
"""The key under which Python's own version is recorded among those of the libraries."""
ZONE_FILES = "the time zone database of ZoneInfo"
"""The key for the release of the time zone rules. Messages show it as it is."""
CHANGES_NAMED_MAX = 10


def versions_of(modules: Collection[str]) -> dict[str, str]:
    """The versions of the distributions that provide these top-level modules, and of Python."""
    installed = _installed()
    wanted = set(modules) - sys.stdlib_module_names - {OWN}
    names = {name for module in wanted if (name := _normalized(module)) in installed}
    # A module may be named differently from its distribution, as `yaml` is from PyYAML.
    unmatched = {
        module
        for module in wanted
        if _normalized(module) not in installed and _is_loaded_from_site_packages(module)
    }
    if unmatched:
        for name, (_, folder) in installed.items():
            if unmatched & _modules_in(folder):
                names.add(name)
    versions = {PYTHON: _python()} | {name: installed[name][0] for name in sorted(names - {OWN})}
    if "zoneinfo" in modules:
        versions[ZONE_FILES] = _zone_files()
    return versions


def _is_loaded_from_site_packages(module: str) -> bool:
    file = getattr(sys.modules.get(module), "__file__", None) or ""
    return not INSTALLED.isdisjoint(Path(file).parts)


def is_recorded(package: str, recorded: Mapping[str, str]) -> bool:
    """Tell whether a top-level package belongs to one of the distributions that `versions_of` has named."""
    if _normalized(package) in recorded:
        return True
    folders = (folder for name, (_, folder) in _installed().items() if name in recorded)
    return any(package in _modules_in(folder) for folder in folders)


def changes_since(recorded: Mapping[str, str]) -> str:
    """A message that names the libraries whose versions have changed; empty if none has."""
    now = {name: version for name, (version, _) in _installed().items()} | {PYTHON: _python()}
    if ZONE_FILES in recorded:
        now[ZONE_FILES] = _zone_files()
    changed = [
        f"{name} {version} is now {now.get(name, 'missing')}"
        for name, version in recorded.items()
        if now.get(name) != version
    ]
    named = ", ".join(changed[:CHANGES_NAMED_MAX])
    if len(changed) > CHANGES_NAMED_MAX:
        named += ", …"
    return f"Changed since this build first ran: {named}." if changed else ""


def _python() -> str:
    return f"{sys.version_info.major}.{sys.version_info.minor}"


def _zone_files() -> str:
    """The release that `ZoneInfo` reads: the system's, or without one the package tzdata."""
    for folder in zoneinfo.TZPATH:
        with suppress(OSError), Path(folder, "tzdata.zi").open(errors="replace") as file:
            if release := re.fullmatch(r"# version (\d\S*)\s*", file.readline()):
                return release[1]
        if checksum := _checksum_of_zones(Path(folder)):
            return f"{checksum:08x}"
    return _installed().get("tzdata", ("missing",))[0]


def _checksum_of_zones(folder: Path) -> int:
    """Return a checksum of the time zones, for a system that does not name their release. It is 0
    if the folder has no zones."""
    checksum = 0
    for path in sorted(folder.rglob("[A-Z]*")):
        with suppress(OSError):
            checksum = crc32(path.read_bytes(), checksum)
    return checksum


def _normalized(name: str) -> str:
    return re.sub(r"[-_.]+", "_", name).lower()


def _installed() -> dict[str, tuple[str, Path]]:
    """Version and folder of each distribution; the first on the path takes precedence."""
    distributions: dict[str, tuple[str, Path]] = {}
    for entry in sys.path:
        for folder in sorted(Path(entry).glob("*.dist-info")):
            name, _, version = folder.stem.partition("-")
            distributions.setdefault(_normalized(name), (version, folder))
    return distributions


def _modules_in(folder: Path) -> set[str]:
    """Return the top-level modules that the distribution with this `*.dist-info` folder
    provides."""
    with suppress(OSError):
        return set((folder / "top_level.txt").read_text(errors="replace").split())
    with suppress(OSError):
        return set(
            re.findall(r"^\w+", (folder / "RECORD").read_text(errors="replace"), re.MULTILINE)
        )
    return set()
