"""A job visits each of its actors exactly once, whatever happens in between."""

import random
from datetime import timedelta
from uuid import UUID

import pytest
from apps.betting import Bet, Market, Paid, app

from leftfold import (
    Actor,
    App,
    Context,
    Effect,
    Folded,
    GaveUp,
    Job,
    Rejected,
    command,
    effect,
    index,
    migration,
    on_result,
    query,
    timer,
)
from leftfold.actors.machine.jobs import starting
from leftfold.actors.machine.machine import Machine
from leftfold.actors.machine_state import jobs as stored
from leftfold.actors.machine_state.state import Quarantine
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.protocol.time_bodies import Sweep, encode_batch
from leftfold.actors.system_messages.job_requests import (
    CancelJob,
    DiscardJob,
    ListJobs,
    RetryJob,
    StartJob,
)
from leftfold.testing import CommandFailed, Scenario, UpgradeRefused, simulate


@pytest.fixture(params=[True, False], ids=["python", "c"])
def fold(request):
    fold = Folded(app, strict=request.param)
    fold.at(Market, "cup").place(0, 10)
    fold.at(Market, "league").place(10, 5)
    yield fold
    fold.machine.state.jobs.check()


def payments(fold):
    instances = fold.machine.state.actors[fold.app.actor_type(Bet).id]
    return [bet.payments for bet in instances.values()]


def endings(fold, market="cup"):
    return fold.at(Market, market).ended()


def test_it_visits_what_the_lookup_finds_and_then_calls_the_final_method(fold):
    id = fold.at(Market, "cup").settle("home")
    assert payments(fold) == [0] * 15

    fold.advance()

    assert payments(fold) == [1] * 10 + [0] * 5
    assert [event.message for event in fold.events] == [Paid(key, 200) for key in range(10)]
    assert len({event.position[:2] for event in fold.events}) == 10
    assert endings(fold) == [(10, 0, 0, 0, 0)]
    assert [(job.id, job.total) for job in fold.jobs] == [(id, 10)]
    fold.check_replay()


def test_each_recent_step_can_be_traced_to_its_actor(fold):
    def recent_keys():
        machine = fold.machine
        steps = (machine.actor_behind(machine.state.index, ordinal) for ordinal in range(20))
        return [app.decode_key(route.actor.id, key) for route, key in filter(None, steps)]

    fold.at(Market, "cup").settle("home")
    fold.run_jobs(3)
    assert recent_keys() == [0, 1, 2]
    fold.run_jobs(8)
    assert recent_keys() == [*range(3, 10), "cup"]


def test_changes_in_between_neither_skip_nor_repeat_an_actor(fold):
    fold.at(Market, "cup").settle("home")
    fold.run_jobs(3)
    assert (fold.jobs[0].done, fold.jobs[0].left) == (3, 7)

    fold.at(Bet, 1).change("league", "home")
    fold.at(Bet, 5).change("league", "home")
    fold.at(Bet, 12).change("cup", "home")
    fold.at(Bet, 7).remove()
    fold.at(Market, "cup").place(20, 2)
    fold.advance()

    assert payments(fold) == [1] * 9 + [0] * 7
    assert endings(fold) == [(9, 0, 0, 1, 0)]
    fold.check_replay()


def test_rejections_and_failures_are_rolled_back_counted_shown_and_retried(fold):
    fold.at(Bet, 2).change("cup", "void")
    fold.at(Bet, 4).change("cup", "broken")
    id = fold.at(Market, "cup").settle("home")

    with pytest.raises(CommandFailed, match="ZeroDivisionError: a bug"):
        fold.advance()

    assert payments(fold)[:10] == [1, 1, 0, 1, 0, 1, 1, 1, 1, 1]
    assert len(fold.events) == 8
    (row,) = fold.ask_system(ListJobs()).rows
    assert [miss.actor for miss in row.misses] == ["Bet 4", "Bet 2"]
    assert row.misses[0].reason.endswith("ZeroDivisionError: a bug")
    assert row.misses[1].reason == "Rejected: this bet is void"

    fold.at(Bet, 4).change("cup", "home")
    fold.retry_job(id)

    assert payments(fold)[:10] == [1, 1, 0, 1, 1, 1, 1, 1, 1, 1]
    assert endings(fold) == [(8, 1, 1, 0, 0), (9, 1, 0, 0, 0)]
    assert fold.jobs[0].retries == 1
    fold.check_replay()


