"""Computes a digest of all the code and the constants that decide whom a guard function admits, so
that a release can tell whether the guard has changed.

The guard `lambda club: club.admins()` changes its meaning if `admins` is edited, although its own
text stays. So the digest covers the function's statements, the globals, imports, helpers and
methods that these use, at any depth, and the defaults of the fields that they read. It leaves out
comments, formatting, the names of parameters, the version of Python, and the code of libraries. A
handler's own checks of access get a digest in the same way.

Types are not inferred. An attribute such as `.admins` is looked up in every class and module that
the code leads to, so the digest may cover too much.

`_Reach` does the work in two phases. `text_of` describes the guard, and recursively each value that
it names. Meanwhile it collects the attribute names that the code uses, and the *owners*: the
classes and modules that the code leads to. `members` then describes what each of those attributes
means in each owner.
"""

import ast
import dis
from collections import ChainMap
from collections.abc import Mapping, Sequence
from contextlib import suppress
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
from typing import Any, NamedTuple, cast

import attrs
from msgspec import inspect

from ...access.function_source import body_of, definition_of, variables_of
from ...app import App
from ...app_modules.lazy_imports import is_own_module, names_in
from ...codec.records import field_names, is_record
from ...fields.constraints import all_members
from ...fields.constructors import class_of
from ...fields.default_values import DefaultValue
from ...plain.actor_class import Actor
from ...plain.mentions import is_library, packages_of
from ...plain.methods import function_of
from ...protocol.failure import ADDRESS
from ...protocol.syntax import words
from ...schema.routes import Route
from ..inspecting.code_reading import instructions_in
from .code_slices import names_in_order

DIGEST_BYTES = 6
UNKNOWN = "unknown"
IMPLICIT_METHODS = ("__call__", "__contains__", "__iter__")
"""The methods that a guard may use without naming them."""


class Excerpt(NamedTuple):
    """Parts of a function that the actors of `cls` run."""

    function: FunctionType
    cls: type
    nodes: list[ast.AST]


def digest_of(function: object, cls: type, app: App) -> str:
    """Return the digest of a guard function that gets the actors of `cls`, or UNKNOWN if it cannot
    be described."""
    reach = _Reach(app, own_packages(app, function), [cls])
    try:
        return _digest([reach.text_of(function), *reach.members()])
    except Exception:  # noqa: BLE001 (any value of the app may be asked for its repr)
        return UNKNOWN


def digest_of_excerpts(excerpts: list[Excerpt], app: App, packages: set[str]) -> str:
    """Return the digest of parts of functions, ignoring the names of local variables. This raises
    whatever the app's values raise when they are described."""
    reach = _Reach(app, packages, [excerpt.cls for excerpt in excerpts])
    parts: list[str] = []
    for function, _, nodes in excerpts:
        code = function.__code__
        parameters = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]
        assigned = {
            each.id
            for node in nodes
            for each in ast.walk(node)
            if isinstance(each, ast.Name) and isinstance(each.ctx, ast.Store)
        }
        local = [name for name in names_in_order(nodes) if name in assigned - {*parameters}]
        parts += reach.words_in(function, nodes, local)
    return _digest([*parts, *reach.members()])


def own_packages(app: App, *functions: object) -> set[str]:
    """Return the packages of the App's classes and of these functions."""
    actors = [actor.cls for actor in app.actor_types.values()]
    return packages_of([*functions, *actors]) - packages_of([Actor])


def scope_of(function: FunctionType, packages: set[str]) -> Mapping[str, object]:
    """Return what the names in a function refer to. This runs the function's imports of the app's
    own modules, as its first call would. So the modules of its build must be those that `import`
    finds."""
    definition, imported = definition_of(function), dict[str, object]()
    for node in ast.walk(definition) if definition else ():
        if isinstance(node, ast.Import | ast.ImportFrom) and _imports_own(node, packages):
            code = compile(ast.Module([node], []), function.__code__.co_filename, "exec")
            with suppress(ImportError):
                exec(code, function.__globals__, imported)  # noqa: S102
    return ChainMap(imported, cast(Any, variables_of(function)))


def _imports_own(node: ast.Import | ast.ImportFrom, packages: set[str]) -> bool:
    if isinstance(node, ast.Import):
        return any(is_own_module(alias.name, packages) for alias in node.names)
    return node.level > 0 or is_own_module(node.module or "", packages)


def _digest(parts: list[str]) -> str:
    return blake2b(ascii(parts).encode(), digest_size=DIGEST_BYTES).hexdigest()


