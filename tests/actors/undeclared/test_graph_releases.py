"""A release is judged by the classes and attributes that stored objects have."""

import sys
import warnings
from textwrap import indent
from types import ModuleType
from typing import Any

import pytest
from samples.object_worlds import restart

from leftfold import Folded
from leftfold.actors.releases.converting.build_change import convert
from leftfold.actors.undeclared.converting import plain_fields
from leftfold.testing import UpgradeRefused

ORDER = """
class Order:
    {extra}
    def __init__(self, size):
        self.size, self.book = size, None
        {init}
"""
REST = """
class Book:
    def __init__(self):
        self.by_id, self.queue = {{}}, []

    def add(self, size):
        self.by_id[len(self.by_id)] = order = {order}(size)
        order.book = self
        self.queue.append(order)

class Market(Actor[str]{options}):
    book: Book = field(default_factory=Book)

    @command
    def add(self, size: int) -> None:
        self.book.add(size)

    @command
    def grow(self) -> int:
        self.book.by_id[0].size += 1
        return self.book.queue[0].size
{members}
app = App(actors=[Market], name="market", removed={removed})
"""
HEAD = (
    "from dataclasses import dataclass, field\nfrom leftfold import Actor, App, command, upcast\n"
)


@pytest.fixture
def build(monkeypatch: pytest.MonkeyPatch) -> Any:
    def build(
        init: str = "self.note = 'n'",
        extra: str = "",
        options: str = "",
        members: str = "",
        order: str = "Order",
        top: str = "",
        removed: Any = (),
        name: str = "market",
    ) -> Any:
        module = ModuleType(name)
        monkeypatch.setitem(sys.modules, name, module)
        source = HEAD + ORDER.format(init=init, extra=extra).replace("Order", order) + top
        source += REST.format(
            options=options, members=indent(members, "    "), order=order, removed=removed
        )
        exec(source, vars(module))  # noqa: S102
        return module

    return build


def filled(old: Any) -> Folded:
    fold = Folded(old.app)
    fold.at(old.Market, "other").add(1)
    for size in (5, 7):
        fold.at(old.Market, "m").add(size)
    return fold


WITH_FEE = "self.note, self.fee = 'n', 1"
UPCASTER = """
@upcast(from_version=0, of=Order)
@staticmethod
def _add_fee(old):
    return old | {"fee": old["size"] * 2}
"""


@pytest.mark.parametrize(
    ("change", "refusal"),
    [
        ({"init": WITH_FEE}, "fee"),
        ({"init": ""}, r"Order\.note"),
        ({"order": "Ticket"}, "Order"),
    ],
)
def test_a_release_that_would_harm_stored_objects_is_refused(build, change, refusal):
    old = build()
    fold = filled(old)
    with pytest.raises(UpgradeRefused, match=refusal):
        fold.upgrade(build(**change).app)
    assert fold.at(old.Market, "m").grow() == 6


@pytest.mark.filterwarnings("ignore::leftfold.testing.ReleaseWarning")
@pytest.mark.parametrize(
    ("change", "attributes"),
    [
        ({}, {"note": "n"}),
        ({"init": WITH_FEE, "extra": "fee = 0"}, {"note": "n", "fee": 0}),
        ({"init": "", "removed": ["Order.note"]}, {"note": None}),
        ({"order": "Ticket", "top": "Order = Ticket\n"}, {"note": "n"}),
        ({"order": "Ticket", "top": "Order = Ticket\n", "name": "moved"}, {"note": "n"}),
        ({"init": WITH_FEE, "options": ", version=1", "members": UPCASTER}, {"fee": 10}),
    ],
)
def test_a_release_keeps_identity_and_gives_objects_the_new_classes(build, change, attributes):
    fold, new = filled(build()), build(**change)
    fold.upgrade(new.app)
    restart(fold)
    assert fold.at(new.Market, "m").grow() == 6
    book = fold.actor(new.Market, "m").book
    assert type(book.queue[0]) is new.Order and book.queue[0].book is book
    assert {name: getattr(book.queue[0], name, None) for name in attributes} == attributes
    fold.check_replay()


