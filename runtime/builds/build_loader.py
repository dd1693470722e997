"""Loads the application of a *build*, one version of its code, that the log names.

The logic process is started with one build of the application, which this replica *offers*; the log
says which build is *active*. Where these differ, the modules of the active build are imported from
the sources that the log keeps (source_archive.py). The log also names a *cluster version*, which
fixes leftfold's own rules (actors/protocol/rules.py). If classes are defined differently under that
version, even the offered code is imported again from the log.

Both builds have modules of the same names. `sys.modules` holds only the modules of the build that
was loaded last, so that an `import` inside a handler finds its own build's modules. Each build has
its own `decimal` context too, since modules set its precision and rounding while they are imported,
and settings of its own. import_effects.py keeps the builds apart within libraries.

`load` takes the first of these that can run the build that the log names:

1. The build from the log that is loaded now (`_loaded`).
2. The offered build.
3. The build from the log that was loaded before (`_last`). It is kept because a release may fail.
4. A new import from the log's sources.

The loader uses three descriptions of a build. A `Build` is only its name, which is usually a hash
of its code. A `SourceArchive` has its sources and data files. A `BuildRecord` is what the log
stores: the name, the cluster version (`rules`), and the packed archive.

`BuildLoader.of` runs at startup, and packs the offered build into such a record. `load` runs
whenever the log names a build, and `_import` does the importing for both.

`_enter` sets the offered build's modules and settings aside, and `_unload` brings them back. So a
switch between two builds from the log always passes through the offered one.
"""

import importlib
import shutil
import sys
import tempfile
import traceback
import weakref
from collections.abc import Callable
from contextlib import suppress
from decimal import Context, getcontext, setcontext
from hashlib import blake2b
from pathlib import Path
from types import ModuleType

from attrs import define, field

from ...actors import _native
from ...actors._native import STACK_CALLS_MIN
from ...actors.app import App
from ...actors.plain.defining_packages import defining_packages
from ...actors.protocol.build_parts import NAMES_BYTES, PART_BYTES_MAX, PARTS_MAX, part_bytes_for
from ...actors.protocol.build_record import BuildRecord
from ...actors.protocol.rules import FIRST, NEWEST, Rules, define_classes_alike
from ...actors.settings import AppSettings, use_settings
from ..errors import BuildUnavailable, OperatorError
from ..protocol.build_names import Build
from ..protocol.release import VERSION
from .app_build import build_of
from .archive_finder import ArchiveFinder
from .code_hash import Code, classes_of, is_installed_library, matches_first_release, real_name
from .data_files import DataFiles, files_read, name_within
from .first_release.first_build import first_name
from .import_effects import DjangoState, in_child
from .libraries import changes_since
from .library_bases import INSTALLED
from .load_app import import_of, resolve_annotations
from .passed_builds import free_build
from .source_archive import BYTES_MAX, DecimalContext, SourceArchive


