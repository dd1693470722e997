"""Runs effects: asks the cluster which are ready, leases them, and reports each result or error.

A worker is stateless: it may be killed at any time, and its effects go to another one when their
leases expire. It waits for work with a query that the cluster holds open until an effect is ready,
so an idle worker writes nothing to the log. The cluster decides on backoff and on giving up
(actors/machine/requests/effects.py).

An *effect* is work with the outside world that a handler has asked for. A *lease* reserves an
effect for one worker for a limited time, and an *attempt* is one call of the effect's function.
While the function runs, it occupies a *slot*, one unit of the worker's concurrency (slots.py). A
*suspect* is an effect that may have killed its workers, and its *trial* is an attempt in a second
process (trials.py).

The main loop, `_lease_effects`, waits for ready effects, takes slots for them, leases them, and
starts a task for each attempt. An attempt is in one of these phases (attempts.py):

    CALLING     its function runs in this process
    DELEGATED   it runs in the second process, as a trial
    OVERDUE     the function has outlived its lease; a *follower* task reports that
    HUNG        it has lasted for HUNG_LEASES leases, and has lost its slot
    REPORTING   the function has ended, and the outcome is on its way to the cluster

An attempt's task is `_make_attempt`. It calls `_run_and_report`, which gets the outcome through
`_run` (the lease's timer), `_outcome` (decoding and encoding) and `_call` (the function itself),
and sends it with `_report`.

The cluster holds results back while it has a backlog of late timers, so a result may *wait for
timers* (results.py). To stop, the worker first ends the leasing, and then waits for the attempts
that are not hung.
"""

import asyncio
import decimal
import errno
import inspect
import os
import random
import time
import traceback
from collections import Counter
from collections.abc import Callable, Coroutine, Mapping
from functools import partial
from itertools import islice
from math import inf
from typing import Any, cast

from attrs import define, evolve, field

from ...actors.app import App
from ...actors.effect import (
    EffectOptions,
    PermanentError,
    RetryAfter,
    concurrency_of,
    is_interruptible,
    options_of,
    running_attempt,
)
from ...actors.errors import Rejected, UnreadableVersion
from ...actors.limits import SECOND_NS
from ...actors.machine.failures import stack_of
from ...actors.machine_state.pending_effects import Outcome, PendingEffect
from ...actors.protocol.failure import describe_error, shortened
from ...actors.system_messages.system_requests import (
    Done,
    FailEffect,
    FinishEffect,
    Keys,
    LeaseEffect,
    ReadyEffects,
    ReadyGroup,
)
from ...actors.webhook import Webhook
from ..client import tracing
from ..client.log_ids import LogIds
from ..client.service_client import Poll, ServiceClient
from ..error_log import ErrorLog, ErrorReport
from ..redaction import redact
from ..trackers.sentry_scopes import own_scopes
from .attempts import IN_FUNCTION, WITH_SLOT, AttemptPhase, LeasedAttempt
from .cancellations import Cancellations
from .held_leases import HeldLease
from .hung_calls import (
    HUNG_LEASES,
    HUNG_MAX,
    LEASE_MIN_S,
    LOST_LEASES,
    HungCall,
    HungCalls,
    WorkerHangs,
)
from .lease_timer import LeaseTimer
from .leased_effects import read_effect
from .places import place_of, stack_of_coroutine, stack_of_thread
from .results import Results
from .slots import Slot, Slots
from .standing import Standing
from .threads import Threads
from .trials import TrialDied, Trials

Function = Callable[[Any, str], Any]

JITTER = 0.25
"""Backoffs vary by this fraction, so that effects that fail together do not retry together."""
IDS_S = 1.0
"""How often a worker with newer code than the cluster's checks whether its effects have ids."""
WAIT_S = 5.0
"""How long the cluster may hold a query that finds no effect."""
LEASING_S = 2.0
"""How long a worker that is stopping waits for the leases that it has asked for."""
STOPPING_POLL_S = 1.0
HELD_RESULTS = (
    "{:,} results wait for the cluster's late timers. If this worker is ended first, their effects "
    "may run again."
)
TRIAL_WAIT_S = 60.0
"""How long the result of a *suspect*, an effect that may have killed its workers (trials.py), may
wait for timers, unless the app says otherwise."""
NEW_CODE = "; if the app was upgraded or rolled back, restart the workers with the active code"


