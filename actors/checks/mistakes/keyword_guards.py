"""Refuses an `allow` function that returns "owner", "users" or "anyone".

Those words are keywords only when they are passed as `allow=` itself. A function returns the names
of users, so it would admit whoever signs up as "owner".

Only the words that the code itself spells out count. A name in the state may be any word, and is
never a keyword.
"""

import ast
from collections.abc import Iterator
from inspect import unwrap
from types import FunctionType
from typing import Any

from ...access import ANYONE, OWNER, USERS, class_guard
from ...access.function_source import Definition, body_of, variables_of
from ...access.private_events import audience_method, event_guard
from ...app_modules.opaque_objects import member_of
from ...plain.mentions import DEAD_ENDS
from ...plain.methods import function_of
from ..notices.refusals import refuse_new_code
from ..reading.app_code import syntax_of
from ..reading.defined_app import DefinedApp
from ..reading.resolver import Resolver

KEYWORDS = (OWNER, USERS, ANYONE)
REMEDY = (
    "Return users' names, such as the actor's `key` for its owner. To admit everyone only in some "
    "states, pass the keyword itself as `allow=`, and raise Forbidden in the handler"
)
COLLECTIONS = ("list", "set", "frozenset", "tuple", "sorted")
ADDERS = ("append", "add", "extend", "update")


def refuse_keyword_guards(app: DefinedApp) -> None:
    """Check every function that names callers."""
    for function, cls in dict.fromkeys(_functions_of(app)):
        for keyword in sorted(_KeywordSearch(cls).returned_by(function)):
            problem = (
                f'A function that names callers returns "{keyword}", which is no keyword there: it '
                "admits whoever signs up under that name"
            )
            refuse_new_code(problem, REMEDY, at=function)


def _functions_of(app: DefinedApp) -> Iterator[tuple[FunctionType, type]]:
    """Yield each function that names callers, with the class of the actor that it gets."""
    # First collect the guards of methods, of actor classes and of events. Some are None.
    routes = (app.commands | app.queries).values()
    guards = [(route.method.guard, route.actor.cls) for route in routes]
    actors = app.actor_types.values()
    guards += ((class_guard(actor.cls), actor.cls) for actor in actors)
    guards += ((event_guard(event), actor.cls) for actor in actors for event in actor.emits)
    # Then take each guard's `allow=` value, and add the @audience methods. Only those that are
    # functions have source code to search.
    rules: list[tuple[object, type]] = [(guard.allow, cls) for guard, cls in guards if guard]
    rules += ((audience_method(actor.cls), actor.cls) for actor in actors)
    return ((rule, cls) for rule, cls in rules if isinstance(rule, FunctionType))


class _KeywordSearch:
    """Finds the keywords that a function may return, alone or in a collection."""

    def __init__(self, actor: type) -> None:
        self._actor = actor
        self._followed: set[object] = set()
        """The functions, and the (function, variable name) pairs, that have been searched. Each is
        searched only once, so that a cycle ends."""

    def returned_by(self, function: Any) -> set[str]:
        function = unwrap(function_of(function))
        if not isinstance(function, FunctionType) or function in self._followed:
            return set()
        self._followed.add(function)
        if not self._may_name_keyword(function):
            return set()
        results = (node.value for node in _nodes_of(function) if isinstance(node, ast.Return))
        return {word for result in results for word in self._in_expression(result, function)}

    def _may_name_keyword(self, function: FunctionType) -> bool:
        """Tell cheaply whether a function may lead to a keyword. Most guards name only fields and
        users, and their modules then need no parsing."""
        code, variables = function.__code__, variables_of(function)
        names = (*code.co_names, *code.co_varnames, *code.co_cellvars, *code.co_freevars)
        members = (member_of(self._actor, name) for name in code.co_names)
        values = (*code.co_consts, *map(variables.get, names), *members)
        # A value of one of the DEAD_ENDS, such as a str or an int, leads to nothing else. Any other
        # value, such as a function or a list, may lead to a keyword.
        return any(type(value) not in DEAD_ENDS or _keywords_in(value) for value in values)

    def _in_expression(self, node: ast.expr | None, function: FunctionType) -> set[str]:
        """Return the keywords that an expression of a function may evaluate to, or contain."""
        match node:
            case ast.Constant(value=value):
                return _keywords_in(value)
            case ast.Name(id=name):
                return self._in_variable(name, function)
            case ast.Attribute():
                value = self._value_of(node, function)
                is_property = isinstance(value, property)
                return self.returned_by(value.fget) if is_property else _keywords_in(value)
            case ast.Call(func=ast.Name(id=name), args=[items]) if name in COLLECTIONS:
                return self._in_expression(items, function)
            case ast.Call(func=callee):
                return self.returned_by(self._value_of(callee, function))
            case _:
                return {
                    word for part in _parts_of(node) for word in self._in_expression(part, function)
                }

    def _in_variable(self, name: str, function: FunctionType) -> set[str]:
        """Return the keywords that a variable holds already, as a global or a default does, and
        those that the function assigns or adds to it."""
        if (function, name) in self._followed:
            return set()
        self._followed.add((function, name))
        words = _keywords_in(variables_of(function).get(name))
        values = (_value_given_to(name, node) for node in _nodes_of(function))
        return words.union(*(self._in_expression(value, function) for value in values))

    def _value_of(self, node: ast.expr, function: FunctionType) -> object:
        """Resolve an expression in a guard. A guard gets only the actor, so its other parameters
        have their defaults."""
        definition = syntax_of(function)
        assert definition is not None, "the node is a part of it"
        return Resolver(function, definition, self._actor, variables_of(function)).member_of(node)


def _nodes_of(function: FunctionType) -> Iterator[ast.AST]:
    """Yield the nodes of a function's body, without those of the functions within it."""
    definition = syntax_of(function)
    waiting: list[ast.AST] = [*body_of(definition)] if definition else []
    while waiting:
        node = waiting.pop()
        if not isinstance(node, Definition):
            yield node
            waiting += ast.iter_child_nodes(node)


def _value_given_to(variable: str, node: ast.AST) -> ast.expr | None:
    """Return the value that a node assigns or adds to the variable, if it does."""
    match node:
        case (
            ast.Assign(targets=[ast.Name(id=name)], value=value)
            | ast.AnnAssign(target=ast.Name(id=name), value=value)
            | ast.AugAssign(
                target=ast.Name(id=name), value=ast.List() | ast.Set() | ast.Tuple() as value
            )
        ) if name == variable:
            return value
        case ast.Call(func=ast.Attribute(value=ast.Name(id=name), attr=method), args=[value]):
            return value if name == variable and method in ADDERS else None
        case _:
            return None


def _parts_of(node: ast.expr | None) -> list[ast.expr]:
    """Return the expressions whose values may be, or be among, the value of this one."""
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
            # A literal operand is left out. In `prefix + "owner"`, the string is only a piece of a
            # longer caller name, and is not returned as a keyword.
            return [part for part in (left, right) if not isinstance(part, ast.Constant)]
        case _:
            return []


def _keywords_in(value: object) -> set[str]:
    if isinstance(value, list | tuple | set | frozenset):
        return {word for word in KEYWORDS if word in value}
    return {value} if isinstance(value, str) and value in KEYWORDS else set()
