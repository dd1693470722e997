"""Finds the objects that an app's modules hold, and puts each under the watch that undoes a
handler's writes to them (see __init__.py).

The walk enters the app's modules, classes and functions, and the objects of libraries that these
hold. It skips a library's own globals, which depend on what the process has run before. No code of
the app runs. walk.c enters the containers and the plain objects.

Each object gets the name of the first module member that leads to it, its *origin*. A member is
*listed* if `App(scratch=...)` allows changes to it. Listed members are walked first, so that an
object which they share with others counts as listed. An object's `number` has the index of its
origin, and the flags below. A *barrier* is the hook that reports the writes to an object. An object
that can have none is *compared* with a copy after each *section*, which is one run of the app's
code, such as a transaction.

Python and C take turns. `_walk_queued_members` gives one member to C (`add_values`), which follows
all that it can, and returns the objects that it cannot take apart. `_enter` handles each of those,
and their parts go back to C. The members of a module or a class are not walked at once: they are
queued, and each becomes an origin. C asks `plan_for` once for each class what to do with its
instances.

The `watch` is written in C (sections.c). `add_values` watches objects with their parts, and
`add_alone` one object without them. `add_values` skips an object that is registered already, so
adding an object as IGNORED keeps the walk out of it.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false

import builtins
import gc
import sys
import threading
from array import array
from collections import OrderedDict, deque
from collections.abc import Callable, Collection, Iterable
from dis import opmap
from enum import Enum, IntEnum
from functools import partial
from types import (
    BuiltinFunctionType,
    CellType,
    FunctionType,
    MappingProxyType,
    MethodType,
    MethodWrapperType,
    ModuleType,
    SimpleNamespace,
)
from typing import Any

from .. import _native
from ..determinism.caching import CACHE_PACKAGES
from ..undeclared.naming.paths import field_defaults_in, is_actor_class, is_from_attrs, is_plain
from ..undeclared.storable import kinds
from ..undeclared.storable.leaves import leaf_of
from .barriers import (
    CACHE,
    CACHED,
    IGNORED,
    LISTED,
    MUTATORS,
    NAMESPACE,
    OBSERVERS,
    ORIGIN_SHIFT,
    OWN,
)
from .inputs import Inputs, class_dict, codes_in

SKIPPED_PACKAGES = OBSERVERS | {
    *(OWN, "typing", "typing_extensions", "dataclasses", "attr", "pydantic", "pydantic_core"),
    *("re", "threading", "random", "unittest", "pytest", "_pytest", "numpy", "pandas", "scipy"),
}
"""The packages whose objects are not watched. They only describe classes, belong to a test, or keep half
of their state in compiled code. A generator of `random` has a check of its own. A library that caches
values when they are read needs no entry here: see `is_fill` in barriers.c."""
HOLDERS = (dict, frozendict, tuple, frozenset, MappingProxyType, SimpleNamespace, CellType)
"""The compiled types that only hold other objects, so that walk.c can enter them."""
WRAPPERS = (MethodType, staticmethod, classmethod, property, partial)
"""The compiled types that hold a function. walk.c enters these too."""
CODE = (FunctionType, BuiltinFunctionType, MethodWrapperType, _native.Method, kinds.CACHE)
WITHOUT_BARRIER = (OrderedDict, list, set, deque, bytearray, array)
"""The types that have no barrier, so that an instance is compared before and after each section. A
plain list, set or deque is the exception."""
STORE_DEREF, IMPORT_NAME = opmap["STORE_DEREF"], opmap["IMPORT_NAME"]

type Member = tuple[str, object]
"""The dotted name of a member of a module or a class, such as `rates.KNOWN`, and its value."""


class Plan(IntEnum):
    """What walk.c does with the instances of a class, as `enum plan`."""

    SKIP = 0
    ASK_PYTHON = 1
    ENTER = 2
    ENTER_AND_MARK = 3
    """Enter each instance, and mark it as a constant. Such an instance equals only itself, so a
    copy would differ from it, and an actor can store it only by its name."""


class Walk:
    """The walk of one App's modules. It continues whenever a handler imports a module or caches a
    result."""

    def __init__(
        self,
        watch: _native.WatchedObjects,
        listed: Collection[str],
        is_watched: Callable[[str], bool],
        declared: Collection[type],
    ) -> None:
        """Set up a walk. `is_watched` takes the name of a module, and `declared` has the classes
        that fields declare."""
        self._watch = watch
        self._listed = listed
        self._listed_prefixes = tuple(f"{name}." for name in listed)
        self._is_watched = is_watched
        self._declared = declared
        self._origins: list[Member] = []
        self.inputs = Inputs(watch, self._origins)
        self._namespaces = set[int]()
        """The ids of the dicts of the modules and classes that have been entered."""
        self._ignored_libraries = set[str]()
        self._caches: list[object] = []
        """The dicts in which the modules' cached functions keep their results."""
        self._listed_keys: list[tuple[dict[str, object], str]] = []
        """The (dict, key) of each listed attribute that the watch has not been told of yet. That
        has to wait until the walk has reached the dict."""
        # The members that wait to be walked, in four queues by priority. The first has modules and
        # classes, so that all listed members are found before any data is walked. Data comes before
        # code, since an error should name `rates.KNOWN`, and not a function that leads to it.
        self._scopes = deque[Member]()
        self._listed_members = deque[Member]()
        self._data = deque[Member]()
        self._code = deque[Member]()
        for shared in sys.modules, vars(builtins):
            watch.add_alone(shared, IGNORED)

    def add_modules(self, namespaces: Iterable[dict[str, Any]]) -> None:
        """Watch the modules that have these globals, and all that they lead to."""
        self.inputs.forget_answers()
        for namespace in namespaces:
            self._enter_globals(namespace)
        self._walk_queued_members()

    def add_cached(self, values: list[object], number: int) -> None:
        """Go on with the parts of a cached result that walk.c could not take apart."""
        self._enter_all(values, number)
        self._walk_queued_members()

    def add_cached_results(self) -> None:
        """Watch what the caches hold now, after the watch has forgotten all cached results."""
        for entries in self._caches:
            self._watch.add_results(entries)

    def name_of(self, subject: object, key: object) -> str:
        """Name a watched object as `App(scratch=...)` takes it. `key` is the one that was written."""
        number = self._watch.number_of(subject)
        assert number is not None
        origin, _ = self._origins[number >> ORIGIN_SHIFT]
        is_write_to_member = id(subject) in self._namespaces and type(key) is str
        return f"{origin}.{key}" if is_write_to_member else origin

    # Modules and classes

    def _new_number(self, origin: str, value: object) -> int:
        """Register an origin, and return the number for the objects that it leads to."""
        self._origins.append((origin, value))
        flags = LISTED if self._is_listed(origin) else 0
        return (len(self._origins) - 1) << ORIGIN_SHIFT | flags

    def _is_listed(self, name: str) -> bool:
        """Tell whether this name is listed, or lies within a module or an object that is."""
        return f"{name}.".startswith(self._listed_prefixes)

    def _walk_queued_members(self) -> None:
        """Walk all queued members, and whatever they lead to."""
        while queue := self._scopes or self._listed_members or self._data or self._code:
            name, value = queue.popleft()
            number = self._new_number(name, value)
            left_to_python = self._watch.add_values([value], number)
            self._enter_all(left_to_python, number)
        while self._listed_keys:
            attributes, key = self._listed_keys.pop()
            self._watch.list_key(attributes, key)
            if self._watch.number_of(attributes) is not None:
                self.inputs.listed_keys[id(attributes)].add(key)

    def _enter_globals(self, namespace: dict[str, Any]) -> None:
        """Watch a module's globals, unless a handler is still importing it. A circular import leads
        to such a module, which is added when its import ends."""
        name = namespace.get("__name__")
        is_in_section = self._watch.is_open
        if is_in_section and getattr(namespace.get("__spec__"), "_initializing", False):
            return
        if type(name) is str and self._is_watched(name):
            self._enter_namespace(name, namespace)

    def _enter_class(self, cls: type) -> None:
        """Watch one of the app's classes, and queue its members, its bases, its metaclass and the
        defaults of its fields."""
        namespace = class_dict(cls)
        module = namespace.get("__module__")
        if type(module) is str and self._is_watched(module):
            name = f"{module}.{cls.__qualname__}"
            self._enter_namespace(name, namespace, cls)
            self._scopes += ((name, related) for related in (*cls.__bases__, type(cls)))
            for field, default in field_defaults_in(namespace):
                # Each actor gets its own copy of a default value, so the original needs no watch.
                if callable(default) or not is_actor_class(cls):
                    self._code.append((f"{name}.{field}", default))

    def _enter_namespace(self, prefix: str, namespace: dict[str, Any], *cls: type) -> None:
        """Watch the dict of a module or a class, whose name is `prefix`, and sort its members into
        the queues. For a class, the optional last argument is that class."""
        if id(namespace) in self._namespaces:
            return
        self._namespaces.add(id(namespace))
        self._watch.add_alone(namespace, self._new_number(prefix, namespace) | NAMESPACE, *cls)
        for name in self._listed:
            if name.startswith(f"{prefix}."):
                self._list_path(name, namespace, name.removeprefix(f"{prefix}."))
        for key, value in [*namespace.items()]:
            kind = type(value)
            is_scalar = kind is str or kind is int
            if type(key) is not str or is_scalar:
                continue
            is_code = issubclass(kind, (*CODE, *WRAPPERS))
            if _is_special(key) and not is_code:  # Python's own data, such as `__builtins__`
                continue
            name = f"{prefix}.{key}"
            if issubclass(kind, type | ModuleType):
                self._scopes.append((name, value))
            elif self._is_listed(name):
                self._listed_members.append((name, value))
            elif is_code:
                self._code.append((name, value))
            else:
                self._data.append((name, value))

    def _list_path(self, name: str, attributes: dict[str, Any], path: str) -> None:
        """Follow one name of `App(scratch=...)`, and list the attribute in which it ends. That
        attribute need not exist yet. For the `name` "rates.TABLE.memo", the first call has the
        globals of `rates` and the `path` "TABLE.memo". A path through a class or a module is left
        to the call that enters that class or module."""
        key, _, rest = path.partition(".")
        value = attributes.get(key)
        if not rest:
            self._listed_keys.append((attributes, key))
            self._listed_members.append((name, value))
        elif not issubclass(type(value), type | ModuleType):
            slots = _slots_of(value)
            self._list_path(name, slots or _native.attributes_of(value), rest)

    # Objects

    def plan_for(self, cls: type) -> Plan:
        """Decide what to do with the instances of a class, and give its slots their barrier."""
        # A class whose metaclass has its own `__hash__` cannot safely be a key in a dict.
        if type(cls).__hash__ is not type.__hash__:
            return Plan.SKIP
        if issubclass(cls, (type, ModuleType, threading.local, *CODE)) or _is_array(cls):
            return Plan.ASK_PYTHON
        if kinds.is_compiled(cls):
            if issubclass(cls, WITHOUT_BARRIER) or _is_iterator(cls):
                return Plan.ASK_PYTHON
            return Plan.ENTER if issubclass(cls, (*HOLDERS, *WRAPPERS)) else Plan.SKIP
        module = str(cls.__module__)
        is_own = self._is_watched(module)  # The class is the app's, and not a library's.
        if issubclass(cls, Enum):
            return Plan.ASK_PYTHON if is_own else Plan.SKIP
        is_skipped = not is_own and module.partition(".")[0] in SKIPPED_PACKAGES
        # A *leaf* is a value that is stored as a whole, such as a Decimal.
        if is_skipped or issubclass(cls, BaseException) or leaf_of(cls):
            return Plan.SKIP
        if not is_own:
            self._ignore_globals_of(module)
        _watch_slots(cls)
        if issubclass(cls, WITHOUT_BARRIER) or _is_recurrence(cls):
            return Plan.ASK_PYTHON
        is_undeclared = is_own and cls not in self._declared and not is_actor_class(cls)
        is_stored_by_name = is_undeclared and cls.__eq__ is object.__eq__ and is_plain(cls)
        return Plan.ENTER_AND_MARK if is_stored_by_name else Plan.ENTER

    def _ignore_globals_of(self, library: str) -> None:
        """Leave the objects in a library's globals unwatched. For example, Django's `settings`
        fills itself when it is read, and is Django's although the app imports it."""
        if library not in self._ignored_libraries:
            self._ignored_libraries.add(library)
            for value in [*_native.attributes_of(sys.modules.get(library)).values()]:
                if gc.is_tracked(value) and not issubclass(type(value), (type, *CODE)):
                    self._watch.add_alone(value, IGNORED)

    def _enter_all(self, values: list[object], number: int) -> None:
        """Enter the objects that C has returned, and pass their parts to C, until none are left."""
        while values:
            parts = [part for value in values for part in self._enter(value, number)]
            values = self._watch.add_values(parts, number)

    def _enter(self, value: Any, number: int) -> Iterable[object]:
        """Give an object the barrier that it needs, and return its parts."""
        cls = type(value)
        if cls is FunctionType:
            return self._enter_function(value, number)
        if issubclass(cls, type):
            self._enter_class(value)
        elif issubclass(cls, ModuleType):
            self._enter_globals(_native.attributes_of(value))
        elif cls is _native.Method:
            return value.function, value.__wrapped__
        elif cls is kinds.CACHE:
            return self._enter_cache(value, number)
        elif issubclass(cls, Enum):
            attributes = _native.attributes_of(value)
            self._watch.add_alone(attributes, number | NAMESPACE)
            return [*attributes.values()]
        elif issubclass(cls, threading.local):
            return [threading.local.__getattribute__(value, "__dict__")]
        elif _is_array(cls):
            self._enter_array(value, number)
        elif _is_recurrence(cls):
            _stop_caching(value)
            return cls, _native.attributes_of(value)
        else:
            return self._enter_without_barrier(value, number)
        return ()

    def _enter_function(self, function: FunctionType, number: int) -> Iterable[object]:
        """Watch what a function holds, and return its parts. Of most libraries' functions, only the
        functions that they wrap are followed."""
        module = str(function.__globals__.get("__name__"))  # `wraps` copies `__module__`.
        code, cells = function.__code__, function.__closure__ or ()
        is_own = self._is_watched(module)
        if not is_own and module.partition(".")[0] not in CACHE_PACKAGES:
            enclosed = (value for value in gc.get_referents(*cells) if type(value) is FunctionType)
            return vars(function).get("__wrapped__"), *enclosed
        if is_from_attrs(function):  # Its globals and its defaults are found elsewhere.
            return ()
        self._enter_globals(function.__globals__)
        for block in codes_in(code):
            opcodes = block.co_code[::2]  # Each instruction is an opcode and an argument.
            # STORE_DEREF assigns to a cell of a closure, which has no barrier.
            if cells and STORE_DEREF in opcodes:
                self._compare(cells, number)
            # A module that the function imports may be loaded already. Its import then does not run
            # again, so the module has to be watched now. Any name in the code may be the module's.
            if is_own and IMPORT_NAME in opcodes:
                self._scopes += ((name, sys.modules.get(name)) for name in block.co_names)
        return vars(function), function.__defaults__, function.__kwdefaults__, cells

    def _compare(self, values: Iterable[object], number: int) -> None:
        """Watch these values, and also compare them around each section, since no barrier sees all
        their writes."""
        values = [*values]
        left_to_python = self._watch.add_values(values, number)
        self._enter_all(left_to_python, number)
        for value in values:
            self._watch.add_compared(value, _compared_size(value))

    def _enter_cache(self, function: Any, number: int) -> Iterable[object]:
        """Watch the entries of a cached function. Only the garbage collector sees their dict: it is
        the function's last dict, apart from its `__dict__`."""
        dicts = (part for part in reversed(gc.get_referents(function)) if type(part) is dict)
        entries = next(candidate for candidate in dicts if candidate is not vars(function))
        if not number & CACHED:  # A function that is itself a cached result may be dropped.
            self._caches.append(entries)
        self._watch.add_alone(entries, number | CACHE)
        self._watch.add_results(entries)
        return [function.__wrapped__]

    def _enter_array(self, value: Any, number: int) -> None:
        """Protect a NumPy array. A listed one is compared and restored if possible, and any other
        is read-only during a section."""
        if not value.flags.writeable:
            return
        # The kinds are bool, signed and unsigned integer, float and complex.
        is_plain_memory = value.flags.c_contiguous and value.dtype.kind in "biufc" and value.size
        if number & LISTED and is_plain_memory:
            self._watch.add_compared(value, 0)
        elif number & CACHED:
            # Caches may hold too many arrays to switch for each section, so these stay read-only.
            value.flags.writeable = False
        else:
            self._watch.add_array(value)

    def _enter_without_barrier(self, value: Any, number: int) -> Iterable[object]:
        """Handle a built-in function or method, an iterator, or a container that can have no
        barrier, and return its parts."""
        cls = type(value)
        if issubclass(cls, BuiltinFunctionType | MethodWrapperType):
            owner = value.__self__
            # A container's barrier is a subclass that overrides the methods in MUTATORS. After
            # `note = LOG.append`, a call of `note` bypasses that subclass, so `LOG` is compared.
            bases = (base for base in MUTATORS if issubclass(type(owner), base))
            if any(value.__name__ in MUTATORS[base] for base in bases):
                self._compare([owner], number)
            return [owner]
        self._watch.add_compared(value, _compared_size(value))
        if _is_iterator(cls):
            # An iterator such as `map` keeps no position of its own, but advances other iterators.
            return [part for part in gc.get_referents(value) if _is_iterator(type(part))]
        self._watch.add_alone(value, number)
        return _native.attributes_of(value), *gc.get_referents(value)


