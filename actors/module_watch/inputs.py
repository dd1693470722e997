"""Tells whether a cached function may read an object that `App(scratch=...)` lists.

A handler may change such a *listed* object of the app's modules, and the change is undone when the
handler ends. The results of cached functions normally stay. But consider a listed `BUFFER`:

    @cache
    def size(): return len(BUFFER)  # The result depends on what the calling handler has put there.

If this result outlasted its handler, a replica that has it would disagree with one that computes it
anew. So caches.c forgets it when the handler ends, and each handler sees what it would see in a new
process.

Python has no hook that reports reads. So this file searches all that the function can reach: its
arguments, its closure, and the globals, methods and module members whose names occur in any code on
the way. The search errs toward "yes", which is safe: it only makes the function run more often.
Code that computes names, as with `getattr`, counts as using every member of the classes and modules
that it reaches.

`Inputs` finds the starting points for a call and remembers the answers, and `_Search` does one
search. Both rely on the *watch*, in which walk.py has registered the objects of the app's modules.
`number_of` returns None for an object that is not watched. Otherwise it returns flags such as
LISTED, and above them the index of the object's *origin*: the module member that leads to it. A
*scope* is the dict of one of the app's modules or classes.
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
from itertools import accumulate, filterfalse
from types import CodeType, FunctionType, LazyImportType, MappingProxyType, ModuleType
from typing import Any

from attrs import frozen

from .. import _native
from ..undeclared.naming.paths import is_from_attrs
from ..undeclared.storable import kinds
from .barriers import LISTED, NAMESPACE, ORIGIN_SHIFT

ANY_MEMBER = frozenset({
    "getattr", "hasattr", "vars", "dir", "__dict__", "attrgetter", "methodcaller", "getmembers",
})  # fmt: skip
"""The names with which code reaches a member of a class or of a module without naming that member."""
ANY_GLOBAL = frozenset({"globals", "eval", "exec"})
"""The names with which code reaches one of its own globals without naming that global."""
NEUTRAL: tuple[object, ...] = (ABC, Enum, IntEnum, ReprEnum, StrEnum)
"""The base classes from libraries that call no methods of their subclasses, apart from special ones."""
WRAPPERS = (kinds.CACHE, _native.Method, staticmethod, classmethod, property)
"""The classes whose instances wrap a function."""
DEFINITIONS = (type, ModuleType, FunctionType, *WRAPPERS)
"""The types of code, as opposed to data. Such a member counts as fixed even if its whole module or
class is listed. Otherwise no cached function of such a module could call another function and keep
its results."""
ANSWERS_MAX = 4096
ARGUMENT_PARTS_MAX = 4096
"""How many parts of a call's arguments are visited before the answer is simply "yes". An argument
may lead to all the objects of an actor, which no call should have to visit."""


@frozen
class _Answer:
    """The result of one search."""

    may_be_listed: bool
    starts: list[object]
    """The starting points are kept, so that no other object can get one of their ids."""
    lazy_imports: list[tuple[dict[str, Any], str]]
    """The scope and the name of each `lazy import` that the search could not follow, because no
    code had used it yet."""

    def is_outdated(self) -> bool:
        """Tell whether code has used one of the lazy imports since, which may lead further."""
        return any(type(scope.get(name)) is not LazyImportType for scope, name in self.lazy_imports)


class Inputs:
    """What the cached functions of one App can read."""

    def __init__(
        self, watch: _native.WatchedObjects, origins: Sequence[tuple[str, object]]
    ) -> None:
        """Set up the search. `origins` has the name and the value of each origin, by its index.
        walk.py keeps adding to that list."""
        self._watch = watch
        self._origins = origins
        self.listed_keys = defaultdict[int, set[str]](set)
        """The attributes that are listed one by one, by the id of the watched dict that has them."""
        self._answers: dict[frozenset[int], _Answer] = {}
        """The answer for each set of starting points, by their ids."""

    def forget_answers(self) -> None:
        """Search anew from now on, since an import may have added code."""
        self._answers.clear()

    def may_be_listed(self, cache: Any, arguments: object, named: object) -> bool:
        """Tell whether a call of a cached function or property may read a listed object.

        For a function, `arguments` is a tuple, and `named` has the keyword arguments or is None.
        For a property, `arguments` is the object whose property is read.
        """
        function = cache.func if isinstance(cache, cached_property) else cache.__wrapped__
        starts: list[object] = [function]
        # Most calls pass only values such as numbers and strings. The garbage collector does not
        # track those, and they lead nowhere.
        if named or type(arguments) is not tuple or any(map(gc.is_tracked, arguments)):
            argument_starts = self._starts_in([arguments, named])
            if argument_starts is None:
                return True
            starts += argument_starts
        key = frozenset(map(id, starts))
        answer = self._answers.get(key)
        if answer is None or (answer.lazy_imports and answer.is_outdated()):
            if len(self._answers) >= ANSWERS_MAX:
                self._answers.clear()
            search = _Search(self._watch, self.listed_keys, cache)
            answer = _Answer(search.finds_listed(starts), starts, search.lazy_imports)
            self._answers[key] = answer
        return answer.may_be_listed

    def _starts_in(self, values: list[object]) -> list[object] | None:
        """List the functions, classes and module members that a call's arguments lead to, or return
        None if they have too many parts. A watched object is replaced by its origin and its class,
        so that calls with different rows of one table share one search."""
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
                _, member = self._origins[number >> ORIGIN_SHIFT]
                starts += member, type(value)
            else:
                values += filter(gc.is_tracked, gc.get_referents(value))
        return starts


class _Search:
    """One search for a listed object, on behalf of one cache.

    The search is breadth-first. It does not know on which object code looks up a name: once it has
    seen `x.total` anywhere, it follows the member `total` of every scope that it reaches.
    """

    def __init__(
        self, watch: _native.WatchedObjects, listed_keys: Mapping[int, set[str]], cache: object
    ) -> None:
        self._number_of = watch.number_of
        self._listed_keys = listed_keys
        self._cache = cache
        self._used_names = set[str]()
        """The names in all code that the search has reached."""
        self._scopes: list[dict[str, Any]] = []
        """The dicts of the classes and modules that it has reached."""
        self._seen: dict[int, object] = {}
        """The objects that it has reached, by their ids."""
        self._has_found_listed = False
        self.lazy_imports: list[tuple[dict[str, Any], str]] = []
        """See `_Answer.lazy_imports`."""

    def finds_listed(self, starts: list[object]) -> bool:
        """Tell whether these objects lead to a listed one."""
        waiting = self._mark_seen(starts)
        while waiting and not self._has_found_listed:
            code = [value for value in waiting if issubclass(type(value), DEFINITIONS)]
            data = [value for value in waiting if not issubclass(type(value), DEFINITIONS)]
            code_parts = [part for value in code for part in self._parts_of_code(value)]
            data_parts = self._parts_of_data(data)
            waiting = self._mark_seen([*code_parts, *data_parts])
            # Only now follow the members that code has named. This has to be repeated, since the
            # code that was reached last may name further members of any scope.
            if not waiting:
                members = (member for scope in self._scopes for member in self._used_members(scope))
                waiting = self._mark_seen(members)
        return self._has_found_listed

    def _mark_seen(self, values: Iterable[object]) -> list[object]:
        """Mark these objects as seen, and return those that had not been seen before."""
        unseen = {id(value): value for value in values if id(value) not in self._seen}
        self._seen |= unseen
        return [*unseen.values()]

    def _parts_of_data(self, values: list[object]) -> Iterable[object]:
        """Note whether one of these objects is listed, and return their parts. A table may have a
        million rows, so this uses `map` and `filter`, whose loops run in C."""
        self._note_listed(values)
        if not self._listed_keys.keys().isdisjoint(map(id, values)):
            self._has_found_listed = True  # One of the values is a dict that has a listed key.
        # Only watched objects are entered, and tuples, which walk.c enters without registering.
        entered = (
            value for value in values if type(value) is tuple or self._number_of(value) is not None
        )
        parts = gc.get_referents(*entered)
        # A part that the garbage collector does not track leads nowhere, so the search ends there.
        # But the part itself may be listed, as a bytearray can be.
        self._note_listed(filterfalse(gc.is_tracked, parts))
        return filter(gc.is_tracked, parts)

    def _note_listed(self, values: Iterable[object]) -> None:
        """Note whether any of these objects is listed."""
        distinct_numbers = set(map(self._number_of, values))
        if any(number is not None and number & LISTED for number in distinct_numbers):
            self._has_found_listed = True

    def _parts_of_code(self, value: Any) -> Iterable[object]:
        """Return the objects that a class, a module, a function or its wrapper leads to directly."""
        cls: Any = type(value)
        if issubclass(cls, type):
            return self._enter_class(value)
        if issubclass(cls, ModuleType):
            attributes = _native.attributes_of(value)
            if self._is_scope(attributes):
                self._scopes.append(attributes)
            return ()  # `finds_listed` later follows the members that any code names.
        if cls is FunctionType:
            return self._enter_function(value)
        if cls is _native.Method:  # leftfold's wrapper around a method of an actor
            return value.function, value.__wrapped__
        if issubclass(cls, property):
            return value.fget, value.fset, value.fdel
        return [value.__wrapped__]

    def _enter_class(self, cls: type) -> Iterable[object]:
        """Add the scopes of a class and of its bases. Yield its metaclass, and the members that may
        run although no code names them: the special methods, or all members if the class has a base
        from a library, whose code the search does not read."""
        scopes = [scope for scope in map(class_dict, cls.__mro__) if self._is_scope(scope)]
        self._scopes += scopes
        foreign_bases = (base for base in cls.__mro__ if not self._is_scope(class_dict(base)))
        has_library_base = any(
            not kinds.is_compiled(base) and base not in NEUTRAL for base in foreign_bases
        )
        yield type(cls)
        for scope in scopes:
            names = (name for name in scope if has_library_base or _is_special(name))
            yield from self._members(scope, names)

    def _enter_function(self, function: FunctionType) -> Iterable[object]:
        """Yield what a function holds: its closure, its defaults and its attributes. For one of the
        app's functions, also yield the globals and the modules that its code names."""
        cells = function.__closure__ or ()
        cell_contents = gc.get_referents(*cells)
        yield from (*cells, *cell_contents, function.__defaults__)
        keyword_defaults = function.__kwdefaults__ or {}
        yield from (*keyword_defaults.values(), *vars(function).values())
        registry = vars(function).get("registry")
        if type(registry) is MappingProxyType:  # `singledispatch` keeps its implementations there.
            yield from registry.values()
        scope = function.__globals__
        if not self._is_scope(scope):
            # The methods that attrs generates find a field's factory, converter and validator in
            # globals of their own.
            if is_from_attrs(function):
                yield from map(scope.get, function.__code__.co_names)
            return
        names = {name for code in codes_in(function.__code__) for name in code.co_names}
        self._used_names |= names
        may_use_any_global = not names.isdisjoint(ANY_GLOBAL)
        yield from self._members(scope, scope if may_use_any_global else names)
        # A relative import starts from the function's package, or from one that contains it.
        package = str(scope.get("__package__"))
        packages = [*accumulate(package.split("."), "{}.{}".format)]
        for name in names:  # Any name may be that of a module which the function imports.
            yield sys.modules.get(name)
            yield from (sys.modules.get(f"{package}.{name}") for package in packages)
        if "" in names:  # This is the module's name in `from .. import table`.
            yield from map(sys.modules.get, packages)

    def _used_members(self, scope: dict[str, Any]) -> Iterable[object]:
        """Return the members of a scope that the code which was reached so far may use."""
        may_use_any_member = not self._used_names.isdisjoint(ANY_MEMBER)
        return self._members(scope, scope if may_use_any_member else self._used_names)

    def _members(self, scope: dict[str, Any], names: Iterable[str]) -> Iterator[object]:
        """Yield the members of a scope that have these names, or None for a name that it lacks.
        A name that a handler may assign counts as a listed object, whatever it holds now."""
        is_scope_listed = bool((self._number_of(scope) or 0) & LISTED)
        listed_keys = self._listed_keys.get(id(scope), ())
        for name in [*names]:
            value = scope.get(name)
            is_data = name in scope and not _is_definition(name, value)
            # A recursive cached function reaches its own name. If that name is listed, the listing
            # lets handlers change the function's results, and is no reason to forget them.
            is_name_listed = name in listed_keys and value is not self._cache
            if is_name_listed or (is_scope_listed and is_data):
                self._has_found_listed = True
            if type(value) is LazyImportType:
                self.lazy_imports.append((scope, name))
            yield value

    def _is_scope(self, attributes: dict[str, Any]) -> bool:
        return bool((self._number_of(attributes) or 0) & NAMESPACE)


def _is_special(name: object) -> bool:
    """Tell whether Python or `enum` may call a member of this name, which then occurs in no code."""
    return str(name).startswith("__") or name == "_missing_"


def _is_definition(name: str, value: object) -> bool:
    """Tell whether a member is code, or has a special name such as `__doc__`."""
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
