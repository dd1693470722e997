"""A call between actors skips its guard: tests warn about a query, and `guarded=` says what is meant."""

import time

import pytest
from samples.releases import release  # noqa: F401 (a fixture)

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
from leftfold.testing import AppWarning, simulate

CLOCK = [time.time]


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

    @query(allow=lambda attempt: ["bob", str(CLOCK[0]())])
    def timed(self) -> int:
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
        Attempt.at("a").result()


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


app = App(actors=[Attempt, Class, Student])


def school(**options):
    fold = Folded(app, **options)
    fold.at(Attempt, "a").begin("bob")
    bob = fold.at(Student, "bob", caller="bob")
    bob.enroll()
    return fold, bob


@pytest.mark.parametrize("strict", [True, False])
@pytest.mark.parametrize(
    "read", [lambda bob: bob.card(), lambda bob: bob.card_by_context("a", None)]
)
def test_a_clients_query_applies_the_guard(read, strict):
    fold, bob = school(strict=strict)

    with pytest.raises(Forbidden, match=r"Attempt\.result"):
        read(bob)
    fold.at(Attempt, "a", caller="teacher").release()

    assert read(bob) == 37
    assert fold.actor(Attempt, "a").checks == 0


def test_a_commands_query_that_its_guard_would_refuse_gets_one_warning():
    fold, bob = school()

    with pytest.warns(AppWarning, match=r"W214 The guard of Attempt\.result") as caught:
        assert bob.look("result") == 37
    fold.at(Attempt, "a", caller="teacher").release()

    assert [each.filename for each in caught] == [__file__]
    assert bob.look("result") == 37
    assert fold.actor(Attempt, "a").checks == 0
    fold.check_replay()


def test_commands_internal_queries_timers_guards_and_audiences_get_none():
    fold, bob = school()

    fold.at(Class, "5b", caller="bob").announce()
    fold.at(Class, "5b", caller="bob").remind()
    fold.advance(seconds=1)

    assert [bob.look("for_actors"), bob.look("release")] == [37, 37]


def test_the_check_changes_no_reply_even_if_the_guard_reads_the_clock():
    fold, bob = school()

    assert bob.look("timed") == 37
    fold.check_replay()


VISITS = """
class Safe(Actor[str]):
    @command
    def install(self) -> None: ...

    @query(allow="owner")
    def content(self) -> int:
        return 37

class Visitor(Actor[str], allow="anyone"):
    @command
    def look(self) -> int:
        Safe.at("a").install()
        return Safe.at("a").content()
"""


def test_a_simulation_warns_too(release):  # noqa: F811 (a fixture)
    visits = release(VISITS, "Safe, Visitor").app

    with pytest.warns(AppWarning, match="W214"):
        simulate(visits, histories=10, determinism=False)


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
