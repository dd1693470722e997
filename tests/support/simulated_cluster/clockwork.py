"""Timers for the app of workload.py: schedules, chains, jobs, deadlines and bursts, and a client that
keeps starting them.

Each *errand* has an actor of its own, and ends by itself, so a clock that jumps adds little work. However
late its timers fire, it must end with the count that it has in an author's test.
"""

import asyncio
import contextlib
import itertools
from datetime import timedelta

from leftfold import AnswerForgotten, DiskFull, MemoryFull, SessionExpired

from . import workload
from .builds import build_of
from .checks import require
from .loop import MS, SECOND

SOURCE = """
from datetime import timedelta

from simulated_cluster.costs import spend

class Saver(Actor[int]):
    nights: dict[int, int] = {}

    @command(internal=True)
    def earn(self, errand: int, night: int) -> None:
        spend(300_000)
        if self.nights.get(errand, 0) == night - 1:
            self.nights[errand] = night

class Errand(Actor[int]):
    count: int = 0
    ticking: int = 0
    result: int | None = None

    @command
    def deposit(self, periods: int, every: timedelta) -> None:
        self.ticking = self.context.schedule(Errand.tick(), every=every)
        self.context.set_timer(Errand.end(), at=self.context.now + periods * every)

    @command
    def chain(self, links: int, step: timedelta) -> None:
        self.context.set_timer(Errand.link(links, step), after=step)
        self.context.set_timer(Errand.end(), after=(links + 0.5) * step)

    @timer
    def link(self, links: int, step: timedelta) -> None:
        self.count += 1
        if links > 1:
            self.context.set_timer(Errand.link(links - 1, step), at=self.context.due + step)

    @command
    def repeat(self, times: int) -> None:
        self.context.set_timer(Errand.again(times), after_ns=0)

    @timer
    def again(self, times: int) -> None:
        self.count += 1
        follower = Errand.again(times) if self.count < times else Errand.end()
        self.context.set_timer(follower, at=self.context.due)

    @command
    def burst(self, size: int, cost_ns: int, after_ns: int) -> None:
        for _ in range(size):
            self.context.set_timer(Errand.toil(cost_ns) if cost_ns else Errand.tick(), after_ns=after_ns)
        self.context.set_timer(Errand.end(), after_ns=after_ns)

    @command
    def crowd(self, rooms: int, cost_ns: int, every: timedelta, until_ns: int) -> None:
        for _ in range(rooms):
            self.context.set_timer(Errand.frame(cost_ns, every), after=every)
        self.context.set_timer(Errand.end(), after_ns=until_ns)

    @timer
    def frame(self, cost_ns: int, every: timedelta) -> None:
        if self.result is None:
            spend(cost_ns)
            self.context.set_timer(Errand.frame(cost_ns, every), after=every)

    @command
    def nightly(self, nights: int, every: timedelta, savers: int) -> None:
        for key in range(savers):
            Saver.at(key).nights[self.key] = 0
        self.ticking = self.context.schedule(Errand.night(nights, savers), every=every)

    @timer
    def night(self, nights: int, savers: int) -> None:
        self.count += 1
        is_last = self.count == nights
        if is_last:
            self.context.cancel_timer(self.ticking)
        then = {"then": Errand.audit(savers)} if is_last else {}
        self.context.for_each(Saver.earn(self.key, self.count), **then)

    @timer
    def audit(self, savers: int) -> None:
        self.result = min(Saver.at(key).nights.pop(self.key) for key in range(savers))

    @timer
    def tick(self) -> None:
        self.count += 1

    @timer
    def toil(self, cost_ns: int) -> None:  # Paces are by method, so slow timers have their own.
        spend(cost_ns)
        self.count += 1

    @timer
    def end(self) -> None:
        if self.ticking:
            self.context.cancel_timer(self.ticking)
        self.result = self.count

    @command
    def bid(self) -> None: ...

    @query
    def look(self) -> int:
        return self.count

"""
APP = 'app = App(actors=[Tally, Alarm, Ballast], name="tallies")'
SAVERS = 12
FRAME = timedelta(microseconds=16_667)
ENDS_WITHIN_S = 30


def with_clockwork(number, wait_s=None):
    """One of the successive builds of `tallies`, with these actors. All but the first have this
    `wait_for_timers_s`, so every seed begins with the default."""
    wait_s = wait_s if number else None
    actors = "[Tally, Alarm, Ballast, Saver, Errand]"
    app = f'app = App(actors={actors}, name="tallies", wait_for_timers_s={wait_s})'
    return build_of(workload.source_of(number).replace(APP, SOURCE + app))


