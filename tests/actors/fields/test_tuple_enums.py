"""An enum whose values are tuples travels as its value, also in a class that the state holds too."""

import json
import textwrap

import pytest
from operating import call
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import Folded
from leftfold.actors.codec.integers import decode_any, encode
from leftfold.actors.codec.json_values import encode_json
from leftfold.actors.protocol.slot_layout import SlotType
from leftfold.actors.releases.predicting.older_clients import client_warnings
from leftfold.actors.schema.compatibility import compare
from leftfold.actors.system_messages.operator_requests import PrepareCall
from leftfold.runtime.web.config import WebConfig
from leftfold.runtime.web.http.json_requests import Problem, message_of_body
from leftfold.runtime.web.http.openapi import openapi
from leftfold.runtime.web.messages.exposure import Exposure
from leftfold.runtime.web.messages.web_schema import web_schema
from leftfold.runtime.web.pages.page_arguments import checked_frame
from leftfold.runtime.web.wire.browser_protocol import Frame
from leftfold.testing import UpgradeRefused
from leftfold.tools.commands.types import Declarations

# ruff: noqa: F811 (tests take that fixture)

HEAD = """
from pydantic import BaseModel

class Plan(Enum):
    FREE = ("free", 0.0, Decimal(0))
    PAID = ("paid", 2.5, Decimal("9.90"))

    def __init__(self, label, quota, price):
        self.price = price

class Step(Enum):
    UP = (0, 1)

{declaration}
    plan: Plan
    next: Plan | None = None
"""
ARCHIVE = """
class Archive(Actor[str]):
    contracts: list[Contract] = []
"""
ACCOUNT = """
@event
class Changed:
    plans: list[Plan]

class Account(Actor[str], allow="anyone"):
    contract: Contract | None = None

    @command(web=True)
    def sign(self, contract: Contract, then: Plan = Plan.FREE) -> Contract:
        self.contract = contract
        self.context.emit(Changed([contract.plan, then]))
        self.context.set_timer(Account.renew(then), after=timedelta(seconds=1))
        return self.contract

    @timer
    def renew(self, plan: Plan) -> None:
        self.contract.plan = plan

    @query
    def prices(self) -> dict[Plan, Decimal]:
        return {plan: plan.price for plan in Plan}
"""
PAID = ["paid", 2.5, "9.90"]


@pytest.fixture(
    params=[
        ("@dataclass\nclass Contract:", ARCHIVE + ACCOUNT),
        ("@dataclass\nclass Contract:", ACCOUNT + ARCHIVE),
        ("class Contract(BaseModel):", ACCOUNT + ARCHIVE),
    ],
    ids=["state first", "message first", "model"],
)
def shop(request, release):
    declaration, actors = request.param
    return release(HEAD.format(declaration=declaration) + actors, "Account, Archive")


def test_a_member_arrives_as_itself(shop):
    fold, contract = Folded(shop.app), shop.Contract(plan=shop.Plan.PAID, next=shop.Plan.FREE)
    account = fold.at(shop.Account, "a")
    assert account.sign(contract) == contract
    assert fold.events[0].message.plans == [shop.Plan.PAID, shop.Plan.FREE]
    assert [*account.prices()] == [*shop.Plan]
    fold.advance(seconds=1)
    assert fold.actor(shop.Account, "a").contract.plan is shop.Plan.FREE
    fold.check_replay()
    with pytest.raises(TypeError, match="a Step is no Plan"):
        account.sign(contract, shop.Step.UP)


def test_json_and_pages_have_its_value(shop):
    exposure = Exposure(shop.app)
    route, contract = exposure.routes["Account", "sign"], shop.Contract(plan=shop.Plan.PAID)
    fields = {"contract": {"plan": PAID}, "then": ["free", 0, "0"]}
    assert message_of_body(route.message, json.dumps(fields).encode())[0] == route.message(contract)
    frame = Frame(SlotType.COMMAND, route.message_id, 1, 1, 0, b"", encode(fields))
    assert route.decode(checked_frame(route, frame, 1_000).body) == route.message(contract)
    words = ["Account", "a", "sign", *map(json.dumps, fields.values())]
    prepared = Folded(shop.app).ask_system(PrepareCall(words))
    assert route.decode(prepared.command.body) == route.message(contract)
    with pytest.raises(Problem, match=r"\$\.contract\.plan"):
        message_of_body(route.message, b'{"contract": {"plan": ["paid"]}}')

    ((box, id),) = route.replies.items()
    body, shown = encode(box(contract)), {"plan": PAID, "next": None}
    assert json.loads(exposure.json_of(id, 0, body)) == shown
    assert decode_any(exposure.current(id, 0, body)) == {"value": shown}
    document = json.loads(encode_json(openapi(exposure, WebConfig(app="a:app"))))
    assert document["components"]["schemas"]["Contract"]["properties"]["next"]["enum"][1:] == [
        PAID,
        None,
    ]
    assert "plan: unknown" in Declarations(web_schema(shop.app), False).text()


