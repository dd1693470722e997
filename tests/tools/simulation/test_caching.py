"""During a search, an invariant's lookups have the results that they would have without the cache."""

from datetime import timedelta

import pytest

from leftfold import Actor, App, Rejected, command, index, invariant, timer
from leftfold.actors.indexes.lookups import Lookup
from leftfold.actors.simulation.run import Trial
from leftfold.testing import simulate


class Desk(Actor[str]):
    @command
    def finish(self, task: int) -> None:
        if abs(task) > 1_000:
            raise Rejected("no such task")
        Task.at(task).is_done = True

    @command
    def dust(self) -> None: ...


class Task(Actor[int]):
    owner: str = index("")
    is_done: bool = False

    @command(creates=True)
    def add(self, owner: str) -> None:
        self.owner = owner
        self.context.set_timer(Task.expire(), after=timedelta(hours=1))

    @command
    def hand_over(self, owner: str) -> None:
        self.owner = owner
        if Task.count(owner=owner) > 1:
            raise Rejected("they are busy")

    @timer
    def expire(self) -> None:
        self.context.delete()

    @invariant
    def is_counted(self) -> None:
        alike = [task for task in Task.all() if task.owner == self.owner and not task.is_done]
        assert Task.count(owner=self.owner, is_done=False) == len(alike)


@invariant
def tasks_are_found() -> None:
    keys = sorted(task.key for task in Task.all() if task.owner in ("a", "b"))
    assert [task.key for task in Task.find(owner__in=["a", "b"])] == keys
    assert [task.key for task in Task.find(owner__in=["a", "b"], limit=1)] == keys[:1]


app = App(actors=[Desk, Task])


def trial_with_a_task(*invariants):
    trial = Trial(app, invariants=invariants)
    trial.ask(1, Task.add("a"))
    return trial


@pytest.mark.long
def test_results_follow_commands_timers_deletions_and_restarts():
    assert not simulate(app, histories=6, determinism=False).never_succeeded


def test_only_a_change_to_its_class_repeats_a_lookup(monkeypatch):
    trial, asked, count = trial_with_a_task(), [], Lookup.count
    monkeypatch.setattr(Lookup, "count", lambda *given: asked.append(given) or count(*given))

    for message, lookups in [(Desk.dust(), 1), (Desk.dust(), 1), (Desk.finish(1), 2)]:
        trial.ask("main", message)
        trial.check_invariants()
        assert len(asked) == lookups


def test_an_invariant_sees_its_own_writes():
    def pretends() -> None:
        for task in Task.find(owner="a"):
            task.owner = "z"
            assert Task.find(owner="a") == []

    trial_with_a_task(pretends).check_invariants()


def test_values_that_only_look_alike_are_told_apart():
    class Owners(list):
        def __repr__(self):
            return "owners"

    def compares() -> None:
        assert [Task.count(owner__in=Owners(owner)) for owner in "ab"] == [len(Task.all()), 0]

    trial_with_a_task(compares).check_invariants()
