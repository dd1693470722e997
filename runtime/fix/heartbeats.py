"""Measures the silence in both directions of one connection, and says what it calls for."""

from enum import Enum, auto

from attrs import define

TEST_AFTER, GONE_AFTER = 1.2, 2.4
"""After how many heartbeat intervals of silence a TestRequest is sent, and after how many the
connection is closed."""


class Due(Enum):
    HEARTBEAT = auto()
    TEST_REQUEST = auto()
    DISCONNECT = auto()


@define(eq=False)
class Heartbeats:
    """The heartbeats of one connection. An interval of 0 turns them off."""

    interval_s: int = 0
    heard_s: float = 0.0
    written_s: float | None = None
    """When we last wrote to the member, or None until our Logon is written."""
    is_testing: bool = False
    """Whether the member has been silent since a TestRequest."""

    def take_due(self, now_s: float) -> Due | None:
        """Return what is due now, if anything. A Heartbeat or a TestRequest is returned only
        once."""
        if not self.interval_s:
            return None
        silence = (now_s - self.heard_s) / self.interval_s
        if silence >= GONE_AFTER:
            return Due.DISCONNECT
        if self.is_testing:
            return None
        if silence >= TEST_AFTER:
            self.is_testing = True
            return Due.TEST_REQUEST
        if self.written_s is not None and now_s - self.written_s >= self.interval_s:
            self.written_s = now_s
            return Due.HEARTBEAT
        return None
