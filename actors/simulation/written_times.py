"""Finds the durations and dates that a handler writes out, as in `timedelta(days=30)`, so that a
simulation can pause for that long.

They are calls, and so are not among the constants of its code. Only calls of `timedelta`, `date` and
`datetime` are evaluated, and only if their arguments are made of literals and globals.
"""

import ast
import inspect
from collections.abc import Iterator
from contextlib import suppress
from datetime import date, datetime, timedelta
from functools import lru_cache
from tokenize import TokenError
from types import CodeType
from typing import Any

CLASSES = timedelta, date, datetime
NAMES = frozenset(cls.__name__ for cls in CLASSES)
TIMER_OPTIONS = "after", "every", "at"
"""The keywords that set a timer. Their values are left out, since a simulation waits for timers
anyway."""


def times_written_in(code: CodeType, names: dict[str, Any]) -> Iterator[timedelta | date]:
    """Yield the durations and dates that one function writes out. `names` has its globals."""
    if NAMES.isdisjoint(code.co_names):
        return
    for call in _calls_in(code):
        with suppress(Exception):  # The call may use a local variable, or be invalid.
            function = _evaluate(call.func, names)
            if getattr(function, "__self__", function) in CLASSES:
                yield _evaluate(call, names)


def _evaluate(expression: ast.expr, names: dict[str, Any]) -> Any:
    return eval(compile(ast.Expression(expression), "<time>", "eval"), names)


@lru_cache(4_096)
def _calls_in(code: CodeType) -> list[ast.Call]:
    """Parse a function's source, and return its calls of the three classes."""
    try:
        source = inspect.getsource(code)
        # A method's source is indented, and so parses only as the body of a block.
        nodes = list(ast.walk(ast.parse(f"if 1:\n{source}" if source[:1].isspace() else source)))
    except OSError, SyntaxError, TokenError:
        return []
    keywords = (node for node in nodes if isinstance(node, ast.keyword))
    of_timers = [keyword.value for keyword in keywords if keyword.arg in TIMER_OPTIONS]
    calls = (node for node in nodes if isinstance(node, ast.Call) and node not in of_timers)
    return list(filter(_is_plain_constructor, calls))


def _is_plain_constructor(call: ast.Call) -> bool:
    """Return whether this calls one of the three classes, with no other call in its arguments."""
    name = ast.unparse(call.func).removesuffix(".fromisoformat").rpartition(".")[2]
    return name in NAMES and sum(isinstance(node, ast.Call) for node in ast.walk(call)) == 1
