"""Names each instance that an app's modules hold by the path that leads to it.

    shop:FLOW.paid    game:KINDS['herb']    game:MONSTERS[3].loot

Such an instance is a *constant*. If an actor refers to one, a snapshot stores the path, so that the
actor refers to the module's very object again after a restart.

A breadth-first search from the modules and classes finds the paths, so each constant gets its
shortest one. A path is *positional* if it has an index in it, as `MONSTERS[3]` does. A release
could change its meaning by inserting an item, so a constant gets a positional path only if it has
no other. The search runs once, before any handler, and does not look into caches. All replicas
therefore give the same names.

A module may hold a table of a million rows. So the search handles all parts of a container at once,
and keeps only the container's path, in a `Holder`. A constant's own path is written out when it is
needed.

The *parts* of an object are the values directly inside it: its items, its attributes, or the
members of a module or a class. `Paths` first searches (`_search`), and later follows a stored path
back to its object (`find`). The functions below it list the parts of each kind of object, for both.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false

import dataclasses
import gc
import re
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from enum import Enum
from functools import cached_property
from itertools import repeat
from types import FunctionType, ModuleType, NoneType, SimpleNamespace
from typing import Any, cast

from ... import _native
from ...codec.containers import is_named_tuple
from ..storable import kinds
from ..storable.leaves import leaf_of
from .registries import MAPPINGS, key_text

PLAIN_KEYS = frozenset({str, bytes, int, bool, NoneType})
SEQUENCES = (list, tuple, deque)
ATTRIBUTE = re.compile(r"\.(\w+(?:\(\w*\))?)")
POSITION = re.compile(r"\[(\d+)\]")
LOOKAHEAD_MAX = 6
"""How many levels `_may_lead_on` inspects at once. Deeper data is entered object by object."""
FEW_ROWS_MAX = 1000
"""The most parts that a holder may have and still be searched for further paths to constants
that already have a name. `paths_of` lists those alternative paths. A holder with more parts is
searched only if it may lead to a constant without a name (`_may_lead_on`)."""


class Holder:
    """A module, class, container or instance through which paths lead, with the keys and values of
    its parts as the import left them."""

    def __init__(
        self, path: str, keys: Sequence[Any], values: Sequence[Any], form: str, has_position: bool
    ) -> None:
        """`form` is the format that turns a key into a step of the path, such as "[{}]" or ".{}".
        `has_position` is true if the paths of the parts are positional."""
        self.path = path
        self.keys = keys
        self.values = values
        self.form = form
        self.has_position = has_position

    def path_at(self, index: int) -> str:
        """Return the path of one part."""
        key = self.keys[index]
        return self.path + self.form.format(key_text(key) if self.form == "[{}]" else key)

    def path_of(self, value: object) -> str | None:
        """Return the path of a part; None if the value is not a part."""
        index = self._indexes.get(id(value))
        return None if index is None else self.path_at(index)

    @cached_property
    def _indexes(self) -> dict[int, int]:
        """The index of each part, by its `id`. If a part occurs twice, the first index wins."""
        # A later entry of a dict overwrites an earlier one, so the parts are entered backward.
        last = len(self.values) - 1
        return dict(zip(map(id, reversed(self.values)), range(last, -1, -1), strict=True))


class Paths:
    """The paths of one App's constants."""

    def __init__(
        self,
        modules: dict[str, ModuleType],
        classes: dict[str, type],
        is_own: Callable[[type], bool],
    ) -> None:
        """`is_own` tells whether the instances of a class may be constants."""
        self._modules = modules
        self._is_own = is_own
        self.constants: dict[int, tuple[Holder, object]] = {}
        """Maps the `id` of each constant to the holder that names it, and to the constant."""
        self._holders: list[Holder] = []
        self._entered = set[int]()
        """The `id` of each object whose parts have been given a holder."""
        self._verdicts_by_class: dict[type, bool] = {}
        """The cache of `_may_be_constant`."""
        self._values_by_step: dict[int, dict[str, object]] = {}
        """For each mapping that `_step` has entered, by `id`: its values by step, as "['herb']"."""
        # `modules` lists a module after the modules that import it. Reversing the order names a
        # table after the module that defines it, and not after one that only imports it.
        scopes = [(f"{name}:", vars(module)) for name, module in reversed(modules.items())]
        for name, cls in classes.items():
            if name.partition(":")[0] in modules:
                scopes += _scopes_of_class(name, cls)
        self._roots = [_scope(prefix, members) for prefix, members in scopes]
        self._search(self._roots)

    def _search(self, roots: list[Holder]) -> None:
        """Name the constants level by level. A holder is *lasting* if its paths have no position.
        Positional holders wait until no lasting one is left."""
        lasting, positional = roots, list[Holder]()
        while lasting or positional:
            if lasting:
                level, lasting = lasting, []
            else:
                level, positional = positional, []
            self._holders += level
            # All parts of a level are named before any is entered. A part is *passable* if a path
            # may lead on through it.
            passages = [(holder, self._name_parts(holder)) for holder in level]
            for holder, passable in passages:
                for inner in self._inner_holders(holder, passable):
                    if inner.has_position:
                        positional.append(inner)
                    else:
                        lasting.append(inner)

    def _name_parts(self, holder: Holder) -> list[Any]:
        """Name the constants among a holder's parts, and return the parts that may hold further ones."""
        instances, containers = self._instances_and_containers(holder.values)
        unnamed = [instance for instance in instances if id(instance) not in self.constants]
        # This does `self.constants[id(instance)] = holder, instance` for each, at the speed of C.
        entries = zip(repeat(holder), unnamed)
        self.constants.update(zip(map(id, unnamed), entries, strict=True))
        if containers and unnamed:
            return containers + unnamed
        return containers or unnamed  # Either list may be huge, so it is not copied needlessly.

    def _instances_and_containers(self, values: Sequence[Any]) -> tuple[list[Any], list[Any]]:
        """Return the instances that may be constants, and the containers."""
        try:
            classes = {*map(type, values)}
        except Exception:  # noqa: BLE001 (a metaclass may refuse to hash its class)
            values = [each for each in values if type(type(each)).__hash__ is type.__hash__]
            classes = {*map(type, values)}
        named = {cls for cls in classes if self._may_be_constant(cls)}
        containers = {cls for cls in classes - named if _is_container(cls)}
        return _of_classes(values, named, classes), _of_classes(values, containers, classes)

    def _may_be_constant(self, cls: type) -> bool:
        """Tell whether the instances of a class may be constants. A *leaf* (an indivisible
        value, such as a date) and a tuple without field names are stored by value, and an enum's
        member has a name of its own."""
        if cls not in self._verdicts_by_class:
            # Only the app's own classes count, and not a class that is written in C, or a
            # metaclass.
            is_own = not (kinds.is_compiled(cls) or issubclass(cls, type)) and self._is_own(cls)
            if issubclass(cls, tuple):
                is_object = is_own and has_named_items(cls)
            else:
                is_object = is_own and is_plain(cls) and not is_actor_class(cls)
            # A bare `object()` or a sentinel has nothing but its identity, so it needs a path too.
            self._verdicts_by_class[cls] = is_object or cls in (object, sentinel)
        return self._verdicts_by_class[cls]

    def _inner_holders(self, holder: Holder, passable: list[Any]) -> Iterator[Holder]:
        """Yield the holders of the next level, for those `passable` parts of `holder` that the
        search has not entered yet."""
        if not self._may_lead_on(passable):
            return
        for value in passable:
            if id(value) not in self._entered:
                self._entered.add(id(value))
                yield from _holders_of(value, holder.path_of(value) or "", holder.has_position)

    def _may_lead_on(self, level: list[Any]) -> bool:
        """Tell whether these objects may hold a constant, and so are worth entering one by one.

        The rows of most tables hold none, which `gc.get_referents` shows cheaply for all of them at
        once. With more than FEW_ROWS_MAX objects, only a constant that has no name yet counts.
        """
        are_few = len(level) <= FEW_ROWS_MAX
        for _ in range(LOOKAHEAD_MAX):
            if not level:
                return False
            # Go one level down. The containers found there are the next `level` to look into.
            instances, level = self._instances_and_containers(gc.get_referents(*level))
            if not instances:
                continue
            if are_few:
                return True
            are_all_named = all(map(self.constants.__contains__, map(id, instances)))
            if not are_all_named:
                return True
        return True

    # Following paths

    def paths_of(self, constant: object, *, with_positions: bool = True) -> list[str]:
        """List the paths that the search has found to a constant, as for `WOLF` and `SPECIES['wolf']`."""
        holders = self._holders_by_part.get(id(constant), ())
        paths = (
            each.path_of(constant) for each in holders if with_positions or not each.has_position
        )
        return [*filter(None, paths)]

    @cached_property
    def _holders_by_part(self) -> dict[int, list[Holder]]:
        found: dict[int, list[Holder]] = {}
        for holder in self._holders:
            for address in self.constants.keys() & map(id, holder.values):
                found.setdefault(address, []).append(holder)
        return found

    def find(self, name: str) -> object | None:
        """Return the object to which a path leads, or None. The path need not be the one that the
        search chose for the object. No code of the app runs."""
        module, _, path = name.partition(":")
        found = self._follow(self._modules.get(module), f".{path}")
        return self._find_from_member(name) if found is None else found

    def _find_from_member(self, name: str) -> object | None:
        """Follow a path whose beginning cannot be read as a chain of attributes, by trying each
        prefix as the name of a module's or a class's member. For example, an enum's member may be
        called `v1.0`, and a class that a function has defined has `<locals>` in its name."""
        for end in re.finditer(r"[.\[]|$", name):
            member = self._members.get(name[: end.start()])
            if (found := self._follow(member, name[end.start() :])) is not None:
                return found
        return None

    @cached_property
    def _members(self) -> dict[str, object]:
        return {
            root.path_at(at): value for root in self._roots for at, value in enumerate(root.values)
        }

    def _follow(self, value: object, path: str) -> object | None:
        while path and value is not None:
            value, path = self._step(value, path)
        return value

    def _step(self, value: Any, path: str) -> tuple[Any, str]:
        """Take the first step of a path from `value`. Returns the object that the step leads to, or
        None, and the rest of the path."""
        if attribute := ATTRIBUTE.match(path):
            return _attribute_of(value, attribute[1]), path[attribute.end() :]
        if issubclass(type(value), SEQUENCES):
            position = POSITION.match(path)
            if position and int(position[1]) < len(value):
                return value[int(position[1])], path[position.end() :]
        if issubclass(type(value), MAPPINGS):
            if id(value) not in self._values_by_step:
                self._values_by_step[id(value)] = {
                    f"[{key_text(key)}]": item for key, item in _entries_of(value)
                }
            values_by_step = self._values_by_step[id(value)]
            # A key's text may itself contain "]", so try each one as the end of the step.
            for bracket in re.finditer(r"\]", path):
                item = values_by_step.get(path[: bracket.end()])
                if item is not None:
                    return item, path[bracket.end() :]
        return None, ""


