"""The deposits and transfers of leftfold.actors.ledger, written with plain methods.

The commands have the same ids and fields as there, so the frames of frames_load.py fit both apps.
"""

from leftfold import Actor, App, Rejected, Table, command, event, query

CENTS_MAX = 10**12


class Ledger(Actor[str]):
    accounts: Table[str, int] = Table()

    @command(id=200)
    def deposit(self, account: str, cents: int) -> int:
        if not 0 < cents <= CENTS_MAX:
            raise Rejected("the amount is out of range")
        self.accounts[account] = balance = self.accounts.get(account, 0) + cents
        return balance

    @command(id=202)
    def transfer(self, source: str, target: str, cents: int) -> int:
        if not 0 < cents <= CENTS_MAX:
            raise Rejected("the amount is out of range")
        if source == target:
            raise Rejected("source and target are the same account")
        self.accounts[source] = balance = self.accounts.get(source, 0) - cents
        if balance < 0:
            raise Rejected("insufficient funds")
        self.accounts[target] = self.accounts.get(target, 0) + cents
        return balance

    @query(id=203)
    def balance(self, account: str) -> int:
        return self.accounts.get(account, 0)


@event
class Changed:
    cents: int


class Account(Actor[str]):
    cents: int = 0

    @command(id=231)
    def pay_in(self, cents: int) -> int:
        if not 0 < cents <= CENTS_MAX:
            raise Rejected("the amount is out of range")
        self.cents += cents
        self.context.emit(Changed(self.cents))
        return self.cents

    @command(id=230)
    def pay(self, target: str, cents: int) -> int:
        if target == self.key:
            raise Rejected("source and target are the same account")
        if self.cents < cents:
            raise Rejected("insufficient funds")
        self.cents -= cents
        self.context.emit(Changed(self.cents))
        Account.at(target).pay_in(cents)
        return self.cents


app = App(actors=[Ledger, Account], name="ledger")
