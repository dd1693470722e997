"""Imports the modules of a *build*, one version of the app, from the archive of its sources that
the log keeps (source_archive.py). build_loader.py puts the finder at the front of `sys.meta_path`.

A build that may use files is written to a real directory, so that `__file__`, importlib.resources
and pkgutil find its data files as they were. Files that the log does not keep are links to the
current ones. Code that reads its own tracebacks keeps the file names with which it first ran.
"""

import decimal
import io
import linecache
import os
import re
import sys
from collections.abc import Mapping, Sequence
from importlib.abc import InspectLoader, MetaPathFinder
from importlib.machinery import ExtensionFileLoader, ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import spec_from_loader
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any

from attrs import define, field

from ...actors.protocol.rules import NEWEST, code_of_a_log
from ..protocol.build_names import Build
from .code_hash import OWN, ImportRoot
from .data_files import name_within
from .import_effects import DjangoState, contained
from .libraries import PYTHON
from .source_archive import DecimalContext, SourceArchive

USES_FILES = re.compile(r"__file__|__path__|__spec__|importlib|pkgutil")
"""Matches a source that may look for files next to itself."""
MOVED_MODULES = {
    "leftfold.actors.build_record": "leftfold.actors.protocol.build_record",
    "leftfold.actors.default_values": "leftfold.actors.fields.default_values",
    "leftfold.actors.failure": "leftfold.actors.protocol.failure",
    "leftfold.actors.field_rules": "leftfold.actors.fields.field_rules",
    "leftfold.actors.handler_code": "leftfold.actors.determinism.handler_code",
    "leftfold.actors.integers": "leftfold.actors.codec.integers",
    "leftfold.actors.message_codec": "leftfold.actors.codec.message_codec",
    "leftfold.actors.plain_text": "leftfold.actors.protocol.plain_text",
    "leftfold.actors.portable_math": "leftfold.actors.determinism.portable_math",
    "leftfold.actors.private_events": "leftfold.actors.access.private_events",
    "leftfold.actors.resp_commands": "leftfold.actors.schema.resp_commands",
    "leftfold.actors.routes": "leftfold.actors.schema.routes",
    "leftfold.actors.rules": "leftfold.actors.protocol.rules",
    "leftfold.actors.slot_layout": "leftfold.actors.protocol.slot_layout",
    "leftfold.actors.system_requests": "leftfold.actors.system_messages.system_requests",
    "leftfold.actors.web_options": "leftfold.actors.access.web_options",
    "leftfold.runtime.blocking_client": "leftfold.runtime.client",
    "leftfold.runtime.failures": "leftfold.runtime.client.errors",
}
"""The modules of leftfold that a stored build may import by an earlier name. No other code can."""
FORWARDING_SOURCE = """
import {0} as _current
from {0} import *
__getattr__ = _current.__getattribute__
"""
"""The source of a module in MOVED_MODULES, which passes every name on to the module's successor."""