@pytest.mark.parametrize("by_operator", [False, True])
def test_a_cancelled_job_still_calls_its_final_method(fold, by_operator):
    id = fold.at(Market, "cup").settle("home")
    fold.run_jobs(4)

    fold.ask_system(CancelJob(id)) if by_operator else fold.at(Market, "cup").stop()
    fold.advance()

    assert endings(fold) == [(4, 0, 0, 0, 6)]
    assert fold.jobs[0].cancelled
    assert not fold.ask_system(CancelJob(id)).changed
    fold.check_replay()


def test_an_operator_starts_lists_and_discards_jobs(fold):
    message_id, body = fold.app.encode(Bet.pay("away"))
    id = fold.ask_system(StartJob(message_id, 0, body)).progress.id
    for request, reason in [
        (DiscardJob(id), "still running"),
        (RetryJob(id), "still running"),
        (CancelJob(1), "there is no job 1"),
        (StartJob(message_id, 0, b"\xc1"), "no method that can take"),
        (StartJob(fold.app.id_of(type(Bet.expire())), 0, body), "a command that clients may send"),
    ]:
        with pytest.raises(Rejected, match=reason):
            fold.ask_system(request)

    fold.advance()

    assert payments(fold) == [1] * 15
    with pytest.raises(Rejected, match="nothing to retry: no visit"):
        fold.retry_job(id)
    fold.ask_system(DiscardJob(id))
    assert fold.jobs == []


def test_a_quarantined_actor_and_a_skipped_visit_count_as_failed(fold):
    fold.at(Market, "cup").settle("home")
    state, bets = fold.machine.state, fold.app.actor_type(Bet)
    state.quarantined[bets.id, bets.encode_key(3)] = Quarantine(1, 0, "A110", "Bet.pay", "differs")
    fold.machine.skip(state.index + 1, 5)

    fold.run_jobs()

    assert endings(fold) == [(8, 0, 2, 0, 0)]
    assert [key for key, count in enumerate(payments(fold)[:10]) if not count] == [3, 5]
    assert fold.machine.actor_behind(state.index, 6)[1] == bets.encode_key(6)


@pytest.mark.later_cases_long
@pytest.mark.parametrize("seed", range(5))
def test_c_and_python_agree_through_snapshots_at_any_step(seed, monkeypatch):
    monkeypatch.setattr(stored, "RUN_KEYS", 7)
    monkeypatch.setattr(starting, "RUN_KEYS", 7)
    rng, fold = random.Random(seed), Folded(app, strict=True)
    for first in range(0, 100, 5):
        pick = rng.choice(["home", "home", "away", "void", "broken"])
        fold.at(Market, rng.choice("ab")).place(first, 5, pick)
    ids = [fold.at(Market, market).settle("home") for market in "ab"]
    ids.append(
        fold.ask_system(StartJob(fold.app.id_of(type(Bet.remind())), 0, b"\x80")).progress.id
    )
    while fold.machine.state.jobs.running:
        fold.apply(EntryKind.TIME, encode_batch([(id, rng.randrange(12)) for id in ids]))
        fold.at(Bet, rng.randrange(100)).remove()
        fold.machine.state.jobs.check()
        fold.machine.state.timers.check()

    fold.check_replay()  # It is not strict, so it runs in C.

    assert set(payments(fold)) <= {0, 1}
    assert all(job.left == 0 for job in fold.jobs)


