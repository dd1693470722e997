"""A job that has missed actors says so, keeps their keys, and can be completed later."""

import random
from datetime import timedelta

import pytest
from apps.betting import Bet, Market, app

from leftfold import Actor, App, Folded, Rejected, command, timer
from leftfold.actors.machine.jobs import starting
from leftfold.actors.machine.machine import Machine
from leftfold.actors.machine_state import jobs as stored
from leftfold.actors.machine_state.state import Quarantine
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.protocol.time_bodies import Sweep, encode_batch
from leftfold.actors.system_messages.job_requests import (
    CancelJob,
    ListJobs,
    ListMissed,
    ResumeJob,
    RetryJob,
)
from leftfold.testing import CommandFailed

in_both_loops = pytest.mark.parametrize("strict", [True, False], ids=["python", "c"])


def settling(bets=10, visits=4, **options):
    """Return a machine, and the id of a job that has made some of its visits."""
    fold = Folded(app, **options)
    fold.at(Market, "cup").place(0, bets)
    id = fold.at(Market, "cup").settle("home")
    fold.run_jobs(visits)
    return fold, id


def debts(fold):
    fold.machine.state.jobs.check()
    return fold.ask_system(ListJobs()).debts


def restart(fold):
    machine = fold.machine
    fold.machine = Machine.restore(
        app, machine.limits, machine.seed, machine.snapshot(), load=lambda _: app
    )


def change_version(fold, version):
    """Return why the cluster version was refused, if it was."""
    restart(fold)
    fold.apply(EntryKind.UPGRADE, BuildRecord(f"version {version}", version).encode())
    return fold.machine.refused_build


@in_both_loops
def test_a_cancelled_job_is_a_debt_until_it_is_resumed(strict):
    fold, id = settling(strict=strict)
    fold.cancel_job(id)
    assert debts(fold) == [id]
    assert not fold.jobs[0].is_complete
    with pytest.raises(Rejected, match="use --resume"):
        fold.retry_job(id)

    fold.resume_job(id)

    assert fold.at(Market, "cup").paid_once(0, 10)
    assert fold.at(Market, "cup").ended() == [(4, 0, 0, 0, 6), (10, 0, 0, 0, 0)]
    assert fold.jobs[0].is_complete and not fold.jobs[0].cancelled
    assert debts(fold) == []
    with pytest.raises(Rejected, match="has visited all"):
        fold.resume_job(id)
    fold.check_replay()


@pytest.mark.later_cases_long
@pytest.mark.parametrize("seed", range(6))
def test_each_actor_is_visited_once_however_an_operator_interferes(seed, monkeypatch):
    monkeypatch.setattr(starting, "RUN_KEYS", 7)
    rng = random.Random(seed)
    fold, id = settling(bets=40, visits=0)
    void = rng.sample(range(40), 12)
    for key in void:
        fold.at(Bet, key).change("cup", "void")

    while not (job := fold.machine.state.jobs.find(id)).progress().is_complete:
        if id in fold.machine.state.jobs.running:
            fold.run_jobs(rng.randrange(9))
            if rng.random() < 0.5:
                fold.ask_system(CancelJob(id))
        else:
            possible = [RetryJob] * bool(job.rejected) + [ResumeJob] * bool(job.left)
            fold.ask_system(rng.choice(possible)(id))
            if void:
                fold.at(Bet, void.pop()).change("cup", "home")
        before = fold.machine.state.jobs
        before.check()
        restart(fold)
        assert fold.machine.state.jobs == before

    assert fold.at(Market, "cup").paid_once(0, 40)


def test_only_debts_outlive_newer_jobs_and_sweeps(monkeypatch):
    monkeypatch.setattr(stored, "ENDED_MAX", 2)
    fold, stopped_by_the_app = settling()
    cup = fold.at(Market, "cup")
    cup.stop()
    owed = [cup.settle("home") for _ in range(3)]
    for id in owed:
        fold.cancel_job(id)
    fold.at(Bet, 0).change("cup", "void")
    with_rejections = cup.settle("home")
    fold.advance(timedelta(days=2))
    assert [job.id for job in fold.jobs] == [stopped_by_the_app, *owed, with_rejections]
    assert not any(job.is_complete for job in fold.jobs)

    fold.apply(EntryKind.TIME, Sweep(4 * 86_400 * 10**9).encode())

    assert [job.id for job in fold.jobs] == sorted(debts(fold)) == owed
    assert fold.machine.state.forgetting.parked_timer == owed[0]


def test_the_app_cannot_end_a_debt_by_cancelling_its_retry():
    fold, id = settling()
    fold.at(Bet, 9).change("cup", "broken")
    with pytest.raises(CommandFailed):
        fold.run_jobs()
    fold.ask_system(RetryJob(id))

    fold.at(Market, "cup").stop()
    fold.run_jobs()

    assert debts(fold) == [id]


@pytest.mark.parametrize(("version", "skipped"), [(8, 6), (9, 2)])
def test_the_second_skipped_visit_cancels_a_job(version, skipped):
    fold, id = settling(rules=version)
    for ordinal in range(6):
        fold.machine.skip(fold.machine.state.index + 1, ordinal)

    fold.apply(EntryKind.TIME, encode_batch([(id, 6)]))
    fold.run_jobs()

    assert (fold.jobs[0].failed, fold.jobs[0].left) == (skipped, 6 - skipped)
    assert debts(fold) == [id]
    fold.retry_job(id)
    if version == 9:
        assert debts(fold) == [id]
        fold.resume_job(id)
    assert fold.at(Market, "cup").paid_once(0, 10)


