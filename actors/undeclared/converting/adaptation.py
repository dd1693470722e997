"""Fits stored objects to a class whose attributes have changed, or for which an upcaster runs.

    class Order:  # Stored with the attributes `total` and `note`.
        total: int
        paid: bool = False

A new field, such as `paid`, gets its default. A stored attribute that the class no longer has,
such as `note`, is *homeless*. Unless it holds its default, dropping it is a *loss*, and the
checks of the release decide whether to accept that. Whatever else does not fit raises
`Unreadable`.

An object passes through up to four methods of its `Adaptation`. It gets its stored attributes
(`fill`), then the defaults that depend on them (`compute_defaults`), then the result of each
upcaster (`give`). Only `finish` judges what is missing or left over, since an upcaster may have
dealt with it.

An actor may have a million such objects. So all that follows from the names of their attributes
is worked out once, as a `Fit`.

A *layout* is a stored class together with the names of the stored attributes. A class *names* an
attribute if it declares the attribute, gives it a default, or assigns it in a method. A class is
*declared* if the App's schema describes it. `former` is the class that the stored objects had in
the build that wrote them. A *hook* is a method such as `__post_init__`, which may compute fields.
MISSING stands for an attribute that is not set.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false, reportUnknownLambdaType=false

import decimal
import enum
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cached_property
from typing import Any, NamedTuple

from attrs import Factory, define

from ... import _native
from ...fields.hooks import Hook, hook_of
from ...versions import Fields
from ..naming.names import MISSING
from ..naming.renames import Renames
from ..storable import kinds
from .field_defaults import FieldDefault, default_of

SCALARS = (type(None), bool, int, float, str, bytes, decimal.Decimal)
Names = tuple[str, ...]


class Unreadable(ValueError):
    """The error for a stored object that a build cannot load."""

    def __init__(self, text: str, *, has_remedy: bool = False, renaming: str = "") -> None:
        """Make the error. With `has_remedy`, the text continues after a colon with a change to the
        build's code."""
        super().__init__(text)
        self.problem = text.partition(": ")[0] if has_remedy else text
        self.renaming = renaming
        """The entry for `App(renamed=...)` that would help, if the cause is a rename."""


class Loss(NamedTuple):
    """An attribute whose stored value disappears."""

    cls: type
    name: str
    is_left_out: bool
    """Whether the class still has the attribute, but an upcaster did not return it."""


class Fit(NamedTuple):
    """What becomes of an object that is given attributes of certain names."""

    in_slots: list[str]
    """The given attributes that go into slots."""
    in_dict: list[str]
    """The given attributes that go into the object's `__dict__`."""
    homeless: list[str]
    """The given attributes that the class does not keep."""
    to_default: list[str]
    """The fields that are not given, and get their default."""
    lacking: list[str]
    """The attributes that are not given, although the class expects them."""


