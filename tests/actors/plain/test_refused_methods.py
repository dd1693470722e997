"""Methods that would miss a call, misread it or lose their writes are refused, unless a log holds them."""

import functools
import inspect
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Literal

import pytest

from leftfold import (
    Actor,
    App,
    Context,
    DefinitionError,
    Effect,
    Folded,
    GaveUp,
    Rejected,
    command,
    effect,
    on_result,
    query,
    returned,
    timer,
)
from leftfold.actors.protocol.rules import code_of_a_log


@effect
class Charge(Effect[str | list[int]]):
    cents: int


@effect
class Mail(Effect[None]):
    to: str


@dataclass
class Captured:
    receipt: str


@dataclass
class Declined:
    reason: str


@effect
class Capture(Effect[Captured | Declined]): ...


def check_refused(actors, problem, **options):
    with pytest.raises(DefinitionError, match=rf"{problem}.*test_refused_methods\.py:\d+"):
        App(actors=actors, **options)
    with code_of_a_log():
        App(actors=actors, **options)


def without_wraps(method):
    def wrapper(self, *arguments):
        return method(self, *arguments)

    return wrapper


@pytest.mark.parametrize(
    "decorator",
    [without_wraps, lambda method: without_wraps(without_wraps(method)), property, classmethod],
)
def test_a_decorator_that_hides_the_mark(decorator):
    class Jar(Actor[str]):
        @command
        def fill(self) -> None: ...

        @decorator
        @query
        def weight(self) -> int:
            return 0

    check_refused([Jar], "hides the mark of .*Jar.weight")


def reads_by_name(method):
    @functools.wraps(method)
    def wrapper(self, *args, **kwargs):
        if kwargs.get("cents", 0) > 100:
            raise Rejected("too much")
        return method(self, *args, **kwargs)

    return wrapper


def binds(method):
    signature = inspect.signature(method)

    @functools.wraps(method)
    def wrapper(self, *args, **kwargs):
        if signature.bind(self, *args, **kwargs).arguments["cents"] > 100:
            raise Rejected("too much")
        return method(self, *args, **kwargs)

    return wrapper


def test_a_decorator_that_looks_for_a_positional_argument_by_name():
    class Jar(Actor[str]):
        @command
        @binds
        @reads_by_name
        def take(self, cents: int) -> None: ...

    check_refused([Jar], "Jar.take looks for an argument among the keywords")


def test_decorators_that_find_their_argument():
    class Jar(Actor[str]):
        @command
        @reads_by_name
        def take(self, note: str, *, cents: int) -> None: ...

        @binds
        @command
        def give(self, cents: int) -> None: ...

    jar = Folded(App(actors=[Jar])).at(Jar, "a")
    with pytest.raises(Rejected):
        jar.take("", cents=500)
    with pytest.raises(Rejected):
        jar.give(cents=500)


def test_a_query_that_assigns_to_its_actor():
    class Jar(Actor[str]):
        looks: int = 0

        @query
        def look(self) -> None:
            self.looks += 1

    check_refused([Jar], "Jar.look assigns to `self.looks`")


class Coupon(Actor[str]):
    @command(creates=True)
    def issue(self) -> None: ...


def test_a_comparison_of_an_actor_with_none():
    class Cart(Actor[str]):
        @command
        def redeem(self, code: str) -> None:
            coupon = Coupon.at(code)
            if coupon is None:
                raise Rejected("no such coupon")

    class Till(Actor[str]):
        @query
        def has_coupon(self, code: str) -> bool:
            coupon = None
            if code:
                coupon = Coupon.at(code)
            return coupon is not None

    check_refused([Cart, Coupon], "compares the result of Coupon.at with None")
    App(actors=[Till, Coupon])


def receive(charge: Charge, result: object) -> None: ...


def method(self) -> None: ...


@pytest.mark.parametrize(
    ("define", "problem"),
    [
        (lambda: effect(retry=False), "not a retry policy"),
        (lambda: effect(retry=3), "not a retry policy"),
        (lambda: on_result(receive), "not a method"),
        (lambda: returned(order_with), "needs a command"),
        (lambda: timer(command(method)), "two of leftfold's decorators"),
    ],
)
def test_a_decorator_that_would_have_no_effect(define, problem):
    with pytest.raises(DefinitionError, match=problem):
        define()


def order_with(started, hint):
    class Order(Actor[str]):
        @on_result
        def ended(self, effect: started, result: hint) -> None: ...

    return Order


@pytest.mark.parametrize(
    ("started", "hint", "problem"),
    [
        (Charge, inspect.Parameter.empty, "does not declare its result"),
        (Charge, str | list[int], "also gets GaveUp"),
        (Charge, "Unknown", "also gets GaveUp"),
        (Charge, GaveUp, "also gets str and list"),
        (Charge, str | GaveUp, "also gets list"),
        (Capture, Captured | GaveUp, "also gets Declined"),
        (Mail, None, "also gets GaveUp"),
        (Mail, GaveUp, "also gets None"),
    ],
)
def test_a_result_whose_type_leaves_an_outcome_out(started, hint, problem):
    check_refused([order_with(started, hint)], problem)


@pytest.mark.parametrize(
    "hint",
    [
        object,
        Any,
        "str | list[int] | GaveUp",
        "Unknown | GaveUp",
        Literal["paid"] | Sequence[int] | GaveUp,
    ],
)
def test_a_result_whose_type_has_every_outcome(hint):
    assert App(actors=[order_with(Charge, hint)]).results


def test_a_result_that_is_one_of_several_classes():
    assert App(actors=[order_with(Capture, Captured | Declined | GaveUp)]).results


def test_an_effect_whose_only_method_is_on_a_class_that_never_starts_it():
    class Cart(Actor[str]):
        @command
        def pay(self) -> None:
            self.context.start(Charge(5))

    def make_function():
        @command
        def pay(context: Context) -> None:
            charge = Charge(5)
            context.start(charge)

        return pay

    order = order_with(Charge, object)
    check_refused([order, Cart], "never to .*Order.ended")
    check_refused([order], "never to .*Order.ended", functions=[make_function()])


def test_an_effect_that_another_class_starts_for_the_one_with_the_method():
    class Order(Actor[str]):
        is_ended: bool = False

        @on_result
        def ended(self, charge: Charge, result: object) -> None:
            self.is_ended = True

    class Cart(Actor[str]):
        @command
        def pay(self) -> None:
            Order.at(self.key).context.start(Charge(5))

    fold = Folded(App(actors=[Order, Cart]))
    fold.at(Cart, "a").pay()
    fold.finish(Charge(5), "paid")

    assert fold.actor(Order, "a").is_ended


def test_two_classes_may_start_an_effect_of_which_one_wants_the_result():
    class User(Actor[str]):
        @command
        def greet(self) -> None:
            self.context.start(Mail(self.key))

    class Admin(Actor[str]):
        @command
        def alert(self) -> None:
            self.context.start(Mail(self.key))

        @on_result
        def sent(self, mail: Mail, failure: GaveUp | None) -> None: ...

    assert len(App(actors=[User, Admin]).results) == 2
