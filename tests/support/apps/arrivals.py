"""An app whose counter can be reached in every way, and can succeed, be rejected or fail in each."""

from datetime import timedelta
from typing import Any

from leftfold import (
    Actor,
    App,
    Cancelled,
    Effect,
    GaveUp,
    Rejected,
    Returned,
    command,
    effect,
    event,
    on_result,
    returned,
    timer,
)

REJECT, FAIL, CANCELLED = -1, -2, -3


@event
class Counted:
    n: int


@effect
class Fetch(Effect[int]):
    url: str


class Counter(Actor[str]):
    n: int = 0

    def _count(self, n: int) -> None:
        self.n += n
        if n == REJECT:
            raise Rejected("not that")
        if n == FAIL:
            raise KeyError("a bug")

    @command
    def add(self, n: int) -> int:
        self._count(n)
        return self.n

    @command
    def announce(self, to: list[str] | None) -> None:
        if to is None:
            self.context.emit(Counted(self.n))
        else:
            self.context.emit(Counted(self.n), to=to)

    @command
    def later(self, amounts: list[int]) -> None:
        for n in amounts:
            self.context.set_timer(Counter.ring(n), after=timedelta(seconds=1))

    @command
    def daily(self, n: int) -> None:
        self.context.schedule(Counter.ring(n), every=timedelta(days=1))

    @timer
    def ring(self, n: int) -> None:
        self._count(n)

    @command
    def fetch(self) -> None:
        self.context.start(Fetch("rates"))

    @command
    def fetch_and_cancel(self) -> None:
        self.context.cancel_effect(self.context.start(Fetch("rates")))

    @on_result
    def fetched(self, effect: Fetch, result: int | GaveUp) -> None:
        if isinstance(result, GaveUp):
            result = CANCELLED if isinstance(result, Cancelled) else result.attempts
        self._count(result)

    @command
    def forward(self, cluster: str, n: int) -> None:
        self.context.post(cluster, "remote", Counter.add(n))

    @returned(add)
    def came_back(self, command: Any, returned: Returned) -> None:
        self._count(command.n)

    @command
    def close(self) -> None:
        self.context.delete()


@command
def add_to_many(count: int) -> None:
    for number in range(count):
        Counter.at(str(number)).n += 1


app = App(actors=[Counter])
