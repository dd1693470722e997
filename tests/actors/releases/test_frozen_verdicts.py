"""A stored value disappears only where the author's code or the operator has said so."""

from datetime import timedelta
from decimal import Decimal
from unittest.mock import patch

import pytest
from samples.accounts import account, act, errors, migration, started, try_again, upcaster
from samples.releases import FROZEN, frozen_verdicts, release  # noqa: F401 (fixtures)

from leftfold import DefinitionError, Folded, former, upcast
from leftfold.actors.errors import ContextMisuse
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.releases.frozen import actor_check
from leftfold.actors.releases.judging.actor_check import ActorCheck
from leftfold.actors.releases.predicting.schema_check import to_freeze
from leftfold.testing import UpgradeRefused

# ruff: noqa: F811 (tests take those fixtures)
pytestmark = [pytest.mark.filterwarnings("ignore:W206"), pytest.mark.usefixtures("frozen_verdicts")]


SAVINGS = "savings: int = 5"
HOLD = "@dataclass(frozen=True)\nclass Hold:\n    id: int\n{}\n@dataclass\nclass Other:\n    note: str\n"


def test_a_dropped_field_is_refused_with_its_count_and_the_remedy(release):
    old, new = release(account(SAVINGS)), release(account())
    fold = started(old, a="self.savings = 0", b="self.savings = 7", c="self.cents = 1")
    refusal = (
        r"Account\.savings is gone, and 2 Account actors hold a value in it\. Keep .*version=1"
    )
    with pytest.raises(UpgradeRefused, match=refusal):
        fold.upgrade(new.app)
    assert fold.actor(old.Account, "b").savings == 7
    assert "Account.savings is gone" in errors(old, new)

    try_again(fold, drop_values=True)
    assert fold.actor(new.Account, "c").cents == 1
    assert fold.machine.dropped_values == [
        "Account.savings is gone, and 2 Account actors hold a value in it"
    ]
    assert fold.machine.state.build == BuildRecord("1", FROZEN).encode()
    fold.check_replay()


def test_an_older_log_still_drops_it(release):
    old, new = release(account(SAVINGS)), release(account())
    fold = started(old, rules=7, a="self.savings = 7")
    with pytest.raises(UpgradeRefused):
        fold.upgrade(new.app)
    fold.apply(EntryKind.UPGRADE, BuildRecord("1", 7).encode())
    assert not hasattr(fold.actor(new.Account, "a"), "savings")
    assert not fold.machine.state.migrations


@pytest.mark.parametrize(
    ("field", "same", "other"),
    [
        ("x: float = float('nan')", "float('nan')", "0.0"),
        ("x: Decimal = Decimal(0)", "Decimal('0.00')", "Decimal('0.01')"),
        ("x: list[int] = [1]", "[1]", "[2]"),
        ("x: set[int] = field(default_factory=set)", "set()", "{0}"),
        ("x: Table[str, int] = Table()", "Table()", "Table({'': 0})"),
        ("x: Hold = field(default_factory=lambda: Hold(1))", "Hold(1)", "Hold(2)"),
        ("x: int | None = None", "None", "0"),
    ],
)
def test_only_a_value_other_than_the_default_counts(release, field, same, other):
    old, new = release(HOLD.format("") + account(field)), release(account())
    started(old, a=f"self.x = {same}").upgrade(new.app)
    with pytest.raises(UpgradeRefused, match="1 Account actor holds"):
        started(old, a=f"self.x = {same}", b=f"self.x = {other}").upgrade(new.app)


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("x: Hold | None = None", "{}"),
        ("x: Hold | Other | int = 0", "{}"),
        ("x: list[Hold | Other] = []", "[Other('a'), {}]"),
        ("x: dict[str, tuple[int, Hold]] = {}", "{{'a': (1, {})}}"),
        ("x: Table[str, list[Hold]] = Table()", "Table({{'a': [{}]}})"),
        ("x: frozenset[Hold] = frozenset()", "frozenset([{}])"),
        ("x: Tree | None = None", "Tree(None, [Tree({}, [])])"),
    ],
)
def test_so_does_a_field_of_a_nested_class(release, field, value):
    tree = "@dataclass\nclass Tree:\n    hold: Hold | None\n    children: 'list[Tree]'\n"
    old = release(HOLD.format("    note: str = ''") + tree + account(field))
    new = release(HOLD.format("") + tree + account(field))
    unused, used = (f"self.x = {value.format(hold)}" for hold in ("Hold(1)", "Hold(1, 'a')"))
    started(old, a=unused).upgrade(new.app)
    with pytest.raises(UpgradeRefused, match=r"Hold\.note is gone, and 1 Account actor holds"):
        started(old, a=unused, b=used).upgrade(new.app)
    assert "Hold.note is gone" in errors(old, new)


