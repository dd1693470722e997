"""Keeps count of the calls that hang, and decides when only a restart helps. No I/O.

Neither a thread nor a coroutine that ignores its cancellation can be ended. So once a call has
lasted for HUNG_LEASES times its lease, it loses its *slot*: it no longer counts toward the worker's
concurrency, and the worker carries on beside it. The call still counts toward the `concurrency`
that its function declares, which may protect something that cannot be shared.
"""

from asyncio import Task
from collections import Counter
from typing import Any

from attrs import define, field, frozen

from ..errors import OperatorError

HUNG_LEASES = 3
LOST_LEASES = 10
"""After this many leases, nobody expects a call to end."""
LEASE_MIN_S = 1.0
"""A shorter lease counts as this long, since a busy machine can delay any call by as much."""
HUNG_MAX = 500
"""The most calls that may hang. Each may hold a socket, and many systems allow a process 1,024 open
files."""


class WorkerHangs(OperatorError):
    """Calls that hang have stopped the worker."""

    def __init__(self, cause: str) -> None:
        super().__init__(
            f"{cause}. The worker exits, so that it can be restarted. Give such calls a timeout, or "
            "raise the effect's lease_s if they need this long."
        )


@frozen
class HungCall:
    """A call that has lost its slot."""

    message_id: int
    effect: str
    place: str
    """The function and the line in which the call waits."""
    limit: int | None
    """The `concurrency` that the call's function declares."""


@define(eq=False)
class HungCalls:
    """The hung calls of one worker, each under the task that waits for it."""

    calls_max: int
    by_task: dict[Task[Any], HungCall] = field(factory=dict[Task[Any], HungCall], init=False)
    limited: Counter[int] = field(factory=Counter[int], init=False)
    """How many hung calls count toward a declared limit, by message id."""
    _lost: set[Task[Any]] = field(factory=set[Task[Any]], init=False)
    """The tasks whose calls have lasted for LOST_LEASES."""
    _cause: str = field(default="", init=False)
    """Why the worker has to restart; empty while it can carry on."""

    def add(self, task: Task[Any], call: HungCall) -> None:
        """Record a call that has lasted for HUNG_LEASES times its lease."""
        self.by_task[task] = call
        if call.limit is not None:
            self.limited[call.message_id] += 1
        if len(self.by_task) > self.calls_max:
            [(place, _)] = Counter(each.place for each in self.by_task.values()).most_common(1)
            self._cause = f"{len(self.by_task)} calls hang, most of them in {place}"

    def lose(self, task: Task[Any]) -> None:
        """Give up on a call that has lasted LOST_LEASES, and check whether its effects can still
        run."""
        self._lost.add(task)
        call = self.by_task[task]
        lost = sum(self.by_task[each].message_id == call.message_id for each in self._lost)
        if call.limit is not None and lost >= call.limit:
            self._cause = (
                f"No {call.effect} can run, because calls that hang in {call.place} use up its "
                f"concurrency of {call.limit}"
            )

    def remove(self, task: Task[Any]) -> None:
        """Forget a hung call that has ended after all."""
        call = self.by_task.pop(task)
        if call.limit is not None:
            self.limited[call.message_id] -= 1
        self._lost.discard(task)

    def check(self) -> None:
        """Raise WorkerHangs if the worker cannot carry on."""
        if self._cause:
            raise WorkerHangs(self._cause)
