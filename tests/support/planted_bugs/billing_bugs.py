"""Ten slips in billing.py, each with a short history that shows it."""

from datetime import timedelta

from . import Bug, Call, Finish

PUBLISH = Call("Plan.publish", "solo", cents=999, seats=1)
SUBSCRIBE = Call("Customer.subscribe", "ann", plan="solo")
CANCEL = Call("Customer.cancel", "ann")
COUPON = Call("Coupon.issue", "spring", percent=15)
INVITE = [Call("Customer.invite", "ann", member=name) for name in ("bob", "cy")]
DECLINE = Finish("Charge", False)
WRITE_OFF = [DECLINE, timedelta(days=3), DECLINE]
TRANSFER = Call("Invoice.pay_by_transfer", 1)
REFUND = Call("Invoice.refund", 1, cents=600)

BUGS = {
    "credit_exceeds_the_invoice": Bug(
        "credit = min(self.credit, net)",
        "credit = self.credit",
        [PUBLISH, Call("Customer.grant_credit", "ann", cents=1000), SUBSCRIBE],
    ),
    "coupon_used_once_too_often": Bug(
        "len(self.used_by) < COUPON_USES_MAX",
        "len(self.used_by) <= COUPON_USES_MAX",
        [COUPON, *(Call("Customer.use_coupon", c, code="spring") for c in ("ann", "bob", "cy"))],
    ),
    "discount_loses_a_cent": Bug(
        "net = price - discount",
        "net = price * (100 - self.percent_off) // 100",
        [PUBLISH, COUPON, Call("Customer.use_coupon", "ann", code="spring"), SUBSCRIBE],
    ),
    "renewal_outlives_the_subscription": Bug(
        "        self.context.cancel_timer(self.renewal)\n",
        "",
        [PUBLISH, SUBSCRIBE, CANCEL, timedelta(days=30)],
    ),
    "one_member_too_many": Bug(
        "len(self.members) < Plan.at(self.plan).seats",
        "len(self.members) <= Plan.at(self.plan).seats",
        [PUBLISH, SUBSCRIBE, *INVITE],
    ),
    "refunds_are_not_added_up": Bug(
        "0 < cents <= self.due - self.refunded",
        "0 < cents <= self.due",
        [PUBLISH, SUBSCRIBE, Finish("Charge", True), REFUND, REFUND],
    ),
    "card_is_charged_after_a_transfer": Bug(
        '        if self.status == "declined":\n'
        "            self.context.cancel_timer(self.retry)\n",
        "",
        [PUBLISH, SUBSCRIBE, DECLINE, TRANSFER, timedelta(days=3)],
    ),
    "downgrade_checks_the_old_plan": Bug(
        "<= Plan.at(plan).seats",
        "<= Plan.at(self.plan).seats",
        [
            PUBLISH,
            Call("Plan.publish", "team", cents=1999, seats=2),
            Call("Customer.subscribe", "ann", plan="team"),
            *INVITE,
            Call("Customer.switch", "ann", plan="solo"),
        ],
    ),
    "default_after_cancelling": Bug(
        "        if self.plan is not None:\n            self.leave()\n",
        "        self.leave()\n",
        [PUBLISH, SUBSCRIBE, CANCEL, *WRITE_OFF],
    ),
    "paid_debt_remains": Bug(
        '        if self.status == "written off":\n'
        "            Customer.at(self.customer).debt -= self.due\n",
        "",
        [PUBLISH, SUBSCRIBE, *WRITE_OFF, TRANSFER],
    ),
}
