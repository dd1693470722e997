"""When the handler of a timer, a result or a returned post has a bug, it is rolled back and the
item is parked for a retry."""

from contextlib import suppress

import pytest
from shaky_bank import Account, Audit, Cents, Deposit, Everything, SetFault, app

from leftfold import ActorFailed, Folded, GaveUp, Rejected
from leftfold.actors.limits import Limits
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.system_messages.system_requests import DiscardParked, ListParked, RetryParked
from leftfold.actors.testing import CommandFailed, carry


def failing(fault, result=Cents(0), **options):  # noqa: B008
    """A bank with 1 cent whose timer, result and returned post, worth 1,110 in all, hit `fault`."""
    bank = Folded(app, **options)
    bank.ask("a", SetFault(fault))
    bank.ask("a", Everything())
    with suppress(ActorFailed):
        bank.advance(seconds=1)
    with suppress(ActorFailed):
        bank.finish(Audit(), result)
    carry({"east": bank, "west": Folded(app)})
    assert cents(bank) == 1
    return bank


def cents(bank):
    return bank.actor(Account, "a").cents


def parked(bank):
    return bank.ask_system(ListParked()).rows


def test_folded_raises_when_a_timer_fails():
    bank = Folded(app)
    bank.ask("a", SetFault("bug"))
    bank.ask("a", Everything())
    with pytest.raises(ActorFailed, match=r"Account\.interest .* IndexError: with 11 cents"):
        bank.advance(seconds=1)


def test_parked_items_are_listed_and_block_nothing():
    bank = failing("bug")
    bank.advance(seconds=1_000)

    assert [(row.kind, row.message, row.actor) for row in parked(bank)] == [
        ("timer", "Interest", "Account 'a'"),
        ("result", "Audit", "Account 'a'"),
        ("returned post", "Deposit", "Account 'a'"),
    ]
    assert parked(bank)[0].failure.endswith("IndexError: with 11 cents")
    assert bank.ask("a", Deposit(1)) == Cents(2)
    bank.check_replay()


@pytest.mark.filterwarnings("ignore:W202")
def test_a_rejection_drops_the_item():
    bank = failing("reject")

    assert not bank.machine.state.timers.by_id and not bank.machine.failures.counts


@pytest.mark.parametrize("result", [Cents(0), GaveUp("", 0, "")])
@pytest.mark.parametrize("by", ["an operator", "a new build"])
@pytest.mark.parametrize("fault", ["bug", "wrong value"])
def test_a_retry_delivers_each_once(fault, by, result):
    bank = failing(fault, result)
    bank.ask("a", SetFault(""))
    if by == "an operator":
        assert bank.ask_system(RetryParked(None)).count == 3
    else:
        bank.apply(EntryKind.UPGRADE, BuildRecord("fixed", NEWEST).encode())
    bank.advance(seconds=1_000)

    assert cents(bank) == 1_111 and not parked(bank) and not bank.machine.state.timers.by_id
    bank.check_replay()


def test_an_item_that_fails_again_is_parked_again():
    bank = failing("bug")
    timer, *others = parked(bank)
    bank.ask_system(RetryParked(timer.id))
    with pytest.raises(ActorFailed):
        bank.advance()

    assert [row.id for row in parked(bank)] == [row.id for row in (*others, timer)]
    bank.check_replay()


def test_parked_items_count_against_the_timer_limit_until_discarded():
    bank = failing("bug", limits=Limits(timers_max=3, timers_per_entry=3))
    with pytest.raises(Rejected, match="more than 3 timers"):
        bank.ask("b", Everything())
    first = parked(bank)[0].id

    counts = [bank.ask_system(DiscardParked(id)).count for id in (first, first, None)]

    assert counts == [1, 0, 2] and not bank.machine.state.timers.by_id and cents(bank) == 1
    bank.ask("b", Everything())
    bank.check_replay()


def test_a_timer_that_is_not_parked_cannot_be_discarded():
    bank = Folded(app)
    bank.ask("a", Everything())

    for id in [*bank.machine.state.timers.by_id, None]:
        assert bank.ask_system(DiscardParked(id)).count == 0


def test_an_older_cluster_does_not_know_the_requests():
    with pytest.raises(CommandFailed, match="UNKNOWN_MESSAGE"):
        Folded(app, rules=5).ask_system(RetryParked(None))


def test_a_page_has_the_rows_that_were_asked_for():
    bank = failing("bug")
    assert bank.ask_system(ListParked(1, 1)).rows == parked(bank)[1:2]
