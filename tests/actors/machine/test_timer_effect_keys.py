"""The keys of a timer's effects, in a cluster and in a restored copy whose history differs."""

from datetime import timedelta

import pytest
from attrs import evolve
from simulated_cluster import build_of

from leftfold import Folded
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.system_messages import system_requests as requests
from leftfold.testing import UpgradeRefused

PAYER = """
from datetime import timedelta
from typing import Annotated

from leftfold import *

@effect
class Pay(Effect[None]):
    pass

class Payer(Actor[int]):
    @command
    def plan(self, invoice: int) -> None:
        self.context.set_timer(Payer.due(invoice), after=timedelta(seconds=1))

    @timer
    def due(self, {parameters}) -> None:
        self.context.start(Pay())

app = App(actors=[Payer])
"""


def with_timer(invoice):
    build = build_of(PAYER.format(parameters="invoice: int"))
    fold = Folded(build.app)
    fold.at(build.Payer, 1).plan(invoice)
    return fold


def key_when_due(fold):
    fold.advance(seconds=2)
    (key,) = fold.machine.state.timers.effects.by_key
    return key


@pytest.mark.parametrize(
    "parameters", ["number: Annotated[int, Was('invoice')]", "invoice: int, fee: int = 0"]
)
def test_a_renamed_or_added_argument_keeps_the_key(parameters):
    original = with_timer(invoice=1)
    restored = with_timer(invoice=1)
    original.upgrade(build_of(PAYER.format(parameters=parameters)).app)
    assert key_when_due(original) == key_when_due(restored)


def test_a_new_timer_with_the_id_and_deadline_of_a_lost_one_has_another_key():
    """A restored cluster reuses ids, and many timers share a deadline, such as the end of a month.
    With equal keys, the second invoice would never be paid."""
    original = with_timer(invoice=1)
    restored = with_timer(invoice=2)
    (lost,) = original.machine.state.timers.by_id.values()
    (new,) = restored.machine.state.timers.by_id.values()
    assert (lost.id, lost.deadline_ns) == (new.id, new.deadline_ns)
    assert key_when_due(original) != key_when_due(restored)


# Upcasts and retries

VERSIONED = """
from datetime import timedelta

from leftfold import *

@effect(id=1)
class Pay(Effect[None]):
    day: int

@message(id=2)
class Plan(Command[None]):
    recurs: bool

@message(id=3)
class Obstruct(Command[None]):
    obstacle: str

@message(id=4, version={version})
class Due:
    amount: int
{more}

@actor(id=1, key=int)
class Payer:
    obstacle: str = ""

    @handler
    def plan(self, sent: Plan, context: Context) -> None:
        if sent.recurs:
            context.schedule(Due(1), every=timedelta(days=1))
        else:
            context.set_timer(Due(1), after=timedelta(days=1))

    @handler
    def obstruct(self, sent: Obstruct, context: Context) -> None:
        self.obstacle = sent.obstacle

    @on_timer
    def due(self, sent: Due, context: Context) -> None:
        context.start(Pay(context.due.day))
        if self.obstacle == "reject":
            raise Rejected("not now")
        assert self.obstacle != "fail"

    @on_result
    def paid(self, sent: Pay, result: GaveUp | None, context: Context) -> None:
        pass

app = App(actors=[Payer])
"""
UPCASTER = """
    @upcast(from_version={0})
    @staticmethod
    def from_{0}(fields: Fields) -> Fields:
        return {{"amount": 10 * fields["amount"]}}
"""


def versioned(version, fields=""):
    upcasters = "".join(map(UPCASTER.format, range(version)))
    return build_of(VERSIONED.format(version=version, more=fields + upcasters))


def planned(recurs, **options):
    build = versioned(0)
    fold = Folded(build.app, **options)
    fold.ask(1, build.Plan(recurs))
    return fold


def payments(fold, days):
    """Return the payments of the next days, by key. None stays pending, so none gets another key
    merely because its own is in use."""
    paid = {}
    for _ in range(2 * days):
        fold.advance(timedelta(hours=12))
        keys = list(fold.machine.state.timers.effects.by_key)
        for key, effect in zip(keys, fold.effects, strict=True):
            assert key not in paid
            paid[key] = repr(effect)
            fold.finish(effect, None)
    return paid


