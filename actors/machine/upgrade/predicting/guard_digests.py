"""A digest of all the code and the constants that decide whom a guard function names.

It covers the function's statements, the globals, helpers and methods that these use, at any depth, and
the defaults of the fields that they read. It leaves out comments, formatting, the names of parameters,
the version of Python, and the code of libraries.
"""

import ast
import dis
from copy import deepcopy
from enum import Enum, EnumType
from functools import cached_property, partial
from hashlib import blake2b
from types import (
    BuiltinFunctionType,
    CodeType,
    FunctionType,
    MemberDescriptorType,
    MethodType,
    ModuleType,
)
from typing import Any, cast

import attrs
from msgspec import inspect

from ....access.function_source import body_of, definition_of, variables_of
from ....app import App
from ....codec.records import field_names, is_record
from ....fields.constraints import all_members
from ....fields.constructors import class_of
from ....fields.default_values import DefaultValue
from ....lazy_imports import names_in
from ....plain.actor_class import Actor
from ....plain.mentions import is_library, packages_of
from ....plain.methods import function_of
from ....protocol.failure import ADDRESS
from ....protocol.syntax import words
from ....schema.routes import Route
from ..inspecting.code_reading import instructions_in

DIGEST_BYTES = 6
UNKNOWN = "unknown"
IMPLICIT_METHODS = ("__call__", "__contains__", "__iter__")
"""A guard uses these without naming them."""


def digest_of(function: object, cls: type, app: App) -> str:
    """`function` gets the actors of `cls`. If it cannot be described, the digest is UNKNOWN."""
    actors = [actor.cls for actor in app.actor_types.values()]
    reach = _Reach(app, packages_of([function, *actors]) - packages_of([Actor]), cls)
    try:
        return _digest([reach.text_of(function), *reach.members()])
    except Exception:  # noqa: BLE001 (any value of the app may be asked for its repr)
        return UNKNOWN


def _digest(parts: list[str]) -> str:
    return blake2b(ascii(parts).encode(), digest_size=DIGEST_BYTES).hexdigest()


