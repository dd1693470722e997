"""Obvious code that reveals too much gets a warning, and the correct code beside it gets none."""

from dataclasses import dataclass
from uuid import UUID

import pytest

from leftfold import (
    Actor,
    App,
    Effect,
    Folded,
    Forbidden,
    GaveUp,
    UsualAudience,
    command,
    effect,
    event,
    index,
    on_result,
    query,
)
from leftfold.testing import AppWarning

# to=None


@event
class Note:
    text: str


@event
class LongNote:
    """C has no codec for it."""

    parts: dict[UUID, set[str]]


def write_home(allow, note, to, strict):
    class Form(Actor[str], allow=allow, emits=[Note, LongNote]):
        @command(allow="anyone")
        def write(self) -> None:
            self.context.emit(note, to=to)

    fold = Folded(App(actors=[Form]), strict=strict)
    fold.at(Form, "ann").write()
    return fold.events[0].to, fold.events[0].is_from_class


@pytest.mark.parametrize("strict", [True, False])
@pytest.mark.parametrize("note", [Note("a"), LongNote({})])
@pytest.mark.parametrize(
    ("allow", "usual"),
    [(None, (None, False)), ("owner", (("ann",), True)), (lambda: ["bob"], (("bob",), True))],
)
def test_an_event_to_none_keeps_its_usual_audience_with_a_warning(allow, usual, note, strict):
    with pytest.warns(AppWarning, match=r"W212 .*to=None.*`to=\[\]`.*UsualAudience") as caught:
        assert write_home(allow, note, None, strict) == usual

    assert [each.filename for each in caught] == [__file__]
    assert write_home(allow, note, UsualAudience, strict) == usual
    assert write_home(allow, note, [], strict) == ((), False)


# GaveUp


@effect
class Charge(Effect[bool]): ...


@effect
class Mail(Effect[None]): ...


class Order(Actor[str]):
    is_paid: bool = False
    failure: GaveUp | None = None

    @command
    def pay(self) -> None:
        self.context.start(Charge())
        self.context.start(Mail())

    @on_result
    def charged(self, charge: Charge, result: bool | GaveUp) -> None:
        if self.key == "if":
            self.is_paid = True if result else False  # noqa: SIM210
        elif self.key == "not":
            self.is_paid = not (not result)  # noqa: SIM208
        elif self.key == "and":
            self.is_paid = result and True
        elif self.key == "bool":
            self.is_paid = bool(result)
        elif self.key == "checked":
            self.is_paid = result and not isinstance(result, GaveUp)
        elif isinstance(result, GaveUp):
            self.failure = result
            self.is_paid = not self.failure

    @on_result
    def mailed(self, mail: Mail, result: GaveUp | None) -> None:
        if result:
            self.failure = result

    @query
    def has_failed(self) -> bool:
        result = self.failure
        return bool(result)


def after_giving_up(key, effect):
    fold = Folded(App(actors=[Order]))
    fold.at(Order, key).pay()
    fold.finish(effect, GaveUp())
    fold.check_replay()
    return fold.actor(Order, key).is_paid, fold.at(Order, key).has_failed()


@pytest.mark.parametrize("test", ["if", "not", "and", "bool"])
def test_a_result_that_is_tested_for_truth_stays_true_with_a_warning(test):
    with pytest.warns(AppWarning, match=r"W213 Order\.charged .*isinstance\(result, GaveUp\)"):
        assert after_giving_up(test, Charge()) == (True, False)


def test_other_tests_of_gave_up_get_no_warning():
    assert after_giving_up("checked", Charge()) == (False, False)
    assert after_giving_up("stored", Charge()) == (False, True)
    assert after_giving_up("mail", Mail()) == (False, True)
    assert GaveUp()


# The guard of a missing actor


class Org(Actor[str]):
    name: str = index(default="")
    members: frozenset[str] = frozenset()


class Seat(Actor[tuple[str, int]]):
    holder: str = ""


def read_document(allow, *, exists):
    class Doc(Actor[str], allow=allow):
        org: str

        @command(creates=True, allow="anyone")
        def create(self) -> None:
            self.org = "acme"

        @query
        def read(self) -> None: ...

    fold = Folded(App(actors=[Org, Seat, Doc]))
    if exists:
        fold.at(Doc, "plan").create()
    with pytest.raises(Forbidden):
        fold.at(Doc, "plan", caller="eve").read()


@pytest.mark.parametrize(
    "allow",
    [
        lambda doc: Org.at(doc.org).members,
        lambda doc: Seat.at((doc.org, 1)).holder,
        lambda doc: [org.key for org in Org.find(name=doc.org)],
        lambda doc: "admin-of-" + doc.org,
    ],
)
def test_a_guard_may_use_a_field_that_a_missing_actor_lacks(allow):
    read_document(allow, exists=False)


def test_a_broken_guard_still_gets_a_warning():
    with pytest.warns(AppWarning, match="W207 .*the key must be str"):
        read_document(lambda doc: Org.at(len(doc.org)).members, exists=True)
    with pytest.warns(AppWarning, match="W207 .*not bool"):
        read_document(lambda doc: doc.org == "acme", exists=False)


# Advice


@dataclass
class PublicQuestion:
    text: str


@dataclass
class Question(PublicQuestion):
    answer: str


def test_the_advice_for_a_subclass_keeps_its_fields_private_first():
    class Exam(Actor[str]):
        @command
        def open(self) -> PublicQuestion:
            return Question("6 * 7?", "42")

    advice = r"W103 .*\. Send a PublicQuestion.* may see answer, declare .* which reveals"
    with pytest.warns(AppWarning, match=advice):
        assert Folded(App(actors=[Exam])).at(Exam, "a").open() == PublicQuestion("6 * 7?")
