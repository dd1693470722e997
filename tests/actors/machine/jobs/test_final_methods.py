"""How often a final method acts when an operator steps in, and what that operator is told."""

import random

import pytest

from leftfold import Actor, App, Folded, Rejected, command, timer
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.releases.converting.stored_messages import give_up_job
from leftfold.actors.system_messages.job_requests import CancelJob, ListJobs, ResumeJob, RetryJob
from leftfold.testing import CommandFailed
from leftfold.tools.commands.jobs import _details


class Seller(Actor[int]):
    is_blocked: bool = False

    @command
    def block(self, is_blocked: bool) -> None:
        self.is_blocked = is_blocked

    @command
    def pay(self) -> None:
        if self.is_blocked:
            raise Rejected("blocked")


class Payout(Actor[str]):
    job: int = 0
    fees: int = 0
    is_broken: bool = False

    @command
    def start(self, is_careful: bool) -> int:
        self.job = self.context.for_each(Seller.pay(), then=Payout.pay_fee(is_careful))
        return self.job

    @timer
    def pay_fee(self, is_careful: bool) -> None:
        if self.is_broken:
            raise ZeroDivisionError
        if not is_careful or self.context.job.is_complete:
            self.fees += 1

    @command
    def stop(self) -> None:
        self.context.cancel_job(self.job)

    @command
    def set_broken(self, is_broken: bool) -> None:
        self.is_broken = is_broken

    @command
    def remove(self) -> None:
        self.context.delete()


app = App(actors=[Seller, Payout])


def paying(sellers=6, *, is_careful, **options):
    fold = Folded(app, **options)
    for key in range(sellers):
        fold.at(Seller, key).block(False)
    return fold, fold.at(Payout, "").start(is_careful)


def fees(fold):
    return fold.actor(Payout, "").fees


def advice(fold):
    listed = fold.ask_system(ListJobs())
    return "\n".join(_details(listed.rows[0], listed))


def fail_final_method(fold):
    fold.at(Payout, "").set_broken(True)
    with pytest.raises(CommandFailed):
        fold.run_jobs()
    fold.at(Payout, "").set_broken(False)


@pytest.mark.parametrize("is_careful", [True, False])
def test_a_fee_is_paid_once_however_often_the_job_is_resumed(is_careful):
    fold, id = paying(is_careful=is_careful, rules=NEWEST if is_careful else 15)
    for _ in range(3):
        fold.run_jobs(1)
        fold.cancel_job(id)
        old = fold.machine
        fold.machine = Machine.restore(app, old.limits, old.seed, old.snapshot())
        fold.ask_system(ResumeJob(id))
    fold.run_jobs()

    assert fold.jobs[0].is_complete
    assert fees(fold) == 1


def test_an_operator_can_repeat_a_final_method_that_a_resumption_has_left_out():
    fold, id = paying(is_careful=False, rules=15)
    fold.cancel_job(id)
    fold.resume_job(id)
    assert "only --retry runs it again" in advice(fold)

    fold.retry_job(id)

    assert fees(fold) == 2
    assert advice(fold) == ""
    with pytest.raises(Rejected, match="nothing to retry: no visit"):
        fold.retry_job(id)


def test_a_resumption_runs_a_final_method_that_was_rolled_back():
    fold, id = paying(is_careful=False)
    fold.ask_system(CancelJob(id))
    fail_final_method(fold)

    fold.resume_job(id)

    assert fees(fold) == 1


@pytest.mark.parametrize("seed", range(5))
def test_a_final_method_finds_its_job_complete_exactly_once(seed):
    rng = random.Random(seed)
    fold, id = paying(is_careful=True)
    for step in range(100):
        fold.at(Seller, step % 6).block(step < 30)
        fold.run_jobs(rng.randrange(3))
        try:
            fold.ask_system(rng.choice([CancelJob, ResumeJob, RetryJob])(id))
        except Rejected:
            assert fees(fold) <= fold.jobs[0].is_complete

    assert fees(fold) == 1


def test_a_job_without_actors_is_complete():
    fold, _ = paying(sellers=0, is_careful=True)
    fold.run_jobs()
    assert fees(fold) == 1


def test_a_failed_final_method_is_not_retried_on_a_new_actor():
    fold, id = paying(is_careful=True)
    fail_final_method(fold)
    fold.at(Payout, "").remove()
    fold.at(Payout, "").set_broken(False)

    fold.retry_job(id)

    assert fees(fold) == 0
    assert fold.ask_system(ListJobs()).debts == []


def test_the_advice_for_a_failed_final_method_does_not_undo_the_apps_cancellation():
    fold, id = paying(is_careful=True)
    fold.at(Payout, "").stop()
    fail_final_method(fold)
    assert "finish it with --retry" in advice(fold)

    fold.retry_job(id)

    assert fold.jobs[0].done == 0
    assert fold.ask_system(ListJobs()).debts == []


def test_an_operator_learns_that_the_app_has_cancelled_the_job_too():
    fold, id = paying(is_careful=True)
    fold.cancel_job(id)
    assert "the app" not in advice(fold)

    fold.at(Payout, "").stop()

    assert "the app has cancelled it" in advice(fold)
    assert fold.ask_system(ListJobs()).debts == [id]


def test_a_debt_whose_command_was_dropped_can_only_be_discarded():
    fold, id = paying(is_careful=True)
    fold.cancel_job(id)

    give_up_job(fold.machine.state, id)

    assert advice(fold).endswith(f"has dropped its command: use --discard {id}")


def test_version_8_stores_nothing_about_a_final_method_or_the_apps_cancellation():
    fold, _ = paying(is_careful=False, rules=8)
    fold.at(Payout, "").stop()
    fold.run_jobs()
    jobs = fold.machine.state.jobs
    assert jobs == jobs.as_in_version_8()