def test_ended_jobs_are_bounded_and_under_version_8_those_with_failures_go_last(monkeypatch):
    monkeypatch.setattr(stored, "ENDED_MAX", 3)
    monkeypatch.setattr(stored, "ENDED_KEYS_MAX", 5)
    fold = Folded(app, rules=8)
    fold.at(Market, "broken").place(0, 1, "broken")
    fold.at(Market, "void").place(1, 3, "void")
    failed = fold.at(Market, "broken").settle("home")
    with pytest.raises(CommandFailed):
        fold.advance()

    empty = [fold.at(Market, "empty").settle("home") for _ in range(4)]
    fold.advance()
    assert [job.id for job in fold.jobs] == [failed, *empty[2:]]

    void = [fold.at(Market, "void").settle("home") for _ in range(2)]
    fold.advance()
    assert [job.id for job in fold.jobs] == [failed, void[1]]


def test_a_sweep_forgets_the_keys_of_ended_jobs(fold):
    fold.at(Market, "cup").settle("home")
    fold.advance(timedelta(days=2))
    fold.at(Market, "league").settle("home")

    fold.apply(EntryKind.TIME, Sweep(4 * 86_400 * 10**9).encode())

    assert [job.total for job in fold.jobs] == [5]


def test_a_sweep_keeps_a_job_with_failures_and_names_it(fold):
    fold.at(Bet, 4).change("cup", "broken")
    id = fold.at(Market, "cup").settle("home")
    with pytest.raises(CommandFailed):
        fold.advance()
    fold.advance(timedelta(days=2))
    sweep = Sweep(4 * 86_400 * 10**9).encode()

    fold.apply(EntryKind.TIME, sweep)
    assert fold.machine.state.forgetting.parked_timer == id

    fold.at(Bet, 4).change("cup", "home")
    fold.retry_job(id)
    assert payments(fold)[:10] == [1] * 10
    fold.advance(timedelta(days=2))
    fold.apply(EntryKind.TIME, sweep)
    assert (fold.jobs, fold.machine.state.forgetting.parked_timer) == ([], 0)


def test_an_ended_job_is_listed_after_its_class_has_changed_its_type_of_key():
    def build(kind):
        class Seat(Actor[kind]):
            @command
            def refuse(self) -> None:
                raise Rejected("no")

            @command
            def refuse_all(self) -> None:
                self.context.for_each(Seat.refuse())

            @command
            def remove(self) -> None:
                self.context.delete()

        return Seat, App(actors=[Seat])

    Seat, first = build(str)
    fold = Folded(first)
    fold.at(Seat, "a1").refuse_all()
    fold.advance()
    fold.at(Seat, "a1").remove()
    fold.upgrade(build(int)[1])

    (row,) = fold.ask_system(ListJobs()).rows
    assert [miss.actor for miss in row.misses] == ["a removed actor"]


def test_too_many_running_jobs_are_rejected(fold, monkeypatch):
    monkeypatch.setattr(starting, "JOBS_MAX", 2)
    for _ in range(2):
        fold.at(Market, "cup").settle("home")
    with pytest.raises(Rejected, match="2 jobs are running: try again later"):
        fold.at(Market, "cup").settle("home")


def test_older_cluster_versions_have_no_jobs():
    with pytest.raises(CommandFailed, match="AttributeError: for_each needs cluster version 8"):
        Folded(app, rules=7).at(Market, "cup").settle("home")


def test_a_rollback_to_an_older_cluster_version_waits_for_the_jobs(fold):
    fold.at(Market, "cup").settle("home")
    fold.machine = Machine(fold.app, seed=1, state=fold.machine.state, load=lambda _: app)
    older = BuildRecord("older", 7).encode()

    fold.apply(EntryKind.UPGRADE, older)
    assert "is running, which needs cluster version 8" in fold.machine.refused_build

    fold.advance()
    fold.apply(EntryKind.UPGRADE, older)
    assert (fold.machine.rules, fold.jobs) == (7, [])


@effect
class Mail(Effect[None]):
    pass


class Outbox(Actor[str]):
    @command
    def mail(self) -> None:
        self.context.start(Mail())

    @on_result
    def mailed(self, mail: Mail, result: GaveUp | None) -> None: ...


