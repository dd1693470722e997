"""Fails a command or a query that has made writes which no commit would keep.

Such a write would be lost silently: a query stores nothing, and neither does a write to an actor
after its deletion. The one exception is a default of a defaultdict that a nested query returns.
That is stored, so that the caller can change it.

lost_writes.c reads the undo log, and calls these functions with the writes whose owner it cannot
find. Their verdicts are replicated, so each search is complete, and asks only which objects lead to
which.

The *undo log* lists a transaction's writes, each with the object that was written to. That object
may lie deep inside an actor, so this file searches the actors for it. An object's *parts* are the
records and containers that it leads to. A *plain object* is an instance of an ordinary class, which
is stored as its attributes.
"""

import gc
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Sized
from functools import partial
from typing import Any, cast

from .. import _native
from ..checks.notices.app_warnings import line_naming, place_of
from ..codec.records import field_names, is_record
from ..errors import ContextMisuse
from ..fields.default_values import can_change
from ..protocol.file_paths import file_name
from ..table import Table

CONTAINERS = (list, tuple, dict, set, deque, Table)
SEARCHED_MAX = 10_000
"""The most objects that `may_hold` looks at."""

Logged = list[tuple[int, object]]
"""Positions in the undo log, each with the object that was written to or deleted."""
Default = tuple[defaultdict[Any, Any], object, Any]
"""A defaultdict, a key that it lacks, and the value that a query has read there."""


def check_query_writes(writes: Logged, actors: Iterable[object]) -> None:
    """Raise if a query has written to a part of one of these actors. A query may write inside a
    plain object."""
    written = {id(owner) for _, owner in writes}
    distinct_actors = {id(actor): actor for actor in actors}
    for actor in distinct_actors.values():
        if changed := _changed_part(actor, written, enters_plain=False):
            raise _query_has_written(changed)


def _query_has_written(changed: str) -> ContextMisuse:
    return ContextMisuse(
        f"a query has changed {changed}, and queries store nothing: make it a @command or a method "
        "without a decorator, or let it change a copy"
    )


def check_deletions(deletions: Logged, writes: Logged, handler: object) -> None:
    """Raise if an actor was written to after its deletion."""
    last_writes = {id(owner): position for position, owner in sorted(writes, key=_position)}
    for deleted_at, actor in deletions:
        part_ids = (id(part) for part in _parts([actor]))
        written = {part_id for part_id in part_ids if last_writes.get(part_id, 0) > deleted_at}
        if written:
            file, line = place_of(line_naming(handler, ["delete"]))
            raise ContextMisuse(
                f"{_changed_part(actor, written)} is changed after its deletion "
                f"({file_name(file)}:{line}), so the change would be lost: delete the actor last, "
                "or get a new one with `at`"
            )


def _position(write: tuple[int, object]) -> int:
    return write[0]


def _changed_part(actor: object, written: set[int], *, enters_plain: bool = True) -> str:
    """Name the part of an actor that leads to an object with one of the `written` ids: the actor
    itself, or one of its fields. Returns "" if none does."""
    name = type(actor).__qualname__
    if id(actor) in written:
        return f"a field of {name}"
    for field in field_names(type(actor)):
        value = _native.unlogged(partial(_field_of, actor), field)
        if any(id(part) in written for part in _parts([value], enters_plain=enters_plain)):
            return f"{name}.{field}"
    return ""


def _field_of(actor: object, name: str) -> object:
    return getattr(actor, name, None)


def shares_parts(answer: object, made: Iterable[object]) -> bool:
    """Whether a caller could change one of the objects that a query has made, through its answer."""
    return not _mutable_ids(made).isdisjoint(_exposed_ids(answer))


def store_defaults(answer: object, defaults: list[Default]) -> None:
    """Store the defaults that a nested query returns, so that its caller can change them."""
    exposed = _exposed_ids(answer)
    for mapping, key, value in defaults:
        factory = mapping.default_factory
        # These factories make an empty default, so the query must have added any items.
        if factory in (list, set) and value:
            raise _query_has_written("a default of a defaultdict")
        if exposed and not exposed.isdisjoint(_mutable_ids([value])):
            mapping.setdefault(key, value)


def _mutable_ids(roots: Iterable[object]) -> set[int]:
    return {id(part) for part in _parts(roots) if can_change(part)}


def _exposed_ids(answer: object) -> set[int]:
    """Return the ids of the objects that an answer leads to. The state holds nothing that a query
    has made, so the search does not enter it."""
    return {id(part) for part in _parts([answer], enters_state=False)}


def _parts(
    roots: Iterable[object], *, enters_state: bool = True, enters_plain: bool = True
) -> Iterator[object]:
    """Yield the records and containers that the roots lead to. This follows references as the garbage
    collector does, since reading a field may be logged.

    Without `enters_state`, an object of the state is yielded, but its own parts are not.
    `enters_plain` does the same for plain objects.
    """
    waiting = [*filter(_has_parts, roots)]
    seen = {*map(id, waiting)}
    while waiting:
        value = waiting.pop()
        yield value
        is_plain = _is_plain_object(value)
        if not enters_state and _native.is_in_state(value):
            continue
        if not enters_plain and is_plain:
            continue
        for part in filter(_has_parts, _referents(value)):
            if id(part) not in seen:
                seen.add(id(part))
                waiting.append(part)


def _has_parts(value: object) -> bool:
    """Return whether the search enters a value. `has_owner` is true for the objects without a
    declared type that an actor holds."""
    return isinstance(value, CONTAINERS) or is_record(type(value)) or _native.has_owner(value)


def _is_plain_object(value: object) -> bool:
    """Return whether a value is stored as its attributes, in a dict or in slots."""
    has_slots = (
        _native.has_owner(value)
        and not isinstance(value, CONTAINERS)
        and not is_record(type(value))
    )
    return has_slots or _native.is_plain_object(cast(object, value))


def _referents(value: object) -> list[object]:
    """Return the objects that a value refers to. This adds a plain object's __dict__, to which its
    writes are logged, since the collector may pass over it."""
    found = gc.get_referents(value)
    return [*found, _native.attributes_of(value)] if _native.is_plain_object(value) else found


def may_hold(root: object, written: list[object]) -> bool:
    """Whether the root leads to one of these objects, or is too large to tell."""
    wanted = {*map(id, written)}
    found = [root]
    for value in found:  # The list grows during the loop, which makes the search breadth-first.
        if id(value) in wanted or len(found) + _size_of(value) > SEARCHED_MAX:
            return True
        found += filter(_has_parts, _referents(value))
    return False


def _size_of(value: object) -> int:
    return len(cast(Sized, value)) if isinstance(value, CONTAINERS) else 0
