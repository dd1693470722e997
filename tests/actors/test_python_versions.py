"""A log gives the same results on every Python. Each expected value here holds on all of them."""

import functools
import math
import pprint
import random
import sys
import time
from enum import Enum
from fractions import Fraction
from typing import Any

import attrs
import pytest

from leftfold import Actor, App, Folded, Rejected, command, query
from leftfold.actors import _native
from leftfold.actors.determinism import python_versions
from leftfold.actors.machine import self_test
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.build_record import BuildRecord, python_of
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.builds.source_archive import Extras, SourceArchive


class Suit(Enum):
    HEARTS = "hearts"


@attrs.frozen
class Card:
    suit: Suit


class Player(Actor[str]):
    games: int = 0

    @command
    def enter(self) -> None:
        self.games += 1


def assigned(members):
    items = []
    items[:] = members
    return items


READINGS = {
    "repr": repr,
    "str": lambda members: str(frozenset(members)),
    "format": lambda members: f"{members} {members!r}",
    "percent": lambda members: "%s" % [members],
    "pprint": pprint.pformat,
    "join": lambda members: "".join({*"fbdace"}) + b"".join({b"y", b"z", b"x"}).decode(),
    "slice": assigned,
    "list": list,
    "tuple": tuple,
}


class Room(Actor[str]):
    taken: set[int] = set()  # noqa: RUF012
    players: list[str] = []  # noqa: RUF012
    top: tuple[Suit, int] | None = None
    held: tuple[Card, int] | None = None
    played: set[tuple[tuple[Suit, int], int]] = set()  # noqa: RUF012

    @command
    def start(self, players: list[str]) -> int:
        self.players = players
        for name in self.players:
            Player.at(name).enter()
        return len(self.players)

    @command
    def play(self, suit: str) -> None:
        self.top, self.held = (suit, 3), (Card(suit), 3)
        hash((self.top, self.held))
        self.played.add(((suit, 3), 1))

    @query
    def look_up(self) -> list[bool]:
        return [
            self.top in {(Suit.HEARTS, 3)},
            self.held in {(Card(Suit.HEARTS), 3)},
            ((Suit.HEARTS, 3), 1) in self.played,
        ]

    @command
    def read(self, how: str) -> str:
        self.taken |= {8, 1, 4}
        return str(READINGS[how](self.taken - {4}))

    @command
    def refuse(self) -> None:
        raise Rejected(f"{self.taken | {8, 1}} are taken")

    @command
    def total(self) -> list[float]:
        return [sum([0.1, 0.2, 0.3]), sum(term for term in (1e100, 1, -1e100))]

    @command
    def import_total(self, module: str) -> float:
        return __import__(module).TOTAL


app = App(actors=[Room, Player])


def test_a_loop_over_a_new_list_survives_nested_calls():
    fold = Folded(app)
    for game in range(30):
        assert fold.at(Room, "a").start(["ann", "bob", str(game)]) == 3
    assert fold.actor(Player, "bob").games == 30


def test_a_converted_tuple_hashes_like_an_equal_one():
    fold = Folded(app, rules=15)  # Later versions refuse a conversion to an unequal value.
    fold.at(Room, "a").play("hearts")
    assert fold.at(Room, "a").look_up() == [True, True, True]
    fold.check_replay()


@pytest.mark.parametrize(
    ("how", "expected"),
    [
        ("repr", "{1, 8}"),
        ("str", "frozenset({1, 8})"),
        ("format", "{1, 8} {1, 8}"),
        ("percent", "[{1, 8}]"),
        ("pprint", "{1, 8}"),
        ("join", "abcdefxyz"),
        ("slice", "[1, 8]"),
        ("list", "[1, 8]"),
        ("tuple", "(1, 8)"),
    ],
)
def test_a_set_is_sorted_however_it_is_read(how, expected):
    assert Folded(app).at(Room, "a").read(how) == expected


def test_a_rejection_shows_a_set_in_sorted_order():
    with pytest.raises(Rejected, match=r"\{1, 8\} are taken"):
        Folded(app).at(Room, "a").refuse()


