"""What a rollback, a removal or a refusal leaves behind still counts at later releases."""

import pytest
from samples.accounts import account, act, migration, started, try_again, upcaster
from samples.releases import frozen_verdicts, release  # noqa: F401 (fixtures)

from leftfold.actors.machine.machine import Machine
from leftfold.actors.machine.quarantines import QuarantineRecord
from leftfold.actors.machine_state.state import Quarantine
from leftfold.actors.protocol.failure import Code
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.releases.predicting.rollback_conditions import rollback_conditions
from leftfold.actors.releases.predicting.schema_check import to_freeze
from leftfold.testing import UpgradeRefused

# ruff: noqa: F811 (tests take those fixtures)
pytestmark = [
    pytest.mark.filterwarnings("ignore:W20[26]"),
    pytest.mark.usefixtures("frozen_verdicts"),
]

V1 = ", version=1"
LAMP = (
    "class Lamp(Actor[str]):\n    watts: int = 0\n    @command\n    def light(self) -> None: ...\n"
)


def restart(fold):
    old = fold.machine
    fold.machine = Machine.restore(old.app, old.limits, old.seed, old.snapshot(), load=fold.app_of)


# Migrations

BILL = "    @timer\n    def bill(self) -> None: ...\n"
FILLED = {
    "Account.credit": (account("credit: int = 0"), "each.credit = each.cents"),
    "Account.bill": (
        account("", BILL),
        "each.context.schedule(Account.bill(), every=timedelta(1))",
    ),
    "Lamp": (account() + LAMP, "Lamp.at(each.key).watts = 1"),
}


@pytest.mark.later_cases_long
@pytest.mark.parametrize("remedy", ["replace", "empty", "consent"])
@pytest.mark.parametrize("part", FILLED)
def test_what_a_rollback_has_dropped_does_not_return_empty(release, part, remedy):
    source, code = FILLED[part]
    actors = "Account, Lamp" if part == "Lamp" else "Account"
    new = release(source + migration("fill", code), actors)
    fold = started(release(account()), a="self.cents = 5")
    fold.upgrade(new.app)
    fold.roll_back(drop_values=True, drop_actors=[new.Lamp] if part == "Lamp" else [])
    fold.upgrade(release(account("unrelated: int = 0")).app)
    restart(fold)

    with pytest.raises(UpgradeRefused, match=f"fill wrote, and this build brings back {part} "):
        fold.upgrade(release(source, actors).app)

    if remedy == "replace":
        fold.upgrade(release(source + migration("refill", code, "(again=True)"), actors).app)
    elif remedy == "empty":
        fold.upgrade(release(source + migration("fill", "pass", "(repeatable=True)"), actors).app)
    else:
        try_again(fold, drop_values=True)
    fold.upgrade(release(source, actors).app)
    fold.check_replay()


@pytest.mark.parametrize("has_returned", [False, True])
@pytest.mark.parametrize(
    "last",
    [account(), account("", upcaster("del fields['x']", 0, ", after='copy'"), V1)],
    ids=["vouching", "after"],
)
def test_a_migration_has_not_seen_what_was_written_after_its_rollback(release, last, has_returned):
    old = release(account("x: int = 0"))
    new = release(account("x: int = 0") + migration("copy", "each.cents = each.x"))
    fold = started(old, a="self.x = 5")
    fold.upgrade(new.app)
    fold.roll_back()
    act(fold, old, "a", "self.x = 7")
    if has_returned:
        fold.upgrade(new.app)
    with pytest.raises(UpgradeRefused, match="ran before a rollback"):
        fold.upgrade(release(last).app)


def test_a_migration_that_returns_empty_vouches_for_nothing(release):
    both = account("x: int = 0; y: int = 0")
    fold = started(release(account("x: int = 0")), a="self.x = 5")
    fold.upgrade(release(both + migration("copy", "each.y = each.x")).app)
    fold.roll_back(drop_values=True)
    fold.upgrade(release(both + migration("copy", "pass", "(repeatable=True)")).app)
    with pytest.raises(UpgradeRefused, match="x is gone"):
        fold.upgrade(release(account("y: int = 0")).app)


# Retained events


def emitting(members="HELD PAID", fields="status: Status = Status.HELD", version=0):
    event = f"@event(version={version})\nclass Closed:\n    {fields}\n" + upcaster("pass") * version
    close = "    def close(self, *values): self.context.emit(Closed(*values))"
    return f"Status = Enum('Status', {members!r})\n{event}{account('', close)}"


