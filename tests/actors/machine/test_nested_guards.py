"""A nested query applies its guard, a nested command skips it, and `guarded=` says otherwise."""

import pytest

from leftfold import (
    Actor,
    ActorFailed,
    App,
    Context,
    Folded,
    Forbidden,
    command,
    event,
    query,
    timer,
)
from leftfold.actors.protocol.rules import NESTED_CALLS_GUARDED
from leftfold.actors.protocol.slot_layout import Status
from leftfold.actors.system_messages.web_requests import TrackQuery


@event
class Graded: ...


def readers(attempt):
    attempt.checks += 1  # It must be rolled back.
    return ["teacher", attempt.student if attempt.is_released else None]


class Attempt(Actor[str], allow=lambda attempt: "teacher"):
    student: str
    is_released: bool = False
    checks: int = 0

    @command(creates=True, allow="anyone")
    def begin(self, student: str) -> None:
        self.student = student

    @command
    def release(self) -> int:
        self.is_released = True
        return self.points()

    @query(allow=readers)
    def result(self) -> int:
        return self.points()

    @query
    def points(self) -> int:
        return 37

    @query(internal=True)
    def for_actors(self) -> int:
        return 37


class Class(Actor[str], allow=lambda _: ["bob"] * Attempt.at("a").points()):
    """Its guard, which is also its audience, makes a nested query."""

    @command
    def announce(self) -> None:
        self.context.emit(Graded())

    @command(allow="users")
    def remind(self) -> None:
        self.context.set_timer(Class.ring(), after_ns=1)

    @timer
    def ring(self) -> None:
        self.context.send("a", Attempt.release())
        Attempt.at("a").result()

    @command(allow="users")
    def grade_later(self) -> None:
        self.context.send("ann", Student.look("result"))


class Team(Actor[str], allow=lambda team: team.members):
    members: list[str] = ["bob"]  # noqa: RUF012 (each actor gets a copy)

    @query
    def size(self) -> int:
        return len(self.members)

    @command
    def leave(self) -> int:
        self.members.remove(self.context.caller)
        return self.size()

    @command
    def compare(self, other: str) -> int:
        return Team.at(other).size()

    @command(allow="users")
    def knock(self) -> int:
        return self.size()


class Student(Actor[str], allow="owner"):
    @command
    def enroll(self) -> None: ...

    @command
    def look(self, method: str) -> int:
        return getattr(Attempt.at("a"), method)()

    @query
    def card(self) -> int:
        return Attempt.at("a").result()

    @query
    def card_by_context(self, key: str, guarded: bool | None) -> int:
        return self.context.query(key, Attempt.result(), guarded=guarded)

    @query
    def internal_card(self) -> int:
        return self.context.query("a", Attempt.for_actors(), guarded=True)

    @command
    def release(self, guarded: bool) -> int:
        return self.context.ask("a", Attempt.release(), guarded=guarded)


@query(allow="anyone")
def any_card(context: Context, student: str) -> int:
    return context.query(student, Student.card_by_context("a", False), guarded=True)


app = App(actors=[Attempt, Class, Student, Team])


def school(**options):
    fold = Folded(app, **options)
    fold.at(Attempt, "a").begin("bob")
    bob = fold.at(Student, "bob", caller="bob")
    bob.enroll()
    return fold, bob


@pytest.mark.parametrize("strict", [True, False])
@pytest.mark.parametrize(
    "read",
    [
        lambda bob: bob.card(),
        lambda bob: bob.card_by_context("a", None),
        lambda bob: bob.look("result"),
    ],
)
def test_a_clients_request_applies_the_guard(read, strict):
    fold, bob = school(strict=strict)

    with pytest.raises(Forbidden, match=r"Attempt\.result"):
        read(bob)
    fold.at(Attempt, "a", caller="teacher").release()

    assert read(bob) == 37
    assert fold.actor(Attempt, "a").checks == 0
    fold.check_replay()


@pytest.mark.parametrize("strict", [True, False])
def test_commands_internal_queries_timers_sends_guards_and_audiences_skip_it(strict):
    fold, bob = school(strict=strict)
    lesson = fold.at(Class, "5b", caller="bob")

    lesson.announce()
    lesson.grade_later()
    lesson.remind()
    fold.advance(seconds=1)

    assert fold.actor(Attempt, "a").is_released
    assert [bob.look("for_actors"), bob.look("release")] == [37, 37]
    fold.check_replay()


@pytest.mark.parametrize("strict", [True, False])
def test_a_command_keeps_the_verdict_of_its_own_guard_but_only_for_its_own_actor(strict):
    fold, _ = school(strict=strict)
    red, blue = (fold.at(Team, key, caller="bob") for key in ("red", "blue"))

    assert red.leave() == 0
    with pytest.raises(Forbidden, match=r"Team\.size"):
        red.knock()
    with pytest.raises(Forbidden, match=r"Team\.size"):
        blue.compare("red")
    fold.check_replay()


def test_only_a_guard_that_applies_by_default_names_the_way_to_skip_it():
    fold, bob = school()

    with pytest.raises(Forbidden, match=r"Attempt\.result here; .*guarded=False"):
        bob.card()
    with pytest.raises(Forbidden, match=r"Attempt\.result here$"):
        bob.card_by_context("a", True)
    with pytest.raises(Forbidden, match=r"Team\.leave here$"):
        fold.at(Team, "red", caller="eve").leave()


@pytest.mark.parametrize("strict", [True, False])
def test_a_guarded_call_is_refused_as_a_clients_would_be(strict):
    fold, bob = school(strict=strict)

    for key in "a", "missing":
        with pytest.raises(Forbidden, match=r"not allowed to call Attempt\.result here"):
            bob.card_by_context(key, True)
    with pytest.raises(Forbidden):
        bob.release(True)
    for stranger in "eve", "":
        with pytest.raises(Forbidden):
            fold.ask(any_card("bob"), caller=stranger)

    assert fold.ask(any_card("bob"), caller="bob") == 37
    assert [bob.release(False), bob.card_by_context("a", True)] == [37, 37]
    fold.check_replay()


def test_a_live_query_depends_on_the_guard_of_its_guarded_call():
    fold, _ = school(strict=False)
    id, body = fold.app.encode(Student.card_by_context("a", True))

    tracked = fold.ask_system(TrackQuery(id, 0, b"bob", body, "bob"))

    assert tracked.outcome.status == Status.FORBIDDEN
    assert fold.app.actor_type(Attempt).id in tracked.actor_types


@pytest.mark.parametrize("guarded", [True, False])
def test_before_the_rule_the_option_fails_the_handler(guarded):
    _, bob = school(rules=NESTED_CALLS_GUARDED - 1)

    with pytest.raises(ActorFailed, match="TypeError"):
        bob.release(guarded)


def test_an_internal_method_has_no_guard_to_apply():
    _, bob = school()

    with pytest.raises(ActorFailed, match=r"Attempt\.for_actors is internal"):
        bob.internal_card()
