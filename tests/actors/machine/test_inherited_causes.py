"""A restored cluster sets some timers again. Their payments keep their keys, and no others get those."""

from datetime import datetime, timedelta

import pytest
from msgspec import UNSET

from leftfold import Actor, App, Effect, Folded, GaveUp, command, effect, on_result, timer
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.slot_layout import EntryKind

WEEK = timedelta(weeks=1)
WEEK_NS = WEEK // timedelta(seconds=1) * 10**9


@effect
class Pay(Effect[None]):
    what: str


@effect
class Approve(Effect[None]):
    until: datetime


class Seller(Actor[int]):
    invoices: tuple[str, ...] = ()

    @command
    def owe(self, invoices: tuple[str, ...]) -> None:
        self.invoices = invoices

    @command
    def plan(self, how: str) -> None:
        self.context.set_timer(Seller.pay_day(how), after=WEEK)

    @timer
    def pay_day(self, how: str) -> None:
        context = self.context
        match how:
            case "at":
                context.for_each(Seller.pay("sales"))
                context.set_timer(Seller.pay_day(how), at=context.due + WEEK)
            case "after":
                context.for_each(Seller.pay("sales"))
                context.set_timer(Seller.pay_day(how), after=WEEK)
            case "visit":
                context.for_each(Seller.defer(context.due))
            case "final method":
                context.for_each(Seller.pay("sales"), then=Seller.defer(context.due))
            case "result":
                context.start(Approve(context.due))
            case _:
                self.defer(context.due)

    @on_result
    def approved(self, sent: Approve, result: GaveUp | None) -> None:
        self.defer(sent.until)

    @command
    def defer(self, since: datetime) -> None:
        for invoice in self.invoices:
            self.context.set_timer(Seller.pay(invoice), at=since + WEEK)

    @timer
    def pay(self, what: str) -> None:
        self.context.start(Pay(f"{what} of {self.key}"))


def backup(how, **options):
    fold = Folded(App(actors=[Seller]), **options)
    for key in range(2):
        fold.at(Seller, key).owe(("rent", "fee", "fee"))
    fold.at(Seller, 0).plan(how)
    return fold


def payments(fold, *pauses_in_weeks):
    """Return the payments by key. The machine restarts after each timer. No effect stays pending, so
    none gets another key merely because its own is in use."""
    paid = {}
    for weeks in pauses_in_weeks:
        fold.time_ns += weeks * WEEK_NS
        while (due_ns := fold.machine.next_deadline_ns) and due_ns <= fold.time_ns:
            fold.apply(EntryKind.TIME, b"")
            fold.run_jobs()
            keys = list(fold.machine.state.timers.effects.by_key)
            for key, pending in zip(keys, fold.effects, strict=True):
                assert key not in paid
                paid[key] = pending
                fold.finish(pending, None)
            old = fold.machine
            fold.machine = Machine.restore(old.app, old.limits, old.seed, old.snapshot())
    return paid


def restored(how, **options):
    """Return the backup, with an entry that moves all further ones to other positions."""
    fold = backup(how, **options)
    fold.advance(seconds=1)
    return fold


@pytest.mark.parametrize(
    ("how", "count"), [("at", 6), ("timer", 3), ("visit", 6), ("final method", 5), ("result", 4)]
)
def test_a_timer_that_is_set_again_for_the_same_time_keeps_its_keys(how, count):
    lost = payments(backup(how), 1, 1, 1)
    assert len(lost) == count
    assert payments(restored(how, strict=False), 3) == lost


def test_a_timer_that_is_left_out_gives_its_keys_to_no_other():
    lost = payments(backup("timer"), 1, 1)
    fold = restored("timer")
    fold.at(Seller, 0).owe(("tax", "fee"))
    paid = payments(fold, 2)
    assert [lost.get(key) for key in paid] == [None, Pay("fee of 0")]


def test_identical_timers_have_different_causes():
    fold = backup("timer")
    payments(fold, 1)
    assert len({each.cause for each in fold.machine.state.timers.by_id.values()}) == 3


@pytest.mark.parametrize("how", ["at", "after"])
def test_the_weeks_after_a_restore_get_new_keys(how):
    lost = payments(backup(how), 1, 1, 1)
    fold = restored(how)
    assert payments(fold, 3).items() <= lost.items()
    assert len(payments(fold, 1, 1).keys() - lost.keys()) == 4


def test_neither_a_command_nor_version_8_stores_a_cause():
    new = backup("at")
    new.at(Seller, 0, caller="ann").defer(new.now)
    old = backup("at", rules=8)
    payments(old, 1)
    for fold in new, old:
        assert {each.cause for each in fold.machine.state.timers.by_id.values()} == {UNSET}
