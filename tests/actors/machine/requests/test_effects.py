"""An effect has one key and one result, across worker failures, timeouts, snapshots and
upgrades."""

import random
from contextlib import suppress

import pytest
from apps import charging
from apps.charging import Buy, Charge, Charged, Crash, Order, Ship, app

from leftfold import (
    App,
    Cancelled,
    Context,
    DefinitionError,
    Effect,
    Folded,
    GaveUp,
    Rejected,
    Retry,
    actor,
    effect,
    handler,
    on_result,
    runs,
)
from leftfold.actors.errors import SnapshotRefused
from leftfold.actors.limits import Limits
from leftfold.actors.machine.machine import Machine
from leftfold.actors.machine_state.pending_effects import Outcome
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST, RETRIES_UNDO_GIVING_UP, SYSTEM_REQUESTS
from leftfold.actors.protocol.slot_layout import COMMAND, REPLY, EntryKind, SlotType, Status, padded
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages import system_requests as requests
from leftfold.actors.testing import SESSION, CommandFailed


def ready(fold):
    return fold.ask_system(requests.ReadyEffects([3, 4], 100)).keys


def lease(fold, key):
    return fold.ask_system(requests.LeaseEffect(key)).effect


def finish(fold, key, receipt):
    outcome = Outcome(2, 0, encode_body(Charged(receipt)))
    return fold.ask_system(requests.FinishEffect(key, outcome)).changed


def started(**options):
    fold = Folded(app, **options)
    fold.ask("a", Buy(5))
    return fold, *ready(fold)


def test_the_first_result_wins_and_a_second_is_not_an_error():
    fold, key = started()

    assert lease(fold, key).attempts == 1
    assert lease(fold, key) is None and ready(fold) == []
    assert [finish(fold, key, "first"), finish(fold, key, "second")] == [True, False]
    fold.advance(seconds=3_000)
    assert fold.actor(Order, "a").results == ["first"] and fold.effects == []
    fold.check_replay()


def test_the_backoff_doubles_up_to_the_maximum():
    fold, key = started()
    for pause_ms in (100, 200, 400, 400):
        fold.ask_system(requests.FailEffect(key, lease(fold, key).attempts, "closed"))
        fold.advance(ns=pause_ms * 10**6 - 1)
        assert ready(fold) == []
        fold.advance(ns=1)
        assert ready(fold) == [key]
    fold.advance(seconds=3_600)

    assert fold.actor(Order, "a").results == ["gave up after 4: closed"]
    fold.check_replay()


def test_a_worker_that_hangs_loses_its_lease_and_cannot_end_the_next_one():
    fold, key = started()
    lease(fold, key)
    fold.advance(seconds=1.1)

    assert "lease ended" in lease(fold, key).last_error
    assert not fold.ask_system(requests.FailEffect(key, 1, "late")).changed


def test_giving_up_lets_a_running_attempt_finish():
    fold, key = started()
    lease(fold, key)
    fold.ask_system(requests.GiveUpEffect(key))
    fold.advance(seconds=0.9)

    assert finish(fold, key, "in time")


def test_no_attempt_begins_after_giving_up():
    fold, key = started()
    fold.ask_system(requests.GiveUpEffect(key))

    assert lease(fold, key) is None and ready(fold) == []


def test_folded_finishes_effects_in_each_way():
    fold, _ = started()
    with pytest.raises(TypeError, match="Charge does not promise NoneType"):
        fold.finish(Charge("a", 5), None)
    fold.finish(Charge("a", 5), Charged("ship"))
    fold.finish(Ship(), None)
    fold.ask("a", Buy(6))
    with pytest.raises(ValueError, match="only its actor can cancel an effect"):
        fold.finish(Charge("a", 6), Cancelled())
    fold.finish(Charge("a", 6), GaveUp())
    with pytest.raises(ValueError, match="is not pending"):
        fold.finish(Ship(), None)
    fold.ask("a", Buy(7))
    with pytest.raises(CommandFailed, match=r"Order\.charged"):
        fold.finish(Charge("a", 7), Charged("crash"))

    assert fold.actor(Order, "a").results == ["ship", "shipped: None", "gave up after 0: "]


def test_after_a_restore_earlier_causes_keep_their_keys_and_new_commands_get_new_ones():
    def future(delay_s, entries_between):
        fold, key = started()
        fold.ask("b", Buy(1, after_s=100))
        fold.advance(seconds=delay_s)  # The backup ends before this.
        fold.ask("c", Buy(1))
        for _ in range(entries_between):
            fold.advance()
        finish(fold, key, "ship")
        fold.advance(seconds=100)
        return {row.actor: row.key for row in fold.ask_system(requests.ListEffects()).rows}

    lost, restored = future(1, 0), future(2, 3)

    assert lost.pop("Order 'c'") != restored.pop("Order 'c'")
    assert lost == restored and len(lost) == 2


