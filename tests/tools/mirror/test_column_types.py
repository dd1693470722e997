"""The shortcut by which msgspec writes a `jsonb` changes no value."""

import json
from dataclasses import dataclass, make_dataclass
from typing import Generic, TypeVar

import attrs
import pytest
from msgspec import inspect
from samples.edge_values import SAMPLES, nestings

from leftfold import state
from leftfold.tools.mirror import column_types
from leftfold.tools.mirror.column_types import NULL, column_type

T = TypeVar("T")


@dataclass
class Parcel:
    grams: int
    labels: set[str]


@dataclass
class Chain:
    links: "list[Chain]"


@attrs.define
class Box(Generic[T]):
    held: T


def declared(hint):
    holder = state(type("Outer", (), {"__annotations__": {"value": hint}}))
    return inspect.type_info(holder).fields[0].type


def stored(kind, value):
    """As PostgreSQL has it, to which the order of an object's keys means nothing."""
    column = column_type(kind)
    (text,), _ = column.texts([value])
    if column.name != "jsonb" or text == NULL:
        return text
    return json.loads(text.replace("\\\\", "\\"), parse_int=str, parse_float=str)


@pytest.mark.parametrize("sample", SAMPLES, ids=lambda sample: sample.name)
def test_every_type_is_stored_as_without_the_shortcut(sample, monkeypatch):
    cases = [(declared(hint), value) for hint, value in nestings(sample)]
    untagged = make_dataclass("Untagged", [("held", sample.hint)])
    cases.append((declared(list[untagged]), [*map(untagged, sample.values)]))
    quick = [stored(*case) for case in cases]
    monkeypatch.setattr(column_types, "_is_as_in_messages", lambda kind: False)
    assert quick == [stored(*case) for case in cases]


@pytest.mark.parametrize(
    ("hint", "has_shortcut"),
    [(list[Parcel], True), (list[bytes], False), (Chain, False), (list[Box[int]], False)],
)
def test_which_types_take_the_shortcut(hint, has_shortcut):
    assert column_types._is_as_in_messages(inspect.type_info(hint)) == has_shortcut


def test_what_a_quarantined_actor_may_hold_is_a_misfit():
    cycle = []
    cycle.append(cycle)
    kind = declared(list[Parcel])
    assert stored(kind, [object()]) == stored(kind, cycle) == NULL
