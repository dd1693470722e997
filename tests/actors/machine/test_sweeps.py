"""Sweeps remove old events and replies from the state, and nothing else."""

import pytest
from people import Person, app

from leftfold import Folded, Rejected
from leftfold.actors.limits import HOLD_AGE_NS, HOLD_BYTES, SECOND_NS
from leftfold.actors.machine.sweeps import EXPIRED_TEXT
from leftfold.actors.machine_state.forgetting import MARKS_PER_PERIOD, Forgetting
from leftfold.actors.post import EncodedCommand
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.slot_layout import REPLY, EntryKind, Status
from leftfold.actors.protocol.time_bodies import Sweep, decode
from leftfold.actors.system_messages.system_requests import (
    DiscardParked,
    ImportMessage,
    KeepHold,
    ReleaseHold,
)
from leftfold.actors.system_messages.web_requests import RunOnce
from leftfold.actors.testing import CommandFailed

PERIOD_NS = 3_200 * SECOND_NS
"""Shorter than the life of a session or a receipt, so that only sweeps remove them."""
STEP_NS = PERIOD_NS // MARKS_PER_PERIOD


def sweep(fold: Folded, steps: int = 0, period_ns: int = PERIOD_NS, **fields) -> Forgetting:
    """Sweep now, or after each of some steps."""
    for _ in range(steps or 1):
        fold.time_ns += STEP_NS if steps else 0
        fold.apply(EntryKind.TIME, Sweep(period_ns, **fields).encode())
    return fold.machine.state.forgetting


def stored(fold: Folded) -> bytes:
    return b"".join(fold.machine.snapshot())


@pytest.fixture
def fold() -> Folded:
    fold = Folded(app)
    sweep(fold)
    return fold


def test_a_deleted_actor_leaves_the_state_after_a_quarter_of_the_period(fold):
    fold.ask("gone-key", Person.register("gone"), caller="first")
    with pytest.raises(Rejected):
        fold.ask("gone-key", Person.reject("gone"), caller="second")
    fold.ask("gone-key", Person.erase())
    fold.ask("kept-key", Person.register("kept"))

    sweep(fold, 7)
    assert all(b"gone-" + place in stored(fold) for place in (b"event", b"reply", b"rejection"))
    fold.ask("late-key", Person.register("late"), caller="third")
    forgetting = sweep(fold, 2)

    assert b"gone-" not in stored(fold)
    for place in (b"kept-field", b"kept-timer", b"kept-effect", b"late-event", b"late-reply"):
        assert place in stored(fold)
    assert forgetting.swept.oldest_ns == fold.time_ns - 7 * STEP_NS, "the first step that is left"
    fold.check_replay()


@pytest.mark.parametrize(
    ("command", "status"),
    [(Person.register("a"), Status.ANSWER_FORGOTTEN), (Person.reject("a"), Status.REJECTED)],
)
def test_a_retry_whose_reply_has_expired_does_not_run_again(fold, command, status):
    fold.ask("key", Person.overwrite("opens the session"))
    slot = fold.slot("key", command)
    fold.apply(EntryKind.COMMANDS, slot)
    id, body = fold.app.encode(command)
    once = RunOnce(bytes(range(16)), bytes(16), 9, EncodedCommand("str", b"key", id, 0, body))
    sweep(fold, 9)
    timers = dict(fold.machine.state.timers.by_id)

    reply = fold.apply(EntryKind.COMMANDS, slot)

    length, *_, answered, _ = REPLY.unpack_from(reply)
    assert (answered, reply[REPLY.size : length]) == (status, EXPIRED_TEXT)
    assert fold.machine.state.timers.by_id == timers

    fold._requests[""] += 1
    fold.ask_system(once)
    timers = dict(fold.machine.state.timers.by_id)
    sweep(fold, 9)
    assert b"a-re" not in stored(fold)
    outcome = fold.ask_system(once)
    assert (outcome.status, outcome.body) == (status, EXPIRED_TEXT)
    assert fold.machine.state.timers.by_id == timers
    sweep(fold, 28)
    assert not fold.machine.state.receipts.by_key
    fold.check_replay(every=7)


