"""Wraps functions of optional libraries: at once, or as soon as their module is imported.

Such a library may be imported late: by a handler, or by a later version of the app. So an import
hook waits for it. A function that the installed version of its library lacks is skipped.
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

    # A class method was read from its class, so `original` is already bound.
    is_class_method = hasattr(original, "__self__")
    setattr(owner, name, staticmethod(wrapped) if is_class_method else wrapped)


class _Loader(SourceFileLoader):
    """Loads a module as usual, and then wraps its functions."""

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        for path, wrapper in _waiting[self.name]:
            _replace(module, path, wrapper)


class _Finder:
    """An import hook that gives `_Loader` to the modules that have wrappers waiting."""

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None, /
    ) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path, target) if name in _waiting else None
        if spec is None or not isinstance(spec.loader, SourceFileLoader):
            return None
        spec.loader = _Loader(name, spec.loader.path)
        return spec
