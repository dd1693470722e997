"""Names the lambdas of a module, and the functions that are defined inside of others.

The state stores a function by a name, which must mean the same in the next release. A lambda is
named by its scope and its source text, since a release may put another lambda in the same spot. An
inner function has Python's qualified name. If another function shares that name, neither gets one.
No name includes a position, since a release that swapped two functions would then swap their
meanings.
"""

import ast
from collections import Counter
from collections.abc import Iterator
from types import CodeType, ModuleType
from typing import Any
lazy import warnings

Span = tuple[int | None, ...]
"""A range of source text: its first line, last line, first column and end column."""


def inner_functions(module: ModuleType, source: str | bytes) -> dict[CodeType, str]:
    """Map the code of each lambda and inner function of a module to its name. closures.py appends
    the variables that a closure uses."""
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
    """Tell whether two names of the form `module:qualified_name text` mean the same lambda.

    The texts must be equal. A release may move a lambda within its module, or move its scope to
    another module, but not both. With both changed, only the text would be left to go by, and
    unrelated lambdas often have the same text.
    """
    module, _, path = name.partition(":")
    other_module, _, other_path = other.partition(":")
    _, _, text = path.partition(" ")
    _, _, other_text = other_path.partition(" ")
    if not text or text != other_text:
        return False
    return module == other_module or path == other_path


def parsed(source: str | bytes) -> ast.Module:
    """Parse a source without warnings, which Python has already given on import."""
    with warnings.catch_warnings(action="ignore"):
        return ast.parse(source)


def source_of(module: ModuleType) -> str | bytes | None:
    """Return a module's source, or None if its loader cannot supply it."""
    loader: Any = getattr(module, "__loader__", None)
    try:
        return loader.get_source(module.__name__)
    except AttributeError, ImportError:
        return _file_text(module)


def _file_text(module: ModuleType) -> bytes | None:
    """Read a module's file, since some loaders, such as pytest's, have no `get_source`."""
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
    """Return the source of a lambda, or None. It is found through the position of the return
    instruction, which is that of the lambda's body."""
    if code.co_name != "<lambda>":
        return None
    for span in reversed([*code.co_positions()]):
        if span in texts:
            return texts[span]
    return None
