"""A stored audience narrows who may fetch an event, but only the actor's current one grants it."""

import asyncio
from unittest import mock
from uuid import UUID

import pytest
from crews import Crew, Fleet, app
from samples.releases import frozen_verdicts  # noqa: F401 (a fixture)

from leftfold import (
    Actor,
    ActorFailed,
    App,
    DefinitionError,
    EventsLost,
    Folded,
    audience,
    command,
    event,
)
from leftfold.actors.access.private_events import AUDIENCE_BYTES_MAX, may_receive, sender_in
from leftfold.actors.machine.committer import Committer
from leftfold.actors.machine.requests import access_verdicts
from leftfold.actors.machine_state import retained_events
from leftfold.actors.protocol.rules import NEWEST, SENDERS_STORED
from leftfold.actors.protocol.slot_layout import HEADER, events_of
from leftfold.actors.system_messages.access_requests import CheckReaders
from leftfold.actors.testing import slots_of
from leftfold.runtime.client.folded_client import FoldedClient
from leftfold.runtime.protocol import client_frames as frames
from leftfold.testing import AppWarning


def history(fold, caller, **options):
    request = frames.subscribe(b"s" * 16, 1, (0, 0, 0), caller=caller.encode(), **options)
    run = b"".join(slots_of(fold.machine.subscribe(request))[1:])
    return [fold.app.decode(event.message_id, event.body).text for event in events_of(run)]


def after_a_removal(**options):
    fold = Folded(app, **options)
    crew = fold.at(Crew, "a", caller="ann")
    crew.add(["ann", "rex"])
    crew.post("salary")
    crew.remove("rex")
    return fold, crew


def test_history_needs_both_the_stored_and_the_current_audience():
    fold, crew = after_a_removal()
    crew.add(["newcomer"])
    digest = fold.machine.state_digest()

    assert history(fold, "ann") == ["salary"]
    assert history(fold, "rex") == ["removed"]
    assert history(fold, "newcomer") == []
    assert history(fold, "rex", all_private=True) == ["salary", "removed"]
    assert fold.machine.state_digest() == digest

    crew.add(["rex"])
    assert history(fold, "rex") == ["salary", "removed"]
    crew.disband()
    assert history(fold, "rex") == ["removed"]


def test_an_answer_skips_any_number_of_withheld_events(monkeypatch):
    monkeypatch.setattr(retained_events, "ANSWER_BYTES_MAX", 1)
    fold, _ = after_a_removal()

    assert history(fold, "rex") == ["removed"]


def test_the_client_of_a_test_gets_the_same_history():
    async def first():
        async for received in FoldedClient(fold, caller="rex").subscribe(actor=Crew):
            return received.message.text

    fold, _ = after_a_removal()
    assert asyncio.run(first()) == "removed"


def fill(team, count):
    names = [str(UUID(int=number)) for number in range(count)]
    for at in range(0, count, 1000):
        team.add(["ann", *names[at : at + 1000]])
    return names


def test_an_event_of_10_000_members_stores_none_of_them_and_stays_private():
    fold = Folded(app, strict=False)
    fleet = fold.at(Fleet, "a", caller="ann")
    names = fill(fleet, 10_000)
    fleet.post("hello")

    (slot,) = fold.machine.state.events.all()
    (event,) = events_of(slot)
    assert len(slot) < 100
    assert not may_receive(event.audience, b"ann") and not may_receive(event.audience, b"")
    request = CheckReaders(
        [(event.actor_type, b"a", [*names[-3:], "eve", ""])], None, (0,), (None,)
    )
    assert fold.ask_system(request).callers == [names[-3:]]


def test_a_later_event_of_a_large_team_is_committed_in_c(monkeypatch):
    fold = Folded(app, strict=False)
    fleet = fold.at(Fleet, "a", caller="ann")
    fleet.add(["ann"])
    fleet.post("first")
    monkeypatch.delattr(Committer, "commit")
    fleet.post("second")

    assert history(fold, "ann", all_private=True) == ["first", "second"]


