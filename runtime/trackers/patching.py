"""Wraps functions of optional libraries: at once, or as soon as their module is imported.

A handler or a later build may be the first to import one. A function that the installed version of
its library lacks is skipped.
"""

import sys
from collections.abc import Callable, Sequence
from functools import wraps
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType
from typing import Any

Wrapper = Callable[..., Any]
"""A function that is called with the original function, followed by that function's arguments."""

_waiting: dict[str, list[tuple[str, Wrapper]]] = {}
"""The wrappers that wait for a module to be imported, by the module's name."""


def wrap(target: str, wrapper: Wrapper) -> None:
    """Wrap `module:function` or `module:Class.method` for the life of the process."""
    module, _, path = target.partition(":")
    if sys.modules.get(module) is not None:
        _replace(sys.modules[module], path, wrapper)
        return
    if not _waiting:
        sys.meta_path.insert(0, _Finder())
    _waiting.setdefault(module, []).append((path, wrapper))


def _replace(module: ModuleType, path: str, wrapper: Wrapper) -> None:
    class_name, _, name = path.rpartition(".")
    owner = getattr(module, class_name, None) if class_name else module
    if (original := getattr(owner, name, None)) is None:
        return

    @wraps(original)
    def wrapped(*arguments: Any, **keywords: Any) -> Any:
        return wrapper(original, *arguments, **keywords)

    is_class_method = hasattr(original, "__self__")
    setattr(owner, name, staticmethod(wrapped) if is_class_method else wrapped)


class _Loader(SourceFileLoader):
    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        for path, wrapper in _waiting[self.name]:
            _replace(module, path, wrapper)


class _Finder:
    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None, /
    ) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path, target) if name in _waiting else None
        if spec is None or not isinstance(spec.loader, SourceFileLoader):
            return None
        spec.loader = _Loader(name, spec.loader.path)
        return spec
