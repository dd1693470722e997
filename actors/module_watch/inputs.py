"""Tells whether a cached function may read an object that `App(scratch=...)` lists.

    @cache
    def size(): return len(BUFFER)  # The result depends on what the calling handler has put there.

If such a result outlasted its handler, a replica that has it would disagree with one that computes it
anew. So caches.c forgets it when the handler ends, and each handler sees what it would see in a new
process.

Python has no barrier for reads. So this file follows all that the function can reach: its arguments, its
closure, and the globals, methods and module members whose names occur in any code on the way. No outcome
depends on a needless yes, which only makes the function run more often. Code that computes names, as with
`getattr`, counts as using every member of the classes and modules that it reaches.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false

import gc
import sys
from abc import ABC
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import Enum, IntEnum, ReprEnum, StrEnum
from functools import cached_property
from itertools import filterfalse
from types import CodeType, FunctionType, ModuleType
from typing import Any

from .. import _native
from ..undeclared.storable import kinds
from .barriers import LISTED, NAMESPACE, ORIGIN_SHIFT

ANY_MEMBER = frozenset({
    "getattr", "hasattr", "vars", "dir", "__dict__", "attrgetter", "methodcaller", "getmembers",
})  # fmt: skip
"""The names with which code reaches a member of a class or of a module without naming that member."""
ANY_GLOBAL = frozenset({"globals", "eval", "exec"})
"""The names with which code does the same for its own globals."""
NEUTRAL: tuple[object, ...] = (ABC, Enum, IntEnum, ReprEnum, StrEnum)
"""The base classes from libraries that call no methods of their subclasses, apart from special ones."""
WRAPPERS = (kinds.CACHE, _native.Method, staticmethod, classmethod, property)
DEFINITIONS = (type, ModuleType, FunctionType, *WRAPPERS)
"""The members that count as fixed even if their whole module or class is listed. Otherwise no cached
function of such a module could call another function and keep its results."""
ANSWERS_MAX = 4096
ARGUMENT_PARTS_MAX = 4096
"""An argument may lead to all the objects of an actor, which no call should have to visit."""


class Inputs:
    """What the cached functions of one App can read."""

    def __init__(
        self, watch: _native.WatchedObjects, origins: Sequence[tuple[str, object]]
    ) -> None:
        """Set up the search. `origins` is the walk's growing list of members, with their names."""
        self._watch = watch
        self._origins = origins
        self.listed_keys = defaultdict[int, set[str]](set)
        """The attributes that are listed one by one, by the id of the watched dict that has them."""
        self._answers: dict[frozenset[int], tuple[bool, list[object]]] = {}
        """The answer for each set of starting points, by their ids. The list keeps the ids in use."""

    def forget_answers(self) -> None:
        """Search anew from now on, since an import may have added code."""
        self._answers.clear()

    def may_be_listed(self, cache: Any, arguments: object, named: object) -> bool:
        """Tell whether a call of a cached function or property may read a listed object."""
        function = cache.func if isinstance(cache, cached_property) else cache.__wrapped__
        starts: list[object] = [function]
        if named or type(arguments) is not tuple or any(map(gc.is_tracked, arguments)):
            of_arguments = self._starts_in([arguments, named])
            if of_arguments is None:
                return True
            starts += of_arguments
        key = frozenset(map(id, starts))
        if key not in self._answers:
            if len(self._answers) >= ANSWERS_MAX:
                self._answers.clear()
            search = _Search(self._watch, self.listed_keys, cache)
            self._answers[key] = search.finds_listed(starts), starts
        return self._answers[key][0]

    def _starts_in(self, values: list[object]) -> list[object] | None:
        """List the functions, classes and module members that a call's arguments lead to, or return
        None if they have too many parts. A member stands for all its parts, so that calls with
        different rows of a table share one search."""
        seen, starts = set[int](), list[object]()
        for value in values:  # The list grows during the loop.
            if len(values) > ARGUMENT_PARTS_MAX:
                return None
            if id(value) in seen:
                continue
            seen.add(id(value))
            if issubclass(type(value), (type, ModuleType, FunctionType)):
                starts.append(value)
            elif (number := self._watch.number_of(value)) is not None:
                starts += self._origins[number >> ORIGIN_SHIFT][1], type(value)
            else:
                values += filter(gc.is_tracked, gc.get_referents(value))
        return starts