class _Reach:
    """A describer of values. As it goes, it collects the attribute names that the code uses, and
    the classes and modules that may own them."""

    def __init__(self, app: App, packages: set[str], actors: list[type]) -> None:
        self._app, self._packages = app, packages
        self._owners: list[Any] = [*dict.fromkeys(actors)]
        """The classes and modules in which an attribute is looked up."""
        self._queries: dict[object, Route] = {each.message: each for each in app.queries.values()}
        self._attributes = set(IMPLICIT_METHODS)
        self._texts: dict[int, tuple[object, str]] = {}
        """The text of each value, by its `id`. The value is kept too, so that no other gets its
        id."""

    def members(self) -> list[str]:
        """Describe what each collected attribute may refer to in each owner. Doing so may collect
        more attributes and owners, so this repeats until none is left."""
        # The key is the owner's position in `_owners`, and the attribute's name.
        found: dict[tuple[int, str], list[str]] = {}
        while waiting := self._unvisited(found):
            for number, name in waiting:
                values = self._lookup(self._owners[number], name)
                found[number, name] = [f".{name} {self.text_of(value)}" for value in values]
        return sorted({text for texts in found.values() for text in texts})

    def _unvisited(self, found: dict[tuple[int, str], list[str]]) -> list[tuple[int, str]]:
        numbers, names = range(len(self._owners)), sorted(self._attributes)
        return [
            (number, name) for number in numbers for name in names if (number, name) not in found
        ]

    def _lookup(self, owner: Any, name: str) -> list[object]:
        """Return what an attribute may refer to in one owner: an enum's member, the definitions in
        the owner and its bases, and a field's default."""
        if isinstance(owner, EnumType) and name in owner.__members__:
            return [owner[name]]
        bases = getattr(owner, "__mro__", (owner,))
        values = [vars(base)[name] for base in bases if name in vars(base) and self._is_own(base)]
        for record in self._records_in(owner, name):
            self._add_owner(record)
        # `__actor__` marks an actor class, whose defaults are kept with its attrs fields.
        fields = attrs.fields_dict(cast(Any, owner)) if "__actor__" in vars(owner) else {}
        if name in fields:
            default = fields[name].default
            values.append(getattr(default, "factory", default))
        return [value for value in values if not isinstance(value, MemberDescriptorType)]

    def _records_in(self, owner: Any, name: str) -> list[type]:
        """Return the classes that a stored field may hold."""
        is_stored = "__actor__" in vars(owner) or owner in self._app.shapes.classes
        if not is_stored or not is_record(owner) or name not in field_names(owner):
            return []
        fields = cast(inspect.DataclassType, inspect.type_info(owner)).fields
        members = (
            each for field in fields if field.name == name for each in all_members(field.type)
        )
        return [cls for member in members if (cls := class_of(member.info))]

    def _add_owner(self, owner: type | ModuleType) -> None:
        """Add one of the app's classes or modules to the owners. An actor class brings its
        subclasses along, since they may override its methods."""
        actors = (actor.cls for actor in self._app.actor_types.values())
        if owner not in self._owners and self._is_own(owner):
            self._owners.append(owner)
            self._owners += (cls for cls in actors if owner in cls.__mro__[1:])

    def _is_own(self, value: object) -> bool:
        return not is_library(value, self._packages)

    def text_of(self, value: object) -> str:
        """Describe a value with a text that is equal for values that behave alike, in any
        process."""
        if id(value) not in self._texts:
            # A value that leads back to itself meets this placeholder, which ends the recursion.
            self._texts[id(value)] = value, "a cycle"
            self._texts[id(value)] = value, self._describe(function_of(value))
        return self._texts[id(value)][1]

    def _describe(self, value: Any) -> str:
        if isinstance(value, type | ModuleType):
            self._add_owner(value)
            # The message class of a query stands for the code of the method that answers it.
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
        """Return the parts of a container, a wrapper or an object of the app. Return None for any
        other value."""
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
        if wrapped := getattr(value, "__wrapped__", None):  # This is a cache or a static method.
            return [wrapped]
        if cls.__module__ == "builtins" or not self._is_own(cls):
            return None
        names = field_names(cls) if is_record(cls) else getattr(value, "__dict__", ())
        return [cls, {name: getattr(value, name, None) for name in names}]

    def _words_of(self, function: FunctionType) -> list[str]:
        """Describe a whole function: by its source if that is available, or else by its
        bytecode."""
        code, definition = function.__code__, definition_of(function)
        parameters = code.co_varnames[: code.co_argcount]
        if definition is not None:
            return self.words_in(function, body_of(definition), parameters)
        names = {*names_in(code), *code.co_freevars}
        self._attributes |= names
        instruction_words = map(_word_of, instructions_in(code))
        return [*instruction_words, *self._texts_of(function, [*parameters, *sorted(names)])]

    def words_in(
        self, function: FunctionType, parts: Sequence[ast.AST], anonymous: Sequence[str]
    ) -> list[str]:
        """Describe parts of a function, with numbers in place of the `anonymous` variables."""
        body = _with_numbers(parts, anonymous)
        nodes = [node for part in body for node in ast.walk(part)]
        names = {node.id for node in nodes if isinstance(node, ast.Name)}
        self._attributes |= {node.attr for node in nodes if isinstance(node, ast.Attribute)}
        source_words = words(body, imported=lambda run: map(ast.unparse, run))
        return [*source_words, *self._texts_of(function, [*anonymous, *sorted(names)])]

    def _texts_of(self, function: FunctionType, names: list[str]) -> list[str]:
        scope = scope_of(function, self._packages)
        return [self.text_of(scope[name]) for name in names if name in scope]


def _with_numbers(parts: Sequence[ast.AST], names: Sequence[str]) -> list[Any]:
    copies = [*map(deepcopy, parts)]
    for node in (node for part in copies for node in ast.walk(part)):
        if isinstance(node, ast.Name) and node.id in names:
            node.id = str(names.index(node.id))
    return copies


def _word_of(instruction: dis.Instruction) -> str:
    """Describe an instruction of a function without a source. This does depend on the version of
    Python."""
    argument = "" if isinstance(instruction.argval, CodeType) else ascii(instruction.argval)
    return f"{instruction.opname} {argument}"
