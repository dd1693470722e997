"""Finds the features of pydantic that a class declares, and that would have no effect in leftfold.

leftfold encodes all fields itself, so a serializer that masks a value, or an option that excludes one,
hides nothing. Validators run only in the constructor of a pydantic dataclass or a model.

declarations.py calls `ignored_features`, `exposed_secrets` and `stray_decorators`, and refuses what
they yield. An `info` is msgspec's description of a type. `all_members` walks every type within one,
at any depth. Each *member* that it yields has its own `info`, and the `constraints` from its
`Annotated`, which list in `ignored` the names of those that leftfold cannot apply.
"""

from collections.abc import Iterator
from enum import Enum, auto
from typing import Any, cast

from msgspec import inspect

from ...codec.json_input import alternatives
from ...codec.model_texts import SecretType
from ...codec.records import is_model, is_pydantic, is_pydantic_field
from ...fields.constraints import all_members
from ...fields.constructors import class_of, field_hints, pydantic_config

SERIALIZER_REMEDY = (
    "Every field is sent as it is, so remove it, and let the handler mask or convert the value"
)
SERIALIZERS = ("field_serializers", "model_serializers")
MODEL_OPTIONS = ("exclude", "exclude_if")
OUTPUT_OPTIONS = (*MODEL_OPTIONS, "serialization_alias")
OUTPUT_REMEDY = "Every field is sent as it is, so reply with a class that has only what may be seen"
NONE_REMEDY = "Add `| None` to its type"
SECRET_REMEDY = "Send them a class without that field"
DECORATOR_REMEDY = "Check or convert the value in the handler, since every field is sent as it is"
CONSTRAINT_REMEDY = "Check or convert the value in the handler, or use a Predicate"
DEFAULT_REMEDY = "Move it into the type, as in Annotated[int, Field(gt=0)]"

Finding = tuple[str, str]
"""A problem and its remedy."""


class Role(Enum):
    """What a class is used for: an actor's state, a client's request, or any other message, such as
    a reply or an event."""

    STATE = auto()
    REQUEST = auto()
    OUTPUT = auto()


def ignored_features(info: inspect.Type, role: Role) -> Iterator[Finding]:
    """Yield the ignored features of a class, and of the classes that it holds. In every role, those
    are a `Field()` as a default, and constraints that nothing checks. A message is also searched
    for a default of None that its type lacks. An output is searched for serializers and for options
    that would hide a field, too."""
    owner: Any = info
    name = owner.cls.__qualname__.removesuffix(":reply")
    yield from _fields_as_defaults(info)
    for field in owner.fields:
        # A *box* is a class that leftfold generates around a method's return value. The author
        # never sees the name of its field.
        where = name if "__boxed__" in vars(owner.cls) else f"{name}.{field.name}"
        yield from _ignored_checks(where, field.type)
        if role is Role.OUTPUT:
            yield from _ignored_serializers(where, field.type)
    if role is not Role.STATE:
        for member in all_members(info):
            yield from _undeclared_nones(member.info)
    if role is not Role.OUTPUT:
        return
    for member in all_members(info):
        cls = class_of(member.info)
        if cls:
            for feature, remedy in _output_features(cls):
                yield f"{cls.__qualname__}: leftfold does not apply {feature}", remedy
        if is_model(cls):
            yield from _hidden_by_subclasses(cls, cls)


def _undeclared_nones(info: Any) -> Iterator[Finding]:
    """Find `note: str = None` in a model. pydantic lets the default pass, and a decoder would not."""
    cls = class_of(info)
    if not is_model(cls):
        return
    for field in info.fields:
        described = cls.model_fields.get(field.name)
        if described is None or described.default is not None:
            continue
        if described.validate_default or cls.model_config.get("validate_default"):
            continue
        if not any(map(_takes_none, alternatives(field.type))):
            where = f"`{field.name}` in {cls.__qualname__}"
            yield f"The default of {where} is None, which does not fit its type", NONE_REMEDY


def _takes_none(info: inspect.Type) -> bool:
    is_listed = isinstance(info, inspect.LiteralType) and None in cast(Any, info.values)
    return is_listed or isinstance(info, inspect.NoneType | inspect.AnyType)


