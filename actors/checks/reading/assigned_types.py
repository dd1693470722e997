"""Infers the types of attributes in the app's ordinary classes, which seldom annotate them.

An attribute gets a type if all of its assignments in the methods of its class agree on that type.
Assignments of an unknown type are ignored. For example, `self.orders.append(Order())` makes
`orders` a `list[Order]`.
"""

import ast
from collections.abc import Iterator
from types import FunctionType
from typing import Any

from ...access.function_source import Definition, nodes_in
from .app_code import AppCode
from .declared_types import DeclaredTypes, Source, Typed, hints_of
from .resolver import Resolver
from .writes import writes_in

ADDERS = ("append", "appendleft", "insert", "add", "heappush", "insort")
Attribute = tuple[type, str]
"""A class, and the name of one of its attributes."""


class AssignedTypes(DeclaredTypes):
    """The declared or inferred types of one function's expressions."""

    def __init__(
        self,
        function: FunctionType,
        resolver: Resolver,
        code: AppCode,
        known: dict[Attribute, Any],
    ) -> None:
        """Set up the inference. `known` caches the types of attributes for all functions of the
        app."""
        super().__init__(function, resolver)
        self._code, self._known = code, known

    def of(self, node: ast.expr) -> Typed | None:
        """Return an expression's type, or None if neither an annotation nor the assignments
        tell."""
        match node:
            case ast.Tuple():
                return Typed(tuple, Source.OTHER)
            case ast.ListComp(first) | ast.List([first]) if item := self.of(first):
                return Typed(list[item.hint], Source.OTHER)
            case ast.Attribute(inner, name) if whole := self.of(inner):
                hint = hints_of(whole.cls).get(name)
                if hint is None and whole.cls in self._code.stored_models:
                    hint = self._type_of(whole.cls, name)
                return whole.part(hint, name)
            case _:
                return super().of(node)

    def _type_of(self, cls: Any, name: str) -> Any:
        """Return the type on which all assignments to an attribute agree, or None."""
        if (cls, name) not in self._known:
            self._known[cls, name] = None  # The attribute may be assigned from itself.
            first, *others = [*self._assigned(cls, name)] or [None]
            self._known[cls, name] = first if all(each == first for each in others) else None
        return self._known[cls, name]

    def _assigned(self, cls: type, name: str) -> Iterator[Any]:
        """Yield the types that the methods of a class and of its bases give to an attribute."""
        for method, definition in self._code.functions_naming(name):
            if (owner := self._code.owners.get(method)) in cls.__mro__:
                resolver = Resolver(method, definition, owner)
                types = AssignedTypes(method, resolver, self._code, self._known)
                yield from types._written_to(name, definition)

    def _written_to(self, name: str, definition: Definition) -> Iterator[Any]:
        """Yield the types that this method assigns to an attribute, or that follow from the items
        that it adds to the attribute."""
        for node in nodes_in(definition):
            match node:
                case ast.AnnAssign(target, _, ast.expr() as given) if value := self.of(given):
                    if self._is_attribute(target, name):
                        yield value.hint
                case _:
                    pass
        for write in writes_in(definition):
            is_item = isinstance(write.target, ast.Subscript)
            # Either the attribute gets a new value, or the container that it holds is changed.
            is_replaced = isinstance(write.node, ast.Assign) and not is_item
            attribute = write.target if is_replaced else write.changed
            if not write.values or not self._is_attribute(attribute, name):
                continue
            # In `self.a, self.b = pair`, the value's type is not the type of either target.
            is_unpacked = write.target not in getattr(write.node, "targets", [write.target])
            if is_unpacked:
                continue
            value = self.of(write.values[0])
            if value is None:
                continue
            if is_replaced:
                yield value.hint
            elif write.method in ADDERS:
                yield list[value.hint]

    def _is_attribute(self, node: ast.expr, name: str) -> bool:
        is_named = isinstance(node, ast.Attribute) and node.attr == name
        return is_named and self._resolver.is_self(getattr(node, "value", node))
