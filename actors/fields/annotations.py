"""Rewrites the annotations of a class, and of the classes inside it, into types that msgspec decodes.

A union of classes becomes a `TaggedUnion` (codec/unions.py), a deque, a defaultdict or a Counter
becomes a `Collection` (codec/containers.py), and constraints get a note for msgspec
(constraints.py). A `time` must have no time zone. Under older rules, and in leftfold's own classes,
a `datetime` must have one. An alias is replaced by what it stands for, and `Was` moves to the class
(codec/former_names.py). In the state, what no encoder could follow becomes an undeclared type
(undeclared_hints.py). Every other annotation is left as it was written. In a message, recursive aliases
and most generic classes are refused here, since msgspec would fail on them without naming the
field.

A *hint* is an evaluated annotation, and a *note* is an item of its `Annotated` metadata. An
undeclared type fixes no class, so a value there is stored with its own class. Besides
rewriting, `prepare_annotations` records what it has found in attributes of the root class, such as
`__holds_sets__`, which the codecs read.

`prepare_annotations` visits the classes, `_prepare` the fields of one class, and `_rewrite` the
parts of one hint. The functions after `_rewrite` handle its cases. They pass these arguments along:

    where      the field, as `Class.field`, for errors
    contents   the field's `Contents`, which collects what its type mentions
    aliases    the `type` aliases that are being expanded, to detect recursion
    sample     a function that gives the field's default, or the part of it that the hint describes

Invariant: a hint that needs no change is returned as the same object, so callers compare with `is`.
"""

import builtins
import re
import sys
import typing
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from datetime import datetime, time
from functools import cache, partial
from types import GenericAlias, NoneType, UnionType
from typing import (
    Annotated,
    Any,
    Literal,
    TypeVar,
    Union,
    cast,
    get_args,
    get_origin,
)

import attrs
import msgspec
from attrs import Factory, define, frozen

from ..app_modules.class_scope import (
    evaluated,
    hiding_members,
    own_annotations,
    replace_annotation,
    type_parameters,
)
from ..codec import set_order
from ..codec.containers import COLLECTIONS, is_collection, is_named_tuple, is_typed_dict
from ..codec.former_names import Renamer, Was, former_names_of
from ..codec.records import (
    encode_private_fields,
    field_names,
    is_model,
    is_open,
    is_record,
    store_defaults_in_instances,
)
from ..codec.unions import TaggedUnion, is_tagged_union
from ..errors import DefinitionError
from ..protocol.rules import Definitions
from ..table import Table, dict_hint
from .aliases import ALIAS, alias_in, subscripted, value_of
from .collection_hints import Sample, collection_hint, default_of, item_of
from .constraints import annotated, note_for, shadowed_notes, with_limits_as_constraints
from .hooks import divert_hooks
from .models import adapt_model
from .tuple_enums import forget_decoders, tuple_enum_hint
from .undeclared_hints import (
    BARE,
    has_behavior_of_its_own,
    is_any,
    is_open_key,
    is_refused_by_msgspec,
    is_undeclared_hint,
    undeclared_hint,
)
from .untyped_values import is_json_alias
from .wrapped_constraints import WrappedConstraints

AWARE, NAIVE = msgspec.Meta(tz=True), msgspec.Meta(tz=False)
DATETIME = (datetime,)
"""The class is kept in a tuple, because freezegun patches module-level names."""
PLAIN = (int, str, bytes, bool, float)
"""The most common types. They need no rewriting, and examining each of them would slow every
start."""
GENERIC = "generic classes and methods are not supported; write one for each type"
RECURSIVE = "are not supported; use a @state class that holds itself, or Any"


