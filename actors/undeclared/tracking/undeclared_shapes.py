"""Makes the shapes of undeclared values (graph.h), each when its class first turns up.

A *shape* describes a type to the C that checks and tracks the state (declared/shape.h). A
*location* is a field, an item or a key. A location without a declared type, such as a field of type
`Any`, can hold a value of any storable class, so the shapes of its values cannot be prepared in
advance. A class that some field declares keeps its declared shape wherever it appears. The
attributes of any other class are all undeclared, so its annotations are not checked.

Some classes get no shape, because each value has to be looked at: C then calls `check`. This file
therefore also words most errors for values that cannot be stored. ../storable/ defines *leaves*
(immutable values such as dates), *stand-ins* (classes that replace others in the state) and
*constants* (objects that modules hold).

The *later kinds* are the values that can be stored only since the rule `more_kinds_stored`, such as
closures, locks and buffers. Replaying an older entry must refuse them with the same error as then.

A *tracked* class is the variant of a container that logs its writes, so that they can be undone. A
*bare* value has a `__dict__`, but is stored without it (bare_values.py). A shape's *parts* are the
shapes of what it holds, and its *traits* are flags that shape.h explains.

The constructor makes the shapes of the built-in containers, functions and methods. `__missing__`
makes any other, unless `refusal_of` refuses the class. The functions at the end check particular
values, such as bound methods and frozensets.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false

import enum
import inspect
import random
import sys
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Callable, Mapping
from functools import partial, wraps
from importlib.machinery import EXTENSION_SUFFIXES
from itertools import chain
from types import BuiltinFunctionType, FunctionType, MemberDescriptorType, MethodType
from typing import Any, cast

from ... import _native
from ..._native import Shape
from ...codec import member_order
from ...codec.message_codec import KINDS, MOMENT
from ...declared.definitions import CONTAINERS, UNDECLARED_FLAGS, Kind, Part, Trait, define
from ...determinism.logged_sources import SEEDED
from ...fields.collection_hints import EmptyCollection
from ...protocol.entry_rules import RUNNING_ENTRY
from ...transaction.attributes import check_attributes, is_undeclared
from ...transaction.tracked import keep_order_in_copies
from ...transaction.tracked_collections import check_counter
from ..naming.names import CODE, SENTINELS, Names, is_inner_function
from ..storable import buffers, kinds
from ..storable.closures import Closure
from ..storable.leaves import Leaf, has_own_row, later_leaf, leaf_of
from ..storable.stand_ins import ALL_STAND_INS, LATER_STAND_INS, STAND_INS, Gone, StoredOrder
from ..storable.stored_locks import LOCKS
from .bare_values import check_new_function, copy_of_library_value, copy_of_subclass

READING_METHODS = frozenset(
    (
        "copy",
        "count",
        "get",
        "index",
        "isdisjoint",
        "issubset",
        "issuperset",
        "items",
        "keys",
        "values",
    )
)
"""The methods of built-in containers that can be stored as bound methods. A stored method that
writes would bypass the undo log."""


class UndeclaredShapes(dict[type, Shape | None]):
    """Maps each class to the shape of its undeclared values, or to None if `check` has to inspect
    each value."""

    def __init__(self, names: Names, declared: Mapping[type, Shape]) -> None:
        self.names = names
        self._declared = declared
        self.tracked: set[type] = set()
        """The tracked classes of the containers in undeclared locations."""
        self._storable_leaves: dict[type, Leaf | None] = {}
        self.location = self.new_location()
        _native.set_stand_ins(ALL_STAND_INS)
        _native.keep_buffers_with(buffers)
        _native.follow_rules_of(RUNNING_ENTRY)
        self.dict = Shape()
        """The shape of an undeclared dict. Each shape refers to it, so it is created before it is
        defined."""
        self._item: Part = self.location, "", None
        """The part that stands for an undeclared item, key or value of a container."""
        self._leaf = self._new(Kind.LEAF, None)
        shape_kinds = CONTAINERS | {tuple: Kind.SEQUENCE, frozenset: Kind.FROZENSET}
        checks = {
            Counter: check_counter,
            defaultdict: self._check_factory,
            frozenset: _check_frozen,
        }
        traits = {Counter: Trait.STAYS_BARE, defaultdict: Trait.HAS_FACTORY}
        for cls in kinds.CONTAINERS:
            # A mapping has one part for its keys, and one for its values.
            parts = (self._item,) * (2 if issubclass(cls, dict) else 1)
            self[cls] = self._new(shape_kinds[cls], cls, parts, checks.get(cls), traits.get(cls, 0))  # pyright: ignore
        self[FunctionType] = self._new(Kind.LEAF, None, (), self._check_code, Trait.STAYS_BARE)
        for cls in MethodType, BuiltinFunctionType:
            self[cls] = self._new(Kind.METHOD, cls, (self._item,), _check_method)

    def new_location(self) -> Shape:
        """Make the shape of an undeclared location, to which the caller may add a constraint."""
        location = Shape()
        define(location, Kind.LOCATION, MOMENT, (), sum(KINDS.values()), self.check)
        location.set_flags(UNDECLARED_FLAGS)
        location.extend(undeclared_shapes=self)
        return location

    def _new(
        self,
        kind: Kind,
        cls: type | None,
        parts: tuple[Part, ...] = (),
        check: Callable[[Any], object] | None = None,
        traits: int = 0,
    ) -> Shape:
        """Define the shape of an undeclared class. `check` is the function that C calls for a
        value, and `traits` are bits of `Trait`."""
        shape = self.dict if cls is dict else Shape()
        if tracked := define(shape, kind, cls, parts, function=check):
            self.tracked.add(tracked)
        if tracked and cls is set:
            keep_order_in_copies(tracked)
        shape.set_flags(0 if kind is Kind.LEAF else UNDECLARED_FLAGS)
        shape.extend(traits=traits | Trait.IS_UNDECLARED, undeclared_dict=self.dict)
        return shape

    def __missing__(self, cls: type) -> Shape | None:
        """Make the shape of a class at its first lookup, and keep it."""
        # A refused class gets no shape, so that C calls `check`, which raises the error.
        shape = None if self.refusal_of(cls) else self._shape_of(cls)
        self[cls] = shape
        return shape

    def _shape_of(self, cls: type) -> Shape | None:
        """Make the shape of a storable class, or return None if `check` must see each value."""
        if cls in self._declared:
            return self._declared[cls]
        if cls in ALL_STAND_INS:
            return None
        has_dict = cls.__dictoffset__ != 0
        if leaf := leaf_of(cls):
            if has_dict and not leaf.is_global:
                # The value is bare. A class "has its own row" in the table of leaves if it is a
                # leaf itself, and not only a subclass of one.
                copy = copy_of_library_value if has_own_row(cls) else copy_of_subclass
                traits = Trait.STAYS_BARE | (Trait.IS_TOTAL if leaf.is_total else 0)
                return self._new(Kind.LEAF, None, (), partial(copy, leaf), traits)
            # Unless every value of the class can be stored, `check` has to try each one.
            return self._leaf if leaf.is_total else None
        if issubclass(cls, tuple):
            return self._new(
                Kind.SEQUENCE, cls, (self._item,), traits=Trait.STAYS_BARE if has_dict else 0
            )
        if cls is OrderedDict:
            return self[StoredOrder]
        return self.object_shape(cls)

    def object_shape(self, cls: type) -> Shape:
        """Make the shape of a plain class, and log all later writes to its stored instances."""
        slots = kinds.slot_owners(cls)
        for name, owner in slots.items():
            if type(slot := vars(owner)[name]) is MemberDescriptorType:
                _native.track_slot(slot)
        traits = Trait.IS_CHANGELESS if kinds.is_changeless(cls) else 0
        if cls.__dictoffset__:
            traits |= Trait.HAS_ATTRIBUTES
        if issubclass(cls, dict):
            traits |= Trait.HAS_ENTRIES
        if cls.__dictoffset__ and not kinds.is_compiled(cls):
            _native.track_instance_dicts(cls, is_undeclared, check_attributes)
        if kinds.is_model(cls):
            _log_fields_set(cls)
        parts = tuple((self.location, sys.intern(name), owner) for name, owner in slots.items())
        check = _check_queue if cls in kinds.QUEUES else None
        return self._new(Kind.OBJECT, cls, parts, check, traits)

    def keep_constant(self, constant: object) -> None:
        """Mark an object of a module as a constant, so that a command which changes it fails."""
        cls = type(constant)
        if cls is partial or (cls not in SENTINELS and self[cls] is not None):
            _native.mark_constant(constant)

    def keep_functions(self) -> None:
        """Mark the lambdas and inner functions that the modules keep, so that they are stored by
        name."""
        for function in self.names.kept_functions:
            _native.keep_bare(function)

    def refusal_of(self, cls: type) -> str:
        """Explain why instances of a class cannot be stored as objects or leaves, or return "" if
        they can."""
        if "__actor__" in vars(cls):
            return f"store its key, and get it with {cls.__qualname__}.at(key)"
        if cls in self._declared or has_own_row(cls) or cls in kinds.STANDARD_CLASSES:
            return ""
        if issubclass(cls, Gone):
            return "the build lacks it"
        is_enum = issubclass(cls, enum.Enum)
        # Refuse a library's class, unless it is an enum or one that leftfold knows how to store.
        is_supported = is_enum or self.names.is_own(cls) or kinds.is_of_library(cls)
        if not is_supported or issubclass(cls, CODE):
            return _remedy_for_library(cls)
        try:
            self.names.name_of(cls)
        except TypeError:
            return "define its class at the top of a module"
        if leaf_of(cls):
            # A leaf is stored by its value alone, so the slots of the app's subclass would be lost.
            has_own_slots = not is_enum and any(
                self.names.is_own(owner) for owner in kinds.slot_owners(cls).values()
            )
            if has_own_slots:
                return "keep the value in an attribute instead of deriving from its class"
            return ""
        return "" if issubclass(cls, tuple) else kinds.why_not_plain(cls)

    def check(self, value: Any) -> Any:
        """Check an undeclared value whose class has no shape, and return what to store for it.
        Raises TypeError if it cannot be stored."""
        cls = value.__class__
        # The cases, in order: a later kind, a value that is stored by its name, a leaf, a class
        # that is refused, and a value that gets a stand-in. `name_of` and `parts` are called only
        # for the TypeError that they raise if the value cannot be stored.
        if _is_later_kind(value):
            return self._check_later_kind(value)
        if isinstance(value, CODE) or cls in SENTINELS or id(value) in self.names.constants:
            self.names.name_of(value)
        elif leaf := self._storable_leaf_of(type(value)):
            parts = leaf.parts(value)
            if hasattr(value, "__args__"):  # It is a type hint.
                for part in filter(None, parts):
                    self.check(part)
        elif refusal := self.refusal_of(type(value)):
            raise TypeError(f"a {cls.__qualname__} cannot be stored: {refusal}")
        elif type(value) in STAND_INS:
            _check_seeded(value)
            return STAND_INS[cls](value)
        else:
            # The process holds this value, but the App's import has not named it.
            self.names.name_of(value)
        return value

    def _check_later_kind(self, value: Any) -> Any:
        """Do the work of `check` for a value of a later kind."""
        cls = type(value)
        if not RUNNING_ENTRY.rules.more_kinds_stored:
            if cls is FunctionType:
                self.names.name_of(value)  # A closure used to fail here, for lack of a name.
            _refuse_later_kind(cls)
        if cls is FunctionType:
            check_new_function(value)
            closure = Closure(value)
            self.names.name_of(closure.function)
            return closure
        if cls in LATER_STAND_INS:
            return LATER_STAND_INS[cls](value)
        if leaf := later_leaf(cls):
            leaf.parts(value)
        else:
            buffers.check(value, self.names.module_buffers)
        return value

    def _storable_leaf_of(self, cls: type) -> Leaf | None:
        """Return how a storable class is written as a leaf, or None. The answer is cached, since it
        is needed for each enum member and each datetime that a command stores."""
        if cls not in self._storable_leaves:
            self._storable_leaves[cls] = None if self.refusal_of(cls) else leaf_of(cls)
        return self._storable_leaves[cls]

    def _check_code(self, code: Any) -> None:
        """Raise TypeError unless a class or a function can be stored by its name."""
        self.names.name_of(code)
        if is_inner_function(code) and not _native.is_kept_bare(code):
            check_new_function(code)

    def _check_factory(self, mapping: defaultdict[Any, Any]) -> None:
        """Raise TypeError if a defaultdict's factory should be stored by name, but has no usable
        name. check_value.c checks the factories that have parts, such as closures and partials."""
        factory: Any = mapping.default_factory
        # An `EmptyCollection` only wraps the factory that matters.
        while empty := EmptyCollection.made_by(factory):
            factory = empty.factory
        if factory is None:
            return
        if RUNNING_ENTRY.rules.more_kinds_stored:
            is_bound = type(factory) in (MethodType, BuiltinFunctionType)
            if is_bound and isinstance(factory.__self__, type):
                factory, _ = method_parts(factory)
            if isinstance(factory, type):
                self.names.name_of(factory)
            return
        # Before that rule, only a class or a function with a name could be a factory.
        is_bound = type(factory) is BuiltinFunctionType and not inspect.ismodule(factory.__self__)
        if is_bound or not isinstance(factory, CODE):
            raise TypeError(
                f"a defaultdict whose factory is a {type(factory).__qualname__} cannot be stored: use "
                "a class, or a function or a lambda that uses no local variable, as in "
                "defaultdict(lambda: deque(maxlen=2))"
            )
        self._check_code(factory)


def _refuse_later_kind(cls: type) -> None:
    raise TypeError(f"a {cls.__qualname__} cannot be stored: {_remedy_for_library(cls)}")


def _check_queue(queue: object) -> None:
    """Refuse a queue in an entry from before the rule `more_kinds_stored`. Its lock would be
    refused anyway, but the replicated error has to name the queue."""
    if not RUNNING_ENTRY.rules.more_kinds_stored:
        _refuse_later_kind(type(queue))


def _is_later_kind(value: object) -> bool:
    """Tell whether only the rule `more_kinds_stored` lets a value be stored."""
    cls = type(value)
    if cls is FunctionType:
        return _native.is_closure(value)
    return cls in LATER_STAND_INS or buffers.is_buffer_class(cls) or later_leaf(cls) is not None


def _check_seeded(value: object) -> None:
    """Raise TypeError for a Random that the running command has not seeded. Its position would
    depend on the history of the process."""
    if (
        type(value) is random.Random
        and _native.runs_app_with_undeclared()
        and id(value) not in SEEDED
    ):
        raise TypeError(
            "a Random can be stored only by the command that has seeded it: store a new one, such "
            "as `random.Random(random.getrandbits(64))`"
        )


def _remedy_for_library(cls: type) -> str:
    """Return the advice for an error that refuses an instance of a library's class."""
    remedy = kinds.remedy_for(cls)
    package = cls.__module__.partition(".")[0]
    is_installed = package not in ("leftfold", *sys.stdlib_module_names)
    can_join_build = is_installed and not _has_compiled_modules(package)
    if remedy == kinds.GENERAL_REMEDY and can_join_build and not kinds.why_not_plain(cls):
        return f'{remedy}, or make its package a part of the build with App(packages=["{package}"])'
    return remedy


