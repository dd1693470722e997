"""Changes a hook, the type of a key, an enum or a NamedTuple, alone and beside a move of its values.

A release must be refused exactly if a value would get another meaning that no upcaster or migration
has given it. The values are in actors and in pending timers.
"""

from ast import literal_eval
from functools import partial
from itertools import count

from attrs import evolve, frozen

from leftfold.testing import Scenario

from ..findings import expect
from ..release_histories import load_source
from ..review_histories import DAY_S, attempt
from .twins import predicted, rolled_back
from .value_types import TYPES, Hooked, Keyed

STEPS = 16
KEYS = ("a", "b")
REFUSED = ["refused"]
"""Any refusal has this word."""
SOURCE = """
from dataclasses import dataclass
from datetime import timedelta
from enum import Enum
from typing import Annotated, NamedTuple
from uuid import UUID
from leftfold import *

BUILD = {number}
{types}
@dataclass
class Box:
    value: Value

class Ledger(Actor[str], version={version}, oldest={oldest}, removed={removed}):
    {field}: {hint} | None = None
    fired: list[str] = []
{upcaster}
    @command
    def put(self, value: Value) -> None:
        self.{field} = {wrap}(value)

    @command
    def wait(self, value: Value) -> None:
        self.context.set_timer(Ledger.{timer}(value), after=timedelta(days=1))

    @timer
    def {timer}(self, value: Value) -> None:
        self.fired.append(repr(meaning(value)))
{migration}
app = App(actors=[Ledger], strict_releases=True)
"""
UPCASTER = """
    @upcast(from_version={version}, drops={drops}, reinterprets={reinterprets})
    @staticmethod
    def convert(fields: Fields) -> Fields:
        value = fields.pop({old_field!r}){unwrap}
        value = {conversion}
        return fields | {{{field!r}: {wrapped}}}
"""
MIGRATION = """
@migration(again=True)
def move_{number}() -> None:
    for each in Ledger.all():
"""
MOVES = ("none", "none", "former", "upcaster", "upcaster in place", "upcaster without conversion")


@frozen
class Release:
    type: object
    number: int = 0
    field: str = "field_0"
    is_boxed: bool = False
    timer: str = "remind_0"
    version: int = 0
    move: str = "none"


def draw_release(rng, old, number):
    new = evolve(old, number=number, move=rng.choice(MOVES))
    if rng.random() < 0.8:
        new = evolve(new, type=old.type.changed(rng, number))
    if new.move not in ("none", "upcaster in place"):
        new = evolve(new, field=f"field_{number}")
    if new.move.startswith("upcaster"):
        is_boxed = old.is_boxed if new.field == old.field else rng.random() < 0.5
        new = evolve(new, version=old.version + 1, is_boxed=is_boxed)
    if rng.random() < 0.4:
        new = evolve(new, timer=f"remind_{number}")
    return new


def source_of(new, old):
    removed = [old.timer] * (new.timer != old.timer) + [old.field] * (new.move == "former")
    return SOURCE.format(
        number=new.number,
        types=new.type.source,
        version=new.version,
        oldest=old.version,
        removed=removed,
        field=new.field,
        hint="Box" if new.is_boxed else "Value",
        wrap="Box" if new.is_boxed else "",
        timer=new.timer,
        upcaster=_upcaster(new, old) if new.version > old.version else "",
        migration=_migration(new, old) if removed else "",
    )


def _upcaster(new, old):
    converts = new.move != "upcaster without conversion"
    return UPCASTER.format(
        version=old.version,
        drops=[old.field] * (new.field != old.field),
        reinterprets=[old.field] * converts,
        old_field=old.field,
        unwrap="['value']" * old.is_boxed,
        conversion=new.type.upcast(old.type) if converts else "value",
        field=new.field,
        wrapped="{'value': value}" if new.is_boxed else "value",
    )


def _migration(new, old):
    """What travels by name is only copied. The rest is made anew."""
    lines = []
    if new.move == "former":
        value = f"former(each).{old.field}"
        if not new.type.is_named:
            value = f"{'Box' * old.is_boxed}(make(meaning({value}{'.value' * old.is_boxed})))"
        lines.append(f"each.{new.field} = {value}")
    if new.timer != old.timer:
        value = "old.arguments['value']"
        value = value if new.type.is_named else f"make(meaning({value}))"
        lines.append(f"for old in take_timers(each, {old.timer!r}):")
        lines.append(f"    each.context.set_timer(Ledger.{new.timer}({value}), at=old.due)")
    return MIGRATION.format(number=new.number) + "".join(f"        {line}\n" for line in lines)