@define(eq=False, slots=False)
class Adaptation:
    """The objects of one layout that do not fit their class as they are, or that an upcaster gets."""

    cls: type
    former: type | None
    """The objects' class in the build that wrote them, if that is known."""
    names: Names
    """The stored attributes, under their new names."""
    stored_names: Names
    """The stored attributes, under the names that they were stored with."""
    is_declared: bool
    """Whether the App's schema describes the class. Its objects then have exactly its fields."""
    new_names: dict[str, str] = Factory(dict[str, str])
    """The attributes that `App(renamed=...)` gives another name, by their stored names."""
    unnamed: frozenset[str] = frozenset()
    """The attributes that the objects keep, although the class no longer names them
    (`unnamed_attributes` and `Renames.handed_back`)."""
    objects: dict[int, tuple[object, Fields]] = Factory(dict[int, tuple[object, Fields]])
    """Maps the `id` of each object to the object and its attributes."""
    slots: dict[str, type] = Factory(lambda self: kinds.slot_owners(self.cls), takes_self=True)
    known: frozenset[str] = Factory(
        lambda self: kinds.attributes_named_by(self.cls), takes_self=True
    )
    """The attributes that the class names (`kinds.attributes_named_by`)."""
    fields: list[str] = Factory(lambda self: kinds.stored_fields(self.cls), takes_self=True)
    new_properties: frozenset[str] = Factory(
        lambda self: _properties_of(self.cls) - _properties_of(self.former or self.cls),
        takes_self=True,
    )
    """The properties that the class has gained. Each would hide a stored attribute of its name."""
    _fits: dict[Names, Fit] = Factory(dict[Names, Fit])
    _former_defaults: dict[str, object] = Factory(dict[str, object])

    @cached_property
    def formerly_known(self) -> frozenset[str]:
        """The attributes that the former class names, under their new names."""
        names = kinds.attributes_named_by(self.former or self.cls)
        return frozenset(self.new_names.get(name, name) for name in names)

    def _former_name(self, name: str) -> str:
        return next((old for old, new in self.new_names.items() if new == name), name)

    @cached_property
    def _hook(self) -> Hook | None:
        return hook_of(self.cls) if self.is_declared else None

    @cached_property
    def _defaults(self) -> dict[str, FieldDefault]:
        return {name: default_of(self.cls, name) for name in self.fields}

    @cached_property
    def _new_fields(self) -> list[str]:
        return self._fit_of(self.names).to_default

    @cached_property
    def _computed(self) -> list[str]:
        """The new fields whose default is computed from the others."""
        return [name for name in self._new_fields if self._defaults[name].is_computed]

    @cached_property
    def _fixed(self) -> list[str]:
        """The new fields whose default does not depend on other fields."""
        return [name for name in self._new_fields if name not in self._computed]

    @property
    def homeless(self) -> list[str]:
        """The stored attributes that the class no longer has."""
        return self._fit_of(self.names).homeless

    def simple_defaults(self, *, may_drop: bool) -> dict[str, FieldDefault] | None:
        """Return the defaults of the new fields, of which there may be none. Returns None if the
        objects need more than those and, with `may_drop`, the removal of the homeless attributes."""
        fit, hook = self._fit_of(self.names), self._hook
        if fit.homeless and not may_drop:
            return None
        if hook and (hook.is_needed or fit.lacking):
            return None
        if not fit.lacking:
            return {}
        defaults = {name: self._defaults[name] for name in fit.to_default}
        are_simple = all(default.is_simple for default in defaults.values())
        return defaults if are_simple and defaults.keys() >= {*fit.lacking} else None

    def homeless_values(self) -> list[object]:
        """Return the values of the homeless attributes, which only an upcaster could still find."""
        objects = self.objects.values()
        return [attributes[name] for name in self.homeless for _, attributes in objects]

    def losses_in(self, originals: list[Any]) -> Iterator[Loss]:
        """Yield the homeless attributes in which one of the former build's objects holds a value."""
        former = self.former
        assert former is not None
        slots = kinds.slot_owners(former)
        for name in self.homeless:
            stored_name = self.stored_names[self.names.index(name)]
            objects = (each for each in originals if type(each) is former)
            if stored_name in slots:
                values = (_slot_value(each, stored_name) for each in objects)
            else:
                values = (_native.attributes_of(each).get(stored_name, MISSING) for each in objects)
            # Most objects with a default hold the very same one, so a repeated value is skipped.
            previous = MISSING
            for value in values:
                needs_look = value is not previous and value is not MISSING
                if needs_look and not self._is_default(name, value):
                    yield Loss(self.cls, name, is_left_out=False)
                    break
                previous = value

    def _fit_of(self, names: Names) -> Fit:
        if names not in self._fits:
            housed = [*filter(self._has_home, names)]
            self._fits[names] = Fit(
                in_slots=[name for name in housed if name in self.slots],
                in_dict=[name for name in housed if name not in self.slots],
                homeless=[name for name in names if name not in housed],
                to_default=[*self._to_default(names)],
                lacking=[*self._lacking(names)],
            )
        return self._fits[names]

    def _has_home(self, name: str) -> bool:
        """Tell whether the class keeps an attribute. One that neither build names was set from
        outside of its class, and is kept."""
        if self.is_declared:
            return name in self.fields
        is_removed = name in self.formerly_known and name not in self.known | self.unnamed
        if is_removed or name in self.new_properties:
            return False
        has_instance_dict = self.cls.__dictoffset__ != 0
        return name in self.slots or has_instance_dict

    def _to_default(self, names: Names) -> Iterator[str]:
        """Yield the fields that get their default, if an object is given only `names`."""
        for name in self.fields:
            # A field that the former class named too, but that these objects were stored without,
            # stays unset in an undeclared object.
            is_expected = self.is_declared or name in self.names or name not in self.formerly_known
            if is_expected and name not in names:
                yield name

    def _lacking(self, names: Names) -> Iterator[str]:
        """Yield the attributes that the class expects and that are not among `names`. An attribute
        that objects could already lack in the former build is not expected."""
        former = self.former or self.cls
        # The former build's objects could lack an attribute that their class named, unless a
        # default on that class stood in for it.
        optional = {
            name
            for name in self.formerly_known
            if former is self.cls or not kinds.has_class_default(former, self._former_name(name))
        }
        expected = self.fields if self.is_declared else sorted(self.known - optional)
        for name in expected:
            if name in names:
                continue
            # An attribute that is no field may stay unset if a default on the class stands in.
            if name in self.fields or not kinds.has_class_default(self.cls, name):
                yield name

    # Giving attributes

    def fill(self, instance: object, values: tuple[Any, ...]) -> None:
        """Give an object its stored attributes and its fixed defaults. C calls this while the
        objects that it holds may still be empty."""
        self._replace_attributes(instance, dict(zip(self.names, values, strict=True)))
        self._set_defaults(instance, self._fixed)
        # An object with its own `__hash__` may be hashed as a key before `compute_defaults` runs,
        # and that hash may read a computed field. So give those fields a provisional value.
        if self._computed and self.cls.__hash__ not in (None, object.__hash__):
            for name in self._computed:
                with suppress(Exception):  # The objects that it reads may still be empty.
                    self._set(instance, name, self._defaults[name].make(instance))

    def compute_defaults(self) -> None:
        """Set the defaults that depend on other fields. All objects of the graph must be filled by
        now."""
        if not self._computed:
            return
        for instance, _ in self.objects.values():
            self._set_defaults(instance, self._computed)

    def give(self, instance: object, attributes: Fields) -> None:
        """Replace an object's attributes with the given ones that its class keeps, and add
        defaults."""
        fit = self._replace_attributes(instance, attributes)
        self._set_defaults(instance, fit.to_default)

    def give_one(self, instance: object, name: str, value: object) -> None:
        """Do what `give` does, if only the value of one given attribute changes."""
        identity = id(instance)
        _, given_before = self.objects[identity]
        attributes = given_before | {name: value}
        self.objects[identity] = instance, attributes
        fit = self._fit_of(tuple(attributes))
        if name not in fit.homeless:
            self._set(instance, name, value)
        self._set_defaults(instance, fit.to_default)

    def _replace_attributes(self, instance: object, attributes: Fields) -> Fit:
        """Record the attributes in `objects`, and set those that the class keeps. Remove any that
        the object was given before and is not given now."""
        if entry := self.objects.get(id(instance)):
            _, given_before = entry
            for name in given_before.keys() - attributes.keys():
                self._set(instance, name, MISSING)
        self.objects[id(instance)] = instance, attributes
        fit = self._fit_of(tuple(attributes))
        for name in fit.in_slots:
            object.__setattr__(instance, name, attributes[name])
        if fit.in_dict:
            own = object.__getattribute__(instance, "__dict__")
            for name in fit.in_dict:
                own[name] = attributes[name]
        return fit

    def _set_defaults(self, instance: object, names: Iterable[str]) -> None:
        for name in names:
            self._set(instance, name, self._defaults[name].value_for(instance))

    def _set(self, instance: object, name: str, value: object) -> None:
        """Set an attribute without running a property or `__setattr__`. MISSING removes the
        attribute."""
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

    # Finishing

    def finish(self, stored: dict[int, Fields]) -> set[Loss]:
        """Complete all objects, and return the losses. `stored` has their attributes from before
        the upcasters, if any ran."""
        losses: set[Loss] = set()
        for identity, (instance, attributes) in self.objects.items():
            before = stored.get(identity, attributes)
            fit = self._fit_of(tuple(attributes))
            for name in fit.homeless:
                if name not in before:
                    raise Unreadable(
                        f"an upcaster writes {name!r}, which {self.cls.__name__} lacks"
                    )
                if not self._is_default(name, attributes[name]):
                    losses.add(Loss(self.cls, name, False))
            # These were stored, but the upcasters have not returned them.
            for name in before.keys() - attributes.keys():
                if not self._is_default(name, before[name]):
                    losses.add(Loss(self.cls, name, self._has_home(name)))
            self._complete(instance, attributes, fit)
        return losses

    def _is_default(self, name: str, value: Any) -> bool:
        """Tell whether a value is the former default of its attribute. Dropping it loses nothing,
        since a rollback brings it back."""
        if name not in self._former_defaults:
            former, former_name = self.former or self.cls, self._former_name(name)
            self._former_defaults[name] = _default_without_object(former, former_name)
        default = self._former_defaults[name]
        # A tracked container has `__shape__`, and its `__class__` gives the plain class.
        cls = value.__class__ if "__shape__" in vars(type(value)) else type(value)
        if cls in (list, dict, set, tuple):  # A container counts only if both are empty.
            return not value and type(default) is cls and not default
        if isinstance(value, enum.Enum):
            return isinstance(default, enum.Enum) and default.name == value.name
        return type(value) in SCALARS and type(default) is type(value) and default == value

    def _complete(self, instance: object, attributes: Fields, fit: Fit) -> None:
        """Run the object's hook if it needs that. Raises Unreadable if the object then still
        lacks an attribute that its class expects."""
        hook = self._hook
        # A hook that is not always needed still runs if a field that it computes was not given.
        if hook and (hook.is_needed or not hook.computed.keys() <= attributes.keys()):
            hook.run(instance, attributes.__contains__)
        for name in fit.lacking:
            if name not in self.fields or not hasattr(instance, name):
                owner = self.cls.__name__
                raise Unreadable(
                    f"{owner}.{name} is not stored and has no fixed default: give it one in the body of "
                    f"the class, or set it with @upcast(from_version=..., of={owner}) in the actor, "
                    "whose drops=[...] names any attribute that it replaces",
                    has_remedy=True,
                    renaming=f'"{owner}.its_old_name": "{name}"',
                )


