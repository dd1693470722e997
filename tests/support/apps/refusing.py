"""An app whose handlers raise subclasses of `Rejected`, written in each of the usual ways."""

from dataclasses import dataclass
from decimal import Decimal

from leftfold import Actor, App, Rejected, command, query


@dataclass
class Line:
    item: str
    price: Decimal


class CartError(Rejected):
    pass


class OverBudget(CartError):
    excess: Decimal
    lines: list[Line]
    currency: str = "EUR"


@dataclass
class SoldOut(CartError):
    item: str

    def __str__(self) -> str:
        return f"no {self.item} left"


class TooMany(CartError):
    def __init__(self, count: int, allowed: set[int]) -> None:
        super().__init__(f"{count} are too many")
        self.allowed = allowed
        self.surplus = count - max(allowed)


class Cart(Actor[str], allow="anyone"):
    lines: list[Line] = []  # noqa: RUF012

    @command(web=True)
    def add(self, item: str, price: Decimal, count: int = 1) -> None:
        self.lines.append(Line(item, price))
        if item == "unicorn":
            raise SoldOut(item)
        if count > 3:
            raise TooMany(count, {3, 1, 2})
        if (total := sum(line.price for line in self.lines)) > 10:
            raise OverBudget("over budget", excess=total - 10, lines=self.lines)

    @command(id=7)
    def close(self) -> None:
        raise SoldOut("cart")

    @command
    def add_to(self, other: str, item: str, price: Decimal) -> list[str]:
        try:
            Cart.at(other).add(item, price)
        except OverBudget as error:
            return [line.item for line in error.lines]
        return []

    @query(web=True)
    def check(self) -> None:
        raise OverBudget(excess=Decimal("0.10"), lines=[])


app = App(actors=[Cart], resp={"CLOSE": Cart.close})
