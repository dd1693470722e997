"""An app whose replies show a command that was lost or repeated, and which release ran it."""

from leftfold import Actor, App, Effect, GaveUp, command, effect, on_result, query, runs

RELEASE = 1


@effect
class Receipt(Effect[int]):
    number: int


class Tally(Actor[str], allow="anyone"):
    count: int = 0
    receipts: int = 0

    @command(web=True)
    def add(self) -> tuple[int, int]:
        self.count += 1
        self.context.start(Receipt(self.count))
        return self.count, RELEASE

    @on_result
    def sent(self, receipt: Receipt, result: int | GaveUp) -> None:
        if result == receipt.number:
            self.receipts += 1

    @query
    def owed(self) -> int:
        return self.count - self.receipts


@runs(Receipt)
def send(receipt: Receipt, key: str) -> int:
    return receipt.number


app = App(actors=[Tally])
