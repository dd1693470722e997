"""Runs a case on the stand-in, and on a `Folded` that restarts after each step.

A restart imports the app anew, and restores a snapshot. After each step, the two must have the same reply, actors, events and effects. `Folded` makes only the
checks that a replica makes, and warnings count for nothing.
"""

import dataclasses
import importlib.util
import sys
import warnings
from collections import defaultdict, deque
from contextlib import contextmanager
from enum import Enum
from functools import partial
from itertools import count
from typing import NamedTuple

import attrs

from leftfold import DefinitionError, Folded, Rejected
from leftfold.actors.machine.machine import Machine

from . import stand_in

AGREES, REFUSED, DIFFERS = "agrees", "refused", "differs"
ENDING = ["driver.finish_effects('done')", "driver.advance(timedelta(days=2))"]
NUMBERS = count()


class Verdict(NamedTuple):
    kind: str
    detail: str = ""


class Client:
    """A proxy for an actor of the stand-in."""

    def __init__(self, world, cls, key):
        self._call = partial(world.call, cls, key)

    def __getattr__(self, name):
        return partial(self._call, name)


class Plain:
    rejection = stand_in.Rejected

    def __init__(self, module):
        self.module, self.world = module, module.app
        self.at = partial(Client, self.world)
        self.advance, self.finish_effects = self.world.advance, self.world.finish_effects

    def stored(self):
        actors = {(cls.__name__, key): each for (cls, key), each in self.world.actors.items()}
        effects = [pending.message for pending in self.world.effects.values()]
        return comparable([actors, self.world.events, effects])


class Restored:
    rejection = Rejected

    def __init__(self, load):
        self._load, self.module = load, load()
        self.fold = Folded(self.module.app, strict=False, now=stand_in.START)
        self.at, self.advance = partial(self.fold.at, caller="ann"), self.fold.advance

    def finish_effects(self, result):
        for effect in self.fold.effects:
            self.fold.finish(effect, result)

    def restore(self):
        old, self.module = self.fold.machine, self._load()
        machine = Machine.restore(self.module.app, old.limits, old.seed, old.snapshot())
        self.fold.machine, self.fold.app = machine, machine.app

    def stored(self):
        fold = self.fold
        actors = {
            (actor.name, actor.decode_key(key)): instance
            for actor in fold.app.actor_types.values()
            for key, instance in fold.machine.state.actors[actor.id].items()
        }
        return comparable([actors, [event.message for event in fold.events], fold.effects])


def comparable(value):
    """Built-in values in place of the app's classes, of which each side has its own. A field that is
    named `opaque` is left out, since it holds an id."""
    cls = type(value)
    if dataclasses.is_dataclass(cls) or attrs.has(cls):
        fields = attrs.fields(cls) if attrs.has(cls) else dataclasses.fields(cls)
        names = [field.name for field in fields if field.name != "opaque"]
        return cls.__name__, *((name, comparable(getattr(value, name, ...))) for name in names)
    if isinstance(value, Enum):
        return value.value if value == value.value else (cls.__name__, value.value)
    if cls.__module__.startswith("tiny_app") and cls.__bases__ == (object,):
        return cls.__name__, *((name, comparable(item)) for name, item in vars(value).items())
    if isinstance(value, dict):
        return {comparable(key): comparable(item) for key, item in value.items()}
    if isinstance(value, set | frozenset):
        return frozenset(map(comparable, value))
    return tuple(map(comparable, value)) if isinstance(value, list | tuple | deque) else value


def compare(case, folder):
    """The verdict on a case. It raises if plain Python cannot even import it."""
    with warnings.catch_warnings(action="ignore"), _importing(case, folder) as load:
        plain = Plain(load(stand_in.__name__))
        try:
            restored = Restored(partial(load, "leftfold"))
        except DefinitionError as error:
            return Verdict(REFUSED, f"at import: {error}")
        return _compare_steps([*case.script, *ENDING], plain, restored)


def _compare_steps(steps, plain, restored):
    notes = []
    for step in steps:
        before = plain.stored()
        expected, plain_error = _outcome(step, plain)
        actual, error = _outcome(step, restored)
        if step not in ENDING:
            restored.restore()
        if error is not None and plain_error is None:
            is_undone = step in ENDING or restored.stored() == before
            return Verdict(REFUSED if is_undone else DIFFERS, f"{step}: {error}")
        if actual != expected:
            return Verdict(DIFFERS, f"{step}: {error or actual}, not {plain_error or expected}")
        if restored.stored() != plain.stored():
            return Verdict(DIFFERS, f"{step} stores {restored.stored()}, not {plain.stored()}")
        if expected == "failed":
            notes.append(f"{step} fails in both: {plain_error!r}; {error}")
    return Verdict(AGREES, notes[0] if notes else "")


def _outcome(step, driver):
    names = {**vars(driver.module), "driver": driver, "at": driver.at}
    try:
        reply = eval(step, {**names, "shop": driver.at(driver.module.Shop, "main")})
    except driver.rejection as error:
        return "rejected", error
    except Exception as error:  # noqa: BLE001 - a case may raise anything
        return "failed", error
    return [comparable(reply)], None


@contextmanager
def _importing(case, folder):
    """Yield a function that imports the case from a file, since checks read the source."""
    names = defaultdict(lambda: f"tiny_app_{next(NUMBERS)}")

    def load(library):
        name = names[library]  # A restart imports the app under the same name.
        path = folder / f"{name}.py"
        path.write_text(case.source(library))
        spec = importlib.util.spec_from_file_location(name, path)
        sys.modules[name] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(sys.modules[name])
        return sys.modules[name]

    try:
        yield load
    finally:
        for name in names.values():
            del sys.modules[name]
