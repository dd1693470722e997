"""What a migration's code says: its identity apart from its name, and the fields that it reads. The
fields that an upcaster looks at are found in a similar way.

Both are replicated state, so they are the same on every Python: the first comes from the syntax tree,
and the second from the names of the attributes that the code loads.
"""

import ast
import dis
from collections.abc import Container, Iterable, Iterator, Mapping
from hashlib import blake2b
from itertools import pairwise
from types import CodeType, FunctionType, ModuleType
from typing import Any, cast

from .... import _native
from ....app import App
from ....lazy_imports import names_in
from ....machine_state.state import AppliedMigration, State
from ....message import message_names
from ....migration import MigrationMark
from ....plain.actor_class import Actor
from ....plain.mentions import is_library, packages_of, reached_from, values_named_by, wraps_any
from ....protocol.syntax import significant, words
from ....schema.routes import Route
from ....schema.schema import split_type
from ....versions import Versions
from .meanings import Intent

LOADS = ("LOAD_ATTR", "LOAD_METHOD", "LOAD_SUPER_ATTR")
ITEM_STORES = ("STORE_SUBSCR", "STORE_SLICE", "DELETE_SUBSCR")
ADDING_METHODS = ("add", "append", "appendleft", "extend", "insert", "update")
WRITING_METHODS = (*ADDING_METHODS, "clear", "discard", "remove")
EXCHANGING_METHODS = ("pop", "popitem", "popleft", "setdefault")
"""These methods both change a container and return something from it."""
DEFERRING_CALLS = frozenset(("for_each", "schedule", "set_timer"))
REPEATING_CALLS = DEFERRING_CALLS | {"all", "find", "map"}
"""With these, code can reach any number of actors without a loop of its own."""


def described(app: App, route: Route) -> AppliedMigration:
    """What the log remembers of one of this App's migrations."""
    classes, attributes, _ = _reads(app, route.method.function)
    actors = [id for id, actor in app.actor_types.items() if classes & {*actor.cls.__mro__}]
    code = _identity(mark_of(route).source)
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
    if not earlier or not migration.code or mark_of(app.migrations[name]).again:
        return ""
    return (
        f"the migration {name} has the same code as {earlier[0]}, which has already run: if it was "
        f'renamed, write @migration(was="{earlier[0]}"); to run that code once more, write '
        "@migration(again=True)"
    )


def unmet_dependency(app: App, versions: Versions, version: int, ids: Mapping[str, int]) -> str:
    """Why a log with this table of ids must not upcast a class from this version. Else empty."""
    for upcaster, needed in dependencies(versions, version):
        route = app.migrations.get(needed)
        if ids.keys().isdisjoint(message_names(route.message) if route else [needed]):
            return (
                f"{upcaster} relies on the migration {needed}, which has not run: first activate a "
                "release that has that migration, but not this upcaster"
            )
    return ""


def dependencies(versions: Versions, version: int) -> Iterator[tuple[str, str]]:
    """Yield each upcaster from this version on that has `after=`, with that migration's name."""
    for step, (upcaster, function) in versions.steps.items():
        needed: str | None = getattr(function, "__after__", None)
        if needed is not None and step >= version:
            yield upcaster, needed


def is_read(actor_type: int, field: str, migrations: list[AppliedMigration]) -> bool:
    """Whether one of these migrations reads a field of this actor type, or of a class inside it."""
    return any(actor_type in each.actor_types and field in each.attributes for each in migrations)


def names_used_by(app: App, route: Route) -> set[str]:
    """Every attribute, global name and string in a handler's code, and in what that calls."""
    _, codes = _reach(app, route)
    return {name for code in codes for name in (*names_in(code), *strings_in(code))}


def names_used_by_callees(app: App, migration: Route) -> set[str]:
    """The attributes and global names in the functions and commands that a migration uses."""
    _, codes = _reach(app, migration)
    codes.discard(cast(FunctionType, migration.method.function).__code__)
    return {name for code in codes for name in names_in(code)}


