"""No release changes what an app's datetimes mean, unless its author has chosen that."""

# ruff: noqa: F811
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import ActorFailed, DefinitionError, Folded, LeftfoldError
from leftfold.actors.protocol.rules import ZONES_KEPT, code_of_a_log
from leftfold.testing import UpgradeRefused

EVENING = datetime(2030, 1, 31, 20, tzinfo=ZoneInfo("America/New_York"))
IN_UTC, AS_SENT = "2030-02-01T01:00:00+00:00", "2030-01-31T20:00:00-05:00"
TOUCH = "    @command\n    def touch(self) -> None: ..."
BOOKS = """
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

class Account(Actor[str]):
    when: datetime | None = None

    @command
    def spend(self, at: datetime) -> str:
        return at.isoformat()

    @command
    def keep(self, at: datetime | None) -> None:
        self.when = at

    @command
    def localize(self) -> None:
        self.when = self.context.now.astimezone(ZoneInfo("Asia/Tokyo"))

    @command
    def strip(self) -> None:
        self.when = self.context.now.replace(tzinfo=None)

    @query
    def local(self, at: datetime) -> datetime:
        return at.astimezone(ZoneInfo("America/New_York"))

    @command
    def remind(self, at: datetime) -> None:
        self.context.set_timer(Account.ring(at), after=timedelta(hours=1))

    @timer
    def ring(self, at: datetime) -> None:
        pass
"""


@pytest.fixture
def books(release):
    return lambda choice=None, source=BOOKS: release(source, options=f"datetimes={choice!r}")


@pytest.fixture
def older(books):
    """The app under the last cluster version that made all datetimes UTC."""
    with code_of_a_log(ZONES_KEPT - 1):
        module = books()
    return module, Folded(module.app, rules=ZONES_KEPT - 1)


def arrivals(fold, module):
    account = fold.at(module.Account, "a")
    return {account.spend(EVENING), account.local(EVENING).isoformat()}


def test_an_older_cluster_keeps_utc_until_the_author_chooses(books, older):
    module, fold = older
    with pytest.raises(UpgradeRefused, match=r'Account\.\w+ has a datetime.*"utc".*"as_sent"'):
        fold.upgrade(books().app)
    assert arrivals(fold, module) == {IN_UTC}
    fold.upgrade((chosen := books("as_sent")).app)
    assert arrivals(fold, chosen) == {AS_SENT}
    fold.upgrade((default := books()).app)
    assert arrivals(fold, default) == {AS_SENT}
    fold.check_replay()


def test_utc_changes_nothing(books, older):
    _, fold = older
    fold.upgrade((module := books("utc")).app)
    account = fold.at(module.Account, "a")
    assert arrivals(fold, module) == {IN_UTC}
    born = datetime(1880, 1, 1, tzinfo=ZoneInfo("Europe/Berlin"))
    assert account.spend(born) == born.astimezone(UTC).isoformat()
    with pytest.raises(LeftfoldError, match="with a time zone"):
        account.spend(datetime(2030, 1, 1))
    with pytest.raises(ActorFailed, match="time zone"):
        account.strip()
    with pytest.raises(ActorFailed, match="would be stored in UTC"):
        account.localize()
    with pytest.raises(UpgradeRefused, match="has a datetime"):
        fold.upgrade(books().app)
    fold.check_replay()


def test_an_app_whose_messages_have_no_datetimes_is_not_asked(books):
    source = BOOKS[: BOOKS.index("    @command")] + TOUCH
    with code_of_a_log(ZONES_KEPT - 1):
        fold = Folded(books(source=source).app, rules=ZONES_KEPT - 1)
    fold.upgrade((module := books(source=BOOKS + TOUCH)).app)
    assert arrivals(fold, module) == {AS_SENT}


@pytest.mark.parametrize("at", [EVENING, EVENING.replace(tzinfo=None)], ids=str)
def test_the_way_back_to_utc_is_refused_while_other_datetimes_are_stored(books, older, at):
    old, fold = older
    fold.upgrade((module := books("as_sent")).app)
    account = fold.at(module.Account, "a")
    account.keep(at)
    account.remind(at)
    for go_back in fold.roll_back, lambda: fold.upgrade(books("utc").app):
        with pytest.raises(UpgradeRefused, match=r"(?s)class Account holds.*pending timer holds"):
            go_back()
    account.keep(EVENING.astimezone(UTC))
    fold.advance(timedelta(hours=1))
    fold.roll_back()
    assert arrivals(fold, old) == {IN_UTC}
    fold.check_replay()


