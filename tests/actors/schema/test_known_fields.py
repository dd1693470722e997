"""No request runs without a value that a client with other code has passed."""

import runpy
from contextlib import ExitStack
from itertools import count

import pytest
from harnesses.gateway_thread import Fold, RunningGateway

from leftfold import BadRequest, BlockingClient, Folded
from leftfold.actors.protocol.rules import UNKNOWN_VALUES_REFUSED
from leftfold.actors.protocol.slot_layout import EntryKind

SOURCE = """
from functools import cached_property
from typing import Annotated, NamedTuple, TypedDict
import attrs
from leftfold import Actor, App, Was, command, query, state

@attrs.frozen
class Money:
    {money}

class Price(TypedDict):
    {money}

@state
class Voucher:
    code: str

@attrs.define(slots=False)
class Basket:
    items: int

    @cached_property
    def cents(self):
        return 100 * self.items

class Line(NamedTuple):
    price: Money

class Till(Actor[str]):
    @command
    def pay(self, amount: {hint}) -> str:
        return "paid"

    @query
    def quote(self, amount: {hint}) -> str:
        return "quoted"

    @query
    def total(self, {arguments}) -> int:
        return 0

app = App(actors=[Till], removed={removed})
"""
WITH_CURRENCY = "cents: int; currency: str"
PLACES = [
    ("Money", "Money(5, 'JPY')"),
    ("Money | Voucher", "Money(5, 'JPY')"),
    ("dict[int, list[Money]]", "{7: [Money(5, 'JPY')]}"),
    ("Line", "Line(Money(5, 'JPY'))"),
    ("dict[Money, int]", "{Money(5, 'JPY'): 1}"),
    ("Price", "Price(cents=5, currency='JPY')"),
]


@pytest.fixture
def load(tmp_path):
    numbers = count()

    def load(hint="Money", money="cents: int", arguments="", removed=()):
        path = tmp_path / f"till_{next(numbers)}.py"
        path.write_text(SOURCE.format(hint=hint, money=money, arguments=arguments, removed=removed))
        return runpy.run_path(str(path))

    return load


@pytest.fixture
def connect():
    """Serves one module's app. Returns a till as another module describes it."""
    with ExitStack() as stack:

        def connect(cluster, client, caller=None):
            fold = Fold(cluster["app"])
            fold.start_term()
            served = stack.enter_context(RunningGateway(fold))
            connected = stack.enter_context(BlockingClient(served.host, served.port))
            return connected.at(client["Till"], "a", caller=caller)

        yield connect


@pytest.mark.parametrize(("hint", "value"), PLACES)
def test_an_unknown_nested_field_fails_the_request(load, connect, hint, value):
    newer = load(hint, WITH_CURRENCY)
    till = connect(load(hint), newer)

    for method in (till.pay, till.quote):
        with pytest.raises(BadRequest, match=r"has no field amount\.currency"):
            method(eval(value, newer))


@pytest.mark.parametrize("caller", [None, "ann"])
def test_a_query_works_only_if_it_omits_an_unknown_argument(load, connect, caller):
    newer = load(arguments="since: int = 0")
    till = connect(load(), newer, caller)
    till.pay(newer["Money"](5))

    assert till.total() == 0
    with pytest.raises(BadRequest, match=r"Till\.total has no field since"):
        till.total(0)


def test_an_omitted_argument_may_hold_unknown_fields(load, connect):
    newer = load(money=WITH_CURRENCY, arguments="least: Money = Money(0, 'JPY')")
    till = connect(load("int", arguments="least: Money = Money(0)"), newer)
    till.pay(5)

    assert till.total() == 0


@pytest.mark.parametrize(
    "cluster",
    [
        {"money": WITH_CURRENCY},
        {"money": "cents: int; unit: Annotated[str, Was('currency')]"},
        {"money": f"{WITH_CURRENCY}; note: str = ''"},
        {"removed": ["Money.currency"]},
    ],
    ids=["same", "renamed", "added", "removed"],
)
def test_a_field_that_the_author_has_declared_is_accepted(load, connect, cluster):
    older = load("Money | Voucher", WITH_CURRENCY)
    till = connect(load("Money | Voucher", **cluster), older)

    assert till.pay(older["Money"](5, "JPY")) == "paid"


def test_a_removal_covers_only_its_own_field(load, connect):
    older = load(arguments="since: int")
    covered = connect(load(removed=["Till.total.since"]), older)
    covered.pay(older["Money"](5))

    assert covered.total(2020) == 0
    with pytest.raises(BadRequest, match="has no field since"):
        connect(load(removed=["Money.since"]), older).total(2020)


def test_the_value_of_a_cached_property_is_accepted(load, connect):
    module = load("Basket")
    basket = module["Basket"](2)
    assert basket.cents == 200

    assert connect(module, module).pay(basket) == "paid"


@pytest.mark.parametrize("version", [UNKNOWN_VALUES_REFUSED - 1, UNKNOWN_VALUES_REFUSED])
def test_an_older_log_still_ignores_a_nested_field(load, version):
    module = load()
    fold = Folded(module["app"], rules=version)
    slot = fold.slot("a", module["Till"].pay({"cents": 5, "currency": "JPY"}), "")

    fold.apply(EntryKind.COMMANDS, slot)

    assert bool(fold.machine.state.actors_count) == (version < UNKNOWN_VALUES_REFUSED)