@define
class Contents:
    """What the type of one field mentions, which `_rewrite` collects. `is_state`, `may_be_naive`,
    `may_be_open` and `is_sent` are inputs instead, which say where the field is."""

    classes: list[type] = Factory(list[type])
    has_union: bool = False
    has_set: bool = False
    has_deque: bool = False
    hides_classes: bool = False
    """Whether a NewType or a generic class leads to classes that are not among `classes`."""
    is_state: bool = True
    may_be_naive: bool = False
    """Whether a datetime in the field may lack a time zone."""
    may_be_open: bool = False
    """Whether the field is a part of the state, in a build that can store undeclared values."""
    has_undeclared_part: bool = False
    """Whether some part of the field's type is undeclared."""
    has_tuple_enum: bool = False
    is_sent: bool = False
    """Whether the field is a part of a message that `takes_models`."""


@frozen
class _RecordedWas:
    """The stand-in for a `Was` in a TypedDict. A subclass of a TypedDict copies its annotations and
    inherits nothing else, so the former names must stay in the annotation."""

    names: tuple[str, ...]


def takes_models(root: type) -> bool:
    """Return whether a class is a message that may hold pydantic models and `Any`. The message for
    a `Rejected` exception may not: a field of such a type stays out of its reply, so that no web
    page sees what the author took for private."""
    is_message = "__message_id__" in vars(root) and "__of_rejection__" not in vars(root)
    return is_message and Definitions.rules.models_sent


def prepare_annotations(root: type, *, may_be_open: bool = False) -> None:
    """Rewrite the annotations of a class, and of all classes in its fields. `may_be_open` allows
    undeclared types. Raises NameError if a type is not defined yet, and the caller may then retry
    later.

    It has three phases: rewrite each class that the root leads to, sum up their `Contents` in
    attributes of the root, and mark the fields that lead to a union of classes.
    """
    if is_model(root) and takes_models(root):
        adapt_model(root)
    fields: dict[type, dict[str, Contents]] = {}
    waiting = [root]
    while waiting:
        cls = waiting.pop()
        if cls not in fields:
            fields[cls] = _prepare(cls, may_be_open, takes_models(root))
            # msgspec finds a field whose name is not ASCII only once the name has cached its UTF-8.
            msgspec.msgpack.encode(list(fields[cls]))
            if is_record(cls):
                store_defaults_in_instances(cls)
                encode_private_fields(cls)
            waiting += (inner for field in fields[cls].values() for inner in field.classes)
    _summarize_in_root(root, fields, may_be_open)
    _mark_union_fields(fields)


def _summarize_in_root(
    root: type, fields: dict[type, dict[str, Contents]], may_be_open: bool
) -> None:
    """Record in attributes of the root what its classes hold, so that the codecs can skip the work
    that it does not need. `fields` has the contents of each field, by class and by name."""
    all_fields = [field for by_name in fields.values() for field in by_name.values()]
    if any(field.has_tuple_enum for field in all_fields):
        forget_decoders(fields)
    if records := frozenset(cls for cls in fields if cls is not root and is_record(cls)):
        cast(Any, root).__record_types__ = records
    # A *computed* field has `init=False`, and gets its value from a hook such as `__post_init__`.
    has_computed_fields = divert_hooks((root, *records))
    if has_computed_fields:
        cast(Any, root).__has_computed__ = True
    # Here, *open* has the sense of codec/records.py: an instance may have attributes besides its
    # fields. That must also be assumed of the classes that were not visited.
    if any(map(is_open, fields)) or any(field.hides_classes for field in all_fields):
        cast(Any, root).__may_be_open__ = True
    if any(map(former_names_of, fields)):
        cast(Any, root).__has_former_names__ = True
    if any(field.has_deque for field in all_fields):
        cast(Any, root).__holds_deques__ = True
    if may_be_open and any(field.has_undeclared_part for field in all_fields):
        cast(Any, root).__holds_undeclared__ = True
    # An undeclared value may be a set.
    if any(field.has_set or (may_be_open and field.has_undeclared_part) for field in all_fields):
        cast(Any, root).__holds_sets__ = True
        cast(Any, root).__shows_sets__ = _shows_set(root, set())
        set_order.install()


