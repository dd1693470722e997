"""Visitors pass through a tiny table of sessions, amid failovers, lost replies and late duplicates.
In every other seed, they also wait in the leader's queue. No command runs twice or out of order (I9).

The visitors send the frames that pages and released web servers send. The page's own script meets
eviction in tests/runtime/web/script/outbox_model.mjs.
"""

import asyncio
from collections import Counter
from contextlib import suppress
from itertools import count

import pytest
from campaign_length import fresh_seeds, rounds
from simulated_cluster import Cluster
from simulated_cluster.builds import build_of

from leftfold.actors.protocol.slot_layout import SessionKind, Status
from leftfold.actors.schema.routes import encode_body
from leftfold.runtime.protocol import client_frames as frames

SOURCE = """
from leftfold import Actor, App, command
from simulated_cluster.costs import spend

class Clicks(Actor[str]):
    numbers: list[int] = []

    @command
    def click(self, number: int) -> list[int]:
        self.numbers.append(number)
        return self.numbers

    @command
    def work(self) -> None:
        spend(2_000_000)

app = App(actors=[Clicks], name="clicks")
"""
PAGES, CLICKS, HTTP_CALLS = 5, 5, 2


class Replies(asyncio.Protocol):
    def __init__(self):
        self.queue, self._decoder = asyncio.Queue(), frames.Decoder()

    def data_received(self, data):
        for frame in self._decoder.receive(data):
            if isinstance(frame, frames.Reply):
                self.queue.put_nowait(frame)


class Crowd:
    def __init__(self, cluster, seen):
        self.cluster, self.rng, self.seen = cluster, cluster.rng, seen
        routes = cluster.leader().machine.app.commands
        (self.click_id,) = (id for id in routes if routes[id].method.name.endswith("click"))

    def click(self, id, request, key, number):
        body = encode_body({"number": number})
        return frames.command(self.click_id, id, request, 1, key.encode(), body)

    async def send(self, data, request, after_s):
        """The reply to one attempt on a new connection, or None."""
        await asyncio.sleep(after_s)
        if leader := self.cluster.current_leader():
            with suppress(OSError):
                async with asyncio.timeout(self.rng.choice((0.05, 0.3))):
                    transport, replies = await self.cluster._connect(Replies(), leader.address)
                    try:
                        transport.write(frames.hello() + data)
                        while (reply := await replies.queue.get()).request != request:
                            pass
                        self.seen["amid a queue"] += leader.counter("requests_queued") > 0
                        return reply
                    finally:
                        transport.close()
        return None

    async def call(self, data, request):
        """The reply, and whether the frames were sent more than once."""
        for attempt in count():
            reply = await self.send(data, request, self.rng.uniform(0, 0.1 if attempt else 0.01))
            if reply is not None and self.rng.random() < 0.65:
                return reply, attempt > 0
            self.cluster.spawn(self.send(data, request, self.rng.uniform(0, 0.4)))

    async def page(self, key):
        """Returns the clicks that it was told have run."""
        id, index, number, answered = None, 0, 0, []
        while number < CLICKS:
            if id is None:
                id, requests = self.rng.randbytes(16), count(1)
                opening = frames.open_session(id, b"", SessionKind.EVICTABLE, index)
                reply, _ = await self.call(opening, 0)
                self.seen[f"OPEN: {Status(reply.status).name}"] += 1
            else:
                request = next(requests)
                reply, was_resent = await self.call(self.click(id, request, key, number), request)
                self.seen[f"click: {Status(reply.status).name}"] += 1
                answered += [number] * (reply.status == Status.OK)
                number += reply.status == Status.OK or was_resent
            assert reply.status in (Status.OK, Status.SESSION_EXPIRED)
            if reply.status != Status.OK:
                id, index = None, reply.index
        return answered

    async def http(self, key):
        """A web server resends OPEN together with the command."""
        for number in range(HTTP_CALLS):
            id = self.rng.randbytes(16)
            reply, _ = await self.call(frames.open_session(id) + self.click(id, 1, key, number), 1)
            assert reply.status == Status.OK
        return range(HTTP_CALLS)


def run(seed, seen):
    build, is_overloaded = build_of(SOURCE), seed % 2 == 1
    limits = {"sessions_max": HTTP_CALLS + 2 + is_overloaded}
    with Cluster(build, seed=seed, replicated=limits) as cluster:
        crowd, rng = Crowd(cluster, seen), cluster.rng
        if is_overloaded:
            bulk = cluster.spawn(
                cluster.open_client().ask_many([("bulk", build.Clicks.work())] * 1000)
            )
        visits = {str(key): cluster.spawn(crowd.page(str(key))) for key in range(PAGES)}
        visits["http"] = cluster.spawn(crowd.http("http"))
        for _ in range(2):
            cluster.run(rng.uniform(0.02, 0.15))
            leader = cluster.leader()
            if rng.random() < 0.5:
                cluster.snapshot(leader)
            leader.kill()
            leader.start()
            cluster.wait_until_ready()
        answered = {key: cluster.complete(visit) for key, visit in visits.items()}
        if is_overloaded:
            cluster.complete(bulk)
        cluster.run(0.5)  # The last duplicates arrive.
        for key, numbers in answered.items():
            ran = cluster.ask(key, build.Clicks.click(CLICKS))
            assert ran == sorted({*ran, *numbers}), key
        cluster.converge()


@pytest.mark.long
@pytest.mark.timeout(3_600)
@pytest.mark.parametrize("fresh", [0, pytest.param(200, marks=pytest.mark.long)])
def test_no_command_runs_twice_or_out_of_order(fresh):
    seen = Counter()
    for seed in fresh_seeds(rounds(fresh)) if fresh else range(4):
        run(seed, seen)
    print(seen)
    assert seen["amid a queue"]
    assert seen["click: OK"] and seen["click: SESSION_EXPIRED"] and seen["OPEN: SESSION_EXPIRED"]
