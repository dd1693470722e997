"""Computes a hash of an app's code, which changes exactly when the statements of the code change.

The hash covers the classes that the app lists (its schema), and the statements of each module that
the app uses. These are the modules that define its classes, its own module, and all modules that
they import from the same directory, at any depth, including `import` within functions and modules
that were imported by computed names while the app was loaded. The packages in `App(packages=...)`
count as part of that directory.

The hash does not depend on comments, docstrings, formatting, file names and locations, the order of
adjacent imports, leftfold's own code, or the version of Python. A module is identified by its position
among the imports, and not by its name: the one that is needed first is number 1.

The hash does not cover libraries outside of the app's directory, compiled modules, files that the
code reads, and modules that it imports by computed names later. If these matter, give the App a
build of its own, `App(build="2026-11-23.4")`. There is one exception among libraries: if the app
calls `context.schedule`, the versions of the libraries behind that are hashed.

For an installed app (in site-packages), only its own package is hashed. The package of an installed
base class is hashed too, if that class has fields or handlers (see `libraries_among`). The
*bundled* apps, which come with leftfold, are represented by their version numbers in SHIPPED, so
that their code can be rewritten.

`code_hash` gives a `Code` object the modules to start from. `Code.words` then parses one module
after another, and yields its syntax tree as *words*, the strings that are hashed. Each import that
leads to another module of the app adds that module to the end of the list. An `ImportRoot` decides
whether a module is the app's.
"""

import ast
import sys
import warnings
from collections.abc import Collection, Iterator
from contextlib import suppress
from functools import partial
from hashlib import blake2b
from importlib import import_module
from importlib.util import find_spec
from operator import itemgetter
from pathlib import Path
from types import ModuleType
from typing import Any
lazy from importlib.metadata import PackageNotFoundError, version

from attrs import define, field, frozen

from ...actors.app import App
from ...actors.checks.notices.app_warnings import Place
from ...actors.clock import schedules
from ...actors.plain.defining_packages import defining_packages
from ...actors.protocol.syntax import significant, words
from ..errors import OperatorError
from .library_bases import (
    INSTALLED,
    PYDANTIC,
    PYDANTIC_HELPERS,
    is_installed_package,
    package_of,
)

DIGEST_BYTES = 8
SOURCES_MAX = 5_000
"""The most modules that an app may have."""
OWN = __name__.partition(".")[0]
"""The name of leftfold's own top-level package."""
SHIPPED = {
    f"{OWN}.actors.{app}": number
    for app, number in (
        ("ledger", 1),
        ("tickets", 1),
        ("exchange", 1),
        ("cache", 7),
        ("webhook", 1),
        ("fix", 3),
        ("fx", 3),
    )
} | {f"{OWN}.fix": 3}
"""The apps that come with leftfold. The number must be raised when an app's answers or state
change, even by a byte; 1 means as in the first release. When an app of that release first changes,
its original modules go into first_parts.json.xz: see first_release/rebuild.py."""
LIBRARIES = {f"{OWN}.actors.cache": "lupa"}
"""Libraries that affect these apps' answers. Their presence and versions are hashed too."""
EXAMPLES = f"{OWN}.actors.examples."
"""The prefix of the aliases that the example apps' modules have."""


def code_hash(app: App, module: str | None = None, code: Code | None = None) -> str:
    """The hash of an app's code. `module` is the module of the `App` object, if it is hashed too.
    Afterwards `code` holds the modules that were hashed."""
    code = code or Code()
    digest = blake2b(app.schema_json(), digest_size=DIGEST_BYTES)
    # The App's own module, if given, and then the modules of its classes, each once and in order.
    app_module = [real_name(module)] if module else []
    names = dict.fromkeys([*app_module, *_modules_of(app)])
    libraries = libraries_among(names, app, module)
    for name in names:
        shipped = _shipped(name)
        if shipped:
            digest.update(f"{_shipped_version(shipped)}\n".encode())
        elif package_of(name) not in libraries:
            code.add_loaded(sys.modules[name])
    for package in app.packages:
        code.add_package(package)
    for word in code.words():
        digest.update(word.encode() + b"\n")
    if code.has_schedules:
        digest.update(schedule_versions().encode())
    return digest.hexdigest()


