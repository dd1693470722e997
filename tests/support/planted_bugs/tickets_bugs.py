"""Ten slips in tickets.py, each with a short history that shows it."""

from datetime import timedelta

from . import Bug, Call, Finish

ONE_SEAT, TWO_SEATS, THREE_SEATS = (
    Call("Show.announce", "gig", price=255, seats=n) for n in (1, 2, 3)
)
ANN_HOLDS, BOB_HOLDS = (Call("Show.hold", "gig", fan=fan) for fan in ("ann", "bob"))
PAID = [THREE_SEATS, Call("Fan.top_up", "ann", cents=500), ANN_HOLDS, Call("Ticket.pay", 1)]
OFFER = Call("Ticket.offer", 1, cents=300)
GIVE = Call("Ticket.give", 1, to="bob")
CALL_OFF = Call("Show.call_off", "gig")
ANN_WAITS = Call("Show.wait", "gig", fan="ann")
ENLARGE = Call("Show.resize", "gig", seats=3)

BUGS = {
    "hold_survives_calling_off": Bug(
        "            ticket.void()\n\n    @timer",
        "                ticket.void()\n\n    @timer",
        [ONE_SEAT, ANN_HOLDS, CALL_OFF],
    ),
    "new_seats_skip_the_waiting_list": Bug(
        "        self.seats = seats\n        self.serve_waiting()\n",
        "        self.seats = seats\n",
        [ONE_SEAT, BOB_HOLDS, ANN_WAITS, ENLARGE],
    ),
    "shrinking_ignores_holds": Bug(
        "max(1, Ticket.count(show=self.key))",
        "max(1, Ticket.count(show=self.key, paid__gt=0))",
        [TWO_SEATS, ANN_HOLDS, BOB_HOLDS, Call("Show.resize", "gig", seats=1)],
    ),
    "paid_ticket_expires": Bug(
        "        self.context.cancel_timer(self.expiry)\n",
        "",
        [*PAID, timedelta(minutes=15)],
    ),
    "refund_loses_a_cent": Bug(
        "change(show.price - fee)",
        "change(show.price * (100 - FEE_PERCENT) // 100)",
        [*PAID, Call("Ticket.hand_back", 1)],
    ),
    "waiting_list_ignores_the_limit": Bug(
        "            if self.admits(fan):\n                self.issue(fan)\n",
        "            self.issue(fan)\n",
        [TWO_SEATS, ANN_HOLDS, ANN_HOLDS, ANN_WAITS, ENLARGE],
    ),
    "gift_stays_on_offer": Bug(
        "self.fan, self.seller = to, None",
        "self.fan = to",
        [*PAID, OFFER, GIVE],
    ),
    "refused_payout_is_lost": Bug(
        "            self.takings += payment.cents\n",
        "",
        [*PAID, timedelta(days=30), Finish("PayOut", False)],
    ),
    "gift_ignores_the_limit": Bug(
        '        require(show.admits(to), "they have enough tickets")\n',
        "",
        [*PAID, BOB_HOLDS, BOB_HOLDS, GIVE],
    ),
    "calling_off_refunds_the_resale_price": Bug(
        "Fan.at(ticket.fan).change(self.price)",
        "Fan.at(ticket.fan).change(ticket.paid)",
        [
            *PAID,
            OFFER,
            Call("Fan.top_up", "bob", cents=500),
            Call("Ticket.buy", 1, buyer="bob"),
            CALL_OFF,
        ],
    ),
}
