"""Tenants that share a worker, a provider's rate limit, and webhooks, next to Celery.

    python -m leftfold.tools.benchmarks.neighbors [--mails N] [--texts N] [--webhooks N] [--part PART ...]
    [--only NAME ...] [--dir DIR] [--json]

A *tenant* is a customer of the app, and a *provider* is an outside service, such as one that sends
mail. The benchmark has three parts, each of which is a method of `_Site`.

Tasks call a provider on loopback (load/provider.py). Each worker runs up to 100 at once.

- `turns`: one tenant starts many mails, which fill the worker. Then another starts one. How many further
  mails reach the provider before it?
- `rate`: two workers send texts to a provider that allows 20 a second. How many calls does it refuse, and
  how much longer than necessary does the work take?
- `webhooks`: how fast does a worker send a backlog that has built up while it was suspended?

leftfold has one replica, which syncs before it replies. Celery's Redis syncs once a second. Celery has a
pool of threads, acknowledges a task after it has run, and stores no result. Celery's rate limit
applies to each worker separately, so each worker gets half of the provider's. In the part `rate`, a
worker has one thread that prefetches one task, since Celery then keeps closest to its limit.
"""

import asyncio
import os
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from importlib.util import find_spec
from pathlib import Path
from typing import Annotated, Any

from attrs import frozen
from rich.table import Table

from ...runtime.client import Client
from ...runtime.errors import OperatorError
from ..replicas.child_process import Child, tied_to_parent
from ..terminal.console import stdout_console
from .load import tenants_app
from .load.bank_client import succeeded
from .load.provider import CLIENT, TEXTS_PER_S, Provider
from .measure.cpu_time import tree_cpu_ns
from .measure.missing_packages import require_modules
from .measure.report import Directory, Flag, machine, program
from .rivals import task_queues
from .rivals.bank_interface import Server, server
from .rivals.redis_server import LOOPBACK, synced_server

SYSTEMS = ("leftfold", "celery")
PARTS = ("turns", "rate", "webhooks")
APP: Any = tenants_app  # Type checkers take its `leftfold` for another package.
WARM_UP = 100
SETTLE_S = 0.3
"""Time for a worker to fill its slots, or to report its last results."""
WAIT_S_MAX = 120
FUNCTIONS = """
from leftfold import RetryAfter, runs
from tenants_app import Mail, Text


@runs(Mail)
def mail(mail, key):
    is_accepted(f"/mail/{mail.tenant}")


@runs(Text)
def text(text, key):
    if not is_accepted("/text"):
        raise RetryAfter(1)
"""
"""The source of leftfold's tasks. As for Celery's, the provider's client (CLIENT) is put in front
of it, and defines `is_accepted`."""
CELERY_TASKS = """
import threading

import requests
from celery import Celery, signals

app = Celery(broker="{url}", set_as_current=False)
app.conf.update(task_acks_late=True, task_ignore_result=True)
signals.worker_ready.connect(lambda **_: print("Running", flush=True), weak=False)
local = threading.local()


@app.task(name="mail", shared=False)
def mail(tenant):
    is_accepted("/mail/" + tenant)


@app.task(name="text", shared=False, bind=True, rate_limit={rate}, max_retries=None)
def text(task, _):
    if not is_accepted("/text"):
        raise task.retry(countdown=1)


@app.task(name="notify", shared=False)
def notify(url):
    if not hasattr(local, "session"):
        local.session = requests.Session()
    local.session.post(url, json=dict(paid=True)).raise_for_status()
"""
CELERY_POOLS = {"turns": (100, 4), "rate": (1, 1), "webhooks": (100, 64)}
"""For each part, the threads of a Celery worker, and how many tasks it prefetches per thread."""
ROWS = {
    "mails_ahead": ("mails before another tenant's single one", "{:,.0f}"),
    "refused_percent": ("calls that the provider refuses", "{:.1f} %"),
    "times_ideal": ("the time for those calls, against the ideal", "{:.2f}"),
    "webhooks_per_s": ("webhooks a second", "{:,.0f}"),
    "webhook_us": ("the worker's CPU time for each", "{:,.0f} µs"),
}

