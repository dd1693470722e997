"""A subclass of `Rejected` arrives as that class, with its fields."""

import pickle
from dataclasses import dataclass
from decimal import Decimal
from typing import Annotated

import pytest
from refusing import Cart, CartError, Line, OverBudget, SoldOut, TooMany, app

from leftfold import Actor, App, Folded, Rejected, command, query
from leftfold.actors.protocol.rejection import reason_in
from leftfold.actors.replies.rejections import (
    decode_rejection,
    describe_rejection,
    encode_rejection,
)
from leftfold.testing import AppWarning, CommandFailed


def raised_by(error: Rejected) -> Rejected:
    class Thrower(Actor[str]):
        @command
        def throw(self) -> None:
            raise error

    with pytest.raises(Rejected) as raised:
        Folded(App(actors=[Thrower])).at(Thrower, "a").throw()
    assert raised.value is not error
    return raised.value


@pytest.mark.parametrize("strict", [True, False])
def test_fields_have_the_values_from_before_the_rollback(strict):
    fold = Folded(app, strict=strict)
    cart = fold.at(Cart, "a")
    cart.add("tea", Decimal(4))
    with pytest.raises(OverBudget, match=r"^over budget$") as raised:
        cart.add("pot", Decimal("6.50"))

    tea, pot = Line("tea", Decimal(4)), Line("pot", Decimal("6.50"))
    error = raised.value
    assert (error.excess, error.lines, error.currency) == (Decimal("0.50"), [tea, pot], "EUR")
    assert fold.at(Cart, "b").add_to("a", "cup", Decimal(7)) == ["tea", "cup"]
    assert fold.actor(Cart, "a").lines == [tea]
    fold.check_replay()


def test_a_dataclass_a_constructor_and_a_query():
    cart = Folded(app).at(Cart, "a")
    cart.add("tea", Decimal(1))
    with pytest.raises(SoldOut) as sold_out:
        cart.add("unicorn", Decimal(1))
    with pytest.raises(TooMany) as too_many:
        cart.add("tea", Decimal(1), 5)
    with pytest.raises(OverBudget, match=r"^OverBudget$"):
        cart.check()

    assert (sold_out.value.item, sold_out.value.reason) == ("unicorn", "no unicorn left")
    for error in (too_many.value, pickle.loads(pickle.dumps(too_many.value))):
        assert (str(error), error.allowed, error.surplus) == ("5 are too many", {1, 2, 3}, 2)


def test_a_field_whose_annotation_cannot_be_hashed_is_sent():
    class TooFar(Rejected):
        distance: Annotated[int, {"unit": "km"}]

    body = encode_rejection(TooFar("no", distance=7), 100, 1_000)
    assert body == b"no\xff\x92\x91\xa6TooFar\x81\xa8distance\x07"


@dataclass
class Full(Rejected):
    seats: int


class Bus(Actor[str]):
    @command
    def board(self) -> None:
        raise Full(seats=3)

    @query
    def free_seat(self) -> int:
        raise Full(seats=3)

    @command
    def why_not(self, other: str) -> list[str]:
        reasons = []
        for method in (Bus.at(other).board, Bus.at(other).free_seat):
            try:
                method()
            except Rejected as rejected:
                reasons.append(rejected.reason)
        return reasons


def test_a_dataclass_without_a_text_has_its_name_as_the_reason():
    bus = Folded(App(actors=[Bus])).at(Bus, "a")
    assert bus.why_not("b") == ["Full", "Full"]
    for method in (bus.board, bus.free_seat):
        with pytest.raises(Full, match=r"^Full$"):
            method()

    with pytest.raises(Rejected, match=r"^$"):
        Folded(App(actors=[Bus]), rules=6).at(Bus, "a").board()


def test_version_6_answers_as_it_did():
    cart = Folded(app, rules=6).at(Cart, "a")
    with pytest.raises(Rejected, match="no unicorn left") as raised:
        cart.add("unicorn", Decimal(1))
    assert type(raised.value) is Rejected
    with pytest.raises(CommandFailed, match="TypeError"):
        cart.add("pot", Decimal(11))


def test_a_client_without_the_class_gets_its_nearest_base():
    body = encode_rejection(SoldOut("tea"), 512, 4_096).replace(b"SoldOut", b"Missing")
    error = decode_rejection(body)
    assert (type(error), error.reason) == (CartError, "no tea left")
    assert type(decode_rejection(body.replace(b"CartError", b"Elsewhere"))) is Rejected
    assert describe_rejection(body) == {"name": "Missing", "fields": {"item": "tea"}}
    assert (reason_in(body), describe_rejection(b"plain")) == ("no tea left", None)


def test_of_two_classes_with_one_name_the_module_of_the_message_decides():
    newer = type("SoldOut", (Rejected,), {})
    body = encode_rejection(newer("gone"), 512, 4_096)
    assert type(decode_rejection(body, type(Cart.close()))) is SoldOut


@pytest.mark.parametrize(
    ("hint", "value", "problem"),
    [(int, "five", "Expected `int`"), (complex, 1j, "complex"), (str, "x" * 60_000, "at most")],
    ids=["wrong value", "unsupported type", "too large"],
)
def test_a_field_that_cannot_travel_is_left_out_with_a_warning(hint, value, problem):
    cls = type("Odd", (Rejected,), {"__annotations__": {"odd": hint, "fine": int}})
    with pytest.warns(AppWarning, match=f"W201 Clients get Odd without its `odd`.*{problem}"):
        error = raised_by(cls("no", odd=value, fine=1))
    assert (error.reason, error.fine, hasattr(error, "odd")) == ("no", 1, False)


@pytest.mark.parametrize("strict", [True, False])
def test_a_field_that_would_arrive_as_its_default_fails_the_call(strict):
    class Short(Rejected):
        missing: int = 0

    class Till(Actor[str]):
        @command
        def pay(self) -> None:
            raise Short("no", missing=2.5)

        @query
        def quote(self) -> None:
            raise Short("no", missing=2.5)

        @command
        def open(self) -> None: ...

    app = App(actors=[Till])
    till = Folded(app, strict=strict).at(Till, "a")
    till.open()
    for call in (till.pay, till.quote):
        with pytest.raises(CommandFailed, match=r"A104 .*`missing` of Short .* get its default"):
            call()
    with pytest.warns(AppWarning, match="W201"), pytest.raises(Short):
        Folded(app, rules=15).at(Till, "a").pay()


def test_a_field_that_equals_its_default_may_be_left_out():
    class Short(Rejected):
        missing: int = 0.5

    with pytest.warns(AppWarning, match="W201"):
        assert raised_by(Short("no", missing=float("0.5"))).missing == 0.5


def test_the_constructor_names_a_wrong_field():
    with pytest.raises(TypeError, match="OverBudget has no field exces"):
        OverBudget(exces=1, lines=[])
    with pytest.raises(TypeError, match="OverBudget needs a value for lines"):
        OverBudget(excess=1)


def test_a_calling_actor_gets_the_very_object_unless_the_rollback_changes_it():
    class Unwanted(Rejected):
        line: Line

    class Picky(Actor[str]):
        calls: int = 0

        @command
        def take(self, line: Line) -> None:
            self.calls += 1
            raise Unwanted(line=line)

        @command
        def offer(self) -> bool:
            line = Line("tea", Decimal(1))
            try:
                self.take(line)
            except Unwanted as error:
                return error.line is line
            return False

    assert Folded(App(actors=[Picky])).at(Picky, "a").offer()