def test_a_failed_command_starts_nothing_and_a_result_waits_for_its_quarantined_actor():
    fold, key = started(rules=5)
    with pytest.raises(CommandFailed):
        fold.ask("a", Crash())
    assert ready(fold) == [key] and finish(fold, key, "kept") and not finish(fold, key, "again")
    fold.advance(seconds=5_000)
    assert fold.actor(Order, "a").results == []

    fold.apply(EntryKind.UPGRADE, BuildRecord("fixed", NEWEST).encode())
    fold.advance()

    assert fold.actor(Order, "a").results == ["kept"]
    fold.check_replay()


def test_an_effect_with_an_invalid_value_fails_its_command():
    with pytest.raises(CommandFailed, match=r"A105 .*Charge has a wrong value"):
        Folded(app).ask("a", Buy(0))


@pytest.mark.parametrize(
    "outcome",
    [
        Outcome(0, 0, b""),
        Outcome(2, 0, b"\xc1"),
        Outcome(2, 9, b""),
        Outcome(2, 0, encode_body({"receipt": "", "fee": 1})),
    ],
)
def test_a_result_that_cannot_be_read_changes_nothing(outcome):
    fold, key = started()
    with pytest.raises(Rejected, match="the result cannot be read"):
        fold.ask_system(requests.FinishEffect(key, outcome))

    assert ready(fold) == [key]


@pytest.mark.parametrize("strict", [True, False])
def test_at_the_limit_a_command_is_refused_and_its_actor_is_unchanged(strict):
    fold, _ = started(limits=Limits(timers_max=1, timers_per_entry=1), strict=strict)
    with pytest.raises(Rejected, match="try again later"):
        fold.ask("a", Buy(1))

    assert fold.actor(Order, "a").bought == 1


@effect(id=3)
class Renamed(Effect[Charged]):
    order: str
    euros: int = 0


@pytest.mark.parametrize(("cls", "reason"), [(Ship, "no method for it"), (Renamed, "is pending")])
def test_code_that_would_lose_or_misread_a_pending_effect_is_refused(cls, reason):
    @actor(id=1, key=str)
    class Order:
        bought: int = 0
        results: list[str] = []  # noqa: RUF012

        @on_result
        def ended(self, effect: cls, result: object, context: Context) -> None: ...

    with pytest.raises(SnapshotRefused, match=reason):
        Machine.restore(App(actors=[Order]), None, 1, started()[0].machine.snapshot())


def test_new_code_with_fewer_fields_and_more_outputs_keeps_keys_and_pending_effects():
    @effect(id=3)
    class Charge(Effect[Charged]):
        cents: int

    @actor(id=1, key=str)
    class Order:
        @handler
        def buy(self, command: Buy, context: Context) -> None:
            context.cancel_timer(1)
            context.start(Charge(1))
            context.start(Charge(1))

        @on_result
        def ended(self, effect: Charge, result: object, context: Context) -> None: ...

    (old, key), new = started(), Folded(App(actors=[Order]))
    new.ask("a", Buy(5))
    first, second = ready(new)
    assert first == key != second

    new.machine = Machine.restore(new.app, None, 1, old.machine.snapshot())
    assert new.app.decode_whole(3, lease(new, key).body, 0) == Charge(5)


def test_reimporting_a_forgotten_source_gives_new_keys():
    fold, keys = Folded(app), set()
    command = requests.EncodedCommand("str", b"a", 1, 0, encode_body(Buy(1)))
    for _ in range(2):
        fold.ask_system(requests.ImportMessage("bills", "", "1", 0, command))
        keys |= {*ready(fold)}
        fold.finish(Charge("a", 1), Charged(""))
        fold.ask_system(requests.ForgetSource("bills"))

    assert len(keys) == 2


def test_a_result_that_an_operator_skips_ends_its_effect():
    fold, key = started()
    fold.machine.skip(fold.machine.state.index + 1, 0)

    assert finish(fold, key, "crash") and not fold.effects and not fold.quarantine(Order, "a")


def test_declaration_errors_are_explained():
    def of_effect(self, effect: Charge, context): ...
    def of_command(self, command: Buy, result, context): ...

    for decorator, method, reason in [
        (handler, of_effect, "must take an @effect class"),
        (on_result, of_command, "and no other method may"),
        (on_result, of_effect, "self, effect, result, context"),
    ]:
        with pytest.raises(DefinitionError, match=reason):
            actor(id=1, key=str)(type("Wrong", (), {"method": decorator(method)}))
    with pytest.raises(DefinitionError, match="declare its result type"):
        effect(id=1)(type("Bare", (), {}))
    with pytest.raises(DefinitionError, match="must be in seconds"):
        Retry(first_s=0)
    with pytest.raises(DefinitionError, match="decorated with @effect"):
        runs(charging.Buy)


