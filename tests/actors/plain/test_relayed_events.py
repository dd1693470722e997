"""An actor emits events that other code has built, and pages get those only through its checks."""

import pytest
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import DefinitionError, Folded
from leftfold.actors.plain.contents import complete_declaration
from leftfold.actors.protocol.rules import EVENTS_RELAYED, code_of_a_log
from leftfold.actors.testing import CommandFailed

# ruff: noqa: F811 (tests take that fixture)

SOURCE = """
@event({options})
class Charged:
    cents: int

@event
class Other: ...

type Charges = list[Charged | None]

class Account(Actor[str]{guard}):
    def charge(self, swap{hint}) -> None:
        self.context.emit(swap)

class Position(Actor[str], allow="owner"):
    @command
    def roll(self) -> None:
        Account.at(self.key).charge(Charged(642))
"""


def made(release, hint="", options="", guard=""):
    return release(SOURCE.format(hint=hint, options=options, guard=guard), "Account, Position")


def emitted(module):
    fold = Folded(module.app)
    fold.at(module.Position, "ann", caller="ann").roll()
    return [(event.actor, event.message) for event in fold.events]


@pytest.mark.parametrize("hint", ["", ": object", ": Charged", ": 'Charged | None'", ": Charges"])
def test_an_event_that_another_actor_has_built_is_emitted(release, hint):
    module = made(release, hint)
    assert emitted(module) == [(module.Account, module.Charged(642))]
    assert module.Charged in complete_declaration(module.Account).emits  # For subscribers.


def test_an_annotation_adds_no_other_event(release):
    module = made(release, ": Charged")
    assert complete_declaration(module.Account).emits == (module.Charged,)


def test_an_event_for_pages_passes_the_checks_of_the_actor_that_emits_it(release):
    with pytest.raises(DefinitionError, match="Give it or Account `allow=`"):
        made(release, ": Charged", "web=True")
    with pytest.raises(DefinitionError, match="learn the key of every Account"):
        made(release, ": Charged", "web=True", ", allow='anyone'")
    assert emitted(made(release, ": Charged", "web=True", ", allow='owner'"))


def test_without_an_annotation_it_does_not_reach_pages(release):
    module = made(release, "", "web=True", ", allow='anyone'")
    with pytest.raises(CommandFailed, match=r"emits=\[Charged\]"):
        emitted(module)


def test_an_older_build_keeps_its_events(release):
    with code_of_a_log(EVENTS_RELAYED - 1):
        assert complete_declaration(made(release, ": Charged").Account).emits == ()


FOREIGN = """
@event(web=True, needs_key=True)
class Ended: ...

class Account(Actor[str]{guard}):
    @command(allow="owner")
    def open(self) -> None: ...

class Position(Actor[str], allow="owner"):
    @command
    def roll(self) -> None:
        account = Account.at(self.key)
        {emitter}.context.emit(Ended())
"""


def foreign(release, emitter, guard=", allow='owner'"):
    return release(FOREIGN.format(emitter=emitter, guard=guard), "Account, Position")


@pytest.mark.parametrize("emitter", ["account", "Account.at(self.key)"])
def test_an_actor_emits_through_the_context_of_another(release, emitter):
    module = foreign(release, emitter)
    assert emitted(module) == [(module.Account, module.Ended())]
    with pytest.raises(DefinitionError, match="Give it or Account `allow=`"):
        foreign(release, emitter, guard="")


def test_an_actor_that_is_only_named_gets_no_event(release):
    assert complete_declaration(foreign(release, "self", guard="").Account).emits == ()


BYSTANDER = """
@event(web=True, needs_key=True)
class Sold:
    count: int = 0

@event
class Logged: ...

def announce(shop):
    shop.context.emit(Sold(Stock.at("a").count))

class Stock(Actor[str]):
    count: int = 0

    def note(self, sold: Sold) -> None:
        self.context.emit(Logged())

class Shop(Actor[str], allow="anyone"):
    @command
    def sell(self) -> None:
        announce(self)
        stock = Stock.at("a")
        stock.note(Sold())
        stock.context.emit(Logged())
        self.context.emit(Sold())
"""


def test_an_actor_gets_no_event_that_it_only_reads_or_stands_beside(release):
    module = release(BYSTANDER, "Stock, Shop")
    assert complete_declaration(module.Stock).emits == (module.Logged,)
    Folded(module.app).at(module.Shop, "a").sell()
