"""Converts values to the JSON that `leftfold state` prints, such that `leftfold set` and `leftfold
call` read them back unchanged.

The names of a JSON object are always text, so `{"1": 5}` cannot stand for both of the keys 1 and "1"
of a `dict[int | str, int]`. A dict is written as pairs if json_input.py would misread one of its
names. That depends on the declared type, of which json_values.py knows nothing.
"""

from collections import deque
from collections.abc import Iterator
from typing import Any, get_origin

from attrs import evolve
from msgspec import inspect

from ..table import Table
from .containers import TypedDictType
from .json_input import alternatives, is_read_back, item_types, may_be_pairs
from .json_values import DEPTH_MAX, MESSAGES, STATE, to_plain
from .unfolding import unfolded


def to_state(value: object, info: inspect.Type) -> Any:
    """Convert a value of this declared type to the format STATE (json_values.py)."""
    # A value with shared or undeclared objects is first copied into a tree, which has its own forms
    # for dicts (unfolding.py). Any other value comes back as it is.
    tree = unfolded(value, info)
    if tree is not value:
        return to_plain(tree, STATE)
    misread_ids = frozenset(
        id(mapping)
        for mapping, dict_type in _possible_pairs(value, info, 0)
        if not all(is_read_back(to_plain(key, STATE), dict_type.key_type) for key in mapping)
    )
    return to_plain(value, evolve(STATE, as_pairs=misread_ids, names_zones=True))


def to_argument(value: object, info: inspect.Type) -> Any:
    """Convert a value of this declared type to the format MESSAGES. Each dict that may need pairs
    is written as pairs."""
    as_pairs = frozenset(id(mapping) for mapping, _ in _possible_pairs(value, info, 0))
    return to_plain(value, evolve(MESSAGES, as_pairs=as_pairs))


def _possible_pairs(
    value: Any, info: inspect.Type, depth: int
) -> Iterator[tuple[Any, inspect.DictType]]:
    """Yield the dicts that may have to be written as pairs, with their types. The depth is limited,
    since a quarantined actor need not fit its types and may hold a cycle."""
    if depth == DEPTH_MAX:
        return
    dict_type = _dict_type(value, info)
    if dict_type is not None and may_be_pairs(dict_type):
        yield value, dict_type
    for part, part_info in _parts(value, info):
        if not isinstance(part, str | int | float):
            yield from _possible_pairs(part, part_info, depth + 1)


def _dict_type(value: object, info: inspect.Type) -> inspect.DictType | None:
    if isinstance(value, dict | Table):
        for member in alternatives(info):
            if isinstance(member, inspect.DictType):
                return member
    return None


def _parts(value: Any, info: inspect.Type) -> Iterator[tuple[object, inspect.Type]]:
    """Yield the parts of a value that may hold a dict, each with its type."""
    if dict_type := _dict_type(value, info):
        for item in value.values():
            yield item, dict_type.value_type
    elif issubclass(value.__class__, list | tuple | deque):
        yield from zip(value, item_types(alternatives(info)) or (), strict=False)
    else:
        for member in alternatives(info):
            yield from _fields(value, member)


def _fields(value: Any, info: inspect.Type) -> Iterator[tuple[object, inspect.Type]]:
    """Yield the fields of a record, each with its type, or nothing if the value is not of this
    type."""
    if isinstance(info, TypedDictType):
        if issubclass(value.__class__, dict):
            yield from ((value.get(field.name), field.type) for field in info.fields)
    elif isinstance(info, inspect.DataclassType) and isinstance(
        value, get_origin(info.cls) or info.cls
    ):
        yield from ((getattr(value, field.name, None), field.type) for field in info.fields)
