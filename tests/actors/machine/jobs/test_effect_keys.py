"""The effects of a job have keys of their own, which a restored cluster gives them again."""

from datetime import timedelta

import pytest

from leftfold import Actor, App, Effect, Folded, Rejected, command, effect, timer
from leftfold.actors.protocol.slot_layout import EntryKind


@effect
class Transfer(Effect[None]):
    purpose: str


@effect
class Alarm(Effect[None]):
    pass


class Seller(Actor[int]):
    is_blocked: bool = False

    @command
    def block(self, is_blocked: bool) -> None:
        self.is_blocked = is_blocked

    @command(internal=True)
    def pay(self, what: str) -> None:
        Platform.at("").transfer(f"{what} of {self.key}")
        if self.is_blocked:
            raise Rejected("blocked")


class Platform(Actor[str]):
    keys: dict[str, str] = {}  # noqa: RUF012
    alarms: list[str] = []  # noqa: RUF012

    @command
    def plan(self) -> None:
        self.context.set_timer(Platform.pay_day(), after=timedelta(seconds=1))

    @timer
    def pay_day(self) -> None:
        self.context.for_each(Seller.pay("sales"), then=Platform.paid())
        self.context.for_each(Seller.pay("bonus"))

    @timer
    def paid(self) -> None:
        if self.context.job.is_complete:
            self.transfer("tax")
            self.context.for_each(Seller.pay("refund"))
        else:
            self.alarms.append(self.context.start(Alarm()))

    @command(internal=True)
    def transfer(self, purpose: str) -> None:
        self.keys[purpose] = self.context.start(Transfer(purpose))


def pay_day(late_entries=0, **options):
    """Return a machine whose timer has just fired, as late as it might after a restore."""
    fold = Folded(App(actors=[Seller, Platform]), **options)
    for key in range(3):
        fold.at(Seller, key).block(False)
    fold.at(Platform, "").plan()
    for _ in range(late_entries):
        fold.at(Seller, 0).block(False)
    fold.time_ns += 10**9 + late_entries
    fold.apply(EntryKind.TIME, b"")
    return fold


def step_by_step(fold):
    """No effect stays pending, so none gets another key merely because its own is in use."""
    while fold.machine.state.jobs.running:
        fold.run_jobs(1)
        for pending in fold.effects:
            fold.finish(pending, None)
    return fold.actor(Platform, "").keys


def test_no_two_effects_share_a_key():
    keys = step_by_step(pay_day())
    assert len(set(keys.values())) == len(keys) == 10


@pytest.mark.parametrize("strict", [True, False], ids=["python", "c"])
def test_keys_depend_on_neither_positions_nor_cancellations_nor_retries(strict):
    fold = pay_day(late_entries=5, strict=strict)
    sales, bonus = (job.id for job in fold.jobs)
    fold.run_jobs(id=bonus)
    fold.at(Seller, 2).block(True)
    fold.run_jobs(1)
    fold.cancel_job(sales)
    fold.finish(Alarm(), None)
    fold.resume_job(sales)
    fold.at(Seller, 2).block(False)
    fold.retry_job(sales)

    platform = fold.actor(Platform, "")
    assert platform.keys == step_by_step(pay_day())
    assert len(set(platform.alarms)) == 2
    fold.check_replay()


def test_version_8_keeps_the_keys_of_its_release():
    fold = pay_day(rules=8)
    fold.run_jobs(1)
    assert fold.actor(Platform, "").keys == {"sales of 0": "ecd39f7c-0b0c-4d64-abf0-542075641f67"}
