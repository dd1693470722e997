"""Tells which expressions in a function refer to something outside the state: a global, an attribute
of a class, or a part of either. Whatever cannot be told from the source refers to nothing.
"""

import ast
from collections import Counter, deque
from collections.abc import Generator, Iterator, Mapping
from contextlib import contextmanager
from enum import Enum
from inspect import getattr_static
from random import Random
from types import FunctionType, MemberDescriptorType, ModuleType
from typing import Any, NamedTuple, cast

from ...access.function_source import Definition, variables_of
from ...codec.records import field_names, is_frozen, is_record
from ...plain.methods import function_of
from ...table import Table
from .app_code import AppCode, is_cache, syntax_of
from .writes import name_of

CONTAINERS = (list, dict, set, deque, bytearray, Table)
CONTAINER_SYNTAX = (ast.List, ast.Dict, ast.Set, ast.ListComp, ast.DictComp, ast.SetComp)
CONTAINER_MAKERS = ("list", "dict", "set", "sorted", "deque", "defaultdict", "Counter")
UNKNOWN: Any = object()


class Shared(NamedTuple):
    """Something that all actors share."""

    variable: str
    """The name of the global or of the class's attribute that it is in."""
    value: Any


class ResolvedCall(NamedTuple):
    """A call of one of the app's functions."""

    function: Any
    definition: Definition
    arguments: dict[str, ast.expr]
    """By parameter."""


