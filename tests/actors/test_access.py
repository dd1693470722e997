"""`allow=`: who may send an actor's commands and queries, and who receives its events."""

import time
from uuid import UUID

import pytest

from leftfold import (
    Actor,
    App,
    BlockingClient,
    Command,
    Context,
    DefinitionError,
    Folded,
    Forbidden,
    NoSuchActor,
    Table,
    actor,
    command,
    event,
    handler,
    message,
    query,
)
from leftfold.actors.post import EncodedCommand
from leftfold.actors.protocol.rules import code_of_a_log
from leftfold.actors.protocol.slot_layout import Status
from leftfold.actors.system_messages import web_requests as requests
from leftfold.testing import AppWarning, SimulationFailed, simulate


@event(web=True, needs_key=False)
class Wrote:
    text: str


class Notes(Actor[str], allow="owner"):
    text: str = ""

    @command(web=True)
    def write(self, text: str) -> None:
        self.text = text
        self.context.emit(Wrote(text))

    @command(web=True)
    def burn(self) -> None:
        self.context.delete()
        self.context.emit(Wrote(""))

    @query(web=True)
    def read(self) -> str:
        return self.text

    @query(web=True, allow="anyone")
    def length(self) -> int:
        return len(self.text)


class Club(Actor[int], allow=lambda club: club.members):
    founder: str | None = None
    members: Table[str, bool] = Table()

    @command(web=True, creates=True, allow="users")
    def found(self) -> None:
        self.founder = self.context.caller
        self.members[self.context.caller] = True

    @command(web=True, allow=lambda club: club.founder)
    def admit(self, name: str) -> None:
        self.members[name] = True
        Notes.at(name).write("welcome")

    @command(web=True)
    def say(self, text: str) -> None:
        self.context.emit(Wrote(text))

    @query(web=True)
    def size(self) -> int:
        return len(self.members)


@query(web=True, allow=lambda: Club.at(1).members)
def notes_count() -> int:
    return len(Notes.all())


app = App(actors=[Notes, Club])


@pytest.fixture(params=[True, False], ids=["python", "c"])
def fold(request) -> Folded:
    return Folded(app, strict=request.param)


def refusal(call, *arguments, **named) -> str:
    with pytest.raises(Forbidden) as raised:
        call(*arguments, **named)
    return raised.value.reason


@pytest.mark.parametrize("caller", ["eve", "an", ""])
def test_a_stranger_learns_nothing_and_creates_nothing(fold, caller):
    def refusals():
        notes, club = fold.at(Notes, "ann", caller=caller), fold.at(Club, 1, caller=caller)
        return [
            *(refusal(notes.write, "mine"), refusal(notes.read), refusal(club.admit, caller)),
            *(refusal(club.say, "hi"), refusal(club.size)),
            refusal(fold.ask, notes_count(), caller=caller),
        ]

    before = refusals()
    assert fold.machine.state.actors_count == 0
    fold.at(Notes, "ann", caller="ann").write("secret")
    fold.at(Club, 1, caller="ann").found()

    assert refusals() == before
    assert fold.at(Notes, "ann", caller="ann").read() == "secret"
    assert fold.at(Notes, "ann", caller=caller).length() == 6
    fold.check_replay()


def test_the_owner_is_told_that_the_actor_is_missing(fold):
    with pytest.raises(NoSuchActor):
        fold.at(Notes, "ann", caller="ann").read()


def test_a_function_follows_the_state_and_calls_between_actors_are_not_checked(fold):
    ann, bob = (fold.at(Club, 1, caller=name) for name in ("ann", "bob"))
    assert "logged in" in refusal(fold.at(Club, 1).found)
    ann.found()
    ann.say("alone")
    ann.admit("bob")
    bob.say("together")
    fold.at(Notes, "bob", caller="bob").burn()

    assert refusal(bob.admit, "eve") == "this caller is not allowed to call Club.admit here"
    assert (bob.size(), fold.ask(notes_count(), caller="bob")) == (2, 0)
    assert [(event.message.text, event.to) for event in fold.events] == [
        *(("alone", ("ann",)), ("welcome", ("bob",)), ("together", ("ann", "bob")), ("", ("bob",)))
    ]


