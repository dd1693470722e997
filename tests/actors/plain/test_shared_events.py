"""An actor emits events that other code has built, and pages get those only as a declaration says."""

import pytest
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import DefinitionError, Folded
from leftfold.actors.protocol.rules import EVENTS_RELAYED, code_of_a_log
from leftfold.actors.releases.predicting.declared_access import access_of
from leftfold.actors.testing import CommandFailed
from leftfold.runtime.client.codec import EventFilter
from leftfold.runtime.web.messages.exposure import Exposure
from leftfold.runtime.web.messages.web_schema import web_schema

# ruff: noqa: F811 (tests take that fixture)

SOURCE = """
@event({options})
class Charged:
    cents: int

class Account(Actor[str]{guard}):
    @command(web={is_exposed}, allow="owner")
    def open(self) -> None: ...

    def charge(self, swap{hint}) -> None:
        self.context.emit(swap{to})

class Position(Actor[{key}]{builders_guard}):
    @command
    def roll(self) -> None:
        {line}
"""
DEFAULTS = {
    "options": "",
    "guard": ", allow='owner'",
    "is_exposed": True,
    "hint": "",
    "to": "",
    "key": "str",
    "builders_guard": ", allow='owner'",
    "line": "Account.at('ann').charge(Charged(642))",
}
DIRECTLY = "Account.at('ann').context.emit(Charged(642))"


@pytest.fixture
def made(release):
    return lambda **parts: release(SOURCE.format_map(DEFAULTS | parts), "Account, Position")


def receivers(module, key="ann"):
    fold = Folded(module.app)
    fold.at(module.Position, key, caller="ann").roll()
    (event,) = fold.events
    assert (event.actor, event.message) == (module.Account, module.Charged(642))
    return event.to


@pytest.mark.parametrize("parts", [{}, {"hint": ": Charged"}, {"line": DIRECTLY}])
def test_an_event_that_another_actor_has_built_is_emitted(made, parts):
    module = made(**parts)
    assert receivers(module) == ("ann",)
    assert EventFilter.of(module.Account, None).classes == (module.Charged,)
    assert EventFilter.of(module.Account, None, module.Charged).classes == (module.Charged,)


DOMAIN = """
@event
class Placed:
    count: int

class Basket:
    def __init__(self): self.events = []
    def place(self): self.events.append(Placed(1))

SHOP = {"basket": Basket()}

class Account(Actor[str]):
    @command
    def buy(self) -> None:
        basket = type(SHOP["basket"])()
        basket.place()
        for each in basket.events:
            self.context.emit(each)
"""


@pytest.mark.parametrize(
    "unused",
    ["@event\nclass Unused:\n    by: 'OnlyForCheckers'", "@event(was='Placed')\nclass Unused: ..."],
)
def test_an_unused_event_that_cannot_be_the_apps_refuses_nothing(release, unused):
    source = DOMAIN.replace("for each in basket.events", "for each in [Placed(1)]")
    module = release(f"{source}\n{unused}")
    assert module.Unused not in module.app.messages.values()


def test_an_event_that_no_actor_names_is_emitted(release):
    module = release(DOMAIN)
    fold = Folded(module.app)
    fold.at(module.Account, "a").buy()
    assert [event.message for event in fold.events] == [module.Placed(1)]
    fold.check_replay()


@pytest.mark.parametrize("parts", [{}, {"hint": ": Charged"}, {"line": DIRECTLY}])
def test_an_event_for_pages_goes_by_its_own_guard(made, parts):
    module = made(options="web=True, allow='owner'", guard=", allow='anyone'", **parts)
    assert receivers(module) == ("ann",)
    assert ("Account", "Charged") in Exposure(module.app).events


def test_it_may_name_its_receivers_instead(made):
    module = made(options="web=True", to=", to=['bob']", hint=": Charged")
    assert receivers(module) == ("bob",)
    assert ("Account", "Charged") in Exposure(module.app).events
    listed = [each.get("emitted") for each in web_schema(module.app)["messages"].values()]
    assert [*filter(None, listed)] == [["Position"]]


@pytest.mark.parametrize("guard", ["'owner'", "'anyone'", "lambda account: ['eve']"])
def test_the_guard_of_a_class_does_not_cover_what_it_borrows(made, guard):
    parts = {"options": "web=True, needs_key=True", "guard": f", allow={guard}"}
    with pytest.raises(CommandFailed, match="give it `allow=`, or name the receivers"):
        receivers(made(**parts))
    for shown in {"hint": ": Charged"}, {"line": DIRECTLY}:
        with pytest.raises(DefinitionError, match="Give Charged its own `allow=`"):
            made(**parts, **shown)


def test_emits_says_that_it_does(made):
    assert receivers(made(options="web=True", guard=", allow='owner', emits=[Charged]")) == ("ann",)


def test_pages_learn_no_key_through_a_borrowed_event(made):
    module = made(options="web=True", guard=", allow='anyone'", to=", to=['bob']")
    assert ("Account", "Charged") not in Exposure(module.app).events
    with pytest.raises(CommandFailed, match="Give Charged its own `allow=`"):
        receivers(module)
    with pytest.raises(DefinitionError, match="learn the key of every"):
        made(options="web=True, allow='anyone'")


def test_pages_learn_of_no_class_that_could_borrow_an_event(made):
    parts = {"options": "web=True, allow='owner'", "is_exposed": False}
    module = made(**parts)
    assert Exposure(module.app).actors == {"Position"}
    with pytest.raises(CommandFailed, match=r"emits=\[Charged\]"):
        receivers(module)
    with pytest.raises(DefinitionError, match=r"emits=\[Charged\]"):
        made(**parts, hint=": Charged")
    assert receivers(made(**parts, guard=", emits=[Charged]")) == ("ann",)


@pytest.mark.parametrize("parts", [{}, {"line": DIRECTLY}])
def test_the_actor_that_only_builds_an_event_need_not_suit_it(made, parts):
    builder = {"key": "tuple[str, str]", "builders_guard": ""}
    module = made(options="web=True, allow='owner'", **builder, **parts)
    assert receivers(module, ("a", "b")) == ("ann",)
    assert Exposure(module.app).actors == {"Account"}
    assert access_of(module.app).events["Charged of Account"].allow == "owner"
    with pytest.raises(DefinitionError, match='which Position emits: allow="owner" needs a key'):
        made(options="allow='owner'", line="self.context.emit(Charged(1))", **builder)


def test_a_borrowed_event_gives_pages_no_actor(release):
    source = "class Account(Actor[str], allow='owner'):\n    @command(web=True)\n    def go(self) -> None: ..."
    with pytest.raises(DefinitionError, match="every field of the actor Account"):
        release(f"{source}\n@event(web=True, allow='owner')\nclass Opened:\n    account: Account")


def test_an_older_build_has_only_the_events_that_it_names(made):
    with code_of_a_log(EVENTS_RELAYED - 1):
        module = made(hint=": Charged")
    assert not module.app.actor_type(module.Account).emits


def test_borrowing_a_named_event_leaves_the_schema_as_it_was(made):
    with code_of_a_log(EVENTS_RELAYED - 1):
        before = made().app.schema()
    assert made().app.schema() == before