def _has_compiled_modules(package: str) -> bool:
    """Return whether a package has extension modules. The log stores only sources, so it could not
    store such a package."""
    modules = (
        module for name, module in sys.modules.copy().items() if name.partition(".")[0] == package
    )
    files = (str(_native.attributes_of(module).get("__file__")) for module in modules)
    return any(file.endswith(tuple(EXTENSION_SUFFIXES)) for file in files)


def _check_method(method: Any) -> None:
    """Raise TypeError unless the running entry may store a bound method."""
    method_parts(method, allows_next=RUNNING_ENTRY.rules.more_kinds_stored)


def method_parts(method: Any, *, allows_next: bool = True) -> tuple[object, str]:
    """Return a bound method's object, and the name under which the method is found again. Raises
    TypeError if the method cannot be stored. `allows_next` admits the `__next__` of a stored count,
    whose writes are logged like those of any plain object."""
    owner, name = method.__self__, method.__name__
    is_built_in = type(method) is BuiltinFunctionType
    is_of_container = owner.__class__ in (*CONTAINERS, OrderedDict, bytearray, *STAND_INS, *LOCKS)
    if owner is vars(random)["_inst"]:
        raise TypeError(f"random.{name} cannot be stored: store a function of yours that calls it")
    is_container_method = is_of_container or (is_built_in and isinstance(owner, dict))
    is_allowed = name in READING_METHODS or (allows_next and name == "__next__")
    if is_container_method and not is_allowed:
        raise TypeError(
            f"the method {name} of a {owner.__class__.__name__} cannot be stored: store the "
            f"{owner.__class__.__name__}, and call the method on that"
        )
    if is_built_in or bound(owner, name) == method:
        return owner, name
    # The method's own name does not lead back to it, as with an alias. Try every other name in the
    # class.
    cls = owner if isinstance(owner, type) else type(owner)
    for candidate in chain(*map(vars, cls.__mro__)):
        if bound(owner, candidate) == method:
            return owner, candidate
    raise TypeError(
        f"the method {method.__qualname__} cannot be stored, since its object has another under "
        "that name: store a method of the object's own class"
    )


