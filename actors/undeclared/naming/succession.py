"""Decides what becomes of a stored constant when another build takes over.

A *constant* is an object that a module holds, and an actor stores it by name (paths.py). So an
order may hold `PRICES["tea"]` while a release changes that price, and the old order must not
silently get the new price.

The new build's object of the same name replaces the constant, as its *heir*, only if it has the
same content, or if the author lists the name in `App(follow=[...])`. Such a name is *followed*. The
decision is replicated state, so it depends only on the objects that importing the two builds has
created.

When contents are compared, classes and functions count as equal if their names are, since every
release changes code. An attribute that only the new object has does not count as a difference,
since a stored copy would have gained that attribute too.

`Succession._find_heir` decides in this order:

1. The *namesake*, which is the new build's constant of the same name, is the heir if it has the
   same content.
2. So is the constant at any other path that led to the old constant, if it has the same content.
3. A namesake with other content is the heir if the name is followed.
4. Otherwise there is no heir, and a `Fate` says why.

A *table* is a container in a module, such as `PRICES`. A *leaf* is a value that is stored whole,
such as a Decimal (storable/leaves.py).
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false

from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from enum import Enum, auto
from functools import partial
from types import BuiltinFunctionType, FunctionType, MethodType, ModuleType, SimpleNamespace
from typing import Any

from ..storable import kinds
from ..storable.leaves import leaf_of
from .names import MISSING, SCALARS, SENTINELS, Names
from .paths import Holder, attributes_in, has_named_items
from .registries import MAPPINGS

type Pair = tuple[Any, Any]


class Fate(Enum):
    """Why a stored constant has no heir in the new build."""

    GONE = auto()
    """The new build has no constant of that name."""
    CHANGED = auto()
    """The constant's name has other content, and the App does not follow it."""
    UNNAMED = auto()
    """The new build is from before constants had paths, as in a rollback. The actor gets a copy of
    the constant."""


