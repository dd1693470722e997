"""Nothing that is stored changes its meaning with the build, and a rollback is judged by the values."""

from contextlib import suppress
from decimal import Decimal

import attrs
import pytest
from samples.accounts import account, act, errors, migration, started, try_again, upcaster
from samples.releases import frozen_verdicts, release  # noqa: F401 (fixtures)

from leftfold import GaveUp, Rejected
from leftfold.actors.machine_state.jobs import Jobs
from leftfold.actors.machine_state.receipts import Receipt
from leftfold.actors.machine_state.state import State
from leftfold.actors.machine_state.streams import Hold
from leftfold.actors.machine_state.timers import Timers
from leftfold.actors.post import EncodedCommand
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.slot_layout import EntryKind, Status
from leftfold.actors.releases.converting import preparation
from leftfold.actors.releases.converting.stored_messages import UNREADABLE_VERSION
from leftfold.actors.releases.judging import inventory
from leftfold.actors.releases.predicting.rollback_conditions import rollback_conditions
from leftfold.actors.schema.routes import reply_types
from leftfold.testing import CommandFailed, UpgradeRefused

# ruff: noqa: F811 (tests take those fixtures)
pytestmark = [
    pytest.mark.filterwarnings("ignore:W20[26]"),
    pytest.mark.usefixtures("frozen_verdicts"),
]

STATUS = "class Status(Enum):\n    HELD = 1\n    PAID = 2\n"
SHIFTED = "class Status(Enum):\n    HELD = 1\n    CHARGING = 2\n    PAID = 3\n"
LONGER = STATUS + "    DISPUTED = 3\n"
RELABELLED = STATUS.replace("PAID", "VOID")
FIELD = "x: Status = Status.HELD"
V1 = ", version=1"


def line(fields="status: Status", name="Line"):
    return f"@dataclass(frozen=True)\nclass {name}:\n    {fields}\n"


def refusal(step, *arguments, **options):
    with pytest.raises(UpgradeRefused) as refused:
        step(*arguments, **options)
    return str(refused.value)


def way_back(old, new):
    conditions = rollback_conditions(old.app.schema(), new.app.numbered(old.app.ids).schema())
    return " ".join(map(str, conditions))


def upgrade_under_version_8(fold, new):
    fold.offered.append(new.app)
    fold._activate(BuildRecord(str(len(fold.offered) - 1), 8).encode(), "upgrade")


def test_the_inventory_names_every_part_of_the_state():
    nested = {"timers": Timers, "jobs": Jobs}
    fields = {field.name for field in attrs.fields(State)} - nested.keys()
    fields |= {f"{name}.{each.name}" for name, cls in nested.items() for each in attrs.fields(cls)}
    named = [*inventory.ACTORS, *inventory.UNCHECKED, *(part.fields for part in inventory.PARTS)]
    assert {*" ".join(named).split()} == fields


# Upcasters


@pytest.mark.parametrize(
    ("field", "value", "code", "options"),
    [
        (FIELD, "Status.PAID", "fields['cents'] += 1", ""),
        (FIELD, "Status.PAID", "fields['cents'] = fields['x']", ""),
        (FIELD, "Status.PAID", "pass", ", types={'x': Status}"),
        ("x: dict[Status, int] = {}", "{Status.PAID: 1}", "pass", ""),
        ("x: frozenset[Line] = frozenset()", "frozenset([Line(Status.PAID)])", "pass", ""),
        ("x: list[Line] = []", "[Line(Status.PAID)]", "fields['x'].append({'status': 1})", ""),
        ("x: Table[int, Line] = Table()", "Table({1: Line(Status.PAID)})", "pass", ""),
    ],
)
def test_what_an_upcaster_hands_on_is_checked(release, field, value, code, options):
    old = release(STATUS + line() + account(field))
    new = release(SHIFTED + line() + account(field, upcaster(code, 0, options), V1))
    fold = started(old, a="pass", b=f"self.x = {value}")
    reason = refusal(fold.upgrade, new.app)
    assert (
        "Status.PAID (2) as CHARGING, and 1 Account actor holds such a value (Account 'b')"
        in reason
    )
    assert "reinterprets=[" in reason and "into CHARGING" in errors(old, new)
    try_again(fold, drop_values=True)
    assert fold.app.written is old.app


