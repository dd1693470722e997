"""From cluster version 13 on, a handler may send an instance of a subclass where `A | B` is declared."""

from dataclasses import dataclass

import pytest

from leftfold import Actor, ActorFailed, App, Folded, command, event, query


@dataclass
class Card:
    digits: int


@dataclass
class Cash: ...


@dataclass
class StoredCard(Card):
    pin: str = "secret"


@dataclass
class Order:
    method: Card | Cash


@dataclass
class StoredOrder(Order):
    note: str = "secret"


@event
class Paid:
    method: Card | Cash


class Till(Actor[str]):
    last: Card | Cash | None = None

    @command
    def pay(self) -> None:
        self.context.emit(Paid(StoredCard(1)))

    @command
    def method(self) -> Card | Cash:
        return StoredCard(1)

    @query
    def orders(self) -> list[Order]:
        return [StoredOrder(Cash()), Order(StoredCard(1))]

    @command
    def wrong(self) -> Card | Cash:
        return StoredCard("one")

    @command
    def store(self) -> None:
        self.last = StoredCard(1)


app = App(actors=[Till])


@pytest.mark.parametrize("strict", [False, True])
def test_it_arrives_as_the_declared_class(strict):
    fold = Folded(app, strict=strict)
    till = fold.at(Till, "a")
    till.pay()

    assert fold.events[0].message == Paid(Card(1))
    assert till.method() == Card(1)
    assert till.orders() == [Order(Cash()), Order(Card(1))]
    assert not any(b"secret" in entry.egress for entry in fold.log)


@pytest.mark.parametrize(
    ("rules", "method"), [(12, "pay"), (12, "method"), (13, "wrong"), (13, "store")]
)
def test_it_still_fails_in_old_logs_with_a_wrong_value_and_in_a_field(rules, method):
    with pytest.raises(ActorFailed, match=r"`\$type` is Card or Cash"):
        getattr(Folded(app, rules=rules).at(Till, "a"), method)()