def attributes_in(value: object) -> dict[str, object]:
    """Return an object's slots and attributes, without those that a `cached_property` may add. The
    items of a NamedTuple count as attributes."""
    cls: Any = type(value)
    found: dict[str, object] = {}
    if has_named_items(cls):
        found.update(zip(cls._fields, tuple.__iter__(cast(Any, value)), strict=False))
    for name in kinds.slot_owners(cls):
        slot = kinds.class_default(cls, name)
        try:
            found[name] = slot.__get__(value, cls)  # pyright: ignore[reportAttributeAccessIssue]
        except AttributeError:
            continue
    for name, part in _native.attributes_of(value).items():
        if type(name) is str and type(kinds.class_default(cls, name)) is not cached_property:
            found[name] = part
    return found


def has_named_items(cls: type) -> bool:
    """Tell whether a class is a NamedTuple, and no enum that derives from one."""
    return issubclass(cls, tuple) and not issubclass(cls, Enum) and is_named_tuple(cls)


def is_plain(cls: type) -> bool:
    """Tell whether the instances of a class can be stored as objects with attributes."""
    try:
        return not (leaf_of(cls) or kinds.why_not_plain(cls))
    except Exception:  # noqa: BLE001 (a metaclass may raise for each attribute that is missing)
        return False


