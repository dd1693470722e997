"""What the web server does while the leader reports a queue (runtime/consensus/admission/admission.py).

The leader sends a *notice* when requests wait in its queue. The web server then keeps only a
limited number of requests *in flight*, and the others wait their turn in a *waiting room*
(waiting_room.py). To *recall* a request is to withdraw it from the leader's queue.

Pages and HTTP clients have a waiting room each, so that neither can starve the other. A page waits for as
long as it takes, and is told that it is behind. An HTTP request that would wait long is turned away,
but only if the overload is *sustained*: the leader keeps working, and requests still arrive at least as fast
as they end. So a single burst, and the backlog of a single pause, are served in full.

The leader also makes requests wait while it works off a backlog of timers. That *wait for timers*
counts as a pause, but it may outlast an HTTP request's time limit. HTTP requests then all wait at
the leader, and are recalled just before their time is up, so that they are known not to have run.

Turning many requests away can *saturate* the web server itself, so that its event loop lags. It
then keeps more requests in flight, since the leader would otherwise run out of work. It also lets
fewer requests wait, since they would be served too late.

With cheap handlers, the web server reaches its capacity before the leader does. The excess then piles up as
connections that it has not accepted, and it is *swamped*. That is a sustained overload too.

Two clocks drive this, and both run only during an overload. A *tick*, every TICK_S, adjusts the
limits. A *period*, of PERIOD_S, compares arrivals with ends, to decide whether the overload is
sustained. Two bounds apply to the HTTP requests in flight: the *limit* follows the leader's pace,
and the *ceiling* the web server's own.

An overload begins in `take`, with a notice, or in `swamped`. It ends in `_tick`. An HTTP request
passes `let_in` before its login and `turns_away` after it, and then `wait_for_turn` and `end_turn`.
The last part of the class tells pages that they are behind, which the code calls *late*.
"""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import Callable, Hashable, Mapping
from functools import cached_property
from math import inf
from statistics import fmean

from attrs import define, field

from ...protocol import client_frames as frames
from ..cluster.cluster_calls import ANSWER_S_MAX, ClusterCalls, TurnedAway
from ..live.live_queries import LiveQueries
from .waiting_room import WaitingRoom
lazy from ..pages.browser_connection import BrowserConnection

TICK_S = 0.1
QUEUED_S = 0.1
"""How long a request should wait at the leader, so that the leader never runs out of them."""
WAIT_S_MAX = 0.5
"""After this wait, an HTTP request may be turned away, and a page is behind."""
RECALL_AFTER_S = 0.8
"""The age at which a request is recalled, in a sustained overload with too many requests in
flight."""
RECALL_S = 2.0
"""The time that is left for a recall, when a request has waited for timers in vain."""
CALM_S = 1.0
"""An overload, or a page's delay, is over once there has been no sign of it for this long."""
PERIOD_S, SUSTAINED_PERIODS = 0.35, 2
"""An overload is sustained after so many periods in a row in which the backlog has not shrunk."""
SHRINKING_SHARE = 0.95
"""The backlog counts as shrinking if the arrivals are below this share of the requests that end."""
BACKLOG_MIN = 100
"""The fewest unaccepted connections that count as a backlog. Fewer also gather while the process
waits for a core."""
LAGS_PER_TRIP = 3
"""A request in flight waits for the event loop to send it, to read its answer, and to pass that on."""
LAG_TICKS, LAG_S_MAX = 5, 0.25
"""The loop's lag is the mean delay of this many ticks, up to this limit."""
SATURATED_LAG_S = 0.05
CEILING_S, CEILING_MIN = 0.4, 100
"""Once the web server itself is the bottleneck, it keeps as many requests in flight as it can serve
in this time, or in a round trip if the lag makes that longer. With fewer, a flood of requests would
leave it time for nothing but refusals."""
CEILING_STEP = 4
"""How many more requests the web server lets into flight in each tick in which it is not
saturated."""
EARLIER_S, EARLIER_ANSWERS_MAX = 10, 20_000
"""The first estimate of capacity is the best of the last EARLIER_S seconds before an overload. The
rate during the overload would not do: a low ceiling would cause a low rate, which would keep the
ceiling low."""
LOST_AFTER_S = 2.0
"""A page's requests stop counting as in flight once none has been answered for this long."""