@define(eq=False)
class BuildLoader:
    """Provides each build's App: the one loaded at startup, or one from the log."""

    app: App
    offered: BuildRecord
    directory: Path
    """Where the offered application was imported from."""
    name: str = ""
    """`module:attribute` of the offered application."""
    _modules: dict[str, ModuleType] = field(factory=dict[str, ModuleType], init=False)
    """The offered build's modules, while another build is loaded."""
    _context: Context = field(factory=getcontext, init=False)
    """The offered build's `decimal` context."""
    _settings: AppSettings = field(factory=AppSettings, init=False)
    """The offered build's settings, while another build is loaded."""
    _finder: ArchiveFinder | None = field(default=None, init=False)
    """Finds the modules of the build that is loaded instead of the offered one."""
    _loaded: ImportedBuild | None = field(default=None, init=False)
    """The build from the log whose modules are now in `sys.modules`; None if the offered build's
    are."""
    _last: ImportedBuild | None = field(default=None, init=False)
    """The build that was loaded before. If the next build cannot read the state, this one continues
    with the same modules, since its handlers may import classes from them."""
    _offered_modules: set[str] = field(factory=set[str], init=False)
    """The names of the modules that the offered build consists of."""
    unkept: str = field(default="", init=False)
    """Why the log cannot keep the offered build's sources; empty if it can."""

    omitted: list[str] = field(factory=list[str], init=False)
    """The data files for which the log has no room."""
    code: Code = field(factory=Code, kw_only=True)
    """The modules of the offered build."""
    scratch: Path | None = field(default=None, kw_only=True)
    """Where builds from the log get their directories; by default a temporary one."""
    code_name: str = field(default="", init=False)
    """The name of the offered code, which leaves out its data files."""
    local_files: DataFiles = field(factory=lambda: DataFiles({}, {}), init=False)
    """The files of the offered build, which stand in for the files that the log does not keep."""
    _decimal: DecimalContext | None = field(default=None, init=False)
    """The settings of the `decimal` context with which the offered code runs: those that its import
    left, until the log provides others (`_use_recorded_context`)."""
    _tracebacks: dict[str, str] = field(factory=dict[str, str], init=False)
    """The source text that tracebacks show for the offered code. If the log has recorded another
    text, the sources from the log run instead."""
    _django: DjangoState = field(factory=DjangoState, init=False)
    """The offered build's Django settings and models, while another build is loaded."""
    _unkept_reads: list[Path] = field(factory=list[Path], init=False)
    """The files that the last import read, but that the log does not keep."""

    @classmethod
    def of(
        cls,
        app: App,
        name: str,
        directory: Path,
        entry_bytes_max: int = PART_BYTES_MAX + NAMES_BYTES,
        *,
        parts_max: int = PARTS_MAX,
        scratch: Path | None = None,
        tried: bool = True,
        last_trial: Path | None = None,
    ) -> BuildLoader:
        """Create a loader that offers this App, which was loaded by this name.

        If `tried` is set, a child process first loads the App from its packed sources as a trial. A
        failure then shows now, and not later when a replay depends on these sources. The file
        `last_trial` notes a success, so that a restart need not repeat it if the sources, the
        libraries and the files that they read are the same.
        """
        code = Code()
        build = build_of(app, name.partition(":")[0], code)
        loader = cls(
            app, BuildRecord(build.text, NEWEST), directory, name, scratch=scratch, code=code
        )
        loader.code_name = str(build)
        # The log stores the sources in up to `parts_max` parts, each of which must fit an entry.
        bytes_max = min(BYTES_MAX, parts_max * part_bytes_for(entry_bytes_max))
        try:
            archive = SourceArchive.of(app, name, directory, code)
            loader._offered_modules = set(archive.modules)
            loader._decimal = archive.extras.decimal
            loader._tracebacks = archive.tracebacks
            loader.local_files = archive.local_files
            archive, loader.omitted = archive.with_files(bytes_max)
            packed = archive.pack(bytes_max)
        except OperatorError as error:
            loader.unkept = str(error)
            return loader
        resolve_annotations(app, archive.modules)
        if tried:
            inputs = packed + ascii((build.text, import_of(app).files)).encode()
            loader.unkept = _run_trial_unless_passed(
                lambda: in_child(lambda: loader._try(build, archive)), inputs, last_trial
            )
        if not loader.unkept:
            names = build.with_data(archive.extras.files_hash).text
            loader.offered = BuildRecord(names, NEWEST, packed)
        return loader

    @property
    def _current_files(self) -> dict[str, Path]:
        """All of the offered build's files on disk except its code, by their names in the build."""
        return self.local_files.wanted | self.local_files.others

    def _try(self, build: Build, archive: SourceArchive) -> str:
        """Import the App from its archive, and return why it differs from the offered one, or "" if
        it does not."""
        try:
            reimported = self._import(build, archive)
        except ImportError as error:
            return f"its modules cannot be imported from their sources alone: {error}"
        finally:
            # Clean up after the trial. No other build is in this directory yet.
            if self.scratch is not None:
                shutil.rmtree(self.scratch, ignore_errors=True)
        if self._unkept_reads:
            return f"its modules read {self._unkept_reads[0]} while they are imported"
        if reimported.schema_json() != self.app.schema_json():
            return "its classes differ when it is imported a second time"
        return ""

    @staticmethod
    def changes(record: BuildRecord) -> str:
        """A message that names the libraries that have changed since this build first ran; empty if
        none has."""
        if not record.sources:
            return ""
        return changes_since(SourceArchive.unpack(record.sources).extras.libraries)

    def load(self, record: BuildRecord) -> App:
        """Return the App of a build, and make its modules the ones that `import` finds. Raises
        OperatorError if it cannot be loaded here."""
        build = Build.read(record.names)
        if record.rules > NEWEST:
            raise OperatorError(
                f"The log has cluster version {record.rules}, and this release of leftfold knows "
                f"only versions 1 to {NEWEST}: start the release that the other replicas run, or "
                "a later one."
            )
        if not record.sources:
            return self._load_without_sources(build)
        archive = SourceArchive.unpack(record.sources)
        # The classes are defined under the log's cluster version, or under the one for which the
        # build was written if that is older.
        version = min(record.rules, archive.extras.written_for)
        # Importing is the last resort. First try the loaded build, the offered one, and the one
        # that was loaded before.
        if self._loaded is not None and self._loaded.can_run(build, archive, version):
            return self._loaded.app
        last = self._last
        self._unload()
        if self._offered_can_run(build, archive, version):
            self._use_recorded_context(record)
            return self.app
        if last is not None and last.can_run(build, archive, version):
            self._enter(last.finder)
            _restore_modules(last.modules)
            self._loaded = last
            return last.app
        # If `_unload` has just displaced `last`, nothing can return to that build any more.
        if last is not None and last is not self._last:
            displaced_classes = last.classes
            last = None  # This reference would keep the build alive while it is being freed.
            free_build(displaced_classes)
        classes_before = set(_native.message_classes())
        try:
            app = self._import_logged(build, archive, version)
        except ImportError as error:
            self._unload()
            raise BuildUnavailable(
                f"The modules of build {build} of the app cannot be imported from the sources "
                f"that the log keeps: {error}. Install the libraries that they need, in the "
                f"versions that they ran with. {self.changes(record)}".rstrip()
            ) from error
        assert self._finder is not None
        new_classes = (cls for cls in _native.message_classes() if cls not in classes_before)
        classes = [cls for cls in new_classes if cls.__module__ in self._finder.imported]
        self._loaded = ImportedBuild(build, app, self._finder, classes)
        return app

    def _load_without_sources(self, build: Build) -> App:
        """Return the App for a build whose sources the log lacks: the loaded one if that can run
        the build, and otherwise the offered one."""
        if self._loaded is not None and self._loaded.build.can_run(build):
            return self._loaded.app
        self._unload()
        return self.app

    def _offered_can_run(self, logged: Build, archive: SourceArchive, version: int) -> bool:
        """Return whether the offered build can stand in for a logged one. It needs the same code
        and data files, the same text in tracebacks, and classes that mean the same under the log's
        cluster version."""
        return (
            _has_code_and_data(Build.read(self.offered.names), logged, archive)
            and archive.tracebacks in ({}, self._tracebacks)
            and define_classes_alike(version, NEWEST)
        )

    def _use_recorded_context(self, record: BuildRecord) -> None:
        """Switch to the `decimal` context that the log has recorded for the offered code. A library
        may have changed the one that the code first had."""
        if Build.read(record.names).is_same_as(Build.read(self.offered.names)):
            recorded = SourceArchive.unpack(record.sources).extras.decimal
            if recorded is not None and recorded != self._decimal:
                self._decimal = recorded
                setcontext(recorded.make())

    def first_record(self, named: Build) -> BuildRecord | None:
        """Return a record with sources for a build that leftfold's first release has named, or
        None.

        Logs of that release have no sources. They can be reconstructed if the build is the offered
        application, combined with leftfold's bundled apps as they were then. So this imports that
        combination, computes its name as the first release did, and compares it with `named`.
        """
        if not named.is_first or named.is_same_as(Build.read(self.offered.names)):
            return None
        if self.app.build is not None or matches_first_release(self.app):
            return None
        self._unload()
        try:
            archive = SourceArchive.of(self.app, self.name).with_first_parts()
            schema = self._import(named, archive).schema_json()
            self._unload()
            app_module = self.name.partition(":")[0]
            reconstructed = Build((first_name(self.app, app_module, schema),))
            sources = archive.pack()
        except ImportError, OperatorError:
            self._unload()
            return None
        return BuildRecord(named.text, FIRST, sources) if reconstructed.is_same_as(named) else None

    def _import_logged(self, build: Build, archive: SourceArchive, rules: int) -> App:
        """Import an App from the log. Raises ImportError.

        Up to 0.12.0, a build included the sources of every library from which the app inherited a
        class. If those sources no longer work with what is installed, the installed library
        replaces them, unless it gives the app fields or handlers. A package that is installed from
        a working tree (`pip install -e`) is the app's own code.
        """
        try:
            return self._import(build, archive, rules)
        except ImportError:
            self._unload()
            libraries = set(filter(is_installed_library, archive.stored_libraries))
            with suppress(ImportError):
                # Import without the stored libraries. If one of them turns out to be part of the
                # app, take its stored sources back, and try again. If nothing works, raise the
                # first error.
                while libraries:
                    app = self._import(build, archive.without(libraries), rules)
                    own = {*defining_packages(classes_of(app)), *app.packages}
                    if libraries.isdisjoint(own):
                        return app
                    self._unload()
                    libraries -= own
            raise

    def _import(self, build: Build, archive: SourceArchive, rules: int = NEWEST) -> App:
        """Import an App from its sources, and leave its modules loaded. `rules` is the cluster
        version under which its classes are defined. Raises ImportError, whatever the modules
        raise."""
        finder = ArchiveFinder(build, archive, self.directory, rules)
        if finder.uses_files:
            self._write(finder)
        self._enter(finder)
        module, _, attribute = archive.app.partition(":")
        try:
            # The import gets a fixed allowance of stack, however deep this call already is.
            with files_read(finder.kept_file) as read:
                app = _native.call_with_stack(STACK_CALLS_MIN, _import_app, module, attribute)
        except MemoryError:
            raise
        except Exception as error:
            reason = " ".join(traceback.format_exception_only(error)[-1].split())
            raise ImportError(reason) from error
        resolve_annotations(app, finder.imported)
        if archive.extras.decimal is not None:
            setcontext(archive.extras.decimal.make())
        # Note the files that did not come from the log: those outside of the build's directory,
        # except the files of libraries, and those for which that directory has only a link.
        self._unkept_reads = []
        for path in read:
            name = None if finder.root is None else name_within(finder.root, path)
            if name is None and INSTALLED.isdisjoint(path.parts):
                self._unkept_reads.append(path)
            elif name is not None and path.is_symlink():
                self._unkept_reads.append(self._current_files.get(name, path))
        return app

    def _write(self, finder: ArchiveFinder) -> None:
        """Give a build its directory. Raises ImportError."""
        stand_ins = self._stand_ins_for(finder.build, finder.archive)
        try:
            if self.scratch is not None:
                with suppress(OSError):  # The replica's disk may be full.
                    self.scratch.mkdir(exist_ok=True)
                    finder.write(Path(tempfile.mkdtemp(dir=self.scratch.absolute())), stand_ins)
                    return
            self.scratch = Path(tempfile.mkdtemp(prefix="leftfold-builds-"))
            weakref.finalize(self, shutil.rmtree, self.scratch, ignore_errors=True)
            finder.write(Path(tempfile.mkdtemp(dir=self.scratch)), stand_ins)
        except OSError as error:
            raise ImportError(f"its files cannot be written: {error}") from error

    def _stand_ins_for(self, logged: Build, archive: SourceArchive) -> dict[str, Path]:
        """Return the files on disk that a logged build sees where it has no copy of its own.

        If the logged build has the same code as the offered one, it does not see the data files
        that the offered build stores. The same code stores the same files, so a file that the
        logged build lacks did not exist when that build ran.
        """
        is_same_code = logged.strictly_matches(Build.read(self.offered.names))
        if is_same_code and _names_all_data(archive):
            stored = self.local_files.wanted.keys() - self.omitted
            return {name: path for name, path in self._current_files.items() if name not in stored}
        return self._current_files

    def _enter(self, finder: ArchiveFinder) -> None:
        """Remove the offered build's modules, and make `import` ask this finder first."""
        archive = finder.archive
        self._modules = _remove_modules(
            {*self._offered_modules, *archive.modules, *archive.data_packages}
        )
        self._context = getcontext()
        self._django = finder.django.activate(self._modules)
        self._finder = finder
        sys.meta_path.insert(0, finder)
        finder.show_sources()
        setcontext(finder.context)
        self._settings = use_settings(AppSettings(finder.archive.settings))

    def _unload(self) -> None:
        """Undo `_enter`: put the offered build's modules and settings back. The build from the log
        that was loaded becomes `_last`."""
        if self._finder is None:
            return
        sys.meta_path.remove(self._finder)
        self._finder.hide_sources()
        modules = _remove_modules(self._finder.imported)
        if self._loaded is not None:
            self._loaded.modules = modules
            self._last = self._loaded
        self._finder.context = getcontext()
        self._finder.django = self._django.activate(modules)
        self._finder = self._loaded = None
        setcontext(self._context)
        use_settings(self._settings)
        _restore_modules(self._modules)
        self._modules = {}