class References:
    """Resolves the expressions of one function."""

    def __init__(
        self,
        function: FunctionType,
        definition: Definition,
        code: AppCode,
        owner: type | None = None,
        arguments: Mapping[str, Shared] | None = None,
    ) -> None:
        """`arguments`: what a caller has passed for some parameters."""
        self._code = code
        self._variables = variables_of(function)
        self._owner = owner or code.owners.get(function)
        self._receiver = "".join(function.__code__.co_varnames[: function.__code__.co_argcount][:1])
        member = self._owner and getattr_static(self._owner, function.__name__, None)
        self._is_class_method = isinstance(member, classmethod)
        nodes = [*ast.walk(definition)]
        augmented = {node.target for node in nodes if isinstance(node, ast.AugAssign)}
        self._augmented = {node.id for node in augmented if isinstance(node, ast.Name)}
        bindings = Counter(node.arg for node in nodes if isinstance(node, ast.arg))
        names = (node for node in nodes if isinstance(node, ast.Name) and node not in augmented)
        bindings.update(name.id for name in names if isinstance(name.ctx, ast.Store))
        self._locals = bindings.keys() | self._augmented
        assigned = (pair for node in nodes for pair in _assigned_by(node))
        self._aliases = {name: value for name, value in assigned if bindings[name] == 1}
        passed = (arguments or {}).items()
        self.arguments = {name: shared for name, shared in passed if bindings[name] == 1}

    def origin(self, node: ast.expr) -> ast.expr:
        """For a local variable that is assigned once, that expression; else the node itself."""
        is_fixed = isinstance(node, ast.Name) and node.id not in self._augmented
        return self._aliases.get(name_of(node), node) if is_fixed else node

    @contextmanager
    def _following(self, alias: str) -> Generator[ast.expr]:
        """Yield its value. It is unknown meanwhile, since in a loop it may be defined by itself."""
        value = self._aliases.pop(alias)
        yield value
        self._aliases[alias] = value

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
            case ast.Name(id=name) if name in self._aliases:
                with self._following(name) as origin:
                    return self.namespace(origin)
            case ast.Name(id=name) if name not in self._locals:
                value = self._variables.get(name)
            case ast.Attribute(value=inner, attr=name) if outer := self.namespace(inner):
                value = getattr_static(outer, name, None)
            case _:
                return None
        is_namespace = issubclass(type(value), type | ModuleType)
        return value if is_namespace and self._code.is_own(value) else None

    def _member_called_by(self, call: ast.Call) -> Any:
        """Only a call through `self` runs a handler. One such as `Order.pay(...)` makes a message."""
        match call.func:
            case ast.Name(id=name) if name not in self._locals:
                return self._variables.get(name)
            case ast.Attribute(value=inner, attr=name) if self.is_self(inner):
                return function_of(getattr_static(self._owner, name, None))
            case ast.Attribute(value=inner, attr=name) if owner := self.namespace(inner):
                return getattr_static(owner, name, None)
            case _:
                return None

    def resolved(self, call: ast.Call) -> ResolvedCall | None:
        """None unless it certainly calls a function of the app, with arguments that it spells out."""
        member = self._member_called_by(call)
        is_wrapped = type(member) in (classmethod, staticmethod)
        callee = member.__func__ if is_wrapped else member
        if not isinstance(callee, FunctionType) or callee not in self._code.functions:
            return None
        named = {keyword.arg or "": keyword.value for keyword in call.keywords}
        is_unpacked = "" in named or any(isinstance(each, ast.Starred) for each in call.args)
        if is_unpacked or (definition := syntax_of(callee)) is None:
            return None
        is_on_self = isinstance(call.func, ast.Attribute) and self.is_self(call.func.value)
        is_bound = type(member) is classmethod or (is_on_self and not is_wrapped)
        parameters = callee.__code__.co_varnames[is_bound : callee.__code__.co_argcount]
        positional = dict(zip(parameters, call.args, strict=False))
        return ResolvedCall(callee, definition, positional | named)

    def shared(self, node: ast.expr) -> Shared | None:
        """What an expression refers to, if that is mutable and outside the state."""
        match node:
            case ast.Name(id=name) if name in self._aliases:
                with self._following(name) as origin:
                    shared = self.shared(origin)
                is_container = shared and isinstance(shared.value, CONTAINERS)
                return shared if is_container or name not in self._augmented else None
            case ast.Name(id=name) if name in self._locals:
                return self.arguments.get(name)
            case ast.Name(id=name):
                return self._if_mutable(name, self._variables.get(name))
            case ast.Attribute(value=inner, attr=name) if owner := self.namespace(inner):
                return self._if_mutable(name, getattr_static(owner, name, None))
            case ast.Attribute(value=inner, attr=name) if self.is_self(inner):
                return self._constant_of_self(name)
            case ast.Attribute(value=inner, attr=name) if whole := self.shared(inner):
                return self._attribute_of(whole, name)
            case ast.Attribute(attr=name):
                return self._constant_of_record(name)
            case ast.Subscript(value=inner, slice=index) if not isinstance(index, ast.Slice):
                return self._item_of(inner)
            case ast.Call(func=ast.Attribute(value=inner, attr="get")):
                return self._item_of(inner) if self._has_mutable_items(inner) else None
            case ast.Call():
                return self._result_of(self._member_called_by(node))
            case ast.BoolOp(op=ast.Or(), values=[*_, fallback]):
                return self.shared(fallback)
            case _:
                return None

    def _attribute_of(self, whole: Shared, name: str) -> Shared | None:
        value = getattr_static(whole.value, name, UNKNOWN)
        if type(value) is MemberDescriptorType:
            value = getattr(whole.value, name, UNKNOWN)
        if value is UNKNOWN:
            return whole._replace(value=UNKNOWN)
        return self._if_mutable(whole.variable, value)

    def _item_of(self, node: ast.expr) -> Shared | None:
        """Where all items are objects of the app, one of them stands for the others."""
        whole = self.shared(node)
        if whole is None or self._code.is_own(type(cast(object, whole.value))):
            return None  # Its `__getitem__` may return a copy.
        items: list[object] = _items_of(whole.value)
        if items and all(self._code.is_own(type(item)) for item in items):
            return self._if_mutable(whole.variable, items[0])
        return whole._replace(value=UNKNOWN)

    def _result_of(self, callee: Any) -> Shared | None:
        """What a function with a single `return` gives to all its callers."""
        function = getattr(callee, "__wrapped__", None) if is_cache(callee) else callee
        if not isinstance(function, FunctionType) or not self._code.is_own(function):
            return None
        definition = syntax_of(function)
        if definition is None or (result := sole_result(definition)) is None:
            return None
        references = References(function, definition, self._code)
        result = references.origin(result)
        if function is not callee:
            is_new_and_mutable = references._makes_mutable(result)
            return Shared(function.__name__, []) if is_new_and_mutable else None
        if isinstance(result, ast.Name) and result.id not in references._locals:
            return references.shared(result)
        return None

    def _makes_mutable(self, node: ast.expr) -> bool:
        if not isinstance(node, ast.Call):
            return isinstance(node, CONTAINER_SYNTAX)
        cls = self.namespace(node.func)
        return name_of(node.func) in CONTAINER_MAKERS or (is_record(cls) and not is_frozen(cls))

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
            case ast.Name(id=name) if name in self._aliases and name not in self._augmented:
                with self._following(name) as origin:
                    return self.path_from_self(origin)
            case _:
                return None

    def _if_mutable(self, name: str, value: object) -> Shared | None:
        return Shared(name, value) if is_mutable(value, self._code) else None


def _items_of(value: Any) -> list[Any]:
    cls: Any = type(cast(object, value))
    if cls is dict:
        return [*value.values()]
    return [*value] if cls in (list, tuple) else []


def sole_result(definition: Definition) -> ast.expr | None:
    """What a function returns, if it has a single `return`."""
    results = [node.value for node in ast.walk(definition) if isinstance(node, ast.Return)]
    return results[0] if len(results) == 1 else None


def _assigned_by(node: ast.AST) -> list[tuple[str, ast.expr]]:
    """The variables that a node binds, each with its value."""
    match node:
        case ast.Assign(targets, value):
            return [(each.id, value) for each in targets if isinstance(each, ast.Name)]
        case ast.AnnAssign(ast.Name(name), value=value) | ast.NamedExpr(ast.Name(name), value):
            return [(name, value)] if value else []
        case ast.For() if variable := _loop_variable(node):
            return [variable]
        case _:
            return []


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