class Clockwork:
    """A client that starts errands until `finish`. Each seed uses only some kinds."""

    def __init__(self, cluster):
        self.cluster, self.rng = cluster, cluster.rng
        self.errand = cluster.build.Errand
        kinds = self._deposit, self._game, self._chain, self._repeat, self._nightly
        self._kinds = self.rng.sample((*kinds, self._lot, self._burst, self._crowd), 3)
        self._expected = {}
        """By key: the command that began an errand, and the count that it must end with."""
        self._keys = itertools.count()
        self._task = cluster.spawn(self._run())

    async def _run(self):
        while True:
            async with self.cluster.patient_client() as client:
                with contextlib.suppress(SessionExpired):
                    while True:
                        with contextlib.suppress(DiskFull, MemoryFull, AnswerForgotten):
                            await self.rng.choice(self._kinds)(client, next(self._keys))
                        await asyncio.sleep(2 * self.rng.random())

    async def _begin(self, client, key, command, count):
        is_ordered = any(r.is_ready and r.machine.active_rules.timers_ordered for r in self.cluster)
        await client.ask(key, command)
        if is_ordered:
            self._expected[key] = command, count

    def _period(self):
        return timedelta(microseconds=self.rng.randint(20_000, 500_000))

    async def _deposit(self, client, key):
        await self._begin(client, key, self.errand.deposit(5, self._period()), 5)

    async def _game(self, client, key):
        """A seed's time goes into the frames, so no two games overlap."""
        frames = self.rng.choice((20, 120))
        await self._begin(client, key, self.errand.deposit(frames, FRAME), frames)
        await asyncio.sleep(frames * FRAME.total_seconds())

    async def _chain(self, client, key):
        await self._begin(client, key, self.errand.chain(6, self._period()), 6)

    async def _repeat(self, client, key):
        await self._begin(client, key, self.errand.repeat(3), 3)

    async def _nightly(self, client, key):
        await self._begin(client, key, self.errand.nightly(4, self._period(), SAVERS), 4)

    async def _lot(self, client, key):
        await self._bid_at_deadline(client, key, 0, 0)

    async def _burst(self, client, key):
        size, cost_ns = self.rng.choice((10, 150)), self.rng.choice((0, 4 * MS))
        await self._bid_at_deadline(client, key, size, cost_ns)

    async def _crowd(self, client, key):
        """Ticks that need half as much time again as there is, and deadlines among them."""
        until_ns = 6 * self.cluster.hardware.commit_ns + SECOND
        every = timedelta(milliseconds=100)
        await self._begin(client, key, self.errand.crowd(30, 5 * MS, every, until_ns), 0)
        for _ in range(2):
            await self._bid_at_deadline(client, next(self._keys), 0, 0)
        await asyncio.sleep(until_ns / SECOND)

    async def _bid_at_deadline(self, client, key, size, cost_ns):
        """Send requests that arrive around the time at which some timers are due."""
        commit_ns = self.cluster.hardware.commit_ns
        after_ns = 3 * commit_ns + self.rng.randrange(500 * MS)
        due_s = self.cluster.now_s + after_ns / SECOND
        await self._begin(client, key, self.errand.burst(size, cost_ns, after_ns), size)

        async def request(send, message):
            spread_s = self.rng.uniform(-commit_ns, commit_ns + size * cost_ns) / SECOND
            await asyncio.sleep(due_s + spread_s - self.cluster.now_s)
            await send(key, message)

        bids = [request(client.ask, self.errand.bid()) for _ in range(3)]
        looks = [request(client.query, self.errand.look()) for _ in range(3)]
        for outcome in await asyncio.gather(*bids, *looks, return_exceptions=True):
            if isinstance(outcome, Exception):
                raise outcome

    def finish(self):
        """Let the errands end in a cluster that works, and check their counts."""
        self._task.cancel()
        cluster = self.cluster
        within_s = cluster.hardware.allow_s(ENDS_WITHIN_S)
        for key, (command, count) in self._expected.items():
            cluster.run_until(
                lambda key=key: self._result(key) is not None, f"{command} ends", within_s
            )
            result = self._result(key)
            require(result == count, f"{command} ends with a count of {result}, and not {count}")

    def _result(self, key):
        if (leader := self.cluster.current_leader()) is None:
            return None
        machine = leader.machine
        cls = next(
            actor.cls for actor in machine.app.actor_types.values() if actor.name == "Errand"
        )
        with contextlib.suppress(KeyError):
            return machine.instance(cls, key).result
        return None
