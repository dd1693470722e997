"""Buyers who arrive on a schedule, whether or not earlier ones were served, and what became of them."""

import asyncio
from collections import Counter
from itertools import count
from typing import NamedTuple

from leftfold import ClientError, Overloaded, QueryOverloaded

from .builds import build_of

SOURCE = """
from leftfold import Actor, App, command, query
from simulated_cluster.costs import spend

class Desk(Actor[int]):
    sold: list[int] = []

    @command
    def sell(self, buyer: int, cost_ns: int) -> None:
        spend(cost_ns)
        self.sold.append(buyer)

    @command
    def greet(self, cost_ns: int = 0) -> None:
        spend(cost_ns)

    @query
    def look(self, cost_ns: int) -> None:
        spend(cost_ns)

    @query
    def buyers(self) -> list[int]:
        return self.sold

app = App(actors=[Desk])
"""
SALE = build_of(SOURCE)
Desk = SALE.Desk
SERVED, OVERLOADED, NOT_RUN, UNKNOWN = "served", "overloaded", "not run", "unknown"


class Call(NamedTuple):
    buyer: int
    is_query: bool
    began_s: float
    ended_s: float
    outcome: str


class Crowd:
    """Each client has a desk of its own, which records the order of its commands."""

    def __init__(self, cluster, cost_ns, *, clients=4, deadline_s=2, query_share=0):
        self.cluster, self.cost_ns, self.query_share = cluster, cost_ns, query_share
        self.capacity = 1e9 / cost_ns
        self.clients = [cluster.open_client(connect_s=60) for _ in range(clients)]
        self.draw_deadline_s = deadline_s if callable(deadline_s) else lambda: deadline_s
        self.calls, self._buyers, self._waiting = [], count(), 0
        for desk, client in enumerate(self.clients):
            cluster.complete(client.ask(desk, Desk.greet(), deadline_s=60))

    async def arrive(self, load, seconds):
        """Offer this multiple of the capacity."""
        cluster, end_s = self.cluster, self.cluster.now_s + seconds
        while cluster.now_s < end_s:
            cluster.spawn(self._call())
            await asyncio.sleep(cluster.rng.expovariate(load * self.capacity))

    async def _call(self):
        rng, buyer, began_s = self.cluster.rng, next(self._buyers), self.cluster.now_s
        desk, is_query = rng.randrange(len(self.clients)), rng.random() < self.query_share
        send = self.clients[desk].query if is_query else self.clients[desk].ask
        message = Desk.look(self.cost_ns) if is_query else Desk.sell(buyer, self.cost_ns)
        self._waiting += 1
        try:
            await send(desk, message, deadline_s=self.draw_deadline_s())
            outcome = SERVED
        except Overloaded, QueryOverloaded:
            outcome = OVERLOADED
        except ClientError as error:
            outcome = NOT_RUN if error.applied is False else UNKNOWN
        self._waiting -= 1
        self.calls.append(Call(buyer, is_query, began_s, self.cluster.now_s, outcome))

    def goodput(self, seconds, *, is_query=None):
        """The replies of the last seconds, as a share of the capacity."""
        since_s = self.cluster.now_s - seconds
        recent = (call for call in self.calls if call.ended_s > since_s and call.outcome == SERVED)
        return sum(is_query in (None, call.is_query) for call in recent) / seconds / self.capacity

    def outcomes(self, since_s=0):
        """Run until all calls have ended, and count those that began since then."""
        self.cluster.run_until(lambda: not self._waiting, "all calls end")
        return Counter(call.outcome for call in self.calls if call.began_s >= since_s)

    def check(self):
        """No command ran twice or out of order, and each caller was told the truth."""
        self.outcomes()
        ran = set()
        for desk, client in enumerate(self.clients):
            self.cluster.complete(client.ask(desk, Desk.greet(), deadline_s=300), within_s=300)
            buyers = self.cluster.complete(client.query(desk, Desk.buyers(), deadline_s=100))
            assert buyers == sorted(set(buyers)), f"twice or out of order at desk {desk}"
            ran.update(buyers)
        for call in self.calls:
            if not call.is_query and call.outcome != UNKNOWN:
                assert (call.buyer in ran) == (call.outcome == SERVED), call
