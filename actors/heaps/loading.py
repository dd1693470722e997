"""Gives the objects of a heap the classes of a build, which need not be the one that wrote it.

Most layouts fit their class, and C fills their objects. Any other gets an `Adaptation`, which keeps each
object's attributes as a dict. The upcasters then run (upcasting.py).
What is left without a home is a *loss*, on which a release's judge decides. Whatever else does not fit
raises `Unreadable`.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false, reportUnknownLambdaType=false

import decimal
import enum
from collections import defaultdict, deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from sys import intern
from types import FunctionType, MethodType
from typing import Any, NamedTuple, cast

import attrs
from attrs import Factory, define

from .. import _native
from ..codec.former_names import former_names_of
from ..determinism.handler_calls import is_nondeterministic
from ..fields.collection_hints import EmptyCollection
from ..fields.hooks import hook_of
from ..graphs import kinds
from ..graphs.kinds import Kind
from ..graphs.leaves import leaf_of
from ..graphs.names import CODE, MISSING, SENTINELS, Names
from ..graphs.stand_ins import FieldDefaults, Gone
from ..table import Table
from ..transaction import definitions
from ..transaction.open_shapes import bound
from ..transaction.shapes import Shapes
from ..versions import Fields
from . import heap_format
from .heap_format import Layout

Reading = tuple[int, type, int, _native.Shape | None, Callable[..., object] | None]
"""See `struct layout` in heap_reader.c."""
OWN_NAMES: dict[str, type] = {
    heap_format.TABLE: Table,
    heap_format.FIELD_DEFAULTS: FieldDefaults,
    **{name: cls for cls, name in heap_format.STAND_IN_NAMES.items()},
}
SCALARS = (type(None), bool, int, float, str, bytes, decimal.Decimal)


class Unreadable(ValueError):
    """A build cannot take a stored object. The text has the remedy."""


class Loss(NamedTuple):
    """An attribute whose stored value disappears."""

    cls: type
    name: str
    is_left_out: bool
    """Whether the class still has it, and an upcaster did not return it."""


@define(eq=False)
class Adaptation:
    """The objects of one layout that do not fit their class as they are, or that an upcaster gets."""

    cls: type
    former: type | None
    """Their class in the build that wrote them, if that is known."""
    names: tuple[str, ...]
    """The stored attributes, under their new names."""
    stored_names: tuple[str, ...]
    is_declared: bool
    objects: dict[int, tuple[object, Fields]] = Factory(dict[int, tuple[object, Fields]])
    """By `id`, each with its attributes."""
    slots: dict[str, type] = Factory(lambda self: kinds.slot_owners(self.cls), takes_self=True)
    known: frozenset[str] = Factory(
        lambda self: kinds.attributes_named_by(self.cls), takes_self=True
    )
    formerly_known: frozenset[str] = Factory(
        lambda self: kinds.attributes_named_by(self.former or self.cls), takes_self=True
    )
    fields: list[str] = Factory(lambda self: kinds.stored_fields(self.cls), takes_self=True)
    new_properties: frozenset[str] = Factory(
        lambda self: _properties_of(self.cls) - _properties_of(self.former or self.cls),
        takes_self=True,
    )
    """Each would hide a stored attribute of its name."""
    _are_drawn: dict[tuple[type, str], bool] = Factory(dict[tuple[type, str], bool])

    def is_needed(self) -> bool:
        """Whether anything is to be done without an upcaster."""
        hook = hook_of(self.cls) if self.is_declared else None
        is_complete = not any(self._lacking(self.names))
        return not (is_complete and all(map(self._has_home, self.names))) or bool(
            hook and hook.is_needed
        )

    def _has_home(self, name: str) -> bool:
        """An attribute that neither build names was set from outside of its class, and stays."""
        if self.is_declared:
            return name in self.fields
        is_gone = name in self.formerly_known and name not in self.known
        is_gone |= name in self.new_properties
        return not is_gone and (name in self.slots or self.cls.__dictoffset__ != 0)

    def _lacking(self, names: Any) -> Iterator[str]:
        """The attributes that the class expects. An object may have lacked one before, too."""
        former = self.former or self.cls
        optional = {
            name
            for name in self.formerly_known
            if former is self.cls or not kinds.has_class_default(former, name)
        }
        expected = self.fields if self.is_declared else sorted(self.known - optional)
        for name in expected:
            has_default = name not in self.fields and kinds.has_class_default(self.cls, name)
            if name not in names and not has_default:
                yield name

    def fill(self, instance: object, values: tuple[Any, ...]) -> None:
        """C calls it for each object."""
        self.give(instance, dict(zip(self.names, values, strict=True)))

    def give(self, instance: object, attributes: Fields) -> None:
        """Replace an object's attributes with those of these that have a home, and with defaults."""
        for name in self.objects.get(id(instance), (None, ()))[1]:
            if name not in attributes:
                self._set(instance, name, MISSING)
        self.objects[id(instance)] = instance, attributes
        for name, value in attributes.items():
            if self._has_home(name):
                self._set(instance, name, value)
        for name in self.fields:
            is_expected = self.is_declared or name in self.names or name not in self.formerly_known
            if is_expected and name not in attributes:
                default = self._default(self.cls, name, instance)
                if default is not attrs.NOTHING:
                    self._set(instance, name, default)

    def _default(self, cls: type, name: str, instance: object) -> object:
        """One from the clock or from randomness would differ on each replica, and counts as none."""
        make = partial(kinds.field_default, cls, name, instance)
        if (cls, name) not in self._are_drawn:
            self._are_drawn[cls, name] = is_nondeterministic(make)
        try:
            return attrs.NOTHING if self._are_drawn[cls, name] else make()
        except AttributeError:  # A factory reads what a later upcaster supplies.
            return attrs.NOTHING

    def _set(self, instance: object, name: str, value: object) -> None:
        """No property and no `__setattr__` runs. MISSING removes the attribute."""
        if name in self.slots:
            if value is not MISSING:
                object.__setattr__(instance, name, value)
            else:
                with suppress(AttributeError):
                    object.__delattr__(instance, name)
        elif value is not MISSING:
            object.__getattribute__(instance, "__dict__")[name] = value
        elif self.cls.__dictoffset__:
            object.__getattribute__(instance, "__dict__").pop(name, None)

    def finish(self, stored: dict[int, Fields]) -> Iterator[Loss]:
        """Yield the losses. `stored` has the attributes from before the upcasters, if any ran."""
        for identity, (instance, attributes) in self.objects.items():
            before = stored.get(identity, attributes)
            for name, value in (before | attributes).items():
                is_left_out = name not in attributes and self._has_home(name)
                if name not in before and not self._has_home(name):
                    raise Unreadable(
                        f"an upcaster writes {name!r}, which {self.cls.__name__} lacks"
                    )
                if (is_left_out or not self._has_home(name)) and not self._is_default(name, value):
                    yield Loss(self.cls, name, is_left_out)
            self._complete(instance, attributes)

    def _is_default(self, name: str, value: Any) -> bool:
        """Such a value comes back if the release is rolled back."""
        cls = self.former or self.cls
        default = kinds.class_default(cls, name)
        if name in kinds.stored_fields(cls):
            with suppress(Exception):  # A factory is the app's code.
                default = self._default(cls, name, None)
        if type(value) in (list, dict, set, tuple):
            return not value and type(default) is type(value) and not default
        if isinstance(value, enum.Enum):
            return isinstance(default, enum.Enum) and default.name == value.name
        return type(value) in SCALARS and type(default) is type(value) and default == value

    def _complete(self, instance: object, attributes: Fields) -> None:
        hook = hook_of(self.cls) if self.is_declared else None
        if hook and (hook.is_needed or not hook.computed.keys() <= attributes.keys()):
            hook.run(instance, attributes.__contains__)
        for name in self._lacking(attributes):
            if name not in self.fields or not hasattr(instance, name):
                owner = self.cls.__name__
                raise Unreadable(
                    f"{owner}.{name} is not stored and has no fixed default: give it one in the body of "
                    f"the class, or set it with @upcast(from_version=..., of={owner}) in the actor, "
                    "whose drops=[...] names any attribute that it replaces"
                )