@define(eq=False)
class ArchiveFinder(MetaPathFinder, InspectLoader):
    """Imports the modules of an archive, and nothing else from the application's directory."""

    build: Build
    archive: SourceArchive
    directory: Path
    """The directory of the *offered* app, which is the one that this process was started with."""
    rules: int = NEWEST
    """The cluster version with which the log names the build."""
    root: Path | None = field(default=None, init=False)
    """The build's own directory, if it has one."""
    imported: set[str] = field(factory=set[str], init=False)
    """The names of the modules that this finder has provided. They are removed from `sys.modules`
    when another build is loaded."""
    context: decimal.Context = field(factory=lambda: DecimalContext().make(), init=False)
    """The `decimal` context in which the modules are imported and run."""
    django: DjangoState = field(factory=DjangoState, init=False)
    """The build's Django settings and models, which are kept here while another build is loaded."""

    @property
    def uses_files(self) -> bool:
        """Whether the build needs a directory: it has data files, or the app's own code may look
        for files. OWN is leftfold's package, whose bundled apps may be in the archive too."""
        app_sources = (
            module.text
            for name, module in self.archive.modules.items()
            if not name.startswith(f"{OWN}.")
        )
        return bool(self.archive.extras.files) or any(map(USES_FILES.search, app_sources))

    def write(self, parent: Path, current_files: Mapping[str, Path]) -> None:
        """Make the build's directory within `parent`, which is empty. It gets the archive's modules
        and data files, and links to the `current_files` that the archive lacks. Raises OSError."""
        root = parent / self._label
        contents = {
            self._file(name): module.text.encode() for name, module in self.archive.modules.items()
        }
        contents = self.archive.extras.files | contents
        for name in (*contents, *current_files):
            path = root / name
            if name_within(root, path) is None:
                raise OSError(f"{name!r} is not within the build")
            path.parent.mkdir(parents=True, exist_ok=True)
            if name in contents:
                path.write_bytes(contents[name])
            else:
                path.symlink_to(os.path.abspath(current_files[name]))
        self.root = root

    def show_sources(self) -> None:
        """Make tracebacks quote this build, although other code may be in its files by now."""
        for path, text in self.archive.tracebacks.items():
            lines = io.StringIO(text if text.endswith("\n") else f"{text}\n").readlines()
            # An entry without a modification time never expires.
            linecache.cache[path] = len(text), None, lines, path

    def hide_sources(self) -> None:
        """Undo `show_sources`."""
        for path in self.archive.tracebacks:
            linecache.cache.pop(path, None)

    def kept_file(self, path: Path) -> Path | None:
        """The build's copy of a file in the application's directory, if it has one."""
        try:
            name = name_within(self.directory, path)
        except FileNotFoundError:  # The path is relative, and the working directory was deleted.
            name = name_within(self.directory, self.directory / path)
        if self.root is None or name is None or name not in self.archive.extras.files:
            return None
        return self.root / name

    @property
    def _label(self) -> str:
        return "build-" + re.sub(r"[^\w.+-]", "_", str(self.build))[:100]

    def _file(self, name: str) -> str:
        """Return the path of a module's file, relative to the build's directory."""
        module = self.archive.modules.get(name)
        is_package = module is None or module.is_package
        return f"{name.replace('.', '/')}{'/__init__' if is_package else ''}.py"

    def _path(self, name: str) -> Path:
        """Return a module's `__file__`. If the build has no directory, this is only a label."""
        return (self.root or Path(self._label)) / self._file(name)

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """The module's spec, if it belongs to the build."""
        module = self.archive.modules.get(fullname)
        # A name that the archive lacks may be a moved module of leftfold, a compiled module, or a
        # package without a source. Such a package comes from the import path if a namespace package
        # of its name is there, and is otherwise made below, with an empty source.
        if module is None and fullname in MOVED_MODULES:
            self.imported.add(fullname)
            return ModuleSpec(fullname, self)
        if module is None:
            if fullname not in self.archive.packages:
                self._refuse_later_module(fullname)
                return self._find_compiled(fullname)
            shared = PathFinder.find_spec(fullname, path)
            if shared is not None and shared.loader is None:
                self.imported.add(fullname)
                return shared  # A package without a source, in which libraries may have modules.
        is_package = module is None or module.is_package
        file = self._path(fullname)
        spec = spec_from_loader(fullname, self, origin=str(file), is_package=is_package)
        assert spec is not None
        spec.has_location = True
        if is_package and self.root is not None:
            spec.submodule_search_locations = [str(file.parent)]
        self.imported.add(fullname)
        return spec

    def _find_compiled(self, name: str) -> ModuleSpec | None:
        """Find a compiled module within one of the build's packages. The log keeps no such module, so
        it comes from the package that is installed."""
        top, *inner = name.split(".")
        if top == OWN:
            return None
        parent = name.rpartition(".")[0]
        if parent not in {*self.archive.modules, *self.archive.packages}:
            return None
        for entry in (self.directory, *sys.path):
            spec = PathFinder.find_spec(name, [str(Path(entry, top, *inner[:-1]))])
            if spec is not None and isinstance(spec.loader, ExtensionFileLoader):
                return spec
        return None

    def _refuse_later_module(self, name: str) -> None:
        """Refuse to import a module that is next to the offered application: it may be new, and so
        absent from this build."""
        top = name.partition(".")[0]
        if top == OWN or top in sys.stdlib_module_names:
            return
        if ImportRoot(self.directory).find(name) is not None:
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)

    def exec_module(self, module: ModuleType) -> None:
        """Run the module's source. Its classes are defined as they were when the build first ran,
        and its side effects on libraries are contained (import_effects.py)."""
        code = self.get_code(module.__name__)
        extras = self.archive.extras
        minor = extras.libraries.get(PYTHON, "").partition(".")[2]
        recorded_python_minor = int(minor) if minor else None
        with code_of_a_log(self.rules, recorded_python_minor, extras.constants), contained():
            exec(code, vars(module))  # noqa: S102 - this is how a loader runs a module

    def get_code(self, fullname: str) -> CodeType:
        """The module's code."""
        path = self.archive.extras.paths.get(fullname) or self._path(fullname)
        return compile(self.get_source(fullname), path, "exec", dont_inherit=True)

    def get_source(self, fullname: str) -> str:
        """The module's source, which tracebacks and debuggers show."""
        module = self.archive.modules.get(fullname)
        if module is not None:
            return module.text
        if fullname in MOVED_MODULES:
            return FORWARDING_SOURCE.format(MOVED_MODULES[fullname])
        return ""

    def get_resource_reader(self, fullname: str) -> Any:
        """Return a reader of the module's data files, for importlib.resources."""
        loader: Any = SourceFileLoader(fullname, str(self._path(fullname)))
        return loader.get_resource_reader(fullname)

    def get_data(self, path: str) -> bytes:
        """Read a data file, for pkgutil.get_data."""
        return Path(path).read_bytes()
