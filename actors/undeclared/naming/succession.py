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
such as a Decimal (storable/leaves.py). A *sentinel* is a bare `object()` or `sentinel`, which has
no content to compare. A *rollback* is an operator's return to an earlier build, and the `new` build
is then the earlier one.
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
        other_paths = self._old.paths.paths_of(constant) if self._old.paths else ()
        for path in other_paths:
            heir = self._new_constant(path)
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
        if id(found) in new.constants:
            return found
        if new.paths is None:
            return MISSING
        # Try the same path in every module. The result counts only if all lead to one constant.
        path = name.partition(":")[2]
        moved = (new.paths.find(f"{module}:{path}") for module in new.modules)
        heirs = {id(each): each for each in moved if id(each) in new.constants}
        return heirs.popitem()[1] if len(heirs) == 1 else MISSING

    def changed_names(self) -> list[str]:
        """List the names of all constants whose content has changed, whether or not they are stored."""
        if not self._new.paths:
            return []
        names: list[str] = []
        for _, constant in self._old.constants.values():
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
        # `constants` has either the constant's name, or the `Holder` that knows its path.
        names = [holder] if isinstance(holder, str) else []
        if self._old.paths:
            names += self._old.paths.paths_of(constant, with_positions=False)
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
        # The entry "orders.PRICES" also covers `catalog:PRICES['tea']`, if both modules have the
        # very same table. An entry does not show where its module's name ends, so try each module.
        for entry_module in self._old.modules.keys() | self._new.modules.keys():
            table_path = entry.removeprefix(f"{entry_module}.")
            is_in_module = table_path != entry
            if is_in_module and _begins_with(path, table_path):
                table = paths.find(f"{entry_module}:{table_path}")
                if table is not None and table is paths.find(f"{module}:{table_path}"):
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

    def _has_same_content(self, old_root: object, new_root: object) -> bool:
        """Compare two objects and all that they lead to, breadth first. Each pair of parts is
        compared once, so cycles end."""
        waiting: list[Pair] = [(old_root, new_root)]
        seen = {(id(old_root), id(new_root))}
        for old_value, new_value in waiting:  # The list grows, and keeps the ids in use.
            is_inner_constant = old_value is not old_root and id(old_value) in self._old.constants
            if is_inner_constant and self._follows_to(old_value, new_value):
                continue
            pairs = self._pairs_inside(old_value, new_value)
            if pairs is None:
                return False
            for old_part, new_part in pairs:
                ids = id(old_part), id(new_part)
                if ids not in seen:
                    seen.add(ids)
                    waiting.append((old_part, new_part))
        return True

    def _follows_to(self, old_value: object, new_value: object) -> bool:
        """Tell whether the constant `old_value` is followed, and its name now leads to
        `new_value`. A change inside the constant then does not count as a change of the constant
        that holds it."""
        if not self._is_followed(old_value):
            return False
        return self._new_constant(self._old.name_of(old_value)) is new_value

    def _pairs_inside(self, old_value: Any, new_value: Any) -> Iterable[Pair] | None:
        """Compare two objects shallowly. Returns None if they differ, and otherwise the pairs of
        their parts that remain to be compared. So `()` means that they are equal."""
        cls = type(old_value)
        if cls in SCALARS:  # Unlike `==`, `repr` tells 0.0 from -0.0, and finds NaN equal to NaN.
            return () if type(new_value) is cls and repr(old_value) == repr(new_value) else None
        if issubclass(cls, type):
            is_class = issubclass(type(new_value), type)
            return () if is_class and self._is_same_class(old_value, new_value) else None
        if not self._is_same_class(_plain_class(old_value), _plain_class(new_value)):
            return None
        if issubclass(cls, Enum):
            return () if old_value._name_ == new_value._name_ else None
        if issubclass(cls, FunctionType | BuiltinFunctionType | ModuleType):
            return () if old_value.__name__ == new_value.__name__ else None
        if issubclass(cls, set | frozenset):
            return () if self._have_same_members(old_value, new_value) else None
        if leaf := leaf_of(cls):
            return _leaf_pairs(leaf.parts, old_value, new_value)
        if _is_value_of_library(cls, self._old):
            return () if _are_equal(old_value, new_value) else None
        old_items, new_items = [*_items_of(old_value)], [*_items_of(new_value)]
        # The app's NamedTuple may gain fields, so its items are compared by name, as attributes.
        if has_named_items(cls) and self._old.is_own(cls):
            old_items = new_items = []
        old_attributes = _attributes_of(old_value, self._old)
        new_attributes = _attributes_of(new_value, self._new)
        if len(old_items) != len(new_items) or not old_attributes.keys() <= new_attributes.keys():
            return None
        attribute_pairs = ((part, new_attributes[name]) for name, part in old_attributes.items())
        return *zip(old_items, new_items, strict=True), *attribute_pairs

    def _is_same_class(self, old_class: type, new_class: type) -> bool:
        if old_class.__qualname__ == new_class.__qualname__:
            return True
        old_name = f"{old_class.__module__}:{old_class.__qualname__}"
        return self._new.heir_of(old_name, self._old) is new_class

    def _have_same_members(self, old_value: Any, new_value: Any) -> bool:
        """Compare two sets. Scalars are compared by equality. Any other member may be of a class
        that differs between the builds, so it is tried against each such member of the new set."""
        old_scalars = {member for member in old_value if type(member) in SCALARS}
        new_scalars = {member for member in new_value if type(member) in SCALARS}
        new_objects = [member for member in new_value if type(member) not in SCALARS]
        old_objects = (member for member in old_value if type(member) not in SCALARS)
        if len(old_value) != len(new_value) or old_scalars != new_scalars:
            return False
        return all(
            any(self._is_same_member(old_object, new_object) for new_object in new_objects)
            for old_object in old_objects
        )

    def _is_same_member(self, old_value: object, new_value: object) -> bool:
        """Compare two members of sets. A constant is compared by name, since it may lead back to
        its set."""
        if id(old_value) in self._old.constants:
            return self._new_constant(self._old.name_of(old_value)) is new_value
        # An object that equals only itself is matched by its class alone.
        if type(old_value).__eq__ is object.__eq__ and not isinstance(old_value, Enum):
            return self._is_same_class(type(old_value), type(new_value))
        return self._has_same_content(old_value, new_value)


def _begins_with(path: str, beginning: str) -> bool:
    """Tell whether a path begins with these whole steps, as `A.b` does with `A`, unlike `AB`."""
    beginning = beginning.replace('"', "'")  # A path writes its keys with single quotes.
    if not path.startswith(beginning):
        return False
    next_character = path.removeprefix(beginning)[:1]
    return next_character in ("", ".", "[", "(")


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


def _are_equal(old_value: object, new_value: object) -> bool:
    try:
        return bool(old_value == new_value)
    except Exception:  # noqa: BLE001 (amounts in two currencies may refuse a comparison)
        return False


def _leaf_pairs(parts_of: Any, old_value: object, new_value: object) -> Iterable[Pair] | None:
    try:
        return [(repr(parts_of(old_value)), repr(parts_of(new_value)))]
    except TypeError:  # It could not be stored.
        return () if old_value == new_value else None


def _items_of(value: Any) -> Iterator[object]:
    """Yield the contents of a value apart from its attributes, in a fixed order. A mapping gives
    its keys and values alternately."""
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
