"""Open-loop latency: commands are due at a fixed rate, regardless of replies.

Every millisecond, or less often at a low rate, a burst is due on each connection. Latency is
measured from when a command was due, not from when it could be sent, which avoids coordinated
omission: if the replica stalls, all the commands that pile up count as late. The frames are
pre-encoded, and latencies are computed after the last reply.
"""

import gc
import select
import time
from array import array
from collections.abc import Sequence

from attrs import define, field, frozen

from ....runtime.errors import OperatorError
from ..measure.steal_time import CpuTicks
from .connection import STALLED_S
from .frames_load import FramesConnection, Replies, connect_frames, transfers
from .resp_load import RespConnection, connect_resp

BURST_NS = 1_000_000
CONNECTIONS = 4


@frozen
class Latencies:
    """The result of one run, in human-readable units."""

    commands: int
    per_second: float
    p50_ms: float
    p99_ms: float
    p999_ms: float
    max_ms: float
    longest_stall_ms: float
    """The longest time without a reply."""


@frozen
class Schedule:
    """When commands are due: one burst per connection at every interval."""

    connections: int
    burst: int
    interval_ns: int
    seconds: int

    @classmethod
    def of(cls, per_second: float, seconds: int) -> Schedule:
        """Make the schedule for this rate. If the rate is too low to give each of CONNECTIONS a
        command every millisecond, only one connection is used.
        """
        connections = CONNECTIONS if per_second * BURST_NS / 1e9 >= CONNECTIONS else 1
        burst = max(1, round(per_second / connections * BURST_NS / 1e9))
        # The burst has been rounded, so adjust the interval to keep the rate.
        interval_ns = max(1, int(burst * connections / per_second * 1e9))
        return cls(connections, burst, interval_ns, seconds)

    @property
    def per_second(self) -> float:
        """The rate of all connections together."""
        return self.burst * self.connections / self.interval_ns * 1e9

    @property
    def count(self) -> int:
        """The number of commands on each connection."""
        return self.burst * max(1, self.seconds * 1_000_000_000 // self.interval_ns)


@define(eq=False)
class OpenLoop:
    """A load that is connected and encoded; `run()` sends it."""

    connections: Sequence[FramesConnection | RespConnection]
    replies: Replies
    schedule: Schedule
    took_ns: array[int] = field(factory=lambda: array("q"), init=False)
    """The latency of each command."""
    elapsed_ns: int = field(default=0, init=False)
    """The time from the first burst to the last reply."""
    stall_ns: int = field(default=0, init=False)
    """The longest time without a reply."""
    steal_percent: float = field(default=0.0, init=False)

    @classmethod
    def connect(
        cls, host: str, port: int, accounts: int, per_second: float, seconds: int
    ) -> OpenLoop:
        """Connect, and encode enough transfers for `seconds` at this rate."""
        schedule = Schedule.of(per_second, seconds)
        connections, replies = connect_frames(host, port, schedule.connections)
        for connection in connections:
            connection.load(
                transfers(connection.index, schedule.count, accounts), connection.window
            )
            connection.link.setblocking(False)
        return cls(connections, replies, schedule)

    @classmethod
    def connect_resp(cls, host: str, port: int, per_second: float, seconds: int) -> OpenLoop:
        """Connect to a server that speaks Redis's protocol, and encode enough INCR commands."""
        schedule = Schedule.of(per_second, seconds)
        connections, replies = connect_resp(host, port, schedule.connections)
        for connection in connections:
            connection.load(schedule.count, connection.window)
            connection.link.setblocking(False)
        return cls(connections, replies, schedule)

    def run(self) -> Latencies:
        """Send every burst when it is due."""
        gc.collect()
        gc.disable()
        ticks = CpuTicks.now()
        try:
            arrivals = self._run()
        finally:
            gc.enable()
        self.elapsed_ns = arrivals[-1][0]
        self.steal_percent = ticks.steal_percent()
        self._compute_latencies(arrivals)
        tally = self.replies.tally
        if tally.failures or tally.refused:
            raise OperatorError(f"{tally.failures} failed and {tally.refused} were refused.")
        return self._latencies()

    def close(self) -> None:
        """Close the sessions and the connections."""
        for connection in self.connections:
            connection.close()

    def _run(self) -> list[tuple[int, int, int]]:
        """Return (time since the start, connection, last request answered) for each read."""
        arrivals: list[tuple[int, int, int]] = []
        links = [connection.link for connection in self.connections]
        by_link = {connection.link: connection for connection in self.connections}
        unfinished = len(self.connections)
        # `highest` has the number of the last answered request on each connection. A connection may
        # be at most its `window` ahead of that. Below, `due` counts the bursts that are due by now,
        # and `full` lists the connections whose sockets could not take everything.
        highest = self.replies.highest
        burst, interval_ns = self.schedule.burst, self.schedule.interval_ns
        began_ns = time.monotonic_ns()
        last_reply_ns = began_ns
        while unfinished:
            now_ns = time.monotonic_ns()
            due = (now_ns - began_ns) // interval_ns + 1
            full: list[int] = []
            for connection in self.connections:
                last_due = min(due * burst, connection.count)
                # What the window does not allow yet is sent once it does.
                last_allowed = highest[connection.index] + connection.window
                if not connection.send_upto(min(last_due, last_allowed)):
                    full.append(connection.index)
            wait_ns = began_ns + due * interval_ns - time.monotonic_ns()
            writing = [self.connections[at].link for at in full]
            ready, _, _ = select.select(links, writing, [], max(0, wait_ns) / 1e9)
            now_ns = time.monotonic_ns()
            for link in ready:
                connection = by_link[link]
                before = highest[connection.index]
                connection.receive(self.replies)
                replied = highest[connection.index]
                if replied > before:
                    arrivals.append((now_ns - began_ns, connection.index, replied))
                    self.stall_ns = max(self.stall_ns, now_ns - last_reply_ns)
                    last_reply_ns = now_ns
                    if replied == connection.count:
                        unfinished -= 1
            if now_ns - last_reply_ns > STALLED_S * 1e9:
                raise OperatorError(f"No reply for {STALLED_S:.0f} s.")
        return arrivals

    def _compute_latencies(self, arrivals: list[tuple[int, int, int]]) -> None:
        """Fill `took_ns`. Each read has answered all requests of its connection since the last
        read, and request `number` was due with burst `number // burst`."""
        done = [0] * len(self.connections)
        burst, interval_ns = self.schedule.burst, self.schedule.interval_ns
        for at_ns, connection, replied in arrivals:
            for number in range(done[connection], replied):
                self.took_ns.append(at_ns - number // burst * interval_ns)
            done[connection] = replied

    def _latencies(self) -> Latencies:
        took = sorted(self.took_ns)

        def percentile_ms(percent: float) -> float:
            return took[min(len(took) - 1, int(len(took) * percent / 100))] / 1e6

        return Latencies(
            commands=len(took),
            per_second=len(took) / self.schedule.seconds,
            p50_ms=percentile_ms(50),
            p99_ms=percentile_ms(99),
            p999_ms=percentile_ms(99.9),
            max_ms=took[-1] / 1e6,
            longest_stall_ms=self.stall_ns / 1e6,
        )