@define(eq=False)
class Loading:
    """One reading of a heap."""

    shapes: Shapes
    actor: type
    former: Shapes | None = None
    """Those of the build that wrote it, if that is another one and is known."""
    former_actor: type | None = None
    upcast_classes: tuple[type, ...] = ()
    former_names: Names | None = None
    """Those of the build that wrote the heap, if it is known."""
    adaptations: list[Adaptation] = Factory(list[Adaptation])
    gone: dict[str, None] = Factory(dict[str, None])
    """What the build lacks, in order. That is no fault if nothing holds it in the end."""
    losses: set[Loss] = Factory(set[Loss])
    replaced: Fields = Factory(dict[str, Any])
    decoded: Fields = Factory(dict[str, Any])
    """See `PlainFields` for these two."""
    before_upcasters: bytes = b""
    """The heap as this build would write it then; empty if it cannot."""
    was_upcast_changing: bool = False
    """Whether an upcaster has changed anything."""
    is_reusable: bool = True
    """Whether its readings suit any heap with the same layouts."""
    declared_classes: set[type] = Factory(set[type])
    """Those that it has met, the actor's included."""
    was_early: bool = False
    """Whether the actor comes from an early copy (early_copy.py)."""

    def reading_of(self, layout: Layout) -> Reading:
        """How C is to read the values of a layout."""
        kind = Kind(layout.kind)
        if layout.name == heap_format.NAMED:
            return kind, object, 0, None, self._named
        if kind is Kind.FUNCTION:
            return kind, FunctionType, 0, None, self._new_function
        name, *tuple_fields = layout.name.split(" ") if kind is Kind.TUPLE else [layout.name]
        cls = self.actor if name == heap_format.ACTOR else OWN_NAMES.get(name) or self._heir(name)
        if kind is Kind.LEAF:
            return kind, cls, 0, None, self._leaf_builder(cls, layout.checksum)
        if kind is Kind.TUPLE:
            return (
                kind,
                cls,
                0,
                None,
                None if cls is tuple else self._tuple_builder(cls, tuple_fields),
            )
        if kind in (Kind.OBJECT, Kind.VALUE):
            return self._object(layout, cls)
        shape = self.shapes.open[set] if kind is Kind.ORDERED_SET else None
        setter = {deque: _start_deque, defaultdict: _set_factory}.get(cls)
        return kind, cls, len(layout.attributes), shape, setter

    def _heir(self, name: str) -> Any:
        found = self.shapes.names.heir_of(name, self.former_names)
        return found if isinstance(found, type) else self._stand_in(name)

    def _stand_in(self, name: str) -> type:
        self.is_reusable = False
        short = name.partition(":")[2] or name
        self.gone[short] = None
        return type(short, (Gone, dict), {"__hash__": object.__hash__, "__eq__": object.__eq__})

    def _named(self, parts: Any) -> object:
        if type(parts) is str:
            found = self.shapes.names.heir_of(parts, self.former_names)
            is_constant = type(found) in SENTINELS or id(found) in self.shapes.names.constants
            return (
                found
                if found is not MISSING and (is_constant or isinstance(found, CODE))
                else self._stand_in(parts)()
            )
        if len(parts) == len(EmptyCollection._fields):
            return EmptyCollection(*parts).maker()
        owner, name = parts
        method = bound(owner, name)
        if method is None or (isinstance(owner, Gone) and type(method) is not MethodType):
            return self._stand_in(f"{type(owner).__qualname__}.{name}")()
        return method

    def _new_function(self, name: str) -> object:
        found = self._named(name)
        if type(found) is not FunctionType:
            return found
        return FunctionType(found.__code__, found.__globals__)

    def _leaf_builder(self, cls: type, checksum: int) -> Callable[[Any], object]:
        leaf = leaf_of(cls)
        if leaf is None and not issubclass(cls, Gone):
            raise Unreadable(
                f"{cls.__name__} is stored as a value, and is another kind of class now"
            )
        if leaf is None:
            return lambda parts: cast(Any, cls)(parts=parts)
        if checksum not in (0, heap_format.checksum_of_base(cls)):
            raise Unreadable(
                f"{cls.__name__} has another base than its stored values: keep the class as it "
                "was, give the new one another name, and convert the values in an upcaster"
            )
        if not issubclass(cls, enum.Enum):
            return partial(leaf.build, cls)

        def member(parts: Any) -> object:
            try:
                return leaf.build(cls, parts)
            except LookupError as error:
                return self._stand_in(str(error))(name=parts[0])

        return member

    def _tuple_builder(self, cls: Any, stored: list[str]) -> Callable[[tuple[Any, ...]], object]:
        if issubclass(cls, Gone):
            return lambda items: cast(Any, cls)(enumerate(items))
        if not issubclass(cls, tuple):
            raise Unreadable(
                f"{cls.__name__} is stored as a tuple, and is another kind of class now"
            )
        names: list[str] = [*getattr(cls, "_fields", ())]
        stored = renamed(stored, cls, None)
        if names == stored:
            return partial(tuple.__new__, cls)
        self.is_reusable = False
        self.losses.update(Loss(cls, name, False) for name in stored if name not in names)
        defaults: dict[str, object] = getattr(cls, "_field_defaults", {})
        for name in (name for name in names if name not in stored and name not in defaults):
            raise Unreadable(f"{cls.__name__}.{name} is not stored and has no default: give it one")
        return lambda items: tuple.__new__(
            cls, map((defaults | dict(zip(stored, items, strict=True))).get, names)
        )

    def _object(self, layout: Layout, cls: type) -> Reading:
        kind, count = Kind(layout.kind), len(layout.attributes)
        if issubclass(cls, Gone):
            names = layout.attributes
            return (
                kind,
                cls,
                count,
                None,
                lambda one, values: vars(one).update(zip(names, values, strict=True)),
            )
        is_declared = cls in self.shapes.classes
        if is_declared:
            self.declared_classes.add(cls)
        if not is_declared and (leaf_of(cls) or issubclass(cls, tuple) or kinds.why_not_plain(cls)):
            raise Unreadable(
                f"{cls.__name__} is stored as its attributes, and is another kind of class now"
            )
        if layout.checksum != heap_format.checksum_of(cls):
            raise Unreadable(
                f"{cls.__name__} was stored by a release of its library that has other attributes: "
                "install that release again, and store the items in a list before you change it"
            )
        former = self._former_class(layout.name)
        if former and issubclass(former, dict) and not issubclass(cls, dict):
            raise Unreadable(
                f"{cls.__name__} is stored with the entries of a dict, and no longer derives from "
                "one: give the new class another name, and convert the objects in an upcaster"
            )
        names = tuple(map(intern, renamed(layout.attributes, cls, former)))
        adaptation = Adaptation(cls, former, names, layout.attributes, is_declared)
        if issubclass(cls, self.upcast_classes) or adaptation.is_needed():
            self.is_reusable = False
            self.adaptations.append(adaptation)
            return kind, cls, count, None, adaptation.fill
        shape = _native.Shape()
        parts = tuple(
            (self.shapes.classes[self.actor], name, adaptation.slots.get(name)) for name in names
        )
        definitions.define(shape, definitions.Kind.OBJECT, cls, parts)
        return kind, cls, count, shape, None

    def _former_class(self, name: str) -> type | None:
        if name == heap_format.ACTOR or self.former is None:
            return self.former_actor if name == heap_format.ACTOR else None
        return self.former.names.classes.get(name) or self.former.names.stored_under(name)

    def finish(self, stored: dict[int, Fields]) -> None:
        """Find the losses. `stored` has the attributes of the objects that upcasters have got."""
        for adaptation in self.adaptations:
            self.losses.update(adaptation.finish(stored))


def renamed(stored: Any, cls: type, former: type | None) -> list[str]:
    """A rollback undoes a rename, which only the build that is leaving declares."""
    new_names: dict[str, str] = {
        was: name for name, names in former_names_of(cls).items() for was in names
    }
    fields = {*kinds.stored_fields(cls), *getattr(cls, "_fields", ())}
    for name, names in former_names_of(former).items() if former else ():
        if name not in fields:
            new_names[name] = next((was for was in names if was in fields), name)
    return [name if name in fields else new_names.get(name) or name for name in stored]


def _properties_of(cls: type) -> frozenset[str]:
    names = {name for base in cls.__mro__ for name in vars(base)}
    return frozenset(name for name in names if isinstance(kinds.class_default(cls, name), property))


def _start_deque(items: deque[Any], attributes: tuple[Any, ...]) -> None:
    deque[Any].__init__(items, (), *attributes)


def _set_factory(mapping: defaultdict[Any, Any], attributes: tuple[Any, ...]) -> None:
    (mapping.default_factory,) = attributes
