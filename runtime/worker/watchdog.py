"""Ends a worker's process when a call that hangs keeps the worker from doing so itself.

An async function that makes a blocking call stops the event loop, and with it every lease's timer
and the handling of signals. Calls of `asyncio.to_thread` that hang use up the loop's threads.
Either also keeps Python from exiting. So a thread of its own watches both, names the culprit, and
enforces a deadline once the worker is stopping.

A *probe* is a task that keeps using the loop or its pool of threads, and resets a counter each time
that works. The watchdog's thread raises that counter on each *tick*, every TICK_S. It counts ticks
instead of reading the clock, since a machine that was paused has not hung. Only the *grace period*,
the longest time from a signal to the exit, goes by the clock, as it does for the platform that
kills the worker. A *lease* is the time that the cluster allows for one call of an effect's
function.

The watchdog ends the process in these cases:

    a probe has been blocked for LOST_LEASES leases      exit status 1
    `_ticks_left` runs out, or the grace period ends     0, or 1 if the worker has failed

A signal sets `_ticks_left` to one lease plus EXIT_S, and a further Ctrl-C to two ticks. The end of
`watching` lowers it to EXIT_S. Only `postpone_exit` raises it.
"""

import asyncio
import os
import signal
import threading
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from math import ceil, inf
from typing import NamedTuple

from attrs import define, field

from ..client.service_client import Report
from .hung_calls import LEASE_MIN_S, LOST_LEASES, WorkerHangs
from .places import Stack, busiest_stack, is_in, place_of, stack_of_thread, stacks_of_threads

TICK_S = 0.5
USUAL_TICKS = 3
"""A probe that works answers within this many ticks."""
WARNING_TICKS = 120
"""A probe is named in the output at most this often."""
EXIT_S = 5.0
"""How long the process may take to exit, once it has no attempt to wait for."""
SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
POOL_NAME = "asyncio_of_worker"
LOOP_REMEDY = (
    "All other effects wait for it. Make blocking calls in a `def` function, and run effects that "
    "keep a core busy in workers of their own."
)
GIL_REMEDY = (
    "All other effects wait while its threads hold the GIL. Run fewer at once, as with "
    "@runs(concurrency=2), or run effects that keep a core busy in workers of their own."
)
POOL_REMEDY = (
    "Other async functions, and lookups of host names, wait for it. Give such calls a timeout, or "
    "make fewer at once."
)


class _Cause(NamedTuple):
    """Why a probe does not answer."""

    stack: Stack
    remedy: str


@define(eq=False)
class _Probe:
    """A check on something that all async functions share: the event loop, or its pool of
    threads."""

    what: str
    find_cause: Callable[[], _Cause]
    has_room: Callable[[], bool] = lambda: False
    """Whether the probed loop or pool could take more work, so that a late answer only shows a wait
    for the GIL."""
    silent_ticks: int = 0
    """The watchdog's ticks since the probe last answered."""
    ticks_since_warning: float = inf

    @property
    def is_blocked(self) -> bool:
        """Whether the probe's answer is late."""
        return self.silent_ticks >= USUAL_TICKS

    async def repeat(self, use: Callable[[], Awaitable[object]]) -> None:
        """Keep showing that the probed loop or pool answers, until the task is cancelled."""
        while True:
            await use()
            self.silent_ticks = 0
            await asyncio.sleep(TICK_S)


