"""Logic switches to the builds that the log names, notifies consensus and the operator, and replays
each entry only with the code that first applied it."""

import gc
import weakref
from types import SimpleNamespace

import pytest
from apps import counters
from attrs import evolve
from harnesses.logic_rings import LogicRings
from samples import object_worlds

from leftfold import Folded
from leftfold.actors import ledger
from leftfold.actors.errors import ActorsError
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import COMMAND, EntryKind, SlotType
from leftfold.actors.releases.converting import build_change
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
    """Mimic runtime/builds/build_loader.py: without sources, only the offered App is available."""

    def load(build):
        return APPS[build.name if build.sources else offered.name]

    return SimpleNamespace(app=APPS[offered.name], offered=offered, load=load)


@pytest.fixture
def started(tmp_path):
    """A factory for logic processes, which stop at teardown."""
    running = []

    def start(offered, **options):
        directory = tmp_path / str(len(running))
        running.append(LogicRings(directory, loader=loader(offered), **options))
        return running[-1]

    yield start
    for rings in running:
        rings.end()


def count(number):
    body = encode_body({"n": 1})
    return padded(bytes(frames.command(1, SESSION, number, 1, b"a", body)))


OPENING = padded(bytes(frames.open_session(SESSION)))


def apply(rings, *entries, tag=0, first=1, restore=None):
    """Optionally restore a snapshot, then apply these (kind, body) pairs as the next entries."""
    if restore is not None:
        assert rings.apply.write(slots.pack_restore(*restore))
        assert rings.logic.work()
    for index, (kind, body) in enumerate(entries, first):
        head = slots.pack_entry_header(index, 1, index, kind, len(body), tag)
        assert rings.apply.write(padded(head + body))
        while rings.logic.work():
            pass
    rings.take()


def build_slots(rings):
    """Return the BUILD slots sent to consensus, as (tag, bytes)."""
    run = memoryview(rings.taken["applied"])
    return [(tag, slot) for kind, tag, slot in slots.slots_of(run) if kind == slots.BUILD]


def test_consensus_learns_the_offered_build_and_then_the_active_one(started) -> None:
    large = BuildRecord("second", NEWEST, bytes(range(256)) * 200)
    rings = started(large, applied=1 << 16)
    apply(
        rings,
        (EntryKind.TERM_START, record("first").encode()),
        (EntryKind.COMMANDS, OPENING + count(1)),
        (EntryKind.UPGRADE, large.encode()),
        (EntryKind.COMMANDS, count(2)),
    )
    reported = build_slots(rings)
    parts = [bytes(slot[slots.HEADER_BYTES :]) for tag, slot in reported if tag != BUILD_ACTIVE]
    active = [unpack_active_build(slot) for tag, slot in reported if tag == BUILD_ACTIVE]

    assert b"".join(parts) == large.encode() and len(parts) > 1
    assert reported[len(parts) - 1][0] == BUILD_OFFERED
    assert active == [
        ActiveBuild("first", NEWEST, has_sources=True),
        ActiveBuild(
            "second", NEWEST, has_previous=True, previous_rules=NEWEST, has_sources=True, since=3
        ),
    ]
    assert rings.reports == [{"notice": "From entry 3 on, build second of the app is active."}]


def test_a_refused_build_is_reported_with_the_reason(started, monkeypatch) -> None:
    rings = started(record("first"))
    apply(
        rings,
        (EntryKind.TERM_START, record("first").encode()),
        (EntryKind.COMMANDS, OPENING + count(1)),
    )
    monkeypatch.setitem(APPS, "unfit", ledger.app)
    apply(rings, (EntryKind.UPGRADE, record("unfit").encode()), first=3)
    active = unpack_active_build(build_slots(rings)[-1][1])

    assert (active.names, active.refused) == ("first", "unfit")
    (report,) = rings.reports
    assert report["warning"].startswith("Build unfit of the app is not activated: ")
    assert report["warning"].endswith(". Build first stays active.")
    assert active.refusal and active.refusal in report["warning"]


def test_a_build_without_sources_cannot_be_rolled_back_to(started) -> None:
    """Each replica would keep running its own code under the other build's name."""
    rings = started(record("second"))
    apply(
        rings,
        (EntryKind.TERM_START, record("first", b"").encode()),
        (EntryKind.UPGRADE, record("second").encode()),
    )
    active = unpack_active_build(build_slots(rings)[-1][1])

    assert active == ActiveBuild(
        "second", NEWEST, has_previous=False, previous_rules=NEWEST, has_sources=True, since=2
    )


def test_restarting_with_a_rolled_back_build_reports_how_to_activate_it(started) -> None:
    log = (*LOG[:2], (EntryKind.UPGRADE, record("second").encode()), (EntryKind.UPGRADE, b""))
    restarted, other = started(record("second")), started(record("third"))
    for rings in (restarted, other):
        apply(rings, *log, tag=slots.REPLAY)
        assert not rings.reports
        apply(rings, (EntryKind.TERM_START, b""), (EntryKind.TERM_START, b""), first=5)

    (report,) = restarted.reports
    assert "Build second of the app" in report["notice"] and "build first stays" in report["notice"]
    assert "was rolled back, so" in report["notice"]
    assert "`leftfold upgrade --now`" in report["notice"] and not other.reports