def names_used_at_once_by(app: App, migration: Route, job_routes: Iterable[Route]) -> set[str]:
    """Like `names_used_by`. If a migration starts a job or sets a timer, this leaves out what runs
    later: all timer methods, and the handlers of the jobs that were started."""
    names = names_used_by(app, migration)
    if DEFERRING_CALLS.isdisjoint(names):
        return names
    later = {route.method.function for route in (*app.timers.values(), *job_routes)}
    _, _, codes = _reads(app, migration.method.function, enters_commands=True, skipped=later)
    return {name for code in codes for name in (*names_in(code), *strings_in(code))}


def strings_used_by(app: App, route: Route) -> set[str]:
    """The strings in a handler's code, which include the keywords that it gives to a constructor."""
    _, codes = _reach(app, route)
    return {text for code in codes for text in strings_in(code)}


def names_changed_by(app: App, route: Route) -> set[str]:
    """The attributes that a handler assigns, or whose items it may change."""
    _, codes = _reach(app, route)
    names = set[str]()
    for code in codes:
        for first, second in pairwise(instructions_in(code)):
            is_chain = first.opname in LOADS and second.opname in LOADS
            is_mutation = is_chain and second.argval in (*WRITING_METHODS, *EXCHANGING_METHODS)
            if is_mutation or first.opname == "STORE_ATTR":
                names.add(first.argval)
        # Such an instruction does not say which dict it changes.
        if any(each.opname in ITEM_STORES for each in instructions_in(code)):
            names |= _dict_fields(app).intersection(_loaded(code))
    return names


def only_adds_to(app: App, route: Route, field: str) -> bool:
    """Whether each use of this attribute in a handler's code is the target of `+=` or `-=`."""
    _, codes = _reach(app, route)
    for code in codes:
        if field in strings_in(code):
            return False
        # On every Python, `a.x += 1` is COPY, LOAD_ATTR, the operand, BINARY_OP, SWAP, STORE_ATTR.
        instructions = list(instructions_in(code))
        for at, each in enumerate(instructions):
            if each.opname in LOADS and each.argval == field:
                if instructions[at - 1].opname != "COPY":
                    return False
            elif each.opname == "STORE_ATTR" and each.argval == field:
                operation, swap = instructions[at - 2 : at]
                if operation.argrepr not in ("+=", "-=") or swap.opname != "SWAP":
                    return False
    return True


def with_commands(app: App, migration: AppliedMigration) -> AppliedMigration:
    """An applied migration, as if it read what the commands that it names read in this App."""
    attributes = set(migration.attributes)
    for route in app.commands.values():
        methods = {name.rpartition(".")[2] for name in message_names(route.message)}
        if route.actor.id in migration.actor_types and not methods.isdisjoint(migration.attributes):
            _, codes = _reach(app, route)
            attributes.update(name for code in codes for name in _loaded(code))
    return AppliedMigration(migration.code, migration.actor_types, tuple(sorted(attributes)))


def _dict_fields(app: App) -> set[str]:
    actors = app.shared_schema()["actors"].values()
    fields = (field for actor in actors for field in actor["fields"])
    return {field["name"] for field in fields if split_type(field["type"])[0] == "dict"}


def has_loop(app: App, migration: Route) -> bool:
    """Whether a migration may reach more actors than those that it names one by one."""
    if REPEATING_CALLS & names_used_by(app, migration):
        return True
    _, codes = _reach(app, migration)
    if any(each.opname == "FOR_ITER" for code in codes for each in instructions_in(code)):
        return True
    # No instruction marks a `while` on every version of Python.
    function = parsed(mark_of(migration).source)
    return function is not None and any(isinstance(node, ast.While) for node in ast.walk(function))


def types_used_by(app: App, route: Route) -> set[int]:
    """The actor types that a handler names, itself or in the commands that it runs."""
    classes, _ = _reach(app, route)
    return {id for id, actor in app.actor_types.items() if classes & {*actor.cls.__mro__}}


