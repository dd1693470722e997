"""The names by which a build's classes, functions and constants are stored, as in
`shop.model:Order`.

A serialized graph cannot hold code, or an object that must stay the very one in a module. It holds
a name, which leads to the same thing after a restart, and to its *heir* in a later build.

A process may hold two builds whose modules have the same names, so `sys.modules` cannot resolve a
name. Each App has its own modules: the modules of its actors, and all of the app's modules that
those lead to. A stored name is trusted, since no request or correction can supply one.

The forms of a name:

    shop.model:Order          a class or a function; a later class of that name gets a '
    shop.model:KINDS['herb']  a constant: an instance that a module holds (paths.py)
    shop.model:ROWS[...]      a constant in a container, to which no lasting path leads

The last form only serves the error that refuses to store the constant. A name with `<` in it is
that of something that a function has defined, or of a lambda (lambdas.py). A closure is stored by
the name of its *template*, which stands for its code without its variables (storable/closures.py).

`name_of` leads from an object to its name, and `find` leads back within one build. `heir_of` leads
from another build's name to this build's object.

`Names` first collects the modules and their classes. It then has three sections: the names of
constants, the names of lambdas and inner functions, and the lookups in both directions.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false

import enum
import importlib
import re
import sys
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from functools import cached_property, partial
from itertools import count
from random import Random
from types import BuiltinFunctionType, CodeType, FunctionType, ModuleType, NoneType
from typing import Any
from weakref import WeakKeyDictionary

from ... import _native
from ...codec.records import field_names, is_record
from ..storable.buffers import is_buffer_class
from ..storable.closures import TEMPLATE_MARK, assigns_any, new_template, variables_of
from ..storable.kinds import is_compiled, why_not_plain
from ..storable.leaves import leaf_of
from ..storable.stand_ins import STAND_INS
from .lambdas import inner_functions, is_same_lambda, source_of
from .paths import Holder, Paths
from .registries import functions_kept_by, items_in
from .renames import Renames

CODE = (type, FunctionType, BuiltinFunctionType)
SENTINELS = (object, sentinel)
SCALARS = (type(None), bool, int, float, str, bytes)
MISSING: Any = object()
"""The result of a lookup that finds nothing."""
ITEM = "[...]"
"""The end of the name of a constant to which no lasting path leads."""
NUMBER = re.compile(r" #\d+$")
"""The suffix that tells apart kept functions of the same name (`kept_functions`)."""
ADVANCING = (count, Random)
"""The classes whose instances change with each use, so that one in a module cannot be stored."""
MOVED_MODULES = {
    "leftfold.actors.graphs.stand_ins": "leftfold.actors.undeclared.storable.stand_ins",
    "leftfold.actors.graphs.stored_random": "leftfold.actors.undeclared.storable.stored_random",
}
"""Maps the module in a stand-in's stored name to the module that defines the stand-in today."""