class Cell(Actor[int]):
    value: int = 0
    tags: list[str] = []  # noqa: RUF012
    job: int = 0

    @command
    def touch(self) -> None: ...

    @command
    def divide(self) -> None:
        Cell.at(self.key + 1_000).touch()

    @command
    def tag(self, tags: list[str]) -> None:
        tags.append(str(self.key))
        self.tags = tags

    @command
    def stop_at(self, key: int) -> None:
        self.value = 1
        if self.key == key:
            self.context.cancel_job(Cell.at(0).job)

    @command
    def mail(self) -> None:
        Outbox.at("all").mail()

    @command
    def peek(self) -> int:
        return self.context.job.done

    @query
    def read(self) -> int:
        return self.value

    @timer
    def fail_once(self) -> None:
        if not self.context.job.retries:
            raise Rejected("not yet")
        self.value = 7

    @command
    def start(self, case: str) -> None:
        self.job = STARTS[case](self.context)
        if case == "regret":
            raise Rejected("no")


STARTS = {
    "divide": lambda context: context.for_each(Cell.divide()),
    "tag": lambda context: context.for_each(Cell.tag(["x"])),
    "stop": lambda context: context.for_each(Cell.stop_at(1)),
    "mail": lambda context: context.for_each(Cell.mail()),
    "regret": lambda context: context.for_each(Cell.touch()),
    "scan": lambda context: context.for_each(Cell.stop_at(9), value__gte=0, job=0),
    "then": lambda context: context.for_each(Cell.touch(), then=Cell.fail_once()),
    "query": lambda context: context.for_each(Cell.read()),
    "uncalled": lambda context: context.for_each(Cell.touch),
    "wrong value": lambda context: context.for_each(Cell.stop_at("one")),
    "wrong field": lambda context: context.for_each(Cell.touch(), colour="red"),
    "other actor": lambda context: context.for_each(Cell.touch(), then=Outbox.mail()),
}
cells_app = App(actors=[Cell, Outbox])


@pytest.fixture(params=[True, False], ids=["python", "c"])
def cells(request):
    fold = Folded(cells_app, strict=request.param)
    for key in range(4):
        fold.at(Cell, key).touch()
    return fold


def run(fold, case):
    fold.at(Cell, 0).start(case)
    fold.advance()
    fold.check_replay()
    return fold.jobs[-1]


def test_a_job_whose_command_creates_actors_ends(cells):
    assert run(cells, "divide").done == 4
    assert cells.machine.state.actors_count == 8


def test_each_visit_gets_its_own_arguments(cells):
    run(cells, "tag")
    assert [cells.actor(Cell, key).tags for key in (0, 3)] == [["x", "0"], ["x", "3"]]


def test_a_visit_can_cancel_its_own_job(cells):
    assert run(cells, "stop").left == 2
    assert [cells.at(Cell, key).read() for key in range(4)] == [1, 1, 0, 0]


def test_filters_need_no_index(cells):
    cells.at(Cell, 2).start("tag")
    assert run(cells, "scan").total == 3


def test_visits_that_start_an_effect_of_one_actor_give_it_different_keys(cells):
    cells.at(Cell, 0).start("mail")
    keys = set()
    for _ in range(4):
        cells.run_jobs(1)
        keys |= cells.machine.state.timers.effects.by_key.keys()
        cells.finish(Mail(), None)

    assert len(keys) == 4


def test_a_final_method_that_was_rolled_back_can_be_retried(cells):
    id = run(cells, "then").id
    assert cells.ask_system(ListJobs(id=id)).rows[0].then_failure == "Rejected: not yet"

    cells.retry_job(id)

    assert cells.at(Cell, 0).read() == 7


def test_a_command_that_is_rolled_back_starts_no_job(cells):
    with pytest.raises(Rejected):
        cells.at(Cell, 0).start("regret")
    assert cells.jobs == []


@pytest.mark.parametrize(
    ("case", "error"),
    [
        ("query", "its command is Cell.read; call a @command"),
        ("uncalled", "its command is Cell.touch; call a @command"),
        ("wrong value", "was sent with a wrong value"),
        ("wrong field", "for_each: Cell has no field colour"),
        ("other actor", "give a method of the actor that starts the job"),
    ],
)
def test_a_job_that_could_never_run_fails_its_command(cells, case, error):
    with pytest.raises(CommandFailed, match=error):
        cells.at(Cell, 0).start(case)


