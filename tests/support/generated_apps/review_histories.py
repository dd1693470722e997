"""Short histories for the checks that a line of releases seldom reaches: those of what migrations have
done, and those of the keys of events that have outlived their actors.

Each has a small app of its own. Its oracle says what the author meant, in plain Python.
"""

from attrs import Factory, define, frozen

from leftfold.actors.protocol.build_record import dropping_values
from leftfold.actors.protocol.slot_layout import EntryKind, events_of
from leftfold.testing import Scenario, UpgradeRefused

from .findings import Wrong, expect

DAY_S = 86_400


def attempt(activate, reasons):
    """Return the refusal, if any. There must be one exactly if there are reasons, and name one."""
    try:
        activate()
    except UpgradeRefused as refused:
        if not any(reason in str(refused) for reason in reasons):
            raise Wrong("a wrong refusal", f"{refused}; expected {reasons}") from None
        return str(refused)
    if reasons:
        raise Wrong("a missing refusal", reasons)
    return ""


def consent(scenario):
    """Repeat the upgrade that was just refused, with `--drop-values`."""
    scenario.apply(EntryKind.UPGRADE, dropping_values(scenario.log[-1].body))
    if reason := scenario.machine.refused_build:
        raise UpgradeRefused(reason)


# Migrations

MEMBERS = """
from datetime import timedelta
from leftfold import *

class Member(Actor[str]):
    points: int = 1
    credit: int = 0
    limit: int = 0
    bills: int = 0
    {bonus}

    @command
    def join(self, gift: int, recurs: bool) -> None:
        {keep_gift}
        if recurs:
            self.context.schedule(Member.{timer}(), every=timedelta(days=1))
        else:
            self.context.set_timer(Member.{timer}(), after=timedelta(days=1))

    @timer
    def {timer}(self) -> None:
        self.bills += 1

    @timer
    def remind(self) -> None:
        assert self.points

    @command(internal=True)
    def grant(self) -> None:
        self.credit = 10 * self.points

    @command(internal=True)
    def reward(self) -> None:
        self.points += 100

    @command(internal=True)
    def derive(self) -> None:
        self.limit = self.credit + 1
{migrations}
app = App(actors=[Member])
"""
EACH = "for each in Member.all():\n        "
TAKEN = f"{EACH}for old in take_timers(each, 'bill'):\n            "
SINGLE_RUN = "each.context.set_timer(Member.charge(), at=old.due)"
MIGRATIONS = {
    "grant_by_job": "context.for_each(Member.grant())",
    "reward_by_job": "context.for_each(Member.reward())",
    "derive_by_job": "context.for_each(Member.derive())",
    "derive_at_once": f"{EACH}each.derive()",
    "derive_and_remind": f"{EACH}each.derive(); each.context.set_timer(Member.remind(), after_ns=1)",
    "double": f"{EACH}each.points *= 2",
    "top_up": f"{EACH}each.points += 3",
    "redeem_all": f"{EACH}each.bills -= former(each).bonus",
    "redeem_one": "Member.at('ann').bills -= former(Member.at('ann')).bonus",
    "move_as_single_runs": f"{TAKEN}{SINGLE_RUN}",
    "move_as_they_are": f"{TAKEN}each.context.schedule(Member.charge(), every=old.every) "
    f"if old.every else {SINGLE_RUN}",
}
WAITS_FOR = {
    "derive_at_once": {"grant_by_job", "derive_by_job"},
    "derive_and_remind": {"grant_by_job", "derive_by_job"},
    "double": {"reward_by_job"},
    "top_up": set(),  # The order of two additions does not matter.
}
"""The backfills that each migration must not overtake."""


@define
class Member:
    bonus: int
    recurs: bool
    points: int = 1
    credit: int = 0
    limit: int = 0
    bills: int = 0

    def migrate(self, key, name):
        match name:
            case "grant_by_job":
                self.credit = 10 * self.points
            case "reward_by_job":
                self.points += 100
            case "derive_by_job" | "derive_at_once" | "derive_and_remind":
                self.limit = self.credit + 1
            case "double":
                self.points *= 2
            case "top_up":
                self.points += 3
            case "redeem_all":
                self.bills -= self.bonus
            case "redeem_one" if key == "ann":
                self.bills -= self.bonus
            case "move_as_single_runs":
                self.recurs = False


