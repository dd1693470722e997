"""Plain actors whose handlers do what CPython has changed between its versions."""

from leftfold import Actor, App, Rejected, command, query


class Shelf(Actor[str]):
    taken: int = 0

    @command
    def take(self) -> int:
        self.taken += 1
        return self.taken


class Cart(Actor[str]):
    prices: list[float] = []  # noqa: RUF012
    tags: set[str] = set()  # noqa: RUF012
    total: float = 0.0
    adds: int = 0

    @command
    def add(self, price: float, tag: str) -> float:
        self.prices = [*self.prices[-20:], price]
        self.tags.add(tag)
        self.total = sum(self.prices)
        self.adds += 1
        names = [f"shelf {number}" for number in range(3)]
        for name in names:
            Shelf.at(name).take()
        return self.total

    @command
    def require(self, tags: set[str]) -> None:
        raise Rejected(f"{tags - self.tags} not in {self.tags}: {list(tags | self.tags)}")

    @command
    def parse(self, text: str) -> str:
        """Its reply is worded by Python, and so differs between versions."""
        try:
            return str(min(text.split()))
        except ValueError as error:
            return str(error)

    @query
    def count(self) -> int:
        return self.adds


app = App(actors=[Cart, Shelf])
