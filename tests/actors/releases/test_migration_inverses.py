"""The inverse of a migration runs in a rollback, in one transaction with the switch."""

import pytest
from samples.builds import build_from

from leftfold import Folded
from leftfold.actors.protocol.build_record import BuildRecord, undoing_migrations
from leftfold.actors.protocol.rules import NEWEST
from leftfold.testing import ReleaseWarning, UpgradeRefused

JOINED = """
    class User(Actor[str]):
        city: str = ""
        EXTRA

        @command
        def move(self, city: str, street: str = "") -> None:
            self.city = city

    app = App(actors=[User])
"""
SPLIT = """
    @event
    class Moved: ...

    class User(Actor[str], removed=["city"]):
        EXTRA

        @command
        def move(self, city: str, street: str = "") -> None:
            Address.at(self.key).city, Address.at(self.key).street = city, street

    class Address(Actor[str]):
        city: str = ""
        street: str = ""
"""
MIGRATION = """
    @migration
    def split_addresses() -> None:
        for user in User.all():
            Address.at(user.key).city = former(user).city
"""
INVERSE = """
    @inverse(split_addresses)
    def join_addresses() -> None:
        for address in Address.all():
            former(User.at(address.key)).city = address.city
            address.context.delete()
        ENDING
"""


@pytest.fixture
def build(monkeypatch):
    return lambda *parts: build_from(monkeypatch, *parts)


def split(build, *, ending="", has_inverse=True, extra=""):
    inverse = INVERSE.replace("ENDING", ending) if has_inverse else ""
    return build(
        SPLIT.replace("EXTRA", extra), MIGRATION, inverse, "app = App(actors=[User, Address])"
    )


def released(build, extra="", **options):
    old = build(JOINED.replace("EXTRA", extra))
    fold = Folded(old.app)
    fold.at(old.User, "ann").move("Oslo")
    new = split(build, extra=extra, **options)
    fold.upgrade(new.app)
    fold.at(new.User, "bob").move("Rome")
    return fold, old, new


def cities(fold, cls):
    return [fold.actor(cls, key).city for key in ("ann", "bob")]


@pytest.mark.parametrize("extra", ["", "notes: list = field(default_factory=list)"])
def test_a_split_goes_back_and_runs_again_without_after_rollback(build, extra):
    fold, old, new = released(build, extra)
    for city in "Lima", "Kyiv":
        fold.roll_back()
        assert cities(fold, old.User)[1] == "Rome"
        fold.at(old.User, "ann").move(city)
        fold.upgrade(new.app)
        assert cities(fold, new.Address) == [city, "Rome"]
    fold.check_replay()


def test_what_the_migration_would_not_bring_back_needs_consent(build):
    fold, old, new = released(build)
    fold.at(new.User, "ann").move("Oslo", "Storgata")
    loss = r"Address\.street would not survive .* 'Storgata' would become '' in Address 'ann'"
    with pytest.raises(UpgradeRefused, match=loss):
        fold.roll_back()
    fold.at(new.User, "bob").move("Lima")
    assert cities(fold, new.Address) == ["Oslo", "Lima"]
    with pytest.warns(ReleaseWarning, match=loss):
        fold.roll_back(drop_values=True)
    assert cities(fold, old.User) == ["Oslo", "Lima"]
    fold.check_replay()


@pytest.mark.filterwarnings("ignore::leftfold.testing.ReleaseWarning")
@pytest.mark.parametrize(
    ("ending", "reason"),
    [
        ("1 / 0", "join_addresses failed: ZeroDivisionError"),
        ("User.at('ann').context.emit(Moved())", "must not emit an event"),
        ("former(User.at('ann')).town = ''", "no field 'town' in the older build"),
        ("former(User.at('ann')).city = 7", "cannot read the stored User 'ann'"),
        ("Address.at('x').city = 'Oslo'", "lacks the class Address"),
    ],
)
def test_a_faulty_inverse_changes_nothing(build, ending, reason):
    fold, _, new = released(build, ending=ending)
    with pytest.raises(UpgradeRefused, match=reason):
        fold.roll_back(drop_values=True)
    assert cities(fold, new.Address) == ["Oslo", "Rome"]
    assert not fold.events
    fold.check_replay()


