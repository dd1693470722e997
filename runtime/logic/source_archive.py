"""The sources of a build, as the log and the snapshots keep them: the text of every module that
counts for the build's name (code_hash.py), where the App is, and its settings.

A replica that was started with other code folds the entries of that build with them
(build_loader.py). Libraries, compiled modules and data files are not kept.
"""

import json
import lzma
import sys
import tokenize
import zlib
from pathlib import Path

from attrs import field, frozen

from ...actors.app import App
from ..errors import OperatorError
from .code_hash import SHIPPED, Code, code_hash
from .load_app import settings_of

BYTES_MAX = 192 * 1024
"""The most that the packed sources may take, since they are in the body of one entry."""
NAMES_BYTES = 4 * 1024
"""What the rest of that body may take."""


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

    @classmethod
    def of(cls, app: App, name: str) -> "SourceArchive":
        """The modules of an App that was loaded by this name. Raises OperatorError if one has no
        source."""
        code = Code()
        try:
            code_hash(app, name.partition(":")[0], code)
        except OperatorError as error:
            # Behind the colon it advises to give the app a build, which has no sources either.
            raise OperatorError(str(error).partition(": ")[0]) from None
        files = {source.name: source.file for source in code.sources}
        for shipped in SHIPPED:
            for imported, module in list(sys.modules.items()):
                if f"{imported}.".startswith(f"{shipped}.") and module.__file__:
                    files[imported] = Path(module.__file__)
        modules = {
            known: Module(_text(file), file.name == "__init__.py") for known, file in files.items()
        }
        return cls(name, modules, dict(settings_of(app).values))

    def with_first_parts(self) -> "SourceArchive":
        """The same application with leftfold's apps as they answered in c87f290, where they are others
        since. first_parts.json.xz has their modules."""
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
        # Releases without settings read exactly two parts.
        parts = [self.app, modules, *([self.settings] if self.settings else [])]
        packed = zlib.compress(json.dumps(parts, sort_keys=True).encode(), 9)
        if len(packed) > bytes_max:
            raise OperatorError(
                f"the app's {len(modules)} modules take {len(packed)} bytes when packed, and "
                f"{bytes_max} can be kept"
            )
        return packed

    @classmethod
    def unpack(cls, packed: bytes) -> "SourceArchive":
        """Read what `pack` has written."""
        app, modules, *settings = json.loads(zlib.decompress(packed))
        return cls(app, {name: Module(*module) for name, module in modules.items()}, *settings)

    @property
    def packages(self) -> set[str]:
        """The packages that hold the modules, whether or not they have a source of their own."""
        found: set[str] = set()
        for name in self.modules:
            parts = name.split(".")
            found |= {".".join(parts[:end]) for end in range(1, len(parts))}
        return found


def _text(file: Path) -> str:
    """A source as text, read in the encoding that it declares."""
    with tokenize.open(file) as opened:
        return opened.read()
