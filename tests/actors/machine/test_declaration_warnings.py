"""An @on_result method that does not expect GaveUp gets a warning."""

from typing import Annotated, Any

import pytest

from leftfold import Actor, App, Cancelled, Effect, Folded, GaveUp, command, effect, on_result
from leftfold.testing import AppWarning


@effect
class Charge(Effect[str]):
    cents: int


def pay_with_result_type(hint):
    class Order(Actor[str]):
        @command
        def pay(self) -> None:
            self.context.start(Charge(1))

        @on_result
        def charged(self, charge: Charge, result: hint) -> None: ...

    fold = Folded(App(actors=[Order]))
    fold.at(Order, "o").pay()
    assert fold.effects == [Charge(1)]


@pytest.mark.parametrize("hint", [str, "str", None, str | None, str | Cancelled, list[GaveUp]])
def test_a_result_type_without_gave_up_gets_a_warning(hint):
    with pytest.warns(AppWarning, match=r"W304 .*Order\.charged also gets GaveUp") as caught:
        pay_with_result_type(hint)

    assert [each.filename for each in caught] == [__file__]


@pytest.mark.parametrize(
    "hint", [str | GaveUp, "str | GaveUp", Annotated[str | GaveUp, 1], object, Any, "Undefined"]
)
def test_other_result_types_get_none(hint):
    pay_with_result_type(hint)
