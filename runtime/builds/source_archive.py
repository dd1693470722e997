"""The sources of a build, as the log and the snapshots keep them: the text of every module that
is hashed into the build's name (code_hash.py), where the App is, and its settings.

A replica that was started with other code replays the entries of that build with them
(build_loader.py). Libraries and compiled modules are not kept.

The packed archive is two zlib streams. The first is JSON, with the sources. The second is MessagePack,
with the `Extras`; older releases wrote none, and ignore it.
"""

import decimal
import json
import lzma
import re
import sys
import tokenize
import zlib
from collections.abc import Collection
from functools import lru_cache
from hashlib import blake2b
from pathlib import Path

import msgspec
from attrs import evolve, field, frozen

from ...actors.app import App
from ...actors.clock.zones import installed_rules
from ...actors.plain.annotated_constants import constant_findings
from ...actors.protocol.build_record import Environment
from ...actors.protocol.rules import NEWEST
from ...actors.protocol.zone_files import packed_installed_zones
from ..errors import OperatorError
from .code_hash import SHIPPED, Code, code_hash, schedule_versions
from .data_files import DataFiles, find_data_files
from .libraries import is_recorded, versions_of
from .library_bases import PYDANTIC, PYDANTIC_HELPERS, package_of
from .load_app import import_of, settings_of

BYTES_MAX = 4 * 1024 * 1024
"""The size limit of the packed sources. The state and each snapshot hold the sources of two
builds."""
FILE_BYTES_MAX = 4 * 1024 * 1024
"""A larger data file is not even tried."""
IMPORT = re.compile(r"^\s*(?:lazy\s+)?(?:import|from)\s+(\w+)", re.MULTILINE)
"""Finds the top-level name of each imported module, so that the versions of libraries can be
recorded."""
SCHEDULES = re.compile(r"\.\s*schedule\b")
"""Matches code that may call `context.schedule`. Its archive then records the time zone rules of
schedules."""
USES_ZONES = re.compile(r"\b(?:zoneinfo|ZoneInfo|django|pendulum|Hours)\b")
"""Matches code that may use `ZoneInfo`. Its archive then holds the time zone files."""
SHOWS_PATHS = re.compile(
    r"\b(?:format_(?:exc|exception|tb|stack)|extract_(?:tb|stack)|print_(?:exc|exception|tb|stack)"
    r"\(.*file=|TracebackException|co_filename|getframeinfo|inspect\.stack)\b"
)
"""Matches code that may turn a traceback into text. Its archive then records the paths of its
files, so that a replay gives the same text."""


@frozen
class DecimalContext:
    """The settings of a context of `decimal`. The defaults are the settings with which Python
    starts."""

    prec: int = 28
    rounding: str = decimal.ROUND_HALF_EVEN
    exponents: tuple[int, int] = (-999_999, 999_999)
    capitals: int = 1
    clamp: int = 0
    traps: tuple[str, ...] = ("DivisionByZero", "InvalidOperation", "Overflow")

    @classmethod
    def current(cls) -> DecimalContext:
        """The settings of this thread."""
        now = decimal.getcontext()
        traps = tuple(sorted(trap.__name__ for trap, is_set in now.traps.items() if is_set))
        return cls(now.prec, now.rounding, (now.Emin, now.Emax), now.capitals, now.clamp, traps)

    def make(self) -> decimal.Context:
        """A context with these settings."""
        traps = [getattr(decimal, name) for name in self.traps]
        low, high = self.exponents
        return decimal.Context(
            self.prec, self.rounding, low, high, self.capitals, self.clamp, [], traps
        )


@frozen
class Extras(Environment):
    """What a build had besides its sources when it first ran."""

    files: dict[str, bytes] = field(factory=dict[str, bytes])
    """The build's data files (data_files.py)."""
    decimal: DecimalContext | None = None
    """The `decimal` context after the app's import; None if the release that packed the sources did
    not record it."""
    paths: dict[str, str] = field(factory=dict[str, str])
    """The file of each module, if the code may show that in a traceback."""
    written_for: int = 15
    """The newest cluster version of the leftfold that checked and packed the sources. Releases up to
    0.10.0 did not record it."""
    constants: dict[str, bool] = field(factory=dict[str, bool])
    """Whether each attribute of an actor that looks like a constant is one, by its full name."""

    @property
    def files_hash(self) -> str:
        """A hash of the data files; empty if there are none."""
        files = msgspec.msgpack.encode(self.files, order="sorted")
        return blake2b(files, digest_size=6).hexdigest() if self.files else ""


