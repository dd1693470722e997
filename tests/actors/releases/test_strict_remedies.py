"""A refusal of a strict release names the remedy that fits its cause, and that remedy works."""

import pytest
from samples.accounts import account, errors, migration, refusal, started, upcaster
from samples.releases import release, strict  # noqa: F401 (fixtures)

from leftfold.actors.protocol.error_texts import values_dropped
from leftfold.testing import CommandFailed, UpgradeRefused

# ruff: noqa: F811 (tests take those fixtures)
pytestmark = pytest.mark.filterwarnings("ignore:W206")

BUMP = "    @command\n    def bump(self) -> None:\n        self.cents += 100 // self.cents\n"
BACKFILL = """
@migration(after_rollback="run")
def fill(context: Context) -> None:
    context.for_each(Account.bump())
"""
ADDRESS = "@dataclass\nclass Address:\n    {}\n" + account("address: Address | None = None")
REMINDER = "    @timer\n    def remind(self{}) -> None: ...\n"
MAIL = "@effect{}\nclass {}(Effect[None]):\n    to: str\n"
SENT = "    @on_result\n    def sent(self, mail: {}, result: None | GaveUp) -> None: ...\n"


def test_a_renamed_field_without_a_default_is_pointed_to_was(strict):
    fold = started(strict(ADDRESS.format("postcode: str")), a="self.address = Address('05943')")
    reason = refusal(fold, strict(ADDRESS.format("zip: str")))
    assert "if zip was renamed, annotate it with was(" in reason.lower()
    assert "enum" not in reason
    new = strict(ADDRESS.format("zip: Annotated[str, Was('postcode')]"))
    fold.upgrade(new.app)
    assert fold.actor(new.Account, "a").address.zip == "05943"


def test_a_new_argument_of_a_pending_timer_is_pointed_to_a_default(strict):
    start = "self.context.set_timer(Account.remind(), after=timedelta(days=1))"
    fold = started(strict(account(body=REMINDER.format(""))), a=start)
    required = strict(account(body=REMINDER.format(", text: str")))
    assert "give it a default" in refusal(fold, required)
    fold.upgrade(strict(account(body=REMINDER.format(", text: str = ''"))).app)


def test_a_renamed_effect_is_pointed_to_was(strict):
    def with_effect(name, options=""):
        return strict(MAIL.format(options, name) + account(body=SENT.format(name)))

    fold = started(with_effect("Notice"), a="self.context.start(Notice('ann'))")
    assert "`was=`" in refusal(fold, with_effect("Mail"))
    new = with_effect("Mail", "(was='Notice')")
    fold.upgrade(new.app)
    assert fold.effects == [new.Mail("ann")]


def test_a_backfill_can_be_stopped_rolled_back_and_run_again(strict):
    fold = started(strict(account()), a="self.cents = 1")
    new = strict(account(body=BUMP) + BACKFILL)
    fold.upgrade(new.app)
    (job,) = fold.jobs
    with pytest.raises(UpgradeRefused, match="leftfold jobs --cancel"):
        fold.roll_back()
    fold.cancel_job(job.id)
    fold.roll_back(drop_values=True)
    reason = refusal(fold, new)
    assert f"discard job {job.id}" in reason
    assert "overtakes" not in reason
    fold.discard_job(job.id)
    fold.upgrade(new.app)
    fold.run_jobs()
    assert fold.actor(new.Account, "a").cents == 101


def test_nobody_is_told_to_wait_for_a_backfill_that_has_failed(strict):
    fold = started(strict(account()), a="self.cents = 0")
    source = account(body=BUMP) + BACKFILL
    later = strict(source + migration("other", "pass"))
    fold.upgrade(strict(source).app)
    assert "wait until" in refusal(fold, later)
    with pytest.raises(CommandFailed):
        fold.run_jobs()
    reason = refusal(fold, later)
    assert f"job {fold.jobs[-1].id} has missed actors" in reason
    assert "wait" not in reason


def test_a_cluster_that_never_ran_a_wrong_migration_need_not_suffer_it(strict):
    fold = started(strict(account()), a="self.cents = 7")
    last = strict(account(), options='past_migrations=["erase"]')
    assert "leave its body empty" in refusal(fold, last)
    fold.upgrade(strict(account() + migration("erase", "pass")).app)
    fold.upgrade(last.app)
    assert fold.actor(last.Account, "a").cents == 7


def test_a_test_may_name_the_class_to_drop_as_the_refusal_does(strict):
    old = strict(account())
    fold = started(old, a="self.cents = 1")
    source = account() + "class Note(Actor[str]):\n    text: str = ''\n"
    source += migration("split", "Note.at(each.key).text = 'a'")
    fold.upgrade(strict(source, "Account, Note").app)
    with pytest.raises(UpgradeRefused, match="--drop-actors Note"):
        fold.roll_back()
    fold.roll_back(drop_actors=["Note"])
    assert fold.actor(old.Account, "a").cents == 1


