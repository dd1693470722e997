"""Imports another release of an app beside the current one, for tests."""

import importlib
import pkgutil
import sys
from os import PathLike
from pathlib import Path
from types import ModuleType

from ...actors.app import App
from ...actors.checks.notices.refusals import all_at_once
from .code_hash import ImportRoot
from .load_app import resolve_annotations
from .source_finder import without_bytecode


def import_release(module: str, /, *directories: str | PathLike[str]) -> ModuleType:
    """Import a module from the folders of another release, such as a checkout of the last tag.

    The module's own imports search those folders first, too. An `import` inside a handler still
    loads your current code.

    ```python
    from leftfold.testing import import_release

    def test_the_release():
        before = import_release("bank", "released/src")
        Folded(before.app).upgrade(app)
    ```
    """
    folders = [str(Path(directory).absolute()) for directory in directories]
    if not any(ImportRoot(Path(folder)).find(module) for folder in folders):
        raise ModuleNotFoundError(
            f"there is no module {module} in {folders}: give the folder that holds that release",
            name=module,
        )
    importlib.invalidate_caches()
    packages = {module.partition(".")[0], *(each.name for each in pkgutil.iter_modules(folders))}
    current = {name: sys.modules.pop(name) for name in _imported_from(packages)}
    path, sys.path = sys.path, [*folders, *sys.path]
    try:
        with without_bytecode(module), all_at_once(with_lines=True):
            imported = importlib.import_module(module)
        for value in list(vars(imported).values()):
            if isinstance(value, App):
                resolve_annotations(value, _imported_from(packages))
        return imported
    finally:
        sys.path = path
        for name in _imported_from(packages):
            del sys.modules[name]
        sys.modules.update(current)


def _imported_from(packages: set[str]) -> list[str]:
    return [name for name in sys.modules if name.partition(".")[0] in packages]
