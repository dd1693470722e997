"""The watch over the modules of one App, which undoes a handler's changes to them, and fails the
handler.

A *section* is one run of the app's code, such as a transaction. A *barrier* reports the writes to
one object. An object is *listed* if `App(scratch=...)` names it: its changes are undone too, but
fail no handler. __init__.py gives the reasons.

A watch starts when a machine first needs the App, so clients and workers notice nothing. It sees the
writes of one thread, and only while it is the *current* watch: that of the build which was loaded last,
or which ran last. The garbage collector frees it with its build.
"""

import sys
from collections.abc import Callable, Iterable
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

from .. import _native
from ..declared.shapes import Shapes
from ..protocol.failure import ModuleChanged
from ..protocol.file_paths import file_name
from ..undeclared.hashing.own_code import mark_libraries
from ..undeclared.naming.names import Names
from . import changes
from .barriers import LISTED, OWN, prepare_barriers
from .changes import Write, has_changed, lasting_writes
from .imports import RunningImports, references_to
from .walk import Walk

NAMES_SHOWN_MAX = 20


class ModuleWatch(_native.WatchedObjects):
    """The watch over the objects that the modules of one App hold. The C base class has the objects
    and the log of writes, and calls the methods at the end of this class."""

    def __init__(
        self,
        names: Names,
        namespace: dict[str, Any],
        shapes: Callable[[], Shapes],
        packages: Iterable[str],
        scratch: Iterable[str],
    ) -> None:
        """Set up a watch. `namespace` has the globals of the module that creates the App."""
        self._names = names
        self._namespace = namespace
        self._shapes = shapes
        self._scratch = tuple(scratch)
        self._packages = frozenset(packages) - {str(namespace.get("__name__")).partition(".")[0]}
        """The top-level packages of the build, apart from the one that creates the App."""
        self._libraries = self._packages.intersection(self._scratch)
        """The packages that `scratch` names as a whole. They are left alone, as any library is."""
        self._are_watched: dict[str, bool] = {}
        self._walk: Walk | None = None
        self._imports = RunningImports(self.is_watched)
        self.lists_objects = not self._libraries.issuperset(self._scratch)
        """Whether `scratch` names anything besides whole packages."""
        self.noted: dict[str, str] | None = None
        """None, unless a check wants a list of all changes. Changes then fail no handler, and this
        maps the name of each changed object to the first line that changed it."""

    def __deepcopy__(self, _memo: object) -> ModuleWatch:
        return self  # A handler may copy its context, which leads here.

    def start(self) -> None:
        """Make this the current watch, and find the objects if that has not been done."""
        if self._walk is None:
            prepare_barriers()
            shapes = self._shapes()
            self.marks_constants = shapes.has_undeclared_locations
            if shapes.has_undeclared_locations:
                _native.mark_named(self._names.add_paths(self._libraries))
                mark_libraries(self._names, self._libraries)
            self._walk = Walk(self, self._scratch, self.is_watched, shapes.classes)
            self.call_quietly("add_modules", [self._namespace, *map(vars, self._own_modules())])
        self.activate()

    def is_watched(self, module: str) -> bool:
        """Tell by its name whether a module is watched. The modules of the apps that come with
        leftfold are not."""
        if module not in self._are_watched:
            package = module.partition(".")[0]
            is_exempt = package == OWN or package in self._libraries
            self._are_watched[module] = not is_exempt and self._names.is_own(ModuleType(module))
        return self._are_watched[module]

    def is_exempt(self) -> bool:
        """Tell whether none of the App's modules is watched, as for an app that comes with
        leftfold."""
        modules = *self._names.modules, str(self._namespace.get("__name__"))
        return not any(map(self.is_watched, modules))

    def _own_modules(self) -> list[ModuleType]:
        """List the modules that the actors lead to, and all that are loaded from the same packages."""
        named = self._names.modules
        packages = {name.partition(".")[0] for name in named} - {OWN} | self._packages
        loaded: dict[str, Any] = sys.modules.copy()
        in_packages = {
            name: module
            for name, module in loaded.items()
            if name.partition(".")[0] in packages and issubclass(type(module), ModuleType)
        }
        further_names = sorted(in_packages.keys() - named.keys())
        return [*named.values(), *(in_packages[name] for name in further_names)]

    def _error_for(
        self, lines_by_name: dict[str, str], *, is_of_import: bool, has_iterator: bool
    ) -> ModuleChanged:
        names = [*lines_by_name][:NAMES_SHOWN_MAX]
        changed = ", ".join(
            f"{name} (at {lines_by_name[name]})" if lines_by_name[name] else name for name in names
        )
        text = (
            f"it has changed {changed}, and every handler must find the modules as their import left "
            "them: keep what changes in a field of an actor, and store a copy.deepcopy of a constant "
            f"that is to change. If this is a memo or a buffer, write {scratch_option(names)}, and the "
            "change is undone instead"
        )
        if libraries := self._packages.intersection(name.partition(".")[0] for name in names):
            text += (
                f". For a library, write {scratch_option(sorted(libraries))}, which ends its watch"
            )
        if is_of_import:
            text += ". A module that changes others has to be imported at the top, not in a handler"
        if has_iterator:
            text += ". An iterator cannot be set back, even if it is listed: make it in the handler"
        return ModuleChanged(text)

    # What C calls

    @property
    def _started_walk(self) -> Walk:
        assert self._walk is not None
        return self._walk

    def add_modules(self, namespaces: list[dict[str, Any]]) -> None:
        """Watch the modules that have these globals."""
        self._started_walk.add_modules(namespaces)

    def plan_for(self, cls: type) -> int:
        """See `Walk.plan_for`."""
        return self._started_walk.plan_for(cls)

    def enter_all(self, values: list[object], number: int) -> None:
        """See `Walk.add_cached`."""
        self._started_walk.add_cached(values, number)

    def renew_cached(self) -> None:
        """See `Walk.add_cached_results`."""
        self._started_walk.add_cached_results()

    content_of = staticmethod(changes.content_of)
    put_back = staticmethod(changes.put_back)

    def judge(self, writes: list[tuple[Any, ...]], compared: list[tuple[object, object]]) -> None:
        """Raise ModuleChanged if a section leaves a change that is not listed. `compared` has the objects
        without a barrier whose memory has changed, each with its former content. That content is
        None for an iterator, which cannot be set back."""
        name_of = self._started_walk.name_of
        lines_by_name: dict[str, str] = {}
        lasting = [*lasting_writes(map(Write._make, writes))]
        for write in lasting:
            line = f"{file_name(write.code.co_filename)}:{write.line}" if write.code else ""
            lines_by_name.setdefault(name_of(write.subject, write.key), line)
        has_iterator = any(content is None for _, content in compared)
        for subject, content in compared:
            # A change is allowed if `App(scratch=...)` lists the object and its content can be put
            # back.
            can_be_undone = content is not None and (self.number_of(subject) or 0) & LISTED
            if not can_be_undone and has_changed(subject, content):
                lines_by_name.setdefault(name_of(subject, None), "")
        if self.noted is not None:
            self.noted = lines_by_name | self.noted
        elif lines_by_name:
            is_of_import = any(write.is_of_import for write in lasting)
            raise self._error_for(
                lines_by_name, is_of_import=is_of_import, has_iterator=has_iterator
            )

    def may_read_listed(self, cache: object, arguments: object, named: object) -> bool:
        """See `Inputs.may_be_listed`."""
        return self._started_walk.inputs.may_be_listed(cache, arguments, named)

    def begin_import(self, spec: ModuleSpec) -> None:
        """See `RunningImports.begin`."""
        self._imports.begin(spec)

    def note_cycle(self, name: str) -> None:
        """See `RunningImports.note_cycle`."""
        self._imports.note_cycle(name)

    def end_import(self, module: object) -> None:
        """Watch the modules that a handler has just imported; `module` is None if the import has
        failed. If the handler leaves a change, the import may be its cause. The modules are then
        removed from `sys.modules`, so that they run again, as they would on a replica that has
        restarted."""
        finished = {
            name: imported
            for name, imported in self._imports.end(module).items()
            if self.is_watched(name)
        }
        if finished:
            self.add_modules([*map(vars, finished.values())])
        for name in finished:
            for entries, key in references_to(name):
                self.forget_if_changed(entries, key)


def scratch_option(names: Iterable[str]) -> str:
    """Write the option that lists these names."""
    return f"App(scratch=[{', '.join(f'"{name}"' for name in names)}])"


def unlisted_changes(noted: dict[str, str]) -> list[str]:
    """Report in one sentence all that a watch has noted, if anything."""
    names = sorted(noted)
    changes = ", ".join(f"{name} (at {noted[name]})" if noted[name] else name for name in names)
    sentence = (
        f"Handlers change {changes}, and would fail. Keep what changes in a field of an actor. If "
        f"these are memos or buffers, add them to the App: {scratch_option(names)}."
    )
    return [sentence] if names else []
