"""Paces a server's reports of who is connected, so that their wills do not run too early. The
servers are the web server and the FIX acceptor.

A *will* is a command that the cluster runs for a user who has been absent for a grace period.
"""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from ...actors.limits import SECOND_NS

REPORTS_PER_GRACE = 3
REPORTS_IN_FLIGHT_MAX = 8 * REPORTS_PER_GRACE


def reported_grace_ns(grace_s: float) -> int:
    """Return the grace period as counted from a report. It is one interval longer, since the last
    report may precede the disconnect by that much."""
    return round(grace_s * (1 + 1 / REPORTS_PER_GRACE) * SECOND_NS)


async def keep_reporting(report: Callable[[], Coroutine[Any, Any, None]], grace_s: float) -> None:
    """Call `report` at intervals until cancelled, without waiting for the previous reply.

    The cluster's clock goes on while a slow disk or handler delays that reply. If the next report
    waited for it, the cluster would conclude that everyone who is connected has left.
    """
    room = asyncio.Semaphore(REPORTS_IN_FLIGHT_MAX)
    async with asyncio.TaskGroup() as reports:
        while True:
            await asyncio.sleep(grace_s / REPORTS_PER_GRACE)
            await room.acquire()
            reports.create_task(report()).add_done_callback(lambda _: room.release())
