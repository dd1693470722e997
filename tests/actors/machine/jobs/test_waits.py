"""A backfill waits for the earlier ones, and a job that adds timers waits for room."""

from datetime import timedelta

import pytest

from leftfold import Actor, App, Context, Folded, Rejected, command, migration, timer
from leftfold.actors.limits import Limits
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.protocol.time_bodies import encode_batch
from leftfold.actors.system_messages.job_requests import ListJobs
from leftfold.testing import UpgradeRefused, simulate

pytestmark = pytest.mark.filterwarnings("ignore:W501")


class City(Actor[int]):
    name: str = ""
    slug: str = ""
    url: str = ""

    @command
    def rename(self, name: str) -> None:
        self.name = name

    @command(internal=True)
    def fill_slug(self) -> None:
        if not self.name:
            raise Rejected("it has no name")
        self.slug = self.name.lower()

    @command(internal=True)
    def fill_url(self) -> None:
        self.url = f"/{self.slug}"


def backfilling(names):
    """Return a machine whose two backfills have yet to run, and their ids."""

    @migration
    def slugs(context: Context) -> None:
        context.for_each(City.fill_slug())

    @migration(overtakes=["slugs"])
    def urls(context: Context) -> None:
        context.for_each(City.fill_url())

    fold = Folded(App(actors=[City]))
    for key, name in enumerate(names):
        fold.at(City, key).rename(name)
    fold.upgrade(App(actors=[City], functions=[slugs, urls]))
    return fold, *(job.id for job in fold.jobs)


def test_no_batch_lets_a_backfill_overtake_an_earlier_one():
    fold, first, second = backfilling("ABC")

    for _ in range(4):
        fold.apply(EntryKind.TIME, encode_batch([(second, 3), (first, 1)]))
    fold.run_jobs()

    assert [fold.actor(City, key).url for key in range(3)] == ["/a", "/b", "/c"]
    fold.check_replay()


def test_a_filter_cannot_run_ahead_of_its_migrations_earlier_backfill():
    @migration
    def links(context: Context) -> None:
        context.for_each(City.fill_slug())
        context.for_each(City.fill_url(), slug="a")

    fold = Folded(App(actors=[City]))
    fold.at(City, 0).rename("A")

    with pytest.raises(UpgradeRefused, match="before this migration's earlier backfill has run"):
        fold.upgrade(App(actors=[City], functions=[links]))
    assert not fold.jobs


def test_a_filter_may_come_first_or_declare_that_it_overtakes():
    @migration
    def slugs(context: Context) -> None:
        context.for_each(City.fill_slug(), name="A")
        context.for_each(City.rename("C"))

    @migration(overtakes=["slugs"])
    def urls(context: Context) -> None:
        context.for_each(City.fill_url(), name="A")

    fold = Folded(App(actors=[City]))
    for key, name in enumerate("AB"):
        fold.at(City, key).rename(name)
    fold.upgrade(App(actors=[City], functions=[slugs, urls]))
    fold.run_jobs()

    assert [fold.actor(City, key).url for key in range(2)] == ["/a", ""]


@pytest.mark.parametrize(("remedy", "url"), [(Folded.retry_job, "/b"), (Folded.discard_job, "/")])
def test_a_backfill_that_has_missed_an_actor_holds_up_the_next(remedy, url):
    fold, first, second = backfilling(["A", ""])
    fold.advance()
    listed = fold.ask_system(ListJobs())
    assert listed.debts == [first]
    assert f"until job {first}" in listed.waits[second]

    fold.cancel_job(second)
    fold.resume_job(second)
    assert fold.jobs[1].done == 0
    fold.at(City, 1).rename("B")
    remedy(fold, first)
    fold.advance()

    assert fold.actor(City, 1).url == url
    fold.check_replay()


class Report(Actor[int]):
    has_begun: bool = False
    is_written: bool = False

    @command
    def begin(self) -> None:
        if not self.has_begun:
            self.has_begun = True
            self.context.for_each(Report.write(), key=self.key)
            self.context.for_each(Report.mail(), key=self.key)

    @command(internal=True)
    def write(self) -> None:
        self.is_written = True

    @command(internal=True)
    def mail(self) -> None:
        assert self.is_written


@pytest.mark.long
def test_a_simulation_lets_other_jobs_overtake_each_other(tmp_path):
    with pytest.raises(AssertionError, match=r"run_jobs\(\d+, id=scenario.jobs\[\d+\].id\)"):
        simulate(App(actors=[Report]), determinism=False, directory=tmp_path)


class User(Actor[int]):
    reminders: int = 0

    @command
    def touch(self) -> None: ...

    @command
    def remind(self) -> None:
        self.context.set_timer(User.reminded(), after=timedelta(days=1))

    @timer
    def reminded(self) -> None:
        self.reminders += 1

    @command
    def remind_all(self) -> int:
        return self.context.for_each(User.remind())

    @command
    def touch_all(self) -> int:
        return self.context.for_each(User.touch())


@pytest.fixture(params=[True, False], ids=["python", "c"])
def users(request):
    limits = Limits(timers_max=20, timers_per_entry=20)
    fold = Folded(App(actors=[User]), limits=limits, strict=request.param)
    for key in range(50):
        fold.at(User, key).touch()
    yield fold
    fold.machine.state.jobs.check()
    fold.check_replay()


@pytest.mark.later_cases_long
def test_only_a_job_that_adds_timers_waits_and_it_leaves_room_for_clients(users):
    reminding = users.at(User, 0).remind_all()
    users.at(User, 0).touch_all()

    users.run_jobs()

    assert [job.done for job in users.jobs] == [18, 50]
    assert "fewer than 18 timers" in users.ask_system(ListJobs()).waits[reminding]
    users.at(User, -1).remind()
    users.advance(timedelta(days=4))
    assert [users.actor(User, key).reminders for key in range(-1, 50)] == [1] * 51


@pytest.mark.later_cases_long
def test_a_visit_that_finds_the_table_full_is_repeated(users):
    id = users.at(User, 0).remind_all()
    for _ in range(20):
        users.at(User, -1).remind()

    users.run_jobs()
    users.cancel_job(id)
    users.resume_job(id)

    assert users.jobs[0].left == 50
    users.advance(timedelta(days=5))
    assert [users.actor(User, key).reminders for key in range(50)] == [1] * 50
