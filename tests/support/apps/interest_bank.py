from leftfold import Actor, App, Rejected, command, index, query, timer


class Account(Actor[str]):
    cents: int = index(0, ordered=True)

    @command(creates=True)
    def open(self) -> None:
        self.context.schedule(Account.pay_interest(), "0 0 * * *")

    @command
    def deposit(self, cents: int) -> int:
        if cents <= 0:
            raise Rejected("the amount must be positive")
        self.cents += cents
        return self.cents

    @command
    def withdraw(self, cents: int) -> int:
        if not 0 < cents <= self.cents:
            raise Rejected("no amount, or insufficient funds")
        self.cents -= cents
        return self.cents

    @command
    def transfer(self, to: str, cents: int) -> None:
        self.withdraw(cents)
        Account.at(to).deposit(cents)

    @command
    def close(self) -> None:
        if self.cents:
            raise Rejected("the account is not empty")
        self.context.delete()

    @timer
    def pay_interest(self) -> None:
        self.cents += self.cents // 10_000

    @query
    def balance(self) -> int:
        return self.cents


@query
def richest() -> list[tuple[str, int]]:
    return [(account.key, account.cents) for account in Account.find(order_by="-cents", limit=10)]


app = App(actors=[Account])
