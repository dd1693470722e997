"""`@event(allow=...)` is the class's mechanism with another rule."""

import pytest
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import DefinitionError, Folded, Rejected
from leftfold.actors.access import Admits
from leftfold.actors.machine.requests.web_rules import access_rules
from leftfold.actors.protocol.rules import code_of_a_log
from leftfold.actors.system_messages.access_requests import CheckReaders
from leftfold.actors.testing import slots_of
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol.client_frames import BEFORE_ALL

# ruff: noqa: F811 (tests take that fixture)

TEACHERS = "lambda exam: exam.teachers"
MEMBERS = "allow=lambda exam: [*exam.teachers, 'eve']"
SOURCE = """
@event(web=True)
class Announced: ...

@event(web=True, allow={rule})
class Noted: ...

class Account(Actor[{key}], {options}):
    teachers: list[str] = ["ann", "bob"]

    @command(allow="anyone")
    def note(self, to: list[str] | None = None) -> None:
        self.context.emit(Announced())
        self.context.emit(Noted(), to=UsualAudience if to is None else to)

    @command(allow="anyone")
    def remove(self, teacher: str) -> None:
        self.teachers.remove(teacher)
{body}
"""
AUDIENCE = "\n    @audience\n    def readers(self): return ['eve']"


@pytest.fixture
def exams(release):
    def exams(rule=TEACHERS, options=MEMBERS, body="", key="str", app=""):
        source = SOURCE.format(rule=rule, options=options, body=body, key=key)
        with code_of_a_log(15):  # Only such a build may have a class without a guard.
            return release(source, options=app)

    return exams


def noted(module, to=None, **options):
    fold = Folded(module.app, **options)
    fold.at(module.Account, "owen").note(to)
    return fold


def past_events(fold, caller):
    """What a Python client gets when it subscribes."""
    request = frames.subscribe(bytes(16), 1, BEFORE_ALL, caller=caller.encode())
    slots = slots_of(fold.machine.subscribe(request))
    answers = [frames.decode(slot[: int.from_bytes(slot[:4], "little")]) for slot in slots]
    return [
        "lost" if isinstance(each, frames.Lost) else fold.app.messages[each.message_id].__name__
        for each in answers
        if isinstance(each, frames.Lost | frames.EventFrame)
    ]


@pytest.mark.parametrize("strict", [True, False])
@pytest.mark.parametrize(
    ("options", "body", "of_class"),
    [
        ("", "", None),
        ('allow="owner"', "", ("owen",)),
        (MEMBERS, "", ("ann", "bob", "eve")),
        (MEMBERS, AUDIENCE, ("eve",)),
    ],
)
@pytest.mark.parametrize(
    ("rule", "receivers"),
    [(TEACHERS, ("ann", "bob")), ('"owner"', ("owen",)), ('"users"', None), ('"anyone"', None)],
)
def test_the_most_specific_rule_applies(exams, rule, receivers, options, body, of_class, strict):
    module = exams(rule, options, body)

    assert [event.to for event in noted(module, strict=strict).events] == [of_class, receivers]
    assert noted(module, ["cy"], strict=strict).events[1].to == ("cy",)


def test_whoever_leaves_its_guard_loses_only_that_past_event(exams):
    module = exams(options="allow=lambda exam: ['ann', 'bob', 'eve']")
    fold = noted(module)
    fold.at(module.Account, "owen").remove("bob")

    assert past_events(fold, "ann") == ["Announced", "Noted"]
    assert past_events(fold, "bob") == past_events(fold, "eve") == ["Announced"]
    fold.check_replay()


def test_an_open_event_of_a_guarded_class_stays_open(exams):
    fold = noted(exams('"anyone"'))

    assert past_events(fold, "") == past_events(fold, "stranger") == ["Noted"]


def test_a_new_guard_covers_the_earlier_events_of_its_kind(exams):
    for rule, caller, expected in [
        ('"owner"', "owen", ["Announced", "Noted"]),
        ('"owner"', "eve", ["Announced"]),
        (TEACHERS, "eve", ["Announced"]),
    ]:
        fold = noted(exams(None, ""))
        fold.upgrade(exams(rule, "").app)

        assert past_events(fold, caller) == expected


def test_with_a_current_audience_its_function_is_asked_for_each_reader(exams):
    fold = noted(exams(options=f'{MEMBERS}, audience="current"'))
    announced, note = fold.events
    actor = note.actor_type, b"owen", ["ann", "eve"]

    admitted = fold.ask_system(
        CheckReaders([actor, actor], None, (0, note.message_id), (None, None))
    )

    assert announced.to == note.to == ()
    assert admitted.callers == [["ann", "eve"], ["ann"]]


def test_its_guard_suffices_also_for_a_function(release):
    source = """
@event(web=True, allow=lambda: ["ann"])
class Noted: ...

class Account(Actor[str]):
    @command
    def note(self) -> None:
        self.context.emit(Noted())

@command
def announce(context: Context) -> None:
    context.emit(Noted())
"""
    module = release(source)
    fold = Folded(module.app)
    fold.ask(module.announce())

    assert (past_events(fold, "ann"), past_events(fold, "eve")) == (["Noted"], [])
    # A web server of an earlier release must go on withholding the other events of functions.
    assert Admits.LISTED not in access_rules(module.app).events.values()
    for rule, problem in ('"owner"', "needs a key"), (TEACHERS, "must take no arguments"):
        with pytest.raises(DefinitionError, match=f"Noted, which a function emits: .*{problem}"):
            release(source.replace('lambda: ["ann"]', rule))


def test_a_rule_that_cannot_work_is_refused(exams):
    with pytest.raises(DefinitionError, match=r"Noted, which Account emits: .* needs a key"):
        exams('"owner"', key="tuple[str, int]")
    with pytest.raises(DefinitionError, match="Noted: `allow` is"):
        exams('"teachers"')


def test_a_web_server_that_names_no_event_is_told_to_upgrade(exams):
    fold = noted(exams(options=MEMBERS))
    actor = fold.events[0].actor_type, b"owen", ["ann"]

    with pytest.raises(Rejected, match="upgrade it to leftfold"):
        fold.ask_system(CheckReaders([actor]))
