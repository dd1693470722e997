"""Looks up the IP addresses of a replica's host name, for both clients.

`getaddrinfo` has no timeout, so a thread calls it. An attempt to connect waits only briefly, so that
one slow name does not hold up the others. The next attempt takes over the unfinished lookup, so a
client also gets through if every lookup takes longer than an attempt.
"""

import os
import socket
import threading
import time
from concurrent.futures import Future

from attrs import field, frozen

from ..reconnecting.reconnect import Address

TAKE_OVER_S = 60.0
"""The age up to which a lookup is taken over. An older one may be stuck, or out of date."""

_unclaimed: dict[tuple[int, Address], Lookup] = {}
"""The lookups whose outcome nobody has taken yet. The key holds the process id, since a forked
child lacks their threads."""


@frozen(eq=False)
class Lookup:
    """One call of `getaddrinfo`. Wait until it is `done`, and then `take` its outcome."""

    address: Address
    began_s: float = field(factory=time.monotonic)
    done: Future[None] = field(factory=Future[None])
    """Completes when the lookup ends, and never holds an error. It is separate from `_outcome`,
    so that a waiter that has given up leaves no unretrieved exception for asyncio to log."""
    _outcome: Future[list[str]] = field(factory=Future[list[str]])

    def take(self) -> list[str]:
        """Return the IP addresses, or raise the error. The next attempt looks them up again."""
        _unclaimed.pop((os.getpid(), self.address), None)
        return self._outcome.result()

    def run(self) -> None:
        """Do the lookup. This is the thread's function."""
        try:
            found = socket.getaddrinfo(*self.address, type=socket.SOCK_STREAM)
            self._outcome.set_result([str(socket_address[0]) for *_, socket_address in found])
        except Exception as error:  # noqa: BLE001 - `take` raises it.
            self._outcome.set_exception(error)
        self.done.set_result(None)


def look_up(address: Address) -> Lookup:
    """Return the lookup that an earlier attempt has left unfinished, or else start a new one."""
    for key, earlier in list(_unclaimed.items()):
        if time.monotonic() - earlier.began_s > TAKE_OVER_S:
            _unclaimed.pop(key, None)
    key = os.getpid(), address
    if (lookup := _unclaimed.get(key)) is None:
        lookup = Lookup(address)
        # Mark the future as running, so that a waiter cannot cancel it.
        lookup.done.set_running_or_notify_cancel()
        threading.Thread(target=lookup.run, name="leftfold name lookup", daemon=True).start()
        _unclaimed[key] = lookup
    return lookup
