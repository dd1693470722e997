"""Splitting an odd amount rounds both halves up, which creates a cent."""

from collections.abc import Mapping

from leftfold import App, Command, Context, Rejected, actor, handler, invariant, message


@message(id=1)
class Deposit(Command[None]):
    cents: int


@message(id=2)
class Split(Command[None]):
    cents: int
    first: str
    second: str


@message(id=3)
class Credit(Command[None]):
    cents: int


@message(id=4)
class Credited:
    cents: int


@actor(id=1, key=str, emits=(Credited,))
class Account:
    cents: int = 0
    deposited: int = 0

    @handler
    def deposit(self, command: Deposit, context: Context) -> None:
        if command.cents <= 0:
            raise Rejected("the amount must be positive")
        self.cents += command.cents
        self.deposited += command.cents

    @handler
    def split(self, command: Split, context: Context) -> None:
        if not 0 < command.cents <= self.cents:
            raise Rejected("insufficient funds")
        half = (command.cents + 1) // 2
        self.cents -= command.cents
        for name in (command.first, command.second):
            context.send(name, Credit(half))

    @handler(internal=True)
    def credit(self, command: Credit, context: Context) -> None:
        self.cents += command.cents
        context.emit(Credited(command.cents))


@invariant
def money_is_conserved(accounts: Mapping[str, Account]) -> bool:
    return sum(account.cents - account.deposited for account in accounts.values()) == 0


app = App(actors=[Account])
