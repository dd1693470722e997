"""An app that uses what release 1acb925 added: a Table of records, a setting, callers, effects."""

from leftfold import (
    App,
    Command,
    Context,
    Effect,
    GaveUp,
    Retry,
    Table,
    actor,
    effect,
    handler,
    message,
    on_result,
    query,
    runs,
    setting,
    state,
)

CENTS_PER_GRAM = setting("cents_per_gram", 1)


@state
class Parcel:
    grams: int
    sender: str | None = None


@message(id=1)
class Receive(Command[None]):
    count: int


@message(id=2)
class Shipped:
    parcel: int
    cents: int


@message(id=3)
class Ship(Command[Shipped]):
    parcel: int


@message(id=4)
class Label:
    key: str


@effect(id=5, retry=Retry(give_up_after_s=None))
class PrintLabel(Effect[Label]):
    parcel: int


@message(id=6)
class Stock:
    parcels: int
    grams: int
    senders: list[str]
    cents: int
    unlabeled: list[str]


@message(id=7)
class Count(Command[Stock]):
    pass


@message(id=8)
class Jam(Command[None]):
    pass


@actor(id=1, key=str, emits=(Shipped,))
class Depot:
    parcels: Table[int, Parcel] = Table()
    cents: int = 0
    unlabeled: list[str] = []

    @handler
    def receive(self, command: Receive, context: Context) -> None:
        for number in range(command.count):
            self.parcels[number] = Parcel(100 + number % 13)

    @handler
    def ship(self, command: Ship, context: Context) -> Shipped:
        parcel = self.parcels[command.parcel]
        parcel.sender = context.caller
        shipped = Shipped(command.parcel, parcel.grams * CENTS_PER_GRAM)
        self.cents += shipped.cents
        self.unlabeled.append(str(context.start(PrintLabel(command.parcel))))
        context.emit(shipped)
        return shipped

    @handler
    def jam(self, command: Jam, context: Context) -> None:
        raise RuntimeError("the conveyor is jammed")

    @on_result
    def labeled(self, effect: PrintLabel, result: Label | GaveUp, context: Context) -> None:
        assert isinstance(result, Label)
        self.unlabeled.remove(result.key)

    @query
    def count(self, query: Count) -> Stock:
        grams = sum(parcel.grams for parcel in self.parcels.values())
        senders = [parcel.sender for parcel in self.parcels.values() if parcel.sender]
        return Stock(len(self.parcels), grams, senders, self.cents, self.unlabeled)


@runs(PrintLabel)
def print_label(effect: PrintLabel, key: str) -> Label:
    return Label(str(key))


app = App(actors=[Depot], name="depot")
