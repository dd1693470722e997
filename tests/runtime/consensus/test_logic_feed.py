"""Logic gets every committed entry as soon as its ring has room, and a subscriber gets every event."""

import random
from pathlib import Path

from attrs import evolve
from harnesses.consensus_rings import ConsensusRings
from harnesses.follower_equivalence import Environment, follower_pair, start

from leftfold.raft import AppendEntries, Entry, Heartbeat
from leftfold.runtime.protocol import raft_messages, slots
from leftfold.runtime.replica.config import TransportLimits
from leftfold.shm import Reason


def test_consensus_is_woken_when_the_full_ring_of_logic_has_room(tmp_path: Path) -> None:
    with follower_pair(tmp_path, limits=TransportLimits.smallest()) as (side, c):
        others = Environment(random.Random(1), side, c)
        start(others)
        shell, rings = side.shell, side.rings
        while shell.rings.apply.free():  # Avoid a refused write, which would also ask for room.
            assert shell.rings.apply.write(slots.HEADER.pack(8, slots.DISCARD, 0))
        others.log.append(others.entry(0, bytes(1000)))
        rings.put("receive", slots_of_append(others))
        while not shell.feed.pending:
            shell.work()
            for kind, _, slot in rings.take("persist"):
                others.persist_bytes += slots.padded(len(slot))
                assert kind in (slots.ENTRY, slots.HARD_STATE)
            through = shell.journal.handed_bytes
            rings.put("persisted", slots.pack_persisted(shell.raft.term, len(others.log), through))
        shell.work()
        assert shell.feed.pending
        assert rings.bell.wait((shell.rings.apply,), 0, 0) is Reason.TIMED_OUT
        rings.take("apply")
        assert rings.bell.wait((shell.rings.apply,), 0, 0) is Reason.READY
        shell.work()
        assert not shell.feed.pending


def slots_of_append(others: Environment) -> bytes:
    """The slots of an AppendEntries with the next entry, which is committed."""
    message = others.append_message(len(others.log) - 1, len(others.log))
    return raft_messages.encode(evolve(message, commit=len(others.log)))


def test_a_follower_accepts_no_subscribers_while_it_replays_its_log(tmp_path: Path) -> None:
    """A replay sends no events, so a subscriber would miss them."""
    recovered = slots.Recovered(1, 0, 1, 1, 3, 3, 1, ((1, 1),), ())
    rings = ConsensusRings(tmp_path / "one", recovered=recovered)
    fed: list[tuple[int, int]] = []

    def iterate() -> None:
        rings.shell.work()
        for kind, tag, slot in rings.take("persist"):
            if kind == slots.READ:
                first, last, _ = slots.unpack_read(memoryview(slot))
                for index in range(first, last + 1):
                    entry = Entry(index, 1, index, 0, b"")
                    assert rings.put("read", rings.shell.journal.slot_of(entry, tag))
        through = rings.shell.journal.handed_bytes
        rings.put("persisted", slots.pack_persisted(1, rings.shell.raft.log.last, through))
        fed.extend((kind, tag) for kind, tag, _ in rings.take("apply"))

    def subscribe() -> list[int]:
        """Subscribe, and return the reasons of any refusals."""
        rings.take("send")
        rings.put("ingress", slots.HEADER.pack(56, slots.SUBSCRIBE, 0) + bytes(48))
        iterate()
        return [tag & 0xFF for kind, tag, _ in rings.take("send") if kind == slots.REFUSED]

    iterate()
    assert subscribe() == [slots.REFUSED_NOT_READY]
    rings.put("receive", raft_messages.encode(Heartbeat(2, 1, 1, 3, 1)))
    for _ in range(5):
        iterate()
    assert subscribe() == []
    entry = Entry(4, 1, 4, 0, b"")
    rings.put("receive", raft_messages.encode(AppendEntries(2, 1, 1, 3, 1, (entry,), 4)))
    for _ in range(5):
        iterate()
    rings.end()

    replayed = [(slots.ENTRY, slots.REPLAY | slots.SILENT | slots.CATCH_UP)] * 3
    subscription = [(slots.READ_TIME, slots.REFUSED_NOT_LEADER), (slots.SUBSCRIBE, 0)]
    assert fed == [*replayed, *subscription, (slots.ENTRY, slots.CATCH_UP)]
