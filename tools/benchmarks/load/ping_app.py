"""An app whose command starts one trivial effect, for the benchmark of effects."""

from leftfold import Actor, App, Effect, GaveUp, command, effect, on_result


@effect
class Ping(Effect[None]):
    number: int


class Sender(Actor[int]):
    answered: int = 0

    @command
    def ping(self, number: int) -> None:
        self.context.start(Ping(number))

    @on_result
    def pinged(self, ping: Ping, result: GaveUp | None) -> None:
        self.answered += 1


app = App(actors=[Sender])
