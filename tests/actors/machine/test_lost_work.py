"""A job or an effect that has not done its work never counts as a success."""

import pytest

from leftfold import (
    Actor,
    ActorFailed,
    App,
    Effect,
    Folded,
    GaveUp,
    command,
    effect,
    on_result,
    timer,
)
from leftfold.actors.system_messages.effect_requests import ListGivenUp, RetryGivenUp
from leftfold.webhook import Response, Webhook


@effect
class Charge(Effect[bool]):
    cents: int


@effect
class Mail(Effect[None]):
    to: str


class Plan(Actor[str]):
    charges: int = 0
    replaces: str = ""

    @command
    def open(self, replaces: str = "") -> None:
        self.replaces = replaces

    @command
    def replace(self) -> None:
        self.context.delete()
        Plan.at(self.key)

    @command
    def charge(self) -> None:
        assert self.key != "broken"
        self.charges += 1
        if self.replaces:
            Plan.at(self.replaces).replace()


class Month(Actor[str]):
    notes: list[str] = []  # noqa: RUF012
    failure: GaveUp | None = None

    @command
    def bill(self) -> None:
        self.context.for_each(Plan.charge(), then=Month.billed())

    @command
    def bill_too_early(self) -> None:
        self.context.for_each(Plan.charge(), then=self.billed())

    @command
    def bill_quietly(self) -> None:
        Plan.at("a").open()
        self.context.for_each(Plan.charge(), then=None)

    @timer
    def billed(self) -> None:
        self.notes.append("billed")

    @command
    def start(self) -> None:
        self.context.start(Charge(5))
        self.context.start(Mail("ann"))
        self.context.start(Webhook("https://example.com"))

    @on_result
    def charged(self, charge: Charge, is_paid: bool | GaveUp) -> None:
        if is_paid:
            self.notes.append("paid")

    @on_result
    def mailed(self, mail: Mail, failure: GaveUp | None) -> None:
        if failure:
            self.failure = failure

    @command
    def has_failed(self) -> bool:
        return bool(self.failure)


app = App(actors=[Plan, Month])


@pytest.fixture(params=["Python", "C"])
def fold(request):
    return Folded(app, strict=request.param == "Python")


def charges_after_replacing(fold):
    """One plan is replaced by a command, and another by an earlier visit."""
    for key, replaces in ("a", "c"), ("b", ""), ("c", ""), ("d", ""):
        fold.at(Plan, key).open(replaces)
    fold.at(Month, "may").bill()
    fold.at(Plan, "b").replace()
    fold.advance()
    return [fold.actor(Plan, key).charges for key in "abcd"]


def test_a_job_visits_no_actor_that_has_taken_a_deleted_ones_key(fold):
    assert charges_after_replacing(fold) == [1, 0, 0, 1]

    assert [(job.done, job.deleted) for job in fold.jobs] == [(2, 2)]
    assert not fold.machine.state.jobs.deleted
    fold.check_replay()


def test_a_retry_visits_no_actor_that_has_taken_a_missed_ones_key(fold):
    for key in "broken", "a":
        fold.at(Plan, key).open()
    fold.at(Month, "may").bill_quietly()
    with pytest.raises(ActorFailed):
        fold.advance()
    for key in "broken", "a":
        fold.at(Plan, key).replace()
    assert len(fold.machine.state.jobs.deleted) == 1
    fold.retry_job(fold.jobs[0].id)

    assert [(job.done, job.failed, job.deleted) for job in fold.jobs] == [(1, 0, 1)]
    assert not fold.machine.state.jobs.deleted
    fold.check_replay()


def test_a_resumed_job_visits_no_actor_that_was_replaced_before_it_stopped(fold):
    fold.at(Plan, "b").open()
    fold.at(Month, "may").bill_quietly()
    fold.at(Plan, "b").replace()
    fold.cancel_job(fold.jobs[0].id)
    fold.resume_job(fold.jobs[0].id)

    assert [fold.actor(Plan, key).charges for key in "ab"] == [1, 0]
    fold.check_replay()


def test_a_later_job_visits_the_new_actor(fold):
    fold.at(Plan, "a").open()
    fold.at(Month, "may").bill()
    fold.at(Plan, "a").replace()
    fold.at(Month, "june").bill()
    fold.advance()

    assert [(job.done, job.deleted) for job in fold.jobs] == [(0, 1), (1, 0)]


def test_a_final_method_that_ignores_a_failed_visit_fails(fold):
    fold.at(Plan, "broken").open()
    fold.at(Month, "may").bill()
    with pytest.raises(ActorFailed):
        fold.advance()

    assert fold.actor(Month, "may").notes == []
    [debt] = fold.machine.state.jobs.debts.values()
    assert "Month.billed" in debt.then_failure


def test_a_final_method_that_is_called_on_the_actor_fails(fold):
    with pytest.raises(ActorFailed, match=r"`then` is None.*on its class"):
        fold.at(Month, "may").bill_too_early()


def test_none_may_stand_for_no_final_method(fold):
    fold.at(Month, "may").bill_quietly()
    fold.advance()

    assert fold.actor(Plan, "a").charges == 1


def test_a_result_that_was_given_up_is_not_true(fold):
    fold.at(Month, "may").start()
    with pytest.raises(ActorFailed, match=r"isinstance\(result, GaveUp\)"):
        fold.finish(Charge(5), GaveUp())

    assert fold.actor(Month, "may").notes == []


def test_a_failure_is_true_where_it_cannot_be_taken_for_a_result(fold):
    fold.at(Month, "may").start()
    fold.finish(Mail("ann"), GaveUp())

    assert fold.at(Month, "may").has_failed()


def given_up_after(fold, status):
    fold.at(Month, "may").start()
    fold.finish(Webhook("https://example.com"), Response(status))
    return fold.ask_system(ListGivenUp(fold.app.id_of(Webhook), 0, 10)).rows


@pytest.mark.parametrize("status", [301, 401])
def test_a_refused_webhook_without_a_method_is_kept_for_a_retry(fold, status):
    [row] = given_up_after(fold, status)
    assert str(status) in row.last_error
    assert Webhook("https://example.com") not in fold.effects

    fold.ask_system(RetryGivenUp([row.key]))
    fold.finish(Webhook("https://example.com"), Response(204))
    assert not fold.machine.state.timers.given_up
    fold.check_replay()


def test_older_entries_keep_their_outcomes():
    fold = Folded(app, strict=False, rules=15)
    assert charges_after_replacing(fold) == [1, 1, 1, 1]
    assert given_up_after(fold, 401) == []

    fold.finish(Charge(5), GaveUp())
    fold.at(Month, "may").bill_too_early()
    assert fold.actor(Month, "may").notes == ["billed", "paid", "billed"]