def test_so_is_what_it_only_moves(release):
    moving = upcaster("fields['y'] = fields.pop('x')")
    new = release(SHIFTED + account("y: Status = Status.HELD", moving, V1))
    fold = started(release(STATUS + account(FIELD)), a="self.x = Status.PAID")
    assert "as CHARGING" in refusal(fold.upgrade, new.app)


@pytest.mark.parametrize(
    ("code", "options", "member"),
    [("fields['x'] += fields['x'] > 1", "", "PAID"), ("pass", ", reinterprets=['x']", "CHARGING")],
)
def test_an_upcaster_may_convert_a_value_or_reinterpret_it(release, code, options, member):
    old = release(STATUS + account(FIELD))
    new = release(SHIFTED + account(FIELD, upcaster(code, 0, options), V1))
    fold = started(old, a="pass", b="self.x = Status.PAID")
    fold.upgrade(new.app)
    assert fold.actor(new.Account, "b").x.name == member


@pytest.mark.parametrize(
    ("code", "options", "lost"),
    [
        ("return {'x': fields['x']}", "", "Account.cents is left out"),
        ("fields['x'] = {}", "", "Line.note is left out"),
        ("fields['x'] = {}", ", drops=['note']", ""),
        ("del fields['cents']", "", ""),
    ],
)
def test_a_field_that_an_upcaster_overlooks_is_a_loss(release, code, options, lost):
    record, field = line("note: str = ''"), "x: Line = Line()"
    old = release(record + account(field))
    new = release(record + account(field, upcaster(code, 0, options), V1))
    started(old, a="pass").upgrade(new.app)
    fold = started(old, a="self.cents, self.x = 1, Line('a')")
    if lost:
        assert lost in refusal(fold.upgrade, new.app) and lost in errors(old, new)
    else:
        fold.upgrade(new.app)


def test_a_member_of_an_enum_is_renamed_by_an_alias(release):
    old, new = release(STATUS + account(FIELD)), release(RELABELLED + account(FIELD))
    fold = started(old, a="self.x = Status.PAID")
    assert "as VOID" in refusal(fold.upgrade, new.app) and "into VOID" in errors(old, new)
    fold.upgrade(release(RELABELLED + "    PAID = VOID\n" + account(FIELD)).app)
    fold.roll_back()
    assert fold.actor(old.Account, "a").x is old.Status.PAID


def test_a_log_of_version_8_replays_with_its_verdict(release):
    new = release(SHIFTED + account(FIELD, upcaster("pass"), V1))
    fold = started(release(STATUS + account(FIELD)), rules=8, a="self.x = Status.PAID")
    upgrade_under_version_8(fold, new)
    assert fold.actor(new.Account, "a").x.name == "CHARGING"


# The rest of the inventory

MESSAGES = """
@event
class Closed:
    status: Status

@effect
class Ship(Effect[Status]):
    status: Status

@effect
class Tell(Effect[None]):
    status: Status
""" + account(
    body="""
    @command
    def settle(self, status: Status) -> Status:
        assert self.key != "bug"
        if self.key == "no":
            raise Rejected("no")
        return status

    @timer
    def remind(self, status: Status) -> None:
        raise Rejected("no")

    @on_result
    def shipped(self, ship: Ship, result: Status | GaveUp) -> None:
        raise Rejected("no")

    def close(self, status):
        self.context.emit(Closed(status))

    def tell(self, status):
        self.context.start(Tell(status))
"""
)
REMIND = "self.context.set_timer(Account.remind(Status.PAID), after=timedelta(1))"
SETTLE = "self.context.for_each(Account.settle(Status.PAID))"


