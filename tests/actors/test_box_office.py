"""The ticket sale keeps its promises. test_examples.py buys a ticket in a browser."""

from datetime import timedelta

import pytest

from leftfold import Forbidden, GaveUp, Rejected
from leftfold.actors.box_office import HOLD_TIME, Charge, Order, Show, app, my_orders
from leftfold.testing import Scenario


@pytest.fixture
def sale():
    """Ann holds six of eight seats."""
    sale = Scenario(app)
    sale.ask("Gala", Show.open(8, 100))
    sale.ask("a", Order.hold("Gala", 6), caller="ann")
    yield sale
    sale.check_replay()


def status_and_free_seats(sale):
    (order,) = sale.query(my_orders(), caller="ann")
    return order.status, sale.actor(Show, "Gala").free


@pytest.mark.parametrize(
    ("buyer", "show", "seats", "reason"),
    [
        ("ann", "Gala", 1, "at most 6"),
        ("bob", "Gala", 3, "only 2 left"),
        ("bob", "Gala", -1, "at least one"),
        ("bob", "Gaga", 1, "no Show"),
    ],
)
def test_a_rejected_hold_takes_no_seat(sale, buyer, show, seats, reason):
    with pytest.raises(Rejected, match=reason):
        sale.ask("b", Order.hold(show, seats), caller=buyer)
    assert status_and_free_seats(sale) == ("held", 2)


def test_an_expired_hold_cannot_be_paid(sale):
    sale.advance(HOLD_TIME)
    with pytest.raises(Rejected, match="expired"):
        sale.ask("a", Order.pay("card"), caller="ann")
    assert status_and_free_seats(sale) == ("expired", 8)


@pytest.mark.parametrize("backlog", [False, True])
def test_a_hold_that_has_expired_in_an_outage_cannot_be_paid(sale, backlog):
    sale.outage(HOLD_TIME, backlog=backlog)
    with pytest.raises(Rejected, match="expired"):
        sale.ask("a", Order.pay("card"), caller="ann")
    assert status_and_free_seats(sale) == ("expired", 8)


def test_only_the_buyer_sees_or_cancels_an_order(sale):
    assert sale.query(my_orders(), caller="bob") == []
    with pytest.raises(Forbidden):
        sale.ask("a", Order.cancel(), caller="bob")
    sale.ask("a", Order.cancel(), caller="ann")
    sale.advance(HOLD_TIME)
    assert status_and_free_seats(sale) == ("cancelled", 8)


@pytest.mark.later_cases_long
@pytest.mark.parametrize("is_given_up", [False, True])
@pytest.mark.parametrize(("is_paid", "outcome"), [(True, ("paid", 2)), (False, ("declined", 8))])
def test_a_payment_keeps_the_seats_until_its_outcome_is_known(sale, is_given_up, is_paid, outcome):
    sale.ask("a", Order.pay("card"), caller="ann")
    sale.advance(100 * HOLD_TIME)
    for command in Order.pay("card"), Order.cancel():
        with pytest.raises(Rejected, match="paying"):
            sale.ask("a", command, caller="ann")

    sale.finish(Charge("card", 600), GaveUp() if is_given_up else is_paid)
    if is_given_up:
        assert status_and_free_seats(sale) == ("in doubt", 2)
        sale.ask("a", Order.settle(is_paid))
    assert status_and_free_seats(sale) == outcome and not sale.effects


def test_no_charge_is_retried_after_a_day_when_its_key_may_be_forgotten(sale):
    sale.ask("a", Order.pay("card"), caller="ann")
    sale.advance(timedelta(days=1))
    assert status_and_free_seats(sale) == ("in doubt", 2) and not sale.effects
