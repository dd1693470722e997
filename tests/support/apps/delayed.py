"""An app with a delay of known length in each place where its code can run."""

from datetime import timedelta
from select import select

from leftfold import Actor, App, command, query, timer

DELAY_S = 0.2


def delay(key):
    if key == "whale":
        select([], [], [], DELAY_S)  # Handlers may not call `time.sleep`.


def staff(cart):
    delay(cart.key)
    return ["walt"]


class Cart(Actor[str]):
    reminders: int = 0

    @command
    def checkout(self) -> None:
        delay(self.key)

    @command(allow=staff)
    def guarded(self) -> None:
        pass

    @command
    def remind_soon(self) -> None:
        self.context.set_timer(Cart.remind(), after=timedelta(milliseconds=1))

    @timer
    def remind(self) -> None:
        delay(self.key)

    @query
    def preview(self) -> int:
        delay(self.key)
        return 1

    @query
    def report(self, size: int) -> str:
        delay(self.key)
        return "x" * (size + len(Cart.find(reminders=7)))

    @query
    def follow(self) -> int:
        delay(self.key)
        return 1


app = App(actors=[Cart], strict_releases=True)
