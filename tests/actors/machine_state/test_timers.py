"""Timers fire only in TIME entries, in (deadline, id) order, exactly once on every replica."""

import random
import sys

import pytest
from msgspec import UNSET
from sample_bank import LIMITS, Account, Balance, Deposit, Hold, Misbehave, Unhold, app

from leftfold.actors import Rejected
from leftfold.actors.limits import SECOND_NS, Limits
from leftfold.actors.machine.machine import Machine
from leftfold.actors.machine_state.timers import Timer, Timers
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import UNKNOWN_FIELDS_REFUSED
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.protocol.time_bodies import UNLISTED_COUNT, Paced
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.snapshot import writer
from leftfold.actors.snapshot.format import Kind, decode_timers
from leftfold.actors.testing import CommandFailed, Folded


def timer(id: int, deadline_ns: int, key: bytes = b"k") -> Timer:
    return Timer(id, deadline_ns, 1, key, 7, b"")


def fire(timers: Timers, now_ns: int, maximum: int = 1_000) -> list[int]:
    due = timers.due(now_ns, maximum)
    return [fired.id for each in due if (fired := timers.take(each.id)) is not None]


def test_due_timers_come_ordered_by_deadline_then_id() -> None:
    """Compares with a sorted list, using a fixed seed."""
    rng = random.Random(5)
    timers = Timers()
    expected: list[tuple[int, int]] = []
    for _ in range(500):
        id = timers.reserve()
        deadline = rng.randrange(20)
        timers.set(timer(id, deadline))
        expected.append((deadline, id))

    assert fire(timers, 9) == [id for deadline, id in sorted(expected) if deadline <= 9]
    assert timers.next_deadline_ns == 10


def test_a_cancelled_timer_does_not_fire_and_leaves_no_deadline() -> None:
    timers = Timers()
    for _ in range(3):
        timers.set(timer(timers.reserve(), 5))
    timers.cancel(1, 1, b"k")
    timers.cancel(2, 1, b"other")  # Another actor's: nothing happens.
    timers.cancel(99, 1, b"k")

    assert fire(timers, 5) == [2, 3]
    assert timers.next_deadline_ns is None


def test_cancelled_timers_do_not_accumulate() -> None:
    timers = Timers()
    for _ in range(20_000):
        id = timers.reserve()
        timers.set(timer(id, id))
        timers.cancel(id, 1, b"k")

    assert sys.getsizeof(timers.by_id) < 20_000


@pytest.mark.long
@pytest.mark.parametrize("first_id", [1, 2**63 - 500, 2**64 - 500, 2**79])
def test_the_table_agrees_with_a_dict(first_id: int) -> None:
    rng, timers = random.Random(first_id), Timers(first_id)
    model: dict[int, Timer] = {}
    held: set[int] = set()
    keys = [b"", b"a", b"b", b"a long key, which a record cannot hold"]
    for step in range(6_000):
        roll, id = rng.random(), first_id + rng.randrange(timers.next_id - first_id + 1)
        if roll < 0.6:
            id = id if id in model and roll < 0.1 else timers.reserve()
            actor = model.get(id) or Timer(0, 0, rng.randint(1, 2), rng.choice(keys), 0, b"")
            body = rng.randbytes(rng.randrange(40))
            cause = rng.choice([UNSET, rng.randbytes(rng.randrange(40))])
            model[id] = Timer(
                id, rng.randrange(99), actor.actor_type, actor.key, rng.randint(1, 3), body, cause
            )
            timers.restore(model[id])
            held.discard(id)
        elif roll < 0.97:
            assert timers.take(id) == model.pop(id, None)
        elif roll < 0.98:
            timers.wake()
            held.clear()
        else:
            due = sorted((each.deadline_ns, id) for id, each in model.items() if id not in held)
            assert timers.next_deadline_ns == (due[0][0] if due else None)
            expected = [model[id] for deadline_ns, id in due if deadline_ns <= 50][:20]
            assert timers.due(50, 20) == expected
            held.update(each.id for each in expected)
        timers.by_id.check()
        if step % 500 == 499:
            timers.check()
            assert list(timers.by_id.items()) == list(model.items())
            kinds = {(each.message_id, each.actor_type) for each in model.values()}
            assert sorted(timers.by_id.kinds()) == sorted(kinds)
            for key in keys:
                own = [each for each in model.values() if (each.actor_type, each.key) == (1, key)]
                assert timers.of_actor(1, key) == own


