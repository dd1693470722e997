"""An effect that kills its workers is tried alone, and named."""

import pytest

from leftfold import Actor, App, Effect, Folded, GaveUp, command, effect, on_result
from leftfold.actors.protocol.rules import REPEATED_DEATHS_NOTED
from leftfold.actors.system_messages import system_requests as requests
from leftfold.runtime.worker.trials import PATIENCE_S, Trials


@effect(lease_s=3)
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
        fold.advance(seconds=3)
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


def test_a_new_worker_runs_the_other_effects_before_a_trial():
    trials = Trials()
    trials.let_others_go_first(100)
    assert not trials.choose(["a"], True, 0, 100) and not trials.holds_back_others(100)
    assert trials.choose(["a"], False, 0, 101) == "a"


def test_a_trial_waits_for_other_attempts_and_then_leaves_them_as_much_time():
    trials = Trials()
    assert not trials.choose(["a", "b"], True, 2, 0) and trials.holds_back_others(0)
    assert trials.choose(["a", "b"], True, 0, 1) == "a" and trials.holds_back_others(2)
    trials.end("a", 3)
    assert not trials.choose(["b"], True, 0, 5) and not trials.holds_back_others(5)
    assert trials.choose(["b"], True, 0, 6) == "b"


def test_attempts_that_hang_delay_a_trial_and_a_slow_trial_delays_others_only_for_a_while():
    trials = Trials()
    assert not trials.choose(["a", "b"], False, 1, 0)
    assert trials.choose(["a", "b"], False, 1, PATIENCE_S) == "a"
    assert not trials.holds_back_others(2 * PATIENCE_S)
    assert not trials.choose(["b"], False, 1, 9 * PATIENCE_S), "two suspects never run together"