Send = Callable[[str, str, int], Awaitable[None]]
"""A function that queues tasks, given their name, their tenant or URL, and how many to queue."""
Started = tuple[Send, list[str]]
"""The `Send` of a running server, and the arguments after `python -m` that start a worker."""


@asynccontextmanager
async def _leftfold(root: Path, client_source: str, _: str) -> AsyncGenerator[Started]:
    """Start a replica. It runs a copy of the app outside of leftfold's package, so that the app is
    treated as a user's code."""
    shutil.copy(APP.__file__, root)
    (root / "tasks.py").write_text(client_source + FUNCTIONS)
    replica = Child("tenants_app:app", root / "replica", environment={"PYTHONPATH": str(root)})
    replica.start()
    try:
        async with Client(LOOPBACK, replica.port, deadline_s=WAIT_S_MAX) as client:

            async def send(task: str, argument: str, count: int) -> None:
                tenant = APP.Tenant
                calls = {
                    "mail": (argument, tenant.mail(1)),
                    "text": (argument, tenant.text()),
                    "notify": ("shop", tenant.notify(argument)),
                }
                succeeded(await client.ask_many([calls[task]] * count))

            options = f"--connect={LOOPBACK}:{replica.port}", f"--webhook-allow={LOOPBACK}"
            yield send, ["leftfold.tools", "work", "tenants_app:app", "tasks", *options]
    finally:
        replica.kill()


@asynccontextmanager
async def _celery(root: Path, client_source: str, part: str) -> AsyncGenerator[Started]:
    redis, port = synced_server(root / "redis")
    redis.options["--appendfsync"] = "everysec"
    source = CELERY_TASKS.format(url=f"redis://{LOOPBACK}:{port}", rate=TEXTS_PER_S // 2)
    threads, prefetched = CELERY_POOLS[part]
    pool = ["--pool=threads", f"--concurrency={threads}", f"--prefetch-multiplier={prefetched}"]
    with redis, task_queues.load_tasks(root, client_source + source).app as app:

        async def send(task: str, argument: str, count: int) -> None:
            await asyncio.to_thread(lambda: [app.tasks[task].delay(argument) for _ in range(count)])

        yield send, [*task_queues.WORKERS["celery"], *pool, "--without-mingle", "--without-gossip"]


@frozen
class _Site:
    """A system with its workers, and their provider."""

    send: Send
    workers: list[Server]
    provider: Provider
    url: str

    async def until(self, is_over: Callable[[], bool]) -> None:
        """Wait until `is_over()`. Raises OperatorError if a worker ends first, or on a timeout."""
        end_s = time.monotonic() + WAIT_S_MAX
        while not is_over():
            for worker in self.workers:
                if worker.process.poll() is not None or time.monotonic() > end_s:
                    output = worker.log.read_text()[-2000:]
                    raise OperatorError(f"A worker has not run its tasks.\n{output}")
            await asyncio.sleep(0.02)

    async def turns(self, count: int) -> dict[str, float]:
        """Count the mails of a busy tenant that get ahead of another tenant's single mail. The
        provider answers none until all are queued, so the worker is full by then."""
        calls = self.provider.calls
        await self.send("mail", "bulk", count)
        await asyncio.sleep(SETTLE_S)
        already_started = len(calls)
        await self.send("mail", "single", 1)
        await asyncio.sleep(SETTLE_S)
        # Let the provider begin to answer.
        self.provider.opened.set()
        await self.until(lambda: any(call.path == "/mail/single" for call in calls))
        position = [call.path for call in calls].index("/mail/single")
        return {"mails_ahead": position - already_started}

    async def rate(self, count: int) -> dict[str, float]:
        """Measure the refused calls, and the time against the ideal. Ideally, the first TEXTS_PER_S
        texts go at once, since the provider allows that burst, and the rest at its rate."""
        provider = self.provider
        await self.send("text", "bulk", count)
        await self.until(lambda: len(provider.calls) >= count)
        took_s = provider.calls[-1].at_s - provider.calls[0].at_s
        return {
            "refused_percent": 100 * provider.refusals / (count + provider.refusals),
            "times_ideal": took_s / ((count - TEXTS_PER_S) / TEXTS_PER_S),
        }

    async def webhooks(self, count: int) -> dict[str, float]:
        """Measure how long it takes until the provider has received the last of `count`
        webhooks."""
        calls, pid = self.provider.calls, self.workers[0].process.pid
        await self.send("notify", self.url, WARM_UP)
        await self.until(lambda: len(calls) >= WARM_UP)
        await asyncio.sleep(SETTLE_S)
        # Suspend the worker, so that the time to queue the webhooks is not measured.
        os.killpg(pid, signal.SIGSTOP)
        await self.send("notify", self.url, count)
        cpu_ns, began_s = tree_cpu_ns(pid), time.monotonic()
        os.killpg(pid, signal.SIGCONT)
        await self.until(lambda: len(calls) >= WARM_UP + count)
        await asyncio.sleep(SETTLE_S)
        return {
            "webhooks_per_s": count / (calls[-1].at_s - began_s),
            "webhook_us": (tree_cpu_ns(pid) - cpu_ns) / count / 1e3,
        }


async def _measure(name: str, part: str, count: int, directory: Path | None) -> dict[str, float]:
    async with AsyncExitStack() as stack:
        scratch = tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory)
        root, provider = Path(stack.enter_context(scratch)).absolute(), Provider()
        listener = await asyncio.start_server(provider.serve, LOOPBACK, 0, backlog=1024)
        stack.callback(listener.close)
        port = listener.sockets[0].getsockname()[1]
        start = _leftfold if name == "leftfold" else _celery
        send, worker = await stack.enter_async_context(start(root, CLIENT.format(port=port), part))
        command = ["/usr/bin/env", f"no_proxy={LOOPBACK}", sys.executable, "-m", *worker]
        workers_count = 2 if part == "rate" else 1
        logs = [root / f"log-{number}" for number in range(workers_count)]
        workers = [stack.enter_context(server(tied_to_parent(command), log)) for log in logs]
        site = _Site(send, workers, provider, f"http://{LOOPBACK}:{port}/hook")
        await site.until(lambda: all("Running" in log.read_text() for log in logs))
        return await getattr(site, part)(count)