def _mark_union_fields(fields: dict[type, dict[str, Contents]]) -> None:
    """Record on each class which of its fields lead to a union of classes, since an encoder must
    add tags there."""
    # `holders` has the names of those fields, for each class that is known to have any. Classes
    # may refer to each other, so repeat until nothing changes.
    holders: dict[type, frozenset[str]] = {}
    while True:
        found: dict[type, frozenset[str]] = {}
        for cls, by_name in fields.items():
            leading = [name for name, field in by_name.items() if _leads_to_union(field, holders)]
            if leading:
                found[cls] = frozenset(leading)
        if found == holders:
            break
        holders = found
    for cls, names in holders.items():
        cast(Any, cls).__union_fields__ = names


def _shows_set(hint: Any, seen: set[Any]) -> bool:
    """Return whether a hint, as it was written, leads to a set other than through the value of a
    generic alias. Up to cluster version 6, only such a set counts."""
    if isinstance(hint, ALIAS):
        parts = [] if hint in seen else [hint.__value__]
        seen.add(hint)
    elif is_tagged_union(hint):
        parts = hint.alternatives
    elif isinstance(hint, type) and is_record(hint):
        fields = () if hint in seen else _hints(hint)
        # `__written__` has the original form of each annotation that was rewritten.
        parts = [
            vars(owner).get("__written__", {}).get(name, current) for name, owner, current in fields
        ]
        seen.add(hint)
    else:
        parts = get_args(hint)
    is_set = (get_origin(hint) or hint) in (set, frozenset)
    return is_set or any(_shows_set(part, seen) for part in parts)


def _leads_to_union(field: Contents, holders: dict[type, frozenset[str]]) -> bool:
    return field.has_union or any(cls in holders for cls in field.classes)


def _prepare(cls: type, may_be_open: bool, is_sent: bool) -> dict[str, Contents]:
    """Rewrite the annotations of one class, and return what each field mentions."""
    fields: dict[str, Contents] = {}
    for name, owner, hint in _hints(cls):
        contents = fields[name] = Contents(
            is_state="__message_id__" not in vars(cls), may_be_open=may_be_open, is_sent=is_sent
        )
        contents.may_be_naive = _may_be_naive(owner)
        contents.has_union = "__is_parametrized__" in vars(cls)  # A type argument may be a union.
        where = f"{cls.__qualname__}.{name}"
        sample = partial(default_of, cls, name)
        rewritten = _without_was(owner, name, hint)
        # A default may have behavior that decoding it as the declared type would lose, such as a
        # defaultdict in a field of the type `dict`. The field then counts as undeclared.
        if may_be_open and has_behavior_of_its_own(cls, name, rewritten, sample):
            rewritten = undeclared_hint(rewritten)
        rewritten = _rewrite(rewritten, where, contents, (), sample)
        if rewritten is hint:
            continue
        _replace(owner, name, hint, rewritten)
        if any(map(alias_in, (hint, *get_args(hint)))):  # For `state_fields` in message_codec.py.
            cast(Any, owner).__aliased__ = {*vars(owner).get("__aliased__", ()), name}
    _check_former_names(cls, {*fields})
    return fields


def _may_be_naive(owner: type) -> bool:
    """Return whether a class's datetimes may be naive. Those of leftfold's own classes may not,
    since these classes are defined once, for all cluster versions."""
    return Definitions.rules.zones_kept and owner.__module__.partition(".")[0] != "leftfold"


def _replace(owner: type, name: str, hint: Any, rewritten: Any) -> None:
    replace_annotation(owner, name, rewritten)
    # The first form of each annotation is kept for `_shows_set`.
    cast(Any, owner).__written__ = {name: hint, **vars(owner).get("__written__", {})}


def _rewrite_fields(cls: Any, rewrite: Callable[[Any], Any]) -> None:
    """Replace each annotation of a class by what `rewrite` makes of it."""
    if not _has_fields(cls):
        return
    for name, owner, hint in _hints(cls):
        if (rewritten := rewrite(hint)) is not hint:
            _replace(owner, name, hint, rewritten)


