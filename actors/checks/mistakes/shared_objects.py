"""Refuses handlers that keep state in a global object, a closure or a generator of random numbers.

Such code shows no assignment to a global, which is what shared_state.py looks for.
"""

import ast
from collections.abc import Iterator
from inspect import getmembers_static
from random import Random
from types import FunctionType
from typing import cast

from ...access.function_source import Definition, nodes_in
from ...codec.records import is_record
from ..reading.app_code import AppCode, syntax_of
from ..reading.references import References
from ..reading.writes import fills_memo, reads, starts_afresh, writes_in

KEEP_IN_FIELD = "Keep it in a field of an actor"
Finding = tuple[ast.stmt | ast.expr, str, str]
"""A piece of code, the source of what it changes, and the remedy."""


def hidden_changes(
    definition: Definition, references: References, code: AppCode
) -> Iterator[Finding]:
    """Yield the places where a function changes such a thing, if the app depends on that."""
    nodes = nodes_in(definition)
    statements = ast.iter_child_nodes(definition)
    outer = {name for node in statements if type(node) is ast.Nonlocal for name in node.names}
    loaded = {node.id for node in nodes if type(node) is ast.Name and type(node.ctx) is ast.Load}
    is_seeded = any(type(node) is ast.Attribute and node.attr == "seed" for node in nodes)
    for node in nodes:
        match node:
            case ast.AugAssign(target=ast.Name(id=name)) if name in outer & loaded:
                yield node, name, KEEP_IN_FIELD
            case ast.Call(func=ast.Attribute(value=owner, attr=method)):
                shared = references.shared(owner)
                cls = type(cast(object, shared and shared.value))
                if cls is Random and not is_seeded:
                    yield node, ast.unparse(owner), "Use `context.rng`"
                elif code.is_own(cls) and (attribute := _attribute_kept_by(cls, method, code)):
                    yield node, f"{ast.unparse(owner)}.{attribute}", KEEP_IN_FIELD
            case _:
                pass


def _attribute_kept_by(cls: type, name: str, code: AppCode) -> str | None:
    """An attribute that this method changes, and that it or another one which the app calls reads."""
    members = getmembers_static(cls)
    methods = {key: value for key, value in members if type(value) is FunctionType}
    if name not in methods or (definition := syntax_of(methods[name])) is None:
        return None
    references = References(methods[name], definition, code, owner=cls)
    used = [syntax_of(each) for key, each in methods.items() if any(code.functions_naming(key))]
    for write in writes_in(definition):
        if (path := references.path_from_self(write.target)) is None:
            continue
        if fills_memo(write, definition) or starts_afresh(path[0], definition):
            continue
        # A record's fields are read from outside, as a price is.
        outside = code.functions_naming(path[0]) if is_record(cls) else ()
        readers = (each for function, each in outside if function in code.called)
        if any(reads(each, path[0]) for each in (*used, *readers) if each):
            return path[0]
    return None
