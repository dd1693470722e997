"""An app whose timer, result and returned post are rejected until the wallet exists."""

from datetime import timedelta
from typing import Any

from leftfold import (
    Actor,
    App,
    Effect,
    GaveUp,
    Returned,
    command,
    effect,
    on_result,
    query,
    returned,
    timer,
)


@effect
class Charge(Effect[str]):
    cents: int


class Wallet(Actor[str]):
    points: int = 0

    @command(creates=True)
    def open(self) -> None: ...

    @command
    def reward(self) -> None:
        self.points += 1


class Order(Actor[str]):
    state: str = ""

    @command
    def pay(self) -> None:
        self.state = "charging"
        self.context.start(Charge(500))

    @on_result
    def charged(self, charge: Charge, result: str | GaveUp) -> None:
        self.state = "unpaid" if isinstance(result, GaveUp) else "paid"
        Wallet.at("w").reward()

    @command
    def refund(self) -> None:
        self.context.post("bank", "w", Wallet.reward())

    @returned(Wallet.reward)
    def not_refunded(self, command: Any, returned: Returned) -> None:
        self.state = "not refunded"
        Wallet.at("w").reward()

    @command
    def remind_later(self) -> None:
        self.context.set_timer(Order.remind(), after=timedelta())

    @timer
    def remind(self) -> None:
        Wallet.at("w").reward()

    @command
    def cancel(self) -> None:
        self.context.delete()

    @query
    def status(self) -> str:
        return self.state


app = App(actors=[Order, Wallet], scratch=[])