def _without_was(owner: type, name: str, hint: Any) -> Any:
    """Record a field's former names on its class, and return its hint without `Was`, which would
    keep the field off the fast paths."""
    if get_origin(hint) is not Annotated:
        return hint
    inner, *notes = get_args(hint)
    renames = [note for note in notes if isinstance(note, Was | _RecordedWas)]
    former = tuple(name for note in renames for name in note.names)
    if not former:
        return hint
    if "__boxed__" in vars(owner):  # leftfold has generated this class, to wrap a value.
        raise DefinitionError(
            f"{owner.__qualname__}: Was cannot rename a return value, or a field of a rejection; "
            "remove it from this type"
        )
    known: dict[str, tuple[str, ...]] = vars(owner).get("__former_names__", {})
    cast(Any, owner).__former_names__ = known | {name: former}
    Renamer.is_needed = True
    kept_notes = [note for note in notes if not isinstance(note, Was | _RecordedWas)]
    if is_typed_dict(owner):
        kept_notes.append(_RecordedWas(former))
    return cast(Any, Annotated)[(inner, *kept_notes)] if kept_notes else inner


def _wrapped_by(hint: Any) -> Any:
    """Return the type behind a NewType or an alias, or None for any other hint."""
    if isinstance(hint, ALIAS):
        return hint.__value__
    return getattr(hint, "__supertype__", None)


def _leads_to_was(hint: Any, seen: set[int]) -> bool:
    """Return whether there is a `Was` in a type, or in a class inside it."""
    if isinstance(hint, Was | _RecordedWas) or (_has_fields(hint) and former_names_of(hint)):
        return True
    parts = get_args(hint)
    if is_tagged_union(hint):
        parts = hint.alternatives
    elif is_collection(hint):
        parts = [hint.plain]
    elif _has_fields(hint) and id(hint) not in seen:
        seen.add(id(hint))
        parts = [field for _, _, field in _hints(hint)]
    elif _wrapped_by(hint) is not None and id(hint) not in seen:
        seen.add(id(hint))
        parts = [_wrapped_by(hint)]
    return any(_leads_to_was(part, seen) for part in parts)


def _check_former_names(cls: type, taken: set[str]) -> None:
    """Refuse a former name that is also another field's name, now or formerly. `taken` begins with
    the current names, and is extended here."""
    for name, former_names in former_names_of(cls).items():
        for former in former_names:
            if former in taken:
                raise DefinitionError(
                    f"{cls.__qualname__}.{name}: its former name {former!r} is in use, so stored "
                    "values would be ambiguous; give the other field a name that was never used"
                )
            taken.add(former)


def _hints(cls: type) -> Iterator[tuple[str, type, Any]]:
    """Yield each field's name, the class that annotates it, and its type. field_rules.py refuses a
    field without an annotation."""
    annotations_by_base = {base: own_annotations(base) for base in cls.__mro__}
    # A NamedTuple lists its fields in `_fields`, and a TypedDict has only its annotations.
    fields = (
        field_names(cls) if is_record(cls) else getattr(cls, "_fields", annotations_by_base[cls])
    )
    for name in fields:
        owner = next((base for base, names in annotations_by_base.items() if name in names), None)
        if owner is not None:
            yield name, owner, _evaluated(owner, name, annotations_by_base[owner][name])


def hints_of(cls: type) -> Iterator[Any]:
    """Return the types of a record's fields."""
    return (hint for _, _, hint in _hints(cls))


def _evaluated(owner: type, name: str, written: Any) -> Any:
    """Evaluate one annotation. If it is a string with a name that a member of the class hides, the
    result replaces the annotation, since msgspec and `get_type_hints` would evaluate it wrongly."""
    if written in PLAIN:
        return written
    hint = written
    hiding = set[str]()  # The names of the class's members that hide a name outside of it.
    if not _is_evaluated(written):
        module = getattr(sys.modules.get(owner.__module__), "__dict__", {})
        hiding = hiding_members(vars(owner), module)
        members = {known: value for known, value in vars(owner).items() if known not in hiding}
        hint = evaluated(written, module, members | type_parameters(owner))
    if _mistakes_for_builtin(hint, owner.__name__):
        raise NameError(f"name {owner.__name__!r} is not defined")
    if hiding and hint != written and not hiding.isdisjoint(re.findall(r"\w+", str(written))):
        replace_annotation(owner, name, hint)
    return hint


