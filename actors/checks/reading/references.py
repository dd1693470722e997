"""Tells which expressions in a function refer to something outside the state: a global, an attribute
of a class, or a part of either. Whatever cannot be told from the source refers to nothing.
"""

import ast
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from contextlib import contextmanager
from enum import Enum
from functools import partial
from inspect import getattr_static
from random import Random
from types import FunctionType, MemberDescriptorType
from typing import Any, NamedTuple, cast

from ...access.function_source import Definition, nodes_in, variables_of
from ...app_modules.opaque_objects import is_opaque, member_of
from ...codec.records import field_names, is_frozen, is_record
from ...plain.methods import function_of
from ...table import Table
from .app_code import CONSTRUCTORS, PROPERTIES, AppCode, data_of, is_cache, syntax_of
from .bindings import ANY_ITEM, is_none
from .declared_types import CHOOSERS, DeclaredTypes
from .resolver import Resolver, is_namespace
from .writes import name_of, writes_in

CONTAINERS = (list, dict, set, deque, bytearray, Table)
CONTAINER_SYNTAX = (ast.List, ast.Dict, ast.Set, ast.ListComp, ast.DictComp, ast.SetComp)
CONTAINER_MAKERS = ("list", "dict", "set", "sorted", "deque", "defaultdict", "Counter")
COPIERS = ("list", "tuple", "dict", "sorted", "reversed", "iter", "filter", "copy", "deque")
"""The functions whose result has the items of their last argument."""
UNKNOWN: Any = object()


class Shared(NamedTuple):
    """Something that all actors share."""

    variable: str
    """The name of the global or of the class's attribute that it is in."""
    value: Any


