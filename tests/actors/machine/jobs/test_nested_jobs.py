"""Jobs that the visits or the final method of another job start."""

from datetime import timedelta

import pytest

from leftfold import Actor, App, Context, Folded, Rejected, command, migration, timer
from leftfold.actors.limits import Limits
from leftfold.actors.machine.jobs import starting, waits
from leftfold.actors.system_messages.job_requests import ListJobs

pytestmark = pytest.mark.filterwarnings("ignore:W501")


class City(Actor[int]):
    name: str = ""
    slug: str = ""
    url: str = ""
    reminders: int = 0

    @command
    def rename(self, name: str) -> None:
        self.name = name

    @command
    def touch(self) -> None: ...

    @command
    def start_slugs(self, by: str) -> None:
        if by == "visits":
            self.context.for_each(City.start_own_slug())
        else:
            self.context.for_each(City.touch(), then=City.start_all_slugs())

    @command
    def start_own_slug(self) -> None:
        self.context.for_each(City.fill_slug(), key=self.key)

    @timer
    def start_all_slugs(self) -> None:
        self.context.for_each(City.fill_slug())

    @command
    def fill_slug(self) -> None:
        if not self.name:
            raise Rejected("it has no name")
        self.slug = self.name.lower()

    @command
    def fill_url(self) -> None:
        self.url = f"/{self.slug}"

    @command
    def start_reminders(self) -> int:
        return self.context.for_each(City.start_own_reminders())

    @command
    def start_own_reminders(self) -> None:
        self.context.for_each(City.remind(), key=self.key)

    @command
    def remind(self) -> None:
        self.context.set_timer(City.reminded(), after=timedelta(days=1))

    @timer
    def reminded(self) -> None:
        self.reminders += 1


def cities(names, **options):
    fold = Folded(App(actors=[City]), **options)
    for key, name in enumerate(names):
        fold.at(City, key).rename(name)
    return fold


def backfill(fold, by):
    @migration
    def slugs() -> None:
        City.at(0).start_slugs(by)

    @migration(overtakes=["slugs"])
    def urls(context: Context) -> None:
        context.for_each(City.fill_url())

    fold.upgrade(App(actors=[City], functions=[slugs, urls]))
    fold.run_jobs()


@pytest.mark.parametrize("strict", [True, False], ids=["python", "c"])
@pytest.mark.parametrize("by", ["visits", "final method"])
def test_a_backfill_waits_for_the_jobs_that_an_earlier_one_has_started(by, strict):
    fold = cities("ABC", strict=strict)

    backfill(fold, by)

    assert [fold.actor(City, key).url for key in range(3)] == ["/a", "/b", "/c"]
    fold.check_replay()


@pytest.mark.parametrize("by", ["visits", "final method"])
def test_a_job_that_a_backfill_has_started_is_a_debt_if_it_misses_an_actor(by):
    fold = cities(["A", ""])
    backfill(fold, by)
    listed = fold.ask_system(ListJobs())
    (debt,) = listed.debts
    (reason,) = listed.waits.values()
    assert f"until job {debt}" in reason

    fold.at(City, 1).rename("B")
    fold.retry_job(debt)

    assert fold.actor(City, 1).url == "/b"


@pytest.mark.long
def test_a_job_that_starts_jobs_waits_for_them_and_leaves_room_for_clients(monkeypatch):
    monkeypatch.setattr(starting, "JOBS_MAX", 20)
    monkeypatch.setattr(waits, "JOBS_SHARE", 5)
    monkeypatch.setattr("leftfold.actors.testing.BATCH_STEPS_MAX", 4)
    fold = cities("A" * 50, limits=Limits(timers_max=10, timers_per_entry=10))
    id = fold.at(City, 0).start_reminders()

    fold.run_jobs()

    assert fold.jobs[0].rejected == 0
    assert "fewer than 5 other jobs" in fold.ask_system(ListJobs(id=id)).waits[id]
    fold.at(City, 0).start_own_slug()
    fold.advance(timedelta(days=10))
    assert [fold.actor(City, key).reminders for key in range(50)] == [1] * 50
    fold.check_replay()


def test_a_job_waits_for_its_jobs_even_if_those_start_more(monkeypatch):
    class Node(Actor[int]):
        visits: int = 0

        @command
        def spread(self, depth: int) -> None:
            if depth > 1:
                self.context.for_each(Node.spread(depth - 1))
            elif depth == 1:
                self.context.for_each(Node.spread(0), key=self.key)
            else:
                self.visits += 1

    monkeypatch.setattr(starting, "JOBS_MAX", 12)
    monkeypatch.setattr(waits, "JOBS_SHARE", 3)
    monkeypatch.setattr("leftfold.actors.testing.BATCH_STEPS_MAX", 2)
    fold = Folded(App(actors=[Node]), strict=False)
    for key in range(20):
        fold.at(Node, key).spread(0)

    fold.at(Node, 0).spread(3)
    fold.run_jobs()

    assert {fold.actor(Node, key).visits for key in range(20)} == {21}