def _is_evaluated(hint: Any) -> bool:
    """Return whether a hint consists of classes alone, as most do. Evaluating it would slow every
    start."""
    if get_origin(hint) is Annotated:
        return _is_evaluated(hint.__origin__)
    if isinstance(hint, GenericAlias | UnionType):
        return all(map(_is_evaluated, get_args(hint)))
    return isinstance(hint, type)


def _mistakes_for_builtin(hint: Any, name: str) -> bool:
    """Tell whether a hint has resolved `name` to a built-in exception. That happens while an app's
    class such as `Warning` is still being defined."""
    if isinstance(hint, type) and hint is vars(builtins).get(name):
        return issubclass(hint, BaseException)
    return any(_mistakes_for_builtin(part, name) for part in get_args(hint))


# `_rewrite` takes the first of these cases that applies:
#
# 1. A type whose values are undeclared is replaced (`_untyped`).
# 2. An alias is expanded. A NewType stays, unless it hides a `Was`.
# 3. A datetime, a time or an `Annotated` type gets its notes.
# 4. A deque, a defaultdict or a Counter becomes a `Collection`.
# 5. A class with fields is only listed in `contents`; `prepare_annotations` gets to it later.
# 6. A union or another container has its arguments rewritten.
#
# A class may be prepared again, so a `TaggedUnion` or a `Collection` may be there already. Its
# parts are then visited only to fill `contents`.
def _rewrite(
    hint: Any,
    where: str,
    contents: Contents,
    aliases: tuple[Any, ...],
    sample: Sample = lambda: None,
    notes: tuple[Any, ...] = (),
) -> Any:
    """Rewrite one hint, and return the same object if nothing changes. `notes` are the `Annotated`
    metadata around the hint. The opening of this file explains the other arguments."""
    if hint in PLAIN:
        return hint
    if contents.is_sent and is_model(hint):
        adapt_model(hint)
    replacement = _untyped(hint, contents, aliases)
    if replacement is not None:
        contents.has_undeclared_part = True
        return replacement
    origin, arguments = get_origin(hint), get_args(hint)
    contents.has_undeclared_part |= hint in BARE  # Such as `list`, without a type for its items.
    if (alias := alias_in(hint)) is not None:
        if alias in aliases:
            raise DefinitionError(f"{where}: recursive aliases such as {alias} {RECURSIVE}")
        given = tuple(_rewrite(part, where, contents, aliases) for part in arguments)
        try:
            value = value_of(alias, given)
        except DefinitionError as error:
            raise DefinitionError(f"{where}: {error}") from error
        return _rewrite(value, where, contents, (*aliases, alias), sample, notes)
    if _wrapped_by(hint) is not None and _leads_to_was(hint, set()):
        # Only a NewType that hides a `Was` is unwrapped. Others stay, since the builds in existing
        # logs rely on how msgspec reads their contents.
        return _rewrite(_wrapped_by(hint), where, contents, aliases, sample, notes)
    if origin is None and _wrapped_by(hint) is not None:
        contents.hides_classes |= _leads_to_class(hint)
        return WrappedConstraints(_rewrite_fields).noted(hint)
    if isinstance(hint, typing.ForwardRef):
        # get_type_hints resolves every quoted name, except an alias that it is already expanding.
        name = hint.__forward_arg__
        raise DefinitionError(f"{where}: recursive aliases such as {name} {RECURSIVE}")
    if is_tagged_union(hint):
        contents.has_union = True
        for alternative in hint.alternatives:
            _rewrite(alternative, where, contents, aliases)
        return hint
    if origin is Iterable and not contents.is_state:
        return _rewrite(GenericAlias(list, arguments), where, contents, aliases, sample, notes)
    if hint in DATETIME:
        # NAIVE gets AWARE too, so that msgspec refuses the field: nothing would keep zones out.
        return hint if contents.may_be_naive and NAIVE not in notes else Annotated[hint, AWARE]
    if hint is time:
        return Annotated[hint, NAIVE]
    if origin is Annotated:
        rewritten = _rewrite_annotated(hint, where, contents, aliases, sample)
        return _with_constraints_note(rewritten, arguments[1:])
    contents.has_deque |= (hint.cls if is_collection(hint) else origin or hint) is deque
    if is_collection(hint):
        _rewrite(hint.plain, where, contents, aliases)
        return hint
    if (origin or hint) in COLLECTIONS:
        parts = _rewrite_parts(hint, where, contents, aliases, partial(item_of, sample))
        return collection_hint(origin or hint, parts, notes, sample(), contents.is_state)
    if is_generic_dataclass(hint):
        return _rewrite_generic(hint, where, contents, aliases)
    if _has_fields(origin or hint):
        if not origin:
            contents.classes.append(hint)
        contents.hides_classes |= origin is not None
        return hint
    contents.has_set |= (origin or hint) in (set, frozenset)
    if origin is None or origin is Literal:
        return hint
    if origin in (Union, UnionType):
        return _rewrite_union(hint, where, contents, aliases, sample)
    parts = _rewrite_parts(hint, where, contents, aliases, partial(item_of, sample))
    return _with_parts(hint, parts)


