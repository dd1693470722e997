"""Buyers who arrive at random, whether or not earlier ones were served, and the figures of a peak.

The benchmark ../crowd.py offers a system some multiple of its capacity for a while, which is a
*peak*. *Goodput* is the work that is served before its deadline. The *generator* is this process,
which starts each buyer when that buyer is due.

A latency counts from the moment at which its call was due, so a late generator cannot hide a queue.
Rates count work rather than calls, so serving only the cheap calls cannot pass for full goodput.
"""

import asyncio
import itertools
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from enum import Enum, auto
from random import Random
from statistics import fmean
from time import monotonic

from attrs import define, field, frozen

CALLERS_MIN, CALLERS_MAX = 32, 2_000
"""Capacity is first measured with CALLERS_MIN callers, and then with up to CALLERS_MAX."""
QUEUED_S = 0.1
"""Capacity is measured with enough callers to keep this much work waiting."""
PATIENT_S = 30.0
"""The deadline of calls that are not part of a peak."""
STEP_S = 0.002
"""The generator sleeps at least this long, and then starts all buyers that are due."""
LATE_S_MAX = 0.25
"""A generator that is later than this skips buyers, which shows as a lower offered load."""
CALM_LOAD = 0.5
SLICE_S, RECOVERED_SLICES, RECOVERED_SHARE = 0.5, 4, 0.9
"""Time is cut into slices of SLICE_S. A system has recovered once it serves RECOVERED_SHARE of the
calls in each of RECOVERED_SLICES consecutive slices."""


class Outcome(Enum):
    """How a call has ended."""

    SERVED = auto()
    REFUSED = auto()
    """The call is known to have changed nothing."""
    UNKNOWN = auto()
    """No answer came in time, so the call may or may not have run."""


@frozen
class Buyer:
    """One arrival. All its attempts make the same call."""

    seat: int
    cost_us: int


Call = Callable[[Buyer, float], Awaitable[Outcome]]
"""Makes one attempt, with a deadline in seconds."""


@define
class Attempt:
    """One call. It has no outcome until it ends."""

    buyer: Buyer
    due_s: float
    ended_s: float = 0.0
    outcome: Outcome | None = None


@frozen
class Peak:
    """What the buyers of one peak saw. The docstring of ../crowd.py defines the figures."""

    offered: float
    goodput: float
    p50_ms: float | None
    p99_ms: float | None
    refused: float
    refusal_p99_ms: float | None
    unknown: float
    recovery_s: float | None


