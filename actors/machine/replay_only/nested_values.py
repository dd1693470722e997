"""Fails a method that leaves a wrongly typed value in a list, dict or nested object of its actor.

This file describes the declared types, and nested_values.c checks a bounded number of values after
each method. The next snapshot finds what that misses (snapshot/round_trip.py). The bundled actors
rely on their tests instead, which check all values.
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
tuple, and the shapes of its fields by name for a nested object."""

OWN_ACTORS = __name__.removesuffix("machine.replay_only.nested_values")


def shapes_of(cls: type) -> dict[str, Shape]:
    """Return the shapes of an actor class's fields that are checked here, which are the fields that
    its MessageCodec leaves out."""
    if cls.__module__.startswith(OWN_ACTORS):
        return {}
    parts: dict[type, dict[str, Shape]] = {}
    _shape(inspect.type_info(cls), parts)
    plain = dict(state_fields(cls))
    return {name: shape for name, shape in parts[cls].items() if name not in plain}


def checked(method: Method, cls: type, shapes: dict[str, Shape] | None) -> Method:
    """The method, followed by the check of these fields."""
    return _native.with_check(method, cls, shapes) if shapes else method


def _shape(info: inspect.Type, parts: dict[type, dict[str, Shape]]) -> Shape:
    """Return the shape of a type. `parts` has the classes seen so far, since they may be
    recursive."""
    if hint := table_hint(info):
        return {
            Table: tuple(_shape(inspect.type_info(argument), parts) for argument in get_args(hint))
        }
    match info:
        case inspect.Metadata():
            return _shape(info.type, parts)
        case inspect.UnionType():
            shapes = [_shape(member, parts) for member in info.types]
            merged = {cls: inside for shape in shapes if shape for cls, inside in shape.items()}
            return merged if all(shapes) else None
        case inspect.ListType():
            return {list: (_shape(info.item_type, parts),)}
        case inspect.VarTupleType():
            return {tuple: (_shape(info.item_type, parts),)}
        case inspect.TupleType():
            return {tuple: [_shape(item, parts) for item in info.item_types]}
        case inspect.DictType():
            return {dict: (_shape(info.key_type, parts), _shape(info.value_type, parts))}
        case inspect.DataclassType() if not get_args(info.cls):
            if info.cls not in parts:
                fields = parts[info.cls] = {}
                for field in info.fields:
                    fields[intern(field.name)] = _shape(field.type, parts)
            return {info.cls: parts[info.cls]}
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
