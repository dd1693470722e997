"""Carries out the lazy imports that an application's definition depends on.

Until it is first used, a lazily imported name holds a placeholder. But events, functions and
invariants are found among a module's globals, and every replica must find the same ones, whatever it
has used so far. So the application's own modules are imported when its App is created. A library is
imported early only if a handler names it; one that only a worker needs stays lazy.
"""

import sys
import types
from collections.abc import Iterable, Iterator
from contextlib import suppress
from importlib.util import find_spec
from typing import Any, cast

from ..errors import DefinitionError
from ..protocol.file_paths import is_installed
from ..protocol.rules import Definitions
from .own_packages import is_declared_own

OWN = __name__.partition(".")[0]
"""The name of leftfold's own top package."""


def import_own_modules(namespaces: Iterable[dict[str, Any]]) -> None:
    """Import what these modules lazily import from the application, and so on from there. A name
    that cannot be imported yet stays lazy."""
    waiting = list(namespaces)
    packages = {_top(namespace.get("__name__")) for namespace in waiting}
    seen = set(map(id, waiting))
    while waiting:
        namespace = waiting.pop()
        for name, value in list(namespace.items()):
            kind: Any = type(cast(object, value))  # `isinstance` would run the code of a proxy.
            # Find the names of the modules that this value leads to.
            modules: list[Any]
            if kind is types.LazyImportType:
                # The target is either a module, or a name within its parent module.
                target = _target(value)
                modules = [target, target.rpartition(".")[0]]
                if not is_own_module(target, packages):
                    continue
                with suppress(ImportError):
                    namespace[name] = value.resolve()
            elif issubclass(kind, types.ModuleType):
                modules = [getattr(value, "__name__", None)]
            elif issubclass(kind, type | types.FunctionType):
                modules = [value.__module__]
            else:
                continue
            for module in modules:
                module_globals = getattr(sys.modules.get(str(module)), "__dict__", None)
                if module_globals is not None and id(module_globals) not in seen:
                    seen.add(id(module_globals))
                    if is_own_module(str(module), packages):
                        waiting.append(module_globals)


def import_libraries(namespace: dict[str, Any], names: Iterable[str]) -> None:
    """Resolve the lazy imports of these names, if they come from libraries. That is safe at any
    time: unlike the application's modules, a library cannot depend on a class that is still being
    defined. A library that is missing stays lazy."""
    packages = {_top(namespace.get("__name__"))}
    for name in names:
        value: Any = namespace.get(name)
        if type(value) is types.LazyImportType and not is_own_module(_target(value), packages):
            with suppress(ImportError):
                namespace[name] = value.resolve()


def values_named(namespace: dict[str, Any], names: list[str], where: str) -> list[Any]:
    """Return the values that these names have in a module, imported if they are lazy. `where` is
    the code that names them, for the error message."""
    module = namespace.get("__name__")
    for name in names:
        value: Any = namespace.get(name)
        try:
            if type(value) is types.LazyImportType:
                namespace[name] = value.resolve()
            elif value is None and f"{module}.{name}" in vars(sys)["lazy_modules"]:
                # After `lazy import package.name`, the package has no placeholder for its
                # submodule. Reading the attribute imports it.
                getattr(sys.modules.get(str(module)), name, None)
        except ImportError as error:
            target = f"{module}.{name}" if value is None else _target(value)
            if Definitions.are_checked and is_own_module(target, {_top(module)}):
                raise DefinitionError(
                    f"{where} uses {name}, whose lazy import fails when the App is created: {error}; "
                    "if that is a cycle, create the App in a module that no other one imports"
                ) from error
    return [namespace[name] for name in names if name in namespace]


def names_in(code: types.CodeType) -> Iterator[str]:
    """Yield the names of the globals and attributes that this code uses, including in the functions
    within it."""
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, types.CodeType):
            yield from names_in(constant)


def _target(placeholder: object) -> str:
    """Return the dotted name that a lazy import stands for. Only the placeholder's `repr` tells
    that without importing it."""
    return repr(placeholder).partition("'")[2].rpartition("'")[0]


def _top(module: object) -> str:
    return str(module).partition(".")[0]


def is_own_module(module: str, packages: set[str]) -> bool:
    """Return whether a module, which need not be imported yet, is the app's: it is in one of these
    packages, or in one that the App lists, or it is not installed."""
    top = _top(module)
    if top == OWN or top in sys.stdlib_module_names:
        return False
    if top in packages or is_declared_own(top):
        return True
    with suppress(ImportError, ValueError):
        if (spec := find_spec(top)) is not None:
            paths = spec.submodule_search_locations or [spec.origin or ""]
            return not any(map(is_installed, paths))
    return False
