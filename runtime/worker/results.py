"""Sends a worker's results to the cluster.

When a cluster has a backlog of timers that are due, it may hold commands back until those timers
have run. A result is delivered to a handler, so it is held back like any other command. A session's
requests run in order, so everything that the worker sends after the result would be held back too,
including its requests for leases.

In an app with timers, results therefore have a session of their own. While they are held back, the
worker renews their leases on its main session, so that their effects do not run again. It also goes
on with other effects, so that none misses its retry period.

Two limits keep unanswered results from piling up. While the cluster answers results, however
slowly, the worker stops leasing if more are unanswered than its concurrency. While results are held
back, that would stop all work, so the limit is then WAITING_MAX.

If only the cluster's code has timers, because the worker runs an older build, results share the
main session. The worker then merely stands still during a backlog, and no lease ends meanwhile.
"""

import asyncio
import time
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager, suppress

from attrs import define, field

from ...actors.system_messages.system_requests import (
    RENEWALS_MAX,
    AwaitResults,
    Done,
    FinishEffect,
)
from ..client.service_client import ServiceClient
from ..errors import OperatorError
from .held_leases import RENEW_S

TICK_S = 0.25
"""Results count as waiting for timers once none was answered for a whole tick."""
WARNING_TICKS = 40
"""The operator is warned when no result has been answered for this many ticks."""
WAITING_MAX = 4_000
"""While more results than this wait for timers, the worker leases no further effects."""
PROBE_S = 1.5
"""How long `count_held` waits for the cluster to answer a renewal."""


@define(eq=False)
class _Unanswered:
    """A result that has been sent."""

    key: str
    renewal_s: float
    """When the result's lease needs to be renewed, by the monotonic clock."""


@define(eq=False)
class Results:
    """The results of one worker."""

    cluster: ServiceClient
    concurrency: int
    may_wait: bool
    """Whether the app has timers. The app's setting `wait_for_timers_s` also decides whether
    results are held back, but it is not consulted, since the cluster's code may set it
    differently."""
    _own_session: ServiceClient | None = field(default=None, init=False)
    _unanswered: set[_Unanswered] = field(factory=set[_Unanswered], init=False)
    _silent_ticks: int = field(default=0, init=False)
    """How many ticks in a row have found unanswered results, since the last answer."""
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

    async def send(self, request: FinishEffect, lease_end_s: float) -> Done:
        """Return the cluster's reply. Raises like `ServiceClient.ask`."""
        if self._own_session is None:
            return await self.cluster.ask(request)
        result = _Unanswered(request.key, lease_end_s - RENEW_S)
        self._unanswered.add(result)
        try:
            if result.renewal_s <= time.monotonic():  # The next tick might be too late.
                await self._renew([result])
            return await self._own_session.ask(request)
        finally:
            self._unanswered.remove(result)
            self._silent_ticks = 0
            self._changed.set()

    async def wait_for_room(self) -> None:
        """Wait until few enough results are unanswered. Call this before leasing more effects."""
        while len(self._unanswered) > (WAITING_MAX if self._waits_for_timers else self.concurrency):
            self._changed.clear()
            await self._changed.wait()

    @property
    def _waits_for_timers(self) -> bool:
        # The first tick may come just after a result was sent, so only the second proves a wait.
        return self._silent_ticks > 1

    async def count_held(self) -> int:
        """Return how many results wait for timers.

        A renewal of their leases tells this apart from an outage: while results wait for timers,
        the cluster still answers other requests.
        """
        if not self._waits_for_timers:
            return 0
        with suppress(TimeoutError):
            async with asyncio.timeout(PROBE_S):
                await self._renew([*self._unanswered])
                return len(self._unanswered)
        return 0

    async def _watch(self) -> None:
        """Count the ticks without an answer, and renew the leases of the results that wait."""
        while True:
            await asyncio.sleep(TICK_S)
            if not self._unanswered:
                continue
            self._silent_ticks += 1
            self._changed.set()
            if self._silent_ticks == WARNING_TICKS:
                self.cluster.report("warning", _waiting_warning(len(self._unanswered)))
            now_s = time.monotonic()
            await self._renew([each for each in self._unanswered if each.renewal_s <= now_s])

    async def _renew(self, results: list[_Unanswered]) -> None:
        renewal_s = time.monotonic() + RENEW_S
        for result in results:
            result.renewal_s = renewal_s
        keys = sorted(result.key for result in results)
        # The cause of such an error also ends the worker.
        with suppress(OperatorError):
            for start in range(0, len(keys), RENEWALS_MAX):
                await self.cluster.ask(AwaitResults(keys[start : start + RENEWALS_MAX]))


def _waiting_warning(count: int) -> str:
    return (
        f"The cluster has taken no result for {WARNING_TICKS * TICK_S:g} s, and {count:,} are "
        "waiting. `leftfold status` says whether they wait for late timers."
    )
