"""C takes a common-case entry through logic with minimal calls, and produces the same outputs and
state as Python."""

import random
from threading import Event

import pytest
from harnesses.logic_rings import LogicRings
from samples.domain_logs import log_named

from leftfold.actors import ledger
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.logic.entry_io import EntryIO
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol import slots
from leftfold.runtime.protocol.digests import pack_ask_ordinals
from leftfold.shm import padded
from leftfold.tools.benchmarks.load import frames_load as load

SESSIONS = [bytes([number]) * 16 for number in range(1, 4)]


class Script:
    """Random runs for `apply`."""

    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.index, self.time_ns = 0, 1_000_000
        self.requests = dict.fromkeys(SESSIONS, 0)

    def entry(self, body, kind=EntryKind.COMMANDS, tag=0):
        self.index += 1
        self.time_ns += self.rng.randrange(10_000)
        head = slots.pack_entry_header(self.index, 1, self.time_ns, kind, len(body), tag)
        return padded(head + body)

    def command(self):
        rng, session = self.rng, self.rng.choice(SESSIONS)
        if rng.random() < 0.05:
            return padded(bytes(frames.open_session(session)))
        if rng.random() < 0.9:  # Otherwise repeat the request, which gets its cached reply.
            self.requests[session] += 1
        first, second = (load.account(rng.randrange(6)) for _ in range(2))
        deposit = rng.random() < 0.4
        message = (
            ledger.Deposit(first, rng.randrange(1, 99))
            if deposit
            else ledger.Transfer(first, second, rng.randrange(50))
        )
        call = load.call("L", message)
        number = self.requests[session]
        return padded(
            bytes(
                frames.command(
                    call.message_id, session, number, max(1, number - 3), call.key, call.body
                )
            )
        )

    def commands(self):
        return b"".join(self.command() for _ in range(self.rng.choice((1, 1, 1, 2, 9, 40))))

    def next(self):
        rng = self.rng
        choice = rng.randrange(20)
        if choice < 13:
            return self.entry(self.commands(), tag=slots.SILENT * (rng.random() < 0.2))
        if choice == 13:
            return self.entry(b"")
        if choice == 14:
            return self.entry(b"a build", EntryKind.TERM_START)
        if choice == 15:
            return self.entry(b"", EntryKind.TIME)
        if choice == 16:
            return self.entry(self.commands()) + self.entry(self.commands())
        if choice == 17:
            return padded(slots.pack_skip(self.index + 1, 0)) + self.entry(self.commands())
        if choice == 18:
            return rng.choice((slots.pack_drain(), pack_ask_ordinals(self.index)))
        return self.entry(slots.pack_skip_body(1, 0), EntryKind.SKIP)


def run(directory, monkeypatch, seed, *, fast_path, **options):
    """Run a script. Return all outputs, the final state, and the entries that C handled."""
    handled = []
    original = EntryIO.take

    def take(self):
        taken = fast_path and original(self)
        if taken:
            handled.append(self.io.source.index)
        return taken

    monkeypatch.setattr(EntryIO, "take", take)
    rings = LogicRings(directory, **options)
    # Otherwise the memory of earlier tests would look like growth, and be measured and reported.
    rings.logic.resident_bytes = lambda: 0
    script, rng = Script(seed), random.Random(seed)
    try:
        for number in range(6):
            opening = frames.open_session(SESSIONS[number % 3])
            rings.apply.write(script.entry(padded(bytes(opening)), tag=slots.REPLAY))
        for _ in range(300):
            assert rings.apply.write(script.next())
            while rings.logic.work():
                pass
            if rng.random() < 0.02:
                rings.take()
        rings.take()
        return rings.taken, rings.state(), handled
    finally:
        monkeypatch.setattr(EntryIO, "take", original)
        rings.end()


@pytest.mark.later_cases_long
@pytest.mark.parametrize("has_peers", [False, True])
@pytest.mark.parametrize("room", [1 << 12, 1 << 16])
def test_the_fast_path_gives_the_same_outputs_and_state_as_python(
    tmp_path, monkeypatch, has_peers, room
):
    seed = random.randrange(1 << 32)
    print("seed", seed)
    options = {"has_peers": has_peers, "egress": 2 * room, "applied": room}
    native = run(tmp_path / "c", monkeypatch, seed, fast_path=True, **options)
    python = run(tmp_path / "python", monkeypatch, seed, fast_path=False, **options)
    assert native[0] == python[0]
    assert native[1] == python[1]
    assert len(native[2]) > 100
    assert python[2] == []


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("name", ["ledger", "tickets"])
def test_c_and_python_report_timers_and_session_expiry_alike(tmp_path, monkeypatch, name):
    """In a run of many entries, C carries the deadline from one entry to the next."""
    results = []
    for implementation in ("c", "python"):
        app, log = log_named(name)
        rings, rng = LogicRings(tmp_path / implementation, app=app), random.Random(1)
        rings.logic.clock_ns = lambda: 0  # The pace of timers follows from their measured cost.
        for index, entry in enumerate(log, 1):
            head = slots.pack_entry_header(index, 1, entry.time_ns, entry.kind, len(entry.body), 0)
            assert rings.apply.write(head + entry.body)
            if rng.random() < 0.3:
                while rings.logic.work():
                    rings.take()
        results.append((rings.taken, rings.state()))
        rings.end()
        monkeypatch.setattr(EntryIO, "take", lambda _: False)
    assert results[0] == results[1]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_child_that_is_slow_to_exit_does_not_block_the_next_snapshot(tmp_path, monkeypatch):
    monkeypatch.setattr("leftfold.runtime.logic.snapshot_child._write", lambda *_: Event().wait())
    rings, script = LogicRings(tmp_path / "logic"), Script(1)
    try:
        for index in (1, 2):
            request = slots.pack_take_snapshot(slots.TakeSnapshot(index, 1, slots.BY_SCHEDULE, b""))
            assert rings.apply.write(script.entry(b"") + request)
            rings.logic.work()
            assert rings.logic.snapshots.regular.index == index
        kinds = [kind for kind, _, _ in slots.slots_of(memoryview(rings.snapshot.peek_bytes()))]
        assert kinds == [slots.SNAPSHOT_BEGUN, slots.SNAPSHOT_ENDED, slots.SNAPSHOT_BEGUN]
    finally:
        rings.logic.snapshots.regular.process.kill()
        rings.logic.snapshots.regular.ended()
        rings.end()
