"""Clients that send commands to a cluster while a test injects faults, and a check of all their
replies.

    with load("127.0.0.2:7700,127.0.0.3:7700", tmp_path / "history.jsonl") as workload:
        ...                     # kill, pause, partition
        report = workload.finish()
    report.check()

The cluster runs the app `cells:app` (tests/support/apps). Each client sends one request at a time:
it writes, reads or compare-and-sets a shared register, adds to a shared total, or adds to its own
counter. Half of the registers are plain actors, which compare their indexes with a scan at each
write. If a client does not know whether a command was applied (`Unknown`), it resolves the outcome
immediately or at the end.

`check()` asserts that the history of every key is linearizable, and that each client's own counter
reflects exactly the commands that were answered (I9). The whole history stays in the file, for
inspection after a failure.
"""

import asyncio
import contextlib
import random
import secrets
import threading
import time
from collections.abc import Generator
from pathlib import Path
from typing import Any

import cells
from attrs import define, field
from cells import Board, Increase, Look, Swap, Swapped, Value, Write
from counting import Add, Read, Total
from linearizability.checker import Counter as CounterModel
from linearizability.checker import Operation, Register, check, read_history

from leftfold import Rejected
from leftfold.runtime.client.asyncio_client import Client
from leftfold.runtime.client.errors import (
    NEVER_APPLIED,
    ActorFailed,
    ClientError,
    NoSuchActor,
    TimedOut,
    Unknown,
)
from leftfold.runtime.client.history import Recorder
from processes.cluster import Cluster, cluster
from processes.replica import shm_leftovers, wait_until

RESOLVE_S = 60.0
VALUES = 8
BoardWrite, BoardSwap = type(Board.write(0)), type(Board.swap(0, 0))


def describe(message: Any) -> tuple[str, Any]:
    """The operation's name in the models of linearizability/checker.py."""
    match message:
        case Write() | BoardWrite():
            return "write", message.value
        case Swap() | BoardSwap():
            return "cas", [message.old, message.new]
        case Increase() | Add():
            return "add", message.amount
        case _:
            return "read", None


def outcome(message: Any, reply: Any) -> Any:
    """The reply as a plain value."""
    if isinstance(reply, int):
        return reply
    return reply.done if isinstance(reply, Swapped) else reply.value


def read(f: str, value: Any, result: Any) -> tuple[str, Any, Any]:
    """The value and result as the models of linearizability/checker.py expect them."""
    return f, tuple(value) if isinstance(value, list) else value, result


@define(eq=False)
class Worker:
    """One client, and the expected state of its own counter."""

    key: str
    client: Client
    rng: random.Random
    asked: int = 0
    added: int = 0
    """The sum of the amounts that the client knows were added to its own counter."""
    unresolved: list[tuple[Unknown, int]] = field(factory=list[tuple[Unknown, int]])
    """The commands of unknown outcome, with the amounts that they add to the counter."""
    final_total: Total | None = None
    """The counter's final state."""


@define
class Report:
    """The results of all clients."""

    history: Path
    seed: int
    answered: int = 0
    unknown: int = 0
    """Requests that had no answer in time; all have been resolved."""
    never_applied: int = 0
    """Requests that were permanently refused."""
    gap_s: float = 0.0
    """The longest time between two answers."""
    gap_at_s: float = 0.0
    """When that gap ended, relative to the start."""
    wait_s: float = 0.0
    """The longest time that a command took, answered or not."""
    workers: list[Worker] = field(factory=list[Worker])

    def check(self) -> None:
        """Fail if a command was lost or applied twice, or if a history is not linearizable."""
        for worker in self.workers:
            total = worker.final_total
            assert total is not None, f"{worker.key}: never read"
            prefix = f"seed {self.seed}: {worker.key} was answered"
            assert total.commands == worker.asked, (
                f"{prefix} {worker.asked} times, {total.commands} commands were applied"
            )
            assert total.value == worker.added, f"{prefix} {worker.added}, it holds {total.value}"
        registers: list[Operation] = []
        counters: list[Operation] = []
        for operation in self.operations():
            (registers if "register" in str(operation.key) else counters).append(operation)
        for operations, model in ((registers, Register(0)), (counters, CounterModel())):
            verdict = check(operations, model)
            assert verdict, f"seed {self.seed}: {verdict} ({self.history})"

    def operations(self) -> list[Operation]:
        """The recorded history, as operations for the checker."""
        return read_history(self.history.read_bytes().splitlines(), read)


