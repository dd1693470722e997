"""Runs effects: asks the cluster which are ready, leases them, and reports each result or error.

A worker keeps nothing: it may be killed at any time, and its effects go to another one when their
leases end. It looks for work with a query, so an idle worker writes nothing to the log. The cluster
decides on pauses and on giving up (actors/machine/effects.py).
"""

import asyncio
import inspect
import threading
import traceback
from collections import Counter
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from typing import Any

from attrs import define, field

from ...actors.app import App
from ...actors.effect import options_of
from ...actors.errors import Rejected
from ...actors.machine_state.pending_effects import PendingEffect
from ...actors.protocol.failure import describe_error, shortened
from ...actors.protocol.system_requests import FailEffect, FinishEffect, LeaseEffect, ReadyEffects
from ..client.service_client import Poll, ServiceClient

Function = Callable[[Any, str], Any]

SAME_EFFECT_MAX = 2
"""Attempts of one effect at a time, so that one whose thread always hangs cannot take all places."""


@define(eq=False)
class Worker:
    """Runs the effects for which it has a function, at most `concurrency` at a time."""

    app: App
    functions: Mapping[int, Function]
    """By the effect's message id."""
    cluster: ServiceClient
    concurrency: int
    finished: int = field(default=0, init=False)
    _attempts: dict[asyncio.Task[None], str] = field(
        factory=dict[asyncio.Task[None], str], init=False
    )
    """Each with the key of its effect."""

    async def run(self) -> None:
        """Work until the task is cancelled. Then wait for the attempts that have begun, unless it is
        cancelled again."""
        try:
            await self._lease_effects()
        except asyncio.CancelledError:
            self._collect()
            if self._attempts:
                said = f"Waiting for {len(self._attempts)} effects; Ctrl-C again stops at once."
                self.cluster.report("info", said)
                lease_s = max(options_of(self.app.messages[id]).lease_s for id in self.functions)
                await asyncio.wait(self._attempts, timeout=lease_s)
            raise

    async def _lease_effects(self) -> None:
        poll = Poll()
        while True:
            if len(self._attempts) >= self.concurrency:
                await asyncio.wait(self._attempts, return_when=asyncio.FIRST_COMPLETED)
            self._collect()
            room = self.concurrency - len(self._attempts)
            ready = await self.cluster.query(ReadyEffects(list(self.functions), self.concurrency))
            running = Counter(self._attempts.values())
            keys = [key for key in ready.keys if running[key] < SAME_EFFECT_MAX][:room]
            for lease in await asyncio.gather(
                *(self.cluster.ask(LeaseEffect(key)) for key in keys)
            ):
                if lease.effect is not None:
                    key = lease.effect.key
                    if running[key]:
                        said = f"An earlier attempt of {self._name(lease.effect)} has not ended."
                        self.cluster.report("warning", said)
                    self._attempts[asyncio.create_task(self._attempt(lease.effect))] = key
            await poll.wait(found_work=bool(keys))

    def _collect(self) -> None:
        """Forget the attempts that have ended. Raises what keeps the worker from going on."""
        for task in [task for task in self._attempts if task.done()]:
            del self._attempts[task]
            if not task.cancelled():
                task.result()

    async def _attempt(self, pending: PendingEffect) -> None:
        try:
            effect = self.app.decode_whole(pending.message_id, pending.body, pending.version)
            result = await _call(self.functions[pending.message_id], effect, pending.key)
            outcome = self.app.encode_result(effect, result)
        except (Exception, SystemExit) as error:  # noqa: BLE001 (the function's, whatever it is)
            await self._fail(pending, describe_error(error), self._line_of(pending, error))
            return
        try:
            done = await self.cluster.ask(FinishEffect(pending.key, outcome))
        except Rejected as rejected:
            await self._fail(pending, rejected.reason)
            return
        self.finished += done.changed
        if not done.changed:
            said = f"{self._name(pending)} had ended when its {type(result).__name__} came."
            self.cluster.report("warning", said)

    async def _fail(self, pending: PendingEffect, error: str, line: str = "") -> None:
        said = f"{self._name(pending)} failed in attempt {pending.attempts}: {error}{line}"
        self.cluster.report("warning", said)
        await self.cluster.ask(FailEffect(pending.key, pending.attempts, shortened(error)))

    def _name(self, pending: PendingEffect) -> str:
        return f"{self.app.messages[pending.message_id].__name__} {pending.key}"

    def _line_of(self, pending: PendingEffect, error: BaseException) -> str:
        """The last line of the function's own file through which the error came."""
        code = getattr(self.functions[pending.message_id], "__code__", None)
        for frame in reversed(traceback.extract_tb(error.__traceback__)):
            if code is not None and frame.filename == code.co_filename:
                return f" ({frame.filename}:{frame.lineno})"
        return ""


async def _call(function: Function, effect: object, key: str) -> object:
    """A coroutine is cancelled when its lease ends. A thread cannot be: it keeps its place among the
    attempts, and its result still counts if it is the first."""
    if inspect.iscoroutinefunction(function):
        result = function(effect, key)
    else:
        result = await asyncio.wrap_future(_in_thread(function, effect, key))
    if not inspect.isawaitable(result):
        return result
    lease_s = options_of(type(effect)).lease_s
    lease = asyncio.timeout(lease_s)
    try:
        async with lease:
            return await result
    except TimeoutError:
        if lease.expired():
            raise TimeoutError(f"no result within the lease of {lease_s:g} s") from None
        raise


def _in_thread(function: Function, effect: object, key: str) -> Future[object]:
    """The threads of an executor would keep the process from ending while a function hangs."""
    future: Future[object] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(function(effect, key))
        except StopIteration:  # No future of asyncio can carry it.
            future.set_exception(RuntimeError("the function raised StopIteration"))
        except BaseException as error:  # noqa: BLE001 (whoever waits gets it)
            future.set_exception(error)

    threading.Thread(target=run, name=f"effect {key}", daemon=True).start()
    return future
