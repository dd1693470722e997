"""What a release drops is gone from the stored messages, and a retained event has to fit."""

from contextlib import suppress

import pytest
from samples.accounts import (
    account,
    act,
    migration,
    refusal,
    started,
    try_again,
    upcaster,
    upgrade_under_version_10,
)
from samples.releases import FROZEN, frozen_verdicts, release, strict  # noqa: F401 (fixtures)

from leftfold.actors.codec.integers import decode_any
from leftfold.actors.machine_state.receipts import Receipt
from leftfold.actors.machine_state.retained_events import position_of
from leftfold.actors.machine_state.streams import Hold
from leftfold.actors.machine_state.timer_causes import cause_of
from leftfold.actors.post import EncodedCommand
from leftfold.actors.releases.judging import inventory
from leftfold.actors.schema.routes import reply_types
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


def reminding(hint, body="", options=""):
    timer = f"@message{options}\nclass Remind:\n    item: {hint}\n{body}"
    return timer + account(body="\n    @on_timer\n    def remind(self, _: Remind) -> None: ...")


def test_an_operator_may_drop_a_wrong_timer_on_which_an_upcaster_fails(strict):
    set_timer = "self.context.set_timer(Remind({!r}), after=timedelta(1))".format
    fold = started(strict(reminding("str")), rules=10, a=set_timer(7), b=set_timer("tea"))
    shouting = upcaster("fields['item'] = fields['item'].upper()")
    assert "1 pending timer" in refusal(fold, strict(reminding("str", shouting, "(version=1)")))
    try_again(fold, drop_values=True)
    (timer,) = fold.machine.state.timers.by_id.values()
    assert decode_any(timer.body) == {"item": "TEA"}


# What only clients read


def shop(field="", options="", body=""):
    return f"""
@dataclass
class Item:
    id: int
    {field}

@event{options}
class Sold:
    items: list[Item]
    {field}
{body}
@event
class Opened:
    hour: int
""" + account(
        body="""
    @command
    def stock(self) -> list[Item]:
        return [Item(1)]

    def sell(self):
        self.context.emit(Opened(9))
        self.context.emit(Sold([Item(1)]))
        self.context.emit(Sold([Item(2)]), to=["ann"])
"""
    )


REMOVED = "removed=['Item.discount', 'Sold.discount']"
DISCOUNT = "discount: int = 50"


def events_in(fold):
    state, ids = fold.machine.state, fold.app.messages
    items = *inventory.EVENTS.items(state, ids), *inventory.HELD_EVENTS.items(state, ids)
    return [fold.app.decode(each.id, each.body, each.version) for _, (each,) in items]


def test_a_dropped_field_leaves_the_retained_events(strict):
    fold = started(strict(shop(DISCOUNT)), a="self.sell()")
    events = fold.machine.state.events
    positions, floor = [*map(position_of, events.all())], events.floor
    fold.upgrade(strict(shop(), options=REMOVED).app)
    assert not any(b"discount" in slot for slot in events.all())
    assert ([*map(position_of, events.all())], events.floor) == (positions, floor)

    new = strict(shop("discount: str = 'none'"))
    fold.upgrade(new.app)
    act(fold, new, "a", "self.sell()")
    assert events_in(fold)[:3] == events_in(fold)[3:]
    # A subscriber resumes where it was, and a private event is still private.
    assert events.read(positions[0], 1) == events.all()[1]
    assert events.read(positions[1], 1, private=False) == events.all()[3]
    fold.check_replay()


def test_an_exporter_keeps_its_hold_on_events_that_lose_a_field(strict):
    fold = started(strict(shop(DISCOUNT)), a="self.sell()")
    state = fold.machine.state
    state.streams.holds["sink"] = Hold((0, 0, 0), position_of(state.events.all()[1]))
    state.streams.protect(state.events)
    fold.upgrade(strict(shop(), options=REMOVED).app)
    assert not any(b"discount" in slot for slot in state.events.all())
    state.events.expire(fold.machine.state.time_ns)
    assert [event.items[0].id for event in events_in(fold)] == [2]


def test_an_event_of_an_earlier_version_loses_the_field_too(strict):
    fold = started(strict(shop(DISCOUNT)), a="self.sell()")
    versioned = "(version=1)", upcaster("fields['items'][0]['id'] += fields['discount']")
    fold.upgrade(strict(shop(DISCOUNT, *versioned)).app)
    fold.upgrade(strict(shop("", *versioned), options=REMOVED).app)
    fold.upgrade(strict(shop("discount: int = 0", *versioned)).app)
    sold = [(each.discount, *vars(each.items[0]).values()) for each in events_in(fold)[1:]]
    assert sold == [(0, 51, 0), (0, 52, 0)]


def test_a_rollback_leaves_the_events_whole_for_the_release(strict):
    new = strict(shop(DISCOUNT))
    fold = started(strict(shop()))
    fold.upgrade(new.app)
    act(fold, new, "a", "self.context.emit(Sold([Item(1, 7)], 8))")
    fold.roll_back()
    fold.upgrade(new.app)
    assert events_in(fold) == [new.Sold([new.Item(1, 7)], 8)]


def test_a_refused_release_leaves_the_events_whole(strict):
    fold = started(strict(shop(DISCOUNT)), a="self.sell()")
    before = fold.machine.state.events.all()
    assert "fail" in refusal(fold, strict(shop() + migration("fail", "1 / 0"), options=REMOVED))
    assert fold.machine.state.events.all() == before


@pytest.mark.parametrize("is_strict", [True, False])
@pytest.mark.usefixtures("frozen_verdicts")
def test_version_10_and_other_apps_keep_their_events(strict, release, is_strict):
    build, rules = (strict, 10) if is_strict else (release, FROZEN)
    fold = started(build(shop(DISCOUNT)), rules=rules, a="self.sell()")
    before = fold.machine.state.events.all()
    if is_strict:
        upgrade_under_version_10(fold, strict(shop(), options=REMOVED))
    else:
        fold.upgrade(release(shop()).app)
    assert fold.machine.state.events.all() == before


def test_a_dropped_field_leaves_the_stored_answers(strict):
    old = strict(shop("discount: str = 'x' * 300"))
    fold = started(old)
    (reply,) = reply_types(type(old.Account.stock()))
    id, body = fold.app.encode(reply([old.Item(1)]))
    receipts = fold.machine.state.receipts
    receipts.add(Receipt(b"key", b"", "ann", 1 << 62, 0, id, 0, body))
    assert not receipts.has_room("ann", quota=2)

    fold.upgrade(strict(shop(), options=REMOVED).app)
    receipts = fold.machine.state.receipts
    assert receipts.has_room("ann", quota=2)
    new = strict(shop("discount: str = 'none'"))
    fold.upgrade(new.app)
    assert fold.app.decode(id, receipts.by_key[b"key"].body) == [new.Item(1, "none")]
