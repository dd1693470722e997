"""Computes a *program slice*: the parts of a function on which one of its expressions depends.

A release should report a change to a handler's check of access, and stay silent about any other
edit. In this handler, the slice of the `raise` is the first three lines:

    admins = self.admins
    if self.context.caller not in admins:
        raise Forbidden
    self.count += 1

The expression of interest is the *site*. Its slice has the conditions around it, the conditions of
earlier exits, and the statements that set the variables in any of these. This reads only the syntax
tree, and knows nothing of what a name refers to.
"""

import ast
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator
from typing import Any, cast

from ...access.function_source import Definition
from ..inspecting.code_reading import EXCHANGING_METHODS, WRITING_METHODS

EVERYWHERE = frozenset(("self", "cls", "context"))
"""The variables that occur in most statements. That two statements share one does not show that
they are related."""

Condition = list[ast.AST]
"""A condition: a constant that names a branch, such as "If.body", followed by the nodes that decide
whether that branch runs."""


class Slicer:
    """The finder of slices in one function's body."""

    def __init__(self, definition: Definition) -> None:
        body = [definition.body] if isinstance(definition, ast.Lambda) else definition.body
        self._parents: dict[ast.AST, tuple[ast.AST, str]] = {}
        """Each node's parent, with the parent's field that holds it."""
        nodes: list[ast.AST] = [*body]
        for node in nodes:  # The list grows during the loop.
            for name, child in _children(node):
                self._parents[child] = node, name
                nodes.append(child)
        self.nodes = sorted((node for node in nodes if hasattr(node, "lineno")), key=_position)
        """The nodes of the body, in the order of the source."""
        self._setters = defaultdict[str, list[ast.AST]](list)
        """The nodes that set each variable."""
        for node in self.nodes:
            if name := _variable_set_by(node):
                self._setters[name].append(node)

    def slice_of(
        self, site: ast.AST, inputs: list[ast.AST], *, with_all_conditions: bool
    ) -> list[ast.AST]:
        """Return the nodes on which `site` depends. `inputs` are the parts of `site` that matter.
        Without `with_all_conditions`, a condition counts only if it shares a variable with them."""
        variables = variables_in(self.with_setters(site, inputs)) - EVERYWHERE
        conditions = [
            condition
            for node in (site, *self._exits_before(site))
            for condition in self._conditions_of(node)
            if with_all_conditions or variables & variables_in(condition)
        ]
        return self.with_setters(site, [*inputs, *(part for each in conditions for part in each)])

    def with_setters(self, site: ast.AST, parts: list[ast.AST]) -> list[ast.AST]:
        """Return the parts, and whatever gives their variables a value before `site`, directly or
        not."""
        found, waiting, seen = list[ast.AST](), deque(parts), set[str](EVERYWHERE)
        while waiting:
            part = waiting.popleft()
            found.append(part)
            names = [name for name in names_in_order([part]) if name not in seen]
            seen.update(names)
            for setter in (setter for name in names for setter in self._setters.get(name, ())):
                if _position(setter) < _position(site):
                    waiting += self._parts_of_setter(setter)
        return found

    def shown_conditions(self, site: ast.AST) -> list[str]:
        """Return the conditions of the `if` statements around a node, outermost first."""
        return [
            ast.unparse(node.test if branch == "body" else ast.UnaryOp(ast.Not(), node.test))
            for node, branch in reversed([*self._ancestors(site)])
            if isinstance(node, ast.If) and branch != "test"
        ]

    def _ancestors(self, node: ast.AST) -> Iterator[tuple[ast.AST, str]]:
        """Yield a node's ancestors, innermost first, each with its field that leads to the node."""
        while node in self._parents:
            node, branch = self._parents[node]
            yield node, branch

    def _conditions_of(self, node: ast.AST) -> Iterator[Condition]:
        for ancestor, branch in self._ancestors(node):
            if deciding := _deciding(ancestor, branch, node):
                yield [ast.Constant(f"{type(ancestor).__name__}.{branch}"), *deciding]

    def _exits_before(self, site: ast.AST) -> Iterator[ast.AST]:
        """Yield the `return`, `break` and `continue` statements that can skip a site. A `raise` is
        left out, since it fails the whole handler."""
        around = {node for node, _ in self._ancestors(site)}
        for node in self.nodes:
            if _position(node) >= _position(site) or node in around:
                continue
            if isinstance(node, ast.Return):
                yield node
            elif isinstance(node, ast.Break | ast.Continue):
                # It can skip the site only if the site is inside the loop that it leaves.
                ancestors = (each for each, _ in self._ancestors(node))
                loop = next(each for each in ancestors if isinstance(each, ast.For | ast.While))
                if loop in around:
                    yield node

    def _parts_of_setter(self, setter: ast.AST) -> list[ast.AST]:
        """Return the statement that contains a node which sets a variable, and that statement's
        conditions. Of a `for` loop, only the head is included."""
        for node in (setter, *(node for node, _ in self._ancestors(setter))):
            # A comprehension's variables are local to it, so no statement sets them.
            if isinstance(node, ast.comprehension):
                break
            if isinstance(node, ast.stmt | ast.NamedExpr | ast.withitem):
                own = [node.target, node.iter] if isinstance(node, ast.For) else [node]
                return [*own, *(part for each in self._conditions_of(node) for part in each)]
        return []


