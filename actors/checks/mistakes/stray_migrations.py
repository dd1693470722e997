"""Finds the migrations that an app imports or defines, but that no App has picked up.

They never run, which their author can hardly have meant.
"""

import sys
from collections.abc import Iterable, Iterator
from types import ModuleType
from typing import Any

from ...app_modules.opaque_objects import members_of
from ...plain.contents import is_migration
from ...plain.mentions import is_library, packages_of

Namespace = dict[str, Any]


def mark_picked_up(messages: Iterable[Any]) -> None:
    """Note that an App has the migrations with these message classes."""
    for message in messages:
        message.__is_picked_up__ = True


def stray_migrations(namespace: Namespace, definitions: list[Any]) -> list[str]:
    """Return a sentence about each stray migration near the App's `namespace`, or near its classes
    and functions."""
    strays = {
        f"{value.function.__module__}.{value.function.__name__}"
        for module in _modules_near(namespace, definitions)
        for value in module.values()
        if is_migration(value) and "__is_picked_up__" not in vars(value.message)
    }
    return [
        f"The migration {name} will never run, because the App does not include it: define or import "
        f"it before the App, and write App(..., functions=[{name.rpartition('.')[2]}])"
        for name in sorted(strays)
    ]


def _modules_near(namespace: Namespace, definitions: list[Any]) -> Iterator[Namespace]:
    """Yield the globals of the app's modules, and of the author's modules that those import."""
    packages = packages_of(definitions)
    homes = (sys.modules.get(each.__module__) for each in definitions)
    waiting = [namespace, *map(vars, filter(None, homes))]
    seen = set[int]()
    while waiting:
        module = waiting.pop()
        if id(module) in seen:
            continue
        seen.add(id(module))
        yield module
        imported = [value for value in module.values() if type(value) is ModuleType]
        for other in imported:
            if not is_library(other, packages) and not _has_other_actors(other, definitions):
                waiting.append(vars(other))


def _has_other_actors(module: ModuleType, definitions: list[Any]) -> bool:
    """Tell whether a module defines actors, none of which are this App's. It may belong to another
    app, whose App was not imported."""
    classes = [value for value in members_of(module).values() if issubclass(type(value), type)]
    actors = [cls for cls in classes if "__actor__" in vars(cls)]
    return bool(actors) and not any(cls in definitions for cls in actors)
