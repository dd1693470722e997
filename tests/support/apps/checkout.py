"""A checkout: reserve a product, wait for the payment, then dispatch it or release it."""

from datetime import timedelta
from typing import Literal

from leftfold import Actor, App, Rejected, command, index, query, timer

Status = Literal["new", "pending", "paid", "dispatched", "cancelled"]


class Product(Actor[str]):
    count: int = 0

    @command
    def restock(self, count: int) -> None:
        self.count += count
        if self.count < 0:
            raise Rejected("sold out")


class Order(Actor[str]):
    user: str = index("")
    product: str = ""
    status: Status = "new"

    @command
    def place(self, user: str, product: str) -> None:
        if self.status == "new":
            Product.at(product).restock(-1)
            self.user, self.product, self.status = user, product, "pending"
            self.context.set_timer(Order.expire(), after=timedelta(minutes=1))

    @command
    def pay(self) -> None:
        if self.status != "pending":
            raise Rejected("no payment is due")
        self.status = "paid"
        self.context.set_timer(Order.dispatch(), after=timedelta(seconds=10))

    @timer
    def expire(self) -> None:
        if self.status == "pending":
            Product.at(self.product).restock(1)
            self.status = "cancelled"

    @timer
    def dispatch(self) -> None:
        self.status = "dispatched"

    @query
    def progress(self) -> Status:
        return self.status


@query
def open_orders(user: str) -> list[str]:
    return [order.key for order in Order.find(user=user) if order.status in ("pending", "paid")]


app = App(actors=[Product, Order])
