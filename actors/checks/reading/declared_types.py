"""Works out the declared type of an expression, and where its value comes from.

It follows annotations through attributes, items, loops and local variables. If the annotations do
not tell, the result is None. A union counts only if it has a single member besides None.

The result is a `Typed`. For example, in a method of a class with `players: list[Player]`, the
expression `self.players[0].name` has the hint `str`, the source SELF, and the path
`("players", ITEM, "name")`.
"""

import ast
from collections.abc import Iterable, Mapping
from contextlib import suppress
from enum import Enum
from types import FunctionType, NoneType, UnionType
from typing import Annotated, Any, NamedTuple, cast, get_args, get_origin, get_type_hints

from ... import _native
from ...fields.aliases import without_alias
from ...fields.undeclared_hints import note_on
from ...table import Table
from .bindings import ANY_ITEM, is_of_values
from .resolver import Resolver

ITEM = "[]"
"""The step of a path that leads into a container."""
ITEM_METHODS = ("get", "pop", "popleft", "setdefault")
CHOOSERS = ("next", "min", "max", "choice")
"""The functions that return an item of their first argument."""
SELECTORS = ("list", "tuple", "sorted", "reversed", "iter")
"""The functions whose result has the items of their first argument."""


class Source(Enum):
    """Where a value comes from, and so where the `path` of a `Typed` starts."""

    SELF = "the object whose method the function is"
    ACTOR = "another actor"
    PARAMETER = "a parameter"
    OTHER = "a constant, or a new object"


class Typed(NamedTuple):
    """What is known of a value."""

    hint: Any
    source: Source
    path: tuple[str, ...] = ()
    """The steps from the source to the value: a parameter's name if the source is a parameter, and
    then attribute names and ITEMs."""

    @property
    def cls(self) -> type | None:
        """The value's class, without any type arguments."""
        cls = get_origin(self.hint) or self.hint
        return cls if isinstance(cls, type) and cls is not Any else None

    def part(self, hint: Any, step: str) -> Typed | None:
        """Describe the part that lies one step inside of the value, or return None if its type is
        unclear."""
        hint = _sole_type(hint)
        return hint and Typed(hint, self.source, (*self.path, step))


