"""A build that is stopped before its entry gets as many reasons as the entry would give."""

import pytest
from samples.accounts import account, refusal, started, upcaster
from samples.releases import release, strict  # noqa: F401 (fixtures)

from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.releases.converting import preparation

# ruff: noqa: F811 (tests take those fixtures)

ACTORS = "Account, Card"
TIMER = "\n    @timer\n    def remind(self) -> None: ...\n"
LOSSES = "Account.note is gone", "Account.remind is gone"


def card(key="int", field="pin: int = 0", options="", body=""):
    return f"""
class Card(Actor[{key}]{options}):
    {field}

    @command
    def issue(self) -> None:
        self.pin = 7
{body}"""


@pytest.fixture
def fold(strict):
    old = strict(account("note: str = ''", TIMER) + card(), ACTORS)
    action = "self.note = 'x'; self.context.set_timer(Account.remind(), after=timedelta(1))"
    fold = started(old, **dict.fromkeys("abcde", action))
    for key in 1, 2:
        fold.at(old.Card, key).issue()
    return fold


def failure_of_preparation(fold, app):
    fold.offered.append(app)
    fold.machine.load = fold.app_of
    begun = fold.machine.begin_preparing(BuildRecord(str(len(fold.offered) - 1), NEWEST).encode())
    for _ in range(20):
        if not begun.failure:
            fold.machine.prepare_slice(1)
    fold.machine.stop_preparing()
    return begun.failure


@pytest.mark.parametrize("loses_values", [True, False])
@pytest.mark.parametrize(
    ("changed", "reason"),
    [
        ("import msgspec" + card(field="pin: Annotated[int, msgspec.Meta(le=5)] = 0"), "<= 5"),
        (card(field="pin: str = ''"), "Card.pin"),
        (card(key="str"), "the type of the keys of Card"),
        (card(field="pin: int = index(0, unique=True)"), "unique"),
        (card(options=", version=1", body=upcaster("assert fields['pin'] != 7")), "cannot read"),
    ],
)
def test_a_preparation_fails_as_the_entry_would(
    fold, strict, monkeypatch, changed, reason, loses_values
):
    monkeypatch.setattr(preparation, "SMALL_ACTORS", 0)
    new = strict(
        (account() if loses_values else account("note: str = ''", TIMER)) + changed, ACTORS
    )
    failure = failure_of_preparation(fold, new.app)
    assert reason in failure
    assert [loss in failure for loss in LOSSES] == [loses_values] * 2
    assert failure in refusal(fold, new)


@pytest.mark.parametrize(
    ("code", "mistake"),
    [("fields['pin'] += next(NUMBERS)", "keeps state"), ("fields['pun'] = 1", "writes 'pun'")],
)
def test_an_objection_has_the_reasons_of_the_judge(fold, strict, code, mistake):
    changed = "NUMBERS = iter(range(999))\n" + card(options=", version=1", body=upcaster(code))
    reason = refusal(fold, strict(account() + changed, ACTORS))
    assert [reason.count(each) for each in (mistake, *LOSSES)] == [1, 1, 1]
    assert len(fold.machine.state.timers.by_id) == 5