class Load:
    """Clients that run in a thread with its own event loop."""

    def __init__(
        self,
        to: str,
        history: Path,
        *,
        clients: int = 4,
        keys: int = 2,
        deadline_s: float = 2.0,
        patience_s: float = 0.5,
        seed: int | None = None,
    ) -> None:
        self.seed = random.randrange(2**32) if seed is None else seed
        print(f"load: seed {self.seed}")
        self.report = Report(history, self.seed)
        self.recorder = Recorder(history, describe, outcome)
        self.name = secrets.token_hex(4)
        self.keys, self.deadline_s = keys, deadline_s
        self.workers = [
            Worker(
                f"{self.name} own {number}",
                Client.connect(
                    to, patience_s=patience_s, connect_s=RESOLVE_S, history=self.recorder
                ),
                random.Random(f"{self.seed} {number}"),
            )
            for number in range(clients)
        ]
        self.report.workers = self.workers
        self._stopping = threading.Event()
        self._failure: BaseException | None = None
        self._started_s = self._answered_s = time.monotonic()
        self._thread = threading.Thread(target=self._run, name="load", daemon=True)
        self._thread.start()

    def finish(self) -> Report:
        """Send no new commands, resolve those of unknown outcome, and read the counters."""
        self._stopping.set()
        self._thread.join(2 * RESOLVE_S)
        assert not self._thread.is_alive(), "the load did not stop"
        if self._failure is not None:
            raise self._failure
        return self.report

    def check_alive(self) -> None:
        """Raise the error that stopped the clients, if any."""
        if self._failure is not None:
            raise self._failure

    def abandon(self) -> None:
        """Stop the clients without waiting for answers."""
        self._stopping.set()
        if self._thread.is_alive():
            self._thread.join(2 * RESOLVE_S)
        self.recorder.close()

    # The thread

    def _run(self) -> None:
        try:
            asyncio.run(self._work())
        except BaseException as error:  # noqa: BLE001 - re-raised in the test's thread
            self._failure = error

    async def _work(self) -> None:
        async with contextlib.AsyncExitStack() as stack:
            for worker in self.workers:
                await stack.enter_async_context(worker.client)
            await asyncio.gather(*(self._drive(worker) for worker in self.workers))
            await self._check_boards(self.workers[0].client)
            for worker in self.workers:
                worker.final_total = Total(0, 0)
                with contextlib.suppress(NoSuchActor):
                    worker.final_total = await worker.client.query(
                        worker.key, Read(), deadline_s=RESOLVE_S
                    )

    async def _check_boards(self, client: Client) -> None:
        """After the last fault, read each board, and have every replica check its indexes."""
        for number in range(self.keys):
            key = f"{self.name} plain register {number}"
            with contextlib.suppress(NoSuchActor):
                await client.query(key, Board.look(), deadline_s=RESOLVE_S)
            await client.ask(key, Board.write(0), deadline_s=RESOLVE_S)

    async def _drive(self, worker: Worker) -> None:
        rng = worker.rng
        while not self._stopping.is_set():
            kind = rng.random()
            name, write, swap, look = "register" if kind < 0.5 else "total", Write, Swap, Look
            if kind < 0.5 and rng.random() < 0.5:
                name, write, swap, look = "plain register", Board.write, Board.swap, Board.look
            key = f"{self.name} {name} {rng.randrange(self.keys)}"
            if kind < 0.2:  # A board rejects -1, after it has changed its pegs.
                await self._ask(worker, key, write(rng.randrange(-1, VALUES)))
            elif kind < 0.4:
                await self._ask(worker, key, swap(rng.randrange(VALUES), rng.randrange(VALUES)))
            elif kind < 0.5 or kind > 0.95:
                await self._query(worker, key, look())
            elif kind < 0.75:
                await self._ask(worker, key, Increase(1 + rng.randrange(1000)))
            else:
                amount = 1 + rng.randrange(1000)
                await self._ask(worker, worker.key, Add(amount), amount)
            if worker.unresolved and rng.random() < 0.3:
                await self._resolve(worker, self.deadline_s)
        deadline_s = time.monotonic() + RESOLVE_S
        while worker.unresolved:
            await self._resolve(worker, deadline_s - time.monotonic())
            assert time.monotonic() < deadline_s, f"not resolved: {worker.unresolved}"

    async def _ask(self, worker: Worker, key: str, command: Any, amount: int = 0) -> None:
        began_s = time.monotonic()
        try:
            await worker.client.ask(key, command, deadline_s=self.deadline_s)
        except Unknown as unknown:
            self.report.unknown += 1
            worker.unresolved.append((unknown, amount))
        except ActorFailed:
            raise  # An index differs from a scan.
        except (Rejected, *NEVER_APPLIED):
            self.report.never_applied += 1
        except ClientError:
            if worker.client.session.dead is not None:
                raise  # the outcome can never be known
            self.report.never_applied += 1
        else:
            self._answered(worker, amount)
        self.report.wait_s = max(self.report.wait_s, time.monotonic() - began_s)

    async def _query(self, worker: Worker, key: str, query: Any) -> None:
        with contextlib.suppress(TimedOut, NoSuchActor):
            reply = await worker.client.query(key, query, deadline_s=self.deadline_s)
            assert isinstance(reply, Value | int)
            self._answered(worker, 0)

    async def _resolve(self, worker: Worker, deadline_s: float) -> None:
        unknown, amount = worker.unresolved.pop(0)
        try:
            await worker.client.resolve(unknown, deadline_s=deadline_s)
        except Unknown as again:
            worker.unresolved.append((again, amount))
        except Rejected:
            self.report.never_applied += 1
        else:
            self._answered(worker, amount)

    def silent_s(self) -> float:
        """How long ago the last answer arrived."""
        return time.monotonic() - self._answered_s

    def _answered(self, worker: Worker, amount: int) -> None:
        now_s = time.monotonic()
        if now_s - self._answered_s > self.report.gap_s:
            self.report.gap_s = now_s - self._answered_s
            self.report.gap_at_s = now_s - self._started_s
        self._answered_s = now_s
        self.report.answered += 1
        worker.asked += amount > 0
        worker.added += amount


