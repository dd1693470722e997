"""The inverses of upcasters take actors, objects and messages back, and lose nothing in silence."""

from contextlib import suppress
from decimal import Decimal

import pytest
from samples.builds import build_from

from leftfold import DefinitionError, Folded, GaveUp
from leftfold.actors.machine_state.receipts import Receipt
from leftfold.actors.post import EncodedCommand
from leftfold.actors.protocol.build_record import BuildRecord, dropping_values
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.releases.converting.stored_messages import other_events
from leftfold.actors.releases.judging.inventory import PARTS
from leftfold.testing import CommandFailed, ReleaseWarning, UpgradeRefused

EUROS = """
    class Account(Actor[str]):
        euros: int = 0

        @command
        def pay(self, cents: int) -> None:
            self.euros += cents // 100

        @query
        def balance(self) -> int:
            return 100 * self.euros
"""
CENTS = """
    class Account(Actor[str], version=1):
        cents: int = 0

        @command
        def pay(self, cents: int) -> None:
            self.cents += cents

        @query
        def balance(self) -> int:
            return self.cents

        @upcast(from_version=0, drops=["euros"])
        @staticmethod
        def from_euros(fields):
            return {"cents": 100 * fields["euros"]}
        INVERSE
"""
TO_EUROS = """
        @inverse(from_euros)
        @staticmethod
        def to_euros(fields):
            return RESULT
"""
RIGHT = '{"euros": fields["cents"] // 100}'


@pytest.fixture
def build(monkeypatch):
    return lambda source, actor="Account": build_from(
        monkeypatch, source, f"app = App(actors=[{actor}])"
    )


def cents(result=RIGHT):
    return CENTS.replace("INVERSE", TO_EUROS.replace("RESULT", result) if result else "")


def released(build, result=RIGHT, paid=500):
    old = build(EUROS)
    fold = Folded(old.app)
    fold.at(old.Account, "a").pay(1_000)
    new = build(cents(result))
    fold.upgrade(new.app)
    fold.at(new.Account, "a").pay(paid)
    return fold, old, new


def test_a_new_version_goes_back_after_traffic_and_forward_again(build):
    fold, old, new = released(build)
    fold.at(new.Account, "b").pay(200)
    fold.roll_back()
    assert [fold.actor(old.Account, key).euros for key in "ab"] == [15, 2]
    fold.upgrade(new.app)
    assert fold.at(new.Account, "a").balance() == 1_500
    fold.check_replay()


def test_a_value_that_would_not_return_is_named_and_needs_consent(build):
    fold, old, new = released(build, paid=50)
    loss = r"Account\.cents would not survive the way back in 1 Account actor .* 1050 would become 1000"
    with pytest.raises(UpgradeRefused, match=f"{loss}.*--back --drop-values"):
        fold.roll_back()
    assert fold.at(new.Account, "a").balance() == 1_050
    with pytest.warns(ReleaseWarning, match=loss):
        fold.roll_back(drop_values=True)
    assert fold.actor(old.Account, "a").euros == 10
    fold.check_replay()


@pytest.mark.filterwarnings("ignore::leftfold.testing.ReleaseWarning")
@pytest.mark.parametrize(
    ("result", "reason"),
    [
        ("1 / 0", "the inverse Account.to_euros failed: ZeroDivisionError"),
        ("__import__('time').time()", "the inverse Account.to_euros failed: .*time"),
        ("None", "returned NoneType, not a dict"),
        ('{"euro": 1}', "writes 'euro', which version 0 lacks"),
        ('{"euros": "ten"}', "cannot read the stored Account 'a'"),
    ],
)
def test_a_faulty_inverse_changes_nothing_even_with_consent(build, result, reason):
    fold, _, new = released(build, result)
    with pytest.raises(UpgradeRefused, match=f"{reason}.*in the active code"):
        fold.roll_back(drop_values=True)
    assert fold.at(new.Account, "a").balance() == 1_500
    fold.check_replay()


