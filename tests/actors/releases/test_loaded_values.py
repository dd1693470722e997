"""Only an upcaster or a migration changes a stored value, and a refusal lists all its reasons."""

from unittest.mock import patch

import pytest
from generated_apps.strict.twins import predicted, rolled_back
from samples.accounts import (
    account,
    act,
    refusal,
    started,
    try_again,
    upcaster,
    upgrade_under_version_10,
)
from samples.releases import release, strict  # noqa: F401 (fixtures)

from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.error_texts import would_drop_values
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.releases.converting import preparation
from leftfold.actors.releases.judging.load_check import LoadCheck
from leftfold.testing import ReleaseWarning, UpgradeRefused

# ruff: noqa: F811 (tests take those fixtures)
pytestmark = pytest.mark.filterwarnings("ignore:W206")

IMPORTS = "from datetime import datetime\nfrom uuid import UUID\n"
LINE = """
@dataclass
class Line:
    net: int
    gross: int = 0
    {}

    def __post_init__(self):
        self.gross = self.net * {} // 100
        {}
"""
LINES = "lines: list[Line] = []"
ADD_LINE = "self.lines.append(Line(10_000))"
ID = "0a1b2c3d-0000-4000-8000-00000000000f"
KEY = "import attrs\n@attrs.frozen(order=True)\nclass Key:\n    id: int\n    {}\n"


def line(rate, field="", code=""):
    return LINE.format(field, rate, code)


def upcast_account(fields, code, options=""):
    return account(fields, upcaster(code, options=options), ", version=1")


def test_a_changed_hook_is_refused_with_an_example(strict):
    old, new = (strict(line(rate) + account(LINES)) for rate in (119, 121))
    fold = started(old, b="self.lines.append(Line(200))", a=ADD_LINE, c="self.cents = 1")
    with predicted(fold, new.app):
        reason = refusal(fold, new)
    assert "Line.gross would change when it is loaded, and 2 Account actors hold" in reason
    assert "(Account 'a', 'b'), as from 11900 to 12100" in reason
    assert "@upcast(from_version=0) that returns the changed values" in reason
    try_again(fold, drop_values=True)
    assert fold.actor(old.Account, "a").lines[0].gross == 11_900


def test_version_10_accepts_a_changed_hook_and_reports_it(strict):
    old, new = (strict(line(rate) + account(LINES)) for rate in (119, 121))
    fold = started(old, rules=10, a=ADD_LINE)
    upgrade_under_version_10(fold, new)
    assert fold.actor(new.Account, "a").lines[0].gross == 12_100
    assert fold.machine.release.changes_values
    fold.check_replay()


def test_a_hook_may_fill_a_new_field(strict):
    new = strict(line(119, "tax: int = 0", "self.tax = self.gross - self.net") + account(LINES))
    fold = started(strict(line(119) + account(LINES)), a=ADD_LINE)
    with predicted(fold, new.app):
        fold.upgrade(new.app)
    assert fold.actor(new.Account, "a").lines[0].tax == 1_900
    assert not fold.machine.release.changes_values
    fold.check_replay()


@pytest.mark.parametrize(
    ("rate", "code", "gross"),
    [
        (121, "pass", None),
        (121, "fields['cents'] = 5", None),
        (121, "fields['lines'][0]['net'] *= 10", None),
        (121, "fields['lines'][0]['gross'] = 12_100", 12_100),
        (121, "fields['lines'][0]['gross'] = 0", 12_100),
        (119, "fields['lines'][0]['net'] *= 10", 119_000),
    ],
)
def test_a_hook_may_tidy_only_what_an_upcaster_has_changed(strict, rate, code, gross):
    fold = started(strict(line(119) + account(LINES)), a=ADD_LINE)
    new = strict(line(rate) + upcast_account(LINES, code, ", reinterprets=['lines']"))
    if gross is None:
        assert "have the upcaster of Account return the changed values" in refusal(fold, new)
    else:
        fold.upgrade(new.app)
        assert fold.actor(new.Account, "a").lines[0].gross == gross


def test_a_move_does_not_hide_a_changed_hook(strict):
    fold = started(strict(line(119) + account(LINES)), a=ADD_LINE)
    move = "fields['items'] = fields.pop('lines')"
    new = strict(line(121) + upcast_account("items: list[Line] = []", move, ", drops=['lines']"))
    assert "from 11900 to 12100" in refusal(fold, new)


