"""Compares the ways in which a replica may reach the state of a new build, on the apps of awkward_apps.py.

Four machines apply the same entries, and must agree on every output, verdict and state:

    encoded      keeps no object: it encodes and decodes each actor, which defines the result
    direct       converts the state at the entry
    prepared     prepares in small slices between the entries, at times for the wrong build
    restarting   does that too, and is often restored from its own snapshot
"""

import importlib
import itertools
import sys
import traceback
import warnings
from contextlib import nullcontext
from pathlib import Path
from random import Random
from unittest import mock

from leftfold import Folded
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.build_record import BuildRecord, dropping_values
from leftfold.actors.protocol.rules import NEWEST, Rules
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.protocol.time_bodies import encode_batch
from leftfold.actors.releases.converting import build_change, leftovers, preparation
from leftfold.actors.undeclared.converting import early_copy
from leftfold.runtime.logic import preparer
from leftfold.runtime.protocol.preparation import Goal
from leftfold.runtime.replica.running_command import WORDS

from .awkward_apps import ACCOUNTS, draw_design, has_loose_default, next_design, source_of
from .findings import Finding, Wrong, expect, gist

SWITCHES = 4
SECOND_NS = 10**9
READING_NS = 1_000_000
"""Each reading moves a preparer's clock by this much, so that some slices run out of time."""
METHODS = {
    "Account": (
        "touch",
        "touch",
        "touch",
        "refuse",
        "leave",
        "renew",
        "attempt",
        "tell",
        "wait",
        "wait",
        "mail",
    ),
    "Office": ("sweep", "visit", "look"),
}


def run_conversions(case):
    """The findings. It writes the releases to the current directory, and imports them."""
    warnings.simplefilter("ignore")
    sys.path.insert(0, str(Path.cwd()))
    rng = Random(case.seed)
    comparison = Comparison(rng)
    try:
        huge_values = rng.choice((30, 90, 50_000))
        with (
            mock.patch.multiple(
                preparation, SMALL_ACTORS=0, HUGE_VALUES=huge_values, EARLY_STEP_COST=1
            ),
            mock.patch.object(leftovers, "HUGE_VALUES", huge_values),
            mock.patch.object(early_copy, "STEP_ENTRIES", 8),
            mock.patch.multiple(preparer, SLICE_ACTORS=rng.choice((1, 3, 9)), SLICE_ACTORS_MAX=12),
        ):
            comparison.run()
    except Exception as error:  # noqa: BLE001 (every kind is a finding)
        what = error.what if isinstance(error, Wrong) else gist(str(error))
        return [
            Finding(f"conversions: {what}", "\n".join([*comparison.told, traceback.format_exc(-3)]))
        ]
    return []


class Twin:
    def __init__(self, name, load):
        self.name = name
        self.load = load
        self.machine = Machine(load(BuildRecord("0", NEWEST)), None, 1, load=load)
        self.offer(BuildRecord("0", NEWEST))

    def offer(self, record):
        self.machine.stop_preparing()
        words = memoryview(bytearray(8 * WORDS)).cast("Q")
        self.preparer = preparer.Preparer(record, words, itertools.count(step=READING_NS).__next__)

    def apply(self, time_ns, kind, body):
        machine = self.machine
        state, indexes = machine.state, machine.indexes
        patch = nullcontext()
        if self.name == "encoded" and kind == EntryKind.UPGRADE:
            patch = mock.patch.object(build_change, "plans_for", return_value=None)
        with patch:
            outputs = machine.apply_entry(state.index + 1, time_ns, kind, body)
        if machine.state is not state:
            self.preparer.retire(state, indexes)
        return bytes(outputs)

    def restart(self):
        chunks = list(self.machine.snapshot(verify=True))
        self.machine = Machine.restore(self.machine.app.written, None, 1, chunks, load=self.load)


