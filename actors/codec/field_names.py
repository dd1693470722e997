"""Describes where the records (nested objects) of a message class are, and which field names they
have. With that description, field_names.c can tell in one pass that a message's bytes have no field
which a decoder would drop. Otherwise unknown_fields.py has to search, which is slower.

The *outline* of a type is one of these:

    None                        it holds no record
    [name, outline, ...]        a record, with each name that a field may have
    (outline,)                  a container of such items, or a dict of such values
    (TAG, [tag, outline, ...])  a union of records, each of which begins with its tag
    (None, [outline, ...])      a tuple of such items
    IRREGULAR                   anything else, for which C makes no promise
"""

from typing import Any, get_origin

from msgspec import inspect

from .former_names import former_names_of
from .json_input import alternatives, type_info
from .records import GIVEN
from .unions import TAG

IRREGULAR = False


def outline_of(message: type) -> object:
    """Return the outline of a message class. Raises NameError if one of its types is not defined
    yet."""
    return _outline(type_info(message), {})


def _outline(info: inspect.Type, records: dict[object, list[object]]) -> object:
    """Return the outline of a type. `records` has the outlines of the classes met so far.

    The members of a union that hold no record are left out. If C meets a value of such a member and
    applies another member's outline, the worst result is that C declines to vouch for the message.
    """
    outlines = ((member, _outline_of_member(member, records)) for member in alternatives(info))
    holding = [(member, outline) for member, outline in outlines if outline is not None]
    if len(holding) <= 1:
        return holding[0][1] if holding else None
    by_tag: list[object] = []
    for member, outline in holding:
        if not isinstance(member, inspect.DataclassType):
            return IRREGULAR
        by_tag += member.cls.__name__.encode(), outline
    return TAG.encode(), by_tag


def _outline_of_member(info: inspect.Type, records: dict[object, list[object]]) -> object:
    match info:
        case inspect.DataclassType():
            return _outline_of_record(info, records)
        case inspect.DictType(value_type=item) | inspect.CollectionType(item_type=item):
            outline = _outline(item, records)
            return None if outline is None else (outline,)
        case inspect.TupleType():
            outlines = [_outline(item, records) for item in info.item_types]
            return None if all(each is None for each in outlines) else (None, outlines)
        case inspect.CustomType():
            return IRREGULAR
        case _:
            return None


def _outline_of_record(info: Any, records: dict[object, list[object]]) -> list[object]:
    if info.cls not in records:
        outline = records[info.cls] = []
        former = former_names_of(get_origin(info.cls) or info.cls)
        for field in info.fields:
            inner = _outline(field.type, records)
            for name in (field.name, *former.get(field.name, ())):
                outline += name.encode(), inner
        outline += TAG.encode(), None, GIVEN.encode(), None
    return records[info.cls]
