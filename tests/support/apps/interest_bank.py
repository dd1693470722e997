"""A bank with account closing, a top ten and daily interest."""

from leftfold import Actor, App, Rejected, command, index, query, timer


class Account(Actor[str]):
    cents: int = index(0, ordered=True)
    is_open: bool = False

    @command
    def open(self) -> None:
        if self.is_open:
            raise Rejected("already open")
        self.is_open = True
        self.context.schedule(Account.pay_interest(), "0 0 * * *")

    @command
    def deposit(self, cents: int) -> int:
        return self.change(cents, +1)

    @command
    def withdraw(self, cents: int) -> int:
        return self.change(cents, -1)

    @command
    def transfer(self, to: str, cents: int) -> None:
        self.withdraw(cents)
        Account.at(to).deposit(cents)

    @command
    def close(self) -> None:
        if self.cents:
            raise Rejected("not empty")
        self.context.delete()

    @timer
    def pay_interest(self) -> None:
        self.cents += self.cents // 10_000

    @query
    def balance(self) -> int:
        return self.cents

    def change(self, cents: int, sign: int) -> int:
        if not self.is_open:
            raise Rejected("no such account")
        self.cents += sign * cents
        if cents <= 0 or self.cents < 0:
            raise Rejected("no amount, or insufficient funds")
        return self.cents


@query
def richest() -> list[tuple[str, int]]:
    return [(one.key, one.cents) for one in Account.find(order_by="-cents", limit=10)]


app = App(actors=[Account])