@pytest.mark.usefixtures("frozen_verdicts")
def test_a_return_to_version_11_leaves_no_record_that_its_release_cannot_read():
    fold = Folded(app, rules=11)
    fold.at(Fleet, "a", caller="ann").add(["ann"])
    fold.upgrade(app)
    fold.at(Fleet, "a", caller="ann").post("hello")
    assert fold.machine.state.first_events.table

    fold.roll_back()
    assert not fold.machine.state.first_events.table


def test_an_audience_that_is_too_large_to_store_names_the_option():
    crew = Folded(app, strict=False).at(Crew, "a", caller="ann")
    fill(crew, 2000)

    with pytest.raises(ActorFailed, match='audience="current"'):
        crew.post("hello")


def test_a_python_subscriber_is_told_that_it_cannot_follow_a_current_audience():
    with pytest.raises(TypeError, match="all_private=True"):
        FoldedClient(Folded(app), caller="ann").subscribe(actor=Fleet)


class Office(Actor[str], allow=lambda office: [office.context.caller.replace("@other", "")]):
    @command
    def open(self) -> None:
        pass


def test_a_guard_that_reads_the_caller_runs_for_each_reader():
    fold = Folded(App(actors=[Office]))
    fold.at(Office, "a", caller="ann").open()
    id = fold.app.actor_type(Office).id
    asked = [(id, b"a", ["eve@other", "ann", "bob"]), (9, b"a", ["ann"])]
    request = CheckReaders(asked, events=(0, 0), senders=(None, None))

    assert fold.ask_system(request).callers == [["ann", "bob"], []]


@event
class Moved:
    text: str


def all_others(game):
    return [name for name in game.players if name != game.context.caller]


def next_player(game):
    return [game.players[game.players.index(game.context.caller) - 1]]


def others_or_everyone(game):
    return all_others(game) if game.context.caller else ["ann", "bob", "cy"]


def sender_too(game):
    return [game.context.caller, *game.players]


def followers(game):
    return game.followers.get(game.context.caller, [])


def only_from_players(game):
    return game.players if game.context.caller in game.players else []


def after_a_move(readers, rules=NEWEST, sender="ann"):
    class Game(Actor[str]):
        players: list[str] = ["cy", "ann", "bob", *map(str, range(20))]  # noqa: RUF012
        followers: dict[str, list[str]] = {"ann": ["cy", "bob"]}  # noqa: RUF012

        @audience
        def receivers(self) -> list[str]:
            return readers(self)

        @command
        def move(self) -> None:
            self.context.emit(Moved("e4"))

        @command
        def keep(self, players: list[str]) -> None:
            self.players = players
            self.followers["ann"] = [name for name in self.followers["ann"] if name in players]

    fold = Folded(App(actors=[Game]), rules=rules)
    game = fold.at(Game, "a", caller=sender)
    game.move()
    return fold, game


def past_of(fold, caller):
    """The texts of the events, and any gap."""
    request = frames.subscribe(b"s" * 16, 1, (0, 0, 0), caller=caller.encode())
    slots = slots_of(fold.machine.subscribe(request))[1:]
    received = [frames.decode(slot[: HEADER.unpack_from(slot)[0]]) for slot in slots]
    return [
        "gap" if isinstance(each, frames.Lost) else fold.app.decode(each.message_id, each.body).text
        for each in received
    ]


@pytest.mark.parametrize(
    "readers", [all_others, others_or_everyone, sender_too, followers, only_from_players]
)
def test_an_audience_is_asked_again_for_the_stored_sender(readers):
    fold, game = after_a_move(readers, SENDERS_STORED)
    machine = fold.machine
    fold.machine = machine.restore(fold.app, machine.limits, machine.seed, machine.snapshot())
    assert (past_of(fold, "cy"), past_of(fold, "eve")) == (["e4"], [])

    game.keep(["ann", "bob"])
    once_removed = ["gap"] if readers is sender_too else []  # Its own commands would still name it.
    assert (past_of(fold, "cy"), past_of(fold, "bob")) == (once_removed, ["e4"])


