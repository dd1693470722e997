"""Takes an installation through an app's releases: in order or skipping some, with rollbacks, and with
an operator who sometimes consents to a loss. Each verdict and each value must be the model's.
These are the frozen verdicts, which logs up to cluster version 15 need."""

import dataclasses
import importlib
import json
import sys
import warnings
from functools import partial
from itertools import count
from pathlib import Path
from random import Random
from unittest import mock

from attrs import frozen
from samples.releases import FROZEN

from leftfold.actors import testing
from leftfold.actors.releases.predicting.rollback_conditions import (
    full_schema,
    rollback_conditions,
)
from leftfold.testing import Scenario

from .findings import Finding, Wrong, expect, gist
from .formats import parse_json
from .in_process import save_log
from .programs import leftfold
from .readers import mirror
from .release_model import VALUES, Installation, draw_releases, source_of
from .review_histories import EventKeyHistory, MigrationHistory, attempt, consent

MODE = "releases"
KEYS = ("ann", "bob", "cy")
STEPS = 40
MIRRORED_SEEDS_STEP = 20
_numbers = count()


@frozen
class ReleaseCase:
    seed: int
    mode: str = MODE

    @property
    def readers(self):
        is_mirrored = self.mode == MODE and self.seed % MIRRORED_SEEDS_STEP == 1
        return (mirror.NAME,) if is_mirrored else ()


def run_releases(case, servers):
    told = []

    def run():
        history = History(Random(case.seed), told)
        scenario = Scenario(history.module.app)
        if mirror.NAME in case.readers:
            history.mirror = mirror.Mirror(servers)
        history.run(scenario, STEPS)
        scenario.check_replay(every=5)
        for short_history in MigrationHistory, EventKeyHistory:
            told.clear()
            short_history(history.rng, load_source, told).run()

    with (
        mock.patch.object(testing, "NEWEST", FROZEN),
        mock.patch.dict(testing.Folded.__init__.__kwdefaults__, rules=FROZEN),
    ):
        return findings_of(run, case.mode, told)


def findings_of(run, mode, told):
    """Run a history, which writes its releases to the current directory, and its steps to `told`."""
    warnings.simplefilter("ignore")
    sys.path.insert(0, str(Path.cwd()))
    try:
        run()
    except Exception as error:  # noqa: BLE001 (every kind is a finding)
        what = error.what if isinstance(error, Wrong) else gist(repr(error))
        detail = getattr(error, "detail", repr(error))
        return [Finding(f"{mode}: {what}", "\n".join([*told, detail]))]
    return []


def load_source(source):
    name = f"release_{next(_numbers)}"
    Path(f"{name}.py").write_text(source)
    importlib.invalidate_caches()
    return importlib.import_module(name)


