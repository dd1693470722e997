"""Finds instances of subclasses in a message, which its receiver would decode as the declared class.

In a reply or an event, that loss is intended, since it keeps the subclass's fields private. But a
method would get an argument without its fields and its behavior, so such arguments are refused.

A *record* is an instance of an attrs class or a dataclass. A *hook* is a method such as
`__post_init__`, which runs when an object is constructed. `members` are the alternatives of a
declared type. A message class's `__record_types__` has the record classes that its fields declare,
at any depth (fields/annotations.py).
"""

from collections import deque
from collections.abc import Iterator
from functools import lru_cache
from itertools import repeat
from typing import Any, cast, get_origin

from msgspec import inspect

from .json_input import alternatives, item_types, type_info
from .records import CLASSES_MAX, HOOKS, field_names, is_record
from .unions import UNTOUCHED


def may_hold_subclasses(cls: type) -> bool:
    """Return whether a class that this message's fields declare has a subclass."""
    for record in cls.__dict__.get("__record_types__", ()):  # `any` would take twice as long.
        if type.__subclasses__(record):
            return True
    return False


def holds_subclass(message: object) -> bool:
    """Return whether a message that can be encoded holds a subclass that none of its fields
    declares."""
    declared: frozenset[type] = vars(type(message))["__record_types__"]
    waiting: list[Any] = [message]
    while waiting:
        value = waiting.pop()
        cls = cast(type[Any], type(value))
        if cls in UNTOUCHED:
            continue
        if isinstance(value, dict):
            waiting += cast(dict[Any, Any], value).items()
        elif isinstance(value, list | tuple | set | frozenset | deque):
            waiting += cast(list[Any], value)
        elif is_record(cls):
            base = next((base for base in cls.__mro__ if base in declared), cls)
            if base is not cls:
                return True
            waiting += (getattr(value, name, None) for name in field_names(base))
    return False


def refuse_subclasses(message: object, error: type[TypeError] = TypeError) -> None:
    """Raise if the method that takes this message would get another class than it holds, or an
    object whose hook has never run."""
    cls = type(message)
    if not may_hold_subclasses(cls) and not _holds_hooks(cls):
        return
    for value, members in _records_and_dicts(message):
        if not is_record(value.__class__):
            _refuse_unconstructed(cls, members, error)
        elif base := _base_in(value.__class__, members):
            raise error(_describe(cls, value.__class__, base))


def cut_classes(message: object) -> Iterator[tuple[type, type]]:
    """List the class of each object that would arrive as another, with the class that it would get."""
    for value, members in _records_and_dicts(message):
        if base := _base_in(value.__class__, members):
            yield value.__class__, base


def _base_in(cls: type, members: list[inspect.Type]) -> type | None:
    """Find the declared base of a class that is not declared itself."""
    record = _nearest_record(cls, members)
    if record is None:
        return None
    base = get_origin(record.cls) or record.cls
    return None if base is cls else base


def _records_and_dicts(message: object) -> Iterator[tuple[Any, list[inspect.Type]]]:
    """Yield the records and dicts in a message that can be encoded, each with the types that its
    field declares."""
    waiting: list[tuple[Any, inspect.Type]] = [(message, type_info(type(message)))]
    while waiting:
        value, info = waiting.pop()
        if value.__class__ in UNTOUCHED:
            continue
        members = alternatives(info)
        if is_record(value.__class__):
            yield value, members
            record = _nearest_record(value.__class__, members)
            fields = record.fields if record else ()  # The receiver's decoder judges any other.
            waiting += ((getattr(value, field.name, None), field.type) for field in fields)
        elif isinstance(value, dict):
            yield value, members
            waiting += _typed_entries(cast(dict[Any, Any], value), members)
        elif isinstance(value, list | tuple | set | frozenset | deque):
            waiting += zip(cast(Any, value), item_types(members) or (), strict=False)


@lru_cache(CLASSES_MAX)
def _holds_hooks(cls: type) -> bool:
    return any(map(_has_hook, vars(cls).get("__record_types__", ())))


def _has_hook(cls: object) -> bool:
    return any(hasattr(cls, name) for name in HOOKS)


def _refuse_unconstructed(
    message: type, members: list[inspect.Type], error: type[TypeError]
) -> None:
    """Refuse a dict that stands for a record with a hook. The hook has never run on it, and a
    decoder would not let the hook change anything."""
    for member in members:
        if isinstance(member, inspect.DataclassType) and _has_hook(member.cls):
            name = member.cls.__name__
            raise error(f"a dict in {message.__qualname__} would skip a hook: pass a {name}")


def _nearest_record(cls: type, members: list[inspect.Type]) -> inspect.DataclassType | None:
    """Return the alternative that declares this class, or else its nearest base, or None."""
    records = [member for member in members if isinstance(member, inspect.DataclassType)]
    by_class = {get_origin(record.cls) or record.cls: record for record in records}
    return next((by_class[base] for base in cls.__mro__ if base in by_class), None)


def _typed_entries(
    value: dict[Any, Any], members: list[inspect.Type]
) -> Iterator[tuple[Any, inspect.Type]]:
    for member in members:
        if isinstance(member, inspect.DictType):
            yield from zip(value, repeat(member.key_type))
            yield from zip(value.values(), repeat(member.value_type))
        elif isinstance(member, inspect.DataclassType):  # A TypedDict, for example.
            yield from ((value.get(field.name), field.type) for field in member.fields)


def _describe(message: type, sent: type, base: type) -> str:
    lost = ", ".join(name for name in field_names(sent) if name not in field_names(base))
    return (
        f"a {sent.__name__} in {message.__qualname__} would arrive as a {base.__name__}"
        f"{lost and f', without {lost}'}: declare `{base.__name__} | {sent.__name__}`, or pass a "
        f"{base.__name__}"
    )
