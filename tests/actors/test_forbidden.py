"""`raise Forbidden` in a handler is a refusal, under the rule `handlers_forbid`."""

import pytest

from leftfold import (
    Actor,
    ActorFailed,
    App,
    Folded,
    Forbidden,
    Rejected,
    command,
    event,
    query,
    timer,
)
from leftfold.actors.post import EncodedCommand
from leftfold.actors.protocol.rules import HANDLERS_FORBID
from leftfold.actors.protocol.slot_layout import Status
from leftfold.actors.system_messages import web_requests as requests


@event
class Answered: ...


class NotYours(Forbidden): ...


def refuse(how):
    if how == "bare":
        raise Forbidden
    if how:
        raise {"reason": Forbidden, "subclass": NotYours}[how]("not your paper")


class Exam(Actor[str]):
    answers: int = 0
    is_open: bool = False

    @command
    def open(self) -> None:
        self.is_open = True

    @command
    def answer(self, how: str) -> None:
        self.answers += 1
        self.context.emit(Answered())
        refuse(how)

    @command
    def answer_if_open(self) -> None:
        refuse("" if self.is_open else "reason")

    @command(allow=lambda exam: "ann" if exam.is_open else refuse("reason"))
    def hand_in(self) -> None: ...

    @query
    def read(self, how: str) -> int:
        refuse(how)
        return self.answers

    @command
    def copy(self, to: str, catches_forbidden: bool) -> str:
        self.answers += 1
        caught = Forbidden if catches_forbidden else Rejected
        try:
            Exam.at(to).answer("reason")
        except caught as error:
            return error.reason
        return ""

    @command
    def close_later(self) -> None:
        self.context.set_timer(Exam.close(), after_ns=1)

    @timer
    def close(self) -> None:
        refuse("reason")


app = App(actors=[Exam])


@pytest.fixture(params=[True, False], ids=["in Python", "in C"])
def fold(request):
    fold = Folded(app, strict=request.param)
    fold.at(Exam, "algebra").answer("")
    return fold


@pytest.mark.parametrize("method", ["answer", "read"])
@pytest.mark.parametrize("how", ["reason", "subclass", "bare"])
def test_a_command_or_a_query_is_refused_and_rolled_back(fold, method, how):
    with pytest.raises(Forbidden) as refused:
        getattr(fold.at(Exam, "algebra"), method)(how)

    usual = f"this caller is not allowed to call Exam.{method} here"
    assert refused.value.reason == (usual if how == "bare" else "not your paper")
    assert (fold.actor(Exam, "algebra").answers, len(fold.events)) == (1, 1)
    assert not fold.machine.failures.raised
    fold.check_replay()


@pytest.mark.parametrize(
    ("how", "failure"),
    [("reason", "Forbidden: not your paper"), ("bare", "TypeError: .*missing 1 required")],
)
def test_before_the_rule_the_command_fails(how, failure):
    fold = Folded(app, rules=HANDLERS_FORBID - 1)

    with pytest.raises(ActorFailed, match=failure):
        fold.at(Exam, "algebra").answer(how)

    assert Forbidden().reason == ""


def test_a_nested_call_is_rolled_back_and_its_caller_may_catch_the_refusal(fold):
    assert fold.at(Exam, "physics").copy("algebra", True) == "not your paper"
    with pytest.raises(Forbidden, match="not your paper"):
        fold.at(Exam, "physics").copy("algebra", False)

    assert [fold.actor(Exam, key).answers for key in ("algebra", "physics")] == [1, 1]


def test_a_guard_that_raises_it_gives_its_usual_refusal_without_a_warning(fold):
    with pytest.raises(Forbidden, match="this caller is not allowed"):
        fold.at(Exam, "algebra", caller="ann").hand_in()


def test_a_timer_has_no_client_to_refuse_and_is_parked(fold):
    fold.at(Exam, "algebra").close_later()

    with pytest.raises(ActorFailed, match="Forbidden"):
        fold.advance(seconds=1)

    assert len(fold.machine.state.timers.parked) == 1


def test_an_idempotency_key_keeps_a_handlers_refusal_but_not_a_guards(fold):
    def run_once(key, message):
        id, body = fold.app.encode(message)
        command = EncodedCommand("str", b"algebra", id, 0, body)
        return fold.ask_system(requests.RunOnce(key, bytes(16), 9, command)).status

    by_handler, by_guard = b"h" * 16, b"g" * 16
    assert run_once(by_handler, Exam.answer_if_open()) == Status.FORBIDDEN
    assert run_once(by_guard, Exam.hand_in()) == Status.FORBIDDEN
    fold.at(Exam, "algebra").open()

    assert run_once(by_handler, Exam.answer_if_open()) == Status.FORBIDDEN
    assert run_once(b"n" * 16, Exam.answer_if_open()) == Status.OK
    assert by_guard not in fold.machine.state.receipts.by_key
    fold.check_replay()
