"""A release that changes one class of effects does not scan the backlog of another."""

import cProfile

import pytest
from samples.accounts import account, act, refusal, started, upcaster
from samples.releases import release, strict  # noqa: F401 (fixtures)

from leftfold.actors.machine_state.pending_effects import decode_effect

# ruff: noqa: F811 (tests take those fixtures)
pytestmark = pytest.mark.filterwarnings("ignore:W206", "ignore:W202")

MAILS = 300
TEXT = "@effect\nclass Text(Effect[None]):\n    to: str\n    tone: int = 1\n"
UPCAST = TEXT.replace("@effect", "@effect(version=1)") + upcaster("fields['to'] += '!'")
HOOK = "    def __attrs_post_init__(self): assert self.to\n"


def with_text(text):
    senders = "\n    def mail(self): self.context.start(Mail('ann'))"
    if text:
        senders += "\n    def text(self): self.context.start(Text('bob', 2))"
    return f"@effect\nclass Mail(Effect[None]):\n    to: str\n{text}" + account(body=senders)


def with_backlog(module, *, has_text=True):
    fold = started(module, a=f"for _ in range({MAILS}): self.mail()")
    if has_text:
        act(fold, module, "b", "self.text()")
    return fold


def effects_decoded_by(function, *arguments):
    with cProfile.Profile() as profile:
        function(*arguments)
    rows = profile.getstats()
    return sum(row.callcount for row in rows if row.code is decode_effect.__code__)


@pytest.mark.parametrize("kind", ["release", "strict"])
@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (TEXT + "    copies: int = 3\n", "Text(to='bob', tone=2, copies=3)"),
        (TEXT.replace("= 1", "= 5"), "Text(to='bob', tone=2)"),
        (UPCAST, "Text(to='bob!', tone=2)"),
        (TEXT + HOOK, "Text(to='bob', tone=2)"),
    ],
    ids=["new field", "new default", "upcaster", "hook"],
)
def test_only_the_changed_class_is_scanned(request, kind, text, expected):
    make = request.getfixturevalue(kind)
    fold = with_backlog(make(with_text(TEXT)))
    new = make(with_text(text))

    assert 0 < effects_decoded_by(fold.upgrade, new.app) < MAILS
    assert repr(fold.effects[-1]) == expected
    assert len(fold.effects) == MAILS + 1


def test_a_field_is_removed_without_a_scan(strict):
    fold = with_backlog(strict(with_text(TEXT)))
    shorter = TEXT.replace("    tone: int = 1\n", "")
    new = strict(with_text(shorter), options="removed=['Text.tone']")

    assert effects_decoded_by(fold.upgrade, new.app) < MAILS
    assert repr(fold.effects[-1]) == "Text(to='bob')"


def test_a_class_is_removed_without_a_scan(strict):
    fold = with_backlog(strict(with_text(TEXT)), has_text=False)

    assert effects_decoded_by(fold.upgrade, strict(with_text("")).app) < MAILS


@pytest.mark.parametrize("text", ["", TEXT.replace("to: str", "to: int")])
def test_an_effect_behind_the_backlog_still_stops_a_release_that_cannot_read_it(strict, text):
    fold = with_backlog(strict(with_text(TEXT)))

    assert "1 pending effect" in refusal(fold, strict(with_text(text)))