@frozen
class Module:
    """One module of an application."""

    text: str
    is_package: bool


@frozen
class SourceArchive:
    """The modules of an application by name, and `module:attribute` of its App."""

    app: str
    modules: dict[str, Module] = field(factory=dict[str, Module])
    settings: dict[str, str] = field(factory=dict[str, str])
    extras: Extras = field(factory=Extras)
    local_files: DataFiles = field(factory=lambda: DataFiles({}, {}), eq=False)
    """Where the files of the app are on this machine. This is not packed."""

    @classmethod
    def of(
        cls, app: App, name: str, directory: Path = Path("."), code: Code | None = None
    ) -> SourceArchive:
        """The modules of an App that was loaded by this name. `code` has them, if they have been
        hashed already. Raises OperatorError if one has no source."""
        code = code or Code()
        try:
            if not code.sources:
                code_hash(app, name.partition(":")[0], code)
        except OperatorError as error:
            # The remedy after the colon, an explicit build, would not provide sources either.
            raise OperatorError(str(error).partition(": ")[0]) from None
        files = {source.name: source.file for source in code.sources}
        # The apps that come with leftfold are hashed only by a version number, so `code` lacks
        # their modules. They are kept all the same, since a later leftfold may change them.
        for shipped in SHIPPED:
            for module_name, module in list(sys.modules.items()):
                if f"{module_name}.".startswith(f"{shipped}.") and module.__file__:
                    files[module_name] = Path(module.__file__)
        modules = {
            module_name: Module(_text(file), file.name == "__init__.py")
            for module_name, file in files.items()
        }
        app_import = import_of(app)  # It tells which packages and files the app's import has used.
        named_in_imports = {
            top for source in code.sources for top in IMPORT.findall(modules[source.name].text)
        }
        text = "\n".join(modules[source.name].text for source in code.sources)
        paths = {source.name: str(source.file) for source in code.sources}
        extras = Extras(
            libraries=versions_of(named_in_imports | app_import.packages),
            recursion_limit=app.recursion_limit,
            zones=installed_rules() if SCHEDULES.search(text) else {},
            zone_files=packed_installed_zones() if USES_ZONES.search(text) else b"",
            decimal=DecimalContext.current(),
            paths=paths if SHOWS_PATHS.search(text) else {},
            written_for=NEWEST,
            constants=constant_findings(actor.cls for actor in app.actor_types.values()),
        )
        local_files = find_data_files(code.sources, directory, app_import.files)
        return cls(name, modules, dict(settings_of(app).values), extras, local_files)

    def with_files(self, bytes_max: int) -> tuple[SourceArchive, list[str]]:
        """Return this archive with as many of its data files as fit, and the names of the others.
        Raise OperatorError if there are data files, and the sources alone are too large."""
        if not self.local_files.wanted:
            return self, []
        room = bytes_max - len(self.pack(bytes_max))
        files: dict[str, bytes] = {}
        omitted: list[str] = []
        for name, path in self.local_files.wanted.items():
            try:
                content = path.read_bytes() if path.stat().st_size <= FILE_BYTES_MAX else None
            except OSError:
                content = None
            if content is None:
                omitted.append(name)
                continue
            # The size allows for the name twice, since an `__init__.py` may be added below, and for
            # the overhead of the encoding.
            size = 2 * len(name) + 64 + len(zlib.compress(content))
            if size > room:
                omitted.append(name)
                continue
            room -= size
            files[name] = content
            # importlib.resources imports the package that holds the file, so give that package an
            # empty `__init__.py`.
            if "/" in name and path.with_name("__init__.py").is_file():
                folder = name.rpartition("/")[0]
                files[f"{folder}/__init__.py"] = b""
        return evolve(self, extras=evolve(self.extras, files=files)), omitted

    def with_first_parts(self) -> SourceArchive:
        """Return this archive with the first release's modules for each bundled app that has
        changed since. first_parts.json.xz has those modules."""
        with lzma.open(Path(__file__).parent / "first_release/first_parts.json.xz") as file:
            first = {name: Module(*module) for name, module in json.load(file).items()}
        packages = tuple(f"{name}." for name, module in first.items() if module.is_package)
        kept = {
            name: module
            for name, module in self.modules.items()
            if not f"{name}.".startswith(packages)
        }
        return SourceArchive(self.app, kept | first, self.settings)

    def pack(self, bytes_max: int = BYTES_MAX) -> bytes:
        """The archive as bytes. Raises OperatorError if it is too large."""
        modules = {name: [module.text, module.is_package] for name, module in self.modules.items()}
        parts: list[object] = [self.app, modules]
        # Releases of leftfold from before settings read exactly two parts.
        if self.settings:
            parts.append(self.settings)
        packed = zlib.compress(json.dumps(parts, sort_keys=True).encode(), 9)
        if self.extras != Extras():
            packed += zlib.compress(msgspec.msgpack.encode(self.extras, order="sorted"), 9)
        if len(packed) > bytes_max:
            raise OperatorError(
                f"the app's {len(modules)} modules take {len(packed)} bytes when packed, and "
                f"{bytes_max} can be kept"
            )
        return packed

    @classmethod
    @lru_cache(2)  # The entry that activates a build asks several times, while clients wait.
    def unpack(cls, packed: bytes) -> SourceArchive:
        """Read what `pack` has written. 0.12.0 packed pydantic too, which is left out here."""
        first_stream = zlib.decompressobj()
        app, modules, *settings = json.loads(first_stream.decompress(packed))
        extras = Extras()
        if first_stream.unused_data:
            extras = msgspec.msgpack.decode(zlib.decompress(first_stream.unused_data), type=Extras)
        modules = {name: Module(*module) for name, module in modules.items()}
        archive = cls(app, modules, settings[0] if settings else {}, extras)
        return archive.without(PYDANTIC | PYDANTIC_HELPERS) if "pydantic" in modules else archive

    def without(self, packages: Collection[str]) -> SourceArchive:
        """Return this archive without these top-level packages, so that the installed ones are used."""

        def remaining[T](by_name: dict[str, T], separator: str) -> dict[str, T]:
            names = (name for name in by_name if name.partition(separator)[0] not in packages)
            return {name: by_name[name] for name in names}

        files = remaining(self.extras.files, "/")
        paths = remaining(self.extras.paths, ".")
        extras = evolve(self.extras, files=files, paths=paths)
        return evolve(self, modules=remaining(self.modules, "."), extras=extras)

    @property
    def stored_libraries(self) -> set[str]:
        """The installed packages, other than the App's, whose sources are in this archive."""
        packages = {*map(package_of, self.modules)} - {package_of(self.app.partition(":")[0])}
        return {name for name in packages if is_recorded(name, self.extras.libraries)}

    @property
    def tracebacks(self) -> dict[str, str]:
        """The text that a traceback shows for each file; empty if the code reads no tracebacks. It
        is not part of the build's name, yet may reach a reply."""
        return {path: self.modules[name].text for name, path in self.extras.paths.items()}

    @property
    def data_packages(self) -> set[str]:
        """The packages that hold data files."""
        init_files = (name for name in self.extras.files if name.endswith("/__init__.py"))
        return {name.rpartition("/")[0].replace("/", ".") for name in init_files}

    @property
    def packages(self) -> set[str]:
        """The packages that hold the modules, whether or not they have a source of their own."""
        names = self.data_packages
        for name in (*self.modules, *names):
            parts = name.split(".")
            names |= {".".join(parts[:end]) for end in range(1, len(parts))}
        return names


def preload_schedules() -> None:
    """Load the time zones and modules that a build with schedules needs, for later forks to share."""
    installed_rules()
    schedule_versions()


def _text(file: Path) -> str:
    """A source as text, read in the encoding that it declares."""
    with tokenize.open(file) as opened:
        return opened.read()
