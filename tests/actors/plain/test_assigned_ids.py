"""The log assigns ids to names, and they survive collisions, upgrades, renames, snapshots and
posts."""

import itertools
import sys
from types import ModuleType
from zlib import crc32

import pytest

from leftfold import Folded, Rejected
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.schema.compatibility import compare
from leftfold.actors.testing import carry

NUMBERS = itertools.count()


def colliding_names():
    """Two methods of Account whose names have the same hash; the first one sorts first."""
    seen = {}
    for number in itertools.count():
        name = f"pay_{number}"
        other = seen.setdefault(crc32(f"Account.{name}".encode()) % (1 << 15), name)
        if other != name:
            return sorted((other, name))


FIRST, SECOND = colliding_names()


@pytest.fixture
def load(monkeypatch):
    def load(source):
        module = ModuleType(f"plain_app_{next(NUMBERS)}")
        monkeypatch.setitem(sys.modules, module.__name__, module)
        exec(f"from leftfold import *\n{source}", vars(module))  # noqa: S102
        return module

    return load


def bank(*methods, head="Account(Actor[str])", cents="0"):
    lines = "".join(
        f"""
    @command({options})
    def {name}(self, cents: int) -> int:
        if cents < 0:
            raise Rejected("{name}")
        self.cents += {factor} * cents
        return self.cents
"""
        for name, factor, options in methods
    )
    return f"class {head}:\n    cents: int = {cents}\n{lines}\napp = App(actors=[{head.partition('(')[0]}])"


def upgrade(fold, module):
    """Activate another build; returns why it was refused, if it was."""
    active = fold.machine.app
    fold.machine.load = lambda record: module.app if record.name == module.__name__ else active
    fold.apply(EntryKind.UPGRADE, BuildRecord(module.__name__, NEWEST).encode())
    return fold.machine.refused_build


def test_colliding_names_get_distinct_ids_and_keep_them(load):
    old, new = load(bank((SECOND, 1, ""))), load(bank((FIRST, 100, ""), (SECOND, 1, "")))
    fold = Folded(old.app)
    getattr(fold.at(old.Account, "a"), SECOND)(1)
    assert not upgrade(fold, new)
    assert fold.app.ids[f"Account.{SECOND}"] == old.app.ids[f"Account.{SECOND}"]
    assert fold.app.ids != new.app.ids, "a new log would have given them other ids"
    fold.machine = Machine.restore(new.app, None, fold.machine.seed, fold.machine.snapshot())
    account = fold.at(new.Account, "a")
    assert (getattr(account, SECOND)(1), getattr(account, FIRST)(1)) == (2, 102)


def test_clusters_with_different_histories_post_to_each_other(load):
    source = bank((FIRST, 100, ""), (SECOND, 1, "")).replace(
        "app = App(actors=[Account])",
        f"""
class Sender(Actor[str]):
    reasons: list[str] = []

    @command
    def post(self, to: str, cents: int) -> None:
        self.context.post(to, "a", Account.{SECOND}(cents))

    @command
    def leave(self) -> None:
        self.context.delete()

    @returned(Account.{SECOND})
    def came_back(self, command: object, returned: Returned) -> None:
        self.reasons.append(f"{{returned.reason}} {{command.cents}}")

app = App(actors=[Account, Sender])""",
    )
    new = load(source)
    clusters = {"east": Folded(load(bank((SECOND, 1, ""))).app), "west": Folded(new.app)}
    assert not upgrade(clusters["east"], new)
    assert clusters["east"].app.ids != clusters["west"].app.ids
    for name, other in itertools.permutations(clusters):
        sender = clusters[name].at(new.Sender, "s")
        sender.post(other, 7)
        sender.post(other, -1)
    carry(clusters)
    for fold in clusters.values():
        assert fold.actor(new.Account, "a").cents == 7
        assert fold.actor(new.Sender, "s").reasons == [f"{SECOND} -1"]

    west = clusters["west"]
    sender = west.at(new.Sender, "s")
    sender.post("east", -2)
    sender.leave()
    sender.post("east", -3)
    west.machine = Machine.restore(new.app, None, west.machine.seed, west.machine.snapshot())
    carry(clusters)
    assert west.actor(new.Sender, "s").reasons == [f"{SECOND} -3"]
    [parked] = west.machine.state.timers.parked.values()
    assert "A112" in parked.failure
    west.machine.state.timers.unpark(parked.timer_id)
    west.advance()
    assert len(west.machine.state.timers.parked) == len(west.actor(new.Sender, "s").reasons) == 1


def test_a_rename_is_declared_and_keeps_the_data_and_the_ids(load):
    old = load(bank(("pay", 1, "")))
    fold = Folded(old.app)
    fold.at(old.Account, "a").pay(5)
    undeclared = load(bank(("deposit", 1, ""), head="Wallet(Actor[str])"))
    assert "lacks" in upgrade(fold, undeclared)
    messages = " ".join(
        change.sentence for change in compare(old.app.schema(), undeclared.app.schema())
    )
    assert 'was="Account"' in messages and 'was="pay"' in messages
    new = load(bank(("deposit", 1, "was='pay'"), head="Wallet(Actor[str], was='Account')"))
    assert not upgrade(fold, new)
    assert fold.at(new.Wallet, "a").deposit(1) == 6
    assert fold.machine.state.ids["Account.pay"] == fold.app.ids["Wallet.deposit"]
    assert not any(
        change.breaks
        for change in compare(old.app.schema(), new.app.numbered(old.app.ids).schema())
    )


def test_an_app_with_message_classes_moves_to_plain_methods(load):
    old = load("""
@message(id=2)
class Pay(Command[None]):
    cents: int

@actor(id=1, key=str)
class Account:
    cents: int = 0

    @handler
    def pay(self, command: Pay, context: Context) -> None:
        self.cents += command.cents

app = App(actors=[Account])
""")
    fold = Folded(old.app)
    fold.ask("a", old.Pay(5))
    for number, new in enumerate(
        [bank(("pay", 1, "id=2"), head="Account(Actor[str], id=1)"), bank(("pay", 1, ""))]
    ):
        module = load(new)
        assert not upgrade(fold, module)
        assert fold.at(module.Account, "a").pay(1) == 6 + number
        assert list(fold.app.commands) == [2]
    assert not upgrade(fold, old)
    fold.ask("a", old.Pay(1))
    assert fold.actor(old.Account, "a").cents == 8


def test_an_explicit_id_that_the_log_has_already_assigned_is_refused(load):
    old = load(bank(("pay", 1, "")))
    taken = old.app.ids["Account.pay"]
    new = load(bank(("other", 1, f"id={taken}")))
    assert f"has given the id {taken} to Account.pay" in upgrade(Folded(old.app), new)


def test_an_upgrade_builds_a_new_index_or_names_the_duplicates(load):
    old = load(bank(("pay", 1, "")))
    fold = Folded(old.app)
    for key in "abc":
        fold.at(old.Account, key).pay(7 if key != "b" else 1)
    new = load(bank(("pay", 1, ""), cents="index(0, unique=True)"))
    assert "Account.cents is to be unique, but 'a' and 'c' both have 7" in upgrade(fold, new)
    fold.at(old.Account, "c").pay(1)
    assert not upgrade(fold, new)
    assert fold.machine.read(lambda: [account.key for account in new.Account.find(cents=8)]) == [
        "c"
    ]
    with pytest.raises(Rejected, match="another Account"):
        fold.at(new.Account, "a").pay(1)