@define(eq=False)
class Crowd:
    """The buyers of one system."""

    call: Call
    costs_us: Sequence[int]
    """The costs of calls, from which each buyer draws one."""
    deadline_s: float
    capacity_per_s: float = field(default=0.0, init=False)
    _rng: Random = field(factory=lambda: Random(1), init=False)
    _seats: Iterator[int] = field(factory=lambda: itertools.count(1), init=False)
    _attempts: list[Attempt] = field(factory=list[Attempt], init=False)

    async def measure_capacity(self, seconds: float) -> None:
        """Find the rate at which callers who wait for their replies are served."""
        self.capacity_per_s = await self._rate_with(CALLERS_MIN, seconds)
        callers = min(round(self.capacity_per_s * QUEUED_S), CALLERS_MAX)
        self.capacity_per_s = max(self.capacity_per_s, await self._rate_with(callers, seconds))

    async def peak(self, load: float, retries: int, peak_s: float, calm_s: float) -> Peak:
        """Offer a multiple of the capacity, and then half of it until the system has recovered."""
        self._attempts = []
        async with asyncio.TaskGroup() as buyers:
            ended_s = monotonic() + peak_s
            arrived = await self._offer(buyers, load, retries, ended_s)
            calm_from = len(self._attempts)
            recovery_s = None
            give_up_s = ended_s + calm_s + RECOVERED_SLICES * SLICE_S
            while recovery_s is None and monotonic() < give_up_s:
                await self._offer(buyers, CALM_LOAD, retries, monotonic() + SLICE_S)
                recovery_s = _recovery_s(self._attempts[calm_from:], ended_s)
        attempts = [attempt for attempt in self._attempts if attempt.due_s < ended_s]
        served = [attempt for attempt in attempts if attempt.outcome is Outcome.SERVED]
        refused = [attempt for attempt in attempts if attempt.outcome is Outcome.REFUSED]
        # Goodput counts only the buyers who were served in the second half of the peak, when the
        # queues have had time to build up.
        second_half = [
            attempt.buyer for attempt in served if 0 < ended_s - attempt.ended_s <= peak_s / 2
        ]
        return Peak(
            offered=arrived / peak_s / self.capacity_per_s,
            goodput=self._average_calls(second_half) / (peak_s / 2) / self.capacity_per_s,
            p50_ms=_latency_ms(served, 0.5),
            p99_ms=_latency_ms(served, 0.99),
            refused=len(refused) / max(1, len(attempts)),
            refusal_p99_ms=_latency_ms(refused, 0.99),
            unknown=(len(attempts) - len(served) - len(refused)) / max(1, len(attempts)),
            recovery_s=recovery_s,
        )

    def _next_buyer(self) -> Buyer:
        return Buyer(next(self._seats), self._rng.choice(self.costs_us))

    def _average_calls(self, buyers: list[Buyer]) -> float:
        """Return the work of these buyers, as a number of calls of average cost."""
        return sum(buyer.cost_us for buyer in buyers) / fmean(self.costs_us)

    async def _rate_with(self, callers: int, seconds: float) -> float:
        """Return the calls of average cost that are served per second, if each of this many callers
        makes one call after another."""
        began_s = monotonic()
        served: list[Buyer] = []

        async def keep_calling() -> None:
            while monotonic() < began_s + seconds:
                buyer = self._next_buyer()
                if await self.call(buyer, PATIENT_S) is Outcome.SERVED:
                    served.append(buyer)
                else:
                    await asyncio.sleep(QUEUED_S)

        await asyncio.gather(*(keep_calling() for _ in range(callers)))
        return self._average_calls(served) / (monotonic() - began_s)

    async def _offer(
        self, buyers: asyncio.TaskGroup, load: float, retries: int, until_s: float
    ) -> int:
        """Start buyers as a Poisson process at `load` times the capacity. Returns their number."""
        due_s = now_s = monotonic()
        arrived = 0
        while True:
            due_s += self._rng.expovariate(load * self.capacity_per_s)
            if due_s >= until_s:
                break
            if due_s > now_s:
                await asyncio.sleep(max(STEP_S, due_s - monotonic()))
                now_s = monotonic()
                if now_s - due_s > LATE_S_MAX:
                    due_s = now_s
            buyers.create_task(self._buy(self._next_buyer(), due_s, retries))
            arrived += 1
        await asyncio.sleep(until_s - monotonic())
        return arrived

    async def _buy(self, buyer: Buyer, due_s: float, retries: int) -> None:
        """Make a buyer's attempts until one is served in time, with a random, growing pause before
        each retry."""
        for retry in range(retries + 1):
            if retry:
                await asyncio.sleep(self._rng.uniform(0, 2 ** (retry - 1)))
                due_s = monotonic()
            attempt = Attempt(buyer, due_s)
            self._attempts.append(attempt)
            attempt.outcome = await self.call(buyer, max(0, due_s + self.deadline_s - monotonic()))
            attempt.ended_s = monotonic()
            if attempt.outcome is Outcome.SERVED:
                if attempt.ended_s <= due_s + self.deadline_s:
                    return
                # It was served after its deadline. A busy generator's timeouts can fire that late.
                attempt.outcome = Outcome.UNKNOWN


def _recovery_s(attempts: list[Attempt], since_s: float) -> float | None:
    """Return how long after `since_s` the system has recovered, or None if it has not yet."""
    # The attempts, by the number of the slice in which they were due.
    made, served = Counter[int](), Counter[int]()
    for attempt in attempts:
        number = int((attempt.due_s - since_s) / SLICE_S)
        made[number] += 1
        if attempt.outcome is Outcome.SERVED:
            served[number] += 1
    finished_slices = int((monotonic() - since_s) / SLICE_S)
    for first in range(finished_slices - RECOVERED_SLICES + 1):
        numbers = range(first, first + RECOVERED_SLICES)
        if all(served[number] >= RECOVERED_SHARE * made[number] for number in numbers):
            return first * SLICE_S
    return None


def _latency_ms(attempts: list[Attempt], quantile: float) -> float | None:
    latencies_s = sorted(attempt.ended_s - attempt.due_s for attempt in attempts)
    return 1e3 * latencies_s[int(quantile * len(latencies_s))] if attempts else None