def test_one_sweep_catches_up_after_an_outage(fold):
    fold.ask("gone-key", Person.register("gone"), caller="idle")
    fold.ask("gone-key", Person.erase())
    fold.time_ns += 100 * PERIOD_NS
    fold.apply(EntryKind.TERM_START, b"")

    assert sweep(fold).swept.oldest_ns == fold.time_ns
    assert b"gone-" not in stored(fold)
    assert len(sweep(fold, 100).marks) <= MARKS_PER_PERIOD + 1


def test_an_exporter_keeps_only_the_events_that_it_needs_and_is_named(fold):
    fold.ask("a", Person.register("exported"))
    position = fold.machine.state.index, 0, 1
    fold.ask_system(KeepHold("sink", position, False, None, HOLD_BYTES, HOLD_AGE_NS))
    fold.ask("b", Person.register("waiting"))
    emitted_ns = fold.time_ns

    forgetting = sweep(fold, 20)
    assert (forgetting.exporter, forgetting.swept.oldest_ns) == ("sink", emitted_ns)
    assert b"waiting-event" in stored(fold) and b"exported-event" not in stored(fold)
    assert fold.machine.state.events.floor == position

    fold.ask_system(ReleaseHold("sink"))
    assert not sweep(fold).exporter
    assert b"waiting-event" not in stored(fold)
    fold.check_replay()


def test_a_parked_timer_is_named(fold):
    fold.ask("a", Person.fail_later())
    with pytest.raises(CommandFailed):
        fold.advance(seconds=1)
    (parked,) = fold.machine.state.timers.parked.values()

    forgetting = sweep(fold, 20)
    assert forgetting.parked_timer == parked.timer_id
    assert forgetting.swept.oldest_ns == parked.deadline_ns

    fold.ask_system(DiscardParked(None))
    assert not sweep(fold).parked_timer


def test_an_absent_member_keeps_its_date_until_it_is_back(fold):
    sweep(fold, oldest_ns=5, absent=(3,))

    assert sweep(fold, oldest_ns=9, absent=(2, 3)).absent == {2: 9, 3: 5}
    assert sweep(fold).absent == {}


def test_without_a_period_or_under_older_rules_nothing_expires(fold):
    fold.ask("a", Person.register("a"))
    assert sweep(fold, 9, period_ns=0) == Forgetting()

    sweep(fold, period_ns=2 * PERIOD_NS)
    fold.apply(EntryKind.UPGRADE, BuildRecord("older", 6).encode())
    assert sweep(fold, 9) == Forgetting()
    assert b"a-event" in stored(fold) and b"a-reply" in stored(fold)


def test_entropy_is_never_taken_for_a_sweep():
    assert not isinstance(decode(b"forget".ljust(32, b"\1")), Sweep)
    assert decode(Sweep(1, 2, (3, 4)).encode()) == Sweep(1, 2, (3, 4))


def test_the_reason_of_a_dead_letter_expires_like_a_reply(fold):
    def dead_letter(previous, position, name):
        id, body = fold.app.encode(Person.reject(name))
        command = EncodedCommand("str", b"key", id, 0, body)
        fold.ask_system(ImportMessage("in", previous, position, 0, command=command))

    dead_letter("", "1", "gone")
    sweep(fold, 7)
    assert b"gone-rejection" in stored(fold)
    dead_letter("1", "2", "late")
    sweep(fold, 2)

    assert b"gone-rejection" not in stored(fold) and b"late-rejection" in stored(fold)
    letters = fold.machine.state.streams.sources["in"].dead_letters
    assert [letter.position for letter in letters] == ["1", "2"]
    assert sweep(fold, 9).swept.set_aside == {} and b"late-rejection" not in stored(fold)
    fold.check_replay()
