"""Three typical apps need no workaround: a bank, a checkout and a subscription."""

import inspect

import checkout
import interest_bank
import pytest
import subscriptions

from leftfold import Folded, NoSuchActor, Rejected

DAY_S = 86_400


def test_a_transfer_to_a_closed_account_is_rejected_and_interest_is_paid_daily():
    fold = Folded(interest_bank.app)
    ann, bob = (fold.at(interest_bank.Account, key) for key in ("ann", "bob"))
    ann.open()
    bob.open()
    with pytest.raises(Rejected, match="already exists"):
        ann.open()
    ann.deposit(1_000_000)
    bob.close()
    with pytest.raises(Rejected, match="there is no Account 'bob'"):
        ann.transfer("bob", 30)
    fold.advance(seconds=DAY_S)
    assert fold.query(interest_bank.richest()) == [("ann", 1_000_100)]
    assert ann.withdraw(100) == 1_000_000, "a day later, the test's session still works"
    with pytest.raises(NoSuchActor, match="there is no Account 'bob'"):
        bob.balance()
    assert len(inspect.getsource(interest_bank).splitlines()) <= 50
    fold.check_replay()


def test_the_last_widget_goes_to_one_order():
    fold = Folded(checkout.app)
    first, second = (fold.at(checkout.Order, key) for key in ("first", "second"))
    fold.at(checkout.Product, "widget").restock(1)
    first.place("ann", "widget")
    with pytest.raises(Rejected, match="sold out"):
        second.place("ann", "widget")
    assert fold.query(checkout.open_orders("ann")) == ["first"]
    fold.advance(seconds=60)
    with pytest.raises(Rejected, match="no payment is due"):
        first.pay()
    second.place("ann", "widget")
    second.pay()
    fold.advance(seconds=10)
    assert (first.progress(), second.progress()) == ("cancelled", "dispatched")
    assert fold.query(checkout.open_orders("ann")) == []
    fold.check_replay()


def test_a_subscription_is_charged_in_each_period():
    fold = Folded(subscriptions.app)
    customer = fold.at(subscriptions.Subscription, "ann@example.org")
    customer.subscribe(cents=900, periods=2)
    for days in 10, 30, 30:
        fold.advance(seconds=days * DAY_S)
        for effect in fold.effects:
            fold.finish(effect, None)
    assert customer.billing() == (False, 1800)
    fold.check_replay()
