"""What each caller has used of one web server's limits. No I/O.

Each rate is a token bucket. The *target* of a command is the actor that it addresses, which is
charged to the caller if it is new (actor_quota.py).
"""

from collections import Counter, OrderedDict
from math import inf

from attrs import define, field

from ...serving.token_bucket import Bucket
from ..config import WebLimits

HOUR_S = 3_600.0
IDLE_CALLERS_MAX = 50_000
"""How many callers without a connection are remembered, most recent first."""
RECENT_SESSIONS_MAX = 64
BYTES_PER_REQUEST = 64 * 1024
"""A large request or answer counts as one more request for each multiple of this size."""


@define(eq=False)
class Quota:
    """One caller's usage."""

    requests: Bucket
    actors: Bucket
    unchecked_actors: Bucket
    """The allowance for actors that pages address while the leader cannot say whether they are
    new."""
    sessions: Bucket
    connections: int = 0
    live_queries: int = 0
    creating_commands: set[int] = field(factory=set[int], init=False)
    """The message ids of the commands whose actors this caller has been charged for afterwards."""
    unpaid_targets: Counter[int] = field(factory=Counter[int], init=False)
    """How many commands of each message id have passed for free, although their target may be
    new."""
    prepaid_targets: Counter[int] = field(factory=Counter[int], init=False)
    """How many targets of each message id have been charged, but not yet reported as created."""
    _recent: list[bytes] = field(factory=list[bytes], init=False)
    """The sessions that were used recently. It is a list, since a deque would cost each page 500
    bytes more."""

    def take_session(self, session: bytes, now_s: float) -> bool:
        """Whether a page may use this session. One that reconnects does not count again."""
        if session not in self._recent:
            if not self.sessions.take(now_s):
                return False
            self._recent.append(session)
            del self._recent[:-RECENT_SESSIONS_MAX]
        return True


UNLIMITED = Quota(Bucket(inf, 1), Bucket(inf, 1), Bucket(inf, 1), Bucket(inf, 1))
"""The quota of HTTP clients that cannot be told apart."""


@define(eq=False)
class Quotas:
    """The usage of all callers."""

    limits: WebLimits
    _connected: dict[str, Quota] = field(factory=dict[str, Quota], init=False)
    _idle: OrderedDict[str, Quota] = field(factory=OrderedDict[str, Quota], init=False)

    def find(self, caller: str) -> Quota | None:
        """The quota of a caller who has used this web server."""
        return self._connected.get(caller) or self._idle.get(caller)

    def of(self, caller: str) -> Quota:
        """A caller's quota. Each anonymous page gets a new one."""
        quota = self.find(caller)
        if quota is None:
            limits = self.limits
            actors, sessions = (
                limits.caller_actors_per_hour_max,
                limits.caller_sessions_per_hour_max,
            )
            quota = Quota(
                requests=Bucket(limits.requests_burst_max, limits.requests_per_s_max),
                actors=Bucket(actors, actors / HOUR_S),
                unchecked_actors=Bucket(actors, actors / HOUR_S),
                sessions=Bucket(sessions, sessions / HOUR_S),
            )
        if not quota.connections:
            self._remember(caller, quota)
        return quota

    def connect(self, caller: str, quota: Quota) -> bool:
        """Count a connection until `disconnect`. Returns False if the caller has too many."""
        if quota.connections >= self.limits.caller_connections_max:
            return False
        quota.connections += 1
        self._connected[caller] = quota
        self._idle.pop(caller, None)
        return True

    def disconnect(self, caller: str, quota: Quota) -> None:
        """Release a connection that `connect` counted."""
        quota.connections -= 1
        if not quota.connections:
            self._connected.pop(caller, None)
            self._remember(caller, quota)

    def _remember(self, caller: str, quota: Quota) -> None:
        if caller:
            self._idle[caller] = quota
            self._idle.move_to_end(caller)
            if len(self._idle) > IDLE_CALLERS_MAX:
                self._idle.popitem(last=False)
