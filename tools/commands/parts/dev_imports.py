"""Which of a project's files a module imports, so that a save restarts only what uses the file.

It reads the import statements, including those in functions, and runs nothing.
"""

import ast
from collections.abc import Iterable, Iterator
from pathlib import Path


def imported_files(root: Path, modules: Iterable[str]) -> set[Path]:
    """The files under `root` that these modules have, or import directly or through others."""
    files: set[Path] = set()
    names = list(modules)
    while names:
        for file in _files_of(root, names.pop()):
            if file not in files:
                files.add(file)
                names += _imports_in(file, file.parent.relative_to(root).parts)
    return files


def _files_of(root: Path, module: str) -> Iterator[Path]:
    """The module's file, and those of its packages."""
    path = root
    for part in filter(None, module.split(".")):
        path /= part
        yield from filter(Path.is_file, (path / "__init__.py", path.with_suffix(".py")))


def _imports_in(file: Path, package: tuple[str, ...]) -> Iterator[str]:
    """Yield the modules that a file imports, and the names in `from module import name`, which may
    be modules too."""
    try:
        tree = ast.parse(file.read_bytes())
    except OSError, SyntaxError, ValueError:  # Whatever imports the file reports that.
        return
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            base = package[: len(package) + 1 - node.level] if node.level else ()
            yield from (".".join([*base, node.module or "", alias.name]) for alias in node.names)
