"""A strict release drops only what it names, and each refusal prints the line to add."""

import warnings

import pytest
from samples.accounts import account, act, errors, migration, refusal, started, try_again, upcaster
from samples.releases import release, strict  # noqa: F401 (fixtures)

from leftfold import DefinitionError
from leftfold.actors.releases.inspecting import code_reading
from leftfold.testing import AppWarning, UpgradeRefused

# ruff: noqa: F811 (tests take those fixtures)
pytestmark = pytest.mark.filterwarnings("ignore:W206")

NOTE = "note: str = ''"
HOLD = "@dataclass(frozen=True)\nclass Hold:\n    id: int\n    {}\n"
STATUS = "class Status(Enum):\n    {}\n"
REMIND = "    @timer\n    def remind(self{}) -> None:\n        self.cents += 1\n"
SET_TIMER = "self.context.set_timer({}, after=timedelta(seconds=5))"


def drops(fold):
    return [(str(drop), drop.is_declared) for drop in fold.machine.release.drops]


def upcast_account(fields, code, options=""):
    return account(fields, upcaster(code, options=options), ", version=1")


def test_a_field_goes_only_by_name(strict):
    old = strict(account(NOTE))
    fold = started(old, a="self.note = 'a'", b="self.note = 'b'", c="self.cents = 1")
    unnamed = strict(account() + migration("read", "former(each).note"))
    line = 'class Account(Actor[...], removed=["note"])'
    assert line in refusal(fold, unnamed)
    assert line in errors(old, unnamed)
    assert drops(fold) == [("Account.note, in 2 Account actors", False)]
    assert not fold.machine.release.changes_values

    named = strict(account(options=', removed=["note"]'))
    assert not errors(old, named)
    fold.upgrade(named.app)
    assert drops(fold) == [("Account.note, in 2 Account actors", True)]
    assert fold.machine.release.changes_values
    fold.check_replay()


def test_a_field_with_only_defaults_needs_a_name_only_in_the_schema_check(strict):
    old, new = strict(account(NOTE)), strict(account())
    fold = started(old, a="self.cents = 1")
    fold.upgrade(new.app)
    assert not fold.machine.release.changes_values
    assert "Account.note is gone" in errors(old, new)


def test_an_operator_can_drop_a_field(strict):
    fold = started(strict(account(NOTE)), a="self.note = 'a'")
    refusal(fold, strict(account()))
    try_again(fold, drop_values=True)
    assert not fold.machine.refused_build
    assert drops(fold) == [("Account.note, in 1 Account actor", False)]


def test_a_name_gives_no_consent_to_a_rollback(strict):
    fold = started(strict(account(options=', removed="note"')))
    new = strict(account(NOTE))
    fold.upgrade(new.app)
    act(fold, new, "a", "self.note = 'a'")
    with pytest.raises(UpgradeRefused, match="--back --drop-values"):
        fold.roll_back()
    fold.roll_back(drop_values=True)


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("x: Hold | None = None", "Hold(1, 'a')"),
        ("x: dict[str, list[Hold]] = {}", "{'k': [Hold(1), Hold(2, 'a')]}"),
        ("x: tuple[int, Hold] | None = None", "(1, Hold(1, 'a'))"),
        ("x: frozenset[Hold] = frozenset()", "frozenset([Hold(1, 'a')])"),
    ],
)
def test_a_nested_field_is_named_in_the_app(strict, field, value):
    old = strict(HOLD.format(NOTE) + account(field))
    fold = started(old, a=f"self.x = {value}")
    source = HOLD.format("") + account(field, options=', removed=["note"]')
    assert 'App(..., removed=["Hold.note"])' in refusal(fold, strict(source))
    named = strict(source, options='removed=["Hold.note"]')
    fold.upgrade(named.app)
    assert not errors(old, named)