@pytest.mark.parametrize("has_sender", [True, False])
def test_a_team_gets_a_gap_for_the_event_of_a_sender_who_has_changed_teams(has_sender):
    class Match(Actor[str]):
        teams: dict[str, str] = {"ann": "red", "bob": "red", "cy": "red", "dee": "blue"}  # noqa: RUF012

        @audience
        def mates(self) -> list[str]:
            sender = self.context.caller
            team = [name for name in self.teams if self.teams[name] == self.teams[sender]]
            return [name for name in team if has_sender or name != sender]

        @command
        def move(self) -> None:
            self.context.emit(Moved("e4"))

        @command
        def join(self, team: str) -> None:
            self.teams[self.context.caller] = team

        @command
        def leave(self) -> None:
            del self.teams[self.context.caller]

    fold = Folded(App(actors=[Match]))
    fold.at(Match, "a", caller="ann").move()
    fold.at(Match, "a", caller="ann").join("blue")
    assert (past_of(fold, "bob"), past_of(fold, "dee"), past_of(fold, "eve")) == (["gap"], [], [])

    fold.at(Match, "a", caller="bob").leave()
    assert past_of(fold, "bob") == []


@pytest.mark.parametrize(
    ("readers", "as_member", "once_removed"),
    [
        (all_others, ["e4"], ["gap"]),
        (next_player, ["e4"], ["gap"]),
        (others_or_everyone, ["e4"], ["gap"]),
        (followers, ["gap"], ["gap"]),
        (sender_too, ["e4"], ["e4"]),
    ],
)
def test_before_senders_are_stored_possible_ones_are_tried(readers, as_member, once_removed):
    fold, game = after_a_move(readers, SENDERS_STORED - 1)
    assert (past_of(fold, "cy"), past_of(fold, "eve")) == (as_member, [])

    game.keep(["ann", "bob"])
    assert past_of(fold, "cy") == once_removed


@pytest.mark.parametrize(
    ("readers", "expected"), [(all_others, "e4"), (only_from_players, "e4"), (next_player, "gap")]
)
def test_a_member_gets_the_event_of_a_sender_who_has_left_or_a_gap(readers, expected):
    async def first():
        try:
            async for received in FoldedClient(fold, caller="cy").subscribe(message=Moved):
                return received.message.text
        except EventsLost:
            return "gap"

    fold, game = after_a_move(readers)
    game.keep(["cy", "bob"])

    assert (past_of(fold, "cy"), past_of(fold, "eve")) == ([expected], [])
    assert asyncio.run(first()) == expected


def test_an_event_without_a_caller_is_checked_without_one():
    fold, game = after_a_move(others_or_everyone, sender="")
    game.keep(["ann"])

    assert past_of(fold, "cy") == ["e4"]


def test_the_sender_is_no_part_of_the_audience():
    fold, _ = after_a_move(followers)
    (event,) = events_of(b"".join(fold.machine.state.events.all()))

    assert sender_in(event.audience) == "ann" and not may_receive(event.audience, b"ann")
    assert (fold.events[0].to, past_of(fold, "ann")) == (("bob", "cy"), [])


def test_an_audience_without_room_for_its_sender_is_stored_as_before():
    name = "x" * (AUDIENCE_BYTES_MAX - 3)
    with pytest.warns(AppWarning, match="audience"):
        fold, _ = after_a_move(lambda _: [name])

    assert (fold.events[0].to, fold.events[0].stored_sender) == ((name,), None)


