"""Effects that are given up: the app never hears of `Mail` and `Text`, but does of `Charge`."""

from leftfold import Actor, App, Effect, GaveUp, Retry, command, effect, event, on_result


@effect(retry=Retry(give_up_after_s=60))
class Mail(Effect[None]):
    to: str


@effect(retry=Retry(give_up_after_s=60))
class Text(Effect[None]):
    to: str


@effect(retry=Retry(give_up_after_s=60))
class Charge(Effect[None]):
    cents: int


@event
class Greeted:
    pass


class User(Actor[str]):
    failed_charges: int = 0

    @command
    def mail(self, name: str | None = None) -> str:
        return self.context.start(Mail(self.key), key=name)

    @command
    def text(self) -> str:
        return self.context.start(Text(self.key))

    @command
    def charge(self) -> str:
        return self.context.start(Charge(1))

    @command
    def cancel(self, key: str) -> None:
        self.context.cancel_effect(key)

    @command
    def greet(self) -> None:
        self.context.emit(Greeted())

    @command
    def leave(self) -> None:
        self.context.delete(cancel_effects=True)

    @on_result
    def charged(self, charge: Charge, result: GaveUp | None) -> None:
        self.failed_charges += result is not None


app = App(actors=[User], strict_releases=True)
