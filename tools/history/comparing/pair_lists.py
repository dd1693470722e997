"""Finds the dicts among plain values that JSON shows as lists of [key, value] pairs.

A *plain* value is one that JSON can hold. JSON's keys are text, so other dicts may become pairs.
A dict whose type the app does not declare is then marked, as in
`{"$class": "dict", "$items": [[100, "a"]]}`. A declared dict with keys such as tuples is a bare
list, and only its type says that it is a dict. So the process that has the app sends the paths of
those lists along (`pair_paths`), and the process that compares turns them into `Pairs`
(`mark_pairs`).
"""

from collections.abc import Iterable, Iterator
from typing import Any

from msgspec import inspect

from ....actors.codec.containers import TypedDictType
from ....actors.codec.json_input import alternatives, item_types, record_type
from ....actors.codec.shown_values import CLASS, ITEMS, SEQUENCES, VALUE
from ....actors.codec.unfolding import NAME, REF

PAIR_PATHS = "pair_paths"
"""The key under which an actor's line has the paths of its declared lists of pairs."""
Path = tuple[str | int, ...]
"""The keys and indexes that lead to a value within a plain value."""


class Pairs(list[Any]):
    """The [key, value] pairs of a declared dict."""


def pair_paths(plain: Any, info: inspect.Type, path: Path = ()) -> Iterator[Path]:
    """Yield the path of each list that stands for a dict, in a plain value of this declared type."""
    if plain.__class__ not in (list, dict):
        return
    members = alternatives(info)  # The members of a union, or else just this type.
    mapping = next((each for each in members if isinstance(each, inspect.DictType)), None)
    if plain.__class__ is dict:
        typed_dict = next((each for each in members if isinstance(each, TypedDictType)), None)
        record = record_type(plain, members) or typed_dict
        field_types = {field.name: field.type for field in record.fields} if record else {}
        # A JSON object is a record, with a type for each field, or a dict with one for all values.
        for name, value in plain.items():
            if value_type := field_types.get(name, mapping and mapping.value_type):
                yield from pair_paths(value, value_type, (*path, name))
    elif types := item_types(members):  # The list is declared as a collection of items.
        for at, (item, item_type) in enumerate(zip(plain, types, strict=False)):
            yield from pair_paths(item, item_type, (*path, at))
    elif mapping and _are_pairs(plain):
        yield path
        for at, (_, item) in enumerate(plain):
            yield from pair_paths(item, mapping.value_type, (*path, at, 1))


def mark_pairs(state: Any, paths: Iterable[Path]) -> None:
    """Replace the lists at these paths with `Pairs`."""
    for *steps, last in paths:
        holder = state
        for step in steps:
            holder = holder[step]
        holder[last] = Pairs(holder[last])


def pairs_in(plain: Any) -> list[Any] | None:
    """Return the pairs of a dict that is shown as pairs. Return None for any other value."""
    if isinstance(plain, Pairs):
        return plain
    # Marked sequences have `$items` too, which may happen to look like pairs. The default "tuple"
    # rules out an object without a `$class` in the same test.
    if plain.__class__ is not dict or plain.get(CLASS, "tuple") in (*SEQUENCES, "deque"):
        return None
    return plain[ITEMS] if _are_pairs(plain.get(ITEMS)) else None


def key_label(key: Any) -> str:
    """Return a plain key as a path shows it, such as `100`, `'a'` or `(1, 2)`."""
    if key.__class__ is dict:
        if key.get(CLASS) == "tuple":
            return key_label(key[ITEMS])
        # Any other marked object is shown by its value, its name or its reference, if it has one.
        for mark in (VALUE, NAME, REF):
            if mark in key:
                return str(key[mark])
        return repr(key)
    if key.__class__ is list:
        return f"({', '.join(map(key_label, key))})"
    return repr(key)


def _are_pairs(items: Any) -> bool:
    return items.__class__ is list and all(
        item.__class__ is list and len(item) == 2 for item in items
    )