def change_version(fold, version):
    fold.apply(EntryKind.UPGRADE, evolve(fold.machine.build, rules=version).encode())
    assert fold.machine.active_rules.version == version


@pytest.mark.parametrize("recurs", [False, True])
@pytest.mark.parametrize("strict", [True, False], ids=["python", "c"])
@pytest.mark.parametrize("rules", [8, 9])
def test_upcasts_keep_the_keys(recurs, strict, rules):
    fold = planned(recurs, strict=strict, rules=rules)
    fold.upgrade(versioned(1).app)
    fold.upgrade(versioned(2).app)

    paid = payments(fold, days=3)
    assert paid == payments(planned(recurs, rules=rules), days=3)
    assert len(paid) == (3 if recurs else 1)
    fold.check_replay()


def fail_first_run(fold, obstacle):
    fold.ask(1, versioned(0).Obstruct(obstacle))
    fold.time_ns = fold.machine.state.timers.next_deadline_ns
    fold.apply(EntryKind.TIME, b"")
    retry(fold)
    fold.apply(EntryKind.TIME, b"")
    timers = fold.machine.state.timers
    assert len(timers.parked) + len(timers.dropped_timers) == 1
    fold.ask(1, versioned(0).Obstruct(""))


def retry(fold):
    fold.ask_system(requests.RetryParked(None))
    fold.ask_system(requests.RetryDroppedTimers(None))


@pytest.mark.later_cases_long
@pytest.mark.filterwarnings("ignore:.*rolled back and dropped")
@pytest.mark.parametrize("recurs", [False, True])
@pytest.mark.parametrize("obstacle", ["fail", "reject"])
@pytest.mark.parametrize("release", [(), (0, "    fee: int = 0"), (1,)], ids=str)
def test_retries_keep_the_keys(recurs, obstacle, release):
    fold = planned(recurs)
    fail_first_run(fold, obstacle)
    if release:
        fold.upgrade(versioned(*release).app)
    retry(fold)

    assert payments(fold, days=2) == payments(planned(recurs), days=3)
    fold.check_replay()


@pytest.mark.filterwarnings("ignore:.*rolled back and dropped")
@pytest.mark.parametrize("obstacle", ["fail", "reject"])
def test_version_8_stores_no_causes(obstacle):
    def has_causes(fold):
        return b"\xa5cause" in b"".join(fold.machine.snapshot())

    old = planned(recurs=True, rules=8)
    fail_first_run(old, obstacle)
    assert not has_causes(old)

    new = planned(recurs=True)
    assert not has_causes(new)
    fail_first_run(new, obstacle)
    assert has_causes(new)
    change_version(new, 8)
    assert not has_causes(new)


# Migrations

MIGRATING = """
from datetime import timedelta

from leftfold import *

DAY = timedelta(days=1)

@effect
class Pay(Effect[None]):
    invoice: int

class User(Actor[int]):
    @command
    def plan(self, invoice: int) -> None:
        self.context.{plan}

    @timer
    def {method}(self, invoice: int) -> None:
        self.context.start(Pay(invoice))

class Wallet(Actor[int]):
    @timer
    def pay(self, number: str) -> None:
        self.context.start(Pay(int(number)))

    @command
    def attempt(self) -> None:
        for old in take_timers(User.at(self.key), "due"):
            self.context.set_timer(Wallet.pay("9"), at=old.due)
        raise Rejected("undone")

app = App(actors=[User, Wallet])
"""
MIGRATION = """
@migration
def replace_timers() -> None:
    taken = [(user, old) for user in User.all() for old in take_timers(user, "due")]
    for user, old in reversed(taken):
        invoice = old.arguments["invoice"]
        wallet = Wallet.at(user.key)
        pay = Wallet.pay.message(str(invoice))  # Unlike a call of the method, it may go unused.
        {}

app = """
ONCE = "set_timer(User.due(invoice), after=DAY)"
DAILY = "schedule(User.due(invoice), every=DAY)"
CRON = "schedule(User.due(invoice), '0 9 * * *')"


def with_invoices(plan):
    """Two users have two invoices each, which are all due at once."""
    build = build_of(MIGRATING.format(plan=plan, method="due"))
    fold = Folded(build.app)
    for invoice in range(4):
        fold.at(build.User, invoice % 2).plan(invoice)
    return fold


