"""Tells whether the app reads a global or a class attribute, or only updates it, as it does a metric.

It follows second names, functions that return the variable, and helpers that get it as an argument.
"""

import ast
from collections.abc import Iterator
from types import FunctionType

from ...access.function_source import Definition
from ...app_modules.lazy_imports import names_in
from .app_code import AppCode, syntax_of
from .references import References, is_mutable, sole_result
from .writes import holders_of, mentions, name_of, reads

Parameters = tuple[tuple[FunctionType, str], ...]
"""Those that the search has passed through, which ends it in a recursive function."""


def is_read(variable: str, user: FunctionType, code: AppCode) -> bool:
    """`user` is a function that has the variable under this name."""
    names = _names_for(variable, user, code)
    for name in names:  # The loop appends the functions that return it.
        for function, definition in code.functions_naming(name):
            ignored = [
                *_unread_arguments(name, function, definition, code, ()),
                *_fields_named(name, function, definition, code),
            ]
            result = sole_result(definition)
            holders = [*holders_of(result)] if result else []
            if holders and name_of(holders[-1]) == name and function not in code.handlers:
                ignored += holders
                names += {function.__name__}.difference(names)
            if reads(definition, name, ignored):
                return True
    return False


def reads_parameter(
    function: FunctionType, name: str, code: AppCode, passed: Parameters = ()
) -> bool:
    """Whether a function reads what it gets for a parameter, or passes it to one that does."""
    if (function, name) in passed or (definition := syntax_of(function)) is None:
        return False
    ignored = _unread_arguments(name, function, definition, code, (*passed, (function, name)))
    return reads(definition, name, ignored)


def _names_for(variable: str, user: FunctionType, code: AppCode) -> list[str]:
    """Its own name, and those of the globals that are the same object."""
    value = user.__globals__.get(variable)
    if not is_mutable(value, code):
        return [variable]
    named = ((each, name) for each in code.functions for name in names_in(each.__code__))
    return [*{variable, *(name for each, name in named if each.__globals__.get(name) is value)}]


def _unread_arguments(
    name: str, function: FunctionType, definition: Definition, code: AppCode, passed: Parameters
) -> Iterator[ast.AST]:
    references = References(function, definition, code)
    calls = (node for node in ast.walk(definition) if isinstance(node, ast.Call))
    for call in filter(None, map(references.resolved, calls)):
        for parameter, argument in call.arguments.items():
            is_it = mentions(argument, name)
            if is_it and not reads_parameter(call.function, parameter, code, passed):
                yield from holders_of(argument)


def _fields_named(
    name: str, function: FunctionType, definition: Definition, code: AppCode
) -> Iterator[ast.AST]:
    """The uses of a field that only has the same name."""
    references = References(function, definition, code)
    for node in mentions(definition, name) if name in code.field_names else ():
        if isinstance(node, ast.Attribute) and not references.namespace(node.value):
            yield node
