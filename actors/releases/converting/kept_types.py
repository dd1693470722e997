"""Finds the classes whose objects another build would decode exactly as they are.

A release usually leaves most classes as they are. To encode a million `Account` actors and decode
them again would then be wasted time: build_change.c can copy their fields into instances of the new
class. This file compares the old and the new types, and makes the *plans* for that copying.

A class qualifies if it has the same fields with the same types, and runs no code when it is
decoded. It may have new fields with immutable defaults. The invariant: copying gives exactly what
encoding and decoding would. So any type that this file does not know counts as changed.

`plans_for` tries two routes. `shared_fields` is for an actor whose fields hold only built-in types,
so that one plan is enough. Otherwise `_Comparison` walks the old and the new type side by side, and
pairs up the app's classes inside them, each of which gets a plan.

`doubtful_effects` uses the same comparison for the messages of pending effects.
"""

import dataclasses
from enum import Enum, Flag
from types import NoneType, UnionType
from typing import (
    Annotated,
    Any,
    Literal,
    NewType,
    Union,
    cast,
    get_args,
    get_origin,
    get_type_hints,
)

import attrs
import msgspec
from attrs import Factory, define

from ...app import App
from ...codec.field_types import SCALARS
from ...codec.message_codec import is_bare
from ...codec.records import HOOKS, is_record
from ...codec.unions import is_tagged_union
from ...message import message_versions
from ...schema.routes import ActorType, Route, reply_types
from ...table import dict_hint

PLAIN = (int, float, str, bytes, bool, NoneType)
CONTAINERS = (list, dict, tuple, Union, UnionType)
BYPASSED_METHODS = ("__new__", "__getattribute__")
"""C bypasses these methods, so a class that defines its own has to be decoded."""
BOUNDS = ("gt", "ge", "lt", "le", "multiple_of", "pattern", "min_length", "max_length", "tz")
FIELDS_MAX = 64
IMMUTABLE = tuple(scalar.cls for scalar in SCALARS.values())

Field = tuple[str, bool] | tuple[str, bool, object]
"""The plan for one field: its name, whether its value can be taken as it is because it holds none
of the app's classes, and, for a new field, its default."""
Plan = tuple[type, object, object, tuple[Field, ...]] | dict[int, Enum]
"""The plan for one class. For a record, it has the new class, the old and the new layout (a class
or a shape), and the plans of the fields. For an enum, it maps the `id` of each old member to the
new member."""


def plans_for(
    old: App, new: App, actor_type: int, *, is_exact: bool, checks_defaults: bool = True
) -> dict[type, Plan] | None:
    """Return the plans for copying the actors of one type, by old class. Return None if the actors
    have to be encoded.

    `is_exact` says that both cluster versions guarantee that each value is what a snapshot would
    give back. Otherwise only fields of plain types are kept.

    `checks_defaults` is false up to cluster version 8, which gives old actors the default of a new
    field even if that is not of the field's type.
    """
    old_actor = old.actor_types[actor_type]
    new_actor = new.actor_types[actor_type]
    if (fields := shared_fields(old_actor, new_actor, checks_defaults)) is not None:
        return {old_actor.cls: (new_actor.cls, old_actor.cls, new_actor.cls, fields)}
    comparison = _Comparison()
    if not is_exact or not _may_share(old_actor, new_actor):
        return None
    if not comparison.keeps(old_actor.cls, new_actor.cls):
        return None
    plans: dict[type, Plan] = {}
    for old_class, new_class in comparison.classes.items():
        if issubclass(old_class, Enum):
            plans[old_class] = {id(member): new_class(member.value) for member in old_class}
        elif all(getattr(new_class, name) is getattr(object, name) for name in BYPASSED_METHODS):
            old_shape, new_shape = old.shapes.classes[old_class], new.shapes.classes[new_class]
            plans[old_class] = new_class, old_shape, new_shape, comparison.fields[old_class]
        else:
            return None
    return plans


