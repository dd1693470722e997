"""An app with every door, in which a timer from before each request stays due until a file exists."""

import ctypes
from datetime import timedelta

from leftfold import Actor, App, command, fix, query, timer
from leftfold.actors.cache import Cache

libc = ctypes.CDLL(None)


class Mill(Actor[int], allow="anyone"):
    is_jammed: bool = False

    @command
    def jam(self, until_file: str) -> None:
        self.is_jammed = True
        self.context.set_timer(Mill.turn(until_file), after=timedelta(milliseconds=20))

    @timer
    def turn(self, until_file: str) -> None:
        self.is_jammed = libc.access(until_file.encode(), 0) != 0
        if self.is_jammed:
            libc.usleep(40_000)
            next_due = self.context.due + timedelta(microseconds=1)
            self.context.set_timer(Mill.turn(until_file), at=next_due)

    @command(web=True)
    def overtakes(self) -> bool:
        return self.is_jammed

    @query(web=True)
    def looks_jammed(self) -> bool:
        return self.is_jammed


@fix.message("D", ignores=None)
class Order:
    client_id: str = fix.tag(11)


class Member(fix.Session):
    departures: int = 0

    @fix.on(Order)
    def order(self, order: Order) -> None:
        self.send(order)

    def disconnected(self) -> None:
        self.departures += 1

    @query
    def left(self) -> int:
        return self.departures


app = App(actors=[Mill, Member, Cache], wait_for_timers_s=600)