def variables_in(nodes: Iterable[ast.AST]) -> set[str]:
    """Return the names that these nodes use, other than attributes."""
    return set(names_in_order(nodes))


def names_in_order(nodes: Iterable[ast.AST]) -> list[str]:
    """Return the same names as `variables_in`, in the order in which a walk of the nodes meets
    them."""
    names = (each.id for node in nodes for each in ast.walk(node) if isinstance(each, ast.Name))
    return [*dict.fromkeys(names)]


def _position(node: Any) -> tuple[int, int]:
    return node.lineno, node.col_offset


def _children(node: ast.AST) -> Iterator[tuple[str, ast.AST]]:
    for name, value in ast.iter_fields(node):
        values = cast(list[object], value) if isinstance(value, list) else [value]
        yield from ((name, child) for child in values if isinstance(child, ast.AST))


def _variable_set_by(node: ast.AST) -> str:
    """Return the variable that a node assigns, or whose contents it changes, or ""."""
    match node:
        case ast.Name(name, ast.Store()) | ast.FunctionDef(name):
            return name
        case ast.Subscript(ast.Name(name), _, ast.Store() | ast.Del()):
            return name
        case ast.Attribute(ast.Name(name), method):
            return name if method in (*WRITING_METHODS, *EXCHANGING_METHODS) else ""
        case _:
            return ""


def _deciding(node: ast.AST, branch: str, inner: ast.AST) -> list[ast.AST]:
    """Return the parts of a node that decide whether `inner`, which lies in its field `branch`,
    runs."""
    match node, branch:
        case ast.If() | ast.IfExp() | ast.While(), "body" | "orelse":
            return [node.test]
        case ast.For(), "body" | "orelse":
            return [node.target, node.iter]
        case ast.With(), "body":
            return [*node.items]
        case ast.Try(), "body":
            return [*node.handlers]
        case ast.Try(), "handlers" | "orelse":
            return [*node.body, *(each.type for each in node.handlers if each.type)]
        case ast.Match(), "cases":
            tests = (test for each in node.cases for test in (each.pattern, each.guard) if test)
            return [node.subject, *tests]
        case ast.match_case(), "body":
            return [node.pattern]
        case ast.BoolOp(), _:
            return [each for each in node.values[:-1] if inner not in ast.walk(each)]
        case ast.ListComp() | ast.SetComp() | ast.GeneratorExp(), "elt":
            return [*node.generators]
        case _:
            return []