def test_older_cluster_versions_treat_a_system_request_as_an_unknown_message():
    fold, key = started()
    fold.apply(EntryKind.UPGRADE, BuildRecord("", SYSTEM_REQUESTS - 1).encode())
    with pytest.raises(CommandFailed, match="no actor takes message 0 from a client"):
        lease(fold, key)


def test_older_cluster_versions_refuse_newer_requests():
    fold = Folded(app)
    with pytest.raises(CommandFailed, match="FORBIDDEN: no"):
        fold.ask_system(requests.Denied("no"))
    fold.apply(EntryKind.UPGRADE, BuildRecord("", 5).encode())
    with pytest.raises(CommandFailed, match="UNKNOWN_MESSAGE: there is no system request 40"):
        fold.ask_system(requests.Denied("no"))


@pytest.mark.long
def test_damaged_requests_are_answered():
    (fold, key), rng, statuses = started(), random.Random(1), set()
    good = [
        requests.FailEffect(key, 1, "e"),
        requests.FinishEffect(key, Outcome(2, 0, b"\x80")),
        requests.KeepHold("h", (1, 0, 0), False, None, 10, 10),
        requests.ImportMessage(
            "s", "", "1", 0, requests.EncodedCommand("str", b"a", 1, 0, b"\x80")
        ),
    ]
    for number in range(2, 3_000):
        request = rng.choice(good)
        body = bytearray(encode_body(request))
        body[rng.randrange(len(body))] = rng.randrange(256)
        version = rng.choice([type(request).__versions__.current] * 3 + [rng.randrange(20)])
        head = COMMAND.pack(40 + len(body), SlotType.COMMAND, 0, SESSION, number, 1, 0, version)
        statuses.add(REPLY.unpack_from(fold.apply(EntryKind.COMMANDS, padded(head + body)))[7])

    assert statuses == {Status.OK, Status.REJECTED, Status.BAD_REQUEST, Status.UNKNOWN_MESSAGE}
    fold.check_replay(every=500)


@pytest.mark.parametrize(
    ("rules", "result"),
    [(RETRIES_UNDO_GIVING_UP - 1, "gave up after 1: "), (RETRIES_UNDO_GIVING_UP, "paid")],
)
def test_a_running_effect_survives_since_retries_undo_giving_up(rules, result):
    fold, key, *_ = started(rules=rules)
    give_up_ns = lease(fold, key).give_up_ns
    fold.ask_system(requests.GiveUpEffect(key))
    assert fold.ask_system(requests.RetryEffect(key)).changed
    fold.advance(seconds=0.1)
    if rules == RETRIES_UNDO_GIVING_UP:
        assert lease(fold, key) is None, "no second attempt begins beside the first"
        assert fold.machine.state.timers.effect_with(key).give_up_ns == give_up_ns
    finish(fold, key, "paid")

    assert fold.actor(Order, "a").results == [result]


def test_a_retry_leaves_the_last_attempt_of_the_retry_period_alone():
    fold, key, *_ = started()
    fold.advance(seconds=3_599.5)
    lease(fold, key)
    fold.advance(seconds=0.7)

    with pytest.raises(Rejected, match="its retry period has ended"):
        fold.ask_system(requests.RetryEffect(key))
    assert finish(fold, key, "paid")


@pytest.mark.later_cases_long
@pytest.mark.parametrize("seed", range(3))
def test_random_histories_give_each_effect_one_result_across_snapshots(seed):
    rng = random.Random(seed)
    fold, *keys = started(strict=False, limits=Limits(timers_per_entry=2))
    for _ in range(250):
        key = rng.choice(keys[-6:])
        match rng.randrange(9):
            case 0 | 1:
                fold.ask("a", Buy(1))
                keys += sorted(set(ready(fold)) - set(keys))
            case 2 | 3:
                lease(fold, key)
            case 4:
                fold.ask_system(requests.FailEffect(key, rng.randint(1, 2), "e"))
            case 5:
                with suppress(Rejected):  # Its retry period has ended.
                    fold.ask_system(rng.choice([requests.RetryEffect, requests.GiveUpEffect])(key))
            case 6:
                finish(fold, key, key)
            case _:
                fold.advance(seconds=rng.choice([0.1, 1, 200]))
    fold.advance(seconds=4_000)

    order = fold.actor(Order, "a")
    assert len(order.results) == order.bought == len(keys)
    fold.check_replay(every=3)
