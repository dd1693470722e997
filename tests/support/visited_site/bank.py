"""Nothing here is idempotent: a deposit that runs twice is listed twice."""

from leftfold import Actor, App, Effect, GaveUp, command, effect, event, on_result, query, runs

RELEASE = 0


@event(web=True, needs_key=True)
class Deposited:
    reference: str


@effect(lease_s=10)
class Receipt(Effect[None]):
    reference: str


@runs(Receipt)
def send(receipt: Receipt, key: str) -> None:
    with open("/var/lib/bank-worker/receipts", "a") as receipts:
        receipts.write(f"{receipt.reference} {key}\n")


class Account(Actor[str], allow="users"):
    deposits: list[str] = []  # noqa: RUF012
    receipts: list[str] = []  # noqa: RUF012

    @command(web=True)
    def deposit(self, reference: str) -> int:
        self.deposits.append(reference)
        self.context.emit(Deposited(reference))
        self.context.start(Receipt(reference))
        return len(self.deposits)

    @on_result
    def sent(self, receipt: Receipt, result: GaveUp | None) -> None:
        if result is None:
            self.receipts.append(receipt.reference)

    @query(web=True)
    def count(self) -> tuple[int, int]:
        return len(self.deposits), RELEASE

    @query(web=True)
    def statement(self) -> dict[str, list[str]]:
        return {"deposits": self.deposits, "receipts": self.receipts}

    # Further methods


app = App(actors=[Account], strict_releases=True)
