"""What the frozen verdicts conclude from the code of a migration or an upcaster: which fields it uses
and changes, and whether it can reach all actors.

Only names count, so the answers are the same on every Python.
"""

import ast
from collections.abc import Iterable, Iterator, Mapping
from itertools import pairwise
from types import FunctionType
from typing import Any, cast

from ...app import App
from ...app_modules.lazy_imports import names_in
from ...machine_state.state import AppliedMigration
from ...message import message_names
from ...plain.mentions import values_named_by
from ...schema.routes import Route
from ...schema.schema import split_type
from ...versions import Versions
from ..inspecting.code_reading import (
    EXCHANGING_METHODS,
    ITEM_STORES,
    LOADS,
    WRITING_METHODS,
    attributes_loaded_by,
    instructions_in,
    mark_of,
    names_used_by,
    parsed,
    reach_of,
    reads_of,
    strings_in,
    with_helpers,
)
from .meanings import Intent

DEFERRING_CALLS = frozenset(("for_each", "schedule", "set_timer"))
REPEATING_CALLS = DEFERRING_CALLS | {"all", "find", "map"}
"""With these, code can reach any number of actors without a loop of its own."""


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


def names_used_by_callees(app: App, migration: Route) -> set[str]:
    """The attributes and global names in the functions and commands that a migration uses."""
    _, codes = reach_of(app, migration)
    codes.discard(cast(FunctionType, migration.method.function).__code__)
    return {name for code in codes for name in names_in(code)}


def names_used_at_once_by(app: App, migration: Route, job_routes: Iterable[Route]) -> set[str]:
    """Like `names_used_by`. If a migration starts a job or sets a timer, this leaves out what runs
    later: all timer methods, and the handlers of the jobs that were started."""
    names = names_used_by(app, migration)
    if DEFERRING_CALLS.isdisjoint(names):
        return names
    later = {route.method.function for route in (*app.timers.values(), *job_routes)}
    _, _, codes = reads_of(app, migration.method.function, enters_commands=True, skipped=later)
    return {name for code in codes for name in (*names_in(code), *strings_in(code))}


def strings_used_by(app: App, route: Route) -> set[str]:
    """The strings in a handler's code, which include the keywords that it gives to a constructor."""
    _, codes = reach_of(app, route)
    return {text for code in codes for text in strings_in(code)}


def names_changed_by(app: App, route: Route) -> set[str]:
    """The attributes that a handler assigns, or whose items it may change."""
    _, codes = reach_of(app, route)
    names = set[str]()
    for code in codes:
        for first, second in pairwise(instructions_in(code)):
            is_chain = first.opname in LOADS and second.opname in LOADS
            is_mutation = is_chain and second.argval in (*WRITING_METHODS, *EXCHANGING_METHODS)
            if is_mutation or first.opname == "STORE_ATTR":
                names.add(first.argval)
        # Such an instruction does not say which dict it changes.
        if any(each.opname in ITEM_STORES for each in instructions_in(code)):
            names |= _dict_fields(app).intersection(attributes_loaded_by(code))
    return names


def only_adds_to(app: App, route: Route, field: str) -> bool:
    """Whether each use of this attribute in a handler's code is the target of `+=` or `-=`."""
    _, codes = reach_of(app, route)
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
            _, codes = reach_of(app, route)
            attributes.update(name for code in codes for name in attributes_loaded_by(code))
    return AppliedMigration(migration.code, migration.actor_types, tuple(sorted(attributes)))


def _dict_fields(app: App) -> set[str]:
    actors = app.shared_schema()["actors"].values()
    fields = (field for actor in actors for field in actor["fields"])
    return {field["name"] for field in fields if split_type(field["type"])[0] == "dict"}


def has_loop(app: App, migration: Route) -> bool:
    """Whether a migration may reach more actors than those that it names one by one."""
    if REPEATING_CALLS & names_used_by(app, migration):
        return True
    _, codes = reach_of(app, migration)
    if any(each.opname == "FOR_ITER" for code in codes for each in instructions_in(code)):
        return True
    # No instruction marks a `while` on every version of Python.
    function = parsed(mark_of(migration).source)
    return function is not None and any(isinstance(node, ast.While) for node in ast.walk(function))


def types_used_by(app: App, route: Route) -> set[int]:
    """The actor types that a handler names, itself or in the commands that it runs."""
    classes, _ = reach_of(app, route)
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
