"""The cluster sessions in which HTTP clients' commands run.

Opening and closing a session costs a replica more than a cheap command does, so a caller's next
command reuses one.

Guarantees: a session has one command at a time, so no command depends on another's fate. It is lent
only for the caller that it was opened for, and its id never leaves the web server and the cluster.
"""

import asyncio
import secrets
import time
from collections.abc import Callable

from attrs import define, field

from ...protocol import client_frames as frames

SESSION_BYTES = 16
IDLE_MAX = 1_024
"""The most idle sessions. A web server that crashes leaves them open in the cluster until they
expire."""
CLOSE_IDLE_S = 2.0
"""The interval at which the sessions that have no command are closed."""
STALE_S = 60.0
"""An idle session this old may have expired, since timers stand still while a machine is suspended."""


@define(eq=False)
class Session:
    """A session, which its first command opens."""

    id: bytes
    caller: bytes
    prefix: bytes = b""
    """The part of the id that is not random."""
    number: int = 1
    """The number of its current command, or else of its next."""


@define(eq=False)
class SessionPool:
    """A pool of sessions. Each session that is taken is either given back or closed."""

    send: Callable[[bytes], None]
    _idle: dict[tuple[bytes, bytes], list[Session]] = field(factory=dict, init=False)
    """The idle sessions, by caller and prefix."""
    _idle_count: int = field(default=0, init=False)
    _idle_since_s: float = field(default=0.0, init=False)
    """The wall-clock time at or after which every idle session was given back."""
    _timer: asyncio.TimerHandle | None = field(default=None, init=False)

    def take(self, caller: bytes, prefix: bytes) -> Session:
        """Return a session of this caller whose id begins with the prefix."""
        if self._idle_count and time.time() - self._idle_since_s > STALE_S:
            self.close_idle()
        if idle := self._idle.get((caller, prefix)):
            self._idle_count -= 1
            return idle.pop()
        return Session(prefix + secrets.token_bytes(SESSION_BYTES - len(prefix)), caller, prefix)

    def give_back(self, session: Session) -> None:
        """Keep a session whose command has been applied, and of which no copy is under way."""
        if self._idle_count >= IDLE_MAX:
            self.close(session)
            return
        session.number += 1
        self._idle.setdefault((session.caller, session.prefix), []).append(session)
        self._idle_count += 1
        if self._timer is None:
            self._idle_since_s = time.time()
            self._timer = asyncio.get_running_loop().call_later(CLOSE_IDLE_S, self.close_idle)

    def close(self, session: Session) -> None:
        """Delete a session in the cluster."""
        self.send(frames.close_session(session.id))

    def close_idle(self) -> None:
        """Close all sessions that have no command."""
        for sessions in self._idle.values():
            for session in sessions:
                self.close(session)
        self._idle.clear()
        self._idle_count = 0
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
