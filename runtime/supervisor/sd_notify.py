"""Tells systemd that a replica is ready or stopping, and that it is alive: sd_notify(3).

Without NOTIFY_SOCKET nothing is sent. Sending never blocks and never fails; whatever the socket did
not accept is sent in the supervisor's next loop iteration. The watchdog covers only the supervisor,
which restarts the four processes itself.
"""

import contextlib
import os
import socket
import time
from collections.abc import Callable

from attrs import define, field

US_PER_S = 1_000_000
PINGS_PER_TIMEOUT = 4


@define
class Notifier:
    """The messages of one replica to its service manager."""

    address: str = ""
    ping_s: float = 0.0
    """The time between two messages to the watchdog; 0 if there is none."""
    is_starting: Callable[[], bool] = field(default=lambda: False, kw_only=True)
    """Whether something beside the replica is still starting, which delays READY=1."""
    _owes_ready: bool = field(default=False, init=False)
    _due_s: float = field(default=0.0, init=False)
    _unsent: dict[str, str] = field(factory=dict[str, str], init=False)

    @classmethod
    def from_environment(cls, is_starting: Callable[[], bool]) -> Notifier:
        """Return the notifier that the service manager's variables ask for."""
        address = os.environ.get("NOTIFY_SOCKET", "")
        timeout_us, pid = os.environ.get("WATCHDOG_USEC", ""), str(os.getpid())
        watched = timeout_us.isdecimal() and os.environ.get("WATCHDOG_PID", pid) == pid
        return cls(
            "\0" + address[1:] if address.startswith("@") else address,
            int(timeout_us) / US_PER_S / PINGS_PER_TIMEOUT if watched else 0.0,
            is_starting=is_starting,
        )

    def publish(self, state: str) -> None:
        """Pass on a new state of the replica."""
        self._unsent["STATUS"] = state
        self._owes_ready = state == "ready"
        if state == "draining":
            self._unsent["STOPPING"] = "1"
        self.poll()

    def poll(self) -> None:
        """Send what is due. The supervisor calls this in each iteration of its loop."""
        if not self.address:
            return
        if self._owes_ready and not self.is_starting():
            self._owes_ready = False
            self._unsent["READY"] = "1"
        if self.ping_s and time.monotonic() >= self._due_s:
            self._due_s = time.monotonic() + self.ping_s
            self._unsent["WATCHDOG"] = "1"
        if not self._unsent:
            return
        text = "".join(f"{name}={value}\n" for name, value in self._unsent.items())
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as out:
            out.sendto(text.encode(), socket.MSG_DONTWAIT, self.address)
            self._unsent.clear()