@pytest.mark.parametrize("drop_values", [False, True])
def test_under_version_17_no_inverse_runs_and_the_rollback_stays_refused(build, drop_values):
    old, new = build(EUROS), build(cents())
    fold = Folded(old.app, rules=17)
    fold.offered.append(new.app)
    fold._activate(BuildRecord("1", 17).encode(), "upgrade")
    fold.at(new.Account, "a").pay(500)
    with pytest.raises(UpgradeRefused, match="version 1"):
        fold.roll_back(drop_values=drop_values)
    assert fold.at(new.Account, "a").balance() == 500
    fold.check_replay()


def test_an_inverse_that_keeps_state_is_refused_with_its_release(build):
    old = build(EUROS)
    fold = Folded(old.app)
    new = build(cents('SEEN.append(1) or {"euros": len(SEEN)}') + "\n    SEEN = []")
    with pytest.raises(UpgradeRefused, match="to_euros keeps state between its calls in SEEN"):
        fold.upgrade(new.app)


@pytest.mark.parametrize("paid", [500, 50])
def test_an_inverse_can_be_added_afterwards(build, paid):
    fold, old, _ = released(build, result="", paid=paid)
    with pytest.raises(UpgradeRefused, match="an @inverse in the active code"):
        fold.roll_back(drop_values=True)
    fold.upgrade(build(cents()).app)
    if paid % 100:
        with pytest.raises(UpgradeRefused, match="--now --drop-values"):
            fold.upgrade(old.app)
        record = BuildRecord(str(len(fold.offered) - 1), NEWEST)
        fold._activate(dropping_values(record.encode()), "upgrade")
    else:
        fold.upgrade(old.app)
    assert fold.actor(old.Account, "a").euros == 10 + paid // 100
    fold.check_replay()


def test_inverses_of_several_versions_run_in_reverse_with_their_types(build):
    old = build(EUROS)
    fold = Folded(old.app)
    fold.at(old.Account, "a").pay(1_000)
    source = (
        cents()
        .replace("version=1)", "version=2)")
        .replace("cents: int = 0", "amount: Decimal = Decimal(0)")
    )
    source += """
        @upcast(from_version=1, drops=["cents"])
        @staticmethod
        def from_cents(fields):
            return {"amount": Decimal(fields["cents"]) / 100}

        @inverse(from_cents, types={"amount": Decimal})
        @staticmethod
        def to_cents(fields):
            return {"cents": int(100 * fields["amount"])}
    """
    new = build(source.replace("self.cents += cents", "self.amount += Decimal(cents) / 100"))
    fold.upgrade(new.app)
    fold.at(new.Account, "a").pay(200)
    assert fold.actor(new.Account, "a").amount == Decimal(12)
    fold.roll_back()
    assert fold.actor(old.Account, "a").euros == 12


# Objects

WORLD = """
    class World:
        def __init__(self):
            self.players, self.ranking = {}, []

    class Shard(Actor[str], version=VERSION):
        world: World = field(default_factory=World)

        @command
        def gain(self, name: str, xp: int) -> None:
            if name not in self.world.players:
                self.world.players[name] = Player(self.world)
                self.world.ranking.append(self.world.players[name])
            self.world.players[name].gain(xp)
"""
FLAT = """
    class Player:
        SLOTS
        def __init__(self, world):
            self.world, self.xp, self.log = world, 0, []

        def gain(self, xp):
            self.xp += xp
""" + WORLD.replace("VERSION", "0")
SPLIT = (
    """
    class Progress:
        def __init__(self, xp=0):
            self.xp, self.best = xp, 0

    class Player:
        SLOTS
        def __init__(self, world):
            self.world, self.progress, self.log = world, Progress(), ["split"]

        def gain(self, xp):
            self.progress.xp += xp
            if xp > 100:
                self.progress.best = xp
"""
    + WORLD.replace("VERSION", "1")
    + """
        @upcast(from_version=0, of=Player, drops=["xp"])
        @staticmethod
        def split(old):
            old["log"].append("split")
            old["progress"] = Progress(old.pop("xp"))
            return old

        @inverse(split)
        @staticmethod
        def unsplit(new):
            new["log"].pop()
            new["xp"] = new.pop("progress").xp
            return new
"""
)