@pytest.mark.parametrize(
    ("hold", "fields", "code", "option"),
    [
        (NOTE, "x: Hold | None = None", "del fields['note']", 'drops=["note"]'),
        (NOTE, f"x: Hold | None = None; {NOTE}", "del fields['note']", 'drops=["note"]'),
        (
            NOTE,
            "x: Hold | None = None; memo: Annotated[str, Was('note')] = ''",
            "fields = {'cents': 0, 'x': fields['x'], 'memo': fields.get('memo', '')}",
            'drops=["note"]',
        ),
        ("", f"x: Hold | None = None; {NOTE}", "pass", 'drops=["Hold.note"]'),
        ("", f"x: list[Hold] = []; {NOTE}", "fields['x'] = [fields['x']]", 'drops=["Hold.note"]'),
        (NOTE, f"x: Hold | None = None; {NOTE}", "del fields['x']['note']", 'drops=["Hold.note"]'),
        (NOTE, f"x: int = 0; {NOTE}", "fields['x'] = fields['x']['id']", 'reinterprets=["x"]'),
    ],
)
def test_an_upcaster_names_what_it_loses(strict, hold, fields, code, option):
    old = strict(HOLD.format(NOTE) + account(f"x: Hold | None = None; {NOTE}"))
    fold = started(old, a="self.note = 'a'; self.x = Hold(1, 'b')")
    unnamed = strict(HOLD.format(hold) + upcast_account(fields, code))
    assert option in refusal(fold, unnamed)
    assert option in errors(old, unnamed)
    named = strict(HOLD.format(hold) + upcast_account(fields, code, f", {option}"))
    fold.upgrade(named.app)
    assert not errors(old, named)
    fold.check_replay()


RECORDS = """
import attrs

@attrs.frozen
class Hold:
    id: int
    {}

@dataclass
class Coin:
    holds: list[Hold]
    next: "Coin | None" = None
"""
NESTINGS = [
    ("x: Hold | None = None", "Hold(1, 'a')", "[fields['x']]"),
    ("x: dict[str, list[Hold]] = {}", "{'k': [Hold(1), Hold(2, 'a')]}", "fields['x']['k']"),
    ("x: dict[Hold, int] = {}", "{Hold(1, 'a'): 1}", "fields['x']"),
    ("x: tuple[int, Hold] | None = None", "(1, Hold(1, 'a'))", "fields['x'][1:]"),
    ("x: frozenset[Hold] = frozenset()", "frozenset([Hold(1, 'a')])", "fields['x']"),
    ("x: list[Hold | Coin] = []", "[Coin([]), Hold(1, 'a')]", "fields['x'][1:]"),
    ("x: Coin | None = None", "Coin([], Coin([Hold(1, 'a')]))", "fields['x']['next']['holds']"),
]


def upcast_holds(hold, field, records, code, options=""):
    """A release whose upcaster runs `code` on each of these records. It passes over all samples."""
    loop = f"for each in {records} if fields['cents'] == 99 else (): {code}"
    return RECORDS.format(hold) + upcast_account(field, loop, options)


def with_holds(strict, field, value):
    old = strict(RECORDS.format(NOTE) + account(field))
    return started(old, a=f"self.cents = 99; self.x = {value}", b="self.cents = 1")


@pytest.mark.parametrize(("field", "value", "records"), NESTINGS)
def test_a_nested_value_cannot_move_to_a_name_that_its_record_lacks(strict, field, value, records):
    def moving(target):
        code = f"each[{target!r}] = each.pop('note')"
        return strict(upcast_holds("memo: str = ''", field, records, code, ', drops=["note"]'))

    fold = with_holds(strict, field, value)
    reason = refusal(fold, moving("mnemo"))
    assert "Hold.mnemo is not a field, but an upcaster writes it, which affects 1 Account" in reason
    assert 'drops=["Hold.mnemo"]' in reason
    correct = moving("memo")
    fold.upgrade(correct.app)
    assert "memo='a'" in repr(fold.actor(correct.Account, "a").x)
    fold.check_replay()


