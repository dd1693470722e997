"""Finds the events and effects of a plain actor (a subclass of `Actor`), so that its author need
not list them.

They are the classes that its code names: in its methods, and in the functions and classes that these
name in turn, in any module of the application. The result depends on the code alone, and not on what
else a process has imported, so all replicas agree on it.

An *opaque* object, such as a proxy, raises or gives absurd answers when it is inspected. The search
does not enter one.
"""

import builtins
import sys
from collections.abc import Collection, Container, Iterable, Iterator
from contextlib import suppress
from itertools import filterfalse
from types import FunctionType, MemberDescriptorType, ModuleType, NoneType
from typing import Any, cast

from .. import _native
from ..app_modules.lazy_imports import names_in, values_named
from ..app_modules.opaque_objects import is_opaque
from ..app_modules.own_packages import is_declared_own
from ..message import is_message
from ..protocol.file_paths import is_installed
from ..protocol.rules import Definitions

OWN = __name__.partition(".")[0]
MAPPINGS = (dict, getattr(builtins, "frozendict", dict))
TABLES = (*MAPPINGS, list, tuple)
DEAD_ENDS = (str, NoneType, bool, int, MemberDescriptorType)
"""A value of these classes leads to no other. Most members of a class are such values."""
PLACEHOLDERS = "pydantic._internal._mock_val_ser"
"""The module of the placeholders that a pydantic model holds until all its types are defined.
Reading any attribute of a placeholder raises."""


def messages_named_by(roots: Iterable[object]) -> list[type]:
    """Return the message classes that these classes and functions lead to. The generated message
    class of a method is not among them, since the search follows a method to its function only."""
    return [cls for cls in classes_named_by(roots) if is_message(cls)]


def classes_named_by(roots: Iterable[object]) -> list[type]:
    """Return all classes that these classes and functions lead to."""
    return [value for value in reached_from(roots) if isinstance(value, type)]


def reached_from(roots: Iterable[object], skipped: Container[object] = ()) -> list[object]:
    """Return the roots and everything that their code names, directly or not. The search does not
    enter other actor classes, or a command whose function is in `skipped`."""
    reached: dict[int, object] = {id(root): root for root in roots}
    waiting = list(reached.values())
    packages = packages_of(waiting)
    while waiting:
        for named in _named_by(waiting.pop(), packages):
            if _is_dead_end(named) or id(named) in reached:
                continue
            if not _is_actor_class(named) and not wraps_any(named, skipped):
                reached[id(named)] = named
                waiting.append(named)
    return [*reached.values()]


def _is_dead_end(thing: object) -> bool:
    """Return whether the search stops at this object.

    It stops at an opaque object, unless that is a class. Earlier releases entered opaque classes,
    and the builds in their logs must keep the same events.
    """
    cls = type(thing)
    if cls.__module__ == PLACEHOLDERS:
        return True
    return not issubclass(cls, type) and (is_opaque(thing) or cls in DEAD_ENDS)


def _is_actor_class(thing: object) -> bool:
    """Return whether `thing` is an actor class. This avoids `==` on classes and `getattr` on
    modules, since either may run a library's code."""
    bases = () if issubclass(type(thing), ModuleType) else getattr(thing, "__mro__", ())
    return any(base is _native.ActorBase for base in bases)


def wraps_any(thing: object, functions: Container[object]) -> bool:
    """Return whether this is a command or a timer method that was made from one of these
    functions."""
    return isinstance(thing, _native.Method) and cast(Any, thing).__wrapped__ in functions


def packages_of(roots: Iterable[object]) -> set[str]:
    """Return the packages of the application that defines these classes and functions."""
    packages = {_package(base) for root in roots for base in getattr(root, "__mro__", (root,))}
    return packages - {OWN, "pydantic", *sys.stdlib_module_names}


def _module(thing: object) -> str:
    return str(getattr(thing, "__name__" if isinstance(thing, ModuleType) else "__module__", ""))


def _package(thing: object) -> str:
    """Return the top-level package of `thing`. Within leftfold it is the module instead, since the
    bundled apps are applications too."""
    module = _module(thing)
    return module if module.startswith(f"{OWN}.") else module.partition(".")[0]


