"""Ten slips in warehouse.py, each with a short history that shows it."""

from datetime import timedelta

from leftfold import GaveUp

from . import Bug, Call, Finish

ADD = Call("Order.add", 1, product="mug", quantity=2)
CART = [
    Call("Product.introduce", "mug", cents=450, quantity=5),
    Call("Order.open", 1, customer="ann"),
    ADD,
]
PAID = [*CART, Call("Order.check_out", 1)]
COLLECT = Finish("BookCourier", "T-1")
CANCEL = Call("Order.cancel", 1)
RETURN_ONE, RETURN_TWO = (Call("Order.send_back", 1, product="mug", quantity=n) for n in (1, 2))

BUGS = {
    "cart_is_counted_before_it_has_a_customer": Bug(
        "        self.customer = customer\n"
        '        if Order.count(customer=customer, status="cart") > CARTS_MAX:\n'
        '            raise Rejected("too many carts")\n',
        '        if Order.count(customer=customer, status="cart") > CARTS_MAX:\n'
        '            raise Rejected("too many carts")\n'
        "        self.customer = customer\n",
        [Call("Order.open", key, customer="ann") for key in (1, 2, 3)],
    ),
    "second_add_replaces_the_line": Bug(
        "self.lines.setdefault(product, Line(cents, 0)).quantity += quantity",
        "self.lines[product] = Line(cents, quantity)",
        [*CART, ADD],
    ),
    "reserved_stock_is_written_off": Bug(
        "        if quantity > self.available():",
        "        if quantity > self.on_hand:",
        [*CART, Call("Product.write_off", "mug", quantity=4)],
    ),
    "reserved_stock_goes_to_the_supplier": Bug(
        "self.on_hand = self.reserved",
        "self.on_hand = 0",
        [*CART, Call("Product.discontinue", "mug")],
    ),
    "paid_order_expires": Bug(
        "        self.context.cancel_timer(self.expiry)\n        self.paid =",
        "        self.paid =",
        [*PAID, timedelta(minutes=30)],
    ),
    "cancelled_order_is_shipped": Bug(
        '        if self.status == "cancelled":\n            return\n',
        "",
        [*PAID, CANCEL, COLLECT],
    ),
    "stuck_order_is_not_refunded": Bug(
        "        else:\n            self.refund(self.paid)",
        '        elif self.status == "booking":\n            self.refund(self.paid)',
        [*PAID, Finish("BookCourier", GaveUp()), CANCEL],
    ),
    "refund_is_rounded_on_its_own": Bug(
        "self.refund(self.paid - self.refunded - with_tax(self.value_kept()))",
        "self.refund(with_tax(line.cents * quantity))",
        [*PAID, COLLECT, RETURN_ONE],
    ),
    "returned_twice": Bug(
        "0 < quantity <= line.quantity - line.returned",
        "0 < quantity <= line.quantity",
        [*PAID, COLLECT, RETURN_TWO, RETURN_ONE],
    ),
    "second_return_repeats_the_refund": Bug(
        "self.paid - self.refunded - with_tax",
        "self.paid - with_tax",
        [*PAID, COLLECT, RETURN_ONE, RETURN_ONE],
    ),
}
