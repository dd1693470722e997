"""The comparison of two object graphs names what differs, and nothing else."""

from collections import OrderedDict
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from zoneinfo import ZoneInfo

import numpy as np
import pytest

from leftfold import Actor, App
from leftfold.actors.undeclared.converting.differences import differences


class Box:
    fee = 0

    def __init__(self, value):
        self.value = value


class Shelf(Actor[str]):
    items: list = []  # noqa: RUF012


app = App(actors=[Shelf])
NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)
SHARED = [1]


def cycle():
    box = Box(None)
    box.value = [box]
    return box


def with_fee(fee):
    box = Box(None)
    box.fee = fee
    return box


def compiled():
    return eval("lambda: 1")


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (Decimal("1.50"), Decimal("1.5")),
        (float("nan"), float("nan")),
        ({"a": 1, "b": 2}, {"a": 1, "b": 2}),
        (cycle(), cycle()),
        (compiled(), compiled()),
        (np.zeros(3), np.zeros(3)),
        (OrderedDict(a=1, b=2), OrderedDict(a=1, b=2)),
        (with_fee(0), Box(None)),
    ],
)
def test_equal_values_do_not_differ(first, second):
    assert differences(Box(first), Box(second), app.shapes) == {}


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (NOON, NOON.astimezone(timezone(timedelta(hours=1)))),
        (NOON.astimezone(ZoneInfo("Europe/London")), NOON),
        (np.zeros(3), np.ones(3)),
        (OrderedDict(a=1, b=2), OrderedDict(b=2, a=1)),
        ({"a": 1, "b": 2}, {"b": 2, "a": 1}),
        ([1, 2], [2, 1]),
        ({"a": 1}, {"b": 1}),
        ({1}, {2}),
        ([SHARED, SHARED], [[1], [1]]),
        (Box(1), None),
    ],
)
def test_a_difference_is_named_by_its_attribute(first, second):
    assert [*differences(Box(first), Box(second), app.shapes)] == [("Box", "value")]


def test_an_attribute_that_one_object_lacks_differs_unless_it_has_the_default_of_its_class():
    assert [*differences(with_fee(5), Box(None), app.shapes)] == [("Box", "fee")]