type Finder = Callable[[ast.expr], Shared | None]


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
        callers: tuple[FunctionType, ...] = (),
    ) -> None:
        """`arguments`: what `callers` have passed for some parameters."""
        self._code = code
        self._variables = variables_of(function)
        self._owner = owner or code.owners.get(function)
        self._resolver = Resolver(function, definition, self._owner)
        self.types = DeclaredTypes(function, self._resolver)
        self._definition = definition
        self._bindings = bindings = self._resolver.bindings
        self._augmented = bindings.augmented
        self._locals = bindings.names
        self._aliases = {name: each[0] for name, each in bindings.values.items() if len(each) == 1}
        passed = (arguments or {}).items()
        self.arguments = {name: shared for name, shared in passed if name in bindings.parameters}
        self._callers = (*callers, function)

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
        return self._resolver.is_self(node)

    @property
    def keeps_receiver(self) -> bool:
        """Whether the name of the first parameter stands for nothing else, even in an inner function."""
        return self._resolver.receiver in self._bindings.parameters

    def namespace(self, node: ast.expr) -> Any:
        """The class or the module of the app that an expression is; else None."""
        value = self._resolver.value_of(node)
        return value if is_namespace(value) and self._code.is_own(value) else None

    def is_function(self, node: ast.expr) -> bool:
        """Whether an expression is one of the app's functions."""
        value = self._resolver.value_of(node)
        return type(value) is FunctionType and value in self._code.functions

    def _member_called_by(self, call: ast.Call) -> Any:
        """Only a call through `self` runs a handler. One such as `Order.pay(...)` makes a message."""
        if isinstance(call.func, ast.Attribute) and self.is_self(call.func.value):
            return function_of(self._resolver.member_of(call.func))
        return self._resolver.value_of(call.func)

    def resolved(self, call: ast.Call) -> ResolvedCall | None:
        """None unless it certainly calls a function of the app, with arguments that it spells out."""
        member = self._member_called_by(call)
        if is_constructor := issubclass(type(member), type):
            member = member_of(member, "__init__")
        is_wrapped = type(member) in (classmethod, staticmethod)
        callee = member.__func__ if is_wrapped else member
        if not isinstance(callee, FunctionType) or callee not in self._code.functions:
            return None
        named = {keyword.arg or "": keyword.value for keyword in call.keywords}
        is_unpacked = "" in named or any(isinstance(each, ast.Starred) for each in call.args)
        if is_unpacked or (definition := syntax_of(callee)) is None:
            return None
        is_on_self = isinstance(call.func, ast.Attribute) and self.is_self(call.func.value)
        is_bound = is_constructor or type(member) is classmethod or (is_on_self and not is_wrapped)
        parameters = callee.__code__.co_varnames[is_bound : callee.__code__.co_argcount]
        positional = dict(zip(parameters, call.args, strict=False))
        return ResolvedCall(callee, definition, positional | named)

    def shared(self, node: ast.expr) -> Shared | None:
        """What an expression refers to, if that is mutable and outside the state."""
        match node:
            case ast.Name() if node in self._bindings.inner:
                origin = self._bindings.inner[node]
                return origin and self.shared(origin)
            case ast.Name(id=name) if name in self._bindings.values:
                shared = self._in_each_value(name, self.shared)
                is_container = shared and isinstance(shared.value, CONTAINERS)
                return shared if is_container or name not in self._augmented else None
            case ast.Name(id=name) if name in self._locals:
                return self.arguments.get(name)
            case ast.Name(id=name):
                return self._if_mutable(name, self._variables.get(name))
            case ast.Attribute(value=inner, attr=name) if owner := self.namespace(inner):
                return self._if_mutable(name, member_of(owner, name))
            case ast.Attribute(value=inner, attr=name) if enum := self.enum_of(inner):
                return self._part_of_member(enum, name) or self._in_each_result(
                    node, References.shared
                )
            case ast.Attribute(value=inner, attr=name) if self._is_own_self(inner):
                return self._constant_of_self(name) or self._in_each_result(node, References.shared)
            case ast.Attribute(value=inner, attr=name) if whole := self.shared(inner):
                return self._attribute_of(whole, name)
            case ast.Attribute(value=inner, attr=name):
                return (
                    self._copied_attribute(inner, name)
                    or self._constant_of_class(node)
                    or self._in_each_result(node, References.shared)
                )
            case ast.Subscript(value=inner, slice=index) if not isinstance(index, ast.Slice):
                return (
                    self._named_item(inner, index)
                    or self._item_of(inner)
                    or self._copied_item(inner, index)
                )
            case ast.Call(ast.Attribute(inner, "get"), [key, *_]) if self._copied_item(inner, key):
                return self._item_of(inner) or self._copied_item(inner, key)
            case ast.Call(function, [items]) | ast.Call(function, [items, ast.Constant()]) if (
                self._builtin_name(function) in CHOOSERS
            ):
                return self._copied_item(items, ANY_ITEM)
            case ast.Call():
                return self._cached_result(node) or self._in_each_result(node, References.shared)
            case ast.IfExp(body=body, orelse=other):
                return _common(self.shared(each) for each in (body, other) if not is_none(each))
            case ast.NamedExpr(value=value):
                return self.shared(value)
            case ast.BoolOp(op=ast.Or(), values=[*_, fallback]):
                return self.shared(fallback)
            case _:
                return None

    def enum_of(self, node: ast.expr) -> type[Enum] | None:
        """The app's enum that an expression is a member of. All actors share its members."""
        cls = self.types.class_of(node) if self._code.enums else None
        is_being_made = self.is_self(node) and self._callers[-1].__name__ in CONSTRUCTORS
        return cls if cls in self._code.enums and not is_being_made else None

    def _part_of_member(self, enum: type[Enum], name: str) -> Shared | None:
        parts = (data_of(member).get(name) for member in enum)
        return next(filter(None, (self._if_mutable(name, each) for each in parts)), None)

    def _attribute_of(self, whole: Shared, name: str) -> Shared | None:
        value = member_of(whole.value, name, UNKNOWN)
        if type(value) is MemberDescriptorType:
            value = getattr(whole.value, name, UNKNOWN)
        if value is UNKNOWN:
            return whole._replace(value=UNKNOWN)
        return self._if_mutable(whole.variable, value)

    def _copied_attribute(self, node: ast.expr, name: str) -> Shared | None:
        """An attribute of a shallow copy of a shared object, unless the function replaces it."""
        targets = (write.target for write in writes_in(self._definition) if not write.is_call)
        match self.origin(node):
            case ast.Call(function, [inner], keywords) if name_of(function) in ("copy", "replace"):
                is_replaced = any(each.arg in (name, None) for each in keywords)
                is_replaced |= any(name_of(each) == name for each in targets)
                whole = None if is_replaced else self._if_known(self.shared(inner))
                return whole and self._if_known(self._attribute_of(whole, name))
            case _:
                return None

    def _item_of(self, node: ast.expr) -> Shared | None:
        """Where all items are objects of the app, one of them stands for the others."""
        whole = self.shared(node)
        if whole is None or self._code.is_own(type(cast(object, whole.value))):
            return None  # Its `__getitem__` may return a copy.
        items: list[object] = _items_of(whole.value)
        if items and all(self._code.is_own(type(item)) for item in items):
            return self._if_mutable(whole.variable, items[0])
        is_uniform = items and all(_is_alike(item, items[0]) for item in items)
        is_known = is_uniform and isinstance(items[0], CONTAINERS)
        return whole._replace(value=items[0] if is_known else UNKNOWN)

    def _named_item(self, node: ast.expr, key: ast.expr) -> Shared | None:
        whole = self.shared(node)
        is_named = isinstance(key, ast.Constant) and key is not ANY_ITEM
        is_dict = whole is not None and whole.value.__class__ is dict
        return self._mutable_item(whole, key) if whole and is_named and is_dict else None

    def _is_own_self(self, node: ast.expr) -> bool:
        """Whether it is `self`, and no caller has passed a shared object for that."""
        return self.is_self(node) and self._resolver.receiver not in self.arguments

    def _builtin_name(self, function: ast.expr) -> str:
        """The name of a function that is called, unless it may be one of the app's."""
        if isinstance(function, ast.Attribute):
            is_library = name_of(function.value).endswith(("rng", "random", "copy"))
            return function.attr if is_library else ""
        name = name_of(function)
        is_own = name in self._variables and self._code.is_own(self._variables[name])
        return "" if is_own or name in self._locals else name

    def _in_each_value(self, name: str, find: Finder) -> Shared | None:
        """What is found in all values of a local variable. They are unknown meanwhile, as in `_following`."""
        values = self._bindings.values.pop(name)
        found = _common(map(find, values))
        self._bindings.values[name] = values
        return found

    def _copied_item(self, node: ast.expr, key: ast.expr) -> Shared | None:
        """A mutable item of a shared container, also if `node` is a shallow copy or a selection of it."""
        if (whole := self.shared(node)) is not None:
            return self._mutable_item(whole, key)
        item_of = partial(self._copied_item, key=key)
        match node:
            case ast.Name(name) if name in self._bindings.values:
                return None if self._may_replace(name, key) else self._in_each_value(name, item_of)
            case ast.Subscript(inner, ast.Slice()):
                return self._copied_item(inner, ANY_ITEM)
            case ast.List([ast.Starred(inner)]):
                return self._copied_item(inner, ANY_ITEM)
            case ast.BinOp(inner, ast.Add(), _):
                return self._copied_item(inner, ANY_ITEM) if _is_first_or_any(key) else None
            case ast.BinOp(inner, ast.BitOr(), ast.Dict(keys)) if all(
                _differs(key, k) for k in keys
            ):
                return item_of(inner)
            case ast.Dict([None, *keys], [inner, *_]) if all(_differs(key, k) for k in keys):
                return item_of(inner)
            case (
                ast.GeneratorExp(item) | ast.ListComp(item) | ast.DictComp(value=ast.expr() as item)
            ):
                return self._if_known(self.shared(item)) or self._item_behind(item)
            case ast.Call(ast.Attribute(inner, "copy"), []):
                return item_of(inner)
            case ast.Call(ast.Attribute(inner, "values"), []):
                return self._copied_item(inner, ANY_ITEM)
            case ast.Call(function, [*_, inner]) if self._builtin_name(function) in COPIERS:
                if name_of(function) not in ("dict", "copy"):
                    return self._copied_item(inner, ANY_ITEM)
                is_kept = all(_differs(key, ast.Constant(k.arg)) and k.arg for k in node.keywords)
                return item_of(inner) if is_kept else None
            case ast.Call():
                return self._in_each_result(node, partial(References._copied_item, key=key))
            case _:
                return None

    @staticmethod
    def _if_known(shared: Shared | None) -> Shared | None:
        return shared if shared and shared.value is not UNKNOWN else None

    def _item_behind(self, node: ast.expr) -> Shared | None:
        """For the variable of a comprehension."""
        match self._bindings.inner.get(node):
            case ast.Subscript(value=items):
                return self._copied_item(items, ANY_ITEM)
            case _:
                return None

    def _mutable_item(self, whole: Shared, key: ast.expr) -> Shared | None:
        """Where the key is unknown, one item stands for the others."""
        value = whole.value
        if value.__class__ is dict and isinstance(key, ast.Constant) and key is not ANY_ITEM:
            return self._if_mutable(whole.variable, value.get(key.value))
        items = [item for item in _items_of(value) if is_mutable(item, self._code)]
        if not items:
            return None
        is_uniform = len(items) == len(value)
        return whole._replace(value=items[0] if is_uniform else UNKNOWN)

    def _may_replace(self, variable: str, key: ast.expr) -> bool:
        """Whether the function may put an item of its own under this key of a local container."""
        for write in writes_in(self._definition):
            if (
                isinstance(write.changed, ast.Name)
                and write.changed.id == variable
                and write.values
            ):
                target = write.target
                if not isinstance(target, ast.Subscript) or not _differs(key, target.slice):
                    return True
        return False

    def _cached_result(self, call: ast.Call) -> Shared | None:
        """What a cached function with a single `return` gives to all its callers."""
        callee = self._member_called_by(call)
        function = getattr(callee, "__wrapped__", None) if is_cache(callee) else None
        if not isinstance(function, FunctionType) or not self._code.is_own(function):
            return None
        definition = syntax_of(function)
        if definition is None or (result := sole_result(definition)) is None:
            return None
        references = References(function, definition, self._code)
        is_new_and_mutable = references._makes_mutable(references.origin(result))
        return Shared(function.__name__, []) if is_new_and_mutable else None

    def _in_each_result(
        self, call: ast.Call | ast.Attribute, find: Callable[[References, ast.expr], Shared | None]
    ) -> Shared | None:
        """What is found in each result of one of the app's functions or properties, apart from None."""
        if isinstance(call, ast.Call):
            resolved = self.resolved(call) or self._method_called_by(call)
        else:
            resolved = self._property_read_by(call)
        if resolved is None or resolved.function in self._callers:
            return None
        function, definition, passed = resolved
        values = ((name, self.shared(node)) for name, node in passed.items())
        arguments = {name: shared for name, shared in values if shared}
        inner = References(function, definition, self._code, None, arguments, self._callers)
        results = (node.value for node in nodes_in(definition) if isinstance(node, ast.Return))
        found = _common(find(inner, each) for each in results if each and not is_none(each))
        return self._if_known(found)

    def _property_read_by(self, node: ast.Attribute) -> ResolvedCall | None:
        owner = self.types.class_of(node.value) or self._code.sole_owner_of(node.attr)
        member: Any = getattr_static(owner, node.attr, None)
        getter = member.fget if type(member) in PROPERTIES else None
        if not isinstance(getter, FunctionType) or not self._code.is_own(getter):
            return None
        definition = syntax_of(getter)
        return definition and ResolvedCall(getter, definition, {})

    def _method_called_by(self, call: ast.Call) -> ResolvedCall | None:
        """As `CATALOG.find(name)` or `self.plan.limits()`. Its only known argument is `self`."""
        if not isinstance(call.func, ast.Attribute):
            return None
        owner = self._if_known(self.shared(call.func.value))
        cls = type(cast(object, owner.value)) if owner else self.types.class_of(call.func.value)
        method = getattr_static(cls, call.func.attr, None)
        if not isinstance(method, FunctionType) or not self._code.is_own(method):
            return None
        definition = syntax_of(method)
        receiver = dict.fromkeys(method.__code__.co_varnames[:1], call.func.value)
        return definition and ResolvedCall(method, definition, receiver)

    def _makes_mutable(self, node: ast.expr) -> bool:
        if not isinstance(node, ast.Call):
            return isinstance(node, CONTAINER_SYNTAX)
        cls = self.namespace(node.func)
        return name_of(node.func) in CONTAINER_MAKERS or (is_record(cls) and not is_frozen(cls))

    def _constant_of_self(self, name: str) -> Shared | None:
        """An instance of a plain class may be given its own attribute of that name."""
        owner: Any = self._owner
        shared = self._if_mutable(name, member_of(owner, name))
        if shared is None:
            return None
        is_hidden = name in field_names(owner) if is_record(owner) else self._code.assigns(name)
        return None if is_hidden else shared

    def _constant_of_class(self, node: ast.Attribute) -> Shared | None:
        """As `notes = []` in a class, if no object has an attribute of its own with that name."""
        name, declared = node.attr, self.types.class_of(node.value)
        classes = declared.__mro__ if declared else filter(is_record, self._code.classes)
        owners = (cls for cls in classes if name in vars(cls) and self._code.is_own(cls))
        shared = next((self._if_mutable(name, vars(cls)[name]) for cls in owners), None)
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


