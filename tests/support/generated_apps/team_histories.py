"""A team's history: two branches at a time, careless merges, reverts, and skipped releases.

Staging gets every commit of main, and sometimes a branch. Production gets some commits, and the last.
Each conversion appends its name to the actor's trail, so the two trails show which ones were skipped,
repeated or swapped. Each of those must have been named by the check of a cluster.
"""

import linecache
import sys
from itertools import combinations, count
from random import Random
from types import ModuleType
from unittest import mock

from attrs import evolve, frozen

from leftfold import App, Folded
from leftfold.actors.releases.predicting import conversion_check
from leftfold.actors.releases.predicting.schema_check import findings_for, to_freeze
from leftfold.testing import UpgradeRefused

CLASSES = "Booking", "Tenant"
ACTOR = """
class {cls}(Actor[str], version={version}):
    trail: str = ""

    @command
    def open(self) -> None:
        self.trail = "opened"
"""
UPCASTER = """
    @upcast(from_version={version})
    @staticmethod
    def {name}(fields):
        return {{"trail": fields["trail"] + " {marks}"}}
"""
MIGRATION = """
@migration(after_rollback={0.after_rollback!r}, after={0.after!r})
def {0.name}() -> None:
    {0.cls}.at("a").trail += " {0.name}"
"""
_modules = count()


@frozen
class Change:
    name: str
    cls: str
    file: str = ""
    """Only a migration has one."""
    after_rollback: str | None = None
    after: tuple = ()
    joined: str = ""
    """Another upcaster, which a merge has put into this one."""


def app_of(changes, past=()):
    files = dict.fromkeys(
        ("actors", *CLASSES), "from leftfold import Actor, command, migration, upcast"
    )
    for cls in CLASSES:
        upcasters = [each for each in changes if each.cls == cls and not each.file]
        files["actors"] += ACTOR.format(cls=cls, version=len(upcasters))
        for version, each in enumerate(upcasters):
            marks = f"{each.name} {each.joined}"
            files["actors"] += UPCASTER.format(version=version, name=each.name, marks=marks)
    names = {each.name for each in changes}
    for each in (each for each in changes if each.file):
        files[each.file] += MIGRATION.format(evolve(each, after=tuple(names & {*each.after})))
    module = ModuleType(f"team_{next(_modules)}")
    sys.modules[module.__name__] = module
    for name, text in files.items():
        file = f"{module.__name__}/{name}.py"
        linecache.cache[file] = len(text), None, text.splitlines(True), file
        exec(compile(text, file, "exec"), vars(module))  # noqa: S102
    actors = [getattr(module, cls) for cls in CLASSES]
    return App(actors=actors, strict_releases=True, past_migrations=past)


class Installation:
    def __init__(self, app):
        self.fold = Folded(app, strict=False)
        self.findings = []
        self.refusal = ""
        for actor in app.actor_types.values():
            self.fold.at(actor.cls, "a").open()

    def deploy(self, app, saved):
        """Note what `upgrade --check` says, and go ahead regardless."""
        old, ids = self.fold.app, set(self.fold.machine.state.ids)
        if old.written is app:
            return
        try:
            self.fold.upgrade(app)
        except UpgradeRefused as refused:
            self.refusal = str(refused)
            return
        new, ran = self.fold.app, self.fold.machine.migrated
        self.refusal = ""
        self.findings += conversion_check.release_findings(old, new, ran)
        self.findings += conversion_check.rerun_migrations(ids, new, ran)
        self.findings += conversion_check.reordered_conversions(saved, old.schema(), new, ran)

    def trail(self, name):
        (cls,) = (each.cls for each in self.fold.app.actor_types.values() if each.name == name)
        return self.fold.actor(cls, "a").trail.split()


class Team:
    def __init__(self, seed):
        self.rng = Random(seed)
        self.numbers = count(10)
        self.main, self.past, self.schema_findings = [], [], []
        self.app = app_of([])
        self.saved = to_freeze(None, self.app)
        self.staging, self.production = Installation(self.app), Installation(self.app)

    def draw_change(self, cls):
        rng, number = self.rng, next(self.numbers)
        if rng.random() < 0.4:
            return Change(f"upcast_{number}", cls)
        earlier = [each.name for each in self.main if each.file and rng.random() < 0.5]
        on_return = rng.choice(("run", "skip"))
        return Change(f"migrate_{number}", cls, rng.choice(CLASSES), on_return, (*earlier[-1:],))

    def commit(self, changes):
        self.main, self.app = changes, app_of(changes, self.past)
        numbered = self.app.numbered(self.saved["ids"])
        self.schema_findings += findings_for(self.saved, numbered)
        self.saved = to_freeze(self.saved, numbered)
        self.staging.deploy(self.app, self.saved)
        if self.rng.random() < 0.35:
            self.production.deploy(self.app, self.saved)

    def merge_two_branches(self):
        rng, base = self.rng, self.main
        first, second = (self.draw_change(rng.choice(CLASSES)) for _ in range(2))
        if rng.random() < 0.2:
            self.staging.deploy(app_of([*base, second], self.past), self.saved)
        self.commit([*base, first])
        merges = [[first, second], [second, first]]
        if first.cls == second.cls and not (first.file or second.file):
            merges.append([evolve(first, joined=second.name)])
        self.commit([*base, *rng.choice(merges)])

    def revert(self):
        rng, before = self.rng, self.main
        if not (migrations := [each for each in before if each.file]):
            return
        reverted = rng.choice(migrations)
        self.past += [reverted.name] * rng.randint(0, 1)
        self.commit([each for each in before if each is not reverted])
        if rng.random() < 0.7:
            self.past = [name for name in self.past if name != reverted.name]
            self.commit(before)

    def outcome(self):
        self.production.deploy(self.app, self.saved)
        if refusal := self.staging.refusal or self.production.refusal:
            assert "migrate_" in refusal, refusal
            return "refused"
        said = [each.sentence for each in (*self.staging.findings, *self.production.findings)]
        of_one = " ".join(sentence for sentence in said if "order" not in sentence)
        of_one += " ".join(each.joined for each in self.main if each.name in of_one)
        hosts = {each.joined: each.name for each in self.main}
        trails = [(self.staging.trail(cls), self.production.trail(cls)) for cls in CLASSES]
        for ours, theirs in trails:
            unnamed = sorted(name for name in {*ours, *theirs} if name not in of_one)
            for name in unnamed:
                assert ours.count(name) == theirs.count(name), (name, ours, theirs, said)
            for a, b in combinations(unnamed, 2):
                if (ours.index(a) < ours.index(b)) != (theirs.index(a) < theirs.index(b)):
                    is_named = any(
                        hosts.get(a, a) in each and hosts.get(b, b) in each for each in said
                    )
                    assert is_named, (a, b, ours, theirs, said)
        return "same" if all(ours == theirs for ours, theirs in trails) else "named"


def run_history(seed):
    """Returns "same", "named" or "refused", and fails for a difference that nothing has named."""
    with mock.patch.dict(linecache.cache):
        team = Team(seed)
        for _ in range(team.rng.randint(1, 2)):
            team.merge_two_branches()
            if team.rng.random() < 0.4:
                team.revert()
        return team.outcome()
