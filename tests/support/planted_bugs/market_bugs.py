"""Ten slips in market.py, each with a short history that shows it, and the app's happy path."""

from datetime import timedelta

from leftfold import GaveUp

from . import Bug, Call, Finish, RunJobs


def home(market):
    return market.Address("1 Main St", "Bonn", "DE")


CHECKOUT = Call("Customer.checkout", "ann", caller="ann", cart={"lamp": 2})
HELD = [
    Call("Seller.register", "sue", caller="sue", iban="DE1"),
    Call("Product.offer", "lamp", caller="sue", title="Lamp", cents=1000, units=3),
    Call("Customer.register", "ann", caller="ann", email="ann@example.com", address=home),
    CHECKOUT,
]
PAY = Call("Order.pay", 1, caller="ann", card="visa")
CANCEL = Call("Order.cancel", 1, caller="ann")
SHIP = [PAY, Finish("Charge", True), Finish("Ship", "T1")]
RETURN_ONE = Call("Order.send_back", 1, caller="ann", sku="lamp", units=1)
RETURN_TWO = Call("Order.send_back", 1, caller="ann", sku="lamp", units=2)
REPRICE = Call("Product.reprice", "lamp", caller="sue", cents=995)
PAY_OUT = [Call("Platform.pay_now", "main", caller="admin"), RunJobs(10)]

HAPPY_PATH = [
    Call("Platform.start", "main", caller="admin"),
    *HELD,
    *SHIP,
    RETURN_ONE,
    Finish("Refund", True),
    *PAY_OUT,
    Finish("Transfer", True),
]

BUGS = {
    "reserved_stock_is_sold_again": Bug(
        "if units > self.on_hand - self.reserved:",
        "if units > self.on_hand:",
        [*HELD, CHECKOUT],
    ),
    "aborted_charge_keeps_the_stock": Bug(
        "            self.release()\n            self.status = Status.ABORTING\n",
        "            self.status = Status.ABORTING\n",
        [*HELD, PAY, timedelta(minutes=15)],
    ),
    "late_charge_is_shipped": Bug(
        "if self.status is Status.ABORTING:",
        "if self.status is Status.ABORTING and result is not True:",
        [*HELD, PAY, CANCEL, Finish("Charge", True)],
    ),
    "stuck_order_releases_the_stock": Bug(
        "            self.status = Status.STUCK\n",
        "            self.release()\n            self.status = Status.STUCK\n",
        [*HELD, PAY, Finish("Charge", True), Finish("Ship", GaveUp())],
    ),
    "fee_is_rounded_on_the_total": Bug(
        "platform.fees += units * line.fee",
        "platform.fees += units * line.cents * FEE_PERCENT // 100",
        [*HELD[:-1], REPRICE, CHECKOUT, *SHIP],
    ),
    "returned_twice": Bug(
        "units > line.units - line.returned",
        "units > line.units",
        [*HELD, *SHIP, RETURN_TWO, RETURN_ONE],
    ),
    "refund_at_the_new_price": Bug(
        "self.refunding += units * line.cents",
        "self.refunding += units * Product.at(sku).cents",
        [*HELD, *SHIP, REPRICE, RETURN_ONE],
    ),
    "first_refund_settles_both": Bug(
        "self.refunding -= refund.cents",
        "self.refunding = 0",
        [*HELD, *SHIP, RETURN_ONE, RETURN_ONE, Finish("Refund", True)],
    ),
    "debt_of_a_seller_is_forgiven": Bug(
        "            self.balance = 0\n",
        "        self.balance = 0\n",
        [*HELD, *SHIP, *PAY_OUT, RETURN_ONE, *PAY_OUT],
    ),
    "bounced_transfer_replaces_the_balance": Bug(
        "self.balance += transfer.cents",
        "self.balance = transfer.cents",
        [*HELD, *SHIP, *PAY_OUT, RETURN_ONE, Finish("Transfer", False)],
    ),
}
