"""A charge that succeeds after its booking was cancelled confirms the booking."""

from leftfold import (
    App,
    Command,
    Context,
    Effect,
    GaveUp,
    Rejected,
    actor,
    effect,
    handler,
    invariant,
    message,
    on_result,
)


@message(id=1)
class Book(Command[None]):
    seat: int


@message(id=2)
class Cancel(Command[None]):
    pass


@message(id=3)
class Charged:
    receipt: str


@effect(id=4)
class Charge(Effect[Charged]):
    cents: int


@actor(id=1, key=str)
class Booking:
    seat: int | None = None
    charge: str = ""
    confirmed: bool = False

    @handler
    def book(self, command: Book, context: Context) -> None:
        if self.charge:
            raise Rejected("it was booked before")
        self.seat, self.charge = command.seat, context.start(Charge(500))

    @handler
    def cancel(self, command: Cancel, context: Context) -> None:
        self.seat, self.confirmed = None, False
        context.cancel_effect(self.charge)

    @on_result
    def charged(self, effect: Charge, result: Charged | GaveUp, context: Context) -> None:
        self.confirmed = isinstance(result, Charged)

    @invariant
    def has_a_seat_if_confirmed(self) -> None:
        assert self.seat is not None or not self.confirmed, "confirmed without a seat"


app = App(actors=[Booking])