def test_only_the_final_method_has_the_counts(cells):
    with pytest.raises(CommandFailed, match=r"context\.job is for the method"):
        cells.at(Cell, 0).peek()


def users(version):
    """Builds of one app: 2 has a backfill, 3 lacks its index, and 4 lacks its command."""

    class User(Actor[int]):
        name: str = ""
        initial: str = index(default="") if version < 3 else ""

        @command
        def rename(self, name: str) -> None:
            self.name = name

        if version in (2, 3):

            @command(internal=True)
            def fill_in(self) -> None:
                self.initial += self.name[:1]

    @command(internal=True)
    def filled_in(context: Context) -> None:
        User.at(99).rename(f"{context.job.done} done")

    @migration
    def backfill(context: Context) -> None:
        context.for_each(User.fill_in(), initial="", then=filled_in())

    return User, App(actors=[User], functions=[filled_in, backfill] if version > 1 else [])


def test_a_migration_starts_a_job_that_continues_through_upgrades():
    User, first = users(1)
    fold = Folded(first)
    for key in range(5):
        fold.at(User, key).rename("ann")
    fold.upgrade(users(2)[1])
    fold.run_jobs(2)

    with pytest.raises(UpgradeRefused, match="fill_in is gone, and has 1 running job"):
        fold.upgrade(users(4)[1])
    User, third = users(3)
    fold.upgrade(third)
    fold.advance()

    assert [fold.actor(User, key).initial for key in range(5)] == ["a"] * 5
    assert fold.actor(User, 99).name == "5 done"
    fold.upgrade(users(4)[1])
    assert fold.ask_system(ListJobs()).rows[0].progress.done == 5
    fold.check_replay()


KEYS = {
    int: [-(2**63), -1, 0, 255, 2**63 - 1],
    str: ["", "é", *(f"{number:x<1024}" for number in range(200))],
    bytes: [b"", b"\0", b"\xff" * 30],
    UUID: [UUID(int=number**30) for number in range(5)],
    tuple[str, int]: [("ann", 9), ("ann", 10), ("bob", -1)],
}


@pytest.mark.parametrize("kind", KEYS)
@pytest.mark.parametrize("filters", [{}, {"size__in": [1, 0, 1]}, {"size__lt": 5}, {"visits": 0}])
def test_every_type_of_key_is_visited_as_find_returns_it(kind, filters):
    class Item(Actor[kind]):
        size: int = index(default=0, ordered=True)
        visits: int = 0

        @command
        def resize(self, size: int) -> None:
            self.size = size

        @command
        def visit(self) -> None:
            self.visits += 1

        @command
        def visit_all(self) -> int:
            self.context.for_each(Item.visit(), **filters)
            return len(Item.find(**filters))

    fold, keys = Folded(App(actors=[Item]), strict=False), KEYS[kind]
    for number, key in enumerate(keys):
        fold.at(Item, key).resize(number % 2)

    assert fold.at(Item, keys[0]).visit_all() == fold.jobs[0].total == len(keys)
    fold.advance()
    assert [fold.actor(Item, key).visits for key in keys] == [1] * len(keys)


def test_a_lookup_without_an_exact_index_has_the_usual_limit(cells):
    cells.machine.context._scan_max = 3
    with pytest.raises(CommandFailed, match="for_each would examine more than 3 actors of Cell"):
        cells.at(Cell, 0).start("scan")


def test_a_build_that_drops_an_argument_of_a_running_job_is_refused():
    def build(has_note):
        class Page(Actor[int]):
            if has_note:

                @command(internal=True)
                def mark(self, note: str = "") -> None: ...

            else:

                @command(internal=True)
                def mark(self) -> None: ...

            @command
            def mark_all(self) -> None:
                self.context.for_each(Page.mark("urgent"))

        return Page, App(actors=[Page])

    Page, first = build(has_note=True)
    fold = Folded(first)
    fold.at(Page, 1).mark_all()

    with pytest.raises(UpgradeRefused, match="note is gone, and 1 running job holds a value"):
        fold.upgrade(build(has_note=False)[1])
    fold.advance()
    fold.upgrade(build(has_note=False)[1])


