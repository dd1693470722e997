"""Describes a plan to reader.c, which runs its usual lookups without Python.

A *plan* says how to serve all lookups that differ only in their values (plans.py). Its *terms* are
the conditions without values, and its *outlines* say how each candidate index serves the terms.
This file flattens both into tuples, in the order of the structs in plan_reader.h.
"""

from collections.abc import Iterable
from functools import partial
from sys import intern
from typing import Any

from .. import _native
from ..protocol.rules import Rules
from .criteria import IN_PYTHON, OPERATIONS, compared_types
from .index_paths import FIRST_BATCH, RANGES_MAX
from .indexes import KEY
from .keys import KeyOrder, KeySet
from .plans import Outline, Plan, Term


def reader_for(
    plan: Plan,
    keys: KeyOrder,
    indexes: dict[str, _native.Index],
    read_ranges: list[Any] | None,
    few: int,
    scan_max: int,
    *,
    rules: Rules,
    is_count: bool,
) -> _native.Reader | None:
    """Return a reader for a plan, or None if the plan is too large. The reader appends the ranges
    that it reads to `read_ranges`, for a live query. `few` is `FEW` in lookups.py."""
    if max(len(plan.terms), len(plan.outlines)) > _native.READER_PARTS_MAX:
        return None
    return _native.Reader(
        types=compared_types(),
        cls=keys.actor.cls,
        type_id=keys.actor.id,
        terms=tuple(_term(term, keys, rules) for term in plan.terms),
        outlines=tuple(_outline(each, indexes[each.name], plan) for each in plan.outlines),
        is_direct=plan.is_direct,
        ordered=bytes(plan.ordered),
        narrowed=bytes(plan.narrowed),
        # A count needs no order. But sorting decodes the keys, which can fail if they are tuples or
        # members of an enum. With such keys a count sorts too, so that it fails as it does in
        # Python.
        sort=None if is_count and not keys.actor.has_text_keys else plan.order.sorted,
        order_fields_count=len(plan.order.fields),
        is_backward=plan.order.descending[0],
        span_of_key=keys.span,
        read_ranges=read_ranges,
        scan_max=scan_max,
        few=few,
        first_batch=FIRST_BATCH,
        ranges_max=RANGES_MAX,
    )


def _term(term: Term, keys: KeyOrder, rules: Rules) -> tuple[Any, ...]:
    """Describe a term as a `struct term`: (name, field, operation, classes, choices, members,
    select). The domain gives the three items before the last. `select` is only for the key."""
    name, field, operator, domain = term
    if field == KEY:
        return name, KEY, IN_PYTHON, None, None, None, partial(_key_set, keys, operator)
    if domain is None:
        return name, intern(field), OPERATIONS[operator], None, None, None, None
    # Before the rule `lookups_by_item`, an enum in a tuple did not compare as its value.
    members = domain.members if rules.lookups_by_item or not domain.tuples else None
    values = domain.sure_classes(), domain.choices, members
    return name, intern(field), OPERATIONS[operator], *values, None


def _key_set(keys: KeyOrder, operator: str, value: Any) -> KeySet | None:
    try:
        return keys.select(operator, value)
    except TypeError, ValueError, OverflowError:
        return None  # The general code decides which mistake it reports.


def _outline(outline: Outline, index: _native.Index, plan: Plan) -> tuple[Any, ...]:
    """Describe an outline as a `struct outline`."""

    def positions(terms: Iterable[Term]) -> bytes:
        return bytes(map(plan.terms.index, terms))

    path = outline.path
    return (
        index,
        outline.name,
        len(path.declared.fields),
        positions(outline.fixed),
        positions(outline.limits),
        positions(outline.on_keys),
        path.is_exact,
        path.has_whole(plan.order, may_mix=False),
    )
