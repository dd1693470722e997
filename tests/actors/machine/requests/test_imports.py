"""A stream message is applied exactly once, a post is executed or returned, and retention holds
keep events."""

import random

import pytest
from attrs import evolve
from services.external_services import app_module

from leftfold import App, Folded, Rejected
from leftfold.actors import ledger
from leftfold.actors.limits import HOLDS_MAX, SECOND_NS, Limits
from leftfold.actors.machine_state.state import Quarantine
from leftfold.actors.machine_state.streams import Origin, next_digest
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.error_texts import explained_dead_letter
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind, events_of
from leftfold.actors.system_messages import system_requests as requests
from leftfold.actors.testing import CommandFailed, carry
from leftfold.runtime.streams.records import MessageReader

FEW = Limits(events_kept_max=5, events_kept_bytes_max=2_048, message_bytes_max=512)


@pytest.fixture
def bank(tmp_path):
    with app_module("branches", tmp_path) as module:
        module.east, module.west = Folded(module.app), Folded(module.app)
        module.both = {"east": module.east, "west": module.west}
        module.east.ask("east/ann", module.Open(100))
        module.west.ask("west/bob", module.Open(0))
        module.east.ask("east/ann", module.Wire("west/bob", 30))
        yield module


def overview(fold):
    return fold.ask_system(requests.ReadOverview())


def import_post(fold, post, previous="", position="1"):
    request = requests.ImportMessage("in", previous, position, 0, post=post, sender="east")
    return fold.ask_system(request).changed


def test_a_message_is_imported_once_and_only_after_its_predecessor(bank):
    steps = [("1", "2"), ("", "1"), ("", "1"), ("1", "1"), ("1", "2")]

    bank.east.ask("east/ann", bank.Wire("west/bob", 30))
    imported = [import_post(bank.west, bank.east.posts[int(step[1]) - 1], *step) for step in steps]

    assert imported == [False, True, False, False, True]
    assert bank.west.actor(bank.Account, "west/bob").cents == 60
    assert list(overview(bank.east).holds) == ["posts to west"] and bank.east.events == []
    bank.west.check_replay()


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"key": b"west/nobody"}, "no such account"),
        ({"key": b"\xff"}, "BAD_REQUEST"),
        ({"key_type": "int"}, "the keys of Account are str"),
        ({"message_id": 99}, "UNKNOWN_MESSAGE"),
        ({"message_id": 0, "version": 11}, "UNKNOWN_MESSAGE"),
        ({"version": 1}, "run the newer code"),
        ({"body": b"\x82\xa5cents\x01\xa3fee\x01"}, "has no field fee"),
    ],
)
def test_a_failed_post_is_returned_with_the_reason(bank, change, reason):
    (post,) = bank.east.posts
    assert import_post(bank.west, evolve(post, command=evolve(post.command, **change)))

    (returned,) = bank.west.posts
    assert returned.to == "east" and reason in returned.failure
    carry(bank.both)
    bank.east.check_replay()
    bank.west.check_replay()


def test_an_internal_command_is_refused_from_clients_and_from_streams_unless_listed(bank):
    with pytest.raises(CommandFailed, match="UNKNOWN_MESSAGE"):
        bank.west.ask("west/bob", bank.Credit(1))
    closed = Folded(App(actors=[bank.Account]))
    import_post(closed, bank.east.posts[0])

    assert "App(imports=[Credit])" in closed.posts[0].failure


def test_a_returned_post_waits_for_its_quarantined_sender(bank):
    bank.east.ask("east/ann", bank.Wire("west/nobody", 50))
    bank.east.machine.state.quarantined[1, b"east/ann"] = Quarantine(1, 0, "A101", "wire", "a bug")
    carry(bank.both)
    bank.east.advance(seconds=10)
    assert bank.east.actor(bank.Account, "east/ann").cents == 20

    bank.east.apply(EntryKind.UPGRADE, BuildRecord("fixed", NEWEST).encode())
    bank.east.advance()

    assert bank.east.actor(bank.Account, "east/ann").cents == 70


def test_a_returned_post_that_no_method_takes_is_explained_for_plain_actors_too(bank):
    (post,) = bank.east.posts
    removed = evolve(post.command, message_id=99)
    import_post(bank.east, evolve(post, command=removed, failure="no"))

    (letter,) = overview(bank.east).sources["in"].dead_letters
    assert letter.reason == "no @on_returned method takes message 99"
    assert "no @returned (or @on_returned) method" in explained_dead_letter(letter.reason)
    assert explained_dead_letter("no such account") == "no such account"


