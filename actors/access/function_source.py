"""Finds the syntax tree of a function, and the values of the names in it, for the checks and
reports that read an app's guards and handlers.

A source may be missing, or have changed since its import, so nothing replicated may depend on this.
"""

import ast
import linecache
import warnings
from collections import ChainMap
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from types import CodeType, FunctionType
from typing import Any
from weakref import WeakKeyDictionary

from ..app_modules.opaque_objects import Namespace

Definition = ast.FunctionDef | ast.Lambda
_known = WeakKeyDictionary[FunctionType, Definition | None]()


def definition_of(function: FunctionType) -> Definition | None:
    """Return a function's syntax tree, or None if its source cannot be found. The answer is cached,
    since the file may change later."""
    if function not in _known:
        _known[function] = _find(function.__code__, parsed(_source_of(function)))
    return _known[function]


def body_of(definition: Definition) -> list[ast.stmt]:
    """Return a definition's statements, without a docstring. A lambda's body becomes one
    `return`."""
    if isinstance(definition, ast.Lambda):
        return [ast.Return(definition.body)]
    return definition.body if ast.get_docstring(definition) is None else definition.body[1:]


@lru_cache(32)
def nodes_in(definition: Definition) -> tuple[ast.AST, ...]:
    """Return a definition's nodes in the order of `ast.walk`, which is too slow to repeat for each
    check."""
    return tuple(ast.walk(definition))


def variables_of(function: FunctionType) -> Mapping[str, object]:
    """Return the values of the names in a function, as far as they are known without calling it:
    defaults, closure variables and globals. Its other local variables map to None."""
    code = function.__code__
    parameters = code.co_varnames[: code.co_argcount]
    local_values: dict[str, Any] = dict.fromkeys((*code.co_varnames, *code.co_cellvars))
    # The defaults belong to the last parameters, so pair them up from the end.
    local_values.update(
        zip(reversed(parameters), reversed(function.__defaults__ or ()), strict=False)
    )
    local_values |= function.__kwdefaults__ or {}
    for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # The cell is still empty.
            local_values[name] = cell.cell_contents
    return Namespace(ChainMap(local_values, function.__globals__))


def _source_of(function: FunctionType) -> str:
    """Return the source of a function's module. Its loader is asked first: a build from the log has
    the file names of code that has changed since."""
    file, module_globals = function.__code__.co_filename, function.__globals__
    if not file.startswith("<"):
        with suppress(AttributeError, ImportError, KeyError):
            return module_globals["__loader__"].get_source(module_globals["__name__"]) or ""
    return "".join(linecache.getlines(file))


@lru_cache(8)
def parsed(source: str) -> ast.Module:
    """Parse a source, or return an empty module if it cannot be parsed."""
    try:
        with warnings.catch_warnings(action="ignore"):
            return ast.parse(source)
    except SyntaxError, ValueError, RecursionError:
        return ast.Module([], [])


def _definitions_around(line: int, module: ast.Module) -> Iterator[Definition]:
    """Yield the definitions that include a line, outermost first. Statements on other lines are
    skipped, which saves time."""
    nodes: list[ast.AST] = [module]
    for node in nodes:  # The list grows during the loop.
        if isinstance(node, Definition):
            yield node
        nodes += (child for child in ast.iter_child_nodes(node) if _may_include(child, line))


def _may_include(node: ast.AST, line: int) -> bool:
    if not isinstance(node, ast.stmt):
        return True
    first = min(each.lineno for each in (node, *getattr(node, "decorator_list", ())))
    return first <= line <= (node.end_lineno or line)


def _find(code: CodeType, module: ast.Module) -> Definition | None:
    """Return the definition in a module from which this code was compiled, or None."""
    definitions = _definitions_around(code.co_firstlineno, module)
    wanted = code.co_name, code.co_firstlineno
    found = [each for each in definitions if _name_and_line(each) == wanted]
    # Several lambdas may begin on one line. Tell them apart by the positions of their instructions.
    if len(found) > 1:
        found = [each for each in found if isinstance(each, ast.Lambda) and _holds(each.body, code)]
    return found[-1] if found else None


def _name_and_line(definition: Definition) -> tuple[str, int]:
    if isinstance(definition, ast.Lambda):
        return "<lambda>", definition.lineno
    return definition.name, min(node.lineno for node in (definition, *definition.decorator_list))


def _holds(expression: ast.expr, code: CodeType) -> bool:
    """Return whether the instruction that begins last lies within this expression."""
    starts = ((line or 0, column or 0) for line, _, column, _ in code.co_positions())
    end = expression.end_lineno or 0, expression.end_col_offset or 0
    return (expression.lineno, expression.col_offset) <= max(starts) < end
