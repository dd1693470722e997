"""Tells an actor's annotated constants, such as `MAX: int = 5` and `fee: Final = 5`, from its fields.

If `MAX` were a field, `Account.MAX` would give a slot's descriptor and not 5, and a new value in
the source would never reach existing actors. So an attribute that looks like a constant is one,
unless the app assigns it somewhere.

The source is searched for those assignments only when a build is new. The *findings* say which
attributes are constants, and the log stores them with the build. A build that is loaded from a log
uses its stored findings, so its fields never depend on how a later Python or leftfold would read
the source.
"""

import ast
import dataclasses
import inspect
import sys
import warnings
from collections.abc import Iterable, Iterator, Sized
from contextlib import suppress
from types import FunctionType, ModuleType
from typing import Any, ClassVar, Final, get_origin

from .. import _native
from ..app_modules.class_scope import own_annotations, replace_annotation
from ..fields.default_values import can_change
from ..protocol.rules import Definitions
from .inheritance import is_mixin
from .mentions import is_library, packages_of


def declare_constants(cls: Any) -> None:
    """Make each constant of an actor's class and of its mixins a ClassVar, before attrs reads them."""
    if not Definitions.rules.constants_annotated:
        return
    findings: dict[str, bool] = {}
    for owner, name in _candidates(cls):
        path = f"{cls.__module__}.{cls.__qualname__}.{name}"
        is_constant = Definitions.constants.get(path)
        if is_constant is None:  # The log has no finding for it.
            is_constant = not _is_assigned(cls, name)
        findings[path] = is_constant
        if is_constant:
            replace_annotation(owner, name, ClassVar[Any])
            owner.__constants__ = (*owner.__dict__.get("__constants__", ()), name)
    if findings:
        cls.__constant_findings__ = findings


def constant_findings(actors: Iterable[type]) -> dict[str, bool]:
    """Return whether each attribute that looks like a constant is one, by the attribute's full
    name."""
    bases = (base for cls in actors for base in cls.__mro__)
    found = (vars(base).get("__constant_findings__", {}) for base in bases)
    return {path: is_constant for each in found for path, is_constant in each.items()}


def _candidates(cls: type) -> Iterator[tuple[Any, str]]:
    """Yield each attribute that looks like a constant, with the class or mixin that declares it. An
    attribute that is a field of an actor base stays a field."""
    actors = [base for base in cls.__mro__[1:] if _native.ActorBase in base.__mro__]
    fields = {field.name for base in actors for field in getattr(base, "__attrs_attrs__", ())}
    for owner in (cls, *filter(is_mixin, cls.__mro__[1:])):
        for name, hint in own_annotations(owner).items():
            is_undecided = (
                name in vars(owner) and name not in fields and "ClassVar" not in str(hint)
            )
            if is_undecided and _looks_constant(name, hint, vars(owner)[name]):
                yield owner, name


def _looks_constant(name: str, hint: object, value: object) -> bool:
    """Return whether an annotated attribute with this value is written like a constant. An empty
    container is not, since it is meant to be filled."""
    # `dataclasses.field(...)` and `attrs.field(...)` always declare a field.
    if isinstance(value, dataclasses.Field) or type(value).__module__.startswith("attr"):
        return False
    # A single letter, such as the coordinate `X`, does not count.
    is_in_capitals = name.isupper() and sum(map(str.isalpha, name)) > 1
    if not can_change(value):
        return is_in_capitals or _is_final(hint)
    is_to_be_filled = isinstance(value, Sized) and not value
    return is_in_capitals and not is_to_be_filled


def _is_final(hint: object) -> bool:
    """Return whether an annotation, which may be a string, is `Final`."""
    if isinstance(hint, str):
        return hint.partition("[")[0].rpartition(".")[2] == "Final"
    return hint is Final or get_origin(hint) is Final


def _is_assigned(cls: type, name: str) -> bool:
    """Return whether the app's code assigns this attribute of the class."""
    # Python lists in `__static_attributes__` the names that a class assigns through `self`.
    if any(name in vars(base).get("__static_attributes__", ()) for base in cls.__mro__):
        return True
    family = {base.__name__ for base in cls.__mro__ if not is_library(base, packages_of([cls]))}
    for module in _modules_around(cls):
        with suppress(OSError, TypeError, SyntaxError), warnings.catch_warnings(action="ignore"):
            source = inspect.getsource(module)
            if f".{name}" in source and _assigns(ast.parse(source), name, family):
                return True
    return False


def _modules_around(cls: type) -> list[ModuleType]:
    """Return the modules of a class and its bases, and the app's modules that they have imported so
    far."""
    packages = packages_of([cls])
    loaded = [
        sys.modules[base.__module__] for base in cls.__mro__ if base.__module__ in sys.modules
    ]
    homes = [module for module in loaded if not is_library(module, packages)]
    values = [value for home in homes for value in vars(home).values()]
    # `from module import function` leaves only the function among the globals.
    functions = [value for value in values if type(value) is FunctionType]
    values += [sys.modules.get(function.__module__) for function in functions]
    imported = (value for value in values if type(value) is ModuleType)
    modules = dict.fromkeys((*homes, *imported))
    return [module for module in modules if not is_library(module, packages)]


def _assigns(module: ast.Module, name: str, family: set[str]) -> bool:
    """Return whether a module assigns the attribute.

    An assignment through `self` counts in the classes named in `family`, and in their subclasses.
    It also counts in a function outside any class, since that `self` could be of any class.
    An assignment through another local variable counts only for a name in capitals: a name such as
    `fee` probably belongs to some other class.
    """
    for statement in module.body:
        if isinstance(statement, ast.ClassDef) and not family.isdisjoint(_base_names(statement)):
            family = family | {statement.name}
    # The first case below is `self.name = ...`, and the second is `other.name = ...`. The second
    # leaves out `cls` and global names, which probably refer to a class and not to an actor.
    for function, owner in _functions_in(module):
        for node in ast.walk(function):
            match node:
                case ast.Attribute(ast.Name("self"), attr, ast.Store()) if attr == name:
                    if owner in family or not owner:
                        return True
                case ast.Attribute(holder, attr, ast.Store()) if attr == name and name.isupper():
                    # The holder may be an actor if it is a local variable, or any expression other
                    # than a bare name, as in `actors[0].FEE = ...`.
                    if not isinstance(holder, ast.Name) or holder.id in _variables_of(function):
                        return True
                case _:
                    pass
    return False


def _base_names(statement: ast.ClassDef) -> Iterator[str]:
    """Yield the bare name of each base, such as `Base` for `module.Base[int]`."""
    for base in statement.bases:
        yield ast.unparse(base).partition("[")[0].rpartition(".")[2]


def _functions_in(node: ast.AST, owner: str = "") -> Iterator[tuple[ast.FunctionDef, str]]:
    """Yield each function below `node`, with the name of its class if it has one."""
    for child in ast.iter_child_nodes(node):
        if isinstance(child, ast.FunctionDef):
            yield child, owner
        yield from _functions_in(child, child.name if isinstance(child, ast.ClassDef) else owner)


def _variables_of(function: ast.FunctionDef) -> set[str]:
    """Return the names of a function's local variables and parameters, except for `cls`."""
    nodes = [*ast.walk(function)]
    names = {node.id for node in nodes if type(node) is ast.Name and type(node.ctx) is ast.Store}
    return (names | {node.arg for node in nodes if type(node) is ast.arg}) - {"cls"}