@define
class Period:
    """What has happened to HTTP requests since `began_s`."""

    began_s: float = 0.0
    arrived: int = 0
    ended: int = 0
    answered: int = 0
    was_queueing: bool = False
    """Whether requests waited at the leader, or here while others were answered."""
    was_paused: bool = False
    """Whether a notice has said that the leader is paused, and so is not working off its queue."""

    @property
    def was_overloaded(self) -> bool:
        """Whether the leader was busy and advancing, and the backlog has not shrunk."""
        has_shrunk = self.arrived <= SHRINKING_SHARE * self.ended
        return self.was_queueing and not self.was_paused and not has_shrunk


@define(eq=False)
class BacklogWatch:
    """Reports a port's backlog that does not shrink, as that of a single burst would."""

    on_swamped: Callable[[], None]
    _length: int = field(default=0, init=False)
    """The backlog's length at the start of this period."""
    _began_s: float = field(default=0.0, init=False)
    _overloaded_periods: int = field(default=0, init=False)

    def observe(self, length: int, now_s: float) -> None:
        """Record that `length` connections still wait after a batch has been accepted."""
        # While a backlog persists, compare its length only once in each period.
        backlog_persists = min(length, self._length) >= BACKLOG_MIN
        if backlog_persists and now_s < self._began_s + PERIOD_S:
            return
        has_lasted = BACKLOG_MIN <= self._length <= length
        self._overloaded_periods = self._overloaded_periods + 1 if has_lasted else 0
        self._length, self._began_s = length, now_s
        if self._overloaded_periods >= SUSTAINED_PERIODS:
            self.on_swamped()