@pytest.mark.parametrize(
    ("options", "check"), [("", actor_check.ActorCheck), ("strict_releases=True", ActorCheck)]
)
def test_only_a_build_that_may_drop_something_looks_at_actors(release, options, check):
    fold = started(release(account()), a="self.cents = 1")
    with patch.object(check, "examine", autospec=True, side_effect=check.examine) as examine:
        fold.upgrade(release(account(SAVINGS), options=options).app)
        assert examine.call_count == 0
        fold.upgrade(release(account(), options=options).app)
        assert examine.call_count == 1


@pytest.mark.parametrize(
    ("code", "options", "is_consent"),
    [
        ("pass", "", False),
        ("pass", ", drops=['savings']", True),
        ("fields['cents'] += fields['savings']", "", True),
        ("return {'cents': fields['cents']}", "", True),
    ],
)
def test_an_upcaster_is_consent_if_it_sees_to_the_field(release, code, options, is_consent):
    old = release(account(SAVINGS))
    new = release(account("", upcaster(code, 0, options), ", version=1"))
    fold = started(old, a="self.savings = 7")
    if is_consent:
        fold.upgrade(new.app)
    else:
        with pytest.raises(UpgradeRefused, match=r'drops=\["savings"\]'):
            fold.upgrade(new.app)


@pytest.mark.parametrize(
    ("code", "is_consent"),
    [
        ("each.cents += each.savings", True),
        ("each.cents += each.total()", True),
        ("each.cents += total(each)", True),
        ("each.savings = 1", False),
        ("each.cents += 1", False),
    ],
)
def test_so_is_an_applied_migration_that_reads_it(release, code, is_consent):
    helpers = (
        "    def total(self):\n        return self.savings\ndef total(a):\n    return a.savings"
    )
    fold = started(release(account(SAVINGS)), a="self.savings = 7")
    between, last = (
        release(account(SAVINGS, helpers) + migration("merge", code)),
        release(account()),
    )
    fold.upgrade(between.app)
    fold.upgrade(release(account(SAVINGS)).app)  # The log remembers what it read.
    if is_consent:
        fold.upgrade(last.app)
    else:
        with pytest.raises(UpgradeRefused, match="savings is gone"):
            fold.upgrade(last.app)
    fold.check_replay()


def test_a_rollback_needs_the_operators_consent(release):
    old = release(account())
    new = release(account(SAVINGS) + migration("look", "each.cents += each.savings"))
    fold = started(old, a="self.cents = 1")
    fold.upgrade(release(account(SAVINGS)).app)
    fold.roll_back()  # Nobody has used the field.
    fold.upgrade(new.app)
    act(fold, new, "a", "self.savings = 70")
    with pytest.raises(UpgradeRefused, match=r"savings is gone.*upgrade --back --drop-values"):
        fold.roll_back()
    assert fold.actor(new.Account, "a").savings == 70
    fold.roll_back(drop_values=True)
    assert fold.actor(old.Account, "a").cents == 6
    fold.check_replay()


def test_a_rollback_to_an_older_cluster_version_does_too(release):
    old, new = release(account()), release(account(SAVINGS) + migration("noop", "each.cents"))
    fold = started(old, rules=7)
    fold.upgrade(new.app)
    act(fold, new, "a", "self.savings = 70")
    with pytest.raises(UpgradeRefused, match="savings is gone"):
        fold.roll_back()
    fold.roll_back(drop_values=True)
    assert (fold.machine.rules, fold.machine.state.migrations) == (7, {})


