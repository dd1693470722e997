"""What an `Actor` class takes from bases that are not actors: mixins and abstract base classes.

A mixin is an ordinary class. Its annotated attributes become fields of each actor class that derives
from it, in that class's own slots, so any number of mixins can be combined. A class with `__slots__`
adds only methods and constants. Fields and methods of `Actor` bases are inherited as attrs and Python
inherit them.
"""

from abc import ABCMeta
from typing import Any

import attrs

from .. import _native
from ..app_modules.class_scope import own_annotations
from ..codec.records import field_names, is_record
from ..errors import DefinitionError
from ..fields.field_rules import check_body


def is_mixin(base: type) -> bool:
    """Return whether this base of an actor class is a mixin: an ordinary class, without
    `__slots__`."""
    is_actor = _native.ActorBase in base.__mro__
    has_instance_dict = base.__dictoffset__ != 0
    return not is_actor and has_instance_dict and "__slots__" not in vars(base)


def check_bases(name: str, bases: tuple[type, ...]) -> None:
    """Refuse bases that Python cannot combine, or whose attributes would not be kept."""
    for base in (each for direct in bases for each in direct.__mro__):
        if is_mixin(base) and is_record(base):
            raise DefinitionError(
                f"{name}: its base {base.__qualname__} is a dataclass or an attrs class; remove that "
                "decorator, since a mixin's annotated attributes are fields without it"
            )
        if is_mixin(base) and "__init__" in vars(base):
            raise DefinitionError(
                f"{name}: the __init__ of its base {base.__qualname__} would never run; declare the "
                "attributes as fields, as in `gold: int = 0`"
            )
        if is_mixin(base):
            check_body(base, "actor")
        elif "__dict__" in vars(base) and _native.ActorBase not in base.__mro__:
            raise DefinitionError(
                f"{name}: its base {base.__qualname__} lets it have attributes that are not kept; "
                "remove `__dict__` from that class's `__slots__`"
            )
    # Python cannot combine two unrelated bases that both have slots.
    holders = [holder for holder in map(_nearest_with_slots, bases) if holder]
    for first, second in ((a, b) for a in holders for b in holders):
        if first not in second.__mro__ and second not in first.__mro__:
            raise DefinitionError(
                f"{name}: both {first.__qualname__} and {second.__qualname__} derive from Actor and "
                f"have fields; make one of them a mixin, `class {first.__name__}:`, without Actor"
            )


def _nearest_with_slots(cls: type) -> type | None:
    """Return the nearest actor class among `cls` and its bases that has slots of its own."""
    actors = (base for base in cls.__mro__ if _native.ActorBase in base.__mro__)
    return next((base for base in actors if vars(base).get("__slots__")), None)


def with_mixin_fields(cls: type, fields: list[Any], reserved: tuple[str, ...]) -> list[Any]:
    """Return the fields that the class's mixins declare, followed by the fields that attrs found.
    Where several classes declare a field, Python's order of lookup decides."""
    known = {field.name for field in fields}
    added: dict[str, Any] = {}
    for mixin in filter(is_mixin, reversed(cls.__mro__)):
        if any(mixin in base.__mro__ and attrs.has(base) for base in cls.__bases__):
            continue  # An actor base already has this mixin's fields.
        for field in _fields_of(mixin):
            name = field.name
            owner = next((base for base in cls.__mro__ if name in vars(base)), None)
            # A mixin may annotate `key`, or a field of the actor, only for type checkers.
            is_hint = field.default is attrs.NOTHING and (name in reserved or name in known)
            is_overridden = owner is not None and owner is not mixin
            if not (is_hint or is_overridden or name in own_annotations(cls)):
                added[name] = field
    return [*added.values(), *(field for field in fields if field.name not in added)]


def _fields_of(mixin: type) -> list[Any]:
    """Return a mixin's fields. attrs reads a copy of the mixin, since it would change the class."""
    annotations = own_annotations(mixin)
    body = {name: vars(mixin)[name] for name in annotations if name in vars(mixin)}
    copy = type(mixin.__name__, (), {**body, "__annotations__": annotations})
    found: list[Any] = []

    def collect(_: type, fields: list[Any]) -> list[Any]:
        found.extend(fields)
        return []

    attrs.define(slots=False, auto_attribs=True, field_transformer=collect)(copy)
    return found


def keep_state_in_slots(cls: Any) -> None:
    """Keep all state of a class with mixins in its slots.

    A mixin gives instances a `__dict__`, which neither a rollback nor a snapshot covers, so the
    class must refuse attributes that are not fields. And a mixin's default for a field of an actor
    base would hide that field's slot, so the slot is put back.
    """
    if not cls.__dictoffset__:
        return
    for name in field_names(cls):
        owners: list[type] = [base for base in cls.__mro__ if name in vars(base)]
        if is_mixin(owners[0]):
            setattr(cls, name, next(vars(base)[name] for base in owners if not is_mixin(base)))
    inherited = cls.__setattr__
    if hasattr(inherited, "__refuses__"):  # A base has this `set_attribute` already.
        return

    def set_attribute(self: Any, name: str, value: object) -> None:
        # Only a slot or a property takes the value. Anything else would go into the `__dict__`.
        if not hasattr(getattr(self.__class__, name, None), "__set__"):
            raise AttributeError(f"{self.__class__.__qualname__}.{name} is not a field: declare it")
        inherited(self, name, value)

    set_attribute.__refuses__ = True  # pyright: ignore[reportFunctionMemberAccess]
    cls.__setattr__ = set_attribute


def enforces_abstract_methods(cls: type) -> bool:
    """Return whether `@abstractmethod` takes effect in this class. As in plain Python, it does only
    if the class derives from an ABC."""
    others = (base for base in cls.__mro__ if _native.ActorBase not in base.__mro__)
    return any(isinstance(base, ABCMeta) for base in others)
