"""A quarantine ends with the next build. A quarantine for diverging results brings all replicas
back to the same state."""

from typing import Any

import pytest

from leftfold.actors import App, Command, Context, actor, handler, message, on_timer
from leftfold.actors.errors import StateNotEncodable
from leftfold.actors.limits import SECOND_NS
from leftfold.actors.machine import quarantines
from leftfold.actors.machine.quarantines import QuarantineRecord
from leftfold.actors.machine_state.state import Quarantine
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.failure import Code
from leftfold.actors.protocol.rules import DIFFERENCES_SETTLED, NEWEST, UNKNOWN_FIELDS_REFUSED
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.snapshot import comparison
from leftfold.actors.snapshot.comparison import REST, Group
from leftfold.actors.testing import CommandFailed, Folded


@message(id=1)
class Total:
    n: int


@message(id=2)
class Add(Command[Total]):
    n: int


@message(id=3)
class Ring:
    pass


@message(id=4)
class Break(Command[None]):
    what: str


class Replica:
    """Per-replica state, which makes handlers diverge."""

    offset = 0


def counter(*, fixed: bool) -> App:
    @actor(id=1, key=str)
    class Counter:
        n: int = 0
        rung: int = 0
        parts: list[list[int]] = []  # noqa: RUF012

        @handler
        def add(self, command: Add, context: Context) -> Total:
            self.n += command.n + Replica.offset
            for _ in range(1 + Replica.offset):
                context.set_timer(Ring(), after_ns=SECOND_NS)
            return Total(self.n)

        @handler
        def stumble(self, command: Break, context: Context) -> None:
            if command.what == "state":
                self.n = 1j  # type: ignore[assignment]
            if not fixed:
                raise RuntimeError("not fixed")

        @on_timer
        def ring(self, timer: Ring, context: Context) -> None:
            self.rung += 1

    return App(actors=[Counter], name="counter")


BROKEN, FIXED = counter(fixed=False), counter(fixed=True)


def folded(rules: int = NEWEST) -> Folded:
    fold = Folded(BROKEN, strict=False)
    fold.machine.load = lambda record: FIXED if "fixed" in record.name else BROKEN
    fold.apply(EntryKind.UPGRADE, BuildRecord("broken", rules, b"sources").encode())
    return fold


def upgrade_to_fix(fold: Folded, rules: int = NEWEST) -> None:
    fold.apply(EntryKind.UPGRADE, BuildRecord("fixed", rules, b"sources").encode())


@pytest.mark.parametrize("rules", [5, NEWEST])
def test_a_new_build_releases_quarantined_actors_with_their_timers(rules: int) -> None:
    fold = folded(rules=5)
    fold.ask("a", Add(5))
    with pytest.raises(CommandFailed):
        fold.ask("a", Break(""))
    fold.advance(seconds=2)
    with pytest.raises(CommandFailed, match="A101"):
        fold.ask("a", Add(1))

    upgrade_to_fix(fold, rules)

    assert fold.ask("a", Add(1)) == Total(6)
    fold.advance(seconds=0)
    assert fold.machine.describe(FIXED.actor_types[1].cls, "a")["state"]["rung"] == 1


def test_an_actor_with_unencodable_state_is_not_released_empty() -> None:
    fold = folded(rules=5)
    fold.ask("a", Add(5))
    with pytest.raises(CommandFailed, match="A106"):
        fold.ask("a", Break("state"))

    upgrade_to_fix(fold)

    with pytest.raises(CommandFailed, match="A106"):
        fold.ask("a", Add(1))


def test_quarantines_from_older_cluster_versions_persist() -> None:
    """It is unknown whether a snapshot has replaced those actors' state."""
    fold = Folded(BROKEN, strict=False)
    fold.machine.load = lambda record: BROKEN
    for rules, name in (
        (UNKNOWN_FIELDS_REFUSED, "old"),
        (DIFFERENCES_SETTLED, "old"),
        (NEWEST, "new"),
    ):
        fold.apply(EntryKind.UPGRADE, BuildRecord(name, rules, b"sources").encode())
        if rules == UNKNOWN_FIELDS_REFUSED:
            with pytest.raises(CommandFailed, match="A101"):
                fold.ask("a", Break(""))

    with pytest.raises(CommandFailed, match="A109"):
        fold.ask("a", Add(1))


def replicas() -> tuple[Folded, Folded]:
    """Two replicas whose results differ for the actor `odd`."""
    pair = folded(), folded()
    for offset, fold in enumerate(pair):
        for key in ("a", "odd", "b"):
            Replica.offset = offset if key == "odd" else 0
            fold.ask(key, Add(1))
    Replica.offset = 0
    return pair


def comparable(fold: Folded) -> bytes:
    return fold.machine.comparable_digest()


def record(key: str = "odd") -> QuarantineRecord:
    quarantine = Quarantine(5, 0, str(Code.DIFFERENT_STATES), "Counter.add", "different results")
    return QuarantineRecord(1, key.encode(), quarantine)


def settle(pair: tuple[Folded, ...], leader: Folded) -> None:
    for fold in pair:
        fold.apply(EntryKind.QUARANTINE, record().encode())
    for own in leader.machine.unsettled:
        for fold in pair:
            fold.apply(EntryKind.QUARANTINE, own.encode())


