"""Finds the expressions that are assigned to a function's local variables, as far as its source
shows them.

A loop's variable has no expression of its own, so this file makes one up: a subscript of the
collection. The variables of comprehensions and lambdas are called *inner*. They are kept apart,
since they may have the same names as the function's own variables.
"""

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
"""The name of a variable, and an expression that it gets."""


class Bindings:
    """The local variables of one function."""

    def __init__(self, definition: Definition) -> None:
        nodes = [*ast.walk(definition)]
        self.inner: dict[ast.AST, ast.expr | None] = {}
        """Each use of a comprehension's or a lambda's own variable, with its value if that is known."""
        for node in nodes:  # Outer nodes come first, so inner ones hide them.
            if node is not definition:
                self.inner |= _inner_variables(node)
        own_nodes = [node for node in nodes if node not in self.inner]
        augmented_targets = {node.target for node in own_nodes if isinstance(node, ast.AugAssign)}
        self.augmented = {node.id for node in augmented_targets if isinstance(node, ast.Name)}
        """The variables that are changed with an operator such as `+=`."""
        parameters = [node.arg for node in own_nodes if isinstance(node, ast.arg)]
        # Count how often each name is bound, other than by an operator such as `+=`. If fewer
        # assigned values are found below, the variable also gets a value that the source does not
        # show.
        counts = Counter(parameters)
        names = (
            node
            for node in own_nodes
            if isinstance(node, ast.Name) and node not in augmented_targets
        )
        counts.update(name.id for name in names if isinstance(name.ctx, ast.Store))
        self.names = counts.keys() | self.augmented | {_variable_of(node) for node in self.inner}
        """The names of all local variables, including the parameters."""
        self.parameters = {name for name in parameters if counts[name] == 1}
        """The parameters that are never reassigned."""
        assigned: dict[str, list[ast.expr]] = {}
        for name, value in (pair for node in own_nodes for pair in _assigned_by(node)):
            assigned.setdefault(name, []).append(value)
        self.values = {
            name: _without_none(values)
            for name, values in assigned.items()
            if len(values) == counts[name]
        }
        """The assigned expressions of each variable whose assignments are all known. An assignment
        of None is left out, unless there is no other."""


def _without_none(values: list[ast.expr]) -> list[ast.expr]:
    """Leave out each `None`, unless nothing else would remain."""
    return [value for value in values if not is_none(value)] or values


def is_none(node: ast.expr) -> bool:
    """Return whether an expression is `None` itself."""
    return isinstance(node, ast.Constant) and node.value is None


def is_of_values(item: ast.Subscript) -> bool:
    """Return whether a subscript stands for the variable of a loop over `values()` or `items()`."""
    return item.ctx is ANY_VALUE


def _variable_of(node: ast.AST) -> str:
    """Return the name of a parameter or a variable, or "" for any other node."""
    return getattr(node, "arg", None) or getattr(node, "id", "")


def _inner_variables(node: ast.AST) -> dict[ast.AST, ast.expr | None]:
    """Map each use of a lambda's or a comprehension's own variables to its value, or to None if
    that is unknown."""
    values: dict[str, ast.expr | None] = {}
    outside: set[ast.AST] = set()
    if isinstance(node, ast.Lambda):
        values = {each.arg: None for each in ast.walk(node.args) if isinstance(each, ast.arg)}
    elif isinstance(node, COMPREHENSIONS):
        # The first collection is evaluated outside of the comprehension, without its variables.
        outside = {*ast.walk(node.generators[0].iter)}
        for loop in node.generators:
            # Enter each name of the target as unknown, and then add the values that are known.
            values |= dict.fromkeys(filter(None, map(_variable_of, ast.walk(loop.target))))
            values |= dict(_loop_variables(loop.target, loop.iter))
    if not values:
        return {}
    uses = (use for use in ast.walk(node) if isinstance(use, ast.Name | ast.arg))
    inside = (use for use in uses if use not in outside and _variable_of(use) in values)
    return {use: values[_variable_of(use)] for use in inside}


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
    """Yield the names that `target = value` binds, each with its expression. In `a, b = pair`, both
    names count as some item of `pair`, as if a loop had bound them."""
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
