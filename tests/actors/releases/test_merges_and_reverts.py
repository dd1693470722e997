"""What a machine makes of merged and reverted code, from cluster version 12 on and before it."""

from contextlib import suppress

import pytest
from samples.accounts import account, errors, migration, refusal, started
from samples.releases import release, strict  # noqa: F401 (fixtures)

from leftfold import App, DefinitionError, Folded, Rejected
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.testing import AppWarning, CommandFailed, UpgradeRefused

# ruff: noqa: F811 (tests take those fixtures)
RUN = '(after_rollback="run")'
PAST = 'past_migrations="fill"'


def offer(fold, module, rules=12):
    """Unlike `upgrade`, it gives the same App the same name each time."""
    fold.offered.append(module.app)
    fold._activate(BuildRecord(str(fold.offered.index(module.app)), rules).encode(), "upgrade")


def filling(options):
    return account("copy: int = 0") + migration("fill", "each.copy += each.cents", options)


def reverted(strict, feature, rules=12):
    fold = started(strict(account()), rules=rules, a="self.cents = 7")
    offer(fold, feature, rules)
    offer(fold, strict(account(options=", removed='copy'"), options=PAST), rules)
    return fold


@pytest.mark.parametrize("listed", ["", PAST])
@pytest.mark.parametrize(
    ("options", "rules", "copy"), [(RUN, 12, 7), ('(after_rollback="skip")', 12, 0), (RUN, 11, 0)]
)
def test_a_past_migration_that_returns_obeys_its_option(strict, options, rules, copy, listed):
    fold = reverted(strict, strict(filling("")), rules)
    for _ in range(2):
        offer(fold, again := strict(filling(options), options=listed), rules)
    assert fold.actor(again.Account, "a").copy == copy


def test_it_needs_the_option_if_a_field_returns_with_it(strict):
    fold, again = reverted(strict, strict(filling(""))), strict(filling(""))
    assert "after_rollback" in refusal(fold, again)
    assert "after_rollback" in errors(fold, again)


def test_the_previous_build_is_taken_neither_for_a_rollback_nor_for_a_release(strict):
    fold = reverted(strict, feature := strict(filling(RUN)))
    with pytest.raises(UpgradeRefused, match="it is the previous build"):
        offer(fold, feature)
    fold.roll_back()
    assert fold.actor(feature.Account, "a").copy == 0


def test_deploying_the_build_before_a_cleanup_repeats_nothing(strict):
    fold, feature = started(strict(account()), a="self.cents = 7"), strict(filling(RUN))
    for module in feature, strict(account("copy: int = 0"), options=PAST), feature:
        offer(fold, module)
    assert fold.actor(feature.Account, "a").copy == 7


def test_migrations_run_in_their_declared_order(strict):
    fold = started(strict(account()), a="self.cents = 1")
    source = account() + migration("triple", "each.cents *= 3", '(after="plus")')
    source += migration("other", "pass") + migration("add", "each.cents += 1", '(was="plus")')
    fold.upgrade((new := strict(source)).app)
    assert fold.machine.migrated == ["add", "triple", "other"]
    assert fold.actor(new.Account, "a").cents == 6


def test_an_order_names_only_what_can_run_first(strict):
    source = account() + migration("late", "pass", '(after=["fill"])')
    strict(source, options=PAST)
    with pytest.raises(DefinitionError, match="after fill, which the App does not have"):
        strict(source)
    with pytest.raises(DefinitionError, match="late after fill after late"):
        strict(source + migration("fill", "pass", '(after="late")'))


ORDER = """
@dataclass
class Order:
    quantity: int
    left: int = field(init=False)

    def __post_init__(self):
        self.left = self.quantity
""" + account("order: Order | None = None")


def test_a_hook_keeps_a_renamed_field(strict):
    old, action = strict(ORDER), "self.order = Order(10); self.order.left = 7"
    renamed = ORDER.replace("left: int", "rest: Annotated[int, Was('left')]")
    new = strict(renamed.replace(".left", ".rest"))
    fold = started(old, a=action)
    fold.upgrade(new.app)
    assert fold.actor(new.Account, "a").order.rest == 7
    fold.roll_back()
    assert fold.actor(old.Account, "a").order.left == 7
    with pytest.raises(UpgradeRefused):
        offer(started(old, rules=11, a=action), new, 11)


WELCOME = """
@effect
class Mail(Effect[None]):
    to: str

@command
def welcome(name: str) -> None:
    Account.at(name).context.start(Mail(name))
"""


def test_a_function_starts_an_effect_of_an_actor_that_does_not_name_it(strict):
    old, new = strict(account() + WELCOME), strict(account() + WELCOME)
    fold = Folded(old.app)
    fold.ask(old.welcome("a"))
    fold.upgrade(new.app)
    assert fold.effects == [new.Mail("a")]
    fold.finish(new.Mail("a"), None)
    assert not fold.effects
    with pytest.raises(CommandFailed, match="has no @on_result"):
        Folded(old.app, rules=11).ask(old.welcome("a"))


MAILING = """
    @command
    def mail(self) -> None:
        self.context.start(Mail("a"))

    @on_result
    def mailed(self, mail: "Mail", result: None | GaveUp) -> None:
        raise Rejected("not now")
"""
SILENT = "    @command\n    def mail(self) -> None: ..."


@pytest.mark.parametrize("options", ["", "strict_releases=True"])
@pytest.mark.parametrize("rules", [6, 8, 9, 10, 11, 12])
def test_a_function_does_not_stand_in_for_a_method_that_awaits_a_result(release, rules, options):
    old, new = (
        release(WELCOME + account(body=body), options=options) for body in (MAILING, SILENT)
    )
    fold = started(old, rules=rules)
    fold.at(old.Account, "a").mail()
    with pytest.raises(UpgradeRefused, match="method"):
        offer(fold, new, rules)


@pytest.mark.filterwarnings("ignore::leftfold.testing.AppWarning")
def test_nor_does_it_take_a_dropped_result_in_an_older_log(strict):
    old, new = (strict(WELCOME + account(body=body)) for body in (MAILING, SILENT))
    fold = started(old, rules=11)
    fold.at(old.Account, "a").mail()
    fold.finish(old.Mail("a"), None)
    offer(fold, new, 11)
    with suppress(Rejected):
        fold.retry_dropped()
    assert len(fold.dropped) == 1


def test_a_reverted_rename_is_not_met_with_another_rename(release):
    source = account(body="    @command\n    def pay(self, %s = 0) -> None: ...")
    fold = started(release(source % "price: Annotated[int, Was('cents')]"))
    with pytest.warns(AppWarning, match=r'W206.*Keep price with Was\("cents"\)'):
        fold.upgrade(release(source % "cents: int").app)


def test_namesakes_are_told_apart_by_their_modules(strict):
    one, other = strict(account()), strict(account())
    with pytest.raises(DefinitionError, match=f"{one.__name__}.Account and {other.__name__}.Acc"):
        App(actors=[one.Account, other.Account])