def is_actor_class(cls: type) -> bool:
    """Tell whether this is an actor class. `hasattr` is avoided, since a metaclass may answer
    it."""
    return any("__actor__" in vars(base) for base in cls.__mro__)


def is_from_attrs(member: object) -> bool:
    """Tell whether a class's member is a method that attrs has generated."""
    return type(member) is FunctionType and member.__code__.co_filename.startswith("<attrs")


def _attribute_of(value: Any, name: str) -> object:
    """Resolve the step `.name` of a path, or return None. Besides an attribute, the name may be
    `keys()`, `values()`, or a default argument such as `__init__(policy)`."""
    if name in ("keys()", "values()"):
        entries = _entries_of(value) if issubclass(type(value), MAPPINGS) else []
        if name == "keys()":
            return [key for key, _ in entries]
        return [item for _, item in entries]
    if issubclass(type(value), type):
        enum_members = value._member_map_ if issubclass(value, Enum) else {}
        class_members = _members_of_class(value)
        return enum_members.get(name) or (class_members | _defaults_in(class_members)).get(name)
    if issubclass(type(value), ModuleType):
        is_default_argument = "(" in name
        return _defaults_in(vars(value)).get(name) if is_default_argument else vars(value).get(name)
    return attributes_in(value).get(name)


def _entries_of(mapping: Any) -> list[tuple[Any, Any]]:
    return [*(dict.items(mapping) if isinstance(mapping, dict) else mapping.items())]


