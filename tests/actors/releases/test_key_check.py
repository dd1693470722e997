"""A key that is a tuple or an enum names the same actor in every build."""

import pytest
from samples.accounts import errors, try_again, upcaster
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import Folded
from leftfold.actors.limits import Limits
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.releases.predicting.rollback_conditions import (
    full_schema,
    rollback_conditions,
)
from leftfold.actors.releases.predicting.schema_check import findings_for, to_freeze
from leftfold.testing import UpgradeRefused

# ruff: noqa: F811 (tests take that fixture)
pytestmark = pytest.mark.filterwarnings("ignore:W206")


def keyed(hint, members="EUR=1, USD=2", fields="a=int, b=int", version=0):
    return f"""
from typing import NamedTuple
Unit = Enum("Unit", dict({members}))
Pair = NamedTuple("Pair", list(dict({fields}).items()))

class Account(Actor[{hint}], version={version}):
    visits: int = 0
{upcaster("pass") * version}
    @command
    def visit(self) -> int:
        self.visits += 1
        return self.visits
"""


def leaving(source):
    source = source.replace("self.visits += 1", "self.context.emit(Left()); self.context.delete()")
    return f"@event\nclass Left: ...\n{source}"


WALLET = "tuple[str, Unit]"
EUROS = '["ann",1]'
HARMFUL = {
    "renumbered": (keyed(WALLET), EUROS, keyed(WALLET, "USD=1, EUR=2")),
    "with an upcaster": (keyed(WALLET), EUROS, keyed(WALLET, "USD=1, EUR=2", version=1)),
    "removed": (keyed(WALLET), EUROS, keyed(WALLET, "USD=2")),
    "respelled": (keyed("Unit", "EUR='eur'"), "eur", keyed("Unit", "EUR='EUR'")),
    "longer": (keyed(WALLET), EUROS, keyed("tuple[str, Unit, int]")),
    "another part": (keyed(WALLET), EUROS, keyed("tuple[date, Unit]")),
    "reordered": (keyed("Pair"), "[1,2]", keyed("Pair", fields="b=int, a=int")),
    "tuple to text": (keyed(WALLET), EUROS, keyed("str")),
    "text to tuple": (keyed("str"), "ann", keyed(WALLET)),
    "text to enum": (keyed("str"), "gbp", keyed("Unit", "EUR='eur'")),
}
HARMLESS = {
    "appended": (keyed(WALLET), EUROS, keyed(WALLET, "EUR=1, USD=2, GBP=3")),
    "unused": (keyed(WALLET), EUROS, keyed(WALLET, "EUR=1")),
    "alias": (keyed(WALLET), EUROS, keyed(WALLET, "EURO=1, EUR=1, USD=2")),
    "named": (keyed("tuple[int, int]"), "[1,2]", keyed("Pair")),
    "text to date": (keyed("tuple[str]"), '["2026-01-31"]', keyed("tuple[date]")),
    "text to enum": (keyed("str"), "eur", keyed("Unit", "EUR='eur'")),
}


@pytest.mark.parametrize(("before", "key", "after"), HARMFUL.values(), ids=HARMFUL)
def test_a_build_that_would_misread_a_key_is_refused(release, before, key, after):
    old = release(before)
    new = release(after)
    fold = Folded(old.app)
    fold.ask(key, old.Account.visit())

    with pytest.raises(UpgradeRefused, match=r"Account\.key .* No upcaster converts a key"):
        fold.upgrade(new.app)
    try_again(fold, drop_values=True)

    assert fold.ask(key, old.Account.visit()) == 2
    (finding,) = findings_for(to_freeze(None, old.app), new.app)[:1]
    assert "key" in finding.sentence
    assert finding.breaks == (before != keyed("str"))


@pytest.mark.parametrize(("before", "key", "after"), HARMLESS.values(), ids=HARMLESS)
def test_keys_that_keep_their_meaning_go_forward_and_back(release, before, key, after):
    old = release(before)
    new = release(after)
    fold = Folded(old.app)
    fold.ask(key, old.Account.visit())
    fold.upgrade(new.app)
    assert fold.ask(key, new.Account.visit()) == 2
    fold.roll_back()
    assert fold.ask(key, old.Account.visit()) == 3


def test_a_key_with_a_new_member_prevents_a_rollback_as_foreseen(release):
    old = release(keyed(WALLET, "USD=2"))
    new = release(keyed(WALLET))
    fold = Folded(old.app)
    fold.upgrade(new.app)
    fold.ask(EUROS, new.Account.visit())

    with pytest.raises(UpgradeRefused, match=r"'ann'.* Delete these actors"):
        fold.roll_back(drop_values=True)
    (condition,) = rollback_conditions(full_schema(old.app), full_schema(new.app))
    assert "Account.key can no longer hold Unit.EUR" in str(condition)
    assert not errors(old, new)


