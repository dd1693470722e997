"""Tries the effects that may be what kills workers in a second process, so that others need not wait.

The cluster names such *suspects*: effects whose last two leases ended without a word from their
workers. A worker tries one at a time, so two never take each other down. It leases the suspect, and
keeps a slot for it. The second process is a worker too, which runs the attempt and reports it.

If that process cannot start, suspects run beside the other effects, and the worker says so.
"""

import asyncio
import signal
import socket
import subprocess
import time
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from multiprocessing.connection import Connection
from typing import Any

from attrs import define, field

from ...actors.machine_state.pending_effects import PendingEffect
from ..errors import OperatorError
from .hung_calls import HUNG_LEASES, LEASE_MIN_S

Start = Callable[[int], subprocess.Popen[bytes]]
"""Starts a process that calls `serve_trials` with this file descriptor. Raises OperatorError or OSError."""

POLL_S = 0.02
START_S_MAX = 120
IDLE_S = 10
"""The second process ends after this long without a suspect."""
RESTART_S = 300
"""How long the worker waits before it tries again to start a second process that has failed to
start."""


class TrialDied(Exception):
    """The second process has ended without an answer. The text says how."""


@define(eq=False)
class Trials:
    """The worker's side of the trials: starts the second process, and passes suspects to it."""

    start: Start | None = None
    classes: Collection[str] = ()
    """The names of the effect classes that the worker runs."""
    running: str = field(default="", init=False)
    """The key of the suspect that is being tried."""
    obstacle: str = field(default="", init=False)
    """Why suspects run in the worker's own process, if they do."""
    _restart_s: float = field(default=0.0, init=False)
    """The earliest time for another attempt to start the second process, by the monotonic clock."""
    _used_s: float = field(default=0.0, init=False)
    """When a suspect last waited or ended, by the monotonic clock."""
    _process: subprocess.Popen[bytes] = field(init=False)
    _pipe: Connection[Any, Any] = field(init=False)
    _is_ready: bool = field(default=False, init=False)
    """Whether the second process is running, and has loaded the functions."""
    _keeper: asyncio.Task[None] | None = field(default=None, init=False)
    """The task that starts the second process, and kills it once it is idle."""

    def prepare(self) -> bool:
        """Get ready for the suspects that are waiting, and return whether one may begin now."""
        self._used_s = time.monotonic()
        if self.running:
            return False
        # A suspect may begin once the second process is ready, or if an `obstacle` rules it out.
        if self.start is None:
            self.obstacle = "this worker cannot start another process"
        elif self._keeper is None and self._used_s >= self._restart_s:
            self.obstacle = ""
            self._keeper = asyncio.create_task(self._keep_process(self.start))
        return self._is_ready or bool(self.obstacle)

    async def run(self, effect: PendingEffect, lease_s: float, wait_s: float) -> bool:
        """Have the second process make an attempt, and return whether that has delivered a result.
        That result may wait for timers for `wait_s`. Raises TrialDied."""
        # The second process gives up a hung call by itself, unless that call holds the GIL.
        limit_s = (HUNG_LEASES + 2) * max(lease_s, LEASE_MIN_S) + wait_s
        try:
            async with asyncio.timeout(limit_s):
                with suppress(ConnectionError):  # The second process may have just ended.
                    await asyncio.to_thread(self._pipe.send, effect)
                return await self._answer()
        except TimeoutError:
            self._is_ready = False
            self._process.kill()
            raise TrialDied(f"no answer within {limit_s:g} s") from None

    def end(self, key: str) -> None:
        """Record that an attempt has ended or has outlived its lease, so that the next suspect may
        begin."""
        if key == self.running:
            self.running, self._used_s = "", time.monotonic()

    def stop(self) -> None:
        """End the second process, because the worker is ending."""
        if self._keeper is not None:
            self._keeper.cancel()

    async def _keep_process(self, start: Start) -> None:
        ours, theirs = socket.socketpair()
        self._pipe = Connection(ours.detach())
        try:
            with theirs:
                self._process = start(theirs.fileno())
            try:
                await self._use_process()
            finally:
                self._is_ready = False
                self._process.kill()
                self._process.wait()
        except (OperatorError, OSError, TrialDied) as error:
            self.obstacle = f"a second process could not start ({str(error) or 'it took too long'})"
            self._restart_s = time.monotonic() + RESTART_S
        finally:
            self._pipe.close()
            self._keeper = None

    async def _use_process(self) -> None:
        async with asyncio.timeout(START_S_MAX):
            classes = await self._answer()
        if missing := ", ".join(name for name in self.classes if name not in classes):
            raise OperatorError(f"the code on disk no longer runs {missing}")
        self._is_ready = True
        while self.running or self._is_wanted():
            await asyncio.sleep(POLL_S)

    def _is_wanted(self) -> bool:
        return self._process.poll() is None and time.monotonic() < self._used_s + IDLE_S

    async def _answer(self) -> Any:
        """Wait for the process's answer. The pipe does not show the end of the process, since a
        function's children may inherit it."""
        while True:
            code = self._process.poll()
            with suppress(EOFError, OSError):
                if self._pipe.poll():
                    return self._pipe.recv()
            if code is not None:
                self._is_ready = False
                raise TrialDied(signal.strsignal(-code) if code < 0 else f"exit code {code}")
            await asyncio.sleep(POLL_S)


async def serve_trials(
    descriptor: int, classes: Collection[str], run: Callable[[PendingEffect], Awaitable[bool]]
) -> None:
    """Run attempts in the second process, until the worker ends that process. `run` makes one
    attempt."""
    with Connection(descriptor) as pipe, suppress(EOFError):
        pipe.send(classes)
        while True:
            while not pipe.poll():
                await asyncio.sleep(POLL_S)
            pipe.send(await run(pipe.recv()))
