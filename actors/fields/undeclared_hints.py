"""Decides which annotations of the state leave their values undeclared.

No encoder can follow an annotation such as a Protocol, a plain class or `object`. A value there is
stored with its own class instead (undeclared/). annotations.py replaces the hint with `Any`, and
with a note of the classes that the value must have.

A record (a dataclass or an attrs class) is undeclared as a whole if its fields do not say all that
it holds. It is then a plain class: its annotations are not checked, and its `__post_init__` runs
only once.

`undeclared_hint` makes the replacement, and `note_on` finds its note again. The rest of the file
decides what is undeclared: `is_undeclared_hint` for any hint, and `is_undeclared_record` for a
record. A *model* is a pydantic BaseModel, a *structure* is a NamedTuple or a TypedDict, and a
*hook* is a `__post_init__`.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false

import dataclasses
import enum
import inspect
import sys
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Callable, Iterator
from functools import cached_property
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, TypeVar, cast, get_args, get_origin

import attrs
import msgspec
from attrs import frozen

from ..app_modules.class_scope import own_annotations
from ..codec.containers import COLLECTIONS, is_collection, is_named_tuple, is_typed_dict
from ..codec.field_types import FIELD_TYPES
from ..codec.records import HOOKS, field_names, is_frozen, is_model, is_record, slots_of
from ..codec.unions import is_tagged_union
from ..undeclared.storable.buffers import is_buffer_class
from ..undeclared.storable.kinds import why_not_plain
from ..undeclared.storable.leaves import leaf_of
from ..undeclared.storable.stand_ins import STAND_INS
from ..undeclared.storable.stored_locks import LOCKS
from .aliases import alias_in

NOTE = "undeclared"
# The containers that say nothing about their items when they are written without arguments.
BARE = (list, dict, set, frozenset, tuple, *COLLECTIONS)
DECLARED = {row.cls: row for row in FIELD_TYPES}
"""The built-in and standard classes that a field may declare, each with its row of FIELD_TYPES."""
WITH_BEHAVIOR = (defaultdict, Counter, OrderedDict)
"""A default of one of these classes makes a field of type `dict` undeclared."""
HintsOf = Callable[[type], Iterator[Any]]
"""Yields the types of a class's fields."""


@frozen
class Undeclared:
    """The note on an undeclared type."""

    classes: tuple[type, ...] = ()
    """The classes of which a value must be an instance; empty if any value is allowed."""
    text: str = attrs.field(default="", eq=False)
    """The annotation, for errors."""

    def __call__(self, value: object, _is_whole: bool) -> None:
        """Raise TypeError for a value of another class. The checks of writes to the state call this
        like a constraint."""
        if not isinstance(value, self.classes):
            raise TypeError(f"a {value.__class__.__qualname__} is no {self.text}")


def undeclared_hint(*alternatives: Any) -> Any:
    """Make the undeclared type that stands for a union of these hints."""
    classes = [cls for hint in alternatives for cls in _classes_of(hint)]
    is_checked = object not in classes
    text = " | ".join(dict.fromkeys(cls.__name__.replace("NoneType", "None") for cls in classes))
    note = Undeclared(tuple(dict.fromkeys(classes)) if is_checked else (), text)
    return Annotated[Any, msgspec.Meta(extra={NOTE: note})]


def note_on(info: object) -> Undeclared | None:
    """Return the note on a hint that `undeclared_hint` has made, or on msgspec's description of one."""
    notes = get_args(info)[1:] if get_origin(info) is Annotated else (info,)
    extras = (getattr(note, "extra", None) for note in notes)
    return next(
        (extra[NOTE] for extra in extras if isinstance(extra, dict) and NOTE in extra), None
    )  # pyright: ignore


def is_any(hint: Any) -> bool:
    """Return whether a rewritten hint is an undeclared type."""
    return hint is Any or (
        get_origin(hint) is Annotated and (get_args(hint)[0] is Any or bool(note_on(hint)))
    )


