"""Lets messages hold an enum whose values are tuples, which msgspec writes but cannot read.

A member travels as its value, like that of any enum. To msgspec the field has a custom type, which finds
the member again. The state stores such a member as an undeclared value (undeclared_hints.py), and one class may
be a part of both. So the annotation keeps the note of an undeclared value, and everything else sees `Any`.

    class Planet(Enum):
        EARTH = (5.97e24, 6.37e6)

The annotation `Planet` thus becomes `Annotated[stand_in, note]`. The *stand-in* is the custom type.
It is made by `model_text`, like those for pydantic's URLs, and its `cls` is the enum.
"""

from collections.abc import Iterable
from enum import Enum, EnumType
from functools import lru_cache
from types import NoneType, UnionType
from typing import Annotated, Any, cast, get_args, get_origin

import msgspec
from msgspec import inspect

from ..codec.model_texts import is_model_text, model_text
from ..codec.records import CLASSES_MAX
from .undeclared_hints import is_refused_by_msgspec, note_on, undeclared_hint


def tuple_enum_hint(hint: Any) -> Any:
    """Return what stands for such an enum, or for its union with None. Any other hint gives None."""
    if get_origin(hint) is Annotated and is_model_text(get_args(hint)[0]) and note_on(hint):
        return hint  # It has been replaced already.
    if note := note_on(hint):
        classes = note.classes
    else:
        classes = get_args(hint) if get_origin(hint) is UnionType else (hint,)
    enums = [cls for cls in classes if cls is not NoneType]
    if len(enums) != 1 or not isinstance(enums[0], EnumType) or not _members_by_value(enums[0]):
        return None
    build = _member_or_none if NoneType in classes else _member
    stand_in = model_text(enums[0], inspect.AnyType, build)
    undeclared_note = get_args(undeclared_hint(*classes))[1]
    return cast(Any, Annotated)[stand_in, undeclared_note]


def tuple_enum_in(info: inspect.Type) -> type[Enum] | None:
    """Return the enum that msgspec's description of a type stands for, if it is one of these."""
    cls: Any = getattr(getattr(info, "type", info), "cls", None)
    return cls.cls if is_model_text(cls) and issubclass(cls.cls, Enum) else None


def value_text(value: object) -> str:
    """Write a member's value as JSON. The text is the same if the value was decoded without a type."""
    return msgspec.json.encode(value, enc_hook=repr, order="sorted").decode()


def forget_decoders(classes: Iterable[type]) -> None:
    """Drop the decoders that msgspec has cached on these classes. They may date from a time when
    only the state held the enum, and its annotation was another."""
    for cls in classes:
        if "__msgspec_cache__" in vars(cls):
            delattr(cls, "__msgspec_cache__")


def takes_none(stand_in: Any) -> bool:
    """Tell whether the custom type of such an enum stands for its union with None."""
    return stand_in.build.func is _member_or_none


@lru_cache(CLASSES_MAX)
def _members_by_value(cls: Any) -> dict[object, Enum]:
    """Index an enum's members by their values as JSON has them. The result is empty unless all
    values are tuples that still differ in JSON."""
    members: list[Enum] = [*cls]
    if not all(isinstance(each.value, tuple) for each in members) or not is_refused_by_msgspec(cls):
        return {}
    try:
        by_value = {_comparable(member.value): member for member in members}
    except TypeError:
        return {}
    return by_value if len(by_value) == len(members) else {}


def _comparable(value: object) -> object:
    plain: Any = msgspec.to_builtins(value)
    return tuple(map(_comparable, plain)) if plain.__class__ in (list, tuple) else plain


def _member(cls: Any, value: object) -> object:
    try:
        return _members_by_value(cls)[_comparable(value)]
    except KeyError, TypeError:
        raise ValueError(f"Expected the value of a member of {cls.__name__}") from None


def _member_or_none(cls: Any, value: object) -> object:
    return None if value is None else _member(cls, value)
