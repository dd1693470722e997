"""Fits stored objects to a class whose attributes have changed, or for which an upcaster runs.

A new field gets its default. What is left without a home is a *loss*, on which a release's judge decides.
Whatever else does not fit raises `Unreadable`.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false, reportUnknownLambdaType=false

import decimal
import enum
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

import attrs
from attrs import Factory, define

from ..determinism.handler_calls import is_nondeterministic
from ..fields.hooks import hook_of
from ..graphs import kinds
from ..graphs.names import MISSING
from ..versions import Fields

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
    computed: list[str] = Factory(
        lambda self: [name for name in self.fields if kinds.has_computed_default(self.cls, name)],
        takes_self=True,
    )
    """The fields whose default is computed from the others."""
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
        """C calls it for each object, while those that it holds may still be empty."""
        attributes = dict(zip(self.names, values, strict=True))
        self._replace_attributes(instance, attributes)
        may_be_key = self.cls.__hash__ not in (None, object.__hash__)
        for name in self._to_default(attributes):
            if name not in self.computed:
                self._set(instance, name, self._default(self.cls, name, instance))
            elif may_be_key:
                with suppress(Exception):  # It is only for the hash, until `compute_defaults`.
                    self._set(instance, name, kinds.field_default(self.cls, name, instance))

    def compute_defaults(self) -> None:
        """Call it once all objects of the heap are filled."""
        for instance, attributes in self.objects.values() if self.computed else ():
            for name in self._to_default(attributes):
                if name in self.computed:
                    self._set(instance, name, self._default(self.cls, name, instance))

    def give(self, instance: object, attributes: Fields) -> None:
        """Replace an object's attributes with those of these that have a home, and with defaults."""
        self._replace_attributes(instance, attributes)
        for name in self._to_default(attributes):
            self._set(instance, name, self._default(self.cls, name, instance))

    def _replace_attributes(self, instance: object, attributes: Fields) -> None:
        for name in self.objects.get(id(instance), (None, ()))[1]:
            if name not in attributes:
                self._set(instance, name, MISSING)
        self.objects[id(instance)] = instance, attributes
        for name, value in attributes.items():
            if self._has_home(name):
                self._set(instance, name, value)

    def _to_default(self, attributes: Fields) -> Iterator[str]:
        """The fields that get their default."""
        for name in self.fields:
            is_expected = self.is_declared or name in self.names or name not in self.formerly_known
            if is_expected and name not in attributes:
                yield name

    def _default(self, cls: type, name: str, instance: object) -> object:
        """MISSING if there is none. One from the clock or from randomness would differ on each replica,
        and counts as none."""
        make = partial(kinds.field_default, cls, name, instance)
        try:
            if (cls, name) not in self._are_drawn or name in self.computed:
                self._are_drawn[cls, name] = is_nondeterministic(make)
            default = attrs.NOTHING if self._are_drawn[cls, name] else make()
        except AttributeError:  # A factory reads what a later upcaster supplies.
            return MISSING
        return MISSING if default is attrs.NOTHING else default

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


def _properties_of(cls: type) -> frozenset[str]:
    names = {name for base in cls.__mro__ for name in vars(base)}
    return frozenset(name for name in names if isinstance(kinds.class_default(cls, name), property))