def is_library(thing: object, packages: set[str]) -> bool:
    """Return whether this object comes from a library, and not from the app.

    The app's own `packages` never count as libraries, even if they are installed. Any other module
    counts as one if it is part of leftfold or the standard library, or is installed. So a module
    that lies next to the app's files belongs to the app.
    """
    package = _package(thing)
    if package in packages or is_declared_own(package):
        return False
    top = package.partition(".")[0]
    if top == OWN or top in sys.stdlib_module_names:
        return True
    return is_installed(getattr(sys.modules.get(_module(thing)), "__file__", None) or "")


def _named_by(thing: object, packages: set[str]) -> Iterator[object]:
    """Yield what one object refers to: a class's members, a function's globals, or the classes and
    functions in a table."""
    if isinstance(thing, _native.Method):
        thing = thing.function
    if isinstance(thing, (staticmethod, classmethod)):
        yield cast(object, thing.__func__)  # pyright: ignore[reportUnknownMemberType]
    elif isinstance(thing, property):
        yield from filter(None, (thing.fget, thing.fset))
    elif isinstance(thing, type):
        for base in thing.__mro__:
            members = dict[str, object]() if is_library(base, packages) else vars(base)
            yield from (members[name] for name in members if _is_followed(name))
    elif type(thing) in TABLES:  # Such as a table of event classes.
        table: Any = thing
        yield from _code_among(table.values() if type(thing) in MAPPINGS else table)
    elif isinstance(thing, FunctionType):
        yield getattr(thing, "__wrapped__", None)
        if not is_library(thing, packages):
            yield from values_named_by(thing)


def _code_among(values: Collection[object]) -> Iterator[object]:
    """Yield the classes and functions in a table. A table may have a million rows, so one value of
    each class decides whether the other values of that class need a look."""
    # Classes go by address, since hashing one could run a library's code.
    samples = dict(zip(map(id, map(type, values)), values, strict=True))
    wanted_classes = {address for address, sample in samples.items() if _may_be_code(sample)}
    if not wanted_classes:
        return
    candidates = [value for value in values if id(type(value)) in wanted_classes]
    # Drop dead ends first, since `isinstance` may raise on an opaque object or a placeholder.
    inspectable = filterfalse(_is_dead_end, candidates)
    yield from (value for value in inspectable if isinstance(value, type | FunctionType))


def _may_be_code(value: object) -> bool:
    """Return whether a value is a class or a function, or a proxy that might stand for one."""
    cls = type(value)
    if issubclass(cls, type | FunctionType) or cls.__module__ == PLACEHOLDERS:
        return True
    return is_opaque(value) or value.__class__ is not cls


def _is_followed(member: str) -> bool:
    """Return whether the search follows the class member with this name.

    From Python 3.14 on, a class keeps its annotations in a function `__annotate__`. Before the rule
    `annotations_name_no_events`, the search followed that function like any other. A build from
    that time must find the same events again, so it is still followed for a build that first ran on
    Python 3.14 or later.
    """
    if not member.startswith("__annotate"):
        return True
    if Definitions.rules.annotations_name_no_events:
        return False
    minor_version = Definitions.python or 0
    return minor_version >= 14


def values_named_by(function: FunctionType) -> Iterator[object]:
    """Yield the values of the globals and closure variables that a function uses."""
    names = list(dict.fromkeys(names_in(function.__code__)))
    values = values_named(function.__globals__, names, function.__qualname__)
    for cell in function.__closure__ or ():
        with suppress(ValueError):  # The cell is still empty.
            values.append(cell.cell_contents)
    # For each module, the loop appends the attributes that `module.name` may refer to. It then
    # visits those too, and so follows `package.module.name`.
    for value in values:
        if not is_opaque(value) and isinstance(value, ModuleType):
            inside = values_named(vars(value), names, function.__qualname__)
            values += [
                candidate for candidate in inside if not any(candidate is known for known in values)
            ]
    yield from (value for value in values if issubclass(type(value), type) or not is_opaque(value))
