"""Warns of effects that no worker takes, and for which this one has no function.

Other workers may have the function, so a class counts only if its queue has not moved between two
checks. The cluster names the classes, including any that this worker's code does not know.
"""

import asyncio
from contextlib import suppress

from ...actors.system_messages.effect_requests import CountEffects
from ..errors import OperatorError
from .process import Worker

CHECK_S = 30.0
CHECKS_PER_WARNING = 10
NO_FUNCTION = (
    "and this one has no function for it: start one with the module that has its @runs function"
)
NO_CLASS = "and this one's code lacks that class: restart the workers with the active code"


async def warn_of_missing_functions(worker: Worker) -> None:
    """Check until the task is cancelled."""
    unmoved: dict[str, int] = {}  # How many checks have seen each key at the head of a queue.
    while True:
        # The worker's main task meets the same error, and reports it.
        with suppress(OperatorError):
            counts = (await worker.cluster.query(CountEffects())).classes
            queues = {
                count.next_ready: count
                for count in counts
                if count.next_ready and count.message_id not in worker.functions
            }
            unmoved = {key: unmoved.get(key, -1) + 1 for key in queues}
            for key, count in queues.items():
                # The count starts at 0, so this warns at the second check, and then at intervals.
                if unmoved[key] % CHECKS_PER_WARNING == 1:
                    cause = NO_FUNCTION if count.message_id in worker.app.messages else NO_CLASS
                    warning = f"No worker takes {count.name} ({count.pending:,} pending), {cause}."
                    worker.cluster.report("warning", warning)
        await asyncio.sleep(CHECK_S)
