"""Releases changes of unit whose inverses are right, wrong, raising or missing, and rolls them back.

Plain integers predict each verdict and each value. If a rollback cannot succeed, the history does what
the manual says: it releases the right inverse, and then returns to the last good code.
"""

from functools import partial
from itertools import count
from typing import NamedTuple

from leftfold.actors.protocol.build_record import dropping_values, undoing_migrations
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.testing import UpgradeRefused

from ..findings import expect
from ..release_histories import load_source
from ..review_histories import attempt

KEYS = "a", "b", "c"
LOSS = "would not survive the way back"
INVERSES = {"right": "{} // 10", "wrong": "{} + 1", "raising": "{} // 0"}
PARTS = {"field": ["balance"], "objects": ["coin"], "migration": ["bonus", "timer"], "rename": []}
"""The values that each kind of change multiplies by ten."""

SOURCE = """
from datetime import timedelta
from leftfold import *

class Coin:
    def __init__(self, value):
        self.{worth} = value

class Purse(Actor[str], version={version}):
    balance: int = 0
    bonus: int = 0
    coins: list = []

    @command
    def put(self, balance: int, coin: int, bonus: int, timer: int) -> None:
        self.balance, self.bonus = balance, bonus
        if not self.coins:
            self.coins = 2 * [Coin(0)]
            self.context.set_timer(Purse.pay(timer), after=timedelta(days=10_000))
        self.coins[0].{worth} = coin

    @timer
    def pay(self, amount: int) -> None: ...
{upcasters}
{migrations}
app = App(actors=[Purse], name="purses", renamed={renamed})
WORTH, BUILD = "{worth}", {build}
"""
UPCASTER = """
    @upcast(from_version={version}{of})
    @staticmethod
    def up_{number}(fields):
        return fields | {{"{name}": 10 * fields["{name}"]}}
"""
UPCASTER_INVERSE = """
    @inverse(up_{number})
    @staticmethod
    def down_{number}(fields):
        return fields | {{"{name}": {result}}}
"""
MIGRATION = """
@migration(again=True)
def scale_{number}() -> None:
    for purse in Purse.all():
        purse.bonus *= 10
        for old in take_timers(purse, "pay"):
            purse.context.set_timer(Purse.pay(10 * old.arguments["amount"]), at=old.due)
"""
MIGRATION_INVERSE = """
@inverse(scale_{number})
def unscale_{number}() -> None:
    for purse in Purse.all():
        purse.bonus = {bonus}
        for new in take_timers(purse, "pay"):
            restore_timer(new, "pay", {{"amount": {amount}}})
"""


class Change(NamedTuple):
    kind: str
    inverse: str
    """A key of INVERSES, or "missing"."""


def source_of(changes, build):
    """Return the module of the build that has made all these changes."""
    renames = [change.kind for change in changes].count("rename")
    worth, upcasters, migrations, version = f"worth_{renames}", "", "", 0
    for number, (kind, quality) in enumerate(changes):
        undo = INVERSES.get(quality, "").format
        if kind == "migration":
            migrations += MIGRATION.format(number=number)
            results = {"bonus": undo("purse.bonus"), "amount": undo('new.arguments["amount"]')}
            migrations += MIGRATION_INVERSE.format(number=number, **results)
        elif kind != "rename":
            name, of = (worth, ", of=Coin") if kind == "objects" else ("balance", "")
            upcasters += UPCASTER.format(version=version, of=of, number=number, name=name)
            if quality != "missing":
                result = undo(f'fields["{name}"]')
                upcasters += UPCASTER_INVERSE.format(number=number, name=name, result=result)
            version += 1
    renamed = {f"Coin.worth_{number}": f"worth_{number + 1}" for number in range(renames)}
    return SOURCE.format(
        worth=worth,
        version=version,
        upcasters=upcasters,
        migrations=migrations,
        renamed=renamed,
        build=build,
    )