def _with_constraints_note(hint: Any, written_notes: tuple[Any, ...]) -> Any:
    """Add to a rewritten hint the note that gathers the constraints among its original notes, if
    there are any (constraints.py)."""
    note = note_for(written_notes)
    if note is None:
        return hint
    inner, *kept = get_args(hint) if get_origin(hint) is Annotated else (hint,)
    return annotated(inner, [*kept, *shadowed_notes(kept, written_notes), note])


def _untyped(hint: Any, contents: Contents, aliases: tuple[Any, ...]) -> Any:
    """Return the replacement for a hint whose values have no declared type, or None for any other
    hint."""
    if (contents.is_sent or contents.may_be_open) and (hint is object or is_json_alias(hint)):
        return Any  # A class may be in both the state and a message, so both get `Any`.
    if contents.is_sent and (enum := tuple_enum_hint(hint)) is not None:
        contents.has_tuple_enum = True
        return enum
    return _undeclared_replacement(hint, aliases) if contents.may_be_open else None


def _undeclared_replacement(hint: Any, aliases: tuple[Any, ...]) -> Any:
    """Return the replacement for a hint in the state that leaves its values undeclared, or None."""
    if is_any(hint):
        return hint
    wrapped = getattr(hint, "__supertype__", None)
    if wrapped is not None:
        return _undeclared_replacement(wrapped, aliases)
    # Either of these is a recursive alias, which msgspec cannot follow.
    if isinstance(hint, typing.ForwardRef) or (
        alias_in(hint) is not None and alias_in(hint) in aliases
    ):
        return undeclared_hint(Any)
    return undeclared_hint(hint) if is_undeclared_hint(hint, hints_of) else None


def _rewrite_parts(
    hint: Any, where: str, contents: Contents, aliases: tuple[Any, ...], sample: Sample
) -> tuple[Any, ...]:
    """Return the rewritten type arguments of a container or a union."""
    arguments = get_args(hint)
    is_mapping = get_origin(hint) in (dict, defaultdict, Counter)
    if contents.may_be_open and is_mapping and is_open_key(arguments[0]):
        arguments = undeclared_hint(arguments[0]), *arguments[1:]
    return tuple(_rewrite(part, where, contents, aliases, sample) for part in arguments)


def _with_parts(hint: Any, parts: tuple[Any, ...]) -> Any:
    """Return the hint with these type arguments, or the hint itself if they are its own."""
    is_same = all(part is argument for part, argument in zip(parts, get_args(hint), strict=True))
    return hint if is_same else subscripted(get_origin(hint), parts)