def _classes_of(hint: Any) -> Iterator[type]:
    """Yield the classes that a hint admits. `object` stands for whatever `isinstance` cannot
    test."""
    cls = get_origin(hint) or hint
    if note := note_on(hint):
        yield from note.classes or (object,)
    elif cls is Annotated:
        yield from _classes_of(get_args(hint)[0])
    elif cls is UnionType or is_tagged_union(hint):
        for member in getattr(hint, "alternatives", None) or get_args(hint):
            yield from _classes_of(member)
    elif cls is Literal:
        yield from map(type, get_args(hint))
    elif is_collection(cls):
        yield cls.cls
    elif cls is None:
        yield NoneType
    elif cls is float:
        yield from (float, int)
    elif is_typed_dict(cls):
        yield dict
    else:
        is_testable = (
            isinstance(cls, type) and cls is not Any and not getattr(cls, "_is_protocol", False)
        )
        yield cast(type, cls if is_testable else object)


# Which hints are undeclared


def is_undeclared_hint(hint: Any, hints_of: HintsOf) -> bool:
    """Return whether a type leaves its values undeclared in the state. If not, its arguments still
    may.

    These are undeclared:

    - `object`, and a type variable;
    - a set whose members cannot be kept sorted;
    - a record or a model, other than an actor, if `is_undeclared_record` says so, or if it has type
      arguments and is no attrs class;
    - a NamedTuple or a TypedDict that has type arguments, or leads to an undeclared record;
    - an enum that msgspec refuses;
    - a class that msgspec does not know, if its instances can be stored.
    """
    cls = get_origin(hint) or hint
    if isinstance(hint, TypeVar) or hint is object:
        return True
    if not isinstance(cls, type) or cls in (Annotated, Any, UnionType, NoneType):
        return False
    if cls in (set, frozenset):
        return not get_args(hint) or not _is_declared_member(get_args(hint)[0], hints_of)
    if cls in DECLARED or is_tagged_union(cls) or is_collection(cls):
        return False
    has_type_arguments = cls is not hint
    if is_model(cls) or is_record(cls):
        is_generic = has_type_arguments and not attrs.has(cls)
        return not hasattr(cls, "__actor__") and (is_generic or is_undeclared_record(cls, hints_of))
    if _is_structure(cls):
        return has_type_arguments or is_undeclared_record(cls, hints_of)
    if issubclass(cls, enum.Enum):
        return is_refused_by_msgspec(cls)
    return _is_custom(hint) and _may_be_stored(cls)


def is_open_key(hint: Any) -> bool:
    """Return whether this type is undeclared as the key of a dict, although it is declared as a
    value."""
    cls = get_origin(hint) or hint
    if cls in (tuple, UnionType):
        return any(map(is_open_key, get_args(hint)))
    return cls is frozenset or (isinstance(cls, type) and is_record(cls) and not attrs.has(cls))


def has_behavior_of_its_own(cls: Any, name: str, hint: Any, sample: Callable[[], Any]) -> bool:
    """Return whether a field of type `dict` has a default such as a defaultdict, whose behavior a
    dict would lose. `sample` runs the default's factory, and is called only if the factory's code
    names such a class."""
    if (get_origin(hint) or hint) is not dict or not is_record(cls):
        return False
    field = attrs.fields_dict(cls)[name] if attrs.has(cls) else cls.__dataclass_fields__[name]
    maker = getattr(field.default, "factory", None) or getattr(field, "default_factory", None)
    # A `DefaultValue` stands for its `original` value, and a `partial` for its function.
    maker = getattr(maker, "original", getattr(maker, "func", maker))
    names_in_code = getattr(getattr(maker, "__code__", None), "co_names", ())
    if any(kind.__name__ in names_in_code for kind in WITH_BEHAVIOR):
        return isinstance(sample(), WITH_BEHAVIOR)
    # `maker` may be the default itself, or its class, as in `factory=Counter[str]`.
    if isinstance(maker, WITH_BEHAVIOR):
        return True
    return any((get_origin(maker) or maker) is kind for kind in WITH_BEHAVIOR)


