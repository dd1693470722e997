"""The app of the FIX benchmark: it answers each order with a report."""

from decimal import Decimal

from leftfold import App, fix


@fix.message("D", ignores=None)
class Order:
    client_id: str = fix.tag(11)
    symbol: str = fix.tag(55)
    side: str = fix.tag(54)
    quantity: Decimal = fix.tag(38)
    price: Decimal = fix.tag(44)


@fix.message("8")
class Report:
    price: Decimal = fix.tag(6)
    client_id: str = fix.tag(11)
    filled: Decimal = fix.tag(14)
    execution_id: str = fix.tag(17)
    order_id: str = fix.tag(37)
    status: str = fix.tag(39, default="2")
    side: str = fix.tag(54)
    symbol: str = fix.tag(55)
    kind: str = fix.tag(150, default="F")
    left: int = fix.tag(151, default=0)


class Member(fix.Session):
    orders: int = 0

    @fix.on(Order)
    def order(self, order: Order) -> None:
        self.orders += 1
        id = str(self.orders)
        report = Report(
            price=order.price,
            client_id=order.client_id,
            filled=order.quantity,
            execution_id=id,
            order_id=id,
            side=order.side,
            symbol=order.symbol,
        )
        self.send(report)


app = App(actors=[Member])