def test_a_post_returned_to_the_wrong_cluster_is_dead_lettered_and_not_forwarded(bank):
    import_post(bank.west, evolve(bank.east.posts[0], failure="no"))

    assert "not in this cluster" in overview(bank.west).sources["in"].dead_letters[0].reason
    assert bank.west.posts == []


def test_a_post_that_arrives_again_on_another_stream_is_skipped(bank):
    import_post(bank.west, bank.east.posts[0])
    bank.west.ask_system(requests.ForgetSource("in"))
    carry(bank.both)

    assert bank.west.actor(bank.Account, "west/bob").cents == 30
    assert overview(bank.west).sources["east"].repeated == 1
    bank.west.check_replay()


def test_a_cluster_has_one_name_and_refuses_posts_for_another(bank):
    bank.east.ask_system(requests.NameCluster("east"))
    with pytest.raises(Rejected, match="this cluster is called east, not eats"):
        bank.east.ask_system(requests.NameCluster("eats"))
    with pytest.raises(Rejected, match="a post is for west, and this is east"):
        import_post(bank.east, bank.east.posts[0])

    assert overview(bank.east).sources == {}


def test_a_post_that_an_operator_skips_is_consumed_and_returned(bank):
    bank.west.machine.skip(bank.west.machine.state.index + 1, 0)
    carry(bank.both)

    assert bank.west.actor(bank.Account, "west/bob").cents == 0
    assert bank.east.actor(bank.Account, "east/ann").cents == 100


def hold(fold, position=(0, 0, 0), name="h", bytes_max=1 << 20, age_s=100):
    request = requests.KeepHold(name, position, False, None, bytes_max, age_s * SECOND_NS)
    return fold.ask_system(request).position


def emit(fold, count):
    for _ in range(count):
        fold.ask("a", ledger.PayIn(1))


@pytest.mark.long
def test_all_events_after_the_slowest_hold_are_retained_and_readable():
    fold, rng, cursors = Folded(ledger.app, limits=FEW, strict=False), random.Random(1), {}
    for name in "ab":
        cursors[name] = 0
        hold(fold, name=name)
    for _ in range(30):
        emit(fold, rng.randrange(1, 400))
        positions, name = [event.position for event in fold.events], rng.choice("ab")
        cursors[name] = rng.randrange(cursors[name], len(positions))
        assert hold(fold, positions[cursors[name]], name)
        for first in (*cursors.values(), max(0, min(cursors.values()) - 30)):
            run = fold.machine.state.events.read(positions[first], 1 << 30)
            assert [event.position for event in events_of(run)] == positions[first + 1 :]
        assert len(fold.machine.state.events) <= len(positions) - min(cursors.values()) + 40
    fold.check_replay(every=97)
    for name in "ab":
        fold.ask_system(requests.ReleaseHold(name))
    assert len(fold.machine.state.events) == 5


def test_a_hold_is_dropped_when_it_exceeds_its_byte_limit():
    fold = Folded(ledger.app, limits=FEW)
    hold(fold, bytes_max=4_800)
    emit(fold, 85)
    assert overview(fold).held_bytes == {"h": 85 * 56}
    emit(fold, 1)

    assert overview(fold).holds["h"].dropped == "more than 4800 bytes of events waited"
    assert len(fold.machine.state.events) == 5 and hold(fold) is None
    fold.check_replay()


def test_a_hold_is_dropped_when_an_event_waits_too_long_but_not_when_idle():
    fold = Folded(ledger.app)
    hold(fold)
    fold.advance(seconds=3_000)
    emit(fold, 1)
    fold.advance(seconds=100)
    assert not overview(fold).holds["h"].dropped
    fold.advance(seconds=1)

    assert overview(fold).holds["h"].dropped == "an event waited for more than 100 s"
    assert hold(fold) == (0, 0, 0) and not overview(fold).holds["h"].dropped


def test_holds_are_limited_in_number_and_cannot_be_in_the_future():
    fold = Folded(ledger.app)
    with pytest.raises(Rejected, match="has not reached"):
        hold(fold, (99, 0, 0))
    for number in range(HOLDS_MAX):
        hold(fold, name=str(number))
    with pytest.raises(Rejected, match="release one"):
        hold(fold)


