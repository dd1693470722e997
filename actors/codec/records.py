"""Treats attrs classes and dataclasses alike. Both are *records*: objects made of named fields.

The predicates that look for names such as `__holds_models__` read notes that the checks in
actors/fields/ leave on a class.
"""

import dataclasses
import sys
from collections.abc import Hashable
from inspect import getattr_static
from typing import Any, cast

import attrs

from ..protocol.rules import Definitions

HOOKS = ("__attrs_post_init__", "__post_init__")
"""What msgspec calls when it has decoded a record."""
CLASSES_MAX = 1 << 18
"""Results are cached by class: every machine needs them, and a simulation makes thousands. Each machine
asks for all classes in turn, so a cache that is too small never hits. This one holds two builds that use
every id."""
GIVEN = "__given__"
"""The hidden field in which a model's `model_fields_set` travels (fields/models.py)."""
_ABSENT = object()


def is_record(cls: type) -> bool:
    """Return whether this is an attrs class or a dataclass."""
    return hasattr(cls, "__dataclass_fields__") or attrs.has(cls)


def field_names(cls: type) -> list[str]:
    """Return the fields of a record class, in the order of their declaration."""
    fields = attrs.fields(cls) if attrs.has(cls) else dataclasses.fields(cast(Any, cls))
    return [field.name for field in fields if field.name != GIVEN]


def written_names(cls: Any) -> list[str]:
    """Return the names of the fields that are encoded for a record. For a model, they include
    GIVEN."""
    return [*cls.__dataclass_fields__] if hasattr(cls, GIVEN) else field_names(cls)


def holds_undeclared(root: type) -> bool:
    """Return whether a class that was checked as state, such as an actor, has an undeclared type at
    any depth."""
    return "__holds_undeclared__" in vars(root)


def is_model(cls: object) -> bool:
    """Return whether this is a subclass of pydantic's BaseModel."""
    base = getattr(sys.modules.get("pydantic.main"), "BaseModel", None)
    return base is not None and isinstance(cls, type) and issubclass(cls, base)


def is_pydantic(cls: object) -> bool:
    """Return whether this is a pydantic dataclass, or a model."""
    return hasattr(cls, "__pydantic_validator__")


def computed_fields(cls: Any) -> dict[str, Any]:
    """Return pydantic's description of each `computed_field` of a class, by name."""
    if not is_pydantic(cls):
        return {}
    decorators = cls.__pydantic_decorators__.computed_fields
    return {name: each.info for name, each in decorators.items()}


def generic_origin(cls: type) -> type | None:
    """Return the model `Page` for its subclass `Page[Item]`, or None for any other class."""
    return vars(cls).get("__pydantic_generic_metadata__", {}).get("origin")


def holds_models(message: type) -> bool:
    """Return whether a message class declares a model, at any depth (fields/field_rules.py)."""
    return "__holds_models__" in vars(message)


def holds_any(message: type) -> bool:
    """Return whether a message class declares `Any`, at any depth."""
    return "__lowered__" in vars(message)


def copy_as(cls: Any, original: object, fields: dict[str, Any]) -> Any:
    """Make a record of the class `cls` with these fields, to replace `original`. No code of the app
    runs."""
    record: Any = object.__new__(cls)
    for name, item in fields.items():
        object.__setattr__(record, name, item)
    if hasattr(cls, GIVEN):
        object.__setattr__(record, GIVEN, getattr(original, GIVEN, None))
        cls.__post_init__(record)  # For a model, this hook is leftfold's own (fields/models.py).
    return record


def slots_of(cls: type) -> list[str]:
    """Return the names of the slots of a class and of its bases."""
    return [name for base in cls.__mro__ for name in vars(base).get("__slots__", ())]


