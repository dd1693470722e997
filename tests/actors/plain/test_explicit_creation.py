"""With a `@command(creates=True)`, no other command, call or lookup creates an actor."""

from contextlib import suppress

import pytest

from leftfold import Actor, App, DefinitionError, Folded, Rejected, command, index, query
from leftfold.actors.protocol.rules import code_of_a_log


class Account(Actor[str]):
    cents: int = index(0, ordered=True)

    @command(creates=True)
    def open(self, cents: int = 0) -> str:
        if cents < 0:
            raise Rejected("no debts")
        self.cents = cents
        return self.key

    @command
    def deposit(self, cents: int) -> int:
        self.cents += cents
        return self.cents

    @command
    def reset(self) -> None:
        self.open()

    @command
    def close(self) -> None:
        self.context.delete()


class Deposit(Account):
    def open(self, cents: int = 0) -> str:
        return super().open(cents + 1)


class Clerk(Actor[str]):
    @command
    def use(self, how: str) -> None:
        match how:
            case "call":
                Account.at(self.key).deposit(1)
            case "ask":
                self.context.ask(self.key, Account.deposit(1))
            case "send":
                self.context.send(self.key, Account.deposit(1))
            case "read":
                assert Account.at(self.key).cents >= 0
            case "write":
                Account.at(self.key).cents = 1

    @command
    def open(self, how: str) -> None:
        match how:
            case "call":
                assert Account.at(self.key).open(cents=5) == self.key
            case "ask":
                self.context.ask(self.key, Account.open(5))
            case "send":
                self.context.send(self.key, Account.open(5))

    @command
    def open_if_missing(self) -> int:
        account = Account.at(self.key)
        with suppress(Rejected):
            account.open(-1)
        try:
            account.deposit(1)
        except Rejected:
            assert not Account.exists(account.key)
            account.open()
        account.cents += 10
        return account.deposit(100)


@query
def balances() -> dict[str, int]:
    return {account.key: account.cents for account in Account.find(order_by="cents")}


@pytest.fixture(params=[True, False], ids=["strict", "in C"])
def fold(request):
    with code_of_a_log():  # New code may not address a class whose subclass is listed too.
        app = App(actors=[Account, Deposit, Clerk])
    fold = Folded(app, strict=request.param)
    yield fold
    fold.check_replay()


def test_an_actor_exists_from_its_creation_to_its_deletion(fold):
    ann = fold.at(Account, "ann")
    for _ in range(2):
        with pytest.raises(Rejected, match="no debts"):
            ann.open(-1)
        with pytest.raises(Rejected, match="there is no Account 'ann'"):
            ann.deposit(1)
        assert fold.query(balances()) == {}
        assert ann.open(5) == "ann"
        with pytest.raises(Rejected, match="Account 'ann' already exists"):
            ann.open(7)
        assert ann.deposit(1) == 6
        ann.close()


@pytest.mark.parametrize("how", ["call", "ask", "send", "read", "write"])
def test_another_actor_cannot_use_a_missing_one(fold, how):
    with pytest.raises(Rejected, match="there is no Account 'ann'"):
        fold.at(Clerk, "ann").use(how)
    assert fold.query(balances()) == {}
    fold.at(Account, "ann").open()
    fold.at(Clerk, "ann").use(how)
    assert fold.query(balances()) == {"ann": 0 if how == "read" else 1}


@pytest.mark.parametrize("how", ["call", "ask", "send"])
def test_another_actor_creates_it_once(fold, how):
    fold.at(Clerk, "ann").open(how)
    with pytest.raises(Rejected, match="already exists"):
        fold.at(Clerk, "ann").open(how)
    assert fold.query(balances()) == {"ann": 5}


def test_a_reference_to_a_missing_actor_works_once_it_is_created(fold):
    assert [fold.at(Clerk, "ann").open_if_missing() for _ in range(2)] == [110, 221]


def test_a_creating_method_called_through_self_or_super_is_a_regular_call(fold):
    deposit = fold.at(Deposit, "ann")
    with pytest.raises(Rejected, match="there is no Deposit 'ann'"):
        deposit.reset()
    deposit.open(5)
    assert deposit.deposit(0) == 6
    deposit.reset()
    assert deposit.deposit(0) == 1


def test_a_function_cannot_be_declared_with_creates():
    with pytest.raises(DefinitionError, match="`creates` is for a method of an actor"):

        @command(creates=True)
        def start() -> None: ...