def return_to_east(bank, *posts):
    """Have a west that remembers nothing, as after a restore, return these posts."""
    west = Folded(bank.app)
    bank.west.advance(seconds=1)
    west.time_ns = bank.west.time_ns
    bank.east.posts[:] = posts
    carry({"east": bank.east, "west": west})
    return bank.east.actor(bank.Account, "east/ann").cents


def test_a_restored_receiver_returns_each_post_once_even_one_that_it_had_accepted(bank):
    bank.east.ask("east/ann", bank.Wire("west/nobody", 50))
    accepted, refused = bank.east.posts
    carry(bank.both)

    assert return_to_east(bank, accepted, refused) == 100
    assert return_to_east(bank, accepted, refused) == 100
    assert overview(bank.east).sources["west"].repeated == 3
    bank.east.check_replay()


def test_a_restored_sender_gets_back_only_the_posts_that_it_remembers(bank):
    (kept,) = bank.east.posts
    time_ns, index, ordinal, number = kept.stamp
    forgotten = evolve(kept, stamp=(time_ns + 1, index + 2, ordinal, number))
    bank.east.time_ns += SECOND_NS
    bank.east.apply(EntryKind.TERM_START, b"")
    bank.east.ask("east/ann", bank.Wire("west/bob", 5))
    new = bank.east.posts[-1]
    assert new.stamp[1:] == forgotten.stamp[1:]

    assert return_to_east(bank, kept, forgotten, new) == 100
    assert "restore has forgotten" in overview(bank.east).sources["west"].dead_letters[0].reason
    bank.east.check_replay()


def test_a_return_that_is_too_old_to_recognize_is_left_to_an_operator(bank, monkeypatch):
    monkeypatch.setattr("leftfold.actors.machine_state.returned_posts.RETURNS_KEPT_MAX", 2)
    for cents in (1, 2):
        bank.east.ask("east/ann", bank.Wire("west/bob", cents))
    posts = list(bank.east.posts)

    assert return_to_east(bank, *posts) == return_to_east(bank, *posts) == 100
    source = overview(bank.east).sources["west"]
    assert source.repeated == 2 and "may have been returned" in source.dead_letters[0].reason


def test_cluster_version_9_neither_stores_nor_recognizes_returns(bank):
    (post,) = bank.east.posts
    assert return_to_east(bank, post) == 100
    bank.east.apply(EntryKind.UPGRADE, BuildRecord("", 9).encode())

    assert return_to_east(bank, post) == 130
    assert b"term_starts" not in b"".join(bank.east.machine.snapshot())


def test_a_hold_is_not_released_if_a_post_has_arrived_since_its_check(bank):
    (post,) = bank.east.posts
    with pytest.raises(Rejected, match="still in use"):
        bank.east.ask_system(requests.ReleaseHold("posts to west", (0, 0, 0)))

    assert bank.east.ask_system(requests.ReleaseHold("posts to west", post.stamp[1:])).changed


def test_c_consumes_a_tracked_source_as_python_does():
    """A strict `Folded` leaves every request to Python."""
    sources = []
    for strict in (True, False):
        fold, digest = Folded(ledger.app, strict=strict), 0
        fold.ask_system(requests.BeginSource("in", Origin(["here"], "1", 0), 0))
        for number, cents in enumerate([5, 7, -1, 9], 1):
            line = b'{"key": "a", "message": "PayIn", "fields": {"cents": %d}}' % cents
            positions, checksum = (str(number - 1 or ""), str(number)), 0xFFFFFFF0 + number
            content = MessageReader(ledger.app)(line)
            request = requests.ImportMessage("in", *positions, checksum, *content, True, number + 1)
            assert [fold.ask_system(request).changed for _ in range(2)] == [True, False]
            digest = next_digest(digest, checksum)
        state = fold.ask_system(requests.ReadSource("in"))
        assert (state.source.origin.digest, state.source.set_aside) == (digest, 1)
        sources.append(
            (state.source, state.tracking.skipped, fold.actor(ledger.Account, "a").cents)
        )
        fold.check_replay()

    assert sources[0] == sources[1]


def test_carry_names_a_missing_cluster_and_keeps_the_post(bank):
    posts = list(bank.east.posts)

    with pytest.raises(
        ValueError, match=r"'east' has posted to the cluster 'west', but .* only 'east'"
    ):
        carry({"east": bank.east})

    assert bank.east.posts == posts != []
