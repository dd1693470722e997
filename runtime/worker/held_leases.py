"""Renews a worker's leases, and hands them back if it has to exit before their attempts end.

A *lease* reserves an effect for this worker while it makes an *attempt*, one call of the effect's
function.

Renewing and handing back run in threads with connections of their own, so a function that blocks
the event loop stops neither. An attempt that is handed back is an ordinary failure. It counts as an
attempt, since it may have reached the provider. Its effect starts again only after this process has
ended.

If the worker just vanished, the cluster could take the effect for the cause, and offer it to
workers apart from the others (effect_offers.py). Handing the attempt back avoids that suspicion.
"""

import asyncio
import sys
import threading
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from contextlib import suppress
from typing import Any, NamedTuple

from attrs import define

from ...actors.limits import SECOND_NS
from ...actors.machine_state.pending_effects import PendingEffect
from ...actors.system_messages.system_requests import (
    RENEWALS_MAX,
    FailEffect,
    FindCancelled,
    RenewLeases,
)
from ..client.service_client import ServiceClient
from ..errors import OperatorError

RENEW_S = 1.0
CONNECT_S = 3.0
"""How long a worker that has to exit tries to reach the cluster."""
CONFIRM_S = 0.5
"""The longest time that a worker takes to exit after it has sent its attempts back."""
RESTART_NS = SECOND_NS
"""How long the cluster holds back the effects that were handed back. This exceeds CONFIRM_S."""
SWITCH_S = 0.0001
"""Python's thread switch interval while the leases are handed back. With the default, busy
functions would leave too little time for that."""
HANDED_BACK = "its worker was stopped before the attempt ended"


class HeldLease(NamedTuple):
    """The lease of one attempt."""

    effect: PendingEffect
    end_s: float
    """When the attempt has lasted for its `lease_s`, by the monotonic clock."""
    is_renewed: bool
    """Whether the worker has to keep renewing the lease, because the effect has a
    `heartbeat_timeout_s`."""


@define(eq=False)
class HeldLeases:
    """The leases of one worker."""

    current: Callable[[], Iterable[HeldLease]]
    """Returns the leases that have not ended. Any thread may call it."""

    async def renew(self, cluster: ServiceClient) -> None:
        """Renew the leases that need it, until the task is cancelled."""
        while True:
            await asyncio.sleep(RENEW_S)
            effects = [lease.effect for lease in self.current() if lease.is_renewed]
            attempts = [(effect.key, effect.attempts) for effect in effects]
            # The worker's main task meets the same error, and reports it.
            with suppress(OperatorError):
                for start in range(0, len(attempts), RENEWALS_MAX):
                    await cluster.ask(RenewLeases(attempts[start : start + RENEWALS_MAX]))

    async def hand_back(self, cluster: ServiceClient) -> None:
        """End all attempts. The process must exit within CONFIRM_S of this call."""
        effects = [lease.effect for lease in self.current()]
        await cluster.ask_each(
            [FailEffect(effect.key, effect.attempts, HANDED_BACK, RESTART_NS) for effect in effects]
        )

    def renew_in_thread(self, main: ServiceClient) -> None:
        """Renew until the process ends. `main` is the worker's client."""
        _start_thread("renewals", _with_own_client(main, self.renew))

    def hand_back_before_exit(self, main: ServiceClient) -> None:
        """Hand back the leases, blocking for a bounded time. The caller must then end the process
        at once."""
        is_connected = threading.Event()

        async def connect_and_hand_back(cluster: ServiceClient) -> None:
            await cluster.query(FindCancelled([]))  # Any query will do: it only connects.
            is_connected.set()
            await self.hand_back(cluster)

        if any(self.current()):
            sys.setswitchinterval(SWITCH_S)
            thread = _start_thread("hand-back", _with_own_client(main, connect_and_hand_back))
            is_connected.wait(CONNECT_S)
            thread.join(CONFIRM_S)


async def _with_own_client(
    main: ServiceClient, work: Callable[[ServiceClient], Awaitable[None]]
) -> None:
    async with main.with_own_session() as cluster:
        await work(cluster)


def _start_thread(name: str, work: Coroutine[Any, Any, None]) -> threading.Thread:
    thread = threading.Thread(target=asyncio.run, args=(work,), name=name, daemon=True)
    thread.start()
    return thread
