"""Computes the name that releases up to c87f290 give to the build of an app:

    3f0c6d1e92ab47c8 leftfold-0.1.0 python-3.11

Logs and replicas of these releases know no other name. It changes with every byte of the app's
sources. It is used only to recognize what such a release wrote or sends. So these rules never
change, though code_hash.py has better ones. The hash covers

- the sources of the modules that define the app's actors and messages, and of the app's own module
  if it is given;
- all modules that these import from their own directory, at any depth, including `import` within
  functions. All Python files of a package are hashed, imported or not; for an installed module
  (in site-packages), only its own package is;
- the app's schema, which tells which classes the app consists of.

Each source is hashed with its dotted name, as it is on disk. If the app has actors from
leftfold.actors, the sources of that package are hashed as they were in c87f290; first_actors.json.xz has
them by name.
"""

import json
import lzma
import platform
import re
import sys
from collections.abc import Iterator
from hashlib import blake2b
from pathlib import Path
from types import ModuleType

from attrs import define, field

from ....actors.app import App
from ...errors import OperatorError
from ..library_bases import PYDANTIC

DIGEST_BYTES = 8
SOURCES_MAX = 5_000
OWN = __name__.partition(".")[0]
INSTALLED = frozenset(("site-packages", "dist-packages"))

# This also finds the words in comments and strings, which does no harm: no such module is found in
# the directory.
IMPORT = re.compile(
    rb"\bfrom\s+(\.*)\s*([\w.]*)\s+import\s*(?:\(([\w\s,]*)|([\w \t,]*))"
    rb"|\bimport\s+([\w.]+(?:\s+as\s+\w+)?(?:\s*,\s*[\w.]+(?:\s+as\s+\w+)?)*)"
)
BETWEEN = re.compile(rb"#[^\n]*|\\\n")
LIST = re.compile(rb"[\w.]+")


def first_name(app: App, module: str | None = None, schema: bytes | None = None) -> str:
    """The name that such a release would give to the app's build on this version of Python.
    `module` is the module of the `App` object. `schema` is the app's schema in that release, if the
    bundled apps that it uses have changed since."""
    sources = Sources()
    for name in sorted(_modules_of(app) | ({module} if module else set[str]())):
        sources.add_module(name)
    digest = blake2b(schema or app.schema_json(), digest_size=DIGEST_BYTES)
    contents = {name: path.read_bytes() for name, path in sources.files.items() if not _own(name)}
    if len(contents) < len(sources.files):
        with lzma.open(Path(__file__).with_name("first_actors.json.xz")) as actors:
            texts: dict[str, str] = json.load(actors)
        contents |= {name: text.encode() for name, text in texts.items()}
    for name, source in sorted(contents.items()):
        digest.update(b"%d %s %d " % (len(name), name.encode(), len(source)))
        digest.update(source)
    python = ".".join(platform.python_version_tuple()[:2])
    return f"{digest.hexdigest()} leftfold-0.1.0 python-{python}"


def _own(name: str) -> bool:
    return name.partition(".")[0] == OWN


def _modules_of(app: App) -> set[str]:
    """The modules that define the app's classes, and the bases that they inherit methods from."""
    classes = [actor.cls for actor in app.actor_types.values()] + list(app.messages.values())
    bases = {base.__module__ for cls in classes for base in cls.__mro__}
    return {cls.__module__ for cls in classes} | {
        name
        for name in bases
        if name.partition(".")[0] not in (OWN, *PYDANTIC, *sys.stdlib_module_names)
    }


@define(eq=False)
class Sources:
    """The Python files that an app consists of, by dotted name."""

    files: dict[str, Path] = field(factory=dict[str, Path])
    _searched: set[tuple[Path, str]] = field(factory=set[tuple[Path, str]])

    def add_module(self, name: str) -> None:
        """Add a module that was imported, and what it imports."""
        module = sys.modules[name]
        file = _file_of(module)
        if name == "__main__":
            name = file.stem
        root = _root_of(name, file)
        packages = _packages_above(name)
        if packages:
            self._add_package(packages[0], _file_of(sys.modules[packages[0]]).parent, root)
        else:
            self._add(name, file, root)

    def _add_package(self, name: str, directory: Path, root: Path | None) -> None:
        if _own(name):  # Its files are not read, and listing them would slow every start.
            self.files[name] = directory
            return
        for path in sorted(directory.rglob("*.py")):
            parts = path.relative_to(directory).with_suffix("").parts
            self._add(".".join((name, *parts)), path, root)

    def _add(self, name: str, path: Path, root: Path | None) -> None:
        if name in self.files:
            return
        if len(self.files) == SOURCES_MAX:
            raise OperatorError(
                f"The app's code has more than {SOURCES_MAX} files, {path} among them: move the app to a "
                'directory of its own, or give it a build, App(build="...").'
            )
        self.files[name] = path
        if root is not None and not _own(name):
            for imported in imports(name, path.read_bytes()):
                self._search(root, imported)

    def _search(self, root: Path, name: str) -> None:
        """Add the module or package to which an import refers, if it is in the directory."""
        if (root, name) in self._searched:
            return
        self._searched.add((root, name))
        path, known = root, ""
        for part in name.split("."):
            path, known = path / part, f"{known}.{part}".lstrip(".")
            if (path / "__init__.py").is_file():
                self._add_package(known, path, root)
                return
            if path.with_suffix(".py").is_file():
                self._add(known, path.with_suffix(".py"), root)
                return
            if not path.is_dir():
                return


def _file_of(module: ModuleType) -> Path:
    file = Path(module.__file__ or "")
    if file.suffix != ".py" or not file.is_file():
        raise OperatorError(
            f"Module {module.__name__} has no source to compute its build from: give the app a build, "
            'App(build="..."), and another one whenever its code changes.'
        )
    return file


def _packages_above(name: str) -> list[str]:
    """The packages with an __init__.py that contain a module, outermost first; also the module
    itself, if it is a package."""
    parts = name.split(".")
    above = [".".join(parts[: end + 1]) for end in range(len(parts))]
    return [
        package
        for package in above
        if hasattr(sys.modules.get(package), "__path__")
        and getattr(sys.modules[package], "__file__", None)
    ]


def _root_of(name: str, file: Path) -> Path | None:
    """The directory from which the module is imported; None if the modules there do not belong to
    the app."""
    at = Path(*name.split("."))
    relative = at / "__init__.py" if file.name == "__init__.py" else at.with_suffix(".py")
    depth = len(relative.parts)
    if file.parts[-depth:] != relative.parts or not INSTALLED.isdisjoint(file.parts):
        return None
    return file.parents[depth - 1]


def imports(name: str, source: bytes) -> Iterator[str]:
    """The names of the modules that a source may import. For `from a import b`, these are `a` and
    `a.b`."""
    package = name.removesuffix(".__init__").split(".")
    if not name.endswith(".__init__"):
        del package[-1]
    for dots, origin, enclosed, open_, plain in IMPORT.findall(BETWEEN.sub(b" ", source)):
        if plain:
            yield from (word.decode() for word in LIST.findall(plain))
            continue
        base = package[: len(package) - len(dots) + 1] if dots else []
        whole = ".".join((*base, *filter(None, (origin.decode(),))))
        if whole:
            yield whole
        prefix = f"{whole}." if whole else ""
        yield from (f"{prefix}{word.decode()}" for word in LIST.findall(enclosed + open_))