class History:
    def __init__(self, rng, told):
        self.rng, self.releases, self.told = rng, draw_releases(rng), told
        self.modules = [load_source(source_of(release)) for release in self.releases]
        self.active, self.previous = rng.choice((0, 0, 1)), None
        self.model = Installation(self.releases[self.active])
        self.scenario = self.mirror = self.mirrored = None

    @property
    def module(self):
        return self.modules[self.active]

    def run(self, scenario, length):
        self.scenario = scenario
        for key in KEYS:
            self.model.create(key)
            self.scenario.ask(key, self.module.Account.put("total", 0))
        steps = self.put, self.mark, self.close, self.note, self.wait, self.advance
        steps += self.open_branch, self.restart, self.deploy, self.back
        for step in self.rng.choices(steps, (4, 2, 3, 2, 2, 1, 1, 1, 5, 3), k=length):
            self.told.append(step.__name__)
            step()
            self.check_state()
            if self.mirror and self.mirrored != self.active:
                self.check_mirror()
        self.advance()
        self.check_state()
        if self.mirror:
            self.check_mirror()

    def check_mirror(self):
        """The tables are those that the previous build has left, and are altered in place."""
        directory = save_log(self.scenario, Path(f"data{next(_numbers)}"))
        leftfold(*self.mirror.arguments(["Account"], directory), "--once")
        rows = {row.pop("key"): row for row in self.mirror.rows("Account")}
        for name, field in self.model.release.fields.items():
            if field.type.startswith("dict"):
                items = self.mirror.rows(f"Account_{name}")
                for key, row in rows.items():
                    row[name] = {it["item_key"]: it["value"] for it in items if it["key"] == key}
        expect("mirrored keys", rows.keys(), self.model.accounts.keys())
        for key, expected in self.model.accounts.items():
            expect("mirrored row", rows[key], parse_json(json.dumps(expected)))
        self.mirrored = self.active

    def check_state(self):
        for key, expected in self.model.accounts.items():
            actor = self.scenario.actor(self.module.Account, key)
            shown = {name: getattr(actor, name) for name in expected}
            shown["status"] = actor.status.value
            shown["steps"] = [
                dataclasses.asdict(step) | {"status": step.status.value} for step in actor.steps
            ]
            expect("state", shown | {"notes": [*map(dataclasses.asdict, actor.notes)]}, expected)
        expect("number of timers", len(self.scenario.timers), len(self.model.timers))
        retained = len(self.scenario.machine.state.events)
        if self.model.misread_events():  # With consent, these go with all that are not newer.
            del self.model.events[: len(self.model.events) - retained]
        expect("events", (retained, self.model.misread_events()), (len(self.model.events), []))

    # What customers do

    def put(self):
        if fields := self.model.release.fields:
            key, name = self.rng.choice(KEYS), self.rng.choice([*fields])
            value = self.model.accounts[key][name] = self.rng.choice(VALUES[fields[name].type])
            self.scenario.ask(key, self.module.Account.put(name, value))

    def mark(self):
        key, status = self.rng.choice(KEYS), self.rng.choice([*self.module.Status])
        account = self.model.accounts[key]
        account["steps"] = [
            {"name": "from", "status": account["status"], "is_upcast": False},
            {"name": "to", "status": status.value, "is_upcast": False},
        ]
        account["status"] = status.value
        self.scenario.ask(key, self.module.Account.mark(status))

    def close(self):
        reason = self.rng.choice([*self.module.Reason][-2:])
        if self.model.release.has_event:
            self.model.events.append((reason.value, reason.name))
        self.scenario.ask(self.rng.choice(KEYS), self.module.Account.close(reason.value))

    def open_branch(self):
        region = self.rng.choice([*self.module.Region][-2:])
        self.model.branches.add((region.value, region.name))
        self.scenario.ask(("main", region), self.module.Branch.open())

    def note(self):
        key, fields = self.rng.choice(KEYS), self.model.release.note_fields.items()
        values = {name: self.rng.choice((f.default, *VALUES[f.type])) for name, f in fields}
        self.model.accounts[key]["notes"].append({"id": 0} | values)
        self.scenario.ask(key, self.module.Account.note(self.module.Note(**values)))

    def wait(self):
        key, release = self.rng.choice(KEYS), self.model.release
        arguments = {name: self.rng.choice(("", "", "abc")) for name in release.arguments}
        self.model.timers.append((key, release.timer, arguments))
        self.scenario.ask(key, self.module.Account.wait(arguments))

    def advance(self):
        self.model.fire_timers()
        self.scenario.advance(seconds=86_400)

    # What operators do

    def restart(self):
        self.scenario.restart()

    def deploy(self):
        number = self.active + self.rng.choice((1, 1, 1, 2, 2, 3))
        if number >= len(self.releases):
            return
        before = self.active
        self.switch(number, partial(self.upgrade, number))
        self.previous = self.previous if self.active == before else before

    def back(self):
        if (number := self.previous) is not None:
            apps = self.modules[number].app, self.module.app
            conditions = rollback_conditions(*map(full_schema, apps))
            if self.switch(number, partial(self.roll_back, number), True):
                expect(
                    "forecast of a refused rollback", any(each.blocks for each in conditions), True
                )
            self.previous = None if self.active == number else number

    def upgrade(self, number, drop_values):
        if drop_values:
            consent(self.scenario)
        else:
            self.scenario.upgrade(self.modules[number].app)

    def roll_back(self, number, drop_values):
        self.scenario.roll_back(drop_values=drop_values)

    def switch(self, number, activate, is_rollback=False):
        """Try a release, and perhaps again with consent. Returns the first refusal."""
        after, faults, losses = self.model.switched(self.releases[number], is_rollback=is_rollback)
        self.told[-1] += f" from {self.active} to {number} ({self.releases[number].change})"
        first = refusal = attempt(partial(activate, False), faults + losses)
        if refusal and self.rng.random() < 0.5:
            self.told[-1] += ", and again with consent"
            refusal = attempt(partial(activate, True), faults)
        if not refusal:
            self.model, self.active = after, number
        return first
