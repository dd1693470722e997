"""Loads the application of a build that the log names.

Logic is started with one build of the application, which this replica *offers*; the log says which
build is *in force*. Where these differ, the modules of the build in force are imported from the
sources that the log keeps (source_archive.py).

Both builds have modules of the same names. `sys.modules` holds those of one build at a time, the one
that was loaded last, so that an `import` inside a handler finds its own build's modules. Each build
has a context of `decimal` too, since modules set its precision and rounding while they are imported,
and settings of its own.
"""

import builtins
import importlib
import io
import os
import sys
import traceback
from collections.abc import Collection, Generator, Sequence
from contextlib import contextmanager, suppress
from decimal import Context, getcontext, setcontext
from importlib.abc import InspectLoader, MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import spec_from_loader
from inspect import get_annotations
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any, get_type_hints

from attrs import define, field

from ...actors.app import App
from ...actors.protocol.build_record import BuildRecord
from ...actors.protocol.rules import FIRST, NEWEST, code_of_a_log
from ...actors.settings import AppSettings, use_settings
from ..errors import BuildUnavailable, OperatorError
from ..protocol.build_names import Build
from .app_build import build_of
from .code_hash import INSTALLED, OWN, Place, is_as_in_c87f290
from .first_release.first_build import first_name
from .source_archive import BYTES_MAX, NAMES_BYTES, SourceArchive


