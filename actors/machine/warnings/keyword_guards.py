"""Warns about an `allow` function that returns "owner", "users" or "anyone", which is then a user's name.

Only what the code itself spells out counts. A stored name may be any word, and is never a keyword.
"""

import ast
from collections.abc import Iterator
from inspect import unwrap
from types import FunctionType

from ...access import ANYONE, OWNER, USERS, class_guard
from ...access.function_source import body_of, definition_of, variables_of
from ...access.private_events import audience_method
from ...app import App
from ...app_warnings import warn

KEYWORDS = (OWNER, USERS, ANYONE)
REMEDY = (
    "Return users' names, such as the actor's `key` for its owner. To admit all callers in some "
    "states, give a second method that keyword as its `allow=`, and raise Forbidden there in the others"
)


def warn_about_keywords(app: App) -> None:
    """Check every function that names callers."""
    for function in dict.fromkeys(_functions_of(app)):
        for keyword in sorted(_Returned().by_function(function)):
            problem = (
                f'A function that names callers returns "{keyword}", which is no keyword there: it '
                "admits whoever signs up under that name"
            )
            warn("W310", problem, REMEDY, at=function, about=keyword)


def _functions_of(app: App) -> Iterator[FunctionType]:
    classes = [actor.cls for actor in app.actor_types.values()]
    guards = [*map(class_guard, classes)]
    guards += (route.method.guard for route in (app.commands | app.queries).values())
    options = [*(guard.allow for guard in guards if guard), *map(audience_method, classes)]
    return (option for option in options if isinstance(option, FunctionType))


class _Returned:
    """Finds the keywords that a function may return, alone or in a collection."""

    def __init__(self) -> None:
        self._followed: set[object] = set()

    def by_function(self, function: FunctionType) -> set[str]:
        function = unwrap(function)  # pyright: ignore[reportAssignmentType]
        if function in self._followed or not isinstance(function, FunctionType):  # pyright: ignore[reportUnnecessaryIsInstance]
            return set()
        self._followed.add(function)
        results = (node.value for node in _nodes_of(function) if isinstance(node, ast.Return))
        return {word for result in results for word in self._in(result, function)}

    def _in(self, node: ast.expr | None, function: FunctionType) -> set[str]:
        match node:
            case ast.Constant(value=value):
                return _keywords_in(value)
            case ast.Name(id=name):
                return self._in_variable(name, function)
            case ast.Call(func=ast.Name(id=name)):
                helper = variables_of(function).get(name)
                return self.by_function(helper) if isinstance(helper, FunctionType) else set()
            case _:
                return {word for part in _parts_of(node) for word in self._in(part, function)}

    def _in_variable(self, name: str, function: FunctionType) -> set[str]:
        if (function, name) in self._followed:
            return set()
        self._followed.add((function, name))
        words = _keywords_in(variables_of(function).get(name))
        for node in _nodes_of(function):
            match node:
                case ast.Assign(targets=[ast.Name(id=target)], value=value) if target == name:
                    words |= self._in(value, function)
                case _:
                    pass
        return words


def _nodes_of(function: FunctionType) -> list[ast.AST]:
    definition = definition_of(function)
    statements = body_of(definition) if definition else []
    return [node for statement in statements for node in ast.walk(statement)]


def _parts_of(node: ast.expr | None) -> list[ast.expr]:
    """The expressions whose values may be, or be among, the value of this one."""
    match node:
        case ast.IfExp(body=body, orelse=other):
            return [body, other]
        case ast.BoolOp(values=parts) | ast.List(elts=parts):
            return parts
        case ast.Tuple(elts=parts) | ast.Set(elts=parts):
            return parts
        case ast.Starred(value=part):
            return [part]
        case ast.BinOp(left=left, op=ast.Add() | ast.BitOr(), right=right):
            # A string is a part of a name here, as in `prefix + "owner"`.
            return [part for part in (left, right) if not isinstance(part, ast.Constant)]
        case _:
            return []


def _keywords_in(value: object) -> set[str]:
    if isinstance(value, list | tuple | set | frozenset):
        return {word for word in KEYWORDS if word in value}
    return {value} if isinstance(value, str) and value in KEYWORDS else set()