class DeclaredTypes:
    """The declared types of one function's expressions."""

    def __init__(self, function: FunctionType, resolver: Resolver) -> None:
        self._function, self._resolver = function, resolver
        self._followed: set[str] = set()
        """The local variables whose types are being worked out right now."""

    def class_of(self, node: ast.expr) -> type | None:
        """Return the class that a value is declared to have."""
        return typed.cls if (typed := self.of(node)) else None

    def of(self, node: ast.expr) -> Typed | None:
        """Return an expression's type, or None if no annotation tells."""
        if cls := self._resolver.class_of(node):
            return Typed(cls, Source.SELF if self._resolver.is_self(node) else Source.ACTOR)
        match node:
            case ast.Name():
                return self._of_variable(node)
            case ast.Attribute(inner, name) if whole := self.of(inner):
                return whole.part(hints_of(whole.cls).get(name), name)
            case ast.Attribute():
                return self._of_enum_member(node)
            case ast.Subscript(inner, ast.Slice()):
                return self.of(inner)
            case ast.Subscript(inner, key):
                # bindings.py writes a loop's variable as a subscript with the key ANY_ITEM. A loop
                # over a mapping gets its keys, unless it is over `values()` or `items()`.
                is_iterated = key is ANY_ITEM and not is_of_values(node)
                return self._item_of(inner, is_iterated=is_iterated)
            case ast.Call():
                return self._of_result(node)
            case ast.NamedExpr(value=value):
                return self.of(value)
            case _:
                return None

    def _of_variable(self, node: ast.Name) -> Typed | None:
        """Return the type of a name. It is a comprehension's or a lambda's variable, a parameter, a
        global, or a local variable. A local variable has a type only if all its assigned values
        agree."""
        bindings, name = self._resolver.bindings, node.id
        if node in bindings.inner:
            origin = bindings.inner[node]
            return origin and self.of(origin)
        if name in bindings.parameters:
            hint = _sole_type(hints_of(self._function).get(name))
            return hint and Typed(hint, Source.PARAMETER, (name,))
        if name not in bindings.names:
            return self._of_enum_member(node)
        if name in self._followed or name in bindings.augmented:
            return None
        self._followed.add(name)  # In a loop, a variable may be defined by itself.
        first, *others = [*map(self.of, bindings.values.get(name, ()))] or [None]
        self._followed.remove(name)
        return first if all(each == first for each in others) else None

    def _of_enum_member(self, node: ast.expr) -> Typed | None:
        """Return the type of an expression that names a member of an enum, or None."""
        cls = type(cast(object, self._resolver.value_of(node)))
        return Typed(cls, Source.OTHER) if issubclass(cls, Enum) else None

    def _of_result(self, call: ast.Call) -> Typed | None:
        """Return the type of a call's result. A call such as `values()` or `sorted(...)` is
        described as a list of the container's items, with the path of that container."""
        match call:
            case ast.Call(ast.Attribute(inner, name)) if name in ITEM_METHODS:
                return self._item_of(inner)
            case ast.Call(ast.Attribute(inner, "values"), []) if item := self._item_of(inner):
                return item._replace(hint=list[item.hint], path=item.path[:-1])
            case ast.Call(ast.Name(name), [ast.GeneratorExp(item), *_]) if name in CHOOSERS:
                return self.of(item)
            case ast.Call(ast.Name(name), [inner] | [inner, ast.Constant()]) if name in CHOOSERS:
                return self._item_of(inner, is_iterated=True)
            case ast.Call(ast.Name(name), [inner]) if name in SELECTORS:
                item = self._item_of(inner, is_iterated=True)
                return item and item._replace(hint=list[item.hint], path=item.path[:-1])
            case _:
                # Calling a class makes an instance. Otherwise use the callee's return annotation.
                callee: object = self._resolver.value_of(call.func)
                if issubclass(type(callee), type) and not _is_actor(callee):
                    return Typed(callee, Source.OTHER)
                function = self._resolver.function_called_by(call)
                hint = _sole_type(hints_of(function).get("return"))
                return hint and Typed(hint, Source.OTHER, (ast.unparse(call.func),))

    def _item_of(self, node: ast.expr, *, is_iterated: bool = False) -> Typed | None:
        """Return the type of a container's items. For a mapping, that is the key's type if
        `is_iterated`, and otherwise the value's."""
        whole = self.of(node)
        if whole is None or whole.cls is None:
            return None
        arguments = [each for each in get_args(whole.hint) if each is not ...]
        if _is_mapping(whole.cls) and len(arguments) == 2:
            key_hint, value_hint = arguments
            return whole.part(key_hint if is_iterated else value_hint, ITEM)
        is_uniform = arguments and all(each == arguments[0] for each in arguments)
        return whole.part(arguments[0], ITEM) if is_uniform and _is_collection(whole.cls) else None


def _is_actor(cls: Any) -> bool:
    return _native.ActorBase in cls.__mro__


def _is_mapping(cls: type) -> bool:
    return issubclass(cls, Mapping | Table)


def _is_collection(cls: type) -> bool:
    return issubclass(cls, Iterable) and cls.__module__.startswith(("builtins", "collections"))


def hints_of(owner: object) -> dict[str, Any]:
    """Return the annotations of a class or a function, or an empty dict if they cannot be
    evaluated."""
    with suppress(Exception):  # An annotation may name anything, also what is not defined yet.
        return get_type_hints(owner, include_extras=True)
    return {}


def _sole_type(hint: Any) -> Any:
    """Return the only type besides None that a hint allows, or None if there are more or fewer."""
    members = [each for each in alternatives_of(hint) if each is not NoneType]
    return members[0] if len(members) == 1 else None


def alternatives_of(hint: Any) -> list[Any]:
    """Return the members of a union, or else the type itself, without aliases and notes."""
    hint = without_alias(hint)
    # Where leftfold has rewritten an annotation for undeclared values, a note has its classes.
    if note := note_on(hint):
        return [*note.classes]
    if get_origin(hint) is Annotated:
        return alternatives_of(get_args(hint)[0])
    if isinstance(hint, UnionType):
        return [each for member in get_args(hint) for each in alternatives_of(member)]
    return [hint]
