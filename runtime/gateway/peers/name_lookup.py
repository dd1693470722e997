"""Resolves the host names of other replicas without blocking the gateway.

A name server may take seconds to answer. So each lookup runs in a thread of its own, and the
gateway's event loop gets the result through a socket pair. Names in /etc/hosts, and those that a
container platform gives, are found like all others.

Guarantees: concurrent requests for a name share one lookup, and each request gets one answer.
"""

import socket
from collections import deque
from collections.abc import Callable

from attrs import define, field

from ..python_sockets import IN, PythonSockets

Addresses = tuple[str, ...]
"""The IP addresses of a host; none if the lookup failed."""


def find(host: str) -> Addresses:
    """Return the IP addresses of a name. Raises OSError."""
    results = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    return tuple(dict.fromkeys(str(endpoint[0]) for _, _, _, _, endpoint in results))


@define(eq=False)
class NameLookup:
    """The lookups that are in progress."""

    descriptors: PythonSockets
    find: Callable[[str], Addresses] = find
    _waiting: dict[str, list[Callable[[Addresses, str], None]]] = field(
        factory=dict[str, list[Callable[[Addresses, str], None]]], init=False
    )
    """The callbacks waiting for each host's addresses."""
    _results: deque[tuple[str, Addresses, str]] = field(
        factory=deque[tuple[str, Addresses, str]], init=False
    )
    _ends: tuple[socket.socket, socket.socket] | None = field(default=None, init=False)

    def look_up(self, host: str, answer: Callable[[Addresses, str], None]) -> None:
        """Call `answer` from a later `descriptors.turn`, with this host's addresses, or with none
        and the reason."""
        if host in self._waiting:
            self._waiting[host].append(answer)
            return
        self._waiting[host] = [answer]
        import threading  # Only replicas that use names need it.

        if self._ends is None:
            self._ends = socket.socketpair()
            for end in self._ends:
                end.setblocking(False)
            self.descriptors.watch(self._ends[0].fileno(), IN, self._take)
        threading.Thread(target=self._run, args=(host, self._ends[1]), daemon=True).start()

    def _run(self, host: str, wake: socket.socket) -> None:
        try:
            addresses, reason = self.find(host), ""
        except (OSError, UnicodeError) as error:
            addresses, reason = (), str(getattr(error, "strerror", None) or error)
        self._results.append((host, addresses, reason))
        try:
            wake.send(b"x")
        except OSError:
            # Either the gateway has ended, or it has unread wake-ups and will find this result too.
            pass

    def _take(self, events: int) -> None:
        del events
        assert self._ends is not None
        self._ends[0].recv(4096)
        while self._results:
            host, addresses, reason = self._results.popleft()
            for answer in self._waiting.pop(host):
                answer(addresses, reason)

    def close(self) -> None:
        """Drop all requests. A thread still waiting for its name server exits when that returns."""
        if self._ends is not None:
            self.descriptors.forget(self._ends[0].fileno())
            for end in self._ends:
                end.close()
            self._ends = None
