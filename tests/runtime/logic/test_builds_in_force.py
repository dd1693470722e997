"""Logic follows the builds that the log names, tells consensus and the operator, and replays no entry
with code that did not answer it."""

import gc
import weakref
from types import SimpleNamespace

import pytest
from apps import counters
from attrs import evolve
from logic_rings import LogicRings

from leftfold.actors import ledger
from leftfold.actors.errors import ActorsError
from leftfold.actors.machine import build_change
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import COMMAND, EntryKind, SlotType
from leftfold.actors.schema.routes import encode_body
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol import slots
from leftfold.runtime.protocol.build_slots import (
    BUILD_ACTIVE,
    BUILD_OFFERED,
    ActiveBuild,
    pack_active_build,
    unpack_active_build,
)
from leftfold.shm import padded

SESSION = b"s" * 16
APPS = {"first": counters.first, "second": counters.second, "third": counters.third}


def record(name, sources=b"kept"):
    return BuildRecord(name, NEWEST, sources)


def loader(offered):
    """As runtime/logic/build_loader.py: without sources, the offered App is all there is."""

    def load(found):
        return APPS[found.name if found.sources else offered.name]

    return SimpleNamespace(app=APPS[offered.name], offered=offered, load=load)


@pytest.fixture
def started(tmp_path):
    """Starts logic processes, which end with the test."""
    running = []

    def start(offered, **options):
        place = tmp_path / str(len(running))
        running.append(LogicRings(place, loader=loader(offered), **options))
        return running[-1]

    yield start
    for rings in running:
        rings.end()


def count(number):
    body = encode_body({"n": 1})
    return padded(bytes(frames.command(1, SESSION, number, 1, b"a", body)))


OPENING = padded(bytes(frames.open_session(SESSION)))


def apply(rings, *entries, tag=0, first=1, restore=None):
    """Have logic restore a snapshot, and give it these (kind, body) as the next entries."""
    if restore is not None:
        assert rings.apply.write(slots.pack_restore(*restore))
        assert rings.logic.work()
    for index, (kind, body) in enumerate(entries, first):
        head = slots.pack_entry_header(index, 1, index, kind, len(body), tag)
        assert rings.apply.write(padded(head + body))
        while rings.logic.work():
            pass
    rings.take()


def builds_told(rings):
    """What consensus has been told of builds: (tag, bytes)."""
    run = memoryview(rings.taken["applied"])
    return [(tag, slot) for kind, tag, slot in slots.slots_of(run) if kind == slots.BUILD]


def test_consensus_learns_first_what_is_offered_and_then_what_is_in_force(started) -> None:
    large = BuildRecord("second", NEWEST, bytes(range(256)) * 200)
    rings = started(large, applied=1 << 16)
    apply(
        rings,
        (EntryKind.TERM_START, record("first").encode()),
        (EntryKind.COMMANDS, OPENING + count(1)),
        (EntryKind.UPGRADE, large.encode()),
        (EntryKind.COMMANDS, count(2)),
    )
    told = builds_told(rings)
    parts = [bytes(slot[slots.HEADER_BYTES :]) for tag, slot in told if tag != BUILD_ACTIVE]
    in_force = [unpack_active_build(slot) for tag, slot in told if tag == BUILD_ACTIVE]

    assert b"".join(parts) == large.encode() and len(parts) > 1
    assert told[len(parts) - 1][0] == BUILD_OFFERED
    assert in_force == [
        ActiveBuild("first", NEWEST, has_sources=True),
        ActiveBuild("second", NEWEST, has_previous=True, has_sources=True, since=3),
    ]
    assert rings.reports == [{"notice": "From entry 3 on, build second of the app is in force."}]


def test_a_refused_build_is_told_with_the_reason(started, monkeypatch) -> None:
    rings = started(record("first"))
    apply(
        rings,
        (EntryKind.TERM_START, record("first").encode()),
        (EntryKind.COMMANDS, OPENING + count(1)),
    )
    monkeypatch.setitem(APPS, "unfit", ledger.app)
    apply(rings, (EntryKind.UPGRADE, record("unfit").encode()), first=3)
    told = unpack_active_build(builds_told(rings)[-1][1])

    assert (told.names, told.refused) == ("first", "unfit")
    (report,) = rings.reports
    assert report["warning"].startswith("Build unfit of the app is not used: ")
    assert report["warning"].endswith(". Build first stays active.")


def test_a_build_without_sources_cannot_be_brought_back(started) -> None:
    """Every replica would go on with its own code, under the other one's name."""
    rings = started(record("second"))
    apply(
        rings,
        (EntryKind.TERM_START, record("first", b"").encode()),
        (EntryKind.UPGRADE, record("second").encode()),
    )
    told = unpack_active_build(builds_told(rings)[-1][1])

    assert told == ActiveBuild("second", NEWEST, has_previous=False, has_sources=True, since=2)


def test_who_starts_a_build_again_that_was_taken_back_is_told_how_to_have_it(started) -> None:
    log = (*LOG[:2], (EntryKind.UPGRADE, record("second").encode()), (EntryKind.UPGRADE, b""))
    again, other = started(record("second")), started(record("third"))
    for rings in (again, other):
        apply(rings, *log, tag=slots.REPLAY)
        assert not rings.reports
        apply(rings, (EntryKind.TERM_START, b""), (EntryKind.TERM_START, b""), first=5)

    (told,) = again.reports
    assert "Build second of the app" in told["notice"] and "build first stays" in told["notice"]
    assert "`leftfold upgrade --now`" in told["notice"] and not other.reports


