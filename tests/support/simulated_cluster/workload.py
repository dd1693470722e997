"""The smallest app that a campaign runs, its clients, and the checks of what they saw.

Each command adds 1 to a tally and carries a token of its own, so replies and events show whether it
was applied exactly once (I9), and in which order.
"""

import asyncio
import contextlib
import itertools
from collections import Counter

from linearizability import checker

from leftfold import (
    AnswerForgotten,
    Disconnected,
    DiskFull,
    EventsLost,
    MemoryFull,
    NoSuchActor,
    SessionExpired,
    TimedOut,
    Unknown,
)
from leftfold.actors.limits import MESSAGE_BYTES_MAX

from .builds import build_of
from .checks import Violation, require
from .cluster import Cluster
from .loop import MS, SECOND

SOURCE = """
from hashlib import shake_128

from leftfold import Actor, App, command, event, query, timer
from simulated_cluster.costs import work

@event
class Added:
    tally: int
    token: int
    total: int

class Tally(Actor[int]):
    total: int = 0
    {field}

    @command
    def add(self, token: int, padding: bytes) -> int:
        work("add", self.key)
        self.total += 1
        self.context.emit(Added(self.key, token, self.total))
        return self.total

    @query
    def read(self) -> int:
        work("read", self.key)
        return self.total

class Alarm(Actor[int]):
    rung: list[int] = []

    @command
    def set(self, token: int, after_ns: int) -> None:
        self.context.set_timer(Alarm.ring(token), after_ns=after_ns)

    @timer
    def ring(self, token: int) -> None:
        work("ring", token)
        self.rung.append(token)

    @query
    def tokens(self) -> list[int]:
        return self.rung

class Ballast(Actor[int]):
    data: bytes = b""

    @command
    def fill(self, size: int) -> int:
        self.data = shake_128(b"%d" % self.key).digest(size)
        return {number}  # Replicas that changed the build at different entries would disagree.

app = App(actors=[Tally, Alarm, Ballast], name="tallies")
"""
BUILDS = 3
KEYS = 3
BURST_MAX = 24
LARGE_EVERY = 16
"""With padding, one in this many additions is nearly as large as a message may be."""
SILENCE_SHARE, SILENCE_S = 0.1, (1.5, 5)


def tallies(number=0):
    """The app's successive builds. Their clients can be used with each other."""
    return build_of(source_of(number))


def source_of(number):
    return SOURCE.format(number=number, field="note: str = ''" if number else "")


@contextlib.contextmanager
def loaded(size=3, *, build=None, pause_s=0.1, ballast_bytes=0, **settings):
    """A cluster under load, for a scenario. At the end, check what the clients saw, and that the
    replicas that run have the same state."""
    with Cluster(build or tallies(), size, **settings) as cluster:
        workload = Workload(cluster, pause_s=pause_s, ballast_bytes=ballast_bytes)
        workload.wait_until_served()
        yield cluster, workload
        workload.finish()
        cluster.converge()


