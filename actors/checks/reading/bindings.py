"""Finds the expressions that are assigned to a function's local variables, as far as its source
shows them."""

import ast
from collections import Counter
from collections.abc import Iterator

from ...access.function_source import Definition

ANY_ITEM = ast.Constant(...)
"""The key in the subscript that stands for a loop's variable: `x` in `for x in xs` counts as
`xs[...]`."""
ANY_VALUE = ast.Load()
"""The `ctx` object that marks such a subscript, by its identity, if the loop is over the values of
a mapping."""
COMPREHENSIONS = (ast.GeneratorExp, ast.ListComp, ast.SetComp, ast.DictComp)

type Assignment = tuple[str, ast.expr]


class Bindings:
    """The local variables of one function."""

    def __init__(self, definition: Definition) -> None:
        nodes = [*ast.walk(definition)]
        self.inner: dict[ast.AST, ast.expr | None] = {}
        """Each use of a comprehension's or a lambda's own variable, with its value if that is known."""
        for node in nodes:  # Outer nodes come first, so inner ones hide them.
            if node is not definition:
                self.inner |= _inner_variables(node)
        outer = [node for node in nodes if node not in self.inner]
        augmented = {node.target for node in outer if isinstance(node, ast.AugAssign)}
        self.augmented = {node.id for node in augmented if isinstance(node, ast.Name)}
        """The variables that are changed with an operator such as `+=`."""
        parameters = [node.arg for node in outer if isinstance(node, ast.arg)]
        # Count how often each name is bound, other than by an operator such as `+=`. If fewer
        # assigned values are found below, the variable also gets a value that the source does not
        # show.
        counts = Counter(parameters)
        names = (node for node in outer if isinstance(node, ast.Name) and node not in augmented)
        counts.update(name.id for name in names if isinstance(name.ctx, ast.Store))
        self.names = counts.keys() | self.augmented | {_variable_of(node) for node in self.inner}
        """The names of all local variables, including the parameters."""
        self.parameters = {name for name in parameters if counts[name] == 1}
        """The parameters that are never reassigned."""
        assigned: dict[str, list[ast.expr]] = {}
        for name, value in (pair for node in outer for pair in _assigned_by(node)):
            assigned.setdefault(name, []).append(value)
        self.values = {
            name: [value for value in values if not is_none(value)] or values
            for name, values in assigned.items()
            if len(values) == counts[name]
        }
        """The assigned expressions of each variable whose assignments are all known. An assignment
        of None is left out, unless there is no other."""


def is_none(node: ast.expr) -> bool:
    """Return whether an expression is `None` itself."""
    return isinstance(node, ast.Constant) and node.value is None


def is_of_values(item: ast.Subscript) -> bool:
    """Return whether a subscript stands for the variable of a loop over `values()` or `items()`."""
    return item.ctx is ANY_VALUE


def _variable_of(node: ast.AST) -> str:
    return getattr(node, "arg", None) or getattr(node, "id", "")


def _inner_variables(node: ast.AST) -> dict[ast.AST, ast.expr | None]:
    """Map each use of a lambda's or a comprehension's own variables to its value, or to None if
    that is unknown."""
    values: dict[str, ast.expr | None] = {}
    outside: set[ast.AST] = set()
    if isinstance(node, ast.Lambda):
        values = {each.arg: None for each in ast.walk(node.args) if isinstance(each, ast.arg)}
    elif isinstance(node, COMPREHENSIONS):
        outside = {*ast.walk(node.generators[0].iter)}
        for loop in node.generators:
            values |= dict.fromkeys(filter(None, map(_variable_of, ast.walk(loop.target))))
            values |= dict(_loop_variables(loop.target, loop.iter))
    uses = (
        (each for each in ast.walk(node) if isinstance(each, ast.Name | ast.arg)) if values else ()
    )
    inside = (each for each in uses if each not in outside and _variable_of(each) in values)
    return {each: values[_variable_of(each)] for each in inside}


def _assigned_by(node: ast.AST) -> list[Assignment]:
    """Return the names that one node binds, each with its expression, as far as that is known."""
    match node:
        case ast.Assign(targets, value):
            return [pair for target in targets for pair in _unpacked(target, value)]
        case ast.AnnAssign(ast.Name(name), value=value) | ast.NamedExpr(ast.Name(name), value):
            return [(name, value)] if value else []
        case ast.For(target, items):
            return [*_loop_variables(target, items)]
        case _:
            return []


def _unpacked(target: ast.expr, value: ast.expr) -> Iterator[Assignment]:
    match target, value:
        case ast.Name(name), _:
            yield name, value
        case ast.Tuple(targets), ast.Tuple(values) if len(targets) == len(values):
            for pair in zip(targets, values, strict=True):
                yield from _unpacked(*pair)
        case ast.Tuple(targets), ast.Name():
            for each in targets:
                yield from _loop_variables(each, value)
        case _:
            pass


def _loop_variables(target: ast.expr, items: ast.expr) -> Iterator[Assignment]:
    """Yield each name that takes the items of a collection, and an expression for such an item."""
    match target, items:
        case ast.Tuple([_, inner]), ast.Call(ast.Name("enumerate"), [whole, *_]):
            yield from _loop_variables(inner, whole)
        case ast.Tuple(), ast.Call(ast.Name("sorted" | "list" | "reversed"), [whole]):
            yield from _loop_variables(target, whole)
        case ast.Tuple(targets), ast.Call(ast.Name("zip"), collections):
            for pair in zip(targets, collections, strict=False):
                yield from _loop_variables(*pair)
        case (ast.Name(name), ast.Call(ast.Attribute(whole, "values"))) | (
            ast.Tuple([_, ast.Name(name)]),
            ast.Call(ast.Attribute(whole, "items")),
        ):
            yield name, ast.Subscript(whole, ANY_ITEM, ANY_VALUE)
        case ast.Name(name), whole:
            yield name, ast.Subscript(whole, ANY_ITEM, ast.Load())
        case _:
            pass
