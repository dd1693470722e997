"""A handler has the same room on the stack, wherever and however it is called."""

import math
import subprocess
import sys
from datetime import timedelta

import pytest

from leftfold import (
    Actor,
    App,
    Effect,
    Folded,
    GaveUp,
    command,
    effect,
    event,
    index,
    on_result,
    query,
    timer,
)
from leftfold.actors import _native
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.builds.source_archive import Extras, SourceArchive


def room(calls: int = 2) -> int:
    """How many calls can nest, including the handler."""
    try:
        return room(calls + 1)
    except RecursionError:
        return calls


def below(calls, function):
    return below(calls - 1, function) if calls else function()


class Probe(Actor[str]):
    seen: int = 0

    @command
    def measure(self) -> int:
        self.seen = room()
        return self.seen

    @command
    def delegate(self) -> None:
        self.context.send("other", Probe.measure())

    @command
    def wait(self) -> None:
        self.context.set_timer(Probe.ring(), after=timedelta(seconds=1))

    @timer
    def ring(self) -> None:
        self.seen = room()

    @query
    def look(self) -> int:
        return room()

    @command
    def compute_at_the_bottom(self) -> float:
        return below(
            980, lambda: math.log(2) + len({self.context.schedule(Probe.ring(), "* * * * *")})
        )


app = App(actors=[Probe])


@pytest.mark.parametrize("strict", [False, True])
@pytest.mark.parametrize("depth", [0, 500])
def test_every_kind_of_handler_may_nest_1000_calls(strict, depth) -> None:
    def rooms():
        fold = Folded(app, strict=strict)
        probe = fold.at(Probe, "a")
        direct = [probe.measure(), probe.measure(), probe.look()]
        probe.delegate()
        probe.wait()
        fold.advance(seconds=1)
        fold.check_replay()
        return [*direct, fold.actor(Probe, "other").seen, fold.actor(Probe, "a").seen]

    limit = sys.getrecursionlimit()
    assert below(depth, rooms) == [1000] * 5
    assert sys.getrecursionlimit() == limit


def test_the_limit_of_the_process_does_not_count() -> None:
    assert _native.call_with_stack(5000, Folded(app).at(Probe, "a").measure) == 1000


def test_an_app_keeps_the_limit_that_it_sets_at_import() -> None:
    limit = sys.getrecursionlimit()
    sys.setrecursionlimit(3000)
    try:
        deep = App(actors=[Probe])
    finally:
        sys.setrecursionlimit(limit)
    assert Folded(deep).at(Probe, "a").measure() == 3000


IMPORTS_LATE = """
from leftfold import Actor, App, Folded, command

class Solver(Actor[str]):
    @command
    def solve(self) -> int:
        import deep
        return deep.count(3000)

for rules in (6, 7):
    solver = Folded(App(actors=[Solver]), rules=rules).at(Solver, "a")
    assert [solver.solve(), solver.solve()] == [3000, 3000]
"""


@pytest.mark.long
def test_a_limit_that_a_late_import_sets_holds_for_later_commands(tmp_path) -> None:
    """It lasts as long as the process, so this one must not have it."""
    module = "import sys\nsys.setrecursionlimit(5000)\ncount = lambda n: n and count(n - 1) + 1"
    (tmp_path / "deep.py").write_text(module)
    (tmp_path / "solver.py").write_text(IMPORTS_LATE)
    subprocess.run([sys.executable, tmp_path / "solver.py"], check=True)


def test_the_limit_in_the_log_takes_precedence() -> None:
    fold, sources = Folded(app), SourceArchive("a:b", extras=Extras(recursion_limit=2000)).pack()
    fold.apply(EntryKind.UPGRADE, BuildRecord("deep", NEWEST, sources).encode())
    assert fold.at(Probe, "a").measure() == 2000


def test_older_entries_get_the_room_that_a_live_replica_gave_them() -> None:
    expected = 989
    assert Folded(app, rules=6).at(Probe, "a").measure() == expected


def test_what_leftfold_loads_on_first_use_takes_none_of_the_room() -> None:
    assert Folded(app).at(Probe, "a").compute_at_the_bottom() == pytest.approx(1.693, abs=0.001)


@event
class Noted:
    numbers: list[int]


@effect
class Count(Effect[None]):
    numbers: dict[str, int]


CALLS = {
    "exists": lambda _: Caller.exists(1),
    "find": lambda _: Caller.find(rank=0),
    "find in order": lambda _: Caller.find(order_by="-rank", limit=1),
    "find in a range": lambda _: Caller.find(rank__gt=-1),
    "count": lambda _: Caller.count(rank=0),
    "emit": lambda context: context.emit(Noted([1])),
    "start": lambda context: context.start(Count({})),
}
ROOM = 50
"""What docs/reference/determinism-rules.md tells authors to leave. The exact need depends on what the
process has done before."""


class Caller(Actor[int], emits=[Noted]):
    rank: int = index(0, ordered=True)

    @command
    def call(self, name: str) -> bool:
        function = CALLS[name]
        below(1000 - 4 - ROOM, lambda: function(self.context))  # Four calls are this test's own.
        return True

    @on_result
    def counted(self, count: Count, result: GaveUp | None) -> None:
        pass


@pytest.mark.parametrize("name", CALLS)
def test_leftfolds_methods_fit_into_the_documented_room(name) -> None:
    caller = Folded(App(actors=[Caller]), strict=False).at(Caller, 0)

    assert all(caller.call(name) for _ in range(100))