@pytest.mark.parametrize(
    "at", ["datetime(2030, 1, 31, 20)", "datetime(2030, 10, 27, 2, 30, fold=1, tzinfo=BERLIN)"]
)
@pytest.mark.parametrize(
    ("options", "members"),
    [
        ("", "when: datetime | None = None\n    added: int = 0"),
        ("", "when: datetime | int | None = None"),
        ("", "moment: Annotated[datetime | None, Was('when')] = None"),
        (
            ", version=1",
            "when: datetime | None = None\n    @upcast(from_version=0)\n    @staticmethod\n    def same(fields): return fields",
        ),
    ],
)
def test_a_release_keeps_stored_zones(release, at, options, members):
    head = "from datetime import datetime\nfrom zoneinfo import ZoneInfo\nBERLIN = ZoneInfo('Europe/Berlin')"
    method = f"    @command\n    def keep(self) -> None: self.{{}} = {at}"
    name = members.partition(":")[0]
    old = release(
        f"{head}\nclass Account(Actor[str]):\n    when: datetime | None = None\n{method.format('when')}"
    )
    new = release(
        f"{head}\nclass Account(Actor[str]{options}):\n    {members}\n{method.format(name)}"
    )
    fold = Folded(old.app)
    fold.at(old.Account, "a").keep()
    before = repr(fold.actor(old.Account, "a").when)
    fold.upgrade(new.app)
    assert repr(getattr(fold.actor(new.Account, "a"), name)) == before
    fold.check_replay()


def test_the_choice_is_checked(books):
    with pytest.raises(DefinitionError, match='write "as_sent" or "utc"'):
        books("local")


def test_a_field_that_needs_a_zone_never_holds_a_naive_datetime(books):
    aware = "import msgspec\n" + BOOKS.replace(
        "    when: datetime | None",
        "    other: datetime | None = None\n    when: Annotated[datetime, msgspec.Meta(tz=True)] | None",
    )
    fold, naive = Folded((lenient := books()).app), datetime(2030, 1, 1)
    fold.at(lenient.Account, "a").keep(naive)
    with pytest.raises(UpgradeRefused, match="some actors hold naive ones"):
        fold.upgrade(books(source=aware).app)
    fold.at(lenient.Account, "a").keep(EVENING)
    fold.upgrade((strict := books(source=aware)).app)
    with pytest.raises(ActorFailed, match="has no time zone"):
        fold.at(strict.Account, "a").keep(naive)
    fold.check_replay()


MIGRATING = """
@migration
def localize(context: Context) -> None:
    Account.at("a").localize()
"""


def test_the_migrations_of_a_release_follow_its_own_choice(books, older):
    _, fold = older
    fold.upgrade((module := books("as_sent", BOOKS + MIGRATING)).app)
    assert fold.actor(module.Account, "a").when.tzinfo is ZoneInfo("Asia/Tokyo")
    fold.check_replay()

    fold = Folded(books().app)
    with pytest.raises(UpgradeRefused, match="would be stored in UTC"):
        fold.upgrade(books("utc", BOOKS + MIGRATING).app)


LATE = """
from datetime import datetime
from zoneinfo import ZoneInfo
from leftfold import Rejected

class Late(Rejected):
    since: {hint}

class Account(Actor[str]):
    @command
    def pay(self) -> None:
        moment = self.context.now.astimezone(ZoneInfo("Asia/Tokyo"))
        raise Late("too late", since={value})
"""


@pytest.mark.parametrize(
    ("hint", "value"), [("datetime", "moment"), ("dict[str, list[datetime]]", "{'a': [moment]}")]
)
def test_a_datetime_in_a_rejection_needs_the_choice_too(books, hint, value):
    source = LATE.format(hint=hint, value=value)
    with code_of_a_log(ZONES_KEPT - 1):
        fold = Folded(books(source=source).app, rules=ZONES_KEPT - 1)
    with pytest.raises(UpgradeRefused, match=r"Late\.since has a datetime"):
        fold.upgrade(books(source=source).app)
    fold.upgrade(books("utc", source).app)