@define(eq=False)
class Worker:
    """Runs the effects for which it has a function, at most `concurrency` at a time."""

    app: App
    functions: Mapping[int, Function]
    """The function of each effect, by the effect's id in `app`. Both `app` and this table change to
    the ids of the cluster's log."""
    cluster: ServiceClient
    concurrency: int
    concurrency_per_host: int | None = None
    trials: Trials = field(factory=Trials)
    sends_webhooks: bool = field(default=False, kw_only=True)
    """Whether the worker sends webhooks even for a copy of a cluster."""
    postpone_exit: Callable[[], None] = field(default=lambda: None, init=False)
    """A worker that is stopping calls this every few seconds while its results wait for timers."""
    finished: int = field(default=0, init=False)
    """How many results the cluster has accepted from this worker."""
    _attempts: dict[asyncio.Task[None], LeasedAttempt] = field(
        factory=dict[asyncio.Task[None], LeasedAttempt], init=False
    )
    """The attempts by task, each from its lease until its task ends."""
    _watching: asyncio.Task[None] = field(init=False)
    """The task that polls for cancelled effects. It is cancelled only when the worker ends."""
    _is_leasing: bool = field(default=False, init=False)
    """Whether a request for leases awaits its reply."""
    _is_stopping: bool = field(default=False, init=False)
    _waiting: tuple[ReadyEffects, asyncio.Timeout] | None = field(default=None, init=False)
    """The effects that the worker is waiting for, and the means to end that wait."""
    _failure: BaseException | None = field(default=None, init=False)
    """What an attempt has raised that must stop the worker."""
    _hung: HungCalls = field(init=False)
    _threads: Threads = field(factory=Threads, init=False)
    _slots: Slots = field(init=False)
    _results: Results = field(init=False)
    _ids: LogIds = field(init=False)
    _standing: Standing = field(init=False)
    """What the worker may run if the cluster was restored from a backup."""
    _by_class: dict[type, Function] = field(init=False)
    """The function of each effect class. Unlike `functions`, it does not depend on ids."""
    _options: dict[int, EffectOptions] = field(factory=dict[int, EffectOptions], init=False)
    """The options of each effect, by its id in the cluster's log. The ids that it had earlier stay
    listed."""
    _error_log: ErrorLog = field(factory=ErrorLog, init=False)
    _unknown: str = field(default="", init=False)
    """The names of the effect classes that the cluster's app lacks, as they were last reported."""
    _passed: tuple[tuple[int, str], ...] = field(default=(), init=False)
    """The class and the name of each *receiver*, such as a webhook's destination, that was in the
    cluster's last offer, but for which nothing could start. A query can exclude only a limited
    number of busy receivers (FULL_MAX in slots.py). So the next query asks the cluster to move
    these behind the other receivers, which would otherwise never be offered."""

    def __attrs_post_init__(self) -> None:
        self._ids = LogIds(self.app)
        self._standing = Standing(self.cluster, self.sends_webhooks)
        self._by_class = {
            self.app.messages[id]: function for id, function in self.functions.items()
        }
        self._hung = HungCalls(max(HUNG_MAX, self.concurrency))
        self._slots = Slots(
            self.concurrency, {}, self.concurrency_per_host, hung=self._hung.limited
        )
        self._results = Results(self.cluster, self.concurrency, may_wait=bool(self.app.timers))

    @property
    def lease_s(self) -> float:
        """The longest lease of the effects that this worker runs."""
        return max(options_of(cls).lease_s for cls in self._by_class)

    def leases(self) -> list[HeldLease]:
        """Return the leases that have not ended. Any thread may call this."""
        now_s = time.monotonic()
        leases = (attempt.lease for attempt in self._attempts.copy().values())
        return [lease for lease in leases if lease.end_s > now_s]

    def unreported_leases(self) -> list[HeldLease]:
        """Return the leases whose function has not ended. A result that waits at the leader still
        counts."""
        attempts = self._attempts.copy().values()
        reported = {each.key for each in attempts if each.phase is AttemptPhase.REPORTING}
        return [lease for lease in self.leases() if lease.effect.key not in reported]

    def _attempts_in_functions(self) -> list[LeasedAttempt]:
        return [attempt for attempt in self._attempts.values() if attempt.phase in IN_FUNCTION]

    def _attempts_not_hung(self) -> list[LeasedAttempt]:
        return [each for each in self._attempts.values() if each.phase is not AttemptPhase.HUNG]

    @property
    def _is_ending(self) -> bool:
        """Whether `run` has ended, or its event loop is cancelling all tasks."""
        return self._watching.cancelling() > 0

    async def _refresh_ids(self) -> None:
        """Read the ids that the cluster's log gives the effects, and decide which effects to run.

        The worker runs those that have an id, unless a restored cluster does not allow it
        (standing.py). Attempts that have begun keep their ids.
        """
        await self._standing.refresh(has_webhooks=Webhook in self._by_class)
        await self._ids.refresh(self.cluster)
        app = self.app = self._ids.app
        # `known` has the classes that the cluster's app has too, by their id in the log.
        ids = {cls: app.id_of(cls) or 0 for cls in self._by_class}
        known = {id: cls for cls, id in ids.items() if self._ids.has_message(id)}
        self.functions = {id: self._by_class[cls] for id, cls in known.items()}
        self._options |= {id: options_of(cls) for id, cls in known.items()}
        self._slots.limits = {
            id: concurrency_of(self._by_class[cls], cls) or self.concurrency
            for id, cls in known.items()
            if self._standing.allows(cls)
        }
        unknown = ", ".join(cls.__name__ for cls in ids if cls not in known.values())
        if unknown and unknown != self._unknown:
            warning = f"The cluster's app has no {unknown} yet: waiting for a build that does."
            self.cluster.report("warning", warning)
        self._unknown = unknown

    async def run(self, source: Callable[[], Coroutine[Any, Any, None]] | None = None) -> None:
        """Work until the task is cancelled, or raise WorkerHangs.

        In both cases, first wait for the attempts that have begun, unless the task is cancelled
        again. If `source` is given, the worker leases nothing itself, and runs only the effects
        that `source` passes to `run_leased`.
        """
        asyncio.get_running_loop().set_task_factory(_new_task)
        async with self._results.sending():
            await self._work(source or self._lease_effects)

    async def _work(self, source: Callable[[], Coroutine[Any, Any, None]]) -> None:
        cancellations = Cancellations(self.cluster, self._attempts_in_functions)
        self._watching = asyncio.create_task(cancellations.watch())
        self._is_leasing = self._is_stopping = False
        leasing = asyncio.create_task(source())
        try:
            # The shield keeps a cancellation from reaching `leasing` before `_stop_leasing` does.
            await asyncio.shield(leasing)
        except asyncio.CancelledError, WorkerHangs:
            if self._failure is not None:
                raise self._failure from None
            await self._stop_leasing(leasing)
            await self._finish_attempts()
            raise
        finally:
            self._watching.cancel()
            leasing.cancel()
            self._threads.retire()
            self.trials.stop()

    async def run_leased(self, pending: PendingEffect) -> bool:
        """Make an attempt that another worker has leased. Returns whether it has delivered a result."""
        await self._refresh_ids()
        finished_before = self.finished
        # Take a slot for just this key, outside of any class or group.
        [slot] = self._slots.take([ReadyGroup(0, "", [pending.key])])
        attempt = self._begin(pending, slot, is_renewed=False)
        while not attempt.task.done() and attempt.phase is not AttemptPhase.HUNG:
            await asyncio.wait([attempt.task], timeout=LEASE_MIN_S)
        if self._failure is not None:
            raise self._failure
        return self.finished > finished_before

    async def _stop_leasing(self, leasing: asyncio.Task[None]) -> None:
        """Stop leasing, but first wait briefly for the leases that were already asked for.

        The cluster grants those even if the worker stops meanwhile, and no other worker could take
        their effects until they expire.
        """
        self._is_stopping = True
        if self._is_leasing:
            await asyncio.wait([leasing], timeout=LEASING_S)
        leasing.cancel()

    async def _finish_attempts(self) -> None:
        if attempts := self._attempts_not_hung():
            notice = f"Waiting for {len(attempts)} effects; Ctrl-C again stops immediately."
            self.cluster.report("info", notice)
            await self._wait_for([attempt.task for attempt in attempts])
        if attempts := self._attempts_not_hung():
            warning = (
                f"The cluster has no result for {len(attempts)} effects that this worker "
                "began: they may run again."
            )
            self.cluster.report("warning", warning)

    async def _wait_for(self, attempts: list[asyncio.Task[None]]) -> None:
        """Wait for as long as a lease lasts, and beyond that while results wait for timers."""
        end_s, has_told = time.monotonic() + self.lease_s, False
        while not all(attempt.done() for attempt in attempts):
            if held := await self._results.count_held():
                self.postpone_exit()
                end_s = max(end_s, time.monotonic() + STOPPING_POLL_S)
                if not has_told:
                    self.cluster.report("info", HELD_RESULTS.format(held))
                has_told = True
            if (left_s := end_s - time.monotonic()) <= 0:
                return
            await asyncio.wait(attempts, timeout=min(left_s, STOPPING_POLL_S))

    async def _lease_effects(self) -> None:
        """Lease ready effects and begin their attempts, until the worker stops."""
        await self._refresh_ids()
        poll, refresh_s = Poll(), time.monotonic() + IDS_S
        while not self._is_stopping:
            if time.monotonic() >= refresh_s:
                await self._refresh_ids()
                refresh_s = time.monotonic() + IDS_S
            if self._failure is not None:
                raise self._failure
            self._hung.check()
            await self._results.wait_for_room()
            if (ready := await self._wait_for_effects()) is None:
                continue
            if taken := self._take(ready):
                await self._begin_attempts(taken)
                await asyncio.sleep(0)  # The functions start before the next query is made.
            await poll.wait(found_work=bool(taken) or ready.has_advanced)

    async def _begin_attempts(self, taken: list[Slot]) -> None:
        """Ask the cluster to lease the effects in these slots. Begin an attempt for each lease that
        it grants, and free the other slots."""
        self._is_leasing = True
        renewed_ids = {id for id, options in self._options.items() if options.heartbeat_timeout_s}
        # Tell the cluster which effect runs alone in the second process. None does if that process
        # cannot start, for which `obstacle` gives the reason.
        isolated_key = "" if self.trials.obstacle else self.trials.running
        requests = [
            LeaseEffect(slot.key, slot.key == isolated_key, slot.message_id in renewed_ids)
            for slot in taken
        ]
        leases = await self.cluster.ask_each(requests)
        self._is_leasing = False
        for slot, lease in zip(taken, leases, strict=True):
            if lease.effect is None:
                self._slots.release(slot)
                self.trials.end(slot.key)
                continue
            if slot.key == self.trials.running:
                self._announce_trial(lease.effect)
            if self._slots.by_key[slot.key] > 1:
                warning = f"An earlier attempt of {self._name(lease.effect)} has not ended."
                self.cluster.report("warning", warning)
            self._begin(lease.effect, slot, is_renewed=slot.message_id in renewed_ids)

    def _begin(self, pending: PendingEffect, slot: Slot, *, is_renewed: bool) -> LeasedAttempt:
        end_s = time.monotonic() + self._options[pending.message_id].lease_s
        is_delegated = pending.key == self.trials.running and not self.trials.obstacle
        attempt = LeasedAttempt(
            pending.key,
            number=pending.attempts,
            lease=HeldLease(pending, end_s, is_renewed),
            slot=slot,
            phase=AttemptPhase.DELEGATED if is_delegated else AttemptPhase.CALLING,
        )
        attempt.task = asyncio.create_task(self._make_attempt(attempt))
        self._attempts[attempt.task] = attempt
        return attempt

    def _announce_trial(self, pending: PendingEffect) -> None:
        how = "alone, in a second process."
        if obstacle := self.trials.obstacle:
            how = (
                f"beside the other effects, because {obstacle}. To protect those, give its class "
                "workers of its own."
            )
        warning = f"{self._name(pending)} may have killed its workers: trying it {how}"
        self.cluster.report("warning", warning)

    async def _wait_for_effects(self) -> Keys | None:
        """Wait for ready effects for which there is room, and return them. Return None if the wait
        was interrupted by `_end_wait`, or if no class had room."""
        slots, standing = self._slots, self._standing
        wait_s = IDS_S if self._unknown or standing.is_waiting else WAIT_S
        classes_with_room, full_names = slots.open_classes(), slots.full_names()
        wait_ms = round(wait_s * 1e3)
        request = ReadyEffects(
            classes_with_room,
            self.concurrency,
            full_names,
            True,
            wait_ms,
            self._passed,
            standing.copy_id,
        )
        # This timeout has no deadline. `_end_wait` gives it one, to interrupt the query.
        wait = asyncio.timeout(None)
        try:
            async with wait:
                self._waiting = request, wait
                if classes_with_room:
                    return await self.cluster.query(request)
                await asyncio.sleep(wait_s)
                return None
        except TimeoutError:
            if not wait.expired():
                raise
            return None
        finally:
            self._waiting = None

    def _end_wait(self) -> None:
        """Interrupt the query for ready effects, if one is waiting, so that the worker looks
        again."""
        if self._waiting is not None:
            _, wait = self._waiting
            self._waiting = None
            wait.reschedule(0)

    def _take(self, ready: Keys) -> list[Slot]:
        """Occupy slots for as many of the ready effects as may begin, and return these slots."""
        slots, taken = self._slots, list[Slot]()
        # Only one suspect is on trial at a time.
        if ready.suspects and self.trials.prepare():
            taken += islice(slots.take(ready.suspects), 1)
            self.trials.running = taken[0].key if taken else ""
        # A cluster that reports no groups lists only the keys.
        taken += slots.take(ready.groups or [ReadyGroup(0, "", ready.keys)])
        passed = (group for group in ready.groups if not group.keys or slots.is_held_back(group))
        self._passed = tuple((group.message_id, group.receiver or group.host) for group in passed)
        return taken

    def _end_call(self, attempt: LeasedAttempt) -> None:
        """Release the slot of an attempt whose function has ended. That may make room for effects
        which the held query leaves out."""
        if attempt.phase in WITH_SLOT:
            self._slots.release(attempt.slot)
        else:  # The call was hung, and has lost its slot already.
            self._hung.remove(attempt.task)
        attempt.phase = AttemptPhase.REPORTING
        if self._waiting is not None:
            request, _ = self._waiting
            if self._slots.has_more_room(request.message_ids, request.full_hosts):
                self._end_wait()

    async def _make_attempt(self, attempt: LeasedAttempt) -> None:
        try:
            with own_scopes():
                if attempt.phase is AttemptPhase.DELEGATED:
                    await self._run_in_second_process(attempt.pending)
                elif tracing.is_on():
                    await self._run_in_span(attempt)
                else:
                    await self._run_and_report(attempt)
        except Exception as error:  # noqa: BLE001 (the main task raises it)
            self._failure = self._failure or error
            self._end_wait()
        finally:
            if attempt.phase is not AttemptPhase.REPORTING:
                self._end_call(attempt)
            del self._attempts[attempt.task]
            if attempt.follower is None:  # An overdue attempt's trial has ended with its lease.
                self.trials.end(attempt.key)

    async def _run_in_second_process(self, pending: PendingEffect) -> None:
        """Run an attempt in the second process (trials.py).

        After a crash, the lease runs out as usual, since the function's own children may still be
        at work.
        """
        lease_s = self._options[pending.message_id].lease_s
        wait_s = self.app.wait_for_timers_s
        if wait_s is None:
            wait_s = TRIAL_WAIT_S if self.app.timers else 0
        try:
            has_finished = await self.trials.run(pending, lease_s, wait_s)
        except TrialDied as death:
            if not self._is_stopping:
                warning = (
                    f"{self._name(pending)} has killed the process that ran only this effect "
                    f"({death}). Fix its function, or use `leftfold effects --give-up {pending.key}`."
                )
                self.cluster.report("warning", warning)
        else:
            if has_finished:
                self.finished += 1

    async def _run_in_span(self, attempt: LeasedAttempt) -> None:
        name = self.app.messages[attempt.pending.message_id].__name__
        attributes = {"leftfold.effect_key": attempt.key, "leftfold.attempt": attempt.number}
        with tracing.current(name, "CONSUMER", attributes):
            await self._run_and_report(attempt)

    async def _run(self, attempt: LeasedAttempt) -> Outcome | BaseException:
        """Run an attempt within its lease. Return its encoded result, or whatever its function
        raises."""
        lease_s = self._options[attempt.pending.message_id].lease_s
        timer = LeaseTimer(attempt.task, lease_s, partial(self._note_overdue, attempt))
        try:
            # Tasks and threads inherit the same mutable context, which a function may change.
            with decimal.localcontext():
                return await self._outcome(attempt, timer)
        except BaseException as error:
            if self._is_ending:
                raise
            return _cause_of(error)
        finally:
            timer.stop()
            if attempt.follower is not None:
                attempt.follower.cancel()

    async def _run_and_report(self, attempt: LeasedAttempt) -> None:
        pending, began_s = attempt.pending, time.monotonic()
        outcome = await self._run(attempt)
        if attempt.slot.group:
            has_failed = isinstance(outcome, BaseException)
            took_s = time.monotonic() - began_s
            self._slots.note_duration(attempt.slot, took_s, has_failed=has_failed)
        # The slot is free before the report is sent. Reports still cannot pile up: the next request
        # for leases is either answered after this report, or waits for room.
        self._end_call(attempt)
        if isinstance(outcome, BaseException) and attempt.is_cancelled:
            reason = shortened(redact(describe_error(outcome)))
            self.cluster.report(
                "info", f"{self._name(pending)} was cancelled, and has ended: {reason}"
            )
            await self._report(FailEffect(pending.key, pending.attempts, reason), attempt)
            return
        if isinstance(outcome, BaseException):
            remedy = NEW_CODE if isinstance(outcome, UnreadableVersion) else ""
            await self._report(self._note_failure(pending, outcome, remedy), attempt)
            return
        try:
            done = await self._report(FinishEffect(pending.key, outcome), attempt)
        # Retry later, since the cluster may get code that can read the result.
        except Rejected as rejected:
            await self._report(self._note_failure(pending, rejected, NEW_CODE), attempt)
            return
        if done.changed:
            self.finished += 1
        else:
            cls = self.app.messages.get(outcome.message_id, type(None))
            warning = f"{self._name(pending)} had already ended when its {cls.__name__} arrived."
            self.cluster.report("warning", warning)

    async def _report(self, request: FinishEffect | FailEffect, attempt: LeasedAttempt) -> Done:
        """Report an attempt's outcome to the cluster.

        The effect's function ran in this same task, and must not be able to stop the report by
        cancelling the task.
        """
        task = attempt.task
        while True:
            while task.cancelling():
                task.uncancel()
            try:
                if isinstance(request, FinishEffect):
                    return await self._results.send(request, attempt.lease.end_s)
                return await self.cluster.ask(request)
            except asyncio.CancelledError:
                if self._is_ending or not task.cancelling():
                    raise

    def _note_overdue(self, attempt: LeasedAttempt) -> None:
        attempt.phase = AttemptPhase.OVERDUE
        attempt.follower = asyncio.create_task(self._follow_overdue(attempt))
        self.trials.end(attempt.key)
        # An infinite duration makes the attempt's group count as timed out.
        self._slots.note_duration(attempt.slot, inf, has_failed=True)

    async def _follow_overdue(self, attempt: LeasedAttempt) -> None:
        """Report a call that outlives its lease, and later treat it as hung (hung_calls.py). This
        task is cancelled when the call ends."""
        pending = attempt.pending
        cls = self.app.messages[pending.message_id]
        function, lease_s = self._by_class[cls], options_of(cls).lease_s
        location = self._location_of(attempt, function)
        reason = f"no result within the lease of {lease_s:g} s: it is still in {location}"
        self.cluster.report("warning", f"{self._name(pending)} has {reason}.")
        # Without this report, the cluster would assume that the call has killed its worker.
        await self.cluster.ask(FailEffect(pending.key, pending.attempts, shortened(reason)))

        lease_s = max(lease_s, LEASE_MIN_S)
        await asyncio.sleep((HUNG_LEASES - 1) * lease_s)
        location, limit = self._location_of(attempt, function), concurrency_of(function, cls)
        attempt.phase = AttemptPhase.HUNG
        self._slots.release(attempt.slot)
        self._hung.add(attempt.task, HungCall(pending.message_id, cls.__name__, location, limit))
        self._end_wait()
        warning = (
            f"{self._name(pending)} hangs in {location}, and loses its slot: give it a timeout."
        )
        self.cluster.report("warning", warning)

        await asyncio.sleep((LOST_LEASES - HUNG_LEASES) * lease_s)
        self._hung.lose(attempt.task)
        self._end_wait()

    def _location_of(self, attempt: LeasedAttempt, function: Function) -> str:
        """Name the function and the line in which an attempt waits, in its coroutine or thread."""
        stack = stack_of_coroutine(attempt.awaited) or stack_of_thread(
            self._threads.thread_with(running_attempt, attempt)
        )
        return place_of(stack, [function])

    async def _call(
        self, function: Function, effect: object, attempt: LeasedAttempt, timer: LeaseTimer
    ) -> object:
        """Call an effect's function. A function in a thread cannot be cancelled when its lease
        expires. Its late result is still used, unless another attempt has delivered one first."""
        token = running_attempt.set(attempt)
        key = self._standing.key_for(attempt.key)
        try:
            if inspect.iscoroutinefunction(function):
                result = function(effect, key)
            else:
                result = await self._threads.call(function, effect, key)
            if inspect.isawaitable(result):
                attempt.awaited = result
                interrupt = is_interruptible(function, type(effect))
                return await timer.limit(result, attempt, interrupt=interrupt)
            return result
        finally:
            attempt.awaited = None
            running_attempt.reset(token)

    async def _outcome(self, attempt: LeasedAttempt, timer: LeaseTimer) -> Outcome:
        """Decode the effect, call its function, and encode the result for the cluster."""
        pending = attempt.pending
        effect = read_effect(self.app, pending)
        result = await self._call(self.functions[pending.message_id], effect, attempt, timer)
        await self._ids.refresh(self.cluster)  # The class of the result may be new.
        app = self._ids.app
        try:
            outcome = app.encode_result(effect, result, self.cluster.message_bytes_max)
            # Decode the result again, only to check that it can be read.
            app.decode(outcome.message_id, outcome.body)
        except Exception as error:  # The function has done its work: repeating it would not help.
            raise PermanentError(f"the result cannot be delivered: {error}") from error
        if outcome.message_id and not self._ids.has_message(outcome.message_id):
            name = app.messages[outcome.message_id].__name__
            raise LookupError(f"the cluster's app has no {name} yet")
        return outcome

    def _note_failure(
        self, pending: PendingEffect, error: BaseException, remedy: str
    ) -> FailEffect:
        """Warn the operator, and return the report for the cluster."""
        reason = redact(describe_error(error)) + remedy
        permanent = isinstance(error, PermanentError)
        tracing.note_failure(type(error).__name__)
        if not isinstance(error, Rejected | RetryAfter):
            self._track(pending, error)
        how = "permanently in" if permanent else "in"
        line = self._line_of(pending, error)
        warning = f"{self._name(pending)} failed {how} attempt {pending.attempts}: {reason}{line}"
        self.cluster.report("warning", warning)
        if os.strerror(errno.EMFILE) in reason:  # Libraries wrap this error, but keep its text.
            self._name_users_of_files()
        retry = options_of(self.app.messages[pending.message_id]).retry
        backoff_ns = retry.backoff_ns(pending.attempts) * random.uniform(1 - JITTER, 1)
        if isinstance(error, RetryAfter):
            backoff_ns = max(backoff_ns, error.seconds * SECOND_NS * random.uniform(1, 1 + JITTER))
        reason = shortened(reason)
        report = FailEffect(pending.key, pending.attempts, reason, round(backoff_ns), permanent)
        if isinstance(error, RetryAfter) and error.pause is not None:
            # The function asks that related effects wait too. `pause` says which ones.
            others_pause_ns = round(error.seconds * SECOND_NS)
            return evolve(report, others=error.pause, others_pause_ns=others_pause_ns)
        return report

    def _name_users_of_files(self) -> None:
        """Warn that no file descriptors are left, and name the effect classes with the most
        attempts. They are the likely cause, though nothing shows which function has opened a
        file."""
        running = Counter(each.pending.message_id for each in self._attempts_not_hung())
        busiest = (
            f"{count} {self.app.messages[id].__name__}" for id, count in running.most_common(3)
        )
        warning = (
            f"The worker has no file descriptors left, while it runs {', '.join(busiest) or 'nothing'}. "
            "Raise its limit (`ulimit -n`), or limit the class that uses them with @runs(concurrency=)."
        )
        self.cluster.report("warning", warning)

    def _track(self, pending: PendingEffect, error: BaseException) -> None:
        """Report an error to the app's error tracker."""
        effect, module = self.app.messages[pending.message_id].__name__, type(error).__module__
        name, _, message = describe_error(error).partition(": ")
        details = {"effect_key": pending.key, "attempt": pending.attempts}
        self._error_log.add(ErrorReport(effect, module, name, message, stack_of(error), details))

    def _name(self, pending: PendingEffect) -> str:
        return f"{self.app.messages[pending.message_id].__name__} {pending.key}"

    def _line_of(self, pending: PendingEffect, error: BaseException) -> str:
        """The last line of the function's own file that the error passed through."""
        code = getattr(self.functions[pending.message_id], "__code__", None)
        stack = traceback.extract_tb(error.__traceback__)
        if isinstance(error.__cause__, asyncio.CancelledError):  # The attempt's lease has ended.
            stack += traceback.extract_tb(error.__cause__.__traceback__)
        for frame in reversed(stack):
            if code is not None and frame.filename == code.co_filename:
                return f" ({frame.filename}:{frame.lineno})"
        return ""


