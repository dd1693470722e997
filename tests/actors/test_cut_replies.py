"""A reply is cut down to its declared class, unless nothing would be left, or its behavior would change."""

import pytest
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import DefinitionError, Folded
from leftfold.actors.errors import StrictViolation
from leftfold.testing import CommandFailed

# ruff: noqa: F811 (tests take that fixture)

APP = """
from pydantic import BaseModel, field_validator

@dataclass(frozen=True)
class Fact: ...

@dataclass(frozen=True)
class Placed(Fact):
    total: int

@dataclass(frozen=True)
class Closed(Fact): ...

class Form(BaseModel): ...

class Login(Form):
    name: str = ""

@dataclass
class Ticket:
    seat: int = 1

    def price(self):
        return 10

@dataclass
class ChildTicket(Ticket):
    def price(self):
        return 5

@dataclass
class StaffTicket(Ticket):
    seat: int = 2
    badge: str = ""

    def scan(self): ...

@event
class Happened:
    fact: Fact

@message
class Sold:
    ticket: Ticket

class Account(Actor[str], allow="anyone"):
    count: int = 0

    @command({options})
    def run(self) -> {hint}:
        self.count += 1
        return {result}

    @query
    def ticket(self) -> Ticket:
        return ChildTicket()

    @command
    def count_inside(self) -> int:
        return len([Account.at("other").run()])
"""


@pytest.fixture
def account(release):
    def make(hint, result, options="", **fold_options):
        module = release(APP.format(hint=hint, result=result, options=options))
        fold = Folded(module.app, **fold_options)
        return fold, fold.at(module.Account, "a")

    return make


@pytest.mark.parametrize(
    ("hint", "result"),
    [
        ("list[Fact]", "[Closed(), Placed(5)]"),
        ("dict[str, Fact | Ticket]", "{'a': Placed(5)}"),
        ("Form", "Login()"),
        ("Happened", "Happened(Placed(5))"),
        ("None", "self.context.emit(Happened(Placed(5)))"),
    ],
)
def test_an_object_that_would_arrive_empty_fails_the_command(account, hint, result):
    fold, proxy = account(hint, result, strict=False)
    remedies = r"arrive as an empty \w+: declare a union .* sends every field, or send an instance"
    with pytest.raises(CommandFailed, match=remedies):
        proxy.run()
    assert not fold.events
    fold.check_replay()


@pytest.mark.parametrize(
    ("hint", "result", "expected"),
    [
        ("list[Closed | Placed]", "[Placed(5)]", "[Placed(total=5)]"),
        ("list[Fact]", "[Fact(), Closed()]", "[Fact(), Fact()]"),
        ("Ticket | ChildTicket", "ChildTicket()", "ChildTicket(seat=1)"),
        ("Ticket", "StaffTicket(badge='7')", "Ticket(seat=2)"),
    ],
)
def test_the_remedies_work_and_fields_can_still_be_hidden(account, hint, result, expected):
    assert repr(account(hint, result)[1].run()) == expected


def test_an_older_cluster_version_sends_the_empty_object(account):
    assert repr(account("list[Fact]", "[Placed(5)]", rules=17)[1].run()) == "[Fact()]"


@pytest.mark.parametrize(
    ("hint", "result"),
    [
        ("list[Ticket]", "[ChildTicket()]"),
        ("Ticket | Fact", "ChildTicket()"),
        ("Sold", "Sold(ChildTicket())"),
    ],
)
def test_a_strict_test_fails_if_a_python_client_would_lose_a_method(account, hint, result):
    _, proxy = account(hint, result)
    assert proxy.count_inside() == 1
    with pytest.raises(StrictViolation, match=r"lose its own `price`: .*`Ticket \| ChildTicket`"):
        proxy.run()
    assert account(hint, result, strict=False)[1].run()
    assert account(hint, result, "web=True")[1].run()


def test_the_same_holds_for_queries(account):
    _, proxy = account("None", "None")
    proxy.run()
    with pytest.raises(StrictViolation, match="lose its own `price`"):
        proxy.ticket()


@pytest.mark.parametrize("signature", ["(self, money: Money) -> None", "(self) -> Money"])
def test_the_refusal_of_a_plain_class_says_what_works(release, signature):
    source = (
        f"class Money: ...\nclass Account(Actor[str]):\n    @command\n    def pay{signature}: ..."
    )
    with pytest.raises(
        DefinitionError, match=r"Money is refused.*a dataclass.*or send the object's values"
    ):
        release(source)