def test_the_requests_of_web_servers_are_checked_too(fold):
    fold.at(Notes, "ann", caller="ann").write("secret")
    (id, body), read = fold.app.encode(Notes.write("mine")), fold.app.encode(Notes.read())
    write = EncodedCommand("str", b"ann", id, 0, body)
    fold.ask_system(requests.SetWill(b"stranger", 0, write))
    fold.advance(seconds=1)
    once = fold.ask_system(requests.RunOnce(bytes(16), bytes(16), 9, write))
    live = fold.ask_system(requests.TrackQuery(read[0], 0, b"ann", read[1], "eve"))
    notes = fold.app.actor_type(Notes).id
    found = [fold.ask_system(requests.FindActor(notes, key, id, "eve")) for key in (b"ann", b"bob")]

    assert [once.status, live.outcome.status] == [Status.FORBIDDEN] * 2
    assert found == [requests.Existence(exists=False, is_forbidden=True)] * 2
    assert fold.actor(Notes, "ann").text == "secret"


def test_a_refused_live_query_depends_on_what_its_guard_has_read(fold):
    fold.at(Club, 1, caller="ann").found()
    id, body = fold.app.encode(notes_count())
    tracked = fold.ask_system(requests.TrackQuery(id, 0, b"", body, "bob"))

    assert tracked.outcome.status == Status.FORBIDDEN
    assert tracked.actor_types == [fold.app.actor_type(Club).id]


def door(allow, key=str):
    class Door(Actor[key], allow=allow):
        knocks: list[int] = []  # noqa: RUF012

        @command
        def knock(self) -> int:
            return len(self.knocks)

    class BackDoor(Door):
        pass

    return Folded(App(actors=[BackDoor], functions=[])), BackDoor


@pytest.mark.parametrize(
    ("allow", "key", "caller", "stranger"),
    [
        ("owner", 7, "7", "07"),
        ("owner", UUID(int=7), str(UUID(int=7)), UUID(int=7).hex),
        (lambda door: [door.key], 7, "7", "+7"),
        (lambda door: (name for name in [UUID(int=7)]), "a", str(UUID(int=7)), "7"),
        (lambda door: door.knocks.append(1) or door.context.key, "ann", "ann", "a"),
    ],
)
def test_a_name_must_match_exactly_in_a_subclass_too(allow, key, caller, stranger):
    fold, cls = door(allow, type(key))

    assert [fold.at(cls, key, caller=caller).knock() for _ in range(2)] == [0, 0]
    refusal(fold.at(cls, key, caller=stranger).knock)


def test_a_function_that_needs_an_existing_actor_refuses_for_a_missing_one():
    fold, cls = door(lambda door: door.knocks[0])

    refusal(fold.at(cls, "a", caller="ann").knock)


def test_a_function_that_returns_a_verdict_or_reads_a_stopwatch_admits_nobody():
    clock = [time.perf_counter]
    for allow, reason in ((lambda _: True, "returns the callers"), (lambda _: clock[0](), "clock")):
        fold, cls = door(allow)
        with pytest.warns(AppWarning, match=f"W207 .*{reason}"):
            refusal(fold.at(cls, "a", caller="ann").knock)