def schedule_versions() -> str:
    """The versions of the libraries behind `context.schedule`. It also loads them, since `pip` may
    replace their files before a handler first needs them."""
    for name in schedules.LIBRARIES:
        import_module(name)
    return " ".join(map(version, schedules.LIBRARIES))


def _modules_of(app: App) -> Iterator[str]:
    """The modules that define the app's classes and the bases that they inherit methods from, in
    the order of the ids."""
    for cls in classes_of(app):
        for base in cls.__mro__:
            top = base.__module__.partition(".")[0]
            if base is cls or top not in (OWN, *sys.stdlib_module_names):
                yield base.__module__


def classes_of(app: App) -> list[type]:
    """List the app's actors and then its messages, in the order of their ids."""
    actors = (actor.cls for _, actor in sorted(app.actor_types.items()))
    return [*actors, *(message for _, message in sorted(app.messages.items()))]


def libraries_among(names: Collection[str], app: App, module: str | None) -> set[str]:
    """Find the top-level packages of these modules that are libraries, and so are not hashed.

    A library gives the app neither fields nor handlers, is installed, and does not lie in one of
    the app's directories. pydantic always counts as a library.
    """
    own = defining_packages(classes_of(app)) | {*app.packages, package_of(module or "")}
    files = {name: getattr(sys.modules.get(name), "__file__", None) or "" for name in names}
    own_roots = {
        _root_of(name, Path(file))
        for name, file in files.items()
        if file and package_of(name) in own
    }
    libraries = set[str](PYDANTIC)
    for package in {*map(package_of, names)} - own:
        is_beside_app = any(root.find(package) for root in own_roots)
        if not is_beside_app and is_installed_library(package):
            libraries.add(package)
    return libraries


def is_installed_library(package: str) -> bool:
    """Tell whether this top-level package would be imported from files that pip has installed."""
    return any(is_installed_package(root.directory) for root in roots_of(package))


def real_name(module: str) -> str:
    """The name of the module that an alias stands for; any other name as it is."""
    is_alias = module.startswith(EXAMPLES)
    return f"{OWN}.actors.{module.removeprefix(EXAMPLES)}" if is_alias else module


def _shipped(name: str) -> str | None:
    """The app of SHIPPED that a module belongs to."""
    return next((app for app in SHIPPED if f"{real_name(name)}.".startswith(f"{app}.")), None)


def _shipped_version(shipped: str) -> str:
    """The value that is hashed instead of a bundled app's code."""
    library = LIBRARIES.get(shipped)
    release = ""
    if library is not None:
        with suppress(PackageNotFoundError):
            release = f" {library} {version(library)}"
    return f"{shipped} {SHIPPED[shipped]}{release}"


def fix_numbers(app: App) -> str:
    """Return the suffix that follows `App(build=...)` in the name of a build with FIX sessions.

    It holds the version numbers of leftfold's FIX actors. The app's author does not know when those
    change, and under an unchanged name the new ones would replay the old entries. For example,
    the suffix is `-fix3-fx3` for an app that uses both `fix` and `fx` at number 3.
    """
    used = {_shipped(name) for name in _modules_of(app)}
    suffix = ""
    for short_name in ("fix", "fx"):
        bundled = f"{OWN}.actors.{short_name}"
        if bundled in used:
            suffix += f"-{short_name}{SHIPPED[bundled]}"
    return suffix


def matches_first_release(app: App) -> bool:
    """Whether the parts that an app takes from leftfold's apps answer as in the first release."""
    return all(SHIPPED.get(_shipped(name) or "", 1) == 1 for name in _modules_of(app))


# Finding modules


@frozen
class ImportRoot:
    """A directory that is searched for an app's modules."""

    directory: Path
    package: str = ""
    """The package's name, if the directory is a package. Only that package then belongs to the
    app."""

    def find(self, name: str) -> Path | None:
        """Return the file of a module if it is in this directory, or else None. pydantic and its
        helpers are never found, since no build may contain them (library_bases.py)."""
        if self.package and not f"{name}.".startswith(f"{self.package}."):
            return None
        if package_of(name) in PYDANTIC:
            return None
        if package_of(name) in PYDANTIC_HELPERS and (self.directory / "pydantic").is_dir():
            return None
        path = self.directory.joinpath(*name[len(self.package) :].split("."))
        for file in (path / "__init__.py", path.parent / f"{path.name}.py"):
            if file.is_file():
                return file
        return None


