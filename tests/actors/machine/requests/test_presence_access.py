"""The command for leaving passes its guard only for a user who had access, and pages learn of access."""

import pytest
from kanban import Board, Inbox, Wall, app

from leftfold import Actor, App, Folded, Forbidden, Rejected, audience, command, query
from leftfold.actors.errors import DefinitionError
from leftfold.actors.folded.requests import session_of
from leftfold.actors.limits import SECOND_NS
from leftfold.actors.machine.quarantines import QuarantineRecord
from leftfold.actors.machine_state.state import Quarantine
from leftfold.actors.machine_state.wills import WillOwner
from leftfold.actors.message import message_version
from leftfold.actors.post import EncodedCommand
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.failure import Code
from leftfold.actors.protocol.slot_layout import EntryKind, Status, padded
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages import web_requests as requests
from leftfold.runtime.protocol import client_frames as frames

PAGE, OTHER_PAGE = b"page 1..", b"page 2.."


def set_will(fold, message, owner=PAGE, grace_s=5, is_presence=True, **more):
    """As Bob."""
    id, body = fold.machine.app.encode(message)
    command = EncodedCommand("str", b"b", id, 0, body)
    will = requests.SetWill(owner, grace_s * SECOND_NS, command, is_presence=is_presence, **more)
    fold._ensure_session("bob")
    number = fold._requests["bob"] = fold._requests["bob"] + 1
    body, version = encode_body(will), message_version(type(will))
    sent = frames.command(0, session_of("bob"), number, 1, b"", body, version)
    fold.apply(EntryKind.COMMANDS, padded(sent))


def board_with_bob(**options):
    fold = Folded(app, **options)
    fold.at(Board, "b", caller="bob").enter()
    return fold, fold.at(Board, "b", caller="ann")


@pytest.mark.parametrize(
    ("message", "options", "rules", "left"),
    [
        (Board.leave(), {}, 8, []),
        (Board.leave(), {"is_presence": False}, 8, ["bob"]),
        (Board.clear(), {}, 8, ["bob"]),
        (Board.leave(), {}, 7, ["bob"]),
    ],
    ids=["marked", "onLeave", "unmarked", "older cluster version"],
)
def test_only_a_marked_command_of_a_presence_passes_the_guard(message, options, rules, left):
    fold, board = board_with_bob(rules=rules)
    set_will(fold, message, **options)
    board.admit(["ann"])
    fold.check_replay()
    with pytest.raises(Forbidden):
        fold.at(Board, "b", caller="bob").leave()
    fold.advance(seconds=6)

    assert board.people() == left
    fold.check_replay()


def test_a_user_without_access_gains_nothing_from_the_mark():
    fold, board = board_with_bob()
    board.admit(["ann"])
    set_will(fold, Board.leave())
    fold.advance(seconds=6)

    assert board.people() == ["bob"]


@pytest.mark.parametrize(
    "later",
    [{}, {"owner": OTHER_PAGE, "former_owner": PAGE}, {"owner": OTHER_PAGE, "grace_s": 60}],
    ids=["reconnects", "stops", "opens another page"],
)
def test_a_removed_user_still_leaves_whatever_the_page_does(later):
    fold, board = board_with_bob()
    set_will(fold, Board.leave())
    board.admit(["ann"])
    set_will(fold, Board.leave(), **later)
    fold.advance(seconds=6)

    assert board.people() == []


class Room(Actor[str], allow=lambda room: room.owner or room.context.caller):
    owner: str = ""
    departures: int = 0

    @command
    def claim(self) -> None:
        self.owner = self.context.caller

    @command(leaves=True)
    def leave(self) -> None:
        self.departures += 1

    @command
    def close(self) -> None:
        self.context.delete()

    @command
    def give_away(self) -> None:
        self.owner = "ann"


class Hall(Room): ...


class Lobby(Room):
    @query
    def next_count(self) -> int:
        return self.departures + 1

    @command(leaves=True)
    def leave(self) -> None:
        self.departures = Lobby.at("other").next_count()


@pytest.mark.parametrize(("is_presence", "departures"), [(True, 1), (False, 0)])
def test_only_an_admitted_will_skips_the_guards_of_its_nested_queries(is_presence, departures):
    fold = Folded(App(actors=[Lobby]))
    fold.at(Lobby, "other", caller="ann").claim()
    fold.at(Lobby, "b", caller="bob").claim()
    set_will(fold, Lobby.leave(), is_presence=is_presence)
    fold.advance(seconds=6)

    assert fold.actor(Lobby, "b").departures == departures


