"""A command takes full effect on every actor that it touches, or has no effect, and a failure takes
no actor out of service."""

import pytest
from shaky_bank import Account, Audit, Balance, Cents, Deposit, Everything, Transfer, app

from leftfold import ActorFailed, Folded, Rejected
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.testing import CommandFailed

FAULTS = {"reject": Rejected, "bug": ActorFailed, "wrong value": ActorFailed}


@pytest.fixture(params=["strict", "as on a replica"])
def bank(request):
    bank = Folded(app, strict=request.param == "strict")
    bank.ask("a", Deposit(100))
    bank.ask("b", Deposit(100))
    bank.events.clear()
    yield bank
    bank.check_replay()


def balances(bank, keys="ab"):
    return [bank.query(key, Balance()).cents for key in keys]


def test_everything_takes_effect_when_the_handler_returns(bank):
    bank.ask("a", Everything())

    assert balances(bank, ["a", "new"]) == [101, 1]
    assert (len(bank.events), bank.effects, len(bank.posts)) == (2, [Audit()], 1)
    bank.advance(seconds=1)
    assert balances(bank, "a") == [111]


@pytest.mark.parametrize("fault", FAULTS)
def test_nothing_takes_effect_when_the_handler_fails(bank, fault):
    with pytest.raises(FAULTS[fault]):
        bank.ask("a", Everything(fault))
    bank.advance(seconds=1)

    state = bank.machine.state
    assert bank.actor(Account, "a") == Account(100, [100]) and state.actors_count == 2
    assert not (bank.events or bank.effects or bank.posts or state.streams.holds)
    assert bank.ask("a", Deposit(1)) == Cents(101)


@pytest.mark.parametrize("by_send", [False, True])
@pytest.mark.parametrize("route", [["b"], ["b", "c", "a", "d"]])
@pytest.mark.parametrize("where", ["fault", "fault_at_target"])
@pytest.mark.parametrize("fault", FAULTS)
def test_a_failure_at_any_depth_rolls_back_all_actors(bank, fault, where, route, by_send):
    with pytest.raises(FAULTS[fault]):
        bank.ask("a", Transfer(route, 30, by_send=by_send, **{where: fault}))

    assert bank.actor(Account, "a") == bank.actor(Account, "b") == Account(100, [100])
    assert bank.machine.state.actors_count == 2 and not bank.events
    bank.ask("a", Transfer(["b"], 30, by_send=by_send))
    assert balances(bank) == [70, 130]


def test_a_bug_reaches_the_client_with_its_message_and_a_test_with_its_traceback():
    bank = Folded(app)
    with pytest.raises(ActorFailed, match="IndexError: with 5 cents") as failed:
        bank.ask("a", Deposit(5, "bug"))

    assert failed.value.applied is False and isinstance(failed.value, CommandFailed)
    assert isinstance(failed.value.__cause__, IndexError)
    assert bank.machine.failures.counts == {"Account.deposit": 1}


@pytest.mark.parametrize("fault", ["reject", "bug"])
def test_a_caller_that_catches_a_failure_keeps_only_its_own_changes(bank, fault):
    reply = bank.ask("a", Transfer(["b"], 30, fault_at_target=fault, fee_if_caught=1))

    assert reply == Cents(99) and bank.actor(Account, "a").lines == [100, -30, 29]
    assert bank.actor(Account, "b") == Account(100, [100])
    assert [event.key for event in bank.events] == ["a", "a"]


def test_a_caught_failure_removes_the_actor_that_the_call_created(bank):
    bank.ask("a", Transfer(["c"], 30, fault_at_target="reject", fee_if_caught=1))

    assert bank.machine.state.actors_count == 2


def test_a_call_runs_at_once_and_may_call_back(bank):
    assert bank.ask("a", Transfer(["b", "a"], 30)) == Cents(100)
    assert bank.ask("a", Transfer(["a"], 30, by_send=True)) == Cents(70)

    assert [event.key for event in bank.events[:4]] == ["a", "b", "b", "a"]
    assert balances(bank) == [100, 100]


def test_calls_nest_up_to_a_limit(bank):
    bank.ask("a", Transfer(["b"] * 60, 1))
    with pytest.raises(ActorFailed, match="calls are nested deeper than 64"):
        bank.ask("a", Transfer(["b"] * 70, 1))

    assert balances(bank) == [99, 101]


def test_a_query_reads_another_actor_and_creates_none(bank):
    assert bank.query("a", Balance(plus="b")) == Cents(200)
    with pytest.raises(Rejected, match="there is no Account 'c'"):
        bank.query("a", Balance(plus="c"))


def test_a_query_that_writes_fails_and_is_rolled_back():
    replica, strict = Folded(app, strict=False), Folded(app)
    for bank in (replica, strict):
        bank.ask("a", Deposit(5))
        with pytest.raises(ActorFailed, match=r"Account\.balance.*a query has changed"):
            bank.query("a", Balance(scribble=True))

    assert replica.actor(Account, "a") == strict.actor(Account, "a") == Account(5, [5])


def test_the_message_of_an_exception_is_not_replicated(bank):
    """Python rewords its messages, and a log must replay under the next version."""
    slot = bank.slot("a", Deposit(5, "bug"))
    with pytest.raises(ActorFailed):
        bank.ask("a", Deposit(5, "bug"))
    first, repeated = bank.log[-1].egress, bank.apply(EntryKind.COMMANDS, slot)

    for replicated in (first, repeated, b"".join(bank.machine.snapshot())):
        assert b"IndexError" in replicated and b"105 cents" not in replicated
    assert b"IndexError: with 105 cents" in bank.machine.failures.explain(repeated)
