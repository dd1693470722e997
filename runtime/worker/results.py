"""Sends a worker's results to the cluster.

A result runs a handler. So in an app with `wait_for_timers_s`, it waits for a backlog of timers like any
command, and so does whatever follows it in its session. There, results have a session of their own.

Guarantees: while results wait, their leases are renewed, and the worker goes on with other effects. So
the wait makes no effect run again, and none misses its retry period, unless WAITING_MAX results wait.
While the cluster takes results, however slowly, they do not pile up.
"""

import asyncio
import time
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager

from attrs import define, field

from ...actors.effect import EffectOptions
from ...actors.system_messages.system_requests import Done, FinishEffect
from ..client.service_client import ServiceClient
from .held_leases import HeldLease, renew_leases

TICK_S = 0.25
"""Results count as waiting for timers if none was answered for a whole tick."""
WAITING_MAX = 4_000


@define(eq=False)
class _Unanswered:
    """A result that has been sent."""

    lease: HeldLease
    renewal_s: float
    """When half of its lease has passed, by the monotonic clock."""
    interval_s: float
    """Half of what a renewal grants."""


@define(eq=False)
class Results:
    """The results of one worker."""

    cluster: ServiceClient
    concurrency: int
    may_wait: bool
    """Whether the app has `wait_for_timers_s`."""
    _own_session: ServiceClient | None = field(default=None, init=False)
    _unanswered: set[_Unanswered] = field(factory=set[_Unanswered], init=False)
    _answers: int = field(default=0, init=False)
    _is_waiting: bool = field(default=False, init=False)
    _changed: asyncio.Event = field(factory=asyncio.Event, init=False)

    @asynccontextmanager
    async def sending(self) -> AsyncGenerator[None]:
        """Results may be sent while the block runs."""
        if not self.may_wait:
            yield
            return
        async with self.cluster.with_own_session() as self._own_session:
            watching = asyncio.create_task(self._watch())
            try:
                yield
            finally:
                watching.cancel()

    async def send(self, request: FinishEffect, lease: HeldLease, options: EffectOptions) -> Done:
        """Return the cluster's reply. Raises like `ServiceClient.ask`."""
        if self._own_session is None:
            return await self.cluster.ask(request)
        renewed_s = options.heartbeat_timeout_s or options.lease_s
        result = _Unanswered(lease, lease.end_s - options.lease_s / 2, renewed_s / 2)
        self._unanswered.add(result)
        try:
            return await self._own_session.ask(request)
        finally:
            self._unanswered.remove(result)
            self._answers += 1
            self._is_waiting = False
            self._changed.set()

    async def wait_for_room(self) -> None:
        """Call this before leasing more effects."""
        while len(self._unanswered) > (WAITING_MAX if self._is_waiting else self.concurrency):
            self._changed.clear()
            await self._changed.wait()

    async def _watch(self) -> None:
        while True:
            answers, were_sent = self._answers, bool(self._unanswered)
            await asyncio.sleep(TICK_S)
            self._is_waiting = were_sent and self._answers == answers
            self._changed.set()
            await self._renew_leases()

    async def _renew_leases(self) -> None:
        now_s = time.monotonic()
        due = [result for result in self._unanswered if result.renewal_s <= now_s]
        for result in due:
            result.renewal_s = now_s + result.interval_s
        await renew_leases(self.cluster, (result.lease for result in due))
