"""The bank of bank_app.py, written with plain methods."""

from leftfold import Actor, App, Rejected, command, event, query


@event
class Transferred:
    target: str
    cents: int


class Account(Actor[str]):
    cents: int = 0

    @command
    def deposit(self, cents: int) -> int:
        self.cents += cents
        return self.cents

    @command
    def transfer(self, target: str, cents: int) -> int:
        if cents > self.cents:
            raise Rejected("insufficient funds")
        self.cents -= cents
        Account.at(target).deposit(cents)
        self.context.emit(Transferred(target, cents))
        return self.cents

    @query
    def balance(self) -> int:
        return self.cents


app = App(actors=[Account])

# The names under which bank_client.py builds the messages.
Deposit, Transfer, GetBalance = Account.deposit, Account.transfer, Account.balance