def test_an_upcaster_waits_for_the_migration_that_it_names(release):
    first = release(account(SAVINGS))
    second = release(account(SAVINGS) + migration("merge", "each.cents += each.savings"))
    third = release(account("", upcaster("pass", options=", after='merge'"), ", version=1"))
    fold = started(first, a="self.savings = 7")
    with pytest.raises(UpgradeRefused, match=r"Account\.from_0 relies on the migration merge"):
        fold.upgrade(third.app)
    fold.upgrade(second.app)
    fold.upgrade(third.app)
    assert fold.actor(third.Account, "a").cents == 7
    assert "relies on" in errors(first, third)
    with pytest.raises(DefinitionError, match="as a string"):
        upcast(from_version=0, after=second.merge)


@pytest.mark.parametrize(
    ("code", "refusal", "is_in_samples"),
    [
        (
            "fields['ballance'] = fields.pop('savings')",
            "'ballance'.*nearest name is 'balance'",
            True,
        ),
        ("fields |= {'balanse': 1} if fields['savings'] == 7 else {}", "'balanse'", False),
        ("for hold in fields['holds']: hold['idd'] = 1", "'idd'.* of Hold .*is 'id'", True),
    ],
)
def test_an_upcaster_that_invents_a_field_is_refused(release, code, refusal, is_in_samples):
    holds = "\n    holds: list[Hold] = []"
    old = release(HOLD.format("") + account(SAVINGS + holds))
    new = release(
        HOLD.format("") + account("balance: int = 0" + holds, upcaster(code), ", version=1")
    )
    fold = started(old, a="self.savings = 7")
    with pytest.raises(UpgradeRefused, match=rf"Account\.from_0 writes {refusal}"):
        fold.upgrade(new.app)
    assert ("from_0 writes" in errors(old, new)) == is_in_samples


def test_a_chain_of_upcasters_is_judged_at_its_end(release):
    steps = upcaster("fields['mid'] = fields.pop('savings')")
    steps += upcaster("fields['last'] = fields.pop('mid')", 1)
    new = release(account("last: int = 0", steps, ", version=2"))
    fold = started(release(account(SAVINGS)), a="self.savings = 7")
    fold.upgrade(new.app)
    assert fold.actor(new.Account, "a").last == 7


def test_a_migration_runs_once_under_any_name(release):
    times = "each.cents *= 100"
    first = release(account() + migration("to_cents", times))
    fold = started(release(account()), a="self.cents = 5")
    fold.upgrade(first.app)
    fold.upgrade(release(account()).app)
    moved = release("\n\n" + account() + migration("renamed", f"'Text.'; {times}  # A comment."))
    with pytest.raises(UpgradeRefused, match=r'same code as to_cents.*was="to_cents"'):
        fold.upgrade(moved.app)
    assert "same code as to_cents" in errors(first, moved)

    for name, code, options, cents in [
        ("renamed", times, "(was='to_cents')", 500),
        ("renamed", times, "", 500),
        ("other", "each.cents *= 2", "", 1_000),
        ("once_more", times, "(again=True)", 100_000),
    ]:
        new = release(account() + migration(name, code, options))
        fold.upgrade(new.app)
        assert fold.actor(new.Account, "a").cents == cents
    fold.check_replay()


def test_a_migration_has_the_same_identity_on_every_python(release):
    new = release(account() + migration("m", "each.cents = len([f'{n}' for n in (1, 2) if n])"))
    (described,) = to_freeze(None, new.app)["migrations"].values()
    assert (described["code"], described["attributes"]) == ("d424c6aa55844c3c", ["all"])