def _import_app(module: str, attribute: str) -> App:
    """Import the App, and give it the recursion limit that its own modules set. It must not inherit
    the limit of another build."""
    before = sys.getrecursionlimit()
    app = getattr(importlib.import_module(module), attribute)
    assert isinstance(app, App), f"{module}:{attribute} was an App"
    after = sys.getrecursionlimit()
    app.recursion_limit = STACK_CALLS_MIN if after == before else after
    return app


def _remove_modules(names: set[str]) -> dict[str, ModuleType]:
    """Remove modules and their aliases from `sys.modules`, and from the packages that stay."""
    found = [name for name in list(sys.modules) if real_name(name) in names]
    removed = {name: sys.modules.pop(name) for name in found}
    for name in removed:
        package, _, attribute = name.rpartition(".")
        if package in sys.modules:
            vars(sys.modules[package]).pop(attribute, None)
    return removed


def _restore_modules(modules: dict[str, ModuleType]) -> None:
    """Undo `_remove_modules`."""
    sys.modules.update(modules)
    for name, module in modules.items():
        package, _, attribute = name.rpartition(".")
        if package in sys.modules and package not in modules:
            setattr(sys.modules[package], attribute, module)


def _run_trial_unless_passed(trial: Callable[[], str], inputs: bytes, note: Path | None) -> str:
    """Run a trial, and return why it fails, or "" if it passes. It is skipped if the file `note`
    says that these inputs have passed before."""
    if note is None:
        return trial()
    inputs_hash = blake2b(inputs, digest_size=16).hexdigest()
    fingerprint = f"{VERSION} {sys.hexversion:x} {inputs_hash}\n".encode()
    with suppress(OSError):
        if note.read_bytes() == fingerprint:
            return ""
    failure = trial()
    if not failure:
        with suppress(OSError):
            note.write_bytes(fingerprint)
    return failure


