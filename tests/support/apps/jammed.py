"""An app with every door, whose timers fall ever further behind until a file exists."""

import ctypes
from datetime import timedelta

from leftfold import Actor, App, command, fix, query, timer
from leftfold.actors.cache import Cache

libc = ctypes.CDLL(None)


class Mill(Actor[int], allow="anyone"):
    turned_s: float = 0.0

    @command
    def jam(self, until_file: str) -> None:
        self.context.schedule(Mill.turn(until_file), every=timedelta(milliseconds=20))

    @timer
    def turn(self, until_file: str) -> None:
        if libc.access(until_file.encode(), 0) != 0:
            libc.usleep(40_000)
        self.turned_s = self.context.due.timestamp()

    @command(web=True)
    def unseen_s(self) -> float:
        """How far this command has overtaken the schedule."""
        return self.context.now.timestamp() - self.turned_s

    @query(web=True)
    def last_turn_s(self) -> float:
        return self.turned_s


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
