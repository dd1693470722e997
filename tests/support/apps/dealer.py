"""An app that deals from `context.secure_rng`, and has a schedule."""

from leftfold import App, Command, Context, actor, handler, message, on_timer


@message(id=1)
class Dealt:
    cards: list[int]


@message(id=2)
class Deal(Command[Dealt]):
    pass


@message(id=3)
class Close:
    pass


def shuffled(context: Context) -> list[int]:
    return context.secure_rng.sample(range(52), 52)


@actor(id=1, key=str)
class Dealer:
    cards: list[int] = []  # noqa: RUF012

    @handler
    def deal(self, command: Deal, context: Context) -> Dealt:
        if not self.cards:
            context.schedule(Close(), "0 4 1 1 *", zone="Asia/Tokyo")
        self.cards = shuffled(context)
        return Dealt(self.cards)

    @on_timer
    def close(self, timer: Close, context: Context) -> None:
        pass


app = App(actors=[Dealer], name="dealer")
