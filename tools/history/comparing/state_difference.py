"""Finds how two states of an actor differ: the paths of the fields, and their values on both
sides.

The states are compared as plain values, as they would be in JSON. A dict whose keys are not all
text may come as a list of [key, value] *pairs* (pair_lists.py). Such dicts are matched by key, and
not by position as lists are. Scalars are compared by `repr`, which tells 1 from 1.0 and True.

The two *sides* of a comparison are called `a` and `b` throughout. An actor's *line* is a dict with
the name of its type ("actor"), its "key", its "state" and its "quarantine".
"""

from collections.abc import Iterator
from itertools import chain, islice
from typing import Any, NamedTuple

from attrs import define, field, frozen
from msgspec.json import encode

from ....actors.codec.shown_values import CLASS, ITEMS
from ....actors.codec.unfolding import REF
from ..decoding import Line
from .pair_lists import Pairs, key_label, pairs_in

DIFFERENCES_MAX = 1_000
ABSENT = "absent"
"""The placeholder for a value that one side lacks."""


@frozen
class Difference:
    """One field of one actor, with its values on the sides a and b."""

    actor: str
    key: Any
    field: str
    a: Any
    b: Any

    def line(self) -> Line:
        """Convert the difference to plain values."""
        return {
            "actor": self.actor,
            "key": self.key,
            "field": self.field,
            "a": self.a,
            "b": self.b,
        }


@define
class StateDifferences:
    """The first differences, and how many there are in all."""

    actors: int = 0
    differences: list[Difference] = field(factory=list[Difference])
    left_out: int = 0
    renamed: dict[str, str] = field(factory=dict[str, str])
    """The actor types that have another name on the second side."""

    def add(self, a: Line | None, b: Line | None) -> None:
        """Add one actor whose lines differ. A line is None if that side lacks the actor."""
        if a and b and a["actor"] != b["actor"]:
            self.renamed[a["actor"]] = b["actor"]
            if encode(a | {"actor": b["actor"]}) == encode(b):  # `==` would ignore order and types.
                return
        found = actor_differences(a, b)
        first = next(found, None)
        if first is None:
            assert a and b  # No field differs, but the actor is counted, so it is shown as a whole.
            first = Difference(b["actor"], b["key"], "", a, b)
        found = chain([first], found)
        room = DIFFERENCES_MAX - len(self.differences)
        self.differences += islice(found, room)
        self.left_out += sum(1 for _ in found)  # Those for which there was no room.
        self.actors += 1

    def to_dict(self) -> Line:
        """Convert the differences to plain values."""
        by_type = sorted(self.differences, key=lambda difference: difference.actor)
        return {
            "different_actors": self.actors,
            "differences": [difference.line() for difference in by_type],
            "left_out": self.left_out,
            "renamed": self.renamed,
        }


def actor_differences(a: Line | None, b: Line | None) -> Iterator[Difference]:
    """Yield the differences of one actor. A line is None if that side lacks the actor."""
    known = b or a
    assert known is not None
    name, key = known["actor"], known["key"]
    if a is None or b is None:
        states = (None if line is None else line["state"] for line in (a, b))
        yield Difference(name, key, "", *(ABSENT if state is None else state for state in states))
        return
    if a["quarantine"] != b["quarantine"]:
        yield Difference(name, key, "(quarantine)", a["quarantine"], b["quarantine"])
    for path, value_a, value_b in field_differences("", a["state"], b["state"]):
        yield Difference(name, key, path, value_a, value_b)


def field_differences(path: str, a: Any, b: Any) -> Iterator[tuple[str, Any, Any]]:
    """Yield (path, a, b) for each path at which two plain values differ, as deep as possible."""
    if _have_pairs(a, b) and (entries_a := _entries(a)) and (entries_b := _entries(b)):
        yield from _of_entries(path, entries_a, entries_b)  # Dicts, of which one at least is pairs.
    elif isinstance(a, dict) and isinstance(b, dict):
        yield from _of_dicts(path, a, b)  # pyright: ignore[reportUnknownArgumentType]
    elif isinstance(a, list) and isinstance(b, list):
        yield from _of_lists(path, a, b)  # pyright: ignore[reportUnknownArgumentType]
    elif repr(a) != repr(b):  # pyright: ignore[reportUnknownArgumentType]
        yield path, a, b


