"""`Folded.outage`: timers fire late, and requests may overtake them."""

from datetime import timedelta

import pytest

from leftfold import Actor, App, Effect, Folded, command, effect, query, timer
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.testing import BrokenInvariant, CommandFailed, Scenario

HOUR = timedelta(hours=1)


@effect
class Polish(Effect[None]):
    pass


class Bell(Actor[str]):
    rung: list[tuple[str, int, int]] = []  # noqa: RUF012
    """The name of each timer, and the hours of `context.due` and `context.now`."""
    visits: int = 0

    @command
    def set(self, name: str, hours: int) -> None:
        self.context.set_timer(Bell.ring(name), after=hours * HOUR)

    @command
    def repeat(self) -> None:
        self.context.schedule(Bell.ring("hourly"), every=HOUR)

    @command
    def tick(self, catch_up: bool) -> None:
        self.context.schedule(Bell.ring("tick"), every=timedelta(seconds=1), catch_up=catch_up)

    @command
    def set_soon(self) -> None:
        self.context.set_timer(Bell.ring("soon"), after=timedelta(seconds=2.5))

    @command
    def start_visits(self) -> None:
        self.context.for_each(Bell.visit())

    @command
    def order_polish(self) -> None:
        self.context.start(Polish())

    @command(internal=True)
    def visit(self) -> None:
        self.visits += 1

    @timer
    def ring(self, name: str) -> None:
        assert name != "cracked"
        self.rung.append((name, self.context.due.hour, self.context.now.hour))

    @query
    def rings(self) -> int:
        return len(self.rung)


def at_midnight(cls=Folded, **options):
    app = App(actors=[Bell], **options)
    return cls(app, now=Folded(app).now.replace(hour=0))


def test_timers_fire_at_the_end_in_the_order_of_their_due_times():
    fold = at_midnight()
    bell = fold.at(Bell, "a")
    for name, hours in [("second", 3), ("first", 1), ("later", 6)]:
        bell.set(name, hours)

    fold.outage(5 * HOUR)
    assert fold.actor(Bell, "a").rung == [("first", 1, 5), ("second", 3, 5)]
    fold.advance(HOUR)
    assert fold.actor(Bell, "a").rung[-1] == ("later", 6, 6)
    fold.check_replay()


def test_missed_runs_are_made_up_without_a_warning(recwarn):
    fold = at_midnight()
    fold.at(Bell, "a").repeat()
    fold.outage(seconds=3 * 3600)
    assert fold.actor(Bell, "a").rung == [("hourly", hour, 3) for hour in (1, 2, 3)]
    assert not recwarn


def test_without_a_wait_requests_overtake_a_backlog_until_it_is_fired():
    fold = at_midnight(wait_for_timers_s=0)
    bell = fold.at(Bell, "a")
    bell.repeat()

    fold.outage(4 * HOUR, backlog=True)
    assert bell.rings() == 0
    fold.fire_timers(1)
    assert bell.rings() == 1
    fold.fire_timers(2)
    assert bell.rings() == 3
    fold.advance(HOUR)
    assert fold.actor(Bell, "a").rung[3:] == [("hourly", 4, 4), ("hourly", 5, 5)]
    fold.check_replay()


def test_a_job_lasts_across_a_backlog():
    fold = at_midnight()
    bell = fold.at(Bell, "a")
    bell.set("once", 1)
    bell.start_visits()

    fold.outage(2 * HOUR, backlog=True)
    fold.fire_timers()
    assert (bell.rings(), fold.actor(Bell, "a").visits) == (1, 0)
    fold.outage(HOUR)
    assert fold.actor(Bell, "a").visits == 1


def test_an_outage_ends_no_session():
    fold = at_midnight()
    fold.outage(1000 * HOUR)
    fold.at(Bell, "a").repeat()
    assert [entry.kind for entry in fold.log].count(EntryKind.COMMANDS) == 2


def test_a_timer_that_fails_is_raised_and_holds_nothing():
    fold = at_midnight()
    bell = fold.at(Bell, "a")
    bell.set("cracked", 1)
    bell.set("sound", 2)
    with pytest.raises(CommandFailed):
        fold.outage(3 * HOUR)
    fold.advance()
    assert bell.rings() == 1