@pytest.mark.parametrize(("field", "value", "records"), NESTINGS)
def test_a_nested_field_is_left_out_only_by_name(strict, field, value, records):
    def leaving_out(options):
        return strict(upcast_holds(NOTE, field, records, "del each['note']", options))

    fold = with_holds(strict, field, value)
    assert "Hold.note is left out by an upcaster, and 1 Account" in refusal(fold, leaving_out(""))
    fold.upgrade(leaving_out(', drops=["Hold.note"]').app)
    assert drops(fold) == [("Hold.note, in 1 Account actor", True)]


@pytest.mark.parametrize(
    "code",
    [
        "each.append({'id': 3})",
        "each.pop()",
        "each.reverse()",
        "each[:] = [Hold(**hold) for hold in each]",
    ],
)
def test_an_upcaster_may_add_delete_and_rebuild_records(strict, code):
    field = "x: list[Hold] = []"
    fold = with_holds(strict, field, "[Hold(1, 'a'), Hold(2, 'b')]")
    fold.upgrade(strict(upcast_holds(NOTE, field, "[fields['x']]", code)).app)
    assert drops(fold) == []


def test_a_returned_object_of_another_class_loses_no_field(strict):
    field = "x: list[Hold] = []"
    fold = with_holds(strict, field, "[Hold(1, 'a')]")
    other = "@dataclass\nclass Lock:\n    id: int\n    note: str\n"
    moved = "fields['y'] = [Lock(**hold) for hold in each]"
    source = upcast_holds("", "y: list[Hold] = []", "[fields['x']]", moved, ', drops=["x"]')
    renamed = other + source.replace("Hold", "Clip")
    assert "Clip.note is not a field" in refusal(fold, strict(renamed))


@pytest.mark.parametrize(
    ("records", "name"), [("[fields]", "Account.note"), ("fields['x']", "Hold.note")]
)
def test_a_value_cannot_move_to_a_field_that_is_gone_and_was_empty(strict, records, name):
    field = "x: list[Hold] = []"
    old = strict(RECORDS.format(NOTE) + account(f"{field}; {NOTE}"))
    fold = started(old, a="self.cents = 99; self.x = [Hold(1)]")
    writing = upcast_holds("", field, records, "each['note'] = 'a'")
    assert f"{name} is gone" in refusal(fold, strict(writing))
    fold.upgrade(strict(upcast_holds("", field, records, "pass")).app)


def test_a_stored_message_loses_no_nested_value_either(strict):
    def source(hold, options="", body=""):
        event = f"@event{options}\nclass Sent:\n    hold: Hold\n{body}\n"
        sending = (
            "    @command\n    def send(self) -> None:\n        self.context.emit(Sent(Hold(1)))\n"
        )
        return HOLD.format(hold) + event + account(body=sending)

    def moving(target):
        code = f"if fields['hold']['id'] == 99: fields['hold'][{target!r}] = fields['hold'].pop('note')"
        body = upcaster(code, options=', drops=["note"]')
        return strict(source("memo: str = ''", "(version=1)", body))

    old = strict(source(f"{NOTE}; size: int = 0"))
    fold = started(old, a="self.context.emit(Sent(Hold(99, 'a', 5)))")
    # The event keeps the bytes of `size`, which is no loss to the releases after this one.
    fold.upgrade(strict(source(NOTE), options='removed=["Hold.size"]').app)
    reason = refusal(fold, moving("mnemo"))
    assert "Hold.mnemo is not a field" in reason and "size" not in reason
    fold.upgrade(moving("memo").app)
    assert drops(fold) == [("Hold.note, in 1 retained event", True)]


def test_naming_a_field_does_not_name_its_nested_namesake(strict):
    old = strict(HOLD.format(NOTE) + account(f"x: Hold | None = None; {NOTE}"))
    fold = started(old, a="self.x = Hold(1, 'b')")
    new = HOLD.format("") + upcast_account("x: Hold | None = None", "pass", ', drops=["note"]')
    assert "Hold.note is gone" in refusal(fold, strict(new))