def test_a_rollback_loses_an_attribute_only_with_consent(build):
    old = build()
    fold, new = filled(old), build(init=WITH_FEE, extra="fee = 0")
    fold.upgrade(new.app)
    fold.at(new.Market, "m").add(9)
    with pytest.raises(UpgradeRefused, match=r"Order\.fee"):
        fold.roll_back()
    with warnings.catch_warnings(action="ignore"):
        fold.roll_back(drop_values=True)
    assert fold.at(old.Market, "m").grow() == 6
    last = fold.actor(old.Market, "m").book.queue[-1]
    assert type(last) is old.Order and not hasattr(last, "fee")
    fold.check_replay()


@pytest.mark.filterwarnings("ignore::leftfold.testing.ReleaseWarning")
def test_an_attribute_that_is_only_added_to_is_judged_too(build):
    old = build(extra="edits = 0", init="self.edits += 1")
    fold = filled(old)
    with pytest.raises(UpgradeRefused, match=r"Order\.edits"):
        fold.upgrade(build(extra="changes = 0", init="self.changes += 1").app)
    new = build(init="", removed=["Order.edits"])
    fold.upgrade(new.app)
    assert not hasattr(fold.actor(new.Market, "m").book.queue[0], "edits")


def test_a_sentinel_stays_itself_through_a_release_and_its_rollback(build):
    old, new = (build(init="self.next = END", top="class End: pass\nEND = End()\n") for _ in "ab")
    fold = filled(old)
    fold.upgrade(new.app)
    assert fold.actor(new.Market, "m").book.queue[0].next is new.END
    fold.roll_back()
    assert fold.actor(old.Market, "m").book.queue[0].next is old.END


@pytest.mark.parametrize(
    "definition", ["END = object()", "END = sentinel('END')", "def END(): pass"]
)
def test_a_rollback_undoes_the_move_of_what_is_stored_by_name(build, monkeypatch, definition):
    old = build(init="self.next = END", top=f"{definition}\n")
    fold = filled(old)
    monkeypatch.setitem(sys.modules, "ends", ends := ModuleType("ends"))
    exec(definition, vars(ends))  # noqa: S102
    new = build(init="self.next = END", top="import ends\nfrom ends import END\n")
    fold.upgrade(new.app)
    restart(fold)
    assert fold.actor(new.Market, "m").book.queue[0].next is ends.END
    fold.roll_back()
    restart(fold)
    assert fold.actor(old.Market, "m").book.queue[0].next is old.END
    fold.check_replay()


NUMBERING = """
@upcast(from_version=0, of=Book)
@staticmethod
def _add_helpers(old):
    ids = count(len(old["queue"]))
    return old | {"ids": ids, "next_id": partial(next, ids), "dice": Random(3)}
"""


@pytest.mark.filterwarnings("ignore::leftfold.testing.ReleaseWarning")
def test_an_upcaster_may_add_what_needs_a_stand_in(build):
    top = "from functools import partial\nfrom itertools import count\nfrom random import Random\n"
    fold, new = filled(build()), build(top=top, options=", version=1", members=NUMBERING)
    new.Book.ids = new.Book.next_id = new.Book.dice = None
    fold.upgrade(new.app)
    restart(fold)
    book = fold.actor(new.Market, "m").book
    assert (book.next_id(), next(book.ids), book.dice.random()) == (2, 3, new.Random(3).random())


REGISTRY = """
class Unit: pass
UNITS = {{{}}}
"""


def test_an_object_of_a_registry_is_found_by_its_key(build):
    def with_units(*names: str) -> Any:
        units = ", ".join(f"{name!r}: Unit()" for name in names)
        return build(init="self.unit = UNITS['kg']", top=REGISTRY.format(units))

    fold, new = filled(with_units("kg", "lb")), with_units("oz", "lb", "kg")
    with pytest.raises(UpgradeRefused, match=r"UNITS\['kg'\]"):
        fold.upgrade(with_units("lb").app)
    fold.upgrade(new.app)
    assert fold.actor(new.Market, "m").book.queue[0].unit is new.UNITS["kg"]
    fold.check_replay()


def test_a_default_that_stored_objects_rely_on_must_stay(build):
    fold = filled(build(extra="fee = 0"))
    with pytest.raises(UpgradeRefused, match=r"Order\.fee"):
        fold.upgrade(build(init=WITH_FEE).app)


