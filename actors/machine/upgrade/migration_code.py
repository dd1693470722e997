"""What a migration's code says: its identity apart from its name, and the fields that it reads.

Both are replicated state, so they are the same on every Python: the first comes from the syntax tree,
and the second from the names of the attributes that the code loads.
"""

import ast
import dis
from collections.abc import Iterator, Mapping
from hashlib import blake2b
from types import CodeType, FunctionType, ModuleType
from typing import Any

from ... import _native
from ...app import App
from ...machine_state.state import AppliedMigration, State
from ...message import message_names
from ...migration import MigrationMark
from ...plain.actor_class import Actor
from ...plain.mentions import is_library, packages_of, reached_from, values_named_by
from ...protocol.syntax import significant, words
from ...schema.routes import Route
from ...versions import Versions
from .dropped_values import Lost

LOADS = ("LOAD_ATTR", "LOAD_METHOD", "LOAD_SUPER_ATTR")


def described(app: App, route: Route) -> AppliedMigration:
    """What the log remembers of one of this App's migrations."""
    classes, attributes = _reads(app, route.method.function)
    actors = [id for id, actor in app.actor_types.items() if classes & {*actor.cls.__mro__}]
    code = _identity(_mark_of(route).source)
    return AppliedMigration(code, tuple(sorted(actors)), tuple(sorted(attributes)))


def applied_by(app: App, state: State) -> dict[str, AppliedMigration]:
    """The migrations that have run in a state whose active build is this App, by name."""
    known = state.migrations
    routes = app.migrations.items()
    return known | {name: described(app, route) for name, route in routes if name not in known}


def repeated_migration(
    app: App, name: str, migration: AppliedMigration, applied: Mapping[str, AppliedMigration]
) -> str:
    """Why a new migration must not run: it is an applied one under another name. Else empty."""
    earlier = [other for other in sorted(applied) if applied[other].code == migration.code]
    if not earlier or not migration.code or _mark_of(app.migrations[name]).again:
        return ""
    return (
        f"the migration {name} has the same code as {earlier[0]}, which has already run: if it was "
        f'renamed, write @migration(was="{earlier[0]}"); to run that code once more, write '
        "@migration(again=True)"
    )


def unmet_dependency(app: App, versions: Versions, version: int, ids: Mapping[str, int]) -> str:
    """Why a log with this table of ids must not upcast a class from this version. Else empty."""
    for step, (upcaster, function) in versions.steps.items():
        needed: str | None = getattr(function, "__after__", None)
        if needed is None or step < version:
            continue
        route = app.migrations.get(needed)
        if ids.keys().isdisjoint(message_names(route.message) if route else [needed]):
            return (
                f"{upcaster} relies on the migration {needed}, which has not run: first activate a "
                "release that has that migration, but not this upcaster"
            )
    return ""


def unread(actor_type: int, fields: list[Lost], migrations: list[AppliedMigration]) -> list[Lost]:
    """Those of an actor type's lost fields that none of these migrations reads."""
    read = {
        name for each in migrations if actor_type in each.actor_types for name in each.attributes
    }
    return [lost for lost in fields if lost.name not in read]


def _mark_of(route: Route) -> MigrationMark:
    return vars(route.message)["__migration__"]


def _identity(source: str) -> str:
    """A hash of a function's body; empty if that is unknown, or does nothing."""
    try:
        tree = ast.parse(f"if 1:\n{source}" if source[:1].isspace() else source)
    except SyntaxError:
        return ""
    function = next((node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)), None)
    body = significant(function.body, function) if function else []
    # A module's name is not part of a build, so the same code may import from another one.
    text = "\n".join(words(body, imported=lambda _: ()))
    return blake2b(text.encode(), digest_size=8).hexdigest() if body else ""


def _reads(app: App, migration: Any) -> tuple[set[type], set[str]]:
    """The actor classes that a migration names, and the attributes that it loads: itself, in the
    functions that it names, and in the methods that it calls on those classes."""
    actors = {base for actor in app.actor_types.values() for base in actor.cls.__mro__}
    packages = packages_of([migration, *(actor.cls for actor in app.actor_types.values())])
    packages -= packages_of([Actor])  # leftfold's own code differs between releases.
    classes = set[type]()
    attributes = set[str]()
    seen = set[object]()
    waiting: list[object] = [migration]
    while waiting:
        for function in reached_from(waiting):
            if not isinstance(function, FunctionType) or not _is_authors(function, packages):
                continue
            attributes.update(_loaded(function.__code__))
            named = (value for value in values_named_by(function) if isinstance(value, type))
            classes.update(cls for cls in named if cls in actors and not is_library(cls, packages))
        methods = (
            vars(base).get(name)
            for cls in classes
            for base in cls.__mro__
            if not is_library(base, packages)
            for name in attributes
        )
        kinds = _native.Method, FunctionType, property, staticmethod, classmethod
        waiting = [*{method for method in methods if isinstance(method, kinds)} - seen]
        seen.update(waiting)
    return classes, attributes


def _is_authors(function: FunctionType, packages: set[str]) -> bool:
    """Generated methods, such as a dataclass's `__eq__`, and a library's wrappers claim the app's
    module too. But they read every field, and their code differs between versions of Python."""
    module = ModuleType(str(function.__globals__.get("__name__")))
    return not (function.__code__.co_filename.startswith("<") or is_library(module, packages))


def _loaded(code: CodeType) -> Iterator[str]:
    for instruction in dis.get_instructions(code):
        if instruction.opname in LOADS:
            yield instruction.argval
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _loaded(constant)