class Succession:
    """The passing of stored constants from the names of one build to those of another."""

    def __init__(self, old: Names, new: Names) -> None:
        self._old = old
        self._new = new
        # An earlier build knows nothing of a later one's tables, so a rollback uses the `follow`
        # lists of both builds.
        self._followers = (new, old) if new.is_restored else (new,)
        self._heirs: dict[str, object] = new.heirs.setdefault(old, {}).setdefault(
            new.is_restored, {}
        )

    @staticmethod
    def between(old: Names | None, new: Names) -> Succession | None:
        """Return the succession from `old` to `new`. Returns None if there is no other build, or if
        neither build names its constants by path."""
        return Succession(old, new) if old and old is not new and (old.paths or new.paths) else None

    def constant_named(self, name: str) -> object:
        """Return the old build's constant; MISSING if the name is that of a class or a function."""
        found = self._old.find(name)
        is_constant = id(found) in self._old.constants and type(found) not in SENTINELS
        return found if is_constant else MISSING

    def heir_of(self, name: str) -> object:
        """Return the new build's object for a stored constant, or else its `Fate`."""
        if name not in self._heirs:
            self._heirs[name] = self._find_heir(name)
        return self._heirs[name]

    def _find_heir(self, name: str) -> object:
        constant = self.constant_named(name)
        namesake = self._new_constant(name)
        if namesake is not MISSING and self._has_same_content(constant, namesake):
            return namesake
        # Try the constant's other paths. If a release changes `CURRENT = PRICES["2026"]` to
        # `CURRENT = PRICES["2027"]`, then what was stored as `CURRENT` is still `PRICES["2026"]`.
        for other in self._old.paths.paths_of(constant) if self._old.paths else ():
            heir = self._new_constant(other)
            if heir is not MISSING and self._has_same_content(constant, heir):
                return heir
        if namesake is MISSING:
            return Fate.GONE if self._new.paths else Fate.UNNAMED
        return namesake if self._is_followed(constant) else Fate.CHANGED

    def _new_constant(self, name: str) -> object:
        """Find the new build's constant for a name, or return MISSING. Its table may have moved to
        another module."""
        new = self._new
        found = new.heir_of(name, self._old)
        if id(found) in new.constants or new.paths is None:
            return found if id(found) in new.constants else MISSING
        path = name.partition(":")[2]
        moved = (new.paths.find(f"{module}:{path}") for module in new.modules)
        heirs = {id(each): each for each in moved if id(each) in new.constants}
        return heirs.popitem()[1] if len(heirs) == 1 else MISSING

    def changed_names(self) -> list[str]:
        """List the names of all constants whose content has changed, whether or not they are stored."""
        names: list[str] = []
        for _, constant in self._old.constants.values() if self._new.paths else ():
            with suppress(TypeError):  # It cannot be stored.
                names.append(self._old.name_of(constant))
        constants = (name for name in names if self.constant_named(name) is not MISSING)
        return sorted(name for name in constants if self.heir_of(name) is Fate.CHANGED)

    def has_position(self, name: str) -> bool:
        """Tell whether a name has an index in it, as `MONSTERS[3]` does. `App(follow=...)` never
        covers such a name, since inserting an item would change its meaning."""
        holder, _ = self._old.constants[id(self.constant_named(name))]
        return isinstance(holder, Holder) and holder.has_position

    def _is_followed(self, constant: object) -> bool:
        """Tell whether `App(follow=...)` covers a constant. Any path without a position will do,
        since the author need not know which path is stored."""
        holder, _ = self._old.constants[id(constant)]
        if isinstance(holder, Holder) and holder.has_position:
            return False
        names = [holder] if isinstance(holder, str) else []
        names += self._old.paths.paths_of(constant, with_positions=False) if self._old.paths else ()
        listed = [entry for build in self._followers for entry in build.followed]
        return any(self._covers(entry, name) for entry in listed for name in names)

    def _covers(self, entry: str, name: str) -> bool:
        """Tell whether an entry of `follow` covers a name. The entry may name a table through any
        module that has imported it."""
        module, _, path = name.partition(":")
        if _begins_with(f"{module}.{path}", entry):
            return True
        paths = self._old.paths or self._new.paths
        assert paths is not None
        for other in self._old.modules.keys() | self._new.modules.keys():
            table = entry.removeprefix(f"{other}.")
            if table != entry and _begins_with(path, table):
                found = paths.find(f"{other}:{table}")
                if found is not None and found is paths.find(f"{module}:{table}"):
                    return True
        return False

    def to_copy_with(self, constant: object) -> list[object]:
        """List the constants to copy for one that has no heir: first that constant, and then the
        constants inside it that have no heir either."""
        found, seen, waiting = [constant], {id(constant)}, [constant]
        for holder in waiting:  # The list grows during the loop.
            for part in _parts_of(holder, self._old):
                if type(part) in SCALARS or id(part) in seen:
                    continue
                seen.add(id(part))
                if id(part) not in self._old.constants:
                    waiting.append(part)
                elif type(part) not in SENTINELS and self._lacks_heir(part):
                    found.append(part)
                    waiting.append(part)
        return found

    def _lacks_heir(self, constant: object) -> bool:
        return isinstance(self.heir_of(self._old.name_of(constant)), Fate)

    # Comparing

    def _has_same_content(self, old: object, new: object) -> bool:
        """Compare two objects and all that they lead to, breadth first. Each pair of parts is
        compared once, so cycles end."""
        waiting: list[Pair] = [(old, new)]
        seen = {(id(old), id(new))}
        for was, now in waiting:  # The list grows, and keeps the ids in use.
            is_inner_constant = was is not old and id(was) in self._old.constants
            if is_inner_constant and self._follows_to(was, now):
                continue
            pairs = self._pairs_inside(was, now)
            if pairs is None:
                return False
            for pair in pairs:
                if (ids := (id(pair[0]), id(pair[1]))) not in seen:
                    seen.add(ids)
                    waiting.append(pair)
        return True

    def _follows_to(self, was: object, now: object) -> bool:
        """Tell whether the constant `was` is followed, and its name now leads to `now`. A change
        inside it then does not count as a change of the constant that holds it."""
        return self._is_followed(was) and self._new_constant(self._old.name_of(was)) is now

    def _pairs_inside(self, was: Any, now: Any) -> Iterable[Pair] | None:
        """Compare two objects shallowly. Returns None if they differ, and otherwise the pairs of
        their parts that remain to be compared."""
        cls = type(was)
        if cls in SCALARS:
            return () if type(now) is cls and repr(was) == repr(now) else None
        if issubclass(cls, type):
            return () if issubclass(type(now), type) and self._is_same_class(was, now) else None
        if not self._is_same_class(_plain_class(was), _plain_class(now)):
            return None
        if issubclass(cls, Enum):
            return () if was._name_ == now._name_ else None
        if issubclass(cls, FunctionType | BuiltinFunctionType | ModuleType):
            return () if was.__name__ == now.__name__ else None
        if issubclass(cls, set | frozenset):
            return () if self._have_same_members(was, now) else None
        if leaf := leaf_of(cls):
            return _leaf_pairs(leaf.parts, was, now)
        if _is_value_of_library(cls, self._old):
            return () if _are_equal(was, now) else None
        items, new_items = [*_items_of(was)], [*_items_of(now)]
        if has_named_items(cls) and self._old.is_own(cls):  # It may gain fields.
            items = new_items = []
        attributes, new_attributes = _attributes_of(was, self._old), _attributes_of(now, self._new)
        if len(items) != len(new_items) or not attributes.keys() <= new_attributes.keys():
            return None
        named = ((part, new_attributes[name]) for name, part in attributes.items())
        return *zip(items, new_items, strict=True), *named

    def _is_same_class(self, was: type, now: type) -> bool:
        if was.__qualname__ == now.__qualname__:
            return True
        return self._new.heir_of(f"{was.__module__}:{was.__qualname__}", self._old) is now

    def _have_same_members(self, was: Any, now: Any) -> bool:
        """Compare two sets. Scalars are compared by equality. Any other member may be of a class
        that differs between the builds, so it is tried against each such member of the new set."""
        plain, new_plain = ({each for each in one if type(each) in SCALARS} for one in (was, now))
        others = [each for each in now if type(each) not in SCALARS]
        rest = (each for each in was if type(each) not in SCALARS)
        is_alike = len(was) == len(now) and plain == new_plain
        return is_alike and all(any(self._is_same_member(a, b) for b in others) for a in rest)

    def _is_same_member(self, was: object, now: object) -> bool:
        """Compare two members of sets. A constant is compared by name, since it may lead back to
        its set."""
        if id(was) in self._old.constants:
            return self._new_constant(self._old.name_of(was)) is now
        # An object that equals only itself is matched by its class alone.
        if type(was).__eq__ is object.__eq__ and not isinstance(was, Enum):
            return self._is_same_class(type(was), type(now))
        return self._has_same_content(was, now)