@pytest.mark.parametrize(("rules", "departures"), [(12, 1), (13, 0)])
def test_access_to_a_deleted_actor_is_not_access_to_the_next_with_its_key(rules, departures):
    fold = Folded(App(actors=[Room, Hall]), rules=rules)
    for cls in (Room, Hall):
        fold.at(cls, "b", caller="bob").claim()
        set_will(fold, cls.leave())
    fold.at(Hall, "b", caller="bob").give_away()

    fold.at(Room, "b", caller="bob").close()
    fold.at(Room, "b", caller="ann").claim()
    fold.check_replay()
    fold.advance(seconds=6)

    assert fold.actor(Room, "b").departures == departures
    assert fold.actor(Hall, "b").departures == 1
    assert not fold.machine.state.wills.admitted_by_key


def test_an_admission_ends_when_a_will_of_the_same_entry_deletes_the_actor():
    fold = Folded(App(actors=[Room]))
    fold.at(Room, "b", caller="bob").claim()
    for message in Room.close(), Room.give_away(), Room.leave():
        set_will(fold, message)
    fold.advance(seconds=6)

    room = fold.actor(Room, "b")
    assert (room.owner, room.departures) == ("ann", 0)
    fold.check_replay()


def test_an_admission_to_an_actor_that_older_rules_have_deleted_ends_with_them():
    rooms = App(actors=[Room, Hall], scratch=[])
    fold = Folded(rooms, rules=12)
    for cls in (Room, Hall):
        fold.at(cls, "b", caller="bob").claim()
        set_will(fold, cls.leave())
    fold.at(Hall, "b", caller="bob").give_away()
    fold.at(Room, "b", caller="bob").close()

    fold.upgrade(rooms)
    fold.at(Room, "b", caller="ann").claim()
    fold.advance(seconds=6)

    assert fold.actor(Room, "b").departures == 0
    assert fold.actor(Hall, "b").departures == 1
    fold.check_replay()


def test_replicas_that_disagree_about_a_deletion_have_the_same_wills_after_the_quarantine():
    replicas = [Folded(App(actors=[Room])) for _ in range(2)]
    for fold, message in zip(replicas, ("close", "claim"), strict=True):
        room = fold.at(Room, "b", caller="bob")
        room.claim()
        set_will(fold, Room.leave())
        getattr(room, message)()
        quarantine = Quarantine(1, 0, str(Code.DIFFERENT_STATES), "Room.close", "replicas differ")
        record = QuarantineRecord(fold.machine.app.actor_type(Room).id, b"b", quarantine)
        fold.apply(EntryKind.QUARANTINE, record.encode())

    first, second = (fold.machine.state.wills.by_owner[PAGE] for fold in replicas)
    assert first == second


def lobby_with(**leave_options):
    class Lobby(Actor[str]):
        owner: str = ""
        departures: int = 0

        @command(allow="users")
        def claim(self) -> None:
            self.owner = self.context.caller

        @command
        def close(self) -> None:
            self.context.delete()

        @command(**leave_options)
        def leave(self) -> None:
            self.departures += 1

    return Lobby


def its_owner(lobby):
    return lobby.owner


@pytest.mark.parametrize(
    ("options", "is_recreated", "departures"),
    [
        ({"leaves": True, "allow": its_owner}, False, 1),
        ({"leaves": True, "allow": its_owner}, True, 0),
        ({"leaves": True}, False, 0),
        ({"leaves": True}, True, 0),
        ({}, False, 0),
        ({}, True, 0),
    ],
)
def test_an_admission_does_not_keep_a_withdrawn_will(options, is_recreated, departures):
    exposed = lobby_with(web=True, leaves=True, allow=its_owner)
    withdrawn = lobby_with(**options)
    fold = Folded(App(actors=[exposed]))
    fold.at(exposed, "b", caller="bob").claim()
    set_will(fold, exposed.leave())

    fold.upgrade(App(actors=[withdrawn]))
    if is_recreated:
        fold.at(withdrawn, "b").close()
    fold.at(withdrawn, "b", caller="ann").claim()
    fold.advance(seconds=6)

    assert fold.actor(withdrawn, "b").departures == departures
    assert not fold.machine.state.wills.admitted_by_key
    fold.check_replay()


