"""What a method costs does not depend on how many others its app has."""

import math
from unittest.mock import Mock

import attrs

from leftfold import Actor, App, Folded, command
from leftfold.actors.checks.warnings import declaration_warnings
from leftfold.actors.codec.message_codec import codec_for
from leftfold.actors.machine.machine import Machine
from leftfold.actors.message import ID_MAX
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.releases.judging import build_pair, stored_classes
from leftfold.runtime.logic.build_analysis import analyze_app, analyze_release
from leftfold.runtime.logic.upgrade_reports import report_upgrade, upgrade_warnings


class Till(Actor[str]):
    @command
    def ring(self, item: str, price: float = 1.0, *, _notes: tuple[str, ...] = ()) -> int: ...


def test_the_message_of_a_method_behaves_like_any_attrs_class():
    twin = attrs.make_class("Till.ring", ["item", "price", "_notes"], unsafe_hash=True)
    message = Till.ring("tea", _notes=("hot",))

    assert repr(message) == repr(twin("tea", 1.0, ("hot",)))
    assert message == Till.ring("tea", 1, _notes=("hot",))
    assert message not in (Till.ring("tea"), twin("tea", 1.0, ("hot",)))
    assert Till.ring("tea", math.nan) != Till.ring("tea", math.nan)
    assert len({message, Till.ring("tea", _notes=("hot",)), Till.ring("jam")}) == 2


def test_the_caches_by_class_hold_the_largest_app_and_its_successor():
    assert codec_for.cache_parameters()["maxsize"] >= 2 * ID_MAX


def test_the_entry_that_activates_a_build_does_not_analyze_its_declarations():
    app = App(actors=[Till])
    analyze_app(app)
    before = declaration_warnings._findings.cache_info()

    Folded(app)

    after = declaration_warnings._findings.cache_info()
    assert after.misses == before.misses
    assert after.hits > before.hits


def shop(*fields):
    """An app in which only `Shelf` and `Shelf.stock` lead to the class with these fields."""
    item = attrs.make_class("Item", {name: attrs.field(type=int, default=0) for name in fields})

    class Shelf(Actor[str]):
        items: dict[str, list[item | None]] = {}  # noqa: RUF012

        @command
        def stock(self, items: tuple[item, ...]) -> None: ...

    return App(actors=[Till, Shelf])


def test_a_release_and_its_rollback_compare_only_the_changed_classes(monkeypatch):
    apps = {"old": shop("price"), "new": shop("price", "weight")}
    offered = BuildRecord("new", NEWEST)
    machine = Machine(apps["old"], load=lambda record: apps[record.names])
    machine.state.ids = {"Till.ring": 40_000}  # So both builds have to be renumbered.
    machine.apply_entry(1, 0, EntryKind.TERM_START, BuildRecord("old", NEWEST).encode())
    analyze_release(machine, offered)
    comparisons = stored_classes._changes_between.cache_info().misses
    monkeypatch.delattr(App, "schema")
    changes = Mock(wraps=build_pair.ClassChange)
    monkeypatch.setattr(build_pair, "ClassChange", changes)

    for body, name in (offered.encode(), "new"), (b"", "old"):
        before = machine.app
        machine.apply_entry(machine.state.index + 1, 0, EntryKind.UPGRADE, body)
        report_upgrade(before, machine, upgrade_warnings(before, machine), print)
        assert machine.app.written is apps[name]

    assert {call.args[0].name for call in changes.call_args_list} == {"Shelf"}
    assert stored_classes._changes_between.cache_info().misses == comparisons
