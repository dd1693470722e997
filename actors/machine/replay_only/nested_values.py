"""Fails a method that leaves a wrongly typed value in a list, dict or nested object of its actor.

It serves the old cluster versions that have no rollback (quarantining.py). This file describes each
declared type as a `Shape`, and nested_values.c checks a bounded number of values against those
shapes after each method. The next snapshot finds what that misses (snapshot/round_trip.py). The
actors that come with leftfold are not checked here, since their tests check all values.
"""

from collections.abc import Callable
from sys import intern
from typing import Any, get_args

from msgspec import inspect

from ... import _native
from ...codec.field_types import scalar_class
from ...codec.message_codec import state_fields
from ...table import Table, table_hint

Method = Callable[[Any, Any, Any], Any]
Shape = dict[type, Any] | None
"""The classes that a value may have, each with its contents; None: any. The contents are None for a
scalar, `(item,)` for a sequence, `(key, value)` for a mapping, a list of shapes for a fixed-length
tuple, and the shapes of its fields by name for a nested object. For example, the shape of
`list[int] | None` is `{list: ({int: None},), NoneType: None}`."""

OWN_ACTORS = __name__.removesuffix("machine.replay_only.nested_values")
"""The prefix of the modules whose actors come with leftfold."""


def shapes_of(cls: type) -> dict[str, Shape]:
    """Return the shapes of an actor class's fields that are checked here, which are the fields that
    its MessageCodec leaves out."""
    if cls.__module__.startswith(OWN_ACTORS):
        return {}
    record_shapes: dict[type, dict[str, Shape]] = {}
    _shape(inspect.type_info(cls), record_shapes)
    checked_by_codec = dict(state_fields(cls))
    return {
        name: shape for name, shape in record_shapes[cls].items() if name not in checked_by_codec
    }


def checked(method: Method, cls: type, shapes: dict[str, Shape] | None) -> Method:
    """Wrap a method so that the fields in `shapes` are checked after each call."""
    return _native.with_check(method, cls, shapes) if shapes else method


def _shape(info: inspect.Type, record_shapes: dict[type, dict[str, Shape]]) -> Shape:
    """Return the shape of a type. `record_shapes` collects the shapes of the fields of each
    class that has been seen so far, so that a class which refers to itself is described once."""
    if hint := table_hint(info):
        return {
            Table: tuple(
                _shape(inspect.type_info(argument), record_shapes) for argument in get_args(hint)
            )
        }
    match info:
        case inspect.Metadata():
            return _shape(info.type, record_shapes)
        case inspect.UnionType():
            shapes = [_shape(member, record_shapes) for member in info.types]
            merged = {cls: inside for shape in shapes if shape for cls, inside in shape.items()}
            # If one member of the union accepts any value, so does the union.
            return merged if all(shapes) else None
        case inspect.ListType():
            return {list: (_shape(info.item_type, record_shapes),)}
        case inspect.VarTupleType():
            return {tuple: (_shape(info.item_type, record_shapes),)}
        case inspect.TupleType():
            return {tuple: [_shape(item, record_shapes) for item in info.item_types]}
        case inspect.DictType():
            return {
                dict: (_shape(info.key_type, record_shapes), _shape(info.value_type, record_shapes))
            }
        case inspect.DataclassType() if not get_args(info.cls):
            if info.cls not in record_shapes:
                fields = record_shapes[info.cls] = {}
                for field in info.fields:
                    fields[intern(field.name)] = _shape(field.type, record_shapes)
            return {info.cls: record_shapes[info.cls]}
        case inspect.EnumType():
            return {info.cls: None}
        case inspect.LiteralType():
            return dict.fromkeys(map(type, info.values))
        case inspect.FloatType():
            return {float: None, int: None}
        case inspect.DateTimeType():  # These cluster versions never checked a datetime.
            return None
        case _:
            return {cls: None} if (cls := scalar_class(info)) else None
