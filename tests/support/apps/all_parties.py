"""An app with a small task for each kind of long-lived party. Each adds to a tally of its own."""

from datetime import time

from leftfold import (
    Actor,
    App,
    Effect,
    GaveUp,
    Guest,
    Returned,
    command,
    effect,
    event,
    fix,
    on_result,
    query,
    returned,
    runs,
)
from leftfold.actors.cache import Cache


@effect
class Count(Effect[None]):
    pass


@event(web=True, needs_key=False)
class Rang:
    number: int


@event
class Hummed:
    pass


class Tally(Actor[str], allow="anyone"):
    count: int = 0
    caller: str = ""
    is_present: bool = False

    @command(web=True)
    def add(self) -> int:
        self.count += 1
        self.caller = self.context.caller or ""
        return self.count

    @command
    def add_by_worker(self) -> None:
        self.context.start(Count())

    @on_result
    def counted(self, count: Count, result: GaveUp | None) -> None:
        self.count += result is None

    @command
    def add_in_west(self) -> None:
        self.context.post("west", self.key, Tally.add())

    @returned(add)
    def take_back(self, command, returned: Returned) -> None:
        raise AssertionError(returned)

    @command(web=True)
    def enter(self) -> None:
        self.is_present = True

    @command(web=True)
    def leave(self) -> None:
        self.is_present = False

    @query(web=True)
    def read(self) -> int:
        return self.count

    @query(web=True)
    def visitor(self) -> tuple[str, bool]:
        return self.caller, self.is_present


class Bell(Actor[str], emits=[Rang], allow="anyone"):
    @command
    def ring(self, number: int) -> None:
        self.context.emit(Rang(number))


class Motor(Actor[str], emits=[Hummed], allow="anyone"):
    @command
    def hum(self, count: int) -> None:
        for _ in range(count):
            self.context.emit(Hummed())


@fix.message("D", ignores=None)
class Order:
    id: str = fix.tag(11)


@fix.message("8")
class Counted:
    count: int = fix.tag(14)


class Member(fix.Session):
    hours = fix.Hours(opens=time(0), closes=time(0), zone="UTC")

    @fix.on(Order)
    def order(self, order: Order) -> None:
        self.send(Counted(count=Tally.at("fix").add()))


@runs(Count)
def count(count: Count, key: str) -> None: ...


def who(token: str) -> object:
    """A token is a name and the time at which it expires."""
    name, _, expires_s = token.partition(":")
    return (name, float(expires_s)) if token else Guest()


app = App(actors=[Cache, Tally, Bell, Motor, Member], strict_releases=True)
