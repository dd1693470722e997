"""A stored audience narrows who may fetch an event, but only the actor's current one grants it."""

import asyncio
from uuid import UUID

import pytest
from crews import Crew, Fleet, app

from leftfold import Actor, ActorFailed, App, DefinitionError, Folded, audience, command, event
from leftfold.actors.access.private_events import may_receive
from leftfold.actors.machine.committer import Committer
from leftfold.actors.machine_state import retained_events
from leftfold.actors.protocol.slot_layout import HEADER, events_of
from leftfold.actors.system_messages.access_requests import CheckReaders
from leftfold.actors.testing import slots_of
from leftfold.runtime.client.folded_client import FoldedClient
from leftfold.runtime.protocol import client_frames as frames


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
    request = CheckReaders([(event.actor_type, b"a", [*names[-3:], "eve", ""])])
    assert fold.ask_system(request).callers == [names[-3:]]


def test_a_later_event_of_a_large_team_is_committed_in_c(monkeypatch):
    fold = Folded(app, strict=False)
    fleet = fold.at(Fleet, "a", caller="ann")
    fleet.add(["ann"])
    fleet.post("first")
    monkeypatch.delattr(Committer, "commit")
    fleet.post("second")

    assert history(fold, "ann", all_private=True) == ["first", "second"]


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
    request = CheckReaders([(id, b"a", ["eve@other", "ann", "bob"]), (9, b"a", ["ann"])])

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


@pytest.mark.parametrize("readers", [all_others, next_player, others_or_everyone])
def test_an_audience_that_depends_on_the_sender_admits_members_but_nobody_who_was_removed(readers):
    class Game(Actor[str]):
        players: list[str] = ["cy", "ann", "bob", *map(str, range(20))]  # noqa: RUF012

        @audience
        def receivers(self) -> list[str]:
            return readers(self)

        @command
        def move(self) -> None:
            self.context.emit(Moved("e4"))

        @command
        def keep(self, players: list[str]) -> None:
            self.players = players

    fold = Folded(App(actors=[Game]))
    game = fold.at(Game, "a", caller="ann")
    game.move()
    assert (history(fold, "cy"), history(fold, "ann")) == (["e4"], [])

    game.keep(["cy"])
    assert history(fold, "cy") == ["e4"]
    game.keep(["ann", "bob"])
    assert history(fold, "cy") == []


def test_all_other_members_of_a_large_room_have_a_history():
    class Hall(Actor[str]):
        players: list[str] = [*map(str, range(2_500))]  # noqa: RUF012

        @audience
        def receivers(self) -> list[str]:
            return all_others(self)

        @command
        def move(self) -> None:
            self.context.emit(Moved("e4"))

    fold = Folded(App(actors=[Hall]))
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
