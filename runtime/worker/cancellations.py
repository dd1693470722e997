"""Tells running attempts that their effects were cancelled.

An *attempt* is one call of an effect's function. The worker asks the cluster with a query, and only
while attempts are running, so it writes nothing to the log.
"""

import asyncio
from collections.abc import Callable, Iterable

from attrs import define

from ...actors.effect import Attempt
from ...actors.system_messages.system_requests import FindCancelled
from ..client.service_client import ServiceClient
from ..errors import OperatorError

POLL_S = 0.5
KEYS_MAX = 500
"""The most keys that fit in one request."""


@define(eq=False)
class Cancellations:
    """Tells one worker's attempts about cancellations."""

    cluster: ServiceClient
    running: Callable[[], Iterable[Attempt]]
    """Returns the attempts that are kept informed."""

    async def watch(self) -> None:
        """Poll until the task is cancelled."""
        while True:
            await asyncio.sleep(POLL_S)
            waiting = [attempt for attempt in self.running() if not attempt.is_cancelled]
            for start in range(0, len(waiting), KEYS_MAX):
                await self._update(waiting[start : start + KEYS_MAX])

    async def _update(self, attempts: list[Attempt]) -> None:
        try:
            answer = await self.cluster.query(FindCancelled([attempt.key for attempt in attempts]))
        except OperatorError:
            return  # The worker's main task meets the same error, and reports it.
        cancelled = set(answer.keys)
        for attempt in attempts:
            attempt.is_cancelled = attempt.key in cancelled
            if attempt.is_cancelled and attempt.interrupt is not None:
                attempt.interrupt()
