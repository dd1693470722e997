"""The sockets that Python reads and writes itself: links to other replicas.

The *gateway* is the process that owns the replica's sockets.

They are registered in an epoll of their own. The gateway's epoll watches that one as a single
descriptor, so the gateway sleeps in one place for all sockets and rings.

The epoll is level-triggered: a callback that leaves input unread is called again on the next poll,
unless it has asked for other events with `change`.
"""

import select
from collections.abc import Callable

from attrs import define, field

IN, OUT = select.EPOLLIN, select.EPOLLOUT


@define(eq=False)
class PythonSockets:
    """An epoll, and the callback of each descriptor in it."""

    _epoll: select.epoll = field(factory=select.epoll, init=False)
    _calls: dict[int, Callable[[int], None]] = field(
        factory=dict[int, Callable[[int], None]], init=False
    )
    _fresh: set[int] = field(factory=set[int], init=False)
    """The descriptors that were registered since the current poll."""

    def fileno(self) -> int:
        """Return the epoll's own descriptor: readable while any of the sockets is ready."""
        return self._epoll.fileno()

    def watch(self, fd: int, events: int, call: Callable[[int], None]) -> None:
        """Register a descriptor; from now on `call` gets the epoll events that occur on it."""
        self._epoll.register(fd, events)
        self._calls[fd] = call
        self._fresh.add(fd)

    def change(self, fd: int, events: int) -> None:
        """Change the events to wait for. With 0 only hang-ups and errors are reported."""
        self._epoll.modify(fd, events)

    def forget(self, fd: int) -> None:
        """Remove a descriptor. Call this before closing it."""
        del self._calls[fd]
        self._epoll.unregister(fd)

    def turn(self) -> int:
        """Call the callback of every descriptor that is ready; returns how many there were."""
        ready = self._epoll.poll(0)
        # A callback may close a socket, and another may open one that gets the same number. The
        # events found above belong to the old socket, so the new one is skipped this time.
        self._fresh.clear()
        for fd, events in ready:
            call = self._calls.get(fd)
            if call is not None and fd not in self._fresh:
                call(events)
        return len(ready)

    def close(self) -> None:
        """Close the epoll. The registered descriptors stay open: their owners close them."""
        self._epoll.close()
