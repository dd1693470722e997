"""The model of stock_model.py on leftfold: each product is held by an actor, which passes calls on.

The benchmark runs a copy of both files, as the package `stock`, which is then an app's own code.
"""

from dataclasses import field

from leftfold import Actor, App, command, query

from .stock_model import Product


class Stock(Actor[int]):
    product: Product = field(default_factory=Product)

    @command
    def allocate(self, number: int, quantity: int) -> int:
        return self.product.allocate(number, quantity)

    @command
    def release(self, number: int) -> int:
        return self.product.release(number)

    @command
    def fill(self, first: int, count: int) -> None:
        self.product.fill(first, count)

    @query
    def totals(self) -> tuple[int, int]:
        return self.product.totals()


app = App(actors=[Stock])
