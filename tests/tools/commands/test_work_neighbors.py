"""Each thing that a worker's effects share, with a greedy, a slow and a dead user: a healthy effect runs
beside it, or else the worker names it.

The queue, the slots and a provider are in tests/simulated/test_rates_and_leases.py, and the process
is in test_work_suspects.py.
"""

import re

import pytest
from processes import command
from processes.replica import replica, wait_until
from services.external_services import leftfold

pytestmark = pytest.mark.long

APP = """
import asyncio, os, resource, socket, time
from leftfold import Actor, App, Effect, command, effect, runs

@effect(lease_s=600)
class Neighbor(Effect[None]):
    shared: str
    seconds: float

@effect
class Healthy(Effect[None]):
    pass

class Caller(Actor[str]):
    @command
    def disturb(self, shared: str, seconds: float, count: int) -> None:
        for _ in range(count):
            self.context.start(Neighbor(shared, seconds))

    @command
    def check(self) -> None:
        self.context.start(Healthy())

app = App(actors=[Caller])

def threads(seconds):
    time.sleep(seconds)

async def pool(seconds):
    await asyncio.to_thread(time.sleep, seconds)

async def whole_pool(seconds):
    await asyncio.gather(*(asyncio.to_thread(threads, seconds) for _ in range(400)))

async def loop(seconds):
    time.sleep(seconds)

def gil(seconds):
    end_s = time.monotonic() + seconds
    while time.monotonic() < end_s:
        sum(range(10**6))

def files(seconds):
    resource.setrlimit(resource.RLIMIT_NOFILE, (200, 200))
    sockets = [socket.socket() for _ in range(4)]
    time.sleep(seconds)

@runs(Neighbor)
def disturb(neighbor, key):
    print("disturbing;")
    return globals()[neighbor.shared](neighbor.seconds)

@runs(Healthy)
async def check(healthy, key):
    await asyncio.to_thread(lambda: socket.socket().close())
    print("healthy;")
"""
USERS = {"greedy": (0.5, 5_000), "slow": (20, 300), "dead": (9_999, 300)}
"""How long each call takes, and how many there are."""
OUTCOMES = {
    "threads": "healthy;",
    "pool": "healthy;",
    "whole_pool": r"Every thread of asyncio.to_thread .* threads \(callers.py.* Give such calls a",
    "loop": r"The event loop .* loop \(callers.py.* Make blocking calls in a `def` function",
    "gil": r"The event loop .* gil \(callers.py.* hold the GIL.* @runs\(concurrency=2\)",
    "files": r"no file descriptors left.* \d+ Neighbor.* Raise its limit",
}


@pytest.mark.parametrize("user", USERS)
@pytest.mark.parametrize("shared", OUTCOMES)
def test_a_healthy_effect_runs_or_the_worker_names_its_neighbor(tmp_path, shared, user):
    def call(*arguments):
        done = command.leftfold("call", "Caller", "a", *arguments, *connect, cwd=tmp_path)
        assert done.returncode == 0, done.stderr

    def wait_for(pattern):
        wait_until(lambda: worker.check() and re.search(pattern, log.read_text()), pattern)

    (tmp_path / "callers.py").write_text(APP)
    log, (seconds, count) = tmp_path / "worker.log", USERS[user]
    with replica(tmp_path / "data", "callers:app", app_directory=str(tmp_path)) as running:
        connect = "--connect", f"127.0.0.1:{running.port}"
        call("disturb", f"shared={shared}", f"seconds={seconds}", f"count={count}")
        with leftfold(log, "work", "callers:app", *connect, cwd=tmp_path) as worker:
            try:
                wait_for("disturbing;")
                call("check")
                wait_for(OUTCOMES[shared])
            finally:
                worker.process.kill()

    if OUTCOMES[shared] == "healthy;":
        ahead = log.read_text().partition("healthy;")[0].count("disturbing;")
        assert ahead < count, "it has not waited for the whole backlog"
