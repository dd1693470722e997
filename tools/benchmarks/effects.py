"""How soon a trivial effect starts and what it costs, next to a task of Celery and of Dramatiq.

    python -m leftfold.tools.benchmarks.effects [--singles N] [--backlog N] [--idle-s S] [--runs N]
    [--only NAME ...] [--dir DIR] [--json]

An *effect* is leftfold's background task: a command starts it, and a worker runs its function.

Each system has one server, which syncs before it replies, and one worker command. The function only
notes the time in a shared file. There are three measurements:

- the CPU time of the idle worker;
- the delay from the reply to a command until its function starts, with random pauses in between. It is
  negative if the function starts before the client has its reply;
- the rate at which the worker starts a backlog that has built up while it was suspended, and the CPU
  time of the worker and the server for each effect.
"""

import asyncio
import mmap
import os
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import AsyncGenerator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from random import Random
from statistics import median
from typing import Annotated, Any

from attrs import define
from rich.table import Table

from ...runtime.client import Client
from ...runtime.errors import OperatorError
from ..replicas.child_process import Child, tied_to_parent
from ..terminal.console import stdout_console
from .load import ping_app
from .load.bank_client import succeeded
from .measure.cpu_time import tree_cpu_ns
from .measure.report import Directory, Flag, machine, program
from .rivals import task_queues
from .rivals.bank_interface import Server, server
from .rivals.task_queues import TaskQueue

SYSTEMS = ("leftfold", "leftfold-threads", "celery", "dramatiq")
WARM_UP = 100
SETTLE_S = 0.3
"""How long to wait after the last task has started, so that the results are stored."""
PAUSE_S = 0.1
"""The mean pause between single effects."""
WAIT_S_MAX = 120
SENDERS = 1_000
APP: Any = ping_app  # Type checkers take its `leftfold` for another package.
NOTE_START = """
import mmap
import time

with open({path!r}, "r+b") as file:
    starts_ns = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")


def note_start(number):
    starts_ns[number] = time.monotonic_ns()
"""
"""The source that every worker runs to note when a task has started. The benchmark maps the same
file, and so sees the times without asking the worker."""
FUNCTION = """
from leftfold import runs
from ping_app import Ping


@runs(Ping)
{keyword} ping(ping, key):
    note_start(ping.number)
"""
"""The source of leftfold's task. `keyword` is `async def`, or `def` to run it in a thread."""
COLUMNS = {
    "idle_percent": ("idle worker", "{:.2f} %"),
    "delay_p50_ms": ("delay p50", "{:.1f} ms"),
    "delay_p90_ms": ("p90", "{:.1f} ms"),
    "per_s": ("backlog, per s", "{:,.0f}"),
    "worker_us": ("worker", "{:,.0f} µs"),
    "server_us": ("server", "{:,.0f} µs"),
}


@asynccontextmanager
async def _leftfold(name: str, directory: Path, note_start: str) -> AsyncGenerator[TaskQueue]:
    """Start a replica, and yield its queue. It runs a copy of the app outside of leftfold's
    package, so that the app is treated as a user's code."""
    shutil.copy(APP.__file__, directory)
    keyword = "def" if name.endswith("-threads") else "async def"
    (directory / "tasks.py").write_text(note_start + FUNCTION.format(keyword=keyword))
    path = os.pathsep.join(filter(None, (str(directory), os.environ.get("PYTHONPATH"))))
    replica = Child("ping_app:app", directory / "replica", environment={"PYTHONPATH": path})
    replica.start()
    try:
        async with Client("127.0.0.1", replica.port, deadline_s=WAIT_S_MAX) as client:

            async def send(numbers: Sequence[int]) -> None:
                pings = [(number % SENDERS, APP.Sender.ping(number)) for number in numbers]
                succeeded(await client.ask_many(pings))

            work = ("work", "ping_app:app", "tasks", "--connect", f"127.0.0.1:{replica.port}")
            yield TaskQueue(send, ("leftfold.tools", *work), replica.process.pid)
    finally:
        replica.kill()


