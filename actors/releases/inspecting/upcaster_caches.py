"""Tries whether what looks like an upcaster's cache really is one.

An upcaster converts an object's fields for a new version of its class, and must give every replica
the same result. upcaster_state.py finds the variables that it uses like a cache:

    if city not in zones:
        zones[city] = zone_of(city)  # A cache.
    if city not in first:
        first[city] = fields["name"]  # No cache: the value depends on which actor came first.

In a real cache, each value follows from its key, and a hit gives the same result as a miss. Then it
does not matter in which order a replica converts its actors, or what other checks have left in the
cache. The trial converts made-up objects (*samples*), and looks for a key that gets two values.

The caches are emptied for each sample, so the verdict does not depend on the calls that this
process has made before. Afterwards, they get their contents back.
"""

from collections.abc import Generator, Iterator
from contextlib import ExitStack, contextmanager, suppress
from copy import deepcopy
from decimal import localcontext
from itertools import islice
from typing import Any, cast

from attrs import Factory, define

from ... import _native
from ...codec.integers import encode
from ...errors import UpcastFailed
from ...versions import Fields, Versions
from .upcaster_state import Cache, Variable

MIXTURES_MAX = 32
"""The most mixtures of two samples to try. Clients may be waiting for the verdict, and each sample
is converted three times."""
LEVELS_MAX = 4
"""Dicts that are nested deeper in a cache are not compared, since one may contain itself."""

Path = tuple[Any, ...]
"""The name and the address of a cache, and the keys that lead to one of its values."""


@define(eq=False)
class CacheTrial:
    """The trial of one class's upcasters, from a version on."""

    versions: Versions
    version: int
    caches: list[tuple[str, Cache]]
    _suspects: set[str] = Factory(set[str])
    """The names of the caches that have failed."""
    _values: dict[Path, bytes] = Factory(dict[Path, bytes])
    """The first value that was seen at each path, encoded."""

    def compare(self, first: Fields, second: Fields) -> None:
        """Convert two samples, and mixtures of them.

        A *mixture* is the first sample with one value from the second. It may therefore have the
        same cache key as the first sample while differing elsewhere, and must then cache the same.
        """
        differences = self._try(first, self.caches) ^ self._try(second, self.caches)
        # A cache that both samples fill with the same keys is a lookup table that is loaded once.
        # It is left out, since loading it again for each mixture may be slow.
        names = {path[0] for path in differences}
        if keyed := [(name, cache) for name, cache in self.caches if name in names]:
            for mixture in islice(_mixtures(first, second), MIXTURES_MAX):
                self._try(mixture, keyed)

    def problem(self) -> str:
        """Describe what the comparisons have shown to be wrong, or return "" if nothing is."""
        if not self._suspects:
            return ""
        steps = range(self.version, self.versions.current)
        upcasters = " or ".join(self.versions.steps[step][0] for step in steps)
        names = ", ".join(sorted(self._suspects))
        return f"{upcasters} depends on what its earlier calls have left in {names}"

    def _try(self, sample: Fields, caches: list[tuple[str, Cache]]) -> set[Path]:
        """Convert a sample with these caches empty, and return what it has put into them."""
        # Convert first with the real caches. Whatever the upcasters load only once would otherwise
        # go into the emptied caches, and be lost when those are restored.
        self._converted(sample)
        with ExitStack() as stack:
            for _, cache in caches:
                stack.enter_context(_emptied(cache))
            on_miss = self._converted(sample)
            values = dict(_contents(caches))
            on_hit = self._converted(sample)
        if on_miss and on_hit and on_miss != on_hit:
            self._suspects.update(name for name, _ in caches)
        for path, value in values.items():
            if self._values.setdefault(path, value) != value:
                self._suspects.add(path[0])
        return set(values)

    def _converted(self, sample: Fields) -> bytes:
        """Upcast a sample, and return the encoded result. Returns b"" if an upcaster fails, which
        is no fault, since the sample's values are made up."""
        fields = deepcopy(sample)
        with localcontext(), suppress(UpcastFailed):
            for step in range(self.version, self.versions.current):
                fields = self.versions.lift_once(step, fields)
            return _encoded(fields)
        return b""


def _contents(caches: list[tuple[str, Cache]]) -> Iterator[tuple[Path, bytes]]:
    for name, cache in caches:
        content = cache.get() if isinstance(cache, Variable) else cache
        if content is not None:
            yield from _leaves((name, id(cache)), content, LEVELS_MAX)


@contextmanager
def _emptied(cache: Cache) -> Generator[None]:
    if isinstance(cache, Variable):
        value = cache.get()
        cache.set(None)
        try:
            yield
        finally:
            cache.set(value)
    else:
        items = dict(cache)
        cache.clear()
        try:
            yield
        finally:
            cache.clear()
            cache.update(items)


def _leaves(path: Path, value: object, levels: int) -> Iterator[tuple[Path, bytes]]:
    """Yield the encoded values of a cache, which may have a dict for each part of its key."""
    if not isinstance(value, dict):
        yield path, _encoded(value)
    elif levels:
        for key, item in cast(dict[object, object], value).items():
            yield from _leaves((*path, key), item, levels - 1)


def _encoded(value: object) -> bytes:
    with suppress(TypeError, ValueError, OverflowError, RecursionError):
        return _native.with_sorted_sets(encode, value)
    return b""


def _mixtures(first: Any, second: Any) -> Iterator[Any]:
    """Yield copies of the first plain value, each with one part of the second."""
    if first.__class__ is second.__class__ is dict and first.keys() == second.keys():
        for key in first:
            yield from (first | {key: part} for part in _mixtures(first[key], second[key]))
    elif first.__class__ is second.__class__ is list and first and second:
        yield from ([part, *first[1:]] for part in _mixtures(first[0], second[0]))
    elif first != second:
        yield second