DISPUTED = emitting("HELD PAID DISPUTED")
REFUNDED = emitting("HELD PAID REFUNDED")


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    "base",
    [emitting(), emitting(fields="pass"), account()],
    ids=["a new member", "a new field", "a new class"],
)
@pytest.mark.parametrize("version", [0, 1])
@pytest.mark.parametrize("is_used", [False, True])
def test_an_event_keeps_its_meaning_after_a_rollback(release, base, version, is_used):
    new = release(emitting("HELD PAID DISPUTED", version=version))
    other = release(emitting("HELD PAID REFUNDED", version=version))
    fold = started(release(base))
    fold.upgrade(new.app)
    act(fold, new, "a", f"self.close(Status({2 + is_used}))")
    fold.roll_back()
    fold.upgrade(release(base + LAMP, "Account, Lamp").app)
    restart(fold)
    if is_used:
        with pytest.raises(UpgradeRefused, match="as REFUNDED, and 1 retained event holds"):
            fold.upgrade(other.app)
        fold.upgrade(new.app)
        assert all(each.version < version for each in fold.machine.state.former_events)
    else:
        fold.upgrade(other.app)
        act(fold, other, "a", "self.close(Status.REFUNDED)")
        fold.upgrade(release(emitting("HELD PAID REFUNDED LOST", version=version)).app)
    fold.check_replay()


@pytest.mark.parametrize(
    ("returning", "problem"),
    [
        (REFUNDED, "as REFUNDED"),
        (emitting("HELD PAID REFUNDED", version=1), "as REFUNDED"),
        (emitting(fields="status: int"), "was Status and is int"),
        (emitting(fields="state: Status = Status.HELD"), "status is gone"),
    ],
    ids=["member", "upcast", "type", "field"],
)
def test_a_removed_event_class_cannot_return_with_another_meaning(release, returning, problem):
    fold = started(release(DISPUTED), a="self.close(Status.DISPUTED)")
    fold.upgrade(release(account()).app)
    with pytest.raises(UpgradeRefused, match=problem):
        fold.upgrade(release(returning).app)
    try_again(fold, drop_values=True)
    assert not fold.machine.refused_build and not fold.machine.state.events
    fold.check_replay()


def test_a_withdrawn_member_is_not_taken_for_two_flags(release):
    new = release(emitting("HELD SETTLED DISPUTED"))
    fold = started(release(emitting("HELD PAID")))
    fold.upgrade(new.app)
    act(fold, new, "a", "self.close(Status.DISPUTED)")
    fold.roll_back()
    fold.upgrade(new.app)
    assert len(fold.machine.state.events) == 1


# The forecast

EMAIL = "email: str | None = index(None, unique=True)"
LINE = "import attrs\n@attrs.frozen\nclass Line:\n    n: int{}\n" + account("x: Line | None = None")


def forecast(old, new):
    conditions = rollback_conditions(to_freeze(None, old.app), to_freeze(None, new.app))
    return " ".join(map(str, conditions))


@pytest.mark.parametrize(
    ("before", "after", "action", "foreseen"),
    [
        (account(EMAIL), account("email: str | None = None"), "self.email = 'x'", "the same email"),
        (
            LINE.format(" = attrs.field(validator=attrs.validators.gt(0))"),
            LINE.format(""),
            "self.x = Line(0)",
            "Line.n has a validator",
        ),
        (
            LINE.format("\n    def __attrs_post_init__(self): 1 / self.n"),
            LINE.format(""),
            "self.x = Line(0)",
            "__attrs_post_init__ may refuse it",
        ),
    ],
    ids=["unique", "validator", "hook"],
)
def test_a_check_that_only_the_old_build_makes_is_foreseen(
    release, before, after, action, foreseen
):
    old = release(before)
    new = release(after)
    fold = started(old)
    fold.upgrade(new.app)
    for key in "ab":
        act(fold, new, key, action)
    with pytest.raises(UpgradeRefused):
        fold.roll_back(drop_values=True)
    assert foreseen in forecast(old, new)
    assert forecast(new, old) == forecast(old, old) == ""


def test_a_removed_field_is_foreseen_but_a_renamed_one_is_not(release):
    renamed = "mail: Annotated[str | None, Was('email')] = index(None, unique=True)"
    assert forecast(release(account(f"{EMAIL}; x: int = 0")), release(account(renamed))) == (
        "It goes ahead, but the removed field Account.x comes back with its default, not with its old values."
    )


# Refusals


