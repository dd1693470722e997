"""Actors with UUID keys are sorted as their keys are, without decoding any key."""

from random import Random
from unittest import mock
from uuid import UUID

import pytest

from leftfold import Actor, App, Folded, command, index, query
from leftfold.testing import CommandFailed

NUMBERS = [0, 1, 255, 256, 2**63, 2**64, 2**127, 2**128 - 1]
KEYS = [UUID(int=number) for number in NUMBERS + [Random(at).getrandbits(128) for at in range(40)]]
AMOUNTS = {key: at % 5 for at, key in enumerate(KEYS)}
MATCHES = sorted(key for key in KEYS if AMOUNTS[key] >= 1)


class Payment(Actor[UUID]):
    amount: int = index(default=0, ordered=True)
    fee: int = 0

    @command
    def pay(self, amount: int) -> None:
        self.amount, self.fee = amount, amount % 2


class Report(Actor[int]):
    @command
    def open(self) -> None:
        pass

    @query
    def page(self, order_by: list[str] | None, last: UUID | None) -> list[UUID]:
        after = (Payment.at(last).fee, last) if last and order_by else last
        return [
            each.key
            for each in Payment.find(amount__gte=1, order_by=order_by, after=after, limit=7)
        ]

    @query
    def total(self, after: bytes | None) -> int:
        return sum(each.amount for each in Payment.find(amount__gte=1, after=after))


@pytest.fixture
def report():
    fold = Folded(App(actors=[Payment, Report]), strict=False)
    for key, amount in AMOUNTS.items():
        fold.at(Payment, key).pay(amount)
    fold.at(Report, 0).open()
    return fold.at(Report, 0)


@pytest.mark.parametrize(
    ("order_by", "expected"),
    [
        (None, MATCHES),
        (["-key"], MATCHES[::-1]),
        (["fee"], sorted(MATCHES, key=lambda key: AMOUNTS[key] % 2)),
        (["fee", "-key"], sorted(MATCHES, key=lambda key: (AMOUNTS[key] % 2, -key.int))),
    ],
)
def test_the_pages_of_a_range_follow_the_keys(report, order_by, expected):
    found = report.page(order_by, None)
    while page := report.page(order_by, found[-1]):
        found += page

    assert found == expected


def test_sorting_makes_and_compares_no_uuid(report):
    with mock.patch.multiple(UUID, __init__=None, __lt__=None):
        assert report.total(None) == sum(AMOUNTS.values())


def test_the_bytes_of_a_uuid_are_no_cursor(report):
    with pytest.raises(CommandFailed, match="cannot order by key"):
        report.total(KEYS[0].bytes)