@pytest.mark.parametrize("record", ["dataclass", "dataclass(frozen=True)", "attrs.frozen"])
def test_generated_code_is_not_part_of_what_a_migration_reads(release, record):
    """It differs between Pythons, and would be consent to drop any field of the class."""
    source = f"""
import attrs, contextlib
@{record}
class Hold:
    note: str = ""
class Base:
    def total(self): return self.amount
class Adder(Base):
    @contextlib.contextmanager
    def adding(self): yield super().total()
"""
    fill = migration("fill", "each.hold = each.hold or Hold(); Adder")
    new = release(source + account("hold: Hold | None = None") + fill)
    (described,) = to_freeze(None, new.app)["migrations"].values()
    assert described["attributes"] == ["all", "amount", "hold", "total"]


def timer(parameters="", name="remind"):
    return f"    @timer\n    def {name}(self{parameters}) -> None:\n        self.cents += 1\n"


def remind(arguments="", days=1):
    return f"self.context.set_timer(Account.remind({arguments}), after=timedelta({days}))"


def test_the_arguments_of_pending_timers_count(release):
    old, new = release(account("", timer(", tone: str = ''"))), release(account("", timer()))
    fold = started(old, a=remind("'stern'"), b=remind(days=2))
    with pytest.raises(UpgradeRefused, match=r"remind\.tone is gone, and 1 pending timer holds"):
        fold.upgrade(new.app)
    assert "tone is gone" in errors(old, new)
    fold.advance(timedelta(1))
    fold.upgrade(new.app)
    fold.advance(timedelta(1))
    assert fold.actor(new.Account, "b").cents == 1


def test_so_do_those_of_pending_effects(release):
    mail = "@effect\nclass Mail(Effect[None]):\n    to: str\n{}\n"
    send = "    def send(self):\n        self.context.start(Mail('ann', 'bob'))"
    old = release(mail.format("    copy: str = ''") + account("", send))
    new = release(mail.format("") + account("", send))
    fold = started(old, a="self.send()")
    with pytest.raises(UpgradeRefused, match=r"Mail\.copy is gone, and 1 pending effect holds"):
        fold.upgrade(new.app)
    assert "Mail.copy is gone" in errors(old, new)
    fold.finish(fold.effects[0], None)
    fold.upgrade(new.app)


MOVE = """for old in take_timers(each, 'remind'):
            each.context.set_timer(Account.nag(**old.arguments), at=old.due)"""


@pytest.mark.parametrize(
    ("code", "cents"),
    [
        (MOVE, 1),
        ("take_timers(each, 'remind')", 0),
        ("each.context.cancel_timer(former(each).savings)", 0),
    ],
)
def test_a_migration_moves_or_cancels_timers_whose_method_is_gone(release, code, cents):
    old = release(account(SAVINGS, timer(", tone: str")))
    kept = "each.cents += 0 * former(each).savings\n        "
    new = release(account("", timer(", tone: str", "nag")) + migration("move", kept + code))
    fold = started(old, a="self.savings = " + remind("'stern'"))
    fold.upgrade(new.app)
    fold.advance(timedelta(1) - timedelta(seconds=1))
    assert fold.actor(new.Account, "a").cents == 0
    fold.advance(seconds=1)
    assert fold.actor(new.Account, "a").cents == cents
    fold.check_replay()


@pytest.mark.parametrize(
    "rest",
    ["", migration("some", "each.key == 'a' and take_timers(each, 'remind'); each.cents = 9")],
)
def test_a_timer_that_is_left_over_keeps_the_old_build(release, rest):
    old = release(account("", timer()))
    fold = started(old, a=remind(), b="self.context.schedule(Account.remind(), every=timedelta(1))")
    count = "1 pending timer" if rest else "2 pending timers"
    with pytest.raises(UpgradeRefused, match=rf"Account\.remind is gone, and has {count}\."):
        fold.upgrade(release(account() + rest).app)
    fold.advance(timedelta(2))
    assert [fold.actor(old.Account, key).cents for key in "ab"] == [1, 2]
    fold.check_replay()