def storing(noun, module, fold):
    """Put Status.PAID into the part of the state with this name."""
    state, call = fold.machine.state, module.Account.settle(module.Status.PAID)
    if "timer" in noun:
        act(fold, module, "a", REMIND)
        fold.advance(seconds=86_400 * ("dropped" in noun))
    elif noun == "pending effect":
        act(fold, module, "a", "self.context.start(Ship(Status.PAID))")
    elif noun == "dropped result":
        act(fold, module, "a", "self.context.start(Ship(Status.HELD))")
        fold.finish(fold.effects[0], module.Status.PAID)
    elif noun == "given-up effect":
        act(fold, module, "a", "self.tell(Status.PAID)")
        fold.finish(fold.effects[0], GaveUp())
    elif "event" in noun:
        if noun == "unexported event":
            state.streams.holds["export"] = Hold((0, 0, 0), (0, 0, 0))
        act(fold, module, "a", "self.close(Status.PAID)")
    elif "job" in noun:
        act(fold, module, "bug" if noun == "unfinished job" else "no", SETTLE)
        if noun != "running job":
            with suppress(CommandFailed):
                fold.run_jobs()
    elif noun == "leaving command":
        id, body = fold.app.encode(call)
        state.wills.add(b"page", "ann", EncodedCommand("str", b"a", id, 0, body), 1 << 62)
    else:
        id, body = fold.app.encode(reply_types(type(call))[0](call.status))
        state.receipts.add(Receipt(b"key", b"", "ann", 1 << 62, Status.OK, id, 0, body))


@pytest.mark.parametrize("is_rollback", [False, True])
@pytest.mark.parametrize("part", inventory.PARTS, ids=lambda part: part.noun)
def test_no_part_of_the_state_is_misread(release, part, is_rollback):
    writer, reader = release(STATUS + MESSAGES), release(RELABELLED + MESSAGES)
    fold = started(reader if is_rollback else writer)
    fold.upgrade(writer.app)
    storing(part.noun, writer, fold)
    switch = fold.roll_back if is_rollback else lambda: fold.upgrade(reader.app)
    named = f"as VOID, and 1 {part.noun} holds"
    is_unguarded = part is inventory.GIVEN_UP_EFFECTS and not reader.app.strict_releases
    # These are guarded only from cluster version 16 on.
    is_unguarded |= part in (inventory.DROPPED_RESULTS, inventory.DROPPED_TIMERS)
    if part.stake is inventory.Stake.SPARE or is_unguarded:
        switch()
        assert named in fold.machine.given_up[0]
    else:
        assert named in refusal(switch)
        try_again(fold, drop_values=True)
    if part.stake is inventory.Stake.UNDER_WAY:
        assert fold.app.written is writer.app
        return
    assert fold.app.written is reader.app
    for _, messages in part.items(fold.machine.state, reader.app.messages):
        assert messages[0].version == UNREADABLE_VERSION
    fold.retry_dropped()
    fold.retry_dropped(timers=True)
    assert not fold.machine.drops.counts
    for job in fold.jobs:
        with pytest.raises(Rejected):
            fold.retry_job(job.id)


@pytest.mark.parametrize("part", inventory.PARTS, ids=lambda part: part.noun)
def test_every_part_survives_a_rename_and_an_unused_member_in_both_directions(release, part):
    renamed = MESSAGES.replace("status: Status", "state: Annotated[Status, Was('status')]")
    old = release(STATUS + MESSAGES)
    new = release(LONGER + renamed.replace("return status", "return state"))
    fold = started(old)
    storing(part.noun, old, fold)
    stored = list(part.items(fold.machine.state, old.app.messages))
    fold.upgrade(new.app)
    fold.roll_back()
    assert stored and stored == list(part.items(fold.machine.state, old.app.messages))


WIDER = MESSAGES.replace("status: Status)", "status: Status, n: int = 0)").replace(
    "status: Status\n", "status: Status\n    n: int = 0\n"
)


def test_an_unused_new_argument_holds_nothing_up_after_a_rollback(release):
    old, new = release(STATUS + MESSAGES), release(STATUS + WIDER)
    fold = started(old)
    fold.upgrade(new.app)
    nouns = "dropped timer", "pending effect", "leaving command", "running job"
    for noun in nouns:
        storing(noun, new, fold)
    fold.roll_back()
    for part in (part for part in inventory.PARTS if part.noun in nouns[1:3]):
        ((_, [message]),) = part.items(fold.machine.state, old.app.messages)
        assert fold.app.decode_whole(message.id, message.body, 0).status is old.Status.PAID
    fold.retry_dropped(timers=True)
    assert (fold.machine.drops.counts.total(), fold.jobs[0].done) == (1, 1)


