"""A ticket sale with holds that expire, and payments. Each call says how long its handler takes.

A handler sleeps in C. So capacity hardly depends on the machine's other work, and three replicas fit on
two cores next to the crowd.
"""

import asyncio
import ctypes
import time
from datetime import timedelta

from leftfold import Actor, App, Effect, GaveUp, command, effect, on_result, query, runs, timer

SHOW = "gig"
HOLD_TIME = timedelta(seconds=30)
PROVIDER_S = 0.1
BUYERS_PER_PAYMENT = 10
usleep = ctypes.CDLL(None).usleep


@effect
class Charge(Effect[float]):
    held_at_s: float


class Show(Actor[str]):
    holds: int = 0
    open_charges: int = 0
    longest_wait_s: float = 0.0

    @query
    def seat_map(self, cost_us: int) -> int:
        usleep(cost_us)
        return self.holds

    @query
    def is_settled(self) -> bool:
        return not self.open_charges

    @command
    def take_longest_wait(self) -> float:
        wait_s, self.longest_wait_s = self.longest_wait_s, 0.0
        return wait_s


class Seat(Actor[int], allow="anyone"):
    is_sold: bool = False

    @command(web=True)
    def hold(self, cost_us: int) -> None:
        usleep(cost_us)
        show = Show.at(SHOW)
        show.holds += 1
        self.context.set_timer(Seat.expire(), after=HOLD_TIME)
        if self.key % BUYERS_PER_PAYMENT == 0:
            show.open_charges += 1
            self.context.start(Charge(self.context.now.timestamp()))

    @timer
    def expire(self) -> None:
        if not self.is_sold:
            Show.at(SHOW).holds -= 1

    @on_result
    def charged(self, charge: Charge, result: float | GaveUp) -> None:
        show = Show.at(SHOW)
        show.open_charges -= 1
        if not isinstance(result, GaveUp):
            self.is_sold = True
            show.longest_wait_s = max(show.longest_wait_s, result)


@runs(Charge)
async def charge(charge: Charge, key: str) -> float:
    """Returns how long the payment has waited for a worker."""
    wait_s = time.time() - charge.held_at_s
    await asyncio.sleep(PROVIDER_S)
    return wait_s


app = App(actors=[Show, Seat], name="sale")