def is_refused_by_msgspec(hint: Any) -> bool:
    """Return whether msgspec rejects a type, such as a union of two kinds of arrays, or an enum
    whose values are tuples."""
    try:
        msgspec.inspect.type_info(hint)
    except TypeError:
        return True
    return False


def _is_custom(hint: Any) -> bool:
    try:
        return isinstance(msgspec.inspect.type_info(hint), msgspec.inspect.CustomType)
    except TypeError:
        return False


def is_plain_class(cls: object) -> bool:
    """Tell whether this is a class of an app or of a library, whose instances only the state can hold."""
    if not isinstance(cls, type) or cls.__module__.partition(".")[0] in sys.stdlib_module_names:
        return False
    return _may_be_stored(cls)


def _may_be_stored(cls: type) -> bool:
    """Return whether instances of a class, or of its subclasses, can be stored."""
    package = cls.__module__.partition(".")[0]
    # These annotations stand for values of many classes, some of which can be stored.
    if cls is type or inspect.isabstract(cls) or cls.__module__ == "collections.abc":
        return True
    if package.startswith(("leftfold", "pydantic", "msgspec")) and not is_model(cls):
        return False
    # undeclared/storable/ has a special way to store each of these.
    if leaf_of(cls) or cls in (*STAND_INS, *LOCKS):
        return True
    if is_buffer_class(cls) and cls is not bytearray:
        return True
    # Any other class is stored by its attributes. In the standard library, few packages allow that.
    if why_not_plain(cls):
        return False
    return package not in sys.stdlib_module_names or package in ("collections", "queue", "types")


def _is_declared_member(hint: Any, hints_of: HintsOf) -> bool:
    """Return whether a set of this type can be kept sorted as a declared set. Where this says yes
    wrongly, field_rules.py refuses the field."""
    cls = get_origin(hint) or hint
    if cls is Annotated:
        return _is_declared_member(get_args(hint)[0], hints_of)
    if cls in (tuple, UnionType):
        parts = [part for part in get_args(hint) if part is not ...]
        return hint is not tuple and all(_is_declared_member(part, hints_of) for part in parts)
    if hint is Any or is_undeclared_hint(hint, hints_of):
        return False
    if isinstance(cls, type) and is_record(cls):
        compares_by_value = is_frozen(cls) and cls.__eq__ is not object.__eq__
        # Fields that hold records are skipped, since they may lead back to this class.
        fields = (field for field in hints_of(cls) if not any(map(is_record, _classes_in(field))))
        return compares_by_value and all(_is_declared_member(field, hints_of) for field in fields)
    row = DECLARED.get(cls) if isinstance(cls, type) else None
    if row is None or row.can_be_member:
        return True
    # A list or a dict cannot be in any set. Call it declared, so that field_rules.py refuses it.
    return row.group in ("array", "map") and cls is not frozenset


# Which records are undeclared


def is_undeclared_record(cls: type, hints_of: HintsOf) -> bool:
    """Return whether a record is undeclared as a whole. A record that holds an undeclared record is undeclared too:
    its annotation of the inner record cannot be replaced, since a message may need it."""
    return any(_is_open_by_itself(each, hints_of) for each in _reachable_records(cls, hints_of))


def _is_structure(cls: type) -> bool:
    return is_named_tuple(cls) or is_typed_dict(cls)


def _is_open_by_itself(cls: type, hints_of: HintsOf) -> bool:
    """Return whether a record is undeclared because of its own class: it is a model, it keeps more than
    its fields, or it has a hook or a validator and leads to an undeclared value."""
    if _is_structure(cls):
        return False
    if is_model(cls) or _keeps_more_than_fields(cls):
        return True
    if not runs_checks(cls):
        return False
    hints = (hint for record in _reachable_records(cls, hints_of) for hint in hints_of(record))
    return any(_is_open_without_records(part) for hint in hints for part in _parts_of(hint))


