"""Whether the replica at the other end of a connection still answers. No I/O.

The gateway answers PING by itself. If it is silent, the gateway, its machine or the network has
failed. If it answers PING but no requests, the replica behind it makes no progress; it may have
lost its quorum, and not know the leader. Or it is only busy, which looks the same from here.

After half an election timeout of either, the client is *in doubt*, and lookout.py asks the other
replicas. A timeout alone ends a connection only when the other replicas cannot tell, or when the
fault is in the connection itself:

- If there is another address, a client leaves after `patience_s` of silence, or after twice that time
  without answers to requests. This second limit doubles each time that it ends a connection and the
  next replica does not answer either, so a slow cluster is not flooded with retries.
- While another replica vouches for this one as its leader, both limits are at least SILENCE_S.
- With one address, only SILENCE_S of silence ends the connection. The pings before that make a
  machine that has restarted reset it.
- These longer limits do not apply once nothing has arrived for PING_S + SILENCE_S, as after a
  blocking client's long pause. A NAT may have dropped that connection, and a call may not last long
  enough to find out.

A PONG that is overdue by `patience_s` makes the connection *suspect*, and lookout.py tries a second
one. A PING can also be stuck behind requests, so a suspect connection is replaced only once, until
a request is answered.
"""

from math import inf

from attrs import define, field

PING_S = 15.0
"""When to send PING if nothing is expected."""
SILENCE_S = 15.0
"""How long a PING may go unanswered if there is no reason to expect better of a new connection."""

PATIENCE_S = 1.5
STALLED_S_MAX = 60.0
"""The most to which the limit on unanswered requests can grow by doubling."""


@define(eq=False)
class Liveness:
    """Monitors successive connections."""

    patience_s: float = PATIENCE_S
    several: bool = False
    """Whether there is another address to go to."""
    doubt_s: float = field(default=inf, init=False)
    """How long the replica may take before the client is in doubt; inf if nobody could be asked."""
    vouched_s: float = field(default=-inf, init=False)
    """When another replica last named this one as its leader."""
    was_replaced: bool = field(default=False, init=False)
    """Whether a suspect connection has been replaced since the last answer."""
    _heard_s: float = field(default=0.0, init=False)
    """When the present silence began: at the last data, or when the client began to listen."""
    _arrived_s: float = field(default=inf, init=False)
    """When data last arrived. Unlike `_heard_s`, it stays when the client resumes listening."""
    _pinged_s: float | None = field(default=None, init=False)
    """When the unanswered PING was sent, or None if there is none."""
    _waiting_s: float | None = field(default=None, init=False)
    """Since when requests have waited without any answer, or None if none waits."""
    _stalled_s: float = field(default=0.0, init=False)
    """The doubled limit on that wait, or 0 while the usual limit applies."""

    def began(self, now_s: float) -> None:
        """Record that a new connection has begun."""
        self._heard_s = now_s
        self._pinged_s = self._waiting_s = None

    def heard(self, now_s: float) -> None:
        """Record that data has arrived."""
        self._heard_s = self._arrived_s = now_s
        self._pinged_s = None

    def answered(self) -> None:
        """Record that a request was answered."""
        self._waiting_s = None
        self._stalled_s = 0.0
        self.was_replaced = False

    def is_suspect(self, now_s: float) -> bool:
        """Whether the fault may be in this connection alone."""
        is_silent = self._pinged_s is not None and now_s >= self._pinged_s + self.patience_s
        return is_silent and not self.was_replaced

    def is_in_doubt(self, now_s: float) -> bool:
        """Whether an answer or a PONG is overdue."""
        waiting_s, pinged_s = self._waiting_s, self._pinged_s
        is_answer_overdue = waiting_s is not None and now_s >= waiting_s + self.doubt_s
        is_pong_overdue = pinged_s is not None and now_s >= pinged_s + self.doubt_s
        return is_answer_overdue or is_pong_overdue

    def check(
        self, now_s: float, *, waiting: bool, listening: bool = False
    ) -> tuple[str, bool, float]:
        """Return the reason to disconnect, or ""; whether to ping; and the time until the next
        check.

        `waiting` means that a request is unanswered, and `listening` that events may arrive.
        """
        if not waiting:
            self._waiting_s = None
        elif self._waiting_s is None:
            self._waiting_s = now_s
        patience_s = self.patience_s
        is_urgent = waiting or listening

        # First decide whether to leave. Wait longer if there is nowhere else to go, nothing is
        # urgent, or the leader is confirmed, unless a NAT may have dropped the connection.
        is_vouched_for = now_s - self.vouched_s < patience_s
        is_patient = not self.several or not is_urgent or is_vouched_for
        has_recent_data = now_s - self._arrived_s < PING_S + SILENCE_S
        limit_min_s = SILENCE_S if is_patient and has_recent_data else 0.0
        # Measured from the ping, since this process may have been too busy to send it earlier.
        if self._pinged_s is not None and now_s - self._pinged_s >= max(patience_s, limit_min_s):
            return "the gateway is silent", False, 0.0
        if self.several and self._waiting_s is not None:
            limit_s = max(self._stalled_s or 2 * patience_s, limit_min_s)
            if now_s - self._waiting_s >= limit_s:
                self._stalled_s = min(2 * limit_s, STALLED_S_MAX)
                return "requests are not answered", False, 0.0

        # The client stays. Decide whether to ping, and when to check again.
        interval_s = patience_s / 3 if self.several else patience_s
        check_s = min(interval_s, self.doubt_s)
        if self._pinged_s is not None:
            return "", False, check_s
        # `doubt_s` is half an election timeout. So a subscriber that pings after 1.5 times that is
        # in doubt 1.25 election timeouts after the last sign of life.
        urgent_ping_s = min(interval_s, 1.5 * self.doubt_s)
        left_s = self._heard_s + (urgent_ping_s if is_urgent else PING_S) - now_s
        if left_s > 0:
            return "", False, min(check_s, left_s)
        self._pinged_s = now_s
        return "", True, check_s