def bound(owner: object, name: str) -> object:
    """Bind the method `name` of an object's class, or return None. An attribute of the object
    itself with that name is ignored."""
    is_class = isinstance(owner, type)
    cls = owner if is_class else type(owner)
    member = _member_of(cls, name)
    is_routine = type(member) is FunctionType or inspect.isroutine(member)
    if not is_routine or hasattr(member, "attrname"):  # A `cached_property` has an `attrname`.
        return None
    return cast(Any, member).__get__(None if is_class else owner, cls)


def _member_of(cls: type, name: str) -> Any:
    for base in cls.__mro__:
        if name in base.__dict__:
            return base.__dict__[name]
    return None


def _check_frozen(members: frozenset[Any]) -> None:
    """Raise TypeError if a frozenset holds anything mutable. It is ordered by its members' values,
    so they must not change."""
    found = member_order.ordered(members)
    for member in found:  # The list grows during the loop.
        cls = Closure if _native.is_closure(member) else member.__class__
        if isinstance(member, tuple):
            found += tuple.__iter__(member)
        is_value = leaf_of(cls) or member is None or issubclass(cls, (tuple, frozenset, *CODE))
        if not is_value and not kinds.is_changeless(cls):
            raise TypeError(
                f"a stored frozenset cannot hold a {cls.__qualname__}, which can change: use a set, "
                "or a tuple"
            )


def _log_fields_set(model: Any) -> None:
    """Make the changes of a pydantic model's `model_fields_set` undoable. With
    `validate_assignment`, pydantic adds to that set in a way that bypasses the undo log. So the
    model gets a new set before each addition, and that assignment is logged."""
    setter = model.__setattr__
    if not model.model_config.get("validate_assignment") or hasattr(setter, "__logs__"):
        return

    @wraps(setter)
    def set_attribute(self: Any, name: str, value: object) -> None:
        fields_set = getattr(self, "__pydantic_fields_set__", None)
        if fields_set is not None and name not in fields_set:
            object.__setattr__(self, "__pydantic_fields_set__", {*fields_set})
        setter(self, name, value)

    set_attribute.__logs__ = True  # pyright: ignore[reportAttributeAccessIssue]
    model.__setattr__ = set_attribute