@define(eq=False)
class Watchdog:
    """Watches the worker that has the main thread of its process."""

    functions: Collection[object]
    lease_s: float
    """The longest lease of the effects that these functions run."""
    report: Report
    grace_s: float = inf
    """How long after a signal the process ends at the latest."""
    before_exit: Callable[[], None] = lambda: None
    """What the watchdog calls just before it ends the process, if attempts are still running at the
    deadline."""
    _probes: list[_Probe] = field(factory=list[_Probe], init=False)
    _ticks_left: float = field(default=inf, init=False)
    """The ticks until the watchdog ends the process; infinite until the worker is stopping."""
    _grace_end_s: float = field(default=inf, init=False)
    _is_signalled: bool = field(default=False, init=False)
    _is_urgent: bool = field(default=False, init=False)
    """Whether Ctrl-C has followed an earlier signal. The exit can then no longer be postponed."""
    _failure: str = field(default="", init=False)
    """The error with which the worker has ended, which is printed if the process then fails to
    exit."""

    @asynccontextmanager
    async def watching(self) -> AsyncGenerator[None]:
        """Watch while the block runs. After that, the process has EXIT_S to end."""
        loop = _Probe("The event loop", self._cause_in_loop)
        pool = _Probe("Every thread of asyncio.to_thread", _cause_in_pool, _pool_has_room)
        self._probes = [loop, pool]
        tasks = (
            asyncio.create_task(loop.repeat(lambda: asyncio.sleep(0))),
            asyncio.create_task(pool.repeat(lambda: asyncio.to_thread(lambda: None))),
        )
        for signum in SIGNALS:
            # The loop's own handler still runs, because it is woken through a file descriptor.
            if signal.getsignal(signum) is not signal.SIG_IGN:
                signal.signal(signum, self._note_signal)
        threading.Thread(target=self._watch, name="watchdog", daemon=True).start()
        try:
            yield
        except Exception as error:
            self._failure = str(error)
            raise
        finally:
            self._probes = []
            self._end_within(EXIT_S)
            for task in tasks:
                task.cancel()

    def _note_signal(self, signum: int, _: object) -> None:
        is_urgent = self._is_signalled and signum == signal.SIGINT
        self._is_urgent |= is_urgent
        self._end_within(TICK_S * 2 if is_urgent else self.lease_s + EXIT_S)
        self._grace_end_s = min(self._grace_end_s, time.monotonic() + self.grace_s)
        self._is_signalled = True

    def postpone_exit(self) -> None:
        """Give a worker that is stopping EXIT_S more, within the grace period."""
        if not self._is_urgent:
            self._ticks_left = max(self._ticks_left, EXIT_S / TICK_S)

    def _end_within(self, seconds: float) -> None:
        self._ticks_left = min(self._ticks_left, seconds / TICK_S)

    def _watch(self) -> None:
        while self._ticks_left > 0 and time.monotonic() < self._grace_end_s:
            time.sleep(TICK_S)
            self._ticks_left -= 1
            self._check_probes()
        if self._failure:
            _exit(1, self._failure)
        blocked = [
            self._describe(probe, probe.find_cause()) for probe in self._probes if probe.is_blocked
        ]
        notice = "The worker exits without waiting for the calls that hang or need more time."
        # Name only the first blocked probe, since a blocked loop also silences the pool's probe.
        _exit(0, ". ".join([*blocked[:1], notice]), self.before_exit)

    def _check_probes(self) -> None:
        """Count a tick for each probe. Warn of one that is blocked, and end the process if it stays
        blocked for LOST_LEASES."""
        lease_ticks = ceil(max(self.lease_s, LEASE_MIN_S) / TICK_S)
        for probe in self._probes:
            probe.silent_ticks += 1
            if probe.is_blocked and probe.has_room():
                probe.silent_ticks = 0
            if probe.silent_ticks > USUAL_TICKS + LOST_LEASES * lease_ticks:
                _exit(1, str(WorkerHangs(self._describe(probe, probe.find_cause()))))
            probe.ticks_since_warning += 1
            if probe.silent_ticks > USUAL_TICKS and probe.ticks_since_warning >= WARNING_TICKS:
                probe.ticks_since_warning = 0
                cause = probe.find_cause()
                self.report("warning", f"{self._describe(probe, cause)}. {cause.remedy}")
            if probe.is_blocked:
                break  # A blocked loop cannot probe its threads.

    def _cause_in_loop(self) -> _Cause:
        """Find what blocks the event loop. Unless the loop is in an effect's function, it is
        waiting for the GIL."""
        main = stack_of_thread(threading.main_thread().ident)
        if not is_in(main, self.functions) and (busiest := busiest_stack(self.functions)):
            return _Cause(busiest, GIL_REMEDY)
        return _Cause(main, LOOP_REMEDY)

    def _describe(self, probe: _Probe, cause: _Cause) -> str:
        place = place_of(cause.stack, self.functions)
        return f"{probe.what} has been blocked for {probe.silent_ticks * TICK_S:.0f} s, in {place}"


def install_pool(threads_max: int) -> None:
    """Give the running loop a pool for `asyncio.to_thread`, whose threads the watchdog can tell
    from other loops' threads."""
    pool = ThreadPoolExecutor(threads_max, thread_name_prefix=POOL_NAME)
    asyncio.get_running_loop().set_default_executor(pool)


def _stacks_of_pool() -> list[Stack]:
    stacks = stacks_of_threads()
    return [stack for thread, stack in stacks.items() if thread.name.startswith(POOL_NAME)]


def _cause_in_pool() -> _Cause:
    stacks = _stacks_of_pool()
    return _Cause(stacks[0] if stacks else [], POOL_REMEDY)


def _pool_has_room() -> bool:
    return any(map(_is_idle, _stacks_of_pool()))


def _is_idle(stack: Stack) -> bool:
    """Whether a thread of the pool is outside any call. One in a C function, such as `time.sleep`,
    has no frame but the pool's own `run`."""
    places = ((frame.f_globals.get("__name__"), frame.f_code.co_name) for frame, _ in stack)
    return (ThreadPoolExecutor.__module__, "run") not in places


def _exit(code: int, message: str, last_step: Callable[[], None] = lambda: None) -> None:
    """Print a message, and end the process at once.

    Python's normal exit would wait for the calls that hang. Writing the message could block too, on
    a full pipe, so a thread does that.
    """

    def write() -> None:
        with suppress(OSError):
            os.write(2, f"leftfold: {message}\n".encode(errors="replace"))

    try:
        writer = threading.Thread(target=write, daemon=True)
        writer.start()
        writer.join(TICK_S)
        last_step()
    finally:  # Exit in any case: starting the thread fails while Python shuts down.
        os._exit(code)
