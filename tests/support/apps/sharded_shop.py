"""Accounts that wire money between shards, and refund orders through a bank."""

from leftfold import (
    Actor,
    App,
    Effect,
    Rejected,
    Retry,
    Returned,
    command,
    effect,
    query,
    returned,
    runs,
)


@effect(retry=Retry(give_up_after_s=None))
class Refund(Effect[str]):
    order: str


@effect
class Mail(Effect[None]):
    pass


class Account(Actor[str]):
    is_open: bool = False
    cents: int = 0
    bookings: tuple[tuple[str, int], ...] = ()

    @command
    def open(self, cents: int) -> None:
        self.is_open = True
        self.cents += cents

    @command
    def close(self) -> None:
        self.is_open = False

    @command
    def wire(self, to: str, cents: int) -> None:
        self.context.post(to.partition("/")[0], to, Account.credit(cents))
        self._book("debit", -cents)

    @command
    def wire_each(self, wires: list[tuple[str, int]]) -> None:
        for to, cents in wires:
            self.wire(to, cents)

    @command(internal=True)
    def credit(self, cents: int) -> None:
        if not self.is_open:
            raise Rejected("no such account")
        self._book("credit", cents)

    @returned(credit)
    def take_back(self, command, returned: Returned) -> None:
        self._book("return", command.cents)

    def _book(self, kind: str, cents: int) -> None:
        self.cents += cents
        self.bookings += ((kind, abs(cents)),)

    @command
    def refund(self, order: str) -> str:
        return self.context.start(Refund(order), key=f"refund-{order}")

    @command
    def mail(self) -> str:
        return self.context.start(Mail())

    @query
    def balance(self) -> int:
        return self.cents


@runs(Refund)
def pay(refund: Refund, key: str) -> str:
    with open("bank.txt", "a") as bank:
        print(key, file=bank)
    return "paid"


@runs(Mail)
def send(mail: Mail, key: str) -> None: ...


app = App(actors=[Account], imports=[Account.credit])