class Stake(Actor[int]):
    is_paid: bool = False

    @command
    def place(self) -> None: ...

    @command(internal=True)
    def pay(self) -> None:
        assert not self.is_paid
        self.is_paid = True

    @command
    def pay_all(self) -> None:
        self.context.for_each(Stake.pay(), is_paid=False)


@pytest.mark.long
def test_a_simulation_finds_that_a_job_is_not_atomic(tmp_path):
    with pytest.raises(AssertionError, match=r"(?s)pay_all.*pay_all.*scenario\.(run_jobs|advance)"):
        simulate(App(actors=[Stake]), determinism=False, directory=tmp_path)

    scenario = Scenario(app)
    scenario.at(Market, "cup").place(0, 3)
    scenario.at(Market, "cup").settle("home")
    scenario.run_jobs(1)
    scenario.restart()
    scenario.advance()
    assert payments(scenario) == [1, 1, 1]


def test_a_scenario_can_begin_with_a_visit_or_with_the_final_method():
    scenario = Scenario(app)
    scenario.given(7, Bet(pick="home", cents=5))
    scenario.given("cup", Market())
    scenario.given_job(7, Bet.pay("home"))
    scenario.given_job("cup", Market.settled(), ended=Job(99, 10, 1, 2, 3, 0, 4, True, 0))

    scenario.run_jobs()

    assert [event.message for event in scenario.events] == [Paid(7, 10)]
    assert endings(scenario) == [(1, 2, 3, 0, 4)]


class Wager(Actor[int]):
    market: str = index(default="")
    paid: int = 0
    is_void: bool = False

    @command
    def place(self, market: str, is_void: bool = False) -> None:
        self.market, self.is_void = market, is_void

    @command
    def pay(self, cents: int) -> None:
        if self.is_void:
            raise Rejected("void")
        self.paid += cents


class Single(Wager):
    pass


class Double(Wager):
    @command
    def pay(self, cents: int) -> None:
        super().pay(2 * cents)


class Bookmaker(Actor[str]):
    ended: list[tuple[int, int, int]] = []  # noqa: RUF012

    @command
    def settle(self) -> int:
        return self.context.for_each(Wager.pay(5), market="cup", then=Bookmaker.settled())

    @timer
    def settled(self) -> None:
        job = self.context.job
        self.ended.append((job.total, job.done, job.rejected))


@pytest.mark.later_cases_long
@pytest.mark.parametrize("strict", [True, False], ids=["python", "c"])
def test_a_base_that_is_not_listed_stands_for_its_subclasses_in_one_job(strict):
    fold = Folded(App(actors=[Single, Double, Bookmaker]), strict=strict)
    wagers = [(cls, key) for cls in (Single, Double) for key in range(3)]
    for cls, key in wagers:
        fold.at(cls, key).place("cup" if key else "league", is_void=key == 2)
    id = fold.at(Bookmaker, "b").settle()
    fold.run_jobs(1)

    with pytest.raises(UpgradeRefused, match="Double"):
        fold.upgrade(App(actors=[Single, Bookmaker]))
    fold.upgrade(App(actors=[Bookmaker, Double, Single]))
    fold.check_replay()
    fold.advance()

    assert [fold.actor(*wager).paid for wager in wagers] == [0, 5, 0, 0, 10, 0]
    (row,) = fold.ask_system(ListJobs()).rows
    assert {miss.actor for miss in row.misses} == {"Single 2", "Double 2"}
    assert row.command.endswith(".pay and 1 more")

    for cls in Single, Double:
        fold.at(cls, 2).place("cup")
    fold.retry_job(id)

    assert [fold.actor(*wager).paid for wager in wagers] == [0, 5, 5, 0, 10, 10]
    assert fold.actor(Bookmaker, "b").ended == [(4, 2, 2), (4, 4, 0)]
    fold.check_replay()
