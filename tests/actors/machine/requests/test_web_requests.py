"""What the machine does for web servers: idempotency keys, wills and quotas."""

import pytest
import tips
from whispers import Leave, Room, Say, app

from leftfold import Folded, Rejected
from leftfold.actors.folded.requests import session_of
from leftfold.actors.limits import OUTSIDE_BYTES_MAX, SECOND_NS
from leftfold.actors.machine.recording.change_log import OBSERVED_MAX
from leftfold.actors.machine.recording.creation_log import DELETIONS_MAX, CreationLog
from leftfold.actors.machine_state import receipts, wills
from leftfold.actors.machine_state.receipts import Receipt, Receipts
from leftfold.actors.message import message_version
from leftfold.actors.post import EncodedCommand
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.slot_layout import EntryKind, Status, padded
from leftfold.actors.protocol.time_bodies import Paced
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages import web_requests as requests
from leftfold.actors.testing import CommandFailed
from leftfold.runtime.protocol import client_frames as frames

OWNER, GRACE_NS = b"ann.....", 10 * SECOND_NS


def encoded(command: object, key: bytes = b"hall") -> EncodedCommand:
    id, body = app.encode(command)
    return EncodedCommand("str", key, id, 0, body)


def run_once(fold: Folded, key: int, fingerprint: int = 0, keys_max: int = 2) -> int:
    request = requests.RunOnce(
        key.to_bytes(16), fingerprint.to_bytes(16), keys_max, encoded(Say("."))
    )
    return fold.ask_system(request).status


def test_a_key_runs_its_command_once_and_refuses_another_request() -> None:
    fold = Folded(app)

    assert [run_once(fold, 1), run_once(fold, 1), run_once(fold, 1, 7)] == [0, 0, 422]
    assert fold.actor(Room, "hall").said == 1
    fold.check_replay()


def test_a_caller_beyond_its_quota_can_still_retry_and_gets_new_keys_after_an_hour() -> None:
    fold = Folded(app)
    assert [run_once(fold, key) for key in (1, 2, 3, 1)] == [0, 0, 429, 0]

    for _ in range(2):
        fold.advance(seconds=1_801)
        fold.ask("other", Say("keeps the session open"))

    assert not fold.machine.state.receipts.by_key
    assert run_once(fold, 3) == Status.OK


def test_all_keys_of_a_burst_expire_although_no_request_follows(monkeypatch) -> None:
    monkeypatch.setattr(receipts, "EXPIRED_PER_STEP_MAX", 2)
    fold = Folded(app)
    assert not any(run_once(fold, key, keys_max=50) for key in range(50))

    fold.advance(seconds=3_599)
    assert len(fold.machine.state.receipts.by_key) == 50
    fold.advance(seconds=452)

    assert not fold.machine.state.receipts.by_key
    assert fold.machine.next_deadline_ns is None
    fold.check_replay()


def test_a_key_that_an_older_web_server_has_used_is_not_run_again() -> None:
    fold, key, command = Folded(app), (1).to_bytes(16), encoded(Say("."))
    sent = frames.command(command.message_id, key, 1, 1, command.key, command.body)
    fold.apply(EntryKind.COMMANDS, padded(frames.open_session(key)) + padded(sent))

    assert run_once(fold, 1) == Status.OK
    assert fold.actor(Room, "hall").said == 1


@pytest.mark.parametrize(("rules", "count"), [(12, 1), (13, 2)])
def test_the_session_of_another_caller_does_not_stand_in_for_a_key(rules, count) -> None:
    fold, key, command = Folded(app, rules=rules), (1).to_bytes(16), encoded(Say("."))
    sent = frames.command(command.message_id, key, 1, 1, command.key, command.body)
    fold.apply(EntryKind.COMMANDS, padded(frames.open_session(key, b"eve")) + padded(sent))

    assert run_once(fold, 1) == Status.OK
    assert fold.actor(Room, "hall").said == count


def test_large_replies_of_a_few_callers_leave_keys_for_the_others() -> None:
    kept, body = Receipts(), bytes(60_000)
    for caller in map(str, range(100)):
        while kept.has_room(caller, 10_000):
            kept.add(Receipt(len(kept.by_key).to_bytes(16), b"", caller, 1, 0, 0, 0, body))

    assert len(kept.by_key) * len(body) < receipts.UNITS_MAX * receipts.UNIT_BYTES
    assert kept.has_room("ann", 10_000)