def test_restarting_with_a_refused_build_does_not_call_that_a_rollback(
    started, monkeypatch
) -> None:
    monkeypatch.setitem(APPS, "unfit", ledger.app)
    rings = started(record("unfit"))
    log = (
        (EntryKind.TERM_START, record("first").encode()),
        (EntryKind.COMMANDS, OPENING + count(1)),
        (EntryKind.UPGRADE, record("unfit").encode()),
    )
    apply(rings, *log, tag=slots.REPLAY)
    apply(rings, (EntryKind.TERM_START, b""), first=4)

    (notice,) = (report["notice"] for report in rings.reports if "notice" in report)
    assert "was refused, so build first stays active. Release corrected code" in notice


def test_a_very_long_reason_does_not_crash_the_replica(started, monkeypatch) -> None:
    """An application's error message may contain the whole state."""

    def refuse(*_, **options):
        raise ActorsError("long " * 50_000)

    rings = started(record("first"))
    apply(rings, *LOG[:2])
    monkeypatch.setattr(build_change, "take_over", refuse)
    apply(rings, (EntryKind.UPGRADE, record("second").encode()), first=3)
    active = unpack_active_build(build_slots(rings)[-1][1])

    assert active.refused == "second" and len(rings.reports[0]["warning"]) < 5_000
    for text in ("long " * 50_000, "\N{BANKNOTE WITH EURO SIGN}" * 50_000):
        assert len(pack_active_build(evolve(active, refusal=text, no_way_back=text))) < 2_000


def test_a_refused_build_is_not_reported_again_in_each_new_term(started, monkeypatch) -> None:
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


def test_entries_after_an_upgrade_to_a_build_without_sources_need_that_build(started) -> None:
    same, other = started(record("second", b"")), started(record("third", b""))
    apply(same, *LOG, tag=slots.REPLAY)
    assert same.logic.machine.state.index == 4 and not same.reports

    with pytest.raises(
        OperatorError, match=r"Entry 4 and .* under build second .* has build third"
    ):
        apply(other, *LOG, tag=slots.REPLAY)


def test_entries_that_predate_build_records_are_refused_by_other_code(started) -> None:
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


@pytest.mark.campaign
def test_whether_a_rollback_is_possible_is_known_after_startup(started) -> None:
    """A rollback entry would crash every replica that lacks a library that the old code needs."""
    log = (*LOG[:2], (EntryKind.UPGRADE, record("second").encode()))
    rings, other = started(record("second")), started(record("second"))
    load = other.logic.machine.load

    def without_library(build):
        if build.name == "first" and other.logic.machine.state.index > 3:
            raise OperatorError("Install it.")
        return load(build)

    other.logic.machine.load = without_library
    for each in (rings, other):
        apply(each, *log, tag=slots.REPLAY)
        apply(each, (EntryKind.TERM_START, record("second").encode()), first=4)
    active, lacking = (unpack_active_build(build_slots(each)[-1][1]) for each in (rings, other))

    assert active.has_previous and not active.no_way_back
    assert lacking == evolve(active, no_way_back="Install it.")
    assert other.logic.machine.app is counters.second


def test_restoring_a_snapshot_activates_its_build_and_frees_the_old_state(started) -> None:
    """Logic freezes long-lived objects, so the garbage collector would never free the old state."""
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
    (reported,) = build_slots(rings)
    assert unpack_active_build(reported[1]) == ActiveBuild(
        "third", NEWEST, has_previous=True, previous_rules=NEWEST, has_sources=True
    )


@pytest.mark.parametrize("is_restored", [False, True])
def test_a_new_state_freezes_no_garbage_which_may_lead_into_a_former_graph(started, is_restored):
    graphs = Folded(object_worlds.app)
    graphs.at(object_worlds.Holder, "k").begin()
    rings = started(record("third"))
    apply(rings, *LOG[:2])
    content = b"".join(rings.logic.machine.snapshot())
    gc.disable()
    try:
        cycle = object_worlds.Named("garbage")
        garbage = weakref.ref(cycle)
        del cycle
        if is_restored:
            assert rings.restore.write(slots.pack_chunk(content, last=True))
            apply(rings, restore=(2, len(content), "first"))
        else:
            apply(rings, (EntryKind.UPGRADE, record("third").encode()), first=3)
        assert garbage() is None
    finally:
        gc.unfreeze()
        gc.enable()


def test_a_command_is_applied_once_by_the_active_build(started) -> None:
    rings = started(record("third"))
    apply(rings, *LOG[:2], (EntryKind.UPGRADE, record("third").encode()))
    apply(rings, (EntryKind.COMMANDS, count(1) + count(2)), first=4)
    run = memoryview(rings.taken["egress"])
    replies = [bytes(slot) for kind, _, slot in slots.slots_of(run) if kind == SlotType.REPLY]

    assert COMMAND.size == 40 and replies[1] == replies[2]
    assert encode_body({"n": 11}) in replies[3]