def test_sets_keep_their_order_outside_of_handlers():
    Folded(app)
    members = set(range(8, 6, -1))
    assert [READINGS[how](members) for how in ("repr", "slice", "list")] == [
        "{8, 7}",
        [8, 7],
        [8, 7],
    ]


def name_on(minor):
    return f"0123456789abcdef leftfold-0.1.0 python-3.{minor}"


def written_by(minor, rules):
    fold = Folded(app, rules=rules)
    fold.apply(EntryKind.TERM_START, name_on(minor).encode())
    return fold


NAIVE = 0.1 + 0.2 + 0.3


@pytest.mark.parametrize(
    ("minor", "totals", "order"),
    [
        (11, [NAIVE, 0], "1, 8"),
        (12, [0.6, 0], "1, 8"),
        (13, [0.6, 0], "8, 1"),
        (14, [0.6, 1], "8, 1"),
        (15, [0.6, 1], "8, 1"),
    ],
)
def test_old_entries_keep_their_writers_results_until_version_7(minor, totals, order):
    fold = written_by(minor, rules=6)
    room = fold.at(Room, "a")
    assert room.total() == totals
    assert [room.read(how)[1:-1] for how in ("repr", "slice")] == [order] * 2
    fold.apply(EntryKind.UPGRADE, BuildRecord(name_on(minor), 7).encode())
    assert (room.total(), room.read("repr"), room.read("list")) == ([0.6, 1], "{1, 8}", "[1, 8]")


def test_each_term_has_its_own_writer():
    fold = written_by(11, rules=6)
    assert fold.at(Room, "a").total() == [NAIVE, 0]
    fold.apply(EntryKind.TERM_START, f"another name\n{name_on(12)}".encode())
    assert fold.at(Room, "a").total() == [0.6, 0]


def test_a_term_that_names_no_python_gets_the_running_one_and_not_that_of_the_build():
    other = "3.11"
    sources = SourceArchive("shop:app", extras=Extras(libraries={"Python": other})).pack()
    own = written_by(python_versions.RUNNING, rules=6).at(Room, "a").total()
    fold = Folded(app, rules=6)
    fold.apply(EntryKind.UPGRADE, BuildRecord("with settings", 6, sources).encode())
    assert fold.at(Room, "a").total() != own
    fold.apply(EntryKind.TERM_START, b"with settings")
    assert fold.at(Room, "a").total() == own


def test_after_a_restore_a_sole_writer_is_in_the_header_or_else_among_the_libraries():
    sources = SourceArchive("shop:app", extras=Extras(libraries={"Python": "3.12"})).pack()
    fold = Folded(app, rules=6)
    fold.apply(EntryKind.UPGRADE, BuildRecord("with settings", 6, sources).encode())
    for header, totals in (("with settings", [0.6, 0]), (name_on(11), [NAIVE, 0])):
        fold.machine = Machine.restore(app, None, 1, list(fold.machine.snapshot()))
        fold.machine.note_sole_writer(header.encode())
        assert fold.at(Room, "a").total() == totals
    assert python_of(BuildRecord("", 6, SourceArchive("shop:app").pack()).encode()) is None


def test_a_module_that_a_handler_imports_gets_the_sum_of_any_other_import(tmp_path, monkeypatch):
    (tmp_path / "late_total.py").write_text("TOTAL = sum([0.1, 0.2, 0.3])")
    monkeypatch.syspath_prepend(tmp_path)
    other = 11
    assert written_by(other, 6).at(Room, "a").import_total("late_total") == sum([0.1, 0.2, 0.3])


class Weight(float):
    pass


def outcome(call):
    try:
        return repr(call())
    except (TypeError, OverflowError, ZeroDivisionError) as error:
        return repr(error)


