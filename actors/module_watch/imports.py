"""Follows the imports that a handler runs, and tells when their modules can be watched.

Once a module is *watched*, a handler that changes it fails (see __init__.py). Normally a module is
watched as soon as its import ends. But of two modules that import each other, one ends while the
other is still running:

    # routes.py                       # views.py
    TABLE = {}                        from routes import TABLE
    import views
    TABLE["home"] = views.home

If `views` were watched when it ends, `TABLE` would be too, since `views` holds it. The last line of
routes.py would then fail the handler. Which module ends first depends on which was imported first,
perhaps by a query that only one replica has served, so replicas could disagree.

So the modules of a *cycle* are watched all together, when the import that entered the cycle ends.
If an import fails, the finished modules that wait for it are forgotten. A submodule is in a cycle
with a package whose `__init__.py` imports it.

A finished module that waits for its cycle keeps importlib's mark `_initializing`, which has two
effects. walk.py does not watch the module yet. And importlib reports any further import of the
module (barriers.py), so that the importing module joins the cycle.
"""

import sys
from collections.abc import Callable
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

from attrs import Factory, define

from .. import _native


@define
class _Import:
    """An import that has begun, and has not ended."""

    spec: ModuleSpec
    cycle_start: int
    """The position in the stack of the outermost import that this one is in a cycle with. While it
    is in no cycle with an outer import, this is its own position."""
    waiting: dict[str, tuple[ModuleSpec, object]] = Factory(dict[str, tuple[ModuleSpec, object]])
    """The finished modules that wait for this import to end, each as (spec, module), by name."""


class RunningImports:
    """The stack of a handler's imports, outermost first."""

    def __init__(self, is_watched: Callable[[str], bool]) -> None:
        self._is_watched = is_watched
        self._stack: list[_Import] = []

    def begin(self, spec: ModuleSpec) -> None:
        """Note that a module is about to run."""
        self._stack.append(_Import(spec, cycle_start=len(self._stack)))
        package, _, _ = spec.name.rpartition(".")
        self.note_cycle(package)  # A submodule depends on its package.

    def note_cycle(self, name: str) -> None:
        """Note that the innermost import depends on the module of this name. That makes a cycle if
        the module is still running, or waits for one that is. The cycles of libraries do not
        matter, since libraries are not watched."""
        for position, running in enumerate(self._stack):
            is_incomplete = name == running.spec.name or name in running.waiting
            if is_incomplete and self._is_watched(name):
                innermost = self._stack[-1]
                innermost.cycle_start = min(innermost.cycle_start, position)

    def end(self, module: object) -> dict[str, ModuleType]:
        """End the innermost import, and return the modules that can be watched now, by name.

        `module` is None if the import has failed. The app's modules that waited for it are then
        removed, so that the next import runs them again too.
        """
        ended = self._stack.pop()
        is_in_outer_cycle = ended.cycle_start < len(self._stack)
        if is_in_outer_cycle:  # The module that has imported this one belongs to that cycle too.
            outer = self._stack[-1]
            outer.cycle_start = min(outer.cycle_start, ended.cycle_start)
        if module is None:
            for name in filter(self._is_watched, ended.waiting):
                for entries, key in references_to(name):
                    entries.pop(key, None)
        else:
            ended.waiting[ended.spec.name] = ended.spec, module
        must_wait = is_in_outer_cycle and module is not None
        for spec, _ in ended.waiting.values():
            vars(spec)["_initializing"] = must_wait
        if must_wait:
            self._stack[-1].waiting |= ended.waiting
            return {}
        if module is None:
            return {}
        # A module may have put any other object into `sys.modules` under its name.
        return {
            name: imported
            for name, (_, imported) in ended.waiting.items()
            if isinstance(imported, ModuleType)
        }


def references_to(module: str) -> list[tuple[dict[str, Any], str]]:
    """List the references that an import makes to the module of this name, each as (dict, key): the
    entry in `sys.modules`, and for a submodule the attribute of its package."""
    references: list[tuple[dict[str, Any], str]] = [(sys.modules, module)]
    package, _, attribute = module.rpartition(".")
    if package in sys.modules:
        references.append((_native.attributes_of(sys.modules[package]), attribute))
    return references
