"""The checks name a change of what a handler decides about access, and no other edit of it."""

import json

import pytest
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold.actors.releases.predicting.access_changes import widenings
from leftfold.actors.releases.predicting.schema_check import to_freeze

# ruff: noqa: F811 (tests take that fixture)

SOURCE = """
from functools import wraps

DEANS = ["dora"]

class NotYours(Forbidden): ...

def require(is_allowed, reason):
    if not is_allowed:
        raise Forbidden(reason)

def for_deans(method):
    @wraps(method)
    def checked(self):
        if self.context.caller not in DEANS:
            raise Forbidden
        return method(self)
    return checked

@event
class Graded:
    points: int = 0

@event(allow="users")
class Opened: ...

class Paper(Actor[str], allow="owner"):
    points: int = 0

    @query
    def result(self) -> int:
        return self.points

    @command(internal=True)
    def remove(self) -> None:
        require(self.context.caller == self.key, "Not yours.")

class Account(Actor[str], allow=lambda exam: exam.teachers + exam.students):
    teachers: list[str] = []
    students: list[str] = []
    answers: dict[str, str] = {}

    def _tell(self, points, names):
        self.context.emit(Graded(points), to=names)

    @command
    def answer(self, student: str, text: str) -> None:
        text = text.strip()
        who = self.context.caller
        if student != who:
            raise NotYours("This is not your paper.")
        self.answers[student] = text

    @command
    def expel(self, student: str) -> None:
        require(self.context.caller in self.teachers, "Teachers only.")
        self.students.remove(student)

    @command
    def withdraw(self, student: str) -> None:
        paper = Paper.at(student)
        paper.remove()

    @command
    @for_deans
    def close(self) -> None:
        self.answers.clear()

    @query
    def solution(self) -> str:
        if self.context.caller in self.teachers:
            return "42"
        raise Forbidden

    @query
    def result(self, student: str) -> int:
        return self.context.query(student, Paper.result(), guarded=True)

    @command
    def grade(self, student: str, points: int) -> None:
        if points > 0:
            self.context.emit(Graded(points), to=[student])
        self.context.emit(Opened())

    @command
    def publish(self, is_private: bool) -> None:
        if is_private:
            self.context.emit(Graded(), to=self.teachers)
        else:
            self.context.emit(Graded())

    @timer
    def remind(self) -> None:
        readers = []
        for teacher in self.teachers:
            readers.append(teacher)
        self._tell(100, readers)
"""
OWN_CHECK = "`if student != who: raise NotYours`"
HELPERS_CHECK = "`if not is_allowed: raise Forbidden` of `require()`"
FIRST_STATEMENT = "        text = text.strip()\n"


@pytest.fixture
def frozen(release):
    return json.loads(json.dumps(to_freeze(None, release(SOURCE, "Account, Paper").app)))


@pytest.fixture
def changes(release, frozen):
    def changes(before, after):
        assert before in SOURCE
        new = release(SOURCE.replace(before, after), "Account, Paper")
        return widenings(frozen, new.app.numbered(frozen["ids"]))

    return changes


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ("raise NotYours", "print", f"answer: it no longer has the check {OWN_CHECK}."),
        ("student != who", "not who", f"answer: it no longer has the check {OWN_CHECK}."),
        (
            "who = self.context.caller",
            "who = student",
            f"answer: the check {OWN_CHECK} has changed",
        ),
        (FIRST_STATEMENT, "        if not text: return\n", f"answer: the check {OWN_CHECK} has"),
        ("in self.teachers, ", "in self.students, ", f"expel: the check {HELPERS_CHECK} has"),
        ("require(self.context.caller in", "(self.context.caller in", "expel: it no longer has"),
        ("paper.remove()", "pass", "withdraw: it no longer has the check"),
        ("    @for_deans\n", "", "close: it no longer has the check `if self.context.caller not"),
        ('["dora"]', '["dora", "eve"]', "close: the check"),
        (
            "caller in self.teachers:",
            "caller:",
            "solution: the check `raise Forbidden` has changed",
        ),
        (", guarded=True", "", "result: it no longer has the check `Paper.result, guarded=True`."),
        ("guarded=True", "guarded=False", "result: it no longer has the check"),
        (", to=[student]", "", "grade: it sends Graded to the usual audience, rather than to `[st"),
        ("to=[student]", "to=UsualAudience", "grade: it sends Graded to the usual audience"),
        ("to=[student]", "to=self.students", "grade: it sends Graded to `self.students`, rather"),
        ("emit(Opened())", "emit(Graded())", "grade: it sends Graded to the usual audience"),
        ("self.answers.clear()", "self._tell(0, ['eve'])", "close: it sends Graded to `names`."),
        ("if is_private:", "if not is_private:", "publish: its sending of Graded to"),
        (
            "teacher in self.teachers:\n            r",
            "teacher in DEANS:\n            r",
            "remind: its",
        ),
    ],
)
def test_each_change_of_a_decision_is_named(changes, before, after, expected):
    assert f"Access may widen for Account.{expected}" in " ".join(changes(before, after))


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("text.strip()", "text.lower()"),
        ("who", "user"),
        ("This is not your paper.", "No."),
        ("Teachers only.", "No."),
        (FIRST_STATEMENT, "        if not text: raise Rejected('It is empty.')\n"),
        (FIRST_STATEMENT, "        if student in DEANS: raise Forbidden\n"),
        ("self.students.remove(student)", "pass"),
        ("self.answers.clear()", "self.answers = {}"),
        ('return "42"', 'return "43"'),
        ("return self.points", "return self.points + 1"),
        ("points > 0", "points > 1"),
        ("Graded(points)", "Graded(points + 1)"),
        ("self.context.emit(Graded(points), to=[student])", "pass"),
        ("emit(Opened())", "emit(Opened(), to=[student])"),
        ("_tell(100,", "_tell(99,"),
        ("@command\n    def grade", "@command(was='grade')\n    def mark"),
        ("@command\n    def answer", "@command(was='answer')\n    def reply"),
    ],
)
def test_other_edits_of_a_handler_are_not_mentioned(changes, before, after):
    assert changes(before, after) == []


def test_a_renamed_event_keeps_its_receivers(release, frozen):
    source = SOURCE.replace("Graded", "Marked").replace("@event\n", "@event(was='Graded')\n")

    assert widenings(frozen, release(source, "Account, Paper").app.numbered(frozen["ids"])) == []


def test_the_record_reads_well_and_is_the_same_in_every_process(frozen):
    handlers = frozen["access"]["handlers"]

    assert handlers["Account.answer"] == [
        {"check": "if student != who: raise NotYours", "code": "4e71401e16e1"}
    ]
    assert handlers["Account.remind"] == [
        {"emits": "Graded", "to": "names", "through": "_tell()", "code": "2fffbe60d674"}
    ]
    assert [len(handlers[f"Account.{name}"]) for name in ("grade", "expel")] == [1, 1]
    assert "Paper.result" not in handlers