@define(eq=False)
class BuildLoader:
    """Gives the App of each build: the one that was loaded at the start, or one from the log."""

    app: App
    offered: BuildRecord
    directory: Path
    """Where the offered application was imported from."""
    name: str = ""
    """`module:attribute` of the offered application."""
    _modules: dict[str, ModuleType] = field(factory=dict[str, ModuleType], init=False)
    """The offered build's modules, while another build is loaded."""
    _context: Context = field(factory=getcontext, init=False)
    """The offered build's context of `decimal`."""
    _settings: AppSettings = field(factory=AppSettings, init=False)
    """The offered build's settings, while another build is loaded."""
    _finder: "ArchiveFinder | None" = field(default=None, init=False)
    """Finds the modules of the build that is loaded instead of the offered one."""
    _loaded: "ImportedBuild | None" = field(default=None, init=False)
    _last: "ImportedBuild | None" = field(default=None, init=False)
    """The one before it. If the next build cannot take up the state, this one goes on: with the same
    modules, since its handlers may import classes from them."""
    _offered_modules: set[str] = field(factory=set[str], init=False)
    """The names of the modules that the offered build consists of."""
    unkept: str = field(default="", init=False)
    """Why the log cannot keep the offered build's sources; empty if it can."""

    @classmethod
    def of(
        cls, app: App, name: str, directory: Path, entry_bytes_max: int = BYTES_MAX + NAMES_BYTES
    ) -> "BuildLoader":
        """A loader that offers this App, which was loaded by this name.

        The App is loaded from its packed sources once, since what fails there must not fail when
        the log needs it.
        """
        names = build_of(app, name.partition(":")[0]).text
        loader = cls(app, BuildRecord(names, NEWEST), directory, name)
        try:
            archive = SourceArchive.of(app, name)
            loader._offered_modules = set(archive.modules)
            packed = archive.pack(min(BYTES_MAX, max(0, entry_bytes_max - NAMES_BYTES)))
            _resolve_annotations(app, archive.modules)
            with _files_read() as files:
                again = loader._import(Build.read(names), archive)
            if files:
                raise OperatorError(f"its modules read {files[0]} while they are imported")
            if again.schema_json() != app.schema_json():
                raise OperatorError("its classes are others when it is imported a second time")
            loader.offered = BuildRecord(names, NEWEST, packed)
        except ImportError as error:
            loader.unkept = f"its modules cannot be imported from their sources alone: {error}"
        except OperatorError as error:
            loader.unkept = str(error)
        finally:
            loader._unload()
        return loader

    def load(self, record: BuildRecord) -> App:
        """The App of a build. Raises OperatorError if it cannot be had here."""
        build = Build.read(record.names)
        if record.rules > NEWEST:
            raise OperatorError(
                f"The log follows rules {record.rules} of leftfold, and this version knows rules 1 to {NEWEST}: "
                "start the version that the other replicas run, or a later one."
            )
        if self._loaded is not None and self._loaded.build.is_same_as(build):
            return self._loaded.app
        last = self._last
        self._unload()
        if not record.sources or build.is_same_as(Build.read(self.offered.names)):
            return self.app
        if last is not None and last.build.is_same_as(build):
            self._enter(last.finder)
            _put_back(last.modules)
            self._loaded = last
            return last.app
        try:
            app = self._import(build, SourceArchive.unpack(record.sources))
        except ImportError as error:
            self._unload()
            raise BuildUnavailable(
                f"The modules of build {build} of the app cannot be imported from the sources that the log "
                f"keeps: {error}. Install what they need, in the release that they need."
            ) from error
        assert self._finder is not None
        self._loaded = ImportedBuild(build, app, self._finder)
        return app

    def first_record(self, named: Build) -> BuildRecord | None:
        """The build that a release up to c87f290 has named, if it is the offered application with
        leftfold's apps as they were then. Logs of these releases have no sources."""
        if not named.is_first or named.is_same_as(Build.read(self.offered.names)):
            return None
        if self.app.build is not None or is_as_in_c87f290(self.app):
            return None
        self._unload()
        try:
            archive = SourceArchive.of(self.app, self.name).with_first_parts()
            schema = self._import(named, archive).schema_json()
            self._unload()
            first = Build((first_name(self.app, self.name.partition(":")[0], schema),))
            sources = archive.pack()
        except (ImportError, OperatorError):
            self._unload()
            return None
        return BuildRecord(named.text, FIRST, sources) if first.is_same_as(named) else None

    def _import(self, build: Build, archive: SourceArchive) -> App:
        """Import an App from its sources. Raises ImportError, whatever the modules raise."""
        finder = ArchiveFinder(build, archive, self.directory)
        self._enter(finder)
        module, _, attribute = archive.app.partition(":")
        try:
            app = getattr(importlib.import_module(module), attribute)
        except MemoryError:
            raise
        except Exception as error:
            why = " ".join(traceback.format_exception_only(error)[-1].split())
            raise ImportError(why) from error
        assert isinstance(app, App), f"{archive.app} was an App"
        _resolve_annotations(app, finder.imported)
        return app

    def _enter(self, finder: "ArchiveFinder") -> None:
        """Take the offered build's modules away, and let `import` ask this finder first."""
        self._modules = _take_away(self._offered_modules | finder.archive.modules.keys())
        self._context = getcontext()
        self._finder = finder
        sys.meta_path.insert(0, finder)
        setcontext(finder.context)
        self._settings = use_settings(AppSettings(finder.archive.settings))

    def _unload(self) -> None:
        """Put the offered build's modules back."""
        if self._finder is None:
            return
        sys.meta_path.remove(self._finder)
        modules = _take_away(self._finder.imported)
        if self._loaded is not None:
            self._loaded.modules = modules
            self._last = self._loaded
        self._finder.context = getcontext()
        self._finder = self._loaded = None
        setcontext(self._context)
        use_settings(self._settings)
        _put_back(self._modules)
        self._modules = {}


@contextmanager
def _files_read() -> Generator[list[str]]:
    """The files that Python code opens for reading meanwhile, except those of libraries."""
    found: list[str] = []
    original = io.open

    def noting(file: Any, mode: str = "r", *more: Any, **options: Any) -> Any:
        if not isinstance(file, int) and ("r" in mode or "+" in mode):
            path = Path(os.fsdecode(file))
            if path.is_file() and INSTALLED.isdisjoint(path.parts):
                found.append(str(path))
        return original(file, mode, *more, **options)

    io.open = builtins.open = noting
    try:
        yield found
    finally:
        io.open = builtins.open = original