@define
class _System:
    """A queue with its worker."""

    queue: TaskQueue
    worker: Server
    starts_ns: memoryview
    """When the function was called, by the task's number; 0 until then."""
    sent: int = 0

    async def send(self, count: int) -> range:
        """Queue new tasks, and return their numbers."""
        numbers = range(self.sent, self.sent + count)
        self.sent += count
        await self.queue.send(numbers)
        return numbers

    async def settle(self) -> None:
        """Wait until all tasks have run."""
        for number in range(self.sent):
            end_s = time.monotonic() + WAIT_S_MAX
            while not self.starts_ns[number]:
                if self.worker.process.poll() is not None or time.monotonic() > end_s:
                    output = self.worker.log.read_text()[-2000:]
                    raise OperatorError(f"A worker has not run its tasks.\n{output}")
                await asyncio.sleep(0.02)
        await asyncio.sleep(SETTLE_S)

    async def idle(self, seconds: float) -> dict[str, float]:
        """Measure the idle worker's CPU time, as a percentage of one core."""
        before_ns = tree_cpu_ns(self.worker.process.pid)
        await asyncio.sleep(seconds)
        return {"idle_percent": (tree_cpu_ns(self.worker.process.pid) - before_ns) / seconds / 1e7}

    async def delays(self, count: int) -> dict[str, float]:
        """Measure the delay from a command's reply until its task's function starts."""
        rng, replies_ns = Random(1), dict[int, int]()
        for _ in range(count):
            await asyncio.sleep(rng.expovariate(1 / PAUSE_S))
            [number] = await self.send(1)
            replies_ns[number] = time.monotonic_ns()
        await self.settle()
        delays = sorted((self.starts_ns[number] - at) / 1e6 for number, at in replies_ns.items())
        return {"delay_p50_ms": delays[count // 2], "delay_p90_ms": delays[count * 9 // 10]}

    async def backlog(self, count: int) -> dict[str, float]:
        """Queue tasks while the worker is suspended. Then resume it, and measure its rate and the
        CPU time for each task."""
        worker, server = self.worker.process.pid, self.queue.server_pid
        os.killpg(worker, signal.SIGSTOP)
        numbers = await self.send(count)
        worker_ns, server_ns, began_ns = (
            tree_cpu_ns(worker),
            tree_cpu_ns(server),
            time.monotonic_ns(),
        )
        os.killpg(worker, signal.SIGCONT)
        await self.settle()
        return {
            "per_s": count * 1e9 / (max(self.starts_ns[number] for number in numbers) - began_ns),
            "worker_us": (tree_cpu_ns(worker) - worker_ns) / count / 1e3,
            "server_us": (tree_cpu_ns(server) - server_ns) / count / 1e3,
        }


@asynccontextmanager
async def _running(name: str, tasks: int, directory: Path | None) -> AsyncGenerator[_System]:
    async with AsyncExitStack() as stack:
        scratch = tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory)
        root = Path(stack.enter_context(scratch)).absolute()
        (root / "starts").write_bytes(bytes(8 * tasks))
        with (root / "starts").open("r+b") as file:
            starts_ns = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")
        start = task_queues.running if name in task_queues.MODULES else _leftfold
        note_start = NOTE_START.format(path=str(root / "starts"))
        queue = await stack.enter_async_context(start(name, root, note_start))
        command = tied_to_parent([sys.executable, "-m", *queue.worker])
        yield _System(queue, stack.enter_context(server(command, root / "log")), starts_ns)


def run(
    singles: Annotated[int, Flag("the effects whose delay is measured")] = 50,
    backlog: Annotated[int, Flag("the effects that wait for the worker")] = 10_000,
    idle_s: Annotated[float, Flag("how long the idle worker is measured")] = 5.0,
    runs: int = 3,
    only: Annotated[Sequence[str], Flag("these systems", choices=SYSTEMS)] = (),
    directory: Directory = None,
) -> dict[str, Any]:
    """Run the benchmark, and return each system's figures for each run."""
    if min(singles, backlog, idle_s, runs) <= 0:
        raise OperatorError("--singles, --backlog, --idle-s and --runs must be above 0.")
    wanted = only or SYSTEMS
    rivals = [name for name in wanted if name in task_queues.MODULES]
    absent = {name: remedy for name in rivals if (remedy := task_queues.missing(name))}
    results = {name: list[dict[str, float]]() for name in wanted if name not in absent}

    async def measure(name: str) -> dict[str, float]:
        async with _running(name, WARM_UP + singles + backlog, directory) as system:
            await system.send(WARM_UP)
            await system.settle()
            figures = await system.delays(singles) | await system.idle(idle_s)
            return figures | await system.backlog(backlog)

    for number in range(1, runs + 1):
        for name, figures in results.items():
            print(f"Measuring {name}, run {number} of {runs}.", file=sys.stderr)
            figures.append(asyncio.run(measure(name)))
    return {"machine": machine(), "systems": results, "absent": absent}


def show(report: dict[str, Any]) -> None:
    """Print the medians over the runs."""
    table = Table("", *(title for title, _ in COLUMNS.values()), box=None)
    for name, runs in report["systems"].items():
        cells = (
            form.format(median(run[key] for run in runs)) for key, (_, form) in COLUMNS.items()
        )
        table.add_row(name, *cells)
    stdout_console().print(table)
    for name, remedy in report["absent"].items():
        print(f"Not measured: {name}: {remedy}.")


main = program(run, show)

if __name__ == "__main__":
    main()
