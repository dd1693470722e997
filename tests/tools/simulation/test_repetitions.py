"""A fixture is repeated with each list item twice, and with a twin of each command."""

from dataclasses import dataclass

from hypothesis import strategies as st

from leftfold import Actor, App, Effect, Folded, GaveUp, command, effect, on_result
from leftfold.actors.simulation.fixtures import starting_from
from leftfold.actors.simulation.generation import Generator
from leftfold.actors.simulation.steps import CALLERS, Setup


@dataclass
class Cart:
    skus: list[str]


@effect
class Charge(Effect[None]):
    pass


class Order(Actor[str]):
    skus: list[str]
    stage: str = "placed"

    @command(creates=True)
    def place(self, cart: Cart) -> None:
        self.skus = cart.skus

    @command
    def pay(self) -> None:
        self.context.start(Charge())

    @on_result
    def charged(self, charge: Charge, result: GaveUp | None) -> None:
        self.stage = "paid"


app = App(actors=[Order])


def is_broken_by_a_repetition(invariant, strategies=None):
    fold = Folded(app)
    fold.at(Order, "first").place(Cart(["lamp", "desk"]))
    fold.at(Order, "first").pay()
    fold.finish(fold.effects[0], None)
    setup = starting_from(fold, Setup(app, None, (invariant,), None))
    generator = Generator(setup, 0, strategies or {}, {}, CALLERS)
    assert generator.history(0, steps_max=1)[2] is None
    return any(error for _, error in iter(generator.repetition, ([], None)))


def no_lamp_twice() -> bool:
    return all(order.skus != ["lamp", "desk", "lamp"] for order in Order.all())


def stages():
    return [order.stage for order in Order.all() if order.skus == ["lamp", "desk"]]


def test_an_item_comes_twice():
    assert is_broken_by_a_repetition(no_lamp_twice)


def test_a_value_with_a_strategy_is_left_alone():
    assert not is_broken_by_a_repetition(no_lamp_twice, {Cart: st.just(Cart([]))})


def test_a_second_order_is_open_next_to_the_first():
    assert is_broken_by_a_repetition(lambda: stages() != ["placed", "placed"])


def test_a_second_order_gets_as_far_as_the_first():
    assert is_broken_by_a_repetition(lambda: stages() != ["paid", "paid"])


def test_a_crowd_of_orders_goes_along_with_the_first():
    assert is_broken_by_a_repetition(lambda: stages() != ["paid"] * 4)
