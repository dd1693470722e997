"""Takes a strict installation through its releases and their drafts, skipping some and rolling some
back. Each verdict and each value must be the model's, and the checks must foresee each refusal."""

import json
import re
from copy import deepcopy
from functools import partial
from itertools import count
from pathlib import Path
from random import Random

from leftfold.actors.releases.predicting.schema_check import findings_for, to_freeze
from leftfold.testing import Scenario

from ..findings import expect
from ..in_process import save_log
from ..programs import leftfold
from ..release_histories import KEYS, findings_of, load_source
from ..review_histories import DAY_S, attempt
from .inverse_histories import InverseHistory
from .model import Installation, Switch
from .releases import ACCOUNT, NOTE, draw_releases
from .sources import source_of
from .twins import predicted, rolled_back
from .value_histories import ValueHistory

STEPS = 40
INVERTED_RELEASES = 2
VALUES = (0, 7, 3)
"""Each of the first two is the default of some fields."""
CHECKED_SHARE = 0.01
"""The share of the builds for which all of `upgrade --check` runs, which takes longer than a whole
history. For the others, only the step that gives its verdict does (twins.py)."""


def run_strict_releases(case):
    told = []

    def run():
        history = StrictHistory(Random(case.seed), told)
        scenario = Scenario(history.module.app)
        history.run(scenario, STEPS)
        scenario.check_replay(every=5)
        told.clear()
        ValueHistory(Random(case.seed), told).run()
        told.clear()
        inverses = InverseHistory(Random(case.seed), told)
        scenario = Scenario(inverses.module.app)
        inverses.run(scenario, INVERTED_RELEASES)
        scenario.check_replay(every=5)

    return findings_of(run, case.mode, told)


