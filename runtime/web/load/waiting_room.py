"""Where users' requests wait, unsent, while the leader has more than it can do. No I/O.

The leader gives each session an equal share, and a web server has one for each page. If it passed
all requests on, its many pages would shut out every other client. So once the leader reports a
queue, only as many requests are in flight as it has lately answered in a fraction of a second.

Guarantees: users take turns, and each user's requests start in order. A request leaves the room once:
it starts, is withdrawn, or is turned away.
"""

import asyncio
from collections import OrderedDict, deque
from collections.abc import Callable, Hashable
from math import inf

from attrs import define, field

IN_FLIGHT_MIN = 4
CROWDED_FACTOR = 2
"""A request is in for a long wait if this many times the number in flight are ahead of it."""
HURRIED_FACTOR = 0.25
"""Replaces CROWDED_FACTOR for a *hurried* request, which already loses much time because the web
server's event loop lags (overload.py)."""


@define(eq=False)
class Ticket:
    """One request's place in the room."""

    user: Hashable
    since_s: float
    start: Callable[[], object]
    turn_away: Callable[[], object] = lambda: None
    has_started: bool = False


@define(eq=False)
class WaitingRoom:
    """A fair queue of requests. Each ticket that has started is in flight until `finish` counts
    it."""

    is_limited: bool = False
    ceiling: float = inf
    """The most requests in flight while the room is limited, however fast the leader answers."""
    waiting: int = field(default=0, init=False)
    in_flight: int = field(default=0, init=False)
    _lines: OrderedDict[Hashable, OrderedDict[Ticket, None]] = field(
        factory=OrderedDict[Hashable, OrderedDict[Ticket, None]], init=False
    )
    """Each user's waiting tickets, in the order of the users' turns."""
    _answers_s: deque[float] = field(factory=deque[float], init=False)
    """When the recent requests were answered. Only `limit` forgets them, so while the leader reports no
    queue, the number in flight doubles with each round trip."""
    _expected: dict[Hashable, int] = field(factory=dict[Hashable, int], init=False)
    """How many requests are being logged in, by sender."""
    _expected_count: int = field(default=0, init=False)

    @property
    def in_flight_max(self) -> int:
        """The most requests in flight. The limit applies only while the room `is_limited`."""
        return int(min(IN_FLIGHT_MIN + len(self._answers_s), self.ceiling))

    def is_crowded_for(self, user: Hashable, *, is_hurried: bool = False) -> bool:
        """Whether this user's next request would probably wait long."""
        # Each other waiting user may go once before each of this user's requests.
        turns = 1 + len(self._lines.get(user, ()))
        return self._are_many(min(self.waiting, turns * len(self._lines)), is_hurried)

    def will_be_crowded_for(self, sender: Hashable, *, is_hurried: bool) -> bool:
        """Whether this user's next request would wait long, once the expected requests have
        arrived. Thousands may be read before the first of them gets here.

        The estimate of the requests ahead is that of `is_crowded_for`, plus the same estimate among
        the expected requests, less the free places in flight.
        """
        turns = 1 + len(self._lines.get(sender, ()))
        waiting = min(self.waiting, turns * len(self._lines))
        turns += self._expected.get(sender, 0)
        expected = min(self._expected_count, turns * len(self._expected))
        free = max(0, self.in_flight_max - self.in_flight)
        return self._are_many(waiting + expected - free, is_hurried)

    def _are_many(self, ahead: int, is_hurried: bool) -> bool:
        return ahead > (HURRIED_FACTOR if is_hurried else CROWDED_FACTOR) * self.in_flight_max

    def expect(self, sender: Hashable) -> None:
        """Count a request that is on its way here, until `arrive` or `forget_expected`."""
        self._expected[sender] = self._expected.get(sender, 0) + 1
        self._expected_count += 1

    def arrive(self, sender: Hashable) -> None:
        """Record that a request which may have been expected is here, or that its login has
        failed."""
        if count := self._expected.pop(sender, 0):
            self._expected_count -= 1
            if count > 1:
                self._expected[sender] = count - 1

    def forget_expected(self) -> None:
        """Forget the requests that were expected. Call this often, since some never arrive, such as
        a foreign origin's."""
        self._expected.clear()
        self._expected_count = 0

    def limit(self, since_s: float) -> None:
        """Keep about as many requests in flight as have been answered since this time."""
        self.is_limited = True
        while self._answers_s and self._answers_s[0] < since_s:
            self._answers_s.popleft()

    def widen(self, count: int, now_s: float) -> None:
        """Allow this many more in flight, as if they had just been answered."""
        self._answers_s.extend([now_s] * count)

    def lift_limit(self) -> None:
        """Let each request start at once again."""
        assert not self.waiting
        self.is_limited, self.ceiling = False, inf
        self._answers_s.clear()

    def pass_through(self) -> bool:
        """Start a request without a ticket, if it need not wait."""
        if self.is_limited and (self._lines or self.in_flight >= self.in_flight_max):
            return False
        self.in_flight += 1
        return True

    def enter(self, ticket: Ticket) -> None:
        """Start a request, now or in its turn."""
        self._lines.setdefault(ticket.user, OrderedDict())[ticket] = None
        self.waiting += 1
        self._start_next()

    async def wait_for_turn(self, user: Hashable, now_s: float) -> bool:
        """Returns whether the request has started. One that is cancelled leaves nothing behind."""
        decided = asyncio.Event()
        ticket = Ticket(user, now_s, decided.set, decided.set)
        self.enter(ticket)
        try:
            await decided.wait()
        except asyncio.CancelledError:
            if ticket.has_started:
                self.finish(None)
            else:
                self.withdraw(ticket)
            raise
        return ticket.has_started

    def withdraw(self, ticket: Ticket) -> None:
        """Remove a ticket, if it is still waiting."""
        line = self._lines.get(ticket.user)
        if line is not None and ticket in line:
            del line[ticket]
            self.waiting -= 1
            if not line:
                del self._lines[ticket.user]

    def finish(self, answered_s: float | None) -> None:
        """Record that a request is no longer in flight. `answered_s` is None if it has ended
        without an answer."""
        self.in_flight -= 1
        if self.is_limited and answered_s is not None:
            self._answers_s.append(answered_s)
        if self._lines:
            self._start_next()

    def pass_turn(self) -> None:
        """Give up a turn, from a ticket's `start` that has nothing to send. The next ticket starts
        when `start` returns."""
        self.in_flight -= 1

    def turn_away(self, before_s: float) -> None:
        """Remove the requests that have waited since before this time."""
        for line in [*self._lines.values()]:
            while line and (ticket := next(iter(line))).since_s < before_s:
                self.withdraw(ticket)
                ticket.turn_away()

    def start_all(self) -> None:
        """Start the requests that wait, whatever the limit."""
        was_limited, self.is_limited = self.is_limited, False
        self._start_next()
        self.is_limited = was_limited

    def _start_next(self) -> None:
        while self._lines and not (self.is_limited and self.in_flight >= self.in_flight_max):
            user, line = next(iter(self._lines.items()))
            self._lines.move_to_end(user)
            ticket = next(iter(line))
            self.withdraw(ticket)
            self.in_flight += 1
            ticket.has_started = True
            ticket.start()
