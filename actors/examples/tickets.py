"""Ticket sales with seat holds that expire: `leftfold run leftfold.actors.tickets:app`.

A buyer holds a free seat, and then buys it or releases it. A timer frees the seat when the hold
expires, even if no command arrives. Expiry uses log time, so every replica frees the same seat at
the same command.

A seat has at most one holder, and a sale is final. Payment is left to the application.
"""

import attrs

from leftfold import (
    App,
    Command,
    Context,
    Rejected,
    actor,
    handler,
    message,
    on_timer,
    query,
    state,
)

SEATS_MAX = 10_000
BUYER_BYTES_MAX = 64
HOLD_NS_MIN = 1_000_000
HOLD_NS_MAX = 7 * 24 * 3_600 * 1_000_000_000


@message(id=310)
class Opened:
    """The show is on sale."""

    seats: int


@message(id=311)
class Held:
    """The buyer holds the seat until just before this log time."""

    until_ns: int


@message(id=312)
class Bought:
    """The seat is sold to the buyer."""


@message(id=313)
class Released:
    """The seat is free again."""


@message(id=314)
class Free:
    """The free seats, in ascending order."""

    seats: list[int]


@message(id=300)
class Open(Command[Opened]):
    """Put a show on sale, once only. `hold_ns` is how long a hold lasts."""

    seats: int
    hold_ns: int


@message(id=301)
class Hold(Command[Held]):
    """Hold a free seat."""

    seat: int
    buyer: str


@message(id=302)
class Buy(Command[Bought]):
    """Buy a seat that the buyer holds."""

    seat: int
    buyer: str


@message(id=303)
class Release(Command[Released]):
    """Give up a hold."""

    seat: int
    buyer: str


@message(id=304)
class FreeSeats(Command[Free]):
    """Which seats are free."""


@message(id=305)
class HoldExpired:
    """The message of a hold's timer."""

    seat: int
    hold: int


@message(id=320)
class SeatHeld:
    """A seat is held until a log time."""

    seat: int
    buyer: str
    until_ns: int


@message(id=321)
class SeatBought:
    """A seat is sold."""

    seat: int
    buyer: str


@message(id=322)
class SeatFreed:
    """A hold has ended without a sale. `expired` is true if it timed out."""

    seat: int
    buyer: str
    expired: bool


@state
class Taken:
    """A seat that is not free."""

    buyer: str
    # The number of this hold. Each timer names its hold, so a stale timer cannot end this one.
    hold: int
    timer: int
    until_ns: int
    bought: bool = False


@actor(id=4, key=str, emits=(SeatHeld, SeatBought, SeatFreed))
class Show:
    """One show and its seats, which are numbered from 1."""

    seats: int = 0
    hold_ns: int = 0
    holds: int = 0
    taken: dict[int, Taken] = attrs.field(factory=dict[int, Taken])

    @handler
    def open(self, command: Open, context: Context) -> Opened:
        """Put the show on sale."""
        if self.seats:
            raise Rejected("the show is already on sale")
        if not 0 < command.seats <= SEATS_MAX:
            raise Rejected(f"a show has 1 to {SEATS_MAX} seats")
        if not HOLD_NS_MIN <= command.hold_ns <= HOLD_NS_MAX:
            raise Rejected(f"a hold lasts {HOLD_NS_MIN} to {HOLD_NS_MAX} ns")
        self.seats = command.seats
        self.hold_ns = command.hold_ns
        return Opened(self.seats)

    @handler
    def hold(self, command: Hold, context: Context) -> Held:
        """Hold a free seat, and set the timer that frees it."""
        seat, buyer = command.seat, command.buyer
        if not 0 < seat <= self.seats:
            raise Rejected("no such seat")
        if not 0 < len(buyer.encode()) <= BUYER_BYTES_MAX:
            raise Rejected(f"the name of a buyer has 1 to {BUYER_BYTES_MAX} bytes")
        found = self.taken.get(seat)
        if found is not None and (found.bought or context.time_ns < found.until_ns):
            raise Rejected("the seat is sold" if found.bought else "the seat is held")
        if found is not None:
            self.free(seat, found, context, expired=True)
        self.holds += 1
        until_ns = context.time_ns + self.hold_ns
        timer = context.set_timer(HoldExpired(seat, self.holds), at_ns=until_ns)
        self.taken[seat] = Taken(buyer, self.holds, timer, until_ns)
        context.emit(SeatHeld(seat, buyer, until_ns))
        return Held(until_ns)

    @handler
    def buy(self, command: Buy, context: Context) -> Bought:
        """Sell a seat to the buyer who holds it."""
        found = self.held_by(command.seat, command.buyer, context)
        context.cancel_timer(found.timer)
        found.bought = True
        context.emit(SeatBought(command.seat, found.buyer))
        return Bought()

    @handler
    def release(self, command: Release, context: Context) -> Released:
        """Give up a hold."""
        found = self.held_by(command.seat, command.buyer, context)
        self.free(command.seat, found, context, expired=False)
        return Released()

    @on_timer
    def expire(self, timer: HoldExpired, context: Context) -> None:
        """End an expired hold, unless the seat has been sold or released."""
        found = self.taken.get(timer.seat)
        if found is not None and not found.bought and found.hold == timer.hold:
            self.free(timer.seat, found, context, expired=True)

    @query
    def free_seats(self, query: FreeSeats, context: Context) -> Free:
        """Every seat that can be held now."""
        now_ns = context.time_ns
        taken = {
            seat for seat, found in self.taken.items() if found.bought or now_ns < found.until_ns
        }
        return Free([seat for seat in range(1, self.seats + 1) if seat not in taken])

    def held_by(self, seat: int, buyer: str, context: Context) -> Taken:
        """The hold that this buyer has on this seat.

        Expiry goes by log time, not by the timer, which fires slightly later.
        """
        found = self.taken.get(seat)
        if found is None or found.bought or found.buyer != buyer:
            raise Rejected("the buyer does not hold the seat")
        if context.time_ns >= found.until_ns:
            raise Rejected("the hold has expired")
        return found

    def free(self, seat: int, found: Taken, context: Context, *, expired: bool) -> None:
        """End a hold, and emit an event."""
        context.cancel_timer(found.timer)
        del self.taken[seat]
        context.emit(SeatFreed(seat, found.buyer, expired))


app = App(actors=[Show], name="tickets")