def _cause_of(error: BaseException) -> BaseException:
    """Return the error that decides an attempt's fate, from inside any exception groups.

    A TaskGroup wraps its tasks' errors in a group, whose text names none of them. Among several
    errors, one that allows a retry decides, and the longest delay is honored.
    """
    if not isinstance(error, BaseExceptionGroup):
        return error
    causes = [*map(_cause_of, cast(BaseExceptionGroup[BaseException], error).exceptions)]
    if delays := [cause for cause in causes if isinstance(cause, RetryAfter)]:
        return max(delays, key=lambda delay: delay.seconds)
    return next((cause for cause in causes if not isinstance(cause, PermanentError)), causes[0])


def _new_task(loop: asyncio.AbstractEventLoop, work: Any, **options: Any) -> asyncio.Task[Any]:
    """Create a task for the event loop.

    SystemExit and KeyboardInterrupt in a task would stop the whole loop. So in the tasks that an
    effect's function starts, they become errors of that function.
    """
    if running_attempt.get(None) is None:
        return asyncio.Task(work, loop=loop, **options)

    async def guarded() -> Any:
        try:
            return await work
        except (SystemExit, KeyboardInterrupt) as error:
            raise RuntimeError(f"a task raised {error!r}") from error

    task = asyncio.Task(guarded(), loop=loop, **options)
    task.add_done_callback(lambda _: work.close())  # The task may be cancelled before it has begun.
    return task