def split_world(build, slots=False):
    def with_slots(source, name):
        return source.replace("SLOTS", f'__slots__ = ("world", "log", "{name}")' if slots else "")

    old = build(with_slots(FLAT, "xp"), "Shard")
    fold = Folded(old.app)
    fold.at(old.Shard, "s").gain("ann", 5)
    new = build(with_slots(SPLIT, "progress"), "Shard")
    fold.upgrade(new.app)
    return fold, old, new


@pytest.mark.parametrize("slots", [False, True])
def test_objects_go_back_and_keep_their_sharing(build, slots):
    fold, old, new = split_world(build, slots)
    for name in "ann", "bob":
        fold.at(new.Shard, "s").gain(name, 2)
    fold.roll_back()
    fold.at(old.Shard, "s").gain("ann", 1)
    world = fold.actor(old.Shard, "s").world
    assert [(type(each), each.xp, each.log) for each in world.ranking] == [
        (old.Player, 8, []),
        (old.Player, 2, []),
    ]
    assert world.ranking[0] is world.players["ann"] and world.ranking[0].world is world
    assert not hasattr(world.ranking[0], "progress")
    fold.check_replay()


def test_a_refusal_leaves_the_objects_that_an_inverse_changes_in_place(build):
    fold, _, new = split_world(build)
    fold.at(new.Shard, "s").gain("ann", 500)
    with pytest.raises(UpgradeRefused, match=r"Progress\.best would not .* 500 would become 0"):
        fold.roll_back()
    assert fold.actor(new.Shard, "s").world.players["ann"].log == ["split"]


def test_the_inverse_of_an_actor_with_objects_gets_plain_fields_and_objects(build):
    def with_objects(source):
        return source.replace(
            ": int = 0\n",
            ": int = 0\n        notes: list = field(default_factory=lambda: 2 * [[]])\n",
        )

    old = build(with_objects(EUROS))
    fold = Folded(old.app)
    fold.at(old.Account, "a").pay(1_000)
    source = with_objects(cents()).replace("return {", 'return {"notes": fields["notes"], ')
    new = build(source)
    fold.upgrade(new.app)
    fold.at(new.Account, "a").pay(100)
    fold.roll_back()
    account = fold.actor(old.Account, "a")
    assert account.euros == 11 and account.notes[0] is account.notes[1]


# Messages

MESSAGES = """
    @message(id=1, version=VERSION)
    class Refund:
        UNIT: int
        UPCASTERS

    @event(version=VERSION)
    class Promised:
        UNIT: int
        UPCASTERS

    @effect(version=VERSION)
    class Transfer(Effect[None]):
        UNIT: int
        UPCASTERS

    @message(id=2)
    class Promise(Command[None]):
        cents: int

    @actor(id=1, key=str, emits=[Promised])
    class Account:
        refunded: int = 0

        @handler
        def promise(self, command: Promise, context: Context) -> None:
            amount = command.cents // FACTOR
            context.set_timer(Refund(amount), after=timedelta(hours=1))
            context.start(Transfer(amount))
            context.emit(Promised(amount))

        @on_timer
        def refund(self, timer: Refund, context: Context) -> None:
            self.refunded += timer.UNIT * FACTOR

        @on_result
        def transferred(self, effect: Transfer, result: None | GaveUp, context: Context) -> None: ...
"""
UPCASTERS = """
        @upcast(from_version=0, drops=["euros"])
        @staticmethod
        def from_euros(fields):
            return {"cents": 100 * fields["euros"]}
""" + TO_EUROS.replace("RESULT", RIGHT)


def in_unit(source, unit):
    values = ("0", unit, "100", "") if unit == "euros" else ("1", unit, "1", UPCASTERS)
    for name, value in zip(("VERSION", "UNIT", "FACTOR", "UPCASTERS"), values, strict=True):
        source = source.replace(name, value)
    return source


def with_messages(build, paid):
    old = build(in_unit(MESSAGES, "euros"))
    fold = Folded(old.app)
    fold.ask("a", old.Promise(300))
    new = build(in_unit(MESSAGES, "cents"))
    fold.upgrade(new.app)
    fold.ask("a", new.Promise(paid))
    return fold, old, new


