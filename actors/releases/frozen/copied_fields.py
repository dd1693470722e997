"""Tells the source of a copy from its target, as in `Address.at(user.key).city = user.city`.

A migration is consent to remove its source, but not its target. And a release that removes a migration
along with its target has reverted it, while one that removes its source has only tidied up.

Both fields often have the same name, so this follows the actors through the migration's syntax tree.
In any doubt, a field counts as neither.
"""

import ast
from collections.abc import Iterator
from types import FunctionType
from typing import cast

from attrs import frozen

from ...app import App
from ...schema.routes import Route
from ..inspecting.code_reading import mark_of, parsed
from .migration_code import names_used_by_callees, strings_used_by

LOOKUPS = ("all", "at", "find", "get")

Field = tuple[int, str]
"""The id of an actor type, and the name of one of its fields."""


def is_only_copied(app: App, migration: Route, actor_type: int, field: str) -> bool:
    """Whether all that a migration does with this field is to test it, and to store it elsewhere."""
    body = _body_of(app, migration)
    if body is None:
        return False
    uses = body.uses().get((actor_type, field))
    return uses is not None and uses <= set(body.inputs())


def targets_of(app: App, migration: Route) -> set[Field]:
    """The fields that a migration assigns, and never reads."""
    body = _body_of(app, migration)
    if body is None:
        return set()
    assignments = (node for node in ast.walk(body.function) if isinstance(node, ast.Assign))
    assigned = {target for node in assignments for target in node.targets}
    return {field for field, uses in body.uses().items() if uses <= assigned}


def _body_of(app: App, migration: Route) -> _Body | None:
    function = parsed(mark_of(migration).source)
    if function is None:
        return None
    types = {id(actor.cls): actor.id for actor in app.actor_types.values()}
    module = cast(FunctionType, migration.method.function).__globals__
    classes = {name: types[id(value)] for name, value in module.items() if id(value) in types}
    hidden = names_used_by_callees(app, migration) | strings_used_by(app, migration)
    return _Body(function, classes, hidden)


@frozen
class _Body:
    function: ast.FunctionDef
    classes: dict[str, int]
    """The ids of the actor types, by their names in the migration's module."""
    hidden: set[str]
    """The names that the migration may use in ways that its body does not show."""

    def uses(self) -> dict[Field, set[ast.expr]]:
        """The mentions of each field, unless it may have others."""
        uses: dict[Field, set[ast.expr]] = {}
        doubtful = set(self.hidden)
        for node in ast.walk(self.function):
            if isinstance(node, ast.Attribute):
                actor_type = self.actor_type_of(node.value)
                if actor_type is None:
                    doubtful.add(node.attr)
                else:
                    uses.setdefault((actor_type, node.attr), set()).add(node)
        return {(id, name): nodes for (id, name), nodes in uses.items() if name not in doubtful}

    def inputs(self) -> Iterator[ast.AST]:
        """Yield all parts of the conditions, and of the values that are assigned to attributes."""
        for node in ast.walk(self.function):
            match node:
                case ast.If(test=value) | ast.Assign(targets=[ast.Attribute()], value=value):
                    yield from ast.walk(value)
                case _:
                    pass

    def actor_type_of(self, expression: ast.expr) -> int | None:
        """The actor type of a lookup, or of a variable that only lookups set; None if unknown."""
        match expression:
            case ast.Call(func=ast.Name(id="former"), args=[actor]):
                return self.actor_type_of(actor)
            case ast.Name():
                return self._type_of_variable(expression)
            case _:
                return self._looked_up(expression)

    def _type_of_variable(self, variable: ast.Name) -> int | None:
        values: dict[ast.AST, ast.expr] = {}
        types = set[int | None]()
        for node in ast.walk(self.function):  # A statement comes before its parts.
            match node:
                case ast.For(target=target, iter=value) | ast.Assign(targets=[target], value=value):
                    values[target] = value
                case ast.Name(id=variable.id, ctx=ast.Store()):
                    types.add(self._looked_up(values.get(node)))
                case _:
                    pass
        return types.pop() if len(types) == 1 else None

    def _looked_up(self, expression: ast.expr | None) -> int | None:
        match expression:
            case ast.Call(func=ast.Attribute(value=ast.Name(id=name), attr=how)) if how in LOOKUPS:
                return self.classes.get(name)
            case _:
                return None
