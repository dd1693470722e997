"""An app with a command that is a function, and so has no key."""

from leftfold import Actor, App, command


class Tally(Actor[str]):
    total: int = 0

    @command
    def add(self, amount: int) -> int:
        self.total += amount
        return self.total


@command
def add(amount: int) -> int:
    return Tally.at("sum").add(amount)


app = App(actors=[Tally], name="tally")
