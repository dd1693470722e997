"""Two branches of a bank, written with message classes, that post to each other."""

from leftfold import App, Command, Context, Rejected, Returned, actor, handler, message, on_returned


def cluster_of(account: str) -> str:
    return account.partition("/")[0]  # east/ann, west/bob


@message(id=1)
class Open(Command[None]):
    cents: int


@message(id=2)
class Wire(Command[None]):
    to: str
    cents: int


@message(id=3)
class Credit(Command[None]):
    cents: int


@actor(id=1, key=str)
class Account:
    is_open: bool = False
    cents: int = 0

    @handler
    def open(self, command: Open, context: Context) -> None:
        self.is_open = True
        self.cents += command.cents

    @handler
    def wire(self, command: Wire, context: Context) -> None:
        other = "west" if cluster_of(str(context.key)) == "east" else "east"
        if cluster_of(command.to) != other or not 0 < command.cents <= self.cents:
            raise Rejected("not an account of the other branch, or insufficient funds")
        context.post(other, command.to, Credit(command.cents))
        self.cents -= command.cents

    @handler(internal=True)
    def credit(self, command: Credit, context: Context) -> None:
        if not self.is_open:
            raise Rejected("no such account")
        self.cents += command.cents

    @on_returned
    def refund(self, command: Credit, returned: Returned, context: Context) -> None:
        self.cents += command.cents  # returned.reason == "no such account"


app = App(actors=[Account], name="branches", imports=[Credit])
