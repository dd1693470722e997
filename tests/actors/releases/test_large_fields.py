"""A field that is written in parts keeps its items, whatever else the next build changes in its class."""

import sys
from types import ModuleType

import pytest

from leftfold.actors.errors import SnapshotRefused
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.releases.converting import preparation
from leftfold.actors.snapshot.large_fields import SPLIT_ITEMS
from leftfold.actors.testing import Folded

LEDGER = """
from collections import deque
from leftfold import *

class Ledger(Actor[int]):
    entries: list[int] = []
    totals: dict[int, int] = {}
    # more

    @command
    def fill(self, count: int) -> None:
        self.entries.extend(range(count))
        self.totals.update({n: n for n in range(count)})

app = App(actors=[Ledger], name="ledger")
"""
CHANGES = {
    "hook": ("# more", "def __attrs_post_init__(self) -> None: ..."),
    "optional": ("entries: list[int]", "entries: list[int] | None"),
    "deque": ("list[int] = []", "deque[int] = deque()"),
}
COUNT = SPLIT_ITEMS + 1


def load(monkeypatch, source):
    module = ModuleType("ledger")
    monkeypatch.setitem(sys.modules, "ledger", module)
    exec(source, vars(module))  # noqa: S102
    return module


def filled(monkeypatch, change, rules=NEWEST):
    """A machine with the first build, and the module of the second."""
    old, new = load(monkeypatch, LEDGER), load(monkeypatch, LEDGER.replace(*CHANGES[change]))
    fold = Folded(old.app, strict=False)
    first, apps = fold.machine, {"old": old.app, "new": new.app}
    fold.machine = Machine(
        first.app, first.limits, first.seed, state=first.state, load=lambda r: apps[r.names]
    )
    fold.apply(EntryKind.UPGRADE, BuildRecord("old", rules).encode())
    fold.ask(1, old.Ledger.fill(COUNT))
    return fold, new


@pytest.mark.parametrize("is_prepared", [False, True])
@pytest.mark.parametrize(
    ("change", "before", "after", "kept"),
    [
        *((change, NEWEST, NEWEST, COUNT) for change in CHANGES),
        ("hook", 7, 8, COUNT),
        ("hook", 8, 7, COUNT),
        ("hook", 7, 7, 0),  # As the releases did, whose logs must replay.
    ],
)
def test_an_upgrade_keeps_them(monkeypatch, change, before, after, kept, is_prepared):
    monkeypatch.setattr(preparation, "SMALL_ACTORS", 0)
    fold, new = filled(monkeypatch, change, before)
    build = BuildRecord("new", after).encode()
    if is_prepared:
        begun = fold.machine.begin_preparing(build)
        fold.machine.prepare_slice(1)
        assert not begun.backlog and not begun.failure

    fold.apply(EntryKind.UPGRADE, build)

    assert not fold.machine.refused_build
    ledger = fold.machine.instance(new.Ledger, 1)
    assert list(ledger.entries) == list(ledger.totals) == list(range(kept))


@pytest.mark.parametrize(("rules", "text"), [(9, "in parts"), (NEWEST, "is so large")])
def test_a_snapshot_is_refused_by_an_app_that_would_lose_them(monkeypatch, rules, text):
    fold, new = filled(monkeypatch, "hook", rules)

    with pytest.raises(SnapshotRefused, match=f"entries of Ledger 1 {text}.*version=1"):
        Machine.restore(new.app, None, fold.machine.seed, fold.machine.snapshot())