class Workload:
    """`clients` sessions, each with two tasks that pause for up to `pause_s` between calls."""

    def __init__(self, cluster, *, clients=2, pause_s=0.3, padding_bytes=0, ballast_bytes=0):
        self.cluster, self.rng, self.app = cluster, cluster.rng, tallies()
        self.pause_s, self.padding_bytes, self.ballast_bytes = pause_s, padding_bytes, ballast_bytes
        self.may_forget = False
        """Whether old replies and events may be gone."""
        self.may_expire = False
        """Whether sessions time out within a run. Clients then fall silent for longer than that."""
        self._silent_until_s = [0] * clients
        self._expired_in_silence = set()
        self._must_be_served = False
        self.submitted = {}
        """The client and the turn of each token's last attempt."""
        self._turns = itertools.count()
        self.unanswered = {}
        """The key of each token that was sent, until it is answered. An expired session leaves some."""
        self.unanswered_alarms = set()
        self.history = []
        self.totals = {}
        """The key and the reply of each token that was answered."""
        self.applied = 0
        """How many commands the tallies have counted in the end."""
        self.alarms = set()
        self.served_ns = [0] * clients
        """For each client, when the last command was sent that has been answered."""
        self.streams = [Stream(self) for _ in range(2)]
        self._tokens = itertools.count(1)
        self._is_over = False
        self._clients = [cluster.spawn(self._client(number)) for number in range(clients)]

    def connect(self):
        return self.cluster.patient_client()

    async def _client(self, number):
        while not self._is_over:
            async with self.connect() as client:
                # Half of the clients start a new session when they reconnect after a silence.
                client.session.is_id_given = number % 2 == 0
                await asyncio.gather(*(self._calls(client, number) for _ in range(2)))

    @contextlib.contextmanager
    def _until_expired(self, client):
        id = client.session.id
        was_gone = id in self._expired_in_silence
        try:
            yield
        except SessionExpired:
            require(self.may_expire, "a session has expired")
            is_later_session = client.session._retired_id != id
            require(not was_gone or is_later_session, "a command has failed for idleness alone")
            self.cluster.reached["expired session"] += 1
        self.cluster.reached["renewed session"] += client.session.id != id

    async def _keep_silent(self, client, number):
        cluster, until_s = self.cluster, self._silent_until_s
        if self.may_expire and self.rng.random() < SILENCE_SHARE:
            until_s[number] = cluster.now_s + self.rng.uniform(*SILENCE_S)
        while cluster.now_s < until_s[number] and not (self._must_be_served or self._is_over):
            await asyncio.sleep(0.1)
            session, machines = client.session, [each.machine for each in cluster if each.is_ready]
            is_idle = not session.waiting() and not session.is_unconfirmed
            if is_idle and any(
                machine.state.index > session._answered_index
                and machine.state.sessions.find(session.id) is None
                for machine in machines
            ):
                self._expired_in_silence.add(session.id)

    async def _calls(self, client, number):
        while not self._is_over and client.session.dead is None:
            await self._keep_silent(client, number)
            with self._until_expired(client):
                await self._call(client, number)
            await asyncio.sleep(self.rng.random() * self.pause_s)

    async def _call(self, client, number):
        rng, app = self.rng, self.app
        key, draw = rng.randrange(KEYS), rng.random()
        if draw < 0.5:
            await self._add(client, number, key)
        elif draw < 0.53:
            burst = range(rng.randint(2, BURST_MAX))
            await asyncio.gather(*(self._add(client, number, key) for _ in burst))
        elif draw < 0.85:
            await self._read(client, key)
        elif draw < 0.92:
            token = next(self._tokens)
            self.unanswered_alarms.add(token)
            await self._ask(client, 0, app.Alarm.set(token, rng.randrange(1500 * MS)))
            self.unanswered_alarms.remove(token)
            self.alarms.add(token)
        else:
            await self._ask(client, rng.randrange(8), app.Ballast.fill(self.ballast_bytes))

    async def _ask(self, client, key, command, token=None):
        """Execute a command. Returns its reply, or None if that has been forgotten."""
        while True:
            self.submitted[token] = client, next(self._turns)
            try:
                try:
                    return await client.ask(key, command, deadline_s=self.rng.choice((0.3, None)))
                except Unknown as unknown:
                    self.cluster.reached["unknown outcome"] += 1
                    return await client.resolve(unknown)
            except Disconnected, DiskFull, MemoryFull:  # None was applied.
                require(client.session.dead is None, f"a session has ended: {client.session.dead}")
                await asyncio.sleep(0.3)
            except AnswerForgotten:
                require(self.may_forget, "a reply was forgotten")
                self.cluster.reached["forgotten reply"] += 1
                return None

    async def _add(self, client, number, key):
        token, called_ns = next(self._tokens), self.cluster.loop.now_ns
        padding = bytes(self.rng.randrange(self.padding_bytes + 1))
        may_be_large = self.padding_bytes and client.session.frame_bytes_max > MESSAGE_BYTES_MAX
        if may_be_large and token % LARGE_EVERY == 0:
            padding = bytes(MESSAGE_BYTES_MAX - 32)
            self.cluster.reached["large message"] += 1
        total = None
        self.unanswered[token] = key
        with self._until_expired(client):
            total = await self._ask(client, key, self.app.Tally.add(token, padding), token)
            self.totals[token] = self.unanswered.pop(token), total
            self.served_ns[number] = max(self.served_ns[number], called_ns)
        returned_ns = checker.NEVER if total is None else self.cluster.loop.now_ns
        self.history.append(checker.Operation("add", 1, total, called_ns, returned_ns, key))

    async def _read(self, client, key):
        called_ns = self.cluster.loop.now_ns
        try:
            total = await client.query(key, self.app.Tally.read(), deadline_s=2)
        except NoSuchActor:
            total = 0
        except TimedOut, DiskFull, MemoryFull:
            return None
        returned_ns = self.cluster.loop.now_ns
        self.history.append(checker.Operation("read", None, total, called_ns, returned_ns, key))
        return total

    def wait_until_served(self, within_s=10):
        """Run until every client has had a new command answered."""
        since_ns = self.cluster.loop.now_ns
        self._must_be_served = True
        self.cluster.run_until(
            lambda: min(self.served_ns) > since_ns, "every client is served again", within_s
        )
        self._must_be_served = False

    def longest_wait_s(self, since_s=0):
        """The longest that a command has taken, of those answered since then."""
        since_ns = since_s * SECOND
        adds = (call for call in self.history if call.f == "add" and call.returned_ns >= since_ns)
        return max(call.returned_ns - call.called_ns for call in adds) / SECOND

    def finish(self):
        """Let the calls end in a cluster that works, and check all that the clients saw."""
        self._is_over = True
        cluster = self.cluster
        cluster.run_until(lambda: all(task.done() for task in self._clients), "all calls end")
        for task in self._clients:
            task.result()
        cluster.complete(self._check_state())
        verdict = checker.check(self.history, checker.Counter())
        require(verdict, str(verdict))
        for stream in self.streams:
            cluster.run_until(stream.is_complete, "a subscriber has every event")
            stream.check()

    async def _check_state(self):
        async with self.connect() as client:
            for key in range(KEYS):
                added = sum(key == other for other, _ in self.totals.values())
                while (total := await self._read(client, key)) is None:
                    pass
                in_doubt = sum(key == other for other in self.unanswered.values())
                require(
                    added <= total <= added + in_doubt,
                    f"I9: {added} commands, and {in_doubt} in doubt, added {total} to tally {key}",
                )
                self.applied += total
            rung = []
            for _ in range(20 * bool(self.alarms)):
                rung = await client.query(0, self.app.Alarm.tokens())
                if self.alarms <= {*rung}:
                    break
                await asyncio.sleep(0.3)
            expected = self.alarms | (self.unanswered_alarms & {*rung})
            require(sorted(rung) == sorted(expected), f"timers {self.alarms} fired as {rung}")


