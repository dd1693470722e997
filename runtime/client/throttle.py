"""How much a client sends to an overloaded leader, and how close to a deadline. No I/O.

A leader tells a client when its requests wait for admission (runtime/consensus/admission/). The
client then keeps in flight only as many as were answered in the last fraction of a second. That is
enough to use its share of the leader's time. The other requests wait in the client. If one fails
there, it has certainly not run.

The limit is adjusted once in each *period*, which is the time from sending a request to its reply
if the request waits for QUEUE_S at the leader. A *round* is a period plus the time that other
sessions' expensive requests take. throttled_pipeline.py applies the limit and the times.

Without such a notice, nothing is limited. Nor is the limit lowered if the leader has only paused.
"""

from collections import deque
from math import inf

from attrs import define, field

from ..protocol.client_frames import Queued

UNLIMITED = 1 << 30
PACE_S = 0.02
"""How often a throttled client looks at its limit and its deadlines."""
QUEUE_S = 0.25
"""How long requests should wait at the leader. The leader sends at least two notices during a wait
of this length."""
WAIT_S_MAX = 0.6
"""The longest wait at the leader that is allowed for. A longer wait stems from a pause, or from a
first burst."""
SLACK_S = 0.08
"""A margin for the network, and for a client or a leader that is late for its turn."""
SAFETY_FACTOR = 1.5
RATE_SAMPLES = 4
QUIET_S = 3.0
"""The throttle ends this long after the last notice, so it outlasts a failover."""


@define(eq=False)
class Throttle:
    """Follows the leader's notices and the rate of its replies."""

    is_active: bool = field(default=False, init=False)
    limit: int = field(default=UNLIMITED, init=False)
    """How many requests may be in flight."""
    _service_s: float = field(default=0.0, init=False)
    """How long a request takes once the leader has admitted it. This and the next three times come
    from the leader's last notice."""
    _others_s: float = field(default=0.0, init=False)
    """The part of `_service_s` that is due to other sessions' expensive requests."""
    _waited_s: float = field(default=0.0, init=False)
    """How long requests wait at the leader."""
    _overloaded_s: float = field(default=0.0, init=False)
    """How long the leader has been overloaded; 0 while it is only paused."""
    _noticed_s: float = field(default=-inf, init=False)
    """When the last notice arrived."""
    _period_began_s: float = field(default=0.0, init=False)
    _rates: deque[float] = field(factory=lambda: deque([inf], RATE_SAMPLES), init=False)
    """The replies per second in the last few periods."""
    _replies_before: int = field(default=0, init=False)
    """The count of replies when the current period began."""

    def take(self, notice: Queued, now_s: float, replies: int) -> None:
        """Take a notice. `replies` counts all that the client has ever received."""
        self._service_s = notice.service_ms / 1000
        self._others_s = notice.others_ms / 1000
        self._overloaded_s = notice.overloaded_ms / 1000
        # Expect at least the intended wait, but none that is longer than the overload has lasted.
        expected_wait_s = max(notice.waited_ms / 1000, QUEUE_S)
        self._waited_s = min(expected_wait_s, self._overloaded_s)
        self._noticed_s = now_s
        # Begin a new period, so that the lack of replies during a pause does not lower the limit.
        if notice.is_paused or not self.is_active:
            self._period_began_s, self._replies_before = now_s, replies
        self.is_active = True

    def update(self, now_s: float, replies: int) -> None:
        """Adjust the limit, once in each period. Call it regularly while `is_active`."""
        if now_s >= self._noticed_s + QUIET_S:
            self.limit, self.is_active = UNLIMITED, False
            return
        period_s = self._service_s + QUEUE_S
        elapsed_s = now_s - self._period_began_s
        if elapsed_s < period_s:
            return
        # Scale to a whole round. After another session's expensive request, this session gets a
        # turn of the same length, and must have enough in flight to fill it.
        answered = round((replies - self._replies_before) * self.round_s / elapsed_s)
        self._rates.append(max(answered, 1) / self.round_s)
        # While notices keep coming, send only what was answered. Once they stop, double the limit.
        if now_s - self._noticed_s < QUEUE_S:
            self.limit = max(answered, 1)
        elif answered:
            self.limit = min(max(answered, 2 * self.limit), UNLIMITED)
        self._period_began_s, self._replies_before = now_s, replies

    @property
    def round_s(self) -> float:
        """About how long it takes until `limit` requests are answered."""
        return self._service_s + QUEUE_S + self._others_s

    @property
    def replies_per_s(self) -> float:
        """The best recent rate, so that one stall does not make every call look hopeless."""
        return max(self._rates)

    def horizon_s(self, now_s: float) -> float:
        """Return how long the reply rate is expected to hold: as long as the overload has
        lasted."""
        return self._overloaded_s if now_s - self._noticed_s < QUEUE_S else 0.0

    @property
    def recall_s(self) -> float:
        """How long before its deadline a request is recalled (withdrawn from the leader's queue).
        If it were admitted later, its answer might come too late."""
        return SAFETY_FACTOR * (self._service_s - self._others_s) + SLACK_S

    @property
    def send_s(self) -> float:
        """The least time before its deadline that a request needs. A request that is sent later
        would probably have to be recalled."""
        return self.recall_s + min(SAFETY_FACTOR * self._waited_s, WAIT_S_MAX)
