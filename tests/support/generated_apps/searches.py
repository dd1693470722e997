"""Calls of `find` and `count` on a plain actor, the compound indexes that may serve them, and their
results by the manual. They are derived from the case, so they follow it while it shrinks."""

import operator
from datetime import datetime
from random import Random

from attrs import frozen

from .field_types import INT, Items, Tuple, without_none
from .scalars import instant
from .text_keys import rank_of_key
from .values import Member, Record, source

SEARCH = "searched"
"""The query that runs them all."""
LOOKUP = "looked_up"
"""The query that runs the `find` or the `count` of one, and so depends on nothing else."""
SEARCHES, INDEXES_MAX = 6, 2
RANGES = {"__gt": operator.gt, "__gte": operator.ge, "__lt": operator.lt, "__lte": operator.le}


@frozen
class Search:
    """It names a field by its number in `all_fields`."""

    conditions: tuple
    """Of (field, suffix, value)."""
    order: tuple
    """Of (field, whether it descends)."""
    limit: int | None
    key_bounds: tuple = ()
    """Of (suffix, key)."""

    def source(self, actor, function="search"):
        names = [field.name for field in actor.all_fields]
        conditions = {names[at] + suffix: value for at, suffix, value in self.conditions}
        conditions |= {f"key{suffix}": actor.python_key(key) for suffix, key in self.key_bounds}
        order = tuple("-" * descends + names[at] for at, descends in self.order)
        return f"{function}({actor.name}, {source(conditions)}, {order}, {self.limit})"

    def result(self, actor, rows):
        """The count, the keys up to the limit, and the keys of all pages. `rows` has the values of
        each actor by its key."""
        keys = [key for key, values in rows.items() if self._matches(actor, values)]
        for suffix, bound in self.key_bounds:
            limit = rank_of_key(actor, bound)
            keys = [key for key in keys if RANGES[suffix](rank_of_key(actor, key), limit)]
        keys.sort(key=lambda key: rank_of_key(actor, key))
        if self.order and self.order[-1][1]:
            keys.reverse()
        for at, descends in reversed(self.order):
            keys.sort(key=lambda key, at=at: rank(actor, at, rows[key][at]), reverse=descends)
        keys = [*map(actor.python_key, keys)]
        return len(keys), keys[: self.limit], keys

    def _matches(self, actor, values):
        def holds(at, suffix, wanted):
            if suffix == "__contains":
                return wanted in (values[at] or ())
            if suffix == "__startswith":
                return values[at] is not None and values[at][: len(wanted)] == wanted
            if suffix not in RANGES:
                return values[at] in (wanted if suffix else [wanted])
            ranks = rank(actor, at, values[at]), rank(actor, at, wanted)
            return values[at] is not None and RANGES[suffix](*ranks)

        return all(holds(*condition) for condition in self.conditions)


def rank(actor, at, value):
    """None is the lowest value, and the members of an enum are ordered by their values."""
    return value is not None, _ranked(without_none(actor.all_fields[at].type), value)


def _ranked(type_, value):
    if type(value) in (tuple, Record):
        return [_ranked(*child) for child in type_.children(value)]
    if type(value) is datetime:
        return instant(value)
    return type_.to_json(value) if type(value) is Member else value


def has_items(type_):
    """Whether an index would hold its items."""
    return without_none(type_).kind in ("sequence", "frozenset")


def _collections(case, number):
    return [at for at, field in enumerate(case.actors[number].fields) if has_items(field.type)]


def result_type(actor):
    keys = Items("list", actor.declared_key)
    return Items("list", Tuple((INT, keys, keys)))


def _values(case, number):
    """By field that can be indexed: the values that it may hold. The last two are bookkeeping."""
    fields = case.actors[number].fields
    values = {at: [field.default] for at, field in enumerate(fields) if field.index}
    for call in case.calls:
        if call.actor == number and call.field in values:
            values[call.field].append(call.value)
    return values | {len(fields): [True, False], len(fields) + 1: [0, 1, 2]}


def compound_indexes(case, number, version):
    """Tuples of fields. An upgrade replaces them, which must not show in any result."""
    rng, fields = Random(f"{case.seed} {number} {version}"), [*_values(case, number)]
    sizes = (rng.randint(2, min(3, len(fields))) for _ in range(rng.randint(0, INDEXES_MAX)))
    drawn = dict.fromkeys(tuple(rng.sample(fields, size)) for size in sizes)
    return [each for each in drawn if len({*each} & {*_collections(case, number)}) <= 1]


def has_key_index(case, number, version):
    return Random(f"{case.seed} {number} {version} key").random() < 0.5


def searches(case, number):
    """Most of them follow an index: equality on its first fields, then a range or an order."""
    rng, values, found = Random(f"{case.seed} {number}"), _values(case, number), []
    indexes = [*compound_indexes(case, number, 0), *compound_indexes(case, number, 1)]
    keys = [call.key for call in case.calls if call.actor == number]
    collections = _collections(case, number)
    for _ in range(SEARCHES):
        fields = rng.choice([*indexes, rng.sample([*values], min(3, len(values)))])
        conditions = []
        for at in filter(fields.__contains__, collections):
            if items := [item for value in values[at] for item in value or ()]:
                conditions.append((at, "__contains", rng.choice(sorted(items, key=source))))
        fields = [at for at in fields if at not in collections] or [max(values)]
        equal = rng.randrange(len(fields))
        for at in fields[:equal]:
            several = at, "__in", rng.choices(values[at], k=rng.randint(0, 3))
            conditions.append(rng.choice([several, (at, "", rng.choice(values[at]))]))
        for suffix in rng.sample([*RANGES], rng.choice([0, 0, 1, 2])):
            if (bound := rng.choice(values[fields[equal]])) is not None:
                conditions.append((fields[equal], suffix, bound))
        if (
            type(whole := rng.choice(values[fields[equal]])) in (str, bytes, tuple)
            and rng.random() < 0.5
        ):
            conditions.append((fields[equal], "__startswith", whole[: rng.randint(0, 2)]))
        ordering = fields[rng.choice([0, equal, equal]) :][: rng.randint(0, 3)]
        order = tuple((at, rng.random() < 0.4) for at in ordering)
        suffixes = rng.sample([*RANGES], rng.choice([0, 0, 1, 2])) if keys else []
        key_bounds = tuple((suffix, rng.choice(keys)) for suffix in suffixes)
        found.append(Search(tuple(conditions), order, rng.choice([None, 0, 1, 2]), key_bounds))
    return found
