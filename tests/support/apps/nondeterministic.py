"""An app that breaks the rules in four ways that the checks of its class miss: its handlers
produce different results in each process."""

import os
from zlib import crc32

from leftfold.actors import App, Command, Context, actor, handler, message

PROCESS = os.getpid()


class Thing:
    """An object whose hash differs between processes, as most objects' hashes may."""

    def __init__(self, number: int) -> None:
        self.number = number

    def __hash__(self) -> int:
        return self.number * PROCESS


THINGS = [Thing(number) for number in range(1, 200)]


@message(id=1)
class Seen:
    """The value that a handler observed."""

    value: int


@message(id=2)
class Tell(Command[Seen]):
    """Replies with a global that differs between processes."""


@message(id=3)
class Sort(Command[Seen]):
    """Replies with a value that depends on a set's iteration order."""


@message(id=4)
class Keep(Command[None]):
    """Makes the state diverge, without affecting any reply."""


@message(id=5)
class Step(Command[Seen]):
    """A deterministic command."""


@message(id=6)
class Show(Command[Seen]):
    """Replies with a checksum of a function's `repr`, which has an address."""


@actor(id=1, key=str)
class Walker:
    """Counts its steps."""

    value: int = 0
    hidden: int = 0

    @handler
    def tell(self, command: Tell, context: Context) -> Seen:
        return Seen(PROCESS)

    @handler
    def sort(self, command: Sort, context: Context) -> Seen:
        order = 0
        for thing in set(THINGS):
            order = (31 * order + thing.number) % 1_000_003
        return Seen(order)

    @handler
    def show(self, command: Show, context: Context) -> Seen:
        return Seen(crc32(f"{Thing.__init__}".encode()))

    @handler
    def keep(self, command: Keep, context: Context) -> None:
        self.hidden = PROCESS

    @handler
    def step(self, command: Step, context: Context) -> Seen:
        self.value += 1
        return Seen(self.value)


app = App(actors=[Walker], name="nondeterministic")
