"""Schedules redials of this replica's links, with exponential backoff and jitter.

A *link* is the connection to another replica. A link's key is (replica id, kind of link).

Of two replicas, the one with the higher id dials. The other dials too after `call_back_ns` without
a connection, because it may have the newer address. After a rejection, the delay is longer
(`refused_ns`).
"""

import random
from collections.abc import Iterable, Iterator

from attrs import define, field

from ...replica.config import PeerLimits
from .handshake import LINKS

NEVER_NS = 1 << 63
"""The time of a link while an attempt is under way, so that no second one begins."""
UNSET_NS = -1
"""The time of a link that the other replica should dial. `missing` replaces it with the time of the
call back."""


@define
class Retry:
    """When a link is dialed next, and how many attempts were made."""

    at_ns: int = 0
    attempts: int = 0


@define(eq=False)
class ReconnectSchedule:
    """The next attempt for each link, by replica and kind of link."""

    own: int
    limits: PeerLimits
    rng: random.Random
    _reconnects: dict[tuple[int, int], Retry] = field(
        factory=dict[tuple[int, int], Retry], init=False
    )

    def dial(self, replicas: Iterable[int]) -> None:
        """Dial these replicas from now on, and no others."""
        self._reconnects = {
            (replica, kind): self._reconnects.get((replica, kind))
            or Retry(UNSET_NS if replica > self.own else 0)
            for replica in replicas
            for kind in LINKS
        }

    def missing(
        self, linked: Iterable[tuple[int, int]], now_ns: int
    ) -> Iterator[tuple[tuple[int, int], int]]:
        """Yield the links to be dialed that are not in `linked`, and when each is due."""
        for key, retry in self._reconnects.items():
            if key not in linked:
                if retry.at_ns == UNSET_NS:
                    retry.at_ns = now_ns + self.limits.call_back_ns
                yield key, retry.at_ns

    def begin(self, key: tuple[int, int]) -> int:
        """Start an attempt, and block others until `reschedule`. Returns the number of earlier ones."""
        retry = self._reconnects[key]
        retry.at_ns = NEVER_NS
        return retry.attempts

    def leave_to_caller(self, key: tuple[int, int], now_ns: int) -> None:
        """Wait for the other side to dial again, after its call was rejected."""
        retry = self._reconnects.get(key)
        if retry is not None and retry.at_ns != NEVER_NS:
            retry.at_ns = now_ns + 2 * self.limits.refused_ns

    def retry_now(self, key: tuple[int, int], now_ns: int) -> None:
        """Let the next attempt be made now."""
        retry = self._reconnects.get(key)
        if retry is not None and retry.at_ns != NEVER_NS:
            retry.at_ns = now_ns

    def reschedule(
        self, key: tuple[int, int], now_ns: int, *, refused: bool = False, open_ns: int = 0
    ) -> None:
        """Schedule the next attempt, after one that failed or a link that was open for `open_ns`."""
        retry = self._reconnects.get(key)
        if retry is None:
            return
        limits = self.limits
        replica, _ = key
        # A link that stayed open for a while has worked, so the backoff starts anew.
        if open_ns > limits.retry_max_ns:
            retry.attempts = 0
        pause_ns = min(limits.retry_first_ns << min(retry.attempts, 32), limits.retry_max_ns)
        if refused:
            pause_ns = limits.refused_ns
        elif replica > self.own:
            pause_ns = limits.call_back_ns
        retry.attempts += 1
        retry.at_ns = now_ns + pause_ns // 2 + self.rng.randrange(pause_ns // 2 + 1)