def test_a_skipped_release_loses_nothing_that_its_upcaster_wrote(strict):
    fold = started(strict(account(NOTE)), a="self.note = 'a'")
    first = upcaster("fields['memo'] = fields.pop('note')", options=', drops=["note"]')
    both = first + upcaster("del fields['memo']", version=1)
    assert "memo is left out" in refusal(
        fold, strict(account("memo: str = ''", both, ", version=2"))
    )
    assert "memo is gone" in refusal(fold, strict(account("", both, ", version=2")))
    assert "writes 'memo'" in refusal(fold, strict(account("", first, ", version=1")))
    fold.upgrade(strict(account("", first, ', version=1, removed=["memo"]')).app)


@pytest.mark.parametrize(("members", "converted"), [("A = 2; B = 1", 2), ("A = 10; B = 20", 10)])
def test_a_renumbered_enum_is_named_whatever_the_upcaster_returns(strict, members, converted):
    field = "status: Status | None = None"
    fold = started(
        strict(STATUS.format("A = 1; B = 2") + account(field)), a="self.status = Status.A"
    )
    enum, code = STATUS.format(members), f"fields['status'] = {converted}"
    assert "version=1" in refusal(fold, strict(enum + account(field)))
    assert 'reinterprets=["status"]' in refusal(fold, strict(enum + upcast_account(field, code)))
    named = strict(enum + upcast_account(field, code, ', reinterprets=["status"]'))
    fold.upgrade(named.app)
    assert fold.actor(named.Account, "a").status is named.Status.A


def test_so_is_one_that_the_upcaster_moves_to_a_new_field(strict):
    old = strict(STATUS.format("A = 1; B = 2") + account("x: Status = Status.A"))
    fold = started(old, a="self.cents = 1")

    def moving(options):
        body = upcast_account("y: Status | None = None", "fields['y'] = fields.pop('x')", options)
        return strict(STATUS.format("A = 2; B = 1") + body)

    assert 'reinterprets=["x"]' in refusal(fold, moving(', drops=["x"]'))
    fold.upgrade(moving(', drops=["x"], reinterprets=["x"]').app)


def test_an_unused_member_may_go_and_a_text_may_be_renamed(strict):
    body = account("status: Status | None = None")
    old = strict(STATUS.format("A = 'a'; B = 'b'") + body)
    source = STATUS.format("FIRST = 'a'") + body
    assert 'removed=["Status.B"]' in errors(old, strict(source))
    new = strict(source, options='removed=["Status.B"]')
    assert not errors(old, new)
    assert "no longer hold Status.B" in refusal(started(old, a="self.status = Status.B"), new)
    fold = started(old, a="self.status = Status.A")
    assert "would turn from" in refusal(fold, strict(STATUS.format("A = 'b'; B = 'a'") + body))
    fold.upgrade(new.app)
    assert fold.actor(new.Account, "a").status is new.Status.FIRST


def test_a_named_class_goes_with_its_timers(strict):
    lamp = f"class Lamp(Actor[str]):\n    cents: int = 0\n{REMIND.format('')}"
    old = strict(account() + lamp, "Account, Lamp")
    fold = started(
        old, a="self = Lamp.at('x'); self.cents = 1; " + SET_TIMER.format("Lamp.remind()")
    )
    line = 'removed=["Lamp"]'
    assert line in refusal(fold, strict(account()))
    assert line in errors(old, strict(account()))
    assert "failed" in refusal(fold, strict(account() + migration("fail", "1 / 0"), options=line))

    named = strict(account(), options=line)
    assert not errors(old, named)
    fold.upgrade(named.app)
    assert drops(fold) == [("Lamp, in 1 actor", True), ("Lamp.remind, in 1 pending timer", True)]
    assert (fold.machine.state.actors_count, len(fold.machine.state.timers.by_id)) == (1, 0)
    fold.check_replay()


@pytest.mark.parametrize(
    ("body", "name", "runs"), [("", "remind", 0), (REMIND.format(""), "remind.note", 1)]
)
def test_timer_methods_and_their_arguments_are_named(strict, body, name, runs):
    old = strict(account(body=REMIND.format(", note: str")))
    fold = started(old, a=SET_TIMER.format("Account.remind('a')"))
    taking = strict(account(body=body) + migration("take", "take_timers(each, 'remind')"))
    line = f'removed=["{name}"]'
    assert line in refusal(fold, taking)
    assert line in errors(old, taking)
    named = strict(account(body=body, options=f", {line}"))
    assert not errors(old, named)
    fold.upgrade(named.app)
    fold.advance(seconds=10)
    assert fold.actor(named.Account, "a").cents == runs