@pytest.mark.parametrize(
    "allow",
    [lambda safe: max(safe.codes, default=None) and 1 // 0, lambda safe: max(safe.codes)],
    ids=["if it exists", "if it is missing"],
)
def test_a_function_that_raises_does_not_reveal_whether_the_actor_exists(allow):
    class Safe(Actor[str], allow=allow):
        codes: list[int] = []  # noqa: RUF012

        @command(allow="anyone")
        def install(self) -> None:
            self.codes.append(7)

        @command
        def open(self) -> None: ...

        @query
        def peek(self) -> int:
            return len(self.codes)

    fold = Folded(App(actors=[Safe], functions=[]))
    fold.at(Safe, "here").install()
    safes = [fold.at(Safe, key, caller="eve") for key in ("here", "missing")]

    with pytest.warns(AppWarning, match="W207 The `allow` function of Safe.* raised"):
        here, missing = [(refusal(safe.open), refusal(safe.peek)) for safe in safes]

    assert here == missing
    fold.check_replay()


@pytest.mark.parametrize(
    ("define", "reason"),
    [
        (lambda: door("admins"), '"owner", "users", "anyone" or a function'),
        (lambda: door("owner", bytes), "needs a key"),
        (lambda: door("owner", tuple[str, int]), "needs a key"),
        (lambda: door(lambda door, caller: []), "must take the actor"),
        (lambda: command(allow="owner")(lambda: None), "needs a key"),
        (lambda: command(allow="users", internal=True)(lambda: None), "remove `allow`"),
    ],
)
def test_an_option_that_cannot_work_is_refused(define, reason):
    with pytest.raises(DefinitionError, match=reason):
        define()


@message(id=1)
class Open(Command[None]):
    pass


@message(id=2)
class Ring(Command[None]):
    pass


@pytest.mark.parametrize("rules", [5, 7])
def test_message_classes_are_guarded_under_every_cluster_version(rules):
    @actor(id=1, key=str, allow="owner")
    class Flat:
        guests: list[str] = ["bob"]  # noqa: RUF012

        @handler
        def open(self, command: Open, context: Context) -> None: ...

        @handler(allow=lambda flat: flat.guests)
        def ring(self, command: Ring, context: Context) -> None: ...

    fold = Folded(App(actors=[Flat]), rules=rules, strict=False)
    fold.ask("ann", Open(), caller="ann")
    refusal(fold.ask, "ann", Open(), caller="bob")
    refusal(fold.ask, "ann", Ring(), caller="ann")
    if rules == 7:
        fold.ask("ann", Ring(), caller="bob")


@pytest.mark.parametrize("allow", ["owner", "users"])
def test_a_simulation_gets_past_the_guard(allow, tmp_path):
    class Trap(Actor[str], allow=allow):
        @command
        def step(self) -> None:
            raise ValueError("sprung")

    with pytest.raises(SimulationFailed, match="sprung"):
        simulate(App(actors=[Trap]), histories=5, determinism=False, directory=str(tmp_path))


def test_an_override_cannot_drop_a_guard_unnoticed():
    class Board(Actor[str], allow="users"):
        @command(allow=lambda board: "admin")
        def wipe(self) -> None: ...

    with pytest.raises(DefinitionError, match=r"Wall\.wipe overrides a method that has `allow=`"):

        class Wall(Board):
            @command(web=True)
            def wipe(self) -> None: ...

    class Slate(Board):
        @command(allow="users")
        def wipe(self) -> None: ...

    class Chalk(Slate):
        def wipe(self) -> None: ...

    Folded(App(actors=[Chalk])).at(Chalk, "a", caller="bob").wipe()


def test_a_base_cannot_hide_the_guard_of_another_unnoticed():
    class Base(Actor[str], allow="users"): ...

    class Erasable(Base):
        @command
        def erase(self) -> None: ...

    class Private(Base, allow="owner"): ...

    with pytest.raises(DefinitionError, match="hides the `allow=` of Private"):

        class Hidden(Erasable, Private): ...

    class Reordered(Private, Erasable): ...

    class Declared(Erasable, Private, allow="owner"): ...

    class Public(Base, allow="anyone"): ...

    class Stricter(Erasable, Public): ...

    with code_of_a_log(12):

        class Logged(Erasable, Private): ...

    fold = Folded(App(actors=[Reordered, Declared, Stricter, Logged]))
    refusal(fold.at(Stricter, "ann").erase)
    refusal(fold.at(Reordered, "ann", caller="eve").erase)
    refusal(fold.at(Declared, "ann", caller="eve").erase)
    fold.at(Logged, "ann", caller="eve").erase()


@pytest.mark.parametrize(
    "options", [{"web": True, "allow": "owner"}, {"allow": "users"}, {"internal": True}]
)
def test_a_base_cannot_hide_a_stricter_override_unnoticed(options):
    class Base(Actor[str]):
        @command(web=True, allow="users")
        def erase(self) -> None: ...

    class Plain(Base): ...

    class Private(Base):
        @command(**options)
        def erase(self) -> None: ...

    class Public(Base):
        @command(web=True, allow="anyone")
        def erase(self) -> None: ...

    with pytest.raises(DefinitionError, match=r"hides Private\.erase"):

        class Hidden(Plain, Private): ...

    class Reordered(Private, Plain): ...

    class Harmless(Plain, Public): ...

    class Declared(Plain, Private):
        @command(allow="owner")
        def erase(self) -> None: ...

    with code_of_a_log(12):

        class Logged(Plain, Private): ...

        fold = Folded(App(actors=[Logged]))
    fold.at(Logged, "ann", caller="eve").erase()


def test_a_caller_that_is_not_a_string_is_refused():
    class Purse(Actor[int], allow="owner"):
        @command
        def empty(self) -> None: ...

    with pytest.raises(TypeError, match=r"`caller` is a str, .* not 7"):
        Folded(App(actors=[Purse])).at(Purse, 7, caller=7).empty()
    with pytest.raises(TypeError, match=r"`caller` is a str, .* not 7"):
        BlockingClient(caller=7)