@pytest.mark.parametrize("rules", [8, 9])
@pytest.mark.parametrize(
    "source",
    [account(), account("x: int = 0") + migration("check", "assert not each.x")],
    ids=["loss", "migration"],
)
def test_a_restart_does_not_try_a_refused_build_again(release, rules, source):
    old = release(account("x: int = 0"))
    new = release(source)
    fold = started(old, rules=rules, a="self.x = 1")
    with pytest.raises(UpgradeRefused):
        fold.upgrade(new.app)
    record = fold.log[-1].body
    act(fold, old, "a", "self.x = 0")
    restart(fold)
    fold.apply(EntryKind.TERM_START, record)
    assert fold.app.written is old.app
    assert ("refused earlier" in fold.machine.refused_build) == (rules == 9)

    try_again(fold)
    restart(fold)
    assert fold.app.written is new.app and not fold.machine.refused_build


@pytest.mark.parametrize("is_before", [False, True])
@pytest.mark.parametrize("cls", ["Account", "Lamp"])
def test_a_quarantine_prevents_only_the_rollback_of_its_own_class(release, cls, is_before):
    old = release(account() + LAMP, "Account, Lamp")
    new = release(account("", upcaster("pass"), V1) + LAMP, "Account, Lamp")
    fold = started(old, a="Lamp.at('a').light()")
    record = QuarantineRecord(
        actor_type=fold.app.actor_type(getattr(old, cls)).id,
        key=b"a",
        quarantine=Quarantine(1, 0, Code.DIFFERENT_STATES, "run", "the replicas differ"),
    )
    if is_before:
        fold.apply(EntryKind.QUARANTINE, record.encode())
    fold.upgrade(new.app)
    if not is_before:
        fold.apply(EntryKind.QUARANTINE, record.encode())
    if cls == "Account":
        with pytest.raises(UpgradeRefused, match="since a quarantine it is unknown"):
            fold.roll_back()
    else:
        fold.roll_back()
        assert fold.app.written is old.app


# Reverted and skipped releases


def reverted(release, part):
    """A feature was released with its migration, and then a new release took both out."""
    source, code = FILLED[part]
    source += migration("fill", code)
    fold = started(release(account()), a="self.cents = 5")
    fold.upgrade(release(source).app)
    with pytest.raises(UpgradeRefused):
        fold.upgrade(release(account("unrelated: int = 0")).app)
    try_again(fold, drop_values=True)
    restart(fold)
    return fold, release(source + LAMP, "Account, Lamp")


@pytest.mark.later_cases_long
@pytest.mark.parametrize("part", ["Account.credit", "Account.bill"])
def test_a_reverted_migration_is_not_skipped_and_blocks_no_rollback(release, part):
    fold, again = reverted(release, part)
    with pytest.raises(UpgradeRefused, match="an earlier release has removed the migration"):
        fold.upgrade(again.app)
    fold.roll_back()
    fold.upgrade(again.app)
    assert not fold.machine.migrated

    fold, _ = reverted(release, part)
    source, code = FILLED[part]
    fold.upgrade(release(source + migration("refill", code, "(again=True)")).app)
    assert fold.machine.migrated == ["refill"]
    fold.check_replay()


def test_a_migration_does_not_run_again_after_its_source_was_removed(release):
    source = account("parts: list[int] = []")
    adding = release(source + migration("add", "each.cents = sum(each.parts)", "(repeatable=True)"))
    fold = started(release(source), a="self.parts = [2, 3]")
    fold.upgrade(adding.app)
    fold.upgrade(release(account()).app)
    fold.upgrade(adding.app)
    assert fold.actor(adding.Account, "a").cents == 5


@pytest.mark.parametrize("options", ["", "(repeatable=True)"])
def test_a_migration_that_only_reads_a_new_field_is_not_undone(release, options):
    bonus = migration("bonus", "if not each.is_frozen: each.cents += 1", options)
    new = release(account("is_frozen: bool = False") + bonus)
    fold = started(release(account()), a="pass")
    fold.upgrade(new.app)
    fold.roll_back()
    fold.upgrade(new.app)
    assert fold.actor(new.Account, "a").cents == 1


def test_an_upcaster_that_counts_on_a_skipped_rename_is_refused(release):
    def wrapping(name):
        code = f"fields = dict(cents=fields['cents'], towns=[fields.get({name!r}, '')])"
        return release(account("towns: Annotated[list[str], Was('city')] = []", upcaster(code), V1))

    fold = started(release(account("city: str = ''")), a="self.city = 'Rome'")
    with pytest.raises(UpgradeRefused, match="city is left out by an upcaster"):
        fold.upgrade(wrapping("towns").app)
    new = wrapping("city")
    fold.upgrade(new.app)
    assert fold.actor(new.Account, "a").towns == ["Rome"]