class Stream:
    """A subscriber to all events, at whichever replica it finds."""

    def __init__(self, workload):
        self.workload = workload
        self.events = []
        self.is_lost = False
        workload.cluster.spawn(self._read())

    async def _read(self):
        workload = self.workload
        async with workload.connect() as client:
            try:
                async for event in client.subscribe(message=workload.app.Added, after=(0, 0, 0)):
                    self.events.append(event)
            except EventsLost:
                if not workload.may_forget:
                    raise Violation("a subscriber has lost events") from None
                workload.cluster.reached["lost events"] += 1
                self.is_lost = True

    def is_complete(self):
        return self.is_lost or len(self.events) >= self.workload.applied

    def check(self):
        """I8: the events are those of the answered commands, each once and in order."""
        positions, counts = [event.position for event in self.events], Counter()
        require(positions == sorted(set(positions)), "events are out of order")
        tokens = [event.message.token for event in self.events]
        require(len(tokens) == len({*tokens}), "I9: a command has two events")
        turns = {}
        for event in self.events:
            added = event.message
            client, turn = self.workload.submitted[added.token]
            require(turn > turns.get(client, -1), f"{added} was overtaken by a later command")
            turns[client] = turn
            counts[added.tally] += 1
            require(added.total == counts[added.tally], f"{added} follows a gap, or is repeated")
            in_doubt = self.workload.unanswered.get(added.token), None
            key, total = self.workload.totals.get(added.token, in_doubt)
            require(
                key == added.tally and total in (added.total, None), f"{added} had reply {total}"
            )