def test_a_will_runs_once_after_the_last_report_and_an_election_does_not_trigger_it() -> None:
    fold = Folded(app)
    fold.ask_system(requests.SetWill(OWNER, GRACE_NS, encoded(Leave())))
    fold.ask_system(requests.SetWill(OWNER, GRACE_NS, encoded(Leave())))
    fold.advance(seconds=9)
    fold.ask_system(requests.KeepPresent(b"somebody" + OWNER, GRACE_NS))
    fold.time_ns += 60 * SECOND_NS
    fold.apply(EntryKind.TERM_START, b"")
    fold.advance(seconds=9)
    assert fold.events == []

    fold.advance(seconds=60)

    assert [event.message.text for event in fold.events] == ["None left"]
    fold.check_replay()


def with_overdue_will(**options) -> Folded:
    """The will has been due for two seconds."""
    fold = Folded(app, **options)
    fold.ask_system(requests.SetWill(OWNER, GRACE_NS, encoded(Leave())))
    fold.time_ns += GRACE_NS + 2 * SECOND_NS
    return fold


def test_a_will_waits_for_the_requests_that_arrived_before_its_deadline() -> None:
    fold = with_overdue_will()
    fold.apply(EntryKind.TIME, Paced({}, 3 * SECOND_NS).encode())
    assert not fold.events
    assert fold.machine.next_deadline_ns == fold.time_ns + wills.STEP_NS

    fold.apply(EntryKind.TIME, Paced({}, SECOND_NS).encode())
    assert len(fold.events) == 1
    fold.check_replay()


@pytest.mark.parametrize(("rules", "count"), [(12, 1), (13, 0)])
def test_an_entry_with_entropy_no_longer_runs_wills(rules: int, count: int) -> None:
    fold = with_overdue_will(rules=rules)
    fold.apply(EntryKind.TIME, b"wait".ljust(32))
    assert len(fold.events) == count


def test_wills_can_be_cancelled_and_are_limited() -> None:
    fold = Folded(app)
    commands = [encoded(Leave(), b"%d" % room) for room in range(wills.WILLS_PER_OWNER_MAX)]
    for command in commands:
        fold.ask_system(requests.SetWill(OWNER, GRACE_NS, command))
    with pytest.raises(Rejected, match="at most 8 commands"):
        fold.ask_system(requests.SetWill(OWNER, GRACE_NS, encoded(Leave())))
    for command in commands[1:]:
        fold.ask_system(requests.SetWill(OWNER, GRACE_NS, command, cancel=True))
    fold.advance(seconds=11)

    assert [event.key for event in fold.events] == ["0"]


def set_will(fold: Folded, caller: str, owner: bytes, grace_s: int, **more: bytes) -> None:
    fold._ensure_session(caller)
    will = requests.SetWill(owner, grace_s * SECOND_NS, encoded(Leave()), **more)
    session, number = session_of(caller), fold._requests[caller] + 1
    sent = frames.command(
        0, session, number, 1, b"", encode_body(will), message_version(type(will))
    )
    fold._requests[caller] = number
    fold.apply(EntryKind.COMMANDS, padded(sent))


@pytest.mark.parametrize(("rules", "counts"), [(7, [1, 2]), (6, [2, 4])])
def test_of_the_pages_of_one_user_only_the_last_runs_a_will(rules: int, counts: list[int]) -> None:
    fold, seen = Folded(app, rules=rules), []
    for page, (caller, grace_s) in enumerate([("ann", 1), ("ann", 9), ("ann", 9), ("bob", 1)]):
        set_will(fold, caller, page.to_bytes(8), grace_s)
    for _ in counts:
        fold.advance(seconds=5)
        seen.append(len(fold.events))

    assert seen == counts
    fold.check_replay()


def test_a_will_moves_to_another_owner() -> None:
    fold = Folded(app)
    set_will(fold, "", b"present.", 60)
    set_will(fold, "", b"leaving.", 0, former_owner=b"present.")
    fold.advance(seconds=1)

    assert (len(fold.events), fold.machine.state.wills.by_owner) == (1, {})


def test_a_replica_stops_recording_changes_when_nobody_reads_them() -> None:
    fold = Folded(app)
    after = fold.machine.state.index
    fold.ask_system(requests.ReadChanges(after))
    changed = fold.machine._executor.change_log.changed
    changed.update((0, number) for number in range(OBSERVED_MAX))
    fold.ask("hall", Say("."))

    assert len(changed) == OBSERVED_MAX
    assert fold.ask_system(requests.ReadChanges(after)).actors is None