def _root_of(name: str, file: Path) -> ImportRoot:
    """Return the directory in which to look for the app's other modules, given one of them. That is
    the directory from which the module was imported. If the module is installed, or its path does
    not match its name, it is only the directory of its top-level package."""
    module = file.parent if file.name == "__init__.py" else file.with_suffix("")
    parts = name.split(".")
    # For `shop.orders` in /srv/shop/orders.py, `module` is /srv/shop/orders. The module was
    # imported from /srv, and its top-level package is /srv/shop.
    depth = len(parts) - 1
    path_matches_name = module.parts[-len(parts) :] == tuple(parts)
    if path_matches_name and INSTALLED.isdisjoint(file.parts):
        return ImportRoot(module.parents[depth])
    top_package = module if depth == 0 else module.parents[depth - 1]
    return ImportRoot(top_package, parts[0])


def roots_of(package: str) -> list[ImportRoot]:
    """Find the sources of a top-level package or module, without importing it."""
    try:
        spec = find_spec(package)
    except ImportError, ValueError:
        return []
    if spec is None:
        return []
    if spec.submodule_search_locations is not None:
        return [ImportRoot(Path(folder), package) for folder in spec.submodule_search_locations]
    file = Path(spec.origin or "")
    return [ImportRoot(file.with_suffix(""), package)] if file.suffix == ".py" else []


@frozen
class AppModule:
    """A module of the app."""

    name: str
    file: Path
    root: ImportRoot

    @property
    def package(self) -> list[str]:
        """The package to which `from . import` refers in this module."""
        parts = self.name.split(".")
        return parts if self.file.name == "__init__.py" else parts[:-1]

    def sibling(self, name: str) -> AppModule | None:
        """The module that this one imports by that name, if it belongs to the app."""
        if name.partition(".")[0] in ("", OWN):
            return None
        file = self.root.find(name)
        return None if file is None else AppModule(name, file, self.root)


# Reading modules