def _hidden_by_subclasses(declared: Any, base: type) -> Iterator[Finding]:
    """Find the fields that a subclass of a model hides in vain. Its instances are sent with all
    fields of the `declared` model. This searches the subclasses of `base`, and then theirs."""
    for cls in cast(list[Any], base.__subclasses__()):
        serializers = cls.__pydantic_decorators__.field_serializers.values()
        hidden = {name for each in serializers for name in each.info.fields}
        hidden |= {
            name for name, each in cls.model_fields.items() if each.exclude or each.exclude_if
        }
        for name in sorted(hidden.intersection(declared.model_fields)):
            problem = (
                f"{cls.__qualname__} hides {name}, but would be sent as a {declared.__qualname__}"
            )
            yield problem, OUTPUT_REMEDY
        yield from _hidden_by_subclasses(declared, cls)


def exposed_secrets(info: inspect.Type) -> Iterator[Finding]:
    """Find the secrets in a message that web pages get."""
    for member in all_members(info):
        if not isinstance(member.info, inspect.DataclassType):
            continue
        for field in member.info.fields:
            # Do not enter nested records here. The outer loop reaches them, and names their fields.
            inside = all_members(field.type, lambda each: isinstance(each, inspect.DataclassType))
            if any(isinstance(each.info, SecretType) for each in inside):
                where = f"{class_of(member.info).__qualname__}.{field.name}"
                yield f"{where} is a secret, and pages would get it", SECRET_REMEDY


def stray_decorators(cls: type) -> Iterator[Finding]:
    """Yield the methods that have pydantic's decorators, in a class that is not pydantic's."""
    if is_pydantic(cls):
        return
    for base in cls.__mro__[:-1]:  # The last is `object`.
        for name, value in vars(base).items():
            if type(value).__name__ == "PydanticDescriptorProxy":
                feature = f"the pydantic validator or serializer {name}"
                yield f"{cls.__qualname__}: leftfold does not apply {feature}", DECORATOR_REMEDY


def _validates_itself(info: inspect.Type) -> bool:
    return is_pydantic(class_of(info))


def _ignored_checks(where: str, info: inspect.Type) -> Iterator[Finding]:
    """Find the constraints and validators in a field's type that nothing would apply. pydantic's
    own classes apply theirs, so they are not entered."""
    for member in all_members(info, is_opaque=_validates_itself):
        if not _validates_itself(member.info):
            yield from _fields_as_defaults(member.info)
        for name in (name for each in member.constraints for name in each.ignored):
            if "Serializer" not in name:
                yield f"{where}: leftfold does not apply {name}", CONSTRAINT_REMEDY


def _ignored_serializers(where: str, info: inspect.Type) -> Iterator[Finding]:
    for member in all_members(info):
        for name in (name for each in member.constraints for name in each.ignored):
            if "Serializer" in name:
                yield f"{where}: leftfold does not apply {name}", SERIALIZER_REMEDY


def _fields_as_defaults(info: inspect.Type) -> Iterator[Finding]:
    if not isinstance(info, inspect.DataclassType):
        return
    for field in info.fields:
        if is_pydantic_field(field.default):
            where = f"{class_of(info).__qualname__}.{field.name}"
            yield f"{where}: leftfold does not apply a Field() that is a default", DEFAULT_REMEDY


def _output_features(cls: Any) -> Iterator[Finding]:
    """Yield each feature with which a class would change or hide a field on output. Here the first
    text only names the feature, and the caller makes a sentence of it."""
    if is_pydantic(cls):
        for group in SERIALIZERS:
            for name in getattr(cls.__pydantic_decorators__, group):
                yield f"the serializer {name}", SERIALIZER_REMEDY
        if pydantic_config(cls).get("json_encoders"):
            yield "json_encoders", SERIALIZER_REMEDY
    for name, field in _pydantic_fields(cls):
        for option in MODEL_OPTIONS if is_model(cls) else OUTPUT_OPTIONS:
            # The option changes nothing if it is unset, or is an alias that equals the name.
            if getattr(field, option, None) not in (None, False, name):
                yield f"`{option}` of {name}", OUTPUT_REMEDY


def _pydantic_fields(cls: Any) -> list[tuple[str, object]]:
    """Return each of pydantic's `Field()` objects in a class, with the name of its field."""
    if is_pydantic(cls):
        return list(cls.__pydantic_fields__.items())
    try:
        hints = field_hints(cls)
    except Exception:  # noqa: BLE001 - an annotation that is no field may be invalid
        return []
    return [
        (name, note)
        for name, hint in hints.items()
        for note in getattr(hint, "__metadata__", ())
        if is_pydantic_field(note)
    ]
