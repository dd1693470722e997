"""Tells which expressions in a function refer to something outside the state: a global, an attribute
of a class, or a part of either. Whatever cannot be told from the source refers to nothing.
"""

import ast
from collections import Counter, deque
from collections.abc import Iterator
from enum import Enum
from inspect import getattr_static
from random import Random
from types import FunctionType, ModuleType
from typing import Any, NamedTuple, cast

from ..access.function_source import Definition, variables_of
from ..codec.records import field_names, is_frozen, is_record
from ..table import Table
from .app_code import AppCode

CONTAINERS = (list, dict, set, deque, bytearray, Table)
MUTATORS = {
    *("append", "appendleft", "extend", "extendleft", "insert", "add", "setdefault", "subtract"),
    *("clear", "discard", "pop", "popitem", "popleft", "remove", "reverse", "rotate", "sort"),
    *("update", "difference_update", "intersection_update", "symmetric_difference_update"),
}
UNKNOWN: Any = object()


class Shared(NamedTuple):
    """Something that all actors share."""

    variable: str
    """The name of the global or of the class's attribute that it is in."""
    value: Any


class Write(NamedTuple):
    """A change in place."""

    target: ast.expr
    """The attribute or item that is assigned or deleted, or the object whose method is called."""
    values: list[ast.expr]
    """What is written."""
    node: ast.stmt | ast.expr
    is_statement: bool = True

    @property
    def is_call(self) -> bool:
        """Whether a method changes the target, as `append` does."""
        return isinstance(self.node, ast.Call)

    @property
    def uses_result(self) -> bool:
        """Whether it also reads the target, as `last = items.pop()` does."""
        method = getattr(getattr(self.node, "func", None), "attr", "")
        return not self.is_statement and method.startswith(("pop", "setdefault"))


def writes_in(definition: Definition) -> Iterator[Write]:
    """All that may change an object, as opposed to a local variable."""
    nodes = [*ast.walk(definition)]
    statements = {node.value for node in nodes if isinstance(node, ast.Expr)}
    for node in nodes:
        match node:
            case ast.Assign(targets=targets, value=value):
                yield from (Write(each, [value], node) for each in _parts_among(targets))
            case ast.AugAssign(target=target, value=value):
                yield from (Write(each, [value], node) for each in _parts_among([target]))
            case ast.Delete(targets=targets):
                yield from (Write(each, [], node) for each in _parts_among(targets))
            case ast.Call(func=ast.Attribute(value=target, attr=method)) if method in MUTATORS:
                yield Write(target, node.args[-1:], node, is_statement=node in statements)
            case _:
                pass


def _parts_among(targets: list[ast.expr]) -> Iterator[ast.expr]:
    for target in targets:
        if isinstance(target, ast.Tuple):
            yield from _parts_among(target.elts)
        elif isinstance(target, ast.Attribute | ast.Subscript):
            yield target


def mentions(node: ast.AST, name: str) -> list[ast.AST]:
    """The variables and attributes of this name in a syntax tree."""
    return [
        each for each in ast.walk(node) if name == getattr(each, "id", getattr(each, "attr", ""))
    ]


def is_computed_without(variable: str, value: ast.expr) -> bool:
    """Whether a value could be that of a memo with this name."""
    return not isinstance(value, ast.Constant | ast.Name) and not mentions(value, variable)


def reads(definition: Definition, variable: str) -> bool:
    """Whether a function uses a variable other than to update it."""
    updates = (write for write in writes_in(definition) if not write.uses_result)
    updating = {
        mention
        for write in updates
        if mentions(write.target, variable)
        for mention in mentions(write.node, variable)
    }
    return not updating.issuperset(mentions(definition, variable))