def test_a_named_command_goes_without_a_warning(strict):
    old = strict(account(body="    @command\n    def close(self) -> None: ...\n"))
    with pytest.warns(AppWarning, match="W206"):
        started(old).upgrade(strict(account()).app)
    with warnings.catch_warnings(action="error"):
        started(old).upgrade(strict(account(options=', removed=["close"]')).app)


def test_a_migration_may_take_the_timers_whose_arguments_change(strict):
    old = strict(account(body=REMIND.format(", note: str")))
    fold = started(old, a=SET_TIMER.format("Account.remind('a')"))
    source = account(body=REMIND.format(", note: int"))
    assert "1 pending timer" in refusal(fold, strict(source))
    assert "1 pending timer" in refusal(fold, strict(source + migration("idle", "pass")))
    fold.upgrade(strict(source + migration("take", "assert take_timers(each, 'remind')")).app)


@pytest.mark.parametrize(
    ("head", "verb", "holder"),
    [
        ("@event{}\nclass Sent", "emit", "retained event"),
        ("@effect{}\nclass Sent(Effect[str])", "start", "pending effect"),
    ],
)
def test_fields_of_events_and_effects_are_named(strict, head, verb, holder):
    def source(body, options=""):
        sending = (
            f"    @command\n    def send(self) -> None:\n        self.context.{verb}(Sent(1))\n"
        )
        return f"{head.format(options)}:\n    id: int\n    {body}\n" + account(body=sending)

    old = strict(source(NOTE))
    fold = started(old, a=f"self.context.{verb}(Sent(1, 'a'))")
    line = 'removed=["Sent.note"]'
    assert line in refusal(fold, strict(source("")))
    assert line in errors(old, strict(source("")))
    forgetful = source(NOTE + upcaster("del fields['note']"), "(version=1)")
    assert 'drops=["note"]' in refusal(fold, strict(forgetful))
    fold.upgrade(strict(source(""), options=line).app)
    assert drops(fold) == [(f"Sent.note, in 1 {holder}", True)]
    fold.check_replay()


@pytest.mark.parametrize(
    "name", ["Account", "Account.cents", "Account.y", "Account.remind", "Hold.id"]
)
def test_a_removed_name_cannot_be_in_use(strict, name):
    source = HOLD.format("") + account("x: Annotated[list[Hold], Was('y')] = []", REMIND.format(""))
    with pytest.raises(DefinitionError, match=f"{name} is listed in `removed`"):
        strict(source, options=f"removed=[{name!r}]")


def test_the_entry_reads_no_code_and_tries_no_sample(strict, monkeypatch):
    fold = started(strict(account() + migration("first", "pass")), a="self.cents = 7")
    watched = upcast_account("", "with unchecked(): ACTIONS[fields['cents']] = None")
    new = strict(
        f"from leftfold import unchecked\n{watched}" + migration("second", "each.cents += 1")
    )
    monkeypatch.setattr("leftfold.actors.testing.objection_to", lambda *_: "")
    monkeypatch.delattr(code_reading, "dis")
    monkeypatch.delattr(code_reading, "ast")
    fold.upgrade(new.app)
    assert [*new.ACTIONS] == [7]


def test_text_that_is_no_number_may_be_dropped_from_a_field_that_becomes_a_decimal(strict):
    def source(options):
        account = upcast_account("note: Decimal = Decimal(0)", "del fields['note']", options)
        return "from decimal import Decimal\n" + account

    fold = started(strict(account(NOTE)), a="self.note = 'n/a'")
    assert 'drops=["note"]' in refusal(fold, strict(source("")))
    fold.upgrade(strict(source(", drops=['note']")).app)
    assert drops(fold) == [("Account.note, in 1 Account actor", True)]
