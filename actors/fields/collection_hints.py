"""Makes the `Collection` (codec/containers.py) for a declared deque, defaultdict or Counter.

A deque's `maxlen` and a defaultdict's factory come from the field's default, or from the
corresponding part of that default. Without a default, a deque has the maximum length that its
annotation declares, and a defaultdict makes the empty value of its value type.
"""

import dataclasses
import inspect
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable
from datetime import timedelta
from decimal import Decimal
from types import GenericAlias, MethodType, NoneType
from typing import Annotated, Any, NamedTuple, cast, get_args, get_origin
from weakref import WeakValueDictionary

import attrs
import msgspec

from ..codec.containers import Collection, is_collection
from ..codec.records import is_record
from ..protocol.rules import Definitions
from ..table import Table

Sample = Callable[[], Any]
"""A function that returns a default value, or None. Making the value runs the app's code, so that
is done only on demand."""
WITH_EMPTY_VALUE = (
    bool,
    int,
    float,
    str,
    bytes,
    Decimal,
    timedelta,
    list,
    tuple,
    dict,
    set,
    frozenset,
    Table,
)
_makers = WeakValueDictionary[tuple[type, int | None, int], Callable[[], object]]()
"""The factory of each `EmptyCollection`, by its fields. The inner factory is represented by its
`id`, since it may have no hash."""


def default_of(cls: Any, name: str) -> Any:
    """Return the default of a field, or None if it has none that can be made outside of a
    command."""
    if attrs.has(cls):
        default = attrs.fields_dict(cls)[name].default
        factory = getattr(default, "factory", None)
    elif dataclasses.is_dataclass(cls):
        field = cls.__dataclass_fields__[name]
        default, factory = field.default, field.default_factory
    else:
        default, factory = getattr(cls, "_field_defaults", {}).get(name), None
    return _made_by(factory) if callable(factory) else default


def _made_by(factory: Callable[[], object]) -> Any:
    try:
        return factory()
    except NameError:  # The class is checked again when its module is complete.
        raise
    except Exception:  # noqa: BLE001 (the command that needs the value will report it)
        return None


def item_of(sample: Sample) -> Any:
    """Return a sample of the items in a default: what its factory makes, or else its first item."""
    value = sample()
    if factory := getattr(value, "default_factory", None):
        return _made_by(factory)
    if value.__class__ in (dict, list, deque):
        return next(iter(value.values() if value.__class__ is dict else value), None)
    return None


def collection_hint(
    cls: type, parts: tuple[Any, ...], notes: Iterable[Any], default: Any, is_state: bool
) -> type[Collection]:
    """Make the `Collection` for one annotation. `parts` are the rewritten arguments of the type,
    and `notes` are its `Annotated` metadata."""
    limits = {
        name: limit
        for note in notes
        for name in ("min_length", "max_length")
        if isinstance(note, msgspec.Meta) and (limit := getattr(note, name)) is not None
    }
    # These become the attributes of the new class. `plain` is the list or dict type as which the
    # collection is encoded.
    body: dict[str, Any] = {"cls": cls, "is_state": is_state}
    if cls is deque:
        declared = (getattr(note, "max_length", None) for note in notes)
        maxlen = next((most for most in declared if most is not None), None)
        if default.__class__ is deque:
            maxlen = default.maxlen
        body["maxlen"] = maxlen
        if maxlen is not None:
            limits.setdefault("max_length", maxlen)
        plain: Any = GenericAlias(list, parts or (Any,))
    else:
        key, value = (*parts, Any, Any)[:2]  # A missing type argument is `Any`.
        plain = GenericAlias(dict, (key, int if cls is Counter else value))
        if cls is defaultdict:
            factory = getattr(default, "default_factory", None) or _empty_value_maker(value)
            body["factory"] = factory and staticmethod(factory)
    body["plain"] = Annotated[plain, msgspec.Meta(**limits)] if limits else plain
    return _new_collection(body)


def _new_collection(body: dict[str, Any]) -> type[Collection]:
    return cast(Any, type(Collection))(body["cls"].__name__, (Collection,), body)


class EmptyCollection(NamedTuple):
    """The description of what the factory of a declared defaultdict of collections makes. That
    factory has no name, so a serialized graph stores this description instead."""

    cls: type
    maxlen: int | None
    factory: Any

    @classmethod
    def made_by(cls, factory: object) -> EmptyCollection | None:
        """Describe a factory that `Collection.build` provides, or return None for any other
        factory."""
        hint: Any = factory.__self__ if type(factory) is MethodType else None
        return cls(hint.cls, hint.maxlen, hint.factory) if is_collection(hint) else None

    def maker(self) -> Callable[[], object]:
        """Return the factory that this describes. Equal descriptions get the same object, so that
        `==` and `is` give the same answers after a restart."""
        key = self.cls, self.maxlen, id(self.factory)
        if known := _makers.get(key):
            return known
        factory = self.factory and staticmethod(self.factory)
        hint = _new_collection({"cls": self.cls, "maxlen": self.maxlen, "factory": factory})
        return _makers.setdefault(key, hint.build)


def _empty_value_maker(hint: Any) -> Callable[[], object] | None:
    """Return a factory for the empty value of a type, such as `int` for 0, or None if the type has
    no such value."""
    while get_origin(hint) is Annotated:
        hint = get_args(hint)[0]
    cls = get_origin(hint) or hint
    if is_collection(cls) and Definitions.rules.inner_factories_compared:
        return EmptyCollection(cls.cls, cls.maxlen, cls.factory).maker()
    if is_collection(cls):
        return cls.build
    if NoneType in get_args(hint) and cls not in WITH_EMPTY_VALUE:
        return NoneType  # The type is optional, and `NoneType()` gives None.
    if is_record(cls):
        parameters = inspect.signature(cls).parameters.values()
        return (
            cls
            if all(parameter.default is not parameter.empty for parameter in parameters)
            else None
        )
    return cls if cls in WITH_EMPTY_VALUE else None