@pytest.mark.parametrize(
    "change", [{"extra": "def half(self): return self.size / 2"}, {"members": "count: int = 0"}]
)
def test_a_rollback_without_losses(build, change):
    old = build()
    fold, new = filled(old), build(**change)
    fold.upgrade(new.app)
    fold.at(new.Market, "m").grow()
    fold.roll_back()
    assert fold.at(old.Market, "m").grow() == 7
    fold.check_replay()


@pytest.mark.parametrize("base", ["str", "float", "__import__('enum').Enum"])
def test_a_subclass_of_a_value_keeps_its_base(build, base):
    def with_base(base: str, more: str = "") -> Any:
        return build(init="self.note = Code(255)", top=f"class Code({base}): pass\n{more}")

    fold = filled(with_base("int"))
    with pytest.raises(UpgradeRefused, match="Code has another base"):
        fold.upgrade(with_base(base).app)
    new = with_base("int", "LIMIT = 1\n")
    fold.upgrade(new.app)
    assert fold.actor(new.Market, "m").book.queue[0].note == 255


def test_a_class_moves_although_leftfold_has_one_of_its_name(build):
    fold, new = filled(build(order="Index")), build(order="Index", name="moved")
    fold.upgrade(new.app)
    assert type(fold.actor(new.Market, "m").book.queue[0]) is new.Index


def test_a_tool_takes_the_classes_of_a_renamed_module_although_the_old_one_is_there(build):
    """As `upgrade --check` converts the state, without a judge."""
    old, new = build(), build(name="moved")
    machine = filled(old).machine
    state = convert(machine.app, new.app, machine.state, machine.limits, machine.seed)
    (markets,) = state.actors.values()
    assert {type(market.book.queue[0]) for market in markets.values()} == {new.Order}


@pytest.mark.parametrize("value", ["pytest.ExitCode.OK", "pytest.ExitCode"])
def test_a_class_of_a_library_does_not_become_its_namesake_in_the_app(build, value):
    top = "import pytest\nclass ExitCode: pass\n"
    old, new = (build(init=f"self.note = {value}", top=top) for _ in "ab")
    fold = filled(old)
    restart(fold)
    fold.upgrade(new.app)
    assert fold.actor(new.Market, "m").book.queue[0].note is new.Order(1).note


def test_a_rollback_undoes_the_rename_of_a_class(build):
    old = build()
    fold, new = filled(old), build(order="Ticket", top="Order = Ticket\n")
    fold.upgrade(new.app)
    fold.at(new.Market, "m").add(9)
    fold.roll_back()
    restart(fold)
    assert {*map(type, fold.actor(old.Market, "m").book.queue)} == {old.Order}
    assert fold.at(old.Market, "m").grow() == 6


def test_an_upcaster_may_name_the_type_of_an_undeclared_field(build):
    upcaster = (
        "@upcast(from_version=0, types={'book': Book})\n@staticmethod\n"
        "def _double(old):\n    old['book'].by_id[0].size *= 2\n    return old"
    )
    fold, new = filled(build()), build(options=", version=1", members=upcaster)
    fold.upgrade(new.app)
    assert fold.at(new.Market, "m").grow() == 11


TARIFFS = """
@dataclass(frozen=True)
class Tariff:
    steps: tuple[tuple[int, int], ...]
"""
WITH_TARIFFS = """
tariffs: list[Tariff] = []
kind: str = ""

@command
def share(self) -> None:
    self.tariffs = [Tariff(tuple((n, n) for n in range(20)))] * 20
"""
NOTING_KIND = """
@upcast(from_version=0)
@staticmethod
def _note_kind(old):
    return old | {"kind": type(old["tariffs"][0]).__name__}
"""


@pytest.mark.filterwarnings("ignore::leftfold.testing.ReleaseWarning")
@pytest.mark.parametrize("restarts", [False, True])
def test_an_upcaster_gets_a_repeated_value_alike_after_a_restart(build, monkeypatch, restarts):
    monkeypatch.setattr(plain_fields, "REPEATS_MAX", 2)
    old = build(top=TARIFFS, members=WITH_TARIFFS)
    fold = Folded(old.app)
    fold.at(old.Market, "m").share()
    if restarts:
        restart(fold)
    new = build(top=TARIFFS, options=", version=1", members=WITH_TARIFFS + NOTING_KIND)
    fold.upgrade(new.app)
    assert fold.actor(new.Market, "m").kind == "dict"
