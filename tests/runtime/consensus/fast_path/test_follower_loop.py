"""The follower's fast path in C writes the same bytes as Python would, and leaves Python the same
state when it ends."""

import random
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import attrs
import pytest
from campaign_length import in_campaign, in_long
from harnesses.consensus_rings import full_state
from harnesses.follower_equivalence import MS, Environment, Follower, follower_pair, run, start
from simulated_raft.samples import state_of

from leftfold.raft import (
    CONFIGURATION,
    TERM_START,
    AppendEntries,
    AppendEntriesReply,
    Entry,
    Heartbeat,
    Raft,
)
from leftfold.runtime._native import lib
from leftfold.runtime.consensus.fast_path.follower import FollowerLoop
from leftfold.runtime.consensus.fast_path.handover import writes_in
from leftfold.runtime.consensus.fast_path.switch import FastPath
from leftfold.runtime.protocol import raft_messages, slots
from leftfold.runtime.protocol.build_slots import ActiveBuild, pack_active_build
from leftfold.runtime.replica.clock import Clock
from leftfold.runtime.replica.config import TransportLimits

LIMITS = {"ample": TransportLimits(), "tiny": TransportLimits.smallest()}


@pytest.mark.long
@pytest.mark.parametrize("limits", LIMITS)
@pytest.mark.parametrize(
    ("hostile", "clogged"),
    [(0.02, 0.0), *in_campaign((0.0, 0.0), (0.15, 0.01)), *in_long((0.01, 0.05))],
)
def test_the_fast_path_has_the_same_output_and_state_as_python(
    tmp_path: Path, limits: str, hostile: float, clogged: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Feed a lagging logic process as soon as the next entry fits, as Python does.
    monkeypatch.setattr("leftfold.runtime.consensus.fast_path.follower.REFILL_SHARE", 1 << 40)
    first = random.randrange(1 << 32)
    print("seed", first)
    iterations = unfed_runs = 0
    for seed in range(first, first + 5):
        options = {"limits": LIMITS[limits], "seed": seed % 1000}
        with follower_pair(tmp_path / str(seed), **options) as (python, c):
            others = Environment(random.Random(seed), python, c)
            start(others)
            run(others, 400, hostile=hostile, clogged=clogged)
            iterations += c.iterations_in_c
            unfed_runs += c.unfed_runs
    assert iterations > 50, "C hardly ran"
    assert unfed_runs or clogged < 0.05, "logic is never far behind"


# Single iterations, and single runs in C


@pytest.fixture
def c(tmp_path: Path) -> Iterator[Follower]:
    """A follower that can use the fast path. Its last entry is durable, applied and of the current
    term."""
    with follower_pair(tmp_path) as (python, follower):
        others = Environment(random.Random(1), python, follower)
        start(others)
        follower.leave()
        for _ in range(5):
            others.persisted()
            others.applied()
            others.iterate()
            others.take_sent()
        follower.leave()
        assert follower.shell.raft.follows_steadily
        yield follower


def enter_fast_path(side: Follower) -> FollowerLoop:
    """Start the fast path."""
    assert side.follower_loop is not None and side.follower_loop.enter()
    return side.follower_loop


def appended(side: Follower, *entries: Entry, **changed: Any) -> bytes:
    """An AppendEntries with these entries, which continues the log."""
    raft = side.shell.raft
    message = AppendEntries(
        raft.leader_id, raft.id, raft.term, raft.log.last, raft.log.last_term, entries, 0
    )
    return raft_messages.encode(attrs.evolve(message, **changed))


def next_entry(side: Follower, **changed: Any) -> Entry:
    log = side.shell.raft.log
    return attrs.evolve(Entry(log.last + 1, log.last_term, log.last_time_ns, 0, b"body"), **changed)


def heartbeat_past_the_log(raft: Raft) -> bytes:
    return raft_messages.encode(Heartbeat(raft.leader_id, raft.id, raft.term, raft.log.last + 1))


UNUSUAL_SLOTS: dict[str, Callable[[Follower], tuple[str, bytes]]] = {
    "gap": lambda side: ("receive", appended(side, prev_index=side.shell.raft.log.last + 1)),
    "overlap": lambda side: ("receive", appended(side, prev_index=side.shell.raft.log.last - 1)),
    "previous term": lambda side: ("receive", appended(side, prev_term=99)),
    "later term": lambda side: ("receive", appended(side, term=99)),
    "earlier term": lambda side: ("receive", appended(side, term=0)),
    "another leader": lambda side: (
        "receive",
        appended(side, source=5 - side.shell.raft.leader_id),
    ),
    "another target": lambda side: ("receive", appended(side, target=2)),
    "bulk": lambda side: ("receive", appended(side, bulk=True)),
    "entry's term": lambda side: ("receive", appended(side, next_entry(side, term=99))),
    "entry's earlier term": lambda side: ("receive", appended(side, next_entry(side, term=0))),
    "members": lambda side: ("receive", appended(side, next_entry(side, kind=CONFIGURATION))),
    "term start": lambda side: ("receive", appended(side, next_entry(side, kind=TERM_START))),
    "skip": lambda side: ("receive", appended(side, next_entry(side, kind=3))),
    "upgrade": lambda side: ("receive", appended(side, next_entry(side, kind=6))),
    "long": lambda side: ("receive", appended(side, next_entry(side, body=bytes(40_000)))),
    "lost entries": lambda side: ("receive", heartbeat_past_the_log(side.shell.raft)),
    "link": lambda side: ("receive", slots.pack_link(2, "", up=False)),
    "disk space": lambda side: ("persisted", slots.pack_disk_space(slots.DISK_LOW, "low")),
    "applied what it was not given": lambda side: ("applied", slots.pack_applied(99, 1, None)),
    "applied less than before": lambda side: ("applied", slots.pack_applied(0, 1, None)),
    "build": lambda side: ("applied", pack_active_build(ActiveBuild("build"))),
    "half a digest": lambda side: (
        "applied",
        slots.HEADER.pack(18, slots.DIGESTS, 0) + bytes(16),
    ),
}


@pytest.mark.campaign
@pytest.mark.parametrize("case", UNUSUAL_SLOTS)
def test_unusual_slots_are_left_in_the_ring_for_python(c: Follower, case: str) -> None:
    ring, run = UNUSUAL_SLOTS[case](c)
    follower_loop = enter_fast_path(c)
    limited: Any = follower_loop._follow
    limited.run_bytes_max = 32_000
    assert c.rings.put("persisted", slots.pack_persisted(1, 1, 0))
    assert c.rings.put(ring, run)
    before = full_state(c.rings)

    assert follower_loop.step() == lib.FOLLOWER_OTHER
    assert follower_loop.step() == lib.FOLLOWER_OTHER

    follower_loop.leave()
    assert full_state(c.rings) == before
    assert follower_loop.step() == lib.FOLLOWER_OTHER, "the slot is still in the ring"


@pytest.mark.campaign
def test_an_acknowledgement_waits_for_its_own_write(c: Follower) -> None:
    follower_loop = enter_fast_path(c)
    first = next_entry(c)
    second = attrs.evolve(first, index=first.index + 1)
    assert c.rings.put("receive", appended(c, first))
    assert follower_loop.step() == lib.FOLLOWER_DONE
    assert c.rings.put("receive", appended(c, second, prev_index=first.index))
    assert follower_loop.step() == lib.FOLLOWER_DONE
    ends = [c.shell.journal.handed_bytes]
    for _, _, slot in c.rings.take("persist"):
        ends.append(ends[-1] + slots.padded(len(slot)))
    assert c.rings.take("send") == []

    for end, acknowledged in zip(ends, ([], [], [first.index], [], [second.index]), strict=True):
        assert c.rings.put("persisted", slots.pack_persisted(first.term, second.index, end))
        assert follower_loop.step() == lib.FOLLOWER_DONE
        sent = [raft_messages.decode(slot) for _, _, slot in c.rings.take("send")]
        assert [message.index for message in sent if isinstance(message, AppendEntriesReply)] == (
            acknowledged
        )
    assert c.rings.take("apply") == [], "the leader has not announced their commit"
    follower_loop.leave()
    assert c.shell.raft.durable == second.index


@pytest.mark.campaign
def test_the_fast_path_returns_when_its_tables_are_full_and_python_continues(c: Follower) -> None:
    follower_loop = enter_fast_path(c)
    first, iterations = c.shell.raft.log.last, 0
    while True:
        entry = Entry(first + iterations + 1, c.shell.raft.term, 10**6, 0, b"")
        assert c.rings.put("receive", appended(c, entry, prev_index=first + iterations))
        if follower_loop.step() == lib.FOLLOWER_FULL:
            break
        iterations += 1
    assert iterations == min(lib.FOLLOWER_WRITES, lib.FOLLOWER_REPLIES)
    follower_loop.leave()
    c.shell.work()
    assert c.shell.raft.log.last == first + iterations + 1


@pytest.mark.campaign
def test_an_iteration_without_room_in_the_ring_leaves_the_pending_writes_unchanged(
    c: Follower,
) -> None:
    follower_loop = enter_fast_path(c)
    follow: Any = follower_loop._follow
    term, first = c.shell.raft.term, c.shell.raft.log.last
    for at in range(lib.FOLLOWER_WRITES):
        entry = Entry(first + at + 1, term, 10**6, 0, b"")
        assert c.rings.put("receive", appended(c, entry, prev_index=first + at))
        assert follower_loop.step() == lib.FOLLOWER_DONE
        if at == 100:  # As if some of the writes needed no acknowledgement.
            follow.now.reply_first, follow.now.reply_count = 50, follow.now.reply_count - 50
    assert follow.now.write_count == lib.FOLLOWER_WRITES

    def in_flight() -> list[tuple[int, int, int, int]]:
        now = follow.now
        return writes_in(follow.writes, lib.FOLLOWER_WRITES, now.write_first, now.write_count)

    writes = in_flight()
    ring = c.shell.journal.ring
    filler = slots.HEADER.pack(64, slots.DISCARD, 0) + bytes(56)
    while ring.write(filler):
        pass

    entry = Entry(first + len(writes) + 1, term, 10**6, 0, b"")
    assert c.rings.put("persisted", slots.pack_persisted(term, first + 3, writes[2][0]))
    assert c.rings.put("receive", appended(c, entry, prev_index=first + len(writes)))
    assert follower_loop.step() == lib.FOLLOWER_FULL

    assert in_flight() == writes


def test_the_fast_path_returns_at_its_deadline_and_for_slots_in_other_rings(c: Follower) -> None:
    c.rings.bell.watch(c.shell.rings.watched_serving)
    follower_loop = enter_fast_path(c)
    assert c.rings.put("receive", appended(c))
    sent: list[tuple[int, int, bytes]] = []
    while not sent:  # One pass, unless the machine stalled.
        due_ns = time.monotonic_ns() + 2 * MS
        assert follower_loop.run(due_ns, 0) == lib.FOLLOWER_DUE
        assert time.monotonic_ns() >= due_ns
        sent = c.rings.take("send")
    assert [kind for kind, _, _ in sent] == [slots.RAFT_MESSAGE]

    assert c.rings.put("ingress", slots.pack_drain())
    assert follower_loop.run(1 << 62, 0) == lib.FOLLOWER_OTHER


def test_only_messages_from_the_leader_reset_the_election_timer(c: Follower) -> None:
    raft = c.shell.raft
    for heard in (False, True):
        follower_loop = enter_fast_path(c)
        raft.tick()  # The election timeout is not reached, so this has no output.
        raft.ready()
        run = appended(c) if heard else slots.pack_persisted(raft.term, raft.log.last, 0)
        assert c.rings.put("receive" if heard else "persisted", run)
        assert follower_loop.step() == lib.FOLLOWER_DONE
        follower_loop.leave()
        assert (state_of(raft)["_election_elapsed"] == 0) is heard
        c.rings.take("send")


@pytest.mark.campaign
@pytest.mark.parametrize(
    "work",
    [
        "draining",
        "not serving",
        "disk low",
        "snapshot requested",
        "admin replies pending",
        "peer list unsent",
    ],
)
def test_the_fast_path_does_not_start_while_python_has_other_work(c: Follower, work: str) -> None:
    shell = c.shell
    match work:
        case "draining":
            shell.lifecycle.draining = True
        case "not serving":
            shell.lifecycle.serving = False
        case "disk low":
            shell.peers.disk_low = True
        case "snapshot requested":
            shell.snapshots.want(slots.BY_COMMAND)
        case "admin replies pending":
            shell.admin_replies.waiting.append(b"")
        case _:
            shell.peers.unsent_peers = b"peers"
    assert c.follower_loop is not None
    assert not c.follower_loop.enter()


def test_with_the_fast_path_disabled_python_runs_every_iteration(c: Follower) -> None:
    c.shell.config = attrs.evolve(c.shell.config, fast_path=False)
    assert c.rings.put("receive", appended(c))
    assert not FastPath(c.shell, c.rings.bell, 0).run()
    assert c.shell.rings.inputs.ready(), "the slot is left for Python"


def test_consensus_runs_a_follower_in_the_fast_path(c: Follower) -> None:
    """It runs there until the next housekeeping, by the real clock."""
    c.shell.clock = Clock()
    c.shell.raft.tick()
    c.shell.raft.ready()
    c.shell.next_tick_ns = 1 << 62
    fast_path = FastPath(c.shell, c.rings.bell, 0)
    assert c.rings.put("receive", appended(c))
    sent: list[tuple[int, int, bytes]] = []
    while not sent:  # One run in C, unless the machine stalled.
        c.shell.next_housekeeping_ns = c.shell.clock.monotonic_ns() + 2 * MS
        assert fast_path.run()
        assert c.shell.clock.monotonic_ns() >= c.shell.next_housekeeping_ns
        sent = c.rings.take("send")
    assert [(kind, tag) for kind, tag, _ in sent] == [(slots.RAFT_MESSAGE, 4)]
    assert state_of(c.shell.raft)["_election_elapsed"] == 0


@pytest.mark.campaign
def test_a_pending_digest_request_from_the_leader_keeps_the_loop_in_python(
    c: Follower,
) -> None:
    assert c.follower_loop is not None
    c.shell.peers.ordinals_wanted = 1
    assert not c.follower_loop.enter()

    c.shell.peers.ordinals_wanted = 0
    assert c.follower_loop.enter()
