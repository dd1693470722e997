"""An effect that kills its workers is tried alone, and named."""

import asyncio
import os
import signal
import subprocess
from multiprocessing.connection import Connection

import pytest
from services.external_services import FoldedCluster, until

from leftfold import Actor, App, Effect, Folded, GaveUp, command, effect, on_result
from leftfold.actors.protocol.rules import REPEATED_DEATHS_NOTED
from leftfold.actors.system_messages import system_requests as requests
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.worker import trials as module
from leftfold.runtime.worker.process import Worker
from leftfold.runtime.worker.trials import TrialDied, Trials


@effect(lease_s=30)
class Resize(Effect[str]):
    image: str


class Album(Actor[str]):
    @command
    def upload(self, image: str) -> str:
        return self.context.start(Resize(image))

    @on_result
    def resized(self, job: Resize, result: str | GaveUp) -> None: ...


def test_the_cluster_names_the_effects_whose_workers_keep_dying():
    fold = Folded(App(actors=[Album]))
    huge, small, slow = map(fold.at(Album, "a").upload, ("huge", "small", "slow"))

    def ready():
        request = requests.ReadyEffects([fold.app.id_of(Resize)], 9, [], with_suspects=True)
        keys = fold.ask_system(request)
        return [[key for one in part for key in one.keys] for part in (keys.groups, keys.suspects)]

    for attempt in (1, 2):
        assert ready()[1] == []
        for key in (huge, small, slow):
            fold.ask_system(requests.LeaseEffect(key))
        fold.advance(seconds=30)
        fold.ask_system(requests.FailEffect(slow, attempt, "no result within the lease"))
        fold.advance(seconds=60)
    assert ready() == [[slow], [huge, small]]

    fold.ask_system(requests.LeaseEffect(huge, is_alone=True))
    fold.advance(seconds=60)
    assert ready() == [[slow], [small, huge]]
    assert (
        "died while running only this" in fold.ask_system(requests.ListEffects()).rows[0].last_error
    )
    fold.check_replay()


@pytest.mark.parametrize("rules", [REPEATED_DEATHS_NOTED - 1, REPEATED_DEATHS_NOTED])
def test_an_ordinary_error_is_no_death_since_repeated_deaths_noted(rules):
    fold = Folded(App(actors=[Album]), rules=rules)
    key = fold.at(Album, "a").upload("small")
    ready = requests.ReadyEffects([fold.app.id_of(Resize)], 9, [], with_suspects=True)
    fold.ask_system(requests.LeaseEffect(key))
    fold.ask_system(requests.FailEffect(key, 1, "unavailable"))
    suspects = []
    for _ in range(2):
        fold.advance(seconds=60)
        fold.ask_system(requests.LeaseEffect(key))
        fold.advance(seconds=60)
        suspects.append(len(fold.ask_system(ready).suspects))

    is_noted = rules == REPEATED_DEATHS_NOTED
    assert suspects == ([0, 1] if is_noted else [1, 1])
    [row] = fold.ask_system(requests.ListEffects()).rows
    assert row.last_error.endswith("in a row") == is_noted


def run_nothing(descriptor):
    """A second process that has no function, and never answers."""
    with Connection(os.dup(descriptor)) as pipe:
        pipe.send([])
    return subprocess.Popen(["sleep", "600"], pass_fds=[descriptor])


def lack_memory(descriptor):
    raise OperatorError("it needs more memory")


@pytest.mark.parametrize(
    ("start", "cause"),
    [
        (None, "cannot start another process"),
        (lack_memory, "(it needs more memory)"),
        (lambda descriptor: subprocess.Popen(["false"]), "(exit code 1)"),
        (run_nothing, "no longer runs Resize"),
    ],
)
def test_without_a_second_process_suspects_run_one_at_a_time_and_delay_no_other(start, cause):
    async def resize(job, key):
        begun.append(job.image)
        if job.image != "small":
            await asyncio.Event().wait()
        return ""

    async def main():
        task = asyncio.create_task(worker.run())
        await until(lambda: begun, task)
        album.upload("small")
        await until(lambda: worker.finished, task)

    cluster, begun = FoldedCluster(App(actors=[Album])), []
    fold, album = cluster.fold, cluster.fold.at(Album, "a")
    for key in [album.upload("huge"), album.upload("vast")] * 2:
        fold.ask_system(requests.LeaseEffect(key))
        fold.advance(seconds=60)
    worker = Worker(
        fold.app, {fold.app.id_of(Resize): resize}, cluster, 9, trials=Trials(start, ["Resize"])
    )
    asyncio.run(main())

    assert begun == ["huge", "small"]
    assert cause in cluster.logged[0] and "workers of its own" in cluster.logged[0]


def test_a_second_process_that_stops_answering_is_killed(monkeypatch):
    def start(descriptor):
        processes.append(run_nothing(descriptor))
        return processes[-1]

    async def main():
        trials = Trials(start)
        await until(trials.prepare)
        with pytest.raises(TrialDied, match="no answer within"):
            await trials.run("an effect", 0.01, 0)
        await until(lambda: trials.prepare() and len(processes) == 2)
        trials.stop()

    processes = []
    monkeypatch.setattr(module, "LEASE_MIN_S", 0)
    asyncio.run(main())

    assert [process.poll() for process in processes] == [-signal.SIGKILL] * 2