def test_our_sum_for_this_python_equals_the_built_in_one():
    Folded(app)
    mode, rng = python_versions.sum_of(python_versions.RUNNING), random.Random(1)
    common = [0.1, 0.2, -0.3, 1e100, -1e100, 1e-9, 1, -7, True, 2**53 + 1, -0.0]
    rare = [2**63 - 1, -(2**63), 2**70, 10**400, 1e308, math.inf, math.nan, 0.1 + 0.7j, 1e100j]
    rare += [Weight(0.1), Fraction(1, 3), None, "a", b"a", []]
    calls = [lambda: sum(), lambda: sum(1), lambda: sum([], 1, 2), lambda: sum([], begin=1)]
    calls += [lambda: sum([0.1], start=0.2), lambda: sum(1.0 / n for n in (3, 2, 0))]
    for _ in range(10_000):
        start, *terms = rng.choices(common * 5 + rare, k=rng.randint(1, 9))
        calls += functools.partial(sum, terms), functools.partial(sum, terms, start)
    for call in calls:
        assert outcome(functools.partial(_native.create_in_mode, mode, call)) == outcome(call), call


@pytest.mark.parametrize("parameters", ["code, offset", "*details"])
def test_a_monitoring_callback_may_read_the_clock(parameters):
    fold, monitoring, times = Folded(app), sys.monitoring, []
    names = {"times": times, "time": time}
    callback = eval(f"lambda {parameters}: times.append(time.perf_counter())", names)
    monitoring.use_tool_id(4, "timer")
    try:
        monitoring.register_callback(4, monitoring.events.PY_START, callback)
        monitoring.set_events(4, monitoring.events.PY_START)
        fold.at(Player, "ann").enter()
    finally:
        monitoring.set_events(4, 0)
        monitoring.free_tool_id(4)
    assert times and fold.actor(Player, "ann").games == 1


@pytest.fixture
def unchecked_interpreter():
    Folded(app)
    self_test.check_interpreter.cache_clear()


# Without its patch, a loop over a list would crash.
@pytest.mark.parametrize("name", sorted(self_test.CHECKS.keys() - {"loops over lists"}))
def test_each_check_fails_where_its_patch_has_no_effect(name, monkeypatch, unchecked_interpreter):
    monkeypatch.setattr(self_test, "CHECKS", {name: self_test.CHECKS[name]})
    base = 2.759  # The square of a literal would come from whichever Python cached the bytecode.
    if name == "`**`" and base**2 == base * base:
        pytest.skip("this C library needs no patch for the sample")
    monkeypatch.setattr(_native, "create_in_mode", lambda mode, call: call())
    monkeypatch.setattr(_native, "trial_rollback", lambda value, call, _: call())
    monkeypatch.setattr(_native, "set_by_position", lambda cls, names: None)
    with pytest.raises(RuntimeError, match=r"cannot run on this Python.*Use CPython 3.15"):
        Folded(App(actors=[Player]))


@pytest.mark.parametrize("name", sorted(self_test.GRAPH_CHECKS))
def test_an_app_with_undeclared_values_checks_the_patches_for_those(
    name, monkeypatch, unchecked_interpreter
):
    class Box(Actor[str]):
        content: Any = None

    Folded(App(actors=[Box]))
    self_test.check_interpreter.cache_clear()
    monkeypatch.setattr(self_test, "CHECKS", {})
    monkeypatch.setattr(self_test, "GRAPH_CHECKS", {name: self_test.GRAPH_CHECKS[name]})
    monkeypatch.setattr(_native, "trial_rollback", lambda value, call, *_: call())
    monkeypatch.setattr(_native, "count_owned", lambda: 1)
    Folded(App(actors=[Player]))
    with pytest.raises(RuntimeError, match=f"its patch for {name} has no effect"):
        Folded(App(actors=[Box]))


def test_only_a_newer_python_is_reported_as_untested(monkeypatch):
    monkeypatch.setattr(python_versions, "RUNNING", _native.PYTHON_MINOR)
    assert not python_versions.untested()
    monkeypatch.setattr(python_versions, "RUNNING", 99)
    assert "Python 3.99 is newer" in python_versions.untested()