def test_a_method_that_ignores_the_sender_runs_once_for_all_of_them(monkeypatch):
    fold, _ = after_a_move(lambda game: game.players)
    runs = mock.Mock(wraps=access_verdicts._audience_of)
    monkeypatch.setattr(access_verdicts, "_audience_of", runs)
    asked = fold.events[0].actor_type, b"a", ["cy", "eve"]
    request = CheckReaders([asked] * 3, events=(0, 0, 0), senders=("ann", "bob", ""))

    assert (fold.ask_system(request).callers, runs.call_count) == ([["cy"]] * 3, 1)


def test_a_removed_reader_is_looked_for_once_however_many_have_sent_events(monkeypatch):
    fold, game = after_a_move(all_others)
    game.keep(["ann", "bob"])
    searches = mock.Mock(wraps=access_verdicts._hears_some_sender)
    monkeypatch.setattr(access_verdicts, "_hears_some_sender", searches)
    asked = fold.events[0].actor_type, b"a", ["cy"]
    answer = fold.ask_system(CheckReaders([asked] * 2, events=(0, 0), senders=("ann", "bob")))

    assert (answer.callers, answer.doubtful, searches.call_count) == ([[], []], (), 1)


@pytest.mark.parametrize("rules", [SENDERS_STORED - 1, SENDERS_STORED])
def test_all_other_members_of_a_large_room_have_a_history(rules):
    class Hall(Actor[str]):
        players: list[str] = [*map(str, range(2_500))]  # noqa: RUF012

        @audience
        def receivers(self) -> list[str]:
            return all_others(self)

        @command
        def move(self) -> None:
            self.context.emit(Moved("e4"))

    fold = Folded(App(actors=[Hall]), rules=rules)
    fold.at(Hall, "a", caller="0").move()

    assert history(fold, "7") == ["e4"]


def boards(notice_allow):
    class Game(Actor[str], allow=lambda: ["bob"]):
        @command
        def move(self) -> None:
            self.context.emit(Moved("e4"))

    class Notice(Actor[str], allow=notice_allow):
        @command
        def post(self) -> None:
            self.context.emit(Moved("public"))

    return Game, Notice


def test_an_undecided_event_is_a_gap_of_its_own_after_the_events_before_it():
    game, notice = boards("anyone")
    fold = Folded(App(actors=[game, notice]))
    for key in ("quick", "slow"):
        fold.at(game, key, caller="bob").move()
    fold.at(notice, "a").post()
    quick, slow, _ = (each.position for each in fold.events)
    fold.upgrade(App(actors=boards(lambda: ["bob"])))

    def answer(after):
        check = retained_events.ReaderCheck(lambda _caller, _type, key, *_: key == b"quick" or None)
        run = fold.machine.subscribe(frames.subscribe(b"s" * 16, 1, after, caller=b"bob"), check)
        return [frames.decode(slot[: HEADER.unpack_from(slot)[0]]) for slot in slots_of(run)]

    head, first = answer((0, 0, 0))
    assert head.partial and first.position == quick
    head, lost = answer(quick)
    assert (head.count, lost.floor, lost.is_withheld) == (0, slow, False)


def test_a_class_without_commands_has_a_history():
    class Inbox(Actor[str], allow=lambda inbox: [inbox.key]):
        def deliver(self) -> None:
            self.context.emit(Moved("hello"))

    class Outbox(Actor[str]):
        @command
        def write(self) -> None:
            Inbox.at("bob").deliver()

    fold = Folded(App(actors=[Inbox, Outbox]))
    fold.at(Outbox, "ann").write()

    assert (history(fold, "bob"), history(fold, "eve")) == (["hello"], [])


@pytest.mark.parametrize(("allow", "audience"), [("users", "current"), (list, "all")])
def test_a_meaningless_audience_option_is_refused(allow, audience):
    with pytest.raises(DefinitionError, match="audience"):

        class Wrong(Actor[str], allow=allow, audience=audience):
            pass