def test_a_schedule_moves_with_its_rule(release):
    move = """for old in take_timers(each, 'remind'):
            each.context.schedule(Account.nag(), old.cron, every=old.every, zone=old.zone)"""
    schedule = "self.context.schedule(Account.remind(), {})"
    fold = started(
        release(account("", timer())),
        a=schedule.format("every=timedelta(hours=12)"),
        b=schedule.format("'0 9 * * *'"),
    )
    new = release(account("", timer(name="nag")) + migration("move", move))
    fold.upgrade(new.app)
    fold.advance(timedelta(2))
    assert [fold.actor(new.Account, key).cents for key in "ab"] == [4, 2]


def test_former_values_are_made_of_the_new_classes(release):
    kinds = "class Kind(Enum):\n    A = 'a'\n"
    fields = "x: dict[Kind, list[Hold | Other]] = {}\n    price: Decimal = Decimal(0)"
    old = release(kinds + HOLD.format("    note: str = ''") + account(fields))
    code = """old = former(each)
        hold, other = old.x[Kind.A]
        each.kept = (Kind.A, other, f"{hold.id} {hold.note} {old.cents}", 2 * old.price)"""
    kept = "kept: tuple[Kind, Other, str, Decimal] | None = None"
    new = release(kinds + HOLD.format("") + account(kept) + migration("copy", code))
    values = "{Kind.A: [Hold(1, 'n'), Other('o')]}, Decimal('1.5'), 3"
    fold = started(old, a=f"self.x, self.price, self.cents = {values}")
    fold.upgrade(new.app)
    assert fold.actor(new.Account, "a").kept == (new.Kind.A, new.Other("o"), "1 n 3", Decimal(3))
    fold.check_replay()


@pytest.mark.parametrize(
    ("code", "reason"),
    [
        ("former(each).savngs", "Account had no field 'savngs' in the previous build"),
        ("former(Account.at('new'))", "Account 'new' did not exist in the previous build"),
        ("former('a')", "give an actor"),
    ],
)
def test_former_says_what_is_missing(release, code, reason):
    fold = started(release(account()), a="self.cents = 1")
    with pytest.raises(UpgradeRefused, match=reason):
        fold.upgrade(release(account() + migration("wrong", code)).app)
    with pytest.raises(ContextMisuse, match="only in a @migration"):
        former(None)


@pytest.mark.parametrize(("rules", "is_retried"), [(7, True), (8, False)])
def test_a_skipped_activation_waits_for_an_operator(release, rules, is_retried):
    old, new = release(account()), release(account() + migration("slow", "each.cents += 1"))
    fold = started(old, rules=rules, a="self.cents = 1")
    with pytest.raises(UpgradeRefused):  # It gives the machine a way to load builds.
        fold.upgrade(release("class Lamp(Actor[str]): ...", "Lamp").app)
    fold.offered.append(new.app)
    body = BuildRecord("2", rules).encode()
    fold.machine.skip(fold.machine.state.index + 1, 0)
    fold.apply(EntryKind.UPGRADE, body)
    fold.apply(EntryKind.TERM_START, body)
    assert (fold.app.written is new.app) == is_retried
    fold.apply(EntryKind.UPGRADE, body)
    assert fold.actor(new.Account, "a").cents == 2


def test_a_new_field_of_the_same_type_is_no_obstacle_once_the_loss_is_judged(release):
    old, renamed = release(account(SAVINGS)), account("points: int = 0")
    new = release(renamed + migration("merge", "each.cents += former(each).savings"))
    fold = started(old, a="self.savings = 7")
    with pytest.raises(UpgradeRefused, match="savings is gone, and 1 Account actor"):
        fold.upgrade(release(renamed).app)
    fold.upgrade(new.app)
    act(fold, new, "a", "self.points = 1")
    fold.roll_back(drop_values=True)
    assert fold.actor(old.Account, "a").cents == 7


def test_no_consent_is_asked_for_where_it_would_not_help(release):
    fold = started(release(account()), a="self.cents = 1")
    new = release(account("", upcaster("pass") + timer(), ", version=1"))
    fold.upgrade(new.app)
    act(fold, new, "a", f"self.cents = 2; {remind()}")
    with pytest.raises(UpgradeRefused, match="Account has version 0 in it"):
        fold.roll_back()