def migrate(fold, replacement):
    method = "due" if "User.due" in replacement else "unrelated"
    source = MIGRATING.format(plan="now", method=method)
    if method != "due":
        source = source.replace("App(", 'App(removed=["User.due"], ')
    fold.advance(timedelta(minutes=1))
    fold.upgrade(build_of(source.replace("app = ", MIGRATION.format(replacement))).app)
    return fold


@pytest.mark.parametrize(
    ("plan", "replacement"),
    [
        (ONCE, "wallet.context.set_timer(pay, at=old.due)"),
        (ONCE, "Wallet.at(0).context.set_timer(pay, at=old.due)"),
        (ONCE, "user.context.set_timer(User.due(invoice), at=old.due + DAY)"),
        (ONCE, "user.context.set_timer(User.due(invoice), after=DAY / 2)"),
        (DAILY, "wallet.context.schedule(pay, every=old.every)"),
        (DAILY, f"user.context.{DAILY}"),
        (CRON, "wallet.context.schedule(pay, old.cron, zone=old.zone)"),
        (CRON, f"user.context.{CRON}"),
    ],
)
def test_a_timer_that_replaces_another_has_its_keys(plan, replacement):
    fold = migrate(with_invoices(plan), replacement)

    paid = payments(fold, days=2)
    assert paid == payments(with_invoices(plan), days=2)
    assert len(paid) == (4 if plan == ONCE else 8)
    fold.check_replay(every=10)


def test_no_timer_gets_the_keys_of_one_that_a_migration_has_left_out():
    replacement = "if invoice > 1: wallet.context.set_timer(pay, at=old.due)"
    paid = payments(migrate(with_invoices(ONCE), replacement), days=1)
    assert len(paid) == 2
    assert paid.items() < payments(with_invoices(ONCE), days=1).items()


def test_an_unrelated_timer_with_the_same_deadline_has_other_keys():
    replacement = "user.context.set_timer(User.due(invoice + 10), at=old.due + 0 * DAY)"
    paid = payments(migrate(with_invoices(ONCE), replacement), days=1)
    assert len(paid.keys() - payments(with_invoices(ONCE), days=1).keys()) == 4


def test_the_parts_of_a_split_timer_have_keys_of_their_own():
    replacement = "for _ in range(2): wallet.context.set_timer(pay, at=old.due)"
    paid = payments(migrate(with_invoices(ONCE), replacement), days=1)
    assert len(paid.keys() - payments(with_invoices(ONCE), days=1).keys()) == 8

    later = with_invoices(ONCE)
    later.advance(timedelta(hours=1))
    assert payments(migrate(later, replacement), days=1) == paid


@pytest.mark.parametrize("due", ["old.due", "old.due + DAY"])
def test_a_payment_keeps_its_key_when_a_fee_is_set_at_its_time(due):
    fee = "user.context.set_timer(User.due(invoice + 10), at=old.due)"
    payment = f"user.context.set_timer(User.due(invoice), at={due})"

    paid = payments(migrate(with_invoices(ONCE), f"{fee}; {payment}"), days=2)

    assert len(paid) == 8
    assert paid.items() > payments(with_invoices(ONCE), days=2).items()


UNDONE_CALL = """
@migration
def try_replacing() -> None:
    try:
        Wallet.at(0).attempt()
    except Rejected:
        Wallet.at(0).context.set_timer(Wallet.pay("10"), after=DAY)

app = """


def test_a_call_that_is_rolled_back_passes_on_no_keys():
    fold = with_invoices(ONCE)
    source = MIGRATING.format(plan=ONCE, method="due").replace("app = ", UNDONE_CALL)
    fold.upgrade(build_of(source).app)

    paid = payments(fold, days=2)
    assert len(paid) == 5
    assert paid.items() > payments(with_invoices(ONCE), days=2).items()


def test_a_failed_migration_changes_no_key():
    fold = with_invoices(ONCE)
    with pytest.raises(UpgradeRefused, match="AssertionError"):
        migrate(fold, "wallet.context.set_timer(pay, at=old.due); assert invoice")
    assert payments(fold, days=1) == payments(with_invoices(ONCE), days=1)