def event_versions(fold):
    return [
        item.messages[0].version for item in other_events(fold.machine.state, fold.app.messages)
    ]


def finish_all(fold):
    effects = fold.effects
    for effect in effects:
        fold.finish(effect, None)
    fold.advance(seconds=3_600)
    return effects


def test_pending_timers_effects_and_events_go_back(build):
    fold, old, _ = with_messages(build, 400)
    fold.roll_back()
    assert event_versions(fold) == [0, 0]
    assert finish_all(fold) == [old.Transfer(3), old.Transfer(4)]
    assert fold.actor(old.Account, "a").refunded == 700
    fold.check_replay()


def test_a_pending_message_that_would_change_needs_consent(build):
    fold, old, new = with_messages(build, 450)
    with pytest.raises(
        UpgradeRefused, match=r"1 pending effect, as 450 would become 400.*1 pending timer"
    ):
        fold.roll_back()
    assert fold.effects == [new.Transfer(300), new.Transfer(450)]
    with pytest.warns(ReleaseWarning) as caught:
        fold.roll_back(drop_values=True)
    assert any("1 retained event. Those keep their version" in str(each.message) for each in caught)
    assert event_versions(fold) == [0, 1]
    assert finish_all(fold) == [old.Transfer(3), old.Transfer(4)]
    assert fold.actor(old.Account, "a").refunded == 700
    fold.check_replay()


JOBS = """
    @message(id=1, version=VERSION)
    class Credit(Command[None]):
        UNIT: int
        UPCASTERS

    @message(id=2)
    class CreditAll(Command[None]):
        amount: int

    @actor(id=1, key=str)
    class Account:
        total: int = 0

        @handler
        def credit(self, command: Credit, context: Context) -> None:
            self.total += command.UNIT * FACTOR

        @handler
        def credit_all(self, command: CreditAll, context: Context) -> None:
            context.for_each(Credit(command.amount))
"""


@pytest.mark.filterwarnings("ignore:W206")
def test_a_running_job_goes_back(build):
    old = build(in_unit(JOBS, "euros"))
    fold = Folded(old.app)
    new = build(in_unit(JOBS, "cents"))
    fold.upgrade(new.app)
    fold.ask("a", new.CreditAll(300))
    assert fold.machine.state.jobs.running
    fold.roll_back()
    fold.run_jobs()
    assert fold.actor(old.Account, "a").total == 300
    fold.check_replay()


@pytest.mark.parametrize(
    ("source", "error"),
    [
        (cents().replace("@inverse(from_euros)", "@inverse(print)"), "give the upcaster"),
        (cents() + TO_EUROS.replace("def to_euros", "def other"), "both the inverse"),
        (cents().replace("to_euros(fields)", "to_euros()"), "one argument"),
    ],
)
def test_a_mistaken_inverse_is_refused(build, source, error):
    with pytest.raises(DefinitionError, match=error):
        build(source)


@pytest.mark.filterwarnings("ignore::leftfold.testing.ReleaseWarning")
def test_an_inverse_cannot_change_the_modules_of_its_build(build):
    old = build(EUROS)
    fold = Folded(old.app)
    fold.at(old.Account, "a").pay(1_000)
    helper = "\n    SEEN = []\n    def note(): SEEN.append(1)"
    new = build(cents(f"globals()['note']() or {RIGHT}") + helper)
    fold.upgrade(new.app)
    with pytest.raises(UpgradeRefused, match=r"to_euros failed: .*has changed shop\.SEEN"):
        fold.roll_back()
    assert new.SEEN == []


REJECTING = MESSAGES.replace(
    "self.refunded += timer.UNIT * FACTOR", "raise Rejected('no')"
).replace("context: Context) -> None: ...", "context: Context) -> None: raise Rejected('no')")

UNAWAITED = """
    @effect(version=VERSION)
    class Transfer(Effect[None]):
        UNIT: int
        UPCASTERS

    class Account(Actor[str]):
        @command
        def pay(self, amount: int) -> None:
            self.context.start(Transfer(amount))
"""