def test_an_inverse_that_was_added_afterwards_runs_when_the_operator_asks(build):
    fold, old, _ = released(build, has_inverse=False)
    fold.upgrade(split(build).app)
    with pytest.raises(UpgradeRefused, match="--now --undo-migrations"):
        fold.upgrade(old.app)
    record = BuildRecord(str(len(fold.offered) - 1), NEWEST)
    fold._activate(undoing_migrations(record.encode()), "upgrade")
    assert cities(fold, old.User) == ["Oslo", "Rome"]
    fold.check_replay()


LATER_MIGRATION = """
    @migration
    def fill_streets() -> None: ...
"""
LATER_VERSION = """@upcast(from_version=0)
        @staticmethod
        def keep(fields):
            return fields"""


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"PAST": 'past_migrations=["split_addresses"]'}, "lacks no migration that has an inverse"),
        ({"MORE": LATER_MIGRATION}, "has the new migration fill_streets"),
        (
            {"EXTRA": LATER_VERSION, "removed=": "version=1, removed="},
            "has a higher version of User",
        ),
    ],
)
def test_migrations_are_not_undone_for_a_newer_build(build, changes, reason):
    fold, old, new = released(build)
    source = f"{SPLIT}MORE\n    app = App(actors=[User, Address], PAST)"
    for mark, text in (dict.fromkeys(("EXTRA", "MORE", "PAST"), "") | changes).items():
        source = source.replace(mark, text)
    fold.offered.append(build(source).app)
    record = BuildRecord(str(len(fold.offered) - 1), NEWEST)
    with pytest.raises(UpgradeRefused, match=f"--undo-migrations .* {reason}"):
        fold._activate(undoing_migrations(record.encode()), "upgrade")
    assert cities(fold, new.Address) == ["Oslo", "Rome"]
    fold.roll_back()
    assert cities(fold, old.User) == ["Oslo", "Rome"]
    fold.check_replay()


def test_deleting_a_migration_does_not_run_its_inverse(build):
    fold, _, new = released(build)
    app = 'app = App(actors=[User, Address], past_migrations=["split_addresses"])'
    tidy = build(SPLIT.replace("EXTRA", ""), app)
    fold.upgrade(tidy.app)
    assert cities(fold, tidy.Address) == ["Oslo", "Rome"]
    fold.roll_back()
    assert cities(fold, new.Address) == ["Oslo", "Rome"]


EUROS = """
    class Account(Actor[str]):
        euros: int = 0
        timer_id: int = 0

        @command
        def promise(self, cents: int) -> None:
            self.timer_id = self.context.set_timer(Account.refund(cents // 100), after=timedelta(hours=1))

        @timer
        def refund(self, euros: int) -> None:
            self.euros += euros

    app = App(actors=[Account])
"""
CENTS = """
    class Account(Actor[str], version=1, removed=["refund.euros"]):
        cents: int = 0
        timer_id: int = 0

        @command
        def promise(self, cents: int) -> None:
            self.timer_id = self.context.set_timer(Account.refund(cents), after=timedelta(hours=1))

        @timer
        def refund(self, cents: int) -> None:
            self.cents += cents

        @upcast(from_version=0, drops=["euros"])
        @staticmethod
        def from_euros(fields):
            return {"cents": 100 * fields["euros"], "timer_id": fields["timer_id"]}

        @inverse(from_euros)
        @staticmethod
        def to_euros(fields):
            return {"euros": fields["cents"] // 100, "timer_id": fields["timer_id"]}

    @migration
    def refund_cents() -> None:
        for account in Account.all():
            for old in take_timers(account, "refund"):
                refund = Account.refund(100 * old.arguments["euros"])
                account.timer_id = account.context.set_timer(refund, at=old.due)

    @inverse(refund_cents)
    def refund_euros() -> None:
        for account in Account.all():
            for new in take_timers(account, "refund"):
                restore_timer(new, "refund", {"euros": new.arguments["cents"] // 100})

    app = App(actors=[Account])
"""


