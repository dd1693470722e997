"""Ten slips in rental.py, each with a short history that shows it, and the app's happy path."""

from datetime import timedelta

from . import Bug, Call, Finish


def buy(machine):
    return Call("Machine.buy", machine, model="digger", depot="north")


def reserve(machine):
    return Call("Customer.reserve", "ann", machine=machine, days=3)


OFFER = Call("Model.offer", "digger", day_rate=9_000, deposit=50_000)
SET_UP = [
    Call("Depot.open", "north", bays=5),
    OFFER,
    buy("d1"),
    Call("Customer.register", "ann", licence="L-204"),
    Finish("CheckLicence", True),
]
HOLD = Finish("HoldDeposit", True)
RESERVED = [*SET_UP, reserve("d1"), HOLD]
OUT = [*RESERVED, Call("Rental.pick_up", 1)]
CANCEL = Call("Rental.cancel", 1)
BRING_BACK = Call("Rental.bring_back", 1, depot="north")
RECALL = [Call("Model.recall", "digger"), timedelta(seconds=1)]

HAPPY_PATH = [*OUT, BRING_BACK, Call("Rental.inspect", 1, damage=0)]

BUGS = {
    "one_machine_too_many": Bug(
        "Machine.count(depot=self.key) < self.bays",
        "Machine.count(depot=self.key) <= self.bays",
        [Call("Depot.open", "north", bays=1), OFFER, buy("d1"), buy("d2")],
    ),
    "reserved_machine_is_sold": Bug(
        'require(self.rental is None, "it is rented")',
        'require(self.depot is not None, "it is rented")',
        [*SET_UP, reserve("d1"), Call("Machine.sell", "d1")],
    ),
    "broken_machine_is_reserved": Bug(
        '        require(not wanted.needs_repair, "the machine needs a repair")\n',
        "",
        [*SET_UP, *RECALL, reserve("d1")],
    ),
    "late_deposit_revives_the_rental": Bug(
        '        if self.status != "authorizing":\n'
        "            return  # The bank releases a hold that nobody claims.\n",
        "",
        [*SET_UP, reserve("d1"), CANCEL, HOLD],
    ),
    "rental_lapses_after_the_pickup": Bug(
        ".depot = None\n        self.context.cancel_timer(self.deadline)\n",
        ".depot = None\n",
        [*OUT, timedelta(hours=2)],
    ),
    "deposit_is_released_at_the_new_price": Bug(
        "deposits -= self.deposit",
        "deposits -= Model.at(machine.model).deposit",
        [*RESERVED, Call("Model.reprice", "digger", day_rate=9_000, deposit=60_000), CANCEL],
    ),
    "recall_cancels_a_running_rental": Bug(
        "if self.rental is not None and Rental.at(self.rental).awaits_pickup():",
        "if self.rental is not None:",
        [*OUT, *RECALL],
    ),
    "late_customer_stays_blocked": Bug(
        '        if self.status == "overdue":\n'
        "            Customer.at(self.customer).overdue -= 1\n",
        "",
        [*OUT, timedelta(days=3), BRING_BACK],
    ),
    "damage_exceeds_the_deposit": Bug(
        "min(damage, self.deposit)",
        "damage",
        [*OUT, BRING_BACK, Call("Rental.inspect", 1, damage=80_000)],
    ),
    "one_rental_too_many": Bug(
        "len(self.open_rentals()) < RENTALS_MAX",
        "len(self.open_rentals()) <= RENTALS_MAX",
        [*SET_UP, buy("d2"), buy("d3"), reserve("d1"), reserve("d2"), reserve("d3")],
    ),
}