class _Reach:
    """Describes values, and collects the attributes and their possible owners on the way."""

    def __init__(self, app: App, packages: set[str], actor: type) -> None:
        self._app, self._packages = app, packages
        self._owners: list[Any] = [actor]
        """The classes and modules in which an attribute is looked up."""
        self._queries: dict[object, Route] = {each.message: each for each in app.queries.values()}
        self._attributes = set(IMPLICIT_METHODS)
        self._texts: dict[int, tuple[object, str]] = {}
        """By id. Each value is kept, so that no other gets its id."""

    def members(self) -> list[str]:
        """Describe what the attributes may refer to, including those that this finds."""
        found: dict[tuple[int, str], list[str]] = {}
        while waiting := self._unvisited(found):
            for number, name in waiting:
                values = self._lookup(self._owners[number], name)
                found[number, name] = [f".{name} {self.text_of(value)}" for value in values]
        return sorted({text for texts in found.values() for text in texts})

    def _unvisited(self, found: dict[tuple[int, str], list[str]]) -> list[tuple[int, str]]:
        numbers, names = range(len(self._owners)), sorted(self._attributes)
        return [(at, name) for at in numbers for name in names if (at, name) not in found]

    def _lookup(self, owner: Any, name: str) -> list[object]:
        if isinstance(owner, EnumType) and name in owner.__members__:
            return [owner[name]]
        bases = getattr(owner, "__mro__", (owner,))
        values = [vars(base)[name] for base in bases if name in vars(base) and self._is_own(base)]
        for record in self._records_in(owner, name):
            self._add_owner(record)
        fields = attrs.fields_dict(cast(Any, owner)) if "__actor__" in vars(owner) else {}
        if name in fields:
            default = fields[name].default
            values.append(getattr(default, "factory", default))
        return [value for value in values if not isinstance(value, MemberDescriptorType)]

    def _records_in(self, owner: Any, name: str) -> list[type]:
        """The classes of what a stored field may hold."""
        is_stored = "__actor__" in vars(owner) or owner in self._app.shapes.classes
        if not is_stored or not is_record(owner) or name not in field_names(owner):
            return []
        fields = cast(inspect.DataclassType, inspect.type_info(owner)).fields
        members = (
            each for field in fields if field.name == name for each in all_members(field.type)
        )
        return [cls for member in members if (cls := class_of(member.info))]

    def _add_owner(self, owner: type | ModuleType) -> None:
        """An actor's class brings its subclasses along, which may override its methods."""
        actors = (actor.cls for actor in self._app.actor_types.values())
        if owner not in self._owners and self._is_own(owner):
            self._owners.append(owner)
            self._owners += (cls for cls in actors if owner in cls.__mro__[1:])

    def _is_own(self, value: object) -> bool:
        return not is_library(value, self._packages)

    def text_of(self, value: object) -> str:
        """Equal for values that behave alike, in any process."""
        if id(value) not in self._texts:
            self._texts[id(value)] = value, "a cycle"
            self._texts[id(value)] = value, self._describe(function_of(value))
        return self._texts[id(value)][1]

    def _describe(self, value: Any) -> str:
        if isinstance(value, type | ModuleType):
            self._add_owner(value)
            if route := self._queries.get(value):
                self._add_owner(route.actor.cls)
                return self.text_of(route.method.function)
            return value.__name__ if isinstance(value, type) else "a module"
        if isinstance(value, FunctionType) and self._is_own(value):
            return _digest(self._words_of(value))
        if (parts := self._parts_of(value)) is not None:
            texts = [*map(self.text_of, parts)]
            return _digest(sorted(texts) if isinstance(value, set | frozenset) else texts)
        if isinstance(value, FunctionType | BuiltinFunctionType):
            return value.__name__
        return ADDRESS.sub("", ascii(value))

    def _parts_of(self, value: Any) -> list[object] | None:
        """What a container, a wrapper or an object of the app consists of; None for any other."""
        cls = cast(type[Any], type(value))
        if isinstance(value, Enum):
            return [cls, value.name, value.value]
        if isinstance(value, list | tuple | set | frozenset | dict):
            return [*cast(Any, value).items()] if isinstance(value, dict) else [*cast(Any, value)]
        if isinstance(value, DefaultValue):
            return [value.original]
        if isinstance(value, partial):
            return [cast(Any, value).func, value.args, value.keywords]
        if isinstance(value, MethodType):
            return [value.__func__, value.__self__]
        if isinstance(value, property | cached_property):
            return [value.fget if isinstance(value, property) else cast(Any, value).func]
        if wrapped := getattr(value, "__wrapped__", None):  # A cache, or a static method.
            return [wrapped]
        if cls.__module__ == "builtins" or not self._is_own(cls):
            return None
        names = field_names(cls) if is_record(cls) else getattr(value, "__dict__", ())
        return [cls, {name: getattr(value, name, None) for name in names}]

    def _words_of(self, function: FunctionType) -> list[str]:
        code, definition = function.__code__, definition_of(function)
        if definition is None:
            names = {*names_in(code), *code.co_freevars}
            own = [_word_of(each) for each in instructions_in(code)]
            self._attributes |= names
        else:
            body = _with_numbered_parameters(body_of(definition), code)
            nodes = [node for statement in body for node in ast.walk(statement)]
            names = {node.id for node in nodes if isinstance(node, ast.Name)}
            own = [*words(body, imported=lambda run: map(ast.unparse, run))]
            self._attributes |= {node.attr for node in nodes if isinstance(node, ast.Attribute)}
        variables = variables_of(function)
        used = [*code.co_varnames[: code.co_argcount], *sorted(names)]
        return [*own, *(self.text_of(variables[name]) for name in used if name in variables)]


def _with_numbered_parameters(body: list[ast.stmt], code: CodeType) -> list[ast.stmt]:
    parameters = code.co_varnames[: code.co_argcount]
    body = deepcopy(body)
    for node in (node for statement in body for node in ast.walk(statement)):
        if isinstance(node, ast.Name) and node.id in parameters:
            node.id = str(parameters.index(node.id))
    return body


def _word_of(instruction: dis.Instruction) -> str:
    """For a function without a source. This does depend on the version of Python."""
    argument = "" if isinstance(instruction.argval, CodeType) else ascii(instruction.argval)
    return f"{instruction.opname} {argument}"