def test_a_dropped_timer_whose_argument_version_8_has_removed_is_not_retried(release):
    old, new = release(STATUS + WIDER), release(STATUS + MESSAGES)
    fold = started(old, rules=8)
    storing("dropped timer", old, fold)
    upgrade_under_version_8(fold, new)
    fold.upgrade(new.app)
    fold.retry_dropped(timers=True)
    assert not fold.machine.drops.counts


def test_a_former_name_stays_while_a_message_is_stored_under_it(release):
    old = release(
        STATUS + MESSAGES.replace("status: Status", "status: Annotated[Status, Was('s')]")
    )
    new = release(STATUS + MESSAGES)
    assert "is stored as 's'" in refusal(started(old, a=REMIND).upgrade, new.app)
    assert "is stored as 's'" in errors(old, new)


# Rollbacks


@pytest.mark.parametrize(
    ("before", "after", "value"),
    [
        (STATUS + account(FIELD), LONGER + account(FIELD), "Status.DISPUTED"),
        (account("x: str = ''"), account("x: str | None = ''"), "None"),
        (account("x: Literal['a'] = 'a'"), account("x: str = 'a'"), "'b'"),
        (account("x: set[int] = set()"), account("x: list[int] = []"), "[1, 1]"),
    ],
)
def test_a_rollback_names_the_actors_that_are_in_its_way(release, before, after, value):
    old, new = release(before), release(after)
    fold = started(old, a="self.cents = 1")
    fold.upgrade(new.app)
    for key in "cb":
        act(fold, new, key, f"self.x = {value}")
    assert "(Account 'b', 'c')" in refusal(fold.roll_back, drop_values=True)
    assert "is refused while an actor of Account" in way_back(old, new)
    for key in "cb":
        act(fold, new, key, "self.context.delete()")
    fold.roll_back()
    assert fold.actor(old.Account, "a").cents == 1
    fold.check_replay()


def test_renames_are_rolled_back(release):
    old = release(line("street: str") + account("x: list[Line] = []; n: int = index(0)"))
    fields = "z: Annotated[list[Row], Was('y', 'x')] = []; m: Annotated[int, Was('n')] = index(0)"
    new = release(line("road: Annotated[str, Was('street')]", "Row") + account(fields))
    fold = started(old, a="self.x = [Line('a')]")
    fold.upgrade(new.app)
    act(fold, new, "a", "self.z.append(Row('b')); self.m = 7")
    fold.roll_back()
    assert fold.actor(old.Account, "a").x == [old.Line("a"), old.Line("b")]
    assert fold.machine.read(lambda: old.Account.count(n=7)) == 1
    assert way_back(old, new) == errors(old, new) == ""
    fold.check_replay()


@pytest.mark.parametrize(
    ("cents", "action", "is_refused"),
    [(1, "pass", False), (-1, "pass", True), (1, "self.cents = 2", True)],
)
def test_a_raised_version_counts_once_a_value_has_changed(release, cents, action, is_refused):
    old = release(account())
    new = release(account("", upcaster("fields['cents'] = abs(fields['cents'])"), V1))
    fold = started(old, a=f"self.cents = {cents}", b="pass")
    fold.upgrade(new.app)
    act(fold, new, "a", action)
    if is_refused:
        assert "actors of version 1" in refusal(fold.roll_back, drop_values=True)
    else:
        fold.roll_back()
    assert "whose version rises" in way_back(old, new)
    fold.check_replay()


LAMP = """
@effect
class Order(Effect[None]): ...

class Lamp(Actor[str]):
    @command
    def light(self) -> None:
        self.context.schedule(Lamp.dim(), every=timedelta(1))
        self.context.start(Order())

    @timer
    def dim(self) -> None: ...
"""


