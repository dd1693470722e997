"""Builds single Raft cores for tests: with a given log, as a candidate, or as a leader."""

from collections.abc import Sequence
from typing import Any

from leftfold.raft import (
    AppendEntries,
    Config,
    Damage,
    Entry,
    HardState,
    Log,
    Membership,
    Message,
    Raft,
    RequestVoteReply,
    Role,
)

ELECTION_TICKS = 10


def entry(index: int, term: int, body: bytes = b"") -> Entry:
    return Entry(index, term, index, 0, body)


def initial_member(hard_state: HardState | None = None) -> Raft:
    """Replica 1 of 3, with an empty directory: the cluster is new, or its disk was lost."""
    return Raft(Config(id=1, voters=[1, 2, 3]), hard_state or HardState(), Log(), damage=Damage(1))


def raft_with(
    terms: list[int],
    *,
    term: int | None = None,
    size: int = 3,
    commit: int = 0,
    configurations: Sequence[tuple[int, Membership]] = (),
    **more: Any,
) -> Raft:
    """Replica 1 of `size`, recovered with entries of these terms (index 1 first)."""
    limits = {name: more.pop(name) for name in list(more) if name not in ("damage", "observer")}
    raft = Raft(
        Config(id=1, voters=range(1, size + 1), election_ticks=ELECTION_TICKS, **limits),
        HardState(term or max(terms, default=0), 0, commit),
        log_of(terms),
        configurations=configurations,
        **more,
    )
    raft.ready()
    return raft


def log_of(terms: list[int]) -> Log:
    boundaries = [
        (index, term)
        for index, term in enumerate(terms, 1)
        if index == 1 or terms[index - 2] != term
    ]
    return Log(1, len(terms), terms[-1] if terms else 0, boundaries, len(terms))


def take(raft: Raft) -> list[Message]:
    """Let the disk finish all writes; returns every message that the replica sends."""
    sent: list[Message] = []
    for _ in range(1000):
        ready = raft.ready()
        if not ready:
            return sent
        sent.extend(ready.send_now + ready.send_after_persist)
        if ready.persist is not None:
            raft.persisted(ready.persist.sequence)
        if ready.term_to_start:
            raft.start_term(raft.log.last_time_ns)
    raise AssertionError("the replica never becomes idle")


def append(
    term: int, prev_index: int, prev_term: int, *entries: Entry, commit: int = 0, source: int = 2
) -> AppendEntries:
    return AppendEntries(source, 1, term, prev_index, prev_term, entries, commit)


def start_pre_vote(raft: Raft, *willing: int) -> None:
    """Advance the clock until the replica asks for pre-votes; `willing` grant them."""
    while raft.role is Role.FOLLOWER:
        raft.tick()
    take(raft)
    for voter in willing:
        raft.step(RequestVoteReply(voter, 1, raft.term + 1, True, pre_vote=True))
    take(raft)


def lead(raft: Raft, *voters: int) -> None:
    """Advance the clock until it campaigns; `voters` vote for it."""
    start_pre_vote(raft, *sorted(raft.membership.electors - {1}))
    for voter in voters:
        raft.step(RequestVoteReply(voter, 1, raft.term, True))
    assert raft.role is Role.LEADER


def state_of(raft: Raft, *, unpacked: bool = True) -> dict[str, Any]:
    """The whole state of a core as comparable values; with `unpacked`, its in-memory entries are
    unpacked first."""
    kept = raft.log
    if unpacked and kept.recent_first <= kept.last:
        kept.entries(kept.recent_first, kept.last)
    state = dict(vars(raft))
    log = vars(state.pop("log"))
    state["_random"] = state["_random"].getstate()
    return state | {f"log.{name}": value for name, value in log.items()}
