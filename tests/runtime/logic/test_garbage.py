"""Logic frees the reference cycles that handlers leave, whatever kind of request ran them."""

import gc
import itertools
import weakref
from typing import Any

import pytest
from harnesses.logic_rings import LogicRings

from leftfold import App, Command, Context, actor, handler, message, query
from leftfold.actors import _native
from leftfold.actors.message import message_version
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind, Status, padded
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages.system_requests import SYSTEM
from leftfold.actors.system_messages.web_requests import TrackQuery
from leftfold.runtime.logic import process
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol import slots
from leftfold.runtime.replica.config import MIB
from leftfold.runtime.replica.running_command import LOGIC_BYTES_MAX

SESSION = b"s" * 16
CYCLES = []
"""A weak reference to each cycle that a handler has left."""


def leave_cycle():
    def recurse():
        return recurse

    CYCLES.append(weakref.ref(recurse))


def alive():
    return sum(cycle() is not None for cycle in CYCLES)


@message(id=1)
class Touch(Command[None]):
    pass


@message(id=2)
class Search(Command[None]):
    pass


@message(id=3)
class Replace(Command[None]):
    pass


class Document:
    def __init__(self):
        self.parts = [self]


@actor(id=1, key=str, allow="anyone")
class Tree:
    document: Any = None

    @handler
    def replace(self, command: Replace, context: Context) -> None:
        self.document = Document()

    @handler
    def touch(self, command: Touch, context: Context) -> None:
        leave_cycle()

    @query
    def search(self, query: Search, context: Context) -> None:
        leave_cycle()


app = App(actors=[Tree], web=[Search])
SEARCH = frames.query(2, SESSION, 1, b"oak", app.encode(Search())[1])
TRACKED = encode_body(TrackQuery(2, 0, b"oak", app.encode(Search())[1], ""))
LIVE_SEARCH = frames.query(SYSTEM, SESSION, 1, b"", TRACKED, message_version(TrackQuery))


def entry(index, kind, body):
    return padded(slots.pack_entry_header(index, 1, index, kind, len(body), 0) + body)


def touch(number):
    command = frames.command(1, SESSION, number, 1, b"oak", app.encode(Touch())[1])
    return entry(2 + number, EntryKind.COMMANDS, padded(bytes(command)))


def run(rings, slots_run):
    assert rings.apply.write(slots_run)
    while rings.logic.work():
        pass
    rings.take()


@pytest.fixture
def rings(tmp_path):
    rings = LogicRings(tmp_path / "logic", app=app)
    gc.disable()
    try:
        opening = padded(bytes(frames.open_session(SESSION)))
        run(rings, entry(1, EntryKind.TERM_START, BuildRecord("a build", NEWEST).encode()))
        run(rings, entry(2, EntryKind.COMMANDS, opening) + touch(1))
        CYCLES.clear()
        yield rings
    finally:
        gc.unfreeze()
        gc.enable()
        rings.end()


@pytest.fixture
def slow_clock(monkeypatch, rings):
    """Each reading takes a tenth of the time between collections."""
    now_ns = itertools.count(rings.logic.collected_ns, process.COLLECT_EVERY_NS // 10)
    monkeypatch.setattr(process, "monotonic_ns", lambda: next(now_ns))


@pytest.mark.parametrize("search", [SEARCH, LIVE_SEARCH], ids=["query", "live query"])
def test_queries_alone_lead_to_collections(rings, slow_clock, search):
    for _ in range(100):
        run(rings, padded(search))
        assert alive() <= 10

    *_, (_, _, answer) = slots.slots_of(memoryview(rings.taken["egress"]))
    assert len(CYCLES) == 100 and frames.decode(bytes(answer)).status == Status.OK


def test_a_few_small_commands_lead_to_collections(rings, slow_clock):
    for number in range(2, 102):
        run(rings, touch(number))
        assert alive() <= 10

    assert len(CYCLES) == 100


def test_regrouping_effects_leads_to_collections_while_no_request_arrives(rings, monkeypatch):
    """Otherwise the next collection would have to scan all the new groups."""
    monkeypatch.setattr(process, "COLLECT_EVERY_NS", 1 << 62)
    run(rings, padded(SEARCH))
    assert alive() == 1
    rings.logic.machine.state.timers.effects.misfiled[1] = ["a group"] * 20_000
    while rings.logic.work():
        pass

    assert alive() == 0


def test_new_objects_do_not_pile_up_for_the_collection_before_a_fork(
    rings, slow_clock, monkeypatch
):
    monkeypatch.setattr(process, "COLLECT_EVERY_OBJECTS", 1_000)
    gc.freeze()
    kept = []
    for number in range(2, 102):
        kept += [[] for _ in range(100)]
        run(rings, touch(number))

        assert len(gc.get_objects(1)) < 2_000


def test_a_search_for_dropped_cycles_goes_on_while_no_request_arrives(rings):
    rings.logic.builds.preparer.on_dropped_cycles()
    assert rings.logic.more
    while rings.logic.work():
        pass

    assert not rings.logic.more and not alive()


def test_a_few_heavy_cycles_are_freed_before_memory_is_full(rings):
    def resident_bytes():
        return (100 + 4 * (_native.count_owned() - owned)) * MIB

    gc.collect()
    owned = _native.count_owned()
    rings.logic.resident_bytes = resident_bytes
    rings.logic.cycle_pacer.measure_reusable_bytes = lambda _: 0
    rings.logic.running_command.words[LOGIC_BYTES_MAX] = 160 * MIB
    for number in range(2, 22):
        command = frames.command(3, SESSION, number, 1, b"oak", app.encode(Replace())[1])
        rings.logic.collected_ns = 0
        run(rings, entry(2 + number, EntryKind.COMMANDS, padded(bytes(command))))
        gc.freeze()

        assert 100 * MIB < resident_bytes() < 160 * MIB


@pytest.mark.later_cases_long
@pytest.mark.parametrize("fork", ["snapshot", "digest"])
def test_a_fork_freezes_no_garbage(rings, monkeypatch, fork):
    monkeypatch.setattr(process, "COLLECT_EVERY_NS", 1 << 62)
    monkeypatch.setattr(type(rings.logic.snapshots.regular), "begin", lambda *_: "no fork")
    monkeypatch.setattr(type(rings.logic.digest_child.process), "begin", lambda *_: None)
    run(rings, padded(SEARCH))
    assert alive() == 1
    if fork == "snapshot":
        run(rings, slots.pack_take_snapshot(slots.TakeSnapshot(3, 1, slots.BY_SCHEDULE, b"")))
    else:
        run(rings, entry(4, EntryKind.CHECK, b""))

    assert alive() == 0