def unnamed_attributes(
    cls: type, former: type, new_names: dict[str, str], declared: Renames
) -> frozenset[str]:
    """Return the attributes that only the methods of the former class assign, and that the new build
    neither names in its class nor discards. Their code may just be spelled differently:

        self.size = size              # The compiler lists `size` as an attribute.
        vars(self).update(size=size)  # It does not.

    So the objects keep them. Whether the new code still sets them takes a trial to find out, which is
    left to screening (releases/predicting/constructors.py)."""
    assigned = kinds.attributes_named_by(former) - kinds.attributes_declared_by(former)
    names = {new_names.get(name, name) for name in assigned} - kinds.attributes_named_by(cls)
    if not (names and cls.__dictoffset__):
        return frozenset()
    names -= _properties_of(cls)
    return frozenset(name for name in names if not declared.is_discarded(cls, name))


def _slot_value(instance: object, name: str) -> object:
    try:
        return object.__getattribute__(instance, name)
    except AttributeError:
        return MISSING


def _default_without_object(cls: type, name: str) -> object:
    """Return an attribute's default, as far as it can be made without an instance."""
    if name in kinds.stored_fields(cls):
        with suppress(Exception):  # A factory is the app's code.
            return default_of(cls, name).value_for(None)
    return kinds.class_default(cls, name)


def _properties_of(cls: type) -> frozenset[str]:
    names = {name for base in cls.__mro__ for name in vars(base)}
    return frozenset(name for name in names if isinstance(kinds.class_default(cls, name), property))