def _rewrite_union(
    hint: Any, where: str, contents: Contents, aliases: tuple[Any, ...], sample: Sample
) -> Any:
    """Rewrite a union. In the state, a union becomes undeclared if its members could not be told
    apart by their bytes."""
    classes_before = len(contents.classes)
    parts = _rewrite_parts(hint, where, contents, aliases, sample)
    if any(map(_is_fixed_tuple, parts)):
        # msgspec 0.23 would mistake a limit for the type of an item, and crash the process.
        parts = tuple(map(with_limits_as_constraints, parts))
    needs_tags = sum(map(_count_classes, parts)) > 1
    if not contents.may_be_open or _can_be_declared(parts):
        contents.has_union |= needs_tags
        return _union(parts, where) if needs_tags else _with_parts(hint, parts)
    # The union is undeclared as a whole, so its classes need not be prepared.
    del contents.classes[classes_before:]
    contents.has_undeclared_part = True
    return undeclared_hint(*parts)


def _is_fixed_tuple(hint: Any) -> bool:
    """Return whether a hint is a tuple of a fixed length, such as `tuple[int, str]`."""
    if get_origin(hint) is Annotated:
        return _is_fixed_tuple(get_args(hint)[0])
    return get_origin(hint) is tuple and get_args(hint)[-1:] not in ((), (...,))


def _can_be_declared(parts: tuple[Any, ...]) -> bool:
    """Return whether the members of a union can be told apart by their bytes, or by the tags of
    their classes."""
    if any(map(is_any, parts)):
        return False
    non_classes = [part for part in parts if not _count_classes(part) and part is not NoneType]
    if not non_classes:
        return True
    if len(non_classes) == 1 and len(parts) == 2 and NoneType in parts:  # It is just `X | None`.
        return True
    # msgspec's verdict on a class depends on annotations that are yet to be rewritten, so ask it
    # only about the outlines of the members.
    outlines = tuple(_outline(part) for part in parts)
    if any(map(is_collection, non_classes)) or is_refused_by_msgspec(cast(Any, Union)[outlines]):
        return False
    # All members that are encoded as maps have the outline `dict`, so msgspec has seen only one.
    # Several maps can be told apart only if all of them are classes, which get tags.
    maps_count = sum(outline is dict for outline in outlines)
    return maps_count <= 1 or all(_outline(part) is not dict for part in non_classes)


def _outline(hint: Any) -> Any:
    """Return a type that is encoded as this one is, but says nothing about its contents."""
    if _count_classes(hint) or is_typed_dict(hint) or dict_hint(hint):
        return dict
    if is_named_tuple(hint):
        return tuple[Any]
    origin = get_origin(hint)
    if origin in (list, set, frozenset, tuple):
        # The id keeps two arrays distinct, which `Union` would otherwise merge into one.
        return origin[Annotated[Any, id(hint)]]  # pyright: ignore
    return dict if origin is dict else hint


def is_generic_dataclass(hint: Any) -> bool:
    """Return whether a hint is a dataclass with type arguments, such as `Page[Order]`."""
    cls = get_origin(hint)
    return isinstance(cls, type) and is_record(cls) and not attrs.has(cls)


def _rewrite_generic(hint: Any, where: str, contents: Contents, aliases: tuple[Any, ...]) -> Any:
    """Rewrite a generic dataclass. Only a message's own field may have one, since a nested record
    may be a part of the state too."""
    if contents.is_state:
        raise DefinitionError(f"{where}: {GENERIC}")
    cls: Any = get_origin(hint)
    cls.__is_parametrized__ = True
    contents.classes.append(cls)
    return cls[tuple(_rewrite(part, where, contents, aliases) for part in get_args(hint))]


