"""An effect and its results as message classes. payments.py runs it."""

from leftfold import (
    App,
    Command,
    Context,
    Effect,
    GaveUp,
    Retry,
    actor,
    effect,
    handler,
    message,
    on_result,
)


@message(id=1)
class Buy(Command[None]):
    card: str
    cents: int


@message(id=2)
class Charged:
    receipt: str


@message(id=3)
class Declined:
    reason: str


@effect(id=4, retry=Retry(first_s=1, most_s=300, give_up_after_s=86_400))
class Charge(Effect[Charged | Declined]):
    card: str
    cents: int


@actor(id=1, key=str)
class Order:
    state: str = "new"

    @handler
    def buy(self, command: Buy, context: Context) -> None:
        context.start(Charge(command.card, command.cents))
        self.state = "charging"

    @on_result
    def charged(
        self, charge: Charge, result: Charged | Declined | GaveUp, context: Context
    ) -> None:
        self.state = "paid" if isinstance(result, Charged) else "unpaid"


app = App(actors=[Order], name="store")