class Comparison:
    def __init__(self, rng):
        self.rng = rng
        self.rules = rng.choice((NEWEST, NEWEST, NEWEST, NEWEST - 1))
        self.designs = []
        self.modules = []
        self.told = [f"cluster version {self.rules}"]
        self.first = self.add_release(draw_design(rng))
        names = "encoded", "direct", "prepared", "restarting"
        self.twins = [Twin(name, self.app_of) for name in names]
        self.encoded, _, self.prepared, self.restarting = self.twins
        self.client = Folded(self.app_of(self.first), strict=False, rules=self.rules)
        """It only encodes the requests."""
        self.time_ns = self.client.time_ns

    def add_release(self, design):
        number = len(self.designs)
        Path(f"release_{number}.py").write_text(source_of(design))
        importlib.invalidate_caches()
        self.designs.append(design)
        self.modules.append(importlib.import_module(f"release_{number}"))
        self.told.append(f"release {number}: {design.changes or design.fields}")
        return BuildRecord(str(number), self.rules)

    def app_of(self, record):
        return self.modules[int(record.names)].app

    @property
    def active(self):
        return int(self.encoded.machine.build.names)

    def run(self):
        self.apply(EntryKind.TERM_START, self.first.encode())
        for entry in self.client.log[1:]:
            self.apply(entry.kind, entry.body)
        for _ in range(40):
            self.act()
        for _ in range(SWITCHES):
            self.switch()
            self.compare("after a switch")
            for _ in range(15):
                self.act()
                for twin in self.twins:
                    twin.preparer.work(twin.machine)  # It frees the old state.
            self.restarting.restart()
            self.compare("after further commands")

    def switch(self):
        rng = self.rng
        record = self.add_release(self.next_design())
        goals = [Goal.ROLLOUT, Goal.NOW]
        if self.encoded.machine.state.previous_build:
            goals.append(Goal.BACK)
        goal = rng.choice(goals)
        if rng.random() < 0.3:
            other = BuildRecord(str(rng.randrange(len(self.modules))), self.rules)
            self.prepare(other, rng.choice(goals))
        if rng.random() < 0.9:
            self.prepare(record, goal)
        self.compare("during a preparation")
        body = b"" if goal is Goal.BACK else record.encode()
        if goal is not Goal.ROLLOUT and rng.random() < 0.5:
            body = dropping_values(body)
        self.apply(EntryKind.UPGRADE, body)
        self.told.append(f"{goal.name}: {self.encoded.machine.refused_build or 'accepted'}")
        self.agree("verdict", lambda twin: bool(twin.machine.refused_build))

    def next_design(self):
        """Older cluster versions leave a loose default as it is, and their logs must replay so."""
        while True:
            design = next_design(self.designs[self.active], self.rng)
            if Rules(self.rules).stored_values_checked or not has_loose_default(design):
                return design

    def prepare(self, record, goal):
        rng = self.rng
        eagerness = {self.prepared: 0.7, self.restarting: 0.3}
        for twin in eagerness:
            if twin.preparer.offered != record:
                twin.offer(record)
        for _ in range(rng.randrange(45)):
            self.act()
            for twin, share in eagerness.items():
                if rng.random() < share:
                    twin.preparer.answer(twin.machine, self.rules, goal)
                    for _ in range(rng.choice((1, 1, 2, 12, 100))):
                        twin.preparer.work(twin.machine)
            if rng.random() < 0.03:
                self.restarting.restart()

    def act(self):
        rng = self.rng
        match rng.choices(("Account", "Office", "time", "batch", "query"), (12, 2, 2, 2, 1))[0]:
            case "time":
                self.time_ns += SECOND_NS
                self.apply(EntryKind.TIME, b"")
            case "batch":
                batch = [(id, rng.randint(1, 12)) for id in self.encoded.machine.state.jobs.running]
                self.apply(EntryKind.TIME, encode_batch(batch[:1]))
            case "query":
                rng.choice(self.twins).machine.query(self.slot("Account", "peek"), 0)
            case cls:
                self.send(cls, rng.choice(METHODS[cls]))

    def slot(self, cls, method):
        self.client.app = self.encoded.machine.app
        message = getattr(getattr(self.modules[self.active], cls), method)
        return self.client.slot(self.rng.randrange(ACCOUNTS), message(self.rng.randrange(200)))

    def send(self, cls, method):
        self.apply(EntryKind.COMMANDS, self.slot(cls, method))
        self.client._requests[""] += 1

    def apply(self, kind, body):
        self.agree(f"output of {kind.name}", lambda twin: twin.apply(self.time_ns, kind, body))

    def compare(self, when):
        self.agree(f"state {when}", lambda twin: twin.machine.state_digest())
        self.send("Office", "look")
        expect("outcome of looking at all values", self.encoded.machine.has_failed_reply, False)
        for module in self.modules:
            expect(
                "shared default", (module.SHARED, module.OPTIONS.languages), (["shared"], ["en"])
            )

    def agree(self, what, result_of):
        expected = result_of(self.encoded)
        for twin in self.twins[1:]:
            expect(f"{what} on the {twin.name} machine", result_of(twin), expected)
