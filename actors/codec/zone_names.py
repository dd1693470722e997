"""The time zones of the package tzdata. A system may have others, such as `localtime`, which differ
between replicas."""

from functools import cache
lazy from importlib.resources import files
lazy from importlib.resources.abc import Traversable


@cache
def zone_names() -> frozenset[str]:
    """Such as "Europe/Berlin"."""
    return frozenset(tzdata_file("zones").decode().split())


def tzdata_file(path: str) -> bytes:
    """The content of one of the package's files."""
    return _tzdata().joinpath(path).read_bytes()


@cache
def _tzdata() -> Traversable:
    """Finding the package takes longer than reading a zone."""
    return files("tzdata")