def _keeps_more_than_fields(cls: Any) -> bool:
    """Return whether a record depends on more than its declared fields: a cached property, a field
    without a type, an InitVar, or another attribute that its construction assigns."""
    members = [member for base in cls.__mro__ for member in vars(base).values()]
    if any(isinstance(member, cached_property) for member in members):
        return True
    if attrs.has(cls):
        return any(lacks_type(cls, field) for field in attrs.fields(cls))
    fields = cls.__dataclass_fields__.values()
    if any(field._field_type is cast(Any, dataclasses)._FIELD_INITVAR for field in fields):
        return True
    # Look for the names of other attributes in the code of the constructor and the hooks. For a
    # hook that hooks.py has wrapped, `written` is the original function.
    methods = (getattr(cls, name, None) for name in ("__init__", *HOOKS))
    codes = (getattr(getattr(method, "written", method), "__code__", None) for method in methods)
    dict_attributes = other_attributes(cls).difference(slots_of(cls))  # A hook may compute a slot.
    names_in_code = (name for code in codes if code for name in code.co_names)
    return any(name in dict_attributes for name in names_in_code)


def lacks_type(cls: type, field: Any) -> bool:
    """Return whether a field has no type, as after `attr.ib()`. attrs also reports the type None
    for a field that is annotated with `None`, so the annotations decide."""
    return field.type is None and all(field.name not in own_annotations(c) for c in cls.__mro__)


def other_attributes(cls: type) -> set[str]:
    """Return the attributes that a record's methods assign, and that are neither fields nor
    properties."""
    assigned = {
        name for base in cls.__mro__ for name in vars(base).get("__static_attributes__", ())
    }
    others = assigned.difference(field_names(cls))
    return {name for name in others if not isinstance(getattr(cls, name, None), property)}


def runs_checks(cls: type) -> bool:
    """Return whether a record has a hook or a validator, which a commit runs again."""
    has_validator = attrs.has(cls) and any(field.validator for field in attrs.fields(cls))
    return has_validator or any(hasattr(cls, hook) for hook in HOOKS)


def _is_open_without_records(hint: Any) -> bool:
    """Return whether a hint is undeclared, leaving records and sets aside. Judging either of those would
    lead back to `is_undeclared_record`."""
    if hint is Any or hint in BARE or isinstance(hint, TypeVar) or hint is object:
        return True
    cls = get_origin(hint) or hint
    if not isinstance(cls, type) or is_record(cls) or cls in (set, frozenset):
        return False
    return is_undeclared_hint(hint, lambda _: iter(()))


def _reachable_records(cls: type, hints_of: HintsOf) -> Iterator[type]:
    """Yield a class, and the other classes with fields that its fields lead to."""
    found = [cls]
    for record in found:  # The list grows during the loop.
        yield record
        if is_model(record):
            continue
        for hint in hints_of(record):
            inner_records = filter(_has_fields, _classes_in(hint))
            found += [inner for inner in dict.fromkeys(inner_records) if inner not in found]


def _has_fields(cls: type) -> bool:
    return is_record(cls) or is_model(cls) or _is_structure(cls)


def _classes_in(hint: Any) -> Iterator[type]:
    classes = (get_origin(part) or part for part in _parts_of(hint))
    return (cls for cls in classes if isinstance(cls, type))


def _parts_of(hint: Any, aliases: tuple[Any, ...] = ()) -> Iterator[Any]:
    """Yield the hint and those inside it. `aliases` are the type aliases that are being expanded.
    Where one of them refers to itself, it counts as `Any`."""
    yield hint
    parts = get_args(hint)
    if get_origin(hint) is Annotated:
        parts = parts[:1]
    elif get_origin(hint) is Literal:
        parts = ()
    elif is_tagged_union(hint):
        parts = hint.alternatives
    elif is_collection(hint):
        parts = (hint.plain,)
    elif (alias := alias_in(hint)) is not None:
        expansion = Any if alias in aliases else alias.__value__
        parts = (*parts, expansion)
        aliases = (*aliases, alias)
    for part in parts:
        yield from _parts_of(part, aliases)