def test_an_older_cluster_version_supports_neither_keys_nor_wills() -> None:
    fold = Folded(app)
    fold.apply(EntryKind.UPGRADE, BuildRecord("", 5).encode())

    with pytest.raises(CommandFailed, match="there is no system request 32"):
        run_once(fold, 1)
    with pytest.raises(CommandFailed, match="there is no system request 33"):
        fold.ask_system(requests.SetWill(OWNER, GRACE_NS, encoded(Leave())))


def test_a_query_reports_which_keys_have_been_used() -> None:
    fold = Folded(app)
    assert [run_once(fold, key) for key in (1, 2, 3)] == [0, 0, 429]
    keys = b"".join(key.to_bytes(16) for key in (3, 2, 4, 1))

    assert fold.ask_system(requests.FindKeys(keys + b"rest")).used == [False, True, False, True]


def test_the_actors_that_handlers_create_are_counted_by_caller() -> None:
    fold = Folded(tips.app)
    fold.at(tips.Jar, "a", caller="ann").share(["a", "b", "c"])
    after = fold.machine.state.index
    fold.at(tips.Jar, "d", caller="bob").share(["c", "e"])
    fold.at(tips.Jar, "f", caller="bob").tip()
    last = fold.machine.state.index
    fold.at(tips.Jar, "g").share(["h"])
    with pytest.raises(Rejected):
        fold.at(tips.Jar, "i", caller="bob").share(["j", "k", ""])

    def counts(index: int) -> list[tuple[str, int]]:
        answer = fold.ask_system(requests.ReadCreations((index, 2**32 - 1)))
        return [(caller, count) for caller, _, count in answer.counts]

    assert counts(0) == [("ann", 2), ("bob", 1)]
    assert counts(after) == [("bob", 1)]
    assert fold.ask_system(requests.ReadChanges(None)).created_index == last


@pytest.mark.parametrize("strict", [False, True])
def test_new_targets_are_counted_apart_once_they_are_committed(strict) -> None:
    fold = Folded(tips.app, strict=strict)
    for key in ("a", "b", "a"):
        fold.at(tips.Jar, key, caller="ann").tip()
    fold.at(tips.Jar, "c", caller="bob").share(["d", "e"])
    fold.at(tips.Jar, "f").tip()
    with pytest.raises(Rejected):
        fold.at(tips.Jar, "g", caller="eve").share([""])

    answer = fold.ask_system(requests.ReadCreations((0, 0), targets_after=(0, 0)))

    assert not fold.ask_system(requests.ReadCreations((0, 0))).targets
    assert [(caller, count) for caller, _, count in answer.targets] == [("ann", 2), ("bob", 1)]
    assert [(caller, count) for caller, _, count in answer.counts] == [("bob", 2)]


def test_deletions_in_c_are_reported() -> None:
    fold = Folded(tips.app, strict=False)
    [jar_type] = (actor.id for actor in tips.app.actor_types.values() if actor.cls is tips.Jar)
    keys = [str(number) for number in range(10)]
    for key in keys:
        fold.at(tips.Jar, key).delete()

    deleted = fold.ask_system(requests.ReadCreations((0, 0))).deleted
    assert deleted == tuple(requests.actor_hash(jar_type, key.encode()) for key in keys)


def test_creations_of_many_callers_are_paginated() -> None:
    log, callers = CreationLog(), [f"{number:256}" for number in range(300)]
    for ordinal, caller in enumerate(callers):
        log.add((7, ordinal), caller, 1)
        log.targets.append(((7, ordinal), caller, 1))
    for _ in range(DELETIONS_MAX - 1):
        log.deletions.append((8, (1, b"a key")))

    reported, targets, after, targets_after, end = [], [], (0, 0), (0, 0), (9, 0)
    while (after, targets_after) != (end, end):
        answer = log.after(after, targets_after)
        assert len(encode_body(answer)) < OUTSIDE_BYTES_MAX
        reported += answer.counts
        targets += answer.targets
        after, targets_after = answer.more_after or end, answer.more_targets_after or end

    assert reported == targets == [(caller, 1, 1) for caller in callers]


def test_guests_have_quotas_of_their_own_and_leave_half_of_the_keys_to_users(monkeypatch) -> None:
    monkeypatch.setattr("leftfold.actors.machine_state.receipts.UNITS_MAX", 6)
    fold = Folded(app)

    def as_guest(key: int, guest: bytes) -> int:
        once = requests.RunOnce(key.to_bytes(16), bytes(16), 2, encoded(Say(".")), guest=guest)
        return fold.ask_system(once).status

    assert [as_guest(key, b"ann") for key in (1, 2, 3)] == [0, 0, 429]
    assert [as_guest(4, b"bob"), as_guest(5, b"eve"), run_once(fold, 6)] == [0, 429, 0]
    fold.check_replay()