def _is_special(name: str) -> bool:
    """Tell whether a name is like `__doc__`, or like an enum's `_member_map_`."""
    return len(name) > 2 and name[0] == name[-1] == "_"


def _is_array(cls: type) -> bool:
    """Tell whether a class is an array of NumPy, without importing NumPy."""
    return any(base.__name__ == "ndarray" and base.__module__ == "numpy" for base in cls.__mro__)


def _is_recurrence(cls: type) -> bool:
    """Tell whether a class is one of dateutil's rules for recurring dates."""
    names = ((base.__module__, base.__name__) for base in cls.__mro__)
    return ("dateutil.rrule", "rrulebase") in names


def _stop_caching(rule: object) -> None:
    """Make a rule of dateutil behave as with `cache=False`, unless its cache is complete. The rule
    fills its cache from a generator, which cannot be set back. Its dates stay the same, and the cache
    could not have outlasted a handler anyway."""
    attributes = _native.attributes_of(rule)
    if attributes.get("_cache_gen") is not None:
        attributes.update(_cache=None, _cache_gen=None)


def _is_iterator(cls: type) -> bool:
    """Return whether a class is a compiled iterator. A file does not count, since logging writes to
    one."""
    return kinds.is_compiled(cls) and hasattr(cls, "__next__") and not hasattr(cls, "fileno")


def _compared_size(value: Any) -> int:
    """Return how many bytes of the object's own struct are compared around a section. 0 means that
    its items or its buffer are compared instead."""
    if issubclass(type(value), list | set | bytearray | array):
        return 0
    base = next(filter(kinds.is_compiled, type(value).__mro__))
    has_variable_size = base.__itemsize__ != 0
    return value.__sizeof__() if has_variable_size else base.__basicsize__


def _slots_of(value: object) -> dict[str, object]:
    slots = (name for name in kinds.slot_owners(type(value)) if hasattr(value, name))
    return {name: getattr(value, name) for name in slots}


def _watch_slots(cls: type) -> None:
    for name, owner in kinds.slot_owners(cls).items():
        _native.watch_slot(vars(owner).get(name))
