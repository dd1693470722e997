"""A replica says so when it drops a field that a client with other code has sent."""

import runpy
from contextlib import ExitStack
from itertools import count

import pytest
from harnesses.gateway_thread import Fold, RunningGateway

from leftfold import BlockingClient
from leftfold.actors.machine.warnings.ignored_fields import CONTAINERS_MAX, SAMPLE_BYTES_MAX
from leftfold.actors.notices.app_warnings import Listener
from leftfold.runtime.logic.failure_reports import SEARCH_PAUSE_FACTOR, FailureReports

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
SECOND_NS = 10**9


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
    """Serves one module's app. Returns its machine, and a till as another module describes it."""
    with ExitStack() as stack:

        def connect(cluster, client, caller=None):
            fold = Fold(cluster["app"])
            fold.start_term()
            served = stack.enter_context(RunningGateway(fold))
            connected = stack.enter_context(BlockingClient(served.host, served.port))
            return fold.machine, connected.at(client["Till"], "a", caller=caller)

        yield connect


def warnings_of(machine):
    said = []
    with Listener():
        while machine.ignored_fields.samples:
            FailureReports(said.append).poll(machine)
    return [each["warning"].partition(". ")[0] for each in said]


@pytest.mark.parametrize(("hint", "value"), PLACES)
def test_a_nested_field_is_reported_and_changes_no_reply(load, connect, hint, value):
    newer = load(hint, WITH_CURRENCY)
    machine, till = connect(load(hint), newer)
    amount = eval(value, newer)

    assert (till.pay(amount), till.quote(amount)) == ("paid", "quoted")
    assert warnings_of(machine) == [
        "W211 Till.pay ignores the unknown field amount.currency",
        "W211 Till.quote ignores the unknown field amount.currency",
    ]


@pytest.mark.parametrize("caller", [None, "ann"])
def test_an_argument_of_a_query_is_reported(load, connect, caller):
    newer = load(arguments="since: int")
    machine, till = connect(load(), newer, caller)
    till.pay(newer["Money"](5))

    assert till.total(2020) == 0
    assert warnings_of(machine) == ["W211 Till.total ignores the unknown field since"]


@pytest.mark.parametrize(
    "cluster",
    [
        {"money": WITH_CURRENCY},
        {"money": "cents: int; unit: Annotated[str, Was('currency')]"},
        {"removed": ["Money.currency"]},
    ],
    ids=["same", "renamed", "removed"],
)
def test_a_field_that_the_author_has_declared_is_not_reported(load, connect, cluster):
    older = load("Money | Voucher", WITH_CURRENCY)
    machine, till = connect(load("Money | Voucher", **cluster), older)
    till.pay(older["Money"](5, "JPY"))

    assert machine.ignored_fields.samples
    assert warnings_of(machine) == []


@pytest.mark.parametrize(("removed", "warnings"), [("Till.total.since", 0), ("Money.since", 1)])
def test_a_removal_covers_only_its_own_field(load, connect, removed, warnings):
    older = load(arguments="since: int")
    machine, till = connect(load(removed=[removed]), older)
    till.pay(older["Money"](5))
    till.total(2020)

    assert len(warnings_of(machine)) == warnings


def test_the_value_of_a_cached_property_is_not_reported(load, connect):
    module = load("Basket")
    machine, till = connect(module, module)
    basket = module["Basket"](2)
    assert basket.cents == 200
    till.pay(basket)

    assert b"cents" in b"".join(machine.ignored_fields.samples.values())
    assert warnings_of(machine) == []


@pytest.mark.parametrize(("before", "warnings"), [(3, 1), (CONTAINERS_MAX, 0)])
def test_only_the_first_containers_are_searched(load, connect, before, warnings):
    newer = load("list[list[Money]]", WITH_CURRENCY)
    machine, till = connect(load("list[list[Money]]"), newer)
    till.pay([*[[]] * before, [newer["Money"](5, "JPY")]])

    assert len(warnings_of(machine)) == warnings


@pytest.mark.parametrize(("size", "warnings"), [(SAMPLE_BYTES_MAX // 2, 1), (SAMPLE_BYTES_MAX, 0)])
def test_a_large_message_is_not_searched(load, connect, size, warnings):
    newer = load(money=WITH_CURRENCY)
    machine, till = connect(load(), newer)
    till.pay(newer["Money"](5, "x" * size))

    assert len(warnings_of(machine)) == warnings


@pytest.mark.campaign
def test_a_slow_search_postpones_the_next(load, connect):
    module = load("Money | Voucher")
    machine, till = connect(module, module)
    till.pay(module["Money"](5))
    till.quote(module["Money"](5))
    clock_ns = count(step=SECOND_NS).__next__
    reports = FailureReports([].append, clock_ns)

    with Listener():
        while machine.ignored_fields.samples:
            reports.poll(machine)

    assert clock_ns() > SEARCH_PAUSE_FACTOR * SECOND_NS
