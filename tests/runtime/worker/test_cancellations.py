"""A running function learns that its effect was cancelled, and is interrupted only if it opts in."""

import asyncio
import threading

import pytest
from services.external_services import FoldedCluster, until

from leftfold import (
    Actor,
    App,
    Cancelled,
    DefinitionError,
    Effect,
    GaveUp,
    command,
    effect,
    effect_cancelled,
    on_result,
    runs,
)
from leftfold.runtime.worker import cancellations
from leftfold.runtime.worker.process import Worker


@effect(lease_s=900)
class Render(Effect[str]):
    pass


class Job(Actor[str]):
    effect_key: str = ""
    result: str = ""

    @command
    def begin(self) -> None:
        self.effect_key = self.context.start(Render())

    @command
    def cancel(self) -> None:
        self.context.cancel_effect(self.effect_key)

    @command
    def remove(self) -> None:
        self.context.delete(cancel_effects=True)

    @on_result
    def rendered(self, render: Render, result: str | GaveUp) -> None:
        self.result = "cancelled" if isinstance(result, Cancelled) else str(result)


app = App(actors=[Job])
began = threading.Event()


@pytest.fixture(autouse=True)
def quick_polls(monkeypatch):
    began.clear()
    monkeypatch.setattr(cancellations, "POLL_S", 0.001)


def run_until_cancelled(function, how="cancel"):
    cluster = FoldedCluster(app)
    worker = Worker(app, {app.id_of(Render): function}, cluster, 2)
    job = cluster.fold.at(Job, "a")

    async def main():
        job.begin()
        task = asyncio.create_task(worker.run())
        await until(began.is_set, task)
        getattr(job, how)()
        await until(lambda: not worker._attempts, task)

    asyncio.run(main())
    cluster.fold.advance()
    return cluster


@pytest.mark.parametrize("how", ["cancel", "remove"])
def test_a_function_that_opts_in_is_interrupted(how):
    seen = []

    @runs(Render, interrupt=True)
    async def render(effect, key):
        seen.append(effect_cancelled())
        began.set()
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            seen.append(effect_cancelled())
            raise

    cluster = run_until_cancelled(render, how)
    assert seen == [False, True] and "was cancelled, and has ended" in cluster.logged[0]
    assert how == "remove" or cluster.fold.actor(Job, "a").result == "cancelled"


async def asks_in_a_task(effect, key):
    began.set()
    await until(effect_cancelled)
    await asyncio.sleep(0)
    return "receipt"


def asks_in_a_thread(effect, key):
    return asyncio.run(asks_in_a_task(effect, key))


@pytest.mark.parametrize("function", [asks_in_a_task, asks_in_a_thread])
def test_any_other_can_ask_and_still_delivers_its_result(function):
    assert run_until_cancelled(function).fold.actor(Job, "a").result == "receipt"
    assert not effect_cancelled()


def test_a_thread_cannot_opt_in():
    with pytest.raises(DefinitionError, match="only an async function"):
        runs(Render, interrupt=True)(lambda effect, key: "")