def test_too_many_debts_refuse_new_jobs_after_a_warning(monkeypatch):
    monkeypatch.setattr(starting, "DEBTS_MAX", 3)
    fold, first = settling()
    cup = fold.at(Market, "cup")
    fold.cancel_job(first)
    fold.cancel_job(cup.settle("home"))
    with pytest.warns(Warning, match="W501.*jobs that have ended with work undone"):
        fold.cancel_job(cup.settle("home"))
    with pytest.raises(Rejected, match="3 jobs have ended with work undone: finish or discard"):
        cup.settle("home")

    fold.discard_job(first)

    assert cup.settle("home")


def test_every_missed_actor_is_listed():
    fold = Folded(app, strict=False)
    fold.at(Market, "cup").place(0, 2_500, "void")
    bets = fold.app.actor_type(Bet)
    fold.at(Market, "league").place(3_000, 7)
    for key in range(3_000, 3_007):
        quarantine = Quarantine(1, 0, "A110", "Bet.pay", "differs")
        fold.machine.state.quarantined[bets.id, bets.encode_key(key)] = quarantine
    id = fold.at(Market, "cup").settle("home")
    fold.run_jobs(100)
    fold.cancel_job(id)

    pages = [fold.ask_system(ListMissed(id))]
    while pages[-1].next_page is not None:
        pages.append(fold.ask_system(ListMissed(id, pages[-1].next_page)))

    assert len(pages) > 1
    assert [actor for page in pages for actor in page.actors] == [
        *((f"Bet {key}", "quarantined") for key in range(3_000, 3_007)),
        *((f"Bet {key}", "rolled back") for key in range(100)),
        *((f"Bet {key}", "not visited") for key in range(100, 2_500)),
    ]


@pytest.mark.parametrize("version", [7, 8])
def test_a_rollback_that_would_forget_a_debt_is_refused(version):
    fold, id = settling()
    fold.cancel_job(id)
    assert "finish or discard it" in change_version(fold, version)

    fold.resume_job(id)

    assert change_version(fold, version) == ""
    assert b"owes_unvisited" not in b"".join(fold.machine.snapshot())


def test_version_8_forgets_the_keys_of_a_cancelled_job():
    fold, id = settling(rules=8)
    fold.cancel_job(id)
    assert fold.machine.state_digest().hex().startswith("832e2de7b3e66a6e"), "as in release 0.3.0"

    assert change_version(fold, 9) == ""

    assert debts(fold) == []
    with pytest.raises(Rejected, match="version 8 has not kept"):
        fold.resume_job(id)


class Item(Actor[int]):
    resets: int = 0

    @command
    def touch(self) -> None: ...

    @command
    def reset(self, stop_at: int) -> None:
        self.resets += 1
        if self.key == stop_at:
            self.context.cancel_job(Sale.at("weekly").job)


class Sale(Actor[str]):
    is_closed: bool = False
    job: int = 0

    @command
    def open(self) -> None: ...

    @command
    def close(self, stop_at: int = -1) -> None:
        self.job = self.context.for_each(Item.reset(stop_at), then=Sale.closed())

    @command
    def close_blindly(self) -> int:
        return self.context.for_each(Item.touch(), then=Sale.open())

    @command
    def close_some(self) -> None:
        self.context.for_each(Item.touch(), limit=3)

    @command
    def remove(self, then_close: bool = False) -> None:
        self.context.delete()
        if then_close:
            self.context.for_each(Item.reset(-1), then=Sale.closed())

    @timer
    def closed(self) -> None:
        self.is_closed = self.context.job.is_complete


def shop(**options):
    fold = Folded(App(actors=[Item, Sale]), **options)
    for key in range(5):
        fold.at(Item, key).touch()
    return fold, fold.at(Sale, "weekly")


@in_both_loops
@pytest.mark.parametrize("stop_at", range(4))
def test_a_job_that_a_visit_has_cancelled_resumes_with_the_next_actor(strict, stop_at, monkeypatch):
    monkeypatch.setattr(stored, "RUN_KEYS", 3)
    fold, sale = shop(strict=strict)
    sale.close(stop_at)
    fold.run_jobs(1)
    fold.run_jobs()
    assert debts(fold) == []

    fold.resume_job(fold.jobs[0].id)

    assert [fold.actor(Item, key).resets for key in range(5)] == [1] * 5
    assert fold.actor(Sale, "weekly").is_closed


@in_both_loops
@pytest.mark.parametrize("deleted", ["before", "during", "after"])
def test_the_final_method_never_reaches_a_new_actor_of_that_key(strict, deleted):
    fold, sale = shop(strict=strict)
    if deleted != "before":
        sale.close()
    if deleted == "after":
        fold.cancel_job(fold.jobs[0].id)
    sale.remove(then_close=deleted == "before")
    sale.open()

    if deleted == "after":
        fold.resume_job(fold.jobs[0].id)
    fold.run_jobs()

    assert fold.jobs[0].is_complete and debts(fold) == []
    assert not fold.actor(Sale, "weekly").is_closed
    fold.check_replay()


@pytest.mark.filterwarnings("error::leftfold.testing.AppWarning")
def test_a_final_method_that_ignores_an_incomplete_job_fails():
    fold, sale = shop()
    sale.close_blindly()
    sale.close(stop_at=1)
    fold.run_jobs()

    with pytest.raises(CommandFailed, match=r"has missed some of its actors, and Sale\.open"):
        fold.cancel_job(sale.close_blindly())


def test_handlers_lack_is_complete_where_older_replicas_do():
    fold, sale = shop(rules=8)
    sale.close()
    with pytest.raises(CommandFailed, match="is_complete needs cluster version 9"):
        fold.run_jobs()
    assert fold.jobs[0].is_complete


def test_a_limit_is_not_taken_for_a_field():
    _, sale = shop()
    with pytest.raises(CommandFailed, match="only the filters of `find`, and no `limit`"):
        sale.close_some()