class References:
    """Resolves the expressions of one function."""

    def __init__(
        self,
        function: FunctionType,
        definition: Definition,
        code: AppCode,
        owner: type | None = None,
    ) -> None:
        self._code = code
        self._variables = variables_of(function)
        self._owner = owner or code.owners.get(function)
        self._receiver = "".join(function.__code__.co_varnames[: function.__code__.co_argcount][:1])
        member = self._owner and getattr_static(self._owner, function.__name__, None)
        self._is_class_method = isinstance(member, classmethod)
        nodes = [*ast.walk(definition)]
        bindings = Counter(node.arg for node in nodes if isinstance(node, ast.arg))
        names = (node for node in nodes if isinstance(node, ast.Name))
        bindings.update(name.id for name in names if isinstance(name.ctx, ast.Store))
        self._locals = bindings.keys()
        self._aliases = {
            target.id: node.value
            for node in nodes
            if isinstance(node, ast.Assign)
            for target in node.targets
            if isinstance(target, ast.Name) and bindings[target.id] == 1
        }
        loops = (_loop_variable(node) for node in nodes if isinstance(node, ast.For))
        self._aliases |= {name: item for name, item in filter(None, loops) if bindings[name] == 1}

    def origin(self, node: ast.expr) -> ast.expr:
        """For a local variable that is assigned once, that expression; else the node itself."""
        return self._aliases.get(node.id, node) if isinstance(node, ast.Name) else node

    def is_self(self, node: ast.expr) -> bool:
        """Whether this is the object whose method the function is."""
        return self._is_receiver(node) and not self._is_class_method

    def _is_receiver(self, node: ast.expr) -> bool:
        return self._owner is not None and isinstance(node, ast.Name) and node.id == self._receiver

    def namespace(self, node: ast.expr) -> Any:
        """The class or the module of the app that an expression is; else None."""
        match node:
            case ast.Call(func=ast.Name(id="type"), args=[inner]) if self.is_self(inner):
                return self._owner
            case ast.Attribute(value=inner, attr="__class__") if self.is_self(inner):
                return self._owner
            case ast.Name() if self._is_class_method and self._is_receiver(node):
                return self._owner
            case ast.Name(id=name) if name not in self._locals:
                value = self._variables.get(name)
            case ast.Attribute(value=inner, attr=name) if outer := self.namespace(inner):
                value = getattr_static(outer, name, None)
            case _:
                return None
        is_namespace = issubclass(type(value), type | ModuleType)
        return value if is_namespace and self._code.is_own(value) else None

    def shared(self, node: ast.expr) -> Shared | None:
        """What an expression refers to, if that is outside the state."""
        match node:
            case ast.Name(id=name) if name in self._aliases:
                value = self._aliases.pop(name)  # In a loop, it may be defined by itself.
                shared = self.shared(value)
                self._aliases[name] = value
                return shared
            case ast.Name(id=name) if name not in self._locals:
                return self._if_mutable(name, self._variables.get(name))
            case ast.Attribute(value=inner, attr=name) if owner := self.namespace(inner):
                return self._if_mutable(name, getattr_static(owner, name, None))
            case ast.Attribute(value=inner, attr=name) if self.is_self(inner):
                return self._constant_of_self(name)
            case ast.Attribute(value=inner, attr=name) if whole := self.shared(inner):
                return whole._replace(value=getattr_static(whole.value, name, UNKNOWN))
            case ast.Attribute(attr=name):
                return self._constant_of_record(name)
            case ast.Subscript(value=inner, slice=index) if not isinstance(index, ast.Slice):
                return self._item_of(inner)
            case ast.Call(func=ast.Attribute(value=inner, attr="get")):
                return self._item_of(inner) if self._has_mutable_items(inner) else None
            case _:
                return None

    def _item_of(self, node: ast.expr) -> Shared | None:
        """Where all items are objects of the app, one of them stands for the others."""
        if (whole := self.shared(node)) is None:
            return None
        items: list[object] = _items_of(whole.value)
        are_own = items and all(self._code.is_own(type(item)) for item in items)
        return whole._replace(value=items[0] if are_own else UNKNOWN)

    def _constant_of_self(self, name: str) -> Shared | None:
        """An instance of any other class may have its own attribute of that name."""
        owner: Any = self._owner
        if not is_record(owner) or name in field_names(owner):
            return None
        return self._if_mutable(name, getattr_static(owner, name, None))

    def _constant_of_record(self, name: str) -> Shared | None:
        """As `notes = []` in a dataclass, if no object has an attribute of its own with that name."""
        records = filter(is_record, self._code.classes)
        shared = next(
            (self._if_mutable(name, vars(c)[name]) for c in records if name in vars(c)), None
        )
        if shared is None or name in self._code.field_names or self._code.assigns(name):
            return None
        return shared

    def shared_part(self, node: ast.expr) -> tuple[str, int] | None:
        """If the value of an expression is or holds something mutable from outside the state: the
        source of that, and how many steps into the value it lies."""
        match self.origin(node):
            case (
                ast.Call(func=ast.Name(id="dict" | "list"), args=[inner])
                | ast.Call(func=ast.Attribute(value=ast.Name(id="copy"), attr="copy"), args=[inner])
                | ast.Call(func=ast.Attribute(value=inner, attr="copy"), args=[])
                | ast.Dict(keys=[None, *_], values=[inner, *_])
            ):
                return (ast.unparse(inner), 1) if self._has_mutable_items(inner) else None
            case ast.Subscript(value=inner, slice=index) as item:
                steps = 1 if isinstance(index, ast.Slice) else 0
                return (ast.unparse(item), steps) if self._has_mutable_items(inner) else None
            case other:
                shared = self.shared(other)
                return (ast.unparse(other), 0) if shared and shared.value is not UNKNOWN else None

    def _has_mutable_items(self, node: ast.expr) -> bool:
        shared = self.shared(node)
        return any(is_mutable(item, self._code) for item in _items_of(shared and shared.value))

    def path_from_self(self, node: ast.expr) -> tuple[str, int] | None:
        """For `self.rows[0].tags`: the field, and the two steps that lead into it."""
        match node:
            case ast.Attribute(value=inner, attr=name) if self.is_self(inner):
                return name, 0
            case ast.Attribute(value=inner) | ast.Subscript(value=inner):
                path = self.path_from_self(inner)
                return path and (path[0], path[1] + 1)
            case ast.Name(id=name) if name in self._aliases:
                value = self._aliases.pop(name)  # In a loop, it may be defined by itself.
                path = self.path_from_self(value)
                self._aliases[name] = value
                return path
            case _:
                return None

    def _if_mutable(self, name: str, value: object) -> Shared | None:
        return Shared(name, value) if is_mutable(value, self._code) else None