class InverseHistory:
    def __init__(self, rng, told):
        self.rng = rng
        self.told = told
        self.builds = count()
        self.changes = []
        self.module = self.build()
        self.purses = {}
        self.scenario = None

    def build(self):
        return self.load(source_of(self.changes, next(self.builds)))

    def run(self, scenario, releases):
        self.scenario = scenario
        for key in KEYS:
            self.put(key)
        for _ in range(releases):
            good = self.module
            self.release()
            for key in self.rng.sample(KEYS, self.rng.randrange(3)):
                self.put(key)
            if self.rng.random() < 0.3:
                scenario.restart()
            if self.rng.random() < 0.8:
                self.go_back(good)
            self.check_state()

    def put(self, key):
        """Most values are whole in the older unit too."""
        draws = (10 * self.rng.randint(10, 99) + self.rng.choice((0, 0, 0, 0, 5)) for _ in range(4))
        values = dict(zip(("balance", "coin", "bonus", "timer"), draws, strict=True))
        self.scenario.ask(key, self.module.Purse.put(**values))
        self.purses[key] = values | {"timer": self.purses.get(key, values)["timer"]}

    def check_state(self):
        machine = self.scenario.machine
        timers = {each.key.decode(): each for each in machine.state.timers.by_id.values()}
        for key, expected in self.purses.items():
            purse, timer = self.scenario.actor(self.module.Purse, key), timers[key]
            expect("sharing", purse.coins[0] is purse.coins[1], True)
            expect("attributes", [*vars(purse.coins[0])], [self.module.WORTH])
            found = {
                "balance": purse.balance,
                "coin": getattr(purse.coins[0], self.module.WORTH),
                "bonus": purse.bonus,
                "timer": machine.app.decode(timer.message_id, timer.body).amount,
            }
            expect(f"values of {key}", found, expected)

    def release(self):
        kind = self.rng.choice([*PARTS])
        qualities = ["right", *INVERSES, *(["missing"] if kind != "migration" else [])]
        self.changes.append(
            Change(kind, "right" if kind == "rename" else self.rng.choice(qualities))
        )
        self.told.append(f"release {self.changes[-1]}")
        self.module = self.build()
        self.upgrade(self.module)
        self.convert(lambda value: 10 * value)
        self.check_state()

    def convert(self, function):
        for values in self.purses.values():
            values |= {part: function(values[part]) for part in PARTS[self.changes[-1].kind]}

    def go_back(self, good):
        kind, quality = self.changes[-1]
        undo = (lambda value: value + 1) if quality == "wrong" else (lambda value: value // 10)
        values = [each[part] for each in self.purses.values() for part in PARTS[kind]]
        losses = [LOSS] if any(10 * undo(value) != value for value in values) else []
        switch = partial(self.roll_back, good)
        if quality in ("raising", "missing"):
            self.told.append("roll back in vain, and release the inverse")
            attempt(
                partial(switch, True), ["ZeroDivisionError" if quality == "raising" else "@inverse"]
            )
            self.check_state()
            self.changes[-1] = Change(kind, "right")
            self.module = self.build()
            self.upgrade(self.module)
            reasons = ["--undo-migrations"] if kind == "migration" else losses
            switch = (
                partial(self.activate, good)
                if attempt(partial(self.upgrade, good), reasons)
                else None
            )
        self.told.append(f"go back, with {losses or 'no loss'}")
        if switch and attempt(partial(switch, False), losses):
            self.check_state()
            switch(True)
        self.convert(undo)
        self.changes.pop()
        self.module = good

    # What differs on a simulated cluster

    def load(self, source):
        return load_source(source)

    def upgrade(self, module):
        self.scenario.upgrade(module.app)

    def roll_back(self, module, drop_values):
        self.scenario.roll_back(drop_values=drop_values)

    def activate(self, module, drop_values):
        """Do as `leftfold upgrade --now --undo-migrations`, after that build was refused."""
        body = undoing_migrations(self.scenario.log[-1].body)
        self.scenario.apply(EntryKind.UPGRADE, dropping_values(body) if drop_values else body)
        if reason := self.scenario.machine.refused_build:
            raise UpgradeRefused(reason)