def test_an_outage_cannot_be_negative():
    fold = at_midnight()
    before = fold.now
    with pytest.raises(ValueError, match="negative"):
        fold.outage(-HOUR)
    assert fold.now == before


@pytest.mark.parametrize("rules", [11, 14])
def test_older_cluster_versions_have_outages(rules):
    fold = Folded(App(actors=[Bell]), rules=rules)
    fold.at(Bell, "a").repeat()
    fold.outage(3 * HOUR)
    assert fold.at(Bell, "a").rings() == 3
    fold.check_replay()


def test_an_invariant_that_reads_the_time_waits_for_the_backlog():
    def has_rung_on_time() -> bool:
        return all(len(bell.rung) == bell.context.now.hour for bell in Bell.all())

    app = App(actors=[Bell])
    scenario = Scenario(app, now=at_midnight().now, invariants=[has_rung_on_time])
    scenario.at(Bell, "a").repeat()
    scenario.outage(3 * HOUR, backlog=True)
    scenario.fire_timers(1)
    scenario.fire_timers()

    scenario.at(Bell, "a").set("extra", 1)
    scenario.outage(2 * HOUR, backlog=True)
    with pytest.raises(BrokenInvariant):
        scenario.fire_timers()


def test_other_invariants_hold_throughout_a_backlog():
    def never_rings_twice() -> bool:
        return all(len(bell.rung) != 2 for bell in Bell.all())

    scenario = Scenario(App(actors=[Bell]), invariants=[never_rings_twice])
    scenario.at(Bell, "a").repeat()
    scenario.outage(3 * HOUR, backlog=True)
    with pytest.raises(BrokenInvariant):
        scenario.fire_timers(2)


@pytest.mark.parametrize("request_", ["command", "query"])
def test_a_request_lets_the_backlog_fire(request_):
    fold = at_midnight()
    bell = fold.at(Bell, "a")
    bell.repeat()
    bell.start_visits()
    fold.outage(3 * HOUR, backlog=True)
    assert fold.actor(Bell, "a").rung == []

    if request_ == "command":
        bell.set("later", 1)
    else:
        bell.rings()
    assert (len(fold.actor(Bell, "a").rung), fold.actor(Bell, "a").visits) == (3, 0)


@pytest.mark.parametrize(
    ("wait_s", "catch_up", "has_timer", "rings"),
    [(None, True, False, 0), (None, True, True, 3), (60, True, False, 5), (60, False, False, 0)],
)
def test_a_request_overtakes_ticks_unless_they_hold_it(wait_s, catch_up, has_timer, rings):
    fold = at_midnight(wait_for_timers_s=wait_s)
    bell = fold.at(Bell, "a")
    bell.tick(catch_up)
    if has_timer:
        bell.set_soon()
    fold.outage(seconds=5, backlog=True)
    assert bell.rings() == rings


def test_a_release_overtakes_the_backlog():
    fold = at_midnight()
    fold.at(Bell, "a").repeat()
    fold.outage(3 * HOUR, backlog=True)
    fold.upgrade(App(actors=[Bell], wait_for_timers_s=30))
    assert fold.actor(Bell, "a").rung == []
    assert fold.at(Bell, "a").rings() == 3
    fold.outage(HOUR)
    fold.roll_back()
    fold.outage(HOUR)
    assert fold.at(Bell, "a").rings() == 5
    fold.check_replay()


@pytest.mark.parametrize(("wait_s", "rings"), [(0, 0), (None, 3), (60, 3)])
def test_a_result_overtakes_the_backlog_unless_the_app_waits(wait_s, rings):
    fold = at_midnight(wait_for_timers_s=wait_s)
    fold.at(Bell, "a").repeat()
    fold.at(Bell, "a").order_polish()
    fold.outage(3 * HOUR, backlog=True)
    fold.finish(Polish(), None)
    assert (fold.effects, len(fold.actor(Bell, "a").rung)) == ([], rings)


def test_jobs_wait_for_the_backlog():
    fold = at_midnight()
    fold.at(Bell, "a").repeat()
    fold.at(Bell, "a").start_visits()
    fold.outage(3 * HOUR, backlog=True)
    fold.run_jobs()
    assert (len(fold.actor(Bell, "a").rung), fold.actor(Bell, "a").visits) == (3, 1)
