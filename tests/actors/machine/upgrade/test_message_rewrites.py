"""What a release drops is gone from the pending messages, and a retained event has to fit."""

from contextlib import suppress

import pytest
from samples.accounts import (
    account,
    act,
    refusal,
    started,
    try_again,
    upcaster,
    upgrade_under_version_10,
)
from samples.releases import release, strict  # noqa: F401 (fixtures)

from leftfold.actors.codec.integers import decode_any
from leftfold.actors.machine.upgrade.judging import inventory
from leftfold.actors.machine_state.timer_causes import cause_of
from leftfold.actors.post import EncodedCommand
from leftfold.testing import CommandFailed

# ruff: noqa: F811 (tests take those fixtures)
pytestmark = pytest.mark.filterwarnings("ignore:W206", "ignore:W202")

SOURCE = """
@dataclass
class Item:
    id: int
    {field}

@effect
class Ship(Effect[Item]):
    items: list[Item]

@effect
class Tell(Effect[None]):
    items: list[Item]
""" + account(
    body="""
    @command
    def settle(self, items: list[Item]) -> None:
        assert self.key != "bug"
        if self.key == "no":
            raise Rejected("no")

    @timer
    def remind(self, items: list[Item]) -> None:
        raise Rejected("no")

    @on_result
    def shipped(self, ship: Ship, result: Item | GaveUp) -> None:
        raise Rejected("no")

    def ship(self):
        self.context.start(Ship([Item(1)]))

    def tell(self):
        self.context.start(Tell([Item(1)]))
"""
)
REMIND = "self.context.set_timer(Account.remind([Item(1)]), after=timedelta(1))"
PARTS = pytest.mark.parametrize(
    "part", [part for part in inventory.PARTS if part.rewrite], ids=lambda part: part.noun
)


def with_field(field=""):
    return SOURCE.format(field=field)


def storing(module, noun, **options):
    """A state with an Item in the part of this name."""
    fold = started(module, **options)
    if "timer" in noun:
        act(fold, module, "a", REMIND)
        fold.advance(seconds=86_400 * ("dropped" in noun))
    elif "job" in noun:
        key = "bug" if noun == "unfinished job" else "no"
        act(fold, module, key, "self.context.for_each(Account.settle([Item(1)]))")
        if noun != "running job":
            with suppress(CommandFailed):
                fold.run_jobs()
    elif noun == "given-up effect":
        act(fold, module, "a", "self.tell()")
        fold.finish(fold.effects[0], module.GaveUp())
    elif noun == "leaving command":
        id, body = fold.app.encode(module.Account.settle([module.Item(1)]))
        will = EncodedCommand("str", b"a", id, 0, body)
        fold.machine.state.wills.add(b"page", "ann", will, 1 << 62, is_admitted=True)
    else:
        act(fold, module, "a", "self.ship()")
        if noun == "dropped result":
            fold.finish(fold.effects[0], module.Item(1))
    return fold


def items_in(fold, part):
    """Each Item in a part, as the active build reads it."""
    ((_, messages),) = part.items(fold.machine.state, fold.app.messages)
    decoded = [fold.app.decode(each.id, each.body, each.version) for each in messages]
    return [item for each in decoded for item in getattr(each, "items", [each])]


@PARTS
def test_a_name_that_returns_does_not_bring_its_values_back(strict, part):
    fold = storing(strict(with_field("discount: int = 50")), part.noun)
    fold.upgrade(strict(with_field(), options="removed=['Item.discount']").app)
    ((_, messages),) = part.items(fold.machine.state, fold.app.messages)
    assert not any(b"discount" in each.body for each in messages)
    fold.upgrade(strict(with_field("discount: str = 'none'")).app)
    assert {item.discount for item in items_in(fold, part)} == {"none"}
    fold.machine.state.timers.check()


@PARTS
def test_a_pending_message_keeps_the_default_that_it_was_given(strict, part):
    fold = storing(strict(with_field()), part.noun)
    fold.upgrade(strict(with_field("fee: int = 1")).app)
    fold.upgrade(strict(with_field("fee: int = 2")).app)
    assert {item.fee for item in items_in(fold, part)} == {1}
    assert not fold.machine.release.changes_values


@pytest.mark.parametrize("field", ["discount: int = 0", "discount: str = ''"])
def test_what_version_10_has_left_in_a_timer_does_not_return(strict, field):
    fold = storing(strict(with_field("discount: int = 50")), "pending timer", rules=10)
    upgrade_under_version_10(fold, strict(with_field(), options="removed=['Item.discount']"))
    (timer,) = fold.machine.state.timers.by_id.values()
    assert decode_any(timer.body) == {"items": [{"id": 1, "discount": 50}]}

    fold.upgrade(strict(with_field(field)).app)
    assert not items_in(fold, inventory.TIMERS)[0].discount
    assert cause_of(fold.machine.state.timers.by_id[timer.id]) == cause_of(timer)
    fold.check_replay()


def test_a_field_that_an_upcaster_passes_on_is_taken_out(strict):
    def versioned(field):
        ship = "class Ship(Effect[Item]):\n    items: list[Item]\n"
        source = with_field(field).replace(ship, ship + upcaster("pass"))
        return source.replace("@effect", "@effect(version=1)", 1)

    fold = storing(strict(with_field("discount: int = 50")), "pending effect")
    fold.upgrade(strict(versioned(""), options="removed=['Item.discount']").app)
    fold.upgrade(strict(versioned("discount: int = 0")).app)
    assert fold.effects[0].items[0].discount == 0
    fold.check_replay()


def selling(field, body="", options=""):
    sell = "\n    def sell(self): self.context.emit(Sold(7))"
    return f"@event{options}\nclass Sold:\n    {field}\n{body}" + account(body=sell)


@pytest.mark.parametrize(
    "misfit",
    [
        selling("item: str"),
        selling("item: int\n    shop: str"),
        selling("item: int", "    def __attrs_post_init__(self): assert self.item > 7"),
        selling("item: str", upcaster("pass"), "(version=1)"),
    ],
)
def test_a_retained_event_has_to_fit(strict, misfit):
    fold = started(strict(selling("item: int")), a="self.sell()")
    assert "1 retained event" in refusal(fold, strict(misfit))
    try_again(fold, drop_values=True)
    assert not fold.machine.refused_build
    assert not fold.machine.state.events


def test_an_event_may_be_converted_or_lose_its_class(strict):
    fold = started(strict(selling("item: int")), a="self.sell()")
    converting = upcaster("fields['item'] = str(fields['item'])")
    fold.upgrade(strict(selling("item: str", converting, "(version=1)")).app)
    fold.upgrade(strict(account()).app)
    assert fold.machine.state.events


def test_an_event_that_does_not_fit_prevents_no_rollback(strict):
    new = strict(selling("item: int"))
    fold = started(strict(selling("item: str")))
    fold.upgrade(new.app)
    act(fold, new, "a", "self.sell()")
    fold.roll_back()
    assert fold.machine.state.events


@pytest.mark.parametrize(
    "corrected",
    [
        selling("item: int | str"),
        selling("item: str", "    def __attrs_post_init__(self): self.item.upper()"),
        selling("item: str", upcaster("fields['item'] = fields['item'].upper()"), "(version=1)"),
    ],
)
def test_an_old_event_with_a_wrong_value_blocks_no_release(strict, corrected):
    fold = started(strict(selling("item: str")), rules=10, a="self.sell()")
    fold.upgrade(strict(corrected).app)
    assert fold.machine.state.events