@define(eq=False)
class Code:
    """The modules of an app, each with its number."""

    sources: list[AppModule] = field(factory=list[AppModule], init=False)
    has_schedules: bool = field(default=False, init=False)
    """Whether `words` has found `context.schedule`."""
    other_imports: dict[str, Place] = field(factory=dict[str, Place], init=False)
    """The first line of each import that `words` has not followed, by its top-level name."""
    _declared: list[ImportRoot] = field(factory=list[ImportRoot], init=False)
    """The directories of the packages in `App(packages=...)`."""
    _numbers: dict[Path, int] = field(factory=dict[Path, int], init=False)
    """The number of each module by its file, which is its position in `sources`, counted from 1."""

    def add_loaded(self, module: ModuleType) -> None:
        """Add a module that was imported."""
        file = Path(module.__file__ or "")
        if file.suffix != ".py" or not file.is_file():
            raise OperatorError(
                f"Module {module.__name__} has no source to compute its build from: name the "
                'build with App(build="..."), and change that name whenever the code changes.'
            )
        name = file.stem if module.__name__ == "__main__" else module.__name__
        self._number(AppModule(name, file, _root_of(name, file)))

    def add_package(self, name: str) -> None:
        """Follow the imports of this package too."""
        for root in roots_of(name):
            self._declared.append(root)
            if file := root.find(name):
                self._number(AppModule(name, file, root))

    def _find(self, source: AppModule, name: str) -> AppModule | None:
        """The module that `source` imports by that name, if it belongs to the app."""
        for root in self._declared:
            if file := root.find(name):
                return AppModule(name, file, root)
        return source.sibling(name)

    def words(self) -> Iterator[str]:
        """Yield the statements of all modules as words, one module after another.

        `sources` grows meanwhile, since reading a module adds the modules that it imports.
        """
        done = 0
        while done < len(self.sources):
            source = self.sources[done]
            done += 1
            yield f"module {done}"
            self._add_packages(source)
            yield from self._words(source, statements_in(source.file))
            if done == len(self.sources):
                self._add_computed()

    def _number(self, source: AppModule) -> int:
        """The number of a module; a new module gets the next number."""
        number = self._numbers.setdefault(source.file, len(self.sources) + 1)
        if number > SOURCES_MAX:
            raise OperatorError(
                f"The app's code has more than {SOURCES_MAX} files, {source.file} among them: move the app to a "
                'directory of its own, or give it a build, App(build="...").'
            )
        if number > len(self.sources):
            self.sources.append(source)
        return number

    def _add_packages(self, source: AppModule) -> None:
        """Add the packages that Python runs before the module, except those without statements."""
        parts = source.name.split(".")
        for end in range(1, len(parts)):
            package = source.sibling(".".join(parts[:end]))
            if package is not None and statements_in(package.file):
                self._number(package)

    def _add_computed(self) -> None:
        """Add modules that were imported from the app's directories though no source names them,
        except those without statements."""
        roots = dict.fromkeys(source.root for source in self.sources)
        for name, module in sorted(sys.modules.items()):
            path = getattr(module, "__file__", None)
            if path is None or name == "__main__" or name.partition(".")[0] == OWN:
                continue
            # Most modules are elsewhere, and comparing the names shows that without a look at the
            # disk.
            for root in roots:
                if root.directory.name not in path:
                    continue
                file = Path(path)
                if file not in self._numbers and root.find(name) == file and statements_in(file):
                    self._number(AppModule(name, file, root))

    def _words(self, source: AppModule, statements: list[ast.stmt]) -> Iterator[str]:
        return words(statements, imported=partial(self._imported, source), visit=self._visit)

    def _visit(self, node: ast.AST) -> None:
        self.has_schedules |= _is_schedule(node)

    def _imported(self, source: AppModule, run: Iterator[Any]) -> Iterator[str]:
        """Yield a word for each name that a run of adjacent imports binds, with what the name
        refers to. The names are sorted, so that the order of the imports does not change the
        hash."""
        bound: list[tuple[str, str, str, int]] = []  # name, module, member of the module, line
        for statement in run:
            origin = ""
            if isinstance(statement, ast.ImportFrom):
                # `level` counts the dots of a relative import. One dot is the module's own package.
                depth = len(source.package) - statement.level + 1
                origin_parts: list[str] = source.package[:depth] if statement.level else []
                if statement.module:
                    origin_parts.append(statement.module)
                origin = ".".join(origin_parts)
            for alias in statement.names:
                name = alias.asname or alias.name
                module, member = (origin, alias.name) if origin else (alias.name, "")
                bound.append((name, module, member, statement.lineno))
        for name, origin, member, line in sorted(bound, key=itemgetter(0)):
            yield f"{name} = {self._target(source, origin, member, line)}"

    def _target(self, source: AppModule, origin: str, name: str, line: int) -> str:
        """Describe what an import refers to: `name` in the module `origin`, or the whole module if
        `name` is empty. A module of the app is described by its number, which adds it to `sources`
        if it is new."""
        # In `from shop import orders`, the name may itself be a module.
        module = self._find(source, f"{origin}.{name}") if name else None
        if module is not None:
            return f"module {self._number(module)}"
        module = self._find(source, origin)
        if module is not None:
            origin = f"module {self._number(module)}"
        elif origin.partition(".")[0] == OWN:
            shipped = _shipped(f"{origin}.{name}")
            origin = _shipped_version(shipped) if shipped else OWN
        else:
            self.other_imports.setdefault(origin.partition(".")[0], Place(str(source.file), line))
        return f"{origin}.{name}" if name else origin


def _is_schedule(node: ast.AST) -> bool:
    """Return whether the node is `context.schedule` or `ctx.schedule`, perhaps as an attribute of
    something else."""
    if not isinstance(node, ast.Attribute) or node.attr != "schedule":
        return False
    owner_name = getattr(node.value, "id", getattr(node.value, "attr", ""))
    return owner_name in ("context", "ctx")


def statements_in(file: Path) -> list[ast.stmt]:
    """The statements of a source file; its whole text if this version of Python cannot parse it."""
    source = file.read_bytes()
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            parsed = ast.parse(source)
            return significant(parsed.body, parsed)
    except SyntaxError, ValueError, RecursionError, MemoryError:
        return [ast.Expr(ast.Constant(source))]