class StrictHistory:
    def __init__(self, rng, told):
        self.rng = rng
        self.told = told
        self.releases = draw_releases(rng)
        self.builds = count()
        self.number = 0
        self.model = Installation(self.releases[0])
        self.module = self.build(self.releases[0])
        self.previous = None
        """The number, the release and the module to which a rollback would return."""
        self.scenario = None

    def build(self, release):
        return self.load(f"{source_of(release)}\nBUILD = {next(self.builds)}\n")

    def run(self, scenario, length):
        self.scenario = scenario
        for key in KEYS:
            self.model.objects[ACCOUNT][key] = {"total": 0}
            self.put(key)
        self.offer(1, self.releases[1])
        self.previous = None
        steps = self.put, self.note, self.wait, self.advance, self.restart, self.deploy, self.back
        for step in self.rng.choices(steps, (3, 2, 2, 1, 1, 4, 2), k=length):
            self.told.append(step.__name__)
            step()
            self.check_state()

    def check_state(self):
        objects = self.model.objects
        for owner in sorted(objects.keys() - {NOTE}):
            for key, fields in objects[owner].items():
                actor = self.scenario.actor(getattr(self.module, owner), key)
                expect("state", _values(actor, fields), fields)
        for (key, at), fields in objects[NOTE].items():
            note = self.scenario.actor(self.module.Account, key).notes["all"][at]
            expect("nested state", _values(note, fields), fields)
        expect("number of timers", len(self.scenario.timers), len(self.model.timers))

    # What customers do

    def draw_values(self, owner):
        return {name: self.rng.choice(VALUES) for name in self.model.release.classes[owner]}

    def put(self, key=None):
        key = key or self.rng.choice(KEYS)
        values = self.draw_values(ACCOUNT)
        status = self.rng.randint(1, len(self.model.release.statuses))
        self.model.objects[ACCOUNT][key] |= values | {"status": status}
        self.scenario.ask(key, self.module.Account.put(values, status))

    def note(self):
        key = self.rng.choice(KEYS)
        notes = self.model.objects[NOTE]
        at = sum(owner == key for owner, _ in notes)
        notes[key, at] = self.draw_values(NOTE)
        self.scenario.ask(key, self.module.Account.note(notes[key, at]))

    def wait(self):
        key = self.rng.choice(KEYS)
        self.model.timers.append(key)
        self.scenario.ask(key, self.module.Account.wait())

    def advance(self):
        self.finish_backfills()
        self.model.fire_timers()
        self.scenario.advance(seconds=DAY_S)

    def finish_backfills(self):
        self.model.finish_backfills()
        self.scenario.advance(seconds=0)

    # What authors and operators do

    def restart(self):
        self.scenario.restart()

    def deploy(self):
        skipped = self.rng.choice((0, 0, 0, 1, 2))
        number = self.number + 1 + skipped
        if number >= len(self.releases):
            return
        release = self.releases[number]
        if release.draft:
            self.offer_draft(number, self.with_options(release.draft), skipped)
        if self.number != number and self.offer(number, release):
            if any(each.name in release.past_migrations for each in self.model.backfills):
                self.finish_backfills()
            refusal = self.offer(number, self.with_options(release))
            if not skipped:
                expect("verdict on a correct release", refusal, "")

    def with_options(self, release):
        """The release with the options for which a refusal asks, as its author would add them."""
        release = deepcopy(release)
        for migration in self.model.returning(release):
            migration.after_rollback = self.rng.choice(("run", "skip"))
        backfills = [each.name for each in self.model.backfills]
        for migration in release.migrations:
            migration.overtakes = tuple(name for name in backfills if name != migration.name)
            if migration.kind == "backfill":
                backfills.append(migration.name)
        return release

    def offer_draft(self, number, draft, skipped):
        """A draft may be accepted, where no stored value meets its mistake."""
        is_alone = not skipped and not self.model.backfills
        refusal = self.offer(number, draft)
        if refusal and is_alone and not re.search(draft.missing_line, refusal):
            expect("remedy", refusal, draft.missing_line)

    def offer(self, number, release):
        """Returns the refusal, if any."""
        self.told.append(f"offer {number} to {self.number}: {', '.join(release.changes)}")
        module = self.build(release)
        switch = Switch(self.model, release)
        reasons = switch.faults + switch.losses
        self.check_predictions(module, switch)
        refusal = attempt(partial(self.upgrade, module), reasons)
        if not refusal:
            self.previous = self.number, self.model.release, self.module
            self.number, self.model, self.module = number, switch.after, module
        self.check_state()
        return refusal

    def back(self):
        """The way back past an upcaster is left to release_histories.py and inverse_histories.py."""
        if not self.previous:
            return
        number, release, module = self.previous
        if len(release.upcasters) < len(self.model.release.upcasters):
            return
        self.finish_backfills()
        switch = Switch(self.model, release, is_rollback=True)
        refusal = attempt(partial(self.roll_back, module, False), switch.faults + switch.losses)
        if refusal:
            refusal = attempt(partial(self.roll_back, module, True), switch.faults)
        if not refusal:
            self.previous = None
            self.number, self.model, self.module = number, switch.after, module

    # What differs on a simulated cluster

    def load(self, source):
        return load_source(source)

    def upgrade(self, module):
        with predicted(self.scenario, module.app):
            self.scenario.upgrade(module.app)

    def roll_back(self, module, drop_values):
        with rolled_back(self.scenario):
            self.scenario.roll_back(drop_values=drop_values)

    def check_predictions(self, module, switch):
        # Only data shows that an upcaster leaves a field out.
        if switch.losses and switch.new.missing_line != "drops=":
            frozen = to_freeze(None, self.module.app)
            findings = findings_for(frozen, module.app.numbered(frozen["ids"]))
            expect("verdict of `schema check`", any(each.breaks for each in findings), True)
        if self.rng.random() < CHECKED_SHARE:
            directory = save_log(self.scenario, Path(f"data-{module.__name__}"))
            options = "--check", f"{module.__name__}:app", "--dir", directory, "--json"
            refusal = json.loads(leftfold("upgrade", *options, codes=(0, 1)).stdout)["refused"]
            reasons = switch.faults + switch.losses
            if bool(refusal) != bool(reasons):
                expect("verdict of `upgrade --check`", refusal, reasons)


def _values(instance, names):
    values = {name: getattr(instance, name) for name in names}
    if "status" in values:
        values["status"] = instance.status.value
    return values