def survives(value, move, new, old):
    """Whether a value with this meaning lets a release go ahead. `new` and `old` are its types."""
    if move == "former":
        return not new.is_named or new.converted(value) == value
    if move == "upcaster without conversion" and isinstance(new, Keyed):
        return len(new.converted(value)) == len(value)  # An upcaster may spell a key in any way.
    return move in ("upcaster", "upcaster in place") or new.keeps(value, old)


class ValueHistory:
    def __init__(self, rng, told):
        self.rng = rng
        self.told = told
        self.numbers = count(1)
        self.release = Release(rng.choice(TYPES)())
        self.module = load_source(source_of(self.release, self.release))
        self.scenario = Scenario(self.module.app)
        self.previous = None
        """The release and the module to which a rollback would return, unless values have moved."""
        self.values = {}
        self.timers = []
        self.written_timers = []
        """Their values as they were set. A rollback changes how they are read, but not their bytes."""
        self.fired = []

    def run(self):
        for key in KEYS:
            self.put(key)
        steps = self.put, self.wait, self.advance, self.deploy, self.back
        for step in self.rng.choices(steps, (2, 2, 1, 5, 3), k=STEPS):
            step()
            self.check_state()
        self.advance()
        self.check_state()
        self.scenario.check_replay(every=10)

    def check_state(self):
        for key, value in self.values.items():
            stored = getattr(self.scenario.actor(self.module.Ledger, key), self.release.field)
            stored = stored.value if self.release.is_boxed else stored
            expect("value", self.module.meaning(stored), value)
        fired = self.scenario.actor(self.module.Ledger, KEYS[0]).fired
        expect("values of the timers", [*map(literal_eval, fired)], self.fired)

    def put(self, key=None):
        key = key or self.rng.choice(KEYS)
        value = self.values[key] = self.release.type.draw(self.rng)
        self.told.append(f"put {value}")
        self.scenario.ask(key, self.module.Ledger.put(self.module.make(value)))

    def wait(self):
        self.timers.append(value := self.release.type.draw(self.rng))
        self.written_timers.append(value)
        self.told.append(f"wait with {value}")
        self.scenario.ask(KEYS[0], self.module.Ledger.wait(self.module.make(value)))

    def advance(self):
        self.told.append("advance")
        is_hooked = isinstance(self.release.type, Hooked)  # A hook changes no decoded message.
        self.fired += self.written_timers if is_hooked else self.timers
        self.timers, self.written_timers = [], []
        self.scenario.advance(seconds=2 * DAY_S)

    def deploy(self):
        old = self.release
        new = draw_release(self.rng, old, next(self.numbers))
        self.told.append(f"offer {new}")
        module = load_source(source_of(new, old))
        moves_timers = new.timer != old.timer
        is_harmless = self.all_survive(new, new.move, "former" if moves_timers else "none")
        with predicted(self.scenario, module.app):
            refusal = attempt(
                partial(self.scenario.upgrade, module.app), REFUSED * (not is_harmless)
            )
        if not refusal:
            has_moved = moves_timers or new.move != "none"
            self.previous = None if has_moved else (old, self.module)
            self.switch(new, module)
            expect("changes_values", self.scenario.machine.release.changes_values, has_moved)

    def back(self):
        if not self.previous:
            return
        release, module = self.previous
        self.told.append("back")
        is_harmless = self.all_survive(release, "none", "none")
        with rolled_back(self.scenario):
            refusal = attempt(self.scenario.roll_back, REFUSED * (not is_harmless))
        if refusal and release.type.is_named:
            return
        if refusal:
            with rolled_back(self.scenario):
                self.scenario.roll_back(drop_values=True)
        expect("changes_values", self.scenario.machine.release.changes_values, bool(refusal))
        self.previous = None
        self.switch(release, module)

    def all_survive(self, new, move, move_of_timers):
        types = new.type, self.release.type
        actors = (survives(value, move, *types) for value in self.values.values())
        timers = (survives(value, move_of_timers, *types) for value in self.timers)
        return all(actors) and (all(timers) or self.reads_timers_as_written(new.type))

    def reads_timers_as_written(self, new):
        """A build may give the timers back the values that a rollback has changed."""
        old = self.release.type
        return not new.is_named and all(new.keeps(value, old) for value in self.written_timers)

    def switch(self, release, module):
        if release.timer != self.release.timer:
            self.written_timers = [*map(release.type.converted, self.timers)]
        elif not release.type.is_named:
            self.timers = self.written_timers
        self.release, self.module = release, module
        self.values = {key: release.type.converted(value) for key, value in self.values.items()}
        self.timers = [*map(release.type.converted, self.timers)]
