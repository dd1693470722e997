"""A bank as a user writes it: an actor for each account, and a transfer with a send and an event.

The benchmarks copy this file out of the package, so that a replica treats it as any user's app.
"""

from leftfold import App, Command, Context, Rejected, actor, handler, message, query


@message(id=1)
class Balance:
    cents: int


@message(id=2)
class Deposit(Command[Balance]):
    cents: int


@message(id=3)
class Transfer(Command[Balance]):
    target: str
    cents: int


@message(id=4)
class Credit(Command[None]):
    cents: int


@message(id=5)
class Transferred:
    target: str
    cents: int


@message(id=6)
class GetBalance(Command[Balance]):
    pass


@actor(id=1, key=str, emits=(Transferred,))
class Account:
    cents: int = 0

    @handler
    def deposit(self, command: Deposit, context: Context) -> Balance:
        self.cents += command.cents
        return Balance(self.cents)

    @handler
    def transfer(self, command: Transfer, context: Context) -> Balance:
        if command.cents > self.cents:
            raise Rejected("insufficient funds")
        self.cents -= command.cents
        context.send(command.target, Credit(command.cents))
        context.emit(Transferred(command.target, command.cents))
        return Balance(self.cents)

    @handler(internal=True)
    def credit(self, command: Credit, context: Context) -> None:
        self.cents += command.cents

    @query
    def balance(self, query: GetBalance) -> Balance:
        return Balance(self.cents)


app = App(actors=[Account])