def doubtful_effects(old: App, new: App) -> set[int]:
    """Return the ids of the effect classes whose pending effects or results the new build might not
    be able to read."""
    lost = old.results_lost_in(new)

    def is_kept(old_class: type) -> bool:
        """Return whether the new build has this message class with the same fields, and neither
        build gives it a version."""
        id = old.id_of(old_class)
        new_class = None if id is None else new.messages.get(id)
        if new_class is None:
            return old_class is NoneType  # An effect may have None as its result.
        both_versions = message_versions(old_class), message_versions(new_class)
        has_version = any(versions.current for versions in both_versions)
        return not has_version and _Comparison().keeps(old_class, new_class)

    def reply_ids(app: App, message: type) -> set[int | None]:
        return set(map(app.id_of, reply_types(message)))

    def is_read_alike(route: Route, new_route: Route) -> bool:
        return (
            new_route.method.kind == route.method.kind
            and reply_ids(old, route.message) <= reply_ids(new, new_route.message)
            and all(map(is_kept, (route.message, *reply_types(route.message))))
        )

    return {
        route.message_id
        for key, route in old.results.items()
        if key in lost or not is_read_alike(route, new.results[key])
    }


def shared_fields(
    old: ActorType, new: ActorType, checks_defaults: bool = True
) -> tuple[Field, ...] | None:
    """Return the plans of the new class's fields, if all the old class's fields are plain and
    unchanged. Otherwise return None."""
    if not _may_share(old, new):
        return None
    old_hints = get_type_hints(old.cls, include_extras=True)
    new_hints = get_type_hints(new.cls, include_extras=True)
    old_names = attrs.fields_dict(old.cls).keys()
    fields: list[Field] = []
    for field in attrs.fields(new.cls):
        name = field.name
        if name in old_names:
            if old_hints.get(name) != new_hints.get(name) or not _is_plain(new_hints.get(name)):
                return None
            fields.append((name, True))
        elif checks_defaults and not _is_exact_default(field.default, new_hints[name]):
            return None
        elif type(field.default) in PLAIN:
            fields.append((name, True, field.default))
        else:
            return None
    is_lossless = old_names <= attrs.fields_dict(new.cls).keys()
    return tuple(fields) if is_lossless and len(fields) <= FIELDS_MAX else None


def _is_exact_default(default: object, hint: Any) -> bool:
    """Return whether a default is a plain value of exactly the field's type. The 0 of a Decimal
    field is not: decoding would convert it."""
    union = _unwrapped(hint) if is_tagged_union(hint) else hint
    choices = get_args(union) if _origin(union) is Union else (hint,)
    return type(default) in PLAIN and type(default) in choices


def _may_share(old: ActorType, new: ActorType) -> bool:
    """Return whether two actor classes have the same type of key and the same version, and are both
    *bare*: an instance is nothing but its fields, and no code runs when one is set. Only the fields
    are then left to compare."""
    is_same = old.key is new.key and old.version == new.version
    return is_same and is_bare(old.cls) and is_bare(new.cls)


def _is_plain(hint: Any) -> bool:
    """Return whether this type consists only of built-in scalars and containers, without
    constraints and without any class of the app."""
    hint = dict_hint(hint) or hint
    if get_origin(hint) in CONTAINERS:
        return all(part is Ellipsis or _is_plain(part) for part in get_args(hint))
    return hint in PLAIN or hint in CONTAINERS