def _take_away(names: set[str]) -> dict[str, ModuleType]:
    """Remove modules from those that `import` finds, and from the packages that stay."""
    taken = {name: sys.modules.pop(name) for name in names if name in sys.modules}
    for name in taken:
        package, _, last = name.rpartition(".")
        if package in sys.modules:
            vars(sys.modules[package]).pop(last, None)
    return taken


def _put_back(modules: dict[str, ModuleType]) -> None:
    """Undo `_take_away`."""
    sys.modules.update(modules)
    for name, module in modules.items():
        package, _, last = name.rpartition(".")
        if package in sys.modules and package not in modules:
            setattr(sys.modules[package], last, module)


def _resolve_annotations(app: App, names: Collection[str]) -> None:
    """Replace text in annotations by the classes that it means, in all classes of these modules.
    Whoever reads it later would look in `sys.modules`, where another build may be then."""
    # Functions may have made the classes that the App knows.
    found: list[object] = [actor.cls for actor in app.actor_types.values()]
    found += app.messages.values()
    for name in names:
        if name in sys.modules:
            found += vars(sys.modules[name]).values()
    done: set[type] = set()
    while found:
        cls = found.pop()
        if not isinstance(cls, type) or cls.__module__ not in names or cls in done:
            continue
        done.add(cls)
        found += vars(cls).values()
        with suppress(Exception):  # A type for the type checker alone, which no message has.
            hints = get_type_hints(cls, include_extras=True)
            cls.__annotations__ = {name: hints[name] for name in get_annotations(cls)}


@define(eq=False)
class ImportedBuild:
    """A build that was imported from its sources."""

    build: Build
    app: App
    finder: "ArchiveFinder"
    modules: dict[str, ModuleType] = field(factory=dict[str, ModuleType], init=False)
    """Its modules, while another build is loaded."""


@define(eq=False)
class ArchiveFinder(MetaPathFinder, InspectLoader):
    """Imports the modules of an archive, and nothing else from the application's directory."""

    build: Build
    archive: SourceArchive
    directory: Path
    imported: set[str] = field(factory=set[str], init=False)
    context: Context = field(factory=Context, init=False)
    """The context of `decimal` in which the modules are imported, and then run."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """The module's spec, if it belongs to the build."""
        module = self.archive.modules.get(fullname)
        if module is None:
            if fullname not in self.archive.packages:
                self._refuse_later_module(fullname)
                return None
            shared = PathFinder.find_spec(fullname, path)
            if shared is not None and shared.loader is None:
                self.imported.add(fullname)
                return shared  # A package without a source, in which libraries may have modules.
        is_package = module is None or module.is_package
        file = f"{fullname.replace('.', '/')}{'/__init__' if is_package else ''}.py"
        spec = spec_from_loader(
            fullname, self, origin=f"build-{self.build}/{file}", is_package=is_package
        )
        assert spec is not None
        spec.has_location = True
        self.imported.add(fullname)
        return spec

    def _refuse_later_module(self, name: str) -> None:
        """A module beside the offered application may be new there: this build had none."""
        top = name.partition(".")[0]
        if top == OWN or top in sys.stdlib_module_names:
            return
        if Place(self.directory).find(name) is not None:
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)

    def exec_module(self, module: ModuleType) -> None:
        """Run the module's source."""
        assert module.__spec__ is not None
        code = self.get_code(module.__name__)
        assert code is not None
        with code_of_a_log():
            exec(code, vars(module))  # noqa: S102 - this is how a loader runs a module

    def get_code(self, fullname: str) -> CodeType | None:
        """The module's code, whose file name is one that does not exist."""
        spec = self.find_spec(fullname, None)
        assert spec is not None and spec.origin is not None
        return compile(self.get_source(fullname), spec.origin, "exec", dont_inherit=True)

    def get_source(self, fullname: str) -> str:
        """The module's source, which tracebacks and debuggers show."""
        module = self.archive.modules.get(fullname)
        return "" if module is None else module.text