def test_an_effect_may_give_up_after_the_end_of_log_time() -> None:
    timers = Timers()
    timers.set(late := timer(timers.reserve(), 2**64 - 2))

    assert timers.by_id[late.id] == late and not timers.due(2**63 - 1, 1)


@pytest.mark.parametrize("count", [0, 1, 15, 16, 300])
def test_a_record_is_loaded_as_msgspec_decodes_it(count: int) -> None:
    rng, table = random.Random(count), Timers().by_id
    written = [
        Timer(
            (id + 1) << rng.choice([0, 12, 30, 55]) | id,
            rng.getrandbits(rng.choice([6, 15, 40, 64])),
            rng.randrange(1 << 16),
            rng.randbytes(rng.choice([0, 8, 300])),
            rng.choice([0, 7, 40_000]),
            rng.randbytes(rng.choice([1, 70_000])),
            rng.choice([UNSET, b"a cause", bytes(70_000)]),
        )
        for id in range(count)
    ]
    written = list({each.id: each for each in written}.values())
    record = memoryview(encode_body(written))

    assert table.load(record, {7}) == [each for each in written if each.message_id != 7]
    assert list(table.values()) == decode_timers(record)


def test_c_writes_the_same_records_as_msgspec() -> None:
    state = writer.empty(Limits())
    table = state.timers.by_id
    for id in range(1, 1500):
        bits = id % 65
        small = (1 << bits % 17) - 1
        table.put(Timer(id << bits % 53, (1 << bits) - 1, small, bytes(id % 300), small, bytes(id)))
    for length in range(0, 600, 50):
        table.put(Timer(2**63 + length, 5, 1, b"k", 1, b"body", b"c" * length))
    for id in list(table)[::3]:
        table.take(id)
    assert table.encode(0, len(table)) == encode_body(list(table.values()))
    with pytest.raises(IndexError):
        table.encode(0, len(table) + 1)
    snapshot = writer.Writer(None, state, 0, verify=False)

    for rare in (
        Timer(0, 5, 1, b"k", 1, bytes(2 << 20)),
        Timer(0, 5, 1, b"k", 1, b"", bytes(70_000)),
        timer(2**70, 5),
    ):
        table.put(rare)
        assert list(snapshot._timers()) == list(snapshot._items(Kind.TIMERS, table.values(), None))
        table.take(rare.id)


def test_any_other_record_is_left_to_msgspec() -> None:
    table, record = Timers().by_id, encode_body([timer(1, 5), timer(2, 5)])
    others = [record[:end] for end in range(len(record))] + [record + b"\0"]
    others += [encode_body([timer(1, 5), timer(id, 5)]) for id in (-1, 2**70)]

    assert all(table.load(memoryview(other), set()) is None for other in others) and not table


def test_any_number_that_equals_an_id_finds_its_timer() -> None:
    timers = Timers()
    timers.set(first := timer(timers.reserve(), 5))

    assert [timers.by_id.get(id) for id in (1, 1.0, True)] == [first] * 3
    assert not any(id in timers.by_id for id in (None, 1.5, -1, 2**200, "1", float("nan")))


def test_a_firing_timer_may_cancel_the_next() -> None:
    timers = Timers()
    for _ in range(2):
        timers.set(timer(timers.reserve(), 5))
    due = [each.id for each in timers.due(5, 10)]
    timers.take(due[0])
    timers.cancel(due[1], 1, b"k")

    assert timers.take(due[1]) is None


def test_a_hold_expires_on_an_idle_machine() -> None:
    fold = Folded(app)
    fold.ask("a", Deposit(10))
    held = fold.ask("a", Hold(4, seconds=5))
    assert fold.machine.next_deadline_ns == fold.time_ns + 5 * SECOND_NS
    fold.advance(seconds=4)
    assert fold.actor(Account, "a").cents == 6
    fold.advance(seconds=1)

    assert fold.actor(Account, "a").cents == 10
    assert held.timer not in fold.machine.state.timers.by_id
    assert [event.message.cents for event in fold.events] == [4]
    fold.check_replay()


def test_a_timer_is_cancelled_by_its_id() -> None:
    fold = Folded(app)
    fold.ask("a", Deposit(10))
    held = fold.ask("a", Hold(4, seconds=5))

    assert fold.ask("a", Unhold(held.timer)) == Balance(10)
    fold.advance(seconds=10)
    assert fold.events == []


