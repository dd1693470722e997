"""A release that changes one class of effects does not scan the backlog of another."""

import cProfile

import pytest
from samples.accounts import account, act, refusal, started, upcaster
from samples.releases import release, strict  # noqa: F401 (fixtures)

from leftfold.actors.machine_state.pending_effects import decode_effect
from leftfold.actors.protocol.build_record import BuildRecord, dropping_values
from leftfold.actors.protocol.rules import NEWEST
from leftfold.testing import UpgradeRefused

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


def with_address(fields):
    """Text has a version, so each release loads that class again."""
    mail = "@effect\nclass Mail(Effect[None]):\n    to: Address | None\n"
    senders = "\n    def mail(self, to): self.context.start(Mail(to))"
    senders += "\n    def text(self): self.context.start(Text('bob'))"
    return f"@dataclass\nclass Address:\n    {fields}\n{mail}{UPCAST}" + account(body=senders)


def activate(fold, module, rules):
    fold.offered.append(module.app)
    body = BuildRecord(str(len(fold.offered) - 1), rules).encode()
    fold._activate(dropping_values(body) if rules >= 8 else body, "upgrade")


def after_a_dropped_field(release, rules):
    """The second pending mail still has the bytes of a field that its class has lost."""
    first = release(with_address("town: str; zip: int = 0"))
    fold = started(first, rules=rules, a="self.mail(None); self.mail(Address('x', 5))")
    activate(fold, release(with_address("town: str")), rules)
    return fold


@pytest.mark.parametrize("rules", [7, 8, 10])
def test_an_older_cluster_version_still_loads_the_effects_of_all_classes(release, rules):
    fold = after_a_dropped_field(release, rules)

    with pytest.raises(UpgradeRefused, match="Expected `str`, got `int`"):
        activate(fold, release(with_address("town: str; zip: str = ''")), rules)


def test_an_effect_from_an_older_cluster_version_stays_readable(release):
    fold = after_a_dropped_field(release, 10)
    activate(fold, release(with_address("town: str")), NEWEST)
    fold.upgrade(release(with_address("town: str; zip: str = ''")).app)

    assert fold.effects[-1].to.zip == ""


def test_a_pending_effect_keeps_its_former_field_name_declared(release):
    fold = started(release(with_address("town: str")), a="self.mail(None); self.mail(Address('x'))")
    fold.upgrade(release(with_address("city: Annotated[str, Was('town')]")).app)

    assert "pending effect" in refusal(fold, release(with_address("city: str")))