def _missing_for_celery() -> str | None:
    if not find_spec("requests"):
        return "requests is not installed: pip install requests"
    return task_queues.missing("celery")


def run(
    mails: Annotated[int, Flag("of the first tenant")] = 3_000,
    texts: Annotated[int, Flag("the calls that have a rate limit")] = 300,
    webhooks: int = 500,
    parts: Annotated[Sequence[str], Flag("default: all", "--part", PARTS)] = (),
    only: Annotated[Sequence[str], Flag("these systems", choices=SYSTEMS)] = (),
    directory: Directory = None,
) -> dict[str, Any]:
    """Measure the parts, and return the figures of each system."""
    if mails <= 0 or webhooks <= 0 or texts <= TEXTS_PER_S:
        raise OperatorError(
            f"--mails and --webhooks must be above 0, and --texts above {TEXTS_PER_S}."
        )
    wanted = only or SYSTEMS
    remedy = _missing_for_celery()
    if "leftfold" in wanted and "webhooks" in (parts or PARTS):
        require_modules("httpx", "aiohttp")
    absent = {"celery": remedy} if remedy and "celery" in wanted else {}
    results = {name: dict[str, float]() for name in wanted if name not in absent}
    counts = {"turns": mails, "rate": texts, "webhooks": webhooks}
    for part in parts or PARTS:
        for name, figures in results.items():
            print(f"Measuring {part} on {name}.", file=sys.stderr)
            figures |= asyncio.run(_measure(name, part, counts[part], directory))
    return {"machine": machine(), "systems": results, "absent": absent}


def show(report: dict[str, Any]) -> None:
    """Print a column for each system."""
    systems = report["systems"]
    table = Table("", *systems, box=None)
    for key, (title, form) in ROWS.items():
        if cells := [form.format(figures[key]) for figures in systems.values() if key in figures]:
            table.add_row(title, *cells)
    stdout_console().print(table)
    for name, remedy in report["absent"].items():
        print(f"Not measured: {name}: {remedy}.")


main = program(run, show)

if __name__ == "__main__":
    main()