def _common(found: Iterable[Shared | None]) -> Shared | None:
    """The first of several alternatives, if all of them are shared."""
    alternatives = [*found]
    return alternatives[0] if alternatives and all(alternatives) else None


def _differs(key: ast.expr, other: ast.expr | None) -> bool:
    """Whether two keys are certainly different."""
    if key is ANY_ITEM or not (isinstance(key, ast.Constant) and isinstance(other, ast.Constant)):
        return False
    return key.value != other.value


def _is_alike(value: Any, other: Any) -> bool:
    """Whether two values have the same class, and so do their items."""
    classes = [{*map(type, _items_of(each))} for each in (value, other)]
    return value.__class__ is other.__class__ and classes[0] == classes[1]


def _is_first_or_any(key: ast.expr) -> bool:
    return key is ANY_ITEM or (isinstance(key, ast.Constant) and key.value == 0)


def _items_of(value: Any) -> list[Any]:
    cls: Any = type(cast(object, value))
    if cls is dict:
        return [*value.values()]
    return [*value] if cls in (list, tuple) else []


def sole_result(definition: Definition) -> ast.expr | None:
    """What a function returns, if it has a single `return`."""
    results = [node.value for node in ast.walk(definition) if isinstance(node, ast.Return)]
    return results[0] if len(results) == 1 else None


def is_mutable(value: Any, code: AppCode) -> bool:
    """Whether it is a container, a generator of any kind, or an object of the app. Loggers are none of these."""
    if is_opaque(value):
        return False
    cls: Any = type(cast(object, value))
    if tuple in cls.__mro__:
        return any(is_mutable(item, code) for item in value)
    if not code.is_own(cls):
        return issubclass(cls, (*CONTAINERS, Iterator, Random))
    if is_record(cls) and is_frozen(cls):
        return any(is_mutable(getattr(value, name, None), code) for name in field_names(cls))
    return not issubclass(cls, Enum | type)
