"""A bank whose handlers modify state first and then fail, in the way that the command specifies."""

from leftfold import (
    App,
    Command,
    Context,
    Effect,
    GaveUp,
    Rejected,
    Returned,
    actor,
    effect,
    handler,
    message,
    on_result,
    on_returned,
    on_timer,
    query,
)


@message(id=1)
class Cents:
    cents: int


@message(id=2)
class Deposit(Command[Cents]):
    cents: int
    fault: str = ""


@message(id=3)
class Transfer(Command[Cents]):
    """Deposit along a route of accounts; the last one keeps the money."""

    route: list[str]
    cents: int
    fault: str = ""
    fault_at_target: str = ""
    by_send: bool = False
    fee_if_caught: int = 0


@message(id=4)
class Balance(Command[Cents]):
    plus: str = ""
    scribble: bool = False


@message(id=5)
class Moved:
    cents: int


@message(id=6)
class Interest:
    pass


@effect(id=7)
class Audit(Effect[Cents]):
    pass


@message(id=8)
class Everything(Command[None]):
    """One output of each kind."""

    fault: str = ""


@message(id=9)
class SetFault(Command[None]):
    """Set how the handlers for timers, results and returned posts fail from now on."""

    fault: str


def end(account: "Account", fault: str) -> None:
    if fault == "reject":
        raise Rejected("as asked")
    if fault == "bug":
        raise IndexError(f"with {account.cents} cents")
    if fault == "wrong value":
        account.lines.append(0.5)


@actor(id=1, key=str, emits=(Moved,))
class Account:
    cents: int = 0
    lines: list[int] = []  # noqa: RUF012
    fault: str = ""

    def book(self, cents: int, context: Context) -> None:
        self.cents += cents
        self.lines.append(cents)
        del self.lines[:-10]
        context.emit(Moved(cents))

    @handler
    def deposit(self, command: Deposit, context: Context) -> Cents:
        self.book(command.cents, context)
        end(self, command.fault)
        return Cents(self.cents)

    @handler
    def transfer(self, command: Transfer, context: Context) -> Cents:
        cents, (to, *rest) = command.cents, command.route
        self.book(-cents, context)
        call = context.send if command.by_send else context.ask
        try:
            if rest:
                call(to, Deposit(cents))
                call(to, Transfer(rest, cents, fault_at_target=command.fault_at_target))
            else:
                call(to, Deposit(cents, command.fault_at_target))
        except (Rejected, IndexError):
            if not command.fee_if_caught:
                raise
            self.book(cents - command.fee_if_caught, context)
        end(self, command.fault)
        return Cents(self.cents)

    def scribble(self) -> None:
        self.cents += 1
        self.lines.clear()

    @query
    def balance(self, query: Balance, context: Context) -> Cents:
        if query.scribble:
            self.scribble()
        return Cents(self.cents + (context.query(query.plus, Balance()).cents if query.plus else 0))

    @handler
    def everything(self, command: Everything, context: Context) -> None:
        self.book(1, context)
        context.send("new", Deposit(1))
        context.set_timer(Interest(), after_ns=10**8)
        context.start(Audit())
        context.post("west", "a", Deposit(1, "reject"))
        end(self, command.fault)

    @handler
    def set_fault(self, command: SetFault, context: Context) -> None:
        self.fault = command.fault

    @on_timer
    def interest(self, timer: Interest, context: Context) -> None:
        self.book(10, context)
        end(self, self.fault)

    @on_result
    def audited(self, effect: Audit, result: Cents | GaveUp, context: Context) -> None:
        self.book(100, context)
        end(self, self.fault)

    @on_returned
    def returned(self, command: Deposit, why: Returned, context: Context) -> None:
        self.book(1_000, context)
        end(self, self.fault)


app = App(actors=[Account], name="shaky")
