"""Gives the objects of a serialized graph the classes of a build, which may not have written it.

A release may have renamed `Order`, or given it a new field. The graph lists each combination of
a class and attribute names once, as a *layout*, so each difference is resolved once for all of
its objects. The result is a `Reading`, which tells C how to make them.

The *heir* of a stored name is what has taken its place in this build. If a name has no heir, its
values are read as stand-ins (`Gone`). That is not yet an error, since an upcaster may still
replace them.

Most layouts fit their class, or only rename, drop or add attributes with simple defaults, and C
fills their objects. Any other layout gets an `Adaptation`, which keeps each object's attributes
as a dict (adaptation.py). The upcasters then run (upcasting.py).

The *former* build is the one that wrote the graph. A *constant* is an object that a module holds,
which is stored by name, and a *leaf* is an immutable value such as a date. `reading_of` is the
entry point, and chooses by the layout's kind:

    _named           a class, a function, a constant or a bound method, which is stored by name
    _leaf_builder    a leaf
    _tuple_builder   a tuple or a NamedTuple
    _object          an instance with attributes

The built-in containers need no conversion.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false, reportUnknownLambdaType=false

import enum
from collections import defaultdict, deque
from collections.abc import Callable, Container, Mapping
from functools import partial
from sys import intern
from types import FunctionType, MethodType
from typing import Any, cast

from attrs import Factory, define

from ... import _native
from ...codec.former_names import former_names_of
from ...declared import definitions
from ...declared.shapes import Shapes
from ...fields.collection_hints import EmptyCollection
from ...fields.hooks import DataOrigin, Decoding
from ...protocol.entry_rules import RUNNING_ENTRY
from ...table import Table
from ...versions import Fields
from ..converting.adaptation import Adaptation, Loss, Unreadable, unnamed_attributes
from ..converting.constant_copies import read_copy, refusal_of_changed
from ..naming.names import CODE, MISSING, SENTINELS, Names
from ..naming.renames import Renames
from ..naming.succession import Fate, Succession
from ..storable import buffers, kinds
from ..storable.kinds import Kind
from ..storable.leaves import leaf_of
from ..storable.stand_ins import FieldDefaults, Gone
from ..tracking.undeclared_shapes import bound
from . import graph_format
from .graph_format import Layout

Maker = Callable[..., object]
Reading = (
    tuple[int, type, int, _native.Shape | None, Maker | None]
    | tuple[int, type, int, _native.Shape, None, tuple[Maker, ...], bytes]
)
"""The instructions for reading one layout (`struct layout` in serialized_graph.h). By position:

0. The `Kind`.
1. The class.
2. The number of stored attributes.
3. The shape, which tells C where to set the attributes, or None.
4. A function, or None. It makes a leaf, a tuple or a function from its stored parts. For any other
   kind, it is given the empty object and the values of its attributes.
5. The functions that make the defaults of new fields.
6. A byte for each stored attribute, which is 1 if the attribute is dropped.
"""
OWN_NAMES: dict[str, type] = {
    graph_format.TABLE: Table,
    graph_format.FIELD_DEFAULTS: FieldDefaults,
    **{name: cls for cls, name in graph_format.STAND_IN_NAMES.items()},
}
"""The classes of leftfold's own that a graph may hold, by their stored names."""


