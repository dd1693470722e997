"""Reads the code of a migration, to find its identity and the fields that it reads.

A *migration* is a function that changes the state once, at a release. Its *identity* is a hash of
its body, by which a migration that was only renamed is kept from running twice. The fields that it
reads are found by following the names in its code to the app's other functions and methods. The
same search serves for handlers and upcasters.

Both results are replicated state, so they must be the same on every Python. The identity therefore
comes from the syntax tree, and the fields from the names of the attributes that the code loads.
"""

import ast
import dis
from collections.abc import Container, Iterable, Iterator, Mapping
from hashlib import blake2b
from types import CodeType, FunctionType, ModuleType
from typing import Any, cast

from ... import _native
from ...app import App
from ...app_modules.lazy_imports import names_in
from ...app_modules.opaque_objects import inspectable
from ...machine_state.state import AppliedMigration, State
from ...migration import MigrationMark
from ...plain.actor_class import Actor
from ...plain.mentions import is_library, packages_of, reached_from, values_named_by, wraps_any
from ...protocol.syntax import significant, words
from ...schema.routes import Route

LOADS = ("LOAD_ATTR", "LOAD_METHOD", "LOAD_SUPER_ATTR")
ITEM_STORES = ("STORE_SUBSCR", "STORE_SLICE", "DELETE_SUBSCR")
ADDING_METHODS = ("add", "append", "appendleft", "extend", "insert", "update")
WRITING_METHODS = (*ADDING_METHODS, "clear", "discard", "remove")
EXCHANGING_METHODS = ("pop", "popitem", "popleft", "setdefault")
"""The methods that both change a container and return something from it."""


def described(app: App, route: Route) -> AppliedMigration:
    """Return what the state records about a migration: its identity, and the actor types and the
    attributes that it reads."""
    classes, attributes, _ = reads_of(app, route.method.function)
    actors = [id for id, actor in app.actor_types.items() if classes & {*actor.cls.__mro__}]
    code = identity_of(mark_of(route).source)
    return AppliedMigration(code, tuple(sorted(actors)), tuple(sorted(attributes)))


def applied_by(app: App, state: State) -> dict[str, AppliedMigration]:
    """Return the migrations that have run in a state whose active build is this App, by name."""
    known = state.migrations
    routes = app.migrations.items()
    return known | {name: described(app, route) for name, route in routes if name not in known}


def repeated_migration(
    app: App, name: str, migration: AppliedMigration, applied: Mapping[str, AppliedMigration]
) -> str:
    """Return the reason to refuse a new migration that is an applied one under another name, or ""
    if it may run."""
    earlier = [other for other in sorted(applied) if applied[other].code == migration.code]
    if not earlier or not migration.code or mark_of(app.migrations[name]).again:
        return ""
    return (
        f"the migration {name} has the same code as {earlier[0]}, which has already run: if it was "
        f'renamed, write @migration(was="{earlier[0]}"); to run that code once more, write '
        "@migration(again=True)"
    )


def names_used_by(app: App, route: Route) -> set[str]:
    """Return every attribute, global name and string in a handler's code and the code it calls."""
    _, codes = reach_of(app, route)
    return {name for code in codes for name in (*names_in(code), *strings_in(code))}


def with_helpers(upcasters: list[Any]) -> list[FunctionType]:
    """Return these upcasters, and the app's functions that they name, directly or not."""
    packages = packages_of(upcasters)
    functions = list(upcasters)
    for function in functions:  # The loop appends the helpers that it finds.
        for value in _inspectable_values(function):
            is_cached = hasattr(type(value), "cache_info")
            helper = getattr(value, "__wrapped__", None) if is_cached else value
            if (
                isinstance(helper, FunctionType)
                and helper not in functions
                and _is_authors(helper, packages)
            ):
                functions.append(helper)
    return functions


def strings_in(constant: object) -> Iterator[str]:
    """Yield the strings in a code object or in an immutable constant."""
    if isinstance(constant, str):
        yield constant
    elif isinstance(constant, CodeType | tuple | frozenset):
        for part in getattr(cast(Any, constant), "co_consts", cast(Any, constant)):
            yield from strings_in(part)


def mark_of(route: Route) -> MigrationMark:
    """Return what `@migration` has recorded: a migration's options and its source."""
    return vars(route.message)["__migration__"]


def parsed(source: str) -> ast.FunctionDef | None:
    """Parse a function's source, which may be indented. Returns None if it has no valid `def`."""
    try:
        tree = ast.parse(f"if 1:\n{source}" if source[:1].isspace() else source)
    except SyntaxError:
        return None
    return next((node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)), None)


