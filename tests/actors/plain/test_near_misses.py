"""Each name that a handler calls, with the near misses that people write: none is accepted in silence."""
# ruff: noqa: F401 (the tables name them)

from datetime import UTC, datetime, timedelta
from uuid import UUID

import pytest

from leftfold import (
    Actor,
    ActorFailed,
    App,
    Effect,
    Folded,
    command,
    effect,
    event,
    query,
    returned,
    timer,
)

HOUR = timedelta(hours=1)


@event
class Paid:
    n: int


@effect
class Mail(Effect[str]):
    to: str


class Other(Actor[str]):
    n: int = 0

    @command
    def bump(self) -> None:
        self.n += 1

    @timer
    def ring(self) -> None: ...


class Shop(Actor[str]):
    n: int = 0

    @command
    def run(self, code: str) -> None:
        self.n += 1
        names = {"self": self, "context": self.context, "Paid": Paid, "Mail": Mail}
        eval(code, globals() | names)

    @command
    def bump(self) -> None: ...

    @query
    def get(self) -> int:
        return self.n

    @timer
    def ring(self) -> None: ...

    @returned(Other.bump)
    def bounced(self, command, returned) -> None: ...


app = App(actors=[Shop, Other])
RIGHT = """
context.emit(Paid(1), to=["ann"])
context.start(Mail("a"), key="welcome")
context.set_timer(Shop.ring(), after=HOUR)
context.schedule(Shop.ring(), "0 0 * * *", zone="Europe/Berlin")
context.send("a", Other.bump())
context.ask("a", Other.bump())
context.query("s", Shop.get())
context.post("west", "a", Other.bump())
context.for_each(Other.bump(), then=Shop.ring(), n=1)
Other.find(order_by="n", after=(0, "a"), limit=5)
""".strip().splitlines()
NEAR_MISSES = """
context.emit(Paid)
context.emit(None)
context.emit("paid")
context.emit(Mail("a"))
context.emit(Paid(1), to="ann")
context.emit(Paid(1), to=[7])
context.emit(Paid(1), to=self)
context.emit(Paid(1), to=[self])
context.start(Mail)
context.start(Paid(1))
context.start(None)
context.start(Mail("a"), key=7)
context.start(Mail("a"), key="")
context.start(Mail("a"), key=UUID(int=1))
context.set_timer(Shop.ring, after=HOUR)
context.set_timer(self.ring, after=HOUR)
context.set_timer(self.ring(), after=HOUR)
context.set_timer(Other.ring(), after=HOUR)
context.set_timer(Shop.bump(), after=HOUR)
context.set_timer(Shop.get(), after=HOUR)
context.set_timer(Shop.ring())
context.set_timer(Shop.ring(), after=60)
context.set_timer(Shop.ring(), after=context.now)
context.set_timer(Shop.ring(), at=HOUR)
context.set_timer(Shop.ring(), at=context.now.date())
context.set_timer(Shop.ring(), at=datetime(2030, 1, 1))
context.set_timer(Shop.ring(), at=context.now, after=HOUR)
context.set_timer(Shop.ring(), after_ns=HOUR)
context.set_timer(Shop.ring(), after_ns=1.5)
context.schedule(Shop.ring())
context.schedule(Shop.ring(), HOUR)
context.schedule(Shop.ring(), every=60)
context.schedule(Shop.ring(), every="1h")
context.schedule(Shop.ring(), every=timedelta(0))
context.schedule(Shop.ring(), "daily")
context.schedule(Shop.ring(), "0 0 * * *", every=HOUR)
context.schedule(Shop.ring(), "0 0 * * *", zone="Berlin")
context.schedule(Shop.ring(), "0 0 * * *", zone=UTC)
context.schedule(Shop.ring(), every=HOUR, zone="Europe/Berlin")
context.schedule(Other.ring(), every=HOUR)
context.cancel_effect(None)
context.cancel_effect(7)
context.cancel_effect(Mail("a"))
context.cancel_job(None)
context.cancel_job("1")
context.cancel_timer("1")
context.cancel_timer(True)
context.send("a", Other.bump)
context.send("a", None)
context.send(7, Other.bump())
context.send(None, Other.bump())
context.send(Other.at("a"), Other.bump())
context.send("a", Shop.get())
context.send("a", Other.ring())
context.ask(Other.bump())
context.ask(7, Other.bump())
context.ask("a", Other.bump)
context.ask("a", Paid(1))
context.query("a", Other.bump())
context.for_each(Other)
context.for_each(Other.bump)
context.for_each(Shop.get())
context.for_each(Other.bump(), limit=5)
context.for_each(Other.bump(), m=5)
context.for_each(Other.bump(), n="5")
context.for_each(Other.bump(), then=Shop.ring)
context.for_each(Other.bump(), then=Other.ring())
context.for_each(Other.bump(), then="ring")
context.delete(self)
context.job
Other.at(7)
Other.at(None)
Other.at(self)
Other.exists(7)
Other.exists(None)
Other.find(m=1)
Other.find(n="1")
Other.find(n__ne=1)
Other.find(n__in=1)
Other.find(key=7)
Other.find(order_by="m")
Other.find(order_by=lambda o: o.n)
Other.find(limit="5")
Other.find(limit=-1)
Other.find(limit=1.5)
Other.find(after=7)
Other.find(after=Other.at("a"))
Other.find(order_by="n", after="a")
Other.count(limit=5)
Other.count(n="1")
Other.all(n=1)
context.post("west", "a", None)
context.post(None, "a", Other.bump())
context.post("west", None, Other.bump())
context.post("west", "a", Shop.get())
""".strip().splitlines()


@pytest.fixture(params=["Python", "C"])
def shop(request):
    fold = Folded(app, strict=request.param == "Python")
    fold.at(Other, "a").bump()
    fold.at(Shop, "s").bump()
    return fold.at(Shop, "s")


def test_the_calls_that_they_miss_succeed(shop):
    for code in RIGHT:
        shop.run(code)
    assert shop.get() == len(RIGHT)


def test_each_near_miss_fails_and_stores_nothing(shop):
    for code in NEAR_MISSES:
        with pytest.raises(ActorFailed, match=r"ContextMisuse|TypeError"):
            shop.run(code)
    assert shop.get() == 0
