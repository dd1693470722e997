"""Tells the source of a copy from its target, as in `Address.at(user.key).city = user.city`.

A release that removes a migration along with its target has reverted it. One that removes it along
with its source has only tidied up. Both fields often have the same name, so this follows the actors
through the migration's syntax tree. In any doubt, a field does not count as a source.
"""

import ast
from collections.abc import Iterator
from types import FunctionType
from typing import cast

from attrs import frozen

from ...app import App
from ...schema.routes import Route
from .migration_code import mark_of, names_used_by_callees, parsed, strings_used_by

LOOKUPS = ("all", "at", "find", "get")


def is_only_copied(app: App, migration: Route, actor_type: int, field: str) -> bool:
    """Whether all that a migration does with this field is to test it, and to store it elsewhere."""
    function = parsed(mark_of(migration).source)
    hidden_uses = names_used_by_callees(app, migration) | strings_used_by(app, migration)
    if function is None or field in hidden_uses:
        return False
    types = {id(actor.cls): actor.id for actor in app.actor_types.values()}
    module = cast(FunctionType, migration.method.function).__globals__
    classes = {name: types[id(value)] for name, value in module.items() if id(value) in types}
    body = _Body(function, classes)
    attributes = (node for node in ast.walk(function) if isinstance(node, ast.Attribute))
    owners = {node: body.actor_type_of(node.value) for node in attributes if node.attr == field}
    if None in owners.values():
        return False
    uses = {node for node, owner in owners.items() if owner == actor_type}
    return bool(uses) and uses <= set(body.inputs())


@frozen
class _Body:
    function: ast.FunctionDef
    classes: dict[str, int]
    """The ids of the actor types, by their names in the migration's module."""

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
        if not isinstance(expression, ast.Name):
            return self._looked_up(expression)
        values: dict[ast.AST, ast.expr] = {}
        types = set[int | None]()
        for node in ast.walk(self.function):  # A statement comes before its parts.
            match node:
                case ast.For(target=target, iter=value) | ast.Assign(targets=[target], value=value):
                    values[target] = value
                case ast.Name(id=expression.id, ctx=ast.Store()):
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