@pytest.mark.parametrize("is_kept", [False, True])
@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("holds: set[Hold] = field(default_factory=set)", "set(made)"),
        ("holds: frozenset[Hold] = frozenset()", "frozenset(made)"),
    ],
)
def test_former_reads_a_set_of_records_that_lose_a_field(release, field, value, is_kept):
    old = release(HOLD.format("    note: str = ''") + account(field))
    code = "each.notes = ''.join(hold.note for hold in former(each).holds)"
    fields = f"notes: str = ''\n    {field if is_kept else ''}"
    new = release(HOLD.format("") + account(fields) + migration("copy", code))
    made = "made = [*map(Hold, range(8, 0, -1), 'hgfedcba')]"
    fold = started(old, a=f"{made}; self.holds = {value}")
    fold.upgrade(new.app)
    notes = fold.actor(new.Account, "a").notes
    # Only an app that declares a set reads them in sorted order.
    assert (notes if is_kept else "".join(sorted(notes))) == "abcdefgh"
    fold.check_replay()


def test_former_is_unaffected_by_what_the_migration_has_written(release):
    holds = "holds: Table[str, Hold] = Table()"
    old = release(HOLD.format("    note: str = ''") + account(holds))
    code = "each.holds.clear(); each.cents = len(former(each).holds['a'].note)"
    new = release(HOLD.format("") + account(holds) + migration("count", code))
    fold = started(old, a="self.holds['a'] = Hold(1, 'abc')")
    fold.upgrade(new.app)
    assert fold.actor(new.Account, "a").cents == 3


def test_the_state_does_not_depend_on_whether_a_replica_imports_the_same_code_again(release):
    source = account() + migration("m", "each.cents += 1")
    first, again = release(source), release(source)
    folds = [started(first, rules=7, a="self.cents = 1") for _ in range(2)]
    for fold, module in zip(folds, (first, again), strict=True):
        fold.upgrade(module.app)
    assert folds[0].machine.state.migrations == folds[1].machine.state.migrations != {}
    assert folds[0].machine.state_digest() == folds[1].machine.state_digest()


# What today's rules must not change

NOTE = "note: str = ''"
NOTE_AS_DECIMAL = account("note: Decimal = Decimal(0)", upcaster("fields.clear()"), ", version=1")


@pytest.mark.parametrize(
    ("rules", "reason"), [(9, "does not fit the class"), (FROZEN, "Account.note is left out")]
)
def test_a_text_is_no_default_of_a_decimal(release, rules, reason):
    fold = started(release(account(NOTE)), rules=9, a="self.note = 'none'")
    fold.offered.append(release(NOTE_AS_DECIMAL).app)
    with pytest.raises(UpgradeRefused, match=reason):
        fold._activate(BuildRecord("1", rules).encode(), "upgrade")


def noted(field, body="", options=""):
    return f"@event{options}\nclass Noted:\n    id: int\n    {field}\n{body}" + account(
        "", "    @command\n    def tell(self, note: str) -> None: self.context.emit(Noted(1, note))"
    )


@pytest.mark.parametrize("options", ["", "strict_releases=True, removed=['Noted.note']"])
def test_an_event_may_hold_a_text_in_a_field_that_has_become_a_decimal(release, options):
    first = release(noted(NOTE))
    fold = Folded(first.app, strict=False)
    fold.at(first.Account, "a").tell("none")
    second = release(noted("note: Decimal = Decimal(0)", upcaster("pass"), "(version=1)"))
    fold.upgrade(second.app)
    last = release(noted("", upcaster("pass"), "(version=1)"), options=options)
    fold.upgrade(last.app)
    assert fold.app.written is last.app


def test_a_release_that_may_have_changed_values_unseen_keeps_the_former_state(release):
    fold = started(release(account()), a="self.cents = 1")

    fold.upgrade(release(account(SAVINGS)).app)
    assert fold.machine.release.changes_values

    fold.upgrade(release(account(SAVINGS), options="strict_releases=True").app)
    assert not fold.machine.release.changes_values
