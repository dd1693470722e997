"""The app that file_loads.py loads its files into."""

from decimal import Decimal

from leftfold import Actor, App, Rejected, command, index


class Customer(Actor[str]):
    branch: str = index("")
    balance: Decimal = Decimal(0)
    remark: str = ""

    @command
    def enroll(self, branch: str) -> None:
        self.branch = branch

    @command
    def credit(self, amount: Decimal) -> Decimal:
        if amount <= 0:
            raise Rejected("a credit must be positive")
        self.balance += amount
        return self.balance


app = App(actors=[Customer])