def intent_of(versions: Versions, version: int) -> Intent:
    """What the upcasters from this version on say about fields.

    An upcaster has looked at a field if its code, or a function or constant that it uses, spells
    out the field's name. Unlike watching it run, that does not depend on the data.
    """
    upcasters: list[Any] = [lift for step, (_, lift) in versions.steps.items() if step >= version]
    droppable = {name for each in upcasters for name in each.__drops__}
    for function in with_helpers(upcasters):
        for value in function.__code__, *values_named_by(function):
            droppable.update(strings_in(value))
    reinterpreted = frozenset(name for each in upcasters for name in each.__reinterprets__)
    return Intent(frozenset(droppable), reinterpreted)


def with_helpers(upcasters: list[Any]) -> list[FunctionType]:
    """These upcasters, and the app's functions that they name, directly or not."""
    packages = packages_of(upcasters)
    functions = list(upcasters)
    for function in functions:  # The loop appends the helpers that it finds.
        for value in values_named_by(function):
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
    """The options of a migration."""
    return vars(route.message)["__migration__"]


def parsed(source: str) -> ast.FunctionDef | None:
    """The syntax tree of a migration's source; None if it has none."""
    try:
        tree = ast.parse(f"if 1:\n{source}" if source[:1].isspace() else source)
    except SyntaxError:
        return None
    return next((node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)), None)


def _identity(source: str) -> str:
    """A hash of a function's body; empty if that is unknown, or does nothing."""
    function = parsed(source)
    body = significant(function.body, function) if function else []
    # A module's name is not part of a build, so the same code may import from another one.
    text = "\n".join(words(body, imported=lambda _: ()))
    return blake2b(text.encode(), digest_size=8).hexdigest() if body else ""


def _reach(app: App, route: Route) -> tuple[set[type], set[CodeType]]:
    """The actor classes and the code that a handler may use, now or in a job."""
    own = [] if route.actor.is_keyless else [route.actor.cls]
    classes, _, codes = _reads(app, route.method.function, own, enters_commands=True)
    return classes, codes


def _reads(
    app: App,
    migration: Any,
    known: Iterable[type] = (),
    *,
    enters_commands: bool = False,
    skipped: Container[object] = (),
) -> tuple[set[type], set[str], set[CodeType]]:
    """The actor classes that a migration names, and the attributes that it loads: itself, in the
    functions that it names, and in the methods that it calls on those classes. Last comes the code of
    all these. A handler whose function is `skipped` is not entered."""
    actors = {base for actor in app.actor_types.values() for base in actor.cls.__mro__}
    packages = packages_of([migration, *(actor.cls for actor in app.actor_types.values())])
    packages -= packages_of([Actor])  # leftfold's own code differs between releases.
    classes = set(known)
    attributes = set[str]()
    seen = set[object]()
    codes = set[CodeType]()
    waiting: list[object] = [migration]
    while waiting:
        reached = reached_from(waiting, skipped)
        for function in reached:
            if not isinstance(function, FunctionType) or not _is_authors(function, packages):
                continue
            codes.add(function.__code__)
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
        waiting = [method for method in waiting if not wraps_any(method, skipped)]
        seen.update(waiting)
        if enters_commands:  # Such as that of a job, which may never get to run.
            waiting += [each.function for each in waiting if isinstance(each, _native.Method)]
            messages = {each for each in reached if isinstance(each, type)} - seen
            seen.update(messages)
            routes = [route for route in app.commands.values() if route.message in messages]
            routes = [route for route in routes if route.method.function not in skipped]
            classes.update(route.actor.cls for route in routes)
            waiting += [route.method.function for route in routes]
    return classes, attributes, codes


def _is_authors(function: FunctionType, packages: set[str]) -> bool:
    """Generated methods, such as a dataclass's `__eq__`, and a library's wrappers claim the app's
    module too. But they read every field, and their code differs between versions of Python."""
    module = ModuleType(str(function.__globals__.get("__name__")))
    return not (function.__code__.co_filename.startswith("<") or is_library(module, packages))


def _loaded(code: CodeType) -> Iterator[str]:
    return (each.argval for each in instructions_in(code) if each.opname in LOADS)


def instructions_in(code: CodeType) -> Iterator[dis.Instruction]:
    """Yield the instructions of nested code too, since only some Pythons inline a comprehension."""
    yield from (each for each in dis.get_instructions(code) if each.opname != "EXTENDED_ARG")
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from instructions_in(constant)