def _items_of(value: Any) -> list[Any]:
    cls: Any = type(cast(object, value))
    if cls is dict:
        return [*value.values()]
    return [*value] if cls in (list, tuple) else []


def _loop_variable(loop: ast.For) -> tuple[str, ast.expr] | None:
    """The name that takes each item of a collection, and an expression for such an item."""
    match loop.target, loop.iter:
        case (
            (ast.Name(id=name), ast.Call(func=ast.Attribute(value=whole, attr="values")))
            | (
                ast.Tuple([_, ast.Name(id=name)]),
                ast.Call(ast.Attribute(value=whole, attr="items")),
            )
            | (ast.Name(id=name), (ast.Name() | ast.Attribute()) as whole)
        ):
            return name, ast.Subscript(whole, ast.Constant(...), ast.Load())
        case _:
            return None


def is_mutable(value: Any, code: AppCode) -> bool:
    """Whether it is a container, a generator of any kind, or an object of the app. Loggers are none of these."""
    cls: Any = type(cast(object, value))
    if tuple in cls.__mro__:
        return any(is_mutable(item, code) for item in value)
    if not code.is_own(cls):
        return issubclass(cls, (*CONTAINERS, Iterator, Random))
    if is_record(cls) and is_frozen(cls):
        return any(is_mutable(getattr(value, name, None), code) for name in field_names(cls))
    return not issubclass(cls, Enum | type)
