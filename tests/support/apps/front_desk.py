"""An app for pages, HTTP and FIX, whose requests choose their outcome and their delay."""

import asyncio
import ctypes
import time

from leftfold import Actor, App, Rejected, command, fix, query

usleep = ctypes.CDLL(None).usleep


class Desk(Actor[str], allow="anyone"):
    served: int = 0

    @command(web=True)
    def serve(self, delay_ms: int = 0) -> int:
        usleep(1000 * delay_ms)
        self.served += 1
        return self.served

    @command(web=True)
    def decline(self) -> None:
        raise Rejected("not today")

    @command(web=True)
    def crash(self) -> None:
        raise KeyError("planted")

    @query(web=True)
    def count(self) -> int:
        return self.served


@fix.message("D", ignores=None)
class Order:
    client_id: str = fix.tag(11)
    delay_ms: int = fix.tag(38)


class Member(fix.Session):
    @fix.on(Order)
    def order(self, order: Order) -> None:
        usleep(1000 * order.delay_ms)
        if order.client_id == "decline":
            raise Rejected("not today")
        if order.client_id == "crash":
            raise KeyError("planted")
        if order.client_id != "silent":
            self.send(order)


async def who(token: str) -> str:
    """The token "sleep-50" takes 50 ms, and "spin-50" takes that much CPU time."""
    action, _, milliseconds = token.partition("-")
    if action == "sleep":
        await asyncio.sleep(int(milliseconds) / 1000)
    if action == "spin":
        end_s = time.thread_time() + int(milliseconds) / 1000
        while time.thread_time() < end_s:
            pass
    return token


app = App(actors=[Desk, Member])