@define(eq=False, slots=False)
class Overload:
    """The web server's response to overload. It has nothing to do until the leader sends a notice,
    or the web server is swamped."""

    calls: ClusterCalls
    live: LiveQueries
    browsers: Mapping[bytes, BrowserConnection]
    """The pages' connections, by their session in the cluster."""
    pages: WaitingRoom = field(factory=WaitingRoom, init=False)
    http: WaitingRoom = field(factory=WaitingRoom, init=False)
    _noticed_s: float = field(default=-inf, init=False)
    """When the leader's last notice arrived."""
    _timers_noticed_s: float = field(default=-inf, init=False)
    """When a notice last said that requests wait for timers."""
    _waited_s: float = field(default=-inf, init=False)
    """When an HTTP request last found no room."""
    _ticked_s: float = field(default=0.0, init=False)
    _period: Period = field(factory=Period, init=False)
    _overloaded_periods: int = field(default=0, init=False)
    """How many periods in a row have been overloaded."""
    _capacity_per_s: float = field(default=0.0, init=False)
    """The highest rate of answers to HTTP requests in a period of this overload, or just before it."""
    _earlier_answers_s: deque[float] = field(
        factory=lambda: deque(maxlen=EARLIER_ANSWERS_MAX), init=False
    )
    """When the latest HTTP requests were answered."""
    _lags_s: deque[float] = field(factory=lambda: deque(maxlen=LAG_TICKS), init=False)
    _lag_s: float = field(default=0.0, init=False)
    """By how much the event loop has lately run its timers late."""
    _late_s: dict[BrowserConnection, float] = field(factory=dict, init=False)
    """The pages that are behind, with the time of the last sign of that."""
    _outdated: dict[BrowserConnection, tuple[int, float]] = field(factory=dict, init=False)
    """The pages that wait for live answers: the index of their last ones, and since when."""

    @cached_property
    def _clock(self) -> Callable[[], float]:
        """The time of the running loop."""
        return asyncio.get_running_loop().time

    def take(self, notice: frames.Frame) -> None:
        """Take the leader's notice that a session's requests are waiting."""
        assert isinstance(notice, frames.Queued)
        now_s = self._noticed_s = self._clock()
        self._begin(now_s)
        self.calls.may_recall = True
        self._period.was_queueing = True
        self._period.was_paused |= notice.is_paused
        if notice.is_for_timers:
            self._timers_noticed_s = now_s
            self._overloaded_periods = 0  # A pause is not a sustained overload.
        # Allow as many requests in flight as were answered during one request's round trip: its
        # service, a short wait at the leader, and the delays in this event loop.
        trip_began_s = now_s - notice.service_ms / 1e3 - QUEUED_S - LAGS_PER_TRIP * self._lag_s
        for room in (self.pages, self.http):
            room.limit(trip_began_s)
        if notice.waited_ms >= 1e3 * WAIT_S_MAX and (page := self.browsers.get(notice.session)):
            self._note_late(page, now_s)

    def swamped(self) -> None:
        """Record that connections keep arriving faster than the web server can serve them."""
        now_s = self._clock()
        if not self.http.is_limited:
            self._begin(now_s)
            # The leader has time to spare, so there is no reason to start with only a few.
            self.http.widen(round(CEILING_S * self._capacity_per_s), now_s)
        if not self._period.was_paused:
            # `BacklogWatch` has already waited for enough periods, so the overload is sustained.
            self._waited_s = now_s
            self._overloaded_periods = SUSTAINED_PERIODS

    def _begin(self, now_s: float) -> None:
        """Begin an overload, unless one is in progress: limit the HTTP requests in flight, and
        start ticking."""
        if not self.http.is_limited:
            # Estimate the capacity as the most answers in any one of the last few seconds.
            answers_by_age = Counter(int(now_s - at_s) for at_s in self._earlier_answers_s)
            self._capacity_per_s = max(answers_by_age[age_s] for age_s in range(EARLIER_S))
            self.http.limit(now_s)
            self._period, self._ticked_s = Period(now_s), now_s
            self._tick_later()

    def closed(self, page: BrowserConnection) -> None:
        """Forget a page that is gone."""
        self._late_s.pop(page, None)

    def reconnected(self) -> None:
        """Forget the pages' requests, which they send again after the next Welcome."""
        # Withdraw all waiting requests first, or freeing a page's turns would start another page's.
        for page in self.browsers.values():
            page.requests.withdraw()
        for page in self.browsers.values():
            page.requests.leave()

    def let_in(self, sender: Hashable) -> bool:
        """Decide whether an HTTP request is worth a login check.

        Its user is not known yet, so `sender` stands in (`HttpApi.sender`). If users have names,
        the waiting room has no line for that sender, and judges it like a new user's first request.
        """
        if not self._is_sustained:
            return True
        if self.http.will_be_crowded_for(sender, is_hurried=self._is_saturated):
            self._waited_s = self._ticked_s  # The last tick's time spares reading the clock.
            return False
        self.http.expect(sender)
        return True

    def turns_away(self, user: Hashable) -> bool:
        """Whether to refuse an HTTP request at once, since it would only wait in vain."""
        return self._is_sustained and self.http.is_crowded_for(user, is_hurried=self._is_saturated)

    async def wait_for_turn(self, user: Hashable) -> None:
        """Wait until an HTTP request may use the cluster; `end_turn` must follow. Raises TurnedAway."""
        self._period.arrived += 1
        if self.http.pass_through():
            return
        now_s = self._waited_s = self._clock()
        try:
            if not await self.http.wait_for_turn(user, now_s):
                raise TurnedAway
        except TurnedAway, asyncio.CancelledError:
            self._period.ended += 1
            raise

    def end_turn(self, *, is_answered: bool) -> None:
        """End an HTTP request's turn. One without an answer, such as an invalid one, says nothing
        about the leader's pace."""
        self._period.ended += 1
        if not is_answered:
            self.http.finish(None)
            return
        now_s = self._clock()
        if self.http.is_limited:
            self._period.answered += 1
            self._period.was_queueing |= self.http.waiting > 0
        self._earlier_answers_s.append(now_s)
        self.http.finish(now_s)

    @property
    def _is_sustained(self) -> bool:
        return self._overloaded_periods >= SUSTAINED_PERIODS

    @property
    def _is_saturated(self) -> bool:
        return self._lag_s > SATURATED_LAG_S

    def _tick_later(self) -> None:
        loop = asyncio.get_running_loop()
        loop.call_later(TICK_S, self._tick, loop.time() + TICK_S)

    def _tick(self, due_s: float) -> None:
        """Review the overload: measure the lag, adjust the limits, and turn away what has waited
        too long. Once all is calm, lift the limits and stop ticking."""
        now_s = self._ticked_s = self._clock()
        self._lags_s.append(now_s - due_s)
        self._lag_s = min(fmean(self._lags_s), LAG_S_MAX)
        if now_s >= self._period.began_s + PERIOD_S:
            self._end_period(now_s)
            self._find_outdated_pages(now_s)
        self._update_late_pages(now_s)
        self.http.forget_expected()
        self._adjust_ceiling(now_s)
        # During a wait for timers, all requests go to the leader, and none is turned away here.
        if now_s < self._timers_noticed_s + PERIOD_S:
            self.http.start_all()
            self.calls.recall_older(ANSWER_S_MAX - RECALL_S)
        elif self._is_sustained:
            self.http.turn_away(now_s - WAIT_S_MAX)
            # An excess this large was sent before the limit was set, and waits at the leader.
            if self.http.in_flight > 2 * self.http.in_flight_max:
                self.calls.recall_older(RECALL_AFTER_S)
        is_waiting = self.pages.waiting or self.http.waiting or self._late_s
        if is_waiting or now_s < max(self._noticed_s, self._waited_s) + CALM_S:
            self._tick_later()
            return
        # The overload is over.
        self.pages.lift_limit()
        self.http.lift_limit()
        self._overloaded_periods = 0
        self._outdated.clear()

    def _adjust_ceiling(self, now_s: float) -> None:
        """Adjust the limit on HTTP requests in flight. If the leader has time to spare, more of
        them would only slow the event loop.

        There is no ceiling unless the overload is sustained and the leader has sent no recent
        notice, which leaves the web server as the bottleneck.
        """
        if not self._is_sustained or now_s < self._noticed_s + CALM_S:
            self.http.ceiling = inf
        elif self._is_saturated:
            trip_s = max(CEILING_S, QUEUED_S + LAGS_PER_TRIP * self._lag_s)
            self.http.ceiling = max(CEILING_MIN, trip_s * self._capacity_per_s)
        else:
            self.http.ceiling += CEILING_STEP
        self.http.limit(now_s - ANSWER_S_MAX)  # Without notices, nothing else forgets old answers.

    def _end_period(self, now_s: float) -> None:
        """Decide whether the overload is sustained, and begin the next period.

        Turning requests away shrinks the backlog too. So a sustained overload ends only once no
        request has had to wait for a while.
        """
        if self._period.was_overloaded:
            self._overloaded_periods += 1
        elif not self._is_sustained or now_s >= self._waited_s + CALM_S:
            self._overloaded_periods = 0
        rate_per_s = self._period.answered / (now_s - self._period.began_s)
        self._capacity_per_s = max(self._capacity_per_s, rate_per_s)
        self._period = Period(now_s)

    # Pages that are behind

    def _find_outdated_pages(self, now_s: float) -> None:
        """Mark a page as behind if its live queries have waited for the cluster for WAIT_S_MAX
        without advancing."""
        previously_outdated = self._outdated
        self._outdated = {}
        # Live queries also wait for limits of their own. A late page prolongs the overload, so such
        # waits count only while the leader sends notices.
        if now_s >= self._noticed_s + CALM_S:
            return
        for page, index in self.live.outdated_pages(now_s):
            previous_index, since_s = previously_outdated.get(page, (index, now_s))
            if index != previous_index:  # The page has advanced, so its wait starts over.
                since_s = now_s
            self._outdated[page] = index, since_s
            if now_s - since_s >= WAIT_S_MAX:
                self._note_late(page, now_s)

    def _update_late_pages(self, now_s: float) -> None:
        """Mark the pages whose requests have waited too long as behind, and clear the mark of the
        pages that have shown no delay for CALM_S."""
        if self.pages.waiting:
            for page in self.browsers.values():
                page.requests.write_off(now_s - LOST_AFTER_S)
                if page.requests.are_late(now_s - WAIT_S_MAX):
                    self._note_late(page, now_s)
        for page, late_s in [*self._late_s.items()]:
            if now_s - late_s >= CALM_S:
                del self._late_s[page]
                page.set_late(False)

    def _note_late(self, page: BrowserConnection, now_s: float) -> None:
        if page not in self._late_s:
            page.set_late(True)
        self._late_s[page] = now_s
