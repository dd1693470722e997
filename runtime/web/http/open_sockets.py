"""Keeps idle connections from using up the file descriptors.

A connection is idle unless a handler is serving it. That includes a connection that is within its
TLS handshake, a request or a download, since a client can draw those out. WebSockets and streams
are never idle.
"""

import asyncio
import resource
from collections import OrderedDict
from collections.abc import Callable

from attrs import define, field

SPARE_DESCRIPTORS = 512
"""The descriptors that are kept free for files, the cluster, the caller function, and sockets that
are being accepted or closed."""
IDLE_MIN = 128
"""How many idle connections may always stay. With fewer, new connections would close each other
before their first requests."""

Close = Callable[[], object]


@define(eq=False)
class OpenSockets:
    """The accepted sockets of all ports."""

    idle: OrderedDict[object, Close] = field(factory=OrderedDict[object, Close], init=False)
    """The function that closes each idle socket, by the socket's holder. The longest idle comes
    first."""
    handshakes: set[asyncio.Task[None]] = field(factory=set, init=False)
    """The task that establishes the connection of each socket that has no protocol yet."""
    _count: int = field(default=0, init=False)

    def add(self, holder: object, close: Close) -> None:
        """Count a new socket, which starts out idle."""
        self._count += 1
        self.idle[holder] = close

    def remove(self, holder: object) -> None:
        """Stop counting a socket that is closed, or has another holder."""
        self._count -= 1
        self.idle.pop(holder, None)

    def make_room(self) -> None:
        """Close the longest idle socket, if descriptors are scarce."""
        if len(self.idle) <= IDLE_MIN:
            return
        descriptors_max, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        if self._count + SPARE_DESCRIPTORS >= descriptors_max:
            _, close = self.idle.popitem(last=False)
            close()
