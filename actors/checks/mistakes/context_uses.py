"""Refuses code that assigns `context.time_ns`, and hooks that send things through the context.

A *hook* is a `__post_init__` method. leftfold runs the hook of a stored object again after
commands, so an event or a timer that the hook sends would be repeated.
"""

import ast
from collections.abc import Iterator
from itertools import takewhile
from types import FunctionType
from typing import cast

from ...access.function_source import body_of
from ...app_modules.lazy_imports import names_in
from ...fields.hooks import hook_of
from ..notices.app_warnings import Place
from ..notices.refusals import refuse_new_code
from ..reading.app_code import AppCode, syntax_of
from ..reading.defined_app import DefinedApp
from ..reading.writes import Write, writes_in

SENDING_METHODS = ("emit", "send", "post", "start", "set_timer", "schedule", "for_each")


def refuse_context_misuse(app: DefinedApp, code: AppCode) -> None:
    """Check the hooks of the stored classes, and each function that names the context's time."""
    for hook in filter(None, map(hook_of, app.shapes.classes)):
        if hook.function in code.functions:
            _check_hook(cast(FunctionType, hook.function))
    for function in code.functions:
        if "time_ns" not in names_in(function.__code__):
            continue
        if (definition := syntax_of(function)) is None:
            continue
        for write in writes_in(definition):
            _check_write(write, Place(function.__code__.co_filename, write.node.lineno))


def _check_hook(hook: FunctionType) -> None:
    """Refuse a hook that always sends something. A call under a condition, or after a `return`, is
    accepted, since the hook may make it only once."""
    definition = syntax_of(hook)
    statements = takewhile(_never_returns, body_of(definition) if definition else ())
    lines = {each.lineno for each in statements if type(each) is ast.Expr}
    for method in SENDING_METHODS:
        for call, place in context_calls(hook, method):
            if call.lineno in lines:
                refuse_new_code(
                    f"{hook.__qualname__} runs again after each command, and would repeat `{method}`",
                    "Move that call to where the object is created",
                    at=place,
                )


def _never_returns(statement: ast.stmt) -> bool:
    return not any(isinstance(node, ast.Return) for node in ast.walk(statement))


def _check_write(write: Write, place: Place) -> None:
    if _is_of_context(write.target, "time_ns"):
        refuse_new_code(
            "context.time_ns is the time of the log entry, which other commands share",
            "Keep your own time in a variable. In a test, move the clock with `fold.advance`",
            at=place,
        )


def _is_of_context(node: ast.expr, name: str) -> bool:
    return isinstance(node, ast.Attribute) and node.attr == name and _is_context(node.value)


def context_calls(function: FunctionType, method: str) -> Iterator[tuple[ast.Call, Place]]:
    """Yield the calls of one of the context's methods in a function."""
    definition = syntax_of(function) if method in names_in(function.__code__) else None
    for node in ast.walk(definition) if definition else ():
        match node:
            case ast.Call(func=ast.Attribute(value=owner, attr=name)) if name == method:
                if _is_context(owner):
                    yield node, Place(function.__code__.co_filename, node.lineno)
            case _:
                pass


def _is_context(node: ast.expr) -> bool:
    """Return whether an expression is named like a handler's context."""
    return ast.unparse(node).endswith(("context", "ctx"))
