"""Plain actors: a transfer to oneself overwrites the credit with the debit."""

from leftfold import (
    Actor,
    App,
    Effect,
    GaveUp,
    Rejected,
    command,
    effect,
    invariant,
    on_result,
    query,
)


@effect
class Rate(Effect[int]):
    name: str


class Bank(Actor[str]):
    issued: int = 0


class Account(Actor[str]):
    cents: int = 0
    rating: int = 0

    @command
    def deposit(self, cents: int) -> int:
        if cents <= 0:
            raise Rejected("the amount must be positive")
        Bank.at("main").issued += cents
        self.cents += cents
        self.context.start(Rate(self.key))
        return self.cents

    @on_result
    def rated(self, effect: Rate, result: int | GaveUp) -> None:
        self.rating = result if isinstance(result, int) else 0

    @invariant
    def is_not_overdrawn(self) -> bool:
        return self.cents >= 0 and self.key is not None


@command
def transfer(source: str, target: str, cents: int) -> None:
    left = Account.at(source).cents - cents
    if cents <= 0 or left < 0:
        raise Rejected("insufficient funds")
    Account.at(target).cents += cents
    Account.at(source).cents = left


@query
def total() -> int:
    return sum(account.cents for account in Account.all())


@invariant
def money_is_conserved() -> bool:
    return sum(account.cents for account in Account.all()) == Bank.at("main").issued


app = App(actors=[Bank, Account])