def subscription(members):
    return f"""
class Plan(Enum):
{textwrap.indent(members, "    ")}

@dataclass
class Terms:
    plan: Plan | None

class Account(Actor[str]):
    terms: Terms | None = None

    @command
    def sign(self, name: str, seconds: int) -> None:
        later = Account.renew([Terms(Plan[name]), Terms(None)])
        self.context.set_timer(later, after=timedelta(seconds=seconds))

    @timer
    def renew(self, terms: list[Terms]) -> None:
        self.terms = terms[0]
"""


PLANS = "FREE = (0, Decimal(0))\nPAID = (1, Decimal('9.90'))"


@pytest.mark.parametrize(
    ("members", "error"),
    [
        (PLANS.replace("9.90", "12.00"), "can no longer hold Plan.PAID"),
        ("PAID = (0, Decimal(0))\nFREE = (1, Decimal('9.90'))", "would turn from Plan.PAID"),
    ],
    ids=["changed", "swapped"],
)
def test_a_release_keeps_the_values_that_timers_hold(release, members, error):
    old, new = release(subscription(PLANS)), release(subscription(members))
    fold = Folded(old.app)
    fold.at(old.Account, "a").sign("PAID", 1)
    with pytest.raises(UpgradeRefused, match=error):
        fold.upgrade(new.app)

    fold.advance(seconds=1)
    fold.upgrade(new.app)  # The state holds the member by its name.
    assert fold.actor(new.Account, "a").terms.plan is new.Plan.PAID


def test_a_release_may_change_the_values_that_no_timer_holds(release):
    old = release(subscription(PLANS))
    new = release(subscription(PLANS.replace("9.90", "12.00") + "\nGOLD = (2, Decimal(20))"))
    fold = Folded(old.app)
    fold.at(old.Account, "a").sign("FREE", 1)
    fold.upgrade(new.app)
    fold.advance(seconds=1)
    assert fold.actor(new.Account, "a").terms.plan is new.Plan.FREE
    fold.check_replay()


READER = """
    @query
    def read(self) -> Terms | None:
        return self.terms
"""


@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        ("9.90", "12.00", "Plan.PAID ('[1,\"9.90\"]') is gone"),
        ("FREE = (0, Decimal(0))\n    PAID", "PAID = (0, Decimal(0))\n    FREE", "another member"),
        ("plan: Plan | None", "plan: typing.Any", "was Plan and is now any"),
    ],
    ids=["changed", "swapped", "untyped"],
)
def test_two_schemas_differ_in_the_values_of_messages_only(release, old, new, problem):
    source = "import typing\n" + subscription(PLANS)
    schemas = release(source).app.schema(), release(source.replace(old, new)).app.schema()
    found = compare(*schemas)
    assert {(each.kind, each.breaks) for each in found} == {("message", True)}
    assert all(problem in each.sentence for each in found)


def test_a_new_member_only_warns_of_older_clients(release):
    old = release(subscription(PLANS) + READER).app.schema()
    new = release(subscription(PLANS + "\nGOLD = (2, Decimal(20))") + READER).app.schema()
    assert compare(old, new) == []
    (warning,) = client_warnings(old, new)
    assert warning.sentence.startswith("Plan.GOLD is new")


def test_call_prints_a_member_as_it_takes_it(release):
    echo = "\n    @command\n    def echo(self, plan: Plan) -> Plan:\n        return plan\n"
    fold = Folded(release(subscription(PLANS) + echo).app)
    assert call(fold, "Account", "a", "echo", '[1, "9.90"]') == [1, "9.90"]