def identity_of(source: str) -> str:
    """Return a hash of a function's body, or "" if the body is unknown or does nothing."""
    function = parsed(source)
    body = significant(function.body, function) if function else []
    # A module's name is not part of a build, so the same code may import from another one.
    text = "\n".join(words(body, imported=lambda _: ()))
    return blake2b(text.encode(), digest_size=8).hexdigest() if body else ""


def reach_of(app: App, route: Route) -> tuple[set[type], set[CodeType]]:
    """Return the actor classes and the code that a handler may use, directly or through a job."""
    own = [] if route.actor.is_keyless else [route.actor.cls]
    classes, _, codes = reads_of(app, route.method.function, own, enters_commands=True)
    return classes, codes


def reads_of(
    app: App,
    migration: Any,
    known: Iterable[type] = (),
    *,
    enters_commands: bool = False,
    skipped: Container[object] = (),
) -> tuple[set[type], set[str], set[CodeType]]:
    """Search the code that a migration may run, and return (actor classes, attributes, code).

    The search covers the migration, the app's functions that it names, and the methods that it may
    call on the actor classes that it names, each at any depth. A method counts as called if any
    attribute of its name is loaded. The result has the actor classes that this code names, the
    attributes that it loads, and its code objects.

    `known` are actor classes to count from the start. With `enters_commands`, the handlers of the
    commands that the code names are searched too. A handler whose function is in `skipped` is not.
    """
    actors = {base for actor in app.actor_types.values() for base in actor.cls.__mro__}
    packages = packages_of([migration, *(actor.cls for actor in app.actor_types.values())])
    packages -= packages_of([Actor])  # leftfold's own code differs between releases.
    classes = set(known)
    attributes = set[str]()
    seen = set[object]()
    codes = set[CodeType]()
    waiting: list[object] = [migration]
    # Each round searches the waiting functions, and then finds the methods whose names are among
    # the attributes so far. Any new methods wait for the next round, until there are none.
    while waiting:
        reached = reached_from(waiting, skipped)
        for function in reached:
            if not isinstance(function, FunctionType) or not _is_authors(function, packages):
                continue
            codes.add(function.__code__)
            attributes.update(attributes_loaded_by(function.__code__))
            named = (value for value in _inspectable_values(function) if isinstance(value, type))
            classes.update(cls for cls in named if cls in actors and not is_library(cls, packages))
        methods = (
            vars(base).get(name)
            for cls in classes
            for base in cls.__mro__
            if not is_library(base, packages)
            for name in attributes
        )
        method_classes = _native.Method, FunctionType, property, staticmethod, classmethod
        waiting = [*{method for method in methods if isinstance(method, method_classes)} - seen]
        waiting = [method for method in waiting if not wraps_any(method, skipped)]
        seen.update(waiting)
        if enters_commands:
            # The code may name a command without calling it, as when it starts a job. It does so
            # by a `Method`, such as `Order.pay`, or by the command's message class.
            waiting += [each.function for each in waiting if isinstance(each, _native.Method)]
            messages = {each for each in reached if isinstance(each, type)} - seen
            seen.update(messages)
            routes = [route for route in app.commands.values() if route.message in messages]
            routes = [route for route in routes if route.method.function not in skipped]
            classes.update(route.actor.cls for route in routes)
            waiting += [route.method.function for route in routes]
    return classes, attributes, codes


def _inspectable_values(function: FunctionType) -> Iterator[object]:
    return map(inspectable, values_named_by(function))


def _is_authors(function: FunctionType, packages: set[str]) -> bool:
    """Tell whether the app's author has written a function. Generated methods, such as a
    dataclass's `__eq__`, and a library's wrappers claim the app's module too. But they read every
    field, and their code differs between versions of Python."""
    module = ModuleType(str(function.__globals__.get("__name__")))
    return not (function.__code__.co_filename.startswith("<") or is_library(module, packages))


def attributes_loaded_by(code: CodeType) -> Iterator[str]:
    return (each.argval for each in instructions_in(code) if each.opname in LOADS)


def instructions_in(code: CodeType) -> Iterator[dis.Instruction]:
    """Yield the instructions of nested code too, since only some Pythons inline a comprehension."""
    yield from (each for each in dis.get_instructions(code) if each.opname != "EXTENDED_ARG")
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from instructions_in(constant)