class _Search:
    """One search for a listed object, on behalf of one cache."""

    def __init__(
        self, watch: _native.WatchedObjects, listed_keys: Mapping[int, set[str]], cache: object
    ) -> None:
        self._number_of = watch.number_of
        self._listed_keys = listed_keys
        self._cache = cache
        self._names = set[str]()
        """The names in all code that the search has reached."""
        self._scopes: list[dict[str, Any]] = []
        """The dicts of the classes and modules that it has reached."""
        self._seen: dict[int, object] = {}
        self._has_found = False

    def finds_listed(self, starts: list[object]) -> bool:
        """Tell whether these objects lead to a listed one."""
        waiting = self._unseen(starts)
        while waiting and not self._has_found:
            code = [value for value in waiting if issubclass(type(value), DEFINITIONS)]
            data = [value for value in waiting if not issubclass(type(value), DEFINITIONS)]
            parts = [part for value in code for part in self._parts_of_code(value)]
            waiting = self._unseen([*parts, *self._parts_of_data(data)])
            if not waiting:  # The code that was reached last may name further members.
                members = (each for scope in self._scopes for each in self._used_members(scope))
                waiting = self._unseen(members)
        return self._has_found

    def _unseen(self, values: Iterable[object]) -> list[object]:
        new = {id(value): value for value in values if id(value) not in self._seen}
        self._seen |= new
        return [*new.values()]

    def _parts_of_data(self, values: list[object]) -> Iterable[object]:
        """Note whether one of these objects is listed, and return their parts. A table may have a
        million rows, so this leaves the loops over the parts to C."""
        self._note_listed(values)
        self._has_found |= not self._listed_keys.keys().isdisjoint(map(id, values))
        watched = (
            each for each in values if type(each) is tuple or self._number_of(each) is not None
        )
        parts = gc.get_referents(*watched)
        self._note_listed(filterfalse(gc.is_tracked, parts))  # A bytearray, for example.
        return filter(gc.is_tracked, parts)

    def _note_listed(self, values: Iterable[object]) -> None:
        numbers = filter(None, set(map(self._number_of, values)))
        self._has_found |= any(number & LISTED for number in numbers)

    def _parts_of_code(self, value: Any) -> Iterable[object]:
        """Return the objects that a class, a module, a function or its wrapper leads to directly."""
        cls: Any = type(value)
        if issubclass(cls, type):
            return self._enter_class(value)
        if issubclass(cls, ModuleType):
            if self._is_scope(attributes := _native.attributes_of(value)):
                self._scopes.append(attributes)
            return ()
        if cls is FunctionType:
            return self._enter_function(value)
        if cls is _native.Method:
            return value.function, value.__wrapped__
        if issubclass(cls, property):
            return value.fget, value.fset, value.fdel
        return [value.__wrapped__]

    def _enter_class(self, cls: type) -> Iterable[object]:
        """Return the members that run without being named: the special methods, or all members if a
        library's base class may call them."""
        scopes = [scope for scope in map(class_dict, cls.__mro__) if self._is_scope(scope)]
        self._scopes += scopes
        bases = (base for base in cls.__mro__ if not self._is_scope(class_dict(base)))
        has_library_base = any(
            not kinds.is_compiled(base) and base not in NEUTRAL for base in bases
        )
        yield type(cls)
        for scope in scopes:
            names = (name for name in scope if has_library_base or str(name).startswith("__"))
            yield from self._members(scope, names)

    def _enter_function(self, function: FunctionType) -> Iterable[object]:
        cells = function.__closure__ or ()
        yield from (*cells, *gc.get_referents(*cells), function.__defaults__)
        yield from (*(function.__kwdefaults__ or {}).values(), *vars(function).values())
        scope = function.__globals__
        if not self._is_scope(scope):
            return
        names = {name for code in codes_in(function.__code__) for name in code.co_names}
        self._names |= names
        yield from self._members(scope, names if names.isdisjoint(ANY_GLOBAL) else scope)
        package = scope.get("__package__")
        for name in names:  # The function may import these.
            yield sys.modules.get(name)
            yield sys.modules.get(f"{package}.{name}")

    def _used_members(self, scope: dict[str, Any]) -> Iterable[object]:
        return self._members(scope, self._names if self._names.isdisjoint(ANY_MEMBER) else scope)

    def _members(self, scope: dict[str, Any], names: Iterable[str]) -> Iterator[object]:
        """Yield these members of a module or a class, and note whether a handler may assign one."""
        is_all_listed = bool((self._number_of(scope) or 0) & LISTED)
        listed_keys = self._listed_keys.get(id(scope), ())
        for name in [*names]:
            value = scope.get(name)
            is_data = name in scope and not _is_definition(name, value)
            # A cache that is listed itself may call itself. Its listing is about its results.
            is_listed = name in listed_keys and value is not self._cache
            self._has_found |= is_listed or (is_all_listed and is_data)
            yield value

    def _is_scope(self, attributes: dict[str, Any]) -> bool:
        return bool((self._number_of(attributes) or 0) & NAMESPACE)


def _is_definition(name: str, value: object) -> bool:
    return str(name).startswith("__") or issubclass(type(value), DEFINITIONS)


def class_dict(cls: type) -> dict[str, Any]:
    """Return the real dict of a class, which `vars` hides behind a proxy."""
    (namespace,) = gc.get_referents(type.__dict__["__dict__"].__get__(cls))
    return namespace


def codes_in(code: CodeType) -> Iterator[CodeType]:
    """Yield a function's code, and that of the functions and classes that it defines."""
    yield code
    for constant in code.co_consts:
        if type(constant) is CodeType:
            yield from codes_in(constant)
