"""Unloads the modules that a test imported, so that the next test can import its own app under the
same name."""

import importlib
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from types import ModuleType

SHARED_NAMES = {"app", "bank", "upgraded_shop_app"}


@contextmanager
def imports_undone() -> Iterator[None]:
    """Forget every module that was imported within the block, and restore those that a build from
    a log has replaced."""
    for name in SHARED_NAMES & sys.modules.keys():  # These belong to another test.
        del sys.modules[name]
    modules, path, finders = dict(sys.modules), list(sys.path), list(sys.meta_path)
    writes, sys.dont_write_bytecode = sys.dont_write_bytecode, True
    try:
        yield
    finally:
        sys.path[:], sys.meta_path[:] = path, finders
        sys.dont_write_bytecode = writes
        for name in sys.modules.keys() - modules.keys():
            del sys.modules[name]
        restore_modules(modules)
        importlib.invalidate_caches()


def restore_modules(modules: dict[str, ModuleType]) -> None:
    """Make `import` find these modules again, also as attributes of their packages."""
    replaced = [name for name, module in modules.items() if sys.modules.get(name) is not module]
    sys.modules.update(modules)
    for name in replaced:
        package, _, last = name.rpartition(".")
        if package in sys.modules:
            setattr(sys.modules[package], last, modules[name])