@contextlib.contextmanager
def load(to: str, history: Path, **options: Any) -> Generator[Load]:
    """Run clients until the block ends."""
    workload = Load(to, history, **options)
    try:
        yield workload
    finally:
        workload.abandon()


@contextlib.contextmanager
def loaded(directory: Path, **config: Any) -> Generator[tuple[Cluster, Load]]:
    """Run three replicas under load; when the block exits, check all histories and digests."""
    with cluster(directory, app="cells:app", **config) as running:
        to = ",".join(f"{host}:{port}" for host, port in running.addresses)
        with load(to, directory / "history.jsonl", clients=6, keys=3) as workload:
            progress(workload)
            yield running, workload
            report = workload.finish()
        print(f"{report.answered} answered, {report.unknown} unknown, gap {report.gap_s:.3f} s")
        report.check()
        running.agree()
    assert [name for id in running.replicas for name in shm_leftovers(running.path(id))] == []


def progress(workload: Load, answers: int = 100) -> None:
    """Wait until the clients have received this many more answers."""
    goal = workload.report.answered + answers

    def answered() -> bool:
        workload.check_alive()
        return workload.report.answered >= goal

    wait_until(answered, f"{answers} more answers")


__all__ = ["Load", "Report", "cells", "load", "loaded", "progress"]
