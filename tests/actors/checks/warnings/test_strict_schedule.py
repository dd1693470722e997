"""Strict mode checks a small actor around every command, and a large one less often."""

from dataclasses import field

import pytest

from leftfold import Actor, App, Folded, command
from leftfold.actors.checks.warnings import strict_schedule
from leftfold.testing import StrictViolation


class Item:
    def __init__(self):
        self.uses = 0


class Store(Actor[str]):
    items: list[Item] = field(default_factory=list)
    counts: list[int] = field(default_factory=list)

    @command
    def resize(self, count: int) -> None:
        self.items = [Item() for _ in range(count)]

    @command
    def use(self) -> None:
        self.items[0].uses += 1

    @command
    def bypass_the_undo_log(self) -> None:
        list.append(self.counts, iter(self.items))


app = App(actors=[Store])


def store_of(count):
    fold = Folded(app)
    store = fold.at(Store, "a")
    store.resize(count)
    store.use()
    return fold, store


@pytest.mark.parametrize(("count", "expected"), [(990, 100), (2_000, 2)])
def test_a_large_actor_is_checked_less_often(count, expected, monkeypatch):
    _, store = store_of(count)
    checks = []
    monkeypatch.setattr(strict_schedule, "check_instance", lambda *_: checks.append(1))
    for _ in range(100):
        store.use()
    assert len(checks) == expected


def test_a_late_violation_names_the_entries_between_which_it_happened():
    fold, store = store_of(2_000)
    checked_at = len(fold.log)
    store.bypass_the_undo_log()
    with pytest.raises(StrictViolation, match=f"between the entries {checked_at} and "):
        for _ in range(50):
            store.use()


def test_check_replay_checks_a_large_actor():
    fold, store = store_of(2_000)
    store.bypass_the_undo_log()
    with pytest.raises(StrictViolation, match="Store"):
        fold.check_replay()


def test_an_actor_that_has_shrunk_is_checked_at_once():
    _, store = store_of(2_000)
    store.resize(1)
    with pytest.raises(StrictViolation, match="Store"):
        store.bypass_the_undo_log()
