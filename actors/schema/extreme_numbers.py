"""Finds the numbers that no request may hold: NaN, infinities and absurd Decimals.

NaN fails every comparison, so it passes a handler's checks, and arithmetic on 1E+999999 can stall a
replica. A field accepts them if its annotation has `Unbounded`, or if the value is its default. A
*correction*, which is an operator's direct change to the state, may also replace a value that has
one, since a handler may store such numbers.

A replica applies this to every request and correction, so its verdicts and error texts must not
change within a cluster version. The codec in C leaves such numbers to Python. A web server asks
too, to keep them out of the log.
"""

import dataclasses
import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from decimal import Decimal
from enum import Flag
from functools import lru_cache
from itertools import chain, cycle
from types import UnionType
from typing import Annotated, Any, Literal, Union, cast, get_args, get_origin, get_type_hints

import attrs
import msgspec

from ..access.web_options import Unbounded
from ..codec.containers import is_collection, is_typed_dict
from ..codec.field_types import has_only_scalars, scalar_class
from ..codec.json_input import type_info
from ..codec.records import CLASSES_MAX, field_names, holds_any, is_record
from ..codec.unions import is_tagged_union
from ..fields.constraints import all_members
from ..protocol.entry_rules import RUNNING_ENTRY
from ..table import Table

EXPONENT_MAX = 100
"""A Decimal has at most about this many digits on each side of its point."""
REMEDY = "to accept it, declare its type as Annotated[..., Unbounded]"
FRACTIONAL = float, Decimal
PLAIN = frozenset((int, str, bytes, bool, type(None)))
"""The types that cannot hold an extreme number."""
KEY_QUALIFIERS = ("Required", "NotRequired", "ReadOnly")
"""The wrappers that a TypedDict allows around the type of a key."""


@lru_cache(CLASSES_MAX)
def may_be_extreme(cls: type) -> bool:
    """Return whether messages of this class must be checked for extreme numbers."""
    if has_only_scalars(cls):  # msgspec takes long to describe a class.
        return any(field.type in FRACTIONAL for field in attrs.fields(cls))
    if holds_any(cls):  # A field of type `Any` may hold any number.
        return bool(_checked_fields(cls))
    infos = (member.info for member in all_members(type_info(cls)))
    return any(scalar_class(info) in FRACTIONAL for info in infos) and bool(_checked_fields(cls))


def usual_numbers_only(decode: Callable[[bytes], Any]) -> Callable[[bytes], Any]:
    """Wrap the decoder of a request, so that it raises for an extreme number."""

    def decode_usual(body: bytes) -> Any:
        message = decode(body)
        if RUNNING_ENTRY.rules.values_unchanged and (reason := extreme_number(message)):
            raise msgspec.ValidationError(f"{reason}: {REMEDY}")
        return message

    return decode_usual


def is_extreme_for(value: object, fields: Sequence[tuple[type, str]]) -> bool:
    """Return whether a value has an extreme number that its location does not accept. `fields` lead
    to that location, each with its class, outermost first."""
    if any(name not in _checked_fields(cls) for cls, name in fields):
        return False
    return holds_extreme(value) and not _is_same(value, _default(*fields[-1]))


def holds_extreme(value: object) -> bool:
    """Return whether a value holds an extreme number, outside of any field that accepts one."""
    return _find(value) is not None


def is_unbounded(hint: Any) -> bool:
    """Return whether a field with this annotation is exempt from the check."""
    return any(leaf is Unbounded for leaf in _leaves(hint))


def extreme_number(message: object) -> str | None:
    """Return the reason for refusing a decoded message, if there is one."""
    found = _find(message)
    if found is None:
        return None
    path, number = found
    if isinstance(number, Decimal) and number.is_finite():
        wanted = f"have at most {EXPONENT_MAX} digits on each side of the point"
    else:
        wanted = "be a finite number"
    return f"`{path[1:]}` must {wanted}, not {number!s:.40}"


