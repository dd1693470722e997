"""Refuses values that an app's classes take from the clock or from randomness when they are imported.

A default such as `created: datetime = datetime.now(UTC)` is computed once in each process, so replicas
and restarts disagree on it. No trace of the call is left in the class, so its source is read.

A *draw* is a call of the clock or of randomness. A global is *tainted* if its value comes from a
draw, directly or through other tainted globals, as with `STARTED = time.time()`.
"""

import ast
import linecache
import re
import sys
from collections.abc import Container, Iterator
from typing import Any

from ...access.function_source import parsed
from ...determinism.advice import CALENDAR_REMEDY, CLOCK, RANDOMNESS, SECRETS_REMEDY
from ...determinism.handler_code import refused
from ..notices.app_warnings import Place
from ..notices.refusals import refuse_new_code
from ..reading.app_code import AppCode
from ..reading.defined_app import DefinedApp
from ..reading.resolver import value_in

SUSPECTS = (
    *(r"now\(", r"today\(", "uuid[14]", r"urandom\("),
    *(
        rf"{module}(?<![a-z]{module})(\.\w+\(| import | as )"
        for module in ("time", "random", "secrets")
    ),
)
"""Patterns for a quick search, which saves parsing most modules. A search is fast only if its
pattern begins with plain letters. So a module's name comes first, and a lookbehind then checks that
it is not the end of a longer word, such as "datetime"."""
OWN_METHOD = r"\b(def |self\.)\w*$"
"""The text before a match that is only a part of a method's name, as in `def pay_now(` or
`self.pay_now(`. Such a match is no call at import."""

Draw = tuple[str, str]
"""The name of the function that draws, and the remedy to report."""


def refuse_import_values(app: DefinedApp, code: AppCode) -> None:
    """Check the defaults of all that is stored or sent, and the globals that their methods read."""
    classes = [*code.decoded, *code.stored_models]
    classes += (base for actor in app.actor_types.values() for base in actor.cls.__mro__[1:])
    modules = {cls.__module__ for cls in classes if code.is_own(cls)}
    # The message class of a method is named like `Account.deposit`, so take the last two parts.
    owner_names = {part for cls in classes for part in cls.__qualname__.split(".")[-2:]}
    for module in sorted(modules):
        for place, owner, call, remedy in _values_made_at_import(module, owner_names, code):
            refuse_new_code(
                f"{owner} gets a value from {call} once, at import, so all objects would share it, "
                "and each restart would change it",
                f"Compute it in a handler: {remedy}",
                at=place,
            )


def _values_made_at_import(
    module: str, owner_names: Container[str], code: AppCode
) -> Iterator[tuple[Place, str, str, str]]:
    """Find the values that a module's classes and functions with these names draw at import. Yields
    the line, the name of its class or function, the call and a remedy."""
    module_globals: dict[str, Any] = getattr(sys.modules.get(module), "__dict__", {})
    file = module_globals.get("__file__") or ""
    text = "".join(linecache.getlines(file))
    if not _has_suspect(text):
        return
    tree = parsed(text)
    # The module's variables whose values come from such a call, each with that call.
    tainted: dict[str, Draw] = {}
    for node in tree.body:
        if isinstance(node, ast.Assign | ast.AnnAssign) and node.value:
            for _, draw in _draws_in(node.value, module_globals, tainted):
                targets = node.targets if isinstance(node, ast.Assign) else [node.target]
                tainted |= {target.id: draw for target in targets if isinstance(target, ast.Name)}
    functions = (node for node in tree.body if isinstance(node, ast.FunctionDef))
    for owner in (*functions, *_classes_in(tree)):
        if owner.name in owner_names:
            for member in owner.body if isinstance(owner, ast.ClassDef) else [owner]:
                for line, draw in _draws_in_member(member, module_globals, tainted, code):
                    yield Place(file, line), owner.name, *draw


def _has_suspect(text: str) -> bool:
    """Return whether a module's text may call the clock or randomness, and so is worth parsing."""
    starts = (match.start() for suspect in SUSPECTS for match in re.finditer(suspect, text))
    preceding = (text[text.rfind("\n", 0, start) + 1 : start] for start in starts)
    return any(re.search(OWN_METHOD, line_start) is None for line_start in preceding)


def _classes_in(module: ast.Module) -> list[ast.ClassDef]:
    """Find all class statements in a module. Expressions are skipped, since they make up most nodes
    and define no class."""
    nodes: list[ast.AST] = [module]
    for node in nodes:  # The list grows during the loop.
        nodes += (child for child in ast.iter_child_nodes(node) if not isinstance(child, ast.expr))
    return [node for node in nodes if isinstance(node, ast.ClassDef)]


def _draws_in_member(
    member: ast.stmt, module_globals: dict[str, Any], tainted: dict[str, Draw], code: AppCode
) -> Iterator[tuple[int, Draw]]:
    """Yield the nondeterministic values that one statement of a class uses, each with its line: in
    an assignment, in a parameter's default, or as a tainted global in a method's body."""
    if isinstance(member, ast.Assign | ast.AnnAssign) and member.value:
        yield from _draws_in(member.value, module_globals, tainted)
    elif isinstance(member, ast.FunctionDef):
        for default in filter(None, (*member.args.defaults, *member.args.kw_defaults)):
            yield from _draws_in(default, module_globals, tainted)
        # The body matters only if there is a tainted global, and a handler may call this function.
        if not tainted or all(each.__name__ != member.name for each in code.called):
            return
        if any("query" in ast.unparse(decorator) for decorator in member.decorator_list):
            return  # A query may differ between replicas.
        nodes = [node for statement in member.body for node in ast.walk(statement)]
        local_names = {each.arg for each in ast.walk(member) if isinstance(each, ast.arg)}
        local_names |= {
            n.id for n in nodes if isinstance(n, ast.Name) and isinstance(n.ctx, ast.Store)
        }
        for node in nodes:
            if isinstance(node, ast.Name) and node.id in tainted and node.id not in local_names:
                yield node.lineno, tainted[node.id]


def _draws_in(
    node: ast.AST, module_globals: dict[str, Any], tainted: dict[str, Draw]
) -> Iterator[tuple[int, Draw]]:
    """Yield the nondeterministic parts of an expression that is evaluated at import."""
    if isinstance(node, ast.Name) and node.id in tainted:
        yield node.lineno, tainted[node.id]
    elif isinstance(node, ast.Call) and (draw := refused(value_in(node.func, module_globals))):
        # Of the calls that a handler must not make, only those of the clock and of randomness count
        # here. They are recognized by their remedies.
        _, remedy = draw
        if remedy.startswith((CALENDAR_REMEDY, CLOCK.remedy, RANDOMNESS.remedy, SECRETS_REMEDY)):
            yield node.lineno, draw
    elif not isinstance(node, ast.Lambda):
        for child in ast.iter_child_nodes(node):
            yield from _draws_in(child, module_globals, tainted)