def _rewrite_annotated(
    hint: Any, where: str, contents: Contents, aliases: tuple[Any, ...], sample: Sample
) -> Any:
    """Rewrite the type inside an `Annotated`, and put the notes that still apply around it."""
    inner, *notes = get_args(hint)
    if any(isinstance(note, Was) for note in notes):
        raise DefinitionError(
            f"{where}: put Was around the whole type, and outside any NewType or `type` alias, as "
            'in Annotated[int | None, Was("cents")]'
        )
    if (inner in DATETIME and AWARE in notes) or (inner is time and NAIVE in notes):
        return hint
    rewritten = _rewrite(inner, where, contents, aliases, sample, tuple(notes))
    # A Table is itself an `Annotated` type, whose note describes its keys and values. Within a
    # generic alias, that note may be out of date, and the Table is then made anew.
    if rewritten is inner and aliases and get_origin(inner) is Table:
        table = cast(Any, Table)[get_args(inner)]
        if get_args(table)[1] not in notes:  # Its note still has the alias's parameters.
            return table
    if rewritten is inner:
        return hint
    if dict_hint(inner) and get_origin(rewritten) is Annotated:  # A new Table, with its own note.
        return rewritten
    # The Collection has taken over the limits, which msgspec would refuse here.
    if is_collection(rewritten):
        notes = [note for note in notes if not isinstance(note, msgspec.Meta)]
    return cast(Any, Annotated)[(rewritten, *notes)] if notes else rewritten


def _leads_to_class(hint: Any, aliases: tuple[Any, ...] = ()) -> bool:
    """Return whether a type mentions a class with fields. `aliases` are those being expanded."""
    parts = [*get_args(hint)]
    if (alias := alias_in(hint)) is not None and alias not in aliases:
        parts, aliases = [*parts, alias.__value__], (*aliases, alias)
    elif hasattr(hint, "__supertype__"):
        parts.append(hint.__supertype__)
    if _has_fields(get_origin(hint) or hint):
        return True
    return any(_leads_to_class(part, aliases) for part in parts)


def _has_fields(cls: Any) -> bool:
    return isinstance(cls, type) and (is_record(cls) or is_named_tuple(cls) or is_typed_dict(cls))


def _count_classes(hint: Any) -> int:
    """Return how many record classes a member of a union stands for."""
    if is_tagged_union(hint):
        return len(hint.classes)
    return is_generic_dataclass(hint) or (isinstance(hint, type) and is_record(hint))


def _union(parts: tuple[Any, ...], where: str) -> type[TaggedUnion]:
    """Return the `TaggedUnion` for these members, or refuse them if tags could not tell them apart.
    A member that is itself such a union is flattened."""
    flat = [member for part in parts for member in getattr(part, "alternatives", (part,))]
    classes = list(dict.fromkeys(filter(_count_classes, flat)))
    if len({cls.__name__ for cls in classes}) < len(classes):
        raise DefinitionError(f"{where}: two classes of this union have the same name; rename one")
    if any(map(is_collection, flat)):
        raise DefinitionError(
            f"{where}: only None can be an alternative to a deque, a defaultdict or a Counter"
        )
    if any(
        dict_hint(member) or is_typed_dict(member) or (get_origin(member) or member) is dict
        for member in flat
    ):
        raise DefinitionError(
            f"{where}: a union cannot hold classes and a dict; put the dict in a class of its own"
        )
    return _tagged_union(tuple(dict.fromkeys(flat)))


@cache
def _tagged_union(alternatives: tuple[Any, ...]) -> type[TaggedUnion]:
    """Make the class that stands for a union, and give each class in it its name as a tag."""
    classes = {member.__name__: member for member in alternatives if _count_classes(member)}
    others = tuple(member for member in alternatives if not _count_classes(member))
    for tag, cls in classes.items():
        (get_origin(cls) or cls).__union_tag__ = tag
    TaggedUnion.exists = True
    body = {
        "classes": classes,
        "alternatives": alternatives,
        "others": cast(Any, Union)[others] if others else None,
    }
    return cast(Any, type(TaggedUnion))(" | ".join(classes), (TaggedUnion,), body)


def generic_fields(root: type) -> Iterator[str]:
    """Yield the fields of this class that have a type variable or a generic class."""
    for name, owner, hint in _hints(root):
        if _is_generic(vars(owner).get("__written__", {}).get(name, hint)):
            yield f"{root.__qualname__}.{name}"


def _is_generic(hint: Any) -> bool:
    origin = get_origin(hint)
    if isinstance(hint, TypeVar) or (
        _has_fields(origin) and "__is_parametrized__" not in vars(origin)
    ):
        return True
    return any(map(_is_generic, get_args(hint)))