@pytest.mark.parametrize("leader_index", [0, 1])
def test_all_replicas_adopt_the_leaders_state_for_a_diverged_actor(leader_index: int) -> None:
    pair = replicas()
    assert comparable(pair[0]) != comparable(pair[1])

    settle(pair, pair[leader_index])

    assert comparable(pair[0]) == comparable(pair[1])
    assert pair[0].machine.digest == pair[1].machine.digest
    for fold in pair:
        with pytest.raises(CommandFailed, match=r"A107 Counter\.add at index 5"):
            fold.ask("odd", Add(1))
        upgrade_to_fix(fold)
        assert fold.ask("odd", Add(1)) == Total(2 + leader_index)
        assert fold.ask("a", Add(1)) == Total(2)
        fold.advance(seconds=5)
    assert comparable(pair[0]) == comparable(pair[1])
    rung: list[Any] = [
        fold.machine.describe(FIXED.actor_types[1].cls, "odd")["state"]["rung"] for fold in pair
    ]
    assert rung == [2 + leader_index] * 2


def test_the_next_leader_puts_the_state_into_the_log_if_the_first_did_not() -> None:
    fold = folded()
    fold.ask("odd", Add(1))
    fold.apply(EntryKind.QUARANTINE, record().encode())
    page, with_state = fold.machine.unsettled
    fold.apply(EntryKind.QUARANTINE, page.encode())
    fold.apply(EntryKind.TERM_START, b"")

    assert fold.machine.unsettled == [page, with_state]


def test_each_replica_keeps_its_own_state_if_it_is_too_large_for_the_log(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(quarantines, "STATE_BYTES_MAX", 10)
    pair = replicas()
    for fold in pair:
        fold.apply(EntryKind.QUARANTINE, record().encode())
        assert not any(own.state for own in fold.machine.unsettled)

    assert comparable(pair[0]) == comparable(pair[1])
    for fold in pair:
        upgrade_to_fix(fold)
        with pytest.raises(CommandFailed, match="A108"):
            fold.ask("odd", Add(1))


def test_a_log_with_quarantine_entries_replays_to_the_same_state() -> None:
    fold = folded()
    for key in ("a", "odd"):
        fold.ask(key, Add(1))
    settle((fold,), fold)
    fold.ask("new", Add(1))
    fold.check_replay()


def test_the_diverged_actor_is_found_among_many() -> None:
    """Narrows the search group by group, as the consensus process does."""
    pair = folded(), folded()
    for offset, fold in enumerate(pair):
        for number in range(1_500):
            Replica.offset = offset if number == 777 else 0
            fold.ask(f"key {number}", Add(1))
    Replica.offset = 0
    group, steps = Group(), 0
    while True:
        ours, theirs = (
            comparison.table(fold.machine.app, fold.machine.state, group) for fold in pair
        )
        [bucket] = [at for at, value in enumerate(ours.values) if value != theirs.values[at]]
        assert bucket != REST
        keys = [key for at, _, key in ours.actors if at == bucket]
        if len(keys) == 1 and ours.has_all:
            break
        subgroup = group.part(bucket)
        assert subgroup is not None and Group.read(subgroup.encode()) == subgroup
        group, steps = subgroup, steps + 1

    assert keys == [b"key 777"] and steps <= 2


def test_diverged_sessions_are_not_attributed_to_an_actor() -> None:
    pair = folded(), folded()
    pair[0].ask("a", Add(1))
    pair[1].ask("a", Add(1))
    pair[1].machine.state.sessions.open(b"x" * 16, 0)
    ours, theirs = (
        comparison.table(fold.machine.app, fold.machine.state, Group()).values for fold in pair
    )

    assert ours[REST] != theirs[REST] and ours[1:] == theirs[1:]


def lost_state_record(key: str = "a") -> bytes:
    quarantine = Quarantine(5, 0, str(Code.LOST_STATE), "state", "no snapshot can hold it")
    return QuarantineRecord(1, key.encode(), quarantine).encode()


def test_an_actor_that_breaks_snapshots_is_restored_from_its_own_encoding() -> None:
    """Its handlers then see the state that a snapshot restore would have given them."""
    fold = folded()
    fold.ask("a", Add(5))
    instance = fold.machine.instance(BROKEN.actor_types[1].cls, "a")
    instance.parts = [(1, 2)]
    with pytest.raises(StateNotEncodable) as refused:
        list(fold.machine.snapshot())
    assert refused.value.actor == (1, b"a") and "parts" in refused.value.value
    digest = fold.machine.digest

    fold.apply(EntryKind.QUARANTINE, lost_state_record())

    assert fold.machine.digest == digest, "the outputs must not change"
    assert fold.ask("a", Add(1)) == Total(6)
    assert fold.machine.instance(BROKEN.actor_types[1].cls, "a").parts == [[1, 2]]
    list(fold.machine.snapshot())


def test_an_actor_that_cannot_be_restored_is_quarantined_and_snapshots_resume() -> None:
    fold = folded()
    for key in "ab":
        fold.ask(key, Add(5))
    fold.machine.instance(BROKEN.actor_types[1].cls, "a").parts = [True]

    fold.apply(EntryKind.QUARANTINE, lost_state_record())

    with pytest.raises(CommandFailed, match="A106 state"):
        fold.ask("a", Add(1))
    assert fold.ask("b", Add(1)) == Total(6)
    list(fold.machine.snapshot())
