"""Celery and Dramatiq on a Redis that syncs before it replies, for the benchmark of effects.

Each worker has its default pool, with a process for each core, and acknowledges a task after it has
run. Celery also has the settings that its manual recommends for short tasks: it prefetches many, and
stores no results.
"""

import shutil
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from importlib.util import find_spec, module_from_spec, spec_from_file_location
from pathlib import Path
from typing import Any

from attrs import frozen

from ....runtime.missing_packages import how_to_install
from .redis_server import LOOPBACK, synced_server

CELERY = """
from celery import Celery

app = Celery(broker="{url}")
app.conf.update(task_acks_late=True, task_ignore_result=True, worker_prefetch_multiplier=64)
ping = app.task(note_start, name="ping")
send, close = ping.delay, app.close
"""
DRAMATIQ = """
import dramatiq
from dramatiq.brokers.redis import RedisBroker

broker = RedisBroker(url="{url}")
dramatiq.set_broker(broker)
ping = dramatiq.actor(note_start)
send, close = ping.send, broker.client.close
"""
MODULES = {"celery": CELERY, "dramatiq": DRAMATIQ}
WORKERS = {"celery": ("celery", "--app", "tasks", "worker"), "dramatiq": ("dramatiq", "tasks")}


@frozen
class TaskQueue:
    """A running server, without its worker."""

    send: Callable[[Sequence[int]], Awaitable[None]]
    """Queues a task for each number, and returns when they are durable."""
    worker: Sequence[str]
    """What follows `python -m` to start the worker, in the directory of the system."""
    server_pid: int


def missing(name: str) -> str | None:
    """Say what to install for this system, or return None if nothing is missing."""
    if not (find_spec(name) and find_spec("redis")):
        return f"{name} is not installed: {how_to_install(name, 'redis')}"
    if not shutil.which("redis-server"):
        return "redis-server is not installed: apt install redis-server"
    return None


def load_tasks(directory: Path, source: str) -> Any:
    """Write the module `tasks` for a worker, and load it here too."""
    path = directory / "tasks.py"
    path.write_text(source)
    spec = spec_from_file_location("tasks", path)
    assert spec is not None and spec.loader is not None
    tasks = module_from_spec(spec)
    spec.loader.exec_module(tasks)
    return tasks


@asynccontextmanager
async def running(name: str, directory: Path, function: str) -> AsyncGenerator[TaskQueue]:
    """Run Redis, and yield this system's queue. `function` is the source of `note_start`, which
    becomes the task."""
    redis, port = synced_server(directory / "redis")
    with redis:
        url = f"redis://{LOOPBACK}:{port}"
        tasks = load_tasks(directory, function + MODULES[name].format(url=url))

        async def send(numbers: Sequence[int]) -> None:
            for number in numbers:
                tasks.send(number)

        try:
            yield TaskQueue(send, WORKERS[name], int(redis.info("server", "process_id")))
        finally:
            tasks.close()
