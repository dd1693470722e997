"""Makes a server that is restarted after a crash run the same code as at its first start.

A *sidecar* is a server, such as the web server, that runs as a child of the replica, and is started
again if it dies (sidecar.py). The app's files may have changed on disk by then. A crash must not
deploy them: only a deliberate restart of the replica does that.

So the parent holds a file in memory, which each of the sidecar's successive processes inherits. A
process records there the config file, each module of the app, and the data files that the app reads
while it is imported. A later process prefers those records to the disk.

Libraries, pages, certificates and lists of tokens or members are always read from disk. A server that
is nobody's sidecar keeps nothing for a later process.

A web server that starts further web servers (web_processes.py) gives each a copy of its records, to
which it adds that child's options.
"""

import io
import os
import pickle
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import cache
from importlib.machinery import ModuleSpec
from pathlib import Path
from types import ModuleType
from typing import Any, TypeVar

from attrs import define, field, frozen

from ...actors import App
from ...actors.protocol.file_paths import is_installed
from ...runtime.builds.app_build import build_of
from ...runtime.builds.data_files import files_read
from ...runtime.builds.later_imports import pin_later_imports
from ...runtime.builds.load_app import load_app, load_function
from ...runtime.builds.source_finder import PinnedFinder, SourceLoader, UncachedFinder
from ...runtime.replica.settings_file import SettingsFile
from ...shm import memory_file
from .sidecar import CODE_VARIABLE

T = TypeVar("T")
FILE_BYTES_MAX = 16 * 1024 * 1024
"""A larger data file is read from disk again, rather than kept in memory."""
# A record's key is (kind, name). This record holds the options that a parent passes to its child.
OPTIONS = "options", ""


@define(eq=False)
class SidecarCode:
    """Loads a server's config file and app, as the first process of its sidecar did."""

    _file: io.FileIO | None = None
    """Holds the records as pickles. Only this sidecar writes to it. None if nothing is kept for a
    later process.
    """
    _records: dict[tuple[str, str], Any] = field(factory=dict[tuple[str, str], Any], init=False)

    def __attrs_post_init__(self) -> None:
        if self._file is None:
            return
        # Load the records, and cut off whatever follows the last whole one.
        end = self._file.seek(0)
        with suppress(EOFError, pickle.UnpicklingError):  # A kill may have cut the last one short.
            while True:
                self._records |= pickle.load(self._file)
                end = self._file.tell()
        self._file.seek(end)
        self._file.truncate()

    def keep_for_children(self) -> None:
        """Record what is loaded from now on, even if this process is nobody's sidecar."""
        if self._file is None:
            self._file = io.FileIO(memory_file("leftfold-code"), "r+")

    def for_child(self, options: Mapping[str, Any]) -> bytes:
        """Return the initial records of a child, with its options. Unlike the child's command line,
        the records may hold secrets.
        """
        return pickle.dumps(self._records | {OPTIONS: options})

    @property
    def options_from_parent(self) -> Mapping[str, Any]:
        """What the parent has passed to `for_child`."""
        return self._records[OPTIONS]

    def settings_file(self, config: Path | None) -> SettingsFile:
        """The config file. Raises OperatorError."""
        return self.recall("config", "", lambda: SettingsFile.find(config))

    def load_app(self, name: str, config: Path | None) -> App:
        """The app, with the settings in the config file. Raises OperatorError."""
        if self._file is not None:
            module = name.partition(":")[0]
            top_level_package = module.partition(".")[0]
            on_disk = UncachedFinder(top_level_package)
            # An import of one of the app's modules now tries the records before the disk.
            sys.meta_path[:0] = [_RecallingFinder(self, on_disk), on_disk]
        settings = self.settings_file(config).app_values()
        return load_app(name, self.directory, settings, substitute=self._kept_file)

    def load_function(self, name: str, option: str) -> Any:
        """The function that an option names. Call `load_app` first. Raises OperatorError."""
        with files_read(self._kept_file):
            function = load_function(name, option, self.directory)
        if self._file is None:
            pin_later_imports()
        return function

    def build_names(self, app: App, name: str) -> str:
        """Return the names of the loaded app's build. They are recorded, because the files on disk
        may be those of another build by now.
        """
        return self.recall("build", "", lambda: build_of(app, name.partition(":")[0]).text)

    def recall(self, kind: str, name: str, read: Callable[[], T]) -> T:
        """Return the recorded value. If there is none, call `read`, and record its result unless
        that is None.
        """
        if (kind, name) in self._records:
            return self._records[kind, name]
        value = read()
        if self._file is not None and value is not None:
            self._records[kind, name] = value
            self._file.write(pickle.dumps({(kind, name): value}))
        return value

    @property
    def directory(self) -> Path:
        """The working directory, which may be gone by now."""
        return self.recall("directory", "", Path.cwd)

    def _kept_file(self, path: Path) -> Path | None:
        """Return the path of a copy of what this data file first held, if the file has changed
        since. None means that the file itself should be read.
        """
        path = self.directory / path
        if self._file is None or not self._is_of_the_app(path):
            return None
        current = _content_of(path)
        first = self.recall("file", str(path), lambda: current)
        if first is None or first == current:
            return None
        copy = memory_file("leftfold-data")
        os.write(copy, first)
        return Path(f"/proc/self/fd/{copy}")

    def _is_of_the_app(self, path: Path) -> bool:
        """Return whether a data file belongs to the app, and not to a library: it is in the working
        directory and not installed there, or it lies beside one of the app's modules.
        """
        if path.is_relative_to(self.directory) and not is_installed(str(path)):
            return True
        modules = [each for each in self._records.values() if isinstance(each, SourceLoader)]
        return any(path.parent == Path(module.path).parent for module in modules)


@frozen(eq=False)
class _RecallingFinder:
    """Finds the app's modules, including any that a function imports much later."""

    code: SidecarCode
    on_disk: UncachedFinder

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None, /
    ) -> ModuleSpec | None:
        def read() -> SourceLoader | None:
            spec = self.on_disk.find_spec(name, path, target)
            if spec is not None and isinstance(spec.loader, SourceLoader):
                return spec.loader
            return None

        if loader := self.code.recall("module", name, read):
            return PinnedFinder({name: loader}).find_spec(name, path)
        return None


def _content_of(path: Path) -> bytes | None:
    with suppress(OSError):
        if path.is_file() and path.stat().st_size <= FILE_BYTES_MAX:
            with io.FileIO(path) as file:  # `open` would come back to `_kept_file`.
                return file.readall()
    return None


@cache
def sidecar_code() -> SidecarCode:
    """Return this process's records, which are inherited if it is a sidecar."""
    descriptor = os.environ.pop(CODE_VARIABLE, None)
    if descriptor is None:
        return SidecarCode()
    return SidecarCode(io.FileIO(int(descriptor), "r+", closefd=False))
