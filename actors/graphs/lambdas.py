"""Names the lambdas of a module, and the functions that are defined inside of others.

A lambda is named by its scope and its text, since a release may put another in its place. A function has
Python's qualified name, if it is the only one with that. No position is a part of a name, since a release
that swapped two would swap their meanings.
"""

import ast
from collections import Counter
from collections.abc import Iterator
from types import CodeType, ModuleType
from typing import Any
lazy import warnings

Span = tuple[int | None, ...]


def inner_functions(module: ModuleType, source: str | bytes) -> dict[CodeType, str]:
    """Name the code of each. closures.py adds the variables that it uses."""
    tree = parsed(source)
    with warnings.catch_warnings(action="ignore"):
        compiled = compile(tree, module.__name__, "exec", dont_inherit=True)
    codes = [code for code in _codes_in(compiled) if _is_inner(code)]
    namesakes = Counter(code.co_qualname for code in codes)
    texts = {
        _span(node.body): ast.unparse(node) for node in ast.walk(tree) if type(node) is ast.Lambda
    }
    found: dict[CodeType, str] = {}
    for code in codes:
        if text := _text_of(code, texts):
            found[code] = f"{code.co_qualname} {text}"
        elif namesakes[code.co_qualname] == 1 and code.co_name != "<lambda>":
            found[code] = code.co_qualname
    return found


def is_same_lambda(name: str, other: str) -> bool:
    """For two names with their modules. A release may move a lambda within its module, or move its
    scope to another."""
    (module, _, path), (other_module, _, other_path) = name.partition(":"), other.partition(":")
    text, other_text = path.partition(" ")[2], other_path.partition(" ")[2]
    return bool(text) and text == other_text and (module == other_module or path == other_path)


def parsed(source: str | bytes) -> ast.Module:
    """Python has given its warnings when it imported this source."""
    with warnings.catch_warnings(action="ignore"):
        return ast.parse(source)


def source_of(module: ModuleType) -> str | bytes | None:
    """None if its loader has none."""
    loader: Any = getattr(module, "__loader__", None)
    try:
        return loader.get_source(module.__name__)
    except AttributeError, ImportError:
        return _file_text(module)


def _file_text(module: ModuleType) -> bytes | None:
    """Some loaders, such as that of pytest, give only the file."""
    try:
        return module.__loader__.get_data(module.__file__)  # pyright: ignore
    except AttributeError, OSError, TypeError:
        return None


def _codes_in(code: CodeType) -> Iterator[CodeType]:
    for inner in code.co_consts:
        if type(inner) is CodeType:
            yield inner
            yield from _codes_in(inner)


def _is_inner(code: CodeType) -> bool:
    return code.co_name == "<lambda>" or "<locals>" in code.co_qualname


def _span(node: ast.expr) -> Span:
    return node.lineno, node.end_lineno, node.col_offset, node.end_col_offset


def _text_of(code: CodeType, texts: dict[Span, str]) -> str | None:
    """A lambda returns at the position of its body."""
    spans = (span for span in reversed([*code.co_positions()]) if span in texts)
    return texts.get(next(spans, ())) if code.co_name == "<lambda>" else None
