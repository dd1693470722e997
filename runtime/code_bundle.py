"""Keeps the code of a whole group of imports in one file in `__pycache__`.

A replica imports some 500 modules and as many generated methods (start_time.py). Finding, opening
and reading a file for each takes a seventh of the time. A bundle is only a cache: each entry has a
stamp of its source, and whatever is missing or out of date is loaded as usual, and then added.
"""

import marshal
import mmap
import os
import sys
from collections.abc import Callable, Generator, Sequence
from contextlib import contextmanager, suppress
from functools import cached_property, partial
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import MAGIC_NUMBER, cache_from_source
from types import CodeType
from typing import Any, ClassVar

STEM = cache_from_source(__file__).removesuffix("pyc")
SUFFIX = os.path.basename(cache_from_source("_.py")).removeprefix("_")
PACKAGES = ("leftfold.", "cyclopts.", "attr.", "attrs.", "msgspec.")
"""Only submodules are bundled, since nothing on `sys.path` can take their place."""


class Bundle:
    """The entries of one file, and a finder for `sys.meta_path`."""

    active: ClassVar["Bundle | None"] = None

    def __init__(self, path: str) -> None:
        self.path, self.has_changed = path, False

    @cached_property
    def entries(self) -> dict[str, tuple[object, CodeType]]:
        """The stamp and the code, by file name."""
        with (
            suppress(OSError, EOFError, ValueError, TypeError),
            open(self.path, "rb") as file,
            mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content,
        ):
            if content[-len(MAGIC_NUMBER) :] == MAGIC_NUMBER:
                return marshal.loads(content)
        return {}

    def code(self, filename: str, stamp: object, load: Callable[[], Any]) -> CodeType:
        """The bundled code if it has this stamp, or else the result of `load`."""
        entry = self.entries.get(filename)
        if entry is None or entry[0] != stamp:
            entry = self.entries[filename] = stamp, load()
            self.has_changed = True
        return entry[1]

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: object = None, /
    ) -> ModuleSpec | None:
        """Find a source file of PACKAGES. Everything else is left to Python's finders."""
        if not path or not name.startswith(PACKAGES):
            return None
        last = name.rpartition(".")[2]
        stem = f"{path[0]}/{last}"
        for filename, inside in ((f"{stem}.py", None), (f"{stem}/__init__.py", [stem])):
            try:
                status = os.stat(filename)
            except OSError:
                continue
            loader = BundleLoader(name, filename)
            loader.stamp = status.st_size, status.st_mtime_ns, status.st_ctime_ns
            spec = ModuleSpec(name, loader, origin=filename)
            spec.has_location, spec.submodule_search_locations = True, inside
            if sys.pycache_prefix is None and not inside:  # Python is slow to work this out.
                spec.cached = f"{path[0]}/__pycache__/{last}{SUFFIX}"
            return spec
        return None

    def save(self) -> None:
        """Replace the file atomically, if that is allowed."""
        temporary = f"{self.path}.{os.urandom(8).hex()}"  # Containers may have the same pid.
        try:
            with open(temporary, "wb") as file:
                file.write(marshal.dumps(self.entries) + MAGIC_NUMBER)
                file.flush()
                os.fsync(file.fileno())
            os.replace(temporary, self.path)
        except OSError:
            with suppress(OSError):
                os.unlink(temporary)


class BundleLoader(SourceFileLoader):
    """Python's loader, except that it asks the active bundle for the code."""

    stamp: object = None

    def get_code(self, fullname: str) -> CodeType | None:
        """The module's code."""
        load = partial(super().get_code, fullname)
        return Bundle.active.code(self.path, self.stamp, load) if Bundle.active else load()


@contextmanager
def bundled(name: str) -> Generator[None]:
    """Load the imports of this block from the bundle of this name."""
    Bundle.active = bundle = Bundle(f"{STEM}{name}")
    sys.meta_path.insert(0, bundle)
    try:
        yield
    finally:
        sys.meta_path.remove(bundle)
        Bundle.active = None
    if bundle.has_changed and not sys.dont_write_bytecode:
        bundle.save()