@define(eq=False)
class Loading:
    """The loading of one serialized graph, and what it has found."""

    shapes: Shapes
    actor: type
    former: Shapes | None = None
    """The shapes of the build that wrote the graph, if that is another build and is known."""
    former_actor: type | None = None
    upcast_classes: tuple[type, ...] = ()
    """The classes whose objects an upcaster will get."""
    former_names: Names | None = None
    """The names of the build that wrote the graph, if that build is known."""
    adaptations: list[Adaptation] = Factory(list[Adaptation])
    """The layouts whose objects are filled in Python."""
    extended_classes: list[type] = Factory(list[type])
    """The classes whose objects get new fields in C."""
    shortened: list[Adaptation] = Factory(list[Adaptation])
    """The layouts whose objects lose attributes in C. `find_dropped_values` finds their losses."""
    gone: dict[str, None] = Factory(dict[str, None])
    """The stored names that the build lacks, in order. That is no fault if the upcasters remove all
    values with those names."""
    losses: set[Loss] = Factory(set[Loss])
    """The attributes whose stored values the conversion drops."""
    replaced: Fields = Factory(dict[str, Any])
    decoded: Fields = Factory(dict[str, Any])
    """`replaced` and `decoded` are those of the actor's `PlainFields`, which hands the actor's own
    fields to its upcasters (converting/plain_fields.py)."""
    before_upcasters: bytes = b""
    """The graph as this build would write it before the upcasters run; empty if it cannot."""
    was_upcast_changing: bool = False
    """Whether an upcaster has changed anything."""
    has_changed_tuples: bool = False
    """Whether a NamedTuple has other fields than its stored values."""
    declared_classes: set[type] = Factory(set[type])
    """The declared classes that the graph holds, including the actor's."""
    was_early: bool = False
    """Whether the actor comes from an early copy (early_copy.py)."""
    copies: dict[str, object] = Factory(dict[str, object])
    """The copies of the constants that have no heir in this build, by name (constant_copies.py)."""
    _named_objects: dict[str, object] = Factory(dict[str, object])
    """The functions, classes and constants that were found. Any number of objects may hold each."""
    _lost_names: dict[str, type] = Factory(dict[str, type])
    """The stand-in class for each such name that was not found."""

    @property
    def keeps_contents(self) -> bool:
        """Whether all that the actor holds keeps its stored values. The actor's own fields may differ."""
        adapts_others = any(each.cls is not self.actor for each in self.adaptations)
        return not (adapts_others or self.copies or self.gone or self.has_changed_tuples)

    @property
    def is_reusable(self) -> bool:
        """Whether the readings can be reused for any graph with the same layouts."""
        return self.keeps_contents and not (self.adaptations or self.shortened)

    def reading_of(self, layout: Layout) -> Reading:
        """Return the instructions by which C reads the values of a layout."""
        kind = Kind(layout.kind)
        if layout.name == graph_format.NAMED:
            return kind, object, 0, None, self._named
        if layout.name == graph_format.BUFFER:
            return kind, object, 0, None, buffers.from_parts
        if kind is Kind.FUNCTION:
            return kind, FunctionType, 0, None, self._new_function
        # The stored name of a NamedTuple is followed by the names of its fields.
        name, *tuple_fields = layout.name.split(" ") if kind is Kind.TUPLE else [layout.name]
        is_actor = name == graph_format.ACTOR
        cls = self.actor if is_actor else (OWN_NAMES.get(name) or self._heir(name))
        if kind is Kind.LEAF:
            return kind, cls, 0, None, self._leaf_builder(cls, layout.checksum)
        if kind is Kind.TUPLE:
            if cls is tuple:
                return kind, cls, 0, None, None
            builder = self._tuple_builder(cls, tuple_fields, self._former_class(name))
            return kind, cls, 0, None, builder
        if kind in (Kind.OBJECT, Kind.VALUE):
            return self._object(layout, cls)
        # What remains is a container. A deque and a defaultdict each have one stored attribute.
        shape = self.shapes.undeclared[set] if kind is Kind.ORDERED_SET else None
        setter = {deque: _start_deque, defaultdict: _set_factory}.get(cls)
        return kind, cls, len(layout.attributes), shape, setter

    def _heir(self, name: str) -> Any:
        """Return this build's class for a stored name, or else a stand-in class."""
        found = self.shapes.names.heir_of(name, self.former_names)
        return found if isinstance(found, type) else self._stand_in(name)

    def _stand_in(self, name: str) -> type:
        """Note that the build lacks a stored name, and make a class that can hold its data."""
        short = name.partition(":")[2] or name
        self.gone[short] = None
        return type(short, (Gone, dict), {"__hash__": object.__hash__, "__eq__": object.__eq__})

    def _named(self, parts: Any) -> object:
        """Rebuild a value that is stored by name. The parts are the name of a function, a class
        or a constant, or the options of a collection's factory, or the object and the name of a
        bound method."""
        if type(parts) is str:
            found = self._named_objects.get(parts)
            return self._look_up(parts) if found is None else found
        if len(parts) == len(EmptyCollection._fields):
            return EmptyCollection(*parts).maker()
        owner, name = parts
        method = bound(owner, name)
        if method is None or (isinstance(owner, Gone) and type(method) is not MethodType):
            return self._stand_in(f"{type(owner).__qualname__}.{name}")()
        return method

    def _look_up(self, name: str) -> object:
        """Find a function, a class or a constant, or else make a stand-in for it."""
        if name not in self._lost_names:
            found = self._heir_of_named(name)
            if name in self.copies:  # `_heir_of_named` has copied the former build's constant.
                self._named_objects[name] = found
                return found
            # The name may now lead to something that cannot be stored by name, such as a list.
            is_constant = type(found) in SENTINELS or id(found) in self.shapes.names.constants
            if found is not MISSING and (is_constant or isinstance(found, CODE)):
                self._named_objects[name] = found
                return found
            self._lost_names[name] = self._stand_in(name)
        return self._lost_names[name]()

    @property
    def _succession(self) -> Succession | None:
        return Succession.between(self.former_names, self.shapes.names)

    def _heir_of_named(self, name: str) -> object:
        """Return what a stored function, class or constant becomes in this build, or MISSING. A
        constant without an heir may become a copy of the former build's (constant_copies.py)."""
        succession = self._succession
        if succession is None or succession.constant_named(name) is MISSING:
            return self.shapes.names.heir_of(name, self.former_names)
        heir = succession.heir_of(name)
        if not isinstance(heir, Fate):
            return heir
        # The constant has no heir, and `heir` says why. One whose content has changed is accepted
        # only if an upcaster can still replace its copy, which `check_copies` later verifies.
        if heir is Fate.CHANGED and (self.former is None or not self.upcast_classes):
            raise refusal_of_changed([name], succession)
        if heir is Fate.GONE or self.former is None:
            return MISSING
        # Copy the former build's constant. The copy has objects of its own to convert, so it gets
        # its own Loading, whose findings are added to this one's.
        inner = Loading(self.shapes, self.actor, self.former, former_names=self.former_names)
        self.copies[name] = read_copy(name, succession, self.former, inner.reading_of)
        inner.compute_defaults()
        inner.finish({})
        self.gone |= inner.gone
        self.losses |= inner.losses
        return self.copies[name]

    def check_copies(self, find_held: Callable[[], Container[int]]) -> None:
        """Raise Unreadable if the upcasters have left a constant whose content has changed. `find_held`
        gives the `id` of each object in the actor."""
        if not self.copies:
            return
        succession = self._succession
        if succession is None:
            return
        changed = [name for name in self.copies if succession.heir_of(name) is Fate.CHANGED]
        if not changed:
            return
        held = find_held()
        still_held = [name for name in changed if id(self.copies[name]) in held]
        if still_held:
            raise refusal_of_changed(still_held, succession)

    def _new_function(self, name: str) -> object:
        """Return a new function with the code of the named one. A function that a handler has made
        has an identity, so each needs an object of its own."""
        found = self._named(name)
        if type(found) is not FunctionType:
            return found
        return FunctionType(found.__code__, found.__globals__)

    def _leaf_builder(self, cls: type, checksum: int) -> Callable[[Any], object]:
        """Return the function that rebuilds a leaf of this class from its stored parts."""
        leaf = leaf_of(cls)
        if leaf is None and not issubclass(cls, Gone):
            raise Unreadable(
                f"{cls.__name__} is stored as a value, and is another kind of class now"
            )
        if leaf is None:
            return lambda parts: cast(Any, cls)(parts=parts)
        if checksum not in (0, graph_format.checksum_of_base(cls)):
            raise Unreadable(
                f"{cls.__name__} has another base than its stored values: keep the class as it "
                "was, give the new one another name, and convert the values in an upcaster",
                has_remedy=True,
            )
        if not issubclass(cls, enum.Enum):
            return partial(leaf.build, cls)

        def member(parts: Any) -> object:
            try:
                return leaf.build(cls, parts)
            except LookupError as error:
                return self._stand_in(str(error))(name=parts[0])

        return member

    def _tuple_builder(
        self, cls: Any, stored: list[str], former: type | None
    ) -> Callable[[tuple[Any, ...]], object]:
        """Return the function that makes a tuple of this class from its stored items. For a
        NamedTuple, `stored` has the names of those items."""
        if issubclass(cls, Gone):
            return lambda items: cast(Any, cls)(enumerate(items))
        if not issubclass(cls, tuple):
            raise Unreadable(
                f"{cls.__name__} is stored as a tuple, and is another kind of class now"
            )
        names: list[str] = [*getattr(cls, "_fields", ())]
        stored = renamed(stored, cls, None, self._new_names(cls, former))
        if names == stored:
            return partial(tuple.__new__, cls)
        self.has_changed_tuples = True
        self.losses.update(Loss(cls, name, False) for name in stored if name not in names)
        defaults: dict[str, object] = getattr(cls, "_field_defaults", {})
        for name in names:
            if name not in stored and name not in defaults:
                raise Unreadable(
                    f"{cls.__name__}.{name} is not stored and has no default: give it one",
                    has_remedy=True,
                )

        def build(items: tuple[Any, ...]) -> object:
            values = defaults | dict(zip(stored, items, strict=True))
            return tuple.__new__(cls, map(values.get, names))

        return build

    def _object(self, layout: Layout, cls: type) -> Reading:
        """Return the reading for the objects of a layout, which become instances of `cls`.
        Raises Unreadable if the class has changed so much that it cannot take them."""
        kind, count = Kind(layout.kind), len(layout.attributes)
        if issubclass(cls, Gone):

            def set_attributes(stand_in: object, values: tuple[Any, ...]) -> None:
                vars(stand_in).update(zip(layout.attributes, values, strict=True))

            return kind, cls, count, None, set_attributes
        is_declared = cls in self.shapes.classes
        if is_declared:
            self.declared_classes.add(cls)
        if not is_declared and (leaf_of(cls) or issubclass(cls, tuple) or kinds.why_not_plain(cls)):
            raise Unreadable(
                f"{cls.__name__} is stored as its attributes, and is another kind of class now"
            )
        if layout.checksum != graph_format.checksum_of(cls):
            raise Unreadable(
                f"{cls.__name__} was stored by a release of its library that has other attributes: "
                "install that release again, and store the items in a list before you change it"
            )
        former = self._former_class(layout.name)
        if former and issubclass(former, dict) and not issubclass(cls, dict):
            raise Unreadable(
                f"{cls.__name__} is stored with the entries of a dict, and no longer derives from "
                "one: give the new class another name, and convert the objects in an upcaster",
                has_remedy=True,
            )
        new_names = self._new_names(cls, former)
        names = tuple(map(intern, renamed(layout.attributes, cls, former, new_names)))
        for stored, name in new_names.items():
            if stored in layout.attributes and names.count(name) > 1:
                raise Unreadable(f"a {cls.__name__} has both {stored} and {name}, its new name")
        adaptation = Adaptation(cls, former, names, layout.attributes, is_declared, new_names)
        if former and not is_declared:
            adaptation.unnamed = self._kept_though_unnamed(cls, former, new_names)
        return self._attribute_reading(kind, adaptation)

    def _kept_though_unnamed(
        self, cls: type, former: type, new_names: dict[str, str]
    ) -> frozenset[str]:
        """Return the attributes that objects keep, although only their former class names them."""
        names = self.shapes.names
        kept = names.renames.handed_back(cls, former, self._former_renames)
        # A rollback must be able to drop what the release has added, such as an object of a new class.
        if RUNNING_ENTRY.rules.unnamed_attributes_kept and not names.is_restored:
            kept |= unnamed_attributes(cls, former, new_names, names.renames)
        return kept

    @property
    def _former_renames(self) -> Renames:
        return self.former_names.renames if self.former_names else Renames()

    def _attribute_reading(self, kind: Kind, adaptation: Adaptation) -> Reading:
        """Return a reading by which C fills the objects itself, if they need at most simple
        defaults and the removal of attributes. Otherwise, the reading passes each object to the
        adaptation."""
        cls, names = adaptation.cls, adaptation.names
        # If C drops an attribute, its value is never seen here. So C may do that only if no
        # upcaster could want the value, and the former build's objects can still show what was lost
        # (`find_dropped_values`).
        has_originals = adaptation.former is not None and kind is Kind.OBJECT
        may_drop = has_originals and not self.upcast_classes and cls is not self.actor
        may_drop &= RUNNING_ENTRY.rules.attributes_dropped_early
        is_upcast = issubclass(cls, self.upcast_classes)
        defaults = None if is_upcast else adaptation.simple_defaults(may_drop=may_drop)
        if defaults is None:
            self.adaptations.append(adaptation)
            return kind, cls, len(names), None, adaptation.fill
        dropped = adaptation.homeless  # The stored attributes that the class no longer has.
        if dropped:
            self.shortened.append(adaptation)
        # C sets the attributes through a shape that is made for this layout alone. Its parts are
        # the stored attributes that stay, followed by the new ones.
        kept = (name for name in (*names, *defaults) if name not in dropped)
        shape, location = _native.Shape(), self.shapes.classes[self.actor]
        parts = tuple((location, name, adaptation.slots.get(name)) for name in kept)
        definitions.define(shape, definitions.Kind.OBJECT, cls, parts)
        if defaults:
            self.extended_classes.append(cls)
        makers = tuple(each.make for each in defaults.values())
        dropped_flags = bytes(name in dropped for name in names)
        return kind, cls, len(names), shape, None, makers, dropped_flags

    def _new_names(self, cls: type, former: type | None) -> dict[str, str]:
        """Return the attributes that declared renames affect. A build's own objects have none."""
        if self.former_names is None and Decoding.source is not DataOrigin.OTHER_BUILD:
            return {}
        names = self.shapes.names
        leaving = self._former_renames
        return names.renames.attribute_names(cls, former, leaving, is_older=names.is_restored)

    def _former_class(self, name: str) -> type | None:
        """Return the class that a stored name had in the build that wrote it, or None if that is
        not known."""
        if name == graph_format.ACTOR:
            return self.former_actor
        if self.former is None:
            return None
        return self.former.names.classes.get(name) or self.former.names.stored_under(name)

    def find_dropped_values(self, originals: Callable[[], list[Any]]) -> None:
        """Add the losses of the `shortened` layouts, given the former build's objects."""
        objects = originals() if self.shortened else []
        for adaptation in self.shortened:
            self.losses.update(adaptation.losses_in(objects))

    def compute_defaults(self) -> None:
        """Set the defaults that depend on other fields, once all objects are filled."""
        for adaptation in self.adaptations:
            adaptation.compute_defaults()

    def finish(self, stored: dict[int, Fields]) -> None:
        """Find the losses. `stored` has the attributes of the objects that upcasters have got."""
        for adaptation in self.adaptations:
            self.losses.update(adaptation.finish(stored))


def renamed(
    stored: Any, cls: type, former: type | None, declared: Mapping[str, str] = {}
) -> list[str]:
    """Return the names that stored attributes have in `cls`, given `Was` and the `declared` renames
    of an App. A rollback undoes a rename, which only the build that is leaving declares."""
    new_names: dict[str, str] = {
        old_name: name for name, old_names in former_names_of(cls).items() for old_name in old_names
    }
    fields = {*kinds.stored_fields(cls), *getattr(cls, "_fields", ())}
    if former:
        # A field that `cls` lacks returns to the first of its old names that `cls` has.
        for name, old_names in former_names_of(former).items():
            if name not in fields:
                new_names[name] = next((old for old in old_names if old in fields), name)
    new_names |= declared
    return [name if name in fields else new_names.get(name) or name for name in stored]


def _start_deque(items: deque[Any], attributes: tuple[Any, ...]) -> None:
    deque[Any].__init__(items, (), *attributes)


def _set_factory(mapping: defaultdict[Any, Any], attributes: tuple[Any, ...]) -> None:
    (mapping.default_factory,) = attributes