def test_commands_never_fire_a_timer() -> None:
    fold = Folded(app)
    fold.ask("a", Deposit(10))
    fold.ask("a", Hold(4, seconds=5))
    fold.time_ns += 60 * SECOND_NS
    fold.ask("a", Deposit(1))
    fold.apply(EntryKind.TERM_START, b"")

    assert fold.actor(Account, "a").cents == 7


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("rules", "count", "expected"),
    [(12, 1, 1), (12, 32, 32), (12, 1024, 40), (12, None, UNLISTED_COUNT), (11, 1, 40)],
)
def test_an_entry_fires_as_many_timers_as_its_pace_says(rules, count, expected) -> None:
    fold = Folded(app, limits=Limits(timers_per_entry=40), rules=rules)
    fold.ask("a", Deposit(100))
    for _ in range(50):
        fold.ask("a", Hold(1, seconds=1))
    handler = next(iter(fold.machine.state.timers.by_id.values())).message_id
    fold.time_ns += 60 * SECOND_NS
    fold.apply(EntryKind.TIME, Paced({handler: count} if count else {}).encode())
    assert len(fold.events) == expected

    fold.advance(seconds=1)
    assert len(fold.events) == 50
    fold.check_replay()


def test_due_timers_beyond_the_per_entry_limit_request_another_entry_at_once() -> None:
    fold = Folded(app, limits=LIMITS)
    fold.ask("a", Deposit(100))
    for _ in range(LIMITS.timers_per_entry + 1):
        fold.ask("a", Hold(1, seconds=1))
    fold.time_ns += 60 * SECOND_NS
    fold.apply(EntryKind.TIME, b"")
    assert len(fold.events) == LIMITS.timers_per_entry
    deadline = fold.machine.next_deadline_ns
    assert deadline is not None and deadline <= fold.time_ns
    fold.apply(EntryKind.TIME, b"")

    assert len(fold.events) == LIMITS.timers_per_entry + 1
    fold.check_replay()


def test_a_failing_timer_quarantines_only_its_actor() -> None:
    for how, code in (("alarm", "A101 Account.alarm"), ("alarm to reject", "A103 Account.alarm")):
        fold = Folded(app, rules=5)
        fold.ask("a", Deposit(1))
        fold.ask("b", Misbehave(how))
        fold.advance(seconds=2)

        assert (fold.quarantine(Account, "b") or "").startswith(code)
        assert fold.quarantine(Account, "a") is None
        fold.check_replay()


def test_timers_of_a_quarantined_actor_are_dropped_when_due() -> None:
    fold = Folded(app, rules=5)
    fold.ask("a", Misbehave("alarm"))
    fold.ask("a", Misbehave("alarm"))
    fold.advance(seconds=5)

    assert not fold.machine.state.timers.by_id
    fold.check_replay()


FULL = Limits(timers_max=2, timers_per_entry=1)


@pytest.mark.parametrize("strict", [False, True])
def test_at_the_timer_limit_a_command_is_rejected_and_its_actor_keeps_working(strict: bool) -> None:
    fold = Folded(app, limits=FULL, strict=strict, rules=5)
    fold.ask("old", Deposit(5))
    for _ in range(2):
        fold.ask("a", Misbehave("alarm"))
    for key in ("old", "new"):
        with pytest.raises(Rejected, match="more than 2 timers: try again later"):
            fold.ask(key, Misbehave("mutate and alarm"))
    assert fold.actor(Account, "old").cents == 5, "the handler's changes are rolled back"
    assert fold.machine.state.actors_count == 2 and not fold.machine.state.quarantined
    assert fold.ask("old", Deposit(1)) == Balance(6)
    fold.advance(seconds=5)
    fold.ask("old", Misbehave("alarm"))
    fold.check_replay()


def test_at_the_timer_limit_older_cluster_versions_quarantine_the_actor() -> None:
    fold = Folded(app, limits=FULL, strict=False)
    opening = fold.log[1]
    fold.log.clear()
    fold.machine = Machine(app, FULL, 1)
    fold.apply(EntryKind.TERM_START, BuildRecord("a", UNKNOWN_FIELDS_REFUSED).encode())
    fold.apply(opening.kind, opening.body)
    for _ in range(2):
        fold.ask("a", Misbehave("alarm"))
    with pytest.raises(CommandFailed, match="LimitExceeded: more than 2 timers"):
        fold.ask("b", Misbehave("alarm"))
    assert fold.quarantine(Account, "b")