def test_version_8_strands_a_key_and_a_later_build_can_bring_it_back(release):
    old = release(keyed(WALLET))
    new = release(keyed(WALLET, "USD=2"))
    fold = Folded(old.app, rules=8)
    fold.ask(EUROS, old.Account.visit())
    fold.offered.append(new.app)
    fold._activate(BuildRecord("1", 8).encode(), "upgrade")
    repair = release(keyed(WALLET, "EUR=1"))
    fold.upgrade(repair.app)
    assert fold.ask(EUROS, repair.Account.visit()) == 2


@pytest.mark.parametrize(
    ("before", "key", "after"),
    [HARMFUL["renumbered"], HARMFUL["reordered"], (keyed("int"), 65, keyed("str"))],
    ids=["renumbered", "reordered", "number to text"],
)
def test_the_key_of_an_event_keeps_its_meaning_after_its_actor_is_gone(release, before, key, after):
    old = release(leaving(before))
    fold = Folded(old.app)
    fold.at(old.Account, key).visit()
    with pytest.raises(UpgradeRefused, match=r"Account\.key .* 1 retained event"):
        fold.upgrade(release(leaving(after)).app)
    try_again(fold, drop_values=True)
    assert not fold.machine.refused_build and not fold.machine.state.events


@pytest.mark.parametrize(
    ("first", "withdrawn", "key", "reused"),
    [
        (keyed(WALLET, "USD=2"), keyed(WALLET), EUROS, keyed(WALLET, "GBP=1, USD=2")),
        (
            keyed("Unit", "USD='u'"),
            keyed("Unit", "USD='u', EUR='e'"),
            "e",
            keyed("Unit", "EUR='u', USD='e'"),
        ),
        (None, keyed("int"), 65, keyed("str")),
        (None, keyed("Pair"), (1, 2), keyed("Pair", fields="b=int, a=int")),
    ],
    ids=["in a tuple", "alone", "new class", "reordered"],
)
def test_the_key_of_an_event_keeps_its_meaning_after_a_rollback(
    release, first, withdrawn, key, reused
):
    def build(source):
        if source is None:
            return release(keyed("str").replace("Account", "Lamp"), "Lamp")
        return release(leaving(source))

    new = build(withdrawn)
    fold = Folded(build(first).app)
    fold.upgrade(new.app)
    fold.at(new.Account, key).visit()
    fold.roll_back()
    fold.upgrade(build(first).app)
    old = fold.machine
    fold.machine = Machine.restore(old.app, old.limits, old.seed, old.snapshot(), load=fold.app_of)

    with pytest.raises(UpgradeRefused, match=r"Account\.key .* 1 retained event"):
        fold.upgrade(build(reused).app)
    fold.upgrade(new.app)
    remembered = {former.actor_type for former in fold.machine.state.former_keys}
    assert remembered.isdisjoint(fold.app.actor_types)
    fold.check_replay()


@pytest.mark.parametrize("options", ["", "strict_releases=True"])
def test_a_refusal_can_name_an_actor_whose_key_is_stranded(release, options):
    def with_tier(units, tiers, version=0):
        source = keyed(WALLET, units, version=version).replace(
            "    visits:", "    tier: Tier = Tier(1)\n    visits:"
        )
        return f"Tier = Enum('Tier', '{tiers}'){source}"

    old = release(with_tier("EUR=1, USD=2", "BASIC GOLD"))
    fold = Folded(old.app, rules=8)
    fold.ask(EUROS, old.Account.visit())
    fold.offered.append(release(with_tier("USD=2", "BASIC GOLD")).app)
    fold._activate(BuildRecord("1", 8).encode(), "upgrade")
    with pytest.raises(UpgradeRefused, match=r"(as|into) GOLD") as refused:
        fold.upgrade(release(with_tier("USD=2", "GOLD BASIC", version=1), options=options).app)
    assert f"(Account {EUROS.encode()})" in str(refused.value)


def test_replicas_forget_the_same_key_types_whether_or_not_they_import_the_code_again(release):
    source = leaving(keyed(WALLET))
    first, again = release(source), release(source)
    wider = release(leaving(keyed(WALLET, "EUR=1, USD=2, GBP=3")))
    states = []
    for module in first, again:
        fold = Folded(wider.app, rules=9, limits=Limits(events_kept_max=2))
        fold.ask(EUROS, wider.Account.visit())
        fold.offered.append(first.app)
        fold._activate(BuildRecord("1", 9).encode(), "upgrade")
        assert fold.machine.state.former_keys
        for _ in range(4):
            fold.ask(EUROS, first.Account.visit())
        fold.upgrade(module.app)
        states.append((fold.machine.state.former_keys, fold.machine.state_digest()))
    assert states[0] == states[1]