def _find(value: Any, hint: Any = None) -> tuple[str, float | Decimal] | None:
    """Return the path to the first extreme number in a value, such as ".order.price", and that
    number. Return None if there is none.

    `hint` is the value's annotation. It is needed because the fields of a TypedDict may be
    `Unbounded` too, and only the hint can tell that a dict is a TypedDict.
    """
    cls = cast("type[Any]", type(value))
    if cls in PLAIN or issubclass(cls, Flag):  # A flag is a collection that contains itself.
        return None
    if isinstance(value, FRACTIONAL):
        return ("", value) if _is_extreme(value) else None
    if hasattr(cls, "_field_defaults") or is_record(cls):  # The first is a NamedTuple.
        for name, declared in _checked_fields(cls).items():
            field_value = getattr(value, name)
            found = _find(field_value, declared)
            if found and not _is_same(field_value, _default(cls, name)):
                path, number = found
                return f".{name}{path}", number
        return None
    if not issubclass(cls, Collection):
        return None
    is_mapping = issubclass(cls, Mapping)
    hint = _container_in(hint, is_mapping)
    if is_typed_dict(hint):
        for name, declared in _checked_fields(hint).items():
            if found := _find(value.get(name), declared):
                path, number = found
                return f".{name}{path}", number
        return None
    # The hints repeat in step with the parts: key and value for a mapping, one for each position of
    # a tuple, or one for all items.
    part_hints = [argument for argument in get_args(hint) if argument is not ...] or [None]
    parts: Iterable[object] = chain.from_iterable(value.items()) if is_mapping else value
    return next(filter(None, map(_find, parts, cycle(part_hints))), None)


def _container_in(hint: Any, is_mapping: bool) -> Any:
    """Return the only mapping among a hint's alternatives, or the only list, tuple or set. Returns
    None unless there is exactly one."""
    found: list[Any] = []
    for choice in _alternatives(hint):
        origin = get_origin(choice)
        is_container = (origin or is_typed_dict(choice)) and origin is not Literal
        if not is_container:
            continue
        is_mapping_hint = is_typed_dict(choice) or origin in (dict, Table)
        if is_mapping_hint == is_mapping:
            found.append(choice)
    return found[0] if len(found) == 1 else None


def _alternatives(hint: Any) -> Iterable[Any]:
    """Return the members of a union, without wrappers such as `Annotated` and `NotRequired`."""
    origin, parts = get_origin(hint), _parts(hint)
    if origin is Annotated or getattr(origin, "_name", None) in KEY_QUALIFIERS:
        return _alternatives(parts[0])
    # A hint with parts but no origin is one of leftfold's own stand-ins (see `_parts`).
    if origin in (Union, UnionType) or (parts and origin is None):
        return (choice for part in parts for choice in _alternatives(part))
    return [hint]


def _is_extreme(number: float | Decimal) -> bool:
    if not isinstance(number, Decimal):
        return not math.isfinite(number)
    # The exponent of a NaN or an infinity is a letter.
    exponent = number.as_tuple().exponent
    return isinstance(exponent, str) or exponent < -EXPONENT_MAX or number.adjusted() > EXPONENT_MAX


def _is_same(value: object, default: object) -> bool:
    """Compare a value with a default by their text, since NaN does not equal itself."""
    try:
        return repr(value) == repr(default)
    except ValueError:  # Python refuses to print an integer of thousands of digits.
        return False


def _default(cls: type, name: str) -> object:
    """Return the default of a field of a NamedTuple, an attrs class or a dataclass."""
    if not is_record(cls):
        return cast(Any, cls)._field_defaults.get(name)
    if attrs.has(cls):
        default: Any = attrs.fields_dict(cls)[name].default
        factory = getattr(default, "factory", None)
        return factory() if factory and not default.takes_self else default
    field = cast(Any, cls).__dataclass_fields__[name]
    has_factory = field.default_factory is not dataclasses.MISSING
    return field.default_factory() if has_factory else field.default


@lru_cache(CLASSES_MAX)
def _checked_fields(cls: Any) -> dict[str, Any]:
    """Return the annotations of the fields to check, by name: those that are not `Unbounded`, and
    may hold more than the types in PLAIN."""
    hints = get_type_hints(cls, include_extras=True)
    names: Iterable[str] = field_names(cls) if is_record(cls) else getattr(cls, "_fields", hints)
    return {
        name: hints[name]
        for name in names
        if not is_unbounded(hints[name])
        and not all(isinstance(leaf, type) and leaf in PLAIN for leaf in _leaves(hints[name]))
    }


def _parts(hint: Any) -> Sequence[Any]:
    """Return the hints directly inside a hint. leftfold replaces two kinds of hint by stand-ins,
    which `get_args` cannot see into: a deque, defaultdict or Counter, and a union of classes."""
    if is_collection(hint):
        return [hint.plain]
    return hint.alternatives if is_tagged_union(hint) else get_args(hint)


def _leaves(hint: Any) -> Iterable[object]:
    """Return the innermost parts of a hint, including the metadata of `Annotated`."""
    parts = _parts(hint)
    return (leaf for part in parts for leaf in _leaves(part)) if parts else [hint]