def test_a_reason_of_any_length_ends_no_replica(started, monkeypatch) -> None:
    """An error of the application may hold the whole state."""

    def refuse(*_):
        raise ActorsError("long " * 50_000)

    rings = started(record("first"))
    apply(rings, *LOG[:2])
    monkeypatch.setattr(build_change, "convert", refuse)
    apply(rings, (EntryKind.UPGRADE, record("second").encode()), first=3)
    told = unpack_active_build(builds_told(rings)[-1][1])

    assert told.refused == "second" and len(rings.reports[0]["warning"]) < 5_000
    slot = pack_active_build(evolve(told, no_way_back="long " * 50_000))
    assert len(slot) < 2_000


def test_a_refused_build_is_not_told_again_with_each_new_term(started, monkeypatch) -> None:
    rings = started(record("first"))
    monkeypatch.setitem(APPS, "unfit", ledger.app)
    apply(
        rings,
        (EntryKind.TERM_START, record("first").encode()),
        (EntryKind.COMMANDS, OPENING + count(1)),
        (EntryKind.UPGRADE, record("unfit").encode()),
        (EntryKind.TERM_START, b""),
        (EntryKind.TERM_START, record("first").encode()),
    )
    assert len(rings.reports) == 1
    apply(rings, (EntryKind.UPGRADE, record("unfit").encode()), first=6)
    assert len(rings.reports) == 2


LOG = (
    (EntryKind.TERM_START, record("first").encode()),
    (EntryKind.COMMANDS, OPENING + count(1)),
    (EntryKind.UPGRADE, record("second", b"").encode()),
    (EntryKind.COMMANDS, count(2)),
)


def test_entries_behind_an_upgrade_to_a_build_without_sources_are_its_own(started) -> None:
    same, other = started(record("second", b"")), started(record("third", b""))
    apply(same, *LOG, tag=slots.REPLAY)
    assert same.logic.machine.state.index == 4 and not same.reports

    with pytest.raises(OperatorError, match=r"Entry 4 and .* under build second .* is build third"):
        apply(other, *LOG, tag=slots.REPLAY)


def test_entries_before_builds_had_records_are_refused_to_other_code(started) -> None:
    log = ((EntryKind.TERM_START, b"older"), (EntryKind.COMMANDS, OPENING + count(1)))
    with pytest.raises(OperatorError, match=r"Entry 2 and .* under build older"):
        apply(started(record("second")), *log, tag=slots.REPLAY)

    rings = started(record("second"), accept_build=True)
    apply(rings, *log, tag=slots.REPLAY)
    assert "as accepted" in rings.reports[0]["warning"]


def test_a_term_whose_build_has_one_name_and_no_sources_is_replayed(started) -> None:
    log = (
        (EntryKind.TERM_START, record("second", b"").encode()),
        (EntryKind.COMMANDS, OPENING + count(1)),
    )
    rings = started(record("second", b""))
    apply(rings, *log, tag=slots.REPLAY)

    assert rings.logic.machine.state.index == 2


def test_after_a_start_it_is_known_whether_there_is_a_way_back(started) -> None:
    """An entry that goes back would end every replica that lacks a library of the old code."""
    log = (*LOG[:2], (EntryKind.UPGRADE, record("second").encode()))
    rings, other = started(record("second")), started(record("second"))
    load = other.logic.machine._load

    def without_library(found):
        if found.name == "first" and other.logic.machine.state.index > 3:
            raise OperatorError("Install it.")
        return load(found)

    other.logic.machine._load = without_library
    for each in (rings, other):
        apply(each, *log, tag=slots.REPLAY)
        apply(each, (EntryKind.TERM_START, record("second").encode()), first=4)
    found, lacking = (unpack_active_build(builds_told(each)[-1][1]) for each in (rings, other))

    assert found.has_previous and not found.no_way_back
    assert lacking == evolve(found, no_way_back="Install it.")
    assert other.logic.machine.app is counters.second


def test_a_snapshot_brings_its_build_and_frees_the_state_before_it(started) -> None:
    """Logic freezes what lives long, so no collection would ever find the old state."""
    other = started(record("first"))
    apply(other, *LOG[:2], (EntryKind.UPGRADE, record("third").encode()))
    rings = started(record("second"))
    apply(rings, *LOG[:2])
    gc.collect()
    gc.disable()
    try:
        gc.freeze()
        state = weakref.ref(rings.logic.machine.state)
        content = b"".join(other.logic.machine.snapshot())
        assert rings.restore.write(slots.pack_chunk(content, last=True))
        rings.taken["applied"] = b""
        apply(rings, restore=(3, len(content), "third"))
        assert state() is None
    finally:
        gc.unfreeze()
        gc.enable()

    assert rings.logic.machine.app is counters.third
    (told,) = builds_told(rings)
    assert unpack_active_build(told[1]) == ActiveBuild(
        "third", NEWEST, has_previous=True, has_sources=True
    )


def test_a_clients_command_is_answered_once_by_the_build_that_is_in_force(started) -> None:
    rings = started(record("third"))
    apply(rings, *LOG[:2], (EntryKind.UPGRADE, record("third").encode()))
    apply(rings, (EntryKind.COMMANDS, count(1) + count(2)), first=4)
    run = memoryview(rings.taken["egress"])
    replies = [bytes(slot) for kind, _, slot in slots.slots_of(run) if kind == SlotType.REPLY]

    assert COMMAND.size == 40 and replies[1] == replies[2]
    assert encode_body({"n": 11}) in replies[3]