def _of_dicts(path: str, a: dict[str, Any], b: dict[str, Any]) -> Iterator[tuple[str, Any, Any]]:
    for name in a | b:
        step = f"{path}.{name}" if name.isidentifier() else f"{path}[{name!r}]"
        yield from field_differences(
            step.removeprefix("."), a.get(name, ABSENT), b.get(name, ABSENT)
        )
    for key_a, key_b in _first_moved(a, b):
        yield f"{path} (order)".strip(), key_a, key_b


class Entries(NamedTuple):
    """A dict whose keys need not be text."""

    items: dict[str, tuple[Any, Any]]
    """Each key with its value, by the key's `repr`."""
    attributes: dict[str, Any]
    """What is shown beside the items, such as the class."""


def _have_pairs(a: Any, b: Any) -> bool:
    """Return whether either value is a dict of pairs whose keys can be matched with the other's."""
    if isinstance(a, Pairs) != isinstance(b, Pairs):
        # In a JSON object, a declared key such as 1 has become text, so it would match no pair.
        # An empty object has no such keys.
        return {} in (a, b)
    return pairs_in(a) is not None or pairs_in(b) is not None


def _entries(plain: Any) -> Entries | None:
    """Return the entries of a dict. Return None for any other value, or if two keys look alike."""
    pairs = pairs_in(plain)
    attributes = {CLASS: "dict"}
    if pairs is None:
        # A JSON object is a dict with text keys, unless `$class` or `$ref` marks it as something
        # else. A key of its own that begins with "$" has been escaped with a second one.
        if plain.__class__ is not dict or CLASS in plain or REF in plain:
            return None
        pairs = [[key.removeprefix("$"), item] for key, item in plain.items()]
    elif not isinstance(plain, Pairs):  # A marked dict, with its pairs under `$items`.
        attributes = {name: value for name, value in plain.items() if name != ITEMS}
    items = {repr(key): (key, item) for key, item in pairs}
    return Entries(items, attributes) if len(items) == len(pairs) else None


def _of_entries(path: str, a: Entries, b: Entries) -> Iterator[tuple[str, Any, Any]]:
    yield from _of_dicts(path, a.attributes, b.attributes)
    for key_repr, (key, _) in (a.items | b.items).items():
        _, item_a = a.items.get(key_repr, (key, ABSENT))
        _, item_b = b.items.get(key_repr, (key, ABSENT))
        yield from field_differences(f"{path}[{key_label(key)}]", item_a, item_b)
    for repr_a, repr_b in _first_moved(a.items, b.items):
        key_a, _ = a.items[repr_a]
        key_b, _ = b.items[repr_b]
        yield f"{path} (order)".strip(), key_a, key_b


def _first_moved(a: dict[str, Any], b: dict[str, Any]) -> list[tuple[str, str]]:
    """If two dicts have the same keys in another order, return a list of one item: their keys at
    the first position that differs. Otherwise return []. The order of a dict is part of the state,
    since a handler can see it."""
    if a.keys() != b.keys():
        return []
    for key_a, key_b in zip(a, b, strict=True):
        if key_a != key_b:
            return [(key_a, key_b)]
    return []


def _of_lists(path: str, a: list[Any], b: list[Any]) -> Iterator[tuple[str, Any, Any]]:
    for at in range(max(len(a), len(b))):
        item_a = a[at] if at < len(a) else ABSENT
        item_b = b[at] if at < len(b) else ABSENT
        yield from field_differences(f"{path}[{at}]", item_a, item_b)
