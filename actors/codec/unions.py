"""Unions of classes, such as `Card | Transfer`, which msgspec cannot tell apart by their bytes.

A member of such a union is written with the name of its class as one more field, `$type`. To msgspec
the union is a custom type, a subclass of `TaggedUnion`, which fields/annotations.py puts in the place
of the annotation. So classes without such unions pay no extra cost.
"""

from collections.abc import Callable
from datetime import date, datetime
from functools import lru_cache
from typing import Any, ClassVar, cast, get_origin

import msgspec.inspect

from ..table import Table, table_hint
from .containers import described, is_encoded_deque
from .records import CLASSES_MAX, GIVEN, written_names

TAG = "$type"
DATES: dict[type, msgspec.inspect.Type] = {
    date: msgspec.inspect.DateType(),
    datetime: msgspec.inspect.DateTimeType(tz=True),
}
UNTOUCHED = frozenset((int, str, bytes, bool, float, type(None)))
_EXPANDABLE = frozenset[type](
    (
        msgspec.inspect.Metadata,
        msgspec.inspect.CustomType,
        msgspec.inspect.NamedTupleType,
        msgspec.inspect.TypedDictType,
    )
)
_written_names = lru_cache(CLASSES_MAX)(written_names)


class _AcceptsMembers(type):
    def __instancecheck__(cls, instance: object) -> bool:
        return True  # msgspec checks this on the result of `decode_member`.


class TaggedUnion(metaclass=_AcceptsMembers):
    """Stands for one union. It has no instances."""

    classes: ClassVar[dict[str, type]]
    """The union's classes, by tag."""
    alternatives: ClassVar[tuple[Any, ...]]
    """All of the union's types, including the classes."""
    others: ClassVar[Any]
    """The union of the types that are not classes; None if there are none."""

    exists: ClassVar[bool] = False
    """Whether this process has any such union."""


def is_tagged_union(hint: object) -> bool:
    """Return whether a type hint stands for a union of classes."""
    return type(hint) is _AcceptsMembers


def is_expanded(info: msgspec.inspect.Type) -> bool:
    """Return whether `expanded` would leave a type as it is. This quick test holds for most types,
    and runs for each item of a list."""
    if type(info) is msgspec.inspect.DataclassType:
        return not hasattr(info.cls, GIVEN)
    return type(info) not in _EXPANDABLE


def expanded(info: msgspec.inspect.Type) -> msgspec.inspect.Type:
    """Replace the stand-in for a union of classes by a description of that union, and describe the
    types of containers.py by their encoding. Strip metadata, except a Table's.

    Dates need replacing too, since msgspec does not recognize their classes while freezegun has
    replaced the names.
    """
    if is_expanded(info):
        return info
    if isinstance(info, msgspec.inspect.Metadata) and not table_hint(info):
        info = info.type
    if isinstance(info, msgspec.inspect.CustomType) and info.cls in DATES:
        return DATES[info.cls]
    if isinstance(info, msgspec.inspect.CustomType) and is_tagged_union(info.cls):
        alternatives = cast(type[TaggedUnion], info.cls).alternatives
        return msgspec.inspect.UnionType(msgspec.inspect.multi_type_info(alternatives))
    return described(info)


def tag_of(cls: type) -> str | None:
    """Return the tag of a class that is a member of some union."""
    return vars(get_origin(cls) or cls).get("__union_tag__")


def decode_member(union: type[TaggedUnion], value: Any, convert: Callable[[Any, Any], Any]) -> Any:
    """Decode a union's value from untyped data. `convert(data, type)` decodes one alternative."""
    is_object = hasattr(value, "keys")
    if not is_object and union.others is not None:
        return convert(value, union.others)
    tag = value.get(TAG) if is_object else None
    if type(tag) is not str or tag not in union.classes:
        raise ValueError(f"Expected an object whose `{TAG}` is {' or '.join(union.classes)}")
    return convert(value, union.classes[tag])


def tagged(value: Any) -> Any:
    """Return what to give to an encoder in place of this value: the members of unions become tagged
    dicts.

    A message or an actor is never tagged itself, even if some union lists its class.
    """
    return _tagged(value, set(), is_member=False) if TaggedUnion.exists else value


def _tagged(value: Any, above: set[int], is_member: bool = True) -> Any:
    """Tag the members of unions in a value. `above` has the ids of the value's containers. A cycle
    is left for the encoder to refuse."""
    cls = cast("type[Any]", type(value))  # Quoted, as subscripting is slow.
    if cls in UNTOUCHED or (identity := id(value)) in above:
        return value
    above.add(identity)
    result: Any = value
    if issubclass(cls, list | tuple | set | frozenset) or is_encoded_deque(cls):
        result = [_tagged(item, above) for item in value]
    elif issubclass(cls, dict | Table):
        result = {key: _tagged(item, above) for key, item in value.items()}
    else:
        # A record becomes a dict only if it needs a tag itself, or has fields that hold unions.
        notes = vars(cls)
        tag = notes.get("__union_tag__") if is_member else None
        holding = notes.get("__union_fields__", ())
        if tag or holding:
            result = {TAG: tag} if tag else {}
            for name in _written_names(cls):
                field = getattr(value, name)
                result[name] = _tagged(field, above) if name in holding else field
    above.remove(identity)
    return result
