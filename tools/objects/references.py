"""Says who refers to an actor's objects at one moment, without copying them.

A `Graph` (graph.py) has a Python node for every object, which pays off for a tool that reads all of
them. The console shows only a few. So `References` walks the actor once in C, and Python looks only
at the objects that are asked about, and at their *holders*, the objects that refer to them.

An object's *rank* is its position in that walk, which is breadth first and begins with the actor.
Ranks depend only on the state, so they are the same in every process.

The answers are valid until the actor changes, except that ranks and counts stay as they were.
"""

from collections.abc import Iterator
from itertools import chain, compress, count, groupby, repeat
from operator import eq
from typing import Any, NamedTuple

from ...actors import App, _native
from .graph import Writes
from .values import ABSENT, SCALAR_CLASSES, Values, buffers_in, labeled


class Link(NamedTuple):
    """An attribute or an item that refers to an object, directly or through a tuple or its key."""

    holder: Any
    is_attribute: bool
    key: Any
    """The name, key or position."""
    value: Any


def with_serial(objects: list[Any], serial: int) -> Any:
    """Return the object with this lasting number, or ABSENT. The first of `objects` is the actor,
    which has no such number."""
    others = objects[1:]
    return next(compress(others, map(eq, map(_native.serial_of, others), repeat(serial))), ABSENT)


class References:
    """The references between the objects of one actor."""

    def __init__(self, app: App, values: Values, actor: object) -> None:
        self.values = values
        self.actor = actor
        self._census = app.actor_type(type(actor)).graph_codec.census_with_holders(actor)
        self.objects = self._census.entries()
        """All objects, containers and buffers, by rank."""
        self._direct_keys: dict[int, dict[int, Any]] = {}
        """For each holder that was searched, the key of each item. Both are given by `id`."""
        self._all_links: dict[int, dict[int, list[Link]]] = {}
        """For each holder that was searched in full, the links to each object. Holders and
        objects are given by `id`."""

    def rank_of(self, value: object) -> int | None:
        """Return an object's rank, or None if the actor does not lead to it."""
        return self._census.number_of(value)

    def count_of(self, value: object) -> int:
        """Return how many references lead to an object."""
        return self._census.count_of(value)

    def holders_of(self, value: object) -> list[Any]:
        """Return the holder of each reference to an object, in the order of their ranks."""
        return self._census.holders_of(value)

    def links_to(self, value: object) -> Iterator[Link]:
        """Yield the links to an object, those nearest to the actor first. A reference that the tools
        hide, such as a pydantic model's to its set of field names, has no link."""
        for _, references in groupby(self.holders_of(value), id):
            holder, *repeats = references
            if not repeats and (link := self._direct_link(holder, value)):
                yield link
            else:
                yield from self._links_from(holder).get(id(value), ())

    def path_to(self, value: object) -> list[Link] | None:
        """Return the links that lead from the actor to an object, or None if none do.

        The search goes backward, and always tries the holder nearest to the actor first. So it has
        to turn back only from an object that only hidden references lead to.
        """
        path, untried, seen = list[Link](), [self.links_to(value)], {id(value)}
        while (path[-1].holder if path else value) is not self.actor:
            if link := next((each for each in untried[-1] if id(each.holder) not in seen), None):
                seen.add(id(link.holder))
                path.append(link)
                untried.append(self.links_to(link.holder))
            elif path:
                del path[-1], untried[-1]
            else:
                return None
        return path[::-1]

    def namespaces(self) -> list[dict[str, Any]]:
        """Return each object's `__dict__`, which the undo log names in place of the object."""
        return [*map(_native.attributes_of, self.objects)]

    def written_ranks(self, writes: Writes, namespaces: list[dict[str, Any]]) -> list[int]:
        """Return the ranks of the objects that these writes concern. `namespaces` are from before
        the writes."""
        ranks = (
            compress(count(), map(writes.__contains__, map(id, candidates)))
            for candidates in (self.objects, namespaces)
        )
        return sorted({*chain.from_iterable(ranks)})

    def _direct_link(self, holder: Any, value: object) -> Link | None:
        """Find an item that is the object itself. This needs no loop in Python, so it is quick for
        a large container."""
        if id(holder) not in self._direct_keys:
            items = self.values.items(holder) or {}
            parts, keys = (items, count()) if isinstance(items, list) else (items.values(), items)
            self._direct_keys[id(holder)] = dict(zip(map(id, parts), keys, strict=False))
        key = self._direct_keys[id(holder)].get(id(value), ABSENT)
        return None if key is ABSENT else Link(holder, False, key, value)

    def _links_from(self, holder: Any) -> dict[int, list[Link]]:
        """Return all links of a holder, by the `id` of what they refer to."""
        if id(holder) in self._all_links:
            return self._all_links[id(holder)]
        links = self._all_links[id(holder)] = {}
        values = self.values
        for is_attribute, parts in (True, values.attributes(holder)), (False, values.items(holder)):
            for key, part in labeled(parts):
                if type(key) in SCALAR_CLASSES and type(part) in SCALAR_CLASSES:
                    continue
                targets = *values.held_by(key), *values.held_by(part), *buffers_in(part)
                for address in set(map(id, targets)):
                    links.setdefault(address, []).append(Link(holder, is_attribute, key, part))
        return links
