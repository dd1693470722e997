"""An app whose ticks emit events and start effects, which soon are given up without a worker."""

import os
from datetime import timedelta

from leftfold import Actor, App, Effect, Retry, command, effect, event, query, runs, timer


@event
class Flashed:
    number: int
    padding: str


@effect(retry=Retry(give_up_after_s=2))
class Report(Effect[None]):
    number: int


class Beacon(Actor[str]):
    flashes: int = 0
    ticker: int = 0
    size: int = 30_000

    @command
    def start(self, catch_up: bool = False) -> None:
        self.ticker = self.context.schedule(
            Beacon.flash(), every=timedelta(milliseconds=10), catch_up=catch_up
        )

    @timer
    def flash(self) -> None:
        for _ in range(10):
            self.flashes += 1
            self.context.emit(Flashed(self.flashes, "x" * self.size))
        self.context.start(Report(self.flashes))

    @command(frees=True)
    def dim(self) -> None:
        """Slow down to a rate that an exporter can follow."""
        self.size = 0

    @command
    def stop(self) -> None:
        self.context.cancel_timer(self.ticker)

    @query
    def count(self) -> int:
        return self.flashes


@runs(Report)
async def report(effect: Report, key: str) -> None:
    with open(os.environ["REPORTS"], "a") as file:  # noqa: ASYNC230
        print(effect.number, file=file)


def number(event):
    return event.message.number


app = App(actors=[Beacon])