class MigrationHistory:
    """Releases that each add a few migrations, perhaps while earlier backfills still run."""

    def __init__(self, rng, load, told):
        self.rng = rng
        self.load = load
        self.told = told
        self.applied = []
        self.backfills = []
        self.members = {
            key: Member(rng.choice((0, 5)), rng.random() < 0.5) for key in ("ann", "bob")
        }
        self.module = self.release([])
        self.scenario = Scenario(self.module.app)

    def release(self, names):
        has_bonus = not any(name.startswith("redeem") for name in names)
        has_moved = any(name.startswith("move") for name in names)
        definition = "\n@migration\ndef {}(context: Context) -> None:\n    {}\n"
        source = MEMBERS.format(
            bonus="bonus: int = 0" if has_bonus else "",
            keep_gift="self.bonus = gift" if has_bonus else "",
            timer="charge" if has_moved else "bill",
            migrations="".join(definition.format(name, MIGRATIONS[name]) for name in names),
        )
        return self.load(source)

    def run(self):
        rng = self.rng
        for key, member in self.members.items():
            self.scenario.ask(key, self.module.Member.join(member.bonus, member.recurs))
        names = rng.sample(["grant_by_job", "reward_by_job", "derive_by_job", *WAITS_FOR], 4)
        names.append(rng.choice(("redeem_all", "redeem_one")))
        names.append(rng.choice(("move_as_single_runs", "move_as_they_are")))
        rng.shuffle(names)
        while names:
            count = rng.randint(1, 3)
            self.deploy(names[:count])
            del names[:count]
            if rng.random() < 0.3:
                self.scenario.restart()
            if rng.random() < 0.3:
                self.finish_backfills()
        self.finish_backfills()
        self.scenario.advance(seconds=2.5 * DAY_S)
        for member in self.members.values():
            member.bills += 2 if member.recurs else 1
        self.check_state()
        self.scenario.check_replay()

    def deploy(self, names):
        self.told.append(f"migrate {self.members} with {names}")
        module = self.release(self.applied + names)
        faults = [
            f"{name} uses"
            for at, name in enumerate(names)
            if WAITS_FOR.get(name, set()) & {*self.backfills, *names[:at]}
        ]
        refusal = attempt(lambda: self.scenario.upgrade(module.app), faults or self.losses(names))
        if refusal and self.rng.random() < 0.5:
            refusal = attempt(lambda: consent(self.scenario), faults)
        if not refusal:
            self.module = module
            self.applied += names
            self.backfills += [name for name in names if name.endswith("by_job")]
            self.apply(name for name in names if name not in self.backfills)
        self.check_state()

    def losses(self, names):
        words = []
        if "redeem_one" in names and self.members["bob"].bonus:
            words.append("no migration has read")
        if "move_as_single_runs" in names and any(m.recurs for m in self.members.values()):
            words.append("into a single run")
        return words

    def finish_backfills(self):
        self.told.append("finish the backfills")
        self.scenario.advance()
        self.apply(self.backfills)
        self.backfills = []

    def apply(self, names):
        for name in names:
            for key, member in self.members.items():
                member.migrate(key, name)

    def check_state(self):
        for key, member in self.members.items():
            actor = self.scenario.actor(self.module.Member, key)
            for name in "points", "credit", "limit", "bills":
                expect(f"migrated {name}", getattr(actor, name), getattr(member, name))


# The keys of events

VISITS = """
from enum import Enum
from leftfold import *

Door = Enum("Door", {doors})

@event
class Left:
    pass

class Hall(Actor[str]):
    @command
    def open(self) -> None: ...

class Visit(Actor[{key}]):
    @command
    def leave(self) -> None:
        self.context.emit(Left())
        self.context.delete()

app = App(actors=[{actors}])
"""
PAIR = "tuple[str, Door]"
DOORS = (("MAIN",), ("MAIN",), ("MAIN", "SIDE"), ("MAIN", "BACK"))


@frozen
class Keys:
    """The type of the keys of `Visit` in one release; empty if that class is gone."""

    type: str
    doors: tuple

    def reading(self, emitted):
        """What this release makes of the key that another has used; None if it cannot read it."""
        if self.type == emitted.type == PAIR:
            return dict(enumerate(self.doors, 1)).get(len(emitted.doors))
        return self.type or None

    def misreads(self, emitted):
        return self.reading(emitted) not in (None, emitted.reading(emitted))


@define
class EventKeyHistory:
    """Releases and rollbacks that change the keys of a class of which only events are left."""

    rng: object
    load: object
    told: list
    modules: dict = Factory(dict)
    events: list = Factory(list)
    """The release that has emitted each one. Its key holds the last door of that release."""
    active: Keys | None = None
    scenario: Scenario | None = None

    def draw(self):
        keys = Keys(self.rng.choice((PAIR, PAIR, PAIR, "int", "")), self.rng.choice(DOORS))
        if keys not in self.modules:
            actors = "Hall, Visit" if keys.type else "Hall"
            source = VISITS.format(doors=keys.doors, key=keys.type or "int", actors=actors)
            self.modules[keys] = self.load(source)
        return keys

    def run(self):
        self.active = self.draw()
        self.scenario = Scenario(self.modules[self.active].app)
        for _ in range(5):
            previous = self.active
            self.deploy(self.draw())
            if self.active.type and self.rng.random() < 0.7:
                self.leave()
            if self.active != previous and self.rng.random() < 0.6:
                self.back(previous)
            if self.rng.random() < 0.3:
                self.scenario.restart()
            self.check_keys()
        self.scenario.check_replay()

    def leave(self):
        self.told.append(f"emit under {self.active}")
        module = self.modules[self.active]
        key = ("ann", [*module.Door][-1]) if self.active.type == PAIR else 65
        self.scenario.ask(key, module.Visit.leave())
        self.events.append(self.active)

    def deploy(self, new):
        self.told.append(f"deploy {new}")
        # Unlike a rollback, a release may not remove a member that an event's key holds.
        retires = new.type and any(
            self.active.reading(each) and not new.reading(each) for each in self.events
        )
        reasons = ["retained event"] if retires else self.reasons_against(new)
        if not attempt(lambda: self.scenario.upgrade(self.modules[new].app), reasons):
            self.active = new

    def back(self, previous):
        self.told.append(f"roll back to {previous}")
        if not attempt(self.scenario.roll_back, self.reasons_against(previous)):
            self.active = previous

    def reasons_against(self, new):
        return ["retained event" for each in self.events if new.misreads(each)]

    def check_keys(self):
        machine = self.scenario.machine
        for slot, emitted in zip(machine.state.events.all(), self.events, strict=True):
            if self.active.reading(emitted):
                _, _, actor_type, stored, *_ = next(events_of(slot))
                key = machine.app.actor_types[actor_type].decode_key(stored)
                if emitted.type == PAIR:
                    expect("door in an event's key", key[1].name, emitted.doors[-1])
                else:
                    expect("event's key", key, 65)