def _has_code_and_data(build: Build, logged: Build, archive: SourceArchive) -> bool:
    """Return whether `build` has the code of the logged build, and also its data files if the log
    lists them."""
    return build.can_run(logged) and (build.data == logged.data or not _names_all_data(archive))


def _names_all_data(archive: SourceArchive) -> bool:
    """Return whether an archive lists all of its build's data files. The first releases of leftfold
    stored none, so an old build may have had any."""
    # The flag only serves to test for cluster version 16 or later.
    return Rules(archive.extras.written_for).data_releases_undone


@define(eq=False)
class ImportedBuild:
    """A build that was imported from its sources."""

    build: Build
    app: App
    finder: ArchiveFinder
    classes: list[type]
    """The message classes that the build's modules have defined."""
    modules: dict[str, ModuleType] = field(factory=dict[str, ModuleType], init=False)
    """The build's modules, which are kept here while another build is loaded."""

    def can_run(self, logged: Build, archive: SourceArchive, version: int) -> bool:
        """Whether this is the code that a log has named, down to its tracebacks, and its classes
        mean what they do under that cluster version."""
        return (
            _has_code_and_data(self.build, logged, archive)
            and archive.tracebacks == self.finder.archive.tracebacks
            and define_classes_alike(version, self.finder.rules)
        )