@pytest.mark.parametrize(
    ("before", "after", "value", "example"),
    [
        ("dict[str, int] = {}", "dict[UUID, int] = {}", {ID: 1, ID.upper(): 2}, "(length 1)"),
        ("set[str] = set()", "set[UUID] = set()", {ID, ID.upper()}, "(length 2) to"),
        ("str = ''", "Decimal = Decimal(0)", "007", "from '007' to '7'"),
    ],
)
def test_a_decoder_may_not_change_or_merge_values(strict, before, after, value, example):
    fold = started(strict(IMPORTS + account(f"x: {before}")), a=f"self.x = {value!r}")
    assert example in refusal(fold, strict(IMPORTS + account(f"x: {after}")))


@pytest.mark.parametrize("hook", ["", "    def __post_init__(self): ..."])
def test_a_decoder_may_not_merge_what_an_upcaster_returns(strict, hook):
    box = "@dataclass\nclass Box:\n    ids: dict[UUID, int]\n" + hook
    code = f"fields['box'] = {{'ids': {{{ID!r}: 1, {ID.upper()!r}: 2}}}}"
    new = strict(IMPORTS + box + upcast_account("box: Box | None = None", code))
    assert "Box.ids would change" in refusal(started(strict(account()), a="pass"), new)


@pytest.mark.parametrize(
    ("field", "options"),
    [("", "removed=['Key.part']"), ("part: int = attrs.field(eq=False)", "")],
)
def test_records_in_a_dict_may_not_become_equal(strict, field, options):
    keys = account("x: dict[Key, int] = {}")
    fold = started(
        strict(KEY.format("part: int") + keys), a="self.x = {Key(1, 1): 5, Key(1, 2): 6}"
    )
    assert "Account.x would change" in refusal(
        fold, strict(KEY.format(field) + keys, options=options)
    )


@pytest.mark.parametrize(
    ("before", "after", "value"),
    [
        ("int = 0", "Decimal = Decimal(0)", "5"),
        ("int = 0", "float = 0.0", "5"),
        ("float = 0.0", "float | None = None", "float('nan')"),
        ("list[int] = []", "set[int] = set()", "[3, 1, 2]"),
        ("set[str] = set()", "list[str] = []", "{'b', 'a'}"),
        ("dict[int, int] = {}", "dict[Decimal, float] = {}", "{2: 1, 1: 2}"),
        ("set[str] = set()", "set[UUID] = set()", f"{{{ID!r}}}"),
        ("set[Key] = set()", "set[Key] = set()", "{Key(2), Key(1), Key(10)}"),
        ("dict[Key, int] = {}", "dict[Key, int] = {}", "{Key(2): 1, Key(1): 2}"),
    ],
)
def test_a_wider_type_changes_nothing_even_beside_a_hook(strict, before, after, value):
    key = IMPORTS + KEY
    old = strict(key.format("") + line(119) + account(f"x: {before}\n    {LINES}"))
    new = strict(key.format("part: int = 0") + line(119) + account(f"x: {after}\n    {LINES}"))
    fold = started(old, a=f"self.x = {value}; {ADD_LINE}")
    fold.upgrade(new.app)
    assert not fold.machine.release.changes_values
    fold.check_replay()


def test_an_upcaster_may_spell_a_value_in_any_way(strict):
    fields = (
        "id: UUID | None = None\n    due: datetime | None = None\n    rate: Decimal = Decimal(0)"
    )
    code = f"fields |= dict(id={ID.upper()!r}, due='2030-01-01T02:00:00+02:00', rate=0.1)"
    new = strict(IMPORTS + upcast_account(fields, code))
    fold = started(strict(account()), a="pass")
    fold.upgrade(new.app)
    assert str(fold.actor(new.Account, "a").id) == ID


@pytest.mark.parametrize("make", ["release", "strict"])
def test_a_release_of_plain_code_compares_nothing(request, make):
    make = request.getfixturevalue(make)
    source = "@dataclass\nclass Line:\n    net: Decimal\n" + account(LINES + "{}", REMIND)
    fold = started(make(source.format("")), a=f"{ADD_LINE}; {SET_TIMER}")
    with patch.object(LoadCheck, "changes") as changes, patch.object(LoadCheck, "load") as load:
        fold.upgrade(make(source.format("")).app)
        fold.upgrade(make(source.format("\n    tier: int = 0")).app)
    assert not changes.called
    assert not load.called


# Rollbacks, timers and effects

REMIND = """
    @timer
    def remind(self, line: Line) -> None:
        self.cents = line.gross
"""
SET_TIMER = "self.context.set_timer(Account.remind(Line(10_000)), after=timedelta(1))"
BILL = "@effect\nclass Bill(Effect[None]):\n    line: Line\n"
START_BILL = "\n    def bill(self): self.context.start(Bill(Line(10_000)))"
HOLDERS = {"Account actor": ADD_LINE, "pending timer": SET_TIMER, "pending effect": "self.bill()"}