@pytest.mark.later_cases_long
@pytest.mark.parametrize("allow", ["anyone", "users"])
@pytest.mark.parametrize(
    ("releases", "rules", "departures"),
    [
        ([{}], 13, 1),
        ([{}], 14, 0),
        ([{"web": True}], 14, 1),
        ([{"leaves": True}], 14, 1),
        ([{"leaves": True}, {}], 14, 0),
    ],
)
def test_open_wills_cancelled_unless_marked(allow, releases, rules, departures):
    lobby = lobby_with(web=True, allow=allow)
    fold = Folded(App(actors=[lobby]), rules=rules)
    fold.at(lobby, "b", caller="bob").claim()
    set_will(fold, lobby.leave())

    for options in releases:
        lobby = lobby_with(allow=allow, **options)
        fold.offered.append(App(actors=[lobby]))
        fold._activate(BuildRecord(str(len(fold.offered) - 1), rules).encode(), "upgrade")
    fold.advance(seconds=6)

    assert fold.actor(lobby, "b").departures == departures
    fold.check_replay()


def test_access_to_a_missing_actor_is_not_access_to_the_one_that_another_user_creates():
    fold = Folded(App(actors=[Room]))
    set_will(fold, Room.leave())
    fold.at(Room, "b", caller="ann").claim()
    fold.advance(seconds=6)

    assert fold.actor(Room, "b").departures == 0


def test_a_command_for_leaving_creates_no_actor():
    fold = Folded(app)
    set_will(fold, Board.leave())
    fold.advance(seconds=6)
    for cls in (Board, Wall):
        with pytest.raises(Rejected, match=f"this {cls.__name__} does not exist"):
            fold.at(cls, "b", caller="bob").leave()

    assert fold.machine.state.actors_count == 0
    with pytest.raises(DefinitionError, match="never creates"):
        command(creates=True, leaves=True)


def test_a_will_that_is_not_admitted_is_stored_as_in_older_versions():
    assert b"admitted" not in encode_body(WillOwner(PAGE, "bob", 1, []))


def test_a_rollback_to_an_older_cluster_version_forgets_who_was_admitted():
    fold, board = board_with_bob()
    set_will(fold, Board.leave())
    board.admit(["ann"])
    fold.apply(EntryKind.UPGRADE, BuildRecord("0", 7).encode())

    assert b"admitted" not in encode_body(fold.machine.state.wills.by_owner[PAGE])
    fold.advance(seconds=6)
    assert board.people() == ["bob"]


def test_a_verdict_is_the_same_for_a_missing_actor_and_follows_the_state():
    fold = Folded(app)

    def verdict(cls, key, caller, message=None):
        bound = fold.machine.app
        (actor,) = (actor for actor in bound.actor_types.values() if actor.cls is cls)
        find = requests.FindActor(actor.id, key, bound.encode(message)[0] if message else 0)
        tracked = fold.ask_system(requests.TrackQuery(0, 0, b"", encode_body(find), caller))
        assert (tracked.outcome.body, tracked.actors) == (b"", [requests.actor_hash(actor.id, key)])
        return {Status.OK: True, Status.FORBIDDEN: False}[tracked.outcome.status]

    def verdicts(key, caller):
        asked = (Board, None), (Board, Board.enter()), (Inbox, None)
        return [verdict(cls, key, caller, message) for cls, message in asked]

    fold.at(Board, "old", caller="ann").enter()
    fold.at(Inbox, "old").share("ann")
    assert verdicts(b"old", "cy") == verdicts(b"new", "cy") == [False] * 3
    assert verdicts(b"cy", "cy") == [False, False, True]
    fold.at(Board, "old", caller="ann").admit(["cy"])
    fold.at(Inbox, "old").share("cy")

    assert verdicts(b"old", "cy") == [True] * 3
    assert fold.machine.state.actors_count == 2


class Duel(Actor[str]):
    players: tuple[str, ...] = ()

    @audience
    def challenger(self) -> list[str]:
        return [self.players[0]]

    @command
    def begin(self) -> None: ...


def test_an_audience_that_raises_refuses_the_caller():
    fold = Folded(App(actors=[Duel]))
    find = requests.FindActor(fold.machine.app.actor_type(Duel).id, b"missing")
    tracked = fold.ask_system(requests.TrackQuery(0, 0, b"", encode_body(find), "ann"))

    assert tracked.outcome.status == Status.FORBIDDEN


class Shift(Actor[str]):
    @audience
    def on_duty(self) -> list[str]:
        return ["ann"] if self.context.time_ns else []

    @command
    def begin(self) -> None: ...


def test_a_refusal_for_lack_of_the_time_is_reported_as_depending_on_it():
    """Otherwise the web server would not ask again once the disk has room."""
    fold = Folded(App(actors=[Shift]))
    find = requests.FindActor(fold.machine.app.actor_type(Shift).id, b"a")
    with fold.machine.hiding_time("the disk is full", only_from_guards=True):
        tracked = fold.ask_system(requests.TrackQuery(0, 0, b"", encode_body(find), "ann"))

    assert (tracked.outcome.status, tracked.reads_time) == (Status.FORBIDDEN, True)