@pytest.mark.parametrize(
    ("hint", "first", "second"), [("int = 0", 1, 2), ("list[int] = []", [1], [2])]
)
def test_former_never_shows_what_a_migration_has_written(strict, hint, first, second):
    source = account(f"a: {hint}\n    b: {hint}")
    fold = started(strict(source), x=f"self.a, self.b = {first}, {second}")
    swap = migration("swap", "each.a = former(each).b; each.b = former(each).a")
    assert "read it from the actor" in refusal(fold, strict(source + swap))
    new = strict(source + migration("swap", "each.a, each.b = each.b, each.a"))
    fold.upgrade(new.app)
    swapped = fold.actor(new.Account, "x")
    assert (swapped.a, swapped.b) == (second, first)


def test_former_has_the_old_value_of_a_renamed_field(strict):
    fold = started(strict(account("tags: list[str] = []")), a="self.tags.append('x')")
    count = migration("count", "each.labels.append('y'); each.cents = len(former(each).tags)")
    new = strict(account("labels: Annotated[list[str], Was('tags')] = []") + count)
    fold.upgrade(new.app)
    assert fold.actor(new.Account, "a").cents == 1


def test_a_rollback_names_both_ends_of_a_move(strict):
    fold = started(strict(account("note: str = ''")), a="self.note = 'x'")
    source = account("remark: str = ''", options=", removed=['note']")
    fold.upgrade(strict(source + migration("move", "each.remark = former(each).note")).app)
    with pytest.raises(UpgradeRefused) as refused:
        fold.roll_back()
    fold.roll_back(drop_values=True)
    for text in values_dropped(str(refused.value)), "; ".join(fold.machine.dropped_values):
        assert "Account.remark is gone" in text
        assert "(Account.note) comes back empty" in text


def test_a_rollback_names_what_was_moved_to_a_class_that_it_drops(strict):
    fold = started(strict(account("note: str = ''")), a="self.note = 'x'")
    source = account(options=", removed=['note']") + "class Note(Actor[str]):\n    text: str = ''\n"
    source += migration("split", "Note.at(each.key).text = former(each).note")
    fold.upgrade(strict(source, "Account, Note").app)
    with pytest.raises(UpgradeRefused, match=r"\(Account.note\) comes back empty"):
        fold.roll_back()


@pytest.mark.parametrize(
    ("old", "value", "new"),
    [
        ("date", "self.context.now.date()", "datetime"),
        ("datetime", "self.context.now", "date"),
        ("str", "'soon'", "date"),
    ],
)
def test_a_value_that_only_the_decoder_refuses_is_pointed_to_an_upcaster(strict, old, value, new):
    def with_due(hint, body="", options=""):
        source = account(f"due: {hint} | None = None", body, options)
        return strict(f"from datetime import date, datetime\n{source}")

    fold = started(with_due(old), a=f"self.due = {value}")
    assert "give Account version=1 and an @upcast(from_version=0)" in refusal(fold, with_due(new))
    fold.upgrade(with_due(new, upcaster("fields['due'] = None"), ", version=1").app)


def test_the_schema_check_names_all_that_an_upcaster_of_an_enum_needs(strict):
    def with_members(members, body="", options=""):
        source = account("tier: Tier | None = None", body, options)
        return strict(f"Tier = Enum('Tier', {members!r})\n{source}")

    old = with_members("LOW HIGH")
    naming = 'reinterprets=["Account.tier"]'
    assert naming in errors(old, with_members("LOW MIDDLE HIGH"))
    converting = upcaster("fields['tier'] = {1: 1, 2: 3}.get(fields['tier'])", 0, f", {naming}")
    assert errors(old, with_members("LOW MIDDLE HIGH", converting, ", version=1")) == ""


@pytest.mark.parametrize("method", [SENT.format("Notice"), ""])
def test_the_schema_check_takes_a_missing_effect_for_pending(strict, method):
    start = "    @command\n    def tell(self) -> None:\n        self.context.start(Notice('a'))\n"
    source = MAIL.format("", "Notice") + account(body=start + method)
    old = strict(source)
    renamed = source.replace("Notice", "Mail")
    assert '@effect(was="Notice")' in errors(old, strict(renamed))
    assert errors(old, strict(renamed.replace("@effect", "@effect(was='Notice')"))) == ""
    removed = strict(renamed, options="removed=['Notice']")
    assert errors(old, removed) == ""
    assert "1 pending effect" in refusal(started(old, a="self.tell()"), removed)
    started(old, a="self.cents = 1").upgrade(removed.app)