def _is_container(cls: type) -> bool:
    return issubclass(cls, (*MAPPINGS, *SEQUENCES, SimpleNamespace))


def _of_classes(values: Sequence[Any], wanted: set[type], present: set[type]) -> list[Any]:
    """Select the values of the `wanted` classes. `present` has the classes of all the values."""
    if wanted == present:
        return [*values]
    return [each for each in values if type(each) in wanted] if wanted else []


def _scope(prefix: str, members: Any) -> Holder:
    """Make the holder for the namespace of a module or a class, at which paths begin."""
    public = {name: value for name, value in members.items() if not str(name).startswith("__")}
    public |= _defaults_in(members)
    return Holder(prefix, [*public], [*public.values()], "{}", False)


def _members_of_class(cls: type) -> dict[str, object]:
    """Return a class's members, with the defaults of a record's fields in place of their slots."""
    members = vars(cls)
    # The defaults of an actor's fields get no path. Each actor then gets a copy of such a default,
    # unless another path makes it a constant. The methods that attrs generates have those defaults
    # as default arguments, and would lead the search to them. So those methods are left out.
    if is_actor_class(cls):
        return {key: each for key, each in members.items() if not is_from_attrs(each)}
    return members | dict(field_defaults_in(members))


def field_defaults_in(namespace: Mapping[str, Any]) -> Iterator[tuple[str, object]]:
    """Yield the name and the default or factory of each field of a record. attrs, dataclasses and
    pydantic keep these in tables of their own, and not always as attributes of the class."""
    for field in namespace.get("__attrs_attrs__", ()):
        yield field.name, getattr(field.default, "factory", field.default)
    for table in "__dataclass_fields__", "__pydantic_fields__":
        fields = namespace.get(table)
        for name, field in fields.items() if isinstance(fields, dict) else ():
            has_factory = field.default_factory not in (None, dataclasses.MISSING)
            yield name, field.default_factory if has_factory else field.default


def _scopes_of_class(name: str, cls: type) -> Iterator[tuple[str, Any]]:
    """Yield (prefix of the paths, namespace) for a class, and for each member of an enum."""
    yield f"{name}.", _members_of_class(cls)
    if issubclass(cls, Enum):
        for key, member in cls._member_map_.items():
            yield f"{name}.{key}.", vars(member)


def _defaults_in(members: Any) -> dict[str, object]:
    """Return the default arguments of functions, under names such as `__init__(policy)`."""
    found: dict[str, object] = {}
    for name, function in members.items():
        if type(function) is FunctionType and (function.__defaults__ or function.__kwdefaults__):
            code, defaults = function.__code__, function.__defaults__ or ()
            # The defaults belong to the last parameters, so both are paired from the end.
            parameters = code.co_varnames[: code.co_argcount][::-1]
            given = dict(zip(parameters, reversed(defaults), strict=False))
            for parameter, default in (given | (function.__kwdefaults__ or {})).items():
                found[f"{name}({parameter})"] = default
    return found


def _holders_of(value: Any, path: str, has_position: bool) -> Iterator[Holder]:
    """Yield the holders for the items and for the attributes of the value at this path."""
    cls = type(value)
    if issubclass(cls, SEQUENCES) and not has_named_items(cls):
        items = [*value]
        yield Holder(path, range(len(items)), items, "[{}]", True)
        return
    if issubclass(cls, MAPPINGS):
        is_dict = issubclass(cls, dict)
        keys = [*(dict.keys(value) if is_dict else value.keys())]
        values = [*(dict.values(value) if is_dict else value.values())]
        if PLAIN_KEYS.issuperset(map(type, keys)) or all(map(key_text, keys)):
            yield Holder(path, keys, values, "[{}]", has_position)
        else:  # Another build might not recognize such keys.
            yield Holder(path, range(len(keys)), keys, ".keys()[{}]", True)
            yield Holder(path, range(len(keys)), values, ".values()[{}]", True)
    if cls is SimpleNamespace or not kinds.is_compiled(cls):
        attributes = {key: part for key, part in attributes_in(value).items() if key.isidentifier()}
        yield Holder(path, [*attributes], [*attributes.values()], ".{}", has_position)