class Names:
    """The names of one App, taken from its modules as they are when the App is created."""

    def __init__(self, actors: Iterable[type], is_own: Callable[[object], bool]) -> None:
        self.is_own = is_own
        """Whether a module, a class or a function is a part of the build."""
        self.modules: dict[str, ModuleType] = {}
        self.classes: dict[str, type] = {}
        """The classes by name: all at the top of a module or of a class, and all that the state
        declares."""
        self.renames = Renames()
        """What the App declares in `renamed`."""
        self.followed: tuple[str, ...] = ()
        """What the App lists in `follow`."""
        self.paths: Paths | None = None
        """The paths of the constants. None until `add_paths`, which is never called for a build
        that was written for version 17 or earlier."""
        self.newly_named_classes: set[type] = set()
        """The classes of the constants that only `paths` names."""
        self.is_restored = False
        """Whether the build takes over in a rollback."""
        self.heirs = WeakKeyDictionary[Names, dict[bool, dict[str, object]]]()
        """The heirs that succession.py has found, by the former build and by `is_restored`."""
        self._names: dict[int, tuple[str, object]] = {}
        """Maps an object's `id` to its name and to the object, which keeps the id in use."""
        self._found: dict[str, object] = {written_name(NoneType): NoneType}
        """The results of `find`. NoneType is entered in advance, since it can be the inferred
        factory of a defaultdict, and its module does not export it."""
        self._instances: list[tuple[str, object]] = []
        """The possible constants outside of containers, each as (name, object)."""
        self._instances_in_containers: list[tuple[str, object]] = []
        """The possible constants inside of containers, in the same form."""
        self._add_modules({base.__module__ for cls in actors for base in cls.__mro__})
        self.functions = functions_kept_by(self.modules.values(), is_own)

    def _add_modules(self, names: Iterable[str]) -> None:
        waiting = sorted(names)
        for name in waiting:  # The list grows during the loop.
            module = sys.modules.get(name)
            if name in self.modules or module is None or not self.is_own(module):
                continue
            self.modules[name] = module
            waiting += self._add_members(name, "", module)

    def _add_members(self, module: str, prefix: str, scope: object) -> Iterator[str]:
        """Name the members of a module or a class, and yield the modules that they come from."""
        for name, value in [*vars(scope).items()]:
            cls = type(value)
            if cls is ModuleType:
                yield value.__name__
            elif issubclass(cls, type | FunctionType):
                yield str(value.__module__)
                if cls is FunctionType:
                    self._add_defaults(f"{module}:a default of {prefix}{name}", value)
                # Enter a class only where it is defined, and not where it is imported or aliased.
                if isinstance(value, type) and written_name(value) == f"{module}:{prefix}{name}":
                    self.declare(value)
                    yield from (base.__module__ for base in value.__mro__)
                    yield from self._add_members(module, f"{prefix}{name}.", value)
            elif _equals_only_itself(value):
                self._instances.append((f"{module}:{prefix}{name}", value))
            elif not name.startswith("__"):
                self._add_items(f"{module}:{prefix}{name}", value)

    def _add_defaults(self, name: str, function: FunctionType) -> None:
        """Note the counters and generators among a function's defaults, so that storing one is
        refused by name (ADVANCING)."""
        defaults = *(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()
        self._instances += ((name, each) for each in defaults if type(each) in ADVANCING)

    def _add_items(self, name: str, registry: object) -> None:
        for path, item in items_in(registry, _equals_only_itself):
            self._instances_in_containers.append((name + (path or ITEM), item))
            if path:
                self._found[name + path] = item

    def declare(self, cls: type) -> None:
        """Give a class a name, even if no import would find it, as when a function has defined
        it."""
        if id(cls) in self._names:
            return
        name = written_name(cls)
        while name in self.classes:
            name += "'"
        self.classes[name] = cls
        self._names[id(cls)] = name, cls

    def subclasses(self, cls: type) -> list[type]:
        """Return the app's own subclasses of a class, at any depth."""
        return [each for _, each in sorted(self.classes.items()) if cls in each.__mro__[1:]]

    # Constants

    @cached_property
    def constants(self) -> dict[int, tuple[str | Holder, object]]:
        """The objects that are stored by name. Maps each `id` to the name, or to the `Holder` that
        knows the name, and to the object.

        At first, these are the objects at the top of a module or a class that equal only
        themselves. An imported object gets its name in the module of its class. `add_paths` adds
        the rest.
        """
        found: dict[int, tuple[str | Holder, object]] = {}
        # An object keeps the first of its names, so the best names come first.
        listed = sorted(self._instances_in_containers, key=_by_path_and_home)
        for name, value in (*sorted(self._instances, key=_by_home), *listed):
            cls = type(value)
            is_plain = (
                self.is_own(cls) and not why_not_plain(cls) and not issubclass(cls, enum.Enum)
            )
            if cls in (*SENTINELS, *STAND_INS) or (is_plain and not hasattr(cls, "__actor__")):
                found.setdefault(id(value), (name, value))
        return found

    def add_paths(self, libraries: Collection[str]) -> list[object]:
        """Name all instances of the app's classes that its modules hold, and return those that had no
        name. Call it after the import and before any handler. `libraries` are packages to leave out."""

        def is_named(module: str) -> bool:
            return module.partition(".")[0] not in ("leftfold", *libraries)

        modules = {name: module for name, module in self.modules.items() if is_named(name)}
        self.paths = Paths(
            modules, self.classes, lambda cls: is_named(str(cls.__module__)) and self.is_own(cls)
        )
        added = self.paths.constants.copy()
        for address, (name, _) in self.constants.items():
            # A constant that could be stored without paths keeps its name, since snapshots have it.
            if not str(name).endswith(ITEM):
                added.pop(address, None)
        self.constants.update(added)
        values = [value for _, value in added.values()]
        self.newly_named_classes = {*map(type, values)} - {*SENTINELS}
        return values

    def _name_of_constant(self, value: object) -> str:
        """Return the name of a constant. Raises TypeError if the constant cannot be stored."""
        name, _ = self.constants[id(value)]
        if isinstance(name, Holder):
            return name.path_of(value) or ""
        if type(value) in ADVANCING:
            raise TypeError(
                f"{name.partition(':')[2]} is a {type(value).__name__} that the whole process shares: "
                "create one for each actor, in `__init__` or with a default_factory"
            )
        if name.endswith(ITEM):
            raise TypeError(
                f"{name.partition(':')[2]} equals only itself, and a restart would not find it: keep "
                "it in a dict under a str, name it at the top of the module, or give its class an __eq__"
            )
        if self.paths is not None:  # In such a build, no handler can change a module's objects.
            return name
        # In a build without paths, a handler could change the parts, so they must be immutable.
        parts = [*getattr(value, "__dict__", {}).values()]
        parts += (getattr(value, slot, None) for slot in getattr(type(value), "__slots__", ()))
        if not all(map(self._is_changeless, parts)):
            raise TypeError(
                f"{name.partition(':')[2]} is an object at the top of a module, and holds something "
                "that can change: create one for each actor, or store a copy.deepcopy of it"
            )
        return name

    def _is_changeless(self, value: Any) -> bool:
        if isinstance(value, tuple | frozenset):
            return all(map(self._is_changeless, value))  # pyright: ignore
        if is_record(type(value)) and type(value).__hash__ is not None:
            fields = field_names(type(value))
            return all(self._is_changeless(getattr(value, name, None)) for name in fields)
        is_named = isinstance(value, CODE) or id(value) in self.constants
        return is_named or type(value) in SCALARS or leaf_of(type(value)) is not None

    # Functions

    @cached_property
    def sources(self) -> dict[str, str | bytes]:
        """The source of each module that has one. This reads files, which a handler may not do."""
        found = {name: source_of(module) for name, module in self.modules.items()}
        return {name: source for name, source in found.items() if source is not None}

    @cached_property
    def inner_functions(self) -> dict[CodeType, dict[str, str]]:
        """The name of each lambda and inner function, by its code and its module."""
        found: dict[CodeType, dict[str, str]] = {}
        for module_name, source in self.sources.items():
            for code, name in inner_functions(self.modules[module_name], source).items():
                found.setdefault(code, {})[module_name] = f"{module_name}:{name}"
        return found

    def _name_of_inner(self, function: FunctionType) -> str:
        """Return the name of a lambda's or an inner function's code, or raise TypeError. A function
        with variables has no such name, since only its template is stored by name."""
        if TEMPLATE_MARK in vars(function):
            return self._name_of_template(function)
        has_variables = function.__closure__ or function.__defaults__ or function.__kwdefaults__
        module = function.__globals__.get("__name__", "")  # A handler can set `__module__`.
        name = self.inner_functions.get(function.__code__, {}).get(module)
        if has_variables or name is None:
            reason = (
                "keeps variables of its surroundings" if has_variables else "has no lasting name"
            )
            raise TypeError(
                f"the function {function.__qualname__} {reason}, so it cannot be stored: use one at "
                "the top of a module, a method, or an object with a `__call__` method"
            )
        return name

    def _name_of_template(self, template: FunctionType) -> str:
        code, module = template.__code__, template.__globals__.get("__name__", "")
        name = self.inner_functions.get(code, {}).get(module)
        if name is None or code in self._assigning_closures:
            reason = "has no lasting name" if name is None else "uses `nonlocal`"
            raise TypeError(
                f"the function {template.__qualname__} {reason}, so it cannot be stored: use a "
                "method, or an object with a `__call__` method"
            )
        return name + variables_of(code, has_defaults=vars(template)[TEMPLATE_MARK])

    @cached_property
    def _assigning_closures(self) -> set[CodeType]:
        """The code of the closures that assign a variable of their surroundings. A rollback could
        not undo that, so they cannot be stored."""
        closures = (code for code in self.inner_functions if code.co_freevars)
        return {code for code in closures if assigns_any(code, {*code.co_freevars})}

    def _template(self, name: str) -> object:
        """Make the template of the closures with this name, or return MISSING."""
        # A template's name depends on whether the function has defaults, which its code does not
        # show, so both names are listed. Code without variables is a closure only with defaults.
        templates = {
            code_name + variables_of(code, has_defaults=has_defaults): (code, module, has_defaults)
            for code, names in self.inner_functions.items()
            for module, code_name in names.items()
            for has_defaults in ((False, True) if code.co_freevars else (True,))
            if code not in self._assigning_closures
        }
        moved_lambdas = [
            candidate
            for candidate in templates
            if "<lambda>" in candidate and is_same_lambda(candidate, name)
        ]
        heirs = [name] if name in templates else moved_lambdas
        if len(heirs) != 1:
            return MISSING
        code, module, has_defaults = templates[heirs[0]]
        return new_template(code, vars(self.modules[module]), has_defaults=has_defaults)

    @cached_property
    def module_buffers(self) -> list[object]:
        """The bytearrays and arrays at the top of the app's modules and classes."""
        holders = [*self.modules.values(), *filter(self.is_own, self.classes.values())]
        values = (value for holder in holders for value in vars(holder).values())
        return [value for value in values if is_buffer_class(type(value))]

    @cached_property
    def kept_functions(self) -> dict[FunctionType, str]:
        """The names of the lambdas and inner functions that the modules keep, which come back as
        those very objects. Functions that share a name have the same code, so it is safe to tell
        them apart by a number."""
        found: dict[FunctionType, str] = {}
        counts = Counter[str]()
        for function in (each for each in self.functions if "<" in each.__qualname__):
            with suppress(TypeError):  # It cannot be stored.
                name = self._name_of_inner(function)
                counts[name] += 1
                found[function] = name if counts[name] == 1 else f"{name} #{counts[name]}"
        return found

    def _inner_function(self, numbered: str) -> object:
        """Return the function that a module keeps under this name, or else a new one with its
        code. The name may end in a number, as `kept_functions` gives it."""
        name = NUMBER.sub("", numbered)
        functions = {
            code_name: (code, module)
            for code, names in self.inner_functions.items()
            for module, code_name in names.items()
            if not code.co_freevars
        }
        same_lambdas = [candidate for candidate in functions if is_same_lambda(candidate, name)]
        in_same_module = [
            candidate for candidate in same_lambdas if _module_in(candidate) == _module_in(name)
        ]
        if name in functions:
            heir = name
        elif in_same_module:
            heir = in_same_module[0]
        elif len(same_lambdas) == 1:
            heir = same_lambdas[0]
        else:  # The name may be that of a closure.
            return self._template(name)
        number_suffix = numbered.removeprefix(name)
        for function, kept_name in self.kept_functions.items():
            if kept_name == heir + number_suffix:
                return function
        code, module = functions[heir]
        return FunctionType(code, vars(self.modules[module]))

    # From objects to names, and back

    def name_of(self, value: Any) -> str:
        """Return the name of a class, a function or a constant. Raises TypeError if no name leads
        back to it."""
        if known := self._names.get(id(value)):
            return known[0]
        if id(value) in self.constants:
            name = self._name_of_constant(value)
        elif is_inner_function(value):
            return self.kept_functions.get(value) or self._name_of_inner(value)
        elif not isinstance(value, CODE):
            raise TypeError(
                f"this {type(value).__qualname__} cannot be stored: create it at the top of a module "
                "that the app imports, or use an enum"
            )
        else:
            name = written_name(value)
            if self.find(name) is not value:
                raise TypeError(
                    f"{value.__qualname__} cannot be stored, since its name does not lead to it: define "
                    "it at the top of its module"
                )
        self._names[id(value)] = name, value
        return name

    def stored_under(self, name: str) -> Any:
        """Return the object to which `name_of` has given this name, or None."""
        return next((value for known, value in self._names.values() if known == name), None)

    def find(self, name: str) -> Any:
        """Return the object with this name, or MISSING. A module may keep an old name as an
        alias."""
        if name in self.classes:
            return self.classes[name]
        if name not in self._found:
            self._found[name] = self._look_up(name)
        return self._found[name]

    def _look_up(self, name: str) -> object:
        if self.paths and id(constant := self.paths.find(name)) in self.constants:
            return constant
        if "<" in name:
            return self._inner_function(name)
        module, _, path = name.partition(":")
        module = MOVED_MODULES.get(module, module)
        try:
            found: object = self.modules.get(module) or _imported(module)
        except ImportError:
            return MISSING
        for step in path.split("."):
            found = getattr(found, step, MISSING)
        return found

    def heir_of(self, name: str, former: Names | None) -> Any:
        """Find the class, function or constant that a stored name means in this build, even if a
        release has renamed it or moved it to another module. That object is the name's *heir*. Returns
        MISSING if there is none, or if several could be meant.

            names.heir_of("shop.model:Order", former)  # The class `Order`, now in shop.orders.

        `former` has the names of the build that stored `name`, if they are known.

        The declared renames are applied first. A *namesake* is then a class in any module that has
        the same name, or has it as an alias, or had it before `former` renamed the class. The heir
        is the first of these that exists:

        1. The object of that very name, unless the release has dropped its module.
        2. A function or a constant that has moved (`_before_move`), if there is no namesake.
        3. The object of that name in a dropped module, if there is no namesake or this build still
           lists the class.
        4. The only namesake, unless `former` had it too, as a class of its own.
        """
        name = self._after_renames(name, former)
        module, _, path = name.partition(":")
        # If the release has dropped the module, the process may still have it, and `find` would
        # then return an object of the former build.
        is_dropped = former is not None and module in former.modules and module not in self.modules
        if not is_dropped:
            found = self.find(name)
            if found is not MISSING:
                return found  # Case 1. The searches below visit every class.
        namesakes = (
            self._called({path}) or self._with_alias(path) or self._before_rename(name, former)
        )
        is_lost = not namesakes and (is_dropped or self.find(name) is MISSING)
        if is_lost and former:
            moved = self._before_move(name, former)
            if len(moved) == 1:
                return moved[0]  # Case 2.
        prefers_namesake = is_dropped and namesakes and name not in self.classes
        if not prefers_namesake:
            found = self.find(name)
            if found is not MISSING:
                return found  # Case 3.
        if len(namesakes) != 1:
            return MISSING
        (namesake,) = namesakes
        if former and namesake in former.classes:
            return MISSING
        return self.classes[namesake]  # Case 4.

    def _after_renames(self, name: str, former: Names | None) -> str:
        """Return the name of a class, or of its member, once declared renames are applied or undone."""
        leaving = former.renames if former else Renames()
        module, _, path = name.partition(":")
        is_of_app = former is None or module in former.modules
        if not is_of_app:
            return name
        if not self.renames.classes and not leaving.classes:
            return name
        present = {cls.__name__ for cls in self.classes.values()}
        steps = (self.renames.class_name(step, leaving, present) for step in path.split("."))
        renamed = f"{module}:{'.'.join(steps)}"
        # Without the former build, a name that leads to something may well be a library's.
        if former is None and self.find(name) is not MISSING:
            return name
        return renamed

    def _called(self, paths: set[str]) -> list[str]:
        """The classes with one of these names, in any module. leftfold's own keep their names."""
        movable = (name for name in self.classes if not name.startswith("leftfold."))
        return [name for name in movable if name.partition(":")[2] in paths]

    def _with_alias(self, alias: str) -> list[str]:
        """Return the names of the classes that a module binds to this alias, as after
        `Order = Ticket`."""
        values = [vars(module).get(alias) for module in self.modules.values()]
        return [name for name, cls in self.classes.items() if any(cls is each for each in values)]

    def _before_rename(self, name: str, former: Names | None) -> list[str]:
        """Return the names that a class had before the `former` build renamed it. A rollback needs
        this, since only the build that is leaving has the alias."""
        if former is None or name not in former.classes:
            return []
        aliases = {
            alias
            for module in former.modules.values()
            for alias, value in vars(module).items()
            if value is former.classes[name]
        }
        return self._called(aliases)

    def _before_move(self, name: str, former: Names) -> list[object]:
        """Return the candidates for a function or a constant that the `former` build has moved, and
        still imports in its old module."""
        value = former.stored_under(name)
        _, _, path = name.partition(":")
        # In each module where the former build had the value under this name, take what this build
        # has under the name. Several modules may give the same object, which counts once.
        heirs = (
            vars(module).get(path, MISSING)
            for key, module in self.modules.items()
            if key in former.modules and vars(former.modules[key]).get(path, MISSING) is value
        )
        return [*{id(heir): heir for heir in heirs if heir is not MISSING}.values()]


def _imported(module: str) -> ModuleType:
    """Import the module of a stored name. Other replicas have imported it in a handler, so it comes
    under the watch over the modules in the same way."""
    watch = None if module in sys.modules else _native.current_watch()
    return watch.run(importlib.import_module, module) if watch else importlib.import_module(module)


def written_name(code: Any) -> str:
    """The name that a class or a function claims."""
    return f"{code.__module__}:{code.__qualname__}"


def is_inner_function(value: object) -> bool:
    """Return whether a value is an inner function or a lambda. A handler may change a function's
    `__qualname__`, so a stored one is also recognized by the guard on its attributes
    (tracking/bare_values.c)."""
    if type(value) is not FunctionType:
        return False
    return "<" in value.__qualname__ or _native.is_kept_bare(value)


def _equals_only_itself(value: object) -> bool:
    cls = type(value)
    if cls in (*SENTINELS, count, partial):
        return True
    return not (is_compiled(cls) or issubclass(cls, CODE)) and cls.__eq__ is object.__eq__


def _by_home(constant: tuple[str, object]) -> tuple[bool, str]:
    """Return a sort key that puts first the names in the module of the constant's own class."""
    name, value = constant
    return _module_in(name) != type(value).__module__, name


def _by_path_and_home(constant: tuple[str, object]) -> tuple[bool, tuple[bool, str]]:
    """Return a sort key like `_by_home`, which puts last the names without a lasting path."""
    name, _ = constant
    return name.endswith(ITEM), _by_home(constant)


def _module_in(name: str) -> str:
    return name.partition(":")[0]
