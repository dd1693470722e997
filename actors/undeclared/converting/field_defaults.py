"""Finds the value that a stored object gets for a field which a release adds.

    tags: list[str] = field(default_factory=list)  # Each stored object gets its own list.
    id: UUID = field(default_factory=uuid4)  # This needs an upcaster.

A default from the clock or from randomness would differ on each replica, and counts as none.
Dataclasses, attrs and pydantic each declare defaults in their own way, and `default_of` gives
all of them one form.
"""

import dataclasses
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, get_origin

import attrs
from attrs import define

from ...codec.records import is_model
from ...determinism.handler_calls import is_nondeterministic
from ..naming.names import MISSING, SCALARS
from ..storable.leaves import leaf_of

EMPTY_CONTAINERS = list, dict, set, deque


@define(eq=False)
class FieldDefault:
    """The default of one field of a record or a pydantic model."""

    make: Callable[..., object]
    """Makes the default, or returns attrs.NOTHING if the field has none."""
    is_computed: bool = False
    """Whether `make` takes the object, to read its other fields."""
    is_simple: bool = False
    """Whether `make` runs no code of the app, and its results share nothing mutable."""
    _is_drawn: bool | None = None
    """Whether `make` uses the clock or randomness; None until that has been tried."""

    def value_for(self, instance: object) -> object:
        """Return the default for this object, or MISSING if there is none."""
        make = partial(self.make, instance) if self.is_computed else self.make
        try:
            if self._is_drawn is None or self.is_computed:
                self._is_drawn = is_nondeterministic(make)
            value = attrs.NOTHING if self._is_drawn else make()
        except AttributeError:  # A factory reads what a later upcaster supplies.
            return MISSING
        return MISSING if value is attrs.NOTHING else value


def default_of(cls: Any, name: str) -> FieldDefault:
    """Return the default of the stored field `name` of a class."""
    if is_model(cls):
        return _of_model(cls.model_fields[name])
    if attrs.has(cls):
        default: Any = attrs.fields_dict(cls)[name].default
        if not hasattr(default, "takes_self"):  # It is no `attrs.Factory`.
            return _constant(default)
        if default.takes_self:
            return FieldDefault(default.factory, is_computed=True)
        return _of_factory(default.factory)
    field = cls.__dataclass_fields__[name]
    if field.default_factory is not dataclasses.MISSING:
        return _of_factory(field.default_factory)
    return _constant(attrs.NOTHING if field.default is dataclasses.MISSING else field.default)


def _of_model(field: Any) -> FieldDefault:
    if field.is_required():
        return _constant(attrs.NOTHING)
    if field.default_factory_takes_validated_data:
        return FieldDefault(partial(_computed_by, field.default_factory), is_computed=True)
    if field.default_factory is not None:
        return _of_factory(field.default_factory)
    default: object = field.default
    if type(default) in (list, dict, set) and not default:
        return _of_factory(type(default))
    return _constant(default) if _is_immutable(default) else FieldDefault(field.get_default)


def _computed_by(factory: Callable[[dict[str, Any]], object], model: object) -> object:
    return factory(vars(model))


def _constant(value: object) -> FieldDefault:
    is_simple = value is not attrs.NOTHING and _is_immutable(value)
    return FieldDefault(lambda: value, is_simple=is_simple)


def _of_factory(factory: Callable[[], object]) -> FieldDefault:
    return FieldDefault(factory, is_simple=(get_origin(factory) or factory) in EMPTY_CONTAINERS)


def _is_immutable(value: object) -> bool:
    cls = type(value)
    return cls in SCALARS or leaf_of(cls) is not None or (cls is tuple and not value)