def test_the_actors_of_a_new_class_are_dropped_only_by_name(release):
    old, new = release(account()), release(account("x: int = 0") + LAMP, "Account, Lamp")
    fold = started(old, a="self.cents = 1")
    fold.upgrade(new.app)
    act(fold, new, "a", "Lamp.at('1').light(); Lamp.at('2').light(); self.x = 1")
    assert "has 2 actors" in refusal(fold.roll_back, drop_values=True)
    assert "Account is none" in refusal(fold.roll_back, drop_actors=[new.Account])
    assert "x is gone" in refusal(fold.roll_back, drop_actors=[new.Lamp])
    assert (len(fold.effects), len(fold.machine.state.timers.schedules)) == (2, 2)
    fold.roll_back(drop_values=True, drop_actors=[new.Lamp])
    state = fold.machine.state
    assert fold.machine.dropped_values[0] == "2 Lamp actors"
    assert (state.actors_count, len(state.timers.by_id), len(state.timers.schedules)) == (1, 0, 0)
    assert "needs --drop-actors Lamp" in way_back(old, new)
    fold.check_replay()


# Migrations


@pytest.mark.parametrize("rules", [8, 9])
def test_a_migration_whose_work_was_dropped_is_neither_skipped_nor_repeated(release, rules):
    def filling(options=""):
        source = account("credit: int = 0") + migration("double", "each.cents *= 2")
        return release(source + migration("fill", "each.credit += each.cents", options))

    fold = started(release(account()), rules=rules, a="self.cents = 5")
    fold.upgrade(filling().app)
    fold.roll_back(drop_values=True)
    assert "dropped what the migration fill wrote" in refusal(fold.upgrade, filling().app)
    for _ in range(2):
        new = filling("(repeatable=True)")
        fold.upgrade(new.app)
        assert fold.actor(new.Account, "a").credit == 10
    fold.check_replay()


def test_a_migration_does_not_vouch_for_what_was_written_after_its_rollback(release):
    moving = "each.cents += former(each).x"
    source = account() + migration("move", moving)
    old, new = release(account("x: int = 0")), release(source)
    fold = started(old, a="self.x = 5")
    for _ in range(2):
        fold.upgrade(new.app)
        fold.roll_back()
    act(fold, old, "a", "self.x = 7")
    assert "move ran before a rollback" in refusal(fold.upgrade, new.app)
    new = release(source + migration("move_rest", moving, "(again=True)"))
    fold.upgrade(new.app)
    assert fold.actor(new.Account, "a").cents == 12


COPY = """
    @command(internal=True)
    def copy(self) -> None:
        if self.x < 0:
            raise Rejected("no")
        self.cents = self.x

@migration
def copy_all(context: Context) -> None:
    if any(each.x for each in Account.all()):
        context.for_each(Account.copy())
"""


@pytest.mark.parametrize("rules", [8, 9])
@pytest.mark.parametrize("has_upcaster", [False, True])
def test_a_migration_has_run_only_when_its_jobs_are_complete(release, rules, has_upcaster):
    second, third = release(account("x: int = 0", COPY)), release(account("", COPY))
    fold = started(release(account("x: int = 0")), rules=rules, a="self.x = 1", b="self.x = -1")
    assert "x is gone" in refusal(fold.upgrade, third.app)
    if has_upcaster:
        third = release(
            account("", upcaster("del fields['x']", 0, ", after='copy_all'") + COPY, V1)
        )
    if rules == 8:
        upgrade_under_version_8(fold, second)
    else:
        fold.upgrade(second.app)
    job = fold.jobs[0].id
    assert f"job {job}" in refusal(fold.upgrade, third.app)
    fold.run_jobs()
    assert f"job {job}" in refusal(fold.upgrade, third.app)
    fold.discard_job(job)
    fold.upgrade(third.app)


def test_what_a_job_wrote_counts_as_the_work_of_its_migration(release):
    new = release(account("x: int = 1; y: int = 0", COPY.replace("self.cents", "self.y")))
    fold = started(release(account("x: int = 1")), a="pass")
    fold.upgrade(new.app)
    fold.run_jobs()
    fold.roll_back(drop_values=True)
    assert "dropped what the migration copy_all wrote" in refusal(fold.upgrade, new.app)


def test_so_do_the_actors_that_its_job_has_created(release):
    job = COPY.replace("self.cents = self.x", "Lamp.at(self.key).light()")
    new = release(account("x: int = 1", job) + LAMP, "Account, Lamp")
    fold = started(release(account("x: int = 1")), a="pass")
    fold.upgrade(new.app)
    fold.run_jobs()
    fold.roll_back(drop_actors=[new.Lamp])
    assert "dropped what the migration copy_all wrote" in refusal(fold.upgrade, new.app)