def holding(build, noun, paid):
    """Return a state whose part of this name has an amount of the new version."""
    source = JOBS if noun == "leaving command" else REJECTING
    if noun == "given-up effect":
        source = UNAWAITED
    old = build(in_unit(source, "euros"))
    fold = Folded(old.app)
    new = build(in_unit(source, "cents"))
    fold.upgrade(new.app)
    if noun == "leaving command":
        id, body = fold.app.encode(new.Credit(paid))
        will = EncodedCommand("str", b"a", id, 1, body)
        fold.machine.state.wills.add(b"page", "ann", will, 1 << 62, is_admitted=True)
        return fold
    if noun == "given-up effect":
        fold.at(new.Account, "a").pay(paid)
        fold.finish(fold.effects[0], GaveUp())
        return fold
    fold.ask("a", new.Promise(paid))
    with suppress(CommandFailed):
        fold.finish(fold.effects[0], None)
    with suppress(CommandFailed):
        fold.advance(seconds=3_600)
    return fold


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("paid", [400, 450])
@pytest.mark.parametrize(
    "noun", ["leaving command", "dropped timer", "dropped result", "given-up effect"]
)
def test_work_that_is_owed_goes_back(build, noun, paid):
    fold = holding(build, noun, paid)
    if paid % 100:
        with pytest.raises(UpgradeRefused, match=f"1 {noun}, as 450 would become 400"):
            fold.roll_back()
    fold.roll_back(drop_values=bool(paid % 100))
    part = next(part for part in PARTS if part.noun == noun)
    ((_, (message, *_)),) = part.items(fold.machine.state, fold.app.messages)
    assert fold.app.decode(message.id, message.body, message.version).euros == 4


PRICES = """
    class Price:
        def __init__(self, cents):
            self.cents = cents

    PRICES = {"tea": Price(CENTS)}

    class Shop(Actor[str], version=VERSION):
        sold: list = field(default_factory=list)

        @command
        def sell(self) -> None:
            self.sold.append(PRICES["tea"])
"""
UNCHANGING = """
        @upcast(from_version=0, of=Price)
        @staticmethod
        def forward(fields):
            return fields

        @inverse(forward)
        @staticmethod
        def backward(fields):
            return fields
"""


@pytest.mark.filterwarnings("ignore::leftfold.testing.ReleaseWarning")
@pytest.mark.parametrize("was_restored", [False, True])
def test_a_round_trip_does_not_depend_on_how_the_build_became_active(monkeypatch, was_restored):
    """A replica that has restarted since does not know that."""
    older = PRICES.replace("CENTS", "1").replace("VERSION", "0")
    newer = PRICES.replace("CENTS", "2").replace("VERSION", "1") + UNCHANGING
    old = build_from(monkeypatch, older, "app = App(actors=[Shop], follow=['shop.PRICES'])")
    fold = Folded(old.app)
    new = build_from(monkeypatch, newer, "app = App(actors=[Shop])")
    fold.upgrade(new.app)
    fold.at(new.Shop, "a").sell()
    new.app.shapes.names.is_restored = was_restored
    with pytest.raises(UpgradeRefused, match="upcasting it again fails"):
        fold.roll_back()


ANSWERS = """
    @message(id=1, version=VERSION)
    class Balance:
        UNIT: int
        UPCASTERS

    @message(id=2)
    class Pay(Command[Balance]): ...

    @actor(id=1, key=str)
    class Account:
        @handler
        def pay(self, command: Pay, context: Context) -> Balance:
            return Balance(0)
"""


def test_a_stored_answer_goes_back_unless_it_would_change(build):
    fold = Folded(build(in_unit(ANSWERS, "euros")).app)
    new = build(in_unit(ANSWERS, "cents"))
    fold.upgrade(new.app)
    for key, paid in (b"whole", 400), (b"odd", 450):
        id, body = fold.app.encode(new.Balance(paid))
        fold.machine.state.receipts.add(Receipt(key, b"", "", 1 << 62, 0, id, 1, body))
    with pytest.warns(ReleaseWarning, match="1 stored answer. Those keep their version"):
        fold.roll_back()
    whole, odd = fold.machine.state.receipts.by_key.values()
    assert fold.app.decode(id, whole.body, whole.version).euros == 4
    assert (odd.version, odd.body) == (1, body)
