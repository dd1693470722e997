"""A FIX app whose orders take 5 ms each, whatever else the machine does."""

import ctypes

from leftfold import App, fix

usleep = ctypes.CDLL(None).usleep


@fix.message("D")
class Order:
    client_id: str = fix.tag(11)


class Member(fix.Session):
    @fix.on(Order)
    def order(self, order: Order) -> None:
        usleep(5000)
        self.send(order)


app = App(actors=[Member])