# Declared types

LEVEL = "from enum import IntEnum\nclass Level(IntEnum):\n    LOW = 1\n"
INEXACT = "fees: Decimal = index(0); rate: float | None = 0; level: Level = 1"


@pytest.mark.parametrize("rules", [8, 9])
@pytest.mark.parametrize("path", ["kept", "encoded", "upcast"])
def test_a_default_gets_its_declared_type_or_is_repaired(release, rules, path):
    fields = INEXACT + "; more: list[int] = []" * (path == "encoded")
    versioned = (upcaster("pass"), V1) if path == "upcast" else ()
    new = release(LEVEL + account(fields, *versioned))
    fold = started(release(account()), rules=rules, a="pass")
    if rules == 8:
        upgrade_under_version_8(fold, new)
        assert type(fold.actor(new.Account, "a").fees) is int
        fold.apply(EntryKind.UPGRADE, BuildRecord("1", 9).encode())
    else:
        fold.upgrade(new.app)
    actor = fold.actor(new.Account, "a")
    assert [*map(type, (actor.fees, actor.rate, actor.level))] == [Decimal, float, new.Level]
    assert fold.machine.read(lambda: new.Account.count(fees=Decimal(0))) == 1
    assert list(fold.machine.snapshot(verify=True))


@pytest.mark.parametrize("is_same_code", [False, True])
@pytest.mark.filterwarnings("ignore:W303")
def test_the_repair_leaves_other_values_as_they_are(release, is_same_code):
    hook = "n: int = field(init=False, default=0)\n    def __post_init__(self): self.n = 1"
    head = "from annotated_types import Le\n" + line(hook).replace("frozen=True", "")
    old = release(head + account("x: list[int] = []; y: Line | None = None"))
    source = head + account("x: list[Annotated[int, Le(5)]] = []; y: Line | None = None")
    new = release(source)
    fold = started(old, rules=8, a="self.x = [9]; self.y = Line()")
    act(fold, old, "a", "self.y.n = 7")
    upgrade_under_version_8(fold, new)
    new = new if is_same_code else release(source)
    fold.upgrade(new.app)
    with pytest.raises(Rejected):
        act(fold, new, "a", "self.x.append(1); raise Rejected('no')")
    actor = fold.actor(new.Account, "a")
    assert (actor.x, actor.y.n) == ([9], 7)


# Preparations


@pytest.mark.parametrize("is_corrected", [False, True])
@pytest.mark.parametrize(
    ("source", "spoil", "correct"),
    [
        (LONGER + account(FIELD), "self.x = Status.DISPUTED", "self.x = Status.PAID"),
        (
            LONGER + account("y: Annotated[Status, Was('x')] = Status.HELD"),
            "self.y = Status.DISPUTED",
            "self.context.delete()",
        ),
        (STATUS + account(FIELD, upcaster("pass"), V1), "self.cents += 1", "self.cents -= 1"),
    ],
    ids=["member", "rename", "version"],
)
def test_a_preparation_changes_no_verdict(
    release, monkeypatch, source, spoil, correct, is_corrected
):
    monkeypatch.setattr(preparation, "SMALL_ACTORS", 0)
    old, new = release(STATUS + account(FIELD)), release(source)

    def outcomes(prepares):
        fold = started(old, a="pass", b="self.x = Status.PAID", c="pass")
        fold.upgrade(old.app)  # It gives the machine a way to load builds.
        fold.offered.append(new.app)
        machine = fold.machine
        upgrade = BuildRecord("2", 9).encode(), old, ["self.cents = 3"]
        rollback = b"", new, [spoil, correct][: 1 + is_corrected]
        for body, module, actions in upgrade, rollback:
            assert not prepares or machine.begin_preparing(body or machine.state.previous_build)
            for action in actions:
                if prepares:
                    machine.prepare_slice(9)
                    machine.preparation.check()
                act(fold, module, "a", action)
            fold.apply(EntryKind.UPGRADE, body)
            yield machine.refused_build, machine.state_digest()
        assert (fold.app.written is old.app) == is_corrected

    assert list(outcomes(True)) == list(outcomes(False))