@pytest.mark.parametrize("cents", [400, 450])
def test_pending_timers_go_back_with_their_ids(build, cents):
    old = build(EUROS)
    fold = Folded(old.app)
    fold.at(old.Account, "a").promise(300)
    new = build(CENTS)
    fold.upgrade(new.app)
    fold.at(new.Account, "a").promise(cents)
    if cents % 100:
        with pytest.raises(UpgradeRefused, match=r"Account\.refund would not .* 1 pending timer"):
            fold.roll_back()
        with pytest.warns(ReleaseWarning):
            fold.roll_back(drop_values=True)
    else:
        fold.roll_back()
    assert fold.actor(old.Account, "a").timer_id in fold.machine.state.timers.by_id
    fold.machine.state.timers.check()
    fold.advance(seconds=3_600)
    assert fold.actor(old.Account, "a").euros == 7
    fold.check_replay()


AMOUNTS = """
    class Account(Actor[str]):
        amount: int = 0

        @command
        def promise(self, amount: int) -> None:
            self.amount = amount
            self.context.set_timer(Account.refund(amount), after=timedelta(hours=1))

        @timer
        def refund(self, amount: int) -> None: ...
"""
SCALING = """
    def scale(account, convert, amounts=True, timers=True, delay_s=0):
        if amounts:
            account.amount = convert(account.amount)
        for taken in take_timers(account, "refund") if timers else ():
            refund = Account.refund(convert(taken.arguments["amount"]))
            account.context.set_timer(refund, at=taken.due + timedelta(seconds=delay_s))

    @migration
    def to_cents() -> None:
        for account in Account.all():
            scale(account, lambda euros: 100 * euros)

    @inverse(to_cents)
    def to_euros() -> None:
        for account in Account.all():
            scale(account, lambda cents: cents // 100, OPTIONS)
"""


def scaled(build, options):
    app = "app = App(actors=[Account])"
    old = build(AMOUNTS, app)
    fold = Folded(old.app)
    fold.at(old.Account, "a").promise(3)
    new = build(AMOUNTS, SCALING.replace("OPTIONS", options), app)
    fold.upgrade(new.app)
    fold.time_ns += 123  # A timer's `due` has only microseconds.
    fold.at(new.Account, "b").promise(400)
    return fold, old


def test_an_inverse_may_set_timers_of_a_method_that_both_builds_have(build):
    fold, old = scaled(build, "")
    fold.roll_back()
    assert [fold.actor(old.Account, key).amount for key in "ab"] == [3, 4]
    fold.check_replay()


@pytest.mark.parametrize(
    ("options", "loss"),
    [
        ("amounts=account.key != 'b'", "400 would become 40000 in Account 'b'"),
        ("timers=account.key != 'b'", r"Account\.refund would not .* 1 pending timer"),
    ],
)
def test_what_an_inverse_skips_needs_consent(build, options, loss):
    fold, _ = scaled(build, options)
    with pytest.raises(UpgradeRefused, match=loss):
        fold.roll_back()
    fold.check_replay()


def test_an_inverse_that_moves_a_deadline_is_reported_and_needs_consent(build):
    with pytest.warns(ReleaseWarning) as caught:
        fold, _ = scaled(build, "delay_s=1")
    assert any("does not return Account.refund" in str(each.message) for each in caught)
    with pytest.raises(UpgradeRefused, match=r"Account\.refund would not .* 2 pending timers"):
        fold.roll_back()


@pytest.mark.filterwarnings("ignore::leftfold.testing.ReleaseWarning")
@pytest.mark.parametrize("factor", [1, 2])
def test_a_schedule_comes_back_if_it_keeps_its_interval(build, factor):
    def recurring(source):
        source = source.replace(
            "at=taken.due + timedelta(seconds=delay_s)", "every=taken.every * n"
        )
        source = source.replace("delay_s=0", "n=1").replace("OPTIONS", f"n={factor}")
        return source.replace("set_timer", "schedule").replace("after=", "every=")

    app = "app = App(actors=[Account])"
    old = build(recurring(AMOUNTS), app)
    fold = Folded(old.app)
    fold.at(old.Account, "a").promise(3)
    fold.upgrade(build(recurring(AMOUNTS), recurring(SCALING), app).app)
    fold.advance(seconds=60)
    if factor == 1:
        fold.roll_back()
        assert fold.actor(old.Account, "a").amount == 3
    else:
        with pytest.raises(UpgradeRefused, match=r"Account\.refund would not .* 1 pending timer"):
            fold.roll_back()
