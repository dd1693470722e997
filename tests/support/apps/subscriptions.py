"""A subscription: a trial, then a charge in each period. Its key is the customer's address."""

from datetime import timedelta

from leftfold import Actor, App, Effect, GaveUp, Rejected, command, effect, on_result, query, timer

TRIAL, PERIOD = timedelta(days=10), timedelta(days=30)


@effect
class Mail(Effect[None]):
    address: str
    subject: str


@effect
class Charge(Effect[None]):
    address: str
    cents: int


class Subscription(Actor[str]):
    is_active: bool = False
    cents: int = 0
    periods_left: int = 0
    total: int = 0

    @command
    def subscribe(self, cents: int, periods: int) -> None:
        if self.cents:
            raise Rejected("already subscribed")
        self.is_active, self.cents, self.periods_left = True, cents, periods
        self.context.start(Mail(self.key, "welcome"))
        self.context.set_timer(Subscription.bill(), after=TRIAL)

    @command
    def cancel(self) -> None:
        self.end("cancelled")

    @timer
    def bill(self) -> None:
        if not self.periods_left:
            self.end("ended")
        if self.is_active:
            self.context.start(Charge(self.key, self.cents))

    @on_result
    def charged(self, charge: Charge, result: GaveUp | None) -> None:
        if result is not None:
            return self.end("payment failed")
        self.periods_left, self.total = self.periods_left - 1, self.total + charge.cents
        self.context.set_timer(Subscription.bill(), after=PERIOD)

    @query
    def billing(self) -> tuple[bool, int]:
        return self.is_active, self.total

    def end(self, subject: str) -> None:
        if self.is_active:
            self.is_active = False
            self.context.start(Mail(self.key, subject))


app = App(actors=[Subscription])
