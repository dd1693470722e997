"""Follows the imports that a handler runs, and tells when their modules can be watched.

A module is watched as soon as its import ends. But modules that import each other complete each other:

    # routes.py                       # views.py
    TABLE = {}                        from routes import TABLE
    import views
    TABLE["home"] = views.home

If `views` were watched when it ends, `TABLE` would be too, and the last line would fail the handler.
Whether it does could depend on the module that a query has imported first. So the modules of a *cycle*
are watched, or forgotten, all together, when the import that entered the cycle ends. A submodule is in
a cycle with a package whose `__init__.py` imports it.

A finished module that waits for its cycle keeps importlib's mark `_initializing`. The walk therefore
skips it, and a further module that imports it joins the cycle.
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
    """The position in the stack of the outermost import that this one is in a cycle with, or its own."""
    waiting: dict[str, tuple[ModuleSpec, object]] = Factory(dict[str, tuple[ModuleSpec, object]])
    """The finished modules of its cycle that it has imported, by name."""


class RunningImports:
    """The stack of a handler's imports, outermost first."""

    def __init__(self, is_watched: Callable[[str], bool]) -> None:
        self._is_watched = is_watched
        self._stack: list[_Import] = []

    def begin(self, spec: ModuleSpec) -> None:
        """Note that a module is about to run."""
        self._stack.append(_Import(spec, len(self._stack)))
        self.note_cycle(spec.name.rpartition(".")[0])

    def note_cycle(self, name: str) -> None:
        """Note that the innermost import depends on the module of this name, which may be unfinished.
        The cycles of libraries do not matter."""
        for position, running in enumerate(self._stack):
            if (name == running.spec.name or name in running.waiting) and self._is_watched(name):
                innermost = self._stack[-1]
                innermost.cycle_start = min(innermost.cycle_start, position)

    def end(self, module: object) -> dict[str, ModuleType]:
        """End the innermost import, and return the modules that are complete now, by name. `module` is
        None if the import has failed. The modules of its cycle then have to run again too."""
        ended = self._stack.pop()
        is_in_cycle = ended.cycle_start < len(self._stack)
        if is_in_cycle:
            outer = self._stack[-1]
            outer.cycle_start = min(outer.cycle_start, ended.cycle_start)
        if module is None:
            for name in filter(self._is_watched, ended.waiting):
                for entries, key in references_to(name):
                    entries.pop(key, None)
        else:
            ended.waiting[ended.spec.name] = ended.spec, module
        must_wait = is_in_cycle and module is not None
        for spec, _ in ended.waiting.values():
            vars(spec)["_initializing"] = must_wait
        if must_wait:
            self._stack[-1].waiting |= ended.waiting
        if must_wait or module is None:
            return {}
        return {
            name: each for name, (_, each) in ended.waiting.items() if isinstance(each, ModuleType)
        }


def references_to(module: str) -> list[tuple[dict[str, Any], str]]:
    """List the dicts and keys under which an import leaves the module of this name."""
    package, _, last = module.rpartition(".")
    in_package = (
        [(_native.attributes_of(sys.modules[package]), last)] if package in sys.modules else []
    )
    return [(sys.modules, module), *in_package]
