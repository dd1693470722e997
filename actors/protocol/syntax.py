"""Turns Python code into a sequence of words, which is the same for equal syntax trees on every
version of Python.

A node becomes "(" with its type, then the name and the value of each field, and then ")". A list
becomes its items between "[" and "]".

Comments, docstrings, formatting and positions leave no trace. Builds and migrations are identified by
hashes of these words, which logs hold, so the words must never change.
"""

import ast
from collections.abc import Callable, Iterable, Iterator
from itertools import groupby
from typing import Any, TypeVar, cast

T = TypeVar("T")
IGNORED_FIELDS = frozenset(("ctx", "kind", "type_comment", "type_ignores"))
"""Fields of a syntax tree that do not affect what the code does, or that follow from others."""


def words(
    statements: list[ast.stmt],
    *,
    imported: Callable[[Iterator[Any]], Iterable[str]],
    visit: Callable[[ast.AST], None] = lambda _: None,
) -> Iterator[str]:
    """Yield the words of these statements. `imported` gives the words for each group of adjacent
    imports, and `visit` is called with every other node."""
    # Use a stack instead of recursion: a sum of a thousand terms is a thousand nodes deep. The
    # stack holds nodes, lists and finished words. Parts are pushed in reverse, to pop in order.
    stack: list[object] = [statements]
    while stack:
        node = stack.pop()
        if isinstance(node, ast.AST):
            visit(node)
            yield f"({type(node).__name__}"
            stack.append(")")
            for name, value in reversed([*ast.iter_fields(node)]):
                if name in IGNORED_FIELDS:
                    continue
                if isinstance(node, ast.Constant):
                    value = _constant(value)
                elif isinstance(value, list):
                    value = significant(cast(list[object], value), node)
                # Leave out empty fields, since later Pythons have fields that earlier ones lack.
                if value not in (None, []):
                    stack += (value, name)
        elif isinstance(node, list):
            parts: list[object] = ["["]
            for import_kind, group in groupby(cast(list[object], node), _imports):
                if import_kind:
                    parts += imported(group)
                else:
                    parts += group
            stack += ("]", *reversed(parts))
        else:
            yield str(node)


def significant(parts: list[T], parent: ast.AST) -> list[T]:
    """Return the parts that affect what the code does. That leaves out `pass`, docstrings and other
    strings that are statements, and in an f-string the empty strings that Python 3.12 adds."""
    if isinstance(parent, ast.JoinedStr):
        return [part for part in parts if not isinstance(part, ast.Constant) or part.value]
    return [part for part in parts if not isinstance(part, ast.Pass) and not _is_bare_string(part)]


def _is_bare_string(part: object) -> bool:
    constant = part.value if isinstance(part, ast.Expr) else None
    return isinstance(constant, ast.Constant) and isinstance(constant.value, str)


def _imports(part: object) -> int:
    """Return the key by which adjacent imports are grouped: 1 for an import, 2 for `import *`, and
    0 for anything else. A star import replaces earlier imports of the same names, so it must keep
    its position among the others."""
    if not isinstance(part, ast.Import | ast.ImportFrom):
        return 0
    return 2 if part.names[0].name == "*" else 1


def _constant(value: object) -> str:
    # Avoid `repr`. Python refuses to write an integer of thousands of digits in decimal, and the
    # letters that `repr` leaves unescaped depend on the version of Unicode.
    return f"{type(value).__name__} {value:x}" if isinstance(value, int) else ascii(value)