def billing(rate):
    return line(rate) + BILL + account(LINES, REMIND + START_BILL)


def grosses(fold, module):
    lines = [*fold.actor(module.Account, "a").lines, *(effect.line for effect in fold.effects)]
    fold.advance(seconds=86_400)
    return [each.gross for each in lines] or [fold.actor(module.Account, "a").cents]


@pytest.mark.parametrize("holder", HOLDERS)
def test_a_hook_changes_nothing_that_is_pending(strict, holder):
    fold = started(strict(billing(119)), a=HOLDERS[holder])
    reason = refusal(fold, strict(billing(121)))
    assert f"1 {holder} holds" in reason
    assert "from 11900 to 12100" in reason
    fold.upgrade(strict(billing(119)).app)
    assert not fold.machine.release.changes_values


@pytest.mark.parametrize("holder", HOLDERS)
def test_a_rollback_changes_values_only_with_consent(strict, holder):
    old, new = strict(billing(119)), strict(billing(121))
    fold = started(old)
    fold.upgrade(new.app)
    act(fold, new, "a", HOLDERS[holder])
    with pytest.raises(UpgradeRefused, match=r"12100 to 11900.*--back --drop-values") as refused:
        fold.roll_back()
    assert would_drop_values(str(refused.value))
    with rolled_back(fold), pytest.warns(ReleaseWarning, match="12100 to 11900"):
        fold.roll_back(drop_values=True)
    assert fold.machine.release.changes_values
    # A hook changes no message when that is decoded.
    assert grosses(fold, old) == [11_900 if holder == "Account actor" else 12_100]


def test_a_rollback_merges_duplicates_only_with_consent(strict):
    old, new = strict(account("x: set[int] = set()")), strict(account("x: list[int] = []"))
    fold = started(old)
    fold.upgrade(new.app)
    act(fold, new, "a", "self.x = [1, 1]")
    with pytest.raises(UpgradeRefused, match="--drop-values"):
        fold.roll_back()
    fold.roll_back(drop_values=True)
    assert fold.actor(old.Account, "a").x == {1}


def test_a_timer_has_its_original_value_again_once_a_rollback_is_undone(strict):
    def build(hint):
        method = f"    @timer\n    def note(self, id: {hint}) -> None: self.seen = str(id)"
        return strict(IMPORTS + account("seen: str = ''", method))

    fold, new, newest = started(build("UUID")), build("str"), build("str")
    fold.upgrade(new.app)
    act(fold, new, "a", f"self.context.set_timer(Account.note({ID.upper()!r}), after=timedelta(1))")
    fold.roll_back(drop_values=True)
    fold.upgrade(newest.app)
    fold.advance(seconds=86_400)
    assert fold.actor(newest.Account, "a").seen == ID.upper()


# Apps that are not strict


def test_a_replica_that_prepares_compares_in_advance(release):
    old, new = release(billing(119)), release(billing(121))
    fold = started(old, a=ADD_LINE, b=ADD_LINE)
    fold.offered.append(new.app)
    fold.machine.load = fold.app_of
    record = BuildRecord("1", NEWEST).encode()
    with patch.object(preparation, "SMALL_ACTORS", 0):
        begun = fold.machine.begin_preparing(record)
    fold.machine.prepare_slice(2)
    assert "would change when it is loaded" in begun.failure


# All reasons at once


def test_a_refusal_lists_every_reason(strict):
    other = "class {}(Actor[str]):\n    {}\n    @command\n    def touch(self) -> None: ...\n"
    old = strict(
        line(119)
        + other.format("Match", "")
        + other.format("User", "email: str = 'a'")
        + other.format("Shelf", "size: str = 'big'\n    label: str = ''")
        + account(f"{LINES}\n    note: str = ''", REMIND),
        "Account, Match, User, Shelf",
    )
    new = strict(
        line(121)
        + other.format("User", "email: str | None = index(None, unique=True)")
        + other.format("Shelf", "size: Decimal = Decimal(0)")
        + account(LINES),
        "Account, User, Shelf",
    )
    others = "Match.at('m').touch(); User.at('u').touch(); User.at('v').touch()"
    action = f"{ADD_LINE}; {SET_TIMER}; self.note = Shelf.at('s').label = 'x'; {others}"
    reason = refusal(started(old, a=action), new)
    for part in (
        "lacks the class Match",
        "is to be unique",
        "cannot read the stored Shelf",
        "Shelf.label is gone",
        "Line.gross would change",
        "Account.note is gone",
        "Account.remind is gone",
    ):
        assert part in reason
    assert not would_drop_values(reason)
