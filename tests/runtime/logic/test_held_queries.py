"""Logic holds a long poll within its limits, and without leaving its C loop. What workers and exporters
make of that is tested in tests/simulated/test_long_polls.py."""

import pytest
from apps import charging
from harnesses.logic_rings import LogicRings

from leftfold.actors.machine.machine import Machine
from leftfold.actors.message import message_version
from leftfold.actors.protocol.slot_layout import EntryKind, SlotType
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages.system_requests import ReadEvents, ReadyEffects
from leftfold.runtime.logic import long_polls, process
from leftfold.runtime.logic.entry_io import EntryIO
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol import slots
from leftfold.shm import padded

REPLY, ANSWER = SlotType.REPLY, SlotType.ANSWER
BUYER = b"b" * 16
CHARGES = ReadyEffects([3], 9, [], wait_ms=5_000)
LATER = charging.Buy(1, after_s=60)


class Replica:
    def __init__(self, rings):
        self.rings, self.polls = rings, rings.logic.long_polls
        self.now_ns = self.index = self.requests = 0
        self.polls.clock_ns = lambda: self.now_ns
        self.apply(self.entry(padded(bytes(frames.open_session(BUYER)))))

    def entry(self, body):
        self.index += 1
        head = slots.pack_entry_header(self.index, 1, self.index, EntryKind.COMMANDS, len(body), 0)
        return padded(head + body)

    def command(self, message):
        self.requests += 1
        command = frames.command(1, BUYER, self.requests, 1, b"ann", encode_body(message))
        return self.entry(padded(bytes(command)))

    def apply(self, run=b""):
        """Returns the types of the slots that went to the gateway."""
        assert not run or self.rings.apply.write(run)
        self.rings.taken["egress"] = b""
        while self.rings.logic.work():
            pass
        self.rings.take()
        return [kind for kind, _, _ in slots.slots_of(memoryview(self.rings.taken["egress"]))]

    def ask(self, request, session=1, body=None):
        body = encode_body(request) if body is None else body
        query = frames.query(0, session.to_bytes(16), 1, b"", body, message_version(type(request)))
        return self.apply(padded(bytes(query)))


@pytest.fixture
def replica(tmp_path):
    rings = LogicRings(tmp_path / "logic", app=charging.app)
    yield Replica(rings)
    rings.end()


def test_the_c_loop_ends_only_for_an_entry_that_a_poll_waits_for(replica, monkeypatch):
    loops, finish = [], EntryIO.finish
    monkeypatch.setattr(EntryIO, "finish", lambda *each: loops.append(1) or finish(*each))
    assert replica.ask(CHARGES) == replica.ask(ReadEvents((0, 0, 0), True, 5_000), 2) == []
    messages = [LATER] * 20 + [charging.Buy(1)] + [LATER] * 20

    kinds = replica.apply(b"".join(map(replica.command, messages)))

    assert kinds == [REPLY] * 21 + [ANSWER] + [REPLY] * 20
    assert len(loops) == 2 and replica.polls.count == 1


def test_a_worker_is_woken_before_garbage_is_collected(replica, monkeypatch):
    replica.ask(CHARGES)
    polls_held = []
    monkeypatch.setattr(process, "COLLECT_EVERY_NS", 0)
    monkeypatch.setattr(
        Machine, "collect_garbage", lambda *_: polls_held.append(replica.polls.count)
    )

    assert replica.apply(replica.command(charging.Buy(1))) == [REPLY, ANSWER]
    assert polls_held == [0]


def test_a_poll_is_held_no_longer_than_the_limit(replica):
    assert replica.ask(ReadyEffects([3], 9, wait_ms=1 << 62)) == []
    replica.now_ns = long_polls.WAIT_MS_MAX * 1_000_000 - 1
    assert replica.apply() == []
    replica.now_ns += 1
    assert replica.apply() == [ANSWER] and not replica.polls.count


def test_polls_are_answered_before_a_drain_ends(replica):
    replica.ask(CHARGES)

    assert replica.apply(slots.pack_drain()) == [ANSWER, slots.DRAIN]


def test_a_workers_new_poll_ends_its_last_one(replica):
    replica.ask(ReadyEffects([4], 9, [], wait_ms=5_000))

    assert replica.ask(CHARGES) == [ANSWER] and replica.polls.count == 1


def test_effects_for_a_full_host_wake_nobody(replica):
    replica.apply(replica.command(charging.Buy(1)))

    assert replica.ask(ReadyEffects([3], 9, [""], wait_ms=5_000)) == []
    assert replica.ask(CHARGES, session=2) == [ANSWER]


def test_polls_beyond_the_limits_are_answered_at_once(replica, monkeypatch):
    monkeypatch.setattr(long_polls, "POLLS_MAX", 3)
    monkeypatch.setattr(long_polls, "QUEUES_MAX", 2)
    large = ReadyEffects([3], 9, ["h" * long_polls.POLL_BYTES_MAX], wait_ms=1)
    others = [ReadyEffects([id], 9, wait_ms=1) for id in (4, 5)]
    requests = [large, CHARGES, *others, CHARGES, CHARGES]

    answers = [len(replica.ask(request, at)) for at, request in enumerate(requests)]

    assert answers == [1, 0, 0, 1, 0, 1]


@pytest.mark.parametrize("body", [b"", b"\xc1", b"\x91" * 5_000, b"\x81\xa1\xff\x01"])
def test_a_malformed_poll_is_refused(replica, body):
    assert replica.ask(CHARGES, body=body) == [ANSWER] and not replica.polls.count