def _begins_with(path: str, beginning: str) -> bool:
    """Tell whether a path begins with these whole steps, as `A.b` does with `A`, unlike `AB`."""
    beginning = beginning.replace('"', "'")
    return path.startswith(beginning) and path[len(beginning) :][:1] in ("", ".", "[", "(")


def _plain_class(value: object) -> type:
    """Return a value's class as the app wrote it. A container of a module has a subclass that
    intercepts writes."""
    cls = type(value)
    return cls.__mro__[1] if "__shape__" in vars(cls) else cls


def _is_value_of_library(cls: type, names: Names) -> bool:
    """Tell whether only a library's `__eq__` can compare the instances, as with an amount of money."""
    is_taken_apart = issubclass(cls, (*MAPPINGS, list, tuple, deque, SimpleNamespace))
    is_library = not (is_taken_apart or kinds.is_compiled(cls) or names.is_own(cls))
    return is_library and cls.__eq__ is not object.__eq__ and cls.__hash__ is not None


def _are_equal(was: object, now: object) -> bool:
    try:
        return bool(was == now)
    except Exception:  # noqa: BLE001 (amounts in two currencies may refuse a comparison)
        return False


def _leaf_pairs(parts_of: Any, was: object, now: object) -> Iterable[Pair] | None:
    try:
        return [(repr(parts_of(was)), repr(parts_of(now)))]
    except TypeError:  # It could not be stored.
        return () if was == now else None


def _items_of(value: Any) -> Iterator[object]:
    cls = type(value)
    if issubclass(cls, MAPPINGS):
        entries = dict.items(value) if issubclass(cls, dict) else value.items()
        yield from (part for entry in entries for part in entry)
    elif issubclass(cls, list | tuple | deque | set | frozenset):
        yield from value
    elif cls is MethodType:
        yield from (value.__self__, value.__func__)
    elif cls is partial:
        yield from (value.func, value.args, value.keywords)
    elif hasattr(cls, "__buffer__") and hasattr(cls, "tobytes"):
        yield value.tobytes()
    elif cls is bytearray:
        yield bytes(value)


def _attributes_of(value: object, names: Names) -> dict[str, object]:
    """Return the attributes that count as an object's content. A library's object has none, since
    its attributes may be caches, which differ between replicas."""
    cls = type(value)
    is_data = cls is SimpleNamespace or (not issubclass(cls, type | Enum) and names.is_own(cls))
    return attributes_in(value) if is_data else {}


def _parts_of(value: object, names: Names) -> list[object]:
    return [*_items_of(value), *_attributes_of(value, names).values()]
