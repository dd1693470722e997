"""Imports an app's modules from their sources, so that the code that runs is what the log stores.

Python trusts cached bytecode if the source has the same size and time, as it may in two releases
from reproducible archives. And it reads a module that a function imports only when that function is
first called, when the next release may be on disk. `UncachedFinder` solves the first problem, and
`PinnedFinder` the second.
"""

import os
import sys
from collections.abc import Generator, Mapping, Sequence
from contextlib import contextmanager
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import decode_source, spec_from_file_location
from pathlib import Path
from types import CodeType, ModuleType

from attrs import frozen

from ...actors.protocol.file_paths import is_installed

OWN = __name__.partition(".")[0]
STANDARD_LIBRARY = Path(os.__file__).parent
"""The folder of the standard library. It has modules that `sys.stdlib_module_names` lacks, such as
`_sysconfigdata_*` and `test`."""


class SourceLoader(SourceFileLoader):
    """Runs the source that its file held when the loader was made, and never cached bytecode."""

    def __init__(self, fullname: str, path: str) -> None:
        super().__init__(fullname, path)
        self.source = self.get_data(path)

    def get_source(self, fullname: str) -> str:
        """Return the source that this loader runs."""
        return decode_source(self.source)

    def get_code(self, fullname: str) -> CodeType:
        """Compile the module."""
        return compile(self.source, self.path, "exec", dont_inherit=True)


@frozen(eq=False)
class UncachedFinder:
    """Lets the other finders find a module, and gives it a SourceLoader unless it is a library's."""

    package: str
    """The app's top-level package, which is no library even if it is installed."""

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None, /
    ) -> ModuleSpec | None:
        """The spec from the first of the following finders that has one."""
        top = name.partition(".")[0]
        if top == OWN or (top in sys.stdlib_module_names and top != self.package):
            return None
        for finder in sys.meta_path[sys.meta_path.index(self) + 1 :]:
            if hasattr(finder, "find_spec") and (spec := finder.find_spec(name, path, target)):
                file = spec.origin or ""
                is_library = is_installed(file) or Path(file).is_relative_to(STANDARD_LIBRARY)
                is_own = top == self.package or not is_library
                if is_own and type(spec.loader) is SourceFileLoader:
                    spec.loader = SourceLoader(name, file)
                return spec
        return None


@frozen(eq=False)
class PinnedFinder:
    """Finds modules whose sources have been read already."""

    loaders: dict[str, SourceLoader]

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None, /
    ) -> ModuleSpec | None:
        """The module's spec, if it is pinned."""
        if loader := self.loaders.get(name):
            return spec_from_file_location(name, loader.path, loader=loader)
        return None


@contextmanager
def without_bytecode(module: str) -> Generator[None]:
    """Compile the modules that this block imports, if they may belong to the app in `module`."""
    finder = UncachedFinder(module.partition(".")[0])
    sys.meta_path.insert(0, finder)
    try:
        yield
    finally:
        sys.meta_path.remove(finder)


def pin_sources(files: Mapping[str, Path]) -> bool:
    """Read these modules now, for any later import. Returns False if a file has changed since its
    module was imported."""
    loaders: dict[str, SourceLoader] = {}
    for name, file in files.items():
        if file.suffix != ".py":
            continue
        loaders[name] = SourceLoader(name, str(file))
        imported = getattr(sys.modules.get(name), "__loader__", None)
        if isinstance(imported, SourceLoader) and imported.source != loaders[name].source:
            return False
    sys.meta_path.insert(0, PinnedFinder(loaders))
    return True
