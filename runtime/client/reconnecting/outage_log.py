"""Tells a subscriber or a web server that its client is refused, or reaches no replica.

A call ends at its deadline, with the reason. A subscription outlives any outage and then resumes, so
its reader would see only silence. The reason goes to the logger `leftfold.client`, whose warnings
Python prints to stderr by default.
"""

import logging
from collections.abc import Callable

from attrs import define, field

REPEAT_S = 60.0
_logger = logging.getLogger("leftfold.client")


@define(eq=False)
class OutageLog:
    """The outages of one client."""

    waiting: str = "this client's subscriptions"
    """What waits for a replica, in the plural."""
    _since_s: float | None = field(default=None, init=False)
    _warned_s: float | None = field(default=None, init=False)

    def note(self, now_s: float, patience_s: float, reason: Callable[[], str]) -> None:
        """Record a failed attempt. Warn after `patience_s` of failures, and then once per
        REPEAT_S."""
        if self._since_s is None:
            self._since_s = now_s
        is_due = self._warned_s is None or now_s - self._warned_s >= REPEAT_S
        if is_due and now_s - self._since_s >= patience_s:
            self._warned_s = now_s
            message = "No replica has served %s for %.0f s, still trying: %s"
            _logger.warning(message, self.waiting, now_s - self._since_s, reason())

    def end(self) -> None:
        """Record that a replica has answered."""
        if self._warned_s is not None:
            _logger.warning("%s are served again.", self.waiting.capitalize())
        self._since_s = self._warned_s = None
