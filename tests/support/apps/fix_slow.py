"""A FIX app whose orders take 5 ms each, whatever else the machine does."""

import ctypes

from leftfold import App, fix, query

usleep = ctypes.CDLL(None).usleep


@fix.message("D", ignores=None)
class Order:
    client_id: str = fix.tag(11)


class Member(fix.Session):
    orders: int = 0

    @fix.on(Order)
    def order(self, order: Order) -> None:
        usleep(5000)
        self.orders += 1
        self.send(order)

    @query
    def orders_at_end(self) -> int | None:
        return None if self.fix.connection else self.orders


app = App(actors=[Member])