@define
class _Comparison:
    """A comparison of the types of two builds, which collects the classes that it meets."""

    classes: dict[type, type] = Factory(dict[type, type])
    """The new class for each old one."""
    fields: dict[type, tuple[Field, ...]] = Factory(dict[type, tuple[Field, ...]])

    def keeps(self, old: Any, new: Any) -> bool:
        """Return whether each value of the old type is decoded as the same value of the new
        type."""
        if _bounds(old) != _bounds(new):
            return False
        if dict_hint(old) and dict_hint(new):
            old = dict_hint(old)
            new = dict_hint(new)
        old = _unwrapped(old)
        new = _unwrapped(new)
        origin = _origin(old)
        old_arguments = get_args(old)
        new_arguments = get_args(new)
        if origin is not _origin(new) or len(old_arguments) != len(new_arguments):
            return False
        if origin is Literal:
            return old == new and all(type(value) in PLAIN for value in old_arguments)
        if origin is frozenset:
            return old == new and _holds_no_app_class(old)
        if origin is set and not all(
            _holds_no_app_class(argument) or _is_enum(argument) for argument in old_arguments
        ):
            return False
        if origin in (list, dict, tuple, set, Union):
            return all(map(self.keeps, old_arguments, new_arguments))
        if old is Ellipsis or old in IMMUTABLE:
            return old is new
        if origin is not None or not isinstance(old, type) or not isinstance(new, type):
            return False
        # A pair is recorded before its fields are compared, so that a recursive class ends the walk
        # here. An old class can have only one new class.
        if old in self.classes:
            return self.classes[old] is new
        self.classes[old] = new
        if _is_enum(old) and _is_enum(new):
            return _values(old) <= _values(new)
        return old.__name__ == new.__name__ and self._keeps_fields(old, new)

    def _keeps_fields(self, old: type, new: type) -> bool:
        """Compare two record classes, and store the plans of the fields. Each old field must be
        kept with its type, and each new field needs a plain default of exactly its type."""
        if not _runs_no_code(old) or not _runs_no_code(new):
            return False
        old_hints, new_hints = (get_type_hints(cls, include_extras=True) for cls in (old, new))
        old_names = _defaults(old).keys()
        defaults = _defaults(new)
        fields = list[Field]()
        for name, default in defaults.items():
            hint = new_hints[name]
            if name in old_names and self.keeps(old_hints[name], hint):
                fields.append((name, _holds_no_app_class(hint)))
            elif name not in old_names and _is_exact_default(default, hint):
                fields.append((name, True, default))
            else:
                return False
        self.fields[old] = tuple(fields)
        return old_names <= defaults.keys()


def _unwrapped(hint: Any) -> Any:
    """Return a type without its metadata or its NewType. A tagged union becomes the plain union of
    its classes."""
    if is_tagged_union(hint):
        return cast(Any, Union)[hint.alternatives]
    if isinstance(hint, NewType):
        return _unwrapped(hint.__supertype__)
    if get_origin(hint) is Annotated and not dict_hint(hint):
        return _unwrapped(hint.__origin__)
    return hint


def _bounds(hint: Any) -> list[tuple[str, object]]:
    """Return the bounds that the decoder checks besides the type. It ignores the constraints of
    other libraries."""
    if isinstance(hint, NewType):
        return _bounds(hint.__supertype__)
    if get_origin(hint) is not Annotated:
        return []
    notes = (note for note in hint.__metadata__ if isinstance(note, msgspec.Meta))
    named = ((name, getattr(note, name)) for note in notes for name in BOUNDS)
    own_bounds: list[tuple[str, object]] = [
        (name, limit) for name, limit in named if limit is not None
    ]
    return own_bounds + _bounds(hint.__origin__)


def _origin(hint: Any) -> Any:
    origin = get_origin(hint)
    return Union if origin is UnionType else origin


def _holds_no_app_class(hint: Any) -> bool:
    hint = _unwrapped(dict_hint(hint) or hint)
    if get_origin(hint) in (*CONTAINERS, set, frozenset):
        return all(map(_holds_no_app_class, get_args(hint)))
    return hint is Ellipsis or hint in IMMUTABLE or get_origin(hint) is Literal


def _is_enum(hint: Any) -> bool:
    return isinstance(hint, type) and issubclass(hint, Enum) and not issubclass(hint, Flag)


def _values(enum: Any) -> set[tuple[type, object]]:
    return {(member.value.__class__, member.value) for member in enum}


def _runs_no_code(cls: type) -> bool:
    """Return whether a class is a record whose decoding runs no hook and no validator."""
    if not is_record(cls) or any(hasattr(cls, hook) for hook in (*HOOKS, "__attrs_pre_init__")):
        return False
    return not attrs.has(cls) or all(field.validator is None for field in attrs.fields(cls))


def _defaults(cls: type) -> dict[str, object]:
    fields = attrs.fields(cls) if attrs.has(cls) else dataclasses.fields(cast(Any, cls))
    return {field.name: field.default for field in fields}