def is_open(cls: type) -> bool:
    """Return whether msgspec may write more than this class's fields. Such a class is *open*.
    msgspec writes every public attribute of an attrs instance, such as one that a hook has set, or
    a cached property."""
    return attrs.has(cls) and (cls.__dictoffset__ != 0 or has_other_slots(cls))


def has_other_slots(cls: type) -> bool:
    """Return whether a record class has a public slot that is not a field."""
    others = {*slots_of(cls)} - {*field_names(cls)}
    return any(not name.startswith("_") for name in others)


def may_hold_open_records(message: type) -> bool:
    """Return whether a message class may be, or hold, a class for which `is_open` is true
    (fields/annotations.py)."""
    return "__may_be_open__" in vars(message)


@attrs.frozen
class _InstanceDefault:
    """Stands in for a default on the class, and stores it in an instance that lacks the field."""

    name: str
    value: object

    def __get__(self, instance: object, _owner: type) -> object:
        if instance is not None:
            vars(instance)[self.name] = self.value
        return self.value


def is_pydantic_field(value: object) -> bool:
    """Return whether this is the result of pydantic's `Field()`."""
    return type(value).__name__ == "FieldInfo"


def default_in(cls: type, field: dataclasses.Field[Any]) -> Any:
    """Return the default that a decoder gives a dataclass's field; it may be
    `dataclasses.MISSING`."""
    return vars(cls).get("__pydantic_defaults__", {}).get(field.name, field.default)


def store_defaults_in_instances(cls: type) -> None:
    """Make decoded instances of a dataclass without slots hold all of their fields.

    Such a class keeps its defaults as class attributes. msgspec finds an omitted field there and
    does not set it, whereas the undo log looks only at the instance.
    """
    if attrs.has(cls):
        return
    for field in dataclasses.fields(cast(Any, cls)):
        if _has_pydantic_default(cls, field):
            known = vars(cls).get("__pydantic_defaults__", {})
            cast(Any, cls).__pydantic_defaults__ = known | {field.name: getattr(cls, field.name)}
        on_class = getattr_static(cls, field.name, _ABSENT)
        default = default_in(cls, field)
        if on_class is default:
            setattr(cls, field.name, _InstanceDefault(field.name, default))


def _has_pydantic_default(cls: type, field: dataclasses.Field[Any]) -> bool:
    """Return whether a field has a `Field(default=...)` whose value pydantic has put on the class.
    A mutable value does not count, since a decoder would share it among all instances."""
    given: Any = field.default
    if not Definitions.rules.field_defaults_read or not is_pydantic_field(given):
        return False
    is_immutable = isinstance(given.default, Hashable)
    return is_immutable and getattr(cls, field.name, _ABSENT) is given.default


@attrs.frozen
class _EncodedFields:
    """A descriptor that makes an attrs class look like a dataclass to msgspec's encoders only. They
    look for `__dataclass_fields__` on an instance. All other code looks on the class, where the
    descriptor raises AttributeError."""

    fields: object

    def __get__(self, instance: object, _owner: type) -> object:
        if instance is None:
            raise AttributeError("__dataclass_fields__")
        return self.fields


def encode_private_fields(cls: Any) -> None:
    """Make msgspec encode the fields of an attrs class that have a leading underscore. msgspec
    leaves such fields out for attrs but not for a dataclass, so the class gets the field list of an
    equivalent dataclass."""
    names = field_names(cls)
    if attrs.has(cls) and any(name.startswith("_") for name in names):
        twin: Any = dataclasses.make_dataclass("Twin", names, init=False, repr=False, eq=False)
        cast(Any, cls).__dataclass_fields__ = _EncodedFields(twin.__dataclass_fields__)


def is_frozen(cls: type) -> bool:
    """Return whether a record class refuses assignments to its fields."""
    if attrs.has(cls):
        decorated = next(each for each in cls.__mro__ if "__attrs_attrs__" in vars(each))
        return attrs.inspect(decorated).is_frozen
    return cast(Any, cls).__dataclass_params__.frozen
