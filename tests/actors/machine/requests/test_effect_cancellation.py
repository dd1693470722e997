"""A handler cancels an effect: no new attempt begins, and the actor still gets one result."""

import pytest

from leftfold import (
    App,
    Cancelled,
    Command,
    Context,
    Effect,
    Folded,
    GaveUp,
    Rejected,
    actor,
    effect,
    handler,
    message,
    on_result,
)
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import EFFECTS_CANCELLED, NEWEST, RETRIES_UNDO_GIVING_UP
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.system_messages import system_requests as requests
from leftfold.actors.testing import CommandFailed


@message(id=1)
class Buy(Command[None]):
    regret: bool = False


@message(id=2)
class Cancel(Command[None]):
    key: str
    how: str = "cancel_effect"


@effect(id=3)
class Charge(Effect[None]):
    pass


@actor(id=1, key=str)
class Order:
    charge: str = ""
    results: list[str] = []  # noqa: RUF012

    @handler
    def buy(self, command: Buy, context: Context) -> None:
        self.charge = context.start(Charge())
        if command.regret:
            context.cancel_effect(self.charge)

    @handler
    def cancel(self, command: Cancel, context: Context) -> None:
        if command.how == "cancel_timer":
            context.cancel_timer(command.key)
        else:
            context.cancel_effect(command.key)
        assert command.how != "and fail"

    @on_result
    def charged(self, charge: Charge, result: GaveUp | None, context: Context) -> None:
        is_cancelled = isinstance(result, Cancelled)
        self.results.append(f"cancelled after {result.attempts}" if is_cancelled else str(result))


def started(rules=NEWEST, **fields):
    fold = Folded(App(actors=[Order]), rules=rules)
    fold.ask("a", Buy(**fields))
    return fold, fold.actor(Order, "a").charge


def lease(fold, key):
    return fold.ask_system(requests.LeaseEffect(key)).effect


def results(fold):
    fold.advance()
    fold.check_replay()
    return fold.actor(Order, "a").results


@pytest.mark.parametrize("how", ["cancel_effect", "cancel_timer"])
def test_an_effect_that_has_not_begun_never_runs(how):
    fold, key = started(rules=15) if how == "cancel_timer" else started()
    fold.ask("a", Cancel(key, how))

    assert lease(fold, key) is None
    assert results(fold) == ["cancelled after 0"]
    fold.ask("a", Cancel(key, how))
    assert results(fold) == ["cancelled after 0"] and not fold.effects


def test_the_command_that_starts_an_effect_can_cancel_it():
    assert results(started(regret=True)[0]) == ["cancelled after 0"]


@pytest.mark.parametrize("rules", [RETRIES_UNDO_GIVING_UP - 1, RETRIES_UNDO_GIVING_UP])
def test_an_operator_cannot_revive_a_cancelled_effect(rules):
    fold, key = started(rules)
    fold.ask_system(requests.FailEffect(key, lease(fold, key).attempts, "closed"))
    fold.ask("a", Cancel(key))
    if rules < RETRIES_UNDO_GIVING_UP:
        fold.ask_system(requests.RetryEffect(key))
    else:
        with pytest.raises(Rejected, match="its actor has cancelled it"):
            fold.ask_system(requests.RetryEffect(key))

    assert lease(fold, key) is None
    assert results(fold) == ["cancelled after 1"]


@pytest.mark.parametrize("end", ["result", "error", "lease"])
def test_a_running_attempt_decides_the_result(end):
    fold, key = started()
    lease(fold, key)
    fold.ask("a", Cancel(key))
    assert results(fold) == []
    if end == "result":
        fold.finish(Charge(), None)
    elif end == "error":
        fold.ask_system(requests.FailEffect(key, 1, "closed"))
    else:
        fold.advance(seconds=30)

    assert results(fold) == ["None" if end == "result" else "cancelled after 1"]


def test_neither_another_actor_nor_a_failed_command_cancels():
    fold, key = started()
    with pytest.raises(CommandFailed, match="belongs to Order 'a'"):
        fold.ask("b", Cancel(key))
    with pytest.raises(CommandFailed):
        fold.ask("a", Cancel(key, "and fail"))

    assert lease(fold, key).attempts == 1


def test_older_cluster_versions_ignore_the_cancellation_of_an_effect():
    fold, key = started()
    fold.apply(EntryKind.UPGRADE, BuildRecord("", EFFECTS_CANCELLED - 1).encode())
    fold.ask("a", Cancel(key, "cancel_timer"))

    assert lease(fold, key).attempts == 1
