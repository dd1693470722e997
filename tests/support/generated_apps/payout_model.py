"""The oracle for the marketplace of payout_releases.py. It imports nothing from leftfold.

Timers, jobs and effects run while the operator works, so the model does not say when a payment is made.
It says what each one must mean, who may get it once, and who must have got it in the end.
"""

from attrs import Factory, define

from .findings import Wrong, expect

EVERYWHERE = "all"


@define
class Order:
    line: str
    """Its number, kind and cents, as the author wrote them."""
    cents: int
    region: str
    """Empty if it is for one seller."""
    planner: int | None
    """The seller whose timer starts it, if any."""
    allowed: set
    owed: set
    """The sellers that may be paid, and those that must be."""


@define
class Books:
    """What a cluster must hold. A backup keeps a copy."""

    regions: dict
    """By seller."""
    banked: set = Factory(set)
    """The sellers whose payments are transferred by an effect."""
    orders: dict = Factory(dict)
    waived_receipts: set = Factory(set)
    """The (order, seller) of the results that an operator has discarded."""
    previous_release: object = None
    meaning_changed_at: int = 0
    """The active release may be unable to read the stored calls of orders with lower numbers."""

    def order(self, number, kind, cents, region, planner=None):
        sellers = {planner}
        if region:
            sellers = {key for key, own in self.regions.items() if region in (own, EVERYWHERE)}
        line = f"{number} {kind} {cents}"
        self.orders[number] = Order(line, cents, region, planner, sellers, set(sellers))

    def settle_in(self, seller, region):
        """A timer that has yet to start its job will find the seller in its new region."""
        self.regions[seller] = region
        self.banked.add(seller)
        for order in self.orders.values():
            if order.planner is None or not order.region:
                continue
            if order.region in (region, EVERYWHERE):
                order.allowed.add(seller)
            else:
                order.owed.discard(seller)

    def leave(self, seller, started):
        """Its timers go with it. `started` has the orders whose jobs have begun."""
        del self.regions[seller]
        self.banked.remove(seller)
        for number, order in self.orders.items():
            order.owed.discard(seller)
            if order.planner == seller and number not in started:
                order.owed.clear()

    def check_lines(self, seller, text):
        """Check the payments or the receipts of a seller, and return the numbers of their orders."""
        numbers = []
        for line in text.split(";")[:-1]:
            number = int(line.split()[0])
            order = self.orders.get(number)
            if order is None or seller not in order.allowed:
                raise Wrong("a payment that nobody has ordered", f"seller {seller}: {line}")
            expect("meaning of a stored call", line, order.line)
            if number in numbers:
                raise Wrong("a second visit", f"seller {seller}: {text}")
            numbers.append(number)
        return numbers

    def check_settled(self, seller, paid, received, bank):
        """Nothing is under way any more. `paid` and `received` are from `check_lines`."""
        for number, order in self.orders.items():
            if seller in order.owed and number not in paid:
                raise Wrong("a forgotten payment", f"seller {seller}: {order.line}")
            if number in paid and order.cents and seller in self.banked:
                if (number, seller) not in bank.keys:
                    raise Wrong("a forgotten transfer", f"seller {seller}: {order.line}")
                if number not in received and (number, seller) not in self.waived_receipts:
                    raise Wrong("a forgotten result", f"seller {seller}: {order.line}")


@define
class Bank:
    """The outside world. It pays once for each idempotency key, and no restore makes it forget."""

    keys: dict = Factory(dict)
    """By (order, seller)."""
    transfers: dict = Factory(dict)
    """The reverse."""

    def transfer(self, key, order, seller):
        if self.transfers.setdefault(key, (order, seller)) != (order, seller):
            raise Wrong("two transfers with one key", f"{self.transfers[key]}, {(order, seller)}")
        if self.keys.setdefault((order, seller), key) != key:
            raise Wrong("a seller is paid twice", f"seller {seller}, order {order}")
