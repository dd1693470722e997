"""Works out what a name in an app's source refers to. The checks ask here, so that they follow
the same spellings: `day`, `dates.day`, a local alias of either, `self.day` and `Branch.at(key).day`.

It runs none of the app's code. Whatever the source does not tell for certain is None.
"""

import ast
from collections.abc import Callable, Mapping
from inspect import getattr_static, unwrap
from types import ClassMethodDescriptorType, FunctionType, ModuleType
from typing import Any, cast

from ...access.function_source import Definition, variables_of
from ...app_modules.opaque_objects import inspectable, member_of
from ...plain.methods import function_of
from .bindings import Bindings


def value_in(node: ast.AST, names: Mapping[str, object]) -> Any:
    """Return the object that a dotted name outside of any function refers to, or None."""
    match node:
        case ast.Name(name):
            return inspectable(names.get(name))
        case ast.Attribute(owner, name):
            return _attribute_of(value_in(owner, names), name)
        case _:
            return None


def is_namespace(value: object) -> bool:
    """Return whether a value is a class or a module. `isinstance` would run the code of a proxy."""
    return issubclass(type(value), type | ModuleType)


def _attribute_of(owner: Any, name: str) -> Any:
    """Return an attribute of a class or a module as it is stored. Only a built-in class method,
    such as `datetime.now`, is bound."""
    if not is_namespace(owner):
        return None
    member: object = member_of(owner, name)
    if type(member) is ClassMethodDescriptorType and isinstance(owner, type):
        return member.__get__(None, owner)
    return member


class Resolver:
    """Resolves the expressions of one function."""

    def __init__(
        self,
        function: FunctionType,
        definition: Definition,
        owner: type | None = None,
        known: Mapping[str, object] | None = None,
    ) -> None:
        """Set up the resolver. `owner` is the class of the function's first argument. `known` has
        the values of local variables that the source alone leaves open, such as a parameter's
        default."""
        self.bindings = Bindings(definition)
        code = function.__code__
        self.receiver = code.co_varnames[0] if owner and code.co_argcount else ""
        """The name of `self` or `cls`; empty in a plain function."""
        self.owner = owner
        self._known = known or {}
        self._variables = variables_of(function)
        member = owner and getattr_static(owner, function.__name__, None)
        self._is_class_method = type(member) is classmethod
        self._followed: set[str] = set()

    def is_self(self, node: ast.AST) -> bool:
        """Return whether this is the object whose method the function is."""
        return self._is_receiver(node) and not self._is_class_method

    def _is_receiver(self, node: ast.AST) -> bool:
        return isinstance(node, ast.Name) and node.id == self.receiver

    def value_of(self, node: ast.AST) -> Any:
        """Return the object that a variable, or an attribute of a module or a class, refers to, or
        None."""
        match node:
            case ast.Call(ast.Name("type"), [inner]) | ast.Attribute(inner, "__class__") if (
                self.is_self(inner)
            ):
                return self.owner
            case ast.Name() if self._is_class_method and self._is_receiver(node):
                return self.owner
            case ast.Name(name) if (value := self._known.get(name)) is not None:
                return inspectable(value)
            case ast.Name(name) if name in self.bindings.names:
                return self._through_alias(node, self.value_of)
            case ast.Name():
                return value_in(node, self._variables)
            case ast.Attribute(owner, name):
                return _attribute_of(self.value_of(owner), name)
            case _:
                return None

    def class_of(self, node: ast.AST) -> type | None:
        """Return the class of `self`, or of an actor such as `Account.at(key)`."""
        match node:
            case ast.Name() if self.is_self(node):
                return self.owner
            case ast.Name():
                return self._through_alias(node, self.class_of)
            case ast.Call(ast.Attribute(owner, "at")):
                cls: object = self.value_of(owner)
                return cls if isinstance(cls, type) else None
            case _:
                return None

    def member_of(self, node: ast.AST) -> Any:
        """Resolve an expression as `value_of` does, and also an attribute of an object whose class
        is known."""
        match node:
            case ast.Attribute(ast.Call(ast.Name("super")), name) if self.owner:
                bases = (base for base in self.owner.__mro__[1:] if name in vars(base))
                return next((member_of(base, name) for base in bases), None)
            case ast.Attribute(instance, name) if cls := self.class_of(instance):
                return member_of(cls, name)
            case ast.Attribute(ast.Attribute() as owner, name):
                return _attribute_of(self.member_of(owner), name)
            case _:
                return self.value_of(node)

    def function_called_by(self, call: ast.Call) -> FunctionType | None:
        """Return the function that a call runs, or whose message it builds, without any
        decorators."""
        member: object = function_of(self.member_of(call.func))
        if type(member) in (classmethod, staticmethod):
            member = cast(Any, member).__func__
        function: object = unwrap(member) if type(member) is FunctionType else None
        return function if type(function) is FunctionType else None

    def _through_alias(self, node: ast.Name, find: Callable[[ast.AST], Any]) -> Any:
        """Apply `find` to the value of a local variable that has only one value, or return None."""
        values = self.bindings.values.get(node.id, [])
        is_fixed = len(values) == 1 and node.id not in self.bindings.augmented
        # In a loop, a variable may be defined by itself.
        if not is_fixed or node in self.bindings.inner or node.id in self._followed:
            return None
        self._followed.add(node.id)
        found = find(values[0])
        self._followed.remove(node.id)
        return found
